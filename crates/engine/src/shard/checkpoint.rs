//! Checkpoints, and the release of the WAL entries that they cover.
//!
//! A leader keeps checkpointed entries that live followers still need, until the WAL needs the space.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use multiraft::{GroupId, Position};
use store::disk::Failure;
use store::stream::{CheckpointDone, CheckpointJob, Error as StoreError};

use super::replica::{Checkpoint, Role};
use super::{Phase, Shard};
use crate::health::Progress;
use crate::input::StreamInput;
use crate::shared::Shared;
use crate::wal_batch::{ANY_GROUP, Record};

/// No compaction starts while the shard has this many jobs, because each needs space for a copy.
const COMPACTION_JOBS_MAX: usize = 2;
/// Files that a shard deletes itself. Each block takes milliseconds, in which its other streams wait.
const INLINE_REMOVALS_MAX: usize = 64;

impl Shard {
    /// Starts a checkpoint, or asks for another after the running one.
    pub(super) fn begin_checkpoint(&mut self, group: u64) {
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        let is_intact = replica.failure.is_none() && !replica.needs_wipe && !replica.stream.needs_rebuild();
        // The stream may have failed earlier in this turn. `check_health` then reports the original cause.
        if !replica.is_durable()
            || !is_intact
            || replica.stream.failure().is_some()
            || replica.role == Role::Abstaining
        {
            return;
        }
        if let Some(running) = &mut replica.checkpoint {
            running.again = true;
            return;
        }
        if replica.stream.is_applying() {
            replica.awaits_checkpoint = true;
            self.applying.insert(group);
            return;
        }
        let covers = replica.is_readable().then_some(replica.applied);
        replica.dirty_bytes = 0;
        if !replica.stream.lacks_checkpoint() {
            // Only Raft's own entries were applied since the last one.
            return self.checkpoint_covers(group, covers);
        }
        match replica.stream.checkpoint() {
            Ok(job) => {
                replica.checkpoint = Some(Checkpoint { covers, again: false });
                self.jobs += 1;
                let shared = Arc::clone(&self.shared);
                self.shared.host.spawn(Box::new(move || run_job(&shared, group, job)));
            }
            Err(error) => self.fail(group, &Failure::of(&error)),
        }
    }

    pub(super) fn checkpoint_done(&mut self, group: u64, result: Result<CheckpointDone, StoreError>) {
        self.jobs -= 1;
        if let Some(successor) = self.dying.remove(&group) {
            if !matches!(result, Err(StoreError::Cancelled)) && self.remove_files(group) {
                self.dying.insert(group, successor);
                return;
            }
            return successor.into_iter().for_each(|assign| self.assign(assign));
        }
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        let Some(Checkpoint { covers, again }) = replica.checkpoint.take() else { return };
        if let Err(error) = replica.stream.checkpoint_done(result) {
            return self.fail(group, &Failure::of(&error));
        }
        let has_garbage = replica.stream.store().has_garbage();
        self.checkpoint_covers(group, covers);
        // A compaction that achieved nothing is repeated only at the next check of the volume.
        if has_garbage {
            self.compact();
        }
        if again && self.replicas.get(&group).is_some_and(|replica| replica.checkpoint.is_none()) {
            self.begin_checkpoint(group);
        }
        // A new epoch and an install both wait for running checkpoints.
        self.reconcile(group);
        self.advance_catch_up(group);
        self.touch(group);
    }

    /// Deletes the files of a closed replica. Returns true if there are so many that a job does it, which
    /// ends like a cancelled checkpoint. The caller then has to list the group as dying.
    pub(super) fn remove_files(&mut self, group: u64) -> bool {
        let storage = &self.shared.storage;
        if !storage.disk.list(&storage.stream_dir(group)).is_ok_and(|names| names.len() > INLINE_REMOVALS_MAX)
        {
            storage.remove_stream(group);
            return false;
        }
        self.jobs += 1;
        let shared = Arc::clone(&self.shared);
        self.shared.host.spawn(Box::new(move || {
            shared.storage.remove_stream(group);
            shared.post(group, StreamInput::CheckpointDone(Box::new(Err(StoreError::Cancelled))));
        }));
        true
    }

