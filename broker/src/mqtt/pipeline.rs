//! The incoming packets whose acknowledgement waits for JetStream.
//!
//! Their writes are under way together, and they finish in the order of arrival. A packet has up to three steps:
//! its writes, the deliveries that had to wait for them, and its deletions. Every unanswered write is repeated
//! when one finds no leader, and once JetStream has been silent for half of `js_api_timeout`.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use api::error::jetstream::{ErrorCode, SUBJECT_FULL};
use protocol::mqtt::{Ack, Reason};
use tokio::sync::Notify;

use super::accounts::AccountState;
use super::close::quoted;
use super::message::Owned;
use super::requests::{self, PLAIN, Pending, RETRY_PAUSE, StoreError};
use super::store::{self, Store};
use crate::base::clock;
use crate::bus::Publisher;
use crate::bus::mqtt_memory::Share;

/// Packets in the pipeline at which the connection stops reading.
pub(super) const ENTRIES_MAX: u16 = 1024;
/// The same for the bytes of their messages.
const BYTES_MAX: usize = 1 << 20;

/// The means to send a write.
pub(super) struct Sender<'a> {
    pub(super) store: &'a Store,
    pub(super) publisher: &'a mut Publisher,
    pub(super) wake: &'a Arc<Notify>,
}

/// The answer to a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reply {
    Ack(Ack, u16),
    /// PUBACK or PUBREC for a message that was not accepted.
    Rejection(Ack, u16, Reason),
    Ping,
}

/// The meaning of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// It stores a message.
    Store,
    /// It stores a QoS 2 message until PUBREL. The stream refuses a second copy.
    Hold,
    /// It replaces a retained message by a marker, which is then deleted.
    ClearRetained,
    /// It deletes a message that may be gone.
    Delete,
}

#[derive(Debug)]
struct Write {
    request: Owned,
    purpose: Purpose,
    /// The account whose stream takes it, if that is not the client's.
    exporter: Option<Arc<AccountState>>,
    /// Requests that may yet be answered: the first, and one after a silence.
    pending: Vec<Pending>,
    attempts: u32,
    ack: Option<(u64, bool)>,
    /// Whether a refusal ends only this write, and not the connection.
    may_fail: bool,
    refusal: Option<Box<StoreError>>,
}

impl Write {
    /// Returns false if the request has no receiver, or has to wait.
    fn send(&mut self, sender: &mut Sender<'_>) -> bool {
        let mut send =
            |store: &Store| store.requests.send(sender.publisher, &self.request, PLAIN, Some(sender.wake));
        let sent = match &self.exporter {
            None => send(sender.store),
            Some(exporter) => {
                let exists = exporter.watch.exists();
                if exists == Some(false) {
                    // The copy is still sent, in case the advisory of a new stream was missed.
                    sender.publisher.send_joined(exporter.store.requests.account(), self.request.message());
                    self.ack = Some((0, false));
                    return true;
                }
                let sent = exists.and_then(|_| send(&exporter.store));
                if sent.is_none() {
                    exporter.watch.poll();
                }
                sent
            }
        };
        let Some(sent) = sent else { return false };
        self.attempts += 1;
        self.pending.truncate(1);
        self.pending.push(sent);
        true
    }

    fn is_unsent(&self) -> bool {
        self.ack.is_none() && self.pending.is_empty()
    }

    /// Takes the reply, if there is one. Returns whether the write is done.
    fn poll(&mut self) -> Result<bool, StoreError> {
        let Some(reply) = self.pending.iter_mut().find_map(Pending::try_reply) else {
            return Ok(self.ack.is_some());
        };
        self.pending.clear();
        self.ack = match requests::decode_ack(&self.request, &reply) {
            // The duplicate of an earlier attempt on this connection is not the client's.
            Ok(ack) => Some((ack.seq, ack.duplicate && self.attempts == 1)),
            Err(error) if self.is_harmless(&error) => Some((0, false)),
            Err(error) if error.is_transient() => None,
            // A missing TTL setting is not the client's fault, and its next connection restores it.
            Err(error @ StoreError::Refused { .. })
                if self.may_fail && !error.is(&[ErrorCode::MESSAGE_TTL_DISABLED]) =>
            {
                self.refusal = Some(Box::new(error));
                Some((0, false))
            }
            Err(error) => return Err(error),
        };
        Ok(self.ack.is_some())
    }

    fn is_harmless(&self, error: &StoreError) -> bool {
        match self.purpose {
            Purpose::Hold => error.has_cause(ErrorCode::STREAM_STORE_FAILED, SUBJECT_FULL),
            Purpose::Delete => store::is_already_deleted(error),
            Purpose::Store | Purpose::ClearRetained => false,
        }
    }
}

