//! One consumer: which message of its stream goes to whom and when, and what came of it.
//!
//! Every replica holds the committed `State`, which only applied commands change. The leader also holds
//! clients and timers (`Lead`) and works on a copy of the state that runs ahead of the log. Its changes become
//! one command per turn (`take_command`). Stepping down discards the copy.

mod ack;
mod activity;
mod advisory;
mod apply;
mod backlog;
mod backup;
mod checkpoint;
mod command;
mod dead_letters;
mod deadlines;
mod delivery;
mod flow_control;
mod handover;
mod inactivity;
mod info;
mod leader;
mod listing;
mod output;
mod pause;
mod priority;
mod pull;
mod pull_queue;
mod push;
mod redelivery;
mod redelivery_queue;
mod removal;
mod reset;
mod sequence_list;
mod settings;
mod start;
mod state;
mod subject_limit;
mod subjects;
mod update;
mod wire;

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;

use api::jetstream::consumer::ConsumerConfig;
use bytes::BytesMut;
use store::Timestamp;
use store::stream::{Error as StoreError, Filter, StreamStore};

pub use ack::Acknowledgement;
pub use backup::DocumentError;
pub use checkpoint::StateError;
pub use command::CommandError;
pub use handover::{Clients, HANDOVER_BYTES_MAX, Handover, HandoverError, HandoverWriter, cancel_handover};
pub use start::Start;
pub use state::Position;
pub use subjects::{AckSubject, AckTokens, FlowControlSubject};
pub use update::Update;

use crate::effect::Effects;
use crate::facts::StreamFacts;
use crate::outside::Outside;
use activity::Activity;
use leader::Leader;
use settings::Settings;
use state::State;

/// What a consumer works with during one call.
pub struct Context<'a> {
    /// The world.
    pub outside: &'a mut dyn Outside,
    /// Where its wishes go.
    pub effects: &'a mut Effects,
    /// Messages of its stream.
    pub store: &'a dyn StreamStore,
    /// Its stream.
    pub facts: &'a StreamFacts,
}

impl Context<'_> {
    /// The tokens that identify the stream in ack and flow control subjects (ADR-15).
    fn stream_tokens(&self) -> String {
        let stream = self.facts.name();
        match &self.outside.limits().server.ack_domain {
            Some(domain) => format!("{domain}.{}.{stream}", crate::source::short_hash(self.facts.account())),
            None => stream.to_owned(),
        }
    }

    /// The stream's current time.
    pub fn now(&self) -> Timestamp {
        self.facts.now(self.outside)
    }
}

/// How much may still be delivered in this turn, shared by the consumers of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Budget {
    /// Messages.
    pub messages: u32,
    /// Bytes, counted as `max_bytes` of a pull request counts them.
    pub bytes: u64,
}

impl Budget {
    /// Whether nothing may be delivered any more.
    pub fn is_spent(&self) -> bool {
        self.messages == 0 || self.bytes == 0
    }

    fn take(&mut self, size: u64) {
        self.messages = self.messages.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(size);
    }
}

/// Why a message left the stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RemoveReason {
    /// A limit of the stream: size, number, age, time to live.
    Limits,
    /// Somebody deleted it.
    Deleted,
    /// Somebody purged its subject.
    SubjectPurged,
    /// The whole stream was purged, or a roll-up took its place: single messages are not told of.
    Purged,
    /// Nobody needs it.
    Acked,
}

/// What a command did.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Applied {
    /// Messages that this consumer does not need any more.
    pub acked: Vec<RangeInclusive<u64>>,
    /// Messages that it has given up, and that stay until their letter is stored.
    pub given_up: Vec<u64>,
    /// Messages that it was given as often as allowed, and that get no letter.
    pub exhausted: Vec<u64>,
    /// The leader's time when it wrote the command.
    pub time: Timestamp,
}

