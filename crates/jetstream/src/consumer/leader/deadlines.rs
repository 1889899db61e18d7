//! The ack wait deadlines of pending messages. The leader can rebuild them from the state.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use store::Timestamp;

use crate::consumer::state::progress::{Holder, State};
use crate::consumer::state::settings::Settings;

/// The heap is rebuilt when it has this many entries for each pending message.
const STALE_FACTOR: usize = 2;
/// A smaller heap is never rebuilt.
const STALE_MIN: usize = 1_024;

/// A heap of deadlines. An entry may be stale or early, but never late, so each is checked against the state.
#[derive(Debug, Default)]
pub(super) struct Deadlines {
    heap: BinaryHeap<Reverse<(Timestamp, u64)>>,
}

impl Deadlines {
    pub(super) fn push(&mut self, deadline: Timestamp, sequence: u64) {
        self.heap.push(Reverse((deadline, sequence)));
    }

    /// The earliest deadline.
    pub(super) fn first(&self) -> Option<Timestamp> {
        self.heap.peek().map(|Reverse((deadline, _))| *deadline)
    }

    /// Drops the stale entries if there are too many.
    pub(super) fn trim(&mut self, state: &State, settings: &Settings) {
        if self.heap.len() > STALE_MIN.max(state.pending.len() * STALE_FACTOR) {
            self.rebuild(state, settings);
        }
    }

    /// Takes all deadlines from the state.
    pub(super) fn rebuild(&mut self, state: &State, settings: &Settings) {
        let deadlines = state.pending.iter().filter_map(|(job, own)| Some((settings.due(own)?, *job)));
        self.heap = deadlines.map(Reverse).collect();
    }

    /// The next message whose ack wait has ended at `now`, and which is not queued for redelivery. Also returns whether it has
    /// reached `max_deliver`.
    pub(super) fn pop(&mut self, now: Timestamp, state: &State, settings: &Settings) -> Option<(u64, bool)> {
        while let Some(Reverse((deadline, sequence))) = self.heap.peek().copied()
            && deadline <= now
        {
            self.heap.pop();
            let Some(pending) = state.pending.get(&sequence) else { continue };
            let is_last = pending.count >= settings.deliver_max;
            match settings.due(pending).filter(|_| !state.is_given_up(sequence)) {
                Some(due) if due > now => self.push(due, sequence),
                Some(_) if is_last || pending.holder != Holder::DUE => return Some((sequence, is_last)),
                _ => {}
            }
        }
        if self.heap.is_empty() {
            self.heap = BinaryHeap::new();
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use api::duration::Nanos;
    use api::jetstream::consumer::{AckPolicy, ConsumerConfig};

    use super::*;
    use crate::consumer::state::job::{Await, Event};
    use crate::consumer::state::progress::Pending;

    fn settings() -> Settings {
        let config = ConsumerConfig {
            ack_policy: AckPolicy::Explicit,
            ack_wait: Nanos(100),
            max_deliver: 2,
            ..ConsumerConfig::default()
        };
        Settings::new(&config)
    }

    #[test]
    fn stale_deadlines_are_corrected_when_they_expire() {
        let (settings, mut state) = (settings(), State::starting_at(1, None));
        let mut deadlines = Deadlines::default();
        for sequence in 1..=3 {
            state.apply(sequence, &Event::Deliver(Pending::new(sequence, Timestamp(0), 1), Await::Ack));
            deadlines.push(Timestamp(100), sequence);
        }
        state.apply(1, &Event::Ack);
        state.apply(2, &Event::Redeliver(Pending::new(4, Timestamp(50), 2)));
        let mut pop = |now| deadlines.pop(Timestamp(now), &state, &settings);
        assert_eq!(pop(99), None);
        assert_eq!(pop(100), Some((3, false)));
        assert_eq!(pop(149), None);
        assert_eq!(pop(150), Some((2, true)));
        assert_eq!(pop(1_000), None);
    }

    #[test]
    fn deadlines_are_bounded_by_the_pending_messages() {
        let (settings, state) = (settings(), State::starting_at(1, None));
        let mut deadlines = Deadlines::default();
        for (count, kept) in [(STALE_MIN, STALE_MIN), (STALE_MIN + 1, 0)] {
            deadlines.heap.clear();
            (0..count as u64).for_each(|sequence| deadlines.push(Timestamp(1), sequence));
            deadlines.trim(&state, &settings);
            assert_eq!(deadlines.heap.len(), kept);
        }
    }
}
