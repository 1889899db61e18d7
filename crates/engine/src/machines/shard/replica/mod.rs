//! One stream replica: the stream's state machine, its Raft role, and the condition of its store.
//!
//! `Role` and `StoreCondition` assert their own transitions. State that only a leader has lives inside its role, so
//! it cannot outlast the leadership.

mod backlog;
mod backpressure;
mod checkpoint;
mod checkpointer;
mod client_input;
mod comparison;
mod condition;
mod digest;
mod effects;
mod failure;
mod handover;
mod install;
mod interest;
mod leader_watch;
mod leadership;
mod log;
mod lost_updates;
mod membership;
mod open;
mod pull_inboxes;
mod quarantine;
mod read_barriers;
mod relay;
mod repair;
mod replica_reads;
mod requests;
mod retained_log;
mod role;
mod salvage;
mod shard_move;
mod status;

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use api::jetstream::stream::Storage;
use jetstream::effect::Effects;
use jetstream::limits::Limits;
use jetstream::{Outside, Stream};
use multiraft::{GroupId, Position};
use store::Timestamp;

use super::context::Context;
use crate::base::host::Outgoing;
use crate::catalogue::Asset;
use crate::directory::{AccountEntry, ConsumerEntry, StreamEntry};
use crate::peer::frame::Survivor;
use crate::runtime::input::Assign;
use crate::storage::raft_log::Descriptor;
use checkpointer::Checkpointer;
use condition::StoreCondition;
use digest::PendingCheck;
use handover::{Courier, Handover};
use interest::{Interest, Subscriber};
use leader_watch::LeaderWatch;
pub(super) use leadership::Occasion;
pub(super) use open::Unopened;
use pull_inboxes::PullInboxes;
use replica_reads::ReplicaReads;
pub(super) use requests::EARLY_MAX;
use requests::Requests;
use role::Role;
pub(super) use role::Stage;
use salvage::Salvage;

pub(super) struct Replica {
    pub(super) group: GroupId,
    pub(super) stream: Stream,
    pub(super) account: Arc<AccountEntry>,
    pub(super) entry: Arc<StreamEntry>,
    pub(super) asset: Arc<Asset>,
    pub(super) descriptor: Descriptor,
    /// The term for which a request has chosen it as the leader. Balancing leaves it alone then.
    pub(super) placed_term: u64,
    /// Its work since the shard last looked, in the cost of copying a byte.
    pub(super) work: u64,
    pub(super) pull_inboxes: PullInboxes,
    /// Handovers because its account is not loaded here, since a server last came online.
    unresolved_handovers: u8,
    role: Role,
    condition: StoreCondition,
    replication: Replication,
    /// See [`Assign::is_suspended`].
    is_suspended: bool,
    /// The server's recovery waits for it.
    is_recovering: bool,
    /// It is in `Agenda::touched`.
    is_touched: bool,
    effects: Effects,
    requests: Requests,
    interest: Interest,
    checkpoints: Checkpointer,
    leader_watch: LeaderWatch,
    replica_reads: ReplicaReads,
    handover: Handover,
    pending_check: Option<Box<PendingCheck>>,
    deadline: Option<Timestamp>,
    applied: Position,
    salvage: Salvage,
    /// Its last report under an id that it lost although it had forgotten nothing.
    former: Option<Box<Survivor>>,
    /// Repair requests sent for the current damage.
    repair_attempts: u32,
}

/// What an entry needs before it counts as committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Replication {
    /// Nothing: these are the first entries of a new R1 stream, which the catalogue can recreate.
    New,
    /// The local WAL.
    Alone,
    /// A quorum, because the group has other members.
    Quorum,
}

/// The surroundings of a stream during one call.
struct Surroundings<'a> {
    now: Timestamp,
    outgoing: RefCell<&'a mut Outgoing>,
    account: &'a str,
    limits: &'a Limits,
}

impl Outside for Surroundings<'_> {
    fn now(&self) -> Timestamp {
        self.now
    }

    fn has_interest(&self, subject: &[u8]) -> bool {
        self.outgoing.borrow_mut().has_interest(self.account, subject)
    }

    fn has_receiver(&self, subject: &[u8], group: &[u8]) -> bool {
        self.outgoing.borrow_mut().has_receiver(self.account, subject, group)
    }

    fn is_congested(&self, subject: &[u8]) -> bool {
        self.outgoing.borrow_mut().is_congested(self.account, subject)
    }

    fn random(&mut self) -> u64 {
        self.outgoing.get_mut().random()
    }

    fn limits(&self) -> &Limits {
        self.limits
    }
}

impl Replica {
    fn new(stream: Stream, descriptor: Descriptor, assign: &Assign) -> Self {
        assign.entry.end_tenure();
        Self {
            group: assign.asset.group,
            stream,
            account: Arc::clone(&assign.account),
            entry: Arc::clone(&assign.entry),
            asset: Arc::clone(&assign.asset),
            descriptor,
            placed_term: 0,
            work: 0,
            pull_inboxes: PullInboxes::default(),
            role: Role::INITIAL,
            unresolved_handovers: 0,
            condition: StoreCondition::Intact,
            replication: Replication::Quorum,
            is_suspended: assign.is_suspended,
            is_recovering: assign.is_recovering,
            is_touched: false,
            effects: Effects::default(),
            requests: Requests::default(),
            interest: Interest::default(),
            checkpoints: Checkpointer::new(assign.log.released.index),
            leader_watch: LeaderWatch::default(),
            replica_reads: ReplicaReads::default(),
            handover: Handover::default(),
            pending_check: None,
            deadline: None,
            applied: Position::default(),
            salvage: Salvage::default(),
            former: None,
            repair_attempts: 0,
        }
    }

