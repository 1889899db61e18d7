//! Connects the shard's Raft groups to the streams, the WAL and the other servers.

use std::time::Duration;

use multiraft::{Entry, GroupId, Output, PeerId, Position, ProposeError, Ticket};
use store::disk::Failure;
use store::wal::{Error as WalError, PAYLOAD_BYTES_MAX};

use super::replica::Role;
use super::{Phase, Shard};
use crate::host::Lane;
use crate::raft_log::Persist;
use crate::wal_batch::{Batch, Receipt, Record};

/// Records that no client waits for are delayed this long, so that they share a sync.
const BATCH_DELAY: Duration = Duration::from_millis(2);
/// They are written at once above this size.
const DELAYED_BYTES_MAX: u64 = 1 << 20;
/// Lazy records that may wait for other records indefinitely.
const LAZY_MAX: usize = 10_000;
/// A new stream's log begins with Raft's empty entry and the configuration.
const INITIAL_ENTRIES: u64 = 2;

/// The shard's next WAL batch, and those in flight.
#[derive(Default)]
pub(super) struct WalQueue {
    pub(super) batch: Batch,
    /// How many of its records the next start could derive from the catalogue.
    pub(super) lazy: usize,
    /// A client or a peer waits for it.
    pub(super) is_awaited: bool,
    /// When it is written even if nothing waits.
    pub(super) due: Option<Duration>,
    pub(super) unconfirmed: usize,
    pub(super) unsynced_bytes: u64,
}

impl WalQueue {
    pub(super) fn new(batch: Batch) -> Self {
        Self { batch, ..Self::default() }
    }

    fn may_wait(&mut self, now: Duration) -> bool {
        if self.is_awaited || self.batch.must_sync || self.batch.receipt.bytes > DELAYED_BYTES_MAX {
            return false;
        }
        self.batch.records.len() == self.lazy && self.lazy < LAZY_MAX
            || now < *self.due.get_or_insert(now + BATCH_DELAY)
    }
}

impl Shard {
    /// Proposes the stream's pending commands as one entry.
    pub(super) fn propose(&mut self, group: u64) {
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        if replica.effects.proposal.is_empty() {
            return;
        }
        let payload = replica.effects.proposal.split().freeze();
        let length = payload.len();
        if replica.failure.is_some() {
            return;
        }
        if length > PAYLOAD_BYTES_MAX {
            // The WAL would refuse it, which would fail all streams.
            return self.fail(group, &Failure::of(&WalError::TooLarge { length, limit: PAYLOAD_BYTES_MAX }));
        }
        match self.raft.propose(GroupId(group), payload) {
            Ok(()) if replica.is_replicated => self.count_uncommitted(group),
            Ok(()) => {}
            Err(ProposeError::NotLeader { .. }) if replica.role.is_leader() => {
                self.set_role(group, Role::Transferring)
            }
            Err(ProposeError::NotLeader { .. } | ProposeError::UnknownGroup) => {}
            Err(error) => self.fail(group, &Failure::of(&error)),
        }
    }

    pub(super) fn count_uncommitted(&mut self, group: u64) {
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        let counts = replica.is_replicated && replica.role.is_leader() && !self.blocked.contains(&group);
        let status = self.raft.status(GroupId(group)).filter(|_| counts);
        let bytes = status.map_or(0, |status| status.inflight_bytes);
        self.uncommitted_bytes += bytes;
        self.uncommitted_bytes -= std::mem::replace(&mut replica.uncommitted_bytes, bytes);
    }

    pub(super) fn has_commit_backlog(&self) -> bool {
        self.uncommitted_bytes > self.shared.config.inflight_bytes_max / 2
    }

    /// Keeps groups that cannot commit from holding back the clients of the shard's other streams.
    pub(super) fn update_blocked(&mut self) {
        let mut groups = std::mem::take(&mut self.blocked);
        if self.has_commit_backlog() {
            groups.extend(self.groups_where(|replica| replica.uncommitted_bytes > 0));
        }
        for group in groups {
            if self.lacks_appending_quorum(GroupId(group)) {
                self.blocked.insert(group);
            }
            self.count_uncommitted(group);
        }
    }

