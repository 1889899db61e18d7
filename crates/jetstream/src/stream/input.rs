//! Passes input from clients and origins to the leader, to a consumer, or to the read handlers.

use api::ApiError;
use api::error::jetstream::ErrorCode;
use bytes::Bytes;

use super::Stream;
use super::context::Context;
use super::leader::{self, Publish};
use super::read::{self, direct};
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

impl Stream {
    /// Whether the stream can validate another message now. If not, the driver must hold messages back, because
    /// the stream has no limit for waiting publishes.
    #[inline]
    pub fn takes_messages(&self) -> bool {
        !self.is_applying() && !self.leader.as_ref().is_some_and(|leader| leader.has_waiting_input())
    }

    /// Handles a client's publish. A follower drops it.
    pub fn handle_publish(&mut self, outside: &mut dyn Outside, effects: &mut Effects, publish: Publish) {
        if let Some((leader, mut ctx)) = self.as_leader(outside, effects) {
            leader.handle_publish(&mut ctx, publish);
        }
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

    /// Handles a message on a subscription of the mirror or a source.
    pub fn handle_sourced(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        inbox: u64,
        message: Sourced,
    ) {
        if self.failure().is_none()
            && let Some((leader, mut ctx)) = self.as_leader(outside, effects)
        {
            leader.handle_sourced(&mut ctx, inbox, message);
        }
    }

    /// Handles an API request, after all earlier input. The answer is an [`Effect::Reply`], possibly of a later
    /// call. A follower serves only direct gets.
    pub fn handle_request(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        token: Token,
        request: Request,
    ) {
        if !self.is_leading() && !matches!(request, Request::DirectGet { .. }) {
            return effects.push(Effect::Reply(token, Err(ErrorCode::CLUSTER_NOT_LEADER.into())));
        }
        if let Some(error) = self.failure_error() {
            return match request {
                Request::DirectGet { reply, .. } => direct::send_status(effects, reply, direct::OFFLINE),
                _ => effects.push(Effect::Reply(token, Err(error))),
            };
        }
        let Some(leader) = &mut self.leader else { return self.read(outside, effects, token, request) };
        let mut ctx = Context::new(&mut self.state, &self.health, outside, effects);
        leader.handle_request(&mut ctx, &mut self.gets, token, request);
    }

    /// Answers a read from the applied state, without waiting for pending commands. Other requests are refused.
    /// With [`Token::NoReply`], it answers in this call, however long that takes. Otherwise a list of consumers, or a
    /// stream's health, leaves out the consumers whose backlog takes seconds to count.
    pub fn handle_glance(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        token: Token,
        request: Request,
    ) {
        let error = match (self.failure_error(), &self.health.stopped) {
            (Some(error), _) => error,
            _ if read::is_read(&request) => return self.read(outside, effects, token, request),
            (None, Some(reason)) => ErrorCode::STREAM_OFFLINE_REASON.because(reason),
            (None, None) => ErrorCode::BAD_REQUEST.into(),
        };
        effects.push(Effect::Reply(token, Err(error)));
    }

    /// Handles a pull request. The driver queues pulls only for existing consumers, so an unknown consumer was deleted.
    pub fn handle_pull(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        consumer: &str,
        pull: Incoming<'_>,
    ) {
        let Some(reply) = pull.reply else { return };
        let is_staged = self.state.rules.is_staged;
        let Some(id) = self.consumer_number(consumer).filter(|_| !is_staged) else {
            let headers = if is_staged {
                direct::status(direct::OFFLINE)
            } else {
                Bytes::from_static(CONSUMER_DELETED)
            };
            let status = Send { subject: reply.clone(), reply: None, headers, payload: Bytes::new() };
            return effects.push(Effect::Send(status));
        };
        self.context(outside, effects).call_consumer(id, |consumer, ctx| {
            consumer.on_leader(|leader| leader.handle_pull(ctx, reply, pull.headers, pull.payload))
        });
    }

    /// Handles a client's answer to a delivery.
    pub fn handle_ack(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        ack: &Acknowledgement<'_>,
    ) {
        let mut ack = *ack;
        let is_replayed =
            || self.state.consumers.get(ack.consumer).is_some_and(|own| own.is_replayed(ack.tokens));
        if self.is_from_another_history(ack.tokens) && !is_replayed() {
            // No message has this sequence, and the client still gets its confirmation.
            ack.tokens.stream_sequence = 0;
        }
        self.context(outside, effects).call_consumer(ack.consumer, |consumer, ctx| {
            consumer.on_leader(|leader| leader.handle_ack(ctx, &ack))
        });
    }

    /// Handles a client's answer to a flow control request.
    pub fn handle_flow_control(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        answer: Incoming<'_>,
    ) {
        let subject = FlowControlSubject::parse(answer.subject);
        if let Some(id) = subject.and_then(|subject| self.consumer_number(subject.consumer)) {
            self.context(outside, effects).call_consumer(id, |consumer, ctx| {
                consumer.on_leader(|leader| leader.handle_flow_control(ctx, answer.subject, answer.headers))
            });
        }
    }

    /// Handles a change of interest in a watched subject.
    pub fn handle_interest(&mut self, outside: &mut dyn Outside, effects: &mut Effects, subject: &[u8]) {
        let mut ctx = self.context(outside, effects);
        for id in ctx.state.consumers.delivering_to(subject) {
            ctx.call_consumer(id, |consumer, ctx| consumer.on_leader(|leader| leader.handle_interest(ctx)));
        }
    }

    fn read(&mut self, outside: &mut dyn Outside, effects: &mut Effects, token: Token, request: Request) {
        let mut ctx = Context::new(&mut self.state, &self.health, outside, effects);
        if let Some(leader) = &mut self.leader {
            let now = ctx.now();
            return leader.answer_read(&mut ctx, &mut self.gets, token, request, Some(now));
        }
        let info = |ctx: &Context<'_>| read::info::stream_info(&ctx.state, ctx.health, ctx.now());
        if let Some(description) = read::answer(&mut ctx, &mut self.gets, token, request, None, info) {
            description.advance(&mut ctx, None);
        }
    }

    /// Why the state cannot be read. A stream that was stopped before it led may not have replayed its log.
    fn failure_error(&self) -> Option<ApiError> {
        match (self.failure(), &self.health.stopped) {
            (Some(failure), _) => Some(ErrorCode::STREAM_GENERAL.because(&failure.reason)),
            (None, Some(reason)) if !self.is_leading() => {
                Some(ErrorCode::STREAM_OFFLINE_REASON.because(reason))
            }
            (None, _) => None,
        }
    }
}
