//! All groups of one shard: the public interface of this crate.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use hashbrown::HashMap;

use crate::config::{NodeConfig, Shared};
use crate::decode::DecodeError;
use crate::group::{Group, Stepped};
use crate::membership::{MEMBERS_MAX, Membership, SnapshotMeta};
use crate::message::{Kind, Message, decode_batch};
use crate::network::Network;
use crate::outbox::Outbox;
use crate::output::{Output, Progress, ProposeError, Status, Ticket};
use crate::replica::Replica;
use crate::start::{Start, StartError};
use crate::types::{Entry, GroupId, NodeId, PeerId};

/// The most messages kept for groups that have not been added yet.
const EARLY_MESSAGES_MAX: usize = 1024;

/// The groups that need attention.
#[derive(Default)]
struct Schedule {
    /// Groups to process in this turn. May name removed groups.
    dirty: VecDeque<GroupId>,
    /// Groups to tick.
    awake: BTreeSet<GroupId>,
}

impl Schedule {
    fn mark(&mut self, id: GroupId, group: &mut Group) {
        if !std::mem::replace(&mut group.is_dirty, true) {
            self.dirty.push_back(id);
        }
    }

    fn wake(&mut self, id: GroupId, group: &mut Group) {
        if !std::mem::replace(&mut group.is_awake, true) {
            self.awake.insert(id);
        }
        self.mark(id, group);
    }

    /// Wakes a group and keeps it awake for at least an election timeout.
    fn touch(&mut self, id: GroupId, group: &mut Group) {
        group.quiet_ticks = 0;
        self.wake(id, group);
    }

    fn sleep(&mut self, id: GroupId, group: &mut Group) {
        group.is_awake = false;
        group.shrink();
        self.awake.remove(&id);
        self.mark(id, group);
    }
}

/// A group on its way to another node of the same server.
pub struct Detached {
    group: Option<Box<Group>>,
    /// No ticket of the group is higher.
    last_ticket: u64,
}

/// The local replicas of many groups. Calls that name an unknown group have no effect.
pub struct Node {
    shared: Shared,
    groups: HashMap<GroupId, Box<Group>>,
    schedule: Schedule,
    outbox: Outbox,
    /// Vote requests and probes for unknown groups, each with the tick at which it expires.
    early_messages: VecDeque<(u64, Message)>,
    ticks: u64,
}

impl Node {
    /// A node without groups.
    ///
    /// # Panics
    ///
    /// If the heartbeat interval is zero or not below the election timeout, or a limit allows no progress.
    #[must_use]
    pub fn new(config: NodeConfig) -> Self {
        let NodeConfig { heartbeat_ticks: heartbeat, election_ticks: election, limits, .. } = config;
        assert!(
            heartbeat > 0 && election > heartbeat,
            "heartbeat of {heartbeat} ticks, election after {election}"
        );
        assert!(limits.appends_max > 0 && limits.window_bytes_max > 0, "the append window is empty");
        assert!(limits.elections_per_tick > 0, "no election may start");
        Self {
            shared: Shared::new(config),
            groups: HashMap::new(),
            schedule: Schedule::default(),
            outbox: Outbox::new(limits.batch_bytes_max),
            early_messages: VecDeque::new(),
            ticks: 0,
        }
    }

    /// Replaces the default network, which always has room and is never slow.
    #[must_use]
    pub fn with_network(mut self, network: impl Network + 'static) -> Self {
        self.shared.network = Box::new(network);
        self
    }

    /// The number of groups.
    #[must_use]
    pub fn len(&self) -> usize {
        self.groups.len()
    }

    /// Whether the node has this group.
    #[must_use]
    pub fn contains(&self, id: GroupId) -> bool {
        self.groups.contains_key(&id)
    }

