//! One stream replica: its state machine, and the shard's bookkeeping around it.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use api::jetstream::stream::Storage;
use jetstream::effect::{Effect, Effects};
use jetstream::limits::Limits;
use jetstream::{Outside, Stream};
use multiraft::{Entry, Position};
use store::Timestamp;

use crate::catalogue::{Asset, ReplicaId};
use crate::directory::{AccountEntry, ConsumerEntry, StreamEntry};
use crate::handlers::Subscriptions;
use crate::host::{Now, Outgoing, Subscription};
use crate::input::{Assign, Respond, StreamInput};
use crate::raft_log::Descriptor;

/// A replica's part in its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// The only member, before its first election. Requests wait.
    Starting,
    Following,
    /// Raft's leader. The stream serves once all entries are applied and its account is enabled.
    Leading,
    /// Unsubscribed, and finishing the work in flight before it hands over.
    Draining {
        since: Duration,
        to: ReplicaId,
    },
    /// Raft is moving the leadership.
    Transferring,
    /// Waiting for a snapshot, or installing one. It votes, but applies nothing.
    Installing,
    /// Outside its group: it has failed, or waits for a new id.
    Abstaining,
}

impl Role {
    pub(super) fn is_leader(self) -> bool {
        matches!(self, Self::Leading | Self::Draining { .. } | Self::Transferring)
    }
}

/// A running checkpoint job.
#[derive(Debug, Clone, Copy)]
pub(super) struct Checkpoint {
    /// The log position that it covers. `None` during an install.
    pub(super) covers: Option<Position>,
    /// Another checkpoint is wanted afterwards.
    pub(super) again: bool,
}

/// A replica's subscriptions.
#[derive(Default)]
pub(super) struct Interest {
    pub(super) publishes: Subscriptions,
    /// In a cluster: direct gets, and bucket subjects under the domain's prefix.
    pub(super) api: Subscriptions,
    /// Direct gets while the group has no leader.
    pub(super) standby: Subscriptions,
    /// Direct gets for a mirror's origin.
    pub(super) origin: Subscriptions,
    /// In a cluster: pulls, acks and flow control, by consumer.
    pub(super) consumers: BTreeMap<Box<str>, Subscriptions>,
    pub(super) sources: BTreeMap<u64, Subscription>,
}

