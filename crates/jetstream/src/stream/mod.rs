//! One stream: what its leader checks, what its replicas apply, and what it answers.
//!
//! The methods come in four kinds. Getters change nothing. `handle_*` are what happens outside; only the leader gets them, and what must last goes
//! out as a proposal. `apply` takes back what the group has committed and is the only place that changes the store. `poll_timeout` says when
//! `handle_timeout` wants to be called; `turn` lets consumers deliver. All wishes go into `Effects`, which the shell empties after each call.
//!
//! Replay gives the same state: `apply` looks at the command, the store, the configuration and the consumers, never at the world. What the world
//! sees of it (answers, republished messages) only a leader tells.

mod ack;
mod apply;
pub mod backup;
mod batch;
mod checkpoint;
mod consumer_request;
mod consumers;
mod counter;
mod dedupe;
mod deferred;
mod digest;
mod direct;
mod expiry;
mod flight;
mod get;
mod held;
mod import;
mod import_parts;
mod imported;
pub(crate) mod info;
mod ingest;
mod latest;
mod overhead;
mod purge;
mod republish;
mod request;
pub mod restore;
mod retention;
mod role;
mod rules;
mod schedule;
mod sourced;
mod steps;
pub mod transfer;
mod ttl;
mod usage;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::stream::{Retention, Storage, StreamConfig};
use store::disk::Failure;
use store::stream::{Error as StoreError, Overhead, State, StreamStore};
use store::{Timestamp, stream};

use crate::consumer::{Budget, Consumer};
use crate::effect::{Effect, Effects};
pub use crate::facts;
use crate::facts::{Identity, StreamFacts};
pub(crate) use crate::headers;
use crate::outside::Outside;
use crate::request::Token;
use crate::source::mark::Positions;
use ack::PubAcks;
pub use ack::publish_error;
use batch::Batches;
pub use checkpoint::BARE;
pub use consumer_request::Incoming;
use consumers::Consumers;
use counter::Counters;
use dedupe::Dedupe;
use deferred::{Backlog, Deferred};
use direct::Direct;
use expiry::Expiries;
use flight::{Flights, Notice};
use held::Held;
use import_parts::ImportParts;
pub use ingest::Publish;
use latest::Latest;
pub use purge::check_purgeable;
use rules::{Rules, compression};
use schedule::Schedules;
use sourced::Sources;
use steps::Steps;
use usage::Usage;

/// A stream with its consumers.
#[derive(Debug)]
pub struct Stream {
    facts: StreamFacts,
    /// What follows from the configuration.
    rules: Rules,
    store: Box<dyn StreamStore>,
    consumers: Consumers,
    schedules: Schedules,
    acks: PubAcks,
    /// Log index of the newest entry applied.
    applied: u64,
    /// What is left of a partly applied entry.
    steps: Steps,
    /// Messages that were skipped instead of stored, if the replay is followed by a purge.
    discarded: Option<u64>,
    /// The store is not to be believed any more.
    failed: Option<Failure>,
    /// Sequences that were found lost since the store was opened.
    lost: BTreeSet<u64>,
    /// What is proposed does not get anywhere any more. The store can be read.
    stopped: Option<String>,
    leading: bool,
    flights: Flights,
    /// Messages that wait for a removal in flight, and requests behind them.
    deferred: Backlog,
    /// Pauses whose command is in flight: whom to answer, which consumer, until when.
    pauses: Vec<(Token, u64, api::Time)>,
    /// What publishers hear when a message in flight is stored, by its sequence.
    after: BTreeMap<u64, Vec<Notice>>,
    waiting_notices: usize,
    dedupe: Dedupe,
    /// On the leader, the id of the newest message, committed or not; empty if it had none.
    last_id: Vec<u8>,
    latest: Latest,
    /// Catalogue version of the committed configuration.
    config_version: u64,
    /// Catalogue version of the configuration that the stream was opened with.
    initial_version: u64,
    counters: Counters,
    batches: Batches,
    expiries: Expiries,
    held: Held,
    parts: ImportParts,
    direct: Direct,
    /// Where messages come from while this replica leads.
    sources: Sources,
    /// How far they are, by what is stored.
    positions: Positions,
    usage: Option<Usage>,
    /// It was closed or deleted, and charges nothing any more.
    closed: bool,
    transfer: transfer::Transfer,
    /// The configuration or the facts changed since the last checkpoint.
    dirty: bool,
    /// A command was applied since the last checkpoint.
    changed: bool,
    /// When to ask for a checkpoint, if the store has garbage.
    checkpoint_due: Option<Timestamp>,
    /// Nothing was ever applied.
    fresh: bool,
    /// Nothing was ever applied but configurations.
    bare: bool,
    /// It was emptied or restored, so it reports a first sequence even if it never had a message.
    begun: bool,
    /// The same, because `first_seq` was configured when this replica became leader.
    led_with_first_seq: bool,
}

