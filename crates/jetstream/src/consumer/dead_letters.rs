//! Dead letters: a message that the consumer gives up is stored in another stream before it counts as
//! acknowledged.
//!
//! The two streams are different Raft groups, so only the order of the steps prevents a loss. First the
//! consumer commits that the message is given up; it stays pending. Then the leader publishes the dead
//! letter, and repeats that until a stream confirms it. Only the confirmation acknowledges the message. The
//! dead letter's message id lets the other stream drop repeats within its duplicate window.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::ApiError;
use api::jetstream::advisory::DeadLetterFailed;
use bytes::Bytes;
use codec::header::{self, Builder};
use serde::Deserialize;
use store::Timestamp;
use store::stream::Message;

use super::command::Operation;
use super::state::Cause;
use super::{Consumer, Context};
use crate::effect::{Advisory, Effect, Send};
use crate::headers;

/// The timeout for a confirmation, and the pause after a refusal.
const RETRY: Duration = Duration::from_secs(5);
/// Unconfirmed dead letters of one consumer, limited so that they do not flood the other stream.
const IN_FLIGHT_MAX: usize = 256;
/// A client's reason for a termination is truncated to this length.
const REASON_BYTES_MAX: usize = 256;
/// Bytes reserved for the added headers.
const HEADERS_ADDED: usize = 384;

/// The reported error after a timeout.
const UNANSWERED: &str = "no stream has answered";

/// The leader's schedule of unconfirmed dead letters.
#[derive(Debug, Default)]
pub(super) struct DeadLetterQueue {
    waiting: BTreeSet<(Timestamp, u64)>,
    in_flight: BTreeSet<(Timestamp, u64)>,
    /// For each sequence, its time in one of the sets above, and whether that set is `in_flight`.
    places: BTreeMap<u64, (Timestamp, bool)>,
    /// The last error, until an attempt succeeds.
    error: Option<Box<str>>,
}

impl DeadLetterQueue {
    /// The next timeout.
    pub(super) fn first(&self) -> Option<Timestamp> {
        let room = self.in_flight.len() < IN_FLIGHT_MAX;
        let waiting = self.waiting.first().filter(|_| room);
        waiting.into_iter().chain(self.in_flight.first()).map(|(at, _)| *at).min()
    }

    /// The last error, until an attempt succeeds.
    pub(super) fn error(&self) -> &str {
        self.error.as_deref().unwrap_or_default()
    }

    /// Schedules a dead letter, unless it is scheduled already.
    pub(super) fn add(&mut self, sequence: u64, at: Timestamp) {
        if !self.places.contains_key(&sequence) {
            self.put(sequence, at, false);
        }
    }

    fn put(&mut self, sequence: u64, at: Timestamp, in_flight: bool) {
        self.remove(sequence);
        self.places.insert(sequence, (at, in_flight));
        let set = if in_flight { &mut self.in_flight } else { &mut self.waiting };
        set.insert((at, sequence));
    }

    fn remove(&mut self, sequence: u64) {
        if let Some((at, in_flight)) = self.places.remove(&sequence) {
            let set = if in_flight { &mut self.in_flight } else { &mut self.waiting };
            set.remove(&(at, sequence));
        }
    }

    /// Takes the next dead letter that is due.
    fn take_due(&mut self, now: Timestamp) -> Option<u64> {
        if self.in_flight.len() >= IN_FLIGHT_MAX {
            return None;
        }
        let (_, sequence) = self.waiting.first().copied().filter(|(at, _)| *at <= now)?;
        self.remove(sequence);
        Some(sequence)
    }

    /// Takes the next dead letter whose confirmation is overdue.
    fn take_unanswered(&mut self, now: Timestamp) -> Option<u64> {
        let (_, sequence) = self.in_flight.first().copied().filter(|(at, _)| *at <= now)?;
        self.remove(sequence);
        Some(sequence)
    }
}

/// A stream's response to a publish.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct PubAck {
    stream: String,
    seq: u64,
    error: Option<ApiError>,
}

