//! Runs the mirror and the sources of a stream, and proposes the messages that they fetch.
//!
//! A message whose validation depends on a pending removal or update waits in a backlog, with all messages after it.
//! The origin gets its flow control answer only when the messages before the request are applied.

use std::collections::BTreeSet;

use api::jetstream::consumer::AckPolicy;
use api::jetstream::metadata::LINEAGE;
use api::jetstream::stream::StreamSourceInfo;
use budget::Queue;
use bytes::Bytes;
use store::Timestamp;

use super::message::{Publish, PublishRequest};
use super::pending::PendingCommand;
use super::proposer::Proposer;
use super::pub_ack::Ack;
use super::validate::{self, Rejection};
use crate::command::{Command, Store};
use crate::consumer::LEADERSHIP_CHANGE;
use crate::effect::{Effect, Send};
use crate::headers::Known;
use crate::source::mark::{Baseline, Baselines};
use crate::source::{self, Kind, Outcome, Source, Sourced, Taken, index_name};
use crate::stream::context::Context;
use crate::stream::state::{Notes, ReplicatedState};

/// Assigns source ids. It outlives a term, so that a late message never reaches a later source.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct SourceIds(u32);

#[derive(Debug)]
pub(super) struct Sources {
    /// In the order of the configuration.
    list: Vec<Source>,
    ids: SourceIds,
    backlog: Queue<Taken>,
    /// The stream is being imported, so its sources may have copied messages that it no longer has.
    is_imported: bool,
    /// The proposed updates. A message behind one would not count for a source that it removes, and be copied twice.
    updates: usize,
    /// The ids of the sources whose receipt is not logged.
    unlogged: BTreeSet<u32>,
}

impl Sources {
    pub(super) fn new(ids: SourceIds) -> Self {
        Self {
            list: Vec::new(),
            ids,
            backlog: Queue::default(),
            is_imported: false,
            updates: 0,
            unlogged: BTreeSet::new(),
        }
    }

    /// Logs how far the sources have come, because an update is about to be proposed. Further messages wait until
    /// [`Self::finish_update`].
    pub(super) fn prepare_update(&mut self, ctx: &mut Context<'_>, proposer: &mut Proposer) {
        self.record_receipts(ctx, proposer);
        // A restored source has only a position. Without a baseline, its removal would leave no record.
        let (positions, receipts) = (&ctx.state.positions, &ctx.state.notes.receipts);
        let restored =
            self.list.iter().filter(|source| source.kind() == Kind::Source).map(Source::index).filter(
                |index| {
                    positions.get(index).is_some_and(|position| position.sequence > 0)
                        && !positions.baselines().contains_key(*index)
                        && !receipts.contains_key(*index)
                },
            );
        let baselines = restored.map(|index| (index.into(), Baseline::default())).collect();
        record_baselines(ctx, proposer, &baselines);
        self.updates += 1;
    }

    /// The oldest of those updates is applied.
    pub(super) fn finish_update(&mut self) {
        self.updates -= 1;
    }

    /// Starts, updates and removes sources to match the configuration.
    pub(super) fn configure(&mut self, ctx: &mut Context<'_>, proposer: &mut Proposer) {
        let was_imported = std::mem::replace(&mut self.is_imported, ctx.state.rules.is_staged);
        if self.is_imported {
            return;
        }
        let may_have_copied =
            was_imported || ctx.state.facts.identity.predates_baselines(ctx.state.config_version);
        let assumed = if may_have_copied { ctx.state.store.state().into() } else { Baseline::default() };
        let config = ctx.state.facts.config.clone();
        let mirror = config.mirror.iter().map(|mirror| (Kind::Mirror, mirror));
        let (mut old, mut unrecorded) = (std::mem::take(&mut self.list), Baselines::new());
        for (kind, config) in mirror.chain(config.sources.iter().map(|source| (Kind::Source, source))) {
            let index = index_name(config);
            if let Some(at) = old.iter().position(|source| source.kind() == kind && source.index() == index) {
                let mut source = old.swap_remove(at);
                source.reconfigure(&mut source_context(ctx, proposer), config);
                self.list.push(source);
                continue;
            }
            self.ids.0 += 1;
            let position = ctx.state.positions.get(&index).filter(|_| kind == Kind::Source).cloned();
            let receipt = ctx.state.notes.receipts.get(&*index).cloned();
            let recorded = ctx.state.positions.baselines().get(&*index);
            let baseline = recorded.unwrap_or(&assumed).clone();
            if recorded.is_none() && position.as_ref().is_some_and(|position| position.sequence == 0) {
                unrecorded.insert(index.into(), baseline.clone());
            }
            let ctx = &mut source_context(ctx, proposer);
            self.list.push(Source::new(
                ctx,
                self.ids.0,
                kind,
                config.clone(),
                (position.unwrap_or_default(), receipt),
                baseline,
            ));
        }
        self.remove(ctx, proposer, old);
        record_baselines(ctx, proposer, &unrecorded);
    }

