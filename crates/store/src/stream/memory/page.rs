//! A page of messages with adjacent sequences. It is compacted when less than half of its memory is in use.

use bytes::{Bytes, BytesMut};

use crate::Timestamp;
use crate::stream::{Message, SubjectId};

/// The bits of a sequence that are its offset in the page.
pub(super) const PAGE_BITS: u32 = 8;
/// Sequences that a page covers.
pub(super) const PAGE: usize = 1 << PAGE_BITS;
const WORDS: usize = PAGE / u64::BITS as usize;
/// A longer message has its own allocation. Shorter ones share one with their neighbours.
pub(super) const SHARED_BYTES: usize = 4096;

/// How a message expires. The store keeps the time of a per-message TTL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lifetime {
    MaxAge,
    OwnAndMaxAge,
    Unlimited,
}

/// A stored message.
#[derive(Debug, Clone)]
pub(super) struct Slot {
    /// Subject, headers and payload; empty once it is removed.
    pub(super) data: Bytes,
    pub(super) timestamp: Timestamp,
    pub(super) subject: SubjectId,
    pub(super) subject_len: u32,
    pub(super) headers_len: u32,
    pub(super) lifetime: Lifetime,
}

impl Slot {
    #[inline]
    pub(super) fn subject_bytes(&self) -> &[u8] {
        &self.data[..self.subject_len as usize]
    }

    #[inline]
    pub(super) fn subject(&self) -> Bytes {
        self.data.slice(..self.subject_len as usize)
    }

    pub(super) fn message(&self, sequence: u64) -> Message {
        let headers = self.subject_len as usize;
        let payload = headers + self.headers_len as usize;
        Message {
            sequence,
            timestamp: self.timestamp,
            subject: self.data.slice(..headers),
            headers: self.data.slice(headers..payload),
            payload: self.data.slice(payload..),
        }
    }

    /// The bytes that it takes of a shared allocation.
    fn shared(&self) -> usize {
        if self.data.len() > SHARED_BYTES { 0 } else { self.data.len() }
    }
}

/// One bit for each offset of a page.
#[derive(Debug, Default, Clone, Copy)]
struct Bits([u64; WORDS]);

impl Bits {
    #[inline]
    fn get(&self, offset: usize) -> bool {
        self.0[offset / 64] >> (offset % 64) & 1 == 1
    }

    #[inline]
    fn set(&mut self, offset: usize) {
        self.0[offset / 64] |= 1 << (offset % 64);
    }

    #[inline]
    fn clear(&mut self, offset: usize) {
        self.0[offset / 64] &= !(1 << (offset % 64));
    }

    /// The number of set bits before an offset, which may be [`PAGE`].
    #[inline]
    fn before(&self, offset: usize) -> usize {
        let whole: u32 = self.0[..offset / 64].iter().map(|word| word.count_ones()).sum();
        let rest =
            self.0.get(offset / 64).map_or(0, |word| (word & !(u64::MAX << (offset % 64))).count_ones());
        (whole + rest) as usize
    }

    /// The first set bit at or after an offset; with `flip`, the first clear one.
    #[inline]
    fn next(&self, offset: usize, flip: bool) -> Option<usize> {
        let flip = if flip { u64::MAX } else { 0 };
        let mut word = offset / 64;
        let mut bits = (*self.0.get(word)? ^ flip) & (u64::MAX << (offset % 64));
        while bits == 0 {
            word += 1;
            bits = *self.0.get(word)? ^ flip;
        }
        Some(word * 64 + bits.trailing_zeros() as usize)
    }

    /// The last set bit at or before an offset.
    #[inline]
    fn previous(&self, offset: usize) -> Option<usize> {
        let mut word = offset / 64;
        let mut bits = self.0[word] & (u64::MAX >> (63 - offset % 64));
        while bits == 0 {
            word = word.checked_sub(1)?;
            bits = self.0[word];
        }
        Some(word * 64 + 63 - bits.leading_zeros() as usize)
    }
}

