//! Gaining, losing and handing over the leadership of a stream.

use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::time::Duration;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use bytes::{Bytes, BytesMut};
use jetstream::{ClusterVersion, Request, Stream};
use multiraft::NodeId;

use super::read_barriers::{ReadBarriers, is_output};
use super::requests::NO_REPLY;
use super::role::Leader;
use super::{Replica, Stage};
use crate::base::host::Lane;
use crate::catalogue::ReplicaId;
use crate::machines::shard::context::Context;
use crate::peer::cluster::{GroupView, Succession};
use crate::peer::frame::{HandoverFrame, StreamFrame};
use crate::planning::leadership::{BalanceRequest, Reason, Situation, plan};

/// After withdrawing its interest, a leader serves this much longer: messages may be on their way from other servers.
const DRAIN_MIN: Duration = Duration::from_millis(20);
/// It hands over after this time even with work in flight.
const DRAIN_MAX: Duration = Duration::from_millis(500);

/// Why a leader reviews its leadership.
#[derive(Debug, Clone, Copy)]
pub(in crate::machines::shard) enum Occasion {
    /// Its own state or that of its server may have changed.
    Change,
    /// The disk is full or has stayed slow.
    DiskTrouble,
    Balance(BalanceRequest),
}

impl Replica {
    pub(in crate::machines::shard) fn role_changed(&mut self, cx: &mut Context, role: multiraft::Role) {
        if let Some(status) = cx.raft.status(self.group).filter(|status| status.leader.is_some()) {
            self.leader_watch.leader_changed(&status, cx.now.wall);
        }
        self.set_mirror_rounds(0);
        match (role, self.stage()) {
            (_, Stage::Installing | Stage::Abstaining) => self.publish_leader(cx),
            (multiraft::Role::Leader, _) => {
                self.stop_serving(cx, &ErrorCode::CLUSTER_NOT_AVAIL.into());
                self.set_stage(cx, Stage::Leading);
                self.update_serving(cx);
                if self.is_replicated() {
                    cx.shared.counters.elections.fetch_add(1, Relaxed);
                    self.announce_leader(cx);
                }
            }
            (_, Stage::Starting) if !self.is_replicated() => {}
            _ => self.set_stage(cx, Stage::Following),
        }
        self.advance_clients(cx);
        cx.agenda.reports.insert(self.group);
    }

    /// Changes the role, with everything that follows from it.
    pub(super) fn set_stage(&mut self, cx: &mut Context, stage: Stage) {
        if !matches!(stage, Stage::Leading | Stage::Draining { .. } | Stage::Starting) {
            self.stop_serving(cx, &ErrorCode::CLUSTER_NOT_AVAIL.into());
            self.refuse_early(cx, &ErrorCode::CLUSTER_NOT_LEADER.into());
            self.recovered(cx);
        }
        if !stage.applies() {
            self.finish_applying(cx);
        }
        self.enter_stage(cx, stage);
        self.count_uncommitted(cx);
        self.subscriber(cx).update(cx);
        self.publish_leader(cx);
        self.touch(cx);
    }

    /// Changes the role and the shard's records of it, without calling the stream.
    pub(super) fn enter_stage(&mut self, cx: &mut Context, stage: Stage) {
        if !stage.applies() {
            self.pending_check = None;
        }
        if let Some(leader) = self.role.enter(stage) {
            refund(*leader, cx);
        }
        if stage == Stage::Abstaining {
            self.courier().abandon(cx);
        }
        self.update_transferring(cx);
    }

    /// Tells the shard whether to call [`Self::advance_handover`].
    pub(super) fn update_transferring(&self, cx: &mut Context) {
        if matches!(self.stage(), Stage::Draining { .. } | Stage::Transferring) || self.handover.is_pending()
        {
            cx.agenda.transferring.insert(self.group);
        } else {
            cx.agenda.transferring.remove(&self.group);
        }
    }

