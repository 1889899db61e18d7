//! Gaining, losing and handing over the leadership of a stream.

use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::time::Duration;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::stream::Placement;
use jetstream::Request;
use multiraft::GroupId;

use super::Shard;
use super::effects::is_output;
use super::input::NO_REPLY;
use super::replica::{Replica, Role};
use crate::catalogue::ReplicaId;
use crate::cluster::GroupView;

/// How often handovers are checked.
pub(super) const TRANSFER_POLL: Duration = Duration::from_millis(5);
/// After unsubscribing, a leader serves this much longer: messages may be on their way from other servers.
const DRAIN_MIN: Duration = Duration::from_millis(20);
/// It hands over after this time even with work in flight.
const DRAIN_MAX: Duration = Duration::from_millis(500);
/// Raft leaves the handover of a removed leader to the shard for this many ticks, longer than `DRAIN_MAX`.
pub(super) const HANDOVER_TICKS: u32 = 7;

impl Shard {
    pub(super) fn role_changed(&mut self, group: u64, role: multiraft::Role) {
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        let status = self.raft.status(GroupId(group));
        if let Some(status) = status.filter(|status| status.leader.is_some()) {
            (replica.leader_since, replica.leaderless_rounds) = (self.now.wall, 0);
            replica.commit_marks = [status.leader_commit.max(status.commit); 2];
        }
        let is_replicated = replica.is_replicated;
        match (role, replica.role) {
            (_, Role::Installing | Role::Abstaining) => self.publish_leader(group),
            (multiraft::Role::Leader, _) => {
                self.stop_serving(group, &ErrorCode::CLUSTER_NOT_AVAIL.into());
                self.set_role(group, Role::Leading);
                self.update_serving(group);
                if is_replicated {
                    self.shared.counters.elections.fetch_add(1, Relaxed);
                    self.announce_leader(group);
                }
            }
            (_, Role::Starting) if !is_replicated => {}
            _ => self.set_role(group, Role::Following),
        }
        self.maintenance.report_soon(group);
    }

    pub(super) fn set_role(&mut self, group: u64, role: Role) {
        if !matches!(role, Role::Leading | Role::Draining { .. } | Role::Starting) {
            self.stop_serving(group, &ErrorCode::CLUSTER_NOT_AVAIL.into());
            self.refuse_early(group, &ErrorCode::CLUSTER_NOT_LEADER.into());
            self.recovered(group);
        }
        if matches!(role, Role::Installing | Role::Abstaining) {
            self.finish_applying(group);
        }
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        replica.role = role;
        if !role.is_leader() {
            self.retained_bytes -= replica.retained_bytes;
            (replica.retained, replica.retained_bytes) = Default::default();
        }
        if matches!(role, Role::Draining { .. } | Role::Transferring) {
            self.transferring.insert(group);
        } else {
            self.transferring.remove(&group);
        }
        self.count_uncommitted(group);
        self.update_interest(group);
        self.publish_leader(group);
        self.touch(group);
    }

    /// Tells the API machine where this stream's requests go.
    pub(super) fn publish_leader(&mut self, group: u64) {
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        let own = replica.descriptor.replica.node();
        let leader = if replica.is_serving() || replica.failure.is_some() && !replica.is_replicated {
            Some(own)
        } else {
            let leader = self.raft.status(GroupId(group)).and_then(|status| status.leader);
            leader.map(|peer| peer.node().0).filter(|node| *node != own)
        };
        replica.entry.leader.store(leader.unwrap_or(0), SeqCst);
        replica.entry.is_running.store(replica.role != Role::Abstaining, SeqCst);
        let is_counted = replica.is_replicated && replica.role.is_leader();
        match (std::mem::replace(&mut replica.is_counted, is_counted), is_counted) {
            (false, true) => drop(self.shared.counters.leaders.fetch_add(1, Relaxed)),
            (true, false) => drop(self.shared.counters.leaders.fetch_sub(1, Relaxed)),
            _ => {}
        }
        self.shared.wake_api();
    }

    /// Starts or stops serving a stream that this replica leads.
    pub(super) fn update_serving(&mut self, group: u64) {
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        let is_enabled = replica.account.is_enabled();
        // An election already proves that a replicated stream is not outdated.
        let may_be_outdated = !replica.is_replicated && !self.shared.is_serving.load(SeqCst);
        if !is_enabled || may_be_outdated || self.shared.cluster.load().is_fenced {
            let code =
                if is_enabled { ErrorCode::CLUSTER_NOT_LEADER } else { ErrorCode::NOT_ENABLED_FOR_ACCOUNT };
            self.stop_serving(group, &code.into());
            self.refuse_early(group, &code.into());
            self.update_interest(group);
            self.publish_leader(group);
            return self.recovered(group);
        }
        let status = self.raft.status(GroupId(group));
        let is_behind = status.is_none_or(|status| status.last > replica.applied.index);
        if replica.stream.is_leading() || is_behind || replica.stream.is_applying() {
            return;
        }
        let early = std::mem::take(&mut replica.early);
        self.drive(group, |stream, outside, effects| stream.lead(outside, effects));
        self.reconfigure(group);
        // A new stream's first entry is not synced on its own, so it must not carry clients' commands.
        self.propose(group);
        self.run_effects(group);
        self.publish_leader(group);
        self.recovered(group);
        for input in early {
            self.handle_stream(group, input);
        }
    }

