//! The file `bookmarks`: one sequence of 64 bits for each [`Pass`].
//!
//! It is neither synced nor checked. A wrong value only changes where one pass begins, and errors are ignored.

use std::cell::Cell;

use super::Blocks;
use crate::disk::Open;
use crate::stream::Pass;

const FILE: &str = "bookmarks";
/// A pass over fewer blocks simply begins again.
const BLOCKS_MIN: usize = 32;

/// `None` until the file is read.
#[derive(Debug, Default)]
pub(crate) struct Bookmarks(Cell<Option<[[u8; 8]; 2]>>);

impl Bookmarks {
    pub(crate) fn get(&self, blocks: &Blocks, pass: Pass) -> u64 {
        self.load(blocks).map_or(0, |all| u64::from_le_bytes(all[pass as usize]))
    }

    /// Rounds down to the start of a block, so it writes once per block.
    pub(crate) fn set(&self, blocks: &Blocks, pass: Pass, sequence: u64) {
        let shared = &blocks.shared;
        let Some(mut all) = self.load(blocks) else {
            return;
        };
        let start = blocks.position(sequence).map_or(0, |at| blocks.list[at].meta.base).to_le_bytes();
        if std::mem::replace(&mut all[pass as usize], start) != start {
            self.0.set(Some(all));
            let path = shared.path(FILE);
            let file =
                shared.disk.open(&path, Open::Write).or_else(|_| shared.disk.open(&path, Open::Create));
            let _ = file.and_then(|file| file.write_at(all.as_flattened(), 0));
        }
    }

    fn load(&self, blocks: &Blocks) -> Option<[[u8; 8]; 2]> {
        if blocks.list.len() < BLOCKS_MIN {
            return None;
        }
        if self.0.get().is_none() {
            let (shared, mut all) = (&blocks.shared, [[0; 8]; 2]);
            let _ = shared
                .disk
                .open(&shared.path(FILE), Open::Read)
                .and_then(|file| file.read_at(all.as_flattened_mut(), 0));
            self.0.set(Some(all));
        }
        self.0.get()
    }
}
