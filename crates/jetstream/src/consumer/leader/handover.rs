//! Carries the clients of a consumer to the next leader in a planned leader change, so that they notice nothing.
//!
//! 1. The old leader calls `Consumer::export`, which moves the waiting pull requests into a [`HandoverWriter`], and
//!    steps down before it delivers again. A client whose deliveries still wait for their commit gets a 409 status.
//! 2. The next leader, which is the old one if the transfer fails, imports each [`Clients`] of the [`Handover`].
//! 3. If no leader can import it, [`cancel_handover`] ends the pull requests.
//!
//! Exactly one of steps 2 and 3 should happen. A lost handover leaves clients waiting until their own timeouts, and one
//! that is imported twice delivers more messages than were requested. Neither affects the committed state.
//!
//! An open flow control request is not carried. Its response may arrive while no leader is subscribed, which would
//! stall the consumer until its next heartbeat.
//!
//! The stream's open fast batches travel in the same handover.

use std::time::Duration;

use bytes::Bytes;
use codec::{Put, Reader};
use store::Timestamp;

use super::priority::Pin;
use super::pull_queue::Pull;
use super::push::PushTimers;
use super::wire::{LEADERSHIP_CHANGE, status};
use crate::consumer::state::format::{Format, FormatError};
use crate::consumer::state::progress::Holder;
use crate::consumer::state::report::Report;
use crate::effect::Effects;
use crate::requester::Requester;

const FORMAT: Format = Format { name: "consumer handover", version_max: 1 };
/// The size limit of a handover, enough for about 50,000 pull requests. Those that do not fit stay with the old
/// leader, which ends them with a 409 status.
pub const HANDOVER_BYTES_MAX: usize = 4 << 20;
/// Queued redeliveries that are carried for one consumer. The others are repeated when their ack wait ends.
const REDELIVERIES_MAX: usize = 4_096;
/// The longest time that a leader change is expected to take.
const TRANSFER_MAX: Duration = Duration::from_secs(5);

/// Tags of the records. A record belongs to the last `CONSUMER` before it.
const CONSUMER: u8 = 1;
const PIN: u8 = 2;
const PUSH: u8 = 3;
const PULL: u8 = 4;
const REDELIVERY: u8 = 5;
/// This record belongs to the stream.
const FAST_BATCH: u8 = 6;
/// This record belongs to the `PULL` before it.
const REQUESTER: u8 = 7;

/// Encodes the clients of a stream's consumers.
#[derive(Debug)]
pub struct HandoverWriter {
    bytes: Vec<u8>,
    header_bytes: usize,
}

impl HandoverWriter {
    /// An empty handover. `now` is the stream's time.
    pub fn new(now: Timestamp) -> Self {
        let mut bytes = vec![FORMAT.version_max];
        bytes.put_signed(now.0);
        Self { header_bytes: bytes.len(), bytes }
    }

    /// The encoded handover, of at most [`HANDOVER_BYTES_MAX`]. It is empty if nothing was exported.
    pub fn finish(self) -> Bytes {
        if self.bytes.len() == self.header_bytes { Bytes::new() } else { self.bytes.into() }
    }

    /// Adds a fast batch, if it fits.
    pub(crate) fn add_batch(&mut self, id: &[u8], progress: &BatchProgress) {
        let BatchProgress { received, acknowledged, stored, fails_on_gap, flow, group } = *progress;
        self.record(FAST_BATCH, |out| {
            out.put_string(id);
            out.put_byte(fails_on_gap.into());
            [received, acknowledged, stored, flow, group]
                .into_iter()
                .for_each(|number| out.put_varint(number));
        });
    }

    /// Begins the records of a consumer. Returns false if they do not fit.
    pub(super) fn add_consumer(&mut self, id: u64, report: &Report, pin: Option<&Pin>) -> bool {
        let fits = self.record(CONSUMER, |out| {
            out.put_varint(id);
            put_time(out, report.delivered_at);
            put_time(out, report.acked_at);
        });
        fits && pin.is_none_or(|pin| {
            self.record(PIN, |out| {
                out.put_string(pin.id.as_bytes());
                put_time(out, Some(pin.since));
                put_time(out, Some(pin.until));
            })
        })
    }

