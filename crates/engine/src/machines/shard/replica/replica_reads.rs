//! Direct gets on followers, for streams with the option `myelin.dev/direct-gets: replicas`.
//!
//! A follower subscribes for as long as it has a leader, and decides for each get whether it is fit to answer.
//! If not, it passes the get to the leader. A brief lag therefore neither fails a get nor changes any interest.

use std::sync::atomic::Ordering::Relaxed;

use jetstream::ClusterVersion;
use jetstream::effect::Effect;
use multiraft::NodeId;

use super::condition::StoreCondition;
use super::{Replica, Stage};
use crate::base::host::Lane;
use crate::base::message::{Inbound, Outbound};
use crate::machines::shard::context::Context;
use crate::peer::frame::StreamFrame;

/// A follower answers until its answers in one turn exceed this size. The leader queues further gets.
const TURN_BYTES: usize = 1 << 20;
/// Maintenance rounds for which the leader's word counts that a mirror is current. It is repeated each round.
const MIRROR_ROUNDS: u8 = 3;
const NO_LEADER: &[u8] = b"NATS/1.0 503 Stream Offline\r\n\r\n";

#[derive(Default)]
pub(super) struct ReplicaReads {
    answered_bytes: usize,
    /// Rounds for which this follower still answers for the mirror's origin.
    mirror_rounds: u8,
}

impl ReplicaReads {
    pub(super) fn count_answer<'a>(&mut self, effects: impl Iterator<Item = &'a Effect>) {
        self.answered_bytes += effects.map(Effect::size).sum::<usize>();
    }

    pub(super) fn finish_turn(&mut self) {
        self.answered_bytes = 0;
    }
}

impl Replica {
    /// Whether the option decides how this replica handles direct gets.
    pub(super) fn is_reading_follower(&self) -> bool {
        !self.stage().is_leader() && self.is_replicated() && self.asset.config.has_replica_reads()
    }

    /// The leader's server, if it is reachable and takes the gets that this follower passes on.
    pub(super) fn reachable_leader(&self, cx: &Context) -> Option<NodeId> {
        let (view, node) = (cx.shared.cluster.load(), cx.raft.status(self.group)?.leader?.node());
        (node != view.node && view.is_online(node) && cx.shared.cluster_version() >= ClusterVersion::V3)
            .then_some(node)
    }

    /// Whether this follower is an intact voter that has applied every entry that it knows to be committed.
    fn is_current(&self, cx: &Context) -> bool {
        let own = self.descriptor.replica.peer();
        self.stage() == Stage::Following
            && self.condition == StoreCondition::Intact
            && self.stream.damaged().is_none()
            && !self.stream.is_applying()
            && !cx.shared.cluster.load().is_fenced
            && cx.raft.membership(self.group).is_some_and(|members| members.is_voter(own))
            && cx
                .raft
                .status(self.group)
                .is_some_and(|status| (1..=self.applied.index).contains(&status.leader_commit))
    }

    /// Returns the get if this follower should answer it. Otherwise passes it to the leader or refuses it.
    pub(super) fn keep_direct_get(&self, cx: &mut Context, get: Inbound) -> Option<Inbound> {
        let leader = self.reachable_leader(cx);
        if leader.is_some() && self.replica_reads.answered_bytes < TURN_BYTES && self.is_current(cx) {
            return Some(get);
        }
        let (reply, account) = (get.reply.as_deref()?, &self.account.name);
        let frame = StreamFrame::DirectGet { lengths: [get.subject.len(), reply.len()] };
        let data = [&get.subject, reply, &get.payload].concat();
        // On the account's connection, the get stays behind the subscription to its reply subject.
        if !leader.is_some_and(|leader| cx.send((self.group, leader), Lane::Account(account), frame, &data)) {
            cx.outgoing.send(account, &Outbound::new(reply, NO_LEADER, b""));
        }
        None
    }

    /// Tells the followers of a mirror whether it answers for its origin, which only the leader can know.
    pub(super) fn announce_mirror_state(&self, cx: &mut Context) {
        if !self.stage().is_leader() || !self.asset.config.has_replica_reads() {
            return;
        }
        let (view, is_current) = (cx.shared.cluster.load_full(), self.entry.answers_for_origin.load(Relaxed));
        for node in self.asset.assignment.replicas.iter().map(|id| id.node()) {
            if node != view.node {
                cx.send((self.group, node), Lane::Control, StreamFrame::MirrorState { is_current }, b"");
            }
        }
    }

    pub(in crate::machines::shard) fn handle_mirror_state(
        &mut self,
        cx: &mut Context,
        from: NodeId,
        is_current: bool,
    ) {
        if self.is_reading_follower() && self.reachable_leader(cx) == Some(from) {
            self.set_mirror_rounds(if is_current { MIRROR_ROUNDS } else { 0 });
            self.subscriber(cx).update_fallback(cx);
        }
    }

    /// Does a mirror's part of a maintenance round.
    pub(super) fn maintain_mirror_state(&mut self, cx: &mut Context) {
        self.set_mirror_rounds(self.replica_reads.mirror_rounds.saturating_sub(1));
        if self.entry.answers_for_origin.load(Relaxed) {
            self.announce_mirror_state(cx);
        }
    }

    pub(super) fn set_mirror_rounds(&mut self, rounds: u8) {
        // A leader has no rounds, and its stream sets the flag.
        if std::mem::replace(&mut self.replica_reads.mirror_rounds, rounds) > 0 || rounds > 0 {
            self.entry.answers_for_origin.store(rounds > 0, Relaxed);
        }
    }
}
