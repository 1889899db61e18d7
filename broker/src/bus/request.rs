//! A single request from inside the server, and its first response.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::{Account, Bus, Delivery, Envelope, Handler, Publisher, Subscription};

/// A message that expects a response.
#[derive(Debug, Clone, Copy)]
pub struct Request<'a> {
    /// A literal subject.
    pub subject: &'a str,
    /// Header block; empty for none.
    pub headers: &'a [u8],
    /// Body.
    pub payload: &'a [u8],
}

/// Why a request has no response.
#[derive(Debug, Clone, Copy)]
pub enum NoResponse {
    /// Nobody subscribes to its subject.
    NoResponders,
    /// The response exceeds the caller's limit.
    TooLarge,
}

/// Returns the body of the first response. The caller sets the timeout.
pub async fn send(
    bus: &Arc<Bus>,
    account: &Arc<Account>,
    Request { subject, headers, payload }: Request<'_>,
    bytes_max: usize,
) -> Result<Vec<u8>, NoResponse> {
    // The prefix is the one of nats-server, which permissions of services may name.
    let inbox = format!("$SYS._INBOX.{:08x}.{:032x}", rand::random::<u32>(), rand::random::<u128>());
    let (sender, receiver) = oneshot::channel();
    let handler = Arc::new(Inbox { id: bus.next_id(), bytes_max, sender: Mutex::new(Some(sender)) });
    let Ok(subscription) = bus.subscribe(account, inbox.as_bytes(), None, handler) else {
        unreachable!("hexadecimal numbers are valid tokens")
    };
    let _unsubscribe = Unsubscribe { bus, account, subscription };
    let receivers = {
        let (subject, reply) = (subject.as_bytes(), Some(inbox.as_bytes()));
        let mut publisher = Publisher::new(Arc::clone(bus));
        let receivers = publisher.send(account, &Envelope { to: subject, subject, reply, headers, payload });
        publisher.flush();
        receivers
    };
    if receivers == 0 {
        return Err(NoResponse::NoResponders);
    }
    receiver.await.map_err(|_| NoResponse::TooLarge)
}

/// Receives one response.
#[derive(Debug)]
struct Inbox {
    id: u64,
    bytes_max: usize,
    sender: Mutex<Option<oneshot::Sender<Vec<u8>>>>,
}

impl Handler for Inbox {
    fn id(&self) -> u64 {
        self.id
    }

    fn deliver(&self, delivery: &Delivery<'_>) -> bool {
        let Some(sender) = self.sender.lock().take() else { return false };
        let body = &delivery.message.payload[delivery.message.header_len..];
        body.len() <= self.bytes_max && sender.send(body.to_vec()).is_ok()
    }
}

struct Unsubscribe<'a> {
    bus: &'a Bus,
    account: &'a Account,
    subscription: Arc<Subscription>,
}

impl Drop for Unsubscribe<'_> {
    fn drop(&mut self) {
        self.bus.unsubscribe(self.account, &self.subscription);
    }
}
