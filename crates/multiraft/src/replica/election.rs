//! When a replica campaigns. The timers in raft-rs cannot be seeded, so they are not used.

use raft::StateRole;
use raft::eraftpb::MessageType;

use super::state::{EarlyElection, Replica, mix};
use crate::config::Shared;
use crate::message::{Kind, Message};
use crate::types::PeerId;

/// Quick repeats of an early election. The other voters may notice the leader's failure a little later.
const EARLY_RETRIES: u32 = 4;
/// How often failed elections may double the election timeout.
const BACKOFF_DOUBLINGS_MAX: u32 = 3;

impl Replica {
    /// Campaigns in this turn, or as soon as the log is durable.
    pub(crate) fn campaign(&mut self) {
        if self.leadership.is_none() {
            self.early_election =
                Some(EarlyElection { ticks: 0, retries: EARLY_RETRIES, is_transfer: false });
        }
    }

    /// Ends the leader's lease and schedules an election. The remaining voters take turns, in an order that
    /// differs by group so that the new leaders are spread evenly.
    pub(crate) fn replace_leader(&mut self, shared: &Shared, delay_ticks: u32) {
        let (leader, id) = (self.followed(), self.id());
        let order = |peer: PeerId| mix(peer.0 ^ mix(self.group.0));
        let is_earlier =
            |peer: &PeerId| Some(*peer) != leader && !shared.is_down(*peer) && order(*peer) < order(id);
        let rank = self.membership.all_voters().filter(is_earlier).count() as u32;
        // The ticks of two servers are not aligned, so the first voter gets a lead of two.
        let ticks = delay_ticks + if rank == 0 { 1 } else { rank + 2 + rank * self.ballot_ticks(shared) };
        self.become_follower(self.raft.term, None);
        self.early_election = Some(EarlyElection { ticks, retries: EARLY_RETRIES, is_transfer: false });
    }

    /// The time that distance and slow disks add to an election. A new attempt would discard the votes under way.
    fn ballot_ticks(&self, shared: &Shared) -> u32 {
        let mut ticks = Vec::from_iter(
            self.membership
                .all_voters()
                .filter(|peer| !shared.is_down(*peer))
                .map(|peer| shared.ballot_ticks(peer)),
        );
        ticks.sort_unstable();
        // Only the fastest majority has to answer.
        ticks.get(self.membership.all_voters().count() / 2).copied().unwrap_or(0)
    }

    /// Asks the leader for a heartbeat, or all members if no leader is known. Learners get no pre-votes, so only this
    /// tells a hibernating one that the sender has stopped leading.
    pub(crate) fn ask_for_heartbeat(&mut self) {
        // Receivers conclude that the sender does not lead in this term, which a candidate cannot promise.
        if self.raft.term == 0 || matches!(self.raft.state, StateRole::Candidate | StateRole::Leader) {
            return;
        }
        let receivers = match self.followed() {
            Some(leader) => vec![leader],
            None => self.membership.members().filter(|peer| *peer != self.id()).collect(),
        };
        for peer in receivers {
            self.effects.messages.push(self.message(peer, Kind::Wake));
        }
    }

    /// Replica `from`, which is in `term`, does not hear from a leader.
    pub(super) fn on_leader_missed(&mut self, shared: &Shared, from: PeerId, term: u64) {
        if let Some(follower) = self.leadership.as_mut().and_then(|leadership| leadership.follower_mut(from))
        {
            follower.reported_commit = 0;
            follower.needs_heartbeat = true;
            follower.is_stalled = true;
        } else if self.followed() == Some(from) && term >= self.raft.term {
            self.replace_leader(shared, 0);
        }
    }

