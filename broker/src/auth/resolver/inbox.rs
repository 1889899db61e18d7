//! A bounded queue from subscriptions in the system account to a task.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use crate::bus::{Account, Bus, Delivery, Handler, Origin, Subscription};

/// Bytes that a message counts in addition to its contents.
const OVERHEAD_BYTES: usize = 256;

/// A copied message.
#[derive(Debug)]
pub struct Received {
    /// The subject.
    pub subject: String,
    /// The reply subject.
    pub reply: Option<Vec<u8>>,
    /// The body, without headers.
    pub body: Vec<u8>,
    _bytes: OwnedSemaphorePermit,
}

/// Receives messages from clients and peers, and drops those that exceed its budget. Dropping it unsubscribes.
#[derive(Debug)]
pub struct Inbox {
    bus: Arc<Bus>,
    account: Arc<Account>,
    subscriptions: Vec<Arc<Subscription>>,
    queue: mpsc::UnboundedReceiver<Received>,
}

#[derive(Debug)]
struct Receiver {
    id: u64,
    budget: Arc<Semaphore>,
    queue: mpsc::UnboundedSender<Received>,
}

impl Inbox {
    /// Subscribes to valid subjects, optionally in a queue group. Up to `bytes_max` of messages may wait.
    pub fn new(
        bus: &Arc<Bus>,
        account: &Arc<Account>,
        subjects: &[&str],
        group: Option<&str>,
        bytes_max: usize,
    ) -> Self {
        let (sender, queue) = mpsc::unbounded_channel();
        let receiver = Arc::new(Receiver {
            id: bus.next_id(),
            budget: Arc::new(Semaphore::new(bytes_max)),
            queue: sender,
        });
        let subscribe = |subject: &&str| {
            let handler = Arc::clone(&receiver);
            let subscribed = bus.subscribe(account, subject.as_bytes(), group.map(str::as_bytes), handler);
            subscribed.unwrap_or_else(|_| unreachable!("invalid system subject {subject:?}"))
        };
        let subscriptions = subjects.iter().map(subscribe).collect();
        Self { bus: Arc::clone(bus), account: Arc::clone(account), subscriptions, queue }
    }

    /// The next message.
    pub async fn next(&mut self) -> Option<Received> {
        self.queue.recv().await
    }
}

impl Drop for Inbox {
    fn drop(&mut self) {
        self.subscriptions.iter().for_each(|subscription| self.bus.unsubscribe(&self.account, subscription));
    }
}

impl Handler for Receiver {
    fn id(&self) -> u64 {
        self.id
    }

    fn deliver(&self, delivery: &Delivery<'_>) -> bool {
        // The resolver does not answer its own requests.
        if matches!(delivery.origin, Origin::Internal) {
            return false;
        }
        let message = delivery.as_routed();
        let body = &message.payload[message.header_len..];
        let size = OVERHEAD_BYTES + message.subject.len() + message.reply.map_or(0, <[u8]>::len) + body.len();
        let size = u32::try_from(size).unwrap_or(u32::MAX);
        let Ok(bytes) = Arc::clone(&self.budget).try_acquire_many_owned(size) else { return false };
        let subject = String::from_utf8_lossy(message.subject).into_owned();
        let reply = message.reply.map(<[u8]>::to_vec);
        self.queue.send(Received { subject, reply, body: body.to_vec(), _bytes: bytes }).is_ok()
    }
}