    pub(super) fn add_push(&mut self, timers: &PushTimers) {
        self.record(PUSH, |out| {
            put_time(out, timers.heartbeat_at);
            out.put_varint(timers.window_bytes);
        });
    }

    pub(super) fn add_pull(&mut self, pull: &Pull) -> bool {
        // Both records fit, or neither.
        self.record(PULL, |out| {
            put_pull(out, pull);
            if let Some(requester) = &pull.requester {
                out.put_byte(REQUESTER);
                out.put_string(requester.account.as_bytes());
                out.put_string(requester.reply.as_bytes());
                out.put_byte(requester.was_subscribed.into());
            }
        })
    }

    pub(super) fn add_redeliveries(&mut self, sequences: impl Iterator<Item = u64>) {
        for sequence in sequences.take(REDELIVERIES_MAX) {
            self.record(REDELIVERY, |out| out.put_varint(sequence));
        }
    }

    /// Appends a record. Returns false if it does not fit.
    fn record(&mut self, tag: u8, write: impl FnOnce(&mut Vec<u8>)) -> bool {
        let start = self.bytes.len();
        self.bytes.put_byte(tag);
        write(&mut self.bytes);
        let fits = self.bytes.len() <= HANDOVER_BYTES_MAX;
        if !fits {
            self.bytes.truncate(start);
        }
        fits
    }
}

/// What the old leader knew about the clients of one consumer.
#[derive(Debug, Default)]
pub struct Clients {
    pub(super) delivered_at: Option<Timestamp>,
    pub(super) acked_at: Option<Timestamp>,
    pub(super) pin: Option<Box<Pin>>,
    pub(super) push: Option<PushTimers>,
    pub(super) pulls: Vec<Pull>,
    pub(super) redeliveries: Vec<u64>,
}

impl Clients {
    /// Ends the pull requests with this status.
    pub fn end(self, effects: &mut Effects, line: &'static [u8]) {
        effects.queue.extend(self.pulls.into_iter().map(|pull| status(pull.reply, line)));
    }
}

/// The counters of a fast batch whose messages are all committed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BatchProgress {
    pub(crate) received: u64,
    pub(crate) acknowledged: u64,
    pub(crate) stored: u64,
    pub(crate) fails_on_gap: bool,
    pub(crate) flow: u64,
    pub(crate) group: u64,
}

/// A decoded handover.
#[derive(Debug, Default)]
pub struct Handover {
    /// The clients of each consumer, with its id.
    pub consumers: Vec<(u64, Clients)>,
    /// The fast batches, with their ids.
    pub(crate) batches: Vec<(Bytes, BatchProgress)>,
}

impl Handover {
    /// Decodes a handover at the stream's time `now`. Empty bytes are an empty handover.
    pub fn decode(bytes: &[u8], now: Timestamp) -> Result<Self, FormatError> {
        if bytes.is_empty() {
            return Ok(Self::default());
        }
        let ((_, mut reader), damaged) = (FORMAT.open(bytes)?, FORMAT.damaged(bytes.len()));
        let exported_at =
            Timestamp(reader.signed().ok().filter(|_| bytes.len() <= HANDOVER_BYTES_MAX).ok_or(damaged)?);
        // If the two clocks disagree, deadlines keep the time that they had left.
        let is_plausible = (exported_at..=exported_at.saturating_add(TRANSFER_MAX)).contains(&now);
        let skew = if is_plausible { 0 } else { now.0.saturating_sub(exported_at.0) };
        let mut decoder = Decoder { reader, skew };
        let mut handover = Self::default();
        while let Ok(tag) = decoder.reader.u8() {
            if tag == FAST_BATCH {
                handover.batches.push(decoder.batch().ok_or(damaged)?);
            } else {
                decoder.record(tag, &mut handover.consumers).ok_or(damaged)?;
            }
        }
        Ok(handover)
    }
}

/// Ends the pull requests of a handover that no leader will import, with `409 Leadership Change`.
pub fn cancel_handover(effects: &mut Effects, bytes: &[u8]) -> Result<(), FormatError> {
    for (_, clients) in Handover::decode(bytes, Timestamp::default())?.consumers {
        clients.end(effects, LEADERSHIP_CHANGE);
    }
    Ok(())
}

fn put_time(out: &mut Vec<u8>, time: Option<Timestamp>) {
    out.put_byte(time.is_some().into());
    if let Some(time) = time {
        out.put_signed(time.0);
    }
}

