//! A follower's handling of its leader's messages, and snapshot installation.

use raft::eraftpb::MessageType;

use super::state::{EarlyElection, Replica};
use crate::config::Shared;
use crate::decode::NUMBER_MAX;
use crate::log::Log;
use crate::membership::SnapshotMeta;
use crate::message::{Kind, Message, flag};
use crate::output::Output;
use crate::types::{PeerId, Position};

impl Replica {
    pub(crate) fn awaits_snapshot(&self) -> bool {
        self.is_held || self.membership.is_empty()
    }

    /// The reasons why this replica cannot lead, as message flags.
    pub(super) fn status_flags(&self) -> u8 {
        let bit = |is_set, flag| if is_set { flag } else { 0 };
        bit(self.awaits_snapshot(), flag::HELD)
            | bit(!self.options.is_eligible, flag::INELIGIBLE)
            | bit(self.has_forgotten, flag::FORGOT)
    }

    pub(super) fn on_leader_message(&mut self, shared: &Shared, message: Message) -> bool {
        let from = message.from;
        if message.term < self.raft.term {
            // The term of the response deposes the sender.
            self.send_status(from, 0);
            return true;
        }
        if message.term == self.raft.term && self.leadership.is_some() {
            return false;
        }
        if message.term > self.raft.term || self.followed() != Some(from) {
            self.become_follower(message.term, Some(from));
            self.report_pause = 0;
        }
        (self.raft.election_elapsed, self.failed_elections) = (0, 0);
        self.has_refused_partner = false;
        // A requested takeover stays scheduled until the leader resumes appending.
        self.early_election.take_if(|early| !early.is_transfer || !message.entries.is_empty());
        self.leader_commit = self.leader_commit.max(message.commit).max(message.hint);
        let mut needs_snapshot = self.awaits_snapshot();
        if message.kind != Kind::Append {
            self.on_heartbeat(&message);
        } else if needs_snapshot && !self.must_establish(&message) || self.has_forgotten {
            self.send_status(from, 0);
        } else if message.log_term == 0 && message.index > self.log().last() {
            // raft-rs gives missing entries term 0, and would take this for a match.
            return false;
        } else {
            needs_snapshot |= message.has(flag::LOG_START) && self.lacks(message.index, message.log_term);
            self.step_raft(MessageType::MsgAppend, message);
        }
        if self.report_pause == 0 && (needs_snapshot || self.has_forgotten) {
            self.report_pause = shared.config.election_ticks / 2;
            let (group, peer) = (self.group, self.id());
            let event = if self.has_forgotten {
                Output::Forgot { group, peer }
            } else {
                Output::NeedSnapshot { group, from }
            };
            self.effects.events.push(event);
        }
        true
    }

    /// Whether a held voter stores an append. A leader that has committed nothing in its term may have no snapshot
    /// yet, or one that is too old, and may need this voter to change that.
    fn must_establish(&self, append: &Message) -> bool {
        self.membership.is_voter(self.id()) && self.log().term_at(append.commit) != Some(append.term)
    }

    /// Whether an entry is neither in the log nor compacted. Term 0 stands for an unknown term.
    fn lacks(&self, index: u64, term: u64) -> bool {
        index > self.log().last()
            || (term != 0 && index > self.commit() && self.log().term_at(index) != Some(term))
    }

    fn on_heartbeat(&mut self, message: &Message) {
        // The acknowledgement preceded this heartbeat, and only a later term can remove an entry. So a delayed
        // or repeated heartbeat cannot raise a false alarm.
        self.has_forgotten |= self.lacks(message.index, message.log_term);
        if message.commit_term != 0 {
            self.raft.raft_log.maybe_commit(message.commit, message.commit_term);
        }
        if message.kind == Kind::Heartbeat || self.has_forgotten {
            self.send_status(message.from, message.round);
        } else if message.kind == Kind::TimeoutNow {
            if self.status_flags() != 0 {
                self.send_status(message.from, 0);
            } else if message.index == self.log().last() {
                self.early_election = Some(EarlyElection { ticks: 0, retries: 0, is_transfer: true });
            }
        }
    }

