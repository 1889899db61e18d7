//! The state that every replica of a stream derives from the log.
//!
//! [`ReplicatedState::apply`] depends only on the command and on this state, so replicas and replays agree. It does
//! not know whether this replica leads: it returns an [`Outcome`], which the leader turns into an answer. Each
//! consumer separates its own committed and leader state in the same way.

mod apply;
mod checkpoint;
mod consumer_commands;
mod consumers;
mod dead_letters;
mod dedupe;
mod digest;
mod fast_batches;
mod history;
mod import;
mod job_record;
mod last_values;
mod latest;
mod notes;
mod outcome;
mod recent_removals;
mod removal;
mod removal_batch;
mod retention;
mod rules;
mod salvage;
mod schedules;
mod source_scan;
mod steps;
mod subject_limit;
mod unprocessed;
mod workers;

use std::sync::Arc;

use api::jetstream::stream::{Storage, StreamConfig};
use store::stream::{Overhead, StreamStore};

use checkpoint::Checkpoints;
pub use checkpoint::OpenError;
pub(super) use checkpoint::{Decoded, Unsaved};
pub(super) use consumers::Consumers;
use dead_letters::DeadLetters;
pub(super) use dedupe::{Dedupe, IdDigest};
pub use digest::ContentDigest;
pub(super) use fast_batches::{LoggedBatch, LoggedBatches};
use history::{FirstSequence, History};
pub(super) use job_record::JobRecord;
pub(super) use last_values::LastValues;
use latest::Latest;
pub(super) use notes::Notes;
pub(super) use outcome::{ApplyError, Outcome};
use recent_removals::RecentRemovals;
use rules::Rules;
pub(super) use schedules::{Advance, Firing, PinnedSchedules, Schedules};
use steps::Steps;

use crate::consumer;
use crate::effect::Effects;
use crate::facts::{Identity, StreamFacts};
use crate::outside::Outside;
use crate::source::Lineages;
use crate::source::mark::Positions;

/// The driver's side of one call.
pub(super) struct Env<'a> {
    pub(super) outside: &'a mut dyn Outside,
    pub(super) effects: &'a mut Effects,
}

/// The messages, consumers and configuration of a stream at one log index.
#[derive(Debug)]
pub(super) struct ReplicatedState {
    pub(super) facts: StreamFacts,
    pub(super) rules: Rules,
    pub(super) store: Box<dyn StreamStore>,
    pub(super) consumers: Consumers,
    pub(super) schedules: Schedules,
    /// Interest retention removes no active schedule. Earlier releases did, so only a command or a restore sets this.
    pub(super) keeps_schedules: bool,
    /// `None` unless it is a work queue that has had a mirror or source.
    pub(super) job_record: Option<Box<JobRecord>>,
    pub(super) dedupe: Dedupe,
    pub(super) dead_letters: DeadLetters,
    /// The newest stored message of each source.
    pub(super) positions: Positions,
    pub(super) lineages: Lineages,
    pub(super) latest: Latest,
    pub(super) notes: Notes,
    pub(super) unprocessed: unprocessed::Unprocessed,
    pub(super) fast_batches: LoggedBatches,
    /// Messages up to this sequence may have a TTL that the store does not know. Earlier releases do not record it,
    /// so only the leader reads it and no digest covers it.
    pub(super) unindexed_ttls: u64,
    /// Catalogue version of the configuration; zero if no command had one.
    pub(super) config_version: u64,
    /// Log index of the newest entry that is completely applied.
    pub(super) applied: u64,
    pub(super) history: History,
    pub(super) checkpoints: Checkpoints,
    pub(super) recent_removals: RecentRemovals,
    pub(super) last_values: LastValues,
    first_sequence: FirstSequence,
    steps: Steps,
    /// While a replay skips its messages, the number skipped.
    discarded: Option<u64>,
}

impl ReplicatedState {
    /// The state of a stream without a checkpoint.
    fn new(identity: Identity, config: Arc<StreamConfig>, mut store: Box<dyn StreamStore>) -> Self {
        store.set_compression(rules::compression(&config));
        Self {
            rules: Rules::new(&config),
            dedupe: Dedupe::new(config.duplicate_window.duration()),
            facts: StreamFacts::new(identity, config),
            store,
            consumers: Consumers::default(),
            schedules: Schedules::default(),
            keeps_schedules: false,
            job_record: None,
            dead_letters: DeadLetters::default(),
            positions: Positions::default(),
            lineages: Lineages::default(),
            latest: Latest::default(),
            notes: Notes::default(),
            unprocessed: Default::default(),
            fast_batches: LoggedBatches::default(),
            unindexed_ttls: 0,
            config_version: 0,
            applied: 0,
            history: History::New,
            checkpoints: Checkpoints::default(),
            recent_removals: RecentRemovals::default(),
            last_values: LastValues::default(),
            first_sequence: FirstSequence::Implicit,
            steps: Steps::default(),
            discarded: None,
        }
    }

    #[inline]
    pub(super) fn config(&self) -> &StreamConfig {
        &self.facts.config
    }

    /// The configured number of replicas.
    pub(super) fn replicas(&self) -> usize {
        usize::try_from(self.config().num_replicas).unwrap_or(1).max(1)
    }

    /// The memory of the indexes, the schedules, the record of jobs and, in a memory stream, the messages. `overhead` is the store's.
    #[inline]
    pub(super) fn memory_bytes(&self, overhead: Overhead) -> u64 {
        let messages = if self.config().storage == Storage::Memory { self.store.state().bytes } else { 0 };
        let jobs = self.job_record.as_ref().map_or(0, |record| record.bytes() as u64);
        messages + overhead.memory + self.schedules.bytes() + jobs
    }

    /// Whether a configuration with this catalogue version has been applied or superseded.
    pub(super) fn is_outdated(&self, version: u64) -> bool {
        (1..=self.config_version).contains(&version)
    }

    /// Whether the stream reports a first sequence. A new stream reports zero.
    pub(super) fn has_first_sequence(&self) -> bool {
        self.first_sequence == FirstSequence::Explicit || self.store.state().last_sequence > 0
    }

    /// Makes the stream report a first sequence even if it never had a message.
    pub(super) fn set_first_sequence(&mut self) {
        if self.first_sequence == FirstSequence::Implicit {
            self.first_sequence = FirstSequence::Explicit;
            self.checkpoints.mark(Unsaved::Metadata);
        }
    }

    /// The consumers, with the context that calls to them need.
    pub(super) fn consumers_mut<'a>(
        &'a mut self,
        env: &'a mut Env<'_>,
    ) -> (&'a mut Consumers, consumer::Context<'a>) {
        let (outside, effects) = (&mut *env.outside, &mut *env.effects);
        (
            &mut self.consumers,
            consumer::Context { outside, effects, store: &*self.store, facts: &self.facts, proposed: &[] },
        )
    }
}
