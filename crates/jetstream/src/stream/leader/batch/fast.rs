//! Fast batches. Messages are stored as they arrive, and the publisher gets one ack per group of them.
//!
//! A reply subject ends with `<id>.<flow>.<gap>.<sequence>.<operation>.$FI`. A group is acknowledged when its last
//! message is applied. Groups shrink as more batches are open, which is the publishers' flow control.
//!
//! A replicated stream logs the progress of each batch, so that the next leader continues it or reports the gap.

use api::ApiError;
use api::error::jetstream::ErrorCode;
use budget::Permit;
use bytes::Bytes;
use hashbrown::HashMap;
use store::Timestamp;

use super::{ID_BYTES_MAX, arm, supports_level, without_level};
use crate::consumer::{BatchProgress, HandoverWriter};
use crate::headers::Known;
use crate::stream::context::Context;
use crate::stream::leader::message::{Publish, PublishRequest, parse_number};
use crate::stream::leader::proposer::{Answer, Proposer, acks_early};
use crate::stream::leader::pub_ack::{Ack, DetailedAck, FastAck, quoted};
use crate::stream::leader::validate::{self, Accepted, Rejection, View};
use crate::stream::state::LoggedBatch;

const REPLY_SUFFIX: &[u8] = b".$FI";
/// Group size if the publisher requests none.
const FLOW_DEFAULT: u64 = 10;
/// Largest group size that a publisher may request.
const FLOW_MAX: u64 = u16::MAX as u64;
/// Sum of the group sizes of a stream's batches.
const FLOW_SHARED: u64 = 500;

/// The open fast batches of one stream, by id.
#[derive(Debug, Default)]
pub(crate) struct FastBatches {
    open: HashMap<Bytes, Batch>,
    timer: Option<Timestamp>,
    /// The batch whose progress was proposed last.
    last_logged: Bytes,
}

#[derive(Debug)]
struct Batch {
    /// The highest batch sequence received.
    received: u64,
    /// The batch sequence in the last ack.
    acknowledged: u64,
    /// The stream sequence of the batch's newest message; zero if none was stored.
    stored: u64,
    /// The stream sequence that the final ack waits for: `stored`, or a later original of a duplicate.
    awaited: u64,
    /// The first message's choice that a gap ends the batch.
    fails_on_gap: bool,
    /// The requested group size.
    flow: u64,
    /// The current group size.
    group: u64,
    deadline: Timestamp,
    _permit: Permit<1>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operation {
    Start,
    Append,
    Commit,
    /// Ends the batch without storing this message.
    End,
    Ping,
}

/// The fields of a message's reply subject.
#[derive(Debug)]
struct Control {
    id: Bytes,
    flow: u64,
    /// Whether an error of this message ends the batch. The first message also sets this for gaps.
    fails_on_gap: bool,
    sequence: u64,
    operation: Operation,
    /// The subject for answers. A service import replaces the publisher's own.
    reply: Bytes,
}

impl Control {
    fn parse(subject: &[u8], reply: Bytes) -> Result<Self, ErrorCode> {
        const INVALID: ErrorCode = ErrorCode::BATCH_PUBLISH_INVALID_PATTERN;
        let mut tokens = subject.rsplit(|byte| *byte == b'.').skip(1);
        let mut next = || tokens.next().ok_or(INVALID);
        let (operation, sequence, gap, flow, id) = (next()?, next()?, next()?, next()?, next()?);
        let sequence =
            parse_number(sequence).filter(|sequence| (1..u64::MAX).contains(sequence)).ok_or(INVALID)?;
        let operation = match (operation, sequence) {
            (b"0", 1) => Operation::Start,
            (b"1", 2..) => Operation::Append,
            (b"2", _) => Operation::Commit,
            (b"3", 2..) => Operation::End,
            (b"4", _) => Operation::Ping,
            _ => return Err(INVALID),
        };
        let fails_on_gap = match gap {
            b"ok" => false,
            b"fail" => true,
            _ => return Err(INVALID),
        };
        if id.is_empty() || id.len() > ID_BYTES_MAX {
            return Err(ErrorCode::BATCH_PUBLISH_INVALID_BATCH_ID);
        }
        let flow = parse_number(flow).filter(|flow| *flow > 0).unwrap_or(FLOW_DEFAULT).min(FLOW_MAX);
        Ok(Self { id: Bytes::copy_from_slice(id), flow, fails_on_gap, sequence, operation, reply })
    }

