//! Receives the deliveries of a session's consumers and the responses to its requests, on the sender's thread.

use std::sync::Arc;

use jetstream::consumer::AckSubject;
use parking_lot::Mutex;
use protocol::mqtt::encode::Flags;
use protocol::mqtt::{Qos, headers};
use protocol::peer::ack_reply;
use tokio::sync::Notify;

use super::message::{MESSAGES, Owned};
use super::outbox::{Outgoing, Source};
use crate::bus::mqtt_memory::{Memory, Share};
use crate::bus::{Client, Delivery, Handler};

/// Unsent bytes from which a session's consumers pause.
const CONGESTED_BYTES: usize = 1 << 20;
/// Deliveries are dropped beyond `max_pending`, but not below this: several MiB arrive before a consumer pauses.
const DROP_BYTES_MIN: usize = 16 << 20;

/// A message for the connection's task.
#[derive(Debug)]
pub(super) enum Arrival {
    /// From a consumer, with its [`Inbox::key`].
    Stored(Arc<str>, Outgoing),
    /// A response, with the number of its request.
    Response(u64, Owned),
}

/// Messages that wait for the connection's task.
#[derive(Debug)]
pub(super) struct Mailbox {
    /// Wakes the connection's task.
    pub(super) wake: Arc<Notify>,
    deliveries: Mutex<Vec<Arrival>>,
    /// Their size. Changed under the lock.
    bytes: Share,
    /// Bytes that the task has taken but not sent.
    queued_bytes: Share,
}

impl Mailbox {
    pub(super) fn new(memory: &Memory, wake: &Arc<Notify>) -> Self {
        Self {
            wake: Arc::clone(wake),
            deliveries: Mutex::default(),
            bytes: memory.share(),
            queued_bytes: memory.share(),
        }
    }

    pub(super) fn take(&self) -> Vec<Arrival> {
        let mut deliveries = self.deliveries.lock();
        self.queued_bytes.set(self.backlog());
        self.bytes.set(0);
        std::mem::take(&mut *deliveries)
    }

    fn put(&self, arrival: Arrival, size: usize) {
        let mut deliveries = self.deliveries.lock();
        self.bytes.set(self.bytes.get() + size);
        deliveries.push(arrival);
        drop(deliveries);
        self.wake.notify_one();
    }

    pub(super) fn set_queued_bytes(&self, bytes: usize) {
        self.queued_bytes.set(bytes);
    }

    fn backlog(&self) -> usize {
        self.bytes.get() + self.queued_bytes.get()
    }

    fn is_congested(&self) -> bool {
        self.backlog() > if self.bytes.is_scarce() { 0 } else { CONGESTED_BYTES }
    }

    fn is_full(&self, pending_max: usize) -> bool {
        self.backlog() > if self.bytes.is_exhausted() { 0 } else { pending_max.max(DROP_BYTES_MIN) }
    }
}

/// The subscriber on one consumer's deliver subject.
#[derive(Debug)]
pub(super) struct Inbox {
    pub(super) client: Arc<Client>,
    pub(super) mailbox: Arc<Mailbox>,
    /// The key of the consumer's group, or its own name.
    pub(super) key: Arc<str>,
    pub(super) consumer: Arc<str>,
}

impl Inbox {
    /// `None` unless the message comes from the consumer. Clients cannot set such a reply subject.
    fn read(&self, delivery: &Delivery<'_>) -> Option<Outgoing> {
        let message = &delivery.message;
        let reply = message.reply?;
        let tokens = AckSubject::parse(reply).filter(|ack| *ack.consumer == *self.consumer)?.tokens?;
        let subject = message.subject.strip_prefix(MESSAGES.as_bytes())?;
        let source = Source { consumer: Arc::clone(&self.consumer), sequence: tokens.stream_sequence };
        let (block, payload) = message.payload.split_at(message.header_len);
        // A message that a NATS client stored has no other way to the subscription.
        let qos = headers::qos(block).max(Qos::AtLeastOnce);
        Some(Outgoing {
            message: Owned::new(&[subject], block, payload),
            flags: Flags { qos, is_duplicate: tokens.deliveries > 1, ..Flags::PLAIN },
            origin: Some((source, reply.into())),
            time: stored_at(reply).unwrap_or_default(),
        })
    }
}

/// The message's timestamp in an ack subject. The longer form has a domain and an account hash before it.
fn stored_at(ack: &[u8]) -> Option<u64> {
    let mut tokens = subject::tokens(ack).skip(7);
    let short_form = tokens.next()?;
    str::from_utf8(tokens.nth(1).unwrap_or(short_form)).ok()?.parse().ok()
}

impl Handler for Inbox {
    fn id(&self) -> u64 {
        self.client.id
    }

    fn deliver(&self, delivery: &Delivery<'_>) -> bool {
        // The consumer repeats a dropped message after `ack_wait`.
        if self.mailbox.is_full(self.client.out.limits().pending_max) {
            return false;
        }
        let Some(outgoing) = self.read(delivery) else { return false };
        let size = outgoing.size();
        self.mailbox.put(Arrival::Stored(Arc::clone(&self.key), outgoing), size);
        true
    }

    fn is_congested(&self) -> bool {
        let out = &self.client.out;
        !out.is_closing() && (self.mailbox.is_congested() || out.is_backlogged())
    }
}

/// The subscriber on the reply subjects of a connection's requests. Their last token is the request's number.
#[derive(Debug)]
pub(super) struct ResponseInbox {
    pub(super) client: Arc<Client>,
    pub(super) mailbox: Arc<Mailbox>,
}

impl Handler for ResponseInbox {
    fn id(&self) -> u64 {
        self.client.id
    }

    fn deliver(&self, delivery: &Delivery<'_>) -> bool {
        let message = &delivery.message;
        let last = subject::tokens(delivery.routed_by).next_back().unwrap_or_default();
        let Some(number) = str::from_utf8(last).ok().and_then(|token| token.parse().ok()) else {
            return false;
        };
        // The delivery of a consumer shows another subject, which the user may not be allowed to read.
        let is_from_consumer = message.reply.is_some_and(|reply| reply.starts_with(ack_reply::PREFIX));
        if is_from_consumer || self.mailbox.is_full(self.client.out.limits().pending_max) {
            return false;
        }
        let response = Owned::new(&[], message.headers(), &message.payload[message.header_len..]);
        let size = size_of::<Arrival>() + response.size();
        self.mailbox.put(Arrival::Response(number, response), size);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_ack_subject_has_a_timestamp() {
        for ack in
            ["$JS.ACK.s.c.1.2.3.44.5", "$JS.ACK._.hash.s.c.1.2.3.44.5", "$JS.ACK.hub.hash.s.c.1.2.3.44.5.x"]
        {
            assert_eq!(stored_at(ack.as_bytes()), Some(44), "{ack}");
        }
    }
}