    /// Tells the API machine where this stream's requests go.
    pub(super) fn publish_leader(&mut self, cx: &Context) {
        let (own, is_replicated) = (self.descriptor.replica.node(), self.is_replicated());
        let leader = if self.is_serving() || self.failure().is_some() && !is_replicated {
            Some(own)
        } else {
            let leader = cx.raft.status(self.group).and_then(|status| status.leader);
            leader.map(|peer| peer.node()).filter(|node| *node != own)
        };
        self.entry.set_leader(leader);
        self.entry.is_running.store(self.stage() != Stage::Abstaining, SeqCst);
        if let Some(leader) = self.role.leader_mut() {
            match (std::mem::replace(&mut leader.is_counted, is_replicated), is_replicated) {
                (false, true) => drop(cx.shared.counters.leaders.fetch_add(1, Relaxed)),
                (true, false) => drop(cx.shared.counters.leaders.fetch_sub(1, Relaxed)),
                _ => {}
            }
        }
        cx.shared.wake_api();
    }

    /// Starts or stops serving a stream that this replica leads.
    pub(in crate::machines::shard) fn update_serving(&mut self, cx: &mut Context) {
        let is_enabled = self.account.is_enabled();
        // An election already proves that a replicated stream is not outdated.
        let may_be_outdated = !self.is_replicated() && !cx.shared.is_serving.load(SeqCst);
        let is_held = cx.shared.cluster.load().is_fenced || cx.shared.is_time_doubtful.load(SeqCst);
        if !is_enabled || may_be_outdated || is_held {
            let code =
                if is_enabled { ErrorCode::CLUSTER_NOT_LEADER } else { ErrorCode::NOT_ENABLED_FOR_ACCOUNT };
            self.stop_serving(cx, &code.into());
            self.refuse_early(cx, &code.into());
            self.subscriber(cx).update(cx);
            self.publish_leader(cx);
            return self.recovered(cx);
        }
        let is_behind = cx.raft.status(self.group).is_none_or(|status| status.last > self.applied.index);
        if self.stream.is_leading() || is_behind || self.stream.is_applying() {
            return;
        }
        let early = self.requests.take_early();
        self.drive(cx, Stream::lead);
        self.advance_clients(cx);
        self.reconfigure(cx);
        // A new stream's first entry is not synced on its own, so it must not carry clients' commands.
        self.propose(cx);
        // An idle stream should not keep the buffer of that entry.
        self.effects.proposal = BytesMut::new();
        self.run_effects(cx);
        self.publish_leader(cx);
        self.recovered(cx);
        for input in early {
            self.handle(cx, input);
        }
    }

    /// Ends the stream's leadership. Commands in flight may still commit, so their publishers get no answer.
    fn stop_serving(&mut self, cx: &mut Context, error: &ApiError) {
        self.refuse_backlog(cx, &ErrorCode::CLUSTER_NOT_LEADER.into());
        if !self.stream.is_leading() {
            return;
        }
        self.requests.refuse_taken(&mut *cx.outgoing, error);
        if let Some(leader) = self.role.leader_mut() {
            leader.barriers = ReadBarriers::default();
        }
        if self.is_replicated() && self.effects.needs_barrier {
            self.effects.queue.retain(|effect| !is_output(effect));
        }
        self.call(cx, Stream::follow);
        self.effects.proposal.clear();
        // Clients that hear of the change retry at once, and must not reach this server.
        self.subscriber(cx).update(cx);
        self.run_effects(cx);
        self.touch(cx);
    }

    /// Brings the leader's subscriptions and configuration in line with the catalogue.
    pub(super) fn reconfigure(&mut self, cx: &mut Context) {
        self.subscriber(cx).update(cx);
        if !self.is_serving() {
            return;
        }
        self.restore_lost_updates(cx);
        let asset = self.entry.asset.load_full();
        let (version, applied) = (asset.config_version, self.stream.config_version());
        // Stores from before replication have no versions.
        if version > applied || applied == 0 && asset.config != *self.stream.config() {
            let request = Request::UpdateStream { config: Box::new((*asset.config).clone()), version };
            self.drive(cx, |stream, outside, effects| {
                stream.handle_request(outside, effects, NO_REPLY, request)
            });
        }
    }

