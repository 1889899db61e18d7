//! Finds syncs that a shard waits for, which would stall all its streams on a slow disk.
//!
//! After recovery a shard may sync only while the WAL's syncs are brief, and then only the WAL itself or the
//! deletion of a stream's directory. A write to a full volume is exempt: it has to wait until the file system has freed
//! a part of the reserve.

use std::path::{Path, PathBuf};

#[derive(Debug, Default)]
pub(super) struct ShardSyncs {
    /// During a shard's turn: whether the WAL's syncs were brief when it began.
    are_brief: Option<bool>,
    forbidden: Option<PathBuf>,
}

impl ShardSyncs {
    pub(super) fn begin_turn(&mut self, are_brief: bool) {
        self.are_brief = Some(are_brief);
    }

    pub(super) fn end_turn(&mut self) {
        self.are_brief = None;
    }

    pub(super) fn record(&mut self, path: &Path) {
        let Some(are_brief) = self.are_brief else { return };
        let is_routine = path.ends_with("streams") || path.iter().any(|part| part == "log");
        if !(are_brief && is_routine || path.ends_with("reserve")) {
            self.forbidden.get_or_insert_with(|| path.to_owned());
        }
    }

    /// The first file or directory that a shard should not have synced.
    pub(super) fn take_forbidden(&mut self) -> Option<PathBuf> {
        self.forbidden.take()
    }
}
