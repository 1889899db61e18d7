//! Direct gets on followers, which answer only with the stream option `myelin.dev/direct-gets: replicas`.
//!
//! Such a follower subscribes while it has a leader or is fit to answer, and decides for each get whether it is.
//! If not, it passes the get to the leader. A brief lag therefore neither fails a get nor changes any interest.
//!
//! A follower is unfit while it has no vote, is damaged or has committed entries to apply. With a leader, it also stops
//! when its answers have used up a turn's budget. It takes no gets while it installs a snapshot.

use std::sync::atomic::Ordering::Relaxed;

use api::error::jetstream::ErrorCode;
use multiraft::NodeId;

use crate::base::host::Lane;
use crate::base::message::Inbound;
use crate::machines::shard::client::direct_get;
use crate::machines::shard::context::Context;
use crate::machines::shard::replica::local::Local;
use crate::machines::shard::replica::local::condition::StoreCondition;
use crate::machines::shard::replica::local::stage::Stage;
use crate::peer::frame::StreamFrame;
use crate::runtime::input::ClientInput;

/// Maintenance rounds for which the leader's word counts that a mirror is current. It is repeated each round.
const MIRROR_ROUNDS: u8 = 3;

#[derive(Default)]
pub(crate) struct ReplicaReads {
    /// Rounds for which this follower still answers for the mirror's origin.
    mirror_rounds: u8,
}

impl ReplicaReads {
    pub(crate) fn handle_mirror_state(
        &mut self,
        local: &Local,
        cx: &Context,
        from: NodeId,
        is_current: bool,
    ) {
        if is_reading_follower(local) && reachable_leader(local, cx) == Some(from) {
            self.set_mirror_rounds(local, if is_current { MIRROR_ROUNDS } else { 0 });
        }
    }

    /// Does a mirror's part of a maintenance round.
    pub(crate) fn maintain_mirror_state(&mut self, local: &Local, cx: &mut Context) {
        self.set_mirror_rounds(local, self.mirror_rounds.saturating_sub(1));
        if local.entry.answers_for_origin.load(Relaxed) {
            announce_mirror_state(local, cx);
        }
    }

    pub(crate) fn set_mirror_rounds(&mut self, local: &Local, rounds: u8) {
        // A leader has no rounds, and its stream sets the flag.
        if std::mem::replace(&mut self.mirror_rounds, rounds) > 0 || rounds > 0 {
            local.entry.answers_for_origin.store(rounds > 0, Relaxed);
        }
    }
}

/// Whether the option decides how this replica handles direct gets.
fn is_reading_follower(local: &Local) -> bool {
    !local.stage().is_leader() && local.is_replicated() && local.asset.config.has_replica_reads()
}

/// Whether this replica is a follower that subscribes to direct gets.
pub(crate) fn takes_gets_as_follower(local: &Local, cx: &Context) -> bool {
    local.stage() == Stage::Following
        && is_reading_follower(local)
        && (reachable_leader(local, cx).is_some() || is_current(local, cx))
}

/// The leader's server, if it is reachable.
fn reachable_leader(local: &Local, cx: &Context) -> Option<NodeId> {
    let (view, node) = (cx.shared.cluster.load(), cx.raft.status(local.group)?.leader?.node());
    (node != view.node && view.is_online(node)).then_some(node)
}

/// Whether this follower is an intact voter that has applied every entry that it knows to be committed.
fn is_current(local: &Local, cx: &Context) -> bool {
    let own = local.descriptor.replica.peer();
    local.stage() == Stage::Following
        && local.condition == StoreCondition::Intact
        && local.stream.view().damaged().is_none()
        && !local.stream.is_applying()
        && !cx.shared.cluster.load().is_fenced
        && cx.raft.membership(local.group).is_some_and(|members| members.is_voter(own))
        && cx
            .raft
            .status(local.group)
            .is_some_and(|status| (1..=local.applied.index).contains(&status.leader_commit))
}

/// Tells the followers of a mirror whether it answers for its origin, which only the leader can know.
pub(crate) fn announce_mirror_state(local: &Local, cx: &mut Context) {
    if !local.stage().is_leader() || !local.asset.config.has_replica_reads() {
        return;
    }
    let (view, is_current) = (cx.shared.cluster.load_full(), local.entry.answers_for_origin.load(Relaxed));
    for node in local.asset.assignment.replicas.iter().map(|id| id.node()) {
        if node != view.node {
            cx.send((local.group, node), Lane::Control, StreamFrame::MirrorState { is_current }, b"");
        }
    }
}

/// Returns the get if this follower should answer it. Otherwise passes it to the leader or refuses it.
pub(crate) fn keep_direct_get(local: &Local, cx: &mut Context, mut get: Inbound) -> Option<Inbound> {
    let leader = reachable_leader(local, cx);
    let has_room = leader.is_none() || !local.stream.view().is_turn_spent(&local.account.limits.load());
    if has_room && is_reading_follower(local) && is_current(local, cx) {
        return Some(get);
    }
    let (frame, data) = direct_get::forwarded(&get)?;
    // On the account's connection, the get stays behind the subscription to its reply subject.
    let lane = Lane::Account(&local.account.name);
    if leader.is_some_and(|leader| cx.send((local.group, leader), lane, frame, &data)) {
        get.reply.mark_forwarded();
    } else {
        local.refuse(cx, ClientInput::DirectGet(get), ErrorCode::CLUSTER_NOT_LEADER);
    }
    None
}
