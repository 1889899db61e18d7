//! The local copy of a stream: its state machine, and the facts that every part of its replica reads.

pub(super) mod condition;
pub(super) mod stage;

use std::cell::RefCell;
use std::sync::Arc;

use api::ApiError;
use api::jetstream::stream::Storage;
use jetstream::effect::Effects;
use jetstream::limits::Limits;
use jetstream::stream::{Input, Setting};
use jetstream::{Outside, Stream};
use multiraft::{GroupId, Position};
use store::Timestamp;

use crate::base::host::Outgoing;
use crate::catalogue::Asset;
use crate::directory::{AccountEntry, ConsumerEntry, StreamEntry};
use crate::machines::shard::context::Context;
use crate::machines::shard::context::addressee::Addressee;
use crate::runtime::input::{Assign, ClientInput};
use crate::storage::raft_log::Descriptor;
use condition::StoreCondition;
use stage::Stage;

/// Handling a message costs about as much as copying this many bytes.
const MESSAGE_WORK: u64 = 512;

pub(in crate::machines::shard) struct Local {
    pub(crate) group: GroupId,
    pub(crate) stream: Stream,
    pub(crate) account: Arc<AccountEntry>,
    pub(crate) entry: Arc<StreamEntry>,
    pub(crate) asset: Arc<Asset>,
    /// See [`Assign::is_suspended`].
    pub(super) is_suspended: bool,
    pub(crate) descriptor: Descriptor,
    /// Its work since the shard last looked, in the cost of copying a byte.
    pub(crate) work: u64,
    pub(super) effects: Effects,
    pub(super) applied: Position,
    pub(super) condition: StoreCondition,
    pub(super) replication: Replication,
    stage: Stage,
    /// The server's recovery waits for it.
    is_recovering: bool,
    /// It is in `Agenda::touched`.
    is_touched: bool,
    deadline: Option<Timestamp>,
}

/// What an entry needs before it counts as committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Replication {
    /// Nothing: these are the first entries of a new R1 stream, which the catalogue can recreate.
    New,
    /// The local WAL.
    Alone,
    /// A quorum, because the group has other members.
    Quorum,
}

impl Local {
    pub(super) fn new(
        stream: Stream,
        descriptor: Descriptor,
        assign: &Assign,
        condition: StoreCondition,
        replication: Replication,
    ) -> Self {
        assign.entry.end_tenure();
        Self {
            group: assign.asset.group,
            stream,
            account: Arc::clone(&assign.account),
            entry: Arc::clone(&assign.entry),
            asset: Arc::clone(&assign.asset),
            is_suspended: assign.is_suspended,
            descriptor,
            work: 0,
            effects: Effects::default(),
            applied: Position::default(),
            condition,
            replication,
            stage: Stage::Abstaining,
            is_recovering: assign.is_recovering,
            is_touched: false,
            deadline: None,
        }
    }

