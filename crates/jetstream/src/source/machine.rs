//! The state machine of one source or mirror on the stream's leader.

use std::sync::Arc;

use api::ApiError;
use api::duration::Nanos;
use api::error::jetstream::ErrorCode;
use api::jetstream::consumer::{AckPolicy, ConsumerConfig, SequenceInfo};
use api::jetstream::stream::{SEQUENCE_MAX, StreamSource, StreamSourceInfo};
use budget::Queue;
use bytes::Bytes;
use serde::Deserialize;
use store::Timestamp;

use super::context::{Context, Inboxes};
use super::cursor::{Cursor, Order};
use super::delivery::{Delivery, Status};
use super::flow_control::FlowControl;
use super::lineage::Lineage;
use super::mark::{Baseline, Position};
use super::message::{Kind, Outcome, Sourced, Taken};
use super::origin::{self, ConsumerRequest, Level, Start};
use super::probe::{Probe, Suspicion};
use super::receipt::{self, Receipt, contradicts};
use super::retry::{self, Retry};
use super::rewrite::Rewriter;
use crate::effect::{Effect, Effects, Send};
use crate::facts::StreamFacts;

/// A mirror that lags by fewer messages serves direct gets for its origin.
const CAUGHT_UP_LAG: u64 = 10;

#[derive(Debug)]
enum Phase {
    /// Waits for the time to request a consumer.
    Waiting,
    /// No link leads to the origin. Waits until `subject` has a receiver, or at most `until`.
    Unreachable { subject: Bytes, until: Timestamp },
    /// Waits for the response on `inbox`.
    Requested {
        inbox: u64,
        level: Level,
        deliver: Bytes,
        /// The subscription for deliveries, which may overtake the response. A configured consumer gets none yet,
        /// because it would still deliver from its old position.
        early: Option<u64>,
        /// Whether a link led to the origin when the request was sent.
        was_reachable: bool,
    },
    /// Receives deliveries on `inbox`.
    Active { inbox: u64, since: Timestamp },
}

/// The used fields of the response to a create or reset request.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Response {
    error: Option<ApiError>,
    name: String,
    config: Option<ConsumerConfig>,
    delivered: SequenceInfo,
    num_pending: u64,
}

/// One source of a stream, or its mirror.
#[derive(Debug)]
pub(crate) struct Source {
    kind: Kind,
    config: StreamSource,
    rewriter: Rewriter,
    inboxes: Inboxes,
    phase: Phase,
    /// When the phase times out.
    timeout: Timestamp,
    cursor: Cursor,
    /// The identity of the history that the consumer reads; empty if unknown.
    history: Arc<str>,
    receipt: Option<Receipt>,
    /// The last sequence that a mirror shares with an origin that has refused its receipt. The next request leaves the
    /// receipt out, only so that the origin has a consumer for which it keeps its new messages.
    diverged_after: Option<u64>,
    /// The origin's lineage, until the stream records it before the next message.
    unrecorded: Option<Lineage>,
    flow_control: FlowControl,
    probe: Probe,
    retry: Retry,
    /// Messages that arrived before the response.
    early: Queue<Sourced>,
    /// When the last message from a consumer arrived.
    heard_at: Option<Timestamp>,
    /// Why the last request failed.
    error: Option<ApiError>,
    direct_gets: DirectGets,
}

/// Whether a mirror answers direct gets for its origin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DirectGets {
    No,
    /// The origin does not answer, so the lag is unknown.
    UntilOriginAnswers,
    /// The mirror has caught up. It keeps serving when it loses its consumer.
    Yes,
}

