//! The part of consumer info that every replica knows.

use api::duration::Nanos;
use api::jetstream::consumer::{
    ConsumerInfo, DeadLetterState, PriorityGroupState, PriorityPolicy, SubjectsAckPending,
};

use super::definition::Definition;
use super::progress::State;
use super::report::Report;
use crate::clock::api_time;
use crate::consumer::context::Context;

/// Leaves out `num_pending` and the clients.
pub(crate) fn describe(
    ctx: &Context<'_>,
    definition: &Definition,
    state: &State,
    report: &Report,
) -> ConsumerInfo {
    let Definition { name, created, config, settings } = definition;
    let now = ctx.now();
    let paused = definition.pause_remaining(now);
    let [delivered, ack_floor] = report.describe(state);
    let group = (settings.priority != PriorityPolicy::None && !config.priority_groups.is_empty())
        .then(|| PriorityGroupState { group: definition.priority_group(), ..PriorityGroupState::default() });
    // Most parked messages of a fair consumer wait for a worker. Only its leader knows those that wait for their key.
    let held_back = if settings.limits_keys() && !settings.is_fair() { state.parked.len() } else { 0 };
    ConsumerInfo {
        stream_name: ctx.facts.name().to_owned(),
        name: name.to_string(),
        created: api_time(*created),
        config: Some((**config).clone()),
        delivered,
        ack_floor,
        num_ack_pending: state.pending.len() as i64,
        num_redelivered: state.num_redelivered(settings.deliver_max) as i64,
        num_parked: (state.parked.len() - held_back) as u64,
        paused: paused.is_some(),
        pause_remaining: paused.map_or(Nanos::ZERO, Nanos::from),
        ts: api_time(now),
        priority_groups: Vec::from_iter(group),
        dead_letters: (settings.dead_letters || state.has_replayed_jobs()).then(|| DeadLetterState {
            stored: state.dead_letters.as_ref().map_or(0, |log| log.stored),
            pending: state.dead_letters.as_ref().map_or(0, |log| log.open.len() as u64),
            replayed: state.replays().map_or(0, |own| own.count),
            replaying: state.replays().map_or(0, |own| own.jobs().len() as u64),
            ..DeadLetterState::default()
        }),
        subjects_ack_pending: settings.limits_keys().then(|| SubjectsAckPending {
            held_back: held_back as u64,
            is_blocked: held_back >= settings.held_back_max(),
            ..SubjectsAckPending::default()
        }),
        ..ConsumerInfo::default()
    }
}
