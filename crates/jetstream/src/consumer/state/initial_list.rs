//! The memory that the initial values of a `last_per_subject` consumer need.

use super::chunk::{BITMAP_BYTES, CHUNK_BITS, CHUNK_OVERHEAD_BYTES};
use super::sequences::Sequences;

/// The store keeps the encoded list of the last checkpoint, and copies it four times to write the next one. A start
/// needs up to twice as much, which the reserves of the memory budget cover.
const ENCODED_COPIES: u64 = 5;

/// Checkpoints save more initial values as runs.
pub(crate) const INITIAL_LISTED_MAX: usize = 128;

/// The usual size of an encoded run.
const RUN_BYTES: u64 = 4;

/// The size of a compacted list in bytes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Size {
    /// The charge if only the leader has the list.
    pub(crate) memory: u64,
    /// At most, in a checkpoint.
    encoded: u64,
}

impl Size {
    /// In the encoding that a checkpoint gives it.
    pub(crate) fn of(list: &Sequences) -> Self {
        let [chunks, runs] = list.chunks_and_runs().map(|own| own as u64);
        let size = Self::listed(list.bytes() as u64, list.len() as u64, chunks);
        let has_runs = list.len() > INITIAL_LISTED_MAX;
        if has_runs { Self { encoded: size.encoded.min(RUN_BYTES * (runs + chunks)), ..size } } else { size }
    }

    /// An upper bound for this many members among `span` consecutive sequences.
    pub(crate) fn at_most(members: u64, span: u64) -> Self {
        let chunks = members.min((span >> CHUNK_BITS) + 2);
        // A chunk's list may have twice the capacity that it needs, and starts with four entries.
        let lists = (members * 2 + chunks * 2) * size_of::<u16>() as u64;
        let memory = lists.min(chunks * BITMAP_BYTES as u64) + chunks * CHUNK_OVERHEAD_BYTES as u64;
        Self::listed(memory, members, chunks)
    }

    /// As differences in varints. A chunk has room for 512 of two bytes or more, and for a few of three or more.
    fn listed(memory: u64, members: u64, chunks: u64) -> Self {
        Self { memory, encoded: members + members.min(chunks * 512) + chunks * 16 }
    }

    /// The charge on each replica if the committed state has the list, and so the leader's copy, checkpoints and snapshots.
    pub(crate) fn committed(self) -> u64 {
        2 * self.memory + ENCODED_COPIES * self.encoded
    }
}

#[cfg(test)]
mod tests {
    use codec::Put;

    use super::*;

    #[test]
    fn the_size_of_a_list_is_bounded_at_any_density() {
        for members in [INITIAL_LISTED_MAX as u64, 20_000] {
            for gap in [1, 5, 17, 127, 128, 16_384, 65_536, 1 << 30] {
                let list = Sequences::from_iter((1..=members).map(|number| number * gap)).compacted();
                let mut encoded = Vec::new();
                if list.len() > INITIAL_LISTED_MAX {
                    list.encode_runs(&mut encoded);
                } else {
                    list.iter().for_each(|_| encoded.put_varint(gap));
                }
                let (size, bound) = (Size::of(&list), Size::at_most(members, members * gap));
                assert!(size.memory <= bound.memory, "{gap}: {size:?} {bound:?}");
                assert!((encoded.len() as u64..=bound.encoded).contains(&size.encoded), "{gap}: {size:?}");
            }
        }
        // Two million keys with a history of five.
        assert!(Size::at_most(2_000_000, 10_000_000).memory < 1_300_000);
    }
}
