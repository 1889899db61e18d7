//! Reopens streams that failed because disk space or file descriptors ran out.
//!
//! Nothing of the failed replica is trusted. As at a restart, the stream is opened at its last checkpoint and
//! its log is read from the WAL.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use api::error::jetstream::ErrorCode;

use super::Shard;
use crate::input::Assign;
use crate::raft_log::GroupLog;
use crate::wal_batch::Record;

const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The streams that wait to be reopened.
#[derive(Default)]
pub(super) struct Reopens {
    /// Each with whether its log has been requested.
    streams: BTreeMap<u64, (Assign, bool)>,
    pub(super) due: Option<Duration>,
}

impl Reopens {
    pub(super) fn add(&mut self, assign: Assign, now: Duration) {
        let assign = Assign { log: GroupLog::default(), is_recovering: false, ..assign };
        self.streams.insert(assign.asset.group, (assign, false));
        self.due.get_or_insert(now + RETRY_AFTER);
    }

    /// Follows a change in the catalogue.
    pub(super) fn update(&mut self, new: &Assign) {
        if let Some((assign, _)) = self.streams.get_mut(&new.asset.group) {
            (assign.asset, assign.is_suspended) = (Arc::clone(&new.asset), new.is_suspended);
        }
    }

    pub(super) fn contains(&self, group: u64) -> bool {
        self.streams.contains_key(&group)
    }

    pub(super) fn remove(&mut self, group: u64) {
        self.streams.remove(&group);
    }
}

impl Shard {
    pub(super) fn reopen_later(&mut self, group: u64) {
        let Some(replica) = self.replicas.get(&group) else { return };
        let assign = Assign {
            account: Arc::clone(&replica.account),
            entry: Arc::clone(&replica.entry),
            asset: Arc::clone(&replica.asset),
            is_suspended: replica.is_suspended,
            log: GroupLog::default(),
            is_replayed: false,
            draft: None,
            is_recovering: false,
        };
        self.reopens.add(assign, self.now.monotonic);
    }

    /// Requests the logs of the waiting streams, if it is time.
    pub(super) fn advance_reopens(&mut self) {
        let now = self.now.monotonic;
        if self.reopens.due.take_if(|due| *due <= now).is_none() {
            return;
        }
        for (group, (_, is_requested)) in &mut self.reopens.streams {
            let has_job = self.replicas.get(group).is_some_and(|replica| replica.checkpoint.is_some());
            if has_job || self.shared.usage.is_disk_full.load(Relaxed) {
                self.reopens.due = Some(now + RETRY_AFTER);
            } else if !std::mem::replace(is_requested, true) {
                self.wal.batch.push(*group, Record::Reload);
                self.wal.batch.must_sync = true;
            }
        }
    }

    pub(super) fn reopen(&mut self, group: u64, log: GroupLog) {
        let requested =
            self.reopens.streams.extract_if(group..=group, |_, (_, is_requested)| *is_requested).next();
        let Some((_, (assign, _))) = requested else { return };
        tracing::info!(
            "JetStream stream '{} > {}' is being reopened",
            assign.account.name,
            assign.entry.name
        );
        self.close_replica(group, ErrorCode::CLUSTER_NOT_AVAIL);
        self.shared.health.forget_failures(&assign.account.name, &assign.entry.name);
        let is_replayed = log.is_whole() && (assign.is_replayed || log.end().index > 0);
        self.assign(Box::new(Assign { log, is_replayed, ..assign }));
    }
}