    /// Logs the receipts of this turn's messages, in the same entry as the last of them.
    #[inline]
    pub(super) fn record_receipts(&mut self, ctx: &mut Context<'_>, proposer: &mut Proposer) {
        if self.unlogged.is_empty() || ctx.health.unwritable().is_some() {
            return;
        }
        let ids = std::mem::take(&mut self.unlogged);
        let changed = self.list.iter().filter(|source| ids.contains(&source.id()));
        let receipts = changed.filter_map(|source| Some((source.index().into(), source.receipt()?.clone())));
        if let Some(changes) = &Notes::of_receipts(receipts.collect()).encode() {
            proposer.propose(ctx, &Command::Note { changes }, PendingCommand::Background);
        }
    }

    /// Stops all sources because the term ends. The next leader continues them.
    pub(super) fn stop(mut self, ctx: &mut Context<'_>, proposer: &Proposer) -> SourceIds {
        let ctx = &mut source_context(ctx, proposer);
        self.list.iter_mut().for_each(|source| source.stop(ctx));
        self.ids
    }

    pub(super) fn remove_all(&mut self, ctx: &mut Context<'_>, proposer: &Proposer) {
        let all = std::mem::take(&mut self.list);
        self.remove(ctx, proposer, all);
    }

    /// Ends these sources. A durable consumer on an origin stays if a remaining source uses it.
    fn remove(&mut self, ctx: &mut Context<'_>, proposer: &Proposer, removed: Vec<Source>) {
        let in_use: Vec<Bytes> =
            self.list.iter().filter_map(|source| source.lasting_consumer(&ctx.state.facts)).collect();
        for source in removed {
            self.discard_backlog(source.id(), 0);
            self.unlogged.remove(&source.id());
            source.remove(&mut source_context(ctx, proposer), &in_use);
        }
    }

    /// The info of the mirror and of the sources.
    pub(super) fn info(
        &self,
        state: &ReplicatedState,
        now: Timestamp,
    ) -> (Option<StreamSourceInfo>, Vec<StreamSourceInfo>) {
        let of_kind = |kind| self.list.iter().filter(move |source| source.kind() == kind);
        let mirror = of_kind(Kind::Mirror).next().map(|mirror| mirror.info(now, None));
        (
            mirror,
            of_kind(Kind::Source)
                .map(|source| source.info(now, state.positions.get(source.index())))
                .collect(),
        )
    }

    pub(super) fn poll_timeout(&self) -> Option<Timestamp> {
        self.list.iter().map(Source::poll_timeout).min()
    }

    pub(super) fn handle_timeout(&mut self, ctx: &mut Context<'_>, proposer: &Proposer) {
        let ctx = &mut source_context(ctx, proposer);
        self.list.iter_mut().for_each(|source| source.handle_timeout(ctx));
    }

    /// Handles a message on one of the sources' subscriptions. The upper half of `inbox` is the source's id.
    pub(super) fn handle(
        &mut self,
        ctx: &mut Context<'_>,
        proposer: &mut Proposer,
        inbox: u64,
        message: Sourced,
    ) {
        let id = (inbox >> 32) as u32;
        let mut next =
            self.find(id).map(|source| source.handle(&mut source_context(ctx, proposer), inbox, message));
        while let Some(outcome) = next {
            if !matches!(outcome, Outcome::Nothing) || lacks_lineage(&ctx.state) {
                self.record_lineage(ctx, proposer, id);
            }
            match outcome {
                Outcome::Store(message) => {
                    self.unlogged.insert(id);
                    self.receive(ctx, proposer, message);
                }
                Outcome::Skip(sequence) => proposer.propose_skip(ctx, sequence),
                Outcome::Nothing => self.answer_flow_control(ctx, Some(id)),
            }
            next = self.find(id).and_then(|source| source.handle_early(&mut source_context(ctx, proposer)));
        }
    }

    /// Logs the history from which a source is about to take a message, if that has changed.
    fn record_lineage(&mut self, ctx: &mut Context<'_>, proposer: &mut Proposer, id: u32) {
        if let Some(source) = self.find(id)
            && let Some(lineage) = source.take_unrecorded()
            && let Ok(origin) = serde_json::to_vec(&(source.index(), lineage))
        {
            proposer.propose(ctx, &Command::FollowOrigin { origin: &origin }, PendingCommand::Background);
        }
    }

    /// Retries the backlog and answers flow control, because pending commands were applied.
    pub(super) fn entry_applied(&mut self, ctx: &mut Context<'_>, proposer: &mut Proposer) {
        if self.list.is_empty() {
            return;
        }
        let had_backlog = !self.backlog.is_empty();
        while let Some(message) = self.backlog.pop_front() {
            if !self.try_propose(ctx, proposer, &message) {
                let bytes = size(&message);
                return self.backlog.push_front(message, bytes, ctx.limits().queues());
            }
        }
        if had_backlog {
            self.list.iter_mut().for_each(|source| source.postpone(proposer.pending.last_sequence()));
        }
        self.answer_flow_control(ctx, None);
    }

    fn find(&mut self, id: u32) -> Option<&mut Source> {
        self.list.iter_mut().find(|source| source.id() == id)
    }

