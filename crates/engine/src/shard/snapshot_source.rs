//! The sending side of a snapshot. The state is pinned at one log index while the stream keeps working.

use std::collections::BTreeMap;

use bytes::Bytes;
use jetstream::stream::transfer::Export;
use multiraft::GroupId;

use super::Shard;
use crate::catalogue::{Node, ReplicaId};
use crate::frame::{Body, SnapshotPoint, StreamFrame};
use crate::host::Lane;

const CHUNK_BYTES: usize = 512 << 10;
/// Unacknowledged chunks per session.
pub(super) const WINDOW_CHUNKS: u64 = 8;
/// Ticks without an acknowledgement after which a session ends, and no longer pins the log.
const IDLE_TICKS: u32 = 100;

/// The sessions of one shard: at most one per group and peer.
#[derive(Default)]
pub(super) struct Exports {
    sending: BTreeMap<(u64, Node), Session>,
    /// The index and the idle ticks of each session. They outlive it, while the receiver checkpoints.
    pins: BTreeMap<(u64, Node), (u64, u32)>,
}

struct Session {
    id: u64,
    export: Export,
    /// Sent with the first chunk.
    point: Option<SnapshotPoint>,
    /// A chunk that the route had no room for.
    refused: Option<Bytes>,
    sent: u64,
    acknowledged: u64,
}

impl Exports {
    pub(super) fn is_empty(&self) -> bool {
        self.pins.is_empty()
    }

    /// The indexes after which receivers will need the group's log.
    pub(super) fn pinned(&self, group: u64) -> impl Iterator<Item = u64> {
        self.pins.range((group, 0)..=(group, Node::MAX)).map(|(_, (index, _))| *index)
    }

    pub(super) fn cancel(&mut self, group: u64) {
        self.sending.retain(|(own, _), _| *own != group);
    }
}

impl Shard {
    pub(super) fn begin_export(&mut self, group: u64, to: ReplicaId, id: u64, basis: &[u8]) {
        let key = (group, to.node());
        if self.exports.sending.get(&key).is_some_and(|session| session.id == id) {
            return;
        }
        self.drain_raft();
        self.finish_applying(group);
        let replica = self.replicas.get_mut(&group).filter(|replica| replica.is_readable());
        let (Some(replica), Some(meta)) = (replica, self.raft.snapshot_meta(GroupId(group))) else { return };
        let members = &meta.membership;
        if !members.members().any(|peer| peer == to.peer()) {
            return;
        }
        match replica.stream.pin(basis) {
            Ok(export) => {
                let (index, term) = (meta.position.index, meta.position.term);
                assert_eq!(
                    export.index(),
                    index,
                    "{replica} and its Raft group disagree on the applied index"
                );
                let point = Some(SnapshotPoint { index, term, membership: members.encode().into() });
                self.exports
                    .sending
                    .insert(key, Session { id, export, point, refused: None, sent: 0, acknowledged: 0 });
                self.exports.pins.insert(key, (index, 0));
                self.send_chunks(key);
            }
            Err(error) => {
                tracing::warn!("{replica} cannot send a snapshot: {error}");
                self.touch(group);
            }
        }
    }

    pub(super) fn export_acknowledged(&mut self, group: u64, from: Node, id: u64, next: u64) {
        let key = (group, from);
        self.exports.pins.entry(key).and_modify(|(_, idle_ticks)| *idle_ticks = 0);
        if let Some(session) = self.exports.sending.get_mut(&key).filter(|session| session.id == id) {
            session.acknowledged = next.clamp(session.acknowledged, session.sent);
            self.send_chunks(key);
        }
    }

    fn send_chunks(&mut self, key @ (group, to): (u64, Node)) {
        // The sessions share `max_outstanding_catchup`, but each may always have one chunk in flight.
        let share = CHUNK_BYTES * self.shared.shards.len() * self.exports.sending.len().max(1);
        let window = (self.shared.settings.load().catchup_bytes_max / share as u64).clamp(1, WINDOW_CHUNKS);
        let (Some(session), Some(replica)) =
            (self.exports.sending.get_mut(&key), self.replicas.get_mut(&group))
        else {
            return;
        };
        while session.sent - session.acknowledged < window {
            let chunk = session.refused.take().or_else(|| {
                let chunk = replica.stream.export(&mut session.export, CHUNK_BYTES);
                chunk.inspect_err(|error| tracing::info!("{replica} cancels a snapshot: {error}")).ok()?
            });
            let Some(chunk) = chunk else {
                self.exports.sending.remove(&key);
                return self.touch(group);
            };
            let frame = StreamFrame::Chunk {
                session: session.id,
                number: session.sent,
                point: session.point.clone(),
            };
            if !self.shared.send(&mut *self.outgoing, to, Lane::Bulk, Body::Stream(group, frame), &chunk) {
                session.refused = Some(chunk);
                return;
            }
            (session.sent, session.point) = (session.sent + 1, None);
        }
    }

    pub(super) fn tick_exports(&mut self) {
        let Exports { sending, pins } = &mut self.exports;
        pins.retain(|_, (_, idle_ticks)| {
            *idle_ticks += 1;
            *idle_ticks < IDLE_TICKS
        });
        sending.retain(|key, _| pins.contains_key(key));
        let waiting = sending.iter().filter(|(_, session)| session.refused.is_some());
        for key in Vec::from_iter(waiting.map(|(key, _)| *key)) {
            self.send_chunks(key);
        }
    }
}
