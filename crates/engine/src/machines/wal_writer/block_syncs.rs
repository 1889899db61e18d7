//! Decides for which groups a commit syncs the blocks and logs stubs, instead of logging whole entries.

use std::collections::{BTreeMap, BTreeSet};

use multiraft::GroupId;
use store::stream::WrittenAhead;

use crate::base::host::{Host, Job};
use crate::base::wal_batch::Record;

/// The block files that a commit syncs, by group.
pub(super) struct BlockSyncs<'a>(BTreeMap<GroupId, Files<'a>>);

#[derive(Default)]
struct Files<'a> {
    bytes: usize,
    /// One chunk of each file.
    chunks: Vec<&'a WrittenAhead>,
}

impl<'a> BlockSyncs<'a> {
    /// The files of each group that has written at least `bytes_min` ahead.
    pub(super) fn of(records: impl Iterator<Item = &'a (GroupId, Record)>, bytes_min: usize) -> Self {
        let mut groups: BTreeMap<GroupId, Files<'a>> = BTreeMap::new();
        for (group, record) in records {
            let Record::WrittenAhead(_, chunks) = record else { continue };
            let files = groups.entry(*group).or_default();
            for written in chunks {
                files.bytes += written.bytes;
                if files.chunks.last().is_none_or(|last| !last.shares_file(written)) {
                    files.chunks.push(written);
                }
            }
        }
        groups.retain(|_, files| files.bytes >= bytes_min);
        Self(groups)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Syncs the files, and returns the groups for which that succeeded.
    ///
    /// A stub must never be durable before its chunks, so this comes before the WAL write. If a sync fails, the
    /// group's entries are logged whole, and only its own next checkpoint fails.
    pub(super) fn run(self, host: &dyn Host) -> BTreeSet<GroupId> {
        let (sender, synced) = std::sync::mpsc::channel();
        let job = |(group, files): (GroupId, Files<'_>)| -> Job {
            let (sender, chunks) = (sender.clone(), Vec::from_iter(files.chunks.into_iter().cloned()));
            Box::new(move || match chunks.iter().try_for_each(WrittenAhead::sync) {
                Ok(()) => _ = sender.send(group),
                Err(error) => tracing::debug!("JetStream logs the messages of group {group}: {error}"),
            })
        };
        host.sync_together(self.0.into_iter().map(job).collect());
        synced.try_iter().collect()
    }
}