    fn group_ack(&self) -> FastAck {
        let is_ping = self.operation == Operation::Ping;
        FastAck { batch: self.id.clone(), sequence: self.sequence, reply: self.reply.clone(), is_ping }
    }

    /// The ack that ends a batch of `count` messages.
    fn final_ack(&self, count: u64) -> DetailedAck {
        DetailedAck {
            reply: self.reply.clone(),
            batch: Some((self.id.clone(), count)),
            ..DetailedAck::default()
        }
    }

    fn send_gap(&self, ctx: &mut Context<'_>, expected: u64, received: u64) {
        ctx.send(
            self.reply.clone(),
            format!(r#"{{"type":"gap","last_seq":{expected},"seq":{received}}}"#).into(),
        );
    }
}

/// Whether a reply subject marks its message as part of a fast batch.
#[inline]
pub(crate) fn is_fast_reply(reply: &[u8]) -> bool {
    reply.ends_with(REPLY_SUFFIX)
}

/// Whether progress is logged. A stream that has lost its peers keeps its logged batches exact until they end.
fn is_logged(ctx: &Context<'_>) -> bool {
    ctx.state.facts.replicated || !ctx.state.fast_batches.is_empty()
}

impl FastBatches {
    /// Handles a message whose publisher used the reply subject `fast_reply`. Returns it if it must wait.
    pub(in crate::stream::leader) fn handle(
        &mut self,
        ctx: &mut Context<'_>,
        proposer: &mut Proposer,
        publish: Publish,
        fast_reply: &[u8],
    ) -> Option<Publish> {
        let headers = publish.headers.clone();
        let known = Known::parse(&headers);
        let control = match self.check(&proposer.view(ctx), &publish, fast_reply) {
            Ok(control) => control,
            Err(error) => {
                proposer.refuse(ctx, publish.reply, &error);
                return None;
            }
        };
        // One command covers a run of messages from the same publisher.
        let is_retracted = self.last_logged == control.id && proposer.retract_batch_progress(ctx);
        let is_logged = is_logged(ctx);
        let before = if is_logged && !is_retracted { self.progress(&control.id) } else { None };
        let waiting = self.advance(ctx, proposer, publish, &known, &control);
        if is_logged || is_retracted {
            let after = self.progress(&control.id);
            if is_retracted || after != before {
                self.log(ctx, proposer, control.id, after);
            }
        }
        waiting
    }

    fn progress(&self, id: &[u8]) -> Option<LoggedBatch> {
        let &Batch { received, stored, flow, fails_on_gap, .. } = self.open.get(id)?;
        Some(LoggedBatch { received, stored, flow: u16::try_from(flow).unwrap_or(u16::MAX), fails_on_gap })
    }

    fn log(&mut self, ctx: &mut Context<'_>, proposer: &mut Proposer, id: Bytes, batch: Option<LoggedBatch>) {
        proposer.propose_batch_progress(ctx, &id, batch);
        self.last_logged = id;
    }