    /// Answers the flow control requests of one source, or of all, as far as their messages are applied.
    fn answer_flow_control(&mut self, ctx: &mut Context<'_>, id: Option<u32>) {
        if !self.backlog.is_empty() {
            return;
        }
        let applied = ctx.state.store.state().last_sequence;
        for source in self.list.iter_mut().filter(|source| id.is_none_or(|id| id == source.id())) {
            source.stored(ctx.env.effects, applied);
        }
    }

    fn receive(&mut self, ctx: &mut Context<'_>, proposer: &mut Proposer, message: Taken) {
        if self.backlog.is_empty() && self.try_propose(ctx, proposer, &message) {
            return;
        }
        let bytes = size(&message);
        if !ctx.limits().may_queue(self.backlog.bytes(), bytes) {
            return self.refuse(ctx, proposer, &message);
        }
        self.backlog.push_back(message, bytes, ctx.limits().queues());
    }

    /// Proposes, skips or refuses a message. Returns false if it must wait.
    fn try_propose(&mut self, ctx: &mut Context<'_>, proposer: &mut Proposer, fetched: &Taken) -> bool {
        if self.updates > 0 && fetched.kind == Kind::Source {
            return false;
        }
        let mirrored_at = (fetched.kind == Kind::Mirror).then_some(fetched.timestamp);
        if mirrored_at.is_some() && fetched.sequence <= proposer.pending.last_sequence() {
            return true;
        }
        let message = Publish {
            subject: ctx.state.rules.transformed(&fetched.subject).unwrap_or_else(|| fetched.subject.clone()),
            reply: None,
            headers: super::reach::sourced_headers(ctx.state.config(), &fetched.headers),
            payload: fetched.payload.clone(),
        };
        let (view, known) = (proposer.view(ctx), Known::parse(&message.headers));
        let verdict = validate::check_writable(&view, &message).map_err(Rejection::Error).and_then(|()| {
            validate::sourced(&view, &PublishRequest::new(&message, None, &known), mirrored_at)
        });
        match verdict {
            Ok(accepted) if mirrored_at.is_some() => {
                // A mirror keeps the body, even of a counter.
                let command =
                    Store { payload: &message.payload, ..accepted.command(fetched.sequence, &message) };
                proposer.propose_copy(ctx, &command, message.subject.clone());
            }
            Ok(accepted) => {
                proposer.propose_message(ctx, message, accepted, Ack::None);
            }
            Err(Rejection::Wait) => return false,
            Err(Rejection::Duplicate(_)) => {}
            Err(Rejection::Error(error)) => {
                proposer.count_rejection(ctx, &error);
                self.refuse(ctx, proposer, fetched);
            }
        }
        true
    }

    /// Makes the source fetch this message and its later ones again.
    fn refuse(&mut self, ctx: &mut Context<'_>, proposer: &Proposer, message: &Taken) {
        self.discard_backlog(message.source, message.sequence);
        if let Some(source) = self.find(message.source) {
            source.refused(&mut source_context(ctx, proposer), message.sequence);
        }
    }

    /// Drops the waiting messages of a source from this origin sequence on.
    fn discard_backlog(&mut self, source: u32, from: u64) {
        self.backlog.retain(|message| message.source != source || message.sequence < from);
    }
}

/// Makes the mirrors and sources of a stream that has branched ask for its lineage. Their durable consumers survive
/// a branch, and would continue with the messages of another history.
pub(super) fn dismiss_readers(ctx: &mut Context<'_>) {
    if ctx.state.lineages.own.is_none() && !ctx.state.config().metadata.contains_key(LINEAGE) {
        return;
    }
    let configs = ctx.state.consumers.iter().map(|consumer| consumer.config());
    for config in configs.filter(|config| config.ack_policy == AckPolicy::FlowControl) {
        let (subject, headers) = (config.deliver_subject.clone().into(), LEADERSHIP_CHANGE.into());
        ctx.env.effects.push(Effect::Send(Send { subject, reply: None, headers, payload: Bytes::new() }));
    }
}

/// Whether a mirror has sequences of an unknown history, as after a migration. It would not notice a new origin.
fn lacks_lineage(state: &ReplicatedState) -> bool {
    state.config().mirror.is_some()
        && state.lineages.origins.is_empty()
        && state.store.state().last_sequence > 0
}

fn source_context<'a>(ctx: &'a mut Context<'_>, proposer: &Proposer) -> source::Context<'a> {
    source::Context {
        outside: ctx.env.outside,
        effects: ctx.env.effects,
        facts: &ctx.state.facts,
        lineages: &ctx.state.lineages,
        store: &*ctx.state.store,
        state: ctx.state.store.state(),
        last_sequence: proposer.pending.last_sequence(),
    }
}

fn size(message: &Taken) -> usize {
    message.subject.len() + message.headers.len() + message.payload.len()
}

/// Logs where these sources begin while they have no position.
fn record_baselines(ctx: &mut Context<'_>, proposer: &mut Proposer, baselines: &Baselines) {
    if !baselines.is_empty()
        && let Ok(baselines) = serde_json::to_vec(baselines)
    {
        proposer.propose(ctx, &Command::StartSources { baselines: &baselines }, PendingCommand::Background);
    }
}
