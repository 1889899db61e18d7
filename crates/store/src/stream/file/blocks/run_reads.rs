//! The reads of a store that go to a run instead of a block's index.

use bytes::Bytes;

use super::Blocks;
use crate::stream::Error;
use crate::stream::file::files::cache::{Cached, Part};
use crate::stream::file::files::run::{Run, open_page};
use crate::stream::file::files::shared::run_name;
use crate::stream::file::format::table::{Fault, PageRef, Pages};

/// What a cold read loads for a query that is likely to need the following pages too.
const SCAN_BYTES: u32 = 128 << 10;

/// Reads a run, and charges the store's meter.
struct MeteredPages<'a> {
    blocks: &'a Blocks,
    run: &'a Run,
    load_min: u32,
}

impl Pages for MeteredPages<'_> {
    fn page(&self, reference: PageRef) -> Result<Bytes, Fault> {
        let (shared, run) = (&*self.blocks.shared, self.run);
        let path = || shared.path(&run_name(run.id));
        let file = self.blocks.cached_file(run.cache_key(shared, Part::File), path)?;
        let stored =
            self.blocks.read(&file, path, (reference.at, reference.length as usize), self.load_min)?;
        open_page(shared, run.id, reference, stored)
    }
}

/// The same through the cache.
struct CachedPages<'a>(MeteredPages<'a>);

impl Pages for CachedPages<'_> {
    fn page(&self, reference: PageRef) -> Result<Bytes, Fault> {
        let shared = &*self.0.blocks.shared;
        let key = self.0.run.cache_key(shared, Part::Page(reference.at));
        if let Some(Cached::Page(page)) = shared.cache().get(key) {
            return Ok(page);
        }
        let page = self.0.page(reference)?;
        shared.cache().put(key, Cached::Page(page.clone()));
        Ok(page)
    }
}

impl Blocks {
    /// The pages for one pass over a whole run, which would empty the cache.
    pub(crate) fn uncached_pages<'a>(&'a self, run: &'a Run) -> impl Pages + 'a {
        MeteredPages { blocks: self, run, load_min: 0 }
    }

    /// Runs a query on a run. Returns `None` if the run cannot be read, so that the blocks' indexes have to answer.
    pub(crate) fn read_run<T>(
        &self,
        run: &Run,
        is_scan: bool,
        query: impl FnOnce(&dyn Pages) -> Result<T, Fault>,
    ) -> Result<Option<T>, Error> {
        let load_min = if is_scan { SCAN_BYTES } else { 0 };
        match query(&CachedPages(MeteredPages { blocks: self, run, load_min })) {
            Err(Fault::Store(cold @ Error::Cold(_))) => Err(cold),
            result => Ok(result.inspect_err(|fault| run.note_fault(&self.shared, fault)).ok()),
        }
    }
}