/// Makes a client's reason fit for a header value.
pub(super) fn clean(reason: &str) -> Box<str> {
    let mut end = reason.len().min(REASON_BYTES_MAX);
    while !reason.is_char_boundary(end) {
        end -= 1;
    }
    let printable = |letter: char| if letter.is_control() { ' ' } else { letter };
    reason[..end].chars().map(printable).collect::<String>().trim().into()
}

/// Whether a header is copied into the dead letter. Instructions to a stream are not: they would make the
/// other stream remove, delay or refuse messages.
fn is_kept(name: &[u8]) -> bool {
    let prefixes: [&[u8]; 4] =
        [headers::EXPECTED_PREFIX, headers::SCHEDULE_PREFIX, b"Nats-Batch-", b"Nats-Dead-Letter-"];
    let names: [&[u8]; 6] = [
        headers::MESSAGE_ID,
        headers::ROLLUP,
        headers::TTL,
        b"Nats-Incr",
        b"Nats-Stream-Source",
        b"Nats-Required-Api-Level",
    ];
    !prefixes.iter().any(|prefix| name.starts_with(prefix)) && !names.contains(&name)
}

impl Consumer {
    /// The messages whose dead letter is not confirmed, according to the committed state.
    pub(crate) fn open_letters(&self) -> impl Iterator<Item = u64> {
        self.committed().dead_letters.iter().flat_map(|dead_letters| dead_letters.open.keys().copied())
    }

    /// Whether giving up this message produces a dead letter. One of the consumer's own dead letters does
    /// not, or it would loop.
    pub(super) fn needs_dead_letter(&self, ctx: &Context<'_>, sequence: u64) -> bool {
        let own = self.config.dead_letter_subject.as_bytes();
        self.settings.dead_letters
            && !matches!(ctx.store.subject_of(sequence), Ok(Some(subject)) if subject == own)
    }

    /// Gives up a pending message. Its dead letter is published after the commit. `reason` is set for a
    /// termination.
    pub(super) fn begin_dead_letter(&mut self, sequence: u64, reason: Option<&str>, now: Timestamp) {
        let cause = reason.map_or(Cause::MaxDeliver, |reason| Cause::Terminated(clean(reason)));
        if !self.state.give_up(sequence, cause.clone()) {
            return;
        }
        let Some(leader) = &mut self.leader else { return };
        leader.queue.remove(sequence);
        leader.batch.push_given_up(sequence, &cause, now);
    }

    /// Publishes the dead letter of a message whose `GivenUp` has committed.
    pub(super) fn queue_dead_letter(&mut self, ctx: &mut Context<'_>, sequence: u64) {
        let now = ctx.now();
        let Some(leader) = &mut self.leader else { return };
        leader.dead_letters.get_or_insert_default().add(sequence, now);
        self.send_dead_letters(ctx, now);
    }

    /// Schedules all unconfirmed dead letters on a new leader.
    pub(super) fn resume_dead_letters(&mut self, ctx: &mut Context<'_>, now: Timestamp) {
        let Some(leader) = &mut self.leader else { return };
        let Some(dead_letters) = &self.state.dead_letters else { return };
        let resumed = leader.dead_letters.get_or_insert_default();
        dead_letters.open.keys().for_each(|sequence| resumed.add(*sequence, now));
        self.send_dead_letters(ctx, now);
    }

    /// Publishes the dead letters that are due.
    pub(super) fn send_dead_letters(&mut self, ctx: &mut Context<'_>, now: Timestamp) {
        if !self.settings.dead_letters {
            return self.cancel_dead_letters(ctx, now);
        }
        loop {
            let Some(dead_letters) = self.leader.as_mut().and_then(|leader| leader.dead_letters.as_mut())
            else {
                return;
            };
            if let Some(sequence) = dead_letters.take_unanswered(now) {
                self.fail_dead_letter(ctx, sequence, (UNANSWERED, now));
            } else if let Some(sequence) = dead_letters.take_due(now) {
                self.send_dead_letter(ctx, sequence, now);
            } else {
                return;
            }
        }
    }