    /// Whether there is no group.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// Whether the node needs no ticks until the next call that changes it.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.schedule.awake.is_empty() && self.early_messages.is_empty()
    }

    /// Starts a replica. A sole voter leads as soon as its first `Persist` is confirmed.
    ///
    /// # Errors
    ///
    /// If the group exists or the recovered state contradicts itself. The node is unchanged then.
    pub fn add_group(&mut self, id: GroupId, start: Start) -> Result<(), StartError> {
        if self.groups.contains_key(&id) {
            return Err(StartError::Exists { group: id });
        }
        let mut group = Box::new(Group::new(&self.shared, id, start.validated()?));
        self.early_messages.retain_mut(|(_, message)| {
            let is_for_group = message.group == id;
            if is_for_group {
                group.step(&self.shared, std::mem::take(message));
            }
            !is_for_group
        });
        self.schedule.touch(id, &mut group);
        self.groups.insert(id, group);
        Ok(())
    }

    /// Drops a group and its unpolled outputs; later confirmations are ignored. Returns whether it existed.
    pub fn remove_group(&mut self, id: GroupId) -> bool {
        self.schedule.awake.remove(&id);
        self.outbox.outputs.retain(|output| output.group() != Some(id));
        self.groups.remove(&id).is_some()
    }

    /// Takes a group out, for [`Self::attach`] on another node; drain [`Self::poll`] first. Its outstanding writes
    /// are then confirmed to that node, which also accepts the late confirmations of a group that was removed here.
    pub fn detach(&mut self, id: GroupId) -> Detached {
        self.schedule.awake.remove(&id);
        Detached { group: self.groups.remove(&id), last_ticket: self.outbox.ticket }
    }

    /// Continues a detached group in the state that it had. Both nodes must agree on which servers are down.
    ///
    /// # Panics
    ///
    /// If the group exists.
    pub fn attach(&mut self, id: GroupId, detached: Detached) {
        self.outbox.ticket = self.outbox.ticket.max(detached.last_ticket);
        let Some(mut group) = detached.group else { return };
        self.schedule.awake.extend(group.is_awake.then_some(id));
        group.is_dirty = false;
        self.schedule.mark(id, &mut group);
        assert!(self.groups.insert(id, group).is_none(), "group {} is attached twice", id.0);
    }

    /// Appends a payload to the log. If the role changes before `Committed` hands it out, it may or may not
    /// commit later.
    ///
    /// # Errors
    ///
    /// If this replica does not lead, is transferring its leadership, or has too many bytes in flight.
    ///
    /// # Panics
    ///
    /// If the payload is empty.
    pub fn propose(&mut self, id: GroupId, payload: Bytes) -> Result<(), ProposeError> {
        assert!(!payload.is_empty(), "empty payload proposed to group {}", id.0);
        let group = self.groups.get_mut(&id).ok_or(ProposeError::UnknownGroup)?;
        group.propose(payload, self.shared.config.limits.inflight_bytes_max)?;
        self.schedule.touch(id, group);
        Ok(())
    }

    /// Makes the leader tell its followers as soon as the entries proposed so far have committed. Otherwise they learn
    /// that with the next append or tick, which saves a message to each of them per round.
    pub fn announce_commit(&mut self, id: GroupId) {
        self.with_group(id, |group, _| group.replica_mut().map(Replica::announce_commit));
    }

    /// Handles a batch from another server. Returns the number of messages dropped because they are for an
    /// unknown group or another replica id, name a sender on another server, or contradict the local log.
    ///
    /// # Errors
    ///
    /// If the batch is malformed. None of it is handled then.
    pub fn step(&mut self, from: NodeId, batch: Bytes) -> Result<usize, DecodeError> {
        let mut dropped = 0;
        for message in decode_batch(&batch)? {
            dropped += usize::from(message.from.node() != from || !self.step_message(message));
        }
        Ok(dropped)
    }

    fn step_message(&mut self, message: Message) -> bool {
        let id = message.group;
        let Some(group) = self.groups.get_mut(&id) else { return self.keep_early(message) };
        let stepped = group.step(&self.shared, message);
        match stepped {
            Stepped::Refused | Stepped::Unchanged => self.schedule.mark(id, group),
            Stepped::Wake => self.schedule.wake(id, group),
            Stepped::Sleep => self.schedule.sleep(id, group),
        }
        stepped != Stepped::Refused
    }

    /// Servers add a new group at slightly different times. Keeping its first messages avoids a timeout.
    fn keep_early(&mut self, message: Message) -> bool {
        let is_small =
            message.entries.len() <= 1 && message.entries.iter().all(|entry| entry.payload.is_empty());
        if !is_small || !matches!(message.kind, Kind::PreVote | Kind::Vote | Kind::Append) {
            return false;
        }
        if self.early_messages.len() == EARLY_MESSAGES_MAX {
            self.early_messages.pop_front();
        }
        self.early_messages.push_back((self.ticks + u64::from(self.shared.config.election_ticks), message));
        true
    }

    /// Advances time by one tick. Hibernating groups cost nothing.
    pub fn tick(&mut self) {
        self.ticks += 1;
        self.shared.slow_peers = self.shared.network.slow_peers();
        self.early_messages.retain(|(expiry, _)| *expiry > self.ticks);
        let limits = &self.shared.config.limits;
        self.shared.tail_bytes = limits.cache_bytes_max / self.schedule.awake.len().max(1) as u64;
        for id in self.schedule.awake.iter().copied().collect::<Vec<_>>() {
            let Some(group) = self.groups.get_mut(&id) else { continue };
            if !group.tick(&self.shared) {
                self.schedule.sleep(id, group);
            } else if group.replica().is_some() {
                self.schedule.mark(id, group);
            }
        }
    }

    /// Confirms that the `Persist` with this ticket, and all earlier ones of the group, are durable.
    ///
    /// # Panics
    ///
    /// If the ticket was never issued.
    pub fn persisted(&mut self, id: GroupId, ticket: Ticket) {
        let last = self.outbox.ticket;
        assert!(
            ticket.0 <= last,
            "ticket {} of group {} confirmed, the last given out is {last}",
            ticket.0,
            id.0
        );
        if let Some(group) = self.groups.get_mut(&id)
            && group.persisted(ticket, &mut self.outbox)
        {
            self.schedule.mark(id, group);
        }
    }

    /// Drops the log up to `index`. Followers that are further behind will need a snapshot.
    ///
    /// # Panics
    ///
    /// If `index` has not been handed out as committed.
    pub fn compact(&mut self, id: GroupId, index: u64) {
        if let Some(group) = self.groups.get_mut(&id) {
            group.compact(index);
        }
    }

    /// Answers [`Output::NeedEntries`] with entries from `first` on, or with none if the read failed. Returns
    /// false if they are not from this group's log.
    pub fn supply_entries(&mut self, id: GroupId, first: u64, entries: Vec<Entry>) -> bool {
        let Some(group) = self.groups.get_mut(&id) else { return false };
        self.schedule.mark(id, group);
        group.replica_mut().is_none_or(|replica| replica.supply(&self.shared, first, &entries))
    }

    /// Reports that the [`Network`] has room for an append that it refused to this group.
    pub fn resume(&mut self, id: GroupId) {
        if let Some(group) = self.groups.get_mut(&id) {
            self.schedule.mark(id, group);
        }
    }

    /// The next output, or `None` at the end of the turn. Batches for other servers come last.
    pub fn poll(&mut self) -> Option<Output> {
        loop {
            if let Some(output) = self.outbox.outputs.pop_front() {
                return Some(output);
            }
            let Some(id) = self.schedule.dirty.pop_front() else {
                self.outbox.flush();
                return self.outbox.outputs.pop_front();
            };
            let Some(group) = self.groups.get_mut(&id) else { continue };
            if std::mem::take(&mut group.is_dirty) && group.process(&self.shared, &mut self.outbox) {
                self.schedule.mark(id, group);
            }
            if !group.is_awake && group.must_wake(&self.shared) {
                self.schedule.wake(id, group);
            }
        }
    }

    /// Wakes a group and applies `action` to it.
    fn with_group<T>(&mut self, id: GroupId, action: impl FnOnce(&mut Group, &Shared) -> T) -> Option<T> {
        let group = self.groups.get_mut(&id)?;
        self.schedule.touch(id, group);
        Some(action(group, &self.shared))
    }
}

