//! The reads of a store that go to a run instead of a block's index.

use bytes::Bytes;

use super::block::Block;
use super::blocks::Blocks;
use super::cache::{Cached, Part};
use super::runs::run::{Run, open_page};
use super::runs::table::{Fault, PageRef, Pages};
use super::shared::run_name;
use crate::stream::Error;

/// What a cold read loads for a query that is likely to need the following pages too.
const SCAN_BYTES: u32 = 128 << 10;
/// Reading a block's index costs about as much as one lookup in its run for every so many slots.
const SLOTS_PER_LOOKUP: u32 = 32;
/// A reader that has advanced by at most this many sequences so many times goes through the whole block.
const NEAR_SEQUENCES: u64 = 32;
const NEAR_LOOKUPS: u32 = 4;

/// Reads a run through the cache.
struct CachedPages<'a> {
    blocks: &'a Blocks,
    run: &'a Run,
    load_min: u32,
}

impl Pages for CachedPages<'_> {
    fn page(&self, reference: PageRef) -> Result<Bytes, Fault> {
        let (shared, run) = (&*self.blocks.shared, self.run);
        let key = run.cache_key(shared, Part::Page(reference.at));
        if let Some(Cached::Page(page)) = shared.cache().get(key) {
            return Ok(page);
        }
        let path = || shared.path(&run_name(run.id));
        let file = self.blocks.cached_file(run.cache_key(shared, Part::File), path)?;
        let stored =
            self.blocks.read(&file, path, (reference.at, reference.length as usize), self.load_min)?;
        let page = open_page(shared, run.id, reference, stored)?;
        shared.cache().put(key, Cached::Page(page.clone()));
        Ok(page)
    }
}

impl Blocks {
    /// Runs a query on a run. Returns `None` if the run cannot be read, so that the blocks' indexes have to answer.
    pub(super) fn read_run<T>(
        &self,
        run: &Run,
        is_scan: bool,
        query: impl FnOnce(&dyn Pages) -> Result<T, Fault>,
    ) -> Result<Option<T>, Error> {
        match query(&CachedPages { blocks: self, run, load_min: if is_scan { SCAN_BYTES } else { 0 } }) {
            Err(Fault::Store(cold @ Error::Cold(_))) => Err(cold),
            result => Ok(result.inspect_err(|fault| run.note_fault(&self.shared, fault)).ok()),
        }
    }
}

/// Counts a lookup of one sequence. Returns false once the lookups have cost as much as the block's index, or soon will.
pub(super) fn is_lookup_cheaper(block: &Block, sequence: u64) -> bool {
    let ((previous, spent), price) =
        (block.lookups.get(), (block.meta.slots / SLOTS_PER_LOOKUP).max(NEAR_LOOKUPS));
    let cost = match sequence.abs_diff(previous) {
        0 => 0,
        1..=NEAR_SEQUENCES => price / NEAR_LOOKUPS,
        _ => 1,
    };
    block.lookups.set((sequence, spent.saturating_add(cost)));
    spent < price
}
