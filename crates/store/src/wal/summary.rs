//! Record summaries: the group, kind and index of every record, repeated in a later disk page.
//!
//! A summary lists all records that start in a byte range of a segment. The ranges of a segment's summaries
//! are contiguous. The last range is summarized by the first frame of the next segment.

use std::collections::VecDeque;
use std::ops::Range;

use super::GroupId;
use super::format::{Body, DATA_START, Item};
use crate::record::{u32_at, u64_at};

/// The unit in which disks lose data. A summary never shares a page with a record that it lists.
pub(super) const PAGE_BYTES: u64 = 4096;
const FIXED_BYTES: usize = 16;
const ITEM_BYTES: usize = 21;

/// A decoded summary.
pub(super) struct Summary<'a> {
    pub(super) segment: u64,
    pub(super) range: Range<u64>,
    items: &'a [u8],
}

impl<'a> Summary<'a> {
    pub(super) fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (fixed, items) = bytes.split_at_checked(FIXED_BYTES)?;
        let range = u32_at(fixed, 8).into()..u32_at(fixed, 12).into();
        items.len().is_multiple_of(ITEM_BYTES).then_some(Self { segment: u64_at(fixed, 0), range, items })
    }

    pub(super) fn items(&self) -> impl Iterator<Item = Item> {
        self.items.chunks(ITEM_BYTES).map(|bytes| Item {
            offset: u32_at(bytes, 0).into(),
            kind: bytes[4],
            group: GroupId(u64_at(bytes, 5)),
            index: u64_at(bytes, 13),
        })
    }
}

/// The records of a segment that no summary lists yet: those of about its last two pages.
#[derive(Debug)]
pub(super) struct Unsummarized {
    /// Where the range of the next summary starts.
    start: u64,
    /// Each with the end offset of its frame.
    items: VecDeque<(Item, u64)>,
}

impl Default for Unsummarized {
    fn default() -> Self {
        Self { start: DATA_START, items: VecDeque::new() }
    }
}

impl Unsummarized {
    pub(super) fn push(&mut self, item: Item, end: u64) {
        self.items.push_back((item, end));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Body length of a summary of all waiting records.
    pub(super) fn body_length(&self) -> usize {
        Body::Summary(&[]).length() + FIXED_BYTES + ITEM_BYTES * self.items.len()
    }

    /// The end of the last record that a summary written at `offset` may list, if there is one.
    pub(super) fn due(&self, offset: u64) -> Option<u64> {
        let page = offset - offset % PAGE_BYTES;
        self.items.iter().map(|(_, end)| *end).take_while(|end| *end <= page).last()
    }

    /// Leaves the bytes before `offset` out of future summaries.
    pub(super) fn skip_to(&mut self, offset: u64) {
        self.start = self.start.max(offset);
        let count = self.items.partition_point(|(item, _)| item.offset < offset);
        self.items.drain(..count);
    }

    /// Encodes the summary of the records before `end`.
    pub(super) fn encode(&self, segment: u64, end: u64) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.body_length());
        bytes.extend_from_slice(&segment.to_le_bytes());
        bytes.extend_from_slice(&(self.start.min(end) as u32).to_le_bytes());
        bytes.extend_from_slice(&(end as u32).to_le_bytes());
        for (item, _) in self.items.iter().take_while(|(item, _)| item.offset < end) {
            bytes.extend_from_slice(&(item.offset as u32).to_le_bytes());
            bytes.push(item.kind);
            bytes.extend_from_slice(&item.group.0.to_le_bytes());
            bytes.extend_from_slice(&item.index.to_le_bytes());
        }
        bytes
    }
}
