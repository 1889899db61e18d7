//! The outcomes of the search for a message and its receiver.

use bytes::Bytes;

/// The receiver of a delivery.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Receiver {
    /// The deliver subject, or the reply subject of a pull request.
    pub(super) to: Bytes,
    /// Status to send after the message.
    pub(super) after: Option<Bytes>,
}

/// Why deliveries stopped.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Idle {
    /// There is no message.
    #[default]
    Empty,
    /// `max_ack_pending` is reached.
    Blocked,
    /// No pull request waits, the deliver subject has no subscriber, or its window is full.
    NoReceiver,
    /// The next message has to wait for a timer, a commit or the disk.
    Later,
    /// The receivers have not read earlier deliveries yet.
    Congested,
}
