//! Dead letters: a message that the consumer gives up is stored in another stream before it counts as
//! acknowledged.
//!
//! The two streams are different Raft groups, so only the order of the steps prevents a loss. First the
//! consumer commits that the message is given up; it stays pending. Then the leader publishes the dead
//! letter, and repeats that until a stream confirms it. Only the confirmation acknowledges the message. The
//! dead letter's message id lets the other stream drop repeats within its duplicate window.
//!
//! The letter names the durability of its job. Its stream refuses it, or confirms that it keeps it as safely and has
//! removed nothing for it. The reply subject is the job's ack subject with [`NO_DELIVERY`], on which nothing else counts,
//! so a subscriber that answers ends no job.
//!
//! nats-server would store a letter unchecked, and again after each duplicate window. The letter therefore also expects a
//! stream that cannot exist, which only nats-server objects to.
//!
//! A `+TERM` gets neither a dead letter nor a confirmation if the consumer has forgotten the delivery and its
//! filter no longer matches. For example, a crash loses the delivery of `orders.old`, and the filter changes
//! to `orders.new` before the worker answers.

use std::collections::BTreeMap;
use std::time::Duration;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use bytes::Bytes;
use codec::header::{self, Builder};
use serde::Deserialize;
use store::Timestamp;
use store::stream::{Message, Meter};

use super::ack_subjects::AckSubjects;
use super::advisory;
use super::working::WorkingCopy;
use crate::clock::api_time;
use crate::consumer::context::Context;
use crate::consumer::state::agenda::Agenda;
use crate::consumer::state::key::name_of;
use crate::consumer::state::progress::Cause;
use crate::consumer::state::replays::original;
use crate::dead_letter::{ORIGINAL_PREFIX, PREFIX, job_headers};
use crate::durability::{self, Durability};
use crate::effect::{Effect, Send};
use crate::headers;

/// The timeout for a confirmation, and the pause after a refusal.
const RETRY: Duration = Duration::from_secs(5);
/// Unconfirmed dead letters of one consumer, limited so that they do not flood the other stream.
const IN_FLIGHT_MAX: usize = 256;
/// No further letter starts while the unconfirmed ones have so many bytes.
const IN_FLIGHT_BYTES_MAX: usize = 2 << 20;
/// Bytes reserved for the added headers.
const HEADERS_ADDED: usize = 448;
/// The number of deliveries in a dead letter's reply subject. No worker gets such a subject.
pub(super) const NO_DELIVERY: u32 = 0;

/// The reported error after a timeout.
const UNANSWERED: &str = "no stream has answered";

/// The leader's schedule of unconfirmed dead letters.
#[derive(Debug, Default)]
pub(super) struct DeadLetterQueue {
    waiting: Agenda<Timestamp>,
    in_flight: Agenda<Timestamp>,
    /// The size of each letter in flight, and their sum.
    sizes: BTreeMap<u64, usize>,
    bytes: usize,
    /// The last error, until an attempt succeeds.
    error: Option<Box<str>>,
}

impl DeadLetterQueue {
    /// The next timeout.
    pub(super) fn first(&self) -> Option<Timestamp> {
        let waiting = self.waiting.first().filter(|_| self.has_room());
        waiting.into_iter().chain(self.in_flight.first()).map(|(at, _)| at).min()
    }

    /// The last error, until an attempt succeeds.
    pub(super) fn error(&self) -> &str {
        self.error.as_deref().unwrap_or_default()
    }

    /// Schedules a dead letter, unless it is scheduled already.
    pub(super) fn add(&mut self, sequence: u64, at: Timestamp) {
        if self.waiting.get(sequence).is_none() && self.in_flight.get(sequence).is_none() {
            self.waiting.set(sequence, at);
        }
    }

    /// Publishes the dead letters that are due. Once the meter is spent, the others wait for the timeout in the next turn.
    pub(super) fn send_due(
        &mut self,
        ctx: &mut Context<'_>,
        working: &mut WorkingCopy,
        subjects: &mut AckSubjects,
    ) {
        while let Some(sequence) = self.in_flight.pop_up_to(ctx.now()) {
            self.end_flight(sequence);
            self.fail(ctx, working, sequence, UNANSWERED, Duration::ZERO);
        }
        while let Some(sequence) = self.take_due(ctx.now()) {
            self.send(ctx, working, subjects, sequence);
            if ctx.store.is_step_spent() {
                return;
            }
        }
    }