    /// Sends a heartbeat response. It promises nothing about the log, so it does not wait for a sync.
    fn send_status(&mut self, to: PeerId, round: u64) {
        let response = self.message(to, Kind::HeartbeatResponse);
        // A new leader needs to know how far it may apply before it sends a snapshot.
        let commit = self.commit().max(if self.awaits_snapshot() { self.leader_commit } else { 0 });
        self.effects.messages.push(Message { flags: self.status_flags(), commit, round, ..response });
    }

    /// Queues an append response. Consecutive acknowledgements in one turn are merged.
    pub(super) fn respond_to_append(&mut self, mut response: Message) {
        response.flags |= self.status_flags();
        let key = |message: &Message| (message.kind, message.to, message.term, message.flags);
        match self.effects.after_sync.last_mut() {
            Some(last) if key(last) == key(&response) && !response.has(flag::REJECT) => {
                last.index = last.index.max(response.index);
                last.commit = response.commit;
            }
            _ => self.effects.after_sync.push(response),
        }
    }

    /// Whether this follower has applied exactly the log of `leader`, which ends at `end`.
    pub(crate) fn may_follow_into_sleep(&self, leader: PeerId, end: Position) -> bool {
        self.followed() == Some(leader)
            && self.raft.term == end.term
            && self.log().applied() == end
            && self.log().last() == end.index
            && self.status_flags() & !flag::INELIGIBLE == 0
    }

    pub(crate) fn set_eligible(&mut self, is_eligible: bool) {
        self.options.is_eligible = is_eligible;
        if let Some(leader) = self.followed() {
            self.early_election = None;
            self.send_status(leader, 0);
        } else if !is_eligible && self.leadership.is_none() {
            self.become_follower(self.raft.term, None);
        }
    }

    pub(crate) fn hold(&mut self) {
        self.is_held = true;
        self.become_follower(self.raft.term, self.followed());
        self.ask_for_heartbeat();
    }

    pub(crate) fn note_committed(&mut self, index: u64) {
        self.leader_commit = self.leader_commit.max(index);
    }

    pub(crate) fn restore(&mut self, snapshot: SnapshotMeta) -> bool {
        let SnapshotMeta { position, membership } = snapshot;
        let is_valid = [position.index, position.term].iter().all(|number| (1..=NUMBER_MAX).contains(number))
            && membership.is_valid()
            && membership.index <= position.index;
        let matches = self.log().term_at(position.index) == Some(position.term);
        if !is_valid
            || position.index < self.log().applied().index
            || (!matches && position.index <= self.commit())
        {
            return false;
        }
        let leader = self.followed().filter(|_| position.term <= self.raft.term);
        self.become_follower(self.raft.term.max(position.term), leader);
        self.restore_log(position, matches);
        if membership.index >= self.membership.index && membership != self.membership {
            self.install_membership(membership);
            self.effects.events.push(Output::Membership { group: self.group });
        }
        self.is_held = false;
        self.is_membership_unwritten = true;
        // The snapshot may come from a later leader than the known one, so the log is not acknowledged unasked.
        // The leader probes it after this heartbeat.
        self.ask_for_heartbeat();
        true
    }

    fn restore_log(&mut self, position: Position, matches: bool) {
        let log = &mut self.raft.r.raft_log;
        if !matches || position.index > log.store.written() {
            self.unwritten_reset = Some(position);
        }
        if matches {
            log.store.skip_to(position.index);
            log.store.compact(position.index);
            log.persisted = log.persisted.max(position.index);
        } else {
            log.store = Log::new(position, Vec::new(), position.index);
            log.unstable.offset = position.index + 1;
            log.persisted = position.index;
        }
        log.committed = log.committed.max(position.index);
        log.applied = position.index;
    }
}
