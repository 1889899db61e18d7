//! The messages of a stream by sequence, as a list of pages. Gaps in the sequences take no memory.

use std::cell::Cell;
use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use super::page::{Lifetime, PAGE, PAGE_BITS, Page, SHARED_BYTES, Slot};
use crate::Timestamp;

/// The limits of an allocation that adjacent messages share.
const MIN_CHUNK: usize = 512;
const MAX_CHUNK: usize = 64 << 10;
/// Empty pages that the list may always keep.
const FREE_HOLES: usize = 64;

/// A page with its summary.
#[derive(Debug, Clone)]
struct Leaf {
    /// The sequences of the page without their offset bits.
    number: u64,
    /// The number of messages.
    live: usize,
    /// Shared with snapshots and copied on write.
    page: Arc<Page>,
    /// An upper bound of the messages' timestamps.
    newest: Timestamp,
    /// A lower bound of the timestamps that `max_age` applies to. A search for expired messages tightens it.
    oldest: Cell<Timestamp>,
}

/// The pages, sorted by number. The first and the last are not empty.
#[derive(Debug, Default)]
pub(super) struct Pages {
    leaves: VecDeque<Leaf>,
    holes: usize,
    messages: u64,
    /// The allocation for the next messages.
    chunk: BytesMut,
    /// The bytes and the number of the previous page's messages, as an estimate for the next.
    previous_page: (usize, usize),
}

#[inline]
fn split(sequence: u64) -> (u64, usize) {
    (sequence >> PAGE_BITS, sequence as usize & (PAGE - 1))
}

impl Pages {
    /// The number of messages.
    pub(super) fn messages(&self) -> u64 {
        self.messages
    }

    /// A copy that shares every page with this list.
    pub(super) fn share(&self) -> Self {
        Self { leaves: self.leaves.clone(), chunk: BytesMut::new(), ..*self }
    }

    /// Drops the pages that end before a sequence.
    pub(super) fn release_before(&mut self, sequence: u64) {
        let (Ok(at) | Err(at)) = self.find(split(sequence).0);
        for leaf in self.leaves.drain(..at) {
            self.messages -= leaf.live as u64;
            self.holes -= usize::from(leaf.live == 0);
        }
        self.trim();
    }

    /// Copies the parts of a message into the current allocation, or into its own if it is large.
    #[inline]
    pub(super) fn copy(&mut self, sequence: u64, parts: [&[u8]; 3]) -> Bytes {
        let length = parts.iter().map(|part| part.len()).sum();
        let mut own;
        let chunk = if length > SHARED_BYTES {
            own = BytesMut::with_capacity(length);
            &mut own
        } else {
            // An allocation that spans two pages is freed only with both, so only small pages share one.
            let own_chunk = self.previous_page.0 > SHARED_BYTES && self.starts_page(sequence);
            if self.chunk.capacity() < length || own_chunk {
                self.new_chunk(sequence, length);
            }
            &mut self.chunk
        };
        for part in parts {
            chunk.extend_from_slice(part);
        }
        chunk.split().freeze()
    }

    /// Adds a message with a sequence above all others.
    #[inline]
    pub(super) fn push(&mut self, sequence: u64, slot: Slot) {
        let (number, offset) = split(sequence);
        if self.starts_page(sequence) {
            self.new_page(number);
        }
        let Some(leaf) = self.leaves.back_mut() else { return };
        leaf.newest = leaf.newest.max(slot.timestamp);
        if slot.lifetime != Lifetime::Unlimited {
            leaf.oldest.set(leaf.oldest.get().min(slot.timestamp));
        }
        Arc::make_mut(&mut leaf.page).push(offset, slot);
        leaf.live += 1;
        self.messages += 1;
    }

    /// The message with this sequence.
    #[inline]
    pub(super) fn get(&self, sequence: u64) -> Option<&Slot> {
        let (number, offset) = split(sequence);
        let at = self.find(number).ok()?;
        self.leaves[at].page.get(offset)
    }

    /// Removes a message.
    pub(super) fn take(&mut self, sequence: u64) -> Option<Slot> {
        let (number, offset) = split(sequence);
        let at = self.find(number).ok()?;
        let leaf = &mut self.leaves[at];
        leaf.page.get(offset)?;
        leaf.live -= 1;
        // The first page usually empties soon, so compacting it would be wasted.
        let slot = Arc::make_mut(&mut leaf.page).take(offset, if at == 0 { None } else { Some(leaf.live) });
        self.messages -= 1;
        if leaf.live == 0 {
            *Arc::make_mut(&mut leaf.page) = Page::default();
            self.holes += 1;
            self.trim();
        }
        slot
    }

