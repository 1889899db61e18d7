//! Replaces a replica's data with a snapshot. `catch_up` fetches the chunks.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use jetstream::Stream;
use jetstream::stream::transfer::{InstallError, Installed};
use multiraft::{Membership, NodeId, Position, SnapshotMeta};
use store::disk::Failure;

use super::condition::StoreCondition;
use super::salvage::Salvage;
use super::{Replica, Stage};
use crate::machines::shard::context::Context;
use crate::peer::frame::SnapshotPoint;
use crate::runtime::shared::Shared;
use crate::storage::discard::{Doubt, Evidence};
use crate::storage::layout::OpenHints;

impl Replica {
    /// Stops applying entries until a snapshot is installed.
    pub(in crate::machines::shard) fn await_snapshot(&mut self, cx: &mut Context) {
        if self.stage() != Stage::Abstaining {
            cx.raft.hold(self.group);
            cx.cancel_snapshots(self.group);
            self.set_stage(cx, Stage::Installing);
        }
    }

    /// Queues the replica for a snapshot from its leader, unless it is receiving one.
    pub(in crate::machines::shard) fn snapshot_needed(&mut self, cx: &mut Context, leader: NodeId) {
        if cx.catch_ups.sessions.contains_key(&self.group) {
            return;
        }
        if self.stage() != Stage::Installing {
            self.await_snapshot(cx);
        }
        if cx.catch_ups.leaders.insert(self.group, leader).is_none() {
            cx.catch_ups.queue.push_back(self.group);
        }
    }

    /// Discards data that cannot be a snapshot's basis, and marks the descriptor. After a crash, the mark shows that
    /// the files no longer match the log. Returns false if the replica is not ready.
    pub(in crate::machines::shard) fn prepare_install(&mut self, cx: &mut Context) -> bool {
        let epoch = self.asset.assignment.epoch;
        let must_wipe = self.condition.needs_wipe() || self.descriptor.epoch != epoch;
        if self.is_checkpointing() {
            return false;
        }
        self.former = None;
        if must_wipe && !self.wipe(cx, Evidence::before_snapshot(&self.asset, &self.descriptor)) {
            return false;
        }
        (self.descriptor.is_installing, self.descriptor.epoch) = (true, epoch);
        self.save_descriptor(cx);
        true
    }

    /// The evidence that the copy itself gives, which overrides that of the catalogue.
    pub(in crate::machines::shard) fn own_evidence(&self) -> Option<Evidence> {
        let is_whole = matches!(self.condition, StoreCondition::Intact | StoreCondition::Diverged);
        // A member of a group may have entries that it has not applied.
        let is_applied = !self.is_readable() && self.salvage.end().is_none();
        if is_whole && is_applied && self.stream.state().messages == 0 {
            return Some(Evidence::NothingAcknowledged);
        }
        (self.condition == StoreCondition::Diverged)
            .then(|| Evidence::Lacking(Arc::clone(&self.asset), Doubt::Diverged))
    }

    /// Replaces the replica's data with an empty stream. No checkpoint may be running. Returns false if the replica
    /// has failed, or if the call has to be repeated after a job.
    pub(super) fn wipe(&mut self, cx: &mut Context, evidence: Evidence) -> bool {
        let evidence = self.own_evidence().unwrap_or(evidence);
        let has_files = self.is_durable() && self.condition != StoreCondition::Deleted;
        if has_files && !evidence.allows_deletion() && !self.checkpoint_whole_log(cx) {
            return false;
        }
        self.drive(cx, Stream::close);
        let replace = || -> Result<bool, Box<dyn std::error::Error>> {
            // This closes the old files first.
            self.stream = cx.shared.storage.placeholder(&self.asset)?;
            (self.applied, self.salvage, self.effects) = Default::default();
            if has_files && !cx.is_discard_brief(self.group, &evidence) {
                self.condition.enter(StoreCondition::Deleted);
                self.checkpoints.start(None);
                cx.spawn_discard(self.group, evidence);
                return Ok(false);
            } else if has_files {
                cx.shared.discard(self.group, &evidence)?;
            }
            self.stream = cx.shared.storage.open_stream(&self.asset, OpenHints::empty(true))?.0;
            self.condition.enter(StoreCondition::Intact);
            self.list_consumers();
            Ok(true)
        };
        replace().inspect_err(|error| self.fail(cx, &Failure::of(&**error))).unwrap_or(false)
    }

    /// Installs one chunk, or a step of it. An error ends the session and returns `None`.
    pub(in crate::machines::shard) fn install(
        &mut self,
        cx: &mut Context,
        chunk: &[u8],
    ) -> Option<Installed> {
        let result = self.call(cx, |stream, outside, effects| stream.install(outside, effects, chunk));
        let installed = result.inspect_err(|error| self.install_failed(cx, error)).ok()?;
        if installed != Installed::Step {
            self.checkpoints.add_dirty(chunk.len());
        }
        self.salvage = Salvage::default();
        Some(installed)
    }

    fn install_failed(&mut self, cx: &mut Context, error: &InstallError) {
        cx.catch_ups.sessions.remove(&self.group);
        tracing::info!("{self} is restarting its catch-up: {error}");
        match error {
            InstallError::Diverged(_) if self.stream.needs_rebuild() => self.condition.require_wipe(),
            InstallError::Diverged(_) => self.condition.mark_diverged(),
            // The entry that added a new replica is later than anything it can have applied.
            InstallError::Outdated { .. } if !self.descriptor.has_joined() => self.condition.mark_diverged(),
            InstallError::Store(_) if !self.stream.needs_rebuild() => self.fail(cx, &Failure::of(error)),
            _ => {}
        }
        self.touch(cx);
    }

    /// Whether so much has been installed that it should be checkpointed.
    pub(in crate::machines::shard) fn is_install_checkpoint_due(&self, shared: &Shared) -> bool {
        self.checkpoints.dirty_bytes() > 2 * shared.config.checkpoint_bytes
    }

    /// Continues after a durable snapshot. Returns false if Raft refuses it.
    pub(in crate::machines::shard) fn finish_install(
        &mut self,
        cx: &mut Context,
        point: &SnapshotPoint,
    ) -> bool {
        let position = Position { index: point.index, term: point.term };
        self.applied = position;
        let Ok(membership) = Membership::decode(&point.membership) else { return false };
        if !cx.raft.restore(self.group, SnapshotMeta { position, membership }) {
            return false;
        }
        tracing::debug!("{self} has caught up to sequence {}", self.stream.state().last_sequence);
        self.continue_after(position);
        self.descriptor.is_installing = false;
        // The WAL has to learn the new checkpoint even if the position is the old one.
        self.checkpoints.set_released(0);
        self.list_consumers();
        if self.stream.damaged().is_none() {
            cx.shared.health.forget(&self.account.name, &self.entry.name);
        }
        cx.shared.counters.snapshots.fetch_add(1, Relaxed);
        self.set_stage(cx, Stage::Following);
        true
    }
}
