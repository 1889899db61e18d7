//! A cluster in one thread, with a lossy network and disks that lose unsynced writes.
//!
//! While it runs it checks that a term has one leader, that an index has one payload, that entries are handed out
//! in order, and that no read barrier passes on stale state.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use multiraft::{
    Entry, GroupId, Limits, Membership, Node, NodeConfig, NodeId, Output, PeerId, Role, SnapshotMeta, Start,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::cluster::disk::{Disk, Record};

pub(crate) const STEPS_PER_TICK: u64 = 10;

/// The state of a replica that a crash discards.
#[derive(Default)]
pub(crate) struct Running {
    pub(crate) applied: u64,
    pub(crate) leader_term: Option<u64>,
    pub(crate) role_changes: u32,
    /// Tokens of open barriers, each with the index that any replica had applied by then.
    reads: VecDeque<(u64, u64)>,
    pub(crate) download: Option<SnapshotMeta>,
}

#[derive(Default)]
pub(crate) struct Server {
    pub(crate) node: Option<Node>,
    pub(crate) disks: BTreeMap<GroupId, Disk>,
    pub(crate) running: BTreeMap<GroupId, Running>,
    writes: VecDeque<(GroupId, Record)>,
    down: BTreeSet<NodeId>,
}

/// Fault rates in percent, and the longest message delay in steps.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Faults {
    pub(crate) loss: u32,
    pub(crate) duplication: u32,
    pub(crate) delay: u64,
    pub(crate) slow_disk: u32,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) batches: u64,
    pub(crate) log_reads: u64,
    pub(crate) snapshots: u64,
    pub(crate) barriers: u64,
    /// The reporting server and the replica.
    pub(crate) forgot: BTreeSet<(NodeId, PeerId)>,
}

pub(crate) struct Net {
    pub(crate) rng: StdRng,
    pub(crate) faults: Faults,
    pub(crate) counts: Counts,
    pub(crate) step: u64,
    pub(crate) targets: BTreeMap<GroupId, Membership>,
    /// Directions in which messages are dropped.
    pub(crate) cut: BTreeSet<(NodeId, NodeId)>,
    servers: BTreeMap<NodeId, Server>,
    in_flight: BTreeMap<u64, Vec<(NodeId, NodeId, Bytes)>>,
    /// The committed log of each group; `None` for Raft's own entries.
    committed: BTreeMap<GroupId, Vec<Option<Bytes>>>,
    leaders: BTreeMap<(GroupId, u64), NodeId>,
    seed: u64,
}

impl Net {
    /// Every group starts on the first `voters` servers.
    pub(crate) fn new(servers: u32, voters: u64, groups: u64, seed: u64) -> Self {
        let mut net = Self {
            rng: StdRng::seed_from_u64(seed),
            faults: Faults::default(),
            counts: Counts::default(),
            step: 0,
            targets: BTreeMap::new(),
            cut: BTreeSet::new(),
            servers: (1..=servers).map(|id| (NodeId(id), Server::default())).collect(),
            in_flight: BTreeMap::new(),
            committed: BTreeMap::new(),
            leaders: BTreeMap::new(),
            seed,
        };
        net.start_all();
        let membership = Membership::of(Vec::from_iter((1..=voters).map(PeerId)));
        for group in (1..=groups).map(GroupId) {
            net.targets.insert(group, membership.clone());
            net.committed.insert(group, Vec::new());
            membership.members().for_each(|peer| net.create(group, peer, membership.clone()));
        }
        net
    }

    pub(crate) fn ids(&self) -> Vec<NodeId> {
        self.servers.keys().copied().collect()
    }

    pub(crate) fn groups(&self) -> Vec<GroupId> {
        self.targets.keys().copied().collect()
    }

    pub(crate) fn server(&mut self, id: NodeId) -> &mut Server {
        self.servers.get_mut(&id).unwrap()
    }

    pub(crate) fn node(&mut self, id: NodeId) -> &mut Node {
        self.server(id).node.as_mut().unwrap()
    }

    pub(crate) fn running(&mut self, id: NodeId, group: GroupId) -> &mut Running {
        self.server(id).running.get_mut(&group).unwrap()
    }

    pub(crate) fn chance(&mut self, percent: u32) -> bool {
        percent > 0 && self.rng.random_range(0..100) < percent
    }

