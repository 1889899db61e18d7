//! Proposes commands, assigns sequences, and answers publishers.
//!
//! Every proposal passes through here, so the pending queue matches the log command by command. An answer that
//! reveals a pending message is held until that message is applied.

use std::collections::BTreeMap;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::REPLAY_ID_PREFIX;
use api::jetstream::stream::{PersistMode, Retention};
use bytes::Bytes;
use codec::header;
use store::stream::Message;

use super::message::Publish;
use super::pending::{PendingCommand, PendingCommands, PendingMessage};
use super::pub_ack::{Ack, FastAck, PubAcks};
use super::tallies::Tallies;
use super::validate::{Accepted, View};
use crate::command::{Command, Rollup, Store, encode_expire, encode_store};
use crate::consumer::Consumer;
use crate::headers;
use crate::outside::Outside;
use crate::request::Token;
use crate::stream::context::Context;
use crate::stream::health::Health;
use crate::stream::state::{LoggedBatch, LoggedBatches, Notes, ReplicatedState};

/// Most answers that may wait for another publisher's message. Further publishes are refused.
const HELD_ANSWERS_MAX: usize = 10_000;
/// Consumers get proposed messages while fewer than this many are pending, with fewer than these bytes. Under more load,
/// deliveries share the rounds of later messages anyway.
const OFFERED_MESSAGES_MAX: u64 = 32;
const OFFERED_BYTES_MAX: u64 = 256 << 10;

/// Errors from which a client concludes that another message is stored.
const CONFLICTS: [ErrorCode; 3] = [
    ErrorCode::STREAM_WRONG_LAST_SEQUENCE,
    ErrorCode::STREAM_WRONG_LAST_MSG_ID,
    ErrorCode::ATOMIC_PUBLISH_CONTAINS_DUPLICATE_MESSAGE,
];

/// An answer that depends on a message other than the publisher's own.
#[derive(Debug)]
pub(super) enum Answer {
    Text {
        reply: Bytes,
        payload: Bytes,
    },
    /// Progress of a fast batch, which decides whether to acknowledge.
    Fast(FastAck),
}

#[derive(Debug)]
pub(super) struct Proposer {
    pub(super) pending: PendingCommands,
    pub(super) acks: PubAcks,
    pub(super) tallies: Tallies,
    /// The id of the newest message, pending or applied; empty if it had none.
    last_id: Vec<u8>,
    /// Answers by the sequence that they wait for.
    held: BTreeMap<u64, Vec<Answer>>,
    held_count: usize,
    /// See [`Self::offered`].
    offered: Vec<Message>,
    has_proposed_job_record: bool,
}

impl Proposer {
    pub(super) fn shrink(&mut self) {
        self.pending.shrink();
        self.acks.release_chunk();
        self.offered.shrink_to_fit();
    }

    pub(super) fn new(state: &ReplicatedState) -> Self {
        Self {
            pending: PendingCommands::new(state.store.state().last_sequence),
            acks: PubAcks::new(&state.facts.identity),
            tallies: Tallies::default(),
            last_id: state.latest.id.clone(),
            held: BTreeMap::new(),
            held_count: 0,
            offered: Vec::new(),
            has_proposed_job_record: false,
        }
    }

