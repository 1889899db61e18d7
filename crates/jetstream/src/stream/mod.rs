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
pub mod recovery;
pub mod restore;
mod role;
mod setting;
mod state;
pub mod transfer;
mod ttl;
mod turn;
mod usage;
mod view;

use std::sync::Arc;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::stream::StreamConfig;
use store::Timestamp;
use store::disk::Failure;
use store::stream::{Recovered, State, StreamStore};

use apply::EntryQueue;
pub use branch::{Branch, Rival, begin_history};
pub use checkpoint::CheckpointId;
use context::Context;
pub use durables::{Durable, restore_durables};
use health::{Health, LastLoss};
pub use input::{Incoming, Input};
use leader::{Leader, SourceIds};
pub use leader::{Publish, check_deletable, check_purgeable, publish_error};
use read::direct::PendingGets;
pub use setting::Setting;
use state::ReplicatedState;
pub use state::{ContentDigest, OpenError};
use transfer::Transfer;
use turn::Turn;
use usage::Usage;
pub use view::View;

use crate::consumer::Consumer;
use crate::effect::Effects;
pub use crate::facts;
use crate::facts::{Identity, StreamFacts};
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

    /// Updates the usage counters of server and account. `poll` and `apply` call it too.
    pub fn settle(&mut self, outside: &dyn Outside) {
        self.usage.update(&self.state, outside.limits());
        self.state.consumers.charge_inserted(outside.limits());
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