    /// Ends the stream's leadership. Commands in flight may still commit, so their publishers get no answer.
    pub(super) fn stop_serving(&mut self, group: u64, error: &ApiError) {
        let Some(replica) = self.replicas.get_mut(&group).filter(|replica| replica.stream.is_leading())
        else {
            return;
        };
        for respond in std::mem::take(&mut replica.responders).into_values() {
            respond(&mut *self.outgoing, Err(error.clone()));
        }
        (replica.held, replica.held_bytes) = Default::default();
        if replica.is_replicated && replica.effects.needs_barrier {
            replica.effects.queue.retain(|effect| !is_output(effect));
        }
        replica
            .with(&mut *self.outgoing, self.now, |stream, outside, effects| stream.follow(outside, effects));
        replica.effects.proposal.clear();
        // Clients that hear of the change retry at once, and must not reach this server.
        self.update_interest(group);
        self.run_effects(group);
        self.touch(group);
    }

    /// Brings the leader's subscriptions and configuration in line with the catalogue.
    pub(super) fn reconfigure(&mut self, group: u64) {
        self.update_interest(group);
        let Some(replica) = self.replicas.get(&group).filter(|replica| replica.is_serving()) else { return };
        let asset = replica.entry.asset.load_full();
        let (version, applied) = (asset.config_version, replica.stream.config_version());
        // Stores from before replication have no versions.
        if version > applied || applied == 0 && asset.config != *replica.stream.config() {
            let request = Request::UpdateStream { config: Box::new((*asset.config).clone()), version };
            self.drive(group, |stream, outside, effects| {
                stream.handle_request(outside, effects, NO_REPLY, request)
            });
        }
    }

    /// Counts a stream as recovered, once.
    pub(super) fn recovered(&mut self, group: u64) {
        if self.replicas.get_mut(&group).is_some_and(|replica| std::mem::take(&mut replica.is_recovering)) {
            self.shared.health.recovered();
        }
    }

    pub(super) fn successor(&self, group: u64, wanted: Option<&Placement>) -> Result<ReplicaId, ApiError> {
        let recent_commit = self.replicas.get(&group).map_or(0, |replica| replica.commit_marks[0]);
        let account = self.replicas.get(&group).map_or("", |replica| &replica.account.name);
        self.shared.cluster.load().successor(
            &GroupView::new(&self.raft, group, recent_commit),
            account,
            wanted,
        )
    }

    /// Starts a handover. For an R1 stream it succeeds without effect.
    pub(super) fn step_down(&mut self, group: u64, wanted: Option<&Placement>) -> Result<(), ApiError> {
        let replica = self.replicas.get(&group).filter(|replica| replica.role == Role::Leading);
        if replica.ok_or(ErrorCode::CLUSTER_NOT_LEADER)?.is_replicated {
            let to = self.successor(group, wanted)?;
            self.set_role(group, Role::Draining { since: self.now.monotonic, to });
        }
        Ok(())
    }

    /// Hands over if there is a successor, and otherwise keeps leading.
    pub(super) fn try_step_down(&mut self, group: u64) {
        if let Err(error) = self.step_down(group, None) {
            tracing::trace!("JetStream keeps its role in group {group:016x}: {error}");
        }
    }

    pub(super) fn hand_over_all(&mut self) {
        for group in self.groups_where(|replica| replica.is_replicated) {
            self.try_step_down(group);
        }
    }

    /// Hands over the streams of accounts whose leafnode remote is down, where a replica's server still has one.
    pub(super) fn hand_over_unlinked(&mut self) {
        let view = self.shared.cluster.load_full();
        let Some(own) = view.servers.get(&view.node).filter(|own| !own.unlinked_accounts.is_empty()) else {
            return;
        };
        let is_unlinked = |replica: &Replica| {
            replica.is_replicated && replica.role == Role::Leading && own.is_unlinked(&replica.account.name)
        };
        for group in self.groups_where(is_unlinked) {
            let is_linked =
                |to: &ReplicaId| !view.is_unlinked(to.node(), &self.replicas[&group].account.name);
            if let Some(to) = self.successor(group, None).ok().filter(is_linked) {
                self.set_role(group, Role::Draining { since: self.now.monotonic, to });
            }
        }
    }

    pub(super) fn advance_transfers(&mut self) {
        for group in self.transferring.clone() {
            let Some(replica) = self.replicas.get(&group) else { continue };
            let id = GroupId(group);
            let Role::Draining { since, to } = replica.role else {
                let status = self.raft.status(id);
                if status
                    .is_some_and(|status| status.role == multiraft::Role::Leader && !status.is_transferring)
                {
                    self.set_role(group, Role::Leading);
                }
                continue;
            };
            let is_busy = replica.stream.has_in_flight() || !replica.held.is_empty() || replica.is_touched;
            if self.now.monotonic >= since + if is_busy { DRAIN_MAX } else { DRAIN_MIN } {
                self.drive(group, |stream, outside, effects| stream.prepare_transfer(outside, effects));
                self.propose(group);
                self.set_role(group, Role::Transferring);
                self.raft.transfer(id, Some(to.peer()));
            }
        }
    }
}
