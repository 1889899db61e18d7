//! An ordered set of sequences that is small with one member, and compact with millions.
//!
//! A short or sparse set is a list, and any other is divided into [chunks](Chunk). Its encodings do not depend on that.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;

use codec::{Put, Reader};

use super::chunk::{CHUNK_BITS, CHUNK_OVERHEAD_BYTES, Chunk, mask, members};

/// A shorter list is never compressed.
const LISTED_MIN: usize = 1024;
/// With fewer members in each chunk, the compressed form would be the larger one.
const PER_CHUNK_MIN: usize = 16;
/// The capacity that a list keeps however short it gets.
const CAPACITY_KEPT: usize = 16;

#[derive(Debug, Clone)]
pub(crate) enum Sequences {
    List(VecDeque<u64>),
    Compressed(Box<Chunks>),
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Chunks {
    by_key: BTreeMap<u64, Chunk>,
    /// No sequence up to this one is a member, whatever the first chunk says. Reading in order thus changes no chunk.
    floor: u64,
    len: usize,
    bytes: usize,
    /// The most runs that they can have.
    runs_max: usize,
}

impl Chunks {
    /// Adds a sequence that is no member, or removes one that is.
    fn toggle(&mut self, sequence: u64, is_added: bool) {
        (self.len, self.runs_max) = (if is_added { self.len + 1 } else { self.len - 1 }, self.runs_max + 1);
        let chunk = self.by_key.entry(sequence >> CHUNK_BITS).or_insert_with(|| {
            self.bytes += CHUNK_OVERHEAD_BYTES;
            Chunk::List(Vec::new())
        });
        self.bytes -= chunk.bytes();
        chunk.toggle(sequence as u16);
        match chunk {
            Chunk::List(list) if list.is_empty() => _ = self.by_key.remove(&(sequence >> CHUNK_BITS)),
            _ => self.bytes += chunk.bytes(),
        }
    }

    /// See [`Sequences::words`].
    fn words(&self, first: u64, last: u64) -> impl Iterator<Item = (u64, u64)> {
        let first = self.floor.checked_add(1).map(|lowest| lowest.max(first)).filter(|first| *first <= last);
        first.into_iter().flat_map(move |first| {
            let words = self.by_key.range(first >> CHUNK_BITS..).flat_map(move |(key, chunk)| {
                let start = key << CHUNK_BITS;
                chunk.words(first.saturating_sub(start) as u16).map(move |(at, bits)| (start / 64 + at, bits))
            });
            let within = words.take_while(move |(number, _)| *number <= last / 64);
            within.map(move |(number, bits)| (number, bits & mask(number, first, last)))
        })
    }

    fn contains(&self, sequence: u64) -> bool {
        sequence > self.floor
            && self.by_key.get(&(sequence >> CHUNK_BITS)).is_some_and(|chunk| chunk.contains(sequence as u16))
    }

