//! Runs the meta group's Raft replica: its log, its snapshots, and applying entries to the catalogue.

use std::sync::atomic::Ordering::SeqCst;

use multiraft::{Entry, HardState, Membership, Output, Position, Role, SnapshotMeta, Start};
use store::disk::Failure;

use super::{GROUP, Meta};
use crate::catalogue::{Catalogue, Command, META_GROUP, Node, RaftState, ReplicaId};
use crate::frame::{Body, MetaFrame};
use crate::health::{Fault, Report};
use crate::host::Lane;
use crate::input::WalEvent;
use crate::raft_log::{Descriptor, Persist};
use crate::storage::CATALOGUE;
use crate::wal_batch::Record;

/// Entries between two catalogue files. With more streams than this, one file per that many entries keeps the
/// cost per change constant.
const ENTRIES_PER_FILE: u64 = 1024;
/// Ticks between requests for a snapshot.
const FETCH_TICKS: u64 = 10;

impl Meta {
    /// Starts the replica from what recovery found.
    pub(super) fn resume(&mut self) {
        let log = self.unstarted.take().unwrap_or_default();
        match log.start {
            _ if self.identity.is_meta_retired => {}
            Some((descriptor, start)) => {
                self.batch.records.extend(log.batch.records);
                self.start_raft(descriptor, start);
            }
            None => self.start_empty(log.hard_state),
        }
    }

    /// Starts a replica that joins from a snapshot. The old catalogue stays in use until then.
    pub(super) fn start_empty(&mut self, hard_state: HardState) {
        self.stop_raft();
        let descriptor = Descriptor { replica: self.identity.meta_replica, ..Descriptor::default() };
        self.batch.push(META_GROUP, Record::HardState(hard_state));
        self.batch.push(META_GROUP, descriptor.record());
        let start = descriptor.start_at(Position::default(), hard_state);
        self.start_raft(descriptor, start);
    }

    /// Starts a new meta group with this server as its only voter and its catalogue as the first snapshot.
    pub(super) fn start_alone(&mut self, term: u64) -> bool {
        let id = self.identity.meta_replica;
        let descriptor = Descriptor::founder(id, &[id], 0);
        self.catalogue.applied += 1;
        let position = Position { index: self.catalogue.applied, term };
        let state = RaftState { replica: id, term, membership: descriptor.membership.encode().into() };
        if !self.write_catalogue(&self.catalogue.encode(Some(state))) {
            return false;
        }
        let start = descriptor.start_at(position, HardState::default());
        self.batch.push(META_GROUP, Record::HardState(start.hard_state));
        self.batch.push(META_GROUP, Record::Reset(position, 0));
        self.batch.push(META_GROUP, descriptor.record());
        self.start_raft(descriptor, start);
        true
    }

    fn start_raft(&mut self, descriptor: Descriptor, start: Start) {
        (self.descriptor, self.applied, self.saved) = (descriptor, start.snapshot, start.snapshot.index);
        (self.commit_marks, self.next_fetch) = ([0; 2], 0);
        // With a durable commit index, a restart never sees an older catalogue than this server has acted on.
        if let Err(error) = self.raft.add_group(GROUP, Start { durable_commit: true, ..start }) {
            self.fail(&error);
        }
        self.servers_changed();
    }

    pub(super) fn stop_raft(&mut self) {
        if self.leader.is_some() {
            self.shared.counters.stopped_leaders.fetch_add(1, SeqCst);
        }
        self.demote();
        self.raft.remove_group(GROUP);
        self.has_news = true;
    }

    /// Gives up this replica's id. The heartbeats ask the leader for a new one.
    pub(super) fn retire(&mut self) {
        self.stop_raft();
        // The log goes with the id, so the file has to hold everything that was acted on.
        self.write_catalogue(&self.catalogue.encode(None));
        self.identity.is_meta_retired = true;
        self.save_identity();
    }

    fn fail(&mut self, error: &dyn std::error::Error) {
        self.shared.health.report(Report::of_log(Fault::Failed(Failure::of(error))));
        self.stop_raft();
    }

