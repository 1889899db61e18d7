//! The ack wait deadlines of pending messages. The leader can rebuild them from the state.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use store::Timestamp;

use crate::consumer::state::progress::{Holder, Pending, State};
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

/// What happens to a message whose ack wait has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Overdue {
    Redeliver(u64),
    /// It has reached `max_deliver`.
    GiveUp(u64),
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
        let deadline = |(sequence, pending): (&u64, &Pending)| {
            let wait = settings.wait(pending.count)?;
            Some(Reverse((Timestamp(pending.at.0.saturating_add(wait)), *sequence)))
        };
        self.heap = state.pending.iter().filter_map(deadline).collect();
    }

    /// The next message whose ack wait has ended at `now`, and which is not queued for redelivery.
    pub(super) fn pop(&mut self, now: Timestamp, state: &State, settings: &Settings) -> Option<Overdue> {
        while let Some(Reverse((deadline, sequence))) = self.heap.peek().copied()
            && deadline <= now
        {
            self.heap.pop();
            let Some(pending) = state.pending.get(&sequence) else { continue };
            if state.is_given_up(sequence) {
                continue;
            }
            let Some(wait) = settings.wait(pending.count) else { continue };
            let due = Timestamp(pending.at.0.saturating_add(wait));
            if due > now {
                self.push(due, sequence);
            } else if pending.count >= settings.deliver_max {
                return Some(Overdue::GiveUp(sequence));
            } else if pending.holder != Holder::DUE {
                return Some(Overdue::Redeliver(sequence));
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
            state.apply(
                sequence,
                &Event::Deliver { position: sequence, at: Timestamp(0), awaits: Await::Ack(Holder::UNKNOWN) },
            );
            deadlines.push(Timestamp(100), sequence);
        }
        state.apply(1, &Event::Ack);
        state.apply(
            2,
            &Event::Redeliver { position: 4, at: Timestamp(50), count: 2, holder: Holder::UNKNOWN },
        );
        let mut pop = |now| deadlines.pop(Timestamp(now), &state, &settings);
        assert_eq!(pop(99), None);
        assert_eq!(pop(100), Some(Overdue::Redeliver(3)));
        assert_eq!(pop(149), None);
        assert_eq!(pop(150), Some(Overdue::GiveUp(2)));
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
