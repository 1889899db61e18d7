//! A replica's checkpoints: the running one, what the last one covers, and how much of the log is released.
//!
//! A leader keeps checkpointed entries that live followers still need, until the WAL needs the space.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering::Relaxed;

use multiraft::Position;
use store::disk::Failure;
use store::stream::{CheckpointJob, Error as StoreError, OpenPart};

use crate::base::wal_batch::Record;
use crate::machines::shard::context::Context;
use crate::machines::shard::replica::local::Local;
use crate::machines::shard::replica::local::condition::StoreCondition;
use crate::machines::shard::replica::local::stage::Stage;
use crate::runtime::input::JobResult;
use crate::runtime::shared::Shared;

#[derive(Debug, Default)]
pub(in crate::machines::shard) struct Checkpointer {
    running: Option<Job>,
    /// A checkpoint is wanted once the partly applied entry is done.
    is_deferred: bool,
    /// A checkpoint is wanted once this log index is applied.
    due_at: Option<u64>,
    /// What the newest durable checkpoint covers.
    covered: Position,
    /// The WAL has released entries up to this index.
    released: u64,
    /// Bytes logged or installed since the last checkpoint began.
    dirty_bytes: u64,
}

/// A running checkpoint, or a running deletion of the files.
#[derive(Debug, Clone, Copy)]
pub(in crate::machines::shard) struct Job {
    /// The log position that it covers. `None` during an install or a deletion.
    pub(crate) covers: Option<Position>,
    /// Another checkpoint is wanted afterwards.
    pub(crate) is_repeated: bool,
}

impl Checkpointer {
    pub(crate) fn new(released: u64) -> Self {
        Self { released, ..Self::default() }
    }

    pub(crate) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    pub(crate) fn released(&self) -> u64 {
        self.released
    }

    pub(crate) fn dirty_bytes(&self) -> u64 {
        self.dirty_bytes
    }

    pub(crate) fn add_dirty(&mut self, bytes: usize) {
        self.dirty_bytes += bytes as u64;
    }

    /// Asks for a checkpoint. Returns true if it can start now, and otherwise remembers the request.
    fn request(&mut self, is_applying: bool) -> bool {
        if let Some(job) = &mut self.running {
            job.is_repeated = true;
        } else if is_applying {
            self.is_deferred = true;
        } else {
            self.dirty_bytes = 0;
            return true;
        }
        false
    }

    /// Whether a checkpoint was requested while an entry was partly applied.
    pub(crate) fn take_deferred(&mut self) -> bool {
        std::mem::take(&mut self.is_deferred)
    }

    pub(crate) fn request_at(&mut self, index: Option<u64>) {
        self.due_at = index;
    }

    /// Whether the index of [`Self::request_at`] has just been reached.
    pub(crate) fn take_due(&mut self, applied: u64) -> bool {
        self.due_at.take_if(|index| *index <= applied).is_some()
    }

    pub(crate) fn start(&mut self, covers: Option<Position>) {
        self.running = Some(Job { covers, is_repeated: false });
    }

    pub(crate) fn finish(&mut self) -> Option<Job> {
        self.running.take()
    }

    /// Records that the stream's files, or the catalogue alone, cover the log up to `position`.
    fn cover(&mut self, position: Position) {
        self.covered = position;
    }

    /// Records that the WAL has no entries up to `index`. With zero, the next release is written in any case.
    pub(crate) fn set_released(&mut self, index: u64) {
        self.released = index;
    }

    /// Starts a checkpoint, or asks for another after the running one.
    pub(crate) fn begin(&mut self, local: &mut Local, cx: &mut Context) -> Result<(), Failure> {
        // The stream may have failed earlier in this turn. `check_health` then reports the original cause.
        let is_intact = local.condition == StoreCondition::Intact
            && !local.stream.view().needs_rebuild()
            && local.stream.failure().is_none();
        if !local.is_durable() || !is_intact || local.stage() == Stage::Abstaining {
            return Ok(());
        }
        if !self.request(local.stream.is_applying()) {
            if !self.is_running() {
                cx.agenda.applying.insert(local.group);
            }
            return Ok(());
        }
        let covers = local.is_readable().then_some(local.applied);
        if !local.stream.view().lacks_checkpoint() {
            // Only Raft's own entries were applied since the last one.
            self.complete(local, cx, covers);
            return Ok(());
        }
        self.spawn(local, cx, covers)
    }

    /// Starts the job of a checkpoint. No other job may be running.
    pub(crate) fn spawn(
        &mut self,
        local: &mut Local,
        cx: &mut Context,
        covers: Option<Position>,
    ) -> Result<(), Failure> {
        let job = local.stream.checkpoint().map_err(|error| Failure::of(&error))?;
        cx.spawn(local.group, move |shared| run_job(shared, job));
        self.start(covers);
        Ok(())
    }

    /// Records a durable checkpoint, and releases the entries that no follower needs.
    pub(crate) fn complete(&mut self, local: &Local, cx: &mut Context, position: Option<Position>) {
        if let Some(position) = position.filter(|_| local.is_readable()) {
            self.cover(position);
            self.release(local, cx, cx.retention_floor(local.group));
        }
    }

    /// Gets the replica's entries out of the oldest WAL segment.
    pub(crate) fn reclaim(&mut self, local: &mut Local, cx: &mut Context) -> Result<(), Failure> {
        if local.failure().is_some() {
            cx.wal.push(local.group, Record::SetAside);
        } else if local.is_readable() && self.released() < local.applied.index {
            self.release(local, cx, u64::MAX);
            if !self.is_running() {
                self.begin(local, cx)?;
            }
        } else if local.is_replicated() || !local.is_readable() {
            // The entries of an R1 stream are about to be applied instead.
            cx.wal.push(local.group, Record::Relocate);
        }
        Ok(())
    }

    /// Takes the checkpoint before a shutdown.
    pub(crate) fn begin_final(&mut self, local: &mut Local, cx: &mut Context) -> Result<(), Failure> {
        if local.stream.view().is_bare() && !local.is_replicated() && local.is_readable() {
            // The catalogue alone can recreate it, so it needs no files.
            self.cover(local.applied);
            self.release(local, cx, u64::MAX);
        } else if !local.is_replicated() || local.stream.state().last_sequence > 0 {
            // Without a saved index, the next start would read all messages of the open block.
            local.stream.release_open_part(OpenPart::Index).map_err(|error| Failure::of(&error))?;
            self.begin(local, cx)?;
        }
        Ok(())
    }

    /// Releases the checkpointed entries up to `floor`.
    pub(crate) fn release(&mut self, local: &Local, cx: &mut Context, floor: u64) {
        let (group, mut position) = (local.group, self.covered);
        if floor < position.index {
            let Some(term) = cx.raft.term_at(group, floor) else { return };
            position = Position { index: floor, term };
        }
        if local.is_durable() && position.index > self.released {
            self.released = position.index;
            cx.raft.compact(group, position.index);
            cx.wal.push(group, Record::Released(position, local.stream.view().newest_checkpoint().into()));
        }
    }

    /// Records that the stream's durable state is that of `position`.
    pub(crate) fn continue_after(&mut self, local: &mut Local, position: Position) {
        (local.applied, self.covered) = (position, position);
    }

    /// Whether so much has been installed that it should be checkpointed.
    pub(crate) fn is_due_in_install(&self, shared: &Shared) -> bool {
        self.dirty_bytes > 2 * shared.config.checkpoint_bytes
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
