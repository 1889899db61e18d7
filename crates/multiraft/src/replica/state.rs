//! The state of a replica, its construction, and the entry points that dispatch by role.

use std::collections::VecDeque;

use bytes::Bytes;
use raft::eraftpb::MessageType;
use raft::{Config, INVALID_ID, Raft, StateRole};

use super::adapter::{entry_from_raft, message_from_raft, message_to_raft};
use crate::config::Shared;
use crate::log::Log;
use crate::membership::Membership;
use crate::message::{Kind, Message};
use crate::output::Role;
use crate::ready::{Effects, Receipt, Standing};
use crate::solo::Solo;
use crate::start::Start;
use crate::types::{Entry, GroupId, HardState, PeerId, Position};

/// The owner's choices for one group.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Options {
    pub(crate) durable_commit: bool,
    pub(crate) is_eligible: bool,
}

pub(crate) struct Replica {
    pub(super) raft: Raft<Log>,
    pub(super) group: GroupId,
    pub(super) options: Options,
    /// The membership in effect.
    pub(crate) membership: Membership,
    pub(crate) effects: Effects,
    /// The highest commit index heard from a leader, or found in the owner's data.
    pub(crate) leader_commit: u64,
    /// Present exactly while raft-rs is in the leader state.
    pub(super) leadership: Option<Box<Leadership>>,
    pub(super) early_election: Option<EarlyElection>,
    /// Seeds the current election timeout.
    pub(super) timeout_seed: u64,
    /// Elections that timed out since this replica last knew a leader. Pre-votes do not count.
    pub(super) failed_elections: u32,
    pub(super) is_held: bool,
    /// Since it last heard a leader, it has refused its partner in a voter set of two for having a shorter log.
    pub(super) has_refused_partner: bool,
    pub(super) has_forgotten: bool,
    /// Ticks until `NeedSnapshot` or `Forgot` may be reported again.
    pub(super) report_pause: u32,
    /// The last hard state handed out to be persisted.
    pub(super) written: HardState,
    /// Index of the last membership handed out to be persisted.
    pub(super) written_membership: u64,
    pub(super) durable: Receipt,
    /// A log reset that the next write must carry.
    pub(super) unwritten_reset: Option<Position>,
    /// The next write must carry the membership, because a snapshot was restored.
    pub(super) is_membership_unwritten: bool,
}

/// An election that is scheduled regardless of the election timeout. A new term cancels it.
#[derive(Debug, Clone, Copy)]
pub(super) struct EarlyElection {
    pub(super) ticks: u32,
    pub(super) retries: u32,
    /// The leader asked for it, so it skips the pre-vote.
    pub(super) is_transfer: bool,
}

/// State that lasts for one term as leader.
#[derive(Debug, Default)]
pub(super) struct Leadership {
    pub(super) followers: Vec<Follower>,
    pub(super) ticks: u32,
    /// The commit index at the last two ticks, older first. A follower that has the older one is caught up.
    pub(super) recent_commits: [u64; 2],
    /// Followers are told as soon as the entries up to this index have committed.
    pub(super) announced: u64,
    pub(super) transfer: Option<Transfer>,
    /// The tick at which this leader found that it is not among the new voters.
    pub(super) outgoing_since: Option<u32>,
    /// Counts the heartbeat rounds started for read barriers.
    pub(super) round: u64,
    /// The barrier that `round` confirms.
    pub(super) active_read: Option<Barrier>,
    /// The latest barrier that arrived after `round` started.
    pub(super) next_read: Option<Barrier>,
    /// First indexes of unanswered `NeedEntries` requests.
    pub(super) requested: Vec<u64>,
    /// A read of the WAL failed; the next request waits for a tick.
    pub(super) has_read_failed: bool,
}

impl Leadership {
    pub(super) fn follower(&self, peer: PeerId) -> Option<&Follower> {
        self.followers.iter().find(|follower| follower.id == peer)
    }

