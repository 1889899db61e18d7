//! Where a stream's replicas are, and where they should be.
//!
//! The catalogue only states intent. The stream's own Raft log decides who votes: its leader moves the
//! membership to the target and then reports the assignment as settled.
//!
//! A stream that only grows does not wait for offline servers once one new replica is current. A restored
//! stream moves from the meta leader in the same way, and the restore is answered only after its replicas
//! vote.

use api::jetstream::stream::{Placement, Storage};
use jetstream::stream::{Branch, Rival};
use multiraft::{NodeId, PeerId};
use serde::{Deserialize, Serialize};

/// The number of a standalone server, and of the server that founds a cluster.
pub(crate) const FIRST_NODE: NodeId = NodeId(1);
/// A rescue skips this many of every kind of number, because lost entries may have used them.
pub(crate) const RESCUE_GAP: u32 = 1 << 20;

/// A member of one Raft group. A replica that may have forgotten a vote or an entry gets a new id.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct ReplicaId(pub(crate) u64);

impl ReplicaId {
    /// The only member of every group on a standalone server.
    pub(crate) const STANDALONE: Self = Self(FIRST_NODE.0 as u64);

    /// The id given out on `node` by that version of the group's assignment.
    pub(crate) fn new(node: NodeId, version: u32) -> Self {
        Self(PeerId::new(node, version).0)
    }

    pub(crate) fn node(self) -> NodeId {
        self.peer().node()
    }

    pub(crate) fn peer(self) -> PeerId {
        PeerId(self.0)
    }

    pub(crate) fn peers(ids: &[Self]) -> Vec<PeerId> {
        ids.iter().map(|id| id.peer()).collect()
    }
}

/// What an administrator has allowed for a stream without a quorum.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Rescue {
    #[default]
    No,
    /// Continue from the best survivor if a majority is gone for good.
    IfMajorityLost,
    /// Continue from the best survivor unless a majority of the voters is undamaged.
    Forced,
}

/// What cancelling a move or a scale returns to.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Origin {
    pub(crate) nodes: Vec<NodeId>,
    pub(crate) num_replicas: i64,
    pub(crate) placement: Option<Placement>,
    /// When the change was requested, in Unix nanoseconds.
    pub(crate) since: i64,
    /// Rebalancing has started the move, so any request may override it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_automatic: bool,
}

/// The replicas of one stream.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Assignment {
    /// Incremented whenever the target changes.
    pub(crate) version: u32,
    /// Changes when the group restarts from one survivor. Data of different epochs may conflict.
    pub(crate) epoch: u32,
    /// The voters that the epoch began with. The first one campaigns at once.
    pub(crate) founders: Vec<ReplicaId>,
    /// Every replica that has to run, at most one per server. Includes the target.
    pub(crate) replicas: Vec<ReplicaId>,
    /// The desired voters.
    pub(crate) target: Vec<ReplicaId>,
    /// Whether the group has committed the target. Only then do other servers delete their copies.
    pub(crate) is_settled: bool,
    pub(crate) rescue: Rescue,
    pub(crate) origin: Option<Box<Origin>>,
    /// When the stream last restarted empty or from an older copy, in Unix nanoseconds.
    pub(crate) emptied: i64,
    /// The latest epoch that may have lost messages, and so has begun a history.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) branch: Option<Box<Branch>>,
    /// The replicas may hold different histories. All have left the group, and the one with the most messages
    /// starts the next epoch.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_forked: bool,
    /// The replicas whose copies from the previous epoch have no committed message that the founder's lacked.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) contained: Vec<ReplicaId>,
    /// Evacuated servers for which the stream has no replacement yet. It does not return to them by itself.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) evacuated: Vec<NodeId>,
    /// Servers that requests have taken the stream off. Rebalancing does not move it there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) vacated: Vec<NodeId>,
    /// The tags of the last move request that had any. Rebalancing treats them as part of the placement.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) requested_tags: Vec<String>,
}

impl Default for Assignment {
    fn default() -> Self {
        Self::new(&[FIRST_NODE])
    }
}

impl Assignment {
    /// The assignment of a new stream.
    pub(crate) fn new(nodes: &[NodeId]) -> Self {
        let ids: Vec<_> = nodes.iter().map(|node| ReplicaId::new(*node, 0)).collect();
        Self {
            version: 0,
            epoch: 0,
            founders: ids.clone(),
            replicas: ids.clone(),
            target: ids,
            is_settled: true,
            rescue: Rescue::No,
            origin: None,
            emptied: 0,
            branch: None,
            is_forked: false,
            contained: Vec::new(),
            evacuated: Vec::new(),
            vacated: Vec::new(),
            requested_tags: Vec::new(),
        }
    }

    pub(crate) fn replica_on(&self, node: NodeId) -> Option<ReplicaId> {
        self.replicas.iter().copied().find(|id| id.node() == node)
    }

    pub(crate) fn target_nodes(&self) -> Vec<NodeId> {
        self.target.iter().map(|id| id.node()).collect()
    }

    /// The origin of a move or scale that a request has started.
    pub(crate) fn requested_origin(&self) -> Option<&Origin> {
        self.origin.as_deref().filter(|origin| !origin.is_automatic)
    }

