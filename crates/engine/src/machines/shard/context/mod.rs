//! The part of a shard that its replicas share.

pub(super) mod addressee;
mod admission;
mod agenda;
mod backoff;
mod election_log;
pub(super) mod reopens;
pub(super) mod resources;
pub(super) mod sessions;
mod wal_queue;

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

use api::jetstream::stream::Storage;
use budget::Counter;
use jetstream::effect::Priority;
use multiraft::{GroupId, NodeConfig, NodeId, PeerId};
use store::stream::ColdRead;

use crate::base::health::{Fault, Report};
use crate::base::host::{Job, Lane, Now, Outgoing};
use crate::base::mailbox::Mailbox;
use crate::catalogue::Asset;
use crate::peer::frame::{Body, StreamFrame};
use crate::runtime::advisory;
use crate::runtime::frames;
use crate::runtime::input::{ControlInput, JobResult, ShardInput};
use crate::runtime::raft_network::RaftNetwork;
use crate::runtime::shared::Shared;
use crate::storage::discard::Discarded;
use crate::storage::evidence::Evidence;
use admission::Admission;
use agenda::Agenda;
use election_log::ElectionLog;
use reopens::Reopens;
use resources::Resources;
use sessions::{CatchUps, Exports};
use wal_queue::WalQueue;

/// Raft leaves the handover of a removed leader to the shard for this many ticks, longer than draining takes.
const HANDOVER_TICKS: u32 = 7;

/// Files that a shard deletes itself. Each block takes milliseconds, in which its other streams wait.
const INLINE_DELETIONS_MAX: usize = 64;

/// A stream has little in flight below one part in this many of its shard's limit.
const SMALL_DIVISOR: u64 = 64;

/// How far the shard is with shutting down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Running,
    /// Waiting for the last proposals to be synced.
    Flushing,
    /// Waiting for the last checkpoints.
    Checkpointing,
    Finished,
}

/// Everything that a replica may use besides its own state. It gives no access to other replicas.
pub(super) struct Context {
    /// The shard's number.
    pub(super) number: usize,
    /// The bytes that it may have unsynced, or uncommitted.
    pub(super) inflight_bytes_max: u64,
    pub(super) shared: Arc<Shared>,
    pub(super) resources: Arc<Resources>,
    pub(super) mailbox: Arc<Mailbox<ShardInput>>,
    pub(super) outgoing: Box<Outgoing>,
    pub(super) raft: multiraft::Node,
    pub(super) wal: WalQueue,
    pub(super) agenda: Agenda,
    pub(super) catch_ups: CatchUps,
    pub(super) exports: Exports,
    pub(super) reopens: Reopens,
    pub(super) admission: Admission,
    pub(super) election_log: ElectionLog,
    /// Leaders without a quorum that can append. They refuse messages, and do not count as uncommitted.
    pub(super) blocked: BTreeSet<GroupId>,
    /// The size of all retained logs of memory streams.
    pub(super) retained_bytes: Counter,
    /// The sum of the replicas' `open_bytes`.
    pub(super) open_bytes: [u64; 2],
    /// Running background jobs.
    pub(super) jobs: usize,
    /// The time at the start of the turn.
    pub(super) now: Now,
    pub(super) phase: Phase,
}

impl Context {
    pub(super) fn new(number: usize, shared: Arc<Shared>, resources: Arc<Resources>) -> Self {
        let mut config = NodeConfig::new(shared.host.random());
        // The shard holds clients back instead: a refused proposal would lose assigned sequences.
        config.limits.inflight_bytes_max = u64::MAX;
        config.handover_ticks = HANDOVER_TICKS;
        let inflight_bytes_max = shared.config.inflight_bytes(number);
        config.limits.cache_bytes_max = inflight_bytes_max / 2;
        Self {
            number,
            inflight_bytes_max,
            mailbox: Arc::clone(&shared.mailboxes.shards[number]),
            outgoing: shared.host.publisher(),
            raft: multiraft::Node::new(config).with_network(RaftNetwork(Arc::clone(&shared.transport))),
            wal: WalQueue::new(number),
            agenda: Agenda::default(),
            catch_ups: CatchUps::default(),
            exports: Exports::default(),
            reopens: Reopens::default(),
            admission: Admission::new(
                &shared.config,
                inflight_bytes_max,
                shared.mailboxes.shards[number].held_bytes.clone(),
            ),
            election_log: ElectionLog::default(),
            blocked: BTreeSet::new(),
            retained_bytes: Counter::default(),
            open_bytes: [0; 2],
            jobs: 0,
            now: shared.now(),
            phase: Phase::Running,
            shared,
            resources,
        }
    }

    /// Reports a fault in the server log, in `/healthz` and by advisory.
    pub(super) fn report(&mut self, asset: &Asset, fault: Fault) {
        self.shared.health.report(Report::new(&asset.account, &asset.config.name, fault));
        advisory::new_faults(&self.shared, &mut *self.outgoing);
    }

    /// Sends a frame to the group's replica on another server. Returns false if it was not sent.
    pub(super) fn send(
        &mut self,
        (group, to): (GroupId, NodeId),
        lane: Lane<'_>,
        frame: StreamFrame,
        data: &[u8],
    ) -> bool {
        frames::send(&self.shared, &mut *self.outgoing, to, lane, Body::Stream(group, frame), data)
    }