/// Leadership and membership.
impl Node {
    /// Starts an election now. Voters that hear from a leader ignore it.
    pub fn campaign(&mut self, id: GroupId) {
        self.with_group(id, |group, _| group.replica_mut().map(Replica::campaign));
    }

    /// Hands the leadership to `to`, or to the most up-to-date voter. Proposals fail until the role changes or an
    /// election timeout passes. Returns false if this replica does not lead or there is no fit successor.
    pub fn transfer(&mut self, id: GroupId, to: Option<PeerId>) -> bool {
        self.with_group(id, |group, shared| {
            group.replica_mut().is_some_and(|replica| replica.transfer(shared, to))
        }) == Some(true)
    }

    /// Gives up the leadership at once, without waiting for the disk or a successor. A sole member keeps leading.
    pub fn step_down(&mut self, id: GroupId) {
        self.with_group(id, |group, _| group.replica_mut().map(Replica::step_down));
    }

    /// An ineligible replica votes and replicates, but neither campaigns nor accepts a transfer. If it leads
    /// already, it continues.
    pub fn set_eligible(&mut self, id: GroupId, is_eligible: bool) {
        if let Some(group) = self.groups.get_mut(&id)
            && group.set_eligible(is_eligible)
        {
            self.schedule.mark(id, group);
        }
    }