    /// The source and the destination of a move that rebalancing has started.
    pub(crate) fn automatic_move(&self) -> Option<(NodeId, NodeId)> {
        let (origin, target) = (self.origin.as_ref().filter(|own| own.is_automatic)?, self.target_nodes());
        let from = origin.nodes.iter().find(|node| !target.contains(node))?;
        Some((*from, *target.iter().find(|node| !origin.nodes.contains(node))?))
    }

    /// The servers that a request may take the stream off: the target, and the one that rebalancing takes it off.
    pub(crate) fn removable_nodes(&self) -> Vec<NodeId> {
        self.target_nodes().into_iter().chain(self.automatic_move().map(|(from, _)| from)).collect()
    }

    /// The argument of `Lineage::initial`: when the stream last started again without saving a lineage, or zero.
    pub(crate) fn initially_emptied(&self, storage: Storage) -> i64 {
        self.branch
            .as_ref()
            .filter(|_| storage == Storage::File)
            .map_or(self.emptied, |branch| branch.emptied)
    }

    /// Makes this new epoch begin a history. `previous` is the assignment that it follows.
    pub(crate) fn begin_history(
        &mut self,
        previous: &Self,
        storage: Storage,
        began: i64,
        rivals: Vec<Rival>,
    ) {
        // If a stream was emptied before its first branch, the history of a copy that returns is unknown.
        let is_known = storage == Storage::File && (previous.branch.is_some() || previous.emptied == 0);
        let emptied = if is_known { previous.initially_emptied(storage) } else { self.emptied };
        self.branch = Some(Box::new(Branch { epoch: self.epoch, began, emptied, rivals }));
    }

    /// Whether the group has exactly one member and is not changing.
    pub(crate) fn is_sole(&self) -> bool {
        self.is_settled && self.replicas.len() == 1
    }

    /// Whether a rescue of the catalogue or a fork has skipped versions since this one, which may be among them.
    pub(crate) fn has_skipped_since(&self, version: u64) -> bool {
        u64::from(self.version).abs_diff(version) > u64::from(RESCUE_GAP / 2)
    }

    fn next(&self) -> Self {
        Self { version: self.version + 1, is_settled: false, ..self.clone() }
    }

    /// Moves the stream to these servers. Current replicas keep running until the move has settled.
    pub(crate) fn retarget(&self, nodes: &[NodeId]) -> Self {
        let mut next = self.next();
        next.target.clear();
        for node in nodes {
            let id = self.replica_on(*node).unwrap_or_else(|| ReplicaId::new(*node, next.version));
            next.target.push(id);
            if !next.replicas.contains(&id) {
                next.replicas.push(id);
            }
        }
        next
    }

    /// Returns to the servers from before a move or scale, if one is in progress. `successor` gives the present store of each.
    pub(crate) fn revert(&self, successor: impl Fn(NodeId) -> NodeId) -> Option<Self> {
        let nodes = Vec::from_iter(self.origin.as_ref()?.nodes.iter().copied().map(successor));
        Some(Self { origin: None, ..self.retarget(&nodes) })
    }

    /// Retires the replica on `old` and starts one with a new id on `new`, which may be the same server.
    pub(crate) fn replace(&self, old: NodeId, new: NodeId) -> Self {
        let mut next = self.next();
        for id in next.replicas.iter_mut().chain(&mut next.target).filter(|id| id.node() == old) {
            *id = ReplicaId::new(new, next.version);
        }
        next
    }

    pub(crate) fn settle(&self) -> Self {
        Self {
            replicas: self.target.clone(),
            is_settled: true,
            rescue: Rescue::No,
            origin: None,
            ..self.clone()
        }
    }

    /// Gives all replicas new ids, which fences the old group.
    pub(super) fn fence(&self) -> Self {
        let mut next = self.next();
        for id in next.replicas.iter_mut().chain(&mut next.target) {
            *id = ReplicaId::new(id.node(), next.version);
        }
        next
    }

    /// Starts a new epoch from the data on `survivor`.
    pub(crate) fn refound(&self, survivor: NodeId) -> Self {
        let mut next = self.fence();
        next.founders = vec![ReplicaId::new(survivor, next.version)];
        Self { epoch: next.version, rescue: Rescue::No, is_forked: false, contained: Vec::new(), ..next }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_that_leaves_and_returns_has_a_new_id() {
        let first = Assignment::new(&[1, 2, 3].map(NodeId));
        let moving = first.retarget(&[1, 2, 4].map(NodeId));
        assert_eq!((moving.replicas.len(), moving.replica_on(NodeId(3))), (4, first.replica_on(NodeId(3))));
        assert_eq!(moving.settle().replica_on(NodeId(3)), None);
        assert_eq!(
            moving.settle().retarget(&[1, 2, 3].map(NodeId)).replica_on(NodeId(3)),
            Some(ReplicaId::new(NodeId(3), 2))
        );
    }

    #[test]
    fn a_new_epoch_shares_no_id_with_the_old_one() {
        let old = Assignment::new(&[1, 2, 3].map(NodeId)).replace(NodeId(2), NodeId(2));
        let new = old.refound(NodeId(3));
        assert!(new.replicas.iter().all(|id| !old.replicas.contains(id)));
        assert_eq!((new.epoch, new.founders[0]), (2, new.replica_on(NodeId(3)).unwrap()));
    }
}
