//! Reads entries for a lagging follower on a reader thread, so that no commit waits for that.

use std::ops::Range;
use std::sync::Arc;

use jetstream::effect::Priority;
use multiraft::{Entry, GroupId};
use store::wal::{self, Wal};

use super::context::Context;
use crate::runtime::input::WalEvent;
use crate::storage::stub;

/// The most places in the WAL that one job reads. Raft asks again for the rest.
const RUNS_MAX: usize = 256;

/// If the first entry is unreadable, the follower gets a snapshot instead.
pub(super) fn spawn(cx: &Context, wal: &Wal, group: GroupId, range: Range<u64>, bytes_max: usize) {
    let (first, located) = (range.start, wal.locate(wal::GroupId(group.0), range, RUNS_MAX));
    let (host, storage, mailboxes) = (&cx.host, Arc::clone(&cx.storage), Arc::clone(&cx.mailboxes));
    let job = move || {
        let (mut entries, mut bytes, mut reader) = (Vec::new(), 0, storage.reference_reader(group));
        let mut take = |wal::Entry { index, term, is_membership, payload }| {
            let mut entry = Entry { index, term, is_membership, payload };
            if stub::is_stub(&entry) {
                // The messages may have been deleted since a checkpoint covered them.
                let Ok(whole) = stub::expand(&entry.payload, &mut reader) else { return false };
                entry.payload = whole;
            }
            bytes += entry.payload.len();
            entries.push(entry);
            bytes < bytes_max
        };
        if let Err(error) = located.and_then(|located| located.read(&mut take)) {
            tracing::debug!("JetStream cannot read from entry {first} of group {group}: {error}");
        }
        mailboxes.post_wal_event(mailboxes.owner(group), WalEvent::Entries { group, first, entries });
    };
    host.spawn_read(Priority::Foreground, Box::new(job));
}
