//! Replaces a replica's data with a snapshot. `catch_up` fetches the chunks.

use std::sync::atomic::Ordering::Relaxed;

use jetstream::stream::transfer::{InstallError, Installed, Installer};
use multiraft::{Membership, NodeId, Position, SnapshotMeta};
use store::disk::Failure;

use super::driver::Outcome;
use super::machine::Event;
use crate::machines::shard::context::Context;
use crate::machines::shard::replica::Replica;
use crate::machines::shard::replica::local::Local;
use crate::machines::shard::replica::local::stage::Stage;
use crate::peer::frame::SnapshotPoint;
use crate::storage::evidence::Cause;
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
        self.recover(cx, Event::ReportOutdated);
        if must_wipe && self.wipe(cx, snapshot_cause(&self.local, cx)) != Outcome::Done {
            return false;
        }
        self.recover(cx, Event::InstallBegan);
        (self.local.descriptor.is_installing, self.local.descriptor.epoch) = (true, epoch);
        self.local.save_descriptor(cx);
        true
    }

    /// Makes sure that the next snapshot replaces all of the data.
    pub(in crate::machines::shard::replica) fn require_wipe(&mut self) {
        self.local.condition.require_wipe();
    }

    /// Installs one chunk, or a step of it. An error ends the session and returns `None`.
    pub(in crate::machines::shard) fn install(
        &mut self,
        cx: &mut Context,
        chunk: &[u8],
    ) -> Option<Installed> {
        let result = self
            .local
            .call(cx, |stream, outside, effects| Installer::new(stream, outside, effects).install(chunk));
        let installed = result.inspect_err(|error| self.install_failed(cx, error)).ok()?;
        if installed != Installed::Step {
            self.checkpoints.add_dirty(chunk.len());
        }
        self.recover(cx, Event::ChunkInstalled);
        Some(installed)
    }

    fn install_failed(&mut self, cx: &mut Context, error: &InstallError) {
        cx.catch_ups.sessions.remove(&self.local.group);
        tracing::info!("{self} is restarting its catch-up: {error}");
        match error {
            InstallError::Diverged(_) if self.local.stream.view().needs_rebuild() => {
                self.local.condition.require_wipe()
            }
            InstallError::Diverged(_) => self.local.condition.mark_diverged(),
            // The entry that added a new replica is later than anything it can have applied.
            InstallError::Outdated { .. } if !self.local.descriptor.has_joined() => {
                self.local.condition.mark_diverged()
            }
            InstallError::Outdated { applied, .. } => cx.raft.note_committed(self.local.group, *applied),
            InstallError::Store(_) if !self.local.stream.view().needs_rebuild() => {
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
        if self.local.stream.view().damaged().is_none() {
            cx.shared.health.forget(&self.local.account.name, &self.local.entry.name);
        }
        cx.shared.counters.snapshots.fetch_add(1, Relaxed);
        self.set_stage(cx, Stage::Following);
        self.recover(cx, Event::InstallDone);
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

fn snapshot_cause(local: &Local, cx: &Context) -> Cause {
    let (replicas, view) = (&local.asset.assignment.replicas, cx.shared.cluster.load());
    let others = replicas.iter().filter(|id| id.node() != view.node && view.is_online(id.node())).count();
    let was_complete = !local.descriptor.is_installing;
    Cause::Snapshot {
        was_complete,
        has_room_for_two: was_complete && has_room_for_two(local, cx),
        has_other_majority: 2 * others > replicas.len(),
    }
}
