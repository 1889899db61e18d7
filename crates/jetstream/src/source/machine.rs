//! The state machine of one source or mirror on the stream's leader.

use std::collections::VecDeque;

use api::ApiError;
use api::duration::Nanos;
use api::error::jetstream::ErrorCode;
use api::jetstream::consumer::{AckPolicy, ConsumerConfig, SequenceInfo};
use api::jetstream::stream::{SEQUENCE_MAX, StreamSource, StreamSourceInfo};
use bytes::Bytes;
use serde::Deserialize;
use store::Timestamp;

use super::context::{Context, Inboxes};
use super::cursor::{Cursor, Order};
use super::delivery::{Control, Delivery};
use super::flow_control::FlowControl;
use super::mark::Position;
use super::message::{Kind, Outcome, Sourced, Taken};
use super::origin::{self, ConsumerRequest, Level};
use super::retry::{Retry, SILENCE_MAX};
use super::rewrite::Rewriter;
use crate::effect::{Effect, Effects, Send};
use crate::stream::facts::StreamFacts;
use crate::stream::headers;

/// Bytes of deliveries that may arrive before the response. The origin's first window is smaller.
const EARLY_BYTES_MAX: usize = 8 << 20;
/// A mirror that lags by fewer messages serves direct gets for its origin.
const CAUGHT_UP_LAG: u64 = 10;

