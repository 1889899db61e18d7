//! Atomic batches. The leader buffers the messages until the commit, then validates and proposes them together.
//!
//! A batch is in one log entry, so neither a reader nor a crash sees a part of it.

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::advisory::{BatchAbandonReason, StreamBatchAbandoned};
use budget::{Permit, Purpose};
use bytes::Bytes;
use codec::header::Builder;
use hashbrown::HashMap;
use store::Timestamp;

use super::{ID_BYTES_MAX, arm, supports_level, without_level};
use crate::effect::{Advisory, Effect};
use crate::headers::{BATCH_COMMIT, Known};
use crate::stream::context::Context;
use crate::stream::leader::message::{Publish, PublishRequest, parse_number};
use crate::stream::leader::proposer::{Proposer, ack_subject};
use crate::stream::leader::pub_ack::{Ack, DetailedAck};
use crate::stream::leader::validate::{self, Accepted, BatchView, Rejection, View};
use crate::waiting::BATCH_BYTES_FREE;

/// Most bytes that one batch may buffer.
const BYTES_MAX: u64 = 64 << 20;

/// The open atomic batches of one stream, by id.
#[derive(Debug, Default)]
pub(crate) struct AtomicBatches {
    open: HashMap<Bytes, Batch>,
    timer: Option<Timestamp>,
}

#[derive(Debug)]
struct Batch {
    /// The messages, with the subjects to store.
    messages: Vec<Publish>,
    working_memory: Permit,
    deadline: Timestamp,
    _permit: Permit<1>,
}

/// The value of `Nats-Batch-Commit`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Commit {
    /// The batch ends with this message.
    Including,
    /// The batch ends before this message, which is not stored.
    Excluding,
}

/// The valid batch headers of a message.
struct Position {
    sequence: u64,
    commit: Option<Commit>,
}

/// A refused message.
struct Refusal {
    error: ApiError,
    /// Set if the batch is abandoned with an advisory.
    abandons: Option<BatchAbandonReason>,
}

impl Refusal {
    fn abandoning(error: impl Into<ApiError>, reason: BatchAbandonReason) -> Self {
        Self { error: error.into(), abandons: Some(reason) }
    }
}

impl From<ErrorCode> for Refusal {
    fn from(code: ErrorCode) -> Self {
        Self { error: code.into(), abandons: None }
    }
}

impl AtomicBatches {
    /// Handles a message with a `Nats-Batch-Id`. Returns it if it must wait.
    pub(in crate::stream::leader) fn handle(
        &mut self,
        ctx: &mut Context<'_>,
        proposer: &mut Proposer,
        publish: Publish,
    ) -> Option<Publish> {
        let known = Known::parse(&publish.headers);
        let id = known.batch_id.map(|id| publish.headers.slice_ref(id)).unwrap_or_default();
        let result = self.check_position(ctx, &known, &id);
        let mut message =
            if known.api_level.is_some() { without_level(publish.clone()) } else { publish.clone() };
        message.subject = ctx.state.rules.transformed(&message.subject).unwrap_or(message.subject);
        let result = match result {
            Ok(Position { commit: Some(commit), .. }) => {
                return (!self.try_commit(ctx, proposer, &id, message, commit)).then_some(publish);
            }
            Ok(Position { sequence, commit: None }) => self.buffer(ctx, &id, message, sequence),
            Err(refusal) => Err(refusal),
        };
        if let Err(Refusal { error, abandons }) = result {
            if let Some(reason) = abandons {
                self.abandon(ctx, &id, reason);
            }
            proposer.refuse(ctx, publish.reply, &error);
        } else if let Some(reply) = ack_subject(&ctx.state, publish.reply) {
            ctx.send(reply, Bytes::new());
        }
        None
    }