pub(super) struct Replica {
    pub(super) stream: Stream,
    pub(super) account: Arc<AccountEntry>,
    pub(super) entry: Arc<StreamEntry>,
    pub(super) asset: Arc<Asset>,
    pub(super) descriptor: Descriptor,
    pub(super) role: Role,
    /// See [`Assign::is_suspended`].
    pub(super) is_suspended: bool,
    /// Its group has other members, so its answers need a quorum.
    pub(super) is_replicated: bool,
    /// It is counted in `Counters::leaders`.
    pub(super) is_counted: bool,
    /// A new R1 stream. The catalogue can recreate its first entries, so they need no sync of their own.
    pub(super) is_new: bool,
    pub(super) is_recovering: bool,
    pub(super) is_touched: bool,
    /// Its data is unusable. The files are deleted once a leader offers a snapshot.
    pub(super) needs_wipe: bool,
    /// `stream` stands in for files that could not be opened.
    pub(super) is_placeholder: bool,
    /// Why it accepts no more changes.
    pub(super) failure: Option<Arc<str>>,
    pub(super) effects: Effects,
    /// Output that waits for the read barrier with this token.
    pub(super) held: VecDeque<(u64, Effect)>,
    /// Message bytes in `held`.
    pub(super) held_bytes: usize,
    pub(super) responders: BTreeMap<u64, Respond>,
    /// Requests that arrived while it was starting.
    pub(super) early: Vec<StreamInput>,
    pub(super) interest: Interest,
    pub(super) deadline: Option<Timestamp>,
    pub(super) applied: Position,
    /// What the newest durable checkpoint covers.
    pub(super) checkpointed: Position,
    /// The WAL has released entries up to this index.
    pub(super) released: u64,
    pub(super) checkpoint: Option<Checkpoint>,
    /// A checkpoint is wanted once the partly applied entry is done.
    pub(super) awaits_checkpoint: bool,
    /// Bytes logged or installed since the last checkpoint began.
    pub(super) dirty_bytes: u64,
    /// Its part of `Shard::uncommitted_bytes`.
    pub(super) uncommitted_bytes: u64,
    /// The log of a memory stream's leader, as far as followers still need it.
    pub(super) retained: VecDeque<Entry>,
    pub(super) retained_bytes: usize,
    /// Unapplied entries from before it left its group. Only a rescue uses them.
    pub(super) salvage: Vec<Entry>,
    /// The commit index at the last two maintenance rounds, older first.
    pub(super) commit_marks: [u64; 2],
    /// When the leader last changed.
    pub(super) leader_since: Timestamp,
    /// Maintenance rounds without a leader.
    pub(super) leaderless_rounds: u32,
    /// Repair requests sent for the current damage.
    pub(super) repair_attempts: u32,
    last_token: u64,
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
    pub(super) fn new(stream: Stream, descriptor: Descriptor, assign: &Assign) -> Self {
        Self {
            stream,
            account: Arc::clone(&assign.account),
            entry: Arc::clone(&assign.entry),
            asset: Arc::clone(&assign.asset),
            role: Role::Abstaining,
            is_suspended: assign.is_suspended,
            is_replicated: !descriptor.is_alone(),
            is_counted: false,
            is_new: false,
            is_recovering: assign.is_recovering,
            is_touched: false,
            needs_wipe: false,
            is_placeholder: false,
            failure: None,
            effects: Effects::default(),
            held: VecDeque::new(),
            held_bytes: 0,
            responders: BTreeMap::new(),
            early: Vec::new(),
            interest: Interest::default(),
            deadline: None,
            applied: Position::default(),
            checkpointed: Position::default(),
            released: assign.log.released.index,
            checkpoint: None,
            awaits_checkpoint: false,
            dirty_bytes: 0,
            uncommitted_bytes: 0,
            retained: VecDeque::new(),
            retained_bytes: 0,
            salvage: Vec::new(),
            commit_marks: [0; 2],
            leader_since: Timestamp(0),
            leaderless_rounds: 0,
            repair_attempts: 0,
            last_token: 0,
            descriptor,
        }
    }

    /// Calls the state machine.
    pub(super) fn with<T>(
        &mut self,
        outgoing: &mut Outgoing,
        now: Now,
        work: impl FnOnce(&mut Stream, &mut dyn Outside, &mut Effects) -> T,
    ) -> T {
        let limits = self.account.limits.load();
        let outgoing = RefCell::new(outgoing);
        let mut outside =
            Surroundings { now: now.wall, outgoing, account: &self.account.name, limits: &limits };
        work(&mut self.stream, &mut outside, &mut self.effects)
    }

    /// A new token for a request or a read barrier. Never zero.
    pub(super) fn next_token(&mut self) -> u64 {
        self.last_token += 1;
        self.last_token
    }

    /// Whether its log is in the WAL. A memory replica gets a new id at each start instead.
    pub(super) fn is_durable(&self) -> bool {
        self.asset.config.storage == Storage::File
    }

    /// Whether it takes new client input.
    pub(super) fn is_serving(&self) -> bool {
        self.role == Role::Leading && self.stream.is_leading()
    }

    /// Whether its state is the result of a prefix of the log.
    pub(super) fn is_readable(&self) -> bool {
        !self.needs_wipe && !matches!(self.role, Role::Installing | Role::Abstaining)
    }

    /// Whether a rescue can continue from its store. A partly installed file stream is better than nothing.
    pub(super) fn has_usable_store(&self) -> bool {
        let has_messages = self.is_durable() && self.stream.state().messages > 0;
        !self.is_placeholder && (!self.stream.is_installing() || has_messages)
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
}

impl std::fmt::Display for Replica {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "JetStream stream '{} > {}'", self.account.name, self.entry.name)
    }
}
