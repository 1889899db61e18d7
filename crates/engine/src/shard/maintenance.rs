//! Periodic cluster work: reports to the meta leader, usage for other servers, and leader balancing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use multiraft::GroupId;

use super::Shard;
use super::replica::{Replica, Role};
use crate::catalogue::{Node, ReplicaId, Rescue};
use crate::cluster::{ClusterView, GroupView};
use crate::directory::dead_letter_subject;
use crate::frame::{Body, Condition, MetaFrame, ReplicaReport, StreamUsage, Survivor};
use crate::host::Lane;
use crate::input::PeerEvent;
use crate::raft_log::position;

const ROUND: Duration = Duration::from_secs(1);
/// Rounds between advisories about a stream without a quorum.
const QUORUM_LOST_ROUNDS: u32 = 10;
/// Rounds without a leader after which elections count as blocked.
const STUCK_ROUNDS: u32 = 6;
/// Rounds between complete usage reports, which make up for lost ones.
const USAGE_ROUNDS: u32 = 30;
/// Leaders are balanced during these rounds after a server has come online. At other times they stay where
/// an administrator has put them.
const BALANCE_ROUNDS: Range<u32> = 10..300;
/// Handovers per round for balancing.
const BALANCE_MAX: u64 = 32;
/// Handovers of a stream whose account is not loaded here. They are limited because no server may have it.
const UNRESOLVED_HANDOVERS_MAX: u8 = 5;

#[derive(Default)]
pub(super) struct Maintenance {
    pub(super) due: Duration,
    reports: BTreeSet<u64>,
    usage: BTreeSet<u64>,
    /// Rounds since a server came online.
    rounds: u32,
    /// Groups handed over for balancing since a server came online. Each is balanced only once, because its
    /// successor hands it back if it cannot load the account.
    balanced: BTreeSet<u64>,
    /// Handovers per group in the same period, made because its account is not loaded here.
    unresolved: BTreeMap<u64, u8>,
}

impl Maintenance {
    pub(super) fn report_soon(&mut self, group: u64) {
        self.reports.insert(group);
    }

    pub(super) fn usage_changed(&mut self, group: u64) {
        self.usage.insert(group);
    }

    pub(super) fn has_usage(&self) -> bool {
        !self.usage.is_empty()
    }

    pub(super) fn peer_changed(&mut self, event: PeerEvent) {
        if matches!(event, PeerEvent::Up) {
            self.rounds = 0;
            self.balanced.clear();
            self.unresolved.clear();
        }
    }
}

impl Shard {
    pub(super) fn maintain(&mut self) {
        if !self.shared.config.clustered || self.now.monotonic < self.maintenance.due {
            return;
        }
        self.maintenance.due = self.now.monotonic + ROUND;
        self.shared.shard_loads[self.number].rounds.fetch_add(1, Relaxed);
        self.maintenance.rounds = self.maintenance.rounds.wrapping_add(1);
        for group in self.groups_where(needs_maintenance) {
            self.maintain_group(group);
        }
        if self.maintenance.rounds % USAGE_ROUNDS == 2 {
            self.maintenance.usage.extend(self.groups_where(|replica| replica.role.is_leader()));
        }
        if self.shared.is_leaving.load(Relaxed) {
            self.hand_over_all();
        } else if BALANCE_ROUNDS.contains(&self.maintenance.rounds) {
            self.balance_leaders();
        }
        self.hand_over_unlinked();
        self.advance_scrub();
    }

    fn maintain_group(&mut self, group: u64) {
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        match self.raft.status(GroupId(group)).filter(|status| status.leader.is_some()) {
            Some(status) => {
                replica.commit_marks = [replica.commit_marks[1], status.leader_commit.max(status.commit)]
            }
            None => replica.leaderless_rounds = replica.leaderless_rounds.saturating_add(1),
        }
        let rounds = replica.leaderless_rounds;
        let has_lost_quorum =
            replica.role == Role::Following && rounds > 0 && rounds % QUORUM_LOST_ROUNDS == 0;
        let is_stuck = replica.role == Role::Installing && rounds >= STUCK_ROUNDS;
        let is_unresolved = replica.is_replicated
            && replica.role == Role::Leading
            && replica.account.is_unresolved.load(Relaxed);
        if replica.repair_attempts > 0 {
            self.advance_repair(group);
        }
        if is_unresolved {
            self.hand_over_unresolved(group);
        }
        if has_lost_quorum {
            self.announce_quorum_lost(group);
        }
        if is_stuck {
            self.unblock_election(group);
        }
        self.trim_retained(group);
        self.update_fallback_interest(group);
        self.maintenance.report_soon(group);
    }

    /// A leader cannot serve an account that its resolver has not loaded, but another replica may be able to.
    fn hand_over_unresolved(&mut self, group: u64) {
        let count = self.maintenance.unresolved.get(&group).copied().unwrap_or(0);
        if count < UNRESOLVED_HANDOVERS_MAX && self.step_down(group, None).is_ok() {
            self.maintenance.unresolved.insert(group, count + 1);
        }
    }

    /// A replica that waits for a snapshot cannot campaign, yet refuses its vote to a shorter log. With two
    /// voters that blocks every election. The other one has all committed entries, so this one gives up its id.
    fn unblock_election(&mut self, group: u64) {
        let view = self.shared.cluster.load();
        let is_blocking = self.raft.membership(GroupId(group)).is_some_and(|members| {
            members.voters.len() == 2
                && !members.is_joint()
                && members.voters.iter().all(|peer| view.is_online(peer.node().0))
        });
        // The other server may only just have returned.
        if is_blocking && self.maintenance.rounds >= STUCK_ROUNDS {
            self.retire(group);
        }
    }

