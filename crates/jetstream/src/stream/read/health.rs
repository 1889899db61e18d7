//! Adds their health to the infos of a response.

use api::jetstream::consumer::ConsumerInfo;
use api::jetstream::health::{ConsumerHealth, Kind, Problem, Severity, StreamHealth};
use api::jetstream::stream::Retention;

use crate::consumer::Loss;
use crate::problems;
use crate::stream::context::Context;
use crate::stream::state::Notes;

/// Consumers that one request checks.
const CONSUMERS_MAX: usize = 10_000;
/// Problems of its consumers that a stream reports.
const PROBLEMS_MAX: usize = 100;
/// The subjects of a work queue that one request compares with the consumers' filters.
const SUBJECTS_MAX: usize = 64;

/// A detailed one has the workers and keys, which would make a list too large.
pub(super) fn of_consumer(
    ctx: &mut Context<'_>,
    unlogged: &Notes,
    info: &ConsumerInfo,
    is_detailed: bool,
) -> Option<ConsumerHealth> {
    let id = ctx.state.consumers.find(&info.name)?;
    let [removed_unread, exhausted, dead_lettered, terminated] = Loss::ALL
        .map(|loss| unlogged.loss(id, loss).or_else(|| ctx.state.notes.loss(id, loss)).unwrap_or_default());
    let generation = ctx.state.consumers.get(id)?.committed().state().generation;
    let dismissed_letters = unlogged.dismissed_letters(&ctx.state.notes, id, generation);
    ctx.call_consumer(id, |consumer, ctx| {
        let (mut health, mut facts) = consumer.on_leader(|leader| leader.health(ctx, info));
        facts.dismissed_letters = dismissed_letters;
        if let Some(jobs) = health.jobs.as_mut().filter(|_| is_detailed) {
            consumer.on_leader(|leader| leader.add_details(jobs));
        }
        let health = ConsumerHealth { removed_unread, exhausted, dead_lettered, terminated, ..health };
        ConsumerHealth { problems: problems::of_consumer(info, &health, &facts), ..health }
    })
}

fn problem(ctx: &Context<'_>, severity: Severity, kind: Kind, detail: String) -> Problem {
    Problem { severity, kind, stream: ctx.state.facts.name().to_owned(), detail, ..Problem::default() }
}

/// The health of the stream itself. The driver completes it with [`problems::add_to_stream`].
pub(super) fn of_stream(ctx: &Context<'_>, unlogged: Option<&Notes>) -> StreamHealth {
    let replaying = ctx.state.consumers.iter_with_ids().map(|(_, own)| own.replayed_jobs() as u64).sum();
    let former_filters = ctx.state.job_record.as_ref().map_or(0, |record| record.filter_count() as u64);
    let mut health = StreamHealth { replaying, former_filters, ..StreamHealth::default() };
    let Some(unlogged) = unlogged else {
        health.problems.push(problem(
            ctx,
            Severity::Critical,
            Kind::NoLeader,
            "It accepts no messages until a majority of its replicas is back.".into(),
        ));
        return health;
    };
    (health.rejected, health.last_rejection) =
        unlogged.rejected.as_deref().or(ctx.state.notes.rejected.as_deref()).cloned().unwrap_or_default();
    let notes = &ctx.state.notes;
    health.removed_unread =
        unlogged.removed.as_deref().or(notes.removed.as_deref()).copied().unwrap_or_default();
    health.unwanted = unlogged.unwanted.as_deref().or(notes.unwanted.as_deref()).copied().unwrap_or_default();
    // Only a work queue takes a `backlog`, and gets room back from cancelled jobs.
    if ctx.state.config().retention == Retention::WorkQueue
        && problems::is_nearly_full(ctx.state.config(), ctx.state.store.state())
    {
        let keys = ctx
            .state
            .consumers
            .iter()
            .filter_map(|own| Some((own.name(), own.leader()?.largest_keys(1).pop()?)));
        health.largest_key =
            keys.max_by_key(|(_, key)| key.unfinished()).map(|(name, key)| (name.to_owned(), key));
    }
    if let Some((subject, count)) = find_unmatched_jobs(ctx) {
        let mut detail =
            format!("Jobs on {subject} match no consumer's filter, and stay in the work queue: {count}.");
        // Only a mirror or source can be interested in them.
        if ctx.state.consumers.is_interested(subject.as_bytes()) {
            detail.push_str(
                " The mirror or source does not remove them, because a consumer has had their subject. Create a consumer \
                 for them. If they need none, stop the publishers, let the mirror or source catch up, and recreate the queue.",
            );
        }
        health.problems.push(problem(ctx, Severity::Warning, Kind::NoReaders, detail));
    }
    if let blocks @ 1.. = ctx.state.store.blocks_awaiting_space() {
        let detail = format!(
            "Its leader's volume has no space to index {blocks} blocks, which slows updates and filtered reads. Grow the \
             volume, or remove messages."
        );
        health.problems.push(problem(ctx, Severity::Warning, Kind::Unindexed, detail));
    }
    health
}

/// A subject of a work queue that none of its consumers reads, with its number of jobs. Among many subjects, it is found
/// once the jobs before it are finished.
fn find_unmatched_jobs(ctx: &Context<'_>) -> Option<(String, u64)> {
    let (consumers, mut left, mut found) = (&ctx.state.consumers, SUBJECTS_MAX, None);
    if ctx.state.config().retention != Retention::WorkQueue || consumers.visible_count() == 0 {
        return None;
    }
    ctx.state.store.for_each_count(b"", &mut |subject, count| {
        let is_unread = !consumers.is_interested(subject)
            || ctx.state.has_had_worker(subject) && !consumers.has_worker(subject);
        // A schedule stays on a subject of its own.
        if is_unread && ctx.state.schedules.get(subject).is_none() {
            found = Some((String::from_utf8_lossy(subject).into_owned(), count));
        }
        left -= 1;
        found.is_none() && left > 0
    });
    found
}

/// The ids of the consumers that a stream's health covers.
pub(super) fn checked_consumers(ctx: &Context<'_>) -> Vec<u64> {
    let visible = ctx.state.consumers.iter_with_ids().filter(|(_, consumer)| !consumer.config().direct);
    visible.map(|(id, _)| id).take(CONSUMERS_MAX).collect()
}

pub(super) fn add_consumer(health: &mut StreamHealth, info: ConsumerInfo) {
    let Some(mut own) = info.health else { return };
    health.totals.consumers += 1;
    health.totals.pending += info.num_pending;
    health.totals.ack_pending += info.num_ack_pending.unsigned_abs();
    health.problems.append(&mut own.problems);
    health.consumers.push((info.name, *own));
}

/// Sorts and limits the problems, after all consumers have been added or left out.
pub(super) fn finish(ctx: &Context<'_>, health: &mut StreamHealth, left_out: usize) {
    health.problems.sort();
    health.totals.omitted = health.problems.len().saturating_sub(PROBLEMS_MAX) as u64;
    health.problems.truncate(PROBLEMS_MAX);
    if left_out > 0 {
        let detail = format!("Not checked while their backlogs are counted: {left_out} of its consumers.");
        health.problems.push(problem(ctx, Severity::Info, Kind::Unchecked, detail));
    }
    if ctx.state.consumers.visible_count() > CONSUMERS_MAX {
        health.problems.push(problem(
            ctx,
            Severity::Info,
            Kind::Unchecked,
            format!("Only its {CONSUMERS_MAX} oldest consumers were checked."),
        ));
    }
}