    /// The stream as it will be once the pending commands are applied.
    #[inline]
    pub(super) fn view<'a>(&'a self, ctx: &'a Context<'_>) -> View<'a> {
        self.view_of(&ctx.state, ctx.health, ctx.env.outside)
    }

    #[inline]
    pub(super) fn view_of<'a>(
        &'a self,
        state: &'a ReplicatedState,
        health: &'a Health,
        outside: &'a dyn Outside,
    ) -> View<'a> {
        let (limits, now) = (outside.limits(), state.facts.now(outside));
        View { state, health, pending: &self.pending, last_id: &self.last_id, limits, now, batch: None }
    }

    /// Takes the last id from the applied state. Imports do not set it when they are proposed.
    pub(super) fn reload_last_id(&mut self, state: &ReplicatedState) {
        self.last_id.clone_from(&state.latest.id);
    }

    /// Proposes a command that is not a message.
    pub(super) fn propose(&mut self, ctx: &mut Context<'_>, command: &Command<'_>, pending: PendingCommand) {
        command.encode(&mut ctx.env.effects.proposal);
        self.pending.push(pending);
    }

    pub(super) fn propose_expiry(&mut self, ctx: &mut Context<'_>, sequences: &[u64]) {
        encode_expire(sequences, &mut ctx.env.effects.proposal);
        self.pending.push(PendingCommand::Removal(None));
    }

    /// Moves an empty stream forward, so that its next message gets the sequence `first`.
    pub(super) fn propose_first_sequence(&mut self, ctx: &mut Context<'_>, first: u64) {
        if first > self.pending.last_sequence() + 1 {
            self.propose(
                ctx,
                &Command::Purge { filter: b"", below: first, keep: 0 },
                PendingCommand::Removal(None),
            );
            self.pending.skip_to(first - 1);
        }
    }

    /// Makes a work queue record its jobs, before the consumer of a mirror or source can keep or remove any, and before a
    /// worker gives up a filter.
    pub(super) fn propose_job_record(&mut self, ctx: &mut Context<'_>) {
        if ctx.state.lacks_job_record() && !std::mem::replace(&mut self.has_proposed_job_record, true) {
            self.propose(ctx, &Command::RecordJobs, PendingCommand::Background);
        }
    }

    /// Proposes the deliveries and acks that consumers have handled since the last call.
    pub(super) fn propose_consumer_states(&mut self, ctx: &mut Context<'_>) {
        let (is_stopped, retention) = (ctx.health.stopped.is_some(), ctx.state.config().retention);
        if ctx.state.consumers.has_copiers() && !is_stopped {
            self.propose_job_record(ctx);
        }
        let (consumers, consumer_ctx) = ctx.consumers();
        if is_stopped {
            return consumers.drop_commands();
        }
        let proposed = || self.pending.push(PendingCommand::Background);
        let (effects, mut losses) = (consumer_ctx.effects, Vec::new());
        effects.awaited |=
            consumers.take_commands(retention, &mut effects.proposal, proposed, |id, loss, count| {
                losses.push((id, loss, count))
            });
        losses.into_iter().for_each(|(id, loss, count)| self.tallies.count_loss(ctx, id, loss, count));
        self.tallies.count_unprocessed(ctx);
    }

    pub(super) fn propose_tallies(&mut self, ctx: &mut Context<'_>) {
        if let Some(changes) = &self.tallies.take_changes(ctx) {
            self.propose(ctx, &Command::Note { changes }, PendingCommand::Background);
        }
    }

    /// Counts a refused message, unless its publisher expects such an answer.
    pub(super) fn count_rejection(&mut self, ctx: &Context<'_>, error: &ApiError) {
        if !CONFLICTS.iter().any(|code| code.is(error)) {
            self.tallies.count_rejection(ctx, error);
        }
    }

    /// Proposes the progress of a fast batch, or its end.
    pub(super) fn propose_batch_progress(
        &mut self,
        ctx: &mut Context<'_>,
        id: &[u8],
        batch: Option<LoggedBatch>,
    ) {
        let proposal = &mut ctx.env.effects.proposal;
        let start = proposal.len();
        LoggedBatches::encode(id, batch, proposal);
        self.pending.push(PendingCommand::BatchProgress(proposal.len() - start));
    }

    /// Takes back the last command if it is the progress of a fast batch, and the driver has not taken its entry yet.
    pub(super) fn retract_batch_progress(&mut self, ctx: &mut Context<'_>) -> bool {
        let proposal = &mut ctx.env.effects.proposal;
        let length = if proposal.is_empty() { None } else { self.pending.retract_batch_progress() };
        length.inspect(|length| proposal.truncate(proposal.len() - length)).is_some()
    }

    /// Proposes a change of the set of consumers, after their earlier deliveries and acks.
    pub(super) fn propose_consumer_change(
        &mut self,
        ctx: &mut Context<'_>,
        command: &Command<'_>,
        token: Option<Token>,
    ) {
        self.propose_consumer_states(ctx);
        if !matches!(command, Command::CreateConsumer { .. }) {
            self.propose_job_record(ctx);
        }
        self.propose(ctx, command, PendingCommand::ConsumerChange(token));
        // These commands remove only messages that match the current filter, which those of dead letters may not.
        if let Command::DeleteConsumer { id }
        | Command::DeleteReader { id }
        | Command::ResetConsumer { id, .. } = *command
            && ctx.state.config().retention == Retention::Interest
            && ctx.state.consumers.get(id).is_some_and(Consumer::has_dead_letters)
        {
            self.propose(ctx, &Command::RemoveUnneeded, PendingCommand::Removal(None));
        }
    }

    /// Counts the pending messages in the backlogs whose count has begun after they were proposed.
    #[inline]
    pub(super) fn count_in_backlogs(&self, ctx: &mut Context<'_>) {
        if ctx.consumers().0.ask_for_proposed() {
            let (consumers, mut ctx) = ctx.consumers();
            for message in self.pending.iter_messages() {
                consumers.proposed(&mut ctx, message.sequence, &message.subject);
            }
        }
    }

    /// Proposes a message under the next sequence, and returns that. `message` has the subject to store.
    #[inline]
    pub(super) fn propose_message(
        &mut self,
        ctx: &mut Context<'_>,
        message: Publish,
        accepted: Accepted,
        mut ack: Ack,
    ) -> u64 {
        let sequence = self.pending.last_sequence() + 1;
        let mut store = accepted.command(sequence, &message);
        set_schedule_traits(ctx, &mut store);
        self.last_id.clear();
        if accepted.traits.id {
            self.last_id.extend(header::find(store.headers, headers::MESSAGE_ID).unwrap_or_default());
        }
        encode_store(&store, &mut ctx.env.effects.proposal);
        let (size, removes) = (stored_size(&ctx.state, &store), removes_others(&store));
        if ctx.state.facts.replicated && ctx.state.consumers.are_waited_for() {
            self.offer(ctx, sequence, &message, &accepted);
        }
        if ctx.state.consumers.limits_backlogs() {
            let (consumers, mut ctx) = ctx.consumers();
            consumers.proposed(&mut ctx, sequence, &message.subject);
        }
        if let Some(counter) = accepted.counter {
            self.pending.set_counter(message.subject.clone(), sequence, counter);
        }
        if acks_early(&ctx.state) {
            self.acknowledge(ctx, std::mem::replace(&mut ack, Ack::None), sequence);
        }
        let (subject, id) = (message.subject, accepted.id);
        self.pending.push(PendingCommand::Message(PendingMessage {
            sequence,
            subject,
            size,
            removes,
            id,
            ack,
        }));
        if id.is_some() && self.last_id.starts_with(REPLAY_ID_PREFIX.as_bytes()) {
            self.propose_replayed(ctx, &message.headers, sequence);
        }
        sequence
    }

    /// Notes a replayed dead letter in the entry that stores it.
    #[cold]
    fn propose_replayed(&mut self, ctx: &mut Context<'_>, headers: &[u8], sequence: u64) {
        if let Some(changes) = &Notes::of_replay(headers, sequence).and_then(|notes| notes.encode()) {
            self.propose(ctx, &Command::Note { changes }, PendingCommand::Background);
        }
    }

    fn offer(&mut self, ctx: &mut Context<'_>, sequence: u64, message: &Publish, accepted: &Accepted) {
        // An atomic batch must not show a value that it overwrites itself.
        if ctx.state.config().allow_atomic
            || self.pending.messages() >= OFFERED_MESSAGES_MAX
            || self.pending.bytes() >= OFFERED_BYTES_MAX
        {
            return self.offered.clear();
        }
        if self.offered.last().is_some_and(|last| last.sequence + 1 != sequence) {
            self.offered.clear();
        }
        ctx.consumers().0.appended(&message.subject);
        self.offered.push(accepted.stored(sequence, message));
    }

    /// The pending messages that consumers may deliver, so that a message and its delivery commit in one round. There are
    /// none while a pending command could remove one, or release a delivery before its commit.
    pub(super) fn offered(&mut self, state: &ReplicatedState) -> &[Message] {
        if !self.offered.is_empty() {
            let stored = state.store.state().last_sequence;
            self.offered.retain(|message| message.sequence > stored);
            self.offered.shrink_to(2 * self.offered.len());
        }
        if self.pending.has_removals() || self.pending.has_consumer_changes() { &[] } else { &self.offered }
    }

    /// Proposes a mirrored or imported message, which keeps the sequence of its original.
    pub(super) fn propose_copy(&mut self, ctx: &mut Context<'_>, store: &Store<'_>, subject: Bytes) {
        encode_store(store, &mut ctx.env.effects.proposal);
        let (size, removes) = (stored_size(&ctx.state, store), store.traits.rollup != Rollup::None);
        let message =
            PendingMessage { sequence: store.sequence, subject, size, removes, id: None, ack: Ack::None };
        self.pending.push(PendingCommand::Message(message));
    }

    /// Proposes that a mirror skips the sequences up to this one.
    pub(super) fn propose_skip(&mut self, ctx: &mut Context<'_>, sequence: u64) {
        let stored = ctx.state.store.state();
        if stored.messages == 0 && self.pending.messages() == 0 {
            let purge = Command::Purge { filter: b"", below: sequence + 1, keep: 0 };
            self.propose(ctx, &purge, PendingCommand::Removal(None));
        } else {
            // The current time could be later than that of the origin's next message.
            let timestamp = stored.last_timestamp.unwrap_or_default();
            self.propose(ctx, &Command::Skip { sequence, timestamp }, PendingCommand::Skip);
        }
        self.pending.skip_to(sequence);
    }

    /// Tells a publisher that its message is stored. Fast batches send their own acks.
    #[inline]
    pub(super) fn acknowledge(&mut self, ctx: &mut Context<'_>, ack: Ack, sequence: u64) {
        match ack {
            Ack::None | Ack::Fast(_) => {}
            Ack::Plain(reply) => ctx.send(reply, self.acks.stored(sequence)),
            Ack::Detailed(detailed) => {
                let payload = self.acks.detailed(sequence, &detailed);
                ctx.send(detailed.reply, payload);
            }
        }
    }

    /// Tells a publisher that its message will not be stored.
    pub(super) fn refuse(&mut self, ctx: &mut Context<'_>, reply: Option<Bytes>, error: &ApiError) {
        self.count_rejection(ctx, error);
        let Some(reply) = ack_subject(&ctx.state, reply) else { return };
        // The conflicting message may be pending, and a crash or an election may still lose it.
        let conflict = self.pending.last_message().filter(|_| CONFLICTS.iter().any(|code| code.is(error)));
        self.send_after(ctx, conflict.unwrap_or(0), reply, self.acks.refused(error));
    }

    /// Tells a publisher that the message with this sequence has the same id.
    pub(super) fn acknowledge_duplicate(
        &mut self,
        ctx: &mut Context<'_>,
        reply: Option<Bytes>,
        sequence: u64,
    ) {
        if let Some(reply) = ack_subject(&ctx.state, reply) {
            let payload = self.acks.duplicate(sequence);
            self.send_after(ctx, sequence, reply, payload);
        }
    }

    /// Sends an answer once the message with this sequence is applied, which may be now.
    pub(super) fn send_after(&mut self, ctx: &mut Context<'_>, sequence: u64, reply: Bytes, payload: Bytes) {
        if let Some(Answer::Text { reply, payload }) =
            self.hold(ctx, sequence, Answer::Text { reply, payload })
        {
            ctx.send(reply, payload);
        }
    }

    /// Holds an answer until the message with this sequence is applied. Returns it if it is due already.
    pub(super) fn hold(&mut self, ctx: &mut Context<'_>, sequence: u64, answer: Answer) -> Option<Answer> {
        if sequence <= ctx.state.store.state().last_sequence {
            ctx.env.effects.needs_barrier = true;
            return Some(answer);
        }
        if self.held_count < HELD_ANSWERS_MAX {
            self.held_count += 1;
            self.held.entry(sequence).or_default().push(answer);
        } else {
            let (Answer::Text { reply, .. } | Answer::Fast(FastAck { reply, .. })) = answer;
            self.refuse(ctx, Some(reply), &ErrorCode::STREAM_DUPLICATE_MESSAGE_CONFLICT.into());
        }
        None
    }

    /// Takes the answers that waited for this message.
    #[inline]
    pub(super) fn release(&mut self, sequence: u64) -> Option<Vec<Answer>> {
        self.held.remove(&sequence).inspect(|answers| self.held_count -= answers.len())
    }
}