/// What opening a stream can stumble over.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A named value of the checkpoint cannot be read.
    #[error("item {name:?} of the checkpoint cannot be read: {reason}")]
    Item {
        /// Its name.
        name: String,
        /// Why.
        reason: String,
    },
}

impl Stream {
    /// A stream from its store and what the store's last checkpoint holds beside the messages. The configuration counts for a stream without a
    /// checkpoint only; it is shared with the caller as long as the stream has the same. The shell replays the log after it, then lets it lead.
    pub fn new(
        identity: Identity,
        config: impl Into<Arc<StreamConfig>>,
        mut store: Box<dyn StreamStore>,
        recovered: stream::Recovered,
    ) -> Result<Self, OpenError> {
        let fresh = recovered.applied == 0 && recovered.items.is_empty();
        let config = config.into();
        let saved = checkpoint::config(&recovered.items)?.filter(|saved| *saved != *config);
        let config = saved.map_or(config, Arc::new);
        let rules = Rules::new(&config);
        store.set_compression(compression(&config));
        let window = config.duplicate_window.duration();
        let mut stream = Self {
            acks: PubAcks::new(&identity),
            facts: StreamFacts::new(identity, config),
            flights: Flights::new(store.state().last_sequence),
            store,
            rules,
            consumers: Consumers::default(),
            schedules: Schedules::default(),
            applied: recovered.applied,
            steps: Steps::default(),
            discarded: None,
            failed: None,
            lost: BTreeSet::new(),
            stopped: None,
            leading: false,
            deferred: Backlog::default(),
            pauses: Vec::new(),
            after: BTreeMap::new(),
            waiting_notices: 0,
            dedupe: Dedupe::new(window),
            last_id: Vec::new(),
            latest: Latest::default(),
            config_version: 0,
            initial_version: 0,
            counters: Counters::default(),
            batches: Batches::default(),
            expiries: Expiries::default(),
            held: Held::default(),
            parts: ImportParts::default(),
            direct: Direct::default(),
            sources: Sources::default(),
            positions: Positions::default(),
            usage: None,
            closed: false,
            transfer: transfer::Transfer::restore(&recovered.items)?,
            dirty: fresh,
            changed: false,
            checkpoint_due: None,
            fresh,
            bare: fresh && recovered.damage.is_empty(),
            begun: false,
            led_with_first_seq: false,
        };
        let restored = stream.restore(&recovered.items, recovered.damage.iter().any(stream::Damage::is_loss));
        let restored = restored.and_then(|()| Ok(stream.restore_held()?));
        stream.tolerate_damage(restored)?;
        recovered.damage.iter().for_each(|damage| stream.note_lost(damage));
        Ok(stream)
    }

    /// Account, name, configuration.
    pub fn facts(&self) -> &StreamFacts {
        &self.facts
    }

    /// Configuration in force.
    pub fn config(&self) -> &Arc<StreamConfig> {
        &self.facts.config
    }