    fn send_dead_letter(&mut self, ctx: &mut Context<'_>, sequence: u64, now: Timestamp) {
        let (Some(pending), Some(cause)) =
            (self.state.pending.get(&sequence).copied(), self.state.given_up(sequence).cloned())
        else {
            return;
        };
        let message = match ctx.store.load(sequence) {
            Ok(Some(message)) => message,
            Ok(None) => return self.exhaust(sequence, ctx.now()),
            Err(error) => {
                let text = error.to_string();
                if self.fail_dead_letter(ctx, sequence, (&text, now.saturating_add(RETRY))) {
                    ctx.effects.push(Effect::Damaged(error.damage()));
                }
                return;
            }
        };
        let headers = self.dead_letter_headers(ctx, &message, (pending.count, &cause));
        let subject = Bytes::copy_from_slice(self.config.dead_letter_subject.as_bytes());
        let Some(leader) = &mut self.leader else { return };
        leader.dead_letters.get_or_insert_default().put(sequence, now.saturating_add(RETRY), true);
        let reply = leader.ack_subject(&message, pending.count, pending.position, 0);
        let payload = message.payload;
        ctx.effects.push(Effect::Send(Send { subject, reply: Some(reply), headers, payload }));
    }

    /// The message's headers, followed by its origin and the cause. The message id is the same in every
    /// attempt, and differs between consumers of the same name by their creation time.
    fn dead_letter_headers(&self, ctx: &Context<'_>, message: &Message, why: (u32, &Cause)) -> Bytes {
        let (stream, consumer, sequence) = (ctx.facts.name(), &*self.name, message.sequence);
        let (deliveries, cause) = why;
        let id = format!("{stream}:{consumer}:{:x}:{sequence}", self.created.0);
        let mut built = Builder::filtered(&message.headers, HEADERS_ADDED, is_kept);
        built.line(headers::MESSAGE_ID, id.as_bytes());
        match cause {
            Cause::MaxDeliver => built.line(b"Nats-Dead-Letter-Reason", b"max_deliver"),
            Cause::Terminated(_) => built.line(b"Nats-Dead-Letter-Reason", b"terminated"),
        };
        if let Cause::Terminated(reason) = cause
            && !reason.is_empty()
        {
            built.line(b"Nats-Dead-Letter-Term-Reason", reason.as_bytes());
        }
        built.line(b"Nats-Dead-Letter-Stream", stream.as_bytes());
        built.line(b"Nats-Dead-Letter-Consumer", consumer.as_bytes());
        built.line(b"Nats-Dead-Letter-Subject", &message.subject);
        built.number(b"Nats-Dead-Letter-Sequence", sequence);
        built.number(b"Nats-Dead-Letter-Deliveries", u64::from(deliveries));
        let time = api::Time::from_unix_nanos(i128::from(message.timestamp.0)).to_string();
        built.line(b"Nats-Dead-Letter-Time-Stamp", time.as_bytes());
        if let Some(original) = header::find(&message.headers, headers::MESSAGE_ID) {
            built.line(b"Nats-Dead-Letter-Msg-Id", original);
        }
        built.finish().into()
    }

    /// Handles the response to a dead letter. Returns false if the message has none.
    pub(super) fn handle_dead_letter_response(
        &mut self,
        ctx: &mut Context<'_>,
        sequence: u64,
        body: &[u8],
    ) -> bool {
        if !self.state.is_given_up(sequence) {
            return false;
        }
        let answer: PubAck = serde_json::from_slice(body).unwrap_or_default();
        let now = ctx.now();
        match answer.error {
            Some(error) => {
                let text = match error.description.as_str() {
                    "" => format!("refused with code {}", error.code),
                    text => text.to_owned(),
                };
                self.fail_dead_letter(ctx, sequence, (&text, now.saturating_add(RETRY)));
            }
            None if answer.stream.is_empty() || answer.seq == 0 => {
                // The response is not from a stream, so keep waiting.
            }
            None => self.finish_dead_letter(ctx, sequence, now),
        }
        self.send_dead_letters(ctx, now);
        true
    }

    /// Acknowledges a message whose dead letter has been stored.
    fn finish_dead_letter(&mut self, ctx: &Context<'_>, sequence: u64, now: Timestamp) {
        self.release_key(sequence);
        self.state.finish(sequence);
        let Some(leader) = &mut self.leader else { return };
        if let Some(dead_letters) = &mut leader.dead_letters {
            dead_letters.remove(sequence);
            dead_letters.error = None;
        }
        self.floor.finished(&self.state, sequence);
        leader.record_ack(ctx, sequence, Operation::DeadLettered { sequence }, now);
        leader.ready = true;
    }