/// The work for one packet.
#[derive(Debug, Default)]
pub(super) struct Entry {
    pub(super) reply: Option<Reply>,
    /// Messages to deliver after the writes, unless an earlier connection has stored them.
    pub(super) deliveries: Vec<Owned>,
    /// The sequence of the released QoS 2 message, which is deleted after the writes.
    pub(super) released: Option<u64>,
    /// Whether the reply can report that a stream has refused the message.
    pub(super) may_fail: bool,
    refusal: Option<Box<StoreError>>,
    writes: Vec<Write>,
    bytes: usize,
}

impl Entry {
    pub(super) fn new(reply: Option<Reply>) -> Self {
        Self { reply, ..Self::default() }
    }

    pub(super) fn write(&mut self, purpose: Purpose, request: Owned) {
        self.write_in(None, purpose, request);
    }

    /// Like [`Self::write`], but in the account `exporter` if that is set.
    pub(super) fn write_in(&mut self, exporter: Option<Arc<AccountState>>, purpose: Purpose, request: Owned) {
        self.writes.reserve_exact(1);
        let may_fail = self.may_fail && purpose != Purpose::Delete;
        self.writes.push(Write {
            request,
            purpose,
            exporter,
            pending: Vec::new(),
            attempts: 0,
            ack: None,
            may_fail,
            refusal: None,
        });
    }

    fn poll(&mut self) -> Result<bool, StoreError> {
        self.writes.iter_mut().try_fold(true, |are_done, write| Ok(write.poll()? && are_done))
    }
}

/// The next thing for the session to do.
#[derive(Debug)]
pub(super) enum Step {
    Deliver(Vec<Owned>),
    /// The answer to a packet, and the error if a stream has refused its message.
    Reply(Reply, Option<Box<StoreError>>),
}

/// The packets in progress, oldest first.
#[derive(Debug)]
pub(super) struct Pipeline {
    storing: VecDeque<Entry>,
    deleting: VecDeque<Entry>,
    bytes: Share,
    /// Entries whose deliveries are still to come.
    undelivered: usize,
    /// The time of the last progress, and whether the writes were repeated since.
    waiting: Option<(Instant, bool)>,
    /// Set while writes wait to be sent. Later ones wait too, to keep their order.
    retry_at: Option<Instant>,
    /// A write found no leader, so the unanswered ones before it are probably lost.
    is_leaderless: bool,
}

impl Pipeline {
    pub(super) fn new(bytes: Share) -> Self {
        let (storing, deleting) = (VecDeque::new(), VecDeque::new());
        Self { storing, deleting, bytes, undelivered: 0, waiting: None, retry_at: None, is_leaderless: false }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.storing.is_empty() && self.deleting.is_empty()
    }

    #[inline]
    pub(super) fn is_full(&self) -> bool {
        let entries = self.storing.len() + self.deleting.len();
        entries > 0
            && (entries >= ENTRIES_MAX.into() || self.bytes.get() >= BYTES_MAX || self.bytes.is_scarce())
    }

    /// Whether a message that is delivered now would overtake an earlier one.
    #[inline]
    pub(super) const fn holds_deliveries(&self) -> bool {
        self.undelivered > 0
    }

    /// Whether a QoS 2 packet with this identifier is in progress.
    pub(super) fn has_exchange(&self, id: u16) -> bool {
        let mut entries = self.deleting.iter().chain(&self.storing);
        entries.any(
            |entry| matches!(entry.reply, Some(Reply::Ack(Ack::Received | Ack::Complete, own)) if own == id),
        )
    }

    /// Starts the writes of a packet.
    pub(super) fn push(&mut self, mut entry: Entry, sender: &mut Sender<'_>) {
        let requests = entry.writes.iter().map(|write| &write.request);
        entry.bytes = requests.chain(&entry.deliveries).map(Owned::size).sum();
        self.bytes.set(self.bytes.get() + entry.bytes);
        self.undelivered += usize::from(!entry.deliveries.is_empty());
        self.start(&mut entry, sender);
        self.storing.push_back(entry);
    }

    fn start(&mut self, entry: &mut Entry, sender: &mut Sender<'_>) {
        for write in &mut entry.writes {
            if self.retry_at.is_none() && !write.send(sender) {
                // An exporter's stream says nothing about the writes to the client's own.
                (self.retry_at, self.is_leaderless) =
                    (Some(clock::now() + RETRY_PAUSE), write.exporter.is_none());
            }
        }
    }

    /// The next step that JetStream's replies allow.
    pub(super) fn next(&mut self, sender: &mut Sender<'_>) -> Result<Option<Step>, StoreError> {
        self.step(sender).inspect_err(|error| sender.store.note_failure(error))
    }