    /// A follower that installs a snapshot keeps its leader in office, but appends nothing.
    fn lacks_appending_quorum(&self, id: GroupId) -> bool {
        let (view, progress) = (self.shared.cluster.load(), self.raft.progress(id));
        let appends = |peer: PeerId| {
            view.is_online(peer.node().0)
                && progress.iter().any(|own| own.peer == peer && !own.needs_snapshot)
        };
        !progress.is_empty() && self.raft.membership(id).is_some_and(|members| !members.has_quorum(appends))
    }

    /// Handles all of Raft's output. Returns false if there was none.
    pub(super) fn drain_raft(&mut self) -> bool {
        let mut has_worked = false;
        while let Some(output) = self.raft.poll() {
            has_worked = true;
            match output {
                Output::Persist { group, ticket, entries, hard_state, reset, membership } => {
                    self.persist(group, ticket, Persist { hard_state, reset, entries, membership });
                }
                Output::Send { node, bytes } => {
                    self.shared.send_raft(&mut *self.outgoing, node.0, Lane::Append, &bytes)
                }
                Output::Committed { group, entries, through, term } => {
                    self.apply(group.0, &entries, Position { index: through, term });
                }
                Output::Role { group, role, .. } => self.role_changed(group.0, role),
                Output::Membership { group } => self.membership_changed(group.0),
                Output::ReadReady { group, token } => self.barrier_passed(group.0, token),
                Output::NeedEntries { group, first, last, bytes_max } => {
                    self.read_entries(group.0, first, last, bytes_max as usize);
                }
                Output::NeedSnapshot { group, from } => self.snapshot_needed(group.0, from.node().0),
                // The replica itself finds out too, and reports it.
                Output::Forgot { group, peer } => {
                    if self
                        .replicas
                        .get(&group.0)
                        .is_some_and(|replica| replica.descriptor.replica.peer() == peer)
                    {
                        self.retire(group.0);
                    }
                }
            }
        }
        has_worked
    }

    fn persist(&mut self, id: GroupId, ticket: Ticket, persist: Persist) {
        let group = id.0;
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        let bytes: usize = persist.entries.iter().map(|entry| entry.payload.len()).sum();
        if !replica.is_durable() {
            if let Some(membership) = persist.membership {
                replica.descriptor.membership = membership;
            }
            if replica.is_replicated && replica.role.is_leader() {
                replica.retained_bytes += bytes;
                self.retained_bytes += bytes;
                replica.retained.extend(persist.entries);
            }
            return self.raft.persisted(id, ticket);
        }
        if self.wal_failure.is_some() {
            return;
        }
        let has_peers = replica.is_replicated || !replica.asset.assignment.is_sole();
        replica.is_new &= !has_peers && persist.entries.iter().all(|entry| entry.index <= INITIAL_ENTRIES);
        if let Some(position) = persist.reset {
            replica.released = position.index;
        }
        let before = self.wal.batch.records.len();
        persist.write(
            &mut self.wal.batch,
            group,
            &mut replica.descriptor,
            replica.stream.newest_checkpoint(),
        );
        if replica.is_new {
            self.wal.lazy += self.wal.batch.records.len() - before;
            self.raft.persisted(id, ticket);
        } else {
            self.wal.batch.receipt.tickets.push((id, ticket));
            self.wal.batch.must_sync |= has_peers;
            self.wal.is_awaited |= has_peers || !replica.stream.is_leading();
        }
        replica.dirty_bytes += bytes as u64;
        if replica.dirty_bytes > self.shared.config.checkpoint_bytes {
            self.begin_checkpoint(group);
        }
    }