impl Source {
    /// A source that continues from `position` and requests a consumer soon.
    pub(crate) fn new(
        ctx: &mut Context<'_>,
        id: u32,
        kind: Kind,
        config: StreamSource,
        (position, receipt): (Position, Option<Receipt>),
        baseline: Baseline,
    ) -> Self {
        let retry = Retry::default();
        // The header of a stored message has no timestamp.
        let undated = (position.sequence > 0).then(|| Receipt {
            identity: Arc::from(&*position.identity),
            sequence: position.sequence,
            timestamp: 0,
        });
        Self {
            kind,
            rewriter: Rewriter::new(kind, &config),
            config,
            inboxes: Inboxes::new(id),
            phase: Phase::Waiting,
            timeout: retry.next_request(ctx),
            cursor: Cursor::new(position, baseline),
            history: Arc::default(),
            receipt: receipt.or(undated),
            diverged_after: None,
            unrecorded: None,
            flow_control: FlowControl::default(),
            probe: Probe::default(),
            retry,
            early: Queue::default(),
            heard_at: None,
            error: None,
            direct_gets: DirectGets::No,
        }
    }

    /// The source's number in its stream.
    pub(crate) fn id(&self) -> u32 {
        self.inboxes.source()
    }

    /// The name that is unique among the stream's sources.
    pub(crate) fn index(&self) -> &str {
        self.rewriter.index()
    }

    pub(crate) fn kind(&self) -> Kind {
        self.kind
    }

    /// The last message that it has received.
    pub(crate) fn receipt(&self) -> Option<&Receipt> {
        self.receipt.as_ref()
    }

    /// When `handle_timeout` is due.
    pub(crate) fn poll_timeout(&self) -> Timestamp {
        self.timeout
    }

    pub(crate) fn handle_timeout(&mut self, ctx: &mut Context<'_>) {
        let now = ctx.now();
        if self.timeout > now {
            return;
        }
        match self.phase {
            Phase::Waiting if self.kind == Kind::Mirror => self.request(ctx, Level::Sourcing),
            Phase::Waiting => self.request(ctx, Level::Identity),
            Phase::Unreachable { ref subject, until }
                if now < until && !ctx.outside.has_interest(subject) =>
            {
                self.timeout = retry::next_poll(now);
            }
            Phase::Unreachable { .. } => self.restart(ctx),
            Phase::Requested { was_reachable, .. } => self.handle_silence(ctx, was_reachable),
            Phase::Active { since, .. } => {
                let silent_since = self.heard_at.map_or(since, |at| at.max(since));
                self.timeout = silent_since.saturating_add(self.retry.silence_timeout());
                if self.timeout <= now {
                    self.handle_silence(ctx, true);
                }
            }
        }
    }

    /// Handles a message that arrived on one of the source's subscriptions.
    pub(crate) fn handle(&mut self, ctx: &mut Context<'_>, inbox: u64, message: Sourced) -> Outcome {
        match self.phase {
            Phase::Active { inbox: own, .. } if own == inbox => return self.receive(ctx, message),
            Phase::Requested { inbox: own, .. } if own == inbox => {
                return self.handle_response(ctx, &message);
            }
            Phase::Requested { early: Some(own), .. } if own == inbox => {
                let bytes = size_of::<Sourced>()
                    + message.subject.len()
                    + message.headers.len()
                    + message.payload.len();
                let limits = ctx.outside.limits();
                // A dropped message shows as a gap, and is fetched again.
                if self.early.is_empty() || limits.may_queue(self.early.bytes(), bytes) {
                    self.early.push_back(message, bytes, limits.queues());
                }
            }
            _ => match self.probe.handle_response(ctx, inbox) {
                Some(Suspicion::Silence) => {
                    self.retry.handle_lost();
                    self.restart(ctx);
                }
                Some(Suspicion::Stall) => self.flow_control.handle_drained(),
                // The subscription has ended.
                None => {}
            },
        }
        Outcome::Nothing
    }

    /// Handles the next message that arrived before the response, once the response is there.
    pub(crate) fn handle_early(&mut self, ctx: &mut Context<'_>) -> Option<Outcome> {
        let Phase::Active { .. } = self.phase else { return None };
        let message = self.early.pop_front()?;
        Some(self.receive(ctx, message))
    }

    /// The lineage of the next message, if the stream has recorded another one.
    pub(crate) fn take_unrecorded(&mut self) -> Option<Lineage> {
        self.unrecorded.take()
    }