    /// Checks that a message continues its batch, or may start one.
    fn check_position(
        &mut self,
        ctx: &Context<'_>,
        known: &Known<'_>,
        id: &[u8],
    ) -> Result<Position, Refusal> {
        let limits = &ctx.limits().server.batch;
        if !ctx.state.config().allow_atomic {
            return Err(ErrorCode::ATOMIC_PUBLISH_DISABLED.into());
        }
        if id.len() > ID_BYTES_MAX {
            return Err(ErrorCode::ATOMIC_PUBLISH_INVALID_BATCH_ID.into());
        }
        let sequence =
            known.batch_sequence.and_then(parse_number).ok_or(ErrorCode::ATOMIC_PUBLISH_MISSING_SEQ)?;
        let size = sequence.saturating_sub(u64::from(known.batch_commit == Some(b"eob")));
        let too_large = || ErrorCode::ATOMIC_PUBLISH_TOO_LARGE_BATCH.because(limits.atomic_messages);
        let buffered = self.open.get(id).map(|batch| batch.messages.len() as u64);
        if buffered.is_none() {
            if sequence != 1 && size > limits.atomic_messages {
                return Err(Refusal { error: too_large(), abandons: None });
            }
            if sequence != 1 {
                return Err(ErrorCode::ATOMIC_PUBLISH_INCOMPLETE_BATCH.into());
            }
            let total = ctx.limits().server_usage.atomic_batches.get();
            if self.open.len() >= limits.atomic_per_stream || total >= limits.atomic_total {
                return Err(ErrorCode::ATOMIC_PUBLISH_TOO_MANY_INFLIGHT.into());
            }
        }
        let commit = match known.batch_commit {
            None => None,
            Some(b"1") => Some(Commit::Including),
            Some(b"eob") => Some(Commit::Excluding),
            Some(_) => {
                self.open.remove(id);
                return Err(ErrorCode::ATOMIC_PUBLISH_INVALID_BATCH_COMMIT.into());
            }
        };
        if !supports_level(known) {
            return Err(Refusal::abandoning(ErrorCode::REQUIRED_API_LEVEL, BatchAbandonReason::Unsupported));
        }
        if sequence != buffered.unwrap_or(0) + 1 || size == 0 {
            let error = ErrorCode::ATOMIC_PUBLISH_INCOMPLETE_BATCH;
            return Err(Refusal::abandoning(error, BatchAbandonReason::Incomplete));
        }
        if size > limits.atomic_messages {
            return Err(Refusal::abandoning(too_large(), BatchAbandonReason::Large));
        }
        Ok(Position { sequence, commit })
    }

    /// Adds a message to its batch, which the first message opens.
    fn buffer(
        &mut self,
        ctx: &Context<'_>,
        id: &[u8],
        message: Publish,
        sequence: u64,
    ) -> Result<(), Refusal> {
        let limits = ctx.limits();
        let deadline = ctx.now().saturating_add(limits.server.batch.timeout);
        let batch = match self.open.get_mut(id) {
            Some(batch) => batch,
            None => {
                let permit = limits.server_usage.atomic_batches.try_take(1, limits.server.batch.atomic_total);
                let _permit = permit.ok_or(ErrorCode::ATOMIC_PUBLISH_TOO_MANY_INFLIGHT)?;
                let batch = Batch {
                    messages: Vec::new(),
                    working_memory: limits.permit(Purpose::Clients),
                    deadline,
                    _permit,
                };
                self.open.entry(Bytes::copy_from_slice(id)).or_insert(batch)
            }
        };
        batch.working_memory.add(message.subject.len() + message.headers.len() + message.payload.len());
        let bytes = batch.working_memory.get();
        batch.messages.push(message);
        batch.deadline = deadline;
        arm(&mut self.timer, deadline);
        if bytes > BYTES_MAX {
            let error = ErrorCode::ATOMIC_PUBLISH_TOO_LARGE_BATCH.because(sequence);
            return Err(Refusal::abandoning(error, BatchAbandonReason::Large));
        }
        if bytes > BATCH_BYTES_FREE && limits.waiting_exceeded() {
            return Err(Refusal::abandoning(ErrorCode::INSUFFICIENT_RESOURCES, BatchAbandonReason::Large));
        }
        Ok(())
    }

