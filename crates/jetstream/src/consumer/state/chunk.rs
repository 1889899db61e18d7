//! The members of a [set](super::sequences) among 65,536 consecutive sequences, as offsets from the first of those.

pub(super) const CHUNK_BITS: u32 = u16::BITS;
/// The size of a chunk's bitmap.
pub(super) const BITMAP_BYTES: usize = (1 << CHUNK_BITS) / 8;
/// A chunk's entry in the map, and its header.
pub(super) const CHUNK_OVERHEAD_BYTES: usize = 96;
/// A longer list would be larger than the bitmap. A bitmap becomes a list again at half of this.
const LISTED_MAX: usize = BITMAP_BYTES / size_of::<u16>();

#[derive(Debug, Clone)]
pub(super) enum Chunk {
    List(Vec<u16>),
    /// `start` is the first word with a member, so that taking the members in order searches each word once.
    Bitmap {
        words: Box<[u64]>,
        len: u32,
        start: u16,
    },
    /// The first and last member of each run.
    Runs(Vec<(u16, u16)>),
}

impl Chunk {
    /// The smallest form of these runs.
    pub(super) fn of_runs(mut runs: Vec<(u16, u16)>) -> Self {
        runs.shrink_to_fit();
        let len = runs.iter().map(|(first, last)| usize::from(last - first) + 1).sum::<usize>();
        let (is_smallest, chunk) = (2 * runs.len() < len.min(LISTED_MAX), Self::Runs(runs));
        if is_smallest { chunk } else { chunk.without_runs(len) }
    }

    /// The list or the bitmap of its `len` members, whichever is smaller.
    fn without_runs(&self, len: usize) -> Self {
        if len <= LISTED_MAX {
            let mut list = Vec::with_capacity(len);
            list.extend(self.words(0).flat_map(members).map(|offset| offset as u16));
            return Self::List(list);
        }
        let mut words = vec![0u64; BITMAP_BYTES / size_of::<u64>()].into_boxed_slice();
        self.words(0).for_each(|(number, bits)| words[number as usize] |= bits);
        Self::Bitmap { start: first_used(&words, 0).unwrap_or(0), words, len: len as u32 }
    }

    pub(super) fn bytes(&self) -> usize {
        let members = match self {
            Self::List(list) => list.capacity() * size_of::<u16>(),
            Self::Bitmap { .. } => BITMAP_BYTES,
            Self::Runs(runs) => runs.capacity() * size_of::<(u16, u16)>(),
        };
        members + CHUNK_OVERHEAD_BYTES
    }

    #[inline]
    pub(super) fn contains(&self, offset: u16) -> bool {
        match self {
            Self::Bitmap { words, .. } => words[usize::from(offset / 64)] >> (offset % 64) & 1 == 1,
            _ => self.first_from(offset) == Some(offset),
        }
    }

    /// The lowest member that is not below this offset.
    #[inline]
    pub(super) fn first_from(&self, offset: u16) -> Option<u16> {
        match self {
            Self::List(list) => list.get(list.partition_point(|own| *own < offset)).copied(),
            Self::Runs(runs) => Some(runs.get(runs.partition_point(|run| run.1 < offset))?.0.max(offset)),
            Self::Bitmap { words, start, .. } => {
                let (number, bits) = match words[usize::from(offset / 64)] & u64::MAX << (offset % 64) {
                    0 => first_used(words, (offset / 64 + 1).max(*start))
                        .map(|at| (at, words[usize::from(at)]))?,
                    bits => (offset / 64, bits),
                };
                Some(number * 64 + bits.trailing_zeros() as u16)
            }
        }
    }

    /// Ascending bitmaps of 64 offsets, each with its number, which may repeat. The first may have members before `first`.
    pub(super) fn words(&self, first: u16) -> impl Iterator<Item = (u64, u64)> {
        let (list, words, runs): (&[u16], &[u64], &[(u16, u16)]) = match self {
            Self::List(list) => (&list[list.partition_point(|own| *own < first)..], &[], &[]),
            Self::Bitmap { words, .. } => (&[], &words[usize::from(first / 64)..], &[]),
            Self::Runs(runs) => (&[], &[], &runs[runs.partition_point(|run| run.1 < first)..]),
        };
        let runs = runs.iter().flat_map(move |run| {
            let (first, last) = (u64::from(run.0.max(first)), u64::from(run.1));
            (first / 64..=last / 64).map(move |number| (number, mask(number, first, last)))
        });
        let listed = list.iter().map(|own| (u64::from(own / 64), 1 << (own % 64)));
        listed.chain(runs).chain((u64::from(first / 64)..).zip(words.iter().copied()))
    }

    /// Adds an offset that is no member, or removes one that is.
    pub(super) fn toggle(&mut self, offset: u16) {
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
            Self::List(list) => {
                match list.binary_search(&offset) {
                    Ok(at) => _ = list.remove(at),
                    Err(at) => list.insert(at, offset),
                }
                if list.len() > LISTED_MAX {
                    *self = self.without_runs(LISTED_MAX + 1);
                }
            }
            Self::Bitmap { words, len, start } => {
                let (word, bit) = (&mut words[usize::from(offset / 64)], 1 << (offset % 64));
                *word ^= bit;
                *len = if *word & bit == 0 { *len - 1 } else { *len + 1 };
                *start = first_used(words, (offset / 64).min(*start)).unwrap_or(0);
                if *len as usize == LISTED_MAX / 2 {
                    *self = self.without_runs(LISTED_MAX / 2);
                }
            }
        }
    }
}

/// The number of the first word from this one on that has a member.
#[inline]
fn first_used(words: &[u64], from: u16) -> Option<u16> {
    words[usize::from(from)..].iter().position(|bits| *bits != 0).map(|at| from + at as u16)
}

/// The bits from `first` to `last` in the word with this number, which must have some of them.
pub(super) fn mask(number: u64, first: u64, last: u64) -> u64 {
    (u64::MAX << first.saturating_sub(number * 64)) & (u64::MAX >> (number * 64 + 63).saturating_sub(last))
}

/// The members in a word with its number.
pub(super) fn members((number, mut bits): (u64, u64)) -> impl Iterator<Item = u64> {
    std::iter::from_fn(move || {
        let bit = (bits != 0).then(|| bits.trailing_zeros())?;
        bits &= bits - 1;
        Some(number * 64 + u64::from(bit))
    })
}
