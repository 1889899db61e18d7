//! The servers of a cluster.

use std::collections::{BTreeMap, BTreeSet};

use api::jetstream::stream::Storage;
use jetstream::ClusterVersion;
use multiraft::{GroupId, NodeId};
use serde::{Deserialize, Serialize};

use super::assignment::ReplicaId;
use super::lineage::{Boot, Fork, Lineage, Sighting};

/// Voters of the meta group. Other servers are learners.
pub(crate) const META_VOTERS_MAX: usize = 5;
/// Removed and replaced servers that are remembered after their last replica is gone.
const RETIRED_MAX: usize = 32;

/// What a server reports about itself and the catalogue records.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Profile {
    /// Random id of the store directory.
    pub(crate) store: u64,
    pub(crate) name: String,
    /// Its cluster. Empty if that has a generated name, or if the record is older than super-clusters.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) cluster: String,
    /// It is a leafnode that extends its hub's domain.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_extension: bool,
    pub(crate) tags: Vec<String>,
    /// The tag that matches `unique_tag`.
    pub(crate) zone: String,
    pub(crate) memory_max: u64,
    pub(crate) storage_max: u64,
    /// Random id of the running process.
    pub(crate) boot: u64,
    /// When that process started, in Unix nanoseconds.
    pub(crate) started: i64,
    /// Changes whenever the server finds that it has lost data.
    pub(crate) incarnation: u64,
    /// The lowest frame header version and the highest cluster version that it supports.
    pub(crate) versions: (u8, u8),
}

impl Profile {
    /// The highest cluster version that it supports.
    pub(crate) fn version(&self) -> ClusterVersion {
        ClusterVersion(self.versions.1)
    }

    /// Whether the two are in different clusters, as far as their records show.
    pub(crate) fn is_elsewhere(&self, other: &Self) -> bool {
        let names = [&self.cluster, &other.cluster];
        names[0] != names[1] && names.iter().all(|name| !name.is_empty())
            || self.is_extension != other.is_extension
    }

    pub(crate) fn bytes_max(&self, storage: Storage) -> u64 {
        match storage {
            Storage::Memory => self.memory_max,
            Storage::File => self.storage_max,
        }
    }
}

/// The groups in which a server may have forgotten votes or entries.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Amnesia {
    pub(crate) all: bool,
    pub(crate) groups: BTreeSet<GroupId>,
    /// Its data belongs to another history than that of its peers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_forked: bool,
}

impl Amnesia {
    pub(crate) const ALL: Self = Self { all: true, groups: BTreeSet::new(), is_forked: false };

    pub(crate) fn covers(&self, group: GroupId) -> bool {
        self.all || self.groups.contains(&group)
    }

    pub(crate) fn is_empty(&self) -> bool {
        !self.all && self.groups.is_empty()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ServerState {
    Active,
    /// Removed by request at this time. It still follows the catalogue, so that its streams can move away.
    Removed(i64),
    /// Another store has taken over its name.
    Replaced,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Server {
    pub(crate) node: NodeId,
    pub(crate) profile: Profile,
    pub(crate) state: ServerState,
    pub(crate) meta_replica: ReplicaId,
    #[serde(default, skip_serializing_if = "Lineage::is_empty")]
    pub(super) lineage: Lineage,
    /// It was evacuated and has not restarted since, so rebalancing leaves it empty.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_evacuated: bool,
    /// It was offline at its last removal, and has not registered since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_given_up: bool,
}

impl Server {
    /// What this record and a witness say about the server's store.
    pub(crate) fn sighting(&self, witness: Option<Boot>) -> Sighting {
        let Profile { store, incarnation, started, .. } = self.profile;
        Sighting { store, incarnation, started, runs: self.lineage.shown().chain(witness).collect() }
    }

    /// A run in the sighting that this record contradicts, if no server has exposed the store in between. Both
    /// sides contradict each other, so only the one with the later start reports it.
    pub(crate) fn find_fork(&self, sighting: &Sighting) -> Option<Fork> {
        let Profile { store, incarnation, started, .. } = self.profile;
        let is_later =
            (store, incarnation) == (sighting.store, sighting.incarnation) && started > sighting.started;
        let run = sighting.runs.iter().find(|run| is_later && self.lineage.contradicts(**run))?;
        Some(Fork { store, boot: run.id })
    }

    /// Whether the catalogue has recorded this run of the server.
    pub(crate) fn has_run(&self, boot: u64) -> bool {
        self.profile.boot == boot || self.lineage.shown().any(|run| run.id == boot)
    }

    /// Whether its store was found to be truncated or an old copy, in one of its recent runs.
    pub(crate) fn is_set_back(&self) -> bool {
        self.lineage.is_set_back()
    }

    pub(crate) fn is_active(&self) -> bool {
        self.state == ServerState::Active
    }
}

/// The meta leader's preferences among the servers that may vote.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Ranking {
    /// Servers that are down. They vote only if there are too few others.
    pub(crate) absent: BTreeSet<NodeId>,
    /// The voters at the time. They keep their votes against equally suitable servers, in this order.
    pub(crate) incumbents: Vec<NodeId>,
}

impl Ranking {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    fn place(&self, node: NodeId) -> usize {
        self.incumbents.iter().position(|own| *own == node).unwrap_or(usize::MAX)
    }
}

/// All servers, ordered by node. Empty for a store that was never clustered.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Servers {
    pub(super) list: Vec<Server>,
    /// Version of the meta group's target membership.
    pub(crate) version: u32,
    /// The highest node number given out.
    pub(crate) last_node: NodeId,
    /// The server that was last made a voter, so that it could take over as meta leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) promoted: Option<NodeId>,
    #[serde(default, skip_serializing_if = "Ranking::is_empty")]
    pub(crate) ranking: Ranking,
    /// The cluster version that every server has to support.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) finalized: Option<ClusterVersion>,
}

impl Servers {
    pub(crate) fn get(&self, node: NodeId) -> Option<&Server> {
        self.list.iter().find(|server| server.node == node)
    }

