//! The failures of one replica. They are local, and never change the result of a command.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use api::jetstream::stream::LostMessages;
use bytes::Bytes;
use store::disk::Failure;
use store::stream::{Items, LostSubjects, StreamStore};

use super::item::{Change, Item};

/// Most lost sequences that a stream info lists.
const LOST_MAX: usize = 1_000;

#[derive(Debug, Default)]
pub(super) struct Health {
    /// The store or a command failed, so the state is undefined.
    pub(super) failure: Option<Failure>,
    /// Why proposals can no longer commit. A leader's state can still be read.
    pub(super) stopped: Option<String>,
    /// The usage of this server at which too few replicas have room.
    pub(super) quorum_full_at: Option<u64>,
    /// The sequences of blocks that were put back, until the consumers know of them.
    pub(super) returned: Vec<RangeInclusive<u64>>,
    /// Sequences that were found lost since the store was opened.
    lost: BTreeSet<u64>,
    pub(super) last_loss: LastLoss,
}

/// The checkpoint item `loss`: the log index of the first checkpoint after messages were last found lost. Afterwards they
/// count as deleted, so only this tells a later run that the backup may have more than the stream. The store's
/// `LostSubjects` follow the index.
#[derive(Debug, Default)]
pub(super) struct LastLoss {
    index: Option<u64>,
    stage: Stage,
    /// False until the first turn if the item has no subjects, like those from before cluster version 7.
    has_subjects: bool,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Saved,
    /// It waits for the end of the turn.
    Found,
    /// The next checkpoint saves it.
    Due,
}

impl LastLoss {
    /// Reads the item, and returns its subjects to the store.
    pub(super) fn restore(items: &Items, store: &mut dyn StreamStore) -> Self {
        let item = Item::Loss.find(items).and_then(|item| item.split_first_chunk());
        if let Some(((_, subjects @ [_, ..]), lost)) = item.zip(store.lost_subjects_mut())
            && lost.merge(subjects).is_err()
        {
            // Any of the stored messages may have been replaced.
            let last = store.state().last_sequence;
            store.lost_subjects_mut().into_iter().for_each(|lost| lost.note_unapplied(last));
        }
        Self {
            index: item.map(|(index, _)| u64::from_le_bytes(*index)),
            stage: Stage::Saved,
            has_subjects: item.is_some_and(|(_, subjects)| !subjects.is_empty()),
        }
    }

    /// The item for another replica, which must not return older values either. `None` without lost subjects.
    pub(super) fn export(&self, applied: u64, store: &dyn StreamStore) -> Option<Bytes> {
        self.subjects(store).map(|_| self.encode(self.index.unwrap_or(applied), store))
    }

    pub(super) const fn index(&self) -> Option<u64> {
        self.index
    }

    /// Returns true once for each loss that the next checkpoint has to save, and for an item that lacks its subjects.
    pub(super) fn becomes_due(&mut self, store: &dyn StreamStore) -> bool {
        let had_subjects = self.subjects(store).is_some();
        self.has_subjects = true;
        let is_due = self.stage == Stage::Found || (!had_subjects && self.subjects(store).is_some());
        if is_due {
            self.stage = Stage::Due;
        }
        is_due
    }

    /// The item for a checkpoint at this log index, if it is due.
    pub(super) fn take_change(&mut self, index: u64, store: &dyn StreamStore) -> Option<Change> {
        (self.stage == Stage::Due).then(|| {
            (self.index, self.stage) = (Some(index), Stage::Saved);
            (Item::Loss, Some(self.encode(index, store)))
        })
    }

    fn subjects<'a>(&self, store: &'a dyn StreamStore) -> Option<&'a LostSubjects> {
        store.lost_subjects().filter(|lost| self.has_subjects && !lost.is_empty())
    }

    fn encode(&self, index: u64, store: &dyn StreamStore) -> Bytes {
        let mut item = index.to_le_bytes().to_vec();
        self.subjects(store).into_iter().for_each(|lost| lost.encode(&mut item));
        item.into()
    }
}

impl Health {
    /// Why the stream accepts no messages, if it does not.
    #[inline]
    pub(super) fn unwritable(&self) -> Option<&str> {
        self.failure.as_ref().map(|failure| &*failure.reason).or(self.stopped.as_deref())
    }

    pub(super) fn note_lost(&mut self, sequences: Option<RangeInclusive<u64>>, last_sequence: u64) {
        let Some(sequences) = sequences else { return };
        let sequences = sequences.take(LOST_MAX - self.lost.len());
        self.lost.extend(sequences.filter(|sequence| (1..=last_sequence).contains(sequence)));
        if !self.lost.is_empty() && self.last_loss.stage == Stage::Saved {
            self.last_loss.stage = Stage::Found;
        }
    }

    /// The size of lost messages is not known, and is reported as zero.
    pub(super) fn lost_messages(&self) -> Option<LostMessages> {
        (!self.lost.is_empty()).then(|| LostMessages { msgs: self.lost.iter().copied().collect(), bytes: 0 })
    }
}
