//! The state machine of one consumer: deliveries, acknowledgements and redeliveries.
//!
//! Every replica holds the committed state, which only applied commands change. The `Leader` adds clients, timers and
//! a copy of the state that runs ahead of the log. Its changes become one command per turn, and stepping down discards
//! it. `Consumer` applies each change to the committed state and then tells the leader.

mod context;
mod identity;
mod leader;
mod replay;
mod state;
mod stored;
mod subjects;

use std::sync::Arc;

use api::ApiError;
use api::jetstream::advisory::Action;
use api::jetstream::consumer::{ConsumerConfig, ConsumerInfo};
use bytes::Bytes;
use store::Timestamp;
use store::stream::{Error as StoreError, Filter, Removed, StreamStore};

pub(crate) use context::Loss;
pub use context::{Context, RemoveReason};
pub use identity::Identity;
pub use leader::Leader;
pub use leader::ack::Acknowledgement;
pub(crate) use leader::handover::BatchProgress;
pub use leader::handover::{Clients, HANDOVER_BYTES_MAX, Handover, HandoverWriter, cancel_handover};
pub(crate) use leader::job_query::JobQuery;
pub use leader::wire::{CONSUMER_DELETED, LEADERSHIP_CHANGE};
pub(crate) use replay::{Admission, Author};
pub use state::apply::Applied;
pub use state::backup::{DocumentError, ListingRoom};
pub use state::checkpoint::StateError;
pub use state::format::FormatError;
pub(crate) use state::initial_list::Size;
pub(crate) use state::listing::Listing;
pub use state::progress::Position;
pub(crate) use state::replays::{ReplayChange, receipt};
pub(crate) use state::sequences::Sequences;
pub(crate) use state::settings::{filter_of, is_ordered, is_queue_worker};
pub use state::start::Start;
pub use state::update::Update;
pub use subjects::{AckSubject, AckTokens, FlowControlSubject};

use state::committed::Committed;
use state::definition::Definition;
use state::progress::State;
use state::replays::Replays;
use state::report::Report;

use crate::limits::Limits;

use crate::waiting::{KEYED_BYTES, SET_COPIES, Standby};

/// The work of handling one removed message, in the unit of the store's meter.
const REMOVAL_WORK: usize = 2;

/// A consumer.
#[derive(Debug)]
pub struct Consumer {
    committed: Committed,
    leader: Option<Box<Leader>>,
    standby: Standby,
}

impl Consumer {
    /// Creates a consumer from a start whose steps have been taken. Replicas that do so at the same log index get
    /// the same state.
    pub fn started(name: Arc<str>, config: Arc<ConsumerConfig>, created: Timestamp, start: &Start) -> Self {
        Self::new(Definition::new(name, created, config), start.state(), true)
    }

    fn new(definition: Arc<Definition>, state: State, is_new: bool) -> Self {
        Self {
            committed: Committed::new(definition, state, is_new),
            leader: None,
            standby: Standby::default(),
        }
    }

    /// The name.
    pub fn name(&self) -> &str {
        &self.committed.definition().name
    }

    /// The configuration.
    pub fn config(&self) -> &Arc<ConsumerConfig> {
        &self.committed.definition().config
    }

    /// The subjects that it delivers.
    pub fn filter(&self) -> &Filter {
        &self.committed.definition().settings.filter
    }

    /// Whether a key rule limits the unfinished jobs of its keys.
    pub(crate) fn limits_backlogs(&self) -> bool {
        self.committed.definition().settings.rules.as_ref().is_some_and(|rules| rules.limits_backlogs)
    }

    /// The state that the applied commands produce.
    pub(crate) fn committed(&self) -> &Committed {
        &self.committed
    }

    /// `None` on a follower.
    pub fn leader(&self) -> Option<&Leader> {
        self.leader.as_deref()
    }

    /// Calls the leader. A follower ignores the input, and returns the default.
    pub fn on_leader<R: Default>(&mut self, call: impl FnOnce(&mut Leader) -> R) -> R {
        self.leader.as_deref_mut().map(call).unwrap_or_default()
    }

    /// The newest state and report, which include the leader's uncommitted changes.
    fn view(&self) -> (&State, &Report) {
        self.leader().map_or_else(|| (self.committed.state(), self.committed.report()), Leader::view)
    }

    /// The reported ack floor.
    pub fn ack_floor(&self) -> Position {
        self.view().1.floor
    }

    /// The last delivery.
    pub fn delivered(&self) -> Position {
        self.view().0.delivered
    }