    fn send(
        &mut self,
        ctx: &mut Context<'_>,
        working: &mut WorkingCopy,
        subjects: &mut AckSubjects,
        sequence: u64,
    ) {
        let state = working.state();
        let Some((pending, cause)) = state.pending.get(&sequence).zip(state.given_up(sequence)) else {
            return;
        };
        let message = match state.message(sequence, || ctx.store.load(sequence)) {
            Ok(Some(message)) => message,
            Ok(None) => return working.exhaust(sequence, ctx.now()),
            Err(error) => {
                if self.fail(ctx, working, sequence, &error.to_string(), RETRY) {
                    ctx.effects.push(Effect::Damaged(error.damage()));
                }
                return;
            }
        };
        let headers =
            with_conditions(ctx, &dead_letter_headers(ctx, working, &message, (pending.count, cause)));
        let subject = Bytes::copy_from_slice(working.definition().config.dead_letter_subject.as_bytes());
        let size = headers.len() + message.payload.len();
        ctx.store.meter().spend(Meter::cost_of_message(size as u64));
        self.begin_flight(sequence, size, ctx.now().saturating_add(RETRY));
        let reply = subjects.build(&message, NO_DELIVERY, pending.position, 0);
        let payload = message.payload;
        ctx.effects.push(Effect::Send(Send { subject, reply: Some(reply), headers, payload }));
    }

    /// Handles the response to a dead letter.
    pub(super) fn handle_response(
        &mut self,
        ctx: &mut Context<'_>,
        working: &mut WorkingCopy,
        sequence: u64,
        body: &[u8],
    ) {
        let answer: PubAck = serde_json::from_slice(body).unwrap_or_default();
        match answer.error {
            Some(error) => {
                let text = match error.description.as_str() {
                    _ if ErrorCode::STREAM_NOT_MATCH.is(&error) => format!(
                        "the server of stream {:.255?} cannot confirm that it keeps dead letters; store the letters \
                         here, and let that stream source them",
                        answer.stream
                    ),
                    "" => format!("refused with code {}", error.code),
                    text => text.to_owned(),
                };
                self.fail(ctx, working, sequence, &text, RETRY);
            }
            None if answer.stream.is_empty() || answer.seq == 0 || !answer.kept => {
                // The response is not from the letter's stream, so keep waiting.
            }
            None => {
                self.waiting.remove(sequence);
                self.end_flight(sequence);
                self.error = None;
                working.ack_dead_letter(sequence, ctx.now());
            }
        }
    }

    /// Schedules another attempt after the pause. Returns true for the first failure after a success.
    fn fail(
        &mut self,
        ctx: &mut Context<'_>,
        working: &WorkingCopy,
        sequence: u64,
        error: &str,
        pause: Duration,
    ) -> bool {
        if !working.state().is_given_up(sequence) {
            return false;
        }
        self.end_flight(sequence);
        self.waiting.set(sequence, ctx.now().saturating_add(pause));
        let first = self.error.replace(error.into()).is_none();
        if first {
            advisory::dead_letter_failed(ctx, working.definition(), sequence, error.to_owned());
        }
        first
    }

    /// Takes the next dead letter that is due.
    fn take_due(&mut self, now: Timestamp) -> Option<u64> {
        if self.has_room() { self.waiting.pop_up_to(now) } else { None }
    }

    fn has_room(&self) -> bool {
        self.in_flight.len() < IN_FLIGHT_MAX && self.bytes < IN_FLIGHT_BYTES_MAX
    }

    fn begin_flight(&mut self, sequence: u64, size: usize, timeout: Timestamp) {
        self.in_flight.set(sequence, timeout);
        self.sizes.insert(sequence, size);
        self.bytes += size;
    }

    fn end_flight(&mut self, sequence: u64) {
        self.in_flight.remove(sequence);
        self.bytes -= self.sizes.remove(&sequence).unwrap_or(0);
    }
}

/// A stream's response to a publish.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct PubAck {
    stream: String,
    seq: u64,
    /// The stream has checked the letter's conditions.
    kept: bool,
    error: Option<ApiError>,
}