    /// Creates an empty replica, replacing the server's previous one. Even groups use `durable_commit`.
    pub(crate) fn create(&mut self, group: GroupId, peer: PeerId, membership: Membership) {
        self.delete(peer.node(), group);
        let state = Start { durable_commit: group.0.is_multiple_of(2), ..Start::new(peer, membership) };
        self.server(peer.node()).disks.insert(group, Disk { state, installed: SnapshotMeta::default() });
        self.open(peer.node(), group);
    }

    pub(crate) fn delete(&mut self, id: NodeId, group: GroupId) {
        let server = self.server(id);
        server.disks.remove(&group);
        server.running.remove(&group);
        server.writes.retain(|(of, _)| *of != group);
        if let Some(node) = &mut server.node {
            node.remove_group(group);
        }
    }

    fn open(&mut self, id: NodeId, group: GroupId) {
        let (target, server) = (&self.targets[&group], self.servers.get_mut(&id).unwrap());
        let (Some(node), Some(disk)) = (&mut server.node, server.disks.get_mut(&group)) else { return };
        node.add_group(group, disk.recover()).unwrap();
        assert!(node.set_target(group, target.version, &target.voters, &target.learners));
        server.running.insert(group, Running { applied: disk.state.applied, ..Running::default() });
    }

    /// Moves a group. Servers without a replica get a joiner under a new id.
    pub(crate) fn retarget(&mut self, group: GroupId, voters: &[NodeId], learners: &[NodeId]) {
        let version = self.targets[&group].version + 1;
        let mut replica_on = |id: &NodeId| {
            if !self.servers[id].disks.contains_key(&group) {
                self.create(group, PeerId::new(*id, version as u32), Membership::default());
            }
            self.servers[id].disks[&group].state.id
        };
        let [voters, learners] =
            [voters, learners].map(|ids| Vec::from_iter(ids.iter().map(&mut replica_on)));
        for node in self.servers.values_mut().filter_map(|server| server.node.as_mut()) {
            node.set_target(group, version, &voters, &learners);
        }
        self.targets.insert(group, Membership { version, learners, ..Membership::of(voters) });
    }

    pub(crate) fn start_all(&mut self) {
        // Small limits, so that followers that lag a little are served from the disk.
        let limits = Limits {
            tail_bytes_max: 300,
            append_bytes_max: 400,
            appends_max: 3,
            committed_bytes_max: 500,
            elections_per_tick: 10,
            ..Limits::default()
        };
        for id in self.ids() {
            if self.servers[&id].node.is_none() {
                self.server(id).node = Some(Node::new(NodeConfig { limits, ..NodeConfig::new(self.seed) }));
                self.groups().into_iter().for_each(|group| self.open(id, group));
                self.servers
                    .values_mut()
                    .filter_map(|server| server.node.as_mut())
                    .for_each(|node| node.wake_followers_of(id));
            }
        }
    }

    /// Stops a server. A random prefix of its unsynced records survives.
    pub(crate) fn crash(&mut self, id: NodeId) {
        self.server(id).node = None;
        self.sync_some(id);
        let server = self.server(id);
        *server = Server { disks: std::mem::take(&mut server.disks), ..Server::default() };
    }

    pub(crate) fn isolate(&mut self, id: NodeId) {
        self.cut = self
            .ids()
            .into_iter()
            .filter(|other| *other != id)
            .flat_map(|other| [(id, other), (other, id)])
            .collect();
    }

    pub(crate) fn propose(&mut self, id: NodeId, group: GroupId, payload: &str) -> bool {
        self.server(id)
            .node
            .as_mut()
            .is_some_and(|node| node.propose(group, payload.to_owned().into()).is_ok())
    }

    pub(crate) fn read(&mut self, id: NodeId, group: GroupId) {
        let (token, floor) = (self.step, self.committed[&group].len() as u64);
        self.running(id, group).reads.push_back((token, floor));
        self.node(id).read_barrier(group, token);
    }

    /// The servers that believe they lead, highest term last.
    pub(crate) fn claimants(&self, group: GroupId) -> Vec<NodeId> {
        let claims = self
            .servers
            .iter()
            .filter_map(|(id, server)| Some((server.running.get(&group)?.leader_term?, *id)));
        BTreeMap::from_iter(claims).into_values().collect()
    }

    pub(crate) fn leader(&self, group: GroupId) -> Option<NodeId> {
        self.claimants(group).pop()
    }