    /// The stream has refused the message with this origin sequence, so it must be fetched again.
    pub(crate) fn refused(&mut self, ctx: &mut Context<'_>, sequence: u64) {
        self.cursor.sequence = self.cursor.sequence.min(sequence.saturating_sub(1));
        self.restart(ctx);
        self.timeout = self.timeout.saturating_add(self.retry.handle_refused(sequence));
    }

    /// The stream has stored its messages up to this sequence.
    pub(crate) fn stored(&mut self, effects: &mut Effects, sequence: u64) {
        self.flow_control.handle_stored(effects, sequence);
    }

    /// Messages that the stream had held back have been given sequences, up to this one.
    pub(crate) fn postpone(&mut self, sequence: u64) {
        self.flow_control.postpone(sequence);
    }

    /// Ends the source's work on this server.
    pub(crate) fn stop(&mut self, ctx: &mut Context<'_>) {
        self.disconnect(ctx);
        self.set_direct_gets(ctx, DirectGets::No);
    }

    /// Stops for good and deletes the consumer, for which the origin may keep messages. `kept` lists the
    /// `lasting_consumer` of the remaining sources, one of which may continue with this consumer.
    pub(crate) fn remove(mut self, ctx: &mut Context<'_>, kept: &[Bytes]) {
        self.stop(ctx);
        let subject = match &*self.cursor.consumer {
            "" => self.lasting_consumer(ctx.facts),
            name => origin::delete_subject(&self.config, name),
        };
        delete_consumer(ctx, subject.filter(|subject| !kept.contains(subject)));
    }

    /// Takes a configuration with the same index name. Its start position only matters to a new consumer.
    pub(crate) fn reconfigure(&mut self, ctx: &mut Context<'_>, config: &StreamSource) {
        let StreamSource { opt_start_seq, opt_start_time, external, consumer, .. } = config.clone();
        let known = std::mem::take(&mut self.config);
        self.config = StreamSource { opt_start_seq, opt_start_time, external, consumer, ..known };
        if matches!(self.phase, Phase::Active { .. }) && self.is_outdated(ctx, &self.cursor.consumer) {
            self.restart(ctx);
        }
    }

    /// Subject of the request that deletes the durable consumer which an interest or work queue origin keeps for
    /// this source. `None` with a configured consumer, which is never deleted.
    pub(crate) fn lasting_consumer(&self, facts: &StreamFacts) -> Option<Bytes> {
        origin::delete_subject(&self.config, &origin::consumer_name(facts, self.kind, &self.config))
    }

    /// The source's entry in stream info. `position` is the committed one.
    pub(crate) fn info(&self, now: Timestamp, position: Option<&Position>) -> StreamSourceInfo {
        let stalled =
            self.flow_control.is_stalled().then_some(ErrorCode::SOURCE_CONSUMER_FLOW_CONTROL_STALLED);
        StreamSourceInfo {
            name: self.config.name.clone(),
            external: self.config.external.clone(),
            lag: self.cursor.lag,
            seq: position.map_or(0, |position| self.cursor.translate(position)),
            active: self.heard_at.map_or(Nanos(-1), |at| now.saturating_since(at).into()),
            error: self.error.clone().or_else(|| stalled.map(ApiError::from)),
            filter_subject: self.config.filter_subject.clone(),
            subject_transforms: self.rewriter.describe(&self.config),
        }
    }

    /// Whether the source's consumer should have another name now. Only an update before cluster version 5 causes that.
    fn is_outdated(&self, ctx: &Context<'_>, consumer: &str) -> bool {
        self.config.consumer.is_none()
            && !consumer.is_empty()
            && !consumer.starts_with(&origin::consumer_name(ctx.facts, self.kind, &self.config))
    }

