//! The committed state of a stream that its messages and consumers do not show.
//!
//! An archive has it in the field `myelin` of its state entry, which nats-server ignores.

use std::collections::BTreeMap;

use api::jetstream::stream::{StreamConfig, StreamState};
use serde::{Deserialize, Serialize};

use super::document::SourcePosition;
use crate::source::mark::Baselines;
use crate::source::{Lineage, index_name};

/// With more schedules, the state entry could exceed the size that a restore accepts.
pub(crate) const SCHEDULES_MAX: usize = 1_000_000;

/// The additions to a backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Extras {
    /// The stream's lineage, from which a restore branches.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lineage: Option<Lineage>,
    /// The lineages of its origins, by index name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) origins: BTreeMap<Box<str>, Lineage>,
    /// The positions of its sources, by index name. Their last messages may have been removed.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) sources: BTreeMap<String, SourcePosition>,
    /// Where its sources begin while they have no position.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) baselines: Baselines,
    /// When each active schedule is due, by sequence. If this is absent, a restore goes by the messages.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedules: Option<BTreeMap<u64, i64>>,
    /// The finished jobs and former filters of a work queue, encoded as in a checkpoint.
    #[serde(with = "api::binary", skip_serializing_if = "Vec::is_empty")]
    pub jobs: Vec<u8>,
}

impl Extras {
    /// Adds the positions of the configured sources, in their order.
    #[must_use]
    pub fn with_sources(self, config: &StreamConfig, positions: Vec<SourcePosition>) -> Self {
        Self { sources: config.sources.iter().map(index_name).zip(positions).collect(), ..self }
    }

    /// The content of an archive's state entry.
    pub fn encode_with(&self, state: &StreamState) -> Result<Vec<u8>, serde_json::Error> {
        #[derive(Serialize)]
        struct Document<'a> {
            #[serde(flatten)]
            state: &'a StreamState,
            #[serde(skip_serializing_if = "Option::is_none")]
            myelin: Option<&'a Extras>,
        }
        serde_json::to_vec(&Document { state, myelin: Some(self).filter(|own| **own != Self::default()) })
    }

    /// Reads the additions in a state entry.
    pub fn decode(entry: &[u8]) -> Result<Self, serde_json::Error> {
        #[derive(Deserialize)]
        struct Document {
            #[serde(default)]
            myelin: Extras,
        }
        Ok(serde_json::from_slice::<Document>(entry)?.myelin)
    }
}