    /// Whether its state refers to any message: pending, exhausted, parked or an initial value.
    pub fn is_holding(&self) -> bool {
        self.view().0.is_holding() || self.committed.state().is_holding()
    }

    /// Whether a dead letter is unconfirmed.
    pub(crate) fn has_dead_letters(&self) -> bool {
        self.view().0.has_dead_letters()
    }

    /// The number of unfinished replayed jobs.
    pub(crate) fn replayed_jobs(&self) -> usize {
        self.view().0.replays().map_or(0, |own| own.jobs().len())
    }

    /// Whether an ack is for a replayed job, which need not be of the stream's history.
    pub(crate) fn is_replayed(&self, ack: AckTokens) -> bool {
        self.view().0.alias_of(ack).is_some()
    }

    /// Whether the stream must keep the message for this consumer, according to the committed state.
    pub fn needs(&self, sequence: u64, subject: &[u8]) -> bool {
        self.filter().matches(subject)
            && self.committed.state().needs(sequence, self.committed.definition().is_unacknowledged())
    }

    /// It needs no message before this sequence, and holds none for a dead letter.
    pub(crate) fn first_needed(&self) -> u64 {
        let state = self.committed.state();
        let done = if self.committed.definition().is_unacknowledged() {
            state.applied
        } else {
            state.delivered.stream
        };
        state.first_held().filter(|first| *first <= done).unwrap_or_else(|| done.saturating_add(1))
    }

    /// The reply subjects of the pull requests that wait for a message or for its commit. They may repeat.
    pub fn pull_replies(&self) -> impl Iterator<Item = &[u8]> {
        self.leader().filter(|_| self.config().is_pull()).into_iter().flat_map(Leader::pull_replies)
    }

    /// The consumer's info, without the cluster section, which the engine adds.
    pub fn info(&mut self, ctx: &mut Context<'_>) -> ConsumerInfo {
        let ((newest, report), definition) = (self.view(), self.committed.definition());
        let mut info = state::info::describe(ctx, definition, newest, report);
        match &mut self.leader {
            Some(leader) => leader.describe(ctx, &definition.settings, &mut info),
            // Dashboards add up the backlog over all servers, so followers report none, like those of nats-server.
            None if ctx.facts.replicated => {}
            None => info.num_pending = self.committed.num_pending(ctx),
        }
        info
    }

    /// Announces that the consumer was created or deleted.
    pub(crate) fn advise_action(&self, ctx: &mut Context<'_>, action: Action) {
        leader::advisory::action(ctx, self.committed.definition(), action);
    }

    /// Another replica has announced the consumer's creation.
    pub(crate) fn mark_announced(&mut self) {
        self.committed.take_fresh();
    }

    /// Tells a mirror or source to replace this consumer without waiting for missed heartbeats.
    pub(crate) fn dismiss_receiver(&self, ctx: &mut Context<'_>) {
        if self.config().direct && !self.config().is_pull() {
            leader::wire::send_status(ctx, self.config().deliver_subject.clone().into(), LEADERSHIP_CHANGE);
        }
    }

    /// Charges a follower for the memory that it needs to become the leader, and every replica for the initial values and
    /// the replayed jobs. A new leader reads the keys of parked jobs only as far as its memory allows.
    pub(crate) fn charge_standby(&mut self, limits: &Limits) {
        let (state, is_keyed) = (self.committed.state(), self.committed.definition().settings.parks());
        let (pending, sets) =
            if self.leader.is_some() { (0, 0) } else { (state.pending.len(), state.set_bytes()) };
        let keys = if is_keyed { pending * KEYED_BYTES } else { 0 };
        let rules = self.committed.definition().settings.rules.as_ref();
        let bytes = keys
            + rules.map_or(0, |own| own.bytes(self.leader.is_some()))
            + SET_COPIES * sets
            + state.replays().map_or(0, Replays::bytes);
        self.standby.set(limits, pending, bytes as u64 + self.initial_bytes());
    }

    /// The charge for its initial values.
    #[inline]
    pub(crate) fn initial_bytes(&self) -> u64 {
        match (&self.committed.state().initial, &self.view().0.initial) {
            (Some(initial), _) => Size::of(&initial.sequences).committed(),
            (None, Some(initial)) => Size::of(&initial.sequences).memory,
            (None, None) => 0,
        }
    }

    /// Gives the leader of a new consumer initial values that the committed state does not have.
    pub(crate) fn list_on_leader(&mut self, ctx: &Context<'_>, listing: &Listing) {
        let initial = listing.initial_values(ctx.store.state().last_sequence);
        self.on_leader(|leader| leader.handle_listed(initial));
        self.charge_standby(ctx.outside.limits());
    }