    /// Continues with the consumer that the origin has confirmed. One with an outdated name is deleted only now, because
    /// an interest stream would drop its messages until the new one exists.
    fn take_consumer(&mut self, ctx: &mut Context<'_>, name: Box<str>) {
        let previous = std::mem::replace(&mut self.cursor.consumer, name);
        // The configuration may have changed since the request.
        if self.is_outdated(ctx, &self.cursor.consumer) {
            self.restart(ctx);
        } else if self.is_outdated(ctx, &previous) {
            delete_consumer(ctx, origin::delete_subject(&self.config, &previous));
        }
    }

    /// Asks the origin to create a consumer, or to reset the configured one.
    fn request(&mut self, ctx: &mut Context<'_>, level: Level) {
        self.disconnect(ctx);
        if self.kind == Kind::Mirror {
            self.cursor.sequence = ctx.last_sequence;
        }
        let unique = (ctx.random_name(), ctx.random_name());
        let request = ConsumerRequest {
            facts: ctx.facts,
            kind: self.kind,
            source: &self.config,
            level,
            start: match self.diverged_after {
                Some(shared) => Start::Sequence(shared.saturating_add(1).max(self.config.opt_start_seq)),
                None => self.cursor.start(ctx, self.kind, &self.config),
            },
            identity: self.cursor.identity(),
            receipt: self.receipt.as_ref().filter(|_| self.diverged_after.is_none()),
            unique: (&unique.0, &unique.1),
        };
        let is_reset = self.config.consumer.is_some();
        let deliver = Bytes::from(request.deliver_subject());
        let early = (!is_reset).then(|| self.inboxes.subscribe(ctx, deliver.clone()));
        let reply = ctx.reply_subject();
        let inbox = self.inboxes.subscribe(ctx, reply.clone());
        let message = request.message(reply);
        let was_reachable =
            origin::unreachable_subject(ctx.facts, ctx.outside, self.kind, &self.config).is_none();
        self.phase = Phase::Requested { inbox, level, deliver, early, was_reachable };
        self.timeout = self.retry.handle_request(ctx.now());
        self.error = None;
        ctx.send(message);
    }

    /// Ends all subscriptions. Flow control is not answered, because the messages before it may not be stored.
    fn disconnect(&mut self, ctx: &mut Context<'_>) {
        let inboxes = match std::mem::replace(&mut self.phase, Phase::Waiting) {
            Phase::Waiting | Phase::Unreachable { .. } => [None, None],
            Phase::Requested { inbox, early, .. } => [Some(inbox), early],
            Phase::Active { inbox, .. } => [Some(inbox), None],
        };
        inboxes.into_iter().flatten().for_each(|inbox| ctx.unsubscribe(inbox));
        self.probe.cancel(ctx);
        self.early = Queue::default();
        self.flow_control = FlowControl::default();
        self.timeout = ctx.now();
    }

    /// Abandons the consumer, and requests another one after a pause.
    fn restart(&mut self, ctx: &mut Context<'_>) {
        self.disconnect(ctx);
        self.timeout = self.retry.next_request(ctx);
    }

    /// A response or heartbeat is overdue. Unless the link was down, it may still be on its way.
    fn handle_silence(&mut self, ctx: &mut Context<'_>, was_reachable: bool) {
        self.handle_absent_origin(ctx);
        let unreachable = origin::unreachable_subject(ctx.facts, ctx.outside, self.kind, &self.config);
        if was_reachable && unreachable.is_none() {
            self.probe.send(ctx, &mut self.inboxes, (self.kind, &self.config), Suspicion::Silence);
            self.timeout = self.retry.handle_probe(ctx.now());
            return;
        }
        let until = self.retry.handle_unreachable(ctx.now());
        self.restart(ctx);
        if let Some(subject) = unreachable {
            (self.phase, self.timeout) = (Phase::Unreachable { subject, until }, retry::next_poll(ctx.now()));
        }
    }