    /// Schedules another attempt at the given time. Returns true for the first failure after a success.
    fn fail_dead_letter(&mut self, ctx: &mut Context<'_>, sequence: u64, failure: (&str, Timestamp)) -> bool {
        let (error, again) = failure;
        if !self.state.is_given_up(sequence) {
            return false;
        }
        let Some(leader) = &mut self.leader else { return false };
        let dead_letters = leader.dead_letters.get_or_insert_default();
        dead_letters.put(sequence, again, false);
        let first = dead_letters.error.is_none();
        dead_letters.error = Some(error.into());
        if first {
            let advisory = DeadLetterFailed {
                stream: ctx.facts.name().to_owned(),
                consumer: self.name.to_string(),
                stream_seq: sequence,
                dead_letter_subject: self.config.dead_letter_subject.clone(),
                error: error.to_owned(),
                domain: ctx.facts.domain().unwrap_or_default().to_owned(),
            };
            ctx.effects.push(Effect::Advise(Box::new(Advisory::DeadLetterFailed(advisory))));
        }
        first
    }

    /// The dead letter subject was removed from the configuration. Ends the waiting messages as if there had
    /// been none.
    fn cancel_dead_letters(&mut self, ctx: &mut Context<'_>, now: Timestamp) {
        let open = self.state.dead_letters.iter().flat_map(|dead_letters| &dead_letters.open);
        let open: Vec<(u64, Cause)> = open.map(|(sequence, cause)| (*sequence, cause.clone())).collect();
        for (sequence, cause) in open {
            match cause {
                Cause::MaxDeliver => self.exhaust(sequence, now),
                Cause::Terminated(_) => self.ack_one(ctx, sequence),
            }
        }
        if let Some(leader) = &mut self.leader {
            leader.dead_letters = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dead_letters_in_flight_are_bounded() {
        let mut dead_letters = DeadLetterQueue::default();
        let now = Timestamp(10);
        for sequence in 1..=IN_FLIGHT_MAX as u64 + 1 {
            dead_letters.add(sequence, now);
        }
        assert_eq!(dead_letters.first(), Some(now));
        while let Some(sequence) = dead_letters.take_due(now) {
            dead_letters.put(sequence, Timestamp(100), true);
        }
        assert_eq!((dead_letters.in_flight.len(), dead_letters.waiting.len()), (IN_FLIGHT_MAX, 1));
        // The waiting one sets no timeout until there is room.
        assert_eq!(dead_letters.first(), Some(Timestamp(100)));
        assert_eq!(dead_letters.take_unanswered(Timestamp(99)), None);
        assert_eq!(dead_letters.take_unanswered(Timestamp(100)), Some(1));
        assert_eq!(dead_letters.first(), Some(now));
        dead_letters.remove(2);
        dead_letters.add(3, now);
        assert_eq!(
            (dead_letters.in_flight.len(), dead_letters.places.len()),
            (IN_FLIGHT_MAX - 2, IN_FLIGHT_MAX - 1)
        );
    }

    #[test]
    fn reasons_fit_into_a_header() {
        assert_eq!(&*clean(" a\r\nb: c\u{0} "), "a  b: c");
        assert_eq!(clean(&"ä".repeat(200)).len(), REASON_BYTES_MAX);
        assert_eq!(clean(&format!("a{}", "ä".repeat(200))).len(), REASON_BYTES_MAX - 1);
    }

    #[test]
    fn instructions_to_a_stream_are_not_copied() {
        let block = b"NATS/1.0\r\nA: 1\r\nNats-Rollup: all\r\nNats-Expected-Stream: S\r\nNats-Msg-Id: m\r\nNats-TTL: 5\r\n\
            Nats-Scheduler: x\r\nNats-Dead-Letter-Reason: terminated\r\nNats-Marker-Reason: MaxAge\r\n\r\n";
        let kept = Builder::filtered(block, 0, is_kept).finish();
        assert_eq!(kept, b"NATS/1.0\r\nA: 1\r\nNats-Marker-Reason: MaxAge\r\n\r\n");
    }
}
