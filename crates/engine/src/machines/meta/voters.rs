//! The meta leader replaces voters that are down with learners that are up.
//!
//! A replaced voter returns as a learner. It gets a vote again only if one is vacant, or if it has stayed up and
//! improves the spread over zones and clusters.

use std::collections::BTreeSet;
use std::time::Duration;

use multiraft::NodeId;

use super::leader::Leader;
use super::presence::Presence;
use super::raft::MetaGroup;
use crate::catalogue::{Command, META_GROUP, META_VOTERS_MAX, Ranking, ReplicaId, Servers};

/// A voter that is offline for this long is replaced.
const REPLACE_AFTER: Duration = Duration::from_secs(5);
/// A server that was passed over has to be online for this long before it displaces a live voter.
const PROBATION: Duration = Duration::from_secs(30);

pub(super) fn replace_dead_voters(leader: &mut Leader, meta: &mut MetaGroup, own: NodeId) {
    let Some(members) = meta.raft.membership(META_GROUP) else { return };
    let servers = &leader.overlay().servers;
    let mut incumbents: Vec<NodeId> = members.voters.iter().map(|peer| peer.node()).collect();
    // The leader is the last to give up its vote.
    incumbents.sort_by_key(|node| (*node != own, *node));
    let ranking = Ranking { absent: absent(servers, &leader.presence, &incumbents), incumbents };
    let nodes = |voters: Vec<ReplicaId>| BTreeSet::from_iter(voters.into_iter().map(ReplicaId::node));
    let (old, new) = (nodes(servers.meta_target().0), nodes(servers.meta_voters(&ranking)));
    let has_absences = !ranking.absent.is_empty() || !servers.ranking.absent.is_empty();
    if old == new || !has_absences {
        return;
    }
    let names = |of: &BTreeSet<NodeId>, without| {
        let servers = of.difference(without).filter_map(|node| servers.get(*node));
        Vec::from_iter(servers.map(|server| server.profile.name.as_str())).join(", ")
    };
    tracing::info!("JetStream moves meta group votes from {} to {}", names(&old, &new), names(&new, &old));
    leader.propose(meta, Command::RankServers(ranking));
}

/// The servers that should vote only if there are too few others.
fn absent(servers: &Servers, presence: &Presence, voters: &[NodeId]) -> BTreeSet<NodeId> {
    let electorate: Vec<NodeId> = servers.electorate().iter().map(|server| server.node).collect();
    let is_down = |node: &NodeId| {
        presence.offline_for(*node).is_some_and(|time| time >= REPLACE_AFTER || !voters.contains(node))
    };
    let is_on_probation = |node: &NodeId| {
        servers.ranking.absent.contains(node)
            && !voters.contains(node)
            && presence.online_for(*node).is_some_and(|time| time < PROBATION)
    };
    let reliable = electorate.iter().filter(|node| !is_down(node) && !is_on_probation(node)).count();
    let is_absent = |node: &NodeId| is_down(node) || reliable >= META_VOTERS_MAX && is_on_probation(node);
    electorate.into_iter().filter(is_absent).collect()
}
