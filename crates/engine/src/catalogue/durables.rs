//! The configurations of a stream's durable consumers, from which a stream that restarts empty creates them again.
//!
//! The stream's log decides which consumers exist. Its leader reports changes afterwards, so the record can lag, and no
//! request waits for it.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::jetstream::stream::{Storage, StreamConfig};
use jetstream::stream::Durable;
use multiraft::GroupId;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Durables {
    /// The number of changes that were applied.
    pub(crate) version: u64,
    pub(crate) by_name: BTreeMap<Arc<str>, Durable>,
}

/// A change of one stream's record. It applies only to `version`, so a repeated or delayed one has no effect.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct DurablesChange {
    pub(crate) group: GroupId,
    pub(crate) version: u64,
    /// `None` removes the consumer.
    pub(crate) consumers: Vec<(Arc<str>, Option<Durable>)>,
}

impl Durables {
    /// Whether a stream needs a record. The files of a standalone server share the fate of its catalogue, and MQTT
    /// sessions create their missing consumers.
    pub(crate) fn are_needed(config: &StreamConfig, is_clustered: bool) -> bool {
        (is_clustered || config.storage == Storage::Memory) && !config.name.starts_with("$MQTT_")
    }

    /// The version of a stream's record, which it may not have yet.
    pub(crate) fn version_of(record: Option<&Self>) -> u64 {
        record.map_or(0, |record| record.version)
    }

    /// The record after a change, unless that is for another version.
    pub(super) fn changed(record: Option<&Self>, change: DurablesChange) -> Option<Self> {
        (change.version == Self::version_of(record)).then(|| {
            let mut by_name = record.map(|record| record.by_name.clone()).unwrap_or_default();
            for (name, durable) in change.consumers {
                match durable {
                    Some(durable) => by_name.insert(name, durable),
                    None => by_name.remove(&name),
                };
            }
            Self { version: change.version + 1, by_name }
        })
    }
}
