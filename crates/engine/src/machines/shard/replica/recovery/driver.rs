//! Passes events to a replica's recovery, and carries out the resulting actions.

use std::sync::Arc;

use jetstream::Stream;
use store::disk::Failure;
use store::stream::has_returned_block;

use super::machine::{Action, AfterSave, Event, Facts};
use super::salvage::apply_after_hole;
use crate::machines::shard::context::Context;
use crate::machines::shard::replica::Replica;
use crate::machines::shard::replica::local::condition::StoreCondition;
use crate::storage::discard::delete_set_aside;
use crate::storage::evidence::{Cause, Contents, Epoch, Evidence, Proof, judge};
use crate::storage::layout::OpenHints;

/// The result of a request to the recovery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::machines::shard::replica) enum Outcome {
    Done,
    /// The request has to be repeated after the running job.
    Waiting,
    /// The replica has failed.
    Failed,
}

impl Replica {
    pub(in crate::machines::shard::replica) fn recover(&mut self, cx: &mut Context, event: Event) -> Outcome {
        let (state, action) = std::mem::take(&mut self.recovery).step(event, self.facts());
        self.recovery = state;
        match action {
            Action::None | Action::Wait => {}
            Action::SaveLog(entries) => self.save_log(cx, entries),
            Action::SaveAfterHole(entries) => {
                apply_after_hole(&mut self.local, cx, &entries);
                self.save(cx, self.local.applied, AfterSave::Wait);
            }
            Action::Empty(verdict) => {
                let evidence = verdict.map(|verdict| Evidence::new(&self.local.asset, verdict));
                self.empty(cx, evidence).unwrap_or_else(|error| self.fail(cx, &Failure::of(&*error)));
            }
            Action::Found { id, epoch, entries, after_hole } => {
                self.save_as_founder(cx, (id, epoch), entries, after_hole.as_deref())
            }
            Action::Resume(save) => self.resume_after_save(cx, *save),
            Action::DeleteSetAside(id, proof) => delete_replaced(cx, id, proof),
        }
        match self.local.failure() {
            Some(_) => Outcome::Failed,
            None if self.checkpoints.is_running() => Outcome::Waiting,
            None => Outcome::Done,
        }
    }

    fn facts(&self) -> Facts {
        let (local, stream) = (&self.local, &self.local.stream);
        let is_damaged =
            stream.view().damaged().is_some() || stream.view().needs_rebuild() || stream.failure().is_some();
        Facts {
            has_job: self.checkpoints.is_running(),
            has_files: local.is_durable() && local.condition != StoreCondition::Deleted,
            can_save: !local.condition.is_placeholder() && !stream.view().needs_rebuild(),
            is_sound: local.is_readable() && !is_damaged,
            epoch: Epoch::of(&local.descriptor, &local.asset),
        }
    }

    /// Describes the copy for a verdict. This lists its files.
    pub(in crate::machines::shard) fn contents(&self, cx: &Context) -> Contents {
        let local = &self.local;
        let is_whole = matches!(local.condition, StoreCondition::Intact | StoreCondition::Diverged);
        // A member of a group may have entries that it has not applied.
        let is_applied = !local.is_readable() && self.recovery.unapplied_end().is_none();
        Contents {
            is_empty: is_whole && is_applied && local.stream.state().messages == 0,
            is_diverged: local.condition == StoreCondition::Diverged,
            has_hole: self.recovery.remains().is_some_and(|remains| remains.after_hole.is_some()),
            has_returned_block: local.is_durable()
                && has_returned_block(&cx.shared.storage.stream_files(local.group)),
        }
    }

    /// Replaces the copy with an empty stream.
    pub(in crate::machines::shard::replica) fn wipe(&mut self, cx: &mut Context, cause: Cause) -> Outcome {
        let verdict = judge(cause, Epoch::of(&self.local.descriptor, &self.local.asset), self.contents(cx));
        self.recover(cx, Event::Empty(verdict))
    }

    /// Notes the id of a damaged copy that has been set aside.
    pub(in crate::machines::shard) fn await_replacement(&mut self, cx: &mut Context, id: &str) {
        self.recover(cx, Event::SetAside(id.into()));
    }

    /// If a job has to discard the files, a placeholder stays until the next call.
    fn empty(
        &mut self,
        cx: &mut Context,
        evidence: Option<Evidence>,
    ) -> Result<(), Box<dyn std::error::Error>> {
        let local = &mut self.local;
        local.drive(cx, Stream::close);
        // This closes the old files first.
        local.stream = cx.shared.storage.placeholder(&local.asset)?;
        (local.applied, local.effects) = Default::default();
        if let Some(evidence) = evidence {
            if !cx.is_discard_brief(local.group, &evidence) {
                local.condition.enter(StoreCondition::Deleted);
                self.checkpoints.start(None);
                cx.spawn_discard(local.group, evidence);
                return Ok(());
            }
            cx.discard(local.group, &evidence)?;
        }
        local.stream = cx.shared.storage.open_stream(&local.asset, OpenHints::empty(true))?.0;
        local.condition.enter(StoreCondition::Intact);
        local.list_consumers();
        Ok(())
    }
}

fn delete_replaced(cx: &Context, id: Box<str>, proof: Proof) {
    let shared = Arc::clone(&cx.shared);
    cx.shared.host.spawn(Box::new(move || match delete_set_aside(&shared.storage, &id, proof) {
        Ok(()) => {
            tracing::info!("JetStream has removed the incomplete copy {id}, which the leader has replaced")
        }
        Err(error) => tracing::warn!("JetStream cannot remove the incomplete copy {id}: {error}"),
    }));
}
