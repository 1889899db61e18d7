//! A subscription whose messages the server itself handles.

use api::json::OPTIONS_BYTES_MAX;
use tokio::sync::mpsc;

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
    /// The client that published it, if it is one of this server's.
    pub(super) publisher: Option<u64>,
}

/// A handler that feeds a bounded queue. It drops messages when the queue is full.
#[derive(Debug)]
pub(super) struct QueueHandler {
    /// Number among the connections.
    pub(super) id: u64,
    queue: mpsc::Sender<Delivered>,
}

impl QueueHandler {
    /// A receiver with room for `queue_max` messages, and the queue's other end.
    pub(super) fn new(id: u64, queue_max: usize) -> (Self, mpsc::Receiver<Delivered>) {
        let (queue, receiver) = mpsc::channel(queue_max);
        (Self { id, queue }, receiver)
    }

    /// Copies the message into the queue. False if it is full or the task is gone.
    fn push(&self, message: &Message<'_>, publisher: Option<u64>) -> bool {
        let Ok(place) = self.queue.try_reserve() else { return false };
        let body = &message.payload[message.header_len..];
        place.send(Delivered {
            subject: message.subject.to_vec(),
            reply: message.reply.map(<[u8]>::to_vec),
            body: body[..body.len().min(OPTIONS_BYTES_MAX + 1)].to_vec(),
            publisher,
        });
        true
    }
}

impl Handler for QueueHandler {
    fn id(&self) -> u64 {
        self.id
    }

    fn deliver(&self, delivery: &Delivery<'_>) -> bool {
        self.push(&delivery.as_routed(), delivery.origin.client_id())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(payload: &[u8], header_len: usize) -> Message<'_> {
        Message { subject: b"s", reply: Some(b"r"), header_len, payload }
    }

    #[test]
    fn a_full_queue_drops() {
        let (handler, mut queue) = QueueHandler::new(1, 1);
        assert!(handler.push(&message(b"one", 0), None));
        assert!(!handler.push(&message(b"two", 0), None));
        assert_eq!(queue.try_recv().unwrap().body, b"one");
        assert!(handler.push(&message(b"three", 0), Some(7)));
        assert_eq!(queue.try_recv().unwrap().publisher, Some(7));
    }

    #[test]
    fn headers_are_left_out_and_bodies_are_bounded() {
        let (handler, mut queue) = QueueHandler::new(1, 2);
        handler.push(&message(b"NATS/1.0\r\n\r\nbody", 12), None);
        assert_eq!(queue.try_recv().unwrap().body, b"body");
        handler.push(&message(&vec![b' '; 4 * OPTIONS_BYTES_MAX], 0), None);
        assert_eq!(queue.try_recv().unwrap().body.len(), OPTIONS_BYTES_MAX + 1);
    }
}