    pub(super) fn on_pre_vote(&mut self, shared: &Shared, message: Message) {
        self.on_leader_missed(shared, message.from, message.term - 1);
        // raft-rs knows only the configured length of the leader's lease.
        let has_lease = self
            .followed()
            .is_some_and(|leader| self.raft.election_elapsed < shared.election_ticks(leader) as usize);
        if self.has_forgotten || (has_lease && message.term > self.raft.term) {
            return;
        }
        let is_up_to_date = self.raft.raft_log.is_up_to_date(message.index, message.log_term);
        let can_win = message.term > self.raft.term && is_up_to_date;
        self.has_refused_partner |= self.is_held && !is_up_to_date && self.is_partner(message.from);
        // Two simultaneous pre-candidates would grant each other's request and then split the vote.
        if can_win
            && self.raft.state == StateRole::PreCandidate
            && self.raft.election_elapsed == 0
            && message.from < self.id()
        {
            let early = self.early_election;
            self.become_follower(self.raft.term, None);
            self.early_election = early;
        }
        if can_win && let Some(early) = self.early_election.as_mut().filter(|early| early.ticks == 1) {
            early.ticks = 2;
        }
        // The voter whose turn it is lacks entries, so this one need not wait for its own.
        let is_ahead = !can_win && message.term > self.raft.term && self.raft.state == StateRole::Follower;
        if let Some(early) = self.early_election.as_mut().filter(|_| is_ahead) {
            early.ticks = early.ticks.min(1);
        }
        self.step_raft(MessageType::MsgRequestPreVote, message);
    }

    /// Whether this replica and `peer` are the only two members of a voter set.
    fn is_partner(&self, peer: PeerId) -> bool {
        [&self.membership.voters, &self.membership.outgoing]
            .iter()
            .any(|set| set.len() == 2 && set.contains(&peer) && set.contains(&self.id()))
    }

    /// Whether this replica cannot lead and has refused a vote that its partner cannot win without.
    pub(crate) fn blocks_election(&self) -> bool {
        self.is_held && self.has_refused_partner
    }

    /// The shortest election timeout. Without a leader, it allows for the slowest voter. One failed election is
    /// usually a split vote, so only further ones back off.
    fn shortest_timeout(&self, shared: &Shared) -> u64 {
        let ticks = match self.followed() {
            Some(leader) => shared.election_ticks(leader),
            None => {
                let voters = self.membership.all_voters().map(|peer| shared.vote_ticks(peer));
                voters.fold(shared.config.election_ticks, u32::max)
            }
        };
        u64::from(ticks) << self.failed_elections.saturating_sub(1).min(BACKOFF_DOUBLINGS_MAX)
    }

    pub(super) fn tick_election(&mut self, shared: &Shared) {
        self.raft.election_elapsed += 1;
        let (elapsed, shortest) = (self.raft.election_elapsed as u64, self.shortest_timeout(shared));
        let asking_ticks = u64::from(shared.config.election_ticks / 2);
        if elapsed.is_multiple_of(asking_ticks) || (elapsed == 1 && self.followed().is_none()) {
            self.ask_for_heartbeat();
        }
        if let Some(early) = self.early_election.as_mut().filter(|early| early.ticks > 0) {
            early.ticks -= 1;
        } else if elapsed >= shortest + mix(self.timeout_seed ^ self.raft.term) % shortest {
            self.raft.leader_id = raft::INVALID_ID;
            self.early_election = Some(EarlyElection { ticks: 0, retries: 0, is_transfer: false });
        }
    }

    pub(super) fn campaign_if_due(&mut self, shared: &Shared) {
        let is_due = self.early_election.is_some_and(|early| early.ticks == 0);
        if self.leadership.is_some() || !(is_due || self.membership.is_sole_voter(self.id())) {
            return;
        }
        // raft-rs requires a durable log, and that every committed membership change is applied.
        let is_prepared = self.raft.raft_log.persisted == self.log().last()
            && self.log().change_after(0).is_none_or(|entry| entry.index > self.commit());
        if !is_prepared || self.status_flags() != 0 || !self.membership.is_voter(self.id()) {
            return;
        }
        let early = self.early_election.take();
        if self.raft.state == StateRole::Candidate {
            self.failed_elections = self.failed_elections.saturating_add(1);
        }
        self.timeout_seed = mix(self.timeout_seed);
        self.raft.election_elapsed = 0;
        if let Some(early) = early.filter(|early| early.retries > 0) {
            let ticks = 2 + (self.timeout_seed % 3) as u32 + self.ballot_ticks(shared);
            self.early_election = Some(EarlyElection { ticks, retries: early.retries - 1, ..early });
        }
        let is_transfer = early.is_some_and(|early| early.is_transfer);
        self.step_raft(
            if is_transfer { MessageType::MsgTimeoutNow } else { MessageType::MsgHup },
            Message::default(),
        );
    }
}