    fn handle_response(&mut self, ctx: &mut Context<'_>, message: &Sourced) -> Outcome {
        let Phase::Requested { inbox, level, ref deliver, early, .. } = self.phase else {
            return Outcome::Nothing;
        };
        let deliver = deliver.clone();
        let response: Response = serde_json::from_slice(&message.payload).unwrap_or_default();
        // nats-server may describe an existing consumer after it has resumed. What it has delivered by then is
        // on its way here, and must not be taken for messages before the start.
        let skipped = if response.delivered.consumer_seq == 0 { response.delivered.stream_seq } else { 0 };
        let skipped = skipped.max(self.unwanted_up_to());
        let (Some(config), None, ..=SEQUENCE_MAX) = (&response.config, &response.error, skipped) else {
            self.handle_failure(ctx, level, response.error, &message.headers);
            return Outcome::Nothing;
        };
        if self.config.consumer.is_some() && config.ack_policy != AckPolicy::FlowControl {
            let code = match self.kind {
                Kind::Mirror => ErrorCode::MIRROR_CONSUMER_REQUIRES_ACK_FC,
                Kind::Source => ErrorCode::SOURCE_CONSUMER_REQUIRES_ACK_FC,
            };
            self.fail(ctx, code.into());
            return Outcome::Nothing;
        }
        let origin = Lineage::of_response(&message.headers);
        let followed = ctx.lineages.origins.get(self.index());
        let continued = receipt::continued_sequence(&message.headers);
        let by_lineage = origin.as_ref().and_then(|own| self.find_divergence(ctx, own, followed, continued));
        if let Some(shared) = self.diverged_after.take().or(by_lineage) {
            self.fail_as_diverged(ctx, shared);
            return Outcome::Nothing;
        }
        let now = ctx.now();
        ctx.unsubscribe(inbox);
        self.handle_heard(ctx);
        (self.cursor.delivered, self.cursor.delivered_sequence, self.cursor.lag) =
            (0, 0, response.num_pending);
        self.history = origin.as_ref().map_or("", Lineage::identity).into();
        match self.kind {
            Kind::Mirror => self.cursor.sequence = skipped.max(ctx.last_sequence),
            Kind::Source => {
                self.cursor.identify(origin.as_ref(), followed);
                self.cursor.sequence = self.cursor.sequence.max(skipped);
                self.heard_at = Some(now);
            }
        }
        // The messages of a source have the identity in their headers.
        self.unrecorded = origin.filter(|origin| {
            Some(origin) != followed && (self.kind == Kind::Mirror || origin.has_ancestors())
        });
        let inbox = early.unwrap_or_else(|| self.inboxes.subscribe(ctx, deliver));
        self.phase = Phase::Active { inbox, since: now };
        self.timeout = now.saturating_add(self.retry.silence_timeout());
        self.take_consumer(ctx, response.name.into());
        self.handle_lag(ctx, response.num_pending);
        if self.kind == Kind::Mirror && ctx.last_sequence < skipped {
            return Outcome::Skip(skipped);
        }
        Outcome::Nothing
    }

    /// The last sequence before the configured start, if that still applies. A durable consumer may start earlier.
    fn unwanted_up_to(&self) -> u64 {
        let applies = self.cursor.sequence == 0 && self.config.consumer.is_none();
        if applies { self.config.opt_start_seq.saturating_sub(1).min(SEQUENCE_MAX) } else { 0 }
    }

    /// The response is an error, or cannot be read.
    fn handle_failure(
        &mut self,
        ctx: &mut Context<'_>,
        level: Level,
        error: Option<ApiError>,
        headers: &[u8],
    ) {
        let Some(error) = error else {
            let code = match self.kind {
                Kind::Mirror => ErrorCode::MIRROR_CONSUMER_SETUP_FAILED,
                Kind::Source => ErrorCode::SOURCE_CONSUMER_SETUP_FAILED,
            };
            return self.fail(ctx, code.because("invalid consumer create response"));
        };
        if let Some(shared) = receipt::shared_sequence(headers) {
            if self.kind == Kind::Mirror && self.config.consumer.is_none() && self.diverged_after.is_none() {
                self.diverged_after = Some(shared);
                self.request(ctx, level);
            } else if self.go_back(ctx, shared) {
                self.restart(ctx);
            }
            return;
        }
        if self.kind == Kind::Source && ErrorCode::CONSUMER_STREAM_IDENTITY_MISMATCH.is(&error) {
            let followed = ctx.lineages.origins.get(self.index());
            self.cursor.replace_origin(Lineage::of_response(headers).as_ref(), followed);
            return self.restart(ctx);
        }
        let is_too_new = ErrorCode::REQUIRED_API_LEVEL.is(&error) || ErrorCode::INVALID_JSON.is(&error);
        match level {
            Level::Identity if is_too_new => self.request(ctx, Level::Sourcing),
            Level::Sourcing if is_too_new && self.config.consumer.is_none() => {
                self.request(ctx, Level::Plain)
            }
            _ => {
                self.handle_absent_origin(ctx);
                self.fail(ctx, error);
            }
        }
    }

