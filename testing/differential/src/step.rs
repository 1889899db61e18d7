//! The steps of a sequence. Each stays meaningful when other steps, or its own fields, are dropped.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// Accounts per sequence. They use the same names, and the second imports from the first.
pub(crate) const ACCOUNTS: usize = 2;
/// Two streams with subjects, one for dead letters, a mirror, and a stream with sources. Origins come before their copies.
pub(crate) const STREAMS: [char; 5] = ['A', 'B', LETTERS.1, 'M', 'S'];
/// The stream that stores the dead letters.
pub(crate) const LETTERS: StreamId = (0, 'D');
pub(crate) const CONSUMERS: [&str; 3] = ["c", "d", "e"];
/// The first token of the subjects to which streams republish. The client receives them as from a consumer of this name.
pub(crate) const REPUBLISHED: &str = "republished";
/// The names under which the client receives the messages of a stream.
pub(crate) const RECEIVERS: [&str; 4] = [CONSUMERS[0], CONSUMERS[1], CONSUMERS[2], REPUBLISHED];
/// The last token of a subject whose message removes itself at once: a due schedule, or a short TTL.
pub(crate) const BRIEF: &str = "brief";

/// The number of an account, and the name of a stream in it.
pub(crate) type StreamId = (usize, char);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Action {
    CreateStream,
    UpdateStream,
    DeleteStream,
    Purge,
    DeleteMessage,
    Get,
    DirectGet,
    Publish,
    AtomicBatch,
    FastBatch,
    CreateConsumer,
    UpdateConsumer,
    DeleteConsumer,
    Pause,
    Reset,
    Unpin,
    Pull,
    Ack,
    /// Rejects a delivery and pulls it again.
    Nak,
    /// Runs `myelin dead-letters`. The target is its action, and the fields are its flags.
    DeadLetters,
    /// Applies the mode's disturbance to the tested side. Both clients reconnect. Each field names an [`Origin`] that
    /// publishes meanwhile.
    Disturb,
}

/// A way into a stream, other than a publish by a NATS client of its account.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Origin {
    Mqtt,
    /// Another stream stores the message, acknowledges it and republishes it.
    Republish,
    ServiceImport,
    StreamImport,
    Leafnode,
}

impl Origin {
    pub(crate) const ALL: [Self; 5] =
        [Self::Mqtt, Self::Republish, Self::ServiceImport, Self::StreamImport, Self::Leafnode];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Mqtt => "mqtt",
            Self::Republish => "republish",
            Self::ServiceImport => "service_import",
            Self::StreamImport => "stream_import",
            Self::Leafnode => "leafnode",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Step {
    pub(crate) action: Action,
    pub(crate) stream: StreamId,
    /// The consumer, or the subjects to publish to, separated by spaces.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) target: String,
    /// The request's fields or the message's headers. `{"last": n}` stands for the stream's last sequence plus `n`,
    /// and `"now"` for the time.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub(crate) fields: Map<String, Value>,
}

impl Step {
    pub(crate) fn new(action: Action, stream: StreamId, target: &str, fields: Value) -> Self {
        let fields = if let Value::Object(fields) = fields { fields } else { Map::new() };
        Self { action, stream, target: target.to_owned(), fields }
    }

    pub(crate) fn field(&self, name: &str) -> &Value {
        self.fields.get(name).unwrap_or(&Value::Null)
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.fields.contains_key(name)
    }

    /// Replaces relative sequences and times.
    pub(crate) fn resolve(&self, last_sequence: u64) -> Self {
        let mut step = self.clone();
        for value in step.fields.values_mut() {
            if let Some(offset) = value["last"].as_i64() {
                *value = last_sequence.saturating_add_signed(offset).max(1).into();
            } else if value == "now" {
                *value = jiff::Timestamp::now().to_string().into();
            }
        }
        step
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_json::to_string(self).map_err(|_| fmt::Error)?)
    }
}

pub(crate) fn all_streams() -> impl Iterator<Item = StreamId> {
    (0..ACCOUNTS).flat_map(|account| STREAMS.map(|name| (account, name)))
}
