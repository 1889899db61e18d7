//! The rules that say which blocks are worth a compaction.

use super::block::{Block, IndexLocation};

/// A block is compacted when less than one part in this many of its bytes or messages is live.
const LIVE_DIVISOR: u64 = 2;
/// A block below one part in this many of the block size is merged with a neighbour.
const SMALL_DIVISOR: u64 = 4;
/// That neighbour needs one part in this many of its size. Otherwise each of a series of short blocks would copy all earlier ones.
const NEIGHBOUR_DIVISOR: u64 = 2;
/// The active block is closed for compaction only from this size.
const EARLY_CLOSE_BYTES_MIN: u32 = 64 << 10;
/// When space is short, a block is worth rewriting if one part in this many of its messages is deleted.
const DEAD_DIVISOR: u64 = 16;

pub(crate) fn is_wasteful(block: &Block) -> bool {
    block.live_bytes.saturating_mul(LIVE_DIVISOR) < u64::from(block.meta.len)
        || u64::from(block.live) * LIVE_DIVISOR < u64::from(block.meta.slots)
}

/// Whether the active block has so many deleted messages that it should be closed and compacted.
pub(crate) fn should_close(block: &Block) -> bool {
    block.meta.len >= EARLY_CLOSE_BYTES_MIN && block.meta.slots > block.live && is_wasteful(block)
}

/// Estimated size of a block's deleted messages, if they are worth a rewrite when space is short.
pub(crate) fn reclaimable_bytes(block: &Block) -> Option<u64> {
    let (dead, slots) = (u64::from(block.meta.slots - block.live), u64::from(block.meta.slots));
    let is_small =
        matches!(block.index_location, IndexLocation::Active) && block.meta.len < EARLY_CLOSE_BYTES_MIN;
    (dead > 0 && dead * DEAD_DIVISOR >= slots && !is_small).then(|| u64::from(block.meta.len) * dead / slots)
}

/// Whether a block can be the source of a compaction.
pub(crate) fn is_copyable(block: &Block) -> bool {
    !matches!(block.index_location, IndexLocation::Active) && block.live > 0
}

pub(crate) fn is_small(block: &Block, block_bytes: u32) -> bool {
    u64::from(block.meta.len) < u64::from(block_bytes) / SMALL_DIVISOR
}

/// Whether a copy that begins with `first` and has so many bytes has room for the block `next`.
pub(crate) fn fits(first: &Block, bytes: u64, next: &Block, block_bytes: u32) -> bool {
    bytes + next.live_bytes <= u64::from(block_bytes)
        && next.meta.last - first.meta.base < u64::from(u32::MAX)
}

/// Whether a compaction should begin with this block.
pub(super) fn is_due(block: &Block, next: Option<&Block>, block_bytes: u32) -> bool {
    // A small block that cannot be merged would be copied alone at every checkpoint.
    let joins = |next: &Block| {
        is_copyable(next)
            && is_small(next, block_bytes)
            && next.live_bytes >= block.live_bytes / NEIGHBOUR_DIVISOR
            && fits(block, block.live_bytes, next, block_bytes)
    };
    is_copyable(block)
        && (is_wasteful(block) && block.meta.slots > block.live
            || is_small(block, block_bytes) && next.is_some_and(joins))
}
