//! Relocation: copies the unreleased entries of a group to the end of the WAL so that old segments recycle.
//!
//! Appending the entries again would truncate the group at the first copy, and a crash would lose the rest.
//! So copies have their own frame kind, and take effect together at the `Relocated` frame that follows them.

use std::collections::VecDeque;

use super::format::Body;
use super::groups::{self, Run};
use super::{Entry, Error, GroupId, Wal};

impl Wal {
    /// Copies the unreleased entries of a group forward. They stay readable, and a crash at any point keeps
    /// them all. The next [`Self::recycle`] syncs the copies and frees the old segments.
    ///
    /// If an entry cannot be read, the group stays where it is and the WAL remains usable.
    pub fn relocate(&mut self, group: GroupId) -> Result<(), Error> {
        self.check()?;
        let Some(known) = self.table.get(group) else { return Ok(()) };
        let ranges: Vec<_> =
            known.runs.iter().map(|run| run.first.max(known.released + 1)..run.end()).collect();
        let Some(last) = ranges.last().map(|range| range.end - 1) else { return Ok(()) };
        // No existing run may grow across the copies, in case they are abandoned.
        self.table.set_barrier(self.next_offset());
        let mut copies = VecDeque::new();
        for range in ranges {
            for entry in self.read(group, range, usize::MAX)? {
                let offset = self.append_frame(&Body::Copy(entry.record(group)));
                let offset = self.record_failure(offset)?;
                groups::push_run(&mut copies, self.table.run_at(entry.index, entry.term, offset), 0);
            }
        }
        let committed = self.append_frame(&Body::Relocated { group, last });
        self.record_failure(committed)?;
        self.table.replace_runs(group, copies);
        Ok(())
    }
}

/// Copies that recovery has read and whose `Relocated` frame has not come yet.
#[derive(Debug, Default)]
pub(super) struct PendingCopies {
    pub(super) group: GroupId,
    pub(super) entries: Vec<Entry>,
    pub(super) runs: VecDeque<Run>,
}

impl PendingCopies {
    /// Whether a copy belongs to the same relocation as those before it.
    pub(super) fn is_continued_by(&self, group: GroupId, index: u64) -> bool {
        self.group == group && self.entries.last().is_some_and(|last| last.index < index)
    }
}
