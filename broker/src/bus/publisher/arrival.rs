//! A message as it arrives from another server.

use protocol::peer::{self, Queues, ack_reply};

use crate::bus::Message;
use crate::bus::reply_prefix::{self, Prefix};

/// A peer's message, with the prefixes and the stored subject taken out of its subjects.
#[derive(Clone, Copy)]
pub(super) struct Arrival<'a> {
    pub(super) message: Message<'a>,
    pub(super) routed_by: &'a [u8],
    /// Set for a response that is addressed to a server.
    pub(super) subject_prefix: Option<&'a Prefix>,
    pub(super) reply_prefix: Option<&'a Prefix>,
    /// The queue groups to serve; `None` for all.
    pub(super) queues: Option<Queues<'a>>,
}

/// The parts of an [`Arrival`] that the messages of clients lack.
#[derive(Clone, Copy)]
pub(super) struct Addressing<'a> {
    pub(super) subject_prefix: Option<&'a Prefix>,
    pub(super) reply_prefix: Option<&'a Prefix>,
    pub(super) queues: Option<Queues<'a>>,
}

impl<'a> Addressing<'a> {
    #[inline(always)]
    pub(super) fn of(self, message: Message<'a>, routed_by: &'a [u8]) -> Arrival<'a> {
        let Self { subject_prefix, reply_prefix, queues } = self;
        Arrival { message, routed_by, subject_prefix, reply_prefix, queues }
    }
}

impl<'a> Arrival<'a> {
    #[inline]
    pub(super) fn new(received: &peer::Message<'a>) -> Self {
        let (subject_prefix, routed_by) = reply_prefix::split(received.subject);
        let (reply_prefix, reply) = match received.reply.map(reply_prefix::split) {
            Some((prefix, reply)) => (prefix, Some(reply)),
            None => (None, None),
        };
        let (subject, reply) = match reply.and_then(ack_reply::split) {
            Some((ack, stored_subject)) => (stored_subject, Some(ack)),
            None => (routed_by, reply),
        };
        let message = Message { subject, reply, header_len: received.header_len, payload: received.payload };
        Self { message, routed_by, subject_prefix, reply_prefix, queues: Some(received.queues) }
    }

    #[inline]
    pub(super) fn serves(&self, group: &[u8]) -> bool {
        self.queues.is_none_or(|mut names| names.any(|name| name == group))
    }

    /// The message under the subject that a mapping chose. The peer knew only the mapping's source, so it cannot
    /// have named the queue groups of the destination.
    pub(super) fn mapped(self, to: &'a [u8]) -> Self {
        let subject = if self.message.subject == self.routed_by { to } else { self.message.subject };
        let queues = self.queues.filter(|names| !names.is_empty());
        Self { message: Message { subject, ..self.message }, routed_by: to, queues, ..self }
    }
}
