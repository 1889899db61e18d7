//! The servers of a cluster.

use std::collections::{BTreeMap, BTreeSet};

use api::jetstream::stream::Storage;
use serde::{Deserialize, Serialize};

use super::assignment::{Node, ReplicaId};

/// Voters of the meta group. Other servers are learners.
const META_VOTERS_MAX: usize = 5;
/// Removed and replaced servers that are remembered after their last replica is gone.
const RETIRED_MAX: usize = 32;

/// What a server reports about itself and the catalogue records.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Profile {
    /// Random id of the store directory.
    pub(crate) store: u64,
    pub(crate) name: String,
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
    /// Lowest and highest cluster protocol version that it supports.
    pub(crate) versions: (u8, u8),
}

impl Profile {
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
    pub(crate) groups: BTreeSet<u64>,
}

impl Amnesia {
    pub(crate) const ALL: Self = Self { all: true, groups: BTreeSet::new() };

    pub(crate) fn covers(&self, group: u64) -> bool {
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
    pub(crate) node: Node,
    pub(crate) profile: Profile,
    pub(crate) state: ServerState,
    pub(crate) meta_replica: ReplicaId,
}

impl Server {
    pub(crate) fn is_active(&self) -> bool {
        self.state == ServerState::Active
    }
}

/// All servers, ordered by node. Empty for a store that was never clustered.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Servers {
    pub(super) list: Vec<Server>,
    /// Version of the meta group's target membership.
    pub(crate) version: u32,
    /// The highest node number given out.
    pub(crate) last_node: Node,
}

impl Servers {
    pub(crate) fn get(&self, node: Node) -> Option<&Server> {
        self.list.iter().find(|server| server.node == node)
    }

    pub(super) fn get_mut(&mut self, node: Node) -> Option<&mut Server> {
        self.list.iter_mut().find(|server| server.node == node)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Server> {
        self.list.iter()
    }

    pub(crate) fn active(&self) -> impl Iterator<Item = &Server> {
        self.list.iter().filter(|server| server.is_active())
    }

    pub(crate) fn is_active(&self, node: Node) -> bool {
        self.get(node).is_some_and(Server::is_active)
    }

    /// The desired voters and learners of the meta group. Voters are spread over zones, oldest server first.
    pub(crate) fn meta_target(&self) -> (Vec<ReplicaId>, Vec<ReplicaId>) {
        let mut per_zone: BTreeMap<&str, usize> = BTreeMap::new();
        let mut ranked = Vec::new();
        for server in self.active() {
            let rank = per_zone.entry(&server.profile.zone).or_default();
            *rank += 1;
            ranked.push((*rank, server.node, server.meta_replica));
        }
        ranked.sort_unstable();
        let voters: Vec<_> = ranked.iter().take(META_VOTERS_MAX).map(|(_, _, id)| *id).collect();
        let members = self.iter().filter(|server| server.state != ServerState::Replaced);
        let learners = members.map(|server| server.meta_replica).filter(|id| !voters.contains(id)).collect();
        (voters, learners)
    }

    /// Forgets the oldest retired server without replicas once there are too many.
    pub(super) fn prune(&mut self, is_unused: impl Fn(Node) -> bool) {
        let is_retired = |server: &Server| !server.is_active() && is_unused(server.node);
        if self.iter().filter(|server| is_retired(server)).count() > RETIRED_MAX
            && let Some(oldest) = self.list.iter().position(is_retired)
        {
            self.list.remove(oldest);
        }
    }
}
