//! What a replica knows about its group's leader, and to which replica a leader hands over.

mod leader_watch;

use std::sync::atomic::Ordering::{Relaxed, SeqCst};

use api::ApiError;
use api::error::jetstream::ErrorCode;

use super::integrity::Integrity;
use super::local::Local;
use super::local::stage::Stage;
use crate::base::host::Lane;
use crate::catalogue::ReplicaId;
use crate::machines::shard::context::Context;
use crate::peer::cluster::{GroupView, Succession};
use crate::peer::frame::{StreamFrame, StreamSample};
use crate::planning::leadership::{BalanceRequest, Reason, Situation, plan};
pub(super) use leader_watch::LeaderWatch;

/// Why a leader reviews its leadership.
#[derive(Debug, Clone, Copy)]
pub(in crate::machines::shard) enum Occasion {
    /// Its own state or that of its server may have changed.
    Change,
    /// The disk is full or has stayed slow.
    DiskTrouble,
    Balance(BalanceRequest),
}

#[derive(Default)]
pub(in crate::machines::shard) struct Leadership {
    watch: LeaderWatch,
    /// The term for which a request has chosen it as the leader. Balancing leaves it alone then.
    placed_term: u64,
    /// Handovers because its account is not loaded here, since a server last came online.
    unresolved_handovers: u8,
    /// It is counted in `Counters::leaders`.
    is_counted: bool,
}

impl Leadership {
    pub(super) fn watch(&self) -> &LeaderWatch {
        &self.watch
    }

    pub(super) fn role_changed(&mut self, local: &Local, cx: &Context) {
        if let Some(status) = cx.raft.status(local.group).filter(|status| status.leader.is_some()) {
            self.watch.leader_changed(&status, cx.now.wall);
        }
    }

    pub(super) fn end_round(&mut self, local: &Local, cx: &Context) {
        self.watch.end_round(cx.raft.status(local.group));
    }

    pub(crate) fn set_placed(&mut self, term: u64) {
        self.placed_term = term;
    }

    /// That server may be able to load the account.
    pub(crate) fn peer_came_online(&mut self) {
        self.unresolved_handovers = 0;
    }

    /// Keeps the server's count of replicated leaders.
    pub(super) fn count(&mut self, local: &Local, cx: &Context) {
        let counts = local.stage().is_leader() && local.is_replicated();
        match (std::mem::replace(&mut self.is_counted, counts), counts) {
            (false, true) => drop(cx.shared.counters.leaders.fetch_add(1, Relaxed)),
            (true, false) => drop(cx.shared.counters.leaders.fetch_sub(1, Relaxed)),
            _ => {}
        }
    }

    /// Removes the group from Raft without a handover.
    pub(crate) fn stop_raft(&self, local: &Local, cx: &mut Context) {
        if self.is_counted {
            cx.shared.counters.stopped_leaders.fetch_add(1, Relaxed);
        }
        cx.raft.remove_group(local.group);
        cx.cancel_snapshots(local.group);
    }

    /// Tells the API machine where this stream's requests go.
    pub(crate) fn publish_leader(&mut self, local: &Local, cx: &Context) {
        let (own, is_replicated) = (local.descriptor.replica.node(), local.is_replicated());
        let leader = if local.is_serving() || local.failure().is_some() && !is_replicated {
            Some(own)
        } else {
            let leader = cx.raft.status(local.group).and_then(|status| status.leader);
            leader.map(|peer| peer.node()).filter(|node| *node != own)
        };
        local.entry.set_leader(leader);
        local.entry.is_running.store(local.stage() != Stage::Abstaining, SeqCst);
        self.count(local, cx);
        cx.shared.mailboxes.wake_api();
    }

