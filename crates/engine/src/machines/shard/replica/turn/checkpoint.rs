//! Starts a replica's checkpoints, and continues its work after its background jobs.

use store::disk::Failure;
use store::stream::{CheckpointDone, Error as StoreError, OpenPart};

use crate::machines::shard::context::{Context, Phase};
use crate::machines::shard::replica::Replica;
use crate::machines::shard::replica::recovery::Event;
use crate::storage::discard::Discarded;

/// A checkpoint that has succeeded.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Finished {
    /// The store has files that a compaction could shrink.
    pub(crate) has_garbage: bool,
    is_repeated: bool,
}

impl Replica {
    pub(crate) fn begin_checkpoint(&mut self, cx: &mut Context) {
        self.checkpoints.begin(&mut self.local, cx).unwrap_or_else(|failure| self.fail(cx, &failure));
    }

    /// Updates the shard's total of the open blocks.
    pub(crate) fn count_open_block(&mut self, cx: &mut Context) {
        let bytes = OpenPart::ALL.map(|part| self.local.stream.store().open_bytes(part));
        self.set_open_bytes(cx, if self.local.failure().is_none() { bytes } else { [0; 2] });
    }

    pub(crate) fn set_open_bytes(&mut self, cx: &mut Context, bytes: [u64; 2]) {
        let before = std::mem::replace(&mut self.open_bytes, bytes);
        cx.open_bytes = [0, 1].map(|part| cx.open_bytes[part] - before[part] + bytes[part]);
    }

    pub(crate) fn release_open_part(&mut self, cx: &mut Context, part: OpenPart) {
        if self.open_bytes[part as usize] > 0 && self.local.failure().is_none() {
            match self.local.stream.release_open_part(part) {
                Ok(()) if part == OpenPart::Index => self.begin_checkpoint(cx),
                Ok(()) => {}
                Err(error) => self.fail(cx, &Failure::of(&error)),
            }
        }
        self.count_open_block(cx);
    }

    /// Takes the result of the running checkpoint. After a success, call [`Self::continue_after_checkpoint`].
    pub(crate) fn checkpoint_done(
        &mut self,
        cx: &mut Context,
        result: Result<CheckpointDone, StoreError>,
    ) -> Option<Finished> {
        let job = self.checkpoints.finish()?;
        self.local
            .stream
            .checkpoint_done(result)
            .inspect_err(|error| self.fail(cx, &Failure::of(error)))
            .ok()?;
        self.checkpoints.complete(&self.local, cx, job.covers);
        self.recover(cx, Event::CheckpointDone);
        Some(Finished { has_garbage: self.local.stream.store().has_garbage(), is_repeated: job.is_repeated })
    }

    /// Takes the result of discarding the files. The leader's next offer starts the snapshot.
    pub(crate) fn discard_done(&mut self, cx: &mut Context, result: Discarded) {
        self.checkpoints.finish();
        match result {
            Ok(_) => self.reconcile(cx),
            Err(error) => self.fail(cx, &Failure::of(&error)),
        }
    }

    /// Resumes the work that has waited for a checkpoint.
    pub(crate) fn continue_after_checkpoint(&mut self, cx: &mut Context, finished: Finished) {
        // No timer runs during a shutdown. An erasure continues as long as each checkpoint gets further.
        let must_erase = cx.phase == Phase::Checkpointing
            && finished.has_garbage
            && self.local.stream.store().is_erasing();
        if (finished.is_repeated || must_erase) && !self.checkpoints.is_running() {
            self.begin_checkpoint(cx);
        }
        self.reconcile(cx);
        self.local.touch(cx);
    }
}
