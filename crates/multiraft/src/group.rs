//! One group of a node: its consensus core, its outstanding writes, and the role last reported to the owner.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::config::Shared;
use crate::log::Log;
use crate::membership::Membership;
use crate::message::{Kind, Message};
use crate::outbox::Outbox;
use crate::output::{Output, Progress, ProposeError, Role, Status, Ticket};
use crate::ready::{Committed, Receipt, Standing, Write};
use crate::replica::{Options, Replica};
use crate::solo::Solo;
use crate::start::Start;
use crate::types::{ENTRY_OVERHEAD, Entry, GroupId, Position};

enum Core {
    Solo(Box<Solo>),
    Replica(Box<Replica>),
}

/// A write that the owner has not confirmed yet.
struct Outstanding {
    ticket: u64,
    receipt: Receipt,
    /// Sent on confirmation.
    messages: Vec<Message>,
}

pub(crate) struct Group {
    id: GroupId,
    core: Core,
    options: Options,
    target: Option<Membership>,
    reported: Standing,
    inflight_bytes: u64,
    outstanding: VecDeque<Outstanding>,
    /// Whether the group is queued to be processed in this turn.
    pub(crate) is_dirty: bool,
    /// Whether the group is in the node's set of ticked groups.
    pub(crate) is_awake: bool,
    /// Ticks since the owner last used the group.
    pub(crate) quiet_ticks: u32,
}

/// The effect of a message on its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stepped {
    Refused,
    /// The group stays awake or asleep.
    Unchanged,
    Wake,
    Sleep,
}

impl Group {
    pub(crate) fn new(shared: &Shared, id: GroupId, start: Start) -> Self {
        let reported = Standing { role: Role::Follower, term: start.hard_state.term, leader: None };
        let options = Options { durable_commit: start.durable_commit, is_eligible: true };
        let core = if start.membership.is_sole_member(start.id) && start.pending_changes().next().is_none() {
            Core::Solo(Box::new(Solo::new(start)))
        } else {
            Core::Replica(Box::new(Replica::new(shared, id, start, options)))
        };
        Self {
            id,
            core,
            options,
            target: None,
            reported,
            inflight_bytes: 0,
            outstanding: VecDeque::new(),
            is_dirty: false,
            is_awake: false,
            quiet_ticks: 0,
        }
    }

    /// The core, unless the group is on the single-member fast path.
    pub(crate) fn replica(&self) -> Option<&Replica> {
        if let Core::Replica(replica) = &self.core { Some(replica) } else { None }
    }

    pub(crate) fn replica_mut(&mut self) -> Option<&mut Replica> {
        if let Core::Replica(replica) = &mut self.core { Some(replica) } else { None }
    }

    /// Leaves the fast path. The group returns to it when it leads alone at the end of a turn.
    pub(crate) fn leave_solo(&mut self, shared: &Shared) -> &mut Replica {
        if let Core::Solo(solo) = &mut self.core {
            let replica = Replica::from_solo(shared, self.id, std::mem::take(solo), self.options);
            self.core = Core::Replica(Box::new(replica));
        }
        self.replica_mut().unwrap_or_else(|| unreachable!("the core was just converted"))
    }

    pub(crate) fn log(&self) -> &Log {
        match &self.core {
            Core::Solo(solo) => &solo.log,
            Core::Replica(replica) => replica.log(),
        }
    }

    pub(crate) fn membership(&self) -> &Membership {
        match &self.core {
            Core::Solo(solo) => &solo.membership,
            Core::Replica(replica) => &replica.membership,
        }
    }

    fn standing(&self) -> Standing {
        match &self.core {
            Core::Solo(solo) => Standing::elected(solo.id, solo.term, solo.log.applied()),
            Core::Replica(replica) => replica.standing(),
        }
    }

    /// Whether the replica leads in the term that the owner knows of.
    fn leads(&self) -> bool {
        self.reported.role == Role::Leader && self.standing() == self.reported
    }

    pub(crate) fn propose(&mut self, payload: Bytes, limit: u64) -> Result<(), ProposeError> {
        if !self.leads() || self.replica().is_some_and(Replica::is_transferring) {
            return Err(ProposeError::NotLeader { leader: self.replica().and_then(Replica::followed) });
        }
        let cost = payload.len() as u64 + ENTRY_OVERHEAD;
        if self.inflight_bytes > 0 && self.inflight_bytes + cost > limit {
            return Err(ProposeError::Busy { inflight_bytes: self.inflight_bytes, limit });
        }
        self.inflight_bytes += cost;
        match &mut self.core {
            Core::Solo(solo) => solo.propose(payload),
            Core::Replica(replica) => replica.append(payload, false),
        }
        Ok(())
    }