    /// Starts, continues or ends a batch with this message. Returns it if it must wait.
    fn advance(
        &mut self,
        ctx: &mut Context<'_>,
        proposer: &mut Proposer,
        publish: Publish,
        known: &Known<'_>,
        control: &Control,
    ) -> Option<Publish> {
        if !supports_level(known) {
            self.open.remove(&control.id);
            proposer.refuse(ctx, publish.reply, &ErrorCode::REQUIRED_API_LEVEL.into());
            return None;
        }
        let batch = self.open.get(&control.id);
        let (expected, fails_on_gap) =
            batch.map_or((1, false), |batch| (batch.received + 1, batch.fails_on_gap));
        if control.operation == Operation::Ping {
            self.ping(ctx, proposer, control);
            return None;
        }
        if control.sequence < expected || (control.sequence > expected && fails_on_gap) {
            control.send_gap(ctx, expected, control.sequence);
            self.finish(ctx, proposer, control, expected - 1);
            return None;
        }
        let mut publish = if known.api_level.is_some() { without_level(publish) } else { publish };
        let transformed = ctx.state.rules.transformed(&publish.subject);
        let request = PublishRequest::new(&publish, transformed.as_ref(), known);
        let verdict =
            (control.operation != Operation::End).then(|| validate::batched(&proposer.view(ctx), &request));
        if matches!(verdict, Some(Err(Rejection::Wait))) {
            return Some(publish);
        }
        if expected == 1 && !self.start(ctx, control) {
            proposer.refuse(ctx, publish.reply, &ErrorCode::BATCH_PUBLISH_TOO_MANY_INFLIGHT.into());
            return None;
        }
        if control.sequence > expected {
            control.send_gap(ctx, expected, control.sequence);
        }
        self.note_received(ctx, control);
        publish.subject = transformed.unwrap_or(publish.subject);
        match verdict {
            Some(Ok(accepted)) => self.store(ctx, proposer, control, publish, accepted),
            Some(Err(Rejection::Duplicate(original))) => {
                self.skip_duplicate(ctx, proposer, control, original)
            }
            Some(Err(Rejection::Error(error))) => self.refuse(ctx, proposer, control, &error),
            Some(Err(Rejection::Wait)) => {}
            None => self.finish(ctx, proposer, control, control.sequence - 1),
        }
        None
    }

    /// Checks that a message belongs to an open batch, or starts one.
    fn check(&self, view: &View<'_>, publish: &Publish, fast_reply: &[u8]) -> Result<Control, ApiError> {
        validate::check_writable(view, publish)?;
        // Storing it as a single message would leave the publisher waiting for a group's ack.
        if !view.config().allow_batched {
            return Err(ErrorCode::BATCH_PUBLISH_DISABLED.into());
        }
        let control = Control::parse(fast_reply, publish.reply.clone().unwrap_or_default())?;
        let is_first = control.sequence == 1 && control.operation != Operation::Ping;
        if !is_first && !self.open.contains_key(&control.id) {
            return Err(ErrorCode::BATCH_PUBLISH_UNKNOWN_BATCH_ID.into());
        }
        Ok(control)
    }

    /// A place for another batch, unless the stream or the server has too many.
    fn permit(&self, ctx: &Context<'_>) -> Option<Permit<1>> {
        let limits = &ctx.limits().server.batch;
        let permit = ctx.limits().server_usage.fast_batches.try_take(1, limits.fast_total);
        permit.filter(|_| self.open.len() < limits.fast_per_stream)
    }

    /// Opens a batch. Returns false if the stream or the server has too many.
    fn start(&mut self, ctx: &mut Context<'_>, control: &Control) -> bool {
        let Some(_permit) = self.permit(ctx) else { return false };
        let batch = Batch {
            received: 0,
            acknowledged: 0,
            stored: 0,
            awaited: 0,
            fails_on_gap: control.fails_on_gap,
            flow: control.flow,
            group: if self.open.is_empty() { control.flow.min(FLOW_SHARED) } else { 1 },
            deadline: ctx.now().saturating_add(ctx.limits().server.batch.timeout),
            _permit,
        };
        if control.operation == Operation::Start && !ctx.state.config().no_ack {
            batch.send_ack(ctx, &control.reply);
        }
        self.open.insert(control.id.clone(), batch);
        true
    }

    fn note_received(&mut self, ctx: &Context<'_>, control: &Control) {
        if let Some(batch) = self.open.get_mut(&control.id) {
            batch.received = batch.received.max(control.sequence);
            batch.deadline = ctx.now().saturating_add(ctx.limits().server.batch.timeout);
            arm(&mut self.timer, batch.deadline);
        }
    }

    fn store(
        &mut self,
        ctx: &mut Context<'_>,
        proposer: &mut Proposer,
        control: &Control,
        message: Publish,
        accepted: Accepted,
    ) {
        if control.operation == Operation::Commit {
            let ack = Ack::Detailed(Box::new(control.final_ack(control.sequence)));
            proposer.propose_message(ctx, message, accepted, ack);
            self.open.remove(&control.id);
            return;
        }
        let ack = if acks_early(&ctx.state) {
            self.acknowledge(ctx, &control.group_ack());
            Ack::None
        } else {
            Ack::Fast(Box::new(control.group_ack()))
        };
        let sequence = proposer.propose_message(ctx, message, accepted, ack);
        if let Some(batch) = self.open.get_mut(&control.id) {
            (batch.stored, batch.awaited) = (sequence, sequence);
        }
    }

