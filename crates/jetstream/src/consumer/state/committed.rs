//! A consumer as the applied commands produce it.

use std::ops::Range;
use std::sync::Arc;

use api::jetstream::consumer::AckPolicy;
use store::stream::{Removed, StreamStore};

use super::apply::{Applied, Transition};
use super::backlog::Backlog;
use super::command::{Operation, Operations};
use super::definition::Definition;
use super::displaced::Displaced;
use super::format::FormatError;
use super::job::Event;
use super::progress::State;
use super::replays::ReplayChange;
use super::report::Report;
use super::update::Update;
use crate::consumer::context::{Context, RemoveReason};

#[derive(Debug)]
pub(crate) struct Committed {
    definition: Arc<Definition>,
    state: State,
    /// It is not maintained while this replica leads.
    report: Report,
    displaced: Displaced,
    /// The state changed since the last checkpoint.
    dirty: bool,
    /// Its creation has not been announced, so its first leader reports whether it starts paused.
    fresh: bool,
}

impl Committed {
    /// `is_new` is false for a consumer from a checkpoint.
    pub(crate) fn new(definition: Arc<Definition>, state: State, is_new: bool) -> Self {
        Self {
            definition,
            report: Report::of(&state),
            state,
            displaced: Displaced::default(),
            dirty: is_new,
            fresh: is_new,
        }
    }

    pub(crate) fn definition(&self) -> &Arc<Definition> {
        &self.definition
    }

    pub(crate) fn state(&self) -> &State {
        &self.state
    }

    pub(crate) fn report(&self) -> &Report {
        &self.report
    }

    pub(crate) fn displaced(&self) -> &Displaced {
        &self.displaced
    }

    /// Whether the state changed since the last call.
    pub(crate) fn take_dirty(&mut self) -> bool {
        std::mem::take(&mut self.dirty)
    }

    /// Whether the creation had yet to be announced.
    pub(crate) fn take_fresh(&mut self) -> bool {
        std::mem::take(&mut self.fresh)
    }

    /// Whether a new leader removes the consumer instead of continuing it. It creates a durable again.
    ///
    /// A mirror or source detects loss by delivery numbers, which an unlogged consumer would reuse.
    pub(crate) fn ends_with_leader(&self, ctx: &Context<'_>) -> bool {
        let (config, is_logged) = (&self.definition.config, self.definition.is_logged(ctx));
        // A stream with several replicas is down to one while it replaces the others.
        let is_kept = ctx.facts.replicated
            || ctx.facts.inherits_consumers
            || self.state.has_replayed_jobs()
            || is_logged && ctx.facts.config.num_replicas > 1;
        // A fresh consumer comes from a backup, not from before a restart.
        config.direct && !is_logged || config.mem_storage && !is_kept && !self.fresh
    }

    /// The backlog, counted without the leader's cache.
    pub(crate) fn num_pending(&self, ctx: &mut Context<'_>) -> u64 {
        let mut backlog = Backlog::new(self.state.delivered.stream.saturating_add(1), &self.state);
        backlog.num_pending(ctx, &self.definition.settings.filter, &self.state)
    }

    pub(crate) fn apply(
        &mut self,
        store: &dyn StreamStore,
        command: &[u8],
        is_follower: bool,
    ) -> Result<Applied, FormatError> {
        self.dirty = true;
        let transition = Transition::new(&mut self.state, store, self.definition.is_unacknowledged());
        let applied = transition.run(command, is_follower.then_some(&mut self.report))?;
        if self.definition.settings.limits_keys() {
            let operations = Operations::read(command)?;
            if operations.generation == self.state.generation {
                self.displaced.observe(&self.definition.settings, &self.state, operations);
            }
        }
        Ok(applied)
    }

    /// The sequence up to which a valid command acknowledges all messages, if they are more than `count`.
    #[inline]
    pub(crate) fn large_ack(&self, command: &[u8], count: u64) -> Option<u64> {
        let state = &self.state;
        let acks_all = matches!(self.definition.settings.ack, AckPolicy::All | AckPolicy::FlowControl);
        if !acks_all || state.pending.len().max(state.exhausted.len()) as u64 <= count {
            return None;
        }
        let mut last = 0;
        for operation in Operations::read(command).ok().filter(|read| read.generation == state.generation)? {
            if let Operation::AckedUpTo { sequence } = operation.ok()? {
                last = last.max(sequence);
            }
        }
        (state.ack_step_end(last, count) < last).then_some(last)
    }

    /// The messages that a command acknowledges one by one.
    pub(crate) fn explicit_acks(&self, command: &[u8]) -> Vec<Range<u64>> {
        let current = Operations::read(command).ok().filter(|read| read.generation == self.state.generation);
        let acked = |operation| match operation {
            Ok(Operation::Acked { first, count }) => Some(first..first + count),
            _ => None,
        };
        current.into_iter().flatten().filter_map(acked).collect()
    }

    /// Acknowledges the messages up to this one.
    pub(crate) fn apply_acks(&mut self, store: &dyn StreamStore, last: u64) -> Applied {
        self.dirty = true;
        Transition::new(&mut self.state, store, false).run_acks(last)
    }

    pub(crate) fn remove(&mut self, removed: &Removed, reason: RemoveReason) {
        let sequence = removed.sequence;
        if self.state.covers(sequence) && self.state.is_holding() {
            self.dirty = true;
            if let Some(pending) = self.state.pending.get(&sequence) {
                self.displaced.insert(&self.definition.settings, sequence, Some(&removed.subject), *pending);
            }
            if let Some(change) = self.state.apply(sequence, &Event::Remove) {
                self.report.follow_removal(&self.state, change, reason);
            }
        }
    }

    pub(crate) fn replay(&mut self, change: &ReplayChange) {
        self.dirty = true;
        self.state.replay(change);
    }

    /// See [`State::reclaim`].
    pub(crate) fn reclaim(&mut self, job: u64, is_wanted: bool) -> bool {
        let is_reclaimed = self.state.reclaim(job, is_wanted);
        if is_reclaimed {
            self.dirty = true;
            self.report.limit_floor(&self.state);
        }
        is_reclaimed
    }

    pub(crate) fn purge(&mut self, up_to: u64) {
        self.dirty = true;
        for (sequence, pending) in self.state.pending.range(..=up_to) {
            self.displaced.insert(&self.definition.settings, *sequence, None, *pending);
        }
        self.state.purge(up_to);
        self.report.finished(&self.state, up_to);
    }

    pub(crate) fn update(&mut self, update: &Update) {
        let Definition { name, created, config, .. } = &*self.definition;
        if config.filters() != update.config().filters() {
            self.report.forget_skipped();
        }
        self.definition = Definition::new(Arc::clone(name), *created, Arc::clone(update.config()));
        if update.refilter(&mut self.state) {
            self.report.limit_floor(&self.state);
        }
        self.dirty = true;
    }

    /// Changes the state outside of commands, as a reset or a restore does. The report starts again.
    pub(crate) fn rewrite<R>(&mut self, change: impl FnOnce(&Definition, &mut State) -> R) -> R {
        let result = change(&self.definition, &mut self.state);
        (self.report, self.dirty) = (Report::of(&self.state), true);
        self.displaced = Displaced::default();
        result
    }

    /// Takes over the report of a leader that steps down, without its uncommitted changes.
    pub(crate) fn resume_report(&mut self, report: &Report, working: &State) {
        self.report = *report;
        if working.delivered != self.state.delivered {
            // These positions lie beyond deliveries that are now undone. The log restores them if those commit.
            self.report.forget_skipped();
        }
        self.report.limit_floor(&self.state);
    }
}