    pub(super) fn get_mut(&mut self, node: NodeId) -> Option<&mut Server> {
        self.list.iter_mut().find(|server| server.node == node)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Server> {
        self.list.iter()
    }

    pub(crate) fn active(&self) -> impl Iterator<Item = &Server> {
        self.list.iter().filter(|server| server.is_active())
    }

    pub(crate) fn is_active(&self, node: NodeId) -> bool {
        self.get(node).is_some_and(Server::is_active)
    }

    pub(crate) fn is_replaced(&self, node: NodeId) -> bool {
        self.get(node).is_some_and(|server| server.state == ServerState::Replaced)
    }

    /// The store that has this one's place now. That is itself, unless it was replaced.
    pub(crate) fn successor(&self, node: NodeId) -> NodeId {
        let replaced = self.get(node).filter(|server| server.state == ServerState::Replaced);
        let namesake = |old: &Server| self.active().find(|server| server.profile.name == old.profile.name);
        replaced.and_then(namesake).map_or(node, |server| server.node)
    }

    /// Whether the server has taken the name of an older store, which may yet return.
    pub(crate) fn is_replacement(&self, server: &Server) -> bool {
        let mut older = self.iter().filter(|other| other.node < server.node);
        older.any(|other| other.state == ServerState::Replaced && other.profile.name == server.profile.name)
    }

    /// The replaced stores whose place this one has now.
    pub(crate) fn predecessors(&self, node: NodeId) -> impl Iterator<Item = &Server> {
        self.iter().filter(move |own| own.node != node && self.successor(own.node) == node)
    }

    /// The server's cluster. One without a name is in the cluster that founded the meta group.
    pub(crate) fn cluster_of<'a>(&'a self, server: &'a Server) -> &'a str {
        let hubs = self.active().filter(|own| !own.profile.is_extension);
        let mut names = std::iter::once(server).chain(hubs).map(|own| own.profile.cluster.as_str());
        names.find(|name| !name.is_empty()).unwrap_or_default()
    }

    /// The active servers that may vote in the meta group: all but extending leafnodes.
    pub(crate) fn electorate(&self) -> Vec<&Server> {
        let hubs: Vec<_> = self.active().filter(|server| !server.profile.is_extension).collect();
        // A leafnode cluster with a catalogue of its own keeps its voters.
        if hubs.is_empty() { self.active().collect() } else { hubs }
    }

    /// The meta voters for a ranking. They are spread over clusters, and within each over zones, incumbents and
    /// then the oldest servers first.
    pub(crate) fn meta_voters(&self, ranking: &Ranking) -> Vec<ReplicaId> {
        let mut ranked = self.electorate();
        ranked.sort_by_key(|server| ranking.place(server.node));
        let absent: Vec<_> = ranked.extract_if(.., |server| ranking.absent.contains(&server.node)).collect();
        ranked.sort_by_key(|server| Some(server.node) != self.promoted);
        let ranked = interleave(ranked, |server| (self.cluster_of(server), server.profile.zone.as_str()));
        let ranked = interleave(ranked, |server| self.cluster_of(server));
        ranked.iter().chain(&absent).take(META_VOTERS_MAX).map(|server| server.meta_replica).collect()
    }

    /// The desired voters and learners of the meta group.
    pub(crate) fn meta_target(&self) -> (Vec<ReplicaId>, Vec<ReplicaId>) {
        let voters = self.meta_voters(&self.ranking);
        let members = self.iter().filter(|server| server.state != ServerState::Replaced);
        let learners = members.map(|server| server.meta_replica).filter(|id| !voters.contains(id)).collect();
        (voters, learners)
    }

    /// Forgets the oldest retired server without replicas once there are too many.
    pub(super) fn prune(&mut self, is_unused: impl Fn(NodeId) -> bool) {
        let is_retired = |server: &Server| !server.is_active() && is_unused(server.node);
        if self.iter().filter(|server| is_retired(server)).count() > RETIRED_MAX
            && let Some(oldest) = self.list.iter().position(is_retired)
        {
            self.list.remove(oldest);
        }
    }
}

/// Orders the servers so that the first of every group comes before the second of any.
fn interleave<'a, K: Ord>(mut servers: Vec<&'a Server>, group: impl Fn(&'a Server) -> K) -> Vec<&'a Server> {
    let mut counts = BTreeMap::new();
    let mut rank = |server| *counts.entry(group(server)).and_modify(|count| *count += 1).or_insert(0_usize);
    let ranks: BTreeMap<NodeId, usize> = servers.iter().map(|server| (server.node, rank(*server))).collect();
    servers.sort_by_key(|server| ranks[&server.node]);
    servers
}
