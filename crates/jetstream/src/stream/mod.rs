//! One replica of a stream, with its consumers.
//!
//! | Part | Changed by | Lifetime |
//! |---|---|---|
//! | `state::ReplicatedState` | Committed commands | The stream's; checkpoints save it |
//! | `leader::Leader` | Clients, timers and the outcomes of commands | One term |
//! | The other fields of [`Stream`] | Local events, such as damage and transfers | The process's |
//!
//! The driver passes input to [`Stream::step`], commits the proposals in [`Effects`], and passes the committed entries
//! to [`Stream::apply`]. It calls [`Stream::poll`] after a series of calls, and passes [`Input::Timeout`] at the time that
//! [`Stream::poll_timeout`] returns.

mod apply;
pub mod backup;
mod branch;
mod checkpoint;
mod context;
mod cron;
mod durables;
mod health;
mod input;
mod item;
mod leader;
mod read;
pub mod restore;
mod role;
mod state;
pub mod transfer;
mod ttl;
mod turn;
mod usage;

use std::sync::Arc;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::stream::{StreamConfig, StreamInfo, StreamState};
use store::Timestamp;
use store::disk::Failure;
use store::stream::{Recovered, State, StreamStore};

use apply::EntryQueue;
pub use branch::{Branch, Rival};
pub use checkpoint::CheckpointId;
use context::Context;
pub use durables::Durable;
use health::{Health, LastLoss};
pub use input::{Incoming, Input};
use leader::{Leader, SourceIds};
pub use leader::{Publish, check_deletable, check_purgeable, publish_error};
use read::direct::PendingGets;
pub use role::refuse_gets;
use state::ReplicatedState;
pub use state::{ContentDigest, OpenError};
use transfer::Transfer;
use turn::Turn;
use usage::Usage;

use crate::consumer::Consumer;
use crate::effect::Effects;
pub use crate::facts;
use crate::facts::{Identity, StreamFacts};
use crate::headroom::{self, LimitUse};
use crate::limits::Limits;
use crate::outside::Outside;

/// One replica of a stream.
#[derive(Debug)]
pub struct Stream {
    state: ReplicatedState,
    leader: Option<Box<Leader>>,
    /// Committed entries that wait for a paused command.
    entries: EntryQueue,
    health: Health,
    gets: PendingGets,
    transfer: Transfer,
    turn: Turn,
    usage: Usage,
    source_ids: SourceIds,
    /// Catalogue version of the configuration that the stream was opened with.
    initial_version: u64,
}

impl Stream {
    /// Opens a stream from its store and that store's last checkpoint. `config` applies only if there is no
    /// checkpoint. The driver then replays the later entries of the log.
    pub fn new(
        identity: Identity,
        config: impl Into<Arc<StreamConfig>>,
        store: Box<dyn StreamStore>,
        recovered: Recovered,
    ) -> Result<Self, OpenError> {
        let mut stream = Self {
            state: ReplicatedState::open(identity, config.into(), store, &recovered)?,
            leader: None,
            entries: EntryQueue::default(),
            health: Health::default(),
            gets: PendingGets::default(),
            transfer: Transfer::restore(&recovered.items)?,
            turn: Turn::default(),
            usage: Usage::default(),
            source_ids: SourceIds::default(),
            initial_version: 0,
        };
        let restored = stream.state.restore(&recovered);
        stream.transfer.tolerate_damage(restored)?;
        stream.health.last_loss = LastLoss::restore(&recovered.items, &mut *stream.state.store);
        for damage in &recovered.damage {
            stream.health.note_lost(damage.sequences.clone(), stream.state().last_sequence);
        }
        stream.health.returned = recovered.returned;
        Ok(stream)
    }

    /// The stream's identity and configuration.
    pub fn facts(&self) -> &StreamFacts {
        &self.state.facts
    }

    /// The active configuration.
    pub fn config(&self) -> &Arc<StreamConfig> {
        &self.state.facts.config
    }

    /// Catalogue version of the committed configuration; zero if no command had one.
    pub fn config_version(&self) -> u64 {
        self.state.config_version
    }

    /// Sets the catalogue version of the configuration given to `new`. The stream's first entry carries it.
    pub fn set_initial_version(&mut self, version: u64) {
        // A checkpoint may have replaced that configuration with an older one.
        if self.state.history.is_bare() {
            self.initial_version = version;
        }
    }

    /// Bytes charged to the account: the stored bytes times the configured replicas.
    pub fn account_bytes(&self) -> u64 {
        self.state().bytes * self.state.replicas() as u64
    }

    /// The memory that a replica takes for its indexes, schedules, message ids and, in a memory stream, its messages.
    pub fn memory_bytes(&self) -> u64 {
        self.state.memory_bytes(self.state.store.overhead()) + self.state.dedupe.bytes()
    }

    /// The nearly full limits of server and account that this stream reports. Only its leader does.
    /// `quorum_full_at` must be current: an idle stream has an old value from [`Self::set_quorum_full_at`].
    pub fn near_limits(&self, limits: &Limits, quorum_full_at: Option<u64>) -> Vec<LimitUse> {
        let own = self.usage.holding().filter(|_| self.leader.is_some());
        own.map(|own| headroom::near_limits(limits, own, quorum_full_at)).unwrap_or_default()
    }

    /// The store's counters.
    pub fn state(&self) -> State {
        self.state.store.state()
    }

    /// The stored messages.
    pub fn store(&self) -> &dyn StreamStore {
        &*self.state.store
    }

