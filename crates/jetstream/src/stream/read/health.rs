//! Adds their health to the infos of a response.

use api::jetstream::consumer::ConsumerInfo;
use api::jetstream::health::{ConsumerHealth, Kind, Problem, Severity, StreamHealth};

use crate::consumer::Loss;
use crate::problems;
use crate::request::{HealthDetail, Response};
use crate::stream::context::Context;
use crate::stream::state::Notes;

/// Consumers that one request checks. The shard's other streams wait meanwhile.
const CONSUMERS_MAX: usize = 10_000;
/// Problems of its consumers that a stream reports.
const PROBLEMS_MAX: usize = 100;

/// The driver completes a stream's health with [`problems::add_to_stream`].
pub(super) fn add(
    ctx: &mut Context<'_>,
    unlogged: Option<&Notes>,
    response: &mut Response,
    detail: HealthDetail,
) {
    let consumers = match response {
        Response::StreamPage { info, .. } => {
            return info.health = Some(Box::new(of_stream(ctx, unlogged, detail)));
        }
        Response::Consumer(info) => std::slice::from_mut(&mut **info),
        Response::Consumers { infos, .. } => infos,
        _ => return,
    };
    for info in consumers {
        info.health = unlogged.and_then(|unlogged| of_consumer(ctx, unlogged, info)).map(Box::new);
    }
}

fn of_consumer(ctx: &mut Context<'_>, unlogged: &Notes, info: &ConsumerInfo) -> Option<ConsumerHealth> {
    let id = ctx.state.consumers.find(&info.name)?;
    let [removed_unread, exhausted, dead_lettered] = Loss::ALL
        .map(|loss| unlogged.loss(id, loss).or_else(|| ctx.state.notes.loss(id, loss)).unwrap_or_default());
    ctx.call_consumer(id, |consumer, ctx| {
        let health = ConsumerHealth {
            removed_unread,
            exhausted,
            dead_lettered,
            ..consumer.on_leader(|leader| leader.health(ctx, info))
        };
        ConsumerHealth { problems: problems::of_consumer(info, &health, consumer.facts(ctx)), ..health }
    })
}

fn of_stream(ctx: &mut Context<'_>, unlogged: Option<&Notes>, detail: HealthDetail) -> StreamHealth {
    let stream = ctx.state.facts.name().to_owned();
    let problem =
        |severity, kind, detail| Problem { severity, kind, stream, consumer: String::new(), detail };
    let mut health = StreamHealth::default();
    let Some(unlogged) = unlogged else {
        health.problems.push(problem(
            Severity::Critical,
            Kind::NoLeader,
            "It accepts no messages until a majority of its replicas is back.".into(),
        ));
        return health;
    };
    (health.rejected, health.last_rejection) =
        unlogged.rejected.as_deref().or(ctx.state.notes.rejected.as_deref()).cloned().unwrap_or_default();
    if detail == HealthDetail::Own {
        return health;
    }
    let visible = ctx.state.consumers.iter_with_ids().filter(|(_, consumer)| !consumer.config().direct);
    for id in Vec::from_iter(visible.map(|(id, _)| id).take(CONSUMERS_MAX)) {
        let Some(info) = ctx.call_consumer(id, |consumer, ctx| consumer.info(ctx)) else { continue };
        let Some(mut own) = of_consumer(ctx, unlogged, &info) else { continue };
        health.totals.consumers += 1;
        health.totals.pending += info.num_pending;
        health.totals.ack_pending += info.num_ack_pending.unsigned_abs();
        health.problems.append(&mut own.problems);
        health.consumers.push((info.name, own));
    }
    health.problems.sort();
    health.totals.omitted = health.problems.len().saturating_sub(PROBLEMS_MAX) as u64;
    health.problems.truncate(PROBLEMS_MAX);
    if ctx.state.consumers.visible_count() > CONSUMERS_MAX {
        health.problems.push(problem(
            Severity::Info,
            Kind::Unchecked,
            format!("Only its {CONSUMERS_MAX} oldest consumers were checked."),
        ));
    }
    health
}
