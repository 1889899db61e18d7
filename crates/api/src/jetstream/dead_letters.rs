//! Requests that list, count, replay or discard the dead letters of a stream, a Myelin extension.
//!
//! They are `STREAM.MSG.GET` and `STREAM.MSG.DELETE` requests with [`HEADER`], so the permissions, imports and domains
//! that apply to a stream's messages apply to its dead letters. Each handles one [`Page`], and is safe to repeat.

use serde::{Deserialize, Serialize};

use super::body::Body;
use super::policy;
use crate::optional::is_zero;
use crate::time::Time;

/// The header whose value is the [`Action`].
pub const HEADER: &str = "Myelin-Dead-Letters";

policy! {
    /// What a request does with the matching dead letters.
    Action {
        /// Describes each.
        List = "list",
        /// Counts them by consumer, and by reason or key.
        Count = "count",
        /// Returns each job to the consumer that gave it up.
        Replay = "replay",
        /// Stores each job in its stream again, for all consumers.
        Republish = "republish",
        /// Deletes them.
        Discard = "discard",
    }
}

impl Action {
    /// Whether it deletes the dead letters that it has handled.
    pub fn deletes(self) -> bool {
        !matches!(self, Self::List | Self::Count)
    }

    /// The subject of its request, after `$JS.API.`.
    pub fn path(self, stream: &str) -> String {
        format!("STREAM.MSG.{}.{stream}", if self.deletes() { "DELETE" } else { "GET" })
    }
}

/// The body of every request. A misspelt field is refused, because ignoring it would select more.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Filter {
    /// A filter for the dead-letter subject.
    pub subject: Option<String>,
    /// A filter for the job's subject.
    pub original_subject: Option<String>,
    /// The job's stream.
    pub stream: Option<String>,
    /// The consumer that gave it up.
    pub consumer: Option<String>,
    /// The job's fairness key. The empty one selects the letters without a key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// A count groups by key instead of by reason.
    #[serde(skip_serializing_if = "is_zero")]
    pub by_key: bool,
    /// A part of the reason.
    pub reason: Option<String>,
    /// The whole reason, as a [`Group`] has it.
    pub exact_reason: Option<String>,
    /// A part of the payload.
    pub contains: Option<String>,
    /// The dead letter was stored at or after this time.
    pub since: Option<Time>,
    /// It was stored before this time.
    pub until: Option<Time>,
    /// Its lowest sequence.
    pub start_seq: u64,
    /// Its highest sequence. An action that deletes requires it, so that it leaves what arrived after the count.
    pub end_seq: Option<u64>,
    /// The most dead letters in this page.
    pub limit: Option<u64>,
}

/// The response to every request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// The dead letters that were listed, counted or deleted.
    pub count: u64,
    /// The `start_seq` of the next request. It is above `end_seq` after the last page.
    pub next_seq: u64,
    /// The request's `end_seq`, or the stream's last sequence if that is lower.
    pub end_seq: u64,
    /// The result of [`Action::List`].
    #[serde(default, skip_serializing_if = "is_zero")]
    pub letters: Vec<Summary>,
    /// The result of [`Action::Count`].
    #[serde(default, skip_serializing_if = "is_zero")]
    pub groups: Vec<Group>,
    /// The dead letters that stay. Here, a group's reason says why.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub kept: Vec<Group>,
    /// Why the dead letter at `next_seq` has to wait. The client repeats the request after a pause.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub waiting: String,
}

impl Body for Page {
    const TYPE: &'static str = "io.myelin.jetstream.api.v1.dead_letters_response";
}

/// A dead letter without its payload.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// Its sequence.
    pub seq: u64,
    /// When it was stored.
    pub time: Time,
    /// The dead-letter subject.
    pub subject: String,
    /// The job's stream.
    pub stream: String,
    /// The consumer that gave it up.
    pub consumer: String,
    /// The job's subject.
    pub original_subject: String,
    /// The job's fairness key, if its consumer had one.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub key: String,
    /// `max_deliver`, or `terminated` and the worker's text.
    pub reason: String,
    /// The bytes of the payload.
    pub size: u64,
}

/// The dead letters of one consumer that share a reason, or a key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    /// The jobs' stream.
    pub stream: String,
    /// The consumer that gave them up.
    pub consumer: String,
    /// The reason. It is empty in a count by key.
    pub reason: String,
    /// The fairness key, in a count by key.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub key: String,
    /// Their number.
    pub count: u64,
    /// The lowest of their sequences.
    pub first_seq: u64,
}

impl Group {
    /// Adds this group to its like in `groups`, or appends it. Returns true if it was appended.
    pub fn merge_into(self, groups: &mut Vec<Self>) -> bool {
        let name = (&self.reason, &self.key, &self.consumer, &self.stream);
        match groups.iter_mut().find(|own| (&own.reason, &own.key, &own.consumer, &own.stream) == name) {
            Some(known) => {
                known.count += self.count;
                known.first_seq = known.first_seq.min(self.first_seq);
                false
            }
            None => {
                groups.push(self);
                true
            }
        }
    }
}