    fn step(&mut self, sender: &mut Sender<'_>) -> Result<Option<Step>, StoreError> {
        loop {
            if let Some(entry) = pop_done(&mut self.deleting)? {
                self.waiting = None;
                self.bytes.set(self.bytes.get() - entry.bytes);
                if let Some(reply) = entry.reply {
                    return Ok(Some(Step::Reply(reply, entry.refusal)));
                }
            } else if let Some(entry) = pop_done(&mut self.storing)? {
                if let Some(deliveries) = self.finish_storing(entry, sender) {
                    return Ok(Some(Step::Deliver(deliveries)));
                }
            } else {
                return self.check_time(sender).map(|()| None);
            }
        }
    }

    /// Starts the deletions of an entry, and returns its deliveries.
    fn finish_storing(&mut self, mut entry: Entry, sender: &mut Sender<'_>) -> Option<Vec<Owned>> {
        let mut writes = std::mem::take(&mut entry.writes);
        for write in
            writes.iter().filter(|write| write.purpose == Purpose::ClearRetained && write.refusal.is_none())
        {
            let sequence = write.ack.unwrap_or_default().0;
            entry.write(Purpose::Delete, sender.store.deletion(store::RETAINED, sequence));
        }
        if let Some(sequence) = entry.released {
            entry.write(Purpose::Delete, sender.store.deletion(store::UNRELEASED, sequence));
        }
        let deliveries = std::mem::take(&mut entry.deliveries);
        self.undelivered -= usize::from(!deliveries.is_empty());
        entry.refusal = writes.iter_mut().find_map(|write| write.refusal.take());
        let is_refused = entry.refusal.is_some();
        self.start(&mut entry, sender);
        self.deleting.push_back(entry);
        let is_duplicate = writes.first().is_some_and(|write| write.ack.unwrap_or_default().1);
        Some(deliveries).filter(|deliveries| !deliveries.is_empty() && !is_duplicate && !is_refused)
    }

    /// Repeats writes that are due, and gives up after `js_api_timeout` without progress.
    fn check_time(&mut self, sender: &mut Sender<'_>) -> Result<(), StoreError> {
        let heads = self.deleting.front().into_iter().chain(self.storing.front());
        let mut open = heads.flat_map(|entry| &entry.writes).filter(|write| write.ack.is_none()).peekable();
        let Some(oldest) = open.peek() else {
            (self.retry_at, self.is_leaderless) = (None, false);
            return Ok(());
        };
        let (now, timeout) = (clock::now(), sender.store.requests.timeout());
        let (since, was_repeated) = self.waiting.get_or_insert((now, false));
        if now >= *since + timeout {
            sender.store.invalidate();
            return Err(StoreError::Unavailable(quoted(oldest.request.subject())));
        }
        if let Some(unsent) = open.find(|write| write.is_unsent()) {
            self.retry_at.get_or_insert_with(|| now + requests::pause_after(unsent.attempts));
        }
        let is_due = self.retry_at.is_some_and(|at| at <= now);
        let is_silent = (is_due && std::mem::take(&mut self.is_leaderless))
            || (now >= *since + timeout / 2 && !std::mem::replace(was_repeated, true));
        if !is_silent && !is_due {
            return Ok(());
        }
        self.retry_at = None;
        for write in self.deleting.iter_mut().chain(&mut self.storing).flat_map(|entry| &mut entry.writes) {
            if write.poll()? || !(is_silent || write.is_unsent()) {
                continue;
            }
            if self.retry_at.is_some() || !write.send(sender) {
                write.pending.clear();
                self.retry_at = Some(now + RETRY_PAUSE);
            }
        }
        // Polling may have taken replies whose notification is used up.
        sender.wake.notify_one();
        Ok(())
    }

    /// When [`Self::next`] is due without a reply.
    pub(super) fn deadline(&self, timeout: Duration) -> Option<Instant> {
        let (since, was_repeated) = self.waiting?;
        let silent_at = since + if was_repeated { timeout } else { timeout / 2 };
        Some(self.retry_at.map_or(silent_at, |at| at.min(silent_at)))
    }

    /// Whether the account should take no more of the memory for MQTT.
    pub(super) fn is_memory_scarce(&self) -> bool {
        self.bytes.is_scarce()
    }

    /// Frees the memory of an empty pipeline.
    pub(super) fn shrink(&mut self) {
        if self.is_empty() {
            (self.storing, self.deleting) = Default::default();
        }
    }
}

fn pop_done(entries: &mut VecDeque<Entry>) -> Result<Option<Entry>, StoreError> {
    let is_done = entries.front_mut().map_or(Ok(false), Entry::poll)?;
    Ok(if is_done { entries.pop_front() } else { None })
}