    pub(crate) fn read_barrier(&mut self, token: u64) {
        if self.leads() {
            match &mut self.core {
                Core::Solo(solo) => solo.read_token = Some(token),
                Core::Replica(replica) => replica.read_barrier(token),
            }
        }
    }

    /// Returns whether the setting changed.
    pub(crate) fn set_eligible(&mut self, is_eligible: bool) -> bool {
        let has_changed = std::mem::replace(&mut self.options.is_eligible, is_eligible) != is_eligible;
        if has_changed && let Some(replica) = self.replica_mut() {
            replica.set_eligible(is_eligible);
        }
        has_changed
    }

    pub(crate) fn set_target(&mut self, shared: &Shared, target: Membership) {
        if self.target.as_ref().is_none_or(|known| known.version <= target.version) {
            self.target = Some(target);
        }
        if self.needs_reconfiguration() {
            self.leave_solo(shared);
        }
    }

    pub(crate) fn needs_reconfiguration(&self) -> bool {
        self.membership().next_step(self.target.as_ref()).is_some()
    }

    pub(crate) fn is_settled(&self) -> bool {
        self.target.as_ref().is_some_and(|target| self.membership().has_reached(target))
    }

    pub(crate) fn step(&mut self, shared: &Shared, message: Message) -> Stepped {
        let Core::Replica(replica) = &mut self.core else { return Stepped::Refused };
        let Message { kind, from, to, .. } = message;
        if to != replica.id() || from == to {
            return Stepped::Refused;
        }
        let (end, before) = (Position { index: message.hint, term: message.term }, replica.standing());
        if !replica.step(shared, message) {
            return Stepped::Refused;
        }
        match kind {
            Kind::Hibernate if !shared.is_down(from) && replica.may_follow_into_sleep(from, end) => {
                Stepped::Sleep
            }
            Kind::AppendResponse | Kind::HeartbeatResponse | Kind::Wake
                if self.is_awake || (replica.standing() == before && !replica.has_work_for(from.node())) =>
            {
                Stepped::Unchanged
            }
            _ => Stepped::Wake,
        }
    }

    /// Returns false if the group can hibernate instead.
    pub(crate) fn tick(&mut self, shared: &Shared) -> bool {
        self.quiet_ticks = self.quiet_ticks.saturating_add(1);
        let is_quiet = self.quiet_ticks >= shared.config.election_ticks && self.outstanding.is_empty();
        let Core::Replica(replica) = &mut self.core else { return !is_quiet };
        if is_quiet && replica.may_lead_into_sleep(shared) {
            replica.send_hibernate();
            return false;
        }
        let is_vote_unsent = self.outstanding.iter().flat_map(|write| &write.messages).any(Message::is_vote);
        replica.tick(shared, is_vote_unsent);
        true
    }

    /// Whether a hibernating group has found work that needs ticks.
    pub(crate) fn must_wake(&self, shared: &Shared) -> bool {
        self.replica()
            .is_some_and(|replica| replica.followed().is_none() && !replica.may_lead_into_sleep(shared))
    }

    pub(crate) fn shrink(&mut self) {
        self.outstanding.shrink_to_fit();
        match &mut self.core {
            Core::Solo(solo) => solo.log.shrink(),
            Core::Replica(replica) => replica.shrink(),
        }
    }

    pub(crate) fn compact(&mut self, index: u64) {
        let applied = self.log().applied().index;
        assert!(index <= applied, "group {} is compacted to {index}, but applied to {applied}", self.id.0);
        match &mut self.core {
            Core::Solo(solo) => solo.log.compact(index),
            Core::Replica(replica) => replica.log_mut().compact(index),
        }
    }

    /// Confirms the writes up to `ticket`. Returns false if there were none.
    pub(crate) fn persisted(&mut self, ticket: Ticket, outbox: &mut Outbox) -> bool {
        let mut receipt = None;
        while self.outstanding.front().is_some_and(|write| write.ticket <= ticket.0) {
            let Some(write) = self.outstanding.pop_front() else { break };
            outbox.send(&write.messages);
            receipt = Some(write.receipt);
        }
        let Some(receipt) = receipt else { return false };
        match &mut self.core {
            Core::Solo(solo) => solo.commit = solo.commit.max(receipt.last),
            Core::Replica(replica) => replica.persisted(receipt),
        }
        true
    }

