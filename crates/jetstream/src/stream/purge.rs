//! Removing at a client's wish: deletion of one message, purge.

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::stream::{Storage, StreamConfig};
use store::stream::{Error as StoreError, Filter, StreamStore};

use super::Stream;
use crate::consumer::RemoveReason;
use crate::effect::{Effect, Effects};
use crate::outside::Outside;

impl Stream {
    /// Deletes one message. The inner error is the client's.
    pub(crate) fn apply_remove(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        what: (u64, bool),
    ) -> Result<Result<(), ApiError>, StoreError> {
        let (sequence, erase) = what;
        if self.remove(outside, effects, (sequence, erase, RemoveReason::Deleted))? {
            if erase {
                self.latest.note_erased(sequence);
                self.transfer.count_erasure();
                effects.push(Effect::Erased);
            }
            return Ok(Ok(()));
        }
        let state = self.store.state();
        let is_file = self.config().storage == Storage::File;
        Ok(Err(if is_file && sequence > state.last_sequence {
            ErrorCode::STREAM_MSG_DELETE_FAILED.because("stream store EOF")
        } else if is_file && sequence < state.first_sequence.max(1) {
            ErrorCode::STREAM_MSG_DELETE_FAILED.because("no message found")
        } else {
            ErrorCode::SEQUENCE_NOT_FOUND.because(sequence)
        }))
    }

    /// Purges subjects (all if empty) below a sequence (all if zero), but keeps the newest so many.
    pub(crate) fn apply_purge(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        what: (&[u8], u64, u64),
    ) -> Result<(), StoreError> {
        let (subject, below, keep) = what;
        let all = subject.is_empty() || subject == b">";
        if all && below == 0 && keep == 0 {
            self.begin();
        }
        let up_to = match keep {
            0 => below.checked_sub(1).unwrap_or_else(|| self.store.state().last_sequence),
            _ if all => before_newest(&*self.store, keep)?,
            _ => return self.purge_keeping(outside, effects, Filter::one(subject), keep),
        };
        match up_to {
            0 => Ok(()),
            _ if all => self.purge_up_to(outside, effects, (Filter::All, up_to, RemoveReason::Purged)),
            _ => {
                self.purge_up_to(outside, effects, (Filter::one(subject), up_to, RemoveReason::SubjectPurged))
            }
        }
    }

    /// Counts the matching messages, then removes all but the newest `keep`.
    fn purge_keeping(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        filter: Filter,
        keep: u64,
    ) -> Result<(), StoreError> {
        let (mut counting, mut count, mut from) = (Some(0), 0, 0);
        self.in_steps(outside, effects, move |stream, outside, effects| {
            if let Some(start) = counting {
                let found = stream.search_step(&filter, start, u64::MAX)?;
                (counting, count) = (found.next, count + found.sequences.len() as u64);
            }
            if counting.is_some() || count <= keep {
                return Ok(counting.is_none());
            }
            let mut found = stream.search_step(&filter, from, u64::MAX)?;
            found.sequences.truncate(usize::try_from(count - keep).unwrap_or(usize::MAX));
            count -= found.sequences.len() as u64;
            stream.remove_all(outside, effects, &found.sequences, RemoveReason::SubjectPurged)?;
            Ok(found.next.filter(|_| count > keep).map(|next| from = next).is_none())
        })
    }

    /// Removes all that match up to a sequence and tells the consumers.
    pub(crate) fn purge_up_to(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        what: (Filter, u64, RemoveReason),
    ) -> Result<(), StoreError> {
        let (filter, up_to, reason) = what;
        let mut from = 0;
        self.in_steps(outside, effects, move |stream, outside, effects| {
            let found = stream.search_step(&filter, from, up_to)?;
            if filter != Filter::All {
                stream.remove_all(outside, effects, &found.sequences, reason)?;
            } else if let Some(last) = found.next.map_or(Some(up_to), |_| found.sequences.last().copied()) {
                stream.purge_prefix(outside, effects, last)?;
            }
            Ok(found.next.map(|next| from = next).is_none())
        })
    }

    /// Removes every message up to a sequence. Consumers handle that at once, whatever the number of messages.
    fn purge_prefix(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        up_to: u64,
    ) -> Result<(), StoreError> {
        self.store.purge(up_to, &mut |removed| {
            self.schedules.remove(&removed.subject, removed.sequence);
            self.held.forget(removed.sequence);
        })?;
        let (consumers, mut ctx) = self.split(outside, effects);
        consumers.purged(&mut ctx, up_to);
        Ok(())
    }

    /// Removes these ascending sequences and tells the consumers.
    pub(super) fn remove_all(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        sequences: &[u64],
        reason: RemoveReason,
    ) -> Result<(), StoreError> {
        let mut gone = Vec::with_capacity(sequences.len());
        for sequence in sequences {
            gone.extend(self.remove_from_store(*sequence, false)?);
        }
        let (consumers, mut ctx) = self.split(outside, effects);
        consumers.removed_many(&mut ctx, &gone, reason);
        Ok(())
    }

    /// Makes the following entries skip their messages, so that a replay needs no disk space. The state then
    /// differs from the log, so this is only for a stream without peers, and [`Self::purge_discarded`] must
    /// follow before any checkpoint.
    pub fn discard_messages(&mut self) {
        self.discarded = Some(0);
    }

    /// Ends [`Self::discard_messages`] with a purge of everything. The count that it returns includes skipped
    /// messages that limits or acks would have removed earlier.
    pub fn purge_discarded(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
    ) -> Result<u64, StoreError> {
        let state = self.store.state();
        let discarded = self.discarded.take().unwrap_or(0);
        self.begin();
        self.changed = true;
        self.purge_prefix(outside, effects, state.last_sequence)?;
        self.settle(outside);
        Ok(state.messages + discarded)
    }
}

/// Refuses a purge that the configuration forbids.
pub fn check_purgeable(config: &StreamConfig) -> Result<(), ApiError> {
    if config.sealed {
        return Err(ErrorCode::STREAM_SEALED.into());
    }
    if config.deny_purge {
        return Err(ErrorCode::STREAM_PURGE_FAILED.because("stream purge not permitted"));
    }
    Ok(())
}

/// The sequence before the newest `keep` messages; zero if there are no more than that.
fn before_newest(store: &dyn StreamStore, keep: u64) -> Result<u64, StoreError> {
    let state = store.state();
    let (mut low, mut high) = (state.first_sequence, state.last_sequence);
    if state.messages <= keep {
        return Ok(0);
    }
    // From `low` on there are more than `keep`, from `high + 1` on there are not.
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
