//! An ascending list of sequences that only shrinks, and can be as long as a stream has subjects.
//!
//! Removal sets a mark instead of moving the other entries, so overwriting a key costs each watcher a binary search.
//! Clones share the entries.

use std::sync::Arc;

#[derive(Debug, Clone, Default)]
pub(crate) struct SequenceList {
    entries: Arc<Vec<u64>>,
    /// For each entry, whether it was removed. Empty until one behind the first is.
    removed: Vec<bool>,
    /// Index of the first entry that is left.
    start: usize,
    len: usize,
}

impl From<Vec<u64>> for SequenceList {
    fn from(ascending: Vec<u64>) -> Self {
        Self { len: ascending.len(), entries: Arc::new(ascending), removed: Vec::new(), start: 0 }
    }
}

impl PartialEq for SequenceList {
    fn eq(&self, other: &Self) -> bool {
        self.after(0).eq(other.after(0))
    }
}

impl Eq for SequenceList {}

impl SequenceList {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn first(&self) -> Option<u64> {
        self.entries.get(self.start).copied()
    }

    pub(crate) fn contains(&self, sequence: u64) -> bool {
        self.index_of(sequence).is_some()
    }

    /// The sequences above this one.
    pub(crate) fn after(&self, sequence: u64) -> impl Iterator<Item = u64> {
        self.between(sequence, u64::MAX)
    }

    /// The sequences above `after`, up to `last`.
    pub(crate) fn between(&self, after: u64, last: u64) -> impl Iterator<Item = u64> {
        let indexes =
            (self.end_of(after)..self.entries.len()).take_while(move |at| self.entries[*at] <= last);
        indexes.filter(|at| !self.is_removed(*at)).map(|at| self.entries[at])
    }

    /// The number of sequences above this one. The cost grows with the number of the others.
    pub(crate) fn count_after(&self, sequence: u64) -> usize {
        self.len - (self.start..self.end_of(sequence)).filter(|at| !self.is_removed(*at)).count()
    }

    pub(crate) fn remove(&mut self, sequence: u64) {
        match self.index_of(sequence) {
            None => {}
            Some(at) if at == self.start => self.remove_up_to(sequence),
            Some(at) => {
                self.removed.resize(self.entries.len(), false);
                self.removed[at] = true;
                self.len -= 1;
            }
        }
    }

    pub(crate) fn remove_up_to(&mut self, sequence: u64) {
        while let Some(first) = self.first()
            && (first <= sequence || self.is_removed(self.start))
        {
            self.len -= usize::from(!self.is_removed(self.start));
            self.start += 1;
        }
    }

    fn is_removed(&self, index: usize) -> bool {
        self.removed.get(index) == Some(&true)
    }

    fn index_of(&self, sequence: u64) -> Option<usize> {
        let index = self.start + self.entries[self.start..].binary_search(&sequence).ok()?;
        (!self.is_removed(index)).then_some(index)
    }

    /// Index of the first entry above `sequence`.
    fn end_of(&self, sequence: u64) -> usize {
        match self.first() {
            Some(first) if first <= sequence => self.entries.partition_point(|entry| *entry <= sequence),
            _ => self.start,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn it_behaves_like_a_set_and_never_moves_its_entries() {
        let mut model = BTreeSet::from_iter((1..200).map(|number| number * 3));
        let mut list = SequenceList::from(Vec::from_iter(model.iter().copied()));
        let original = list.clone();
        for step in 0..600u64 {
            let sequence = step * 7_919 % 601;
            list.remove(sequence);
            model.remove(&sequence);
            if step % 50 == 0 {
                list.remove_up_to(step);
                model.retain(|other| *other > step);
            }
            assert_eq!((list.len(), list.first()), (model.len(), model.first().copied()));
            assert_eq!(list.contains(sequence + 3), model.contains(&(sequence + 3)));
            assert_eq!(list.count_after(sequence), model.range(sequence + 1..).count());
            assert!(
                list.between(sequence, sequence + 40).eq(model.range(sequence + 1..=sequence + 40).copied())
            );
        }
        assert!(Arc::ptr_eq(&list.entries, &original.entries));
        assert_eq!(original.after(0).count(), 199);
    }
}
