//! Queries by subject, sequence and time. They change nothing but caches.

mod count;
mod expiry;
mod find;
mod gaps;
mod lookup;
mod next;
mod search;
mod select;
mod selector;

use std::cell::{Cell, RefCell};

use self::lookup::Windows;
use crate::stream::SubjectIndex;
use crate::stream::file::blocks::Blocks;
use crate::stream::plan::Planner;
use crate::stream::sums::Sums;

/// The parts of a store that a query reads.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Query<'a> {
    pub blocks: &'a Blocks,
    pub subjects: &'a SubjectIndex,
    pub caches: &'a Caches,
    pub last_sequence: u64,
}

/// The results that a store keeps between queries.
#[derive(Debug, Default)]
pub(crate) struct Caches {
    pub planner: RefCell<Planner>,
    /// The sequence to which a subject's stale first bound was last resolved. It stays the first until it is removed.
    pub resolved_first: Cell<Option<u64>>,
    pub sums: Sums,
    windows: RefCell<Windows>,
}
