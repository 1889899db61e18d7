//! The queue of system requests.
//!
//! Requests are answered in order while they wait only briefly. Under overload the newest is answered first and
//! the oldest is dropped, so that answers still reach requesters who are waiting.

use std::collections::VecDeque;
use std::time::Instant;

use api::json::OPTIONS_BYTES_MAX;
use parking_lot::Mutex;
use routing::trace::Encoding;
use tokio::sync::Notify;

use crate::base::clock;
use crate::base::gate::{CLIENT_TIMEOUT, is_overloaded};
use crate::bus::{Delivery, Handler, Message};

/// A message handed to a task of the server, copied out of the publisher's buffer.
#[derive(Debug, Clone)]
pub(super) struct Delivered {
    /// Subject it was published to.
    pub(super) subject: Vec<u8>,
    /// Reply subject.
    pub(super) reply: Option<Vec<u8>>,
    /// The body, truncated to one byte more than the request limit.
    pub(super) body: Vec<u8>,
    /// Its `Accept-Encoding`.
    pub(super) encoding: Option<Encoding>,
    /// The client that published it, if it is one of this server's.
    pub(super) publisher: Option<u64>,
}

/// A handler that queues its messages for one task.
#[derive(Debug)]
pub(super) struct Queue {
    /// Number among the connections.
    pub(super) id: u64,
    length_max: usize,
    /// With their times of arrival, oldest first.
    messages: Mutex<VecDeque<(Instant, Delivered)>>,
    arrived: Notify,
}

impl Queue {
    pub(super) fn new(id: u64, length_max: usize) -> Self {
        Self { id, length_max, messages: Mutex::default(), arrived: Notify::new() }
    }

    /// Waits for the message to answer next.
    pub(super) async fn next(&self) -> Delivered {
        loop {
            match self.pop(clock::now()) {
                Some(message) => return message,
                None => self.arrived.notified().await,
            }
        }
    }

    fn pop(&self, now: Instant) -> Option<Delivered> {
        let mut messages = self.messages.lock();
        let next = if is_late(&messages, now) { messages.pop_back() } else { messages.pop_front() };
        next.map(|(_, message)| message)
    }

    /// Copies the message into the queue. False if that is full of recent messages.
    fn push(&self, now: Instant, message: &Message<'_>, publisher: Option<u64>) -> bool {
        let mut messages = self.messages.lock();
        if messages.len() >= self.length_max {
            if !is_late(&messages, now) {
                return false;
            }
            messages.pop_front();
        }
        let body = &message.payload[message.header_len..];
        let delivered = Delivered {
            subject: message.subject.to_vec(),
            reply: message.reply.map(<[u8]>::to_vec),
            body: body[..body.len().min(OPTIONS_BYTES_MAX + 1)].to_vec(),
            encoding: Encoding::accepted(message.headers()),
            publisher,
        };
        messages.push_back((now, delivered));
        self.arrived.notify_one();
        true
    }
}

fn is_late(messages: &VecDeque<(Instant, Delivered)>, now: Instant) -> bool {
    messages
        .front()
        .is_some_and(|(since, _)| is_overloaded(now.saturating_duration_since(*since), CLIENT_TIMEOUT))
}

impl Handler for Queue {
    fn id(&self) -> u64 {
        self.id
    }

    fn deliver(&self, delivery: &Delivery<'_>) -> bool {
        self.push(clock::now(), &delivery.as_routed(), delivery.origin.client_id())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(payload: &[u8], header_len: usize) -> Message<'_> {
        Message { subject: b"s", reply: Some(b"r"), header_len, payload }
    }

    #[test]
    fn a_full_queue_refuses_while_its_messages_are_recent() {
        let (queue, now) = (Queue::new(1, 1), clock::now());
        assert!(queue.push(now, &message(b"one", 0), None));
        assert!(!queue.push(now, &message(b"two", 0), None));
        assert_eq!(queue.pop(now).unwrap().body, b"one");
        assert!(queue.push(now, &message(b"three", 0), Some(7)));
        assert_eq!(queue.pop(now).unwrap().publisher, Some(7));
    }

    #[test]
    fn under_overload_the_newest_request_is_answered_and_the_oldest_dropped() {
        let (queue, start) = (Queue::new(1, 2), clock::now());
        let later = start + CLIENT_TIMEOUT;
        for (now, body) in [(start, b"1"), (start, b"2"), (later, b"3")] {
            assert!(queue.push(now, &message(body, 0), None));
        }
        assert_eq!(Vec::from_iter(std::iter::from_fn(|| Some(queue.pop(later)?.body))), [b"3", b"2"]);
    }

    #[test]
    fn headers_are_left_out_and_bodies_are_bounded() {
        let (queue, now) = (Queue::new(1, 2), clock::now());
        queue.push(now, &message(b"NATS/1.0\r\n\r\nbody", 12), None);
        assert_eq!(queue.pop(now).unwrap().body, b"body");
        queue.push(now, &message(&vec![b' '; 4 * OPTIONS_BYTES_MAX], 0), None);
        assert_eq!(queue.pop(now).unwrap().body.len(), OPTIONS_BYTES_MAX + 1);
    }
}