    /// Catalogue version of the committed configuration; zero if no command had one.
    pub fn config_version(&self) -> u64 {
        self.config_version
    }

    /// Sets the catalogue version of the configuration given to `new`. The stream's first entry carries it.
    pub fn set_initial_version(&mut self, version: u64) {
        // A checkpoint may have replaced that configuration with an older one.
        if self.bare {
            self.initial_version = version;
        }
    }

    fn is_outdated(&self, version: u64) -> bool {
        (1..=self.config_version).contains(&version)
    }

    /// Bytes charged to the account: the stored bytes times the configured replicas.
    pub fn account_bytes(&self) -> u64 {
        self.store.state().bytes * self.replicas() as u64
    }

    /// What the store holds.
    pub fn state(&self) -> State {
        self.store.state()
    }

    /// Messages, for reading only.
    pub fn store(&self) -> &dyn StreamStore {
        &*self.store
    }

    /// Was nothing ever given to it but its configuration, and is nothing on its way? Then it can be made again from that, and needs no checkpoint.
    pub fn is_bare(&self) -> bool {
        self.bare && !self.facts.replicated && !self.is_unsettled()
    }

    /// Log index of the newest entry applied.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// Does this replica lead?
    pub fn is_leading(&self) -> bool {
        self.leading
    }

    /// Whether this replica runs timers and sources. A staged stream changes only by imports.
    fn is_working(&self) -> bool {
        self.leading && !self.rules.is_staged
    }

    /// Why the store is not to be believed any more, if it is not.
    pub fn failure(&self) -> Option<&Failure> {
        self.failed.as_ref()
    }

    /// Its consumers, in the order of their making.
    pub fn consumers(&self) -> impl Iterator<Item = &Consumer> {
        self.consumers.iter()
    }

    /// The consumer of that name.
    pub fn consumer(&self, name: &str) -> Option<&Consumer> {
        self.consumers.find(name).and_then(|id| self.consumers.get(id))
    }

    /// Number of the consumer of that name. Its acknowledgements come under it.
    pub fn consumer_number(&self, name: &str) -> Option<u64> {
        self.consumers.find(name)
    }

    pub(crate) fn replicas(&self) -> usize {
        usize::try_from(self.facts.config.num_replicas).unwrap_or(1).max(1)
    }

    /// It has a first sequence from now on, whatever becomes of its messages.
    fn begin(&mut self) {
        self.dirty |= !self.begun;
        self.begun = true;
    }

    /// When `handle_timeout` is due, in the time of `Outside::now`. The driver calls `turn` after it.
    pub fn poll_timeout(&self) -> Option<Timestamp> {
        if self.failed.is_some() {
            return None;
        }
        let local = [self.dedupe.poll_timeout(), self.checkpoint_due, self.parts.poll_timeout()];
        let leader = self.is_working().then(|| {
            [
                self.expiry_timeout(),
                self.schedule_timeout(),
                self.batches.poll_timeout(),
                self.sources.poll_timeout(),
                self.consumers.poll_timeout(),
            ]
        });
        let due = local.into_iter().chain(leader.unwrap_or_default()).flatten().min()?;
        Some(self.facts.clock.server_time(due))
    }

    /// Time has come for something.
    pub fn handle_timeout(&mut self, outside: &mut dyn Outside, effects: &mut Effects) {
        self.dedupe.handle_timeout(self.facts.now(outside));
        self.parts.handle_timeout(self.facts.now(outside));
        if !self.is_working() || self.failed.is_some() {
            return;
        }
        self.expire_messages(outside, effects);
        self.fire_schedules(outside, effects);
        self.expire_batches(outside, effects);
        self.time_sources(outside, effects);
        let (consumers, mut ctx) = self.split(outside, effects);
        let unused = consumers.handle_timeout(&mut ctx);
        self.propose_unused(effects, unused);
    }