    /// The messages in a range, ascending.
    pub(super) fn scan(&self, range: RangeInclusive<u64>) -> Scan<'_> {
        let (number, offset) = split(*range.start());
        match self.find(number) {
            Ok(at) => Scan { pages: self, at, offset, end: *range.end() },
            Err(at) => Scan { pages: self, at, offset: 0, end: *range.end() },
        }
    }

    /// The messages from `from` down to `down_to`, descending.
    pub(super) fn scan_back(&self, from: u64, down_to: u64) -> ScanBack<'_> {
        let (number, offset) = split(from);
        match self.find(number) {
            Ok(at) => ScanBack { pages: self, at: Some(at), offset, end: down_to },
            Err(at) => ScanBack { pages: self, at: at.checked_sub(1), offset: PAGE - 1, end: down_to },
        }
    }

    /// The number of messages in a range.
    pub(super) fn count(&self, range: RangeInclusive<u64>) -> u64 {
        let (low, high) =
            (self.before(*range.start()), range.end().checked_add(1).map(|end| self.before(end)));
        let (low_pages, low_rest) = low;
        let (high_pages, high_rest) = high.unwrap_or((self.leaves.len(), 0));
        let between: usize = self.leaves.range(low_pages..high_pages).map(|leaf| leaf.live).sum();
        (between + high_rest).saturating_sub(low_rest) as u64
    }

    /// The first sequence at or after this one that has no message.
    pub(super) fn next_gap(&self, sequence: u64) -> u64 {
        let (number, mut offset) = split(sequence);
        let Ok(start) = self.find(number) else { return sequence };
        let mut expected = number;
        for leaf in self.leaves.range(start..) {
            if leaf.number != expected {
                break;
            }
            if let Some(gap) = leaf.page.next_gap(offset) {
                return (leaf.number << PAGE_BITS) + gap as u64;
            }
            (expected, offset) = (expected + 1, 0);
        }
        expected << PAGE_BITS
    }

    /// The first message, by sequence, that was stored at or after a time.
    pub(super) fn at_time(&self, time: Timestamp) -> Option<u64> {
        let leaves = self.leaves.iter().enumerate().filter(|(_, leaf)| leaf.live > 0 && leaf.newest >= time);
        for (at, leaf) in leaves {
            let found = self.scan_page(at).find(|(_, slot)| slot.timestamp >= time);
            if let Some((offset, _)) = found {
                return Some((leaf.number << PAGE_BITS) + offset as u64);
            }
        }
        None
    }

    /// Calls `visit` with each message that `max_age` applies to and that was stored at or before a time,
    /// ascending, until it returns false.
    pub(super) fn for_each_aged(&self, before: Timestamp, visit: &mut dyn FnMut(u64) -> bool) {
        let leaves =
            self.leaves.iter().enumerate().filter(|(_, leaf)| leaf.live > 0 && leaf.oldest.get() <= before);
        for (at, leaf) in leaves {
            let mut oldest = Timestamp(i64::MAX);
            for (offset, slot) in self.scan_page(at).filter(|(_, slot)| slot.lifetime != Lifetime::Unlimited)
            {
                oldest = oldest.min(slot.timestamp);
                if slot.timestamp <= before && !visit((leaf.number << PAGE_BITS) + offset as u64) {
                    return;
                }
            }
            leaf.oldest.set(oldest);
        }
    }

    /// The size of the pages with their messages, plus the unused part of the current allocation.
    #[cfg(test)]
    pub(super) fn memory(&self) -> usize {
        let pages: usize = self.leaves.iter().map(|leaf| leaf.page.memory()).sum();
        self.leaves.capacity() * size_of::<Leaf>() + pages + self.chunk.capacity()
    }

    fn scan_page(&self, at: usize) -> impl Iterator<Item = (usize, &Slot)> {
        let page = &self.leaves[at].page;
        let mut offset = 0;
        std::iter::from_fn(move || {
            let (found, slot) = page.next(offset)?;
            offset = found + 1;
            Some((found, slot))
        })
    }

    /// The index of a sequence's leaf, and the number of messages before it in that leaf.
    fn before(&self, sequence: u64) -> (usize, usize) {
        let (number, offset) = split(sequence);
        match self.find(number) {
            Ok(at) => (at, self.leaves[at].page.count_before(offset)),
            Err(at) => (at, 0),
        }
    }

    /// The index of the leaf with a number, or of the first with a greater one.
    #[inline]
    fn find(&self, number: u64) -> Result<usize, usize> {
        let Some(first) = self.leaves.front() else { return Err(0) };
        let Some(guess) = number.checked_sub(first.number) else { return Err(0) };
        // This is the index if no page is missing.
        if let Ok(guess) = usize::try_from(guess)
            && self.leaves.get(guess).is_some_and(|leaf| leaf.number == number)
        {
            return Ok(guess);
        }
        self.leaves.binary_search_by_key(&number, |leaf| leaf.number)
    }

    #[inline]
    fn starts_page(&self, sequence: u64) -> bool {
        self.leaves.back().is_none_or(|leaf| leaf.number != sequence >> PAGE_BITS)
    }

    fn new_page(&mut self, number: u64) {
        if let Some(last) = self.leaves.back() {
            self.previous_page = (last.page.allocated(), last.page.slots());
        }
        let page = Arc::new(Page::with_capacity(self.previous_page.1));
        let (newest, oldest) = (Timestamp(i64::MIN), Cell::new(Timestamp(i64::MAX)));
        self.leaves.push_back(Leaf { number, live: 0, page, newest, oldest });
    }

    /// Allocates room for a message and for the expected rest of its page.
    fn new_chunk(&mut self, sequence: u64, length: usize) {
        let mut room = self.previous_page.0;
        if let Some(last) = self.leaves.back().filter(|_| !self.starts_page(sequence)) {
            let (_, offset) = split(sequence);
            room = last.page.allocated() * (PAGE - offset) / offset.max(1);
            if self.leaves.len() == 1 {
                // Many streams stay small, so the first page grows by doubling.
                room = room.min(last.page.allocated());
            }
        }
        self.chunk = BytesMut::with_capacity(room.clamp(MIN_CHUNK, MAX_CHUNK).max(length));
    }

    /// Drops empty pages at both ends, and those in between if there are many.
    fn trim(&mut self) {
        while self.leaves.front().is_some_and(|leaf| leaf.live == 0) {
            self.leaves.pop_front();
            self.holes -= 1;
        }
        while self.leaves.back().is_some_and(|leaf| leaf.live == 0) {
            self.leaves.pop_back();
            self.holes -= 1;
        }
        if self.holes > FREE_HOLES + self.leaves.len() / 2 {
            self.leaves.retain(|leaf| leaf.live > 0);
            self.holes = 0;
        }
        if self.leaves.is_empty() {
            *self = Self { previous_page: self.previous_page, ..Self::default() };
        }
    }
}

