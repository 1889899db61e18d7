//! A stream and its consumers, as one side reported them.

use std::collections::BTreeMap;

use api::jetstream::consumer::{AckPolicy, ConsumerConfig, ConsumerInfo};
use api::jetstream::decode::{self, Mode};
use api::jetstream::stream::{StreamConfig, StreamInfo, unsealed};
use api::jetstream::{metadata, staging};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::fence;

#[derive(Debug, Clone, Default)]
pub(super) struct Snapshot {
    /// The configuration is without a fence and without the server's own metadata.
    pub(super) info: StreamInfo,
    pub(super) is_fenced: bool,
    /// The consumers whose position matters, by name. Each has a configuration that holds its name.
    pub(super) consumers: BTreeMap<String, ConsumerInfo>,
    /// Settings that Myelin does not know.
    pub(super) unknown: Vec<String>,
}

impl Snapshot {
    pub(super) fn parse(
        mut info: Value,
        consumers: impl Iterator<Item = Value>,
    ) -> Result<Self, serde_json::Error> {
        let original = fence::unfenced(&info["config"]);
        let is_fenced = original.is_some();
        if let Some(original) = original {
            info["config"] = original;
        }
        let unknown = unknown_field::<StreamConfig>(&info["config"]).into_iter().collect();
        let info = serde_json::from_value(info)?;
        let mut snapshot = Self { info, is_fenced, unknown, consumers: BTreeMap::new() };
        metadata::remove_all(&mut snapshot.info.config.metadata);
        // Options get the form in which the target stores them, so that a copy equals its source.
        snapshot.unknown.extend(snapshot.info.config.normalize_option_keys().err());
        for consumer in consumers {
            let unknown = unknown_field::<ConsumerConfig>(&consumer["config"]);
            let mut consumer: ConsumerInfo = serde_json::from_value(consumer)?;
            let Some(config) = consumer.config.as_mut().filter(|config| has_position(config)) else {
                continue;
            };
            metadata::remove_all(&mut config.metadata);
            config.fill_options();
            config.name.clone_from(&consumer.name);
            snapshot.unknown.extend(unknown.map(|text| format!("consumer {:?}: {text}", consumer.name)));
            snapshot.consumers.insert(consumer.name.clone(), consumer);
        }
        Ok(snapshot)
    }

    pub(super) fn is_staged(&self) -> bool {
        staging::is_staged(&self.info.config)
    }

    /// Whether the stream is ready for the cutover. A sealed one with counters, schedules or delete markers needs no
    /// fence, and servers would refuse that update.
    pub(super) fn is_closed(&self) -> bool {
        let config = &self.info.config;
        self.is_fenced || *config != StreamConfig { sealed: config.sealed, ..unsealed(config.clone()) }
    }

    /// Whether the stream gets messages without a publish.
    pub(super) fn writes_itself(&self) -> bool {
        let config = &self.info.config;
        self.has_origins() || config.allow_msg_schedules || config.subject_delete_marker_ttl.0 > 0
    }

    pub(super) fn has_origins(&self) -> bool {
        self.info.config.mirror.is_some() || !self.info.config.sources.is_empty()
    }
}

/// Clients recreate ordered consumers, and mirrors and sources recreate their direct ones.
fn has_position(config: &ConsumerConfig) -> bool {
    !config.direct && (!config.durable_name.is_empty() || config.ack_policy != AckPolicy::None)
}

/// Describes a field that is set and that Myelin would drop.
fn unknown_field<T: DeserializeOwned + Default>(config: &Value) -> Option<String> {
    let mut fields = config.as_object()?.clone();
    fields.retain(|_, value| !(value.is_null() || *value == false || *value == 0 || *value == ""));
    let decoded = decode::decode::<T>(Value::Object(fields).to_string().as_bytes(), Mode::Strict);
    decoded.err().map(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_unknown_fields_that_are_set_count() {
        let find = |config| unknown_field::<StreamConfig>(&config);
        assert_eq!(find(json!({"name": "A", "future": false, "other": ""})), None);
        assert!(find(json!({"name": "A", "future": true})).unwrap().contains("future"));
    }
}