    /// Becomes the leader.
    pub fn lead(&mut self, ctx: &mut Context<'_>) {
        let is_fresh = self.committed.take_fresh();
        self.leader = Some(Box::new(Leader::new(ctx, &self.committed, is_fresh)));
        self.charge_standby(ctx.outside.limits());
    }

    /// Becomes the leader at the start of a term. An only copy may have started from an earlier disk image, so a mirror
    /// or source has to show its receipt before it can acknowledge anything.
    pub(crate) fn resume(&mut self, ctx: &mut Context<'_>) {
        self.lead(ctx);
        if self.config().sourcing && !ctx.facts.replicated {
            self.on_leader(|leader| leader.dismiss_reader(ctx));
        }
    }

    /// Becomes a follower. Waiting pull requests end, and uncommitted changes are discarded.
    pub fn step_down(&mut self, ctx: &mut Context<'_>) {
        if let Some(leader) = self.leader.take() {
            let (working, report) = leader.view();
            self.committed.resume_report(report, working);
            leader.close(ctx, false);
            self.charge_standby(ctx.outside.limits());
        }
    }

    /// Ends the waiting pull requests of a deleted consumer.
    pub fn shut(&mut self, ctx: &mut Context<'_>) {
        if let Some(leader) = self.leader.take() {
            leader.close(ctx, true);
        }
    }

    /// Moves the clients into a handover, and logs the position.
    pub fn export(&mut self, ctx: &mut Context<'_>, id: u64, out: &mut HandoverWriter) {
        if let Some(leader) = self.leader.as_mut().filter(|_| !self.committed.ends_with_leader(ctx)) {
            leader.export(&self.committed, id, out, ctx.now());
        }
    }

    /// Takes over exported clients. Their pull requests go before those that have reached this leader already.
    pub fn import(&mut self, ctx: &mut Context<'_>, clients: Clients) {
        match &mut self.leader {
            Some(leader) => leader.import(clients),
            None => clients.end(ctx.effects, LEADERSHIP_CHANGE),
        }
    }

    /// Delivers until the meter is spent. Returns true if more can be delivered.
    pub fn deliver(&mut self, ctx: &mut Context<'_>) -> bool {
        let has_more = self.leader.as_mut().is_some_and(|leader| leader.deliver(ctx, &self.committed));
        // No command follows the deliveries from a list that only the leader has.
        if self.standby.is_charged() {
            self.charge_standby(ctx.outside.limits());
        }
        has_more
    }

    /// Runs the timers that are due.
    pub fn handle_timeout(&mut self, ctx: &mut Context<'_>) {
        if let Some(leader) = &mut self.leader {
            leader.handle_timeout(ctx, &self.committed);
        }
    }

    /// Applies a command. `live` means that this replica proposed it and still leads.
    pub fn apply(
        &mut self,
        ctx: &mut Context<'_>,
        command: &[u8],
        live: bool,
    ) -> Result<Applied, FormatError> {
        let applied = self.committed.apply(ctx.store, command, self.leader.is_none())?;
        if let Some(leader) = &mut self.leader {
            leader.handle_applied(ctx, &self.committed, &applied, live);
        }
        self.charge_standby(ctx.outside.limits());
        Ok(applied)
    }

    /// Applies a `Command::Replay`.
    pub(crate) fn apply_replay(&mut self, ctx: &Context<'_>, change: &ReplayChange) {
        self.committed.replay(change);
        self.on_leader(|leader| leader.working.replay(change));
        self.charge_standby(ctx.outside.limits());
    }

    /// Finishes about `count` messages of a [large ack](Committed::large_ack). Returns whether those were the last.
    pub(crate) fn apply_ack_step(&mut self, ctx: &Context<'_>, last: u64, count: u64) -> (Applied, bool) {
        let end = self.committed.state().ack_step_end(last, count.max(1));
        let applied = self.committed.apply_acks(ctx.store, end);
        self.on_leader(|leader| leader.working.follow_deferred_ack(end, false));
        self.charge_standby(ctx.outside.limits());
        (applied, end == last)
    }

    /// Handles the removal of one message.
    pub fn handle_removed(&mut self, ctx: &mut Context<'_>, removed: &Removed, reason: RemoveReason) {
        ctx.store.meter().charge(REMOVAL_WORK);
        self.committed.remove(removed, reason);
        self.on_leader(|leader| leader.handle_removed(ctx, removed, reason));
        self.charge_standby(ctx.outside.limits());
    }

