//! The ids of a window, oldest first, in the encoding of a checkpoint's runs.
//!
//! The store keeps every item of its last checkpoint in memory. A run is therefore a slice of a closed chunk, and no copy.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};
use store::Timestamp;

use super::IdDigest;
use super::paged::shrink;

/// Length of an id in a run.
pub(super) const SEEN_BYTES: usize = 32;
/// The length at which a chunk is closed. A restored one can be longer.
const CHUNK_BYTES: usize = 64 << 10;
/// Memory of a closed chunk besides its ids: its reference count, and its name and entry among the store's items.
const CHUNK_OVERHEAD_BYTES: usize = 160;

#[derive(Debug, Clone, Copy)]
pub(super) struct Seen {
    pub(super) digest: IdDigest,
    pub(super) sequence: u64,
    pub(super) timestamp: Timestamp,
}

impl Seen {
    #[inline]
    pub(super) fn decode(mut record: &[u8]) -> Self {
        let mut digest = IdDigest::default();
        record.copy_to_slice(&mut digest.0);
        Self { digest, sequence: record.get_u64_le(), timestamp: Timestamp(record.get_i64_le()) }
    }
}

/// An offset counts the bytes of all records that were ever added.
#[derive(Debug, Default)]
pub(super) struct Records {
    /// Each with its offset. The first may begin with records that have left.
    closed: VecDeque<(u64, Bytes)>,
    open: Vec<u8>,
    open_offset: u64,
    /// The offset of the oldest record.
    oldest: u64,
}

impl Records {
    #[inline]
    pub(super) fn len(&self) -> usize {
        ((self.open_offset - self.oldest) as usize + self.open.len()) / SEEN_BYTES
    }

    /// The allocated bytes.
    pub(super) fn bytes(&self) -> usize {
        let closed = self.closed.front().map_or(0, |(offset, _)| (self.open_offset - offset) as usize);
        let list = self.closed.capacity() * size_of::<(u64, Bytes)>();
        closed + self.closed.len() * CHUNK_OVERHEAD_BYTES + list + self.open.capacity()
    }

    /// The record at a position below [`Self::len`].
    #[inline]
    pub(super) fn get(&self, position: usize) -> Seen {
        Seen::decode(self.rest_of_chunk(position).0)
    }

    #[inline]
    pub(super) fn front(&self) -> Option<Seen> {
        (self.len() > 0).then(|| self.get(0))
    }

    #[inline]
    pub(super) fn back(&self) -> Option<Seen> {
        Some(self.get(self.len().checked_sub(1)?))
    }

    pub(super) fn push_back(&mut self, seen: Seen) {
        if self.open.len() == self.open.capacity() {
            // Admission expects small steps, so the chunk grows by an eighth.
            self.open.reserve_exact(SEEN_BYTES * (1 + self.open.len() / SEEN_BYTES / 8));
        }
        self.open.put_slice(&seen.digest.0);
        self.open.put_u64_le(seen.sequence);
        self.open.put_i64_le(seen.timestamp.0);
        if self.open.len() >= CHUNK_BYTES {
            self.close();
        }
    }

    /// Adds whole records without copying them.
    pub(super) fn push_run(&mut self, run: Bytes) {
        self.close();
        self.push_chunk(run);
    }

    /// Removes the oldest record, which must exist.
    pub(super) fn pop_front(&mut self) {
        if self.closed.is_empty() {
            self.close();
        }
        self.oldest += SEEN_BYTES as u64;
        if self.len() == 0 {
            *self = Self::default();
        } else if self.closed.get(1).map_or(self.open_offset, |(offset, _)| *offset) == self.oldest {
            self.closed.pop_front();
            shrink(&mut self.closed);
        }
    }

    /// Closes the open chunk, so that runs can share it.
    pub(super) fn close(&mut self) {
        let open = std::mem::take(&mut self.open);
        self.push_chunk(Bytes::copy_from_slice(&open));
    }

    /// The number of records up to a sequence.
    pub(super) fn count_up_to(&self, sequence: u64) -> usize {
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = low.midpoint(high);
            if self.get(middle).sequence <= sequence {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }

    /// The records at these positions, as one run for each chunk. Each has its last sequence.
    pub(super) fn runs(&self, mut positions: Range<usize>) -> Vec<(u64, Bytes)> {
        let mut runs = Vec::new();
        while !positions.is_empty() {
            let (rest, chunk) = self.rest_of_chunk(positions.start);
            let run = &rest[..rest.len().min(positions.len() * SEEN_BYTES)];
            positions.start += run.len() / SEEN_BYTES;
            let run = chunk.map_or_else(|| Bytes::copy_from_slice(run), |chunk| chunk.slice_ref(run));
            runs.push((self.get(positions.start - 1).sequence, run));
        }
        runs
    }

    fn push_chunk(&mut self, chunk: Bytes) {
        if !chunk.is_empty() {
            let offset = self.open_offset;
            self.open_offset += chunk.len() as u64;
            self.closed.push_back((offset, chunk));
        }
    }

    /// The records from a position to the end of their chunk, and the chunk if it is closed.
    #[inline]
    fn rest_of_chunk(&self, position: usize) -> (&[u8], Option<&Bytes>) {
        let offset = self.oldest + (position * SEEN_BYTES) as u64;
        if let Some(at) = offset.checked_sub(self.open_offset) {
            return (&self.open[at as usize..], None);
        }
        let number = match position {
            0 => 0,
            _ => self.closed.partition_point(|(start, _)| *start <= offset) - 1,
        };
        let (start, chunk) = &self.closed[number];
        (&chunk[(offset - start) as usize..], Some(chunk))
    }
}
