//! The index of one block: its layout, and the subject of each message.

use std::ops::{Deref, DerefMut};

use super::layout::{Entry, Layout};
use super::names::Names;

/// The subject id of a slot whose record was unreadable when the index was rebuilt.
pub(crate) const UNKNOWN: u32 = u32::MAX;

/// How much of an index is loaded. The subjects can take ten times the memory and time of the layout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Detail {
    Layout,
    Subjects,
}

#[derive(Debug, Clone)]
pub(crate) struct Index {
    layout: Layout,
    /// The subject id of each slot; empty if only the layout was loaded.
    subjects: Vec<u32>,
    pub names: Names,
}

impl Deref for Index {
    type Target = Layout;

    fn deref(&self) -> &Layout {
        &self.layout
    }
}

impl DerefMut for Index {
    fn deref_mut(&mut self) -> &mut Layout {
        &mut self.layout
    }
}

impl Index {
    /// The empty index of a block that starts at this sequence.
    pub(crate) fn appendable(base: u64) -> Self {
        Self { layout: Layout::new(base), subjects: Vec::new(), names: Names::appendable() }
    }

    pub(crate) fn without_subjects(layout: Layout) -> Self {
        Self { layout, subjects: Vec::new(), names: Names::from_iter([]) }
    }

    pub(crate) fn into_layout(self) -> Layout {
        self.layout
    }

    /// An index that was read from disk; `None` if a subject has no name.
    pub(crate) fn from_parts(layout: Layout, subjects: Vec<u32>, mut names: Names) -> Option<Self> {
        for (slot, id) in subjects.iter().enumerate().filter(|(_, id)| **id != UNKNOWN) {
            (*id < names.len()).then(|| names.add_slot(*id, slot as u32))?;
        }
        Some(Self { layout, subjects, names })
    }

    #[inline]
    pub(crate) fn has(&self, detail: Detail) -> bool {
        detail == Detail::Layout || self.subjects.len() == self.slots() as usize
    }

    /// Adds a slot to the last chunk.
    pub(crate) fn push(&mut self, entry: Entry<'_>) -> u32 {
        let slot = self.layout.push_slot(entry);
        let id = entry.subject.map(|subject| self.names.intern(subject));
        self.subjects.push(id.inspect(|id| self.names.add_slot(*id, slot)).unwrap_or(UNKNOWN));
        slot
    }

    /// Approximate memory use in bytes.
    pub(crate) fn memory(&self) -> usize {
        self.layout.memory() + self.subjects.capacity() * 4 + self.names.memory()
    }

    #[inline]
    pub(crate) fn subject_id(&self, slot: u32) -> u32 {
        self.subjects[slot as usize]
    }

    /// The subject id of each slot.
    pub(crate) fn subject_ids(&self) -> &[u32] {
        &self.subjects
    }

    /// Subject of a slot; `None` if it could not be read.
    #[inline]
    pub(crate) fn subject(&self, slot: u32) -> Option<&[u8]> {
        let id = self.subjects[slot as usize];
        (id != UNKNOWN).then(|| self.names.get(id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Timestamp;
    use crate::stream::Expiry;

    fn entry(sequence: u64, subject: &[u8], length: u32) -> Entry<'_> {
        let timestamp = Timestamp(sequence.cast_signed() * 10);
        Entry { sequence, timestamp, expiry: Expiry::MaxAge, subject: Some(subject), length }
    }

    #[test]
    fn dense_and_sparse_slots_are_found() {
        for gaps in [false, true] {
            let mut index = Index::appendable(100);
            index.open_chunk(0);
            let sequences: Vec<u64> =
                (0..50).map(|slot| 100 + slot + if gaps { slot / 10 * 5 } else { 0 }).collect();
            for sequence in &sequences {
                index.push(entry(*sequence, b"s", 40));
            }
            assert_eq!(index.parts().0.is_empty(), !gaps);
            for sequence in 90..200 {
                let slot = sequences.iter().position(|other| *other == sequence);
                assert_eq!(index.find(sequence).map(|slot| slot as usize), slot);
                let from = sequences.iter().filter(|other| **other < sequence).count();
                assert_eq!(index.slot_from(sequence) as usize, from);
                assert_eq!(index.slots_to(sequence) as usize, from + usize::from(slot.is_some()));
            }
            assert_eq!((index.position_and_length(49), index.end()), ((49 * 40, 40), 2000));
        }
    }

    #[test]
    fn chunks_know_their_slots_and_own_expiry_is_not_part_of_the_size() {
        let mut index = Index::appendable(1);
        for chunk in 0..3u64 {
            index.open_chunk(chunk as u32 * 1000);
            for at in 0..4 {
                let mut entry = entry(1 + chunk * 4 + at, b"s", 50);
                if at == 1 {
                    entry.expiry = Expiry::At(Timestamp(5));
                }
                index.push(entry);
            }
            index.close_chunk(200);
        }
        assert_eq!(
            (index.chunk_of(0), index.chunk_of(3), index.chunk_of(4), index.chunk_of(11)),
            (0, 0, 1, 2)
        );
        assert_eq!((index.chunk_slots(1), index.chunk_length(2)), (4..8, 200));
        assert_eq!((index.size(4), index.size(5), index.expiry(5)), (50, 42, Expiry::At(Timestamp(5))));
        assert_eq!(index.chunks[1].newest, Timestamp(80));
    }
}
