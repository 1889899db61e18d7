//! Fast batches: messages are stored as they come, and the publisher hears of groups of them on the reply subjects it gives.
//!
//! A reply subject ends with `<id>.<flow>.<gap>.<sequence>.<operation>.$FI`. A group is acknowledged when its last message is durable; groups grow
//! and shrink with the number of open batches.

use std::sync::atomic::Ordering::Relaxed;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use bytes::Bytes;
use store::Timestamp;

use super::judge::{has_level, without_level};
use super::{ID_MAX, take_place};
use crate::effect::{Effect, Effects, Send};
use crate::outside::Outside;
use crate::stream::Stream;
use crate::stream::ack::quoted;
use crate::stream::flight::{Ack, Detailed, Notice};
use crate::stream::headers::Known;
use crate::stream::ingest::{Publish, Verdict, parse_sequence};

/// Messages of a group unless the client says.
const FLOW_DEFAULT: u64 = 10;
/// Most that a client may say.
const FLOW_MAX: u64 = u16::MAX as u64;
/// Messages that all batches of a stream may have unacknowledged together.
const FLOW_SHARED: u64 = 500;

/// An open batch.
#[derive(Debug)]
pub(super) struct Fast {
    /// Highest sequence in the batch that was seen.
    last: u64,
    /// Sequence in the stream of the newest message of the batch; zero if none was stored.
    stored: u64,
    /// Sequence in the stream of the newest message that must be durable before the batch is acknowledged: one of its own, or one that a
    /// message of the batch repeats.
    awaited: u64,
    /// What is missing ends the batch. Its first message says so, whatever the others say.
    gap_fails: bool,
    /// Messages of a group that the client wants at most.
    flow: u64,
    /// Messages of the group that is open.
    group: u64,
    /// Sequence in the batch that the last acknowledgement named.
    acknowledged: u64,
    pub(super) deadline: Timestamp,
}

/// What is due when a message of a fast batch is durable.
#[derive(Debug)]
pub(crate) struct FastAck {
    id: Bytes,
    sequence: u64,
    pub(crate) reply: Bytes,
    /// The publisher asked for it: it is answered, whether a group is full or not.
    asked: bool,
}