    pub(crate) fn advance(&mut self) {
        self.step += 1;
        for (from, to, bytes) in self.in_flight.remove(&self.step).unwrap_or_default() {
            if !self.cut.contains(&(from, to))
                && let Some(node) = &mut self.server(to).node
            {
                node.step(from, bytes).unwrap();
            }
        }
        for id in self.ids() {
            if self.servers[&id].node.is_none() {
                continue;
            }
            if (self.step + u64::from(id.0)).is_multiple_of(STEPS_PER_TICK) {
                self.tick(id);
            }
            self.drain(id);
            if !self.servers[&id].writes.is_empty() && !self.chance(self.faults.slow_disk) {
                self.sync_some(id);
                self.drain(id);
            }
        }
    }

    fn tick(&mut self, id: NodeId) {
        for other in self.ids() {
            let is_down = self.servers[&other].node.is_none() || self.cut.contains(&(other, id));
            if self.chance(3 * self.faults.loss) {
                continue;
            }
            if is_down && self.server(id).down.insert(other) {
                self.node(id).peer_down(other);
            } else if !is_down && self.server(id).down.remove(&other) {
                self.node(id).peer_up(other);
            }
        }
        let Server { node: Some(node), running, disks, .. } = self.servers.get_mut(&id).unwrap() else {
            return;
        };
        for (group, running) in running {
            if let Some(snapshot) =
                running.download.take().filter(|snapshot| snapshot.position.index >= running.applied)
            {
                let disk = disks.get_mut(group).unwrap();
                (running.applied, disk.state.applied) = (snapshot.position.index, snapshot.position.index);
                disk.installed = snapshot.clone();
                assert!(node.restore(*group, snapshot));
                self.counts.snapshots += 1;
            }
        }
        if !node.is_idle() {
            node.tick();
        }
    }

    pub(crate) fn advance_by(&mut self, steps: u64) {
        (0..steps).for_each(|_| self.advance());
    }

    /// Returns the number of steps taken.
    #[track_caller]
    pub(crate) fn advance_until(&mut self, mut holds: impl FnMut(&mut Self) -> bool) -> u64 {
        for steps in 0..10_000 {
            if holds(self) {
                return steps;
            }
            self.advance();
        }
        let mut report = format!("{:?}", self.targets);
        for (id, server) in &self.servers {
            for (group, node) in server.running.keys().zip(server.node.iter().cycle()) {
                report += &format!(
                    "\n{id:?} {group:?} {:?} {:?} {:?}",
                    node.status(*group),
                    node.membership(*group),
                    node.progress(*group)
                );
            }
        }
        panic!("seed {}: the condition never held: {report}", self.seed);
    }

    fn sync_some(&mut self, id: NodeId) {
        let server = self.servers.get_mut(&id).unwrap();
        let is_complete = server.node.is_some() && self.faults.slow_disk == 0;
        let count =
            if is_complete { server.writes.len() } else { self.rng.random_range(0..=server.writes.len()) };
        for (group, record) in server.writes.drain(..count) {
            match (record, &mut server.node) {
                (Record::Confirm(ticket), Some(node)) => node.persisted(group, ticket),
                (record, _) => server.disks.get_mut(&group).unwrap().write(record),
            }
        }
    }

    fn drain(&mut self, id: NodeId) {
        while let Some(output) = self.node(id).poll() {
            self.handle(id, output);
        }
    }

