//! The input and output of a source.

use bytes::Bytes;
use store::Timestamp;

/// How a stream stores the messages of its origin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// With the origin's sequences and timestamps.
    Mirror,
    /// Appended like the stream's own messages.
    Source,
}

/// A message that arrived on a subscription of a source.
#[derive(Debug, Clone)]
pub struct Sourced {
    /// The subject.
    pub subject: Bytes,
    /// The reply subject. For a stored message it is the ack subject, which holds the sequence and timestamp.
    pub reply: Option<Bytes>,
    /// Header block; empty for none.
    pub headers: Bytes,
    /// The body.
    pub payload: Bytes,
}

/// A message of the origin, ready to be stored here.
#[derive(Debug, Clone)]
pub(crate) struct Taken {
    /// Id of the source that received it.
    pub(crate) source: u32,
    pub(crate) kind: Kind,
    /// Sequence in the origin.
    pub(crate) sequence: u64,
    /// When the origin stored it.
    pub(crate) timestamp: Timestamp,
    pub(crate) subject: Bytes,
    pub(crate) headers: Bytes,
    pub(crate) payload: Bytes,
}

/// What the stream has to do after a source has handled a message.
#[derive(Debug)]
pub(crate) enum Outcome {
    Nothing,
    Store(Taken),
    /// The origin of a mirror has no messages up to this sequence, which the mirror has not reached.
    Skip(u64),
}