    /// Whether the shard may discard the group's files on its own thread.
    pub(super) fn is_discard_brief(&self, group: GroupId, evidence: &Evidence) -> bool {
        evidence.allows_deletion()
            && self.shared.wal.are_syncs_brief()
            && self.shared.storage.stream_files(group).len() <= INLINE_DELETIONS_MAX
    }

    /// Deletes the files of a closed replica or sets them aside, on this thread.
    pub(super) fn discard(&self, group: GroupId, evidence: &Evidence) -> Discarded {
        self.resources.kept_copies.discard(group, evidence, self.shared.now().wall)
    }

    /// Discards the group's files in a job.
    pub(super) fn spawn_discard(&mut self, group: GroupId, evidence: Evidence) {
        let kept_copies = Arc::clone(&self.resources.kept_copies);
        self.spawn(group, move |shared| {
            let result = kept_copies.discard(group, &evidence, shared.now().wall);
            JobResult::Discard(evidence, result)
        });
    }

    /// Runs the group's disk work on a worker. The result returns as input.
    pub(super) fn spawn(&mut self, group: GroupId, work: impl FnOnce(&Shared) -> JobResult + Send + 'static) {
        let job = self.job(group, work);
        self.shared.host.spawn(job);
    }

    /// Wraps the group's disk work in a job that posts its result. The caller must give it to the host.
    pub(super) fn job(
        &mut self,
        group: GroupId,
        work: impl FnOnce(&Shared) -> JobResult + Send + 'static,
    ) -> Job {
        let shared = Arc::clone(&self.shared);
        self.jobs += 1;
        Box::new(move || shared.mailboxes.post(group, ControlInput::JobDone(Box::new(work(&shared)))))
    }

    /// Has a reader thread load data into the page cache. The group gets a turn afterwards.
    pub(super) fn spawn_read(&self, group: GroupId, read: Weak<ColdRead>, priority: Priority) {
        let (mailboxes, resources) = (Arc::clone(&self.shared.mailboxes), Arc::clone(&self.resources));
        resources.cold_reads[priority as usize].lock().push(group, read);
        self.shared.host.spawn_read(
            priority,
            Box::new(move || {
                let Some((group, read)) = resources.cold_reads[priority as usize].lock().pop() else {
                    return;
                };
                read.upgrade().iter().for_each(|read| read.run());
                mailboxes.post(group, ControlInput::ReadDone);
            }),
        );
    }

    /// Ends the group's snapshot transfers in both directions.
    pub(super) fn cancel_snapshots(&mut self, group: GroupId) {
        self.catch_ups.cancel(group);
        self.exports.cancel(group);
    }

    /// The index after which live followers and snapshot transfers need the group's log.
    pub(super) fn retention_floor(&self, group: GroupId) -> u64 {
        let view = self.shared.cluster.load();
        let followers = self.raft.progress(group).into_iter().filter(|progress| {
            let node = progress.peer.node();
            node != view.node && view.is_online(node) && !progress.needs_snapshot
        });
        followers.map(|progress| progress.matched).chain(self.exports.pinned(group)).min().unwrap_or(u64::MAX)
    }

    /// Whether the volume has room for more entries of this size.
    pub(super) fn has_room_for(&self, bytes: usize) -> bool {
        let (stats, in_flight) = (&self.shared.wal, self.wal.unsynced_bytes() + self.wal.batch.receipt.bytes);
        let bytes_max = stats.bytes_max.load(Relaxed);
        bytes_max == 0 || stats.bytes.load(Relaxed) + in_flight + bytes as u64 <= bytes_max
    }

    /// The usage of this server up to which a quorum of the group has room. `None` if no quorum is online.
    pub(super) fn quorum_full_at(&self, group: GroupId, storage: Storage) -> Option<u64> {
        let (view, members) = (self.shared.cluster.load(), self.raft.membership(group)?);
        let full_at = |peer: PeerId| {
            let server = view.servers.get(&peer.node()).filter(|server| server.is_online)?;
            // The stream checks this server's own disk.
            let is_full = storage == Storage::File && server.disk.is_full && peer.node() != view.node;
            Some(if is_full { 0 } else { server.full_at.get(storage) })
        };
        let limits = members.members().filter_map(full_at);
        limits.filter(|limit| members.has_quorum(|peer| full_at(peer) >= Some(*limit))).max()
    }

    /// Whether a file stream has to wait for syncs or checkpoints before it takes more messages. It has `pending` bytes
    /// for its next entry. A stream with little in flight may exceed the shard's limit by half, which is more than
    /// a busy one overshoots it in a turn.
    #[inline]
    pub(super) fn waits_for_disk(&self, group: GroupId, pending: u64) -> bool {
        let (unsynced, limit) = (self.wal.unsynced_bytes(), self.inflight_bytes_max);
        let is_small = || {
            self.raft.status(group).is_some_and(|own| own.inflight_bytes + pending < limit / SMALL_DIVISOR)
        };
        unsynced > limit && (unsynced > limit + limit / 2 || !is_small())
            || self.jobs > 0 && self.shared.wal.is_overfull.load(Relaxed)
    }
}
