//! Writes YAML that means the same in version 1.1, which kubectl and Helm read, as in 1.2, which the serializer writes.

use anyhow::Result;
use serde_yaml::Value;

/// Words that are booleans in YAML 1.1 and strings in 1.2.
const BOOLEANS: [&str; 6] = ["y", "yes", "on", "n", "no", "off"];
/// Surrounds a string until it is replaced by quotes. The serializer has no option to force them.
const QUOTE: &str = "__quote__";

/// Serializes a value, with quotes around the strings that YAML 1.1 would read as booleans.
pub(super) fn to_string(value: &Value) -> Result<String> {
    Ok(serde_yaml::to_string(&mark(value))?.replace(QUOTE, "'"))
}

fn mark(value: &Value) -> Value {
    match value {
        Value::String(text) if BOOLEANS.iter().any(|word| word.eq_ignore_ascii_case(text)) => {
            format!("{QUOTE}{text}{QUOTE}").into()
        }
        Value::Sequence(items) => items.iter().map(mark).collect(),
        Value::Mapping(map) => {
            Value::Mapping(map.iter().map(|(key, value)| (mark(key), mark(value))).collect())
        }
        other => other.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn booleans_of_yaml_1_1_are_quoted_as_values_and_keys() {
        let value = serde_yaml::from_str("{on: [Off, Static, true, Off is a word]}").unwrap();
        assert_eq!(to_string(&value).unwrap(), "'on':\n- 'Off'\n- Static\n- true\n- Off is a word\n");
    }
}
