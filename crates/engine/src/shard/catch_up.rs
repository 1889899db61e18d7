//! The receiving side of a snapshot, for a replica that is new, damaged or behind the leader's log.
//!
//! The replica marks its descriptor, describes what it has, installs the missing data in place, takes a
//! checkpoint, and only then tells Raft. An interrupted session starts again and keeps the received messages.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use jetstream::stream::transfer::InstallError;
use multiraft::{GroupId, Membership, Position, SnapshotMeta};
use store::disk::Failure;

use super::Shard;
use super::replica::Role;
use super::snapshot_source::WINDOW_CHUNKS;
use crate::catalogue::Node;
use crate::frame::{Body, SnapshotPoint, StreamFrame};
use crate::host::Lane;

/// Sessions that one shard runs at a time.
const SESSIONS_MAX: usize = 8;
/// Ticks without a chunk after which a session is given up. The leader then offers another.
const STALL_TICKS: u32 = 30;

#[derive(Default)]
pub(super) struct CatchUps {
    sessions: BTreeMap<u64, Session>,
    /// Groups that wait for a session, and the leader of each.
    queue: VecDeque<u64>,
    leaders: BTreeMap<u64, Node>,
}

struct Session {
    id: u64,
    leader: Node,
    point: Option<SnapshotPoint>,
    /// The next chunk to install.
    next: u64,
    /// Chunks that arrived early, at most one window.
    received: BTreeMap<u64, Bytes>,
    /// All chunks are installed, and the checkpoint is running.
    is_complete: bool,
    idle_ticks: u32,
}

impl Shard {
    /// Stops applying entries until a snapshot is installed.
    pub(super) fn await_snapshot(&mut self, group: u64) {
        if self.replicas.get(&group).is_some_and(|replica| replica.role != Role::Abstaining) {
            self.raft.hold(GroupId(group));
            self.cancel_snapshots(group);
            self.set_role(group, Role::Installing);
        }
    }

    pub(super) fn cancel_snapshots(&mut self, group: u64) {
        self.catch_ups.sessions.remove(&group);
        self.catch_ups.leaders.remove(&group);
        self.exports.cancel(group);
    }

    pub(super) fn snapshot_needed(&mut self, group: u64, leader: Node) {
        if self.catch_ups.sessions.contains_key(&group) {
            return;
        }
        if self.replicas.get(&group).is_some_and(|replica| replica.role != Role::Installing) {
            self.await_snapshot(group);
        }
        if self.catch_ups.leaders.insert(group, leader).is_none() {
            self.catch_ups.queue.push_back(group);
        }
        self.begin_sessions();
    }

    fn begin_sessions(&mut self) {
        while self.catch_ups.sessions.len() < SESSIONS_MAX
            && let Some(group) = self.catch_ups.queue.pop_front()
        {
            if let Some(leader) = self.catch_ups.leaders.remove(&group) {
                self.begin_session(group, leader);
            }
        }
    }

    fn begin_session(&mut self, group: u64, leader: Node) {
        let Some(replica) = self.replicas.get(&group).filter(|replica| replica.checkpoint.is_none()) else {
            return;
        };
        let epoch = replica.asset.assignment.epoch;
        if (replica.needs_wipe || replica.descriptor.epoch != epoch) && !self.wipe(group) {
            return;
        }
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        (replica.descriptor.is_installing, replica.descriptor.epoch) = (true, epoch);
        let id = self.shared.host.random();
        let session = Session {
            id,
            leader,
            point: None,
            next: 0,
            received: BTreeMap::new(),
            is_complete: false,
            idle_ticks: 0,
        };
        self.catch_ups.sessions.insert(group, session);
        if replica.is_durable() {
            // After a crash, the mark shows that the files no longer match the log.
            self.save_descriptor(group);
            self.wal.batch.receipt.sessions.push((group, id));
        } else {
            self.fetch_snapshot(group, id);
        }
    }

    pub(super) fn fetch_snapshot(&mut self, group: u64, id: u64) {
        let session = self.catch_ups.sessions.get(&group).filter(|session| session.id == id);
        let (Some(session), Some(replica)) = (session, self.replicas.get(&group)) else { return };
        let frame =
            Body::Stream(group, StreamFrame::Fetch { replica: replica.descriptor.replica, session: id });
        self.shared.send(&mut *self.outgoing, session.leader, Lane::Bulk, frame, &replica.stream.basis());
    }