/// Whether a header is copied into the dead letter. Instructions to a stream are not: they would make the
/// other stream remove, delay or refuse messages.
fn is_kept(name: &[u8]) -> bool {
    let prefixes: [&[u8]; 4] = [headers::EXPECTED_PREFIX, headers::SCHEDULE_PREFIX, b"Nats-Batch-", PREFIX];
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

/// The message's headers, followed by its origin and the cause. The message id is the same in every
/// attempt. Its two times distinguish a recreated consumer, and a sequence that a new history has used again.
fn dead_letter_headers(
    ctx: &Context<'_>,
    working: &WorkingCopy,
    message: &Message,
    why: (u32, &Cause),
) -> Vec<u8> {
    let (definition, state) = (working.definition(), working.state());
    let (stream, consumer, sequence) = (ctx.facts.name(), &*definition.name, original(message.sequence));
    let (deliveries, cause) = why;
    let mut id = format!("{}{sequence}:{:x}", definition.dead_letter_id_prefix(ctx), message.timestamp.0);
    // A job that fails again after a reset or a replay is no duplicate of its first dead letter, which may be gone.
    if state.generation > 0 {
        id = format!("{id}:{}", state.generation);
    }
    if let Some(job) = state.replayed(message.sequence) {
        id = format!("{id}:{:x}", job.replayed_at.0);
    }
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
    if let Some(form) = &definition.settings.fairness {
        built.line(b"Nats-Dead-Letter-Key", &name_of(form, &message.subject));
    }
    built.number(b"Nats-Dead-Letter-Sequence", sequence);
    built.number(b"Nats-Dead-Letter-Deliveries", u64::from(deliveries));
    built.line(b"Nats-Dead-Letter-Time-Stamp", api_time(message.timestamp).to_string().as_bytes());
    if let Some(original) = header::find(&message.headers, headers::MESSAGE_ID) {
        built.line(b"Nats-Dead-Letter-Msg-Id", original);
    }
    let Some(signer) = state.signer() else { return built.finish() };
    for (name, value) in header::fields(&message.headers) {
        if !is_kept(name) && name != headers::MESSAGE_ID {
            built.line(&[ORIGINAL_PREFIX, name].concat(), value);
        }
    }
    let unsigned = built.finish();
    let signature = signer.sign(&Message { headers: job_headers(&unsigned).into(), ..message.clone() });
    Builder::with(&unsigned, b"Nats-Dead-Letter-Signature", signature.as_bytes()).finish()
}

/// Adds the headers that tell the letter's stream what to check. It removes them again.
fn with_conditions(ctx: &Context<'_>, letter: &[u8]) -> Bytes {
    let mut built = Builder::from(letter, 64);
    built.line(durability::HEADER, Durability::of(&ctx.facts.config).encode().as_bytes());
    built.line(headers::EXPECTED_STREAM, b"*");
    built.finish().into()
}

/// The dead letter subject was removed from the configuration. Ends the waiting messages as if there had
/// been none.
pub(super) fn cancel_dead_letters(working: &mut WorkingCopy, now: Timestamp) {
    let open = working.state().dead_letters.iter().flat_map(|dead_letters| &dead_letters.open);
    let open: Vec<(u64, Cause)> = open.map(|(sequence, cause)| (*sequence, cause.clone())).collect();
    for (sequence, cause) in open {
        match cause {
            Cause::MaxDeliver => working.exhaust(sequence, now),
            Cause::Terminated(_) => working.ack_one(sequence, now),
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
            dead_letters.in_flight.set(sequence, Timestamp(100));
        }
        assert_eq!((dead_letters.in_flight.len(), dead_letters.waiting.len()), (IN_FLIGHT_MAX, 1));
        // The waiting one sets no timeout until there is room.
        assert_eq!(dead_letters.first(), Some(Timestamp(100)));
        assert_eq!(dead_letters.in_flight.pop_up_to(Timestamp(99)), None);
        assert_eq!(dead_letters.in_flight.pop_up_to(Timestamp(100)), Some(1));
        assert_eq!(dead_letters.first(), Some(now));
        dead_letters.in_flight.remove(2);
        dead_letters.add(3, now);
        assert_eq!((dead_letters.in_flight.len(), dead_letters.waiting.len()), (IN_FLIGHT_MAX - 2, 1));
    }

    #[test]
    fn instructions_to_a_stream_are_not_copied() {
        let block = b"NATS/1.0\r\nA: 1\r\nNats-Rollup: all\r\nNats-Expected-Stream: S\r\nNats-Msg-Id: m\r\nNats-TTL: 5\r\n\
            Nats-Scheduler: x\r\nNats-Dead-Letter-Reason: terminated\r\nNats-Marker-Reason: MaxAge\r\n\r\n";
        let kept = Builder::filtered(block, 0, is_kept).finish();
        assert_eq!(kept, b"NATS/1.0\r\nA: 1\r\nNats-Marker-Reason: MaxAge\r\n\r\n");
    }
}