#[derive(Debug)]
enum Phase {
    /// Waits for the time to request a consumer.
    Waiting {
        /// A subscription on which any message shows that a configured consumer is alive.
        listener: Option<u64>,
    },
    /// Waits for the response on `inbox`.
    Requested {
        inbox: u64,
        level: Level,
        deliver: Bytes,
        /// The subscription for deliveries, which may overtake the response. A configured consumer gets none yet,
        /// because it would still deliver from its old position.
        early: Option<u64>,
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
    flow_control: FlowControl,
    retry: Retry,
    /// Messages that arrived before the response.
    early: VecDeque<Sourced>,
    early_bytes: usize,
    /// When the last message from a consumer arrived.
    heard_at: Option<Timestamp>,
    /// Why the last request failed.
    error: Option<ApiError>,
    serves_direct_gets: bool,
}

impl Source {
    /// A source that continues from `position` and requests a consumer soon.
    pub(crate) fn new(
        ctx: &mut Context<'_>,
        id: u32,
        kind: Kind,
        config: StreamSource,
        position: Option<&Position>,
    ) -> Self {
        let retry = Retry::default();
        Self {
            kind,
            rewriter: Rewriter::new(kind, &config),
            config,
            inboxes: Inboxes::new(id),
            phase: Phase::Waiting { listener: None },
            timeout: retry.next_request(ctx),
            cursor: Cursor::new(position.cloned().unwrap_or_default()),
            flow_control: FlowControl::default(),
            retry,
            early: VecDeque::new(),
            early_bytes: 0,
            heard_at: None,
            error: None,
            serves_direct_gets: false,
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
            Phase::Waiting { .. } if self.kind == Kind::Mirror => self.request(ctx, Level::Sourcing),
            Phase::Waiting { .. } => self.request(ctx, Level::Identity),
            Phase::Requested { .. } => self.handle_unanswered(ctx),
            Phase::Active { since, .. } => {
                self.timeout = self.heard_at.map_or(since, |at| at.max(since)).saturating_add(SILENCE_MAX);
                if self.timeout <= now {
                    self.restart(ctx);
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
                let bytes = message.headers.len() + message.payload.len();
                if self.early_bytes + bytes <= EARLY_BYTES_MAX {
                    self.early_bytes += bytes;
                    self.early.push_back(message);
                }
            }
            Phase::Waiting { listener: Some(own) } if own == inbox => {
                self.retry.failures = 0;
                self.restart(ctx);
            }
            // The subscription has ended.
            _ => {}
        }
        Outcome::Nothing
    }

    /// Handles the next message that arrived before the response, once the response is there.
    pub(crate) fn handle_early(&mut self, ctx: &mut Context<'_>) -> Option<Outcome> {
        let Phase::Active { .. } = self.phase else { return None };
        let message = self.early.pop_front()?;
        Some(self.receive(ctx, message))
    }

    /// The stream has refused the message with this origin sequence, so it must be fetched again.
    pub(crate) fn refused(&mut self, ctx: &mut Context<'_>, sequence: u64) {
        self.cursor.sequence = self.cursor.sequence.min(sequence.saturating_sub(1));
        self.restart(ctx);
    }

    /// The stream has stored its messages up to this sequence.
    pub(crate) fn stored(&mut self, effects: &mut Effects, sequence: u64) {
        self.flow_control.handle_stored(effects, sequence);
    }

    /// Messages that the stream had held back have been given sequences, up to this one.
    pub(crate) fn postpone(&mut self, sequence: u64) {
        self.flow_control.postpone(sequence);
    }

    /// Ends all subscriptions. Flow control is not answered, because the messages before it may not be stored.
    pub(crate) fn stop(&mut self, ctx: &mut Context<'_>) {
        let inboxes = match std::mem::replace(&mut self.phase, Phase::Waiting { listener: None }) {
            Phase::Waiting { listener } => [listener, None],
            Phase::Requested { inbox, early, .. } => [Some(inbox), early],
            Phase::Active { inbox, .. } => [Some(inbox), None],
        };
        inboxes.into_iter().flatten().for_each(|inbox| ctx.unsubscribe(inbox));
        (self.early, self.early_bytes) = Default::default();
        self.flow_control = FlowControl::default();
        self.timeout = ctx.now();
        self.serve_direct_gets(ctx, false);
    }

    /// Stops for good and deletes the consumer, for which the origin may keep messages. `kept` lists the
    /// `lasting_consumer` of the remaining sources, one of which may continue with this consumer.
    pub(crate) fn remove(mut self, ctx: &mut Context<'_>, kept: &[Bytes]) {
        self.stop(ctx);
        self.delete_consumer(ctx, kept);
    }

    /// Takes a configuration with the same index name. Its start position only matters to a new consumer.
    pub(crate) fn reconfigure(&mut self, ctx: &mut Context<'_>, config: &StreamSource) {
        let StreamSource { opt_start_seq, opt_start_time, external, consumer, .. } = config.clone();
        let known = std::mem::take(&mut self.config);
        self.config = StreamSource { opt_start_seq, opt_start_time, external, consumer, ..known };
        if matches!(self.phase, Phase::Active { .. }) {
            self.replace_if_renamed(ctx);
        }
    }

    /// Subject of the request that deletes the durable consumer which an interest or work queue origin keeps for
    /// this source. `None` with a configured consumer, which is never deleted.
    pub(crate) fn lasting_consumer(&self, facts: &StreamFacts) -> Option<Bytes> {
        origin::delete_subject(&self.config, &origin::consumer_name(facts, self.kind, &self.config))
    }

    /// The source's entry in stream info. `position` is the committed one.
    pub(crate) fn info(&self, now: Timestamp, position: Option<&Position>) -> StreamSourceInfo {
        let position = position.filter(|position| self.cursor.is_same_origin(position));
        let stalled =
            self.flow_control.is_stalled().then_some(ErrorCode::SOURCE_CONSUMER_FLOW_CONTROL_STALLED);
        StreamSourceInfo {
            name: self.config.name.clone(),
            external: self.config.external.clone(),
            lag: self.cursor.lag,
            seq: position.map_or(0, |position| position.sequence),
            active: self.heard_at.map_or(Nanos(-1), |at| now.saturating_since(at).into()),
            error: self.error.clone().or(stalled.map(ApiError::from)),
            filter_subject: self.config.filter_subject.clone(),
            subject_transforms: self.rewriter.describe(&self.config),
        }
    }

    /// The consumer's name depends on the other sources. One with an outdated name would stay on the origin for ever.
    fn replace_if_renamed(&mut self, ctx: &mut Context<'_>) {
        let wanted = origin::consumer_name(ctx.facts, self.kind, &self.config);
        if self.config.consumer.is_none() && !self.cursor.consumer.starts_with(&wanted) {
            self.delete_consumer(ctx, &[]);
            self.restart(ctx);
        }
    }

    fn delete_consumer(&mut self, ctx: &mut Context<'_>, kept: &[Bytes]) {
        let subject = match &*std::mem::take(&mut self.cursor.consumer) {
            "" => self.lasting_consumer(ctx.facts),
            name => origin::delete_subject(&self.config, name),
        };
        let Some(subject) = subject.filter(|subject| !kept.contains(subject)) else { return };
        // The API ignores requests without a reply subject. The response is not needed.
        let reply = Some(ctx.reply_subject());
        ctx.send(Send { subject, reply, headers: Bytes::new(), payload: Bytes::new() });
    }

    /// Asks the origin to create a consumer, or to reset the configured one.
    fn request(&mut self, ctx: &mut Context<'_>, level: Level) {
        self.stop(ctx);
        if self.kind == Kind::Mirror {
            self.cursor.sequence = ctx.last_sequence;
        }
        let unique = (ctx.random_name(), ctx.random_name());
        let request = ConsumerRequest {
            facts: ctx.facts,
            kind: self.kind,
            source: &self.config,
            level,
            start: self.cursor.start(ctx, self.kind, &self.config),
            identity: self.cursor.identity(),
            unique: (&unique.0, &unique.1),
        };
        let is_reset = self.config.consumer.is_some();
        let deliver = Bytes::from(request.deliver_subject());
        let early = (!is_reset).then(|| self.inboxes.subscribe(ctx, deliver.clone()));
        let reply = ctx.reply_subject();
        let inbox = self.inboxes.subscribe(ctx, reply.clone());
        let message = request.message(reply);
        // While no link leads to the origin, timeouts say nothing about its speed. Short ones let the source
        // resume as soon as the link is back.
        if self.config.external.is_some() && !ctx.outside.has_interest(&message.subject) {
            self.retry.unanswered = 0;
        }
        self.phase = Phase::Requested { inbox, level, deliver, early };
        self.timeout = self.retry.handle_request(ctx.now(), is_reset);
        self.error = None;
        ctx.send(message);
    }

    /// Abandons the consumer, and requests another one after a pause.
    fn restart(&mut self, ctx: &mut Context<'_>) {
        self.stop(ctx);
        self.timeout = self.retry.next_request(ctx);
    }

    fn handle_unanswered(&mut self, ctx: &mut Context<'_>) {
        let Some(consumer) = &self.config.consumer else {
            self.retry.unanswered += 1;
            self.retry.failures = 0;
            return self.restart(ctx);
        };
        let subject = consumer.deliver_subject.clone().into();
        self.retry.failures += 1;
        self.restart(ctx);
        self.phase = Phase::Waiting { listener: Some(self.inboxes.subscribe(ctx, subject)) };
    }

    fn handle_response(&mut self, ctx: &mut Context<'_>, message: &Sourced) -> Outcome {
        let Phase::Requested { inbox, level, ref deliver, early } = self.phase else {
            return Outcome::Nothing;
        };
        let deliver = deliver.clone();
        let response: Response = serde_json::from_slice(&message.payload).unwrap_or_default();
        // nats-server may describe an existing consumer after it has resumed. What it has delivered by then is
        // on its way here, and must not be taken for messages before the start.
        let skipped = if response.delivered.consumer_seq == 0 { response.delivered.stream_seq } else { 0 };
        let (Some(config), None, ..=SEQUENCE_MAX) = (&response.config, &response.error, skipped) else {
            self.handle_failure(ctx, level, response.error);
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
        let now = ctx.now();
        ctx.unsubscribe(inbox);
        self.retry.handle_success();
        self.cursor.consumer = response.name.into();
        (self.cursor.delivered, self.cursor.lag) = (0, response.num_pending);
        match self.kind {
            Kind::Mirror => self.cursor.sequence = skipped.max(ctx.last_sequence),
            Kind::Source => {
                let identity = headers::find(&message.headers, origin::IDENTITY).unwrap_or_default();
                self.cursor.identify(&String::from_utf8_lossy(identity));
                self.cursor.sequence = self.cursor.sequence.max(skipped);
                self.heard_at = Some(now);
            }
        }
        let inbox = early.unwrap_or_else(|| self.inboxes.subscribe(ctx, deliver));
        self.phase = Phase::Active { inbox, since: now };
        self.timeout = now.saturating_add(SILENCE_MAX);
        // The configuration may have changed since the request.
        self.replace_if_renamed(ctx);
        self.handle_lag(ctx, response.num_pending);
        if self.kind == Kind::Mirror && ctx.last_sequence < skipped {
            return Outcome::Skip(skipped);
        }
        Outcome::Nothing
    }

    /// The response is an error, or cannot be read.
    fn handle_failure(&mut self, ctx: &mut Context<'_>, level: Level, error: Option<ApiError>) {
        let Some(error) = error else {
            let code = match self.kind {
                Kind::Mirror => ErrorCode::MIRROR_CONSUMER_SETUP_FAILED,
                Kind::Source => ErrorCode::SOURCE_CONSUMER_SETUP_FAILED,
            };
            return self.fail(ctx, code.because("invalid consumer create response"));
        };
        if self.kind == Kind::Source && ErrorCode::CONSUMER_STREAM_IDENTITY_MISMATCH.is(&error) {
            self.cursor.forget_origin();
            return self.restart(ctx);
        }
        let is_too_new = ErrorCode::REQUIRED_API_LEVEL.is(&error) || ErrorCode::INVALID_JSON.is(&error);
        match level {
            Level::Identity if is_too_new => self.request(ctx, Level::Sourcing),
            Level::Sourcing if is_too_new && self.config.consumer.is_none() => {
                self.request(ctx, Level::Plain)
            }
            _ => self.fail(ctx, error),
        }
    }

    fn fail(&mut self, ctx: &mut Context<'_>, error: ApiError) {
        self.retry.handle_error(&error);
        self.restart(ctx);
        self.error = Some(error);
    }

    /// Handles a message from the consumer.
    fn receive(&mut self, ctx: &mut Context<'_>, message: Sourced) -> Outcome {
        self.heard_at = Some(ctx.now());
        let reply = message.reply.as_ref().filter(|reply| !reply.is_empty());
        if let Some(control) = Control::parse(&message.headers, &message.payload, reply) {
            self.handle_control(ctx, control);
            return Outcome::Nothing;
        }
        let Some(delivery) = reply.and_then(|reply| Delivery::parse(reply)) else { return Outcome::Nothing };
        match self.cursor.advance(&delivery) {
            Order::Next => {}
            Order::Stale => return Outcome::Nothing,
            Order::Gap => {
                self.restart(ctx);
                return Outcome::Nothing;
            }
        }
        self.flow_control.handle_progress();
        self.handle_lag(ctx, delivery.pending);
        let (sequence, identity) = (delivery.stream, self.cursor.identity());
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

    fn handle_control(&mut self, ctx: &mut Context<'_>, control: Control<'_>) {
        match control {
            Control::FlowControl { reply } => {
                self.flow_control.handle_request(reply.clone(), &self.cursor, ctx.last_sequence);
            }
            Control::LeadershipChange => self.restart(ctx),
            Control::Heartbeat { last, .. } if last > 0 && last != self.cursor.delivered => self.restart(ctx),
            Control::Heartbeat { stalled: Some(reply), .. } => {
                self.flow_control.handle_stalled(ctx.effects, reply);
            }
            Control::Heartbeat { stalled: None, .. } => {
                self.cursor.lag = 0;
                self.flow_control.handle_progress();
            }
        }
    }

    /// The origin has reported how many messages it has yet to deliver.
    fn handle_lag(&mut self, ctx: &mut Context<'_>, lag: u64) {
        if lag < CAUGHT_UP_LAG && ctx.facts.config.mirror_direct {
            self.serve_direct_gets(ctx, true);
        }
    }

    fn serve_direct_gets(&mut self, ctx: &mut Context<'_>, serves: bool) {
        if self.kind == Kind::Mirror && self.serves_direct_gets != serves {
            self.serves_direct_gets = serves;
            ctx.effects.push(Effect::AnswerForOrigin(serves));
        }
    }
}
