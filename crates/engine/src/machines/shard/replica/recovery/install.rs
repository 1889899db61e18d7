//! Replaces a replica's data with a snapshot. `catch_up` fetches the chunks.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use jetstream::Stream;
use jetstream::stream::transfer::{InstallError, Installed};
use multiraft::{Membership, NodeId, Position, SnapshotMeta};
use store::disk::Failure;
use store::stream::has_returned_block;

use super::condition::StoreCondition;
use super::salvage::Salvage;
use crate::machines::shard::context::Context;
use crate::machines::shard::replica::Replica;
use crate::machines::shard::replica::local::Local;
use crate::machines::shard::replica::stage::Stage;
use crate::peer::frame::SnapshotPoint;
use crate::storage::discard::{Doubt, Evidence};
use crate::storage::layout::OpenHints;
use crate::storage::set_aside;

impl Replica {
    /// Stops applying entries until a snapshot is installed.
    pub(in crate::machines::shard) fn await_snapshot(&mut self, cx: &mut Context) {
        if self.local.stage() != Stage::Abstaining {
            cx.raft.hold(self.local.group);
            cx.cancel_snapshots(self.local.group);
            self.set_stage(cx, Stage::Installing);
        }
    }

    /// Queues the replica for a snapshot from its leader, unless it is receiving one.
    pub(in crate::machines::shard) fn snapshot_needed(&mut self, cx: &mut Context, leader: NodeId) {
        if cx.catch_ups.sessions.contains_key(&self.local.group) {
            return;
        }
        if self.local.stage() != Stage::Installing {
            self.await_snapshot(cx);
        }
        if cx.catch_ups.leaders.insert(self.local.group, leader).is_none() {
            cx.catch_ups.queue.push_back(self.local.group);
        }
    }

    /// Discards data that cannot be a snapshot's basis, and marks the descriptor. After a crash, the mark shows that
    /// the files no longer match the log. Returns false if the replica is not ready.
    pub(in crate::machines::shard) fn prepare_install(&mut self, cx: &mut Context) -> bool {
        let epoch = self.local.asset.assignment.epoch;
        let must_wipe = self.local.condition.needs_wipe() || self.local.descriptor.epoch != epoch;
        if self.checkpoints.is_running() {
            return false;
        }
        self.former = None;
        self.unreplaced.take_if(|_| self.local.descriptor.epoch != epoch);
        if must_wipe && !self.wipe(cx, self.evidence_before_snapshot(cx)) {
            return false;
        }
        self.after_hole = None;
        (self.local.descriptor.is_installing, self.local.descriptor.epoch) = (true, epoch);
        self.local.save_descriptor(cx);
        true
    }

    /// The leader may have damage too, so a damaged copy outlives the snapshot if there is room for both. Otherwise
    /// it is deleted only while a majority is online without it.
    fn evidence_before_snapshot(&self, cx: &Context) -> Evidence {
        let (asset, descriptor, view) = (&self.local.asset, &self.local.descriptor, cx.shared.cluster.load());
        let nodes = asset.assignment.replicas.iter().map(|id| id.node());
        let others = nodes.filter(|node| *node != view.node && view.is_online(*node)).count();
        let was_complete = descriptor.epoch == asset.assignment.epoch && !descriptor.is_installing;
        if was_complete && has_room_for_two(&self.local, cx) {
            Evidence::Lacking(Arc::clone(asset), Doubt::Unreplaced)
        } else if was_complete && 2 * others <= asset.assignment.replicas.len() {
            Evidence::Lacking(Arc::clone(asset), Doubt::TooFewCopies)
        } else {
            Evidence::before_snapshot(asset, descriptor)
        }
    }

    pub(in crate::machines::shard) fn own_evidence(&self, cx: &Context) -> Option<Evidence> {
        let (own, asset) = (self.salvage.own_evidence(&self.local), &self.local.asset);
        if self.local.is_durable() && has_returned_block(&cx.shared.storage.stream_files(self.local.group)) {
            return Some(Evidence::Lacking(Arc::clone(asset), Doubt::ReturnedBlock));
        }
        match self.after_hole {
            None => own,
            Some(_) if self.local.descriptor.epoch == asset.assignment.epoch => {
                own.filter(|evidence| !evidence.allows_deletion())
            }
            // The meta leader has compared the logs only up to the hole.
            Some(_) => Some(Evidence::Lacking(Arc::clone(asset), Doubt::OtherHistory)),
        }
    }