    fn first_from(&self, sequence: u64) -> Option<u64> {
        let lowest = self.floor.checked_add(1)?.max(sequence);
        self.by_key.range(lowest >> CHUNK_BITS..).find_map(|(key, chunk)| {
            let start = key << CHUNK_BITS;
            Some(start + u64::from(chunk.first_from(lowest.saturating_sub(start) as u16)?))
        })
    }
}

/// The number of a list's members below a sequence. Most questions are about an end, which spares the cache misses of a search.
#[inline]
fn position(list: &VecDeque<u64>, sequence: u64) -> usize {
    if list.front().is_none_or(|first| sequence <= *first) {
        0
    } else if list.back().is_some_and(|last| *last < sequence) {
        list.len()
    } else {
        list.partition_point(|own| *own < sequence)
    }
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
            Self::Compressed(chunks) => chunks.bytes,
        }
    }

    /// The most chunks and runs that its members occupy.
    pub(super) fn chunks_and_runs(&self) -> [usize; 2] {
        match self {
            Self::List(list) => [list.len(); 2],
            Self::Compressed(chunks) => [chunks.by_key.len(), chunks.runs_max],
        }
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::List(list) => list.len(),
            Self::Compressed(chunks) => chunks.len,
        }
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    #[inline]
    pub(crate) fn first(&self) -> Option<u64> {
        if let Self::List(list) = self { list.front().copied() } else { self.first_from(0) }
    }

    /// The lowest member that is not below this sequence.
    #[inline]
    pub(crate) fn first_from(&self, sequence: u64) -> Option<u64> {
        match self {
            Self::List(list) => list.get(position(list, sequence)).copied(),
            Self::Compressed(chunks) => chunks.first_from(sequence),
        }
    }

    #[inline]
    pub(crate) fn contains(&self, sequence: u64) -> bool {
        match self {
            Self::List(list) => list.get(position(list, sequence)) == Some(&sequence),
            Self::Compressed(chunks) => chunks.contains(sequence),
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = u64> {
        self.range(0..=u64::MAX)
    }

    /// The members above this sequence.
    pub(crate) fn after(&self, sequence: u64) -> impl Iterator<Item = u64> {
        self.range(sequence.saturating_add(1)..=u64::MAX)
    }

    pub(crate) fn range(&self, range: RangeInclusive<u64>) -> impl Iterator<Item = u64> {
        self.words(*range.start(), *range.end()).flat_map(members)
    }

    /// The members within the bounds as ascending bitmaps of 64 sequences, each with its number, which may repeat.
    fn words(&self, first: u64, last: u64) -> impl Iterator<Item = (u64, u64)> {
        let (listed, compressed) = match self {
            Self::List(list) => (Some(list.range(position(list, first)..)), None),
            Self::Compressed(chunks) => (None, Some(chunks.words(first, last))),
        };
        let listed = listed.into_iter().flatten().take_while(move |own| **own <= last);
        listed.map(|own| (own / 64, 1 << (own % 64))).chain(compressed.into_iter().flatten())
    }

    /// Returns false if it was a member. It must be above those that [`Self::remove_up_to`] has removed.
    pub(crate) fn insert(&mut self, sequence: u64) -> bool {
        self.make_room();
        match self {
            Self::List(list) if list.back().is_none_or(|last| *last < sequence) => list.push_back(sequence),
            Self::List(list) => {
                return list.binary_search(&sequence).map_err(|at| list.insert(at, sequence)).is_err();
            }
            Self::Compressed(own) if sequence <= own.floor || own.contains(sequence) => return false,
            Self::Compressed(chunks) => chunks.toggle(sequence, true),
        }
        true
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
            let mut chunks = Box::<Chunks>::default();
            list.iter().for_each(|sequence| chunks.toggle(*sequence, true));
            *self = Self::Compressed(chunks);
        } else {
            list.reserve_exact(list.len() / 4 + 2);
        }
    }

    /// Returns false if it was no member.
    #[inline]
    pub(crate) fn remove(&mut self, sequence: u64) -> bool {
        if !self.contains(sequence) {
            return false;
        }
        match self {
            Self::List(list) => _ = list.remove(position(list, sequence)),
            Self::Compressed(chunks) => chunks.toggle(sequence, false),
        }
        self.shrink();
        true
    }

    pub(crate) fn remove_up_to(&mut self, last: u64) {
        match self {
            Self::List(list) => drop(list.drain(..list.partition_point(|own| *own <= last))),
            Self::Compressed(own) => {
                own.len -= own.words(0, last).map(|(_, bits)| bits.count_ones() as usize).sum::<usize>();
                own.floor = own.floor.max(last);
                let passed = own.by_key.extract_if(..last >> CHUNK_BITS, |_, _| true);
                own.bytes -= passed.map(|(_, chunk)| chunk.bytes()).sum::<usize>();
            }
        }
        self.shrink();
    }

    fn shrink(&mut self) {
        match self {
            Self::List(list) if list.capacity() > CAPACITY_KEPT.max(2 * list.len()) => {
                list.shrink_to(list.len() + list.len() / 4);
            }
            Self::Compressed(own) if own.len <= CAPACITY_KEPT => *self = Self::List(self.iter().collect()),
            _ => {}
        }
    }

    /// A compressed copy, with runs in the chunks where those are smaller.
    pub(crate) fn compacted(&self) -> Self {
        Self::of_runs(self.runs())
    }

    /// The first and last member of each run.
    fn runs(&self) -> Vec<(u64, u64)> {
        let mut runs = Vec::<(u64, u64)>::new();
        for (number, mut bits) in self.words(0, u64::MAX) {
            while bits != 0 {
                let first = number * 64 + u64::from(bits.trailing_zeros());
                let last = first + u64::from((bits >> bits.trailing_zeros()).trailing_ones() - 1);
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
        let (runs_max, mut len, mut parts) = (runs.len(), 0, BTreeMap::<u64, Vec<(u16, u16)>>::new());
        for (first, last) in runs {
            len += (last - first + 1) as usize;
            for key in first >> CHUNK_BITS..=last >> CHUNK_BITS {
                let start = key << CHUNK_BITS;
                let run = (first.max(start) as u16, last.min(start + u64::from(u16::MAX)) as u16);
                parts.entry(key).or_default().push(run);
            }
        }
        let by_key = BTreeMap::from_iter(parts.into_iter().map(|(key, runs)| (key, Chunk::of_runs(runs))));
        let bytes = by_key.values().map(Chunk::bytes).sum();
        Self::Compressed(Box::new(Chunks { by_key, floor: 0, len, bytes, runs_max }))
    }

    /// Writes a bitmap for each 64 sequences with a member, after its distance from the previous one. A zero bitmap ends them.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let (mut previous, mut open) = (0, (0, 0));
        self.words(0, u64::MAX).chain([(u64::MAX, 0)]).for_each(|(number, bits)| {
            if number != open.0 && open.1 != 0 {
                out.put_varint(open.0 - std::mem::replace(&mut previous, open.0));
                out.put_varint(std::mem::take(&mut open.1));
            }
            open = (number, open.1 | bits);
        });
        out.extend([0, 0]);
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Option<Self> {
        let (mut sequences, mut number) = (Self::default(), 0u64);
        loop {
            number = number.checked_add(reader.varint().ok()?).filter(|own| *own <= u64::MAX / 64)?;
            match reader.varint().ok()? {
                0 => return Some(sequences),
                bits => sequences.extend(members((number, bits))),
            }
        }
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
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn encoded(sequences: &Sequences, encode: fn(&Sequences, &mut Vec<u8>)) -> Vec<u8> {
        let mut bytes = Vec::new();
        encode(sequences, &mut bytes);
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
                let bytes = encoded(&sequences, Sequences::encode);
                assert_eq!(
                    bytes,
                    encoded(&Sequences::List(model.iter().copied().collect()), Sequences::encode)
                );
                assert_eq!(Sequences::decode(&mut Reader::new(&bytes)).as_ref(), Some(&sequences));
                assert_eq!(Sequences::decode(&mut Reader::new(&bytes[..bytes.len() - 1])), None);
            }
        }
    }

    #[test]
    fn a_bitmap_follows_changes_at_the_ends_of_its_chunks() {
        let pick = |step: u64| 60_000 + step * 7_919 % 11_003;
        let all = || (0..11_000).map(pick).chain([u64::MAX, 1, 1 << 40, 1]);
        let (mut set, mut model) = (Sequences::from_iter(all()), BTreeSet::from_iter(all()));
        for step in 0..12_000 {
            let sequence = pick(step * 3);
            assert_eq!(set.remove(sequence), model.remove(&sequence));
            if step % 1_000 == 999 {
                set.remove_up_to(60_000 + step / 2);
                model.retain(|other| *other > 60_000 + step / 2);
                assert_eq!(set.insert(80_000 + step), model.insert(80_000 + step));
            }
            assert_eq!((set.len(), set.first()), (model.len(), model.first().copied()));
            if let Sequences::Compressed(own) = &set {
                assert_eq!(own.bytes, own.by_key.values().map(Chunk::bytes).sum::<usize>());
            }
            assert_eq!(set.first_from(sequence), model.range(sequence..).next().copied());
            assert!(set.range(sequence..=sequence + 70).eq(model.range(sequence..=sequence + 70).copied()));
        }
        set.remove_up_to(u64::MAX);
        assert!(set.is_empty() && set.first().is_none() && set.bytes() <= CAPACITY_KEPT * size_of::<u64>());
    }

    #[test]
    fn runs_follow_changes_and_are_freed_behind_a_reader() {
        for step in [2, 20, 5_000] {
            let plain = Sequences::from_iter((7..200_000).filter(|own| own % step != 0));
            let mut sets = [plain.compacted(), plain];
            for set in &mut sets {
                set.remove_up_to(100);
                (65_000..80_000).step_by(3).chain([101, 199_999]).for_each(|own| _ = set.remove(own));
                set.extend([150_000, 300_000]);
            }
            let [mut compact, plain] = sets;
            assert!(compact == plain && compact.len() == plain.len());
            for from in (0..310_000).step_by(997) {
                let next = plain.range(from..=u64::MAX).next();
                assert_eq!([compact.first_from(from), plain.first_from(from)], [next; 2]);
                assert_eq!([compact.contains(from), plain.contains(from)], [next == Some(from); 2]);
            }
            let before = compact.bytes();
            compact.remove_up_to(140_000);
            assert!(compact.bytes() < before * 2 / 3);
        }
    }

    #[test]
    fn the_search_for_the_first_member_begins_at_its_word() {
        let mut set = Sequences::from_iter(1..1 << CHUNK_BITS);
        let start = |set: &Sequences| match set {
            Sequences::Compressed(own) if let Chunk::Bitmap { start, .. } = own.by_key[&0] => {
                u64::from(start)
            }
            other => panic!("{other:?} is no bitmap"),
        };
        for taken in 1..60_000 {
            set.remove(taken);
            assert_eq!((set.first(), start(&set)), (Some(taken + 1), (taken + 1) / 64));
        }
        set.insert(70);
        assert_eq!((set.first(), set.first_from(71), start(&set)), (Some(70), Some(60_000), 1));
    }

    #[test]
    fn the_stored_encodings_do_not_change() {
        let set = Sequences::from_iter([1, 3, 62, 63, 64, 65, (1 << 32) - 1, 1 << 32]);
        let top = |byte| [0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, byte, 1];
        let words =
            [&[0, 0x8a][..], &top(0xc0)[1..], &[1, 3, 0xfe, 0xff, 0xff, 0x1f], &top(0x80), &[1, 1, 0, 0]];
        for set in [set.compacted(), set] {
            assert_eq!(encoded(&set, Sequences::encode), words.concat());
            assert_eq!(
                encoded(&set, Sequences::encode_runs),
                [4, 2, 4, 119, 3, 0xfd, 0xfe, 0xff, 0xff, 0x1f, 1]
            );
        }
    }

    #[test]
    fn the_memory_is_that_of_the_smallest_form_of_each_chunk() {
        let chunks = 4 * CHUNK_OVERHEAD_BYTES;
        let bytes = |is_member: fn(&u64) -> bool| {
            let set = Sequences::from_iter((1..4 << CHUNK_BITS).filter(is_member)).compacted();
            let decoded =
                Sequences::decode_runs(&mut Reader::new(&encoded(&set, Sequences::encode_runs))).unwrap();
            assert!(decoded == set && decoded.bytes() == set.bytes());
            set.bytes() - chunks
        };
        assert_eq!(bytes(|own| own % 2 == 1), 4 * 8_192);
        assert_eq!(bytes(|own| own % 64 == 1), 4 * 2_048);
        assert!(bytes(|own| own % 5_000 != 0) < 300);
    }
}
