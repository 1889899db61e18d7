//! Reopens streams that failed because disk space or file descriptors ran out.
//!
//! Nothing of the failed replica is trusted. As at a restart, the stream is opened at its last checkpoint and
//! its log is read from the WAL.
//!
//! On a full disk, the log may not fit up to the purge that would make room. A replica with peers therefore
//! asks for a snapshot, which removes messages before it adds any. If no leader offers one, it replays next time.
//! For a stream without peers, see `offline_purge`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use api::error::jetstream::ErrorCode;
use store::disk::Failure;

use super::Shard;
use super::replica::{Replica, Role};
use crate::catalogue::Asset;
use crate::input::{Assign, Respond};
use crate::raft_log::GroupLog;
use crate::wal_batch::Record;

const RETRY_AFTER: Duration = Duration::from_secs(1);
/// While the volume is full, one attempt in this many is made.
const FULL_DISK_ROUNDS: u32 = 5;

/// The streams that wait to be reopened.
#[derive(Default)]
pub(super) struct Reopens {
    /// Each with whether its log has been requested.
    streams: BTreeMap<u64, (Assign, bool)>,
    pub(super) due: Option<Duration>,
    rounds: u32,
    /// Reopened replicas that have asked for a snapshot.
    asking: BTreeSet<u64>,
    /// Those that got no offer.
    unanswered: BTreeSet<u64>,
    /// Purges that run when their stream is reopened.
    pub(super) purges: BTreeMap<u64, Vec<Respond>>,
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

    pub(super) fn asset(&self, group: u64) -> Option<&Asset> {
        self.streams.get(&group).map(|(assign, _)| &*assign.asset)
    }

    pub(super) fn remove(&mut self, group: u64) {
        self.streams.remove(&group);
        self.asking.remove(&group);
        self.unanswered.remove(&group);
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
        self.reopens.rounds = (self.reopens.rounds + 1) % FULL_DISK_ROUNDS;
        if self.reopens.rounds == 0 {
            self.give_up_unanswered();
        } else if !self.reopens.asking.is_empty() {
            self.reopens.due = Some(now + RETRY_AFTER);
        }
        let waits_for_space = self.reopens.rounds > 0 && self.shared.usage.is_disk_full.load(Relaxed);
        for (group, (_, is_requested)) in &mut self.reopens.streams {
            let has_job = self.replicas.get(group).is_some_and(|replica| replica.checkpoint.is_some());
            if has_job || waits_for_space && !self.reopens.purges.contains_key(group) {
                self.reopens.due = Some(now + RETRY_AFTER);
            } else if !std::mem::replace(is_requested, true) {
                self.wal.batch.push(*group, Record::Reload);
                self.wal.batch.must_sync = true;
            }
        }
    }

    /// A replica that waits for a snapshot cannot lead, so a group in which all wait would never recover.
    fn give_up_unanswered(&mut self) {
        for group in std::mem::take(&mut self.reopens.asking) {
            let waits =
                |replica: &Replica| replica.role == Role::Installing && !replica.descriptor.is_installing;
            if self.replicas.get(&group).is_some_and(|replica| waits(replica)) {
                let reason =
                    "the disk was full and no leader offered a snapshot; the log is replayed instead".into();
                self.reopens.unanswered.insert(group);
                self.fail(group, &Failure { reason, is_full: false, is_shortage: true, is_io: false });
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
        let prefers_snapshot =
            self.shared.usage.is_disk_full.load(Relaxed) && !self.reopens.unanswered.contains(&group);
        let purges = self.reopens.purges.remove(&group);
        self.close_replica(group, ErrorCode::CLUSTER_NOT_AVAIL);
        self.reopens.purges.extend(purges.map(|purges| (group, purges)));
        self.shared.health.forget_failures(&assign.account.name, &assign.entry.name);
        let is_replayed = log.is_whole() && (assign.is_replayed || log.end().index > 0);
        self.assign(Box::new(Assign { log, is_replayed, ..assign }));
        // Purges that are still waiting could not be carried out.
        let failure = self.replicas.get(&group).and_then(|replica| replica.failure.clone());
        let error = failure.map(|reason| ErrorCode::STREAM_OFFLINE_REASON.because(reason));
        let error = error.or_else(|| self.unopened.get(&group).cloned());
        self.refuse_purges(group, &error.unwrap_or_else(|| ErrorCode::CLUSTER_NOT_LEADER.into()));
        if prefers_snapshot
            && self.replicas.get(&group).is_some_and(|replica| replica.role == Role::Following)
        {
            self.await_snapshot(group);
            self.reopens.asking.insert(group);
            self.reopens.due.get_or_insert(self.now.monotonic + RETRY_AFTER);
        }
    }
}
