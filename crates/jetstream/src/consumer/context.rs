//! What a consumer gets from its stream.

use store::Timestamp;
use store::stream::{Message, StreamStore};

use crate::effect::Effects;
use crate::facts::StreamFacts;
use crate::outside::Outside;

/// A consumer's view of its stream and server during one call.
pub struct Context<'a> {
    /// The server's clock, subscriptions and limits.
    pub outside: &'a mut dyn Outside,
    /// Collects the consumer's output.
    pub effects: &'a mut Effects,
    /// The stream's messages.
    pub store: &'a dyn StreamStore,
    /// The newest proposed messages, with consecutive sequences. A delivery that follows them in the log need not wait
    /// until they are stored.
    pub proposed: &'a [Message],
    /// The stream's identity and configuration.
    pub facts: &'a StreamFacts,
}

impl Context<'_> {
    /// The tokens that identify the stream in ack and flow control subjects (ADR-15).
    pub(super) fn stream_tokens(&self) -> String {
        let stream = self.facts.name();
        match &self.outside.limits().server.ack_domain {
            Some(domain) => format!("{domain}.{}.{stream}", crate::source::short_hash(self.facts.account())),
            None => stream.to_owned(),
        }
    }

    /// The stream's current time.
    pub fn now(&self) -> Timestamp {
        self.facts.now(self.outside)
    }
}

/// Why a message left the stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RemoveReason {
    /// A limit on size, count or age, or a TTL.
    Limits,
    /// A newer value of its subject, in a stream with limits retention.
    Replaced,
    /// A request deleted it.
    Deleted,
    /// A request purged its subject.
    SubjectPurged,
    /// The whole stream was purged or rolled up. No advisories are sent for single messages.
    Purged,
    /// No consumer of an interest or work queue stream needs it.
    Acked,
}

/// A way in which a consumer fails to finish a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub(crate) enum Loss {
    RemovedUnread,
    Exhausted,
    DeadLettered,
    Terminated,
}

impl Loss {
    pub(crate) const ALL: [Self; 4] =
        [Self::RemovedUnread, Self::Exhausted, Self::DeadLettered, Self::Terminated];
}