    /// Ends a turn: lets consumers deliver and long answers go on, both within the budget, and proposes what consumers did. True if there is more
    /// to do.
    pub fn turn(&mut self, outside: &mut dyn Outside, effects: &mut Effects, budget: &mut Budget) -> bool {
        self.settle(outside);
        if self.failed.is_some() {
            return false;
        }
        self.tell_damage(effects);
        self.watch_garbage(self.facts.now(outside), effects);
        let more_direct = self.continue_direct(effects, budget);
        if !self.leading {
            return more_direct;
        }
        let may_deliver = !self.is_applying() && !self.rules.is_staged;
        let (consumers, mut ctx) = self.split(outside, effects);
        let more = may_deliver && consumers.deliver(&mut ctx, budget);
        self.propose_states(effects);
        // Where acknowledgements remove messages, somebody may wait for the room.
        let removes = self.facts.config.retention != Retention::Limits && !self.flights.is_empty();
        effects.awaited |= removes || self.flights.is_awaited();
        more || more_direct
    }

    /// Proposes what consumers did.
    fn propose_states(&mut self, effects: &mut Effects) {
        if self.stopped.is_some() {
            return self.consumers.drop_commands();
        }
        let flights = &mut self.flights;
        let proposed = || flights.push(flight::Flight::Consumer);
        effects.awaited |= self.consumers.take_commands(&mut effects.proposal, proposed);
    }

    /// Messages that could not be read back are lost, and that is told.
    fn tell_damage(&mut self, effects: &mut Effects) {
        for damage in self.store.take_damage() {
            self.note_lost(&damage);
            effects.push(Effect::Damaged(damage));
        }
    }

    /// Updates the usage counters of server and account. `turn` and `apply` call it too.
    pub fn settle(&mut self, outside: &dyn Outside) {
        if self.closed {
            return;
        }
        let (limits, storage, replicas) = (outside.limits(), self.facts.config.storage, self.replicas());
        self.usage.take_if(|usage| !usage.is_for(limits, storage, replicas));
        let usage = self.usage.get_or_insert_with(|| Usage::new(limits, storage, replicas));
        usage.set(self.store.state().bytes, self.consumers.len() as i64);
        usage.set_id_bytes(self.dedupe.bytes());
        let overhead = self.store.overhead();
        let id_bytes = if storage == Storage::File { self.dedupe.disk_bytes() } else { 0 };
        usage.set_overhead(Overhead { disk: overhead.disk + id_bytes, ..overhead });
    }

    /// The store failed: nothing is believed and nothing accepted any more.
    pub(crate) fn fail(&mut self, effects: &mut Effects, cause: &dyn std::error::Error) {
        self.failed = Some(Failure::of(cause));
        self.abandon_apply();
        self.parts.clear();
        let error = ErrorCode::STREAM_STORE_FAILED.because(cause);
        self.refuse_waiting(effects, &error, &error);
    }

    /// What it proposes does not get anywhere any more: it takes no changes, and whoever waits for what is in flight to be read hears why. Whether that is
    /// stored nobody knows, so publishers of it hear nothing.
    pub fn stop_changes(&mut self, effects: &mut Effects, reason: &str) {
        self.stopped = Some(reason.to_owned());
        let offline = ErrorCode::STREAM_OFFLINE_REASON.because(reason);
        self.refuse_waiting(effects, &offline, &ErrorCode::STREAM_STORE_FAILED.because(reason));
    }

    /// What is in flight is not applied any more: requests and messages that wait for it hear why.
    fn refuse_waiting(&mut self, effects: &mut Effects, to_requests: &ApiError, to_messages: &ApiError) {
        for (token, _) in self.flights.take_requests() {
            effects.push(Effect::Reply(token, Err(to_requests.clone())));
        }
        for deferred in self.deferred.take_all() {
            match deferred {
                Deferred::Request(token, _) => effects.push(Effect::Reply(token, Err(to_requests.clone()))),
                Deferred::Publish(publish) => self.refuse(effects, publish.reply, to_messages),
            }
        }
    }
}