    /// Handles the removal of messages, given in ascending order. The cost follows their number or that of
    /// the held ones among them, whichever is smaller.
    pub fn handle_removed_many(&mut self, ctx: &mut Context<'_>, removed: &[Removed], reason: RemoveReason) {
        let (Some(first), Some(last)) = (removed.first(), removed.last()) else { return };
        let states = [self.committed.state()].into_iter().chain(self.leader().map(|leader| leader.view().0));
        let held = states.flat_map(|state| state.held(first.sequence..=last.sequence));
        let mut held = Vec::from_iter(held.take(removed.len()));
        if held.len() == removed.len() {
            held = removed.iter().map(|message| message.sequence).collect();
        } else if reason == RemoveReason::Limits {
            self.on_leader(|leader| leader.count_removed(removed));
        }
        held.sort_unstable();
        held.dedup();
        for sequence in held {
            if let Ok(at) = removed.binary_search_by_key(&sequence, |message| message.sequence) {
                self.handle_removed(ctx, &removed[at], reason);
            }
        }
        self.on_leader(|leader| leader.handle_removed_together(removed));
    }

    /// Handles the removal of all messages up to this one.
    pub fn handle_purged(&mut self, ctx: &mut Context<'_>, up_to: u64) {
        self.committed.purge(up_to);
        self.on_leader(|leader| leader.handle_purged(ctx, up_to));
        self.charge_standby(ctx.outside.limits());
    }

    /// Handles a change of the stream's retention policy.
    pub(crate) fn handle_retention(&mut self, ctx: &mut Context<'_>) {
        if let Some(leader) = &mut self.leader {
            leader.handle_retention(ctx, &self.committed);
        }
    }

    /// Begins to apply a configuration in steps. Nothing changes before `finish_update`.
    pub fn begin_update(&self, config: Arc<ConsumerConfig>) -> Update {
        let committed = self.committed.state();
        let listed = if committed.initial.is_some() { committed } else { self.view().0 };
        Update::new(self.config(), committed, listed, config)
    }

    /// Applies a configuration whose steps have been taken.
    pub fn finish_update(&mut self, ctx: &mut Context<'_>, update: Update) {
        self.committed.update(&update);
        if let Some(leader) = &mut self.leader {
            leader.handle_update(ctx, self.committed.definition(), &update);
        }
        self.charge_standby(ctx.outside.limits());
    }

    /// Takes over the jobs of a work queue that another consumer has left unfinished, each with its subject.
    pub(crate) fn reclaim(&mut self, jobs: &[(u64, Bytes)]) {
        let mut jobs = Vec::from_iter(jobs.iter().map(|(job, own)| (*job, self.filter().matches(own))));
        jobs.retain(|(job, is_wanted)| self.committed.reclaim(*job, *is_wanted));
        self.on_leader(|leader| leader.working.reclaim(&jobs));
    }

    /// Validates a reset to `sequence`, and returns the start. Zero stands for the message after the ack floor.
    pub fn check_reset(&self, ctx: &Context<'_>, sequence: u64) -> Result<u64, ApiError> {
        self.committed.definition().check_reset(ctx, sequence, self.ack_floor())
    }

    /// Begins a reset to `sequence` in steps. Nothing changes before `finish_reset`.
    pub fn begin_reset(&self, store: &dyn StreamStore, sequence: u64) -> Result<Start, StoreError> {
        Start::reset(store, self.committed.definition(), sequence)
    }

    /// Completes a reset whose steps have been taken. It forgets all deliveries, and starts a new generation of
    /// commands. Replayed jobs have no other copy, so they are delivered again.
    pub fn finish_reset(&mut self, ctx: &mut Context<'_>, start: Start) {
        self.committed.rewrite(|_, state| {
            let replays = state.dead_letters.take().map(|log| log.replays);
            *state = State { generation: state.generation + 1, ..start.state() };
            if let Some(mut replays) = replays {
                replays.count = 0;
                state.adopt_replays(replays);
            }
        });
        if let Some(leader) = &mut self.leader {
            leader.handle_reset(ctx, &self.committed);
        }
        self.charge_standby(ctx.outside.limits());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_leader_is_small() {
        let config = size_of::<ConsumerConfig>();
        let sizes = [size_of::<Consumer>(), size_of::<Leader>(), size_of::<Definition>(), config];
        assert!(sizes.iter().sum::<usize>() <= 1_808, "{sizes:?}");
    }
}