    pub(super) fn send_reports(&mut self) {
        if self.maintenance.reports.is_empty() {
            return;
        }
        let groups = std::mem::take(&mut self.maintenance.reports);
        let view = self.shared.cluster.load();
        let reports: Vec<_> =
            groups.into_iter().filter_map(|group| self.report_of(group, view.node)).collect();
        if let Some(leader) = view.meta_leader.filter(|_| !reports.is_empty()) {
            self.shared.send(
                &mut *self.outgoing,
                leader,
                Lane::Control,
                Body::Meta(MetaFrame::Reports(reports)),
                b"",
            );
        }
    }

    fn report_of(&self, group: u64, node: Node) -> Option<ReplicaReport> {
        let replica = self.replicas.get(&group).filter(|own| !own.is_suspended && own.failure.is_none())?;
        let assignment = &replica.asset.assignment;
        let id = assignment.replica_on(node).filter(|id| *id == replica.descriptor.replica)?;
        let is_beyond_repair =
            assignment.rescue == Rescue::Forced && (replica.repair_attempts > 0 || !replica.is_readable());
        let condition = if replica.descriptor.is_retired {
            Condition::Retired
        } else if assignment.is_settled {
            return None;
        } else if self.raft.status(GroupId(group))?.leader.is_none() || is_beyond_repair {
            Condition::Stranded(self.survivor(replica))
        } else if replica.role.is_leader() && self.raft.is_settled(GroupId(group)) {
            Condition::Settled
        } else {
            return None;
        };
        Some(ReplicaReport { group, version: assignment.version, replica: id, condition })
    }

    fn survivor(&self, replica: &Replica) -> Survivor {
        let status = self.raft.status(GroupId(replica.entry.group)).filter(|_| replica.is_readable());
        let salvaged = replica.salvage.last().map_or(replica.applied, position);
        let is_partial = replica.needs_wipe || replica.stream.is_installing();
        let (term, index) = match status {
            Some(status) => (status.last_term, status.last),
            None if is_partial => (0, 0),
            None => (salvaged.term, salvaged.index),
        };
        let has_data = replica.has_usable_store() && (index > 0 || is_partial);
        let members = &replica.descriptor.membership;
        let voters = [&members.voters, &members.outgoing].into_iter().filter(|ids| !ids.is_empty());
        Survivor {
            log: has_data.then_some((replica.descriptor.epoch, term, index)),
            is_intact: status.is_some(),
            voters: voters.map(|ids| ids.iter().map(|peer| ReplicaId(peer.0)).collect()).collect(),
            membership_index: members.index,
        }
    }

    /// Tells servers without a replica what a stream uses, so that they can enforce the account's limits.
    pub(super) fn send_usage(&mut self) {
        let view = self.shared.cluster.load();
        let mut frames: BTreeMap<Node, Vec<StreamUsage>> = BTreeMap::new();
        for group in std::mem::take(&mut self.maintenance.usage) {
            let Some(replica) = self.replicas.get(&group) else { continue };
            let is_remote = |node: &&Node| {
                view.is_online(**node) && replica.asset.assignment.replica_on(**node).is_none()
            };
            for node in view.servers.keys().filter(is_remote) {
                let configs = || replica.stream.consumers().map(|consumer| consumer.config());
                frames.entry(*node).or_default().push(StreamUsage {
                    group,
                    bytes: replica.stream.account_bytes(),
                    consumers: configs().count() as i64,
                    dead_letter_writers: configs()
                        .filter(|own| dead_letter_subject(own).is_some())
                        .cloned()
                        .collect(),
                });
            }
        }
        for (node, usage) in frames {
            self.shared.send(
                &mut *self.outgoing,
                node,
                Lane::Control,
                Body::Meta(MetaFrame::Usage(usage)),
                b"",
            );
        }
    }

    /// Moves idle streams to servers that lead fewer. A busy stream stays: its clients would notice.
    fn balance_leaders(&mut self) {
        // The shards take turns, so that each sees the effect of the others.
        if self.maintenance.rounds as usize % self.shared.shards.len() != self.number {
            return;
        }
        let mut view = ClusterView::clone(&self.shared.cluster.load());
        let before = self.shared.counters.leaders.load(Relaxed);
        if !view.servers.values().any(|server| server.is_online && server.leaders + 1 < before) {
            return;
        }
        let mut own = before;
        let is_movable = |replica: &Replica| {
            replica.is_counted && replica.is_serving() && replica.asset.assignment.is_settled
        };
        for group in self.groups_where(is_movable) {
            if self.maintenance.balanced.contains(&group) {
                continue;
            }
            let Some(status) = self.raft.status(GroupId(group)).filter(|status| status.hibernates) else {
                continue;
            };
            let account = &self.replicas[&group].account.name;
            let to = view.successor(&GroupView::new(&self.raft, group, status.commit), account, None);
            let Some(to) = to.ok().filter(|to| !view.is_unlinked(to.node(), account)) else { continue };
            let Some(server) = view.servers.get_mut(&to.node()).filter(|server| server.leaders + 1 < own)
            else {
                continue;
            };
            (server.leaders, own) = (server.leaders + 1, own - 1);
            self.maintenance.balanced.insert(group);
            self.set_role(group, Role::Draining { since: self.now.monotonic, to });
            if before - own >= BALANCE_MAX {
                break;
            }
        }
    }
}

/// False for a healthy idle replica, so that very many of them stay cheap.
fn needs_maintenance(replica: &Replica) -> bool {
    replica.commit_marks != [replica.applied.index; 2]
        || !replica.is_readable()
        || replica.repair_attempts > 0
        || !replica.retained.is_empty()
        || replica.entry.leader().is_none()
        || replica.entry.answers_for_origin.load(Relaxed)
        || !replica.asset.assignment.is_settled
}
