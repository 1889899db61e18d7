//! The state that exists only while a replica leads its stream.
//!
//! The leader validates input against the applied state plus its pending commands, proposes commands, and answers
//! when they are applied. It can read the replicated state but not change it. Stepping down drops the leader, so no
//! uncommitted state survives.

mod batch;
mod consumer_requests;
mod counter;
mod dead_letters;
mod expiry;
mod import;
mod import_parts;
mod job_queries;
mod late_ttls;
mod message;
mod outcome;
mod pending;
mod proposer;
mod pub_ack;
mod publish;
mod reach;
mod replay;
mod request_info;
mod requests;
mod retirements;
mod returned_durables;
mod scheduler;
mod sources;
mod tallies;
mod update_reply;
mod validate;
mod watchers;

use std::sync::Arc;

use api::ApiError;
use api::jetstream::consumer::ConsumerConfig;
use api::jetstream::stream::{Retention, StreamInfo};
use budget::Queue;
use bytes::Bytes;
use store::Timestamp;
use store::stream::Error as StoreError;

use batch::{AtomicBatches, FastBatches};
pub(super) use consumer_requests::admit_consumer;
use expiry::Expirer;
use import_parts::ImportParts;
use job_queries::JobQueries;
use late_ttls::LateTtls;
pub use message::Publish;
use pending::{PendingCommand, PendingCommands};
use proposer::{Proposer, ack_subject};
pub use pub_ack::publish_error;
use publish::Input;
pub use requests::{check_deletable, check_purgeable};
use retirements::Retirements;
use returned_durables::ReturnedDurables;
use scheduler::Scheduler;
pub(super) use sources::SourceIds;
use sources::Sources;
pub(super) use validate::Timers;
use validate::View;
use watchers::Watchers;

use super::context::Context;
use super::health::Health;
use super::read::{Descriptions, info};
use super::state::{Outcome, ReplicatedState};
use crate::command::Command;
use crate::consumer::{Handover, HandoverWriter, Identity};
use crate::effect::{Effect, Effects, Send};
use crate::limits::Limits;
use crate::outside::Outside;
use crate::request::{Request, Token};
use crate::source::Sourced;

/// The leader of one stream, for one term.
#[derive(Debug)]
pub(super) struct Leader {
    proposer: Proposer,
    /// A publish that depends on a pending removal, and the requests behind it.
    waiting: Queue<Input>,
    /// Reads beyond a turn's budget. They see the state of a later turn.
    reads: Queue<(Token, Request)>,
    pub(super) descriptions: Descriptions,
    job_queries: JobQueries,
    atomic_batches: AtomicBatches,
    fast_batches: FastBatches,
    expirer: Expirer,
    late_ttls: LateTtls,
    scheduler: Scheduler,
    sources: Sources,
    import_parts: ImportParts,
    /// The paused command, which is answered when it has finished.
    unfinished: Option<(PendingCommand, Outcome)>,
    /// The filter of the purge that is being applied.
    purged: Vec<u8>,
    /// The messages that the `DeleteMessages` request which is being applied has removed.
    deleted: u64,
    /// The stream was updated, and its consumers have not been checked against that.
    must_align_consumers: bool,
    /// When a stream info first found expired messages that are still stored.
    info_waits_since: Option<Timestamp>,
    returned: ReturnedDurables,
    retirements: Retirements,
    watchers: Watchers,
    /// `first_seq` was configured when the term began.
    has_first_seq: bool,
    /// When the term began.
    pub(super) since: Timestamp,
}

