//! This server's replica of the meta group: its Raft node, its log, and the catalogue with its snapshots.

use std::sync::Arc;

use multiraft::{
    Entry, GroupId, HardState, Membership, NodeConfig, NodeId, Position, Role, SnapshotMeta, Start, Status,
    Ticket,
};
use store::disk::Failure;

use super::context::Context;
use crate::base::health::{Fault, Report};
use crate::base::host::Lane;
use crate::base::wal_batch::{Batch, Receipt, Record};
use crate::catalogue::{Catalogue, Command, DecodeError, META_GROUP, RaftState, ReplicaId};
use crate::peer::cluster::GroupView;
use crate::peer::frame::{Body, MetaFrame};
use crate::runtime::frames;
use crate::runtime::raft_network::RaftNetwork;
use crate::runtime::shared::Shared;
use crate::storage::catalogue_file;
use crate::storage::identity::Identity;
use crate::storage::raft_log::{Descriptor, Persist, is_command};
use crate::storage::recovery::MetaLog;

/// Entries between two catalogue files. With more streams than this, one file per that many entries keeps the
/// cost per change constant.
const ENTRIES_PER_FILE: u64 = 1024;
/// Ticks between requests for a snapshot.
const FETCH_TICKS: u64 = 10;
/// Ticks that a leader who is no longer a voter has to choose its successor, before Raft does.
const HANDOVER_TICKS: u32 = 3;

pub(super) struct MetaGroup {
    pub(super) raft: multiraft::Node,
    /// The committed state.
    pub(super) catalogue: Catalogue,
    /// Damage may have left the catalogue older than the one that this server has acted on.
    pub(super) is_catalogue_suspect: bool,
    descriptor: Descriptor,
    /// The recovered log, until the server knows whether it founds a cluster or joins one.
    unstarted: Option<MetaLog>,
    batch: Batch,
    /// What Raft has handed out. Recovery may have applied more.
    applied: Position,
    /// The index of the catalogue file.
    saved: u64,
    /// The catalogue file lacks the first peers of this server. After WAL damage, the server would lead alone.
    has_unsaved_peers: bool,
    /// The size of the entries that were applied after the file.
    pub(super) unsaved_bytes: u64,
    /// The commit index at the last two full seconds, older first.
    commit_marks: [u64; 2],
    /// It has been current at some time in this process.
    has_been_current: bool,
    /// The tick before which no further snapshot is requested.
    next_fetch: u64,
}

/// A leader's catalogue that this replica can continue from.
pub(super) struct Snapshot {
    pub(super) catalogue: Catalogue,
    meta: SnapshotMeta,
}

impl MetaGroup {
    pub(super) fn new(shared: &Arc<Shared>, identity: &Identity, catalogue: Catalogue, log: MetaLog) -> Self {
        let mut config = NodeConfig::new(shared.host.random());
        config.limits.inflight_bytes_max = u64::MAX;
        config.handover_ticks = HANDOVER_TICKS;
        Self {
            raft: multiraft::Node::new(config).with_network(RaftNetwork(Arc::clone(&shared.transport))),
            catalogue,
            is_catalogue_suspect: identity.has_peers && (identity.is_meta_retired || log.start.is_none()),
            descriptor: Descriptor::default(),
            unstarted: Some(log),
            batch: Batch::default(),
            applied: Position::default(),
            saved: 0,
            has_unsaved_peers: false,
            unsaved_bytes: 0,
            commit_marks: [0; 2],
            has_been_current: false,
            next_fetch: 0,
        }
    }

    /// `None` while the replica does not run.
    pub(super) fn status(&self) -> Option<Status> {
        self.raft.status(META_GROUP)
    }