    /// Replaces the replica's data with an empty stream. No checkpoint may be running. Returns false if the replica
    /// has failed, or if the call has to be repeated after a job.
    pub(in crate::machines::shard::replica) fn wipe(&mut self, cx: &mut Context, evidence: Evidence) -> bool {
        let evidence = self.own_evidence(cx).unwrap_or(evidence);
        let has_files = self.local.is_durable() && self.local.condition != StoreCondition::Deleted;
        if has_files && !evidence.allows_deletion() && !self.checkpoint_all_messages(cx) {
            return false;
        }
        self.local.drive(cx, Stream::close);
        let replace = || -> Result<bool, Box<dyn std::error::Error>> {
            // This closes the old files first.
            self.local.stream = cx.shared.storage.placeholder(&self.local.asset)?;
            (self.local.applied, self.salvage, self.local.effects) = Default::default();
            if has_files && !cx.is_discard_brief(self.local.group, &evidence) {
                self.local.condition.enter(StoreCondition::Deleted);
                self.checkpoints.start(None);
                cx.spawn_discard(self.local.group, evidence);
                return Ok(false);
            } else if has_files {
                cx.shared.discard(self.local.group, &evidence)?;
            }
            self.local.stream = cx.shared.storage.open_stream(&self.local.asset, OpenHints::empty(true))?.0;
            self.local.condition.enter(StoreCondition::Intact);
            self.local.list_consumers();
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
        let result = self.local.call(cx, |stream, outside, effects| stream.install(outside, effects, chunk));
        let installed = result.inspect_err(|error| self.install_failed(cx, error)).ok()?;
        if installed != Installed::Step {
            self.checkpoints.add_dirty(chunk.len());
        }
        self.salvage = Salvage::default();
        Some(installed)
    }

    fn install_failed(&mut self, cx: &mut Context, error: &InstallError) {
        cx.catch_ups.sessions.remove(&self.local.group);
        tracing::info!("{self} is restarting its catch-up: {error}");
        match error {
            InstallError::Diverged(_) if self.local.stream.needs_rebuild() => {
                self.local.condition.require_wipe()
            }
            InstallError::Diverged(_) => self.local.condition.mark_diverged(),
            // The entry that added a new replica is later than anything it can have applied.
            InstallError::Outdated { .. } if !self.local.descriptor.has_joined() => {
                self.local.condition.mark_diverged()
            }
            InstallError::Store(_) if !self.local.stream.needs_rebuild() => {
                self.fail(cx, &Failure::of(error))
            }
            _ => {}
        }
        self.local.touch(cx);
    }

    /// Continues after a durable snapshot. Returns false if Raft refuses it.
    pub(in crate::machines::shard) fn finish_install(
        &mut self,
        cx: &mut Context,
        point: &SnapshotPoint,
    ) -> bool {
        let position = Position { index: point.index, term: point.term };
        self.local.applied = position;
        let Ok(membership) = Membership::decode(&point.membership) else { return false };
        if !cx.raft.restore(self.local.group, SnapshotMeta { position, membership }) {
            return false;
        }
        tracing::debug!("{self} has caught up to sequence {}", self.local.stream.state().last_sequence);
        self.checkpoints.continue_after(&mut self.local, position);
        // Later entries may have had their payloads in the replaced blocks, and then have them only in memory.
        let last = cx.raft.status(self.local.group).map(|status| status.last);
        self.checkpoints.request_at(last.filter(|last| *last > position.index));
        self.local.descriptor.is_installing = false;
        // The WAL has to learn the new checkpoint even if the position is the old one.
        self.checkpoints.set_released(0);
        self.local.list_consumers();
        if self.local.stream.damaged().is_none() {
            cx.shared.health.forget(&self.local.account.name, &self.local.entry.name);
        }
        if let Some(id) = self.unreplaced.take() {
            remove_replaced(cx, id);
        }
        cx.shared.counters.snapshots.fetch_add(1, Relaxed);
        self.set_stage(cx, Stage::Following);
        true
    }
}

/// Whether a second copy would leave at least as much space again for the other streams.
fn has_room_for_two(local: &Local, cx: &Context) -> bool {
    let storage = &cx.shared.storage;
    let on_volume = storage.disk.free_space(&storage.dir).ok().flatten().unwrap_or(u64::MAX);
    let free = on_volume.min(local.account.limits.load().disk_room());
    set_aside::size(storage, local.group) <= free / 2
}

fn remove_replaced(cx: &Context, id: Box<str>) {
    let shared = Arc::clone(&cx.shared);
    cx.shared.host.spawn(Box::new(move || match set_aside::remove(&shared.storage, &id) {
        Ok(()) => {
            tracing::info!("JetStream has removed the incomplete copy {id}, which the leader has replaced")
        }
        Err(error) => tracing::warn!("JetStream cannot remove the incomplete copy {id}: {error}"),
    }));
}