    fn handle(&mut self, id: NodeId, output: Output) {
        match output {
            Output::Persist { group, ticket, entries, hard_state, reset, membership } => {
                let records = hard_state
                    .map(Record::HardState)
                    .into_iter()
                    .chain(reset.map(Record::Reset))
                    .chain(entries.into_iter().map(Record::Entry))
                    .chain(membership.map(Record::Membership))
                    .chain([Record::Confirm(ticket)]);
                self.server(id).writes.extend(records.map(|record| (group, record)));
            }
            Output::Send { node, bytes } => self.send(id, node, &bytes),
            Output::Committed { group, entries, through, .. } => self.apply(id, group, entries, through),
            Output::Role { group, role, term, .. } => {
                if role == Role::Leader {
                    assert_eq!(
                        *self.leaders.entry((group, term)).or_insert(id),
                        id,
                        "two leaders in term {term}"
                    );
                }
                let running = self.running(id, group);
                running.leader_term = (role == Role::Leader).then_some(term);
                running.role_changes += 1;
                running.reads.clear();
            }
            Output::NeedEntries { group, first, last, .. } => {
                self.counts.log_reads += 1;
                let count = self.rng.random_range(0..8).min(last + 1 - first) as usize;
                let entries =
                    self.server(id).disks[&group].entries_from(first).iter().take(count).cloned().collect();
                assert!(self.node(id).supply_entries(group, first, entries));
            }
            Output::NeedSnapshot { group, from } => {
                self.node(id).hold(group);
                self.running(id, group).download =
                    self.servers[&from.node()].node.as_ref().and_then(|node| node.snapshot_meta(group));
            }
            Output::ReadReady { group, token } => {
                self.counts.barriers += 1;
                let running = self.running(id, group);
                assert!(running.reads.iter().any(|(open, _)| *open == token), "barrier {token} is void");
                assert!(
                    running.reads.iter().all(|(open, floor)| *open > token || *floor <= running.applied),
                    "stale read"
                );
                running.reads.retain(|(open, _)| *open > token);
            }
            Output::Forgot { peer, .. } => self.counts.forgot.extend([(id, peer)]),
            Output::Membership { group } => {
                let target = self.targets[&group].clone();
                if self.node(id).is_settled(group) {
                    let unused =
                        self.ids().into_iter().filter(|id| target.members().all(|peer| peer.node() != *id));
                    unused.for_each(|id| self.delete(id, group));
                }
            }
        }
    }

    fn send(&mut self, from: NodeId, to: NodeId, bytes: &Bytes) {
        self.counts.batches += 1;
        for _ in
            0..u32::from(!self.chance(self.faults.loss)) + u32::from(self.chance(self.faults.duplication))
        {
            let due = self.step + 1 + self.rng.random_range(0..=self.faults.delay);
            self.in_flight.entry(due).or_default().push((from, to, bytes.clone()));
        }
    }

    fn apply(&mut self, id: NodeId, group: GroupId, entries: Vec<Entry>, through: u64) {
        let before = std::mem::replace(&mut self.running(id, group).applied, through);
        assert!(through > before, "{group:?} on {id:?} goes from {before} to {through}");
        let disk = &self.servers[&id].disks[&group].state;
        if disk.durable_commit && through > disk.hard_state.commit {
            let mut restarted = Node::new(NodeConfig::new(0));
            restarted.add_group(group, self.servers[&id].disks[&group].clone().recover()).unwrap();
            assert!(
                restarted.status(group).unwrap().commit >= through,
                "a restart would not replay {through}"
            );
        }
        let (log, mut entries) = (self.committed.get_mut(&group).unwrap(), entries.into_iter().peekable());
        for index in before + 1..=through {
            let payload = entries.next_if(|entry| entry.index == index).map(|entry| entry.payload);
            match log.get(index as usize - 1) {
                Some(known) => assert_eq!(*known, payload, "{group:?} at {index} on {id:?}"),
                None => log.push(payload),
            }
        }
        assert_eq!(entries.next(), None);
    }

    /// Checkpoints the server's replicas and drops all but `retained` of their applied entries.
    pub(crate) fn checkpoint(&mut self, id: NodeId, retained: u64) {
        let Server { node: Some(node), running, disks, writes, .. } = self.server(id) else { return };
        for (group, running) in running {
            let (disk, index) = (disks.get_mut(group).unwrap(), running.applied.saturating_sub(retained));
            disk.state.applied = running.applied;
            node.compact(*group, index);
            if writes.is_empty() || index > disk.installed.position.index {
                disk.compact(index);
            }
        }
    }

    pub(crate) fn has_leaders(&mut self) -> bool {
        self.targets.keys().all(|group| self.leader(*group).is_some())
    }

    /// Whether every group has a leader and has reached its target, and every member has applied everything.
    pub(crate) fn has_converged(&mut self) -> bool {
        self.has_leaders()
            && self.targets.iter().all(|(group, target)| {
                target.members().map(|peer| &self.servers[&peer.node()]).all(|server| {
                    server.node.as_ref().is_some_and(|node| node.is_settled(*group))
                        && server.running[group].applied == self.committed[group].len() as u64
                        && server.running[group].reads.is_empty()
                })
            })
    }

    pub(crate) fn is_idle(&mut self) -> bool {
        self.in_flight.is_empty()
            && self.servers.values().filter_map(|server| server.node.as_ref()).all(Node::is_idle)
    }

    pub(crate) fn payloads(&self, group: GroupId) -> Vec<Bytes> {
        self.committed[&group].iter().flatten().cloned().collect()
    }
}