impl Leader {
    /// Starts a term. `initial_version` is the catalogue version of a new stream's configuration.
    pub(super) fn start(ctx: &mut Context<'_>, initial_version: u64, source_ids: SourceIds) -> Box<Self> {
        let mut leader = Box::new(Self {
            since: ctx.now(),
            proposer: Proposer::new(&ctx.state),
            waiting: Queue::default(),
            reads: Queue::default(),
            descriptions: Descriptions::default(),
            job_queries: JobQueries::default(),
            atomic_batches: AtomicBatches::default(),
            fast_batches: FastBatches::default(),
            expirer: Expirer::default(),
            late_ttls: LateTtls::default(),
            scheduler: Scheduler::default(),
            sources: Sources::new(source_ids),
            import_parts: ImportParts::default(),
            unfinished: None,
            purged: Vec::new(),
            deleted: 0,
            must_align_consumers: false,
            info_waits_since: None,
            returned: ReturnedDurables::default(),
            retirements: Retirements::default(),
            watchers: Watchers::default(),
            has_first_seq: ctx.state.config().first_seq > 0,
        });
        // A stream restored from a backup has its configuration in a checkpoint.
        if ctx.state.store.state().messages == 0 {
            leader.propose_initial_config(ctx, initial_version);
            leader.proposer.propose_first_sequence(ctx, ctx.state.config().first_seq);
        }
        leader.fast_batches.resume(ctx, &mut leader.proposer);
        sources::dismiss_readers(ctx);
        let (consumers, mut consumer_ctx) = ctx.consumers();
        let ended = consumers.lead(&mut consumer_ctx);
        leader.sources.configure(ctx, &mut leader.proposer);
        for id in ended {
            let Some(consumer) = ctx.state.consumers.get(id) else { continue };
            let (config, identity) = (Arc::clone(consumer.config()), Identity::of(consumer.committed()));
            leader.proposer.propose_consumer_change(ctx, &Command::ForgetConsumer { id }, None);
            // A durable in memory loses only its state.
            if !config.durable_name.is_empty() && !config.direct {
                leader.returned.create(ctx, &mut leader.proposer, 0, &config, identity);
            }
        }
        leader
    }

    /// Creates a durable that was lost with the stream's data. A start sequence that it has names a message of the lost
    /// history, and would make it skip new ones.
    pub(super) fn restore_durable(
        &mut self,
        ctx: &mut Context<'_>,
        id: u64,
        config: &ConsumerConfig,
        identity: Option<Identity>,
    ) {
        if ctx.state.rules.is_staged {
            return;
        }
        let sequence = self.proposer.pending.last_sequence() + 1;
        let id = self.returned.create(ctx, &mut self.proposer, id, config, identity);
        if let Some(id) = id.filter(|_| config.opt_start_seq > sequence) {
            self.proposer.propose_consumer_change(ctx, &Command::SeekConsumer { id, sequence }, None);
        }
    }

    /// The first command is the whole configuration, so that replay does not depend on the local catalogue.
    fn propose_initial_config(&mut self, ctx: &mut Context<'_>, version: u64) {
        if ctx.state.history.is_before_first_entry()
            && let Ok(config) = serde_json::to_vec(ctx.state.config())
        {
            let command = Command::Update { config: &config, version };
            self.proposer.propose(ctx, &command, PendingCommand::Background);
        }
    }

    /// Ends the term. Pending publishes and requests get no answer, because their commands may still commit.
    pub(super) fn stop(self, ctx: &mut Context<'_>) -> SourceIds {
        let source_ids = self.sources.stop(ctx, &self.proposer);
        let (consumers, mut consumer_ctx) = ctx.consumers();
        consumers.follow(&mut consumer_ctx);
        source_ids
    }

    /// Deletes the consumers that the mirror and the sources have on their origins.
    pub(super) fn remove_sources(&mut self, ctx: &mut Context<'_>) {
        self.sources.remove_all(ctx, &self.proposer);
    }

    pub(super) fn handle_sourced(&mut self, ctx: &mut Context<'_>, inbox: u64, message: Sourced) {
        self.sources.handle(ctx, &mut self.proposer, inbox, message);
    }

    pub(super) fn handle_clock_step(&mut self) {
        self.scheduler.retry_delayed();
    }

    /// Whether any proposal is not applied yet, or any input waits for one or for a listing.
    pub(super) fn has_pending(&self, state: &ReplicatedState) -> bool {
        !self.proposer.pending.is_empty() || self.holds_input(state) || !self.watchers.waiting.is_empty()
    }

    /// See `View::has_spare_buffers`.
    pub(super) fn has_spare_buffers(&self) -> bool {
        self.proposer.pending.has_spare_capacity()
    }