    fn apply(&mut self, group: u64, entries: &[Entry], through: Position) {
        let Some(replica) = self.replicas.get_mut(&group).filter(|replica| replica.is_readable()) else {
            return;
        };
        replica.with(&mut *self.outgoing, self.now, |stream, outside, effects| {
            entries
                .iter()
                .for_each(|entry| stream.begin_apply(outside, effects, entry.index, &entry.payload));
            stream.cover(through.index);
        });
        replica.applied = through;
        let has_retained = !replica.retained.is_empty();
        if self.shared.config.clustered && replica.role.is_leader() {
            self.maintenance.usage_changed(group);
            self.count_uncommitted(group);
        }
        if has_retained {
            self.trim_retained(group);
        }
        self.touch(group);
    }

    /// Drops the entries of a memory stream's log that no follower needs, or that exceed the shard's limit.
    pub(super) fn trim_retained(&mut self, group: u64) {
        let floor = self.retention_floor(group);
        let bytes_max = (self.shared.config.inflight_bytes_max / 2) as usize;
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        while let Some(entry) =
            replica.retained.pop_front_if(|entry| entry.index <= floor || self.retained_bytes > bytes_max)
        {
            replica.retained_bytes -= entry.payload.len();
            self.retained_bytes -= entry.payload.len();
        }
    }

    /// Fetches entries for a follower that is behind Raft's cache.
    fn read_entries(&mut self, group: u64, first: u64, last: u64, bytes_max: usize) {
        let Some(replica) = self.replicas.get(&group) else { return };
        if replica.is_durable() {
            self.wal.is_awaited = true;
            return self.wal.batch.push(group, Record::Read(first..last + 1, bytes_max));
        }
        let mut bytes = 0;
        let from_first = replica.retained.iter().skip_while(|entry| entry.index != first);
        let entries = from_first.take_while(|entry| {
            let fits = entry.index <= last && bytes < bytes_max;
            bytes += entry.payload.len();
            fits
        });
        let entries = entries.cloned().collect();
        self.supply(group, first, entries);
    }

    pub(super) fn supply(&mut self, group: u64, first: u64, entries: Vec<Entry>) {
        let id = GroupId(group);
        if entries.is_empty()
            && let Some(status) = self.raft.status(id)
        {
            // The follower gets a snapshot instead.
            self.raft.compact(id, first.min(status.applied));
        }
        self.raft.supply_entries(id, first, entries);
    }

    /// Hands the batch to the WAL writer. A shard with nothing else to do writes it itself, which saves two
    /// thread switches; it then returns true, because Raft has new output.
    pub(super) fn write_wal(&mut self) -> bool {
        if self.wal.batch.records.is_empty()
            || self.phase == Phase::Running && self.wal.may_wait(self.now.monotonic)
        {
            return false;
        }
        (self.wal.due, self.wal.lazy) = (None, 0);
        let is_awaited = std::mem::take(&mut self.wal.is_awaited);
        let batch = self.wal.batch.take();
        if self.wal_failure.is_some() {
            return false;
        }
        self.wal.unconfirmed += 1;
        self.wal.unsynced_bytes += batch.receipt.bytes;
        let is_idle = is_awaited
            && self.is_small_turn
            && self.unfinished.is_empty()
            && self.applying.is_empty()
            && self.mailbox.is_empty();
        let written = if is_idle { self.shared.host.write_wal_in_place(&batch) } else { None };
        match written {
            Some(true) => self.wal_confirmed(batch.receipt),
            Some(false) => {}
            None => self.shared.host.write_wal(batch),
        }
        written == Some(true)
    }

    pub(super) fn wal_confirmed(&mut self, receipt: Receipt) {
        self.wal.unconfirmed -= 1;
        self.wal.unsynced_bytes = self.wal.unsynced_bytes.saturating_sub(receipt.bytes);
        for (group, ticket) in receipt.tickets {
            self.raft.persisted(group, ticket);
        }
        for (group, session) in receipt.sessions {
            self.fetch_snapshot(group, session);
        }
    }
}