/// A consumer.
#[derive(Debug)]
pub struct Consumer {
    name: Arc<str>,
    created: Timestamp,
    config: Arc<ConsumerConfig>,
    settings: Settings,
    /// The working copy on the leader, the committed state elsewhere. See `committed`.
    state: State,
    /// The committed state changed since the last checkpoint.
    dirty: bool,
    /// It never led: whoever listens is told if it begins paused.
    fresh: bool,
    activity: Activity,
    leader: Option<Box<Leader>>,
}

impl Consumer {
    /// A new consumer; the same on every replica that applies its creation at the same point.
    pub fn new(
        ctx: &mut Context<'_>,
        name: Arc<str>,
        config: Arc<ConsumerConfig>,
        created: Timestamp,
    ) -> Result<Self, StoreError> {
        let start = Start::new(ctx.store, &config)?.complete(ctx.store)?;
        Ok(Self::started(name, config, created, start))
    }

    /// Like `new`, with a start whose steps have been taken.
    pub fn started(name: Arc<str>, config: Arc<ConsumerConfig>, created: Timestamp, start: Start) -> Self {
        let (settings, state, activity) = (Settings::new(&config), start.into_state(), Activity::default());
        Self { name, created, config, settings, state, dirty: true, fresh: true, activity, leader: None }
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Its configuration.
    pub fn config(&self) -> &Arc<ConsumerConfig> {
        &self.config
    }

    /// When it was made.
    pub fn created(&self) -> Timestamp {
        self.created
    }

    /// Messages it wants.
    pub fn filter(&self) -> &Filter {
        &self.settings.filter
    }

    /// Everything up to here is done, as people see it: it moves when something below the first open message is finished, not when a delivery
    /// shows that more was done.
    pub fn ack_floor(&self) -> Position {
        self.leader.as_ref().map_or_else(|| self.state.floor(), |leader| leader.floor)
    }

    /// The newest delivery.
    pub fn delivered(&self) -> Position {
        self.state.delivered
    }

    /// Whether its state is configured to be in memory only.
    pub fn is_volatile(&self) -> bool {
        self.config.mem_storage
    }

    /// The state that the applied commands produce.
    fn committed(&self) -> &State {
        self.leader.as_ref().map_or(&self.state, |leader| &leader.committed)
    }

    /// Makes a committed change that the leader has not anticipated in its working copy.
    fn change_states(&mut self, mut change: impl FnMut(&mut State)) {
        change(&mut self.state);
        if let Some(leader) = &mut self.leader {
            change(&mut leader.committed);
        }
        self.dirty = true;
    }

    /// Another replica has announced the consumer's creation.
    pub(crate) fn mark_announced(&mut self) {
        self.fresh = false;
    }

    /// Whether it holds any message that it has delivered, passed over or chosen.
    pub fn is_holding(&self) -> bool {
        self.state.is_holding() || self.committed().is_holding()
    }

    /// Whether the state changed since `clear_dirty`.
    pub fn is_dirty(&self) -> bool {
        self.dirty
    }

    /// The state was put into a checkpoint.
    pub fn clear_dirty(&mut self) {
        self.dirty = false;
    }

    /// Moves the command for what happened in this turn to `out`. False if nothing did that must be replicated.
    pub fn take_command(&mut self, out: &mut BytesMut) -> bool {
        let generation = self.state.generation;
        let Some(leader) = &mut self.leader else { return false };
        leader.account(&self.state);
        if leader.batch.is_empty() {
            return false;
        }
        let output = leader.batch.take(generation, out);
        leader.in_flight.push_back(output);
        true
    }

    /// Drops what happened in this turn instead, because no command lasts any more: nobody who waits for one is answered.
    pub fn drop_command(&mut self) {
        let Some(leader) = &mut self.leader else { return };
        leader.account(&self.state);
        leader.batch.forget_operations();
        leader.batch.output.clear();
        // Something stays in flight for ever: who asks again, after a change that is not recorded, is not answered either.
        leader.in_flight = VecDeque::from([Vec::new()]);
    }

    /// Whether a client waits for the newest command to last.
    pub fn is_awaited(&self) -> bool {
        let newest = self.leader.as_ref().and_then(|leader| leader.in_flight.back());
        newest.is_some_and(|output| !output.is_empty())
    }
}