    /// Turns the core's pending work into outputs. Returns true if there is more.
    pub(crate) fn process(&mut self, shared: &Shared, outbox: &mut Outbox) -> bool {
        let limits = &shared.config.limits;
        // A deposed leader learns of its demotion before it sees the next leader's entries.
        if self.reported.role == Role::Leader {
            self.report_role(outbox);
        }
        let (committed, write) = match &mut self.core {
            Core::Solo(solo) => {
                (solo.log.take_committed(solo.commit, limits.committed_bytes_max, 0), solo.take_write())
            }
            Core::Replica(replica) => {
                let committed = replica.take_committed(shared);
                replica.advance(shared, self.target.as_ref());
                (committed, replica.take_write())
            }
        };
        if let Some(write) = write {
            self.issue(write, outbox);
        }
        if let Some(committed) = committed {
            self.hand_out(committed, outbox);
        }
        self.report_role(outbox);
        self.finish(outbox)
    }

    /// Emits messages and notifications. Returns true if the group must be processed again.
    fn finish(&mut self, outbox: &mut Outbox) -> bool {
        let replica = match &mut self.core {
            Core::Replica(replica) => replica,
            Core::Solo(solo) => {
                let has_more = solo.log.applied().index < solo.commit;
                if !has_more && let Some(token) = solo.read_token.take() {
                    outbox.outputs.push_back(Output::ReadReady { group: self.id, token });
                }
                return has_more;
            }
        };
        let mut effects = std::mem::take(&mut replica.effects);
        outbox.outputs.extend(effects.events);
        outbox.send(&effects.messages);
        match self.outstanding.back_mut() {
            Some(write) => write.messages.append(&mut effects.after_sync),
            None => outbox.send(&effects.after_sync),
        }
        // An established leader has already proposed any change that its target calls for.
        if self.reported.role == Role::Leader
            && let Some(solo) = replica.take_solo()
        {
            self.core = Core::Solo(Box::new(solo));
            return true;
        }
        replica.log().applied().index < replica.apply_limit()
    }

    fn issue(&mut self, write: Write, outbox: &mut Outbox) {
        let Write { hard_state, reset, entries, membership, receipt } = write;
        // Earlier writes no longer vouch for the entries that this one replaces.
        let kept = if reset.is_some() { 0 } else { receipt.last - entries.len() as u64 };
        for earlier in self.outstanding.iter_mut().rev().take_while(|earlier| earlier.receipt.last > kept) {
            earlier.receipt.last = kept;
        }
        outbox.ticket += 1;
        self.outstanding.push_back(Outstanding { ticket: outbox.ticket, receipt, messages: Vec::new() });
        let (group, ticket) = (self.id, Ticket(outbox.ticket));
        outbox.outputs.push_back(Output::Persist { group, ticket, entries, hard_state, reset, membership });
    }

    fn hand_out(&mut self, committed: Committed, outbox: &mut Outbox) {
        let Committed { entries, through: Position { index: through, term } } = committed;
        if self.inflight_bytes > 0 {
            self.inflight_bytes = self.inflight_bytes.saturating_sub(entries.iter().map(Entry::cost).sum());
        }
        outbox.outputs.push_back(Output::Committed { group: self.id, entries, through, term });
    }

    fn report_role(&mut self, outbox: &mut Outbox) {
        let standing = self.standing();
        if standing != self.reported {
            self.reported = standing;
            self.inflight_bytes = 0;
            let Standing { role, term, leader } = standing;
            outbox.outputs.push_back(Output::Role { group: self.id, role, term, leader });
        }
    }

    pub(crate) fn progress(&self) -> Vec<Progress> {
        match &self.core {
            Core::Solo(solo) => {
                vec![Progress { peer: solo.id, matched: solo.commit, is_voter: true, needs_snapshot: false }]
            }
            Core::Replica(replica) => replica.progress(),
        }
    }

    pub(crate) fn status(&self) -> Status {
        let (Standing { role, term, leader }, log) = (self.standing(), self.log());
        let (commit, vote, leader_commit) = match &self.core {
            Core::Solo(solo) => (solo.commit, Some(solo.id), 0),
            Core::Replica(replica) => (replica.commit(), replica.vote(), replica.leader_commit),
        };
        Status {
            role,
            term,
            leader,
            first: log.start().index + 1,
            last: log.last(),
            commit,
            applied: log.applied().index,
            inflight_bytes: self.inflight_bytes,
            hibernates: !self.is_awake,
            last_term: log.term_at(log.last()).unwrap_or(0),
            vote,
            is_transferring: self.replica().is_some_and(Replica::is_transferring),
            leader_commit: leader_commit.max(commit),
            blocks_election: self.replica().is_some_and(Replica::blocks_election),
        }
    }
}