/// The messages of a page.
#[derive(Debug, Default, Clone)]
pub(super) struct Page {
    /// Offsets that have a message.
    live: Bits,
    /// Offsets that have a slot, including removed messages.
    stored: Bits,
    /// Indexed by the offset's rank in `stored`.
    slots: Vec<Slot>,
    /// The first stored offset, and whether the stored offsets are contiguous.
    base: usize,
    gapless: bool,
    /// Bytes of shared allocations that all slots take, and that the live ones take.
    allocated: usize,
    used: usize,
}

impl Page {
    pub(super) fn with_capacity(slots: usize) -> Self {
        Self { slots: Vec::with_capacity(slots), ..Self::default() }
    }

    /// Bytes of shared allocations that its slots take.
    pub(super) fn allocated(&self) -> usize {
        self.allocated
    }

    /// Its size with its messages, except those that have their own allocation.
    #[cfg(test)]
    pub(super) fn memory(&self) -> usize {
        size_of::<Self>() + self.slots.capacity() * size_of::<Slot>() + self.allocated
    }

    /// The number of slots.
    pub(super) fn slots(&self) -> usize {
        self.slots.len()
    }

    /// Appends a message.
    #[inline]
    pub(super) fn push(&mut self, offset: usize, slot: Slot) {
        if self.slots.is_empty() {
            (self.base, self.gapless) = (offset, true);
        } else {
            self.gapless &= offset == self.base + self.slots.len();
        }
        self.stored.set(offset);
        self.live.set(offset);
        self.allocated += slot.shared();
        self.used += slot.shared();
        self.slots.push(slot);
    }

    /// The message at an offset.
    #[inline]
    pub(super) fn get(&self, offset: usize) -> Option<&Slot> {
        if self.live.get(offset) { self.slots.get(self.slot(offset)) } else { None }
    }

    /// The first message at or after an offset.
    #[inline]
    pub(super) fn next(&self, offset: usize) -> Option<(usize, &Slot)> {
        let offset = self.live.next(offset, false)?;
        Some((offset, self.slots.get(self.slot(offset))?))
    }

    /// The last message at or before an offset.
    #[inline]
    pub(super) fn previous(&self, offset: usize) -> Option<(usize, &Slot)> {
        let offset = self.live.previous(offset)?;
        Some((offset, self.slots.get(self.slot(offset))?))
    }

    /// The first offset at or after this one that has no message.
    pub(super) fn next_gap(&self, offset: usize) -> Option<usize> {
        self.live.next(offset, true)
    }

    /// The number of messages before an offset, which may be [`PAGE`].
    pub(super) fn count_before(&self, offset: usize) -> usize {
        self.live.before(offset)
    }

    /// Removes the message at an offset, which must have one. `live` is the number left, or `None` to prevent
    /// compaction.
    pub(super) fn take(&mut self, offset: usize, live: Option<usize>) -> Option<Slot> {
        let at = self.slot(offset);
        let slot = self.slots.get_mut(at)?;
        self.live.clear(offset);
        let empty = Slot { data: Bytes::new(), ..*slot };
        let slot = std::mem::replace(slot, empty);
        self.used -= slot.shared();
        if let Some(live) = live.filter(|live| *live > 0) {
            let few = live * 2 < self.slots.len();
            if few || (self.used * 2 < self.allocated && self.allocated > SHARED_BYTES) {
                self.rewrite();
            }
        }
        Some(slot)
    }

    #[inline]
    fn slot(&self, offset: usize) -> usize {
        if self.gapless { offset - self.base } else { self.stored.before(offset) }
    }

    /// Compacts the page. The memory of removed messages is freed once no reader holds it.
    fn rewrite(&mut self) {
        let mut data = BytesMut::with_capacity(self.used);
        let (live, stored, mut offset) = (self.live, self.stored, 0);
        self.slots.retain_mut(|slot| {
            let Some(own) = stored.next(offset, false) else { return false };
            offset = own + 1;
            if !live.get(own) {
                return false;
            }
            if slot.shared() > 0 {
                data.extend_from_slice(&slot.data);
                slot.data = data.split().freeze();
            }
            true
        });
        self.slots.shrink_to_fit();
        self.stored = live;
        self.allocated = self.used;
        let first = live.next(0, false).unwrap_or(0);
        self.base = first;
        self.gapless = live.next(first, true).unwrap_or(PAGE) == first + self.slots.len();
    }
}
