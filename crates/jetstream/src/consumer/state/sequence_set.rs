//! A compressed set of sequences, which can have as many members as a stream has subjects.
//!
//! It is divided into chunks of 65,536 sequences. A chunk lists its members, or has a bit for each sequence if that is
//! smaller. Clones share a chunk until one of them changes it.

use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) const CHUNK_BITS: u32 = u16::BITS;
/// The size of a chunk's bitmap.
const BITMAP_BYTES: usize = (1 << CHUNK_BITS) / 8;
/// A longer list would be larger than the bitmap. A bitmap becomes a list again at half of this.
const LISTED_MAX: usize = BITMAP_BYTES / size_of::<u16>();
/// A chunk's entry in the map, and its header.
const CHUNK_OVERHEAD_BYTES: u64 = 96;

/// The members of one chunk, as offsets from its start.
#[derive(Debug, Clone)]
enum Chunk {
    List(Vec<u16>),
    Bitmap { words: Box<[u64]>, len: usize },
}

impl Chunk {
    fn bytes(&self) -> u64 {
        let members = match self {
            Self::List(list) => list.capacity() * size_of::<u16>(),
            Self::Bitmap { .. } => BITMAP_BYTES,
        };
        members as u64 + CHUNK_OVERHEAD_BYTES
    }

    /// The part of the list within the bounds; empty for a bitmap.
    fn listed(&self, first: u16, last: u16) -> &[u16] {
        let Self::List(list) = self else { return &[] };
        &list[list.partition_point(|own| *own < first)..list.partition_point(|own| *own <= last)]
    }

    /// The words of the bitmap, cut to the bounds, each with the offset of its lowest bit; empty for a list.
    fn words(&self, first: u16, last: u16) -> impl Iterator<Item = (u16, u64)> {
        let words = match self {
            Self::Bitmap { words, .. } => &words[usize::from(first / 64)..=usize::from(last / 64)],
            Self::List(_) => &[],
        };
        words.iter().zip(first / 64..).map(move |(word, at)| {
            let start = at * 64;
            let mask =
                (u64::MAX << first.saturating_sub(start)) & (u64::MAX >> (start + 63).saturating_sub(last));
            (start, word & mask)
        })
    }

    fn members(&self, first: u16, last: u16) -> impl Iterator<Item = u16> {
        let bits = self.words(first, last).flat_map(|(start, mut word)| {
            std::iter::from_fn(move || {
                let bit = (word != 0).then(|| word.trailing_zeros())?;
                word &= word - 1;
                Some(start + bit as u16)
            })
        });
        self.listed(first, last).iter().copied().chain(bits)
    }

    fn count(&self, first: u16, last: u16) -> usize {
        let bits = self.words(first, last).map(|(_, word)| word.count_ones() as usize);
        self.listed(first, last).len() + bits.sum::<usize>()
    }

    /// Adds an offset that is no member, or removes one that is.
    fn toggle(&mut self, offset: u16) {
        match self {
            Self::List(list) => match list.binary_search(&offset) {
                Ok(at) => _ = list.remove(at),
                Err(at) if list.len() < LISTED_MAX => list.insert(at, offset),
                Err(_) => {
                    let mut words = vec![0u64; BITMAP_BYTES / size_of::<u64>()].into_boxed_slice();
                    for own in list.iter().chain([&offset]) {
                        words[usize::from(own / 64)] |= 1 << (own % 64);
                    }
                    *self = Self::Bitmap { words, len: LISTED_MAX + 1 };
                }
            },
            Self::Bitmap { words, len } => {
                let (word, bit) = (&mut words[usize::from(offset / 64)], 1 << (offset % 64));
                *word ^= bit;
                *len = if *word & bit == 0 { *len - 1 } else { *len + 1 };
                if *len <= LISTED_MAX / 2 {
                    *self = Self::List(self.members(0, u16::MAX).collect());
                }
            }
        }
    }
}

/// The size of a set in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Size {
    /// In memory, if it shares no chunk.
    pub(crate) memory: u64,
    /// At most, as differences in varints.
    pub(crate) encoded: u64,
}