    /// Counts a message that has the id of the message `original`, without storing it.
    fn skip_duplicate(
        &mut self,
        ctx: &mut Context<'_>,
        proposer: &mut Proposer,
        control: &Control,
        original: u64,
    ) {
        let Some(batch) = self.open.get_mut(&control.id) else { return };
        batch.awaited = batch.awaited.max(original);
        self.acknowledge_when_applied(ctx, proposer, control);
        if control.operation != Operation::Commit {
            return;
        }
        if control.sequence == 1 && control.fails_on_gap {
            self.open.remove(&control.id);
            let payload =
                proposer.acks.detailed(original, &DetailedAck { duplicate: true, ..control.final_ack(1) });
            return proposer.send_after(ctx, original, control.reply.clone(), payload);
        }
        self.finish(ctx, proposer, control, control.sequence);
    }

    /// Reports an invalid message. The batch continues without it, or ends before it.
    fn refuse(
        &mut self,
        ctx: &mut Context<'_>,
        proposer: &mut Proposer,
        control: &Control,
        error: &ApiError,
    ) {
        let is_commit = control.operation == Operation::Commit;
        if ErrorCode::STREAM_WRONG_LAST_MSG_ID.is(error) {
            // nats-server reports this error like that of a single message.
            if is_commit {
                self.open.remove(&control.id);
            }
            return proposer.refuse(ctx, Some(control.reply.clone()), error);
        }
        proposer.count_rejection(ctx, error);
        if control.sequence == 1 && control.fails_on_gap {
            self.open.remove(&control.id);
            return ctx.send(control.reply.clone(), proposer.acks.refused(error));
        }
        let (code, err_code, description) = (error.code, error.err_code, quoted(&error.description));
        let error = format!(r#"{{"code":{code},"err_code":{err_code},"description":{description}}}"#);
        let body = format!(r#"{{"type":"err","seq":{},"error":{error}}}"#, control.sequence);
        ctx.send(control.reply.clone(), body.into());
        if is_commit || control.fails_on_gap {
            self.finish(ctx, proposer, control, control.sequence - 1);
        }
    }

    /// Ends a batch of `count` messages, and acknowledges it once they are applied.
    fn finish(&mut self, ctx: &mut Context<'_>, proposer: &mut Proposer, control: &Control, count: u64) {
        if let Some(batch) = self.open.remove(&control.id) {
            let payload = proposer.acks.detailed(batch.stored, &control.final_ack(count));
            proposer.send_after(ctx, batch.awaited, control.reply.clone(), payload);
        }
    }

    /// Answers a publisher that asks whether its messages arrived: reports a gap, and repeats the last ack.
    fn ping(&mut self, ctx: &mut Context<'_>, proposer: &mut Proposer, control: &Control) {
        let Some(batch) = self.open.get(&control.id) else { return };
        if control.sequence <= batch.received {
            batch.send_ack(ctx, &control.reply);
            return self.note_received(ctx, control);
        }
        control.send_gap(ctx, batch.received + 1, control.sequence + 1);
        if batch.fails_on_gap {
            return self.finish(ctx, proposer, control, batch.received);
        }
        // The missing messages count towards their group.
        self.note_received(ctx, control);
        self.acknowledge_when_applied(ctx, proposer, control);
    }

    /// Counts a message that is not stored towards its group, once the batch's earlier messages are applied.
    fn acknowledge_when_applied(
        &mut self,
        ctx: &mut Context<'_>,
        proposer: &mut Proposer,
        control: &Control,
    ) {
        let Some(batch) = self.open.get(&control.id) else { return };
        if let Some(Answer::Fast(ack)) = proposer.hold(ctx, batch.awaited, Answer::Fast(control.group_ack()))
        {
            self.acknowledge(ctx, &ack);
        }
    }

    /// Acknowledges the groups that this message completes, and moves the group size towards the batch's share.
    pub(in crate::stream::leader) fn acknowledge(&mut self, ctx: &mut Context<'_>, ack: &FastAck) {
        let share = FLOW_SHARED / self.open.len().max(1) as u64;
        let Some(batch) = self.open.get_mut(&ack.batch) else { return };
        let groups = ack.sequence.saturating_sub(batch.acknowledged) / batch.group;
        if groups > 0 {
            batch.acknowledged += groups * batch.group;
            let target = batch.flow.min(share).max(1);
            batch.group = if batch.group < target {
                (batch.group * 2).min(target)
            } else {
                (batch.group / 2).max(target)
            };
        }
        if groups > 0 || ack.is_ping {
            batch.send_ack(ctx, &ack.reply);
        }
    }

    /// Continues the batches that earlier leaders have logged, and ends those that the limits do not allow.
    pub(in crate::stream::leader) fn resume(&mut self, ctx: &mut Context<'_>, proposer: &mut Proposer) {
        let logged = Vec::from_iter(ctx.state.fast_batches.iter().map(|(id, batch)| (id.clone(), *batch)));
        let share = (FLOW_SHARED / logged.len().max(1) as u64).max(1);
        for (id, LoggedBatch { received, stored, flow, fails_on_gap }) in logged {
            let flow = u64::from(flow).max(1);
            let progress = BatchProgress {
                received,
                acknowledged: received,
                stored,
                fails_on_gap,
                flow,
                group: flow.min(share),
            };
            if !self.adopt(ctx, id.clone(), progress) {
                self.log(ctx, proposer, id, None);
            }
        }
    }

    /// Writes the open batches for a next leader that lacks their log entries, as after a move. One with uncommitted
    /// messages is left out, because its count could include messages that the leader change loses.
    pub(in crate::stream::leader) fn export(&self, ctx: &Context<'_>, writer: &mut HandoverWriter) {
        let applied = ctx.state.store.state().last_sequence;
        let mut committed = Vec::from_iter(self.open.iter().filter(|(_, batch)| batch.awaited <= applied));
        committed.sort_unstable_by_key(|(id, _)| *id);
        for (id, batch) in committed {
            let Batch { received, acknowledged, stored, fails_on_gap, flow, group, .. } = *batch;
            writer
                .add_batch(id, &BatchProgress { received, acknowledged, stored, fails_on_gap, flow, group });
        }
    }

    /// Continues the batches of the previous leader, as far as the limits allow.
    pub(in crate::stream::leader) fn import(
        &mut self,
        ctx: &Context<'_>,
        batches: Vec<(Bytes, BatchProgress)>,
    ) {
        for (id, progress) in batches {
            self.adopt(ctx, id, progress);
        }
    }

    /// Opens a batch of an earlier leader, unless it is open already. Returns false if there are too many.
    fn adopt(&mut self, ctx: &Context<'_>, id: Bytes, progress: BatchProgress) -> bool {
        let Some(_permit) = self.permit(ctx) else { return false };
        let BatchProgress { received, acknowledged, stored, fails_on_gap, flow, group } = progress;
        let deadline = ctx.now().saturating_add(ctx.limits().server.batch.timeout);
        let batch = Batch {
            received,
            acknowledged,
            stored,
            awaited: stored,
            fails_on_gap,
            flow,
            group,
            deadline,
            _permit,
        };
        self.open.entry(id).or_insert(batch);
        arm(&mut self.timer, deadline);
        true
    }

    pub(in crate::stream::leader) fn poll_timeout(&self) -> Option<Timestamp> {
        self.timer
    }

    /// Drops the batches that have been idle for too long.
    pub(in crate::stream::leader) fn handle_timeout(
        &mut self,
        ctx: &mut Context<'_>,
        proposer: &mut Proposer,
    ) {
        let now = ctx.now();
        if self.timer.is_none_or(|due| due > now) {
            return;
        }
        let mut idle =
            Vec::from_iter(self.open.extract_if(|_, batch| batch.deadline <= now).map(|(id, _)| id));
        self.timer = self.open.values().map(|batch| batch.deadline).min();
        if is_logged(ctx) {
            idle.sort_unstable();
            idle.into_iter().for_each(|id| self.log(ctx, proposer, id, None));
        }
    }
}

impl Batch {
    fn send_ack(&self, ctx: &mut Context<'_>, reply: &Bytes) {
        let body = format!(r#"{{"type":"ack","seq":{},"msgs":{}}}"#, self.acknowledged, self.group);
        ctx.send(reply.clone(), body.into());
    }
}
