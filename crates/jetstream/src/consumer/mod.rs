//! The state machine of one consumer: deliveries, acknowledgements and redeliveries.
//!
//! Every replica holds the committed `State`, which only applied commands change. The leader also holds
//! clients and timers (`Leader`), and works on a copy of the state that runs ahead of the log. Its changes
//! become one command per turn (`take_command`). Stepping down discards the copy.

mod ack;
mod ack_all;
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
mod floor;
mod flow_control;
mod handover;
mod inactivity;
mod info;
mod key_index;
mod keys;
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
mod subjects;
mod update;

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;

use api::jetstream::consumer::ConsumerConfig;
use bytes::BytesMut;
use store::Timestamp;
use store::stream::{Filter, StreamStore};

pub use ack::Acknowledgement;
pub use backup::DocumentError;
pub use checkpoint::StateError;
pub use command::CommandError;
pub(crate) use handover::BatchProgress;
pub use handover::{Clients, HANDOVER_BYTES_MAX, Handover, HandoverError, HandoverWriter, cancel_handover};
pub use leader::LEADERSHIP_CHANGE;
pub use start::Start;
pub use state::Position;
pub use subjects::{AckSubject, AckTokens, FlowControlSubject};
pub use update::Update;

use crate::effect::Effects;
use crate::facts::StreamFacts;
use crate::outside::Outside;
use activity::Activity;
use floor::AckFloor;
use leader::Leader;
use settings::Settings;
use state::State;

/// A consumer's view of its stream and server during one call.
pub struct Context<'a> {
    /// The server's clock, subscriptions and limits.
    pub outside: &'a mut dyn Outside,
    /// Collects the consumer's output.
    pub effects: &'a mut Effects,
    /// The stream's messages.
    pub store: &'a dyn StreamStore,
    /// The stream's identity and configuration.
    pub facts: &'a StreamFacts,
    /// Whether another consumer needs a message. It is set only where any logged ack would remove the message: on a
    /// work queue before cluster version 4.
    pub needed_by_others: Option<&'a dyn Fn(u64) -> bool>,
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
    /// Whether either limit is reached.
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
    /// A limit on size, count or age, or a TTL.
    Limits,
    /// A request deleted it.
    Deleted,
    /// A request purged its subject.
    SubjectPurged,
    /// The whole stream was purged or rolled up. No advisories are sent for single messages.
    Purged,
    /// No consumer of an interest or work queue stream needs it.
    Acked,
}

/// The consequences of an applied command for the stream.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Applied {
    /// Messages that this consumer does not need any more.
    pub acked: Vec<RangeInclusive<u64>>,
    /// Messages that must stay until their dead letter is stored.
    pub given_up: Vec<u64>,
    /// Messages that have reached `max_deliver` and get no dead letter.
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
    /// Its creation has not been announced, so its first leader reports whether it starts paused.
    fresh: bool,
    activity: Activity,
    floor: AckFloor,
    leader: Option<Box<Leader>>,
}

impl Consumer {
    /// Creates a consumer from a start whose steps have been taken. Replicas that do so at the same log index get
    /// the same state.
    pub fn started(name: Arc<str>, config: Arc<ConsumerConfig>, created: Timestamp, start: Start) -> Self {
        let (settings, state, activity) = (Settings::new(&config), start.into_state(), Activity::default());
        let floor = AckFloor::of(&state);
        Self {
            name,
            created,
            config,
            settings,
            state,
            dirty: true,
            fresh: true,
            activity,
            floor,
            leader: None,
        }
    }

    /// The name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The configuration.
    pub fn config(&self) -> &Arc<ConsumerConfig> {
        &self.config
    }

    /// The creation time.
    pub fn created(&self) -> Timestamp {
        self.created
    }

    /// The subjects that it delivers.
    pub fn filter(&self) -> &Filter {
        &self.settings.filter
    }

    /// The reported ack floor.
    pub fn ack_floor(&self) -> Position {
        self.floor.position()
    }

    /// The last delivery.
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

    /// Whether its state refers to any message: pending, exhausted, parked or an initial value.
    pub fn is_holding(&self) -> bool {
        self.state.is_holding() || self.committed().is_holding()
    }

    /// Whether a dead letter is unconfirmed.
    pub(crate) fn has_dead_letters(&self) -> bool {
        self.state.has_dead_letters()
    }

    /// Whether the state changed since `clear_dirty`.
    pub fn is_dirty(&self) -> bool {
        self.dirty
    }

    /// Records that a checkpoint contains the state.
    pub fn clear_dirty(&mut self) {
        self.dirty = false;
    }

    /// Moves this turn's command to `out`. Returns false if there is nothing to replicate.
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

    /// Drops this turn's command, because the stream can no longer commit. Clients that wait for it get no
    /// response.
    pub fn drop_command(&mut self) {
        let Some(leader) = &mut self.leader else { return };
        leader.account(&self.state);
        leader.batch.forget_operations();
        leader.batch.output.clear();
        // A command stays in flight for ever, so that a repeated ack is not confirmed either.
        leader.in_flight = VecDeque::from([Vec::new()]);
    }

    /// Whether a client waits for the commit of the last command.
    pub fn is_awaited(&self) -> bool {
        let newest = self.leader.as_ref().and_then(|leader| leader.in_flight.back());
        newest.is_some_and(|output| !output.is_empty())
    }
}
