//! Loads the leaves of one table of a run ahead of a scan.
//!
//! The tables of a run alternate in its file. The kernel's read-ahead would load the other tables too, or start again with
//! small reads after each of their extents, and the scan would wait for the volume's latency each time.

use std::cell::Cell;
use std::ops::Range;

use bytes::Bytes;

use crate::stream::file::files::run::RunFile;
use crate::stream::file::format::table::{Fault, PageRef, Pages, children};

/// Linux may shorten a longer hint to its read-ahead, which has this size by default.
const PIECE_BYTES_MAX: u64 = if cfg!(test) { 1 << 10 } else { 128 << 10 };
/// The pieces in flight. They hide the latency of a cloud volume, and delay a commit by a few milliseconds at most.
const PIECES_AHEAD: usize = 8;

/// The pages of a run, for a scan of one whole table.
pub(super) struct ReadAhead<'a> {
    file: &'a RunFile,
    /// The table's leaves in ascending order, with neighbours joined.
    pieces: Vec<Range<u64>>,
    /// The number of pieces that have been prefetched.
    prefetched: Cell<usize>,
}

impl<'a> ReadAhead<'a> {
    /// Reads the table's inner pages.
    pub(super) fn new(file: &'a RunFile, root: PageRef) -> Result<Self, Fault> {
        let mut read_ahead = Self { file, pieces: Vec::new(), prefetched: Cell::new(0) };
        read_ahead.add_leaves_below(root)?;
        Ok(read_ahead)
    }

    fn add_leaves_below(&mut self, parent: PageRef) -> Result<(), Fault> {
        let (level, children) = children(self.file.page(parent)?)?;
        if level > 1 {
            children.iter().for_each(|child| self.file.prefetch(child.range()));
            return children.into_iter().try_for_each(|child| self.add_leaves_below(child));
        }
        for leaf in children.into_iter().map(PageRef::range) {
            match self.pieces.last_mut() {
                Some(last) if last.end == leaf.start && leaf.end - last.start <= PIECE_BYTES_MAX => {
                    last.end = leaf.end
                }
                _ => self.pieces.push(leaf),
            }
        }
        Ok(())
    }
}

impl Pages for ReadAhead<'_> {
    fn page(&self, reference: PageRef) -> Result<Bytes, Fault> {
        let at = self.pieces.partition_point(|piece| piece.end <= reference.at);
        if self.pieces.get(at).is_some_and(|piece| piece.contains(&reference.at)) {
            for piece in self.pieces.iter().take(at + PIECES_AHEAD).skip(self.prefetched.get()) {
                self.file.prefetch(piece.clone());
                self.prefetched.update(|count| count + 1);
            }
        }
        self.file.page(reference)
    }
}
