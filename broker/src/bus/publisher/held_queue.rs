//! The held messages of a sender that cannot wait, such as a stream that republishes.
//!
//! Only messages whose subject is held wait here. Before any other message, the sender releases those whose hold has
//! ended, so each stream gets its messages in order. A task does the same for an idle or closed sender.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use budget::Lease;
use parking_lot::Mutex;
use routing::interest::{HoldScope, count_ended_holds};

use super::Publisher;
use super::holds::{HELD_BYTES_MAX, HOLD_MAX, HOLD_POLL};
use crate::base::clock;
use crate::bus::{Account, Bus, Client, Message, holder};

/// A queue has a task for as long as it has messages.
#[derive(Debug, Default)]
pub(super) struct HeldQueue {
    messages: VecDeque<HeldMessage>,
    bytes: usize,
    /// [`count_ended_holds`] when the messages were last tried.
    tried_at: Option<u64>,
}

#[derive(Debug)]
struct HeldMessage {
    account: Arc<Account>,
    client: Option<Arc<Client>>,
    to: Box<[u8]>,
    subject: Box<[u8]>,
    reply: Option<Box<[u8]>>,
    header_len: usize,
    payload: Box<[u8]>,
    deadline: Instant,
    lease: Option<Lease>,
}

impl HeldMessage {
    fn new(account: &Arc<Account>, client: Option<&Arc<Client>>, message: Message<'_>, to: &[u8]) -> Self {
        Self {
            account: Arc::clone(account),
            client: client.cloned(),
            to: to.into(),
            subject: message.subject.into(),
            reply: message.reply.map(Into::into),
            header_len: message.header_len,
            payload: message.payload.into(),
            deadline: clock::now() + HOLD_MAX,
            lease: None,
        }
    }

    fn message(&self) -> Message<'_> {
        let Self { subject, reply, header_len, payload, .. } = self;
        Message { subject, reply: reply.as_deref(), header_len: *header_len, payload }
    }

    fn size(&self) -> usize {
        let reply = self.reply.as_deref().unwrap_or_default();
        size_of::<Self>() + self.to.len() + self.subject.len() + reply.len() + self.payload.len()
    }
}

impl HeldQueue {
    /// Appends a message. Without memory for it, all messages are delivered although they are held.
    fn push(&mut self, publisher: &mut Publisher, mut held: HeldMessage) {
        let budget = publisher.bus.buffers.inbound.as_ref();
        held.lease = budget.and_then(|budget| budget.try_acquire(holder(&held.account), held.size()));
        self.bytes += held.size();
        let is_full = self.bytes > HELD_BYTES_MAX || budget.is_some() && held.lease.is_none();
        self.messages.push_back(held);
        if is_full {
            for held in std::mem::take(self).messages {
                publisher.send_from(&held.account, held.client.as_deref(), held.message(), &held.to);
            }
        }
    }

    /// Delivers the messages whose hold has ended.
    fn release(&mut self, publisher: &mut Publisher) {
        loop {
            let ended = count_ended_holds();
            if self.tried_at.replace(ended) == Some(ended) {
                return;
            }
            self.bytes = 0;
            self.messages.retain(|held| {
                let HeldMessage { account, client, to, .. } = held;
                // If a hold has ended just now, an earlier message for this one's stream may have been kept.
                let stays = publisher.find_hold(account, to, HoldScope::All).is_some()
                    || self.bytes > 0 && count_ended_holds() != ended
                    || publisher.publish_to(account, client.as_deref(), held.message(), to).is_err();
                self.bytes += if stays { held.size() } else { 0 };
                stays
            });
        }
    }

    /// Lifts the hold of the oldest message if that has waited too long, and releases messages.
    fn poll(&mut self, publisher: &mut Publisher) {
        if let Some(oldest) = self.messages.front().filter(|oldest| clock::now() >= oldest.deadline) {
            publisher.find_hold(&oldest.account, &oldest.to, HoldScope::All).inspect(|hold| hold.lift());
            self.tried_at = None;
        }
        self.release(publisher);
    }
}

async fn poll_until_empty(bus: Arc<Bus>, queue: Arc<Mutex<HeldQueue>>) {
    let mut publisher = Publisher::new(bus);
    while !queue.lock().messages.is_empty() {
        tokio::time::sleep(HOLD_POLL).await;
        queue.lock().poll(&mut publisher);
        publisher.flush();
    }
}

impl Publisher {
    /// Like [`Self::publish`], but keeps a copy of a held message and delivers it later. `client` is `None` for a
    /// service inside the server, and `to` finds the receivers. Needs a tokio runtime context.
    #[inline(always)]
    pub fn publish_or_queue(
        &mut self,
        account: &Arc<Account>,
        client: Option<&Arc<Client>>,
        message: Message<'_>,
        to: &[u8],
    ) {
        if self.held.is_some() || self.publish_to(account, client.map(Arc::as_ref), message, to).is_err() {
            self.publish_behind_queue(account, client, message, to);
        }
    }

    /// Whether any message of [`Self::publish_or_queue`] still waits.
    #[inline]
    pub fn has_queued(&mut self) -> bool {
        self.held.take_if(|queue| queue.lock().messages.is_empty());
        self.held.is_some()
    }

    #[cold]
    #[inline(never)]
    fn publish_behind_queue(
        &mut self,
        account: &Arc<Account>,
        client: Option<&Arc<Client>>,
        message: Message<'_>,
        to: &[u8],
    ) {
        let shared = self.held.take().unwrap_or_default();
        let mut queue = shared.lock();
        let has_task = !queue.messages.is_empty();
        // The hold is checked first: one that ends after the release must not let this message overtake.
        let is_held = self.find_hold(account, to, HoldScope::All).is_some() || {
            queue.release(self);
            self.publish_to(account, client.map(Arc::as_ref), message, to).is_err()
        };
        if is_held {
            queue.push(self, HeldMessage::new(account, client, message, to));
        }
        if queue.messages.is_empty() {
            return;
        }
        drop(queue);
        if !has_task {
            tokio::spawn(poll_until_empty(Arc::clone(&self.bus), Arc::clone(&shared)));
        }
        self.held = Some(shared);
    }
}