    pub(super) fn follower_mut(&mut self, peer: PeerId) -> Option<&mut Follower> {
        self.followers.iter_mut().find(|follower| follower.id == peer)
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Barrier {
    pub(super) token: u64,
    /// The commit index when the barrier was requested.
    pub(super) commit: u64,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Transfer {
    pub(super) to: PeerId,
    /// Another successor may be chosen if `to` turns out to be unfit.
    pub(super) is_flexible: bool,
    pub(super) ticks_left: u32,
    /// `TimeoutNow` was sent since the last tick.
    pub(super) is_sent: bool,
}

/// The leader's state for another member, in addition to the progress in raft-rs.
#[derive(Debug, Default)]
pub(super) struct Follower {
    pub(super) id: PeerId,
    /// Last index and cost of each unacknowledged append.
    pub(super) window: VecDeque<(u64, u64)>,
    pub(super) sent_commit: u64,
    pub(super) reported_commit: u64,
    /// The highest read round that it echoed.
    pub(super) round: u64,
    pub(super) silent_ticks: u32,
    /// The flags of its last response.
    pub(super) flags: u8,
    /// It rejected an append at the start of the log.
    pub(super) is_behind_log: bool,
    /// It has acknowledged nothing since the last periodic heartbeat, although it lacked entries then.
    pub(super) is_stalled: bool,
    /// The network has reserved room for its next append, whose entries are being read.
    pub(super) has_reservation: bool,
    pub(super) needs_probe: bool,
    pub(super) needs_heartbeat: bool,
}

impl Replica {
    /// A follower with a validated state.
    pub(crate) fn new(shared: &Shared, group: GroupId, start: Start, options: Options) -> Self {
        let state = HardState { commit: start.known_commit(), ..start.hard_state };
        let log = Log::new(start.snapshot, start.entries, start.applied);
        let mut replica = Self::with_log(shared, group, start.id, log, state, options);
        replica.written_membership = start.membership.index;
        replica.install_membership(start.membership);
        replica
    }

    fn with_log(
        shared: &Shared,
        group: GroupId,
        id: PeerId,
        log: Log,
        state: HardState,
        options: Options,
    ) -> Self {
        let config = Config {
            id: id.0,
            election_tick: shared.config.election_ticks as usize,
            heartbeat_tick: shared.config.heartbeat_ticks as usize,
            max_inflight_msgs: 1,
            check_quorum: true,
            pre_vote: true,
            skip_bcast_commit: true,
            ..Config::default()
        };
        let applied = log.applied().index;
        let mut raft = Raft::new(&config, log, &shared.logger)
            .unwrap_or_else(|error| panic!("raft-rs refuses the validated group {}: {error}", group.0));
        raft.term = state.term;
        raft.vote = state.vote.map_or(INVALID_ID, |peer| peer.0);
        raft.raft_log.committed = state.commit;
        raft.raft_log.applied = applied;
        Self {
            raft,
            group,
            options,
            membership: Membership::default(),
            effects: Effects::default(),
            leader_commit: 0,
            leadership: None,
            early_election: None,
            timeout_seed: mix(shared.config.seed ^ mix(id.0 ^ mix(group.0))),
            failed_elections: 0,
            is_held: false,
            has_refused_partner: false,
            has_forgotten: false,
            report_pause: 0,
            written: state,
            written_membership: 0,
            durable: Receipt { term: state.term, commit: state.commit, ..Receipt::default() },
            unwritten_reset: None,
            is_membership_unwritten: false,
        }
    }

    /// Continues the term of a running single-member group. Its outstanding writes stay valid.
    pub(crate) fn from_solo(shared: &Shared, group: GroupId, solo: Solo, options: Options) -> Self {
        let state = HardState { term: solo.term, vote: Some(solo.id), commit: solo.commit };
        let mut replica = Self::with_log(shared, group, solo.id, solo.log, state, options);
        if !solo.is_term_written {
            replica.written.term = 0;
        }
        replica.durable.term = replica.log().term_at(solo.commit).unwrap_or(0);
        replica.raft.raft_log.persisted = solo.commit;
        replica.raft.state = StateRole::Leader;
        replica.raft.leader_id = solo.id.0;
        replica.written_membership = solo.membership.index;
        replica.install_membership(solo.membership);
        if let Some(leadership) = &mut replica.leadership {
            leadership.round = solo.round;
        }
        if let Some(token) = solo.read_token {
            replica.read_barrier(token);
        }
        replica
    }

    /// Moves the state into the fast path if this leader is the only member. Call it after `take_write`.
    pub(crate) fn take_solo(&mut self) -> Option<Solo> {
        let leadership = self.leadership.as_ref()?;
        // A transfer postpones membership changes, which the fast path would never resume.
        let is_alone = self.membership.is_sole_member(self.id()) && leadership.transfer.is_none();
        if !is_alone || self.pending_change().is_some() {
            return None;
        }
        Some(Solo {
            id: self.id(),
            term: self.raft.term,
            is_term_written: true,
            commit: self.raft.raft_log.persisted,
            read_token: leadership.next_read.or(leadership.active_read).map(|barrier| barrier.token),
            round: leadership.round,
            membership: std::mem::take(&mut self.membership),
            log: std::mem::take(self.log_mut()),
        })
    }

    pub(crate) fn id(&self) -> PeerId {
        PeerId(self.raft.id)
    }

    pub(crate) fn log(&self) -> &Log {
        self.raft.store()
    }

    pub(crate) fn log_mut(&mut self) -> &mut Log {
        self.raft.mut_store()
    }

    pub(crate) fn commit(&self) -> u64 {
        self.raft.raft_log.committed
    }

    pub(crate) fn vote(&self) -> Option<PeerId> {
        (self.raft.vote != INVALID_ID).then_some(PeerId(self.raft.vote))
    }

    /// The leader, if it is another replica.
    pub(crate) fn followed(&self) -> Option<PeerId> {
        let leader = self.raft.leader_id;
        (leader != INVALID_ID && leader != self.raft.id).then_some(PeerId(leader))
    }

    pub(crate) fn standing(&self) -> Standing {
        let term = self.raft.term;
        match self.raft.state {
            StateRole::Leader => Standing::elected(self.id(), term, self.log().applied()),
            StateRole::Follower => Standing { role: Role::Follower, term, leader: self.followed() },
            StateRole::Candidate | StateRole::PreCandidate => {
                Standing { role: Role::Candidate, term, leader: None }
            }
        }
    }

    /// Appends an entry as the leader. It is sent at the end of the turn.
    pub(crate) fn append(&mut self, payload: Bytes, is_membership: bool) {
        let (index, term) = (self.log().last() + 1, self.raft.term);
        self.log_mut().append(Entry { index, term, payload, is_membership });
        self.raft.raft_log.unstable.offset = index + 1;
    }

    /// Handles a message. Returns false if no correct peer could have sent it.
    pub(crate) fn step(&mut self, shared: &Shared, message: Message) -> bool {
        match message.kind {
            Kind::Append | Kind::Heartbeat | Kind::Hibernate | Kind::Commit | Kind::TimeoutNow => {
                return self.on_leader_message(shared, message);
            }
            Kind::AppendResponse | Kind::HeartbeatResponse => return self.on_response(message),
            Kind::Wake => self.on_leader_missed(shared, message.from, message.term),
            Kind::PreVote => self.on_pre_vote(shared, message),
            Kind::Vote if self.has_forgotten => {}
            Kind::Vote => self.step_raft(MessageType::MsgRequestVote, message),
            Kind::PreVoteResponse => self.step_raft(MessageType::MsgRequestPreVoteResponse, message),
            Kind::VoteResponse => self.step_raft(MessageType::MsgRequestVoteResponse, message),
        }
        true
    }

    /// `is_vote_unsent` tells that a vote or a request for one waits for the disk. The election cannot succeed
    /// before that sync, and another election would only add a write.
    pub(crate) fn tick(&mut self, shared: &Shared, is_vote_unsent: bool) {
        self.report_pause = self.report_pause.saturating_sub(1);
        if self.leadership.is_some() {
            self.tick_leader(shared);
        } else if !is_vote_unsent {
            self.tick_election(shared);
        }
    }

    /// Takes the decisions that are made once per turn.
    pub(crate) fn advance(&mut self, shared: &Shared, target: Option<&Membership>) {
        self.campaign_if_due(shared);
        self.reconfigure(shared, target);
        self.advance_reads();
        self.replicate(shared, &[]);
        self.advance_transfer(shared);
    }

    /// Frees the memory that only an active group needs.
    pub(crate) fn shrink(&mut self) {
        self.log_mut().shrink();
        self.raft.msgs = Vec::new();
        self.raft.raft_log.unstable.entries = Vec::new();
        self.raft.maybe_free_inflight_buffers();
        for follower in self.leadership.iter_mut().flat_map(|leadership| &mut leadership.followers) {
            follower.window.shrink_to_fit();
        }
    }

    pub(super) fn message(&self, to: PeerId, kind: Kind) -> Message {
        Message { group: self.group, from: self.id(), to, kind, term: self.raft.term, ..Message::default() }
    }

    pub(super) fn step_raft(&mut self, message_type: MessageType, message: Message) {
        let term = self.raft.term;
        // Only proposals can fail, and they do not take this path.
        let _ = self.raft.step(message_to_raft(message_type, message));
        if self.raft.term != term {
            self.early_election = None;
        }
        self.collect();
    }

    pub(super) fn become_follower(&mut self, term: u64, leader: Option<PeerId>) {
        self.raft.become_follower(term, leader.map_or(INVALID_ID, |peer| peer.0));
        self.leadership = None;
        self.early_election = None;
    }

    /// Takes over the entries, messages and role change that a call into raft-rs produced.
    pub(super) fn collect(&mut self) {
        let log = &mut self.raft.r.raft_log;
        log.unstable.entries.drain(..).for_each(|entry| log.store.append(entry_from_raft(entry)));
        log.unstable.entries_size = 0;
        log.unstable.offset = log.store.last() + 1;
        let mut messages = std::mem::take(&mut self.raft.msgs);
        for message in messages.drain(..) {
            match message_from_raft(self.group, &message) {
                Some(message) if message.kind == Kind::AppendResponse => self.respond_to_append(message),
                Some(message) => self.effects.after_sync.push(message),
                None => {}
            }
        }
        self.raft.msgs = messages;
        if self.raft.state != StateRole::Leader {
            self.leadership = None;
        } else if self.leadership.is_none() {
            self.leadership = Some(Box::default());
            self.failed_elections = 0;
            self.track_followers();
            self.announce_commit();
        }
    }
}

/// The splitmix64 step.
pub(super) fn mix(number: u64) -> u64 {
    let number = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}
