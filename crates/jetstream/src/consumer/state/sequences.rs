//! An ordered set of sequences that is small with one member, and compact with millions.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use codec::{Put, Reader};

use super::sequence_set::{CHUNK_BITS, SequenceSet};

/// A shorter list is never compressed.
const LISTED_MIN: usize = 1024;
/// With fewer members in each chunk, the compressed form would be the larger one.
const PER_CHUNK_MIN: usize = 16;
/// The capacity that a list keeps however short it gets.
const CAPACITY_KEPT: usize = 16;

#[derive(Debug, Clone)]
pub(crate) enum Sequences {
    List(VecDeque<u64>),
    Compressed(Box<SequenceSet>),
}

impl Default for Sequences {
    fn default() -> Self {
        Self::List(VecDeque::new())
    }
}

impl PartialEq for Sequences {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for Sequences {}

impl Extend<u64> for Sequences {
    fn extend<T: IntoIterator<Item = u64>>(&mut self, sequences: T) {
        sequences.into_iter().for_each(|sequence| _ = self.insert(sequence));
    }
}

impl FromIterator<u64> for Sequences {
    fn from_iter<T: IntoIterator<Item = u64>>(sequences: T) -> Self {
        let mut all = Self::default();
        all.extend(sequences);
        all
    }
}

impl Sequences {
    /// Its memory on the heap.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::List(list) => list.capacity() * size_of::<u64>(),
            Self::Compressed(set) => set.bytes() as usize,
        }
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::List(list) => list.len(),
            Self::Compressed(set) => set.len(),
        }
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    #[inline]
    pub(crate) fn first(&self) -> Option<u64> {
        match self {
            Self::List(list) => list.front().copied(),
            Self::Compressed(set) => set.first(),
        }
    }

    #[inline]
    pub(crate) fn contains(&self, sequence: u64) -> bool {
        match self {
            Self::List(list) => !list.is_empty() && list.binary_search(&sequence).is_ok(),
            Self::Compressed(set) => set.contains(sequence),
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = u64> {
        self.range(0..=u64::MAX)
    }

    pub(crate) fn range(&self, range: RangeInclusive<u64>) -> impl Iterator<Item = u64> {
        let (first, last) = range.into_inner();
        let (listed, compressed) = match self {
            Self::List(list) => (Some(list.range(list.partition_point(|own| *own < first)..)), None),
            Self::Compressed(set) => (None, Some(set.between(first.saturating_sub(1), last))),
        };
        let listed = listed.into_iter().flatten().copied().take_while(move |own| *own <= last);
        listed.chain(compressed.into_iter().flatten())
    }

    /// Returns false if it was a member. It must be above those that [`Self::remove_up_to`] has removed.
    pub(crate) fn insert(&mut self, sequence: u64) -> bool {
        self.make_room();
        match self {
            Self::List(list) if list.back().is_none_or(|last| *last < sequence) => {
                list.push_back(sequence);
                true
            }
            Self::List(list) => {
                list.binary_search(&sequence).map_err(|at| list.insert(at, sequence)).is_err()
            }
            Self::Compressed(set) => {
                let before = set.len();
                set.insert(sequence);
                set.len() > before
            }
        }
    }

    /// Compresses a full list, or grows it by a quarter.
    fn make_room(&mut self) {
        let Self::List(list) = self else { return };
        if list.len() < list.capacity() {
            return;
        }
        let chunks = || {
            let pairs = list.iter().zip(list.iter().skip(1));
            1 + pairs.filter(|(one, next)| **one >> CHUNK_BITS != **next >> CHUNK_BITS).count()
        };
        if list.len() >= LISTED_MIN && list.len() >= chunks() * PER_CHUNK_MIN {
            let mut set = Box::<SequenceSet>::default();
            list.iter().for_each(|sequence| set.insert(*sequence));
            *self = Self::Compressed(set);
        } else {
            list.reserve_exact(list.len() / 4 + 2);
        }
    }

    /// Returns false if it was no member.
    #[inline]
    pub(crate) fn remove(&mut self, sequence: u64) -> bool {
        let is_removed = match self {
            Self::List(list) if list.is_empty() => return false,
            Self::List(list) => list.binary_search(&sequence).map(|at| list.remove(at)).is_ok(),
            Self::Compressed(set) => set.remove(sequence),
        };
        self.shrink();
        is_removed
    }

    pub(crate) fn remove_up_to(&mut self, last: u64) {
        match self {
            Self::List(list) => drop(list.drain(..list.partition_point(|own| *own <= last))),
            Self::Compressed(set) => set.remove_up_to(last),
        }
        self.shrink();
    }

    fn shrink(&mut self) {
        match self {
            Self::List(list) if list.capacity() > CAPACITY_KEPT.max(2 * list.len()) => {
                list.shrink_to(list.len() + list.len() / 4);
            }
            Self::Compressed(set) if set.len() <= CAPACITY_KEPT => *self = Self::List(set.after(0).collect()),
            _ => {}
        }
    }

    /// Writes a bitmap for each 64 sequences with a member, after its distance from the previous one. A zero bitmap ends them.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let (mut previous, mut open) = (0, (0, 0));
        let mut add = |(number, bits): (u64, u64)| {
            if number != open.0 && open.1 != 0 {
                out.put_varint(open.0 - std::mem::replace(&mut previous, open.0));
                out.put_varint(std::mem::take(&mut open.1));
            }
            open = (number, open.1 | bits);
        };
        match self {
            Self::List(list) => list.iter().for_each(|own| add((own / 64, 1 << (own % 64)))),
            Self::Compressed(set) => set.words().for_each(&mut add),
        }
        add((u64::MAX, 0));
        out.extend([0, 0]);
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Option<Self> {
        let (mut sequences, mut start) = (Self::default(), 0u64);
        loop {
            start = start.checked_add(reader.varint().ok()?.checked_mul(64)?)?;
            let bits = reader.varint().ok()?;
            if bits == 0 {
                return Some(sequences);
            }
            sequences.extend((0..64).filter(|bit| bits >> bit & 1 == 1).map(|bit| start + bit));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn encoded(sequences: &Sequences) -> Vec<u8> {
        let mut bytes = Vec::new();
        sequences.encode(&mut bytes);
        bytes
    }

    #[test]
    fn both_forms_behave_like_a_set_and_have_one_encoding() {
        for (stride, is_compressed) in [(1, true), (7, true), (5000, false)] {
            let all = Vec::from_iter((1..4000).map(|number| number * stride).chain([1 << 63 | 5]));
            let (mut sequences, mut model) = (Sequences::default(), BTreeSet::from_iter(all.clone()));
            sequences.extend(all.iter().copied().step_by(2).chain(all.iter().copied()));
            assert_eq!(matches!(sequences, Sequences::Compressed(_)), is_compressed);
            for round in 1..=8 {
                sequences.remove_up_to(round * 500 * stride - 200);
                model.retain(|own| *own > round * 500 * stride - 200);
                for sequence in all.iter().skip(round as usize).step_by(9) {
                    assert_eq!(sequences.remove(*sequence), model.remove(sequence));
                }
                let range = 2100 * stride..=3000 * stride;
                assert!(sequences.range(range.clone()).eq(model.range(range).copied()));
                assert_eq!((sequences.len(), sequences.first()), (model.len(), model.first().copied()));
                assert!(all.iter().all(|own| sequences.contains(*own) == model.contains(own)));
                let bytes = encoded(&sequences);
                assert_eq!(bytes, encoded(&Sequences::List(model.iter().copied().collect())));
                assert_eq!(Sequences::decode(&mut Reader::new(&bytes)).as_ref(), Some(&sequences));
                assert_eq!(Sequences::decode(&mut Reader::new(&bytes[..bytes.len() - 1])), None);
            }
        }
    }
}
