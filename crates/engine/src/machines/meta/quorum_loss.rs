//! The first seconds after a meta leader has lost its quorum.
//!
//! Raft ends the leadership within two election timeouts, so that a server that is cut off decides nothing about the
//! others. nats-server keeps leading for ten seconds. For that long, the former leader gives the answers that need no
//! quorum, and it is the first to campaign when a quorum is back.
//!
//! Meanwhile it keeps a `SERVER.REMOVE` waiting, and refuses streams that the online servers cannot hold.

use std::time::Duration;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use multiraft::NodeId;

use super::context::Context;
use super::decide::Planner;
use super::raft::MetaGroup;
use crate::catalogue::{Catalogue, META_GROUP};
use crate::peer::cluster::{ClusterView, META_QUORUM_WAIT};
use crate::planning::validate;
use crate::runtime::input::{Change, StreamChange};

/// How long the other voters leave the election to the former leader, at the default election timeout.
const HEAD_START: Duration = Duration::from_millis(700);

#[derive(Default)]
pub(super) struct QuorumLoss {
    /// The last known leader, until the wait for it has ended.
    leader: Option<NodeId>,
    /// When the group was first seen without a leader and without a quorum.
    lost_at: Option<Duration>,
    /// When a quorum was first online again.
    returned_at: Option<Duration>,
}

impl QuorumLoss {
    /// Follows a new view. Returns true while this server waits to lead again.
    pub(super) fn advance(&mut self, cx: &Context, view: &ClusterView, group: &mut MetaGroup) -> bool {
        let now = cx.now.monotonic;
        if view.meta_leader.is_some() || self.lost_at.is_some_and(|lost| now >= lost + META_QUORUM_WAIT) {
            *self = Self { leader: view.meta_leader, ..Self::default() };
        } else if self.leader.is_some() && view.lacks_meta_quorum() {
            (self.lost_at, self.returned_at) = (self.lost_at.or(Some(now)), None);
        } else if self.lost_at.is_some() && self.returned_at.is_none() {
            self.returned_at = Some(now);
            if self.leader == Some(view.node) {
                group.raft.campaign(META_GROUP);
            }
        }
        let awaited = self.leader.filter(|_| self.lost_at.is_some());
        let yields = awaited.is_some_and(|node| node != view.node && view.is_online(node))
            && self
                .returned_at
                .is_none_or(|returned| now < returned + cx.shared.transport.stretch(HEAD_START));
        group.raft.set_eligible(META_GROUP, !yields);
        awaited == Some(view.node)
    }
}

/// Refuses a new stream that cannot be placed while the meta group has no quorum. The refusal depends on the servers
/// that are offline and not on a current catalogue, so it waits for no read barrier.
pub(super) fn refuse_placement(cx: &Context, catalogue: &Catalogue, change: &Change) -> Option<ApiError> {
    let Change::Stream { account, name, change: StreamChange::Create { request, may_wait, origin } } = change
    else {
        return None;
    };
    let view = cx.shared.cluster.load_full();
    let is_responsible = view.meta_leader == Some(view.node) || view.awaits_meta_quorum;
    if !is_responsible || !view.lacks_meta_quorum() || catalogue.get(&account.name, name).is_some() {
        return None;
    }
    let config = validate::create(catalogue, account, name, request).ok()?;
    let planner = Planner {
        catalogue,
        shared: &cx.shared,
        view,
        avoided: Vec::new(),
        ha_assets_max: None,
        now: cx.now.wall.0,
    };
    let unplaced =
        planner.place_new(&config, *origin, false).err().filter(|unplaced| unplaced.lacks_servers)?;
    // The request is routed again for as long as it may wait for servers.
    Some(if *may_wait { ErrorCode::CLUSTER_NOT_LEADER.into() } else { unplaced.into() })
}