    /// The sequence to which a mirror's origin went back, if the mirror is beyond it.
    fn find_divergence(
        &self,
        ctx: &Context<'_>,
        origin: &Lineage,
        followed: Option<&Lineage>,
        continued: u64,
    ) -> Option<u64> {
        if self.kind != Kind::Mirror || ctx.last_sequence < self.config.opt_start_seq {
            return None;
        }
        match followed {
            Some(followed) => origin.find_divergence(followed, ctx.last_sequence, continued),
            None => origin.find_unrecorded_divergence(&ctx.state),
        }
    }

    /// The origin has other messages after `shared` than those that were read. A source reads on from there, and
    /// returns true. A mirror stops.
    fn go_back(&mut self, ctx: &mut Context<'_>, shared: u64) -> bool {
        match self.kind {
            Kind::Mirror => self.fail_as_diverged(ctx, shared),
            Kind::Source => (self.cursor.sequence, self.receipt) = (self.cursor.sequence.min(shared), None),
        }
        self.kind == Kind::Source
    }

    /// Whether a delivery looks like a repeat, but was never received. Skipping it would acknowledge it, and an
    /// interest or work queue origin would then delete it.
    #[inline]
    fn is_false_repeat(&self, ctx: &Context<'_>, delivery: &Delivery<'_>) -> bool {
        (self.config.opt_start_seq..=self.cursor.sequence).contains(&delivery.stream)
            && (self.receipt.as_ref().is_some_and(|receipt| receipt.excludes(delivery))
                || self.kind == Kind::Mirror && contradicts(ctx.store, delivery.stream, delivery.timestamp))
    }

    /// Continuing would skip the origin's new messages up to the mirror's last sequence.
    fn fail_as_diverged(&mut self, ctx: &mut Context<'_>, shared: u64) {
        let reason = format!(
            "stream {:?} was recreated, restored or went back after a fault, and shares only the sequences up to \
             {shared} with this mirror, which ends at {}; bring back its lost copy, or copy the messages that you need, then \
             delete the mirror and create it again. With interest retention, give that stream another consumer \
             meanwhile, or it deletes the messages that wait for the mirror",
            self.config.name, ctx.state.last_sequence
        );
        self.set_direct_gets(ctx, DirectGets::No);
        self.fail(ctx, ErrorCode::MIRROR_CONSUMER_SETUP_FAILED.because(reason));
    }

    fn fail(&mut self, ctx: &mut Context<'_>, error: ApiError) {
        self.retry.handle_error(&error);
        self.restart(ctx);
        self.error = Some(error);
    }