    /// If the volume is short of space, checkpoints the streams that can free the most.
    pub(super) fn compact(&mut self) {
        let usage = &self.shared.usage;
        if !usage.is_disk_low.load(Relaxed) || self.phase != Phase::Running {
            return;
        }
        let is_urgent = usage.is_disk_full.load(Relaxed);
        for _ in self.jobs..COMPACTION_JOBS_MAX {
            let idle = self.replicas.iter().filter(|(_, replica)| {
                replica.checkpoint.is_none()
                    && replica.failure.is_none()
                    && replica.is_readable()
                    && !replica.stream.is_applying()
            });
            let gains = idle.map(|(group, replica)| {
                let store = replica.stream.store();
                ((store.has_garbage(), store.reclaimable_bytes(is_urgent)), *group)
            });
            let Some((_, group)) = gains.max().filter(|(gain, _)| *gain > (false, 0)) else { return };
            self.replicas.entry(group).and_modify(|replica| replica.stream.request_compaction(is_urgent));
            self.begin_checkpoint(group);
        }
    }

    fn checkpoint_covers(&mut self, group: u64, position: Option<Position>) {
        let replica = self.replicas.get_mut(&group).filter(|replica| replica.is_readable());
        let (Some(replica), Some(position)) = (replica, position) else { return };
        replica.checkpointed = position;
        self.release(group, self.retention_floor(group));
    }

    /// The index after which live followers and snapshot transfers need the log.
    pub(super) fn retention_floor(&self, group: u64) -> u64 {
        let view = self.shared.cluster.load();
        let followers = self.raft.progress(GroupId(group)).into_iter().filter(|progress| {
            let node = progress.peer.node().0;
            node != view.node && view.is_online(node) && !progress.needs_snapshot
        });
        followers.map(|progress| progress.matched).chain(self.exports.pinned(group)).min().unwrap_or(u64::MAX)
    }

    /// Releases the checkpointed entries up to `floor`.
    pub(super) fn release(&mut self, group: u64, floor: u64) {
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        let mut position = replica.checkpointed;
        if floor < position.index {
            let Some(term) = self.raft.term_at(GroupId(group), floor) else { return };
            position = Position { index: floor, term };
        }
        if replica.is_durable() && position.index > replica.released {
            replica.released = position.index;
            self.raft.compact(GroupId(group), position.index);
            self.wal.batch.push(group, Record::Released(position, replica.stream.newest_checkpoint()));
        }
    }

    /// The WAL needs its oldest segment back. It asks again if that takes too long.
    pub(super) fn reclaim(&mut self, group: u64) {
        match self.replicas.get(&group) {
            _ if group == ANY_GROUP => self.compact(),
            // Setting entries aside needs a new file, which is what the stream could not get.
            _ if self.reopens.contains(group) => self.wal.batch.push(group, Record::Relocate),
            Some(replica) if replica.failure.is_some() => self.wal.batch.push(group, Record::SetAside),
            Some(replica) if replica.is_readable() && replica.released < replica.applied.index => {
                let is_running = replica.checkpoint.is_some();
                self.release(group, u64::MAX);
                if !is_running {
                    self.begin_checkpoint(group);
                }
            }
            Some(replica) if replica.is_replicated || !replica.is_readable() => {
                self.wal.batch.push(group, Record::Relocate);
            }
            // Its entries are about to be applied.
            Some(_) => {}
            // It may still be opened.
            None if self.shared.health.progress() != Progress::Done => {}
            None if self.shared.config.clustered && !self.unopened.contains_key(&group) => {
                self.wal.batch.push(group, Record::Relocate);
            }
            None => self.wal.batch.push(group, Record::SetAside),
        }
    }

    pub(super) fn final_checkpoint(&mut self, group: u64) {
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        if replica.stream.is_bare() && !replica.is_replicated && replica.is_readable() {
            // The catalogue alone can recreate it, so it needs no files.
            replica.checkpointed = replica.applied;
            self.release(group, u64::MAX);
        } else if !replica.is_replicated || replica.stream.state().last_sequence > 0 {
            self.begin_checkpoint(group);
        }
    }
}

fn run_job(shared: &Shared, group: u64, job: CheckpointJob) {
    let began = shared.host.now().monotonic;
    // The shard would wait for ever after a panic.
    let result = catch_unwind(AssertUnwindSafe(job))
        .unwrap_or_else(|_| Err(StoreError::Failed { reason: "its checkpoint panicked".to_owned() }));
    shared.counters.checkpoints.fetch_add(1, Relaxed);
    shared.counters.slow_checkpoints.record("a checkpoint", began, shared.host.now().monotonic);
    shared.post(group, StreamInput::CheckpointDone(Box::new(result)));
}