fn put_pull(out: &mut Vec<u8>, pull: &Pull) {
    out.put_string(&pull.reply);
    out.put_string(pull.id.as_bytes());
    out.put_byte(pull.no_wait.into());
    out.put_varint(pull.delivered);
    put_time(out, pull.expires);
    put_time(out, pull.heartbeat_at);
    for number in
        [pull.batch, pull.bytes, pull.heartbeat, pull.min_pending, pull.min_ack_pending, pull.priority]
    {
        out.put_signed(number);
    }
}

/// Reads records. Every method returns `None` for damaged bytes.
struct Decoder<'a> {
    reader: Reader<'a>,
    /// Nanoseconds that are added to deadlines.
    skew: i64,
}

impl Decoder<'_> {
    fn record(&mut self, tag: u8, consumers: &mut Vec<(u64, Clients)>) -> Option<()> {
        if tag == CONSUMER {
            let id = self.reader.varint().ok()?;
            let (delivered_at, acked_at) = (self.time()?, self.time()?);
            consumers.push((id, Clients { delivered_at, acked_at, ..Clients::default() }));
            return Some(());
        }
        let (_, clients) = consumers.last_mut()?;
        match tag {
            PIN => {
                let pin = Pin { id: self.text()?, since: self.time()??, until: self.deadline()?? };
                clients.pin = Some(Box::new(pin));
            }
            PUSH => {
                let heartbeat_at = self.deadline()?;
                clients.push = Some(PushTimers { heartbeat_at, window_bytes: self.reader.varint().ok()? });
            }
            PULL => clients.pulls.push(self.pull()?),
            REQUESTER => {
                let requester =
                    Requester { account: self.text()?, reply: self.text()?, was_subscribed: self.flag()? };
                clients.pulls.last_mut()?.requester = Some(Box::new(requester));
            }
            REDELIVERY => clients.redeliveries.push(self.reader.varint().ok()?),
            _ => return None,
        }
        Some(())
    }

    fn pull(&mut self) -> Option<Pull> {
        let pull = Pull {
            reply: Bytes::copy_from_slice(self.reader.string().ok()?),
            holder: Holder::ANONYMOUS,
            requester: None,
            id: self.text()?,
            no_wait: self.flag()?,
            delivered: self.reader.varint().ok()?,
            expires: self.deadline()?,
            heartbeat_at: self.deadline()?,
            batch: self.reader.signed().ok()?,
            bytes: self.reader.signed().ok()?,
            heartbeat: self.reader.signed().ok()?,
            min_pending: self.reader.signed().ok()?,
            min_ack_pending: self.reader.signed().ok()?,
            priority: self.reader.signed().ok()?,
            seen: 0,
        };
        // A heartbeat without an interval would be due for ever.
        (!pull.reply.is_empty() && pull.heartbeat_at.is_some() == (pull.heartbeat > 0)).then_some(pull)
    }

    fn batch(&mut self) -> Option<(Bytes, BatchProgress)> {
        let id = Bytes::copy_from_slice(self.reader.string().ok()?);
        let progress = BatchProgress {
            fails_on_gap: self.flag()?,
            received: self.reader.varint().ok()?,
            acknowledged: self.reader.varint().ok()?,
            stored: self.reader.varint().ok()?,
            flow: self.reader.varint().ok()?,
            group: self.reader.varint().ok()?,
        };
        let is_sound = progress.received < u64::MAX && (1..=u64::from(u16::MAX)).contains(&progress.group);
        is_sound.then_some((id, progress))
    }

    fn flag(&mut self) -> Option<bool> {
        self.reader.u8().ok().filter(|byte| *byte <= 1).map(|byte| byte == 1)
    }

    fn text(&mut self) -> Option<Box<str>> {
        std::str::from_utf8(self.reader.string().ok()?).ok().map(Box::from)
    }

    fn time(&mut self) -> Option<Option<Timestamp>> {
        Some(if self.flag()? { Some(Timestamp(self.reader.signed().ok()?)) } else { None })
    }

    fn deadline(&mut self) -> Option<Option<Timestamp>> {
        Some(self.time()?.map(|time| Timestamp(time.0.saturating_add(self.skew))))
    }
}