/// The subject for an ack, unless the stream has `no_ack`. Fast batches ignore that option for most answers.
#[inline]
pub(super) fn ack_subject(state: &ReplicatedState, reply: Option<Bytes>) -> Option<Bytes> {
    reply.filter(|_| !state.config().no_ack)
}

/// Whether messages are acknowledged when they are proposed.
#[inline]
pub(super) fn acks_early(state: &ReplicatedState) -> bool {
    state.config().persist_mode == PersistMode::Async && !state.facts.replicated
}

/// Sets the traits that concern schedules.
#[inline]
pub(super) fn set_schedule_traits(ctx: &Context<'_>, store: &mut Store<'_>) {
    store.traits.cancels_schedule = cancels_schedule(ctx, store);
    store.traits.keeps_schedules = store.traits.schedule;
}

/// Whether the message must cancel a schedule on its subject. Only other schedules and their products do not.
#[inline]
fn cancels_schedule(ctx: &Context<'_>, store: &Store<'_>) -> bool {
    ctx.state.config().allow_msg_schedules
        && !store.traits.schedule
        && header::find(store.headers, headers::SCHEDULER).is_none()
}

#[inline]
fn stored_size(state: &ReplicatedState, store: &Store<'_>) -> u64 {
    state.rules.stored_size(store.subject, store.headers, store.payload)
}

#[inline]
fn removes_others(store: &Store<'_>) -> bool {
    store.traits.rollup != Rollup::None || store.traits.scheduler
}