/// An iterator over messages in ascending order.
pub(super) struct Scan<'a> {
    pages: &'a Pages,
    at: usize,
    offset: usize,
    end: u64,
}

impl<'a> Iterator for Scan<'a> {
    type Item = (u64, &'a Slot);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let leaf = self.pages.leaves.get(self.at)?;
            if let Some((offset, slot)) = leaf.page.next(self.offset) {
                self.offset = offset + 1;
                let sequence = (leaf.number << PAGE_BITS) + offset as u64;
                return (sequence <= self.end).then_some((sequence, slot));
            }
            (self.at, self.offset) = (self.at + 1, 0);
        }
    }
}

/// An iterator over messages in descending order.
pub(super) struct ScanBack<'a> {
    pages: &'a Pages,
    at: Option<usize>,
    offset: usize,
    end: u64,
}

impl<'a> Iterator for ScanBack<'a> {
    type Item = (u64, &'a Slot);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let at = self.at?;
            let leaf = self.pages.leaves.get(at)?;
            let found = leaf.page.previous(self.offset);
            if let Some((offset, _)) = found.filter(|(offset, _)| *offset > 0) {
                self.offset = offset - 1;
            } else {
                (self.at, self.offset) = (at.checked_sub(1), PAGE - 1);
            }
            if let Some((offset, slot)) = found {
                let sequence = (leaf.number << PAGE_BITS) + offset as u64;
                return (sequence >= self.end).then_some((sequence, slot));
            }
        }
    }
}
