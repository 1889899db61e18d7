//! The outcomes of the search for a message and its receiver.

use bytes::Bytes;

use crate::consumer::state::progress::Holder;

/// The receiver of a delivery.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Receiver {
    /// The deliver subject, or the reply subject of a pull request.
    pub(super) to: Bytes,
    /// Status to send after the message.
    pub(super) after: Option<Bytes>,
    pub(super) holder: Holder,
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
    /// The memory budget allows no first delivery. No event announces the end of that.
    NoMemory,
}

/// What is left after a fair consumer has read the keys of one round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rest {
    /// Every job's key is known.
    Nothing,
    /// The next round can go on at once.
    More,
    /// The others have to wait for the disk, a timer, a commit or a delivery.
    Waiting,
}