impl Size {
    fn new(memory: u64, members: u64, chunks: u64) -> Self {
        // A chunk has room for 512 differences of two bytes or more, and for a few of three or more.
        Self { memory, encoded: members + members.min(chunks * 512) + chunks * 16 }
    }

    /// An upper bound for a new set with this many members among `span` consecutive sequences.
    pub(crate) fn at_most(members: u64, span: u64) -> Self {
        let chunks = members.min((span >> CHUNK_BITS) + 2);
        // A list may have twice the capacity that it needs, and starts with four entries.
        let lists = (members * 2 + chunks * 2) * size_of::<u16>() as u64;
        Self::new(lists.min(chunks * BITMAP_BYTES as u64) + chunks * CHUNK_OVERHEAD_BYTES, members, chunks)
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct SequenceSet {
    chunks: BTreeMap<u64, Arc<Chunk>>,
    /// No sequence up to this one is a member, whatever the first chunk says. Reading in order thus copies no chunk.
    floor: u64,
    len: usize,
    bytes: u64,
}

impl PartialEq for SequenceSet {
    fn eq(&self, other: &Self) -> bool {
        self.after(0).eq(other.after(0))
    }
}

impl Eq for SequenceSet {}

impl SequenceSet {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn size(&self) -> Size {
        Size::new(self.bytes, self.len as u64, self.chunks.len() as u64)
    }

    pub(crate) fn first(&self) -> Option<u64> {
        self.after(0).next()
    }

    pub(crate) fn contains(&self, sequence: u64) -> bool {
        let has = |chunk: &Arc<Chunk>| chunk.count(sequence as u16, sequence as u16) > 0;
        sequence > self.floor && self.chunks.get(&(sequence >> CHUNK_BITS)).is_some_and(has)
    }

    /// The sequences above this one.
    pub(crate) fn after(&self, sequence: u64) -> impl Iterator<Item = u64> {
        self.between(sequence, u64::MAX)
    }

    /// The sequences above `after`, up to `last`.
    pub(crate) fn between(&self, after: u64, last: u64) -> impl Iterator<Item = u64> {
        self.parts(after, last).flat_map(|(start, chunk, first, last)| {
            chunk.members(first, last).map(move |offset| start + u64::from(offset))
        })
    }

    /// The members as ascending bitmaps of 64 sequences, each with its first sequence divided by 64. That may repeat.
    pub(super) fn words(&self) -> impl Iterator<Item = (u64, u64)> {
        self.parts(0, u64::MAX).flat_map(|(start, chunk, first, last)| {
            let listed = chunk.listed(first, last).iter().map(|offset| (*offset, 1 << (offset % 64)));
            let words = listed.chain(chunk.words(first, last));
            words.map(move |(offset, bits)| ((start + u64::from(offset)) / 64, bits))
        })
    }

    /// The number of sequences above this one. The cost grows with the number of the others.
    pub(crate) fn count_after(&self, sequence: u64) -> usize {
        self.len
            - self.parts(0, sequence).map(|(_, chunk, first, last)| chunk.count(first, last)).sum::<usize>()
    }

    /// Ignores a sequence that [`Self::remove_up_to`] has passed.
    pub(crate) fn insert(&mut self, sequence: u64) {
        if sequence > self.floor && !self.contains(sequence) {
            self.toggle(sequence);
            self.len += 1;
        }
    }

    /// Returns false if the sequence was no member.
    pub(crate) fn remove(&mut self, sequence: u64) -> bool {
        let is_member = self.contains(sequence);
        if is_member {
            self.toggle(sequence);
            self.len -= 1;
        }
        is_member
    }

    pub(crate) fn remove_up_to(&mut self, sequence: u64) {
        (self.len, self.floor) = (self.count_after(sequence), self.floor.max(sequence));
        while let Some(first) = self.chunks.first_entry()
            && (*first.key() < sequence >> CHUNK_BITS || self.len == 0)
        {
            self.bytes -= first.remove().bytes();
        }
    }

    fn toggle(&mut self, sequence: u64) {
        let key = sequence >> CHUNK_BITS;
        let shared = self.chunks.entry(key).or_insert_with(|| {
            self.bytes += CHUNK_OVERHEAD_BYTES;
            Arc::new(Chunk::List(Vec::new()))
        });
        self.bytes -= shared.bytes();
        let chunk = Arc::make_mut(shared);
        chunk.toggle(sequence as u16);
        match chunk {
            Chunk::List(list) if list.is_empty() => _ = self.chunks.remove(&key),
            _ => self.bytes += chunk.bytes(),
        }
    }

    /// The chunks with sequences above `after` and up to `last`, each with its start and the bounds within it.
    fn parts(&self, after: u64, last: u64) -> impl Iterator<Item = (u64, &Chunk, u16, u16)> {
        let first = after.max(self.floor).checked_add(1).filter(|first| *first <= last);
        first.into_iter().flat_map(move |first| {
            self.chunks.range(first >> CHUNK_BITS..=last >> CHUNK_BITS).map(move |(key, chunk)| {
                let start = key << CHUNK_BITS;
                let offset =
                    |sequence: u64| u16::try_from(sequence.saturating_sub(start)).unwrap_or(u16::MAX);
                (start, &**chunk, offset(first), offset(last))
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use codec::Put;

    use super::*;

    fn set_of(sequences: impl IntoIterator<Item = u64>) -> SequenceSet {
        let mut set = SequenceSet::default();
        sequences.into_iter().for_each(|sequence| set.insert(sequence));
        set
    }

    #[test]
    fn it_behaves_like_a_set_as_lists_and_as_bitmaps() {
        // The range has the ends of two chunks.
        let pick = |step: u64| 60_000 + step * 7_919 % 11_003;
        let mut model = BTreeSet::from_iter((0..11_000).map(pick).chain([1, 1 << 40, u64::MAX]));
        let mut set = set_of((0..11_000).map(pick).chain([u64::MAX, 1, 1 << 40, 1]));
        let (original, members) = (set.clone(), model.clone());
        assert!(set.chunks.values().take(2).all(|chunk| matches!(**chunk, Chunk::Bitmap { .. })));
        for step in 0..12_000 {
            let sequence = pick(step * 3);
            assert_eq!(set.remove(sequence), model.remove(&sequence));
            if step % 1_000 == 999 {
                set.remove_up_to(60_000 + step / 2);
                model.retain(|other| *other > 60_000 + step / 2);
            }
            assert_eq!((set.len(), set.first()), (model.len(), model.first().copied()));
            assert_eq!(set.contains(sequence + 3), model.contains(&(sequence + 3)));
            assert!(
                set.between(sequence, sequence + 70).eq(model.range(sequence + 1..=sequence + 70).copied())
            );
            if step % 100 == 0 {
                assert_eq!(set.count_after(sequence), model.range(sequence + 1..).count());
                assert_eq!(set.bytes, set.chunks.values().map(|chunk| chunk.bytes()).sum::<u64>());
            }
        }
        assert!(original.after(0).eq(members));
        set.remove_up_to(u64::MAX);
        assert_eq!((set.len(), set.size()), (0, Size::default()));
    }

    #[test]
    fn a_reader_shares_its_chunks_and_frees_those_behind_it() {
        let original = set_of((1..200_000).step_by(5));
        let mut reader = original.clone();
        reader.remove_up_to(140_000);
        assert!(reader.chunks.iter().all(|(key, chunk)| Arc::ptr_eq(chunk, &original.chunks[key])));
        assert!(reader.size().memory < original.size().memory / 2);
    }

    #[test]
    fn its_size_is_bounded_at_any_density() {
        for gap in [1, 5, 17, 127, 128, 16_384, 65_536, 1 << 30] {
            let set = set_of((1..=20_000).map(|number| number * gap));
            let mut encoded = Vec::new();
            set.after(0).for_each(|_| encoded.put_varint(gap));
            let (size, bound) = (set.size(), Size::at_most(20_000, 20_000 * gap));
            assert!(size.memory <= bound.memory, "{gap}: {size:?} {bound:?}");
            assert!((encoded.len() as u64..=bound.encoded).contains(&size.encoded), "{gap}: {size:?}");
        }
        // Two million keys with a history of five.
        assert!(Size::at_most(2_000_000, 10_000_000).memory < 1_300_000);
    }
}
