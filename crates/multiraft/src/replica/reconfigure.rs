//! Membership changes and leadership transfer.

use raft::StateRole;

use super::adapter::tracker_of;
use super::state::{Follower, Replica, Transfer, mix};
use crate::config::Shared;
use crate::membership::Membership;
use crate::message::{Kind, flag};
use crate::types::PeerId;

impl Replica {
    /// Puts a validated membership into effect. Members that stay keep their progress.
    pub(super) fn install_membership(&mut self, membership: Membership) {
        let mut tracker = tracker_of(&membership, self.log().last() + 1)
            .unwrap_or_else(|error| panic!("raft-rs refuses a validated membership: {error}"));
        for (id, progress) in tracker.iter_mut() {
            if let Some(known) = self.raft.mut_prs().get_mut(*id) {
                std::mem::swap(progress, known);
            }
        }
        *self.raft.mut_prs() = tracker;
        self.membership = membership;
        if matches!(self.raft.state, StateRole::Candidate | StateRole::PreCandidate) {
            self.become_follower(self.raft.term, None);
        } else if !self.membership.is_voter(self.id()) {
            // raft-rs lets a removed leader continue, and then panics.
            self.step_down();
        }
        self.raft.post_conf_change();
        self.collect();
        self.track_followers();
    }

    /// Aligns the leader's list of followers with the membership.
    pub(super) fn track_followers(&mut self) {
        let own = self.id();
        let Some(leadership) = &mut self.leadership else { return };
        leadership.followers.retain(|follower| self.raft.prs().get(follower.id.0).is_some());
        for id in self.membership.members().filter(|peer| *peer != own) {
            if leadership.follower(id).is_none() {
                leadership.followers.push(Follower { id, needs_probe: true, ..Follower::default() });
            }
        }
        leadership.followers.shrink_to_fit();
    }

    /// Proposes the next membership change, if this replica leads and the change is safe now.
    pub(super) fn reconfigure(&mut self, shared: &Shared, target: Option<&Membership>) {
        let is_established = self.leadership.is_some() && self.log().applied().term == self.raft.term;
        if !is_established || self.is_transferring() || self.pending_change().is_some() {
            return;
        }
        let Some(mut next) = self.membership.next_step(target) else { return };
        if !next.is_voter(self.id()) {
            // The successor ends the joint phase.
            if self.is_handover_due(shared) {
                self.transfer(shared, None);
            }
            return;
        }
        if next.is_joint() && !self.may_enter(shared, &next) {
            return;
        }
        next.index = self.log().last() + 1;
        self.append(next.encode(), true);
        self.announce_commit();
    }

    /// Whether the owner has had its time to hand over, since this leader was voted out of the membership.
    fn is_handover_due(&mut self, shared: &Shared) -> bool {
        self.leadership.as_mut().is_some_and(|leadership| {
            let since = *leadership.outgoing_since.get_or_insert(leadership.ticks);
            leadership.ticks.wrapping_sub(since) >= shared.config.handover_ticks
        })
    }

    /// New voters have to be caught up. A group that only grows does not wait for those that cannot: it
    /// would keep committing on fewer disks than it could.
    fn may_enter(&self, shared: &Shared, joint: &Membership) -> bool {
        let is_ready = |peer| peer == self.id() || self.is_caught_up(shared, peer);
        let promoted = || joint.voters.iter().copied().filter(|peer| !joint.outgoing.contains(peer));
        let grows = joint.outgoing.iter().all(|peer| joint.voters.contains(peer)) && promoted().any(is_ready);
        promoted().all(|peer| is_ready(peer) || grows && self.cannot_catch_up(shared, peer))
            && joint.has_quorum(is_ready)
    }

    /// Its server is down or full, or its replica has failed.
    fn cannot_catch_up(&self, shared: &Shared, peer: PeerId) -> bool {
        let silent_ticks = self.follower(peer).map_or(0, |follower| follower.silent_ticks);
        shared.is_down(peer)
            || shared.network.is_full(peer.node())
            || silent_ticks / 4 >= shared.response_ticks(peer)
    }

    fn is_responsive(&self, shared: &Shared, peer: PeerId) -> bool {
        !shared.is_down(peer)
            && self.follower(peer).is_some_and(|follower| {
                follower.silent_ticks < shared.election_ticks(peer)
                    && !follower.is_behind_log
                    && follower.flags & (flag::HELD | flag::FORGOT) == 0
            })
    }

    fn is_caught_up(&self, shared: &Shared, peer: PeerId) -> bool {
        let recent = self.leadership.as_ref().map_or(0, |leadership| leadership.recent_commits[0]);
        self.is_responsive(shared, peer)
            && self.tracked(peer).matched >= recent.max(self.membership.index).max(1)
    }

    fn can_succeed(&self, shared: &Shared, peer: PeerId) -> bool {
        self.membership.voters.contains(&peer)
            && self.is_responsive(shared, peer)
            && self.follower(peer).is_some_and(|follower| follower.flags & flag::INELIGIBLE == 0)
    }

    /// The fit voter with the longest log. Ties are broken differently in each group and term.
    fn best_successor(&self, shared: &Shared) -> Option<PeerId> {
        let fit = self.membership.voters.iter().copied().filter(|peer| self.can_succeed(shared, *peer));
        fit.max_by_key(|peer| (self.tracked(*peer).matched, mix(peer.0 ^ self.timeout_seed)))
    }

    pub(crate) fn is_transferring(&self) -> bool {
        self.leadership.as_ref().is_some_and(|leadership| leadership.transfer.is_some())
    }

    pub(crate) fn transfer(&mut self, shared: &Shared, to: Option<PeerId>) -> bool {
        let is_flexible = to.is_none();
        let to = to.or_else(|| self.best_successor(shared)).filter(|peer| self.can_succeed(shared, *peer));
        let (Some(to), Some(leadership)) = (to, &mut self.leadership) else { return false };
        leadership.transfer =
            Some(Transfer { to, is_flexible, ticks_left: shared.vote_ticks(to), is_sent: false });
        true
    }

    /// Asks the successor to take over once it has the whole log and every proposal has been handed out here.
    pub(super) fn advance_transfer(&mut self, shared: &Shared) {
        let Some(mut transfer) = self.leadership.as_ref().and_then(|leadership| leadership.transfer) else {
            return;
        };
        if !self.can_succeed(shared, transfer.to) {
            let Some(to) = self.best_successor(shared).filter(|_| transfer.is_flexible) else { return };
            transfer = Transfer { to, is_sent: false, ..transfer };
        }
        let last = self.log().last();
        if !transfer.is_sent
            && self.tracked(transfer.to).matched == last
            && self.log().applied().index == last
        {
            transfer.is_sent = true;
            self.effects.messages.push(self.heartbeat(transfer.to, Kind::TimeoutNow));
        }
        if let Some(leadership) = &mut self.leadership {
            leadership.transfer = Some(transfer);
        }
    }

    /// The time in which the transfer waits only for this leader's own disk does not count.
    pub(super) fn tick_transfer(&mut self) {
        let waits_for_disk = self.commit() == self.log().last() && self.apply_limit() < self.commit();
        let Some(leadership) = &mut self.leadership else { return };
        let Some(transfer) = &mut leadership.transfer else { return };
        transfer.ticks_left -= u32::from(transfer.is_sent || !waits_for_disk);
        transfer.is_sent = false;
        if transfer.ticks_left == 0 {
            leadership.transfer = None;
            // The owner did not ask for an outgoing leader's transfer, so it always ends in a role change.
            if !self.membership.voters.contains(&self.id()) {
                self.step_down();
            }
        }
    }
}
