//! Consumer info.

use api::Time;
use api::duration::Nanos;
use api::jetstream::consumer::{
    ConsumerInfo, DeadLetterState, PriorityGroupState, PriorityPolicy, SequenceInfo,
};
use store::Timestamp;

use super::{Consumer, Context, Position};

fn time(timestamp: Timestamp) -> Time {
    Time::from_unix_nanos(i128::from(timestamp.0))
}

impl Consumer {
    /// The consumer's info, without the cluster section, which the engine adds.
    pub fn info(&mut self, ctx: &mut Context<'_>) -> ConsumerInfo {
        self.with_ordered_output(ctx, Self::describe)
    }

    fn describe(&mut self, ctx: &mut Context<'_>) -> ConsumerInfo {
        let now = ctx.now();
        // Dashboards add up the backlog over all servers, so followers report none, like those of nats-server.
        let is_follower = self.leader.is_none() && ctx.facts.replicated;
        let num_pending = if is_follower { 0 } else { self.num_pending(ctx) };
        let paused = self.pause_remaining(now);
        let mut info = ConsumerInfo {
            stream_name: ctx.facts.name().to_owned(),
            name: self.name.to_string(),
            created: time(self.created),
            config: Some((*self.config).clone()),
            num_ack_pending: self.state.pending.len() as i64,
            num_redelivered: self.state.num_redelivered(self.settings.deliver_max) as i64,
            num_pending,
            push_bound: self.is_push_bound(),
            paused: paused.is_some(),
            pause_remaining: paused.map_or(Nanos::ZERO, Nanos::from),
            ts: time(now),
            priority_groups: self.groups(),
            dead_letters: self.describe_dead_letters(),
            subjects_ack_pending: self.describe_keys(ctx, num_pending),
            ..ConsumerInfo::default()
        };
        let describe = |position: Position, at: Option<Timestamp>| SequenceInfo {
            consumer_seq: position.consumer,
            stream_seq: position.stream,
            last_active: at.map(time),
        };
        info.delivered = describe(self.state.delivered, self.activity.delivered_at);
        info.ack_floor = describe(self.ack_floor(), self.activity.acked_at);
        info.delivered.stream_seq = info.delivered.stream_seq.max(self.activity.skipped);
        info.ack_floor.stream_seq = info.ack_floor.stream_seq.max(self.activity.purged_floor);
        info.num_waiting = self.leader.as_mut().map_or(0, |leader| leader.pulls.sweep(ctx, now) as i64);
        info
    }

    fn describe_dead_letters(&self) -> Option<DeadLetterState> {
        if !self.settings.dead_letters {
            return None;
        }
        let stored = self.committed().dead_letters.as_ref().map_or(0, |dead_letters| dead_letters.stored);
        let pending =
            self.state.dead_letters.as_ref().map_or(0, |dead_letters| dead_letters.open.len() as u64);
        let leader = self.leader.as_ref().and_then(|leader| leader.dead_letters.as_ref());
        let last_error = leader.map_or_else(String::new, |dead_letters| dead_letters.error().to_owned());
        Some(DeadLetterState { stored, pending, last_error })
    }

    fn groups(&self) -> Vec<PriorityGroupState> {
        if self.settings.priority == PriorityPolicy::None {
            return Vec::new();
        }
        let pin = self.leader.as_ref().and_then(|leader| leader.pin.as_ref());
        let state = |group: &String| PriorityGroupState {
            group: group.clone(),
            pinned_client_id: pin.map(|pin| pin.id.to_string()).unwrap_or_default(),
            pinned_ts: pin.map_or(Time::ZERO, |pin| time(pin.since)),
        };
        // Of several groups only the first one is ever used.
        self.config.priority_groups.iter().take(1).map(state).collect()
    }
}
