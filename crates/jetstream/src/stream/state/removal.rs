//! Deletes and purges messages, and keeps consumers, schedules and dead letters in step with the store.

use store::stream::{Dropped, Error as StoreError, Filter, Matches, Meter, Removed, StreamStore};

use super::removal_batch::RemovalBatch;
use super::steps::Progress;
use super::{Env, Outcome, ReplicatedState, Unsaved};
use crate::consumer::RemoveReason;

impl ReplicatedState {
    /// Deletes one message at a client's request.
    pub(super) fn delete_message(
        &mut self,
        env: &mut Env<'_>,
        sequence: u64,
        erase: bool,
    ) -> Result<Outcome, StoreError> {
        let Some(removed) = self.remove_from_store(sequence, erase)? else {
            return Ok(Outcome::NotFound { sequence });
        };
        let (consumers, mut ctx) = self.consumers_mut(env);
        consumers.removed(&mut ctx, &removed, RemoveReason::Deleted);
        if erase {
            self.latest.note_erased(sequence);
        }
        Ok(Outcome::Deleted { erased: erase.then_some(sequence) })
    }

    /// Removes one message. Returns false if the store does not have it.
    pub(crate) fn remove(
        &mut self,
        env: &mut Env<'_>,
        sequence: u64,
        reason: RemoveReason,
    ) -> Result<bool, StoreError> {
        let Some(removed) = self.remove_from_store(sequence, false)? else { return Ok(false) };
        self.count_unprocessed(std::slice::from_ref(&removed), reason);
        let (consumers, mut ctx) = self.consumers_mut(env);
        consumers.removed(&mut ctx, &removed, reason);
        Ok(true)
    }

    /// Removes the messages that a search has found, as far as the step reaches. The rest is left to the next search.
    pub(super) fn remove_found(
        &mut self,
        env: &mut Env<'_>,
        found: &mut Matches,
        reason: RemoveReason,
    ) -> Result<(), StoreError> {
        let (mut batch, mut done) = (RemovalBatch::new(reason), 0);
        while let Some(sequence) = found.sequences.get(done) {
            done += 1;
            self.store.meter().spend(Meter::ITEM);
            if self
                .remove_from_store(*sequence, false)?
                .is_some_and(|removed| !batch.push(self, env, removed))
            {
                break;
            }
        }
        batch.flush(self, env);
        found.next = found.sequences.get(done).copied().or(found.next);
        found.sequences.truncate(done);
        Ok(())
    }

    /// Removes one message. The caller notifies the consumers.
    pub(super) fn remove_from_store(
        &mut self,
        sequence: u64,
        erase: bool,
    ) -> Result<Option<Removed>, StoreError> {
        let removed = self.store.remove(sequence, erase)?;
        self.job_record.iter_mut().for_each(|record| record.removed(sequence));
        Ok(removed.inspect(|removed| {
            self.recent_removals.note(sequence);
            self.last_values.removed(&*self.store, removed);
            self.schedules.remove(&removed.subject, sequence);
            self.dead_letters.forget(sequence, &removed.subject);
        }))
    }

    /// Applies a purge command. See [`Command::Purge`](crate::command::Command::Purge) for the arguments.
    pub(super) fn purge(
        &mut self,
        env: &mut Env<'_>,
        subject: &[u8],
        below: u64,
        keep: u64,
    ) -> Result<(), StoreError> {
        let is_unfiltered = subject.is_empty() || subject == b">";
        if is_unfiltered && below == 0 && keep == 0 {
            self.set_first_sequence();
        }
        let up_to = match keep {
            0 => below.checked_sub(1).unwrap_or_else(|| self.store.state().last_sequence),
            _ if is_unfiltered => before_newest(&*self.store, keep)?,
            _ => return self.purge_keeping(env, Filter::one(subject), keep),
        };
        match up_to {
            0 => Ok(()),
            _ if is_unfiltered => self.purge_up_to(env, Filter::All, up_to, RemoveReason::Purged),
            _ => self.purge_up_to(env, Filter::one(subject), up_to, RemoveReason::SubjectPurged),
        }
    }