    pub(super) fn servers_changed(&mut self) {
        let (voters, learners) = self.catalogue.servers.meta_target();
        let version = self.catalogue.servers.version.into();
        // A replica that has not joined yet may hold the catalogue of another cluster.
        if self.raft.membership(GROUP).is_some_and(|members| !members.voters.is_empty()) {
            self.raft.set_target(GROUP, version, &ReplicaId::peers(&voters), &ReplicaId::peers(&learners));
        }
        self.has_news = true;
    }

    /// Handles all of Raft's output. Returns false if there was none.
    pub(super) fn drain_raft(&mut self) -> bool {
        let mut has_worked = false;
        while let Some(output) = self.raft.poll() {
            has_worked = true;
            match output {
                Output::Persist { ticket, entries, hard_state, reset, membership, .. } => {
                    let persist = Persist { hard_state, reset, entries, membership };
                    persist.write(&mut self.batch, META_GROUP, &mut self.descriptor, 0);
                    self.batch.receipt.tickets.push((GROUP, ticket));
                }
                Output::Send { node, bytes } => {
                    self.shared.send_raft(&mut *self.outgoing, node.0, Lane::Control, &bytes)
                }
                Output::Committed { entries, through, term, .. } => {
                    self.apply(&entries, Position { index: through, term })
                }
                Output::Role { role, .. } => {
                    self.demote();
                    self.commit_marks = [self.raft.status(GROUP).map_or(0, |status| status.leader_commit); 2];
                    self.has_news = true;
                    if role == Role::Leader {
                        self.promote();
                    }
                }
                Output::Membership { .. } => self.has_news = true,
                Output::ReadReady { token, .. } => self.barrier_passed(token),
                Output::NeedEntries { first, last, bytes_max, .. } => {
                    self.batch.push(META_GROUP, Record::Read(first..last + 1, bytes_max as usize));
                }
                Output::NeedSnapshot { from, .. } => self.fetch_snapshot(from.node().0),
                Output::Forgot { peer, .. } if peer == self.descriptor.replica.peer() => self.retire(),
                Output::Forgot { .. } => {}
            }
        }
        if self.applied.index >= self.saved + ENTRIES_PER_FILE.max(self.catalogue.all().len() as u64) {
            self.save_catalogue();
        }
        has_worked
    }

    fn apply(&mut self, entries: &[Entry], through: Position) {
        let (servers, recovered) = (self.catalogue.servers.version, self.catalogue.applied);
        let mut changed = Vec::new();
        for entry in entries.iter().filter(|entry| entry.index > recovered) {
            // A leader's commits are its own proposals, in order.
            let own = self.leader.as_mut().and_then(|leader| leader.take_committed());
            match own.map_or_else(|| Command::decode(&entry.payload), Ok) {
                Ok(command) => changed.extend(self.catalogue.apply(command)),
                // Skipping an entry would make this catalogue differ from the others.
                Err(error) => return self.fail(&error),
            }
            self.catalogue.applied = entry.index;
        }
        self.has_news |= !self.is_current();
        (self.applied, self.catalogue.applied) = (through, recovered.max(through.index));
        if servers != self.catalogue.servers.version {
            self.servers_changed();
            self.publish_view();
        }
        self.reconcile(changed);
        self.answer_ready();
    }

    /// Returns true if the batch is already durable, so that Raft has new output.
    pub(super) fn write_wal(&mut self) -> bool {
        if self.batch.records.is_empty() {
            return false;
        }
        let mut batch = self.batch.take();
        batch.must_sync = self.shared.config.clustered;
        // In a cluster this thread must keep sending heartbeats while the disk is slow.
        let written = if batch.must_sync { None } else { self.shared.host.write_wal_in_place(&batch) };
        match written {
            Some(true) => self.handle_wal_event(WalEvent::Persisted(batch.receipt)),
            Some(false) => {}
            None => self.shared.host.write_wal(batch),
        }
        written == Some(true)
    }

