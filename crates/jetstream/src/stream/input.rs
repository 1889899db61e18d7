//! Passes input from clients and origins to the leader, to a consumer, or to the read handlers.

use api::ApiError;
use api::error::jetstream::ErrorCode;
use bytes::{Bytes, BytesMut};
use store::Timestamp;

use super::Stream;
use super::context::Context;
use super::leader::{self, Publish};
use super::read::{self, direct};
use crate::clock::Clock;
use crate::consumer::{Acknowledgement, CONSUMER_DELETED, FlowControlSubject};
use crate::effect::{Effect, Effects, Send};
use crate::outside::Outside;
use crate::request::{Request, Token};
use crate::source::Sourced;

/// A client's message to one of the stream's consumers.
#[derive(Debug, Clone, Copy)]
pub struct Incoming<'a> {
    /// The subject that it was published to.
    pub subject: &'a [u8],
    /// The reply subject.
    pub reply: Option<&'a Bytes>,
    /// The header block; empty for none.
    pub headers: &'a [u8],
    /// The body.
    pub payload: &'a [u8],
}

/// An event for [`Stream::step`].
#[derive(Debug)]
pub enum Input<'a> {
    /// A client's message. A follower drops it.
    Publish(Publish),
    /// A message on the numbered subscription of the mirror or a source.
    Sourced(u64, Sourced),
    /// An API request, which is handled after all earlier input. The answer is an [`Effect::Reply`], possibly of a later
    /// call. A follower serves only direct gets.
    Request(Token, Request),
    /// A read that is answered from the applied state, without waiting for pending commands. Other requests are refused.
    /// With [`Token::NoReply`], it is answered in this call, however long that takes. Otherwise a list of consumers, or a
    /// stream's health, leaves out the consumers whose backlog takes seconds to count.
    Glance(Token, Request),
    /// A pull request for the named consumer. The driver queues pulls only for existing consumers, so an unknown one was deleted.
    Pull(&'a str, Incoming<'a>),
    /// A client's answer to a delivery.
    Ack(Acknowledgement<'a>),
    /// A client's answer to a flow control request.
    FlowControl(Incoming<'a>),
    /// Interest in this watched subject has changed.
    Interest(&'a [u8]),
    /// The time of [`Stream::poll_timeout`] has come.
    Timeout,
    /// The server's clock has stepped from the first time to the second. The leader's time keeps running: a step forward
    /// uses up the stream's lead before it moves the stream's time.
    ClockStep(Timestamp, Timestamp),
    /// The waiting pull requests of this consumer are left out of the next handover, and end with this leadership.
    ExcludePulls(&'a str),
    /// The leader could not confirm its leadership, so its unfinished gets end.
    Unconfirmed,
    /// Proposals can no longer commit, for this reason, so all changes stop. Waiting input is refused. Publishers of pending
    /// messages get no answer, since those may have been stored.
    Stop(&'a str),
    /// The server is shutting down, so waiting pull requests end.
    TakeLeave,
    /// A burst is over, so its buffers are freed. Otherwise each of many streams would keep the memory of its largest burst.
    ShrinkBuffers,
}

impl Stream {
    /// Handles one input, within the turn's budget. [`Self::poll`] continues what that leaves unfinished.
    #[inline]
    pub fn step(&mut self, outside: &mut dyn Outside, effects: &mut Effects, input: Input<'_>) {
        let left = outside.limits().server.turn_work.saturating_sub(self.turn.clients);
        self.turn.clients += self.metered(left, |stream| match input {
            Input::Publish(publish) => {
                if let Some((leader, mut ctx)) = stream.as_leader(outside, effects) {
                    leader.handle_publish(&mut ctx, publish);
                }
            }
            Input::Sourced(inbox, message) => {
                if stream.failure().is_none()
                    && let Some((leader, mut ctx)) = stream.as_leader(outside, effects)
                {
                    leader.handle_sourced(&mut ctx, inbox, message);
                }
            }
            Input::Request(token, request) => handle_request(stream, outside, effects, token, request),
            Input::Glance(token, request) => handle_glance(stream, outside, effects, token, request),
            Input::Pull(consumer, pull) => handle_pull(stream, outside, effects, consumer, pull),
            Input::Ack(ack) => handle_ack(stream, outside, effects, ack),
            Input::FlowControl(answer) => handle_flow_control(stream, outside, effects, answer),
            Input::Interest(subject) => handle_interest(stream, outside, effects, subject),
            Input::Timeout => handle_timeout(stream, outside, effects),
            Input::ClockStep(before, now) => {
                let clock = &mut stream.state.facts.clock;
                *clock = Clock::showing(clock.stream_time(before), now);
                stream.leader.iter_mut().for_each(|leader| leader.handle_clock_step());
            }
            Input::ExcludePulls(consumer) => {
                if let Some(id) = stream.consumer_number(consumer) {
                    stream
                        .context(outside, effects)
                        .call_consumer(id, |consumer, _| consumer.on_leader(|leader| leader.exclude_pulls()));
                }
            }
            Input::Unconfirmed => stream.gets.refuse(effects, &ErrorCode::CLUSTER_NOT_LEADER.into()),
            Input::Stop(reason) => {
                stream.health.stopped = Some(reason.to_owned());
                let offline = ErrorCode::STREAM_OFFLINE_REASON.because(reason);
                stream.refuse_waiting(effects, &offline, &ErrorCode::STREAM_STORE_FAILED.because(reason));
            }
            Input::TakeLeave => {
                let mut ctx = stream.context(outside, effects);
                let (consumers, mut ctx) = ctx.consumers();
                consumers.shut_down(&mut ctx);
            }
            Input::ShrinkBuffers => {
                stream.leader.iter_mut().for_each(|leader| leader.shrink_buffers());
                effects.queue.shrink_to_fit();
                if effects.proposal.is_empty() {
                    effects.proposal = BytesMut::new();
                }
            }
        });
    }

    /// Validates a message without storing it. A message of a batch is checked only for size. Returns the subject
    /// after the transform, and whether interest retention would discard the message.
    pub fn preview(
        &mut self,
        outside: &mut dyn Outside,
        publish: &Publish,
    ) -> Result<(Bytes, bool), ApiError> {
        leader::preview(self.leader.as_deref(), &self.state, &self.health, outside, publish)
    }
}

fn handle_request(
    stream: &mut Stream,
    outside: &mut dyn Outside,
    effects: &mut Effects,
    token: Token,
    request: Request,
) {
    if !stream.is_leading() && !matches!(request, Request::DirectGet { .. }) {
        return effects.push(Effect::Reply(token, Err(ErrorCode::CLUSTER_NOT_LEADER.into())));
    }
    if let Some(error) = failure_error(stream) {
        return match request {
            Request::DirectGet { reply, .. } => direct::send_status(effects, reply, direct::OFFLINE),
            _ => effects.push(Effect::Reply(token, Err(error))),
        };
    }
    let Some(leader) = &mut stream.leader else { return read(stream, outside, effects, token, request) };
    let mut ctx = Context::new(&mut stream.state, &stream.health, outside, effects);
    leader.handle_request(&mut ctx, &mut stream.gets, token, request);
}

fn handle_glance(
    stream: &mut Stream,
    outside: &mut dyn Outside,
    effects: &mut Effects,
    token: Token,
    request: Request,
) {
    let error = match (failure_error(stream), &stream.health.stopped) {
        (Some(error), _) => error,
        _ if read::is_read(&request) => return read(stream, outside, effects, token, request),
        (None, Some(reason)) => ErrorCode::STREAM_OFFLINE_REASON.because(reason),
        (None, None) => ErrorCode::BAD_REQUEST.into(),
    };
    effects.push(Effect::Reply(token, Err(error)));
}

fn handle_pull(
    stream: &mut Stream,
    outside: &mut dyn Outside,
    effects: &mut Effects,
    consumer: &str,
    pull: Incoming<'_>,
) {
    // One without a reply subject may say that a worker has left.
    let none = Bytes::new();
    let reply = pull.reply.unwrap_or(&none);
    let is_staged = stream.state.rules.is_staged;
    let Some(id) = stream.consumer_number(consumer).filter(|_| !is_staged) else {
        let headers =
            if is_staged { direct::status(direct::OFFLINE) } else { Bytes::from_static(CONSUMER_DELETED) };
        let status = Send { subject: reply.clone(), reply: None, headers, payload: Bytes::new() };
        return effects.queue.extend(pull.reply.map(|_| Effect::Send(status)));
    };
    stream.context(outside, effects).call_consumer(id, |consumer, ctx| {
        consumer.on_leader(|leader| leader.handle_pull(ctx, reply, pull.headers, pull.payload))
    });
}

fn handle_ack(
    stream: &mut Stream,
    outside: &mut dyn Outside,
    effects: &mut Effects,
    mut ack: Acknowledgement<'_>,
) {
    let is_replayed =
        || stream.state.consumers.get(ack.consumer).is_some_and(|own| own.is_replayed(ack.tokens));
    if stream.view().is_from_another_history(ack.tokens) && !is_replayed() {
        // No message has this sequence, and the client still gets its confirmation.
        ack.tokens.stream_sequence = 0;
    }
    stream.context(outside, effects).call_consumer(ack.consumer, |consumer, ctx| {
        consumer.on_leader(|leader| leader.handle_ack(ctx, &ack))
    });
}

fn handle_flow_control(
    stream: &mut Stream,
    outside: &mut dyn Outside,
    effects: &mut Effects,
    answer: Incoming<'_>,
) {
    let subject = FlowControlSubject::parse(answer.subject);
    if let Some(id) = subject.and_then(|subject| stream.consumer_number(subject.consumer)) {
        stream.context(outside, effects).call_consumer(id, |consumer, ctx| {
            consumer.on_leader(|leader| leader.handle_flow_control(ctx, answer.subject, answer.headers))
        });
    }
}

fn handle_interest(stream: &mut Stream, outside: &mut dyn Outside, effects: &mut Effects, subject: &[u8]) {
    let mut ctx = stream.context(outside, effects);
    for id in ctx.state.consumers.delivering_to(subject) {
        ctx.call_consumer(id, |consumer, ctx| consumer.on_leader(|leader| leader.handle_interest(ctx)));
    }
}

fn handle_timeout(stream: &mut Stream, outside: &mut dyn Outside, effects: &mut Effects) {
    stream.state.dedupe.handle_timeout(stream.state.facts.now(outside));
    if stream.failure().is_none()
        && let Some((leader, mut ctx)) = stream.as_leader(outside, effects)
        && let Err(error) = leader.handle_timeout(&mut ctx)
    {
        stream.fail(effects, &error);
    }
}

fn read(
    stream: &mut Stream,
    outside: &mut dyn Outside,
    effects: &mut Effects,
    token: Token,
    request: Request,
) {
    let mut ctx = Context::new(&mut stream.state, &stream.health, outside, effects);
    if let Some(leader) = &mut stream.leader {
        let now = ctx.now();
        return leader.answer_read(&mut ctx, &mut stream.gets, token, request, Some(now));
    }
    let start = ctx.env.effects.queue.len();
    let info = |ctx: &Context<'_>| read::info::stream_info(&ctx.state, ctx.health, ctx.now());
    if let Some(description) = read::answer(&mut ctx, &mut stream.gets, token, request, None, info) {
        description.advance(&mut ctx, None);
    }
    ctx.charge_answers(start);
}

/// Why the state cannot be read. A stream that was stopped before it led may not have replayed its log.
fn failure_error(stream: &Stream) -> Option<ApiError> {
    match (stream.failure(), &stream.health.stopped) {
        (Some(failure), _) => Some(ErrorCode::STREAM_GENERAL.because(&failure.reason)),
        (None, Some(reason)) if !stream.is_leading() => {
            Some(ErrorCode::STREAM_OFFLINE_REASON.because(reason))
        }
        (None, _) => None,
    }
}
