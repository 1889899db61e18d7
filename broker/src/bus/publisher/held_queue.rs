//! The held messages of a sender that cannot wait, such as a stream that republishes, or a link that has to keep reading.
//!
//! A link's later messages of the same account wait too, which keeps the order of the clients behind it. For any other
//! sender, only messages whose subject is held wait here. Before it sends another message, the sender releases those whose
//! hold has ended, so each stream gets its messages in order. A task does the same for an idle or closed sender.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use budget::Lease;
use hashbrown::HashSet;
use parking_lot::Mutex;
use protocol::peer::Queues;
use routing::interest::count_ended_holds;

use super::Publisher;
use super::arrival::Addressing;
use super::holds::{HOLD_MAX, HOLD_POLL, Publication, Sender};
use crate::base::clock;
use crate::bus::message_trace::Trace;
use crate::bus::reply_prefix::Prefix;
use crate::bus::{Account, Bus, Client, Link, Message, holder};

/// The memory for the held messages of one sender.
const BYTES_MAX: usize = 16 << 20;

/// A queue has a task for as long as it has messages.
#[derive(Debug, Default)]
pub(super) struct HeldQueue {
    messages: VecDeque<HeldMessage>,
    bytes: usize,
    /// The addresses of the accounts whose later messages have to wait.
    blocked: HashSet<usize>,
    /// [`count_ended_holds`] when the messages were last tried.
    tried_at: Option<u64>,
}

#[derive(Debug)]
struct HeldMessage {
    copy: OwnedPublication,
    trace: Option<Box<Trace>>,
    bytes: usize,
    deadline: Instant,
    lease: Option<Lease>,
}

#[derive(Debug)]
struct OwnedPublication {
    account: Arc<Account>,
    sender: OwnedSender,
    to: Box<[u8]>,
    subject: Box<[u8]>,
    reply: Option<Box<[u8]>>,
    header_len: usize,
    payload: Box<[u8]>,
}

#[derive(Debug)]
enum OwnedSender {
    Service,
    Client(Arc<Client>),
    Link {
        link: Arc<Link>,
        subject_prefix: Option<Prefix>,
        reply_prefix: Option<Prefix>,
        queues: Option<Vec<u8>>,
    },
}

impl OwnedPublication {
    fn new(Publication { account, sender, message, to }: Publication<'_>) -> Self {
        let sender = match sender {
            Sender::Service => OwnedSender::Service,
            Sender::Client(client) => OwnedSender::Client(Arc::clone(client)),
            Sender::Link(link, addressing) => OwnedSender::Link {
                link: Arc::clone(link),
                subject_prefix: addressing.subject_prefix.copied(),
                reply_prefix: addressing.reply_prefix.copied(),
                queues: addressing.queues.map(|names| Vec::from_iter(names).join(&b' ')),
            },
        };
        Self {
            account: Arc::clone(account),
            sender,
            to: to.into(),
            subject: message.subject.into(),
            reply: message.reply.map(Into::into),
            header_len: message.header_len,
            payload: message.payload.into(),
        }
    }

    fn borrow(&self) -> Publication<'_> {
        let Self { account, sender, to, subject, reply, header_len, payload } = self;
        let sender = match sender {
            OwnedSender::Service => Sender::Service,
            OwnedSender::Client(client) => Sender::Client(client),
            OwnedSender::Link { link, subject_prefix, reply_prefix, queues } => {
                let (subject_prefix, reply_prefix) = (subject_prefix.as_ref(), reply_prefix.as_ref());
                let queues = queues.as_deref().map(Queues::new);
                Sender::Link(link, Addressing { subject_prefix, reply_prefix, queues })
            }
        };
        let message = Message { subject, reply: reply.as_deref(), header_len: *header_len, payload };
        Publication { account, sender, message, to }
    }

    fn size(&self) -> usize {
        let queues =
            if let OwnedSender::Link { queues: Some(names), .. } = &self.sender { names.len() } else { 0 };
        let reply = self.reply.as_deref().unwrap_or_default();
        self.to.len() + self.subject.len() + reply.len() + self.payload.len() + queues
    }
}