    pub(super) fn shrink_buffers(&mut self) {
        self.proposer.shrink();
    }

    /// Whether a request would have to wait.
    pub(super) fn has_pending_changes(&self, state: &ReplicatedState) -> bool {
        self.proposer.pending.has_changes() || self.holds_input(state)
    }

    /// Whether a publish or a request waits for a removal.
    #[inline]
    pub(super) fn has_waiting_input(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Whether new input must wait.
    #[inline]
    fn holds_input(&self, state: &ReplicatedState) -> bool {
        !self.waiting.is_empty() || state.is_paused()
    }

    /// The stream's info, with the parts that only the leader knows.
    pub(super) fn stream_info(&self, state: &ReplicatedState, health: &Health, now: Timestamp) -> StreamInfo {
        let mut info = info::stream_info(state, health, now);
        info.state.first_seq = self.first_sequence(state);
        (info.mirror, info.sources) = self.sources.info(state, now);
        info
    }

    /// The first sequence that the API reports.
    pub(super) fn first_sequence(&self, state: &ReplicatedState) -> u64 {
        if self.has_first_seq || state.has_first_sequence() { state.store.state().first_sequence } else { 0 }
    }

    /// The next deadline, in stream time.
    pub(super) fn poll_timeout(&self, state: &ReplicatedState) -> Option<Timestamp> {
        // A staged stream changes only by imports.
        if state.rules.is_staged {
            return self.import_parts.poll_timeout();
        }
        let deadlines = [
            self.expirer.poll_timeout(state),
            self.late_ttls.poll_timeout(state),
            self.scheduler.poll_timeout(state, &self.proposer),
            self.atomic_batches.poll_timeout(),
            self.fast_batches.poll_timeout(),
            self.sources.poll_timeout(),
            self.retirements.poll_timeout(),
            self.proposer.tallies.due,
            state.consumers.poll_timeout(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Runs the timers that are due. An error means that the store has failed.
    pub(super) fn handle_timeout(&mut self, ctx: &mut Context<'_>) -> Result<(), StoreError> {
        if ctx.state.rules.is_staged {
            self.import_parts.handle_timeout(ctx.now());
            return Ok(());
        }
        self.expirer.handle_timeout(ctx, &mut self.proposer);
        self.late_ttls.handle_timeout(ctx, &mut self.proposer);
        self.scheduler.handle_timeout(ctx, &mut self.proposer)?;
        self.atomic_batches.handle_timeout(ctx);
        self.fast_batches.handle_timeout(ctx, &mut self.proposer);
        self.sources.handle_timeout(ctx, &self.proposer);
        self.retirements.handle_timeout(ctx);
        if self.proposer.tallies.due.is_some_and(|due| due <= ctx.now()) {
            self.proposer.propose_tallies(ctx);
        }
        let (consumers, mut consumer_ctx) = ctx.consumers();
        for id in consumers.handle_timeout(&mut consumer_ctx) {
            let command = consumer_requests::deletion(ctx, id);
            self.proposer.propose_consumer_change(ctx, &command, None);
        }
        Ok(())
    }

    /// Lets consumers deliver until the meter is spent, and proposes their changes. Returns true if more can be delivered.
    pub(super) fn turn(&mut self, ctx: &mut Context<'_>) -> bool {
        let may_deliver = !ctx.state.is_paused() && !ctx.state.rules.is_staged;
        let proposed = self.proposer.offered(&ctx.state);
        let (consumers, mut consumer_ctx) = ctx.consumers();
        consumer_ctx.proposed = proposed;
        let has_more = may_deliver && consumers.deliver(&mut consumer_ctx);
        let acks_start = ctx.env.effects.proposal.len();
        let was_deferrable = ctx.env.effects.deferrable_bytes == acks_start;
        self.proposer.propose_consumer_states(ctx);
        let acks_end = ctx.env.effects.proposal.len();
        let acks_remove = ctx.state.config().retention != Retention::Limits;
        // A publish waits only for the acks before it, because a busy queue always has some pending.
        if acks_remove && acks_end > acks_start && !self.has_waiting_input() {
            self.proposer.pending.note_removing_acks();
        }
        self.sources.record_receipts(ctx, &mut self.proposer);
        let pending = &self.proposer.pending;
        // An unreplicated stream writes acks that free space at once: a waiting publish does not end the WAL's batch delay.
        let frees_space = acks_remove && !ctx.state.facts.replicated && !pending.is_empty();
        let effects = &mut *ctx.env.effects;
        let is_urgent = effects.awaited || pending.requests() > 0 || self.has_waiting_input();
        effects.deferrable_bytes = if was_deferrable && !is_urgent { acks_end } else { 0 };
        effects.awaited |= frees_space || pending.is_awaited();
        has_more
    }

    /// Proposes the positions of consumers with unlogged deliveries, and returns their clients and the fast batches.
    pub(super) fn export_handover(&mut self, ctx: &mut Context<'_>) -> Bytes {
        let mut writer = HandoverWriter::new(ctx.now());
        self.fast_batches.export(ctx, &mut writer);
        let (consumers, mut consumer_ctx) = ctx.consumers();
        consumers.export_handover(&mut consumer_ctx, &mut writer);
        self.flush_consumers(ctx);
        writer.finish()
    }

    /// Takes over the result of [`Self::export_handover`].
    pub(super) fn import_handover(&mut self, ctx: &mut Context<'_>, mut handover: Handover) {
        self.fast_batches.import(ctx, std::mem::take(&mut handover.batches));
        let (consumers, mut consumer_ctx) = ctx.consumers();
        consumers.import_handover(&mut consumer_ctx, handover);
    }

    /// Proposes the consumers' changes, and asks the driver to commit everything pending without delay.
    fn flush_consumers(&mut self, ctx: &mut Context<'_>) {
        self.proposer.propose_consumer_states(ctx);
        self.proposer.propose_tallies(ctx);
        ctx.env.effects.awaited |= self.has_pending(&ctx.state);
    }

    /// Refuses all input that waits for pending commands, because those will never be applied.
    pub(super) fn refuse_waiting(
        &mut self,
        state: &ReplicatedState,
        effects: &mut Effects,
        to_requests: &ApiError,
        to_publishes: &ApiError,
    ) {
        self.import_parts.clear();
        self.descriptions.refuse(effects, to_requests);
        let reads = std::iter::from_fn(|| self.reads.pop_front());
        let unordered = reads.chain(self.watchers.waiting.drain(..)).map(|(token, _)| token);
        let unordered = unordered.chain(self.job_queries.take_all());
        for token in unordered.chain(self.proposer.pending.take_requests()).chain(self.retirements.take_all())
        {
            effects.push(Effect::Reply(token, Err(to_requests.clone())));
        }
        while let Some(input) = self.waiting.pop_front() {
            match input {
                Input::Request(token, _) => effects.push(Effect::Reply(token, Err(to_requests.clone()))),
                Input::Publish(publish) => {
                    let Some(subject) = ack_subject(state, publish.reply) else { continue };
                    let payload = self.proposer.acks.refused(to_publishes);
                    effects.needs_barrier = true;
                    effects.push(Effect::Send(Send { subject, reply: None, headers: Bytes::new(), payload }));
                }
            }
        }
    }
}

/// Validates a publish without proposing it. A follower has no pending commands to consider.
pub(super) fn preview(
    leader: Option<&Leader>,
    state: &ReplicatedState,
    health: &Health,
    outside: &dyn Outside,
    publish: &Publish,
) -> Result<(Bytes, bool), ApiError> {
    match leader {
        Some(leader) => publish::preview(&leader.proposer.view_of(state, health, outside), publish),
        None => publish::preview(&Proposer::new(state).view_of(state, health, outside), publish),
    }
}

/// Checks that the indexes of a restored message fit. Its own bytes are reserved already.
pub(super) fn check_restored(
    state: &ReplicatedState,
    health: &Health,
    limits: &Limits,
    subject: &[u8],
    timers: Timers,
) -> Result<(), ApiError> {
    let pending = &PendingCommands::default();
    let view = View { state, health, pending, last_id: &[], limits, now: Timestamp::default(), batch: None };
    validate::check_with_spare(&view, subject, 1, timers)
}