    /// Requests an [`Output::ReadReady`] for when a quorum has confirmed this leadership and all entries
    /// committed before the call are handed out. Tokens must increase. A role change voids all barriers.
    pub fn read_barrier(&mut self, id: GroupId, token: u64) {
        self.with_group(id, |group, _| group.read_barrier(token));
    }

    /// Sets the membership that this replica works towards whenever it leads. A version below that of the
    /// current membership or target has no effect. Returns false for an unknown group, and for a target without
    /// voters, with a repeated id, or with more than [`MEMBERS_MAX`] members.
    pub fn set_target(&mut self, id: GroupId, version: u64, voters: &[PeerId], learners: &[PeerId]) -> bool {
        let target = Membership { version, learners: learners.to_vec(), ..Membership::of(voters) };
        let is_valid = voters.len() + learners.len() <= MEMBERS_MAX && target.is_valid();
        let Some(group) = self.groups.get_mut(&id).filter(|_| is_valid) else { return false };
        group.set_target(&self.shared, target);
        self.schedule.mark(id, group);
        true
    }

    /// The membership in effect.
    #[must_use]
    pub fn membership(&self, id: GroupId) -> Option<&Membership> {
        self.groups.get(&id).map(|group| group.membership())
    }

    /// Whether a target is set and the membership in effect equals it, including the version.
    #[must_use]
    pub fn is_settled(&self, id: GroupId) -> bool {
        self.groups.get(&id).is_some_and(|group| group.is_settled())
    }

    /// The state of the local replica.
    #[must_use]
    pub fn status(&self, id: GroupId) -> Option<Status> {
        self.groups.get(&id).map(|group| group.status())
    }

    /// The progress of every member, including this one. Empty unless this replica leads.
    #[must_use]
    pub fn progress(&self, id: GroupId) -> Vec<Progress> {
        self.groups.get(&id).map_or_else(Vec::new, |group| group.progress())
    }

    /// All entries after the applied index, committed or not.
    #[must_use]
    pub fn unapplied(&self, id: GroupId) -> Vec<Entry> {
        let log = self.groups.get(&id).map(|group| group.log());
        log.and_then(|log| log.cached_from(log.applied().index + 1)).into_iter().flatten().cloned().collect()
    }

    /// The term of an entry in the log, or of the last compacted entry.
    #[must_use]
    pub fn term_at(&self, id: GroupId, index: u64) -> Option<u64> {
        self.groups.get(&id)?.log().term_at(index)
    }
}