impl FastAck {
    fn new(pattern: &Pattern, reply: Bytes) -> Self {
        Self { id: pattern.id.clone(), sequence: pattern.sequence, reply, asked: false }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operation {
    Start,
    Append,
    Commit,
    CommitBefore,
    Ping,
}

/// What a reply subject says.
#[derive(Debug)]
struct Pattern {
    id: Bytes,
    flow: u64,
    /// What is missing ends the batch, if this is its first message; a refusal of this message does in any case.
    gap_fails: bool,
    sequence: u64,
    operation: Operation,
}

impl Pattern {
    fn parse(reply: &[u8]) -> Result<Self, ErrorCode> {
        const INVALID: ErrorCode = ErrorCode::BATCH_PUBLISH_INVALID_PATTERN;
        let mut tokens = reply.rsplit(|byte| *byte == b'.').skip(1);
        let mut next = || tokens.next().ok_or(INVALID);
        let (operation, sequence, gap, flow, id) = (next()?, next()?, next()?, next()?, next()?);
        let operation = match operation {
            b"0" => Operation::Start,
            b"1" => Operation::Append,
            b"2" => Operation::Commit,
            b"3" => Operation::CommitBefore,
            b"4" => Operation::Ping,
            _ => return Err(INVALID),
        };
        let gap_fails = match gap {
            b"ok" => false,
            b"fail" => true,
            _ => return Err(INVALID),
        };
        let sequence =
            parse_sequence(sequence).filter(|sequence| (1..u64::MAX).contains(sequence)).ok_or(INVALID)?;
        let first = sequence == 1;
        match operation {
            Operation::Start if !first => return Err(INVALID),
            Operation::Append | Operation::CommitBefore if first => return Err(INVALID),
            _ => {}
        }
        if id.is_empty() || id.len() > ID_MAX {
            return Err(ErrorCode::BATCH_PUBLISH_INVALID_BATCH_ID);
        }
        let flow = parse_sequence(flow).filter(|flow| *flow > 0).unwrap_or(FLOW_DEFAULT).min(FLOW_MAX);
        Ok(Self { id: Bytes::copy_from_slice(id), flow, gap_fails, sequence, operation })
    }
}

impl Stream {
    /// Takes a message of a fast batch, of which the publisher said this. Gives it back if it must wait.
    pub(crate) fn ingest_fast(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        message: (Publish, Option<Bytes>),
        said: &[u8],
    ) -> Option<Publish> {
        let (publish, transformed) = message;
        let subject = transformed.unwrap_or_else(|| publish.subject.clone());
        let reply = publish.reply.clone().unwrap_or_default();
        let pattern = match self.check_fast(&publish, said) {
            Ok(pattern) => pattern,
            Err(error) => {
                self.refuse(effects, Some(reply), &error);
                return None;
            }
        };
        let headers = publish.headers.clone();
        let known = Known::parse(&headers);
        if !has_level(&known) {
            self.close_fast(outside, &pattern.id);
            self.refuse(effects, Some(reply), &ErrorCode::REQUIRED_API_LEVEL.into());
            return None;
        }
        let publish = if known.api_level.is_some() { without_level(publish) } else { publish };
        let batch = self.batches.fast.get(&pattern.id);
        let (expected, gap_fails) = batch.map_or((1, false), |batch| (batch.last + 1, batch.gap_fails));
        if pattern.operation == Operation::Ping {
            self.ping_fast(outside, effects, (&pattern, reply, expected));
            return None;
        }
        if pattern.sequence < expected || (pattern.sequence > expected && gap_fails) {
            send_gap(effects, &reply, expected, pattern.sequence);
            self.finish_fast(outside, effects, (&pattern.id, reply, expected - 1));
            return None;
        }
        let verdict = if pattern.operation == Operation::CommitBefore {
            None
        } else {
            match self.judge_in_batch(outside, &publish, (&subject, &known, None)) {
                Ok(Verdict::Wait) => return Some(publish),
                other => Some(other),
            }
        };
        if expected == 1 {
            if !self.open_fast(outside, &pattern) {
                self.refuse(effects, Some(reply), &ErrorCode::BATCH_PUBLISH_TOO_MANY_INFLIGHT.into());
                return None;
            }
            if pattern.operation == Operation::Start && !self.facts.config.no_ack {
                self.send_flow(effects, &pattern.id, &reply);
            }
        }
        if pattern.sequence > expected {
            send_gap(effects, &reply, expected, pattern.sequence);
        }
        self.touch_fast(outside, &pattern);
        match verdict {
            Some(verdict) => self.store_fast(outside, effects, (verdict, (publish, subject, reply), pattern)),
            None => self.finish_fast(outside, effects, (&pattern.id, reply, pattern.sequence - 1)),
        }
        None
    }

    /// What its reply subject says of a message, if the stream takes it.
    fn check_fast(&self, publish: &Publish, pattern: &[u8]) -> Result<Pattern, ApiError> {
        self.check_size(publish)?;
        // Who asks for groups of acknowledgements would wait for ever if the message were stored like any other.
        if !self.rules.fast_batches {
            return Err(ErrorCode::BATCH_PUBLISH_DISABLED.into());
        }
        let pattern = Pattern::parse(pattern)?;
        let known = self.batches.fast.contains_key(&pattern.id);
        let opens = pattern.sequence == 1 && pattern.operation != Operation::Ping;
        if known || opens { Ok(pattern) } else { Err(ErrorCode::BATCH_PUBLISH_UNKNOWN_BATCH_ID.into()) }
    }

    /// Opens a batch, if there is a place.
    fn open_fast(&mut self, outside: &dyn Outside, pattern: &Pattern) -> bool {
        let limits = outside.limits();
        let full = self.batches.fast.len() >= limits.server.batch.fast_per_stream;
        if full || !take_place(&limits.server_usage.fast_batches, limits.server.batch.fast_total) {
            return false;
        }
        let alone = self.batches.fast.is_empty();
        let batch = Fast {
            last: 0,
            stored: 0,
            awaited: 0,
            gap_fails: pattern.gap_fails,
            flow: pattern.flow,
            group: if alone { pattern.flow.min(FLOW_SHARED) } else { 1 },
            acknowledged: 0,
            deadline: self.facts.now(outside).saturating_add(limits.server.batch.timeout),
        };
        self.batches.fast.insert(pattern.id.clone(), batch);
        true
    }

    /// A message of the batch came.
    fn touch_fast(&mut self, outside: &dyn Outside, pattern: &Pattern) {
        let deadline = self.facts.now(outside).saturating_add(outside.limits().server.batch.timeout);
        if let Some(batch) = self.batches.fast.get_mut(&pattern.id) {
            batch.last = batch.last.max(pattern.sequence);
            batch.deadline = deadline;
            self.batches.arm(deadline);
        }
    }

    fn store_fast(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        message: (Result<Verdict, ApiError>, (Publish, Bytes, Bytes), Pattern),
    ) {
        let (verdict, (publish, subject, reply), pattern) = message;
        let commits = pattern.operation == Operation::Commit;
        match verdict {
            Ok(Verdict::Store(plan)) => {
                let ack = if commits {
                    let batch = Some((pattern.id.clone(), pattern.sequence));
                    Ack::Detailed(Box::new(Detailed { reply, value: None, duplicate: false, batch }))
                } else {
                    Ack::Fast(Box::new(FastAck::new(&pattern, reply)))
                };
                let sequence =
                    self.propose(effects, self.facts.now(outside), (publish, Some(subject)), (plan, ack));
                if commits {
                    self.close_fast(outside, &pattern.id);
                } else if let Some(batch) = self.batches.fast.get_mut(&pattern.id) {
                    (batch.stored, batch.awaited) = (sequence, sequence);
                }
            }
            Ok(Verdict::Duplicate(first)) => self.repeat_fast(outside, effects, (first, reply, &pattern)),
            Ok(Verdict::Wait) => {}
            Err(error) => self.refuse_fast(outside, effects, (&error, reply, &pattern)),
        }
    }

    /// A message of a batch repeats one that is stored, the `first`: it counts, but nothing new is stored.
    fn repeat_fast(&mut self, outside: &dyn Outside, effects: &mut Effects, message: (u64, Bytes, &Pattern)) {
        let (first, reply, pattern) = message;
        let Some(batch) = self.batches.fast.get_mut(&pattern.id) else { return };
        batch.awaited = batch.awaited.max(first);
        let awaited = batch.awaited;
        let ack = FastAck::new(pattern, reply.clone());
        self.tell_after(effects, awaited, Notice::Fast(Box::new(ack)));
        if pattern.operation != Operation::Commit {
            return;
        }
        if pattern.sequence == 1 && pattern.gap_fails {
            self.close_fast(outside, &pattern.id);
            let batch = Some((pattern.id.clone(), 1));
            let detailed = Detailed { reply, value: None, duplicate: true, batch };
            return self.acknowledge_after(effects, (first, first), detailed);
        }
        self.finish_fast(outside, effects, (&pattern.id, reply, pattern.sequence));
    }

    /// A message of a batch was refused: it goes on without it, or ends before it.
    fn refuse_fast(
        &mut self,
        outside: &dyn Outside,
        effects: &mut Effects,
        message: (&ApiError, Bytes, &Pattern),
    ) {
        let (error, reply, pattern) = message;
        let commits = pattern.operation == Operation::Commit;
        if ErrorCode::STREAM_WRONG_LAST_MSG_ID.is(error) {
            // This one is told like that of a message alone, and ends no batch but with its last message.
            if commits {
                self.close_fast(outside, &pattern.id);
            }
            return self.refuse(effects, Some(reply), error);
        }
        let ends = commits || pattern.gap_fails;
        if pattern.sequence == 1 && pattern.gap_fails {
            self.close_fast(outside, &pattern.id);
            return send(effects, &reply, self.acks.refused(error));
        }
        let description = quoted(&error.description);
        let body = format!(
            "{{\"type\":\"err\",\"seq\":{},\"error\":{{\"code\":{},\"err_code\":{},\"description\":{description}}}}}",
            pattern.sequence, error.code, error.err_code
        );
        send(effects, &reply, body);
        if ends {
            self.finish_fast(outside, effects, (&pattern.id, reply, pattern.sequence - 1));
        }
    }

    /// Ends a batch after so many messages. The publisher hears of it when the newest one stored is durable.
    fn finish_fast(&mut self, outside: &dyn Outside, effects: &mut Effects, batch: (&Bytes, Bytes, u64)) {
        let (id, reply, count) = batch;
        let Some(batch) = self.close_fast(outside, id) else { return };
        let detailed = Detailed { reply, value: None, duplicate: false, batch: Some((id.clone(), count)) };
        self.acknowledge_after(effects, (batch.stored, batch.awaited), detailed);
    }

    /// Acknowledges a batch with the first of two sequences when the message with the second one is durable.
    fn acknowledge_after(&mut self, effects: &mut Effects, sequences: (u64, u64), detailed: Detailed) {
        let (sequence, awaited) = sequences;
        let payload = self.acks.detailed(sequence, &detailed);
        let message = Send { subject: detailed.reply, reply: None, headers: Bytes::new(), payload };
        self.tell_after(effects, awaited, Notice::Send(message));
    }

    fn close_fast(&mut self, outside: &dyn Outside, id: &Bytes) -> Option<Fast> {
        let batch = self.batches.fast.remove(id)?;
        outside.limits().server_usage.fast_batches.fetch_sub(1, Relaxed);
        Some(batch)
    }

    /// The publisher asks whether all came: what is missing is told, and the last acknowledgement repeated.
    fn ping_fast(&mut self, outside: &dyn Outside, effects: &mut Effects, ping: (&Pattern, Bytes, u64)) {
        let (pattern, reply, expected) = ping;
        let Some(batch) = self.batches.fast.get(&pattern.id) else { return };
        let (gap_fails, awaited) = (batch.gap_fails, batch.awaited);
        if pattern.sequence < expected {
            self.touch_fast(outside, pattern);
            return self.send_flow(effects, &pattern.id, &reply);
        }
        send_gap(effects, &reply, expected, pattern.sequence + 1);
        if gap_fails {
            return self.finish_fast(outside, effects, (&pattern.id, reply, expected - 1));
        }
        self.touch_fast(outside, pattern);
        // What is given up counts like what came.
        let ack = FastAck { asked: true, ..FastAck::new(pattern, reply) };
        self.tell_after(effects, awaited, Notice::Fast(Box::new(ack)));
    }

    fn send_flow(&self, effects: &mut Effects, id: &Bytes, reply: &Bytes) {
        let Some(batch) = self.batches.fast.get(id) else { return };
        let (sequence, group) = (batch.acknowledged, batch.group);
        send(effects, reply, format!("{{\"type\":\"ack\",\"seq\":{sequence},\"msgs\":{group}}}"));
    }

    /// A message of a fast batch is durable: groups may be full. Only whole ones are acknowledged.
    pub(crate) fn fast_stored(&mut self, effects: &mut Effects, ack: &FastAck) {
        let open = self.batches.fast.len() as u64;
        let Some(batch) = self.batches.fast.get_mut(&ack.id) else { return };
        let groups = ack.sequence.saturating_sub(batch.acknowledged) / batch.group;
        if groups > 0 {
            batch.acknowledged += groups * batch.group;
            let target = batch.flow.min(FLOW_SHARED / open.max(1)).max(1);
            batch.group = if batch.group < target {
                (batch.group * 2).min(target)
            } else {
                (batch.group / 2).max(target)
            };
        }
        if groups > 0 || ack.asked {
            self.send_flow(effects, &ack.id, &ack.reply);
        }
    }

    pub(super) fn expire_fast(&mut self, outside: &dyn Outside, now: Timestamp) {
        let before = self.batches.fast.len();
        self.batches.fast.retain(|_, batch| batch.deadline > now);
        let gone = before - self.batches.fast.len();
        outside.limits().server_usage.fast_batches.fetch_sub(gone as i64, Relaxed);
    }
}

fn send_gap(effects: &mut Effects, reply: &Bytes, expected: u64, sequence: u64) {
    send(effects, reply, format!("{{\"type\":\"gap\",\"last_seq\":{expected},\"seq\":{sequence}}}"));
}

fn send(effects: &mut Effects, reply: &Bytes, body: impl Into<Bytes>) {
    let (headers, payload) = (Bytes::new(), body.into());
    effects.push(Effect::Send(Send { subject: reply.clone(), reply: None, headers, payload }));
}
