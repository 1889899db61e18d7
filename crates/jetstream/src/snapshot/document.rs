//! The JSON documents of consumers and sources in a backup.

use std::collections::BTreeMap;

use api::jetstream::consumer::ConsumerConfig;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};

/// How far a source has read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourcePosition {
    /// The origin's sequence of the last stored message; zero for none.
    pub sequence: u64,
    /// The origin's identity. If it is empty, the source accepts the origin that it finds.
    pub identity: String,
    /// The identity and last sequence of earlier streams of the origin's name, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier: Vec<(Box<str>, u64)>,
}

/// A consumer.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ConsumerDocument {
    /// The consumer's configuration.
    pub config: Option<ConsumerConfig>,
    /// The consumer's progress.
    pub state: Option<ConsumerState>,
}

/// A consumer's progress.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ConsumerState {
    /// The newest delivery.
    pub delivered: Pair,
    /// All deliveries up to here are acknowledged.
    pub ack_floor: Pair,
    /// The unacknowledged messages, by sequence.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "by_sequence")]
    pub pending: BTreeMap<u64, PendingMessage>,
    /// The number of redeliveries, by sequence.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "by_sequence")]
    pub redelivered: BTreeMap<u64, u64>,
    /// A Myelin extension, which nats-server ignores.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dead_letters: Option<DeadLetters>,
    /// A `last_per_subject` consumer skips superseded messages up to this sequence. Also a Myelin extension.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_per_subject_up_to: Option<u64>,
    /// When such a consumer was created, in Unix nanoseconds. A reset skips only messages from before then.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_per_subject_created: Option<i64>,
    /// Replaces the other fields, which then stop before the first of very many parked messages. A Myelin extension.
    #[serde(rename = "myelin_exact", skip_serializing_if = "Option::is_none")]
    pub exact: Option<Box<Self>>,
    /// Within `exact`, the parked messages, encoded as in a checkpoint.
    #[serde(with = "api::binary", skip_serializing_if = "Vec::is_empty")]
    pub held_back: Vec<u8>,
    /// What a new filter needs to know of the passed messages, encoded as in a checkpoint. A Myelin extension.
    #[serde(rename = "myelin_passed", with = "api::binary", skip_serializing_if = "Vec::is_empty")]
    pub passed: Vec<u8>,
}

/// The state of a consumer's dead letters.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeadLetters {
    /// The number of confirmed dead letters.
    pub stored: u64,
    /// The pending messages that wait for their dead letter, by sequence.
    #[serde(deserialize_with = "by_sequence")]
    pub pending: BTreeMap<u64, PendingDeadLetter>,
    /// The signing key and the replayed jobs, encoded as in a checkpoint.
    #[serde(with = "api::binary", skip_serializing_if = "Vec::is_empty")]
    pub replays: Vec<u8>,
}

/// Why a message was given up.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PendingDeadLetter {
    /// The client's reason for a termination. `None` means that the message has reached `max_deliver`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub terminated: Option<String>,
}

/// A consumer's position.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Pair {
    /// The delivery number.
    pub consumer_seq: u64,
    /// The stream sequence.
    pub stream_seq: u64,
}

/// An unacknowledged message.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PendingMessage {
    /// Number of its first delivery.
    pub sequence: u64,
    /// The time of the last delivery, in nanoseconds since 1970.
    pub timestamp: i64,
}

/// Decodes a JSON object whose keys are sequences.
fn by_sequence<'de, D, T>(deserializer: D) -> Result<BTreeMap<u64, T>, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de>,
{
    let members = Option::<BTreeMap<String, T>>::deserialize(deserializer)?.unwrap_or_default();
    let numbered = members.into_iter().map(|(name, member)| {
        let sequence =
            name.parse().map_err(|_| D::Error::custom(format!("{name:?} is not a sequence number")))?;
        Ok((sequence, member))
    });
    numbered.collect()
}
