//! Passes the meta leadership on. A successor that is only a learner is made a voter first.

use std::sync::atomic::Ordering::SeqCst;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::stream::Placement;
use multiraft::{NodeId, PeerId};

use super::context::Context;
use super::leader::Leader;
use super::raft::MetaGroup;
use crate::catalogue::{Command, META_GROUP, ReplicaId};
use crate::peer::cluster::Succession;

/// Ticks that a learner has to become a voter.
const PROMOTION_TICKS: u64 = 100;

pub(super) fn step_down(
    leader: &mut Leader,
    cx: &Context,
    meta: &mut MetaGroup,
    succession: Succession<'_>,
) -> Result<(), ApiError> {
    leader.promotion = None;
    let is_started = match cx.shared.cluster.load().successor(&meta.view(), "", succession) {
        Ok(to) => meta.raft.transfer(META_GROUP, Some(to.peer())),
        Err(error) => {
            let node = succession.wanted().and_then(|wanted| promotable(cx, meta, wanted)).ok_or(error)?;
            leader.promotion = Some((node, cx.ticks + PROMOTION_TICKS));
            leader.propose(meta, Command::PromoteServer { node })
        }
    };
    if is_started { Ok(()) } else { Err(ErrorCode::CLUSTER_NOT_LEADER.into()) }
}

/// An online learner that satisfies the placement and is allowed to vote.
fn promotable(cx: &Context, meta: &MetaGroup, wanted: &Placement) -> Option<NodeId> {
    let view = cx.shared.cluster.load();
    let is_suitable = |node: &NodeId| {
        let server = view.servers.get(node).filter(|_| !view.meta_voters.contains(node));
        server.is_some_and(|own| own.is_online && !own.is_leaving && own.is_wanted(Some(wanted)))
    };
    let mut nodes = meta.catalogue.servers.electorate().into_iter().map(|server| server.node);
    nodes.find(is_suitable)
}

pub(super) fn advance_promotion(leader: &mut Leader, cx: &Context, meta: &mut MetaGroup, own: ReplicaId) {
    // If the new voter replaces this leader, the change of members completes only after the handover.
    let is_ready = meta.raft.is_settled(META_GROUP)
        || meta.raft.membership(META_GROUP).is_some_and(|members| !members.voters.contains(&own.peer()));
    leader.promotion.take_if(|(_, until)| *until <= cx.ticks);
    let voters = &cx.shared.cluster.load().meta_voters;
    let promoted = leader.promotion.take_if(|(node, _)| is_ready && voters.contains(node));
    if let Some(server) = promoted.and_then(|(node, _)| meta.catalogue.servers.get(node)) {
        meta.raft.transfer(META_GROUP, Some(server.meta_replica.peer()));
    }
}

/// Passes the leadership on while the server is shutting down, or the catalogue has a new id for it. A server takes that
/// id only from another leader.
pub(super) fn hand_over(leader: &mut Leader, cx: &Context, meta: &mut MetaGroup) {
    let own = meta.replica();
    let has_new_id = meta.catalogue.servers.get(own.node()).is_some_and(|server| server.meta_replica > own);
    if meta.status().is_some_and(|status| !status.is_transferring)
        && (cx.shared.cluster.is_leaving() || has_new_id)
        && let Err(error) = step_down(leader, cx, meta, Succession::Balanced)
    {
        tracing::debug!("JetStream cannot transfer the meta leadership: {error}");
    }
}

/// Passes the leadership on if this server's disk is full or stays slow, and a quorum has much better ones.
pub(super) fn leave_bad_disk(leader: &mut Leader, cx: &Context, meta: &mut MetaGroup) {
    let (disk, view) = (cx.shared.disk_state(), cx.shared.cluster.load());
    if !leader.disk_trouble.lasts(disk, cx.shared.wal.syncs.load(SeqCst)) {
        return;
    }
    let is_better = |peer: PeerId| view.has_much_better_disk(peer.node(), disk);
    if meta.status().is_some_and(|status| !status.is_transferring)
        && meta.raft.membership(META_GROUP).is_some_and(|members| members.has_quorum(is_better))
        && let Ok(to) = view.successor(&meta.view(), "", Succession::Balanced)
        && is_better(to.peer())
        && meta.raft.transfer(META_GROUP, Some(to.peer()))
    {
        let reason =
            if disk.is_full { "full or cannot open files" } else { "much slower than those of its peers" };
        tracing::warn!(
            "JetStream is handing over the meta leadership, because this server's disk is {reason}"
        );
    }
}
