//! A compressed set of sequences, which can have as many members as a stream has subjects.
//!
//! It is divided into chunks of 65,536 sequences. A chunk lists its members, or has a bit for each sequence if that is
//! smaller. A [compacted](SequenceSet::compacted) set may instead list runs of members. Clones share a chunk until one of them changes it.

use std::collections::BTreeMap;
use std::sync::Arc;

use codec::{Put, Reader};

pub(super) const CHUNK_BITS: u32 = u16::BITS;
/// The size of a chunk's bitmap.
const BITMAP_BYTES: usize = (1 << CHUNK_BITS) / 8;
/// A longer list would be larger than the bitmap. A bitmap becomes a list again at half of this.
const LISTED_MAX: usize = BITMAP_BYTES / size_of::<u16>();
/// A chunk's entry in the map, and its header.
const CHUNK_OVERHEAD_BYTES: u64 = 96;

/// The usual size of an encoded run.
const RUN_BYTES: u64 = 4;

/// The members of one chunk, as offsets from its start.
#[derive(Debug, Clone)]
enum Chunk {
    List(Vec<u16>),
    Bitmap {
        words: Box<[u64]>,
        len: usize,
    },
    /// The first and last member of each run.
    Runs(Vec<(u16, u16)>),
}

impl Chunk {
    /// The smallest form of these runs.
    fn of_runs(mut runs: Vec<(u16, u16)>) -> Self {
        let len = runs.iter().map(|(first, last)| usize::from(last - first) + 1).sum::<usize>();
        if 2 * runs.len() < len.min(LISTED_MAX) {
            runs.shrink_to_fit();
            return Self::Runs(runs);
        }
        let runs = Self::Runs(runs);
        if len <= LISTED_MAX {
            let mut list = Vec::with_capacity(len);
            list.extend(runs.members(0, u16::MAX));
            return Self::List(list);
        }
        let mut words = vec![0u64; BITMAP_BYTES / size_of::<u64>()].into_boxed_slice();
        runs.words(0, u16::MAX).for_each(|(start, bits)| words[usize::from(start / 64)] |= bits);
        Self::Bitmap { words, len }
    }

    fn bytes(&self) -> u64 {
        let members = match self {
            Self::List(list) => list.capacity() * size_of::<u16>(),
            Self::Bitmap { .. } => BITMAP_BYTES,
            Self::Runs(runs) => runs.capacity() * size_of::<(u16, u16)>(),
        };
        members as u64 + CHUNK_OVERHEAD_BYTES
    }

    /// The part of the list within the bounds; empty for a bitmap.
    fn listed(&self, first: u16, last: u16) -> &[u16] {
        let Self::List(list) = self else { return &[] };
        &list[list.partition_point(|own| *own < first)..list.partition_point(|own| *own <= last)]
    }

