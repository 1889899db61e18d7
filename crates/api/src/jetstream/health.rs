//! The health of streams and consumers, a Myelin extension. An info has it only if its request has [`HEADER`], because
//! some clients reject unknown fields.

use serde::{Deserialize, Serialize};

use super::body::Body;
use super::jobs::{Jobs, KeyJobs};
use super::policy;
use crate::duration::Nanos;
use crate::optional::is_zero;
use crate::time::Time;

/// Adds `health` to the infos of `STREAM.INFO`, `STREAM.LIST`, `CONSUMER.INFO` and `CONSUMER.LIST`.
pub const HEADER: &str = "Myelin-Health";
/// A header block with only that header.
pub const HEADER_BLOCK: &str = "NATS/1.0\r\nMyelin-Health: 1\r\n\r\n";

policy! {
    /// The worst is the smallest.
    #[derive(PartialOrd, Ord)]
    Severity {
        /// Messages are lost or refused, or nothing moves.
        Critical = "critical",
        /// It needs attention.
        Warning = "warning",
        /// It needs no repair.
        Info = "info",
    }
}

policy! {
    /// The kind of a problem. Within a severity, reports list them in this order.
    #[derive(PartialOrd, Ord)]
    Kind {
        /// No majority of the servers is reachable.
        NoMetaLeader = "NoMetaLeader",
        /// The account is at or near one of its limits.
        AccountLimit = "AccountLimit",
        /// The health of a stream or of some consumers is not known.
        Unchecked = "Unchecked",
        /// A stream has answered with an error.
        Unavailable = "Unavailable",
        /// A stream has no leader.
        NoLeader = "NoLeader",
        /// Stored messages are unreadable.
        MessagesLost = "MessagesLost",
        /// A mirror or source gets an error from its origin.
        SourceFailing = "SourceFailing",
        /// A mirror or source hears nothing from its origin.
        NoContact = "NoContact",
        /// A stream rejects publishes because it is at a limit.
        Full = "Full",
        /// It will soon do so.
        NearlyFull = "NearlyFull",
        /// A server is at or near a limit of its memory or storage, of which this stream uses much.
        ServerLimit = "ServerLimit",
        /// A stream has recently rejected publishes for another reason.
        Rejecting = "Rejecting",
        /// The volume of a stream's leader has no space for its subject index.
        Unindexed = "Unindexed",
        /// A replica's server is offline.
        ReplicaOffline = "ReplicaOffline",
        /// A replica lacks entries.
        ReplicaBehind = "ReplicaBehind",
        /// A stream's replicas are being changed.
        Moving = "Moving",
        /// The stream's limits have removed messages that a consumer had not finished, or jobs or dead letters without one.
        RemovedUnread = "RemovedUnread",
        /// Messages have reached `max_deliver`, and got no dead letter.
        Exhausted = "Exhausted",
        /// Workers have terminated messages, which got no dead letter.
        Terminated = "Terminated",
        /// A stream holds dead letters.
        DeadLettersWaiting = "DeadLettersWaiting",
        /// Messages have become dead letters.
        DeadLetters = "DeadLetters",
        /// Dead letters cannot be stored.
        DeadLettersPending = "DeadLettersPending",
        /// A message has waited for longer than the consumer's `deadline`.
        DeadlineMissed = "DeadlineMissed",
        /// Most of the recent attempts have ended with a NAK or a timeout.
        Failing = "Failing",
        /// So many messages wait for their ordering key that other keys wait too.
        Blocked = "Blocked",
        /// Messages wait behind a failing or slow one with the same key.
        KeyBlocked = "KeyBlocked",
        /// Messages wait, and no client asks for them.
        NoReaders = "NoReaders",
        /// The same for an MQTT session, where it is normal.
        ClientOffline = "ClientOffline",
        /// Acks are overdue, and no client pulls.
        Stalled = "Stalled",
        /// `max_ack_pending` stops all deliveries.
        AckLimitReached = "AckLimitReached",
        /// Messages wait for minutes although clients take them.
        FallingBehind = "FallingBehind",
        /// The consumer starts beyond the end of its stream, and skips new messages.
        AheadOfStream = "AheadOfStream",
        /// Metadata that is meant for Myelin has no effect.
        UnknownOption = "UnknownOption",
        /// An interest stream has dropped messages that no consumer wanted.
        Unwanted = "Unwanted",
        /// The consumer is paused.
        Paused = "Paused",
        /// A kind of a later release.
        #[serde(other)]
        Unknown = "Unknown",
    }
}

