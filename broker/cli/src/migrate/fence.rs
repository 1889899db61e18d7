//! Stops publishes to a source stream, reversibly.
//!
//! A fenced stream listens on a placeholder subject, and its metadata keeps the real ones. It cannot acknowledge a
//! message that its copy would miss. A stream without subjects gets only the metadata, which tells a cutover that was
//! rolled back from one that holds. Configurations stay JSON here, so an update keeps every other field as it is.

use serde_json::{Map, Value, json};

/// The metadata key that holds the fields which the fence replaced.
const SAVED: &str = "myelin.dev/fenced";
/// Some versions require the source of `republish` to match the stream's subjects.
const FIELDS: [&str; 2] = ["subjects", "republish"];

fn placeholder(config: &Value) -> Value {
    json!([format!("_MIGRATED.{}", config["name"].as_str().unwrap_or_default())])
}

fn has_subjects(config: &Value) -> bool {
    config["subjects"].as_array().is_some_and(|subjects| !subjects.is_empty())
}

/// The fenced form of a configuration, or `None` if it is fenced already.
pub(super) fn fenced(config: &Value) -> Option<Value> {
    let mut fields = config.as_object().filter(|_| unfenced(config).is_none())?.clone();
    let mut saved = Map::new();
    if has_subjects(config) {
        saved.extend(FIELDS.iter().filter_map(|name| fields.remove_entry(*name)));
        fields.insert("subjects".to_owned(), placeholder(config));
    }
    let mut metadata = config["metadata"].as_object().cloned().unwrap_or_default();
    metadata.insert(SAVED.to_owned(), Value::Object(saved).to_string().into());
    fields.insert("metadata".to_owned(), metadata.into());
    Some(fields.into())
}

/// The original form of a fenced configuration.
pub(super) fn unfenced(config: &Value) -> Option<Value> {
    // An application may have restored the subjects and left the metadata.
    let is_closed = !has_subjects(config) || config["subjects"] == placeholder(config);
    let mut fields = config.as_object().filter(|_| is_closed)?.clone();
    let saved = fields.get_mut("metadata")?.as_object_mut()?.remove(SAVED)?;
    let saved: Map<String, Value> = serde_json::from_str(saved.as_str()?).ok()?;
    fields.extend(saved.into_iter().filter(|(name, _)| FIELDS.contains(&name.as_str())));
    Some(fields.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fence_is_undone_exactly() {
        let config = json!({"name": "A", "subjects": ["a.>", "b"], "republish": {"dest": "r"},
            "metadata": {"team": "x"}, "future_field": 3});
        let closed = fenced(&config).unwrap();
        assert_eq!((&closed["subjects"], &closed["future_field"]), (&json!(["_MIGRATED.A"]), &json!(3)));
        assert_eq!((fenced(&closed), unfenced(&config)), (None, None));
        assert_eq!(unfenced(&closed), Some(config));
        let mut reopened = closed;
        reopened["subjects"] = json!(["c"]);
        assert_eq!(unfenced(&fenced(&reopened).unwrap()).unwrap()["subjects"], json!(["c"]));
    }

    #[test]
    fn a_stream_without_subjects_is_only_marked() {
        let config = json!({"name": "M", "mirror": {"name": "A"}, "metadata": {}});
        let marked = fenced(&config).unwrap();
        assert_eq!((marked.get("subjects"), fenced(&marked)), (None, None));
        assert_eq!(unfenced(&marked), Some(config));
    }
}