    pub(super) fn handle_wal_event(&mut self, event: WalEvent) {
        match event {
            WalEvent::Persisted(receipt) => {
                receipt.tickets.into_iter().for_each(|(group, ticket)| self.raft.persisted(group, ticket));
            }
            WalEvent::Entries { first, entries, .. } => {
                if entries.is_empty() {
                    self.raft.compact(GROUP, first.min(self.applied.index));
                }
                self.raft.supply_entries(GROUP, first, entries);
            }
            WalEvent::Reclaim { .. } => {
                self.drain_raft();
                if !self.save_catalogue() {
                    self.batch.push(META_GROUP, Record::Relocate);
                }
            }
            WalEvent::Failed(_) => self.stop_raft(),
        }
    }

    fn snapshot(&self, replica: ReplicaId) -> Option<bytes::Bytes> {
        let meta =
            self.raft.snapshot_meta(GROUP).filter(|meta| meta.position.index == self.catalogue.applied)?;
        let state =
            RaftState { replica, term: meta.position.term, membership: meta.membership.encode().into() };
        meta.membership
            .members()
            .any(|peer| peer == replica.peer())
            .then(|| self.catalogue.encode(Some(state)))
    }

    pub(super) fn write_catalogue(&self, bytes: &[u8]) -> bool {
        let written = self.shared.storage.write_state(&CATALOGUE, bytes);
        written.inspect_err(|error| tracing::error!("JetStream catalogue: {error}")).is_ok()
    }

    /// Writes the catalogue file and releases the log that it covers. Returns false if nothing was released.
    pub(super) fn save_catalogue(&mut self) -> bool {
        if self.applied.index <= self.saved {
            return false;
        }
        // After a failure the log still has everything, and the next attempt comes with later entries.
        self.saved = self.applied.index;
        let is_written =
            self.snapshot(self.descriptor.replica).is_some_and(|bytes| self.write_catalogue(&bytes));
        if is_written {
            self.raft.compact(GROUP, self.applied.index);
            self.batch.push(META_GROUP, Record::Released(self.applied, 0));
        }
        is_written
    }

    fn fetch_snapshot(&mut self, leader: Node) {
        let frame = Body::Meta(MetaFrame::Fetch(self.descriptor.replica));
        if self.ticks >= self.next_fetch
            && !self.shared.expects_transfer(leader, META_GROUP)
            && self.shared.send(&mut *self.outgoing, leader, Lane::Control, frame, b"")
        {
            self.next_fetch = self.ticks + FETCH_TICKS;
        }
    }

    pub(super) fn send_snapshot(&mut self, to: ReplicaId) {
        // The request was repeated while the snapshot was on its way.
        if self.shared.is_sending_transfer(to.node(), META_GROUP) {
            return;
        }
        self.drain_raft();
        if let Some(bytes) = self.snapshot(to) {
            self.shared.send(
                &mut *self.outgoing,
                to.node(),
                Lane::Bulk,
                Body::Meta(MetaFrame::Snapshot),
                &bytes,
            );
        }
    }

    pub(super) fn install_snapshot(&mut self, bytes: &[u8]) {
        self.drain_raft();
        let (catalogue, state) = match Catalogue::decode(bytes) {
            Ok((catalogue, state)) => (catalogue, state.unwrap_or_default()),
            Err(error) => return self.fail(&error),
        };
        let Ok(membership) = Membership::decode(&state.membership) else { return };
        let is_follower = self.raft.status(GROUP).is_some_and(|status| status.role == Role::Follower);
        let is_newer = !self.descriptor.has_joined() || catalogue.applied > self.catalogue.applied;
        if state.replica != self.descriptor.replica
            || !is_follower
            || !is_newer
            || !self.set_aside_lost_streams(&catalogue)
            || !self.write_catalogue(bytes)
        {
            return;
        }
        let position = Position { index: catalogue.applied, term: state.term };
        (self.catalogue, self.is_catalogue_suspect) = (catalogue, false);
        if self.raft.restore(GROUP, SnapshotMeta { position, membership }) {
            (self.applied, self.saved) = (position, position.index);
            self.servers_changed();
        } else {
            self.retire();
        }
        self.publish_view();
        self.reconcile_all();
    }
}