/// Snapshots.
impl Node {
    /// Suspends a replica until [`Self::restore`]. It keeps its log, votes and answers heartbeats, but hands out no
    /// entries and does not lead. It ignores appends, except those that a new leader needs for its first commit.
    pub fn hold(&mut self, id: GroupId) {
        self.with_group(id, |group, shared| group.leave_solo(shared).hold());
    }

    /// Tells a held replica that its owner's data is the result of this log up to `index`, as after an install that a
    /// crash has interrupted. A new leader learns that from the replica, and can then send a snapshot that is not older.
    pub fn note_committed(&mut self, id: GroupId, index: u64) {
        self.with_group(id, |group, _| group.replica_mut().map(|replica| replica.note_committed(index)));
    }

    /// The Raft state at the applied index; drain [`Self::poll`] first. `None` if the replica has applied nothing
    /// or is itself waiting for a snapshot.
    #[must_use]
    pub fn snapshot_meta(&self, id: GroupId) -> Option<SnapshotMeta> {
        let group =
            self.groups.get(&id).filter(|group| !group.replica().is_some_and(Replica::awaits_snapshot))?;
        let (position, membership) = (group.log().applied(), group.membership());
        (position.index >= membership.index.max(1))
            .then(|| SnapshotMeta { position, membership: membership.clone() })
    }

    /// Continues after a snapshot, which must be durable together with `snapshot`, and ends the hold. Later
    /// entries are kept if the log contains the snapshot's position. Returns false, without effect, if the
    /// snapshot is malformed, is older than the applied index, or contradicts a committed entry.
    pub fn restore(&mut self, id: GroupId, snapshot: SnapshotMeta) -> bool {
        self.with_group(id, |group, shared| group.leave_solo(shared).restore(snapshot)) == Some(true)
    }
}

/// Liveness of other servers. Each call visits all groups once.
impl Node {
    /// Reports a server as unreachable. The groups it led hold elections, lowest group id first, and hibernating
    /// leaders that are left without a quorum step down.
    pub fn peer_down(&mut self, node: NodeId) {
        if self.shared.down.contains(&node) {
            return;
        }
        self.shared.down.push(node);
        for (id, position) in self.followers_of(node).into_iter().zip(0..) {
            let delay = position / self.shared.config.limits.elections_per_tick;
            self.with_group(id, |group, shared| {
                group.replica_mut().map(|replica| replica.replace_leader(shared, delay))
            });
        }
        for id in self.select(|group, replica| !group.is_awake && replica.has_lost_quorum(&self.shared)) {
            self.step_down(id);
        }
    }

    /// Reports a server as reachable, which is the initial assumption. Wakes the leaders that have work for it.
    pub fn peer_up(&mut self, node: NodeId) {
        self.shared.down.retain(|down| *down != node);
        for id in self.select(|group, replica| replica.has_work_for(node) || group.needs_reconfiguration()) {
            self.with_group(id, |_, _| ());
        }
    }

    /// Makes the followers of a server's groups check on their leader, because it may have stopped.
    pub fn wake_followers_of(&mut self, node: NodeId) {
        for id in self.followers_of(node) {
            self.with_group(id, |group, _| group.replica_mut().map(Replica::ask_for_heartbeat));
        }
    }

    fn followers_of(&self, node: NodeId) -> Vec<GroupId> {
        self.select(|_, replica| replica.followed().is_some_and(|leader| leader.node() == node))
    }

    /// The replicated groups that match, sorted so that hash order decides nothing.
    fn select(&self, matches: impl Fn(&Group, &Replica) -> bool) -> Vec<GroupId> {
        let groups = self
            .groups
            .iter()
            .filter(|(_, group)| group.replica().is_some_and(|replica| matches(group, replica)));
        let mut ids: Vec<GroupId> = groups.map(|(id, _)| *id).collect();
        ids.sort_unstable();
        ids
    }
}
