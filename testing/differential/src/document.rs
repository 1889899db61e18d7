//! Normalises answers and finds the first difference between two of them.

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Map, Value, json};
use testkit::Message;

/// Times and topology, and positions that servers may advance at different moments.
const DROPPED_FIELDS: [&str; 20] = [
    "created",
    "ts",
    "time",
    "first_ts",
    "last_ts",
    "last_active",
    "pause_remaining",
    "pinned_ts",
    "cluster",
    "alternates",
    "num_replicas",
    "consumer_count",
    "ack_floor",
    "stream_seq",
    "active",
    "lag",
    "did_create",
    "parallelism",
    "held_back",
    "num_parked",
];
/// Headers of which only the presence is compared.
const OPAQUE_HEADERS: [&str; 6] = [
    "Nats-Time-Stamp",
    "Nats-Pin-Id",
    "Nats-Stream-Source",
    "Nats-Dead-Letter-Time-Stamp",
    "Nats-Dead-Letter-Signature",
    "Myelin-Replay-Lane",
];

pub(crate) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// A count. Servers leave out zero, and write -1 for no limit.
pub(crate) fn count(value: &Value) -> u64 {
    value.as_u64().unwrap_or(0)
}

/// `dropped` names further fields to leave out.
pub(crate) fn normalise(document: &mut Value, dropped: &[&str]) {
    match document {
        Value::Array(items) => items.iter_mut().for_each(|item| normalise(item, dropped)),
        Value::Object(fields) => {
            fields.retain(|name, _| !DROPPED_FIELDS.iter().chain(dropped).any(|other| other == name));
            // A new file stream of nats-server reports the deleted sequence 0. Both servers restore it with first_seq 1.
            if fields.get("last_seq").is_some_and(|last| last == 0) {
                fields.retain(|name, _| !name.ends_with("deleted") && name != "first_seq");
            }
            for (name, value) in fields {
                match name.as_str() {
                    "pinned_client_id" => *value = true.into(),
                    // An error may quote the id of a republished job, which ends in a time.
                    "description" => {
                        if let Some((start, _)) =
                            value.as_str().and_then(|text| text.split_once("ID: replay:"))
                        {
                            *value = format!("{start}ID: replay:").into();
                        }
                    }
                    "hdrs" => {
                        if let Some(block) = header_block(value) {
                            *value = headers(&block);
                        }
                    }
                    _ => normalise(value, dropped),
                }
            }
        }
        _ => {}
    }
}

/// Decodes the `hdrs` of a stored message.
pub(crate) fn header_block(encoded: &Value) -> Option<String> {
    Some(String::from_utf8_lossy(&BASE64_STANDARD.decode(encoded.as_str()?).ok()?).into_owned())
}

fn headers(block: &str) -> Value {
    let mut headers = Map::new();
    for line in block.lines().filter(|line| !line.is_empty()) {
        let (name, value) = line.split_once(':').unwrap_or(("status", line));
        // The generator's ids are single letters. Those of dead letters and republished jobs have times in them.
        let is_opaque = OPAQUE_HEADERS.contains(&name.trim_start_matches("Nats-Dead-Letter-Original-"))
            || name.ends_with("Msg-Id") && value.trim().len() > 1;
        headers.insert(name.to_owned(), if is_opaque { "" } else { value.trim() }.into());
    }
    headers.into()
}

/// The JSON of an answer, or else its headers and payload.
pub(crate) fn content(message: &Message) -> Value {
    match serde_json::from_str(&message.payload) {
        Ok(document @ Value::Object(_)) if message.headers.is_empty() => document,
        _ => json!({"headers": headers(&message.headers), "payload": message.payload}),
    }
}

/// What a command has printed, without its columns of times and the progress that a slow command reports.
pub(crate) fn comparable_lines(output: &str) -> Vec<String> {
    let is_compared = |column: &&str| column.parse::<jiff::Timestamp>().is_err();
    let lines = output.lines().filter(|line| !line.contains(" done, at sequence "));
    lines.map(|line| Vec::from_iter(line.split("  ").filter(is_compared)).join("  ")).collect()
}

/// The path of the first value that differs, and the two values.
pub(crate) fn difference(tested: &Value, expected: &Value) -> Option<(String, String)> {
    let below = |name: &str, tested, expected| {
        difference(tested, expected).map(|(path, values)| (format!("/{name}{path}"), values))
    };
    match (tested, expected) {
        _ if tested == expected => None,
        (Value::Object(one), Value::Object(other))
            if one.contains_key("error") == other.contains_key("error") =>
        {
            one.keys().chain(other.keys()).find_map(|name| below(name, &tested[name], &expected[name]))
        }
        (Value::Array(one), Value::Array(other)) => {
            (0..one.len().max(other.len())).find_map(|index| below("*", &tested[index], &expected[index]))
        }
        _ => Some((String::new(), format!("{tested}, expected {expected}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_item_is_a_difference_and_a_time_is_not() {
        let [mut one, mut other] = [json!({"ts": 1, "list": [1]}), json!({"ts": 2, "list": [1, 2]})];
        normalise(&mut one, &[]);
        normalise(&mut other, &[]);
        assert_eq!(difference(&one, &other), Some(("/list/*".into(), "null, expected 2".into())));
        assert_eq!(difference(&one, &json!({"list": [1]})), None);
    }

    #[test]
    fn printed_lines_lose_only_times_and_progress() {
        let output =
            "1  2027-01-09T23:45:21.9008Z  A/e  a.x  terminated\n9 done, at sequence 9\n  2      A/e";
        assert_eq!(comparable_lines(output), ["1  A/e  a.x  terminated", "  2      A/e"]);
    }
}