    /// Proposes all messages of a batch, or refuses it. Returns false if the commit must wait.
    fn try_commit(
        &mut self,
        ctx: &mut Context<'_>,
        proposer: &mut Proposer,
        id: &[u8],
        last: Publish,
        commit: Commit,
    ) -> bool {
        let reply = last.reply.clone();
        let last = (commit == Commit::Including).then_some(last);
        let buffered = self.open.get(id).map_or(&[][..], |batch| &batch.messages);
        let verdict = match validate_all(&proposer.view(ctx), buffered.iter().chain(&last)) {
            Ok(accepted) => Ok(accepted),
            Err(Rejection::Wait) => return false,
            Err(Rejection::Duplicate(_)) => Err(ErrorCode::ATOMIC_PUBLISH_CONTAINS_DUPLICATE_MESSAGE.into()),
            Err(Rejection::Error(error)) => Err(error),
        };
        let buffered = self.open.remove(id).map(|batch| batch.messages).unwrap_or_default();
        let accepted = match verdict {
            Ok(accepted) => accepted,
            Err(error) => {
                proposer.refuse(ctx, reply, &error);
                return true;
            }
        };
        let (count, mut reply) = (accepted.len() as u64, ack_subject(&ctx.state, reply));
        for (number, (message, mut accepted)) in (1..).zip(buffered.into_iter().chain(last).zip(accepted)) {
            if number == count && commit == Commit::Excluding {
                let mut headers = Builder::from(accepted.headers.as_ref().unwrap_or(&message.headers), 24);
                headers.line(BATCH_COMMIT, b"1");
                accepted.headers = Some(headers.finish().into());
            }
            let ack = reply.take_if(|_| number == count).map_or(Ack::None, |reply| {
                let batch = Some((Bytes::copy_from_slice(id), count));
                Ack::Detailed(Box::new(DetailedAck { reply, batch, ..DetailedAck::default() }))
            });
            proposer.propose_message(ctx, message, accepted, ack);
        }
        true
    }

    fn abandon(&mut self, ctx: &mut Context<'_>, id: &[u8], reason: BatchAbandonReason) {
        self.open.remove(id);
        let advisory = StreamBatchAbandoned {
            stream: ctx.state.facts.name().to_owned(),
            batch: String::from_utf8_lossy(id).into_owned(),
            reason,
            ..StreamBatchAbandoned::default()
        };
        ctx.env.effects.push(Effect::Advise(Box::new(Advisory::BatchAbandoned(advisory))));
    }

    pub(in crate::stream::leader) fn poll_timeout(&self) -> Option<Timestamp> {
        self.timer
    }

    /// Abandons the batches that have been idle for too long.
    pub(in crate::stream::leader) fn handle_timeout(&mut self, ctx: &mut Context<'_>) {
        let now = ctx.now();
        if self.timer.is_none_or(|due| due > now) {
            return;
        }
        let expired = self.open.iter().filter(|(_, batch)| batch.deadline <= now);
        let mut expired: Vec<Bytes> = expired.map(|(id, _)| id.clone()).collect();
        expired.sort_unstable();
        for id in expired {
            self.abandon(ctx, &id, BatchAbandonReason::Timeout);
        }
        self.timer = self.open.values().map(|batch| batch.deadline).min();
    }
}

/// Validates each message as if the ones before it were stored.
fn validate_all<'a>(
    view: &View<'_>,
    messages: impl Iterator<Item = &'a Publish>,
) -> Result<Vec<Accepted>, Rejection> {
    let (mut batch, mut all) = (BatchView::default(), Vec::with_capacity(messages.size_hint().0));
    for message in messages {
        let (known, subject) = (Known::parse(&message.headers), &message.subject);
        let request = PublishRequest::new(message, None, &known);
        let accepted = validate::batched(&View { batch: Some(&batch), ..*view }, &request)?;
        let stored = accepted.command(0, message);
        batch.messages += 1;
        batch.bytes += view.state.rules.stored_size(subject, stored.headers, stored.payload);
        *batch.subjects.entry(subject.clone()).or_default() += 1;
        if accepted.traits.schedule {
            batch.schedules.insert(subject.clone());
        } else {
            batch.schedules.remove(subject);
        }
        batch.ids.extend(known.message_id.map(|id| message.headers.slice_ref(id)));
        batch.counters.extend(accepted.counter.clone().map(|counter| (subject.clone(), counter)));
        all.push(accepted);
    }
    Ok(all)
}
