//! Keeps the index of fairness keys in step with the working state.

use store::Timestamp;
use store::stream::StreamStore;

use super::WorkingCopy;
use crate::consumer::leader::fairness::{Fairness, Phase};
use crate::consumer::state::command::Operation;
use crate::consumer::state::key::Key;
use crate::consumer::state::progress::Holder;
use crate::consumer::state::replays::is_alias;
use crate::consumer::state::settings::Settings;

/// An index that has yet to be built, if the consumer needs one.
pub(super) fn new_index(settings: &Settings) -> Option<Box<Fairness>> {
    settings.fairness.as_deref().map(|form| Box::new(Fairness::new(form.clone(), settings.pending_max)))
}

impl WorkingCopy {
    #[inline]
    pub(crate) fn fairness(&self) -> Option<&Fairness> {
        self.fairness.as_deref()
    }

    fn phase(&self, sequence: u64) -> Option<Phase> {
        let holder = self.state.pending.get(&sequence)?.holder;
        Some(match self.queue.contains(sequence) {
            true => Phase::Due,
            false if holder == Holder::RETRY || self.state.is_given_up(sequence) => Phase::Delayed,
            false if holder == Holder::UNKNOWN => Phase::Inherited,
            false => Phase::Running,
        })
    }

    /// Must follow each change of a pending message, or of its place in the redelivery queue.
    #[inline]
    pub(super) fn changed(&mut self, sequence: u64) {
        if self.fairness.is_some() {
            let phase = self.phase(sequence);
            self.fairness.iter_mut().for_each(|own| own.set_phase(sequence, phase));
            self.is_ready = true;
        }
    }

    /// The next message of the state whose key the index lacks.
    pub(crate) fn next_unread(&mut self) -> Option<u64> {
        self.fairness.as_mut()?.unread.next(&self.state)
    }

    /// Adds that message.
    pub(crate) fn add_unread(&mut self, sequence: u64, subject: &[u8]) {
        let phase = self.phase(sequence);
        let Some(fairness) = &mut self.fairness else { return };
        match phase {
            Some(phase) => fairness.add_pending(sequence, subject, phase),
            None => fairness.add_waiting(sequence, subject),
        }
        fairness.unread.pass(sequence);
    }

    /// Holds a new message back until its key's turn.
    pub(crate) fn park_for_turn(&mut self, sequence: u64, subject: &[u8], now: Timestamp) {
        self.state.park(sequence, true);
        self.fairness.iter_mut().for_each(|own| own.add_waiting(sequence, subject));
        self.journal.record(Operation::Parked { sequence }, now);
    }

    /// Lets the jobs whose ordering key has become free wait for their turn again.
    pub(crate) fn return_freed(&mut self, store: &dyn StreamStore) {
        let (Some(fairness), Some(index)) = (&mut self.fairness, self.keys.index()) else { return };
        for sequence in index.take_newly_freed() {
            let subject = if is_alias(sequence) { None } else { store.subject_of(sequence).ok().flatten() };
            fairness.add_waiting(sequence, &subject.unwrap_or_default());
        }
    }

    /// Takes a message that cannot be found out of the indexes.
    pub(crate) fn forget_waiting(&mut self, sequence: u64, key: Key) {
        self.fairness.iter_mut().for_each(|own| own.remove_waiting(sequence, key));
        self.keys.index().into_iter().for_each(|index| index.remove_parked(sequence, None));
    }
}