    /// Calls the stream's state machine.
    #[inline]
    fn call<T>(
        &mut self,
        cx: &mut Context,
        work: impl FnOnce(&mut Stream, &mut dyn Outside, &mut Effects) -> T,
    ) -> T {
        let limits = self.account.limits.load();
        let outgoing = RefCell::new(&mut *cx.outgoing);
        let mut outside =
            Surroundings { now: cx.now.wall, outgoing, account: &self.account.name, limits: &limits };
        work(&mut self.stream, &mut outside, &mut self.effects)
    }

    /// Calls the stream's state machine. Its commands and effects are handled before the turn ends.
    #[inline]
    pub(super) fn drive(
        &mut self,
        cx: &mut Context,
        work: impl FnOnce(&mut Stream, &mut dyn Outside, &mut Effects),
    ) {
        if !self.is_touched && cx.shared.config.clustered && self.stage().is_leader() {
            self.stream.set_quorum_full_at(cx.quorum_full_at(self.group, self.asset.config.storage));
        }
        self.call(cx, work);
        self.touch(cx);
    }

    /// Makes sure that [`Self::finish_turn`] runs in this turn.
    #[inline]
    pub(super) fn touch(&mut self, cx: &mut Context) {
        if !std::mem::replace(&mut self.is_touched, true) {
            cx.agenda.touched.push(self.group);
        }
        if self.effects.is_entry_full() {
            self.propose(cx);
        }
    }

    pub(super) fn stage(&self) -> Stage {
        self.role.stage()
    }

    /// Why it accepts no more changes.
    pub(super) fn failure(&self) -> Option<&str> {
        self.condition.failure()
    }

    /// Whether its group has other members, so that its answers need a quorum.
    pub(super) fn is_replicated(&self) -> bool {
        self.replication == Replication::Quorum
    }

    /// Whether its log is in the WAL. A memory replica gets a new id at each start instead.
    pub(super) fn is_durable(&self) -> bool {
        self.asset.config.storage == Storage::File
    }

    /// Whether it takes new client input.
    pub(super) fn is_serving(&self) -> bool {
        self.stage() == Stage::Leading && self.stream.is_leading()
    }

    /// Whether its state is the result of a prefix of the log.
    pub(super) fn is_readable(&self) -> bool {
        !self.condition.needs_wipe() && self.stage().applies()
    }

    pub(super) fn is_checkpointing(&self) -> bool {
        self.checkpoints.is_running()
    }

    /// False for a healthy idle replica, so that very many of them stay cheap.
    pub(super) fn needs_maintenance(&self) -> bool {
        !self.leader_watch.is_idle_at(self.applied.index)
            || !self.is_readable()
            || self.repair_attempts > 0
            || self.role.leader().is_some_and(|leader| !leader.retained.is_empty())
            || self.entry.leader().is_none()
            || self.entry.answers_for_origin.load(Relaxed)
            || !self.asset.assignment.is_settled
    }

    /// Does the work of one maintenance round. Returns the number of rounds that it has had no leader.
    pub(super) fn maintain(&mut self, cx: &mut Context) -> u32 {
        self.leader_watch.end_round(cx.raft.status(self.group));
        if self.repair_attempts > 0 {
            self.retry_repair(cx);
        }
        self.trim_retained(cx);
        self.maintain_mirror_state(cx);
        self.subscriber(cx).update_fallback(cx);
        cx.agenda.reports.insert(self.group);
        self.leader_watch.leaderless_rounds()
    }

    fn subscriber(&mut self, cx: &Context) -> Subscriber<'_> {
        let (is_following, has_replica_reads) =
            (self.stage() == Stage::Following, self.is_reading_follower());
        Subscriber {
            is_serving: self.is_serving(),
            is_draining: matches!(self.stage(), Stage::Draining { .. }),
            is_relaying: self.takes_input_for_successor(cx),
            is_standby: is_following
                && !has_replica_reads
                && self.leader_watch.is_standby_at(self.applied.index),
            is_reading: is_following && has_replica_reads && self.reachable_leader(cx).is_some(),
            interest: &mut self.interest,
            group: self.group,
            account: &self.account,
            entry: &self.entry,
            stream: &self.stream,
        }
    }

    fn courier(&mut self) -> Courier<'_> {
        Courier {
            handover: &mut self.handover,
            group: self.group,
            account: &self.account.name,
            own: self.descriptor.replica,
        }
    }

    /// Copies its consumers into the directory.
    fn list_consumers(&self) {
        self.entry.clear_consumers();
        for consumer in self.stream.consumers() {
            if let Some(number) = self.stream.consumer_number(consumer.name()) {
                let config = Arc::clone(consumer.config());
                self.entry.put_consumer(consumer.name().into(), ConsumerEntry { number, config });
            }
        }
    }
}

impl std::fmt::Display for Replica {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "JetStream stream '{} > {}'", self.account.name, self.entry.name)
    }
}
