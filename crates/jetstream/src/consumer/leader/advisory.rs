//! Advisories and metrics about a consumer and its messages.

use api::Time;
use api::jetstream::advisory::{
    Action, ConsumerAck, ConsumerAction, ConsumerPause, MaxDeliveries, MessageNaked, MessageTerminated,
};
use store::Timestamp;

use crate::consumer::context::Context;
use crate::consumer::state::definition::Definition;
use crate::consumer::state::replays::original;
use crate::effect::{Advisory, Effect};

/// The delivery that an advisory is about.
#[derive(Debug, Clone, Copy)]
pub(super) struct Delivery {
    /// The stream sequence.
    pub(super) stream: u64,
    /// The consumer sequence.
    pub(super) consumer: u64,
    /// How often the message was delivered.
    pub(super) count: u64,
}

pub(super) fn domain(ctx: &Context<'_>) -> String {
    ctx.facts.domain().unwrap_or_default().to_owned()
}

pub(super) fn advise(ctx: &mut Context<'_>, advisory: Advisory) {
    ctx.effects.push(Effect::Advise(Box::new(advisory)));
}

/// Announces that the consumer was created or deleted.
pub(crate) fn action(ctx: &mut Context<'_>, consumer: &Definition, action: Action) {
    let advisory = ConsumerAction {
        stream: ctx.facts.name().to_owned(),
        consumer: consumer.name.to_string(),
        action,
        domain: domain(ctx),
    };
    advise(ctx, Advisory::Consumer(advisory));
}

pub(super) fn max_deliveries(ctx: &mut Context<'_>, consumer: &Definition, stream_seq: u64, deliveries: u64) {
    let advisory = MaxDeliveries {
        stream: ctx.facts.name().to_owned(),
        consumer: consumer.name.to_string(),
        stream_seq: original(stream_seq),
        deliveries,
        domain: domain(ctx),
    };
    advise(ctx, Advisory::MaxDeliveries(advisory));
}

pub(super) fn naked(ctx: &mut Context<'_>, consumer: &Definition, delivery: Delivery) {
    let advisory = MessageNaked {
        stream: ctx.facts.name().to_owned(),
        consumer: consumer.name.to_string(),
        consumer_seq: delivery.consumer,
        stream_seq: original(delivery.stream),
        deliveries: delivery.count,
        domain: domain(ctx),
    };
    advise(ctx, Advisory::Naked(advisory));
}

pub(super) fn terminated(ctx: &mut Context<'_>, consumer: &Definition, delivery: Delivery, reason: &str) {
    let advisory = MessageTerminated {
        stream: ctx.facts.name().to_owned(),
        consumer: consumer.name.to_string(),
        consumer_seq: delivery.consumer,
        stream_seq: original(delivery.stream),
        deliveries: delivery.count,
        reason: reason.to_owned(),
        domain: domain(ctx),
    };
    advise(ctx, Advisory::Terminated(advisory));
}

/// Publishes the metric for a sampled acknowledgement.
pub(super) fn acked(ctx: &mut Context<'_>, consumer: &Definition, delivery: Delivery, ack_time: i64) {
    let advisory = ConsumerAck {
        stream: ctx.facts.name().to_owned(),
        consumer: consumer.name.to_string(),
        consumer_seq: delivery.consumer,
        stream_seq: original(delivery.stream),
        ack_time,
        deliveries: delivery.count,
        domain: domain(ctx),
    };
    advise(ctx, Advisory::Acked(advisory));
}

pub(super) fn paused(ctx: &mut Context<'_>, consumer: &Definition, now: Timestamp) {
    let until = consumer.config.pause_until.unwrap_or(Time::ZERO);
    let advisory = ConsumerPause {
        stream: ctx.facts.name().to_owned(),
        consumer: consumer.name.to_string(),
        paused: until > Time::from_unix_nanos(i128::from(now.0)),
        pause_until: until,
        domain: domain(ctx),
    };
    advise(ctx, Advisory::Paused(advisory));
}