/// A problem of an account, a stream or a consumer. The worst is the smallest.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Problem {
    /// How bad it is.
    pub severity: Severity,
    /// Its kind.
    pub kind: Kind,
    /// Only in the answer to a user of the system account, which covers all accounts.
    #[serde(skip_serializing_if = "is_zero")]
    pub account: String,
    /// Empty for a problem of the account.
    #[serde(skip_serializing_if = "is_zero")]
    pub stream: String,
    /// Empty unless a consumer has the problem.
    #[serde(skip_serializing_if = "is_zero")]
    pub consumer: String,
    /// Sentences for a person.
    pub detail: String,
}

/// A count of events.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tally {
    /// Their number.
    pub count: u64,
    /// The time of the latest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last: Option<Time>,
}

/// The health of a consumer.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ConsumerHealth {
    /// The age of the oldest message that is undelivered or unacknowledged. `None` while it is read from disk.
    pub oldest_unfinished: Option<Nanos>,
    /// The same for the oldest that only waits for a worker.
    pub oldest_waiting: Option<Nanos>,
    /// Unacknowledged messages that were delivered more than once.
    pub retrying: u64,
    /// Messages that clients have finished under the current leader.
    pub finished: u64,
    /// Unfinished messages that the stream's limits have removed.
    pub removed_unread: Tally,
    /// Messages that have reached `max_deliver` without a dead letter.
    pub exhausted: Tally,
    /// Messages that workers have terminated without a dead letter.
    pub terminated: Tally,
    /// Messages whose dead letter is stored.
    pub dead_lettered: Tally,
    /// `None` from a follower.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jobs: Option<Box<Jobs>>,
    /// Worst first.
    pub problems: Vec<Problem>,
}

/// The health of a stream.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StreamHealth {
    /// Rejected publishes, without those whose `Nats-Expected-Last-*` header did not match.
    pub rejected: Tally,
    /// The error of the latest.
    #[serde(skip_serializing_if = "is_zero")]
    pub last_rejection: String,
    /// Jobs and dead letters that its limits have removed while no consumer read their subject.
    #[serde(skip_serializing_if = "is_zero")]
    pub removed_unread: Tally,
    /// Messages that an interest stream has dropped unread, because no consumer matched them or their consumer went.
    #[serde(skip_serializing_if = "is_zero")]
    pub unwanted: Tally,
    /// Unfinished replayed jobs. The consumers hold them, so the stream's state does not count them.
    #[serde(skip_serializing_if = "is_zero")]
    pub replaying: u64,
    /// The number of filters that a work queue remembers of its deleted and edited consumers.
    #[serde(skip_serializing_if = "is_zero")]
    pub former_filters: u64,
    /// Worst first.
    pub problems: Vec<Problem>,
    /// Only between servers, where `problems` includes those of the consumers.
    #[serde(skip_serializing_if = "is_zero")]
    pub totals: Totals,
    /// Only within a server: the consumer and fairness key with the most unfinished jobs, if a limit refuses messages.
    #[serde(skip)]
    pub largest_key: Option<(String, KeyJobs)>,
    /// Only within a server: the health of each consumer, by name.
    #[serde(skip)]
    pub consumers: Vec<(String, ConsumerHealth)>,
}

/// Sums over the streams and consumers that were checked.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Totals {
    /// Streams.
    pub streams: u64,
    /// Those with several replicas.
    pub replicated: u64,
    /// Stored messages.
    pub messages: u64,
    /// Their size.
    pub bytes: u64,
    /// Consumers.
    pub consumers: u64,
    /// Undelivered messages.
    pub pending: u64,
    /// Unacknowledged messages.
    pub ack_pending: u64,
    /// Problems that are left out for lack of space. None is worse than one that is listed for its stream.
    pub omitted: u64,
}

impl Totals {
    /// Adds other totals.
    pub fn add(&mut self, other: Self) {
        self.streams += other.streams;
        self.replicated += other.replicated;
        self.messages += other.messages;
        self.bytes += other.bytes;
        self.consumers += other.consumers;
        self.pending += other.pending;
        self.ack_pending += other.ack_pending;
        self.omitted += other.omitted;
    }
}

/// The response to `$JS.API.PROBLEMS`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Problems {
    /// Every stream and consumer of the account was checked, and the user may see them all.
    pub complete: bool,
    /// What was checked.
    pub totals: Totals,
    /// Worst first.
    pub problems: Vec<Problem>,
}

impl Body for Problems {
    const TYPE: &'static str = "io.myelin.jetstream.api.v1.problems_response";
}
