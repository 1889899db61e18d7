//! A replica's checkpoints: the running one, what the last one covers, and how much of the log is released.

use multiraft::{GroupId, Position};

use crate::base::wal_batch::Record;
use crate::machines::shard::context::Context;

#[derive(Debug, Default)]
pub(super) struct Checkpointer {
    running: Option<Job>,
    /// A checkpoint is wanted once the partly applied entry is done.
    is_deferred: bool,
    /// What the newest durable checkpoint covers.
    covered: Position,
    /// The WAL has released entries up to this index.
    released: u64,
    /// Bytes logged or installed since the last checkpoint began.
    dirty_bytes: u64,
}

/// A running checkpoint, or a running deletion of the files.
#[derive(Debug, Clone, Copy)]
pub(super) struct Job {
    /// The log position that it covers. `None` during an install or a deletion.
    pub(super) covers: Option<Position>,
    /// Another checkpoint is wanted afterwards.
    pub(super) is_repeated: bool,
}

impl Checkpointer {
    pub(super) fn new(released: u64) -> Self {
        Self { released, ..Self::default() }
    }

    pub(super) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    pub(super) fn released(&self) -> u64 {
        self.released
    }

    pub(super) fn dirty_bytes(&self) -> u64 {
        self.dirty_bytes
    }

    pub(super) fn add_dirty(&mut self, bytes: usize) {
        self.dirty_bytes += bytes as u64;
    }

    /// Asks for a checkpoint. Returns true if it can start now, and otherwise remembers the request.
    pub(super) fn request(&mut self, is_applying: bool) -> bool {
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
    pub(super) fn take_deferred(&mut self) -> bool {
        std::mem::take(&mut self.is_deferred)
    }

    pub(super) fn start(&mut self, covers: Option<Position>) {
        self.running = Some(Job { covers, is_repeated: false });
    }

    pub(super) fn finish(&mut self) -> Option<Job> {
        self.running.take()
    }

    /// Records that the stream's files, or the catalogue alone, cover the log up to `position`.
    pub(super) fn cover(&mut self, position: Position) {
        self.covered = position;
    }

    /// Records that the WAL has no entries up to `index`. With zero, the next release is written in any case.
    pub(super) fn set_released(&mut self, index: u64) {
        self.released = index;
    }

    /// Releases the covered entries up to `floor`. `checkpoint` names the checkpoint that covers them.
    pub(super) fn release(&mut self, cx: &mut Context, group: GroupId, floor: u64, checkpoint: u64) {
        let mut position = self.covered;
        if floor < position.index {
            let Some(term) = cx.raft.term_at(group, floor) else { return };
            position = Position { index: floor, term };
        }
        if position.index > self.released {
            self.released = position.index;
            cx.raft.compact(group, position.index);
            cx.wal.push(group, Record::Released(position, checkpoint));
        }
    }
}
