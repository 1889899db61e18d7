//! Types that several kinds share: durations, references to Secrets, resource amounts.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration as StdDuration;

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::KubeSchema;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

/// Duration units beyond Go's, in nanoseconds.
pub(crate) const DAYS_AND_WEEKS: [(&str, u64); 2] = [("d", 86_400_000_000_000), ("w", 604_800_000_000_000)];

/// A Kubernetes quantity that is not negative.
pub const QUANTITY: &str = r"^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][+-]?[0-9]{1,2})?$";

/// Longest text of a duration; far above any sensible one, low enough for the API server's rule budget.
const DURATION_LENGTH_MAX: usize = 32;

/// Why a text is not a duration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{text}` is not a duration: write numbers with units ns, us, ms, s, m, h, d or w, such as 30s or 1h30m"
)]
pub struct DurationError {
    /// The text as written.
    pub text: String,
}

/// A span of time as people write it: `30s`, `1h30m`, `2d`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Duration(pub String);

impl Duration {
    /// A duration of whole seconds.
    #[must_use]
    pub fn seconds(seconds: u64) -> Self {
        Self(format!("{seconds}s"))
    }

    /// Reads the text.
    ///
    /// # Errors
    /// When the text is empty, has an unknown unit, or exceeds 292 years.
    pub fn parse(&self) -> Result<StdDuration, DurationError> {
        parse_nanos(&self.0)
            .map(StdDuration::from_nanos)
            .ok_or_else(|| DurationError { text: self.0.clone() })
    }
}

/// Accepts what the schema's pattern does: no sign, and digits on both sides of a decimal point.
fn parse_nanos(text: &str) -> Option<u64> {
    let well_formed = text.split('.').all(|part| part.starts_with(|c: char| c.is_ascii_digit()));
    if text.len() > DURATION_LENGTH_MAX || !well_formed {
        return None;
    }
    u64::try_from(api::duration::parse(text, &DAYS_AND_WEEKS).ok()?).ok()
}

impl JsonSchema for Duration {
    fn schema_name() -> Cow<'static, str> {
        "Duration".into()
    }

    fn inline_schema() -> bool {
        true
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "type": "string",
            "maxLength": DURATION_LENGTH_MAX,
            "pattern": r"^([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h|d|w))+$",
        })
    }
}

/// One key of a Secret in the namespace of the object that names it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct SecretKeyRef {
    /// Name of the Secret.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Key inside the Secret.
    #[serde(default = "password_key")]
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
}

fn password_key() -> String {
    "password".to_owned()
}

/// An amount, of bytes unless said otherwise: a whole number, or a quantity such as `10Gi`. Kubernetes' own type for numbers or texts ends at
/// 2 GiB, and one object that cannot be read hides all others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum Size {
    /// Bytes.
    Bytes(i64),
    /// A quantity.
    Text(String),
}

impl Size {
    /// The bytes; `None` when the text is no quantity, or does not fit 63 bits.
    #[must_use]
    pub fn bytes(&self) -> Option<i64> {
        match self {
            Self::Bytes(bytes) => Some(*bytes),
            Self::Text(text) => quantity_bytes(text),
        }
    }
}

impl<'de> Deserialize<'de> for Size {
    /// Takes whatever the API server lets through: numbers of any size and `null`, which stands for no limit.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Amount;
        impl Visitor<'_> for Amount {
            type Value = Size;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("a number or a quantity")
            }

            fn visit_i64<E: Error>(self, value: i64) -> Result<Size, E> {
                Ok(Size::Bytes(value))
            }

            fn visit_u64<E: Error>(self, value: u64) -> Result<Size, E> {
                Ok(i64::try_from(value).map_or_else(|_| Size::Text(value.to_string()), Size::Bytes))
            }

            fn visit_f64<E: Error>(self, value: f64) -> Result<Size, E> {
                Ok(Size::Text(value.to_string()))
            }

            fn visit_str<E: Error>(self, value: &str) -> Result<Size, E> {
                Ok(Size::Text(value.to_owned()))
            }

            fn visit_unit<E: Error>(self) -> Result<Size, E> {
                Ok(Size::Bytes(-1))
            }
        }
        deserializer.deserialize_any(Amount)
    }
}

impl std::fmt::Display for Size {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Bytes(bytes) => write!(f, "{bytes}"),
            Self::Text(text) => f.write_str(text),
        }
    }
}

impl JsonSchema for Size {
    fn schema_name() -> Cow<'static, str> {
        "Size".into()
    }

    fn inline_schema() -> bool {
        true
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "x-kubernetes-int-or-string": true })
    }
}

/// The bytes of a Kubernetes quantity, rounded up; `None` if it is negative or does not fit in 63 bits.
///
/// Kubernetes stores `1.1Gi` as `1181116006400m`, so fractional suffixes are accepted. Below 1Ki they are not:
/// `100m` is a misspelled `100M`, and as a stream limit of one byte it would discard every message.
#[must_use]
pub fn quantity_bytes(text: &str) -> Option<i64> {
    const BINARY: [&str; 6] = ["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];
    const DECIMAL: [&str; 10] = ["n", "u", "m", "", "k", "M", "G", "T", "P", "E"];
    let text = text.strip_prefix('+').unwrap_or(text);
    let (number, suffix) =
        text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len()));
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let mut digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    let mut exponent = -i32::try_from(fraction.len()).ok()?;
    if let Some((power, _)) = (1..).zip(BINARY).find(|(_, name)| *name == suffix) {
        digits = digits.checked_mul(1024_u128.pow(power))?;
    } else if let Some((power, _)) = (-3..).zip(DECIMAL).find(|(_, name)| *name == suffix) {
        exponent += 3 * power;
    } else {
        exponent += i32::from(suffix.strip_prefix(['e', 'E'])?.parse::<i8>().ok()?);
    }
    let scale = 10_u128.checked_pow(exponent.unsigned_abs())?;
    let bytes = if exponent < 0 { digits.div_ceil(scale) } else { digits.checked_mul(scale)? };
    i64::try_from(bytes).ok().filter(|bytes| *bytes >= 1024 || !DECIMAL[..3].contains(&suffix))
}