/// The key in [`HeldQueue::blocked`], if the message keeps its place among the others of its account.
fn order_key(publication: Publication<'_>) -> Option<usize> {
    matches!(publication.sender, Sender::Link(..)).then(|| Arc::as_ptr(publication.account).addr())
}

impl HeldQueue {
    /// Appends a message. Without memory for it, all messages are delivered although they are held.
    fn push(&mut self, publisher: &mut Publisher, publication: Publication<'_>, trace: Option<Box<Trace>>) {
        let copy = OwnedPublication::new(publication);
        let bytes = size_of::<HeldMessage>() + copy.size() + trace.as_ref().map_or(0, |trace| trace.bytes());
        let mut held = HeldMessage { copy, trace, bytes, deadline: clock::now() + HOLD_MAX, lease: None };
        let budget = publisher.bus.buffers.inbound.as_ref();
        held.lease = budget.and_then(|budget| budget.try_acquire(holder(publication.account), bytes));
        self.bytes += bytes;
        let is_full = self.bytes > BYTES_MAX || budget.is_some() && held.lease.is_none();
        self.blocked.extend(order_key(publication));
        self.messages.push_back(held);
        if is_full {
            for held in std::mem::take(self).messages {
                publisher.send_unheld(held.copy.borrow(), held.trace);
            }
        }
    }

    /// Delivers the messages that need not wait any longer.
    fn release(&mut self, publisher: &mut Publisher) {
        loop {
            let ended = count_ended_holds();
            if self.tried_at.replace(ended) == Some(ended) {
                return;
            }
            self.bytes = 0;
            self.blocked.clear();
            self.messages.retain_mut(|held| {
                let (publication, key) = (held.copy.borrow(), order_key(held.copy.borrow()));
                // If a hold has ended just now, an earlier message for this one's stream may have been kept.
                let stays = key.is_some_and(|key| self.blocked.contains(&key))
                    || publisher.check_holds(publication).is_err()
                    || self.bytes > 0 && count_ended_holds() != ended
                    || publisher.enter(publication, &mut held.trace).is_err();
                if stays {
                    self.bytes += held.bytes;
                    self.blocked.extend(key);
                }
                stays
            });
        }
    }

    /// Lifts the holds of the messages that have waited too long, and releases messages.
    fn poll(&mut self, publisher: &mut Publisher) {
        let now = clock::now();
        for overdue in self.messages.iter().take_while(|held| now >= held.deadline) {
            publisher.check_holds(overdue.copy.borrow()).unwrap_or_else(|hold| hold.lift());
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
        let sender = client.map_or(Sender::Service, Sender::Client);
        self.enter_or_queue(Publication { account, sender, message, to }, None);
    }

    /// Whether any of its messages still waits.
    #[inline]
    pub fn has_queued(&mut self) -> bool {
        self.held.take_if(|queue| queue.lock().messages.is_empty());
        self.held.is_some()
    }

    /// Returns the number of receivers. A queued message counts as having one.
    #[inline(always)]
    pub(super) fn enter_or_queue(
        &mut self,
        publication: Publication<'_>,
        mut trace: Option<Box<Trace>>,
    ) -> u32 {
        if self.held.is_none()
            && let Ok(receivers) = self.enter(publication, &mut trace)
        {
            return receivers;
        }
        self.enter_behind_queue(publication, trace)
    }

    #[cold]
    #[inline(never)]
    fn enter_behind_queue(&mut self, publication: Publication<'_>, mut trace: Option<Box<Trace>>) -> u32 {
        let shared = self.held.take().unwrap_or_default();
        let mut queue = shared.lock();
        let has_task = !queue.messages.is_empty();
        // The hold is checked first: one that ends after the release must not let this message overtake.
        let may_pass = self.check_holds(publication).is_ok() && {
            queue.release(self);
            order_key(publication).is_none_or(|key| !queue.blocked.contains(&key))
        };
        let receivers = if may_pass { self.enter(publication, &mut trace).ok() } else { None };
        if receivers.is_none() {
            queue.push(self, publication, trace);
        }
        if !queue.messages.is_empty() {
            drop(queue);
            if !has_task {
                tokio::spawn(poll_until_empty(Arc::clone(&self.bus), Arc::clone(&shared)));
            }
            self.held = Some(shared);
        }
        receivers.unwrap_or(1)
    }
}
