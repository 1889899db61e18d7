//! Advisories and metrics about a consumer and its messages.

use api::Time;
use api::jetstream::advisory::{self, Action};

use crate::clock::api_time;
use crate::consumer::context::Context;
use crate::consumer::state::definition::Definition;
use crate::consumer::state::replays::original;
use crate::consumer::subjects::AckTokens;
use crate::effect::{Advisory, Effect};

/// Publishes an advisory. It adds the fields that name the consumer, and with ack tokens those of the delivery.
macro_rules! advise {
    ($ctx:ident, $consumer:ident, $kind:ident($body:ident { $($field:tt)* })) => {
        $ctx.effects.push(Effect::Advise(Box::new(Advisory::$kind(advisory::$body {
            stream: $ctx.facts.name().to_owned(),
            consumer: $consumer.name.to_string(),
            domain: $ctx.facts.domain().unwrap_or_default().to_owned(),
            $($field)*
        }))))
    };
    ($ctx:ident, $consumer:ident, $ack:ident, $kind:ident($body:ident { $($field:tt)* })) => {
        let AckTokens { deliveries, consumer_sequence: consumer_seq, .. } = $ack;
        let stream_seq = original($ack.stream_sequence);
        advise!($ctx, $consumer, $kind($body { consumer_seq, stream_seq, deliveries, $($field)* }))
    };
}

/// Announces that the consumer was created or deleted.
pub(crate) fn action(ctx: &mut Context<'_>, consumer: &Definition, action: Action) {
    advise!(ctx, consumer, Consumer(ConsumerAction { action }));
}

pub(super) fn max_deliveries(ctx: &mut Context<'_>, consumer: &Definition, job: u64, deliveries: u64) {
    advise!(ctx, consumer, MaxDeliveries(MaxDeliveries { stream_seq: original(job), deliveries }));
}

pub(super) fn naked(ctx: &mut Context<'_>, consumer: &Definition, ack: AckTokens) {
    advise!(ctx, consumer, ack, Naked(MessageNaked {}));
}

pub(super) fn terminated(ctx: &mut Context<'_>, consumer: &Definition, ack: AckTokens, reason: &str) {
    advise!(ctx, consumer, ack, Terminated(MessageTerminated { reason: reason.to_owned() }));
}

/// Publishes the metric for a sampled acknowledgement.
pub(super) fn acked(ctx: &mut Context<'_>, consumer: &Definition, ack: AckTokens, ack_time: i64) {
    advise!(ctx, consumer, ack, Acked(ConsumerAck { ack_time }));
}

pub(super) fn paused(ctx: &mut Context<'_>, consumer: &Definition) {
    let pause_until = consumer.config.pause_until.unwrap_or(Time::ZERO);
    let paused = pause_until > api_time(ctx.now());
    advise!(ctx, consumer, Paused(ConsumerPause { paused, pause_until }));
}

pub(super) fn pinned(ctx: &mut Context<'_>, consumer: &Definition, pinned_id: String) {
    let (account, group) = (ctx.facts.account().to_owned(), consumer.priority_group());
    advise!(ctx, consumer, Pinned(ConsumerGroupPinned { account, group, pinned_id }));
}

pub(super) fn unpinned(ctx: &mut Context<'_>, consumer: &Definition, reason: String) {
    let (account, group) = (ctx.facts.account().to_owned(), consumer.priority_group());
    advise!(ctx, consumer, Unpinned(ConsumerGroupUnpinned { account, group, reason }));
}

pub(super) fn dead_letter_failed(ctx: &mut Context<'_>, consumer: &Definition, job: u64, error: String) {
    let (stream_seq, dead_letter_subject) = (original(job), consumer.config.dead_letter_subject.clone());
    advise!(ctx, consumer, DeadLetterFailed(DeadLetterFailed { stream_seq, dead_letter_subject, error }));
}
