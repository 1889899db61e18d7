//! Passes the meta leadership on. A successor that is only a learner is made a voter first.

use std::sync::atomic::Ordering::SeqCst;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::stream::Placement;

use super::{GROUP, Meta};
use crate::catalogue::{Command, META_GROUP, Node};
use crate::cluster::GroupView;

/// Ticks that a learner has to become a voter.
const PROMOTION_TICKS: u64 = 100;
/// Ticks that a leader who is no longer a voter has to choose its successor, before Raft does.
pub(super) const HANDOVER_TICKS: u32 = 3;

impl Meta {
    pub(super) fn step_down(&mut self, wanted: Option<&Placement>) -> Result<(), ApiError> {
        self.leader.as_mut().ok_or(ErrorCode::CLUSTER_NOT_LEADER)?.promotion = None;
        let group = GroupView::new(&self.raft, META_GROUP, self.commit_marks[0]);
        let is_started = match self.shared.cluster.load().successor(&group, "", wanted) {
            Ok(to) => self.raft.transfer(GROUP, Some(to.peer())),
            Err(error) => {
                let node = wanted.and_then(|wanted| self.promotable(wanted)).ok_or(error)?;
                self.leader
                    .iter_mut()
                    .for_each(|own| own.promotion = Some((node, self.ticks + PROMOTION_TICKS)));
                self.propose(Command::PromoteServer { node })
            }
        };
        if is_started { Ok(()) } else { Err(ErrorCode::CLUSTER_NOT_LEADER.into()) }
    }

    /// An online learner that satisfies the placement and is allowed to vote.
    fn promotable(&self, wanted: &Placement) -> Option<Node> {
        let view = self.shared.cluster.load();
        let is_suitable = |node: &Node| {
            let server = view.servers.get(node).filter(|_| !view.meta_voters.contains(node));
            server.is_some_and(|own| own.is_online && !own.is_leaving && own.is_wanted(Some(wanted)))
        };
        let mut nodes = self.catalogue.servers.electorate().into_iter().map(|server| server.node);
        nodes.find(is_suitable).filter(|_| self.outdated_server().is_none())
    }

    pub(super) fn advance_promotion(&mut self) {
        // If the new voter replaces this leader, the change of members completes only after the handover.
        let own = self.identity.meta_replica.peer();
        let is_ready = self.raft.is_settled(GROUP)
            || self.raft.membership(GROUP).is_some_and(|members| !members.voters.contains(&own));
        let Some(leader) = &mut self.leader else { return };
        leader.promotion.take_if(|(_, until)| *until <= self.ticks);
        let voters = &self.shared.cluster.load().meta_voters;
        let promoted = leader.promotion.take_if(|(node, _)| is_ready && voters.contains(node));
        if let Some(server) = promoted.and_then(|(node, _)| self.catalogue.servers.get(node)) {
            self.raft.transfer(GROUP, Some(server.meta_replica.peer()));
        }
    }

    /// Passes the leadership on while the server is shutting down.
    pub(super) fn hand_over(&mut self) {
        let is_free =
            self.leader.is_some() && self.raft.status(GROUP).is_some_and(|status| !status.is_transferring);
        if is_free
            && self.shared.is_leaving.load(SeqCst)
            && let Err(error) = self.step_down(None)
        {
            tracing::debug!("JetStream cannot transfer the meta leadership: {error}");
        }
    }
}