    /// Counts the matching messages, then removes all but the newest `keep`.
    fn purge_keeping(&mut self, env: &mut Env<'_>, filter: Filter, keep: u64) -> Result<(), StoreError> {
        let (mut count_from, mut count, mut remove_from) = (Some(0), 0, 0);
        self.in_steps(env, move |state, env| {
            if let Some(from) = count_from {
                let found = state.search_step(&filter, from, u64::MAX)?;
                state.store.meter().spend(found.sequences.len() as u64);
                (count_from, count) = (found.next, count + found.sequences.len() as u64);
            }
            if count_from.is_some() {
                return Ok(Progress::Paused);
            }
            if count <= keep {
                return Ok(Progress::Done);
            }
            let mut found = state.search_step(&filter, remove_from, u64::MAX)?;
            found.sequences.truncate(usize::try_from(count - keep).unwrap_or(usize::MAX));
            state.remove_found(env, &mut found, RemoveReason::SubjectPurged)?;
            count -= found.sequences.len() as u64;
            Ok(Progress::advance(&mut remove_from, found.next.filter(|_| count > keep)))
        })
    }

    /// Removes the matching messages up to a sequence.
    pub(super) fn purge_up_to(
        &mut self,
        env: &mut Env<'_>,
        filter: Filter,
        up_to: u64,
        reason: RemoveReason,
    ) -> Result<(), StoreError> {
        if filter == Filter::All {
            return self.in_steps(env, move |state, env| state.purge_step(env, up_to));
        }
        let mut from = 0;
        self.in_steps(env, move |state, env| {
            let mut found = state.search_step(&filter, from, up_to)?;
            state.remove_found(env, &mut found, reason)?;
            Ok(Progress::advance(&mut from, found.next))
        })
    }

    /// Removes the schedules and then the oldest messages up to a sequence, as far as one step allows.
    fn purge_step(&mut self, env: &mut Env<'_>, up_to: u64) -> Result<Progress, StoreError> {
        if !self.schedules.purge(up_to, || self.steps.take(&*self.store)) {
            return Ok(Progress::Paused);
        }
        // Dead letters have to learn of each message.
        let may_drop = !self.store.is_step_spent() && self.dead_letters.is_empty();
        let last = match if may_drop { self.store.drop_blocks(up_to)? } else { Dropped::NotBefore(up_to) } {
            Dropped::UpTo(last) => Some(last),
            Dropped::Pending => None,
            Dropped::NotBefore(end) => {
                let found = self.search_step(&Filter::All, 0, end)?;
                self.store.meter().spend(found.sequences.len() as u64 * Meter::ITEM);
                found.next.map_or(Some(end), |_| found.sequences.last().copied())
            }
        };
        last.map_or(Ok(()), |last| self.purge_prefix(env, last))?;
        if last == Some(up_to) {
            return Ok(Progress::Done);
        }
        Ok(Progress::Paused)
    }

    /// Removes every message up to a sequence, after their schedules. Each consumer is notified once.
    fn purge_prefix(&mut self, env: &mut Env<'_>, up_to: u64) -> Result<(), StoreError> {
        self.store
            .purge(up_to, &mut |removed| self.dead_letters.forget(removed.sequence, &removed.subject))?;
        self.last_values.purged(up_to);
        self.job_record.iter_mut().for_each(|record| record.purged(up_to));
        let (consumers, mut ctx) = self.consumers_mut(env);
        consumers.purged(&mut ctx, up_to);
        Ok(())
    }

    /// Makes the following commands skip their messages.
    pub(crate) fn discard_messages(&mut self) {
        self.discarded = Some(0);
    }

    /// Ends [`Self::discard_messages`] and purges the stream. Returns the number of purged and skipped messages.
    pub(crate) fn purge_discarded(&mut self, env: &mut Env<'_>) -> Result<u64, StoreError> {
        let stored = self.store.state();
        let discarded = self.discarded.take().unwrap_or(0);
        self.set_first_sequence();
        self.checkpoints.mark(Unsaved::Entries);
        self.schedules.purge(stored.last_sequence, || true);
        self.purge_prefix(env, stored.last_sequence)?;
        Ok(stored.messages + discarded)
    }
}

/// The sequence before the newest `keep` messages; zero if there are no more than that.
fn before_newest(store: &dyn StreamStore, keep: u64) -> Result<u64, StoreError> {
    let state = store.state();
    let (mut low, mut high) = (state.first_sequence, state.last_sequence);
    if state.messages <= keep {
        return Ok(0);
    }
    // Binary search. More than `keep` messages start at `low`, and at most `keep` start at `high + 1`.
    while low < high {
        let middle = low + (high - low).div_ceil(2);
        if store.count(&Filter::All, middle..=state.last_sequence)? > keep {
            low = middle;
        } else {
            high = middle - 1;
        }
    }
    Ok(low)
}