    /// Calls the stream's state machine.
    #[inline]
    pub(super) fn call<T>(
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
    pub(crate) fn drive(
        &mut self,
        cx: &mut Context,
        work: impl FnOnce(&mut Stream, &mut dyn Outside, &mut Effects),
    ) {
        if !self.is_touched && cx.shared.config.clustered && self.stage().is_leader() {
            self.stream.set(Setting::QuorumFullAt(cx.quorum_full_at(self.group, self.asset.config.storage)));
        }
        self.call(cx, work);
        self.touch(cx);
    }

    /// Passes one input to the stream.
    #[inline]
    pub(crate) fn step(&mut self, cx: &mut Context, input: Input<'_>) {
        self.drive(cx, |stream, outside, effects| stream.step(outside, effects, input));
    }

    /// Makes sure that `Replica::finish_turn` runs in this turn.
    #[inline]
    pub(crate) fn touch(&mut self, cx: &mut Context) {
        if !std::mem::replace(&mut self.is_touched, true) {
            cx.agenda.touched.push(self.group);
        }
    }

    pub(super) fn is_touched(&self) -> bool {
        self.is_touched
    }

    pub(super) fn clear_touch(&mut self) {
        self.is_touched = false;
    }

    /// Sets when the shard runs the stream's timers.
    pub(super) fn set_deadline(&mut self, cx: &mut Context, deadline: Option<Timestamp>) {
        if deadline != self.deadline {
            cx.agenda.move_deadline(self.group, std::mem::replace(&mut self.deadline, deadline), deadline);
        }
    }

    /// Changes the stage. Returns true if a leadership has ended.
    ///
    /// # Panics
    ///
    /// If the change is illegal.
    pub(super) fn enter(&mut self, next: Stage) -> bool {
        assert!(self.stage.may_become(next), "a replica cannot go from {:?} to {next:?}", self.stage);
        std::mem::replace(&mut self.stage, next).is_leader() && !next.is_leader()
    }

    pub(crate) fn stage(&self) -> Stage {
        self.stage
    }

    /// Why it accepts no more changes.
    pub(crate) fn failure(&self) -> Option<&str> {
        self.condition.failure()
    }

    /// Whether its group has other members, so that its answers need a quorum.
    pub(crate) fn is_replicated(&self) -> bool {
        self.replication == Replication::Quorum
    }

    /// Whether its log is in the WAL. A memory replica gets a new id at each start instead.
    pub(crate) fn is_durable(&self) -> bool {
        self.asset.config.storage == Storage::File
    }

    /// Whether it takes new client input.
    pub(crate) fn is_serving(&self) -> bool {
        self.stage() == Stage::Leading && self.stream.is_leading()
    }

    /// Whether its state is the result of a prefix of the log.
    pub(crate) fn is_readable(&self) -> bool {
        !self.condition.needs_wipe() && self.stage().applies()
    }

    pub(crate) fn has_data_of(&self, epoch: u32) -> bool {
        self.is_readable() && self.descriptor.epoch == epoch
    }

    /// Whether it leads or follows with an intact store.
    pub(crate) fn is_steady(&self) -> bool {
        matches!(self.stage(), Stage::Leading | Stage::Following)
            && self.condition == StoreCondition::Intact
            && !self.is_recovering
            && !self.is_touched
    }

    /// Counts an input, an entry or an effect towards the replica's part of the shard's load.
    #[inline]
    pub(crate) fn count_work(&mut self, bytes: usize) {
        self.work += MESSAGE_WORK + bytes as u64;
    }

    /// Whether a rescue can continue from its store. A partly installed file stream is better than nothing.
    pub(super) fn has_usable_store(&self) -> bool {
        let has_messages = self.is_durable() && self.stream.state().messages > 0;
        !self.condition.is_placeholder() && (!self.stream.view().is_installing() || has_messages)
    }

    /// Whether its account or this server has so little room that a late change of its size could decide a publish.
    pub(super) fn is_near_storage_limit(&self) -> bool {
        const MARGIN_BYTES: u64 = 64 << 20;
        let (limits, config) = (self.account.limits.load(), self.stream.config());
        let replicas = usize::try_from(config.num_replicas).unwrap_or(1).max(1);
        limits.account_exceeded(config.storage, replicas, MARGIN_BYTES)
            || limits.server_exceeded(config.storage, MARGIN_BYTES)
    }

    pub(super) fn set_replicated(&mut self, is_replicated: bool) {
        self.replication = if is_replicated { Replication::Quorum } else { Replication::Alone };
        self.stream.set(Setting::Replicated(is_replicated));
    }

    pub(crate) fn save_descriptor(&self, cx: &mut Context) {
        if self.is_durable() {
            cx.wal.push_synced(self.group, self.descriptor.record());
        }
    }

    /// Ends input that this replica will not handle.
    pub(crate) fn refuse(&self, cx: &mut Context, input: ClientInput, error: impl Into<ApiError>) {
        input.refuse(cx, Some(&Addressee::of(&self.asset)), &error.into());
    }

    /// Counts the stream as recovered, once.
    pub(crate) fn recovered(&mut self, cx: &Context) {
        if std::mem::take(&mut self.is_recovering) {
            cx.shared.health.recovered(&self.account.name, &self.entry.name, cx.now.monotonic);
        }
    }

    pub(crate) fn finish_applying(&mut self, cx: &mut Context) {
        if self.stream.is_applying() {
            self.drive(cx, Stream::finish_apply);
        }
    }

    /// Copies its consumers into the directory.
    pub(super) fn list_consumers(&self) {
        self.entry.clear_consumers();
        for consumer in self.stream.consumers() {
            if let Some(number) = self.stream.consumer_number(consumer.name()) {
                let config = Arc::clone(consumer.config());
                self.entry.put_consumer(consumer.name().into(), ConsumerEntry { number, config });
            }
        }
    }

    pub(super) fn is_recovering(&self) -> bool {
        self.is_recovering
    }
}

impl std::fmt::Display for Local {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "JetStream stream '{} > {}'", self.account.name, self.entry.name)
    }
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
        self.has_interest_in(self.account, subject)
    }

    fn has_interest_in(&self, account: &str, subject: &[u8]) -> bool {
        self.outgoing.borrow_mut().has_interest(account, subject)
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

    fn secret(&mut self) -> u64 {
        self.outgoing.get_mut().secret()
    }

    fn limits(&self) -> &Limits {
        self.limits
    }
}