    /// Handles a message from the consumer.
    fn receive(&mut self, ctx: &mut Context<'_>, message: Sourced) -> Outcome {
        self.heard_at = Some(ctx.now());
        self.handle_heard(ctx);
        let reply = message.reply.as_ref().filter(|reply| !reply.is_empty());
        if let Some(status) = Status::parse(&message.headers, &message.payload, reply) {
            self.handle_status(ctx, status);
            return Outcome::Nothing;
        }
        let Some(delivery) = reply.and_then(|reply| Delivery::parse(reply)) else { return Outcome::Nothing };
        if self.is_false_repeat(ctx, &delivery) && !self.go_back(ctx, delivery.stream.saturating_sub(1)) {
            return Outcome::Nothing;
        }
        match self.cursor.advance(&delivery) {
            Order::Next => {}
            Order::Stale => return Outcome::Nothing,
            Order::Gap => {
                self.restart(ctx);
                return Outcome::Nothing;
            }
        }
        self.handle_progress(ctx, delivery.pending);
        self.handle_lag(ctx, delivery.pending);
        let (sequence, identity) = (delivery.stream, self.cursor.identity());
        let timestamp = delivery.timestamp.0;
        self.receipt = Some(Receipt { identity: Arc::clone(&self.history), sequence, timestamp });
        if self.cursor.was_copied(&delivery, &message.subject) {
            return Outcome::Nothing;
        }
        Outcome::Store(Taken {
            source: self.id(),
            kind: self.kind,
            sequence,
            timestamp: delivery.timestamp,
            subject: self.rewriter.subject(&message.subject),
            headers: self.rewriter.headers(&message.headers, &message.subject, sequence, identity),
            payload: message.payload,
        })
    }

    fn handle_status(&mut self, ctx: &mut Context<'_>, status: Status<'_>) {
        match status {
            Status::FlowControl { reply } => {
                self.flow_control.handle_request(reply.clone(), &self.cursor, ctx.last_sequence);
            }
            Status::LeadershipChange => self.restart(ctx),
            Status::Heartbeat { last, .. } if last > 0 && last != self.cursor.delivered => self.restart(ctx),
            Status::Heartbeat { stalled: Some(reply), .. } => {
                if self.flow_control.handle_stalled(ctx.effects, reply) {
                    self.probe.send(ctx, &mut self.inboxes, (self.kind, &self.config), Suspicion::Stall);
                }
            }
            Status::Heartbeat { stalled: None, .. } => {
                self.cursor.lag = 0;
                self.handle_progress(ctx, 0);
            }
        }
    }

    fn handle_heard(&mut self, ctx: &mut Context<'_>) {
        self.probe.refute(ctx, Suspicion::Silence);
        self.retry.handle_heard();
    }

    /// The consumer is not waiting for flow control, and has `lag` messages left.
    fn handle_progress(&mut self, ctx: &mut Context<'_>, lag: u64) {
        self.probe.refute(ctx, Suspicion::Stall);
        self.flow_control.handle_progress();
        if lag == 0 {
            self.retry.handle_caught_up();
        }
    }

    /// The origin has reported how many messages it has yet to deliver.
    fn handle_lag(&mut self, ctx: &mut Context<'_>, lag: u64) {
        if self.direct_gets != DirectGets::Yes {
            self.set_direct_gets(ctx, if lag < CAUGHT_UP_LAG { DirectGets::Yes } else { DirectGets::No });
        }
    }

    /// Reads matter most while the origin is down. A mirror that starts then serves the messages that it has,
    /// unless it knows that it is far behind.
    fn handle_absent_origin(&mut self, ctx: &mut Context<'_>) {
        if self.direct_gets == DirectGets::No && ctx.last_sequence > 0 && self.cursor.lag < CAUGHT_UP_LAG {
            self.set_direct_gets(ctx, DirectGets::UntilOriginAnswers);
        }
    }

    fn set_direct_gets(&mut self, ctx: &mut Context<'_>, next: DirectGets) {
        let serves = next != DirectGets::No;
        if serves && !(self.kind == Kind::Mirror && ctx.facts.config.mirror_direct) {
            return;
        }
        if serves != (std::mem::replace(&mut self.direct_gets, next) != DirectGets::No) {
            ctx.effects.push(Effect::AnswerForOrigin(serves));
        }
    }
}

fn delete_consumer(ctx: &mut Context<'_>, subject: Option<Bytes>) {
    let Some(subject) = subject else { return };
    // The API ignores requests without a reply subject. The response is not needed.
    let reply = Some(ctx.reply_subject());
    ctx.send(Send { subject, reply, headers: Bytes::new(), payload: Bytes::new() });
}