    pub(super) fn view(&self) -> GroupView<'_> {
        GroupView::new(&self.raft, META_GROUP, self.commit_marks[0])
    }

    pub(super) fn replica(&self) -> ReplicaId {
        self.descriptor.replica
    }

    pub(super) fn applied_term(&self) -> u64 {
        self.applied.term
    }

    /// The last term and index of the log, by which a rescue chooses its catalogue.
    pub(super) fn log_end(&self) -> (u64, u64) {
        let status = self.status().filter(|_| self.descriptor.has_joined());
        status.map_or((0, self.catalogue.applied), |status| (status.last_term, status.last))
    }

    /// Whether this replica has applied an entry of the current leader, and is not far behind it.
    pub(super) fn is_current(&self) -> bool {
        self.status().is_some_and(|status| {
            status.leader.is_some()
                && self.applied.term == status.term
                && self.applied.index >= self.commit_marks[0]
        })
    }

    /// Whether this replica was not far behind its last leader.
    pub(super) fn was_current(&self) -> bool {
        self.has_been_current && self.status().is_some_and(|status| status.last >= self.commit_marks[0])
    }

    pub(super) fn tick(&mut self) {
        self.raft.tick();
        self.has_been_current = self.has_been_current || self.is_current();
    }

    /// Called once a second.
    pub(super) fn mark_commit(&mut self) {
        let commit = self.status().map_or(0, |status| status.leader_commit.max(status.commit));
        self.commit_marks = [self.commit_marks[1], commit];
    }

    pub(super) fn role_changed(&mut self) {
        self.commit_marks = [self.status().map_or(0, |status| status.leader_commit); 2];
    }

    /// Starts the replica of a new cluster, with the recovered log if that is still unused.
    pub(super) fn found(&mut self, cx: &mut Context, identity: &Identity) {
        if self.unstarted.is_some() {
            self.resume(cx, identity);
        } else {
            self.start_alone(cx, identity.meta_replica, self.applied.term + 1);
        }
    }

    /// Starts the replica from what recovery found.
    pub(super) fn resume(&mut self, cx: &mut Context, identity: &Identity) {
        let log = self.unstarted.take().unwrap_or_default();
        match log.start {
            _ if identity.is_meta_retired => {}
            Some((descriptor, start)) => {
                self.batch.records.extend(log.batch.records);
                self.start(cx, descriptor, start);
            }
            None => self.start_empty(cx, identity.meta_replica, log.hard_state),
        }
    }

    /// Starts a replica that joins from a snapshot. The old catalogue stays in use until then.
    pub(super) fn start_empty(&mut self, cx: &mut Context, replica: ReplicaId, hard_state: HardState) {
        self.stop(cx);
        let descriptor = Descriptor { replica, ..Descriptor::default() };
        self.batch.push(META_GROUP, Record::HardState(hard_state));
        self.batch.push(META_GROUP, descriptor.record());
        let start = descriptor.start_at(Position::default(), hard_state);
        self.start(cx, descriptor, start);
    }

    /// Starts a new meta group with this server as its only voter and its catalogue as the first snapshot.
    pub(super) fn start_alone(&mut self, cx: &mut Context, id: ReplicaId, term: u64) -> bool {
        let descriptor = Descriptor::founder(id, &[id], 0);
        self.catalogue.applied += 1;
        let position = Position { index: self.catalogue.applied, term };
        let state = RaftState { replica: id, term, membership: descriptor.membership.encode().into() };
        if !write_catalogue(&cx.shared, &self.catalogue.encode(Some(state))) {
            return false;
        }
        let start = descriptor.start_at(position, HardState::default());
        self.batch.push(META_GROUP, Record::HardState(start.hard_state));
        self.batch.push(META_GROUP, Record::Reset(position, 0));
        self.batch.push(META_GROUP, descriptor.record());
        self.start(cx, descriptor, start);
        true
    }

    fn start(&mut self, cx: &mut Context, descriptor: Descriptor, start: Start) {
        (self.descriptor, self.applied, self.saved) = (descriptor, start.snapshot, start.snapshot.index);
        (self.commit_marks, self.next_fetch) = ([0; 2], 0);
        // With a durable commit index, a restart never sees an older catalogue than this server has acted on.
        if let Err(error) = self.raft.add_group(META_GROUP, Start { durable_commit: true, ..start }) {
            report_failure(&cx.shared, &error);
            self.stop(cx);
        }
        self.servers_changed(cx);
    }

    pub(super) fn servers_changed(&mut self, cx: &mut Context) {
        let (voters, learners) = self.catalogue.servers.meta_target();
        let version = self.catalogue.servers.version.into();
        self.has_unsaved_peers |= self.descriptor.is_sole_voter() && voters.len() + learners.len() > 1;
        // A replica that has not joined yet may hold the catalogue of another cluster.
        if self.raft.membership(META_GROUP).is_some_and(|members| !members.voters.is_empty()) {
            self.raft.set_target(
                META_GROUP,
                version,
                &ReplicaId::peers(&voters),
                &ReplicaId::peers(&learners),
            );
        }
        cx.has_news = true;
    }

    pub(super) fn stop(&mut self, cx: &mut Context) {
        self.raft.remove_group(META_GROUP);
        cx.has_news = true;
    }

    /// Forgets the catalogue and the recovered log of a stopped replica.
    pub(super) fn clear(&mut self) {
        (self.catalogue, self.unstarted) = (Catalogue::default(), None);
        self.is_catalogue_suspect = false;
    }

    pub(super) fn persist(&mut self, persist: Persist, ticket: Ticket) {
        persist.write(&mut self.batch, META_GROUP, &mut self.descriptor, 0);
        self.batch.receipt.tickets.push((META_GROUP, ticket));
    }

    pub(super) fn push_record(&mut self, record: Record) {
        self.batch.push(META_GROUP, record);
    }

    /// Applies committed entries, and returns the groups that they affect. `own` yields a leader's proposals.
    pub(super) fn apply(
        &mut self,
        cx: &mut Context,
        entries: &[Entry],
        through: Position,
        mut own: impl FnMut() -> Option<Command>,
    ) -> Result<Vec<GroupId>, DecodeError> {
        let recovered = self.catalogue.applied;
        let mut changed = Vec::new();
        for entry in entries.iter().filter(|entry| entry.index > recovered) {
            // Skipping an entry would make this catalogue differ from the others.
            let command = own().map_or_else(|| Command::decode(&entry.payload), Ok)?;
            changed.extend(self.catalogue.apply(command));
            self.catalogue.applied = entry.index;
            self.unsaved_bytes += entry.payload.len() as u64;
        }
        cx.has_news |= !self.is_current();
        (self.applied, self.catalogue.applied) = (through, recovered.max(through.index));
        Ok(changed)
    }

    /// The catalogue with the whole log applied, committed or not.
    pub(super) fn catalogue_at_log_end(&self) -> Result<Catalogue, DecodeError> {
        let mut catalogue = self.catalogue.clone();
        for entry in
            self.raft.unapplied(META_GROUP).iter().filter(|entry| entry.index > self.catalogue.applied)
        {
            if is_command(entry) {
                catalogue.apply(Command::decode(&entry.payload)?);
            }
            catalogue.applied = entry.index;
        }
        Ok(catalogue)
    }

    /// Returns true if the batch is already durable, so that Raft has new output.
    pub(super) fn write_wal(&mut self, shared: &Shared) -> bool {
        if self.batch.records.is_empty() {
            return false;
        }
        let mut batch = self.batch.take();
        batch.must_sync = shared.config.clustered;
        // In a cluster this thread must keep sending heartbeats while the disk is slow.
        let written = if batch.must_sync { None } else { shared.host.write_wal_in_place(&batch) };
        match written {
            Some(true) => self.persisted(batch.receipt),
            Some(false) => {}
            None => shared.host.write_wal(batch),
        }
        written == Some(true)
    }

    pub(super) fn persisted(&mut self, receipt: Receipt) {
        receipt.tickets.into_iter().for_each(|(group, ticket)| self.raft.persisted(group, ticket));
    }

    /// Passes entries that were read back to Raft. A follower that needs unreadable ones gets a snapshot.
    pub(super) fn supply_entries(&mut self, first: u64, entries: Vec<Entry>) {
        if entries.is_empty() {
            self.raft.compact(META_GROUP, first.min(self.applied.index));
        }
        self.raft.supply_entries(META_GROUP, first, entries);
    }

    fn snapshot(&self, replica: ReplicaId) -> Option<bytes::Bytes> {
        let meta = self
            .raft
            .snapshot_meta(META_GROUP)
            .filter(|meta| meta.position.index == self.catalogue.applied)?;
        let state =
            RaftState { replica, term: meta.position.term, membership: meta.membership.encode().into() };
        meta.membership
            .members()
            .any(|peer| peer == replica.peer())
            .then(|| self.catalogue.encode(Some(state)))
    }

    /// Writes a catalogue file that needs no log.
    pub(super) fn write_detached(&self, shared: &Shared) -> bool {
        write_catalogue(shared, &self.catalogue.encode(None))
    }

    pub(super) fn save_catalogue_if_due(&mut self, shared: &Shared) {
        let is_outdated =
            self.applied.index >= self.saved + ENTRIES_PER_FILE.max(self.catalogue.all().len() as u64);
        if std::mem::take(&mut self.has_unsaved_peers) || is_outdated {
            self.save_catalogue(shared);
        }
    }

    /// Writes the catalogue file and releases the log that it covers. Returns false if nothing was released.
    pub(super) fn save_catalogue(&mut self, shared: &Shared) -> bool {
        if self.applied.index <= self.saved {
            return false;
        }
        // After a failure the log still has everything, and the next attempt comes with later entries.
        self.saved = self.applied.index;
        let is_written =
            self.snapshot(self.descriptor.replica).is_some_and(|bytes| write_catalogue(shared, &bytes));
        if is_written {
            self.unsaved_bytes = 0;
            self.raft.compact(META_GROUP, self.applied.index);
            self.batch.push(META_GROUP, Record::Released(self.applied, 0));
        }
        is_written
    }

    pub(super) fn fetch_snapshot(&mut self, cx: &mut Context, leader: NodeId) {
        let frame = Body::Meta(MetaFrame::Fetch(self.descriptor.replica));
        if cx.ticks >= self.next_fetch
            && !cx.shared.transport.expects_transfer(leader, META_GROUP)
            && frames::send(&cx.shared, &mut *cx.outgoing, leader, Lane::Control, frame, b"")
        {
            self.next_fetch = cx.ticks + FETCH_TICKS;
        }
    }

    pub(super) fn send_snapshot(&self, cx: &mut Context, to: ReplicaId) {
        if let Some(bytes) = self.snapshot(to) {
            frames::send(
                &cx.shared,
                &mut *cx.outgoing,
                to.node(),
                Lane::Bulk,
                Body::Meta(MetaFrame::Snapshot),
                &bytes,
            );
        }
    }

    /// Decodes a snapshot. Returns `None` if this replica has no use for it.
    pub(super) fn check_snapshot(&self, bytes: &[u8]) -> Result<Option<Snapshot>, DecodeError> {
        let (catalogue, state) = Catalogue::decode(bytes)?;
        let state = state.unwrap_or_default();
        let Ok(membership) = Membership::decode(&state.membership) else { return Ok(None) };
        let is_follower = self.status().is_some_and(|status| status.role == Role::Follower);
        let is_newer = !self.descriptor.has_joined() || catalogue.applied > self.catalogue.applied;
        let meta =
            SnapshotMeta { position: Position { index: catalogue.applied, term: state.term }, membership };
        let is_useful = state.replica == self.descriptor.replica && is_follower && is_newer;
        Ok(is_useful.then_some(Snapshot { catalogue, meta }))
    }

    /// Takes the catalogue of a snapshot that is on disk. Returns false if Raft cannot continue from it.
    pub(super) fn restore(&mut self, cx: &mut Context, Snapshot { catalogue, meta }: Snapshot) -> bool {
        let position = meta.position;
        let early = self.catalogue.early_sources();
        (self.catalogue, self.is_catalogue_suspect) = (catalogue, false);
        self.catalogue.mark_early_sources(early);
        let is_restored = self.raft.restore(META_GROUP, meta);
        if is_restored {
            (self.applied, self.saved, self.unsaved_bytes) = (position, position.index, 0);
            self.servers_changed(cx);
        }
        is_restored
    }
}

pub(super) fn write_catalogue(shared: &Shared, bytes: &[u8]) -> bool {
    let written = catalogue_file::write(&shared.storage, bytes);
    written.inspect_err(|error| tracing::error!("JetStream catalogue: {error}")).is_ok()
}

pub(super) fn report_failure(shared: &Shared, error: &dyn std::error::Error) {
    shared.health.report(Report::of_log(Fault::Failed(Failure::of(error))));
}