    pub(super) fn receive_chunk(
        &mut self,
        group: u64,
        (id, number): (u64, u64),
        point: Option<SnapshotPoint>,
        data: Bytes,
    ) {
        let Some(session) = self.catch_ups.sessions.get_mut(&group).filter(|session| session.id == id) else {
            return;
        };
        if (session.next..session.next + WINDOW_CHUNKS).contains(&number) {
            session.point = session.point.take().or(point);
            session.received.insert(number, data);
            self.advance_catch_up(group);
        }
    }

    /// Installs the chunks that are next in order.
    pub(super) fn advance_catch_up(&mut self, group: u64) {
        let checkpoint_bytes = 2 * self.shared.config.checkpoint_bytes;
        while let (Some(session), Some(replica)) =
            (self.catch_ups.sessions.get_mut(&group), self.replicas.get_mut(&group))
        {
            // Waiting for the disk withholds the acknowledgement, which slows the sender.
            if replica.checkpoint.is_some() && (session.is_complete || replica.dirty_bytes > checkpoint_bytes)
            {
                return;
            }
            if session.is_complete {
                return self.finish_session(group);
            }
            let Some(chunk) = session.received.remove(&session.next) else { return };
            replica.dirty_bytes += chunk.len() as u64;
            let result = replica.with(&mut *self.outgoing, self.now, |stream, outside, effects| {
                stream.install(outside, effects, chunk)
            });
            session.is_complete = match result {
                Ok(is_complete) => is_complete,
                Err(error) => return self.install_failed(group, &error),
            };
            (session.next, session.idle_ticks, replica.salvage) = (session.next + 1, 0, Vec::new());
            let ack = Body::Stream(group, StreamFrame::ChunkAck { session: session.id, next: session.next });
            self.shared.send(&mut *self.outgoing, session.leader, Lane::Control, ack, b"");
            self.outgoing.flush();
            if session.is_complete || replica.dirty_bytes > checkpoint_bytes {
                self.begin_checkpoint(group);
            }
            self.check_health(group);
            self.touch(group);
        }
    }

    fn install_failed(&mut self, group: u64, error: &InstallError) {
        self.catch_ups.sessions.remove(&group);
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        tracing::info!("{replica} is restarting its catch-up: {error}");
        match error {
            InstallError::Diverged(_) => replica.needs_wipe = true,
            // The entry that added a new replica is later than anything it can have applied.
            InstallError::Outdated { .. } => replica.needs_wipe = !replica.descriptor.has_joined(),
            InstallError::Store(_) if !replica.stream.needs_rebuild() => {
                self.fail(group, &Failure::of(error))
            }
            _ => {}
        }
        self.touch(group);
    }

    fn finish_session(&mut self, group: u64) {
        // Earlier output must not write the descriptor without its mark.
        self.drain_raft();
        let point = self.catch_ups.sessions.remove(&group).and_then(|session| session.point);
        let (Some(point), Some(replica)) = (point, self.replicas.get_mut(&group)) else { return };
        let position = Position { index: point.index, term: point.term };
        replica.applied = position;
        if let Ok(membership) = Membership::decode(&point.membership)
            && self.raft.restore(GroupId(group), SnapshotMeta { position, membership })
        {
            tracing::debug!("{replica} has caught up to sequence {}", replica.stream.state().last_sequence);
            (replica.checkpointed, replica.descriptor.is_installing) = (position, false);
            // The WAL has to learn the new checkpoint even if the position is the old one.
            replica.released = 0;
            replica.list_consumers();
            if replica.stream.damaged().is_none() {
                self.shared.health.forget(&replica.account.name, &replica.entry.name);
            }
            self.shared.counters.snapshots.fetch_add(1, Relaxed);
            self.set_role(group, Role::Following);
            self.drain_raft();
            self.release(group, u64::MAX);
        }
        self.begin_sessions();
    }

    pub(super) fn tick_catch_ups(&mut self) {
        let view = self.shared.cluster.load();
        self.catch_ups.sessions.retain(|group, session| {
            let waits_for_disk = self.replicas.get(group).is_some_and(|replica| replica.checkpoint.is_some());
            session.idle_ticks += u32::from(!waits_for_disk);
            session.is_complete || session.idle_ticks < STALL_TICKS && view.is_online(session.leader)
        });
        self.begin_sessions();
    }
}
