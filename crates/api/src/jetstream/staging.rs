//! Staged streams and `STREAM.IMPORT`, a Myelin extension that `myelin migrate` uses.
//!
//! A staged stream is a copy under construction. It takes no publishes, removes nothing by itself and delivers
//! nothing; only imports change it. An update that removes [`STAGED`] from its metadata activates it for good.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::body::Body;
use super::consumer_documents::ConsumerConfig;
use super::stream_documents::{StoredMessage, StreamConfig, StreamSource, StreamState};
use crate::optional::is_zero;
use crate::time::Time;

/// The metadata key of a staged stream. Its value is the original's creation time, which the copy takes over so
/// that mirrors and sources recognize it.
pub const STAGED: &str = "_myelin.staged";

/// Whether a stream is staged.
pub fn is_staged(config: &StreamConfig) -> bool {
    config.metadata.contains_key(STAGED)
}

/// The creation time that a staged stream asks for, in nanoseconds since 1970.
pub fn created(config: &StreamConfig) -> Option<i64> {
    i64::try_from(config.metadata.get(STAGED)?.parse::<Time>().ok()?.unix_nanos()).ok()
}

/// One atomic change of a staged stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Import {
    /// Stores messages under their own sequences and times.
    Append {
        /// The stream's last sequence before the change. It keeps two writers from interleaving.
        after: u64,
        /// In ascending order. Sequences in between count as deleted.
        messages: Vec<StoredMessage>,
    },
    /// Catches up with removals and positions.
    Adjust(Adjust),
    /// Creates a consumer.
    Consumer(Box<ImportedConsumer>),
    /// Deletes the consumer of this name, if it exists.
    RemoveConsumer(String),
    /// Replaces the finished jobs and former filters of a work queue. They are encoded as in its backup.
    JobRecord(#[serde(with = "crate::binary")] Vec<u8>),
    /// A piece of the JSON text of an import that exceeds `max_payload`.
    Part {
        /// The same for all pieces.
        id: u64,
        /// Bytes of the text before this piece.
        offset: usize,
        /// Bytes of the whole text.
        total: usize,
        /// The piece.
        text: String,
    },
}

/// Changes other than new messages. Repeating one has no effect.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Adjust {
    /// Sequences up to this one count as used.
    pub last_seq: u64,
    /// The time of that sequence.
    pub last_ts: Time,
    /// Messages below this sequence are removed.
    pub first_seq: u64,
    /// Inclusive ranges of sequences to remove.
    #[serde(skip_serializing_if = "is_zero")]
    pub remove: Vec<(u64, u64)>,
    /// The last sequence that each source has taken from its origin, as of `last_seq`.
    #[serde(skip_serializing_if = "is_zero")]
    pub sources: Vec<(StreamSource, u64)>,
}

/// A consumer with its position.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ImportedConsumer {
    /// Its configuration, with a name.
    pub config: ConsumerConfig,
    /// Its creation time.
    pub created: Time,
    /// Messages up to this sequence are done, unless they are listed below.
    pub stream_seq: u64,
    /// Deliveries so far.
    pub consumer_seq: u64,
    /// The delivery count of each unacknowledged message; zero for one that is held back.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub pending: BTreeMap<u64, u32>,
    /// The same for messages that have reached `max_deliver`, and that the stream must keep.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub exhausted: BTreeMap<u64, u32>,
}

impl ImportedConsumer {
    /// The most messages that can be listed. They fit into the default `max_payload`.
    pub const LISTED_MAX: usize = 50_000;

    /// The sequences of the pending and the exhausted messages.
    pub fn listed(&self) -> impl Iterator<Item = u64> {
        self.pending.keys().chain(self.exhausted.keys()).copied()
    }
}

/// The response to an import.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Imported {
    /// The stream's state afterwards.
    pub state: StreamState,
}

impl Body for Imported {
    const TYPE: &'static str = "dev.myelin.api.v1.stream_import_response";
}