    /// Counts the stream as recovered, once.
    pub(super) fn recovered(&mut self, cx: &Context) {
        if std::mem::take(&mut self.is_recovering) {
            cx.shared.health.recovered();
        }
    }

    /// The group without the followers whose copy differs.
    fn successors<'a>(&self, cx: &'a Context) -> GroupView<'a> {
        let mut group = self.group_view(cx);
        group.progress.retain(|progress| !self.differing_replicas().contains(&ReplicaId(progress.peer.0)));
        group
    }

    /// Starts a handover if the leadership plan calls for one.
    pub(in crate::machines::shard) fn review_leadership(
        &mut self,
        cx: &mut Context,
        occasion: Occasion,
    ) -> Option<Reason> {
        if self.stage() != Stage::Leading || !self.is_replicated() {
            return None;
        }
        let (group, view, disk) = (self.successors(cx), cx.shared.cluster.load(), cx.shared.disk_state());
        let (status, members) = (group.status?, group.membership?);
        let situation = Situation {
            is_shutting_down: cx.shared.is_leaving.load(Relaxed),
            is_removed: !group.is_voter(self.descriptor.replica),
            repair_attempts: self.repair_attempts,
            is_unresolved: self.account.is_unresolved.load(Relaxed),
            unresolved_handovers: self.unresolved_handovers,
            is_unlinked: view.is_unlinked(view.node, &self.account.name),
            disk,
            has_bad_disk: matches!(occasion, Occasion::DiskTrouble)
                && self.is_durable()
                && members.has_quorum(|peer| view.has_much_better_disk(peer.node(), disk)),
            balance: if let Occasion::Balance(request) = occasion { Some(request) } else { None },
            is_idle: status.hibernates,
            is_pinned: status.term == self.placed_term || !self.asset.assignment.is_settled,
        };
        let (reason, to) = plan(&situation, &view.candidates(&group, &self.account.name))?;
        self.unresolved_handovers += u8::from(reason == Reason::UnresolvedAccount);
        self.begin_handover(cx, to);
        Some(reason)
    }

    /// The server may be able to load the account, and may have an old or foreign history.
    pub(in crate::machines::shard) fn peer_came_online(&mut self, cx: &mut Context) {
        self.unresolved_handovers = 0;
        self.restart_comparison(cx);
    }

    /// Starts a handover. For an R1 stream it succeeds without effect.
    pub(in crate::machines::shard) fn step_down(
        &mut self,
        cx: &mut Context,
        succession: Succession<'_>,
    ) -> Result<(), ApiError> {
        if self.stage() != Stage::Leading {
            return Err(ErrorCode::CLUSTER_NOT_LEADER.into());
        }
        if !self.is_replicated() {
            return Ok(());
        }
        let term = cx.raft.status(self.group).map_or(0, |status| status.term);
        // This request is refused, but it too says where the leader should be.
        if succession.wanted().is_some_and(|wanted| wanted.preferred == cx.shared.config.server_name) {
            self.placed_term = term;
        }
        let to = cx.shared.cluster.load().successor(&self.successors(cx), &self.account.name, succession)?;
        cx.send((self.group, to.node()), Lane::Control, StreamFrame::Placed { term: term + 1 }, b"");
        self.begin_handover(cx, to);
        Ok(())
    }

    fn begin_handover(&mut self, cx: &mut Context, to: ReplicaId) {
        self.set_stage(cx, Stage::Draining { since: cx.now.monotonic, to });
    }

    /// Transfers the leadership once the leader has drained, and resumes it if the transfer has failed.
    pub(in crate::machines::shard) fn advance_handover(&mut self, cx: &mut Context) {
        self.advance_clients(cx);
        let Stage::Draining { since, to } = self.stage() else {
            let status = cx.raft.status(self.group).filter(|_| self.stage() == Stage::Transferring);
            if status.is_some_and(|status| status.role == multiraft::Role::Leader && !status.is_transferring)
            {
                self.set_stage(cx, Stage::Leading);
            }
            return;
        };
        if cx.now.monotonic >= since + DRAIN_MIN {
            self.interest.late_publishes.clear(&mut *cx.outgoing, &self.account.name);
        }
        let has_held_output = self.role.leader().is_some_and(|leader| !leader.barriers.is_empty());
        let is_busy = self.stream.has_in_flight() || has_held_output || self.has_backlog() || self.is_touched;
        if cx.now.monotonic >= since + if is_busy { DRAIN_MAX } else { DRAIN_MIN } {
            // Clients should hear at once that nobody will serve them.
            if !self.loses_quorum_with_this_server(cx) {
                let clients = self.call(cx, Stream::export_handover);
                self.courier().export(cx, clients);
                self.pull_inboxes.hand_over(cx, &self.asset);
            }
            self.propose(cx);
            // Proposing may have failed the replica.
            if self.stage().is_leader() {
                self.set_stage(cx, Stage::Transferring);
                cx.raft.transfer(self.group, Some(to.peer()));
            }
        }
    }

    /// Whether this server is about to stop, and the other voters that are online are no majority.
    fn loses_quorum_with_this_server(&self, cx: &Context) -> bool {
        let view = cx.shared.cluster.load();
        let stays = |node: &NodeId| *node != view.node && view.is_online(*node);
        cx.shared.is_leaving.load(Relaxed)
            && cx.raft.membership(self.group).is_some_and(|members| {
                let staying = members.voters.iter().map(|peer| peer.node()).filter(stays);
                staying.count() * 2 <= members.voters.len()
            })
    }

    /// Whether it takes pulls and acks although it is handing over. A successor of an older version would not
    /// share their queue group.
    pub(super) fn takes_input_for_successor(&self, cx: &Context) -> bool {
        let is_draining = matches!(self.stage(), Stage::Draining { .. }) && self.stream.is_leading();
        (is_draining || self.handover.is_exporting()) && cx.shared.cluster_version() >= ClusterVersion::V3
    }

    pub(in crate::machines::shard) fn handle_handover_frame(
        &mut self,
        cx: &mut Context,
        from: NodeId,
        frame: HandoverFrame,
        data: Bytes,
    ) {
        if let Some(input) = self.courier().receive(cx, from, frame, data) {
            self.dispatch(cx, input);
        }
        self.advance_clients(cx);
    }

    /// Imports, sends or gives up the pending clients, as far as the state of the group allows.
    fn advance_clients(&mut self, cx: &mut Context) {
        if !self.handover.is_pending() {
            return;
        }
        let is_leading = self.stream.is_leading();
        // Followers learn of a leader before its first entry commits, and only then does it take up its role.
        let may_start = !is_leading && matches!(self.stage(), Stage::Following | Stage::Leading);
        if let Some(import) = self.courier().take_due_import(cx, may_start) {
            let is_imported = is_leading && self.import_clients(cx, &import.clients);
            if is_imported {
                self.subscriber(cx).update(cx);
            }
            self.courier().answer(cx, &import, is_imported);
        }
        let (was_exporting, is_leading) = (self.handover.is_exporting(), self.stream.is_leading());
        if let Some((clients, waiting)) = self.courier().advance_export(cx, is_leading) {
            self.import_clients(cx, &clients);
            waiting.into_iter().for_each(|input| self.dispatch(cx, input));
        }
        if was_exporting && !self.handover.is_exporting() {
            self.subscriber(cx).update(cx);
        }
        self.update_transferring(cx);
    }

    /// Returns false if the clients cannot be read.
    fn import_clients(&mut self, cx: &mut Context, clients: &[u8]) -> bool {
        let result =
            self.call(cx, |stream, outside, effects| stream.import_handover(outside, effects, clients));
        self.pull_inboxes.take_over(&self.stream);
        self.touch(cx);
        result.inspect_err(|error| tracing::warn!("{self} cannot take over pull requests: {error}")).is_ok()
    }
}

/// Takes a former leader out of the totals of the shard and the server.
fn refund(leader: Leader, cx: &mut Context) {
    leader.retained.discard(&mut cx.retained_bytes);
    cx.admission.uncommitted_bytes -= leader.uncommitted_bytes;
    cx.shared.counters.leaders.fetch_sub(leader.is_counted.into(), Relaxed);
}
