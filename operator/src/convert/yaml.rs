//! Reads a values file as Helm does, which differs from YAML 1.2.

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};
use serde_saphyr::{DuplicateKeyPolicy, Error, MergeKeyPolicy};

/// The documents of a file that are not empty. An error does not show its text, which could be a password.
pub(super) fn documents(text: &str) -> Result<Vec<Value>, String> {
    let options = serde_saphyr::options! {
        duplicate_keys: DuplicateKeyPolicy::PassThrough,
        merge_keys: MergeKeyPolicy::AsOrdinary,
        legacy_octal_numbers: true,
        budget: serde_saphyr::budget! { enforce_alias_anchor_ratio: false },
        with_snippet: false,
        // The chart's own file has more comments in a row than the parser would buffer.
        emit_comments: false,
    };
    match serde_saphyr::from_str_multiple_with_options::<Node, Vec<_>>(text, options) {
        Ok(nodes) => Ok(nodes.into_iter().map(|node| node.0).collect()),
        Err(Error::NonFiniteFloat { location, .. }) => {
            Err(format!("line {} has a number that is too large: put it in quotes", location.line()))
        }
        Err(error) => Err(error.to_string()),
    }
}

struct Node(Value);

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(NodeVisitor).map(Self)
    }
}

struct NodeVisitor;

impl<'de> Visitor<'de> for NodeVisitor {
    type Value = Value;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i128<E>(self, value: i128) -> Result<Value, E> {
        Ok((value as f64).into())
    }

    fn visit_u128<E>(self, value: u128) -> Result<Value, E> {
        Ok((value as f64).into())
    }

    /// Helm has only one kind of number, so `5.0` and `1e6` are integers.
    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.to_string().parse::<i64>().map_or_else(|_| value.into(), Value::from))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        std::iter::from_fn(|| items.next_element().transpose())
            .map(|item| item.map(|Node(own)| own))
            .collect()
    }

    /// A later key wins, also if it comes from a merge key. Within the list of one merge key, the first wins.
    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut members = Map::new();
        while let Some((key, Node(value))) = entries.next_entry::<String, _>()? {
            match (key.as_str(), value) {
                ("<<", Value::Object(merged)) => members.extend(merged),
                ("<<", Value::Array(list)) => {
                    members.extend(list.iter().rev().filter_map(Value::as_object).flat_map(Map::clone));
                }
                (_, value) => _ = members.insert(key, value),
            }
        }
        Ok(members.into())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn scalars_and_merge_keys_mean_what_they_do_in_helm() {
        for (text, expected) in [
            (
                "v: [0440, 5.0, 1e6, 1.5, -3, yes, ~, '0440']",
                json!([288, 5, 1_000_000, 1.5, -3, true, null, "0440"]),
            ),
            ("v: 100000000000000000000", json!(1e20)),
            ("v: 1\nv: {2: a, NO: b}", json!({"2": "a", "NO": "b"})),
            ("d: &d {a: 1, b: 1}\nv: {a: 2, <<: *d, b: 2}", json!({"a": 1, "b": 2})),
            ("d: &d {a: 1}\ne: &e {a: 2, b: 2}\nv: {<<: [*d, *e]}", json!({"a": 1, "b": 2})),
            ("d: &d {a: 1}\ne: &e {a: 2}\nv: {<<: *d, <<: *e}", json!({"a": 2})),
            (&format!("d: &d 1\nv: [{}]", "*d, ".repeat(500)), json!(vec![1; 500])),
        ] {
            assert_eq!(documents(text).unwrap()[0]["v"], expected, "{text}");
        }
    }

    #[test]
    fn an_overflowing_number_is_refused_without_its_text() {
        let error = documents("a: 1\npassword: 12e03456").unwrap_err();
        assert_eq!(error, "line 2 has a number that is too large: put it in quotes");
    }
}