    pub(crate) fn group_view<'a>(&self, local: &Local, cx: &'a Context) -> GroupView<'a> {
        GroupView::new(&cx.raft, local.group, self.watch.recent_commit())
    }

    /// `None` unless the replica leads and is not handing over.
    pub(crate) fn sample(&self, local: &Local, integrity: &Integrity, cx: &Context) -> Option<StreamSample> {
        let group = (local.stage() == Stage::Leading).then(|| self.group_view(local, cx))?;
        let mut followers =
            local.asset.assignment.target.iter().filter(|id| **id != local.descriptor.replica);
        let is_placed = group.status.is_some_and(|status| status.term == self.placed_term);
        Some(StreamSample {
            group: local.group,
            version: local.asset.assignment.version,
            bytes: local.stream.state().bytes,
            is_lagging: followers
                .any(|id| !group.is_current_voter(*id) || integrity.differing_replicas().contains(id)),
            is_idle: group.status.is_some_and(|status| status.hibernates),
            is_leader_placed: local.is_replicated() && is_placed,
            is_unserved: !local.is_serving() || local.failure().is_some(),
        })
    }

    /// The group without the followers whose copy differs.
    fn successors<'a>(&self, local: &Local, integrity: &Integrity, cx: &'a Context) -> GroupView<'a> {
        let mut group = self.group_view(local, cx);
        group
            .progress
            .retain(|progress| !integrity.differing_replicas().contains(&ReplicaId(progress.peer.0)));
        group
    }

    /// The handover that the leadership plan calls for, which the caller has to start.
    pub(crate) fn review(
        &mut self,
        local: &Local,
        integrity: &Integrity,
        cx: &Context,
        occasion: Occasion,
    ) -> Option<(Reason, ReplicaId)> {
        if local.stage() != Stage::Leading || !local.is_replicated() {
            return None;
        }
        let (group, view, disk) =
            (self.successors(local, integrity, cx), cx.shared.cluster.load(), cx.shared.disk_state());
        let (status, members) = (group.status?, group.membership?);
        let situation = Situation {
            is_shutting_down: cx.shared.cluster.is_leaving(),
            is_removed: !group.is_voter(local.descriptor.replica),
            repair_attempts: integrity.repair_attempts(),
            is_unresolved: local.account.is_unresolved.load(Relaxed),
            unresolved_handovers: self.unresolved_handovers,
            is_unlinked: view.is_unlinked(view.node, &local.account.name),
            disk,
            has_bad_disk: matches!(occasion, Occasion::DiskTrouble)
                && local.is_durable()
                && members.has_quorum(|peer| view.has_much_better_disk(peer.node(), disk)),
            balance: if let Occasion::Balance(request) = occasion { Some(request) } else { None },
            is_idle: status.hibernates,
            is_pinned: status.term == self.placed_term || !local.asset.assignment.is_settled,
        };
        let (reason, to) = plan(&situation, &view.candidates(&group, &local.account.name))?;
        self.unresolved_handovers += u8::from(reason == Reason::UnresolvedAccount);
        Some((reason, to))
    }

    /// Chooses the successor for a stepdown request. An R1 stream has none.
    pub(crate) fn place(
        &mut self,
        local: &Local,
        integrity: &Integrity,
        cx: &mut Context,
        succession: Succession<'_>,
    ) -> Result<Option<ReplicaId>, ApiError> {
        if local.stage() != Stage::Leading {
            return Err(ErrorCode::CLUSTER_NOT_LEADER.into());
        }
        if !local.is_replicated() {
            return Ok(None);
        }
        let term = cx.raft.status(local.group).map_or(0, |status| status.term);
        // This request is refused, but it too says where the leader should be.
        if succession.wanted().is_some_and(|wanted| wanted.preferred == cx.shared.config.server_name) {
            self.placed_term = term;
        }
        let to = cx.shared.cluster.load().successor(
            &self.successors(local, integrity, cx),
            &local.account.name,
            succession,
        )?;
        cx.send((local.group, to.node()), Lane::Control, StreamFrame::Placed { term: term + 1 }, b"");
        Ok(Some(to))
    }
}
