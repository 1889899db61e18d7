//! Decides for which groups a commit syncs the blocks and logs stubs, instead of logging whole entries.

use std::collections::{BTreeMap, BTreeSet};

use multiraft::GroupId;
use store::stream::WrittenAhead;

use crate::wal_batch::Record;

/// Syncs the blocks of each group that has written `bytes_min` ahead, and returns those groups.
///
/// A stub must never be durable before its payloads, so this comes before the WAL write. If a sync fails, the
/// group's entries are logged whole, and only its own next checkpoint fails.
pub(super) fn sync_blocks<'a>(
    records: impl Iterator<Item = &'a (GroupId, Record)>,
    bytes_min: usize,
) -> BTreeSet<GroupId> {
    let mut groups: BTreeMap<GroupId, (usize, Vec<&WrittenAhead>)> = BTreeMap::new();
    for (group, record) in records {
        let Record::WrittenAhead(_, payloads) = record else { continue };
        let (bytes, files) = groups.entry(*group).or_default();
        for written in payloads {
            *bytes += written.payload.len();
            if files.last().is_none_or(|last| !last.shares_file(written)) {
                files.push(written);
            }
        }
    }
    groups.retain(|group, (bytes, files)| {
        *bytes >= bytes_min
            && (files.iter().try_for_each(|file| file.sync()))
                .inspect_err(|error| tracing::debug!("JetStream logs the payloads of group {group}: {error}"))
                .is_ok()
    });
    groups.into_keys().collect()
}