/// Reads a quantity that may be written as a whole number.
pub(crate) fn quantity<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    Size::deserialize(deserializer).map(|size| size.to_string())
}

/// Reads an optional quantity that may be written as a whole number.
pub(crate) fn optional_quantity<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<String>, D::Error> {
    Ok(Option::<Size>::deserialize(deserializer)?.map(|size| size.to_string()))
}

/// The schema of a volume's size.
pub(crate) fn volume_size(_: &mut SchemaGenerator) -> Schema {
    // The API server drops a null that is not allowed, so the default applies.
    json_schema!({
        "x-kubernetes-int-or-string": true, "nullable": false, "minimum": 1, "maxLength": 24, "pattern": QUANTITY,
    })
}

/// A structural schema has no type for "number or string", and int-or-string refuses `cpu: 0.5`. The values are
/// therefore untyped, and constraints that no boolean, list or map can meet refuse those.
fn resource_list(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "object",
        "maxProperties": 16,
        "additionalProperties": {
            "x-kubernetes-preserve-unknown-fields": true,
            "pattern": QUANTITY,
            "minimum": 0,
            "not": { "enum": [true, false] },
            "minItems": 1, "maxItems": 0,
            "minProperties": 1, "maxProperties": 0,
        },
    })
}

/// Schema of an object whose fields are checked by the operator, not by Kubernetes.
pub(crate) fn free_form(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "object", "nullable": true, "x-kubernetes-preserve-unknown-fields": true })
}

/// A choice that carries no settings of its own: `{}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Empty {}

/// Compute resources of a container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Resources {
    /// Resource requests, as numbers or quantities.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "resource_list")]
    pub requests: BTreeMap<String, Size>,
    /// Resource limits, as numbers or quantities.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "resource_list")]
    pub limits: BTreeMap<String, Size>,
}

/// Amounts in the form that Kubernetes types use.
#[must_use]
pub fn quantities(amounts: &BTreeMap<String, Size>) -> BTreeMap<String, Quantity> {
    amounts.iter().map(|(name, amount)| (name.clone(), Quantity(amount.to_string()))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nanos(text: &str) -> Option<u64> {
        Duration(text.to_owned()).parse().ok().map(|d| u64::try_from(d.as_nanos()).unwrap())
    }

    #[test]
    fn durations_read_as_written() {
        for (text, expected) in [
            ("10ns", 10),
            ("1us", 1_000),
            ("30s", 30_000_000_000),
            ("1h30m", 5_400_000_000_000),
            ("1.5s", 1_500_000_000),
            ("0s", 0),
            ("1d", 86_400_000_000_000),
            ("2w1d", 15 * 86_400_000_000_000),
        ] {
            assert_eq!(nanos(text), Some(expected), "{text}");
        }
    }

    #[test]
    fn texts_that_are_no_durations_are_refused() {
        for text in ["", "5", "s", "-1s", "1y", "1.s", "1..5s", "1s ", "99999999999w", "1m2"] {
            assert_eq!(nanos(text), None, "{text}");
        }
    }

    #[test]
    fn sizes_read_whatever_may_be_stored() {
        for (text, expected) in [
            ("5", Some(5)),
            ("\"1Ki\"", Some(1024)),
            ("null", Some(-1)),
            ("18446744073709551615", None),
            ("1e300", None),
            ("\"much\"", None),
        ] {
            assert_eq!(serde_json::from_str::<Size>(text).unwrap().bytes(), expected, "{text}");
        }
    }

    #[test]
    fn amounts_may_be_numbers() {
        let amounts = BTreeMap::from([
            ("cpu".to_owned(), Size::Bytes(1)),
            ("memory".to_owned(), Size::Text("64Mi".to_owned())),
        ]);
        let quantities = quantities(&amounts);
        assert_eq!(quantities["cpu"], Quantity("1".to_owned()));
        assert_eq!(quantities["memory"], Quantity("64Mi".to_owned()));
    }

    #[test]
    fn every_form_of_a_kubernetes_quantity_parses() {
        for (text, bytes) in [
            ("1.5Gi", 3 << 29),
            (".5Ki", 512),
            ("+2.k", 2000),
            ("129e6", 129_000_000),
            ("1E3", 1000),
            ("1E", 10_i64.pow(18)),
            ("2Pi", 2 << 50),
            ("15e-1", 2),
            ("1.1Gi", 1_181_116_007),
            ("1181116006400m", 1_181_116_007),
            ("0", 0),
        ] {
            assert_eq!(quantity_bytes(text), Some(bytes), "{text}");
        }
        for text in ["", ".", "Gi", "1.2.3", "1GB", "1e", "-1", "8Ei", "1e99", "100m"] {
            assert_eq!(quantity_bytes(text), None, "{text}");
        }
    }
}