    /// Log index of the newest entry that is completely applied.
    pub fn applied(&self) -> u64 {
        self.state.applied
    }

    /// Why the stream has failed, if it has.
    pub fn failure(&self) -> Option<&Failure> {
        self.health.failure.as_ref()
    }

    /// The consumers, oldest first.
    pub fn consumers(&self) -> impl Iterator<Item = &Consumer> {
        self.state.consumers.iter()
    }

    /// The consumer with this name.
    pub fn consumer(&self, name: &str) -> Option<&Consumer> {
        self.state.consumers.get(self.consumer_number(name)?)
    }

    /// The id of the consumer with this name, which its acks carry.
    pub fn consumer_number(&self, name: &str) -> Option<u64> {
        self.state.consumers.find(name)
    }

    /// The stream's info. The driver adds the cluster and the alternates.
    pub fn info(&self, outside: &dyn Outside) -> StreamInfo {
        let now = self.facts().now(outside);
        match &self.leader {
            Some(leader) => leader.stream_info(&self.state, &self.health, now),
            None => read::info::stream_info(&self.state, &self.health, now),
        }
    }

    /// The state as the API reports it, without the lists of subjects and of deleted or lost messages.
    pub fn api_state(&self) -> StreamState {
        let mut state = self.committed_api_state();
        if let Some(leader) = &self.leader {
            state.first_seq = leader.first_sequence(&self.state);
        }
        state
    }

    /// Like [`Self::api_state`], but the same on all replicas.
    pub fn committed_api_state(&self) -> StreamState {
        read::info::stream_state(&self.state)
    }

    /// Digest of the configuration, store counters, consumers, message ids, schedules and source positions.
    /// Replicas with the same applied index have the same digest. The engine replaces a replica whose digest differs,
    /// so any change to what it covers, or to how that is encoded, needs a new `DIGEST_VERSION` there.
    pub fn digest(&self) -> u64 {
        self.state.digest()
    }

    /// Begins a digest that also covers every present message.
    pub fn begin_content_digest(&mut self) -> Result<ContentDigest, store::stream::Error> {
        self.state.begin_content_digest()
    }

    /// When [`Input::Timeout`] is due, in the time of [`Outside::now`]. The driver calls `poll` after it.
    pub fn poll_timeout(&self) -> Option<Timestamp> {
        if self.failure().is_some() {
            return None;
        }
        let leader = self.leader.as_ref().and_then(|leader| leader.poll_timeout(&self.state));
        let deadlines = [self.state.dedupe.poll_timeout(), self.state.checkpoints.poll_timeout(), leader];
        Some(self.facts().clock.server_time(deadlines.into_iter().flatten().min()?))
    }

    /// Whether a burst has left buffers that are empty now. They spare a busy stream its allocations.
    #[inline]
    pub fn has_spare_buffers(&self, effects: &Effects) -> bool {
        effects.queue.is_empty() && effects.queue.capacity() > 0
            || self.leader.as_ref().is_some_and(|leader| leader.has_spare_buffers())
    }

    /// Frees those buffers. Otherwise each of many streams would keep the memory of its largest burst.
    pub fn shrink_buffers(&mut self, effects: &mut Effects) {
        self.leader.iter_mut().for_each(|leader| leader.shrink_buffers());
        effects.queue.shrink_to_fit();
        if effects.proposal.is_empty() {
            effects.proposal = bytes::BytesMut::new();
        }
    }

    /// Updates the usage counters of server and account. `poll` and `apply` call it too.
    pub fn settle(&mut self, outside: &dyn Outside) {
        self.usage.update(&self.state, outside.limits());
        self.state.consumers.charge_inserted(outside.limits());
    }

    /// Stops all changes, because proposals can no longer commit. Waiting input is refused. Publishers of pending
    /// messages get no answer, since those may have been stored.
    pub fn stop_changes(&mut self, effects: &mut Effects, reason: &str) {
        self.health.stopped = Some(reason.to_owned());
        let offline = ErrorCode::STREAM_OFFLINE_REASON.because(reason);
        self.refuse_waiting(effects, &offline, &ErrorCode::STREAM_STORE_FAILED.because(reason));
    }

    /// Marks the stream as failed. It then applies and serves nothing.
    fn fail(&mut self, effects: &mut Effects, cause: &dyn std::error::Error) {
        self.health.failure = Some(Failure::of(cause));
        self.abandon_apply();
        let error = ErrorCode::STREAM_STORE_FAILED.because(cause);
        self.gets.refuse(effects, &error);
        self.refuse_waiting(effects, &error, &error);
    }

    fn refuse_waiting(&mut self, effects: &mut Effects, to_requests: &ApiError, to_publishes: &ApiError) {
        if let Some(leader) = &mut self.leader {
            leader.refuse_waiting(&self.state, effects, to_requests, to_publishes);
        }
    }

    fn context<'a>(&'a mut self, outside: &'a mut dyn Outside, effects: &'a mut Effects) -> Context<'a> {
        Context::new(&mut self.state, &self.health, outside, effects)
    }

    /// The leader and its context, if this replica leads.
    #[inline]
    fn as_leader<'a>(
        &'a mut self,
        outside: &'a mut dyn Outside,
        effects: &'a mut Effects,
    ) -> Option<(&'a mut Leader, Context<'a>)> {
        Some((self.leader.as_deref_mut()?, Context::new(&mut self.state, &self.health, outside, effects)))
    }
}