    /// The members within the bounds as words of a bitmap, each with the offset of its lowest bit; empty for a list.
    fn words(&self, first: u16, last: u16) -> impl Iterator<Item = (u16, u64)> {
        let (words, runs): (&[u64], &[(u16, u16)]) = match self {
            Self::Bitmap { words, .. } => (&words[usize::from(first / 64)..=usize::from(last / 64)], &[]),
            Self::Runs(runs) => (&[], &runs[runs.partition_point(|run| run.1 < first)..]),
            Self::List(_) => (&[], &[]),
        };
        let cut = |at: u16, word: u64, first: u16, last: u16| {
            let start = at * 64;
            (
                start,
                word & (u64::MAX << first.saturating_sub(start))
                    & (u64::MAX >> (start + 63).saturating_sub(last)),
            )
        };
        let runs = runs.iter().take_while(move |run| run.0 <= last).flat_map(move |run| {
            let (first, last) = (run.0.max(first), run.1.min(last));
            (first / 64..=last / 64).map(move |at| cut(at, u64::MAX, first, last))
        });
        words.iter().zip(first / 64..).map(move |(word, at)| cut(at, *word, first, last)).chain(runs)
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
            Self::Runs(runs) => {
                let at = runs.partition_point(|run| run.1 < offset);
                match runs.get(at).copied().filter(|run| run.0 <= offset) {
                    Some((first, last)) => {
                        let before = (first < offset).then(|| (first, offset - 1));
                        let after = (offset < last).then(|| (offset + 1, last));
                        runs.splice(at..=at, before.into_iter().chain(after));
                    }
                    None => runs.insert(at, (offset, offset)),
                }
                if runs.is_empty() || 2 * runs.len() >= LISTED_MAX {
                    *self = Self::of_runs(std::mem::take(runs));
                }
            }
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
    /// The most runs that it can have.
    runs_max: u64,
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

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Its size if it is encoded as runs.
    pub(crate) fn size_in_runs(&self) -> Size {
        let size = self.size();
        Size { encoded: size.encoded.min(RUN_BYTES * (self.runs_max + self.chunks.len() as u64)), ..size }
    }

    /// The same set, with runs in the chunks where those are smaller.
    pub(crate) fn compacted(&self) -> Self {
        Self::of_runs(self.runs())
    }

    /// The first and last member of each run.
    fn runs(&self) -> Vec<(u64, u64)> {
        let mut runs = Vec::<(u64, u64)>::new();
        for (number, mut bits) in self.words() {
            while bits != 0 {
                let first = number * 64 + u64::from(bits.trailing_zeros());
                let last = first + u64::from((bits >> bits.trailing_zeros()).trailing_ones()) - 1;
                bits &= u64::MAX << (last % 64) << 1;
                match runs.last_mut() {
                    Some(run) if run.1 + 1 == first => run.1 = last,
                    _ => runs.push((first, last)),
                }
            }
        }
        runs
    }

    fn of_runs(runs: Vec<(u64, u64)>) -> Self {
        let mut set = Self { runs_max: runs.len() as u64, ..Self::default() };
        let mut chunks = BTreeMap::<u64, Vec<(u16, u16)>>::new();
        for (first, last) in runs {
            set.len += (last - first + 1) as usize;
            for key in first >> CHUNK_BITS..=last >> CHUNK_BITS {
                let start = key << CHUNK_BITS;
                let run = (first.max(start) as u16, last.min(start + u64::from(u16::MAX)) as u16);
                chunks.entry(key).or_default().push(run);
            }
        }
        set.chunks = chunks.into_iter().map(|(key, runs)| (key, Arc::new(Chunk::of_runs(runs)))).collect();
        set.bytes = set.chunks.values().map(|chunk| chunk.bytes()).sum();
        set
    }

    /// Writes the number of runs, and for each twice its distance from the one before. If that is odd, the number of its
    /// further members follows.
    pub(super) fn encode_runs(&self, out: &mut Vec<u8>) {
        let (runs, mut previous) = (self.runs(), 0);
        out.put_varint(runs.len() as u64);
        for (first, last) in runs {
            out.put_varint((first - std::mem::replace(&mut previous, last)) << 1 | u64::from(last > first));
            if last > first {
                out.put_varint(last - first);
            }
        }
    }

    pub(super) fn decode_runs(reader: &mut Reader<'_>) -> Option<Self> {
        let mut last = 0u64;
        let runs = (0..reader.count(1).ok()?).map(|_| {
            let head = reader.varint().ok().filter(|head| *head > 1)?;
            let further = if head & 1 == 1 { reader.varint_u32().ok()? } else { 0 };
            let first = last.checked_add(head >> 1)?;
            last = first.checked_add(further.into())?;
            Some((first, last))
        });
        runs.collect::<Option<_>>().map(Self::of_runs)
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
        self.runs_max += 1;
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

    #[test]
    fn runs_keep_the_members_and_take_the_space_of_the_gaps() {
        for (step, bytes_max) in [(2, 30_000), (20, 30_000), (5_000, 1_000)] {
            let mut plain = SequenceSet::default();
            (7..200_000).filter(|own| own % step != 0).for_each(|own| plain.insert(own));
            let mut compact = plain.compacted();
            assert!(compact.bytes() < bytes_max, "{}", compact.bytes());
            for set in [&mut plain, &mut compact] {
                set.remove_up_to(100);
                (65_000..80_000).step_by(3).chain([101, 199_999]).for_each(|own| _ = set.remove(own));
                [150_000, 300_000].into_iter().for_each(|own| set.insert(own));
            }
            let mut encoded = Vec::new();
            compact.encode_runs(&mut encoded);
            assert!(encoded.len() as u64 <= compact.size_in_runs().encoded);
            let decoded = SequenceSet::decode_runs(&mut Reader::new(&encoded)).unwrap();
            for set in [compact, decoded] {
                assert!(
                    set == plain
                        && set.len() == plain.len()
                        && set.count_after(70_001) == plain.count_after(70_001)
                );
            }
        }
    }
}
