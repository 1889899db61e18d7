//! Runs a replica's checkpoints, and releases the WAL entries that they cover.
//!
//! A leader keeps checkpointed entries that live followers still need, until the WAL needs the space.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering::Relaxed;

use multiraft::Position;
use store::disk::Failure;
use store::stream::{CheckpointDone, CheckpointJob, Error as StoreError};

use super::condition::StoreCondition;
use super::{Replica, Stage};
use crate::base::wal_batch::Record;
use crate::machines::shard::context::{Context, Phase};
use crate::runtime::input::JobResult;
use crate::runtime::shared::Shared;
use crate::storage::discard::Discarded;

/// A checkpoint that has succeeded.
#[derive(Debug, Clone, Copy)]
pub(in crate::machines::shard) struct Finished {
    /// The store has files that a compaction could shrink.
    pub(in crate::machines::shard) has_garbage: bool,
    is_repeated: bool,
}

impl Replica {
    /// Starts a checkpoint, or asks for another after the running one.
    pub(in crate::machines::shard) fn begin_checkpoint(&mut self, cx: &mut Context) {
        // The stream may have failed earlier in this turn. `check_health` then reports the original cause.
        let is_intact = self.condition == StoreCondition::Intact
            && !self.stream.needs_rebuild()
            && self.stream.failure().is_none();
        if !self.is_durable() || !is_intact || self.stage() == Stage::Abstaining {
            return;
        }
        if !self.checkpoints.request(self.stream.is_applying()) {
            if !self.is_checkpointing() {
                cx.agenda.applying.insert(self.group);
            }
            return;
        }
        let covers = self.is_readable().then_some(self.applied);
        if !self.stream.lacks_checkpoint() {
            // Only Raft's own entries were applied since the last one.
            return self.checkpoint_covers(cx, covers);
        }
        self.spawn_checkpoint(cx, covers);
    }

    /// Starts the job of a checkpoint. No other job may be running.
    pub(super) fn spawn_checkpoint(&mut self, cx: &mut Context, covers: Option<Position>) {
        match self.stream.checkpoint() {
            Ok(job) => {
                cx.spawn(self.group, move |shared| run_job(shared, job));
                self.checkpoints.start(covers);
            }
            Err(error) => self.fail(cx, &Failure::of(&error)),
        }
    }

    /// Takes the result of the running checkpoint. After a success, call [`Self::continue_after_checkpoint`].
    pub(in crate::machines::shard) fn checkpoint_done(
        &mut self,
        cx: &mut Context,
        result: Result<CheckpointDone, StoreError>,
    ) -> Option<Finished> {
        let job = self.checkpoints.finish()?;
        self.stream.checkpoint_done(result).inspect_err(|error| self.fail(cx, &Failure::of(error))).ok()?;
        self.checkpoint_covers(cx, job.covers);
        self.continue_after_salvage(cx);
        Some(Finished { has_garbage: self.stream.store().has_garbage(), is_repeated: job.is_repeated })
    }

    /// Takes the result of discarding the files. The leader's next offer starts the snapshot.
    pub(in crate::machines::shard) fn discard_done(&mut self, cx: &mut Context, result: Discarded) {
        self.checkpoints.finish();
        match result {
            Ok(_) => self.reconcile(cx),
            Err(error) => self.fail(cx, &Failure::of(&error)),
        }
    }

    /// Resumes the work that has waited for a checkpoint.
    pub(in crate::machines::shard) fn continue_after_checkpoint(
        &mut self,
        cx: &mut Context,
        finished: Finished,
    ) {
        // No timer runs during a shutdown. An erasure continues as long as each checkpoint gets further.
        let must_erase =
            cx.phase == Phase::Checkpointing && finished.has_garbage && self.stream.store().is_erasing();
        if (finished.is_repeated || must_erase) && !self.is_checkpointing() {
            self.begin_checkpoint(cx);
        }
        self.reconcile(cx);
        self.touch(cx);
    }

    fn checkpoint_covers(&mut self, cx: &mut Context, position: Option<Position>) {
        if let Some(position) = position.filter(|_| self.is_readable()) {
            self.checkpoints.cover(position);
            self.release(cx, cx.retention_floor(self.group));
        }
    }

    /// Releases the checkpointed entries up to `floor`.
    pub(in crate::machines::shard) fn release(&mut self, cx: &mut Context, floor: u64) {
        if self.is_durable() {
            self.checkpoints.release(cx, self.group, floor, self.stream.newest_checkpoint());
        }
    }

    /// Gets the replica's entries out of the oldest WAL segment.
    pub(in crate::machines::shard) fn reclaim(&mut self, cx: &mut Context) {
        if self.failure().is_some() {
            cx.wal.push(self.group, Record::SetAside);
        } else if self.is_readable() && self.checkpoints.released() < self.applied.index {
            self.release(cx, u64::MAX);
            if !self.is_checkpointing() {
                self.begin_checkpoint(cx);
            }
        } else if self.is_replicated() || !self.is_readable() {
            // The entries of an R1 stream are about to be applied instead.
            cx.wal.push(self.group, Record::Relocate);
        }
    }

    /// Takes the checkpoint before a shutdown.
    pub(in crate::machines::shard) fn final_checkpoint(&mut self, cx: &mut Context) {
        if self.stream.is_bare() && !self.is_replicated() && self.is_readable() {
            // The catalogue alone can recreate it, so it needs no files.
            self.checkpoints.cover(self.applied);
            self.release(cx, u64::MAX);
        } else if !self.is_replicated() || self.stream.state().last_sequence > 0 {
            self.begin_checkpoint(cx);
        }
    }
}

fn run_job(shared: &Shared, job: CheckpointJob) -> JobResult {
    let began = shared.host.now().monotonic;
    // The shard would wait for ever after a panic.
    let result = catch_unwind(AssertUnwindSafe(job))
        .unwrap_or_else(|_| Err(StoreError::Failed { reason: "its checkpoint panicked".to_owned() }));
    shared.counters.checkpoints.fetch_add(1, Relaxed);
    shared.counters.slow_checkpoints.record("a checkpoint", began, shared.host.now().monotonic);
    JobResult::Checkpoint(result)
}
