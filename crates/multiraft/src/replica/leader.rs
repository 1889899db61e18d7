//! The leader's timer, read barriers and decision to hibernate.

use super::state::{Barrier, Follower, Replica};
use crate::config::Shared;
use crate::message::{Kind, flag};
use crate::output::{Output, Progress};
use crate::types::{NodeId, PeerId};

impl Replica {
    /// The other members if this replica leads; otherwise none.
    pub(super) fn followers(&self) -> &[Follower] {
        self.leadership.as_ref().map_or(&[], |leadership| &leadership.followers)
    }

    pub(super) fn follower(&self, peer: PeerId) -> Option<&Follower> {
        self.leadership.as_ref()?.follower(peer)
    }

    /// Whether the leader and the followers that satisfy `counts` form a quorum.
    fn has_quorum(&self, counts: impl Fn(&Follower) -> bool) -> bool {
        self.membership.has_quorum(|peer| peer == self.id() || self.follower(peer).is_some_and(&counts))
    }

    pub(crate) fn step_down(&mut self) {
        if self.leadership.is_some() {
            self.become_follower(self.raft.term, None);
            // This tells the followers that the lease is over.
            self.ask_for_heartbeat();
        }
    }

    pub(super) fn tick_leader(&mut self, shared: &Shared) {
        let (config, commit, last) = (&shared.config, self.commit(), self.log().last());
        let Some(leadership) = &mut self.leadership else { return };
        leadership.ticks = leadership.ticks.wrapping_add(1);
        leadership.recent_commits = [leadership.recent_commits[1], commit];
        leadership.announced = last;
        leadership.has_read_failed = false;
        for follower in &mut leadership.followers {
            follower.silent_ticks = follower.silent_ticks.saturating_add(1);
            if leadership.ticks.is_multiple_of(config.heartbeat_ticks) {
                follower.needs_heartbeat = true;
                follower.is_stalled = self.raft.prs().get(follower.id.0).is_some_and(|progress| {
                    progress.matched < last || progress.state != raft::ProgressState::Replicate
                });
            }
            if follower.flags & flag::FORGOT != 0 && leadership.ticks.is_multiple_of(config.election_ticks) {
                self.effects.events.push(Output::Forgot { group: self.group, peer: follower.id });
            }
        }
        self.tick_transfer();
        if !self.has_quorum(|follower| follower.silent_ticks < shared.response_ticks(follower.id)) {
            self.step_down();
        }
    }

    pub(crate) fn read_barrier(&mut self, token: u64) {
        let commit = self.commit();
        if let Some(leadership) = &mut self.leadership {
            leadership.next_read = Some(Barrier { token, commit });
        }
    }

    /// Runs one heartbeat round at a time. Periodic heartbeats repeat the round, so it survives message loss.
    pub(super) fn advance_reads(&mut self) {
        while let Some(leadership) = &self.leadership {
            if let Some(Barrier { token, commit }) = leadership.active_read {
                if self.log().applied().index < commit
                    || !self.has_quorum(|follower| follower.round == leadership.round)
                {
                    return;
                }
                self.effects.events.push(Output::ReadReady { group: self.group, token });
            }
            let Some(leadership) = &mut self.leadership else { return };
            leadership.active_read = leadership.next_read.take();
            if leadership.active_read.is_none() {
                return;
            }
            leadership.round += 1;
            for follower in &mut leadership.followers {
                follower.needs_heartbeat |= self.membership.is_voter(follower.id);
            }
        }
    }

    fn has_everything(&self, follower: &Follower) -> bool {
        let last = self.log().last();
        follower.flags & (flag::HELD | flag::FORGOT) == 0
            && follower.reported_commit == last
            && self.tracked(follower.id).matched == last
    }

    /// Whether this replica leads and a member on `node` is not up to date.
    pub(crate) fn has_work_for(&self, node: NodeId) -> bool {
        self.followers().iter().any(|follower| follower.id.node() == node && !self.has_everything(follower))
    }

    /// Whether this replica leads although the servers that are up form no quorum.
    pub(crate) fn has_lost_quorum(&self, shared: &Shared) -> bool {
        self.leadership.is_some() && !self.has_quorum(|follower| !shared.is_down(follower.id))
    }

    /// Whether this replica leads, has nothing in progress, and all reachable members are up to date.
    pub(crate) fn may_lead_into_sleep(&self, shared: &Shared) -> bool {
        let Some(leadership) = &self.leadership else { return false };
        leadership.transfer.is_none()
            && leadership.active_read.or(leadership.next_read).is_none()
            && self.log().applied().index == self.log().last()
            && !self.membership.is_joint()
            && !self.has_lost_quorum(shared)
            && self
                .followers()
                .iter()
                .all(|follower| shared.is_down(follower.id) || self.has_everything(follower))
    }

    pub(crate) fn send_hibernate(&mut self) {
        let awake = self.followers().iter().filter(|follower| self.has_everything(follower));
        let orders: Vec<_> = awake.map(|follower| self.heartbeat(follower.id, Kind::Hibernate)).collect();
        self.effects.messages.extend(orders);
        // Silence is expected from now on, and says nothing about a follower when the group wakes.
        for follower in self.leadership.iter_mut().flat_map(|leadership| &mut leadership.followers) {
            follower.silent_ticks = 0;
            // A probe after the order would wake the follower again.
            follower.needs_probe = false;
            follower.is_stalled = false;
        }
    }

    pub(crate) fn progress(&self) -> Vec<Progress> {
        if self.leadership.is_none() {
            return Vec::new();
        }
        let progress = |peer| Progress {
            peer,
            matched: if peer == self.id() {
                self.raft.raft_log.persisted
            } else {
                self.tracked(peer).matched
            },
            is_voter: self.membership.is_voter(peer),
            needs_snapshot: self
                .follower(peer)
                .is_some_and(|follower| follower.is_behind_log || follower.flags & flag::HELD != 0),
        };
        self.membership.members().map(progress).collect()
    }
}
