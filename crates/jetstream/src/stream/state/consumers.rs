//! The consumers of a stream, indexed by name, subject filter and deadline, so that idle ones cost nothing.
//!
//! Every consumer in `slots` is in `names`, and either in `filtered` under each of its filters or in
//! `unindexed`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::sync::{Arc, Weak};

use api::jetstream::advisory::Action;
use api::jetstream::consumer::DeliverPolicy;
use api::jetstream::stream::Retention;
use bytes::{Bytes, BytesMut};
use hashbrown::HashMap;
use store::Timestamp;
use store::stream::work::{self, Work};
use store::stream::{ColdRead, Filter, Removed};
use subject::{Sublist, Visitor};

use crate::command::{encode_consumer, encode_queue_consumer};
use crate::consumer::{
    Applied, CONSUMER_DELETED, Consumer, Context, FormatError, Handover, HandoverWriter, Leader, Loss,
    RemoveReason, Update,
};
use crate::effect::Effect;
use crate::limits::Limits;

/// From this many consumers on, subjects are matched with the trie instead of one by one.
const TRIE_MIN: usize = 8;
/// Up to this many consumers with waiting clients are matched one by one, however many others exist.
const SCAN_MAX: usize = 32;
/// Above this many removed messages and affected consumers, each consumer is notified once for all.
const BULK_MIN: usize = 16;

#[derive(Debug)]
struct Slot {
    consumer: Consumer,
    /// Its key in `timeouts`.
    timeout: Option<Timestamp>,
    /// Its deletion is proposed.
    deleting: bool,
    /// It is in the last checkpoint.
    saved: bool,
    /// It is in `reading`.
    is_reading: bool,
}

/// All consumers of a stream.
#[derive(Debug, Default)]
pub(crate) struct Consumers {
    slots: BTreeMap<u64, Slot>,
    names: HashMap<Arc<str>, u64>,
    /// The numbers of direct consumers, which the API hides, and of internal ones, which no limit counts.
    hidden: usize,
    internal: usize,
    /// The number of consumers whose key rules limit backlogs.
    limiting: usize,
    /// A consumer has begun to count its keys' backlogs, and has yet to learn of the proposed messages.
    lacks_proposed: bool,
    next_id: u64,
    /// The consumers serve clients. It affects advisories and deliveries, never committed state.
    is_leading: bool,
    uncharged: Vec<u64>,
    filtered: Sublist<u64>,
    /// Consumers that are not in the trie.
    unindexed: BTreeSet<u64>,
    /// Consumers that may hold messages of an earlier filter.
    refiltered: BTreeSet<u64>,
    /// The highest sequence of those messages.
    refiltered_up_to: u64,
    /// The jobs that the workers of a work queue had in flight when their filters changed, each with its worker. An entry
    /// stays until its job leaves the stream.
    left_over: BTreeSet<(u64, u64)>,
    /// The deliver subjects of push consumers, with their ids.
    pushing: BTreeSet<(Box<[u8]>, u64)>,
    /// Consumers with a waiting client. Only they are notified of new messages; the others search when a
    /// client arrives.
    waited_for: BTreeSet<u64>,
    /// Consumers that may have messages to deliver.
    ready: BTreeSet<u64>,
    /// Consumers that wait for the disk, in the order of their reads.
    reading: VecDeque<(u64, Weak<ColdRead>)>,
    /// The first to deliver in the next turn.
    cursor: u64,
    /// Consumers that may have a command to propose.
    touched: BTreeSet<u64>,
    timeouts: BTreeSet<(Timestamp, u64)>,
    /// Names of consumers of the last checkpoint that were deleted since.
    deleted: Vec<Box<str>>,
}

/// A push consumer's key in `pushing`.
fn pushed(id: u64, consumer: &Consumer) -> Option<(Box<[u8]>, u64)> {
    let config = consumer.config();
    (!config.is_pull()).then(|| (config.deliver_subject.as_bytes().into(), id))
}

/// Collects the ids that match in the trie.
struct Ids(Vec<u64>);

impl<'a> Visitor<'a, u64> for Ids {
    fn plain(&mut self, values: &'a [u64]) {
        self.0.extend_from_slice(values);
    }

    fn queue(&mut self, _name: &'a [u8], values: &'a [u64]) {
        self.0.extend_from_slice(values);
    }
}

impl Consumers {
    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// The consumers, oldest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Consumer> {
        self.slots.values().map(|slot| &slot.consumer)
    }

    /// The id of the consumer with this name.
    pub(crate) fn find(&self, name: &str) -> Option<u64> {
        self.names.get(name).copied()
    }

    pub(crate) fn get(&self, id: u64) -> Option<&Consumer> {
        self.slots.get(&id).map(|slot| &slot.consumer)
    }

    /// The id of the next consumer.
    pub(crate) fn next_id(&self) -> u64 {
        self.next_id
    }

    pub(crate) fn set_next_id(&mut self, id: u64) {
        self.next_id = id;
    }

    /// Adds a consumer from a checkpoint.
    pub(crate) fn insert_restored(&mut self, id: u64, consumer: Consumer) {
        // The checkpoint does not record whether its filter has changed.
        if consumer.is_holding() {
            self.refiltered.insert(id);
            self.refiltered_up_to = self.refiltered_up_to.max(consumer.delivered().stream);
        }
        self.insert_slot(
            id,
            Slot { consumer, timeout: None, deleting: false, is_reading: false, saved: true },
        );
        self.note_left_over(id);
    }

    /// Charges the consumers that were inserted since the last call. They update their charges themselves.
    #[inline]
    pub(crate) fn charge_inserted(&mut self, limits: &Limits) {
        for id in std::mem::take(&mut self.uncharged) {
            self.slots.get_mut(&id).into_iter().for_each(|slot| slot.consumer.charge_standby(limits));
        }
    }

    fn insert_slot(&mut self, id: u64, slot: Slot) {
        self.uncharged.push(id);
        let consumer = &slot.consumer;
        self.next_id = self.next_id.max(id + 1);
        self.index(id, consumer.filter());
        self.pushing.extend(pushed(id, consumer));
        self.names.insert(consumer.name().into(), id);
        self.limiting += usize::from(consumer.limits_backlogs());
        // An update cannot change these properties.
        self.hidden += usize::from(consumer.config().direct);
        self.internal += usize::from(consumer.config().is_internal());
        self.slots.insert(id, slot);
    }

    /// Adds a new consumer, and starts it if this replica leads.
    pub(crate) fn insert(&mut self, ctx: &mut Context<'_>, id: u64, mut consumer: Consumer) {
        if !self.is_leading {
            consumer.mark_announced();
        }
        ctx.effects.push(Effect::ConsumerAdded(consumer.name().into(), id, Arc::clone(consumer.config())));
        self.insert_slot(
            id,
            Slot { consumer, timeout: None, deleting: false, is_reading: false, saved: false },
        );
        if self.is_leading {
            self.call(ctx, id, |consumer, ctx| {
                consumer.lead(ctx);
                consumer.advise_action(ctx, Action::Create);
            });
        }
    }

    /// Removes a consumer. The leader publishes an advisory.
    pub(crate) fn delete(&mut self, ctx: &mut Context<'_>, id: u64) -> Option<Consumer> {
        self.remove(ctx, id, self.is_leading)
    }

    /// Removes a consumer without an advisory.
    pub(crate) fn forget(&mut self, ctx: &mut Context<'_>, id: u64) -> Option<Consumer> {
        self.remove(ctx, id, false)
    }

    fn remove(&mut self, ctx: &mut Context<'_>, id: u64, advises: bool) -> Option<Consumer> {
        let mut slot = self.slots.remove(&id)?;
        slot.consumer.shut(ctx);
        if advises {
            slot.consumer.advise_action(ctx, Action::Delete);
        }
        self.names.remove(slot.consumer.name());
        self.hidden -= usize::from(slot.consumer.config().direct);
        self.internal -= usize::from(slot.consumer.config().is_internal());
        self.limiting -= usize::from(slot.consumer.limits_backlogs());
        self.unindex(id, slot.consumer.filter());
        if let Some(pushed) = pushed(id, &slot.consumer) {
            self.pushing.remove(&pushed);
        }
        self.refiltered.remove(&id);
        self.waited_for.remove(&id);
        self.ready.remove(&id);
        self.touched.remove(&id);
        if let Some(timeout) = slot.timeout {
            self.timeouts.remove(&(timeout, id));
        }
        ctx.effects.push(Effect::ConsumerRemoved(slot.consumer.name().into()));
        // Short-lived consumers leave no trace in checkpoints.
        if slot.saved {
            self.deleted.push(slot.consumer.name().into());
        }
        Some(slot.consumer)
    }

    fn index(&mut self, id: u64, filter: &Filter) {
        let Filter::Any(patterns) = filter else {
            self.unindexed.insert(id);
            return;
        };
        for pattern in patterns.iter() {
            if self.filtered.insert(pattern, None, id).is_err() {
                // A filter that the trie refuses is matched directly.
                self.unindex(id, filter);
                self.unindexed.insert(id);
                return;
            }
        }
    }

    fn unindex(&mut self, id: u64, filter: &Filter) {
        self.unindexed.remove(&id);
        if let Filter::Any(patterns) = filter {
            for pattern in patterns.iter() {
                self.filtered.remove(pattern, None, |other| *other == id);
            }
        }
    }

    /// Calls a consumer, then updates the indexes of its readiness and deadline.
    pub(crate) fn call<R>(
        &mut self,
        ctx: &mut Context<'_>,
        id: u64,
        f: impl FnOnce(&mut Consumer, &mut Context<'_>) -> R,
    ) -> Option<R> {
        work::count(Work::Entry);
        let consumer = &mut self.slots.get_mut(&id)?.consumer;
        let (result, is_ready) = (f(consumer, ctx), consumer.leader().is_some_and(Leader::is_ready));
        self.lacks_proposed |= consumer.on_leader(Leader::asks_for_proposed);
        self.touched.insert(id);
        if is_ready {
            self.ready.insert(id);
        }
        self.arm(id);
        self.note_waiting(id);
        Some(result)
    }

    /// Applies a consumer's own command. Returns `None` if the consumer no longer exists.
    pub(crate) fn apply(
        &mut self,
        ctx: &mut Context<'_>,
        id: u64,
        command: &[u8],
    ) -> Option<Result<Applied, FormatError>> {
        let is_leading = self.is_leading;
        self.call(ctx, id, |consumer, ctx| {
            let applied = consumer.apply(ctx, command, is_leading)?;
            if applied.sets_signer {
                // The driver's record of a durable includes the key.
                ctx.effects.push(Effect::ConsumerAdded(
                    consumer.name().into(),
                    id,
                    Arc::clone(consumer.config()),
                ));
            }
            Ok(applied)
        })
    }

    /// Records whether a client waits for the consumer's messages.
    fn note_waiting(&mut self, id: u64) {
        if self.get(id).and_then(Consumer::leader).is_some_and(Leader::follows_appends) {
            self.waited_for.insert(id);
        } else {
            self.waited_for.remove(&id);
        }
    }

    /// Records an earlier deadline. A postponed one is noticed when the old one fires.
    fn arm(&mut self, id: u64) {
        let Some(slot) = self.slots.get_mut(&id) else { return };
        let Some(timeout) = slot.consumer.leader().and_then(Leader::poll_timeout) else { return };
        if slot.timeout.is_some_and(|armed| armed <= timeout) {
            return;
        }
        if let Some(armed) = slot.timeout.replace(timeout) {
            self.timeouts.remove(&(armed, id));
        }
        self.timeouts.insert((timeout, id));
    }

    /// Gives a consumer a new configuration and updates the indexes. Returns its previous filter.
    pub(crate) fn update(&mut self, ctx: &mut Context<'_>, id: u64, update: Update) -> Option<Filter> {
        let indexed = |consumer: &Consumer| {
            (consumer.filter().clone(), pushed(id, consumer), consumer.limits_backlogs())
        };
        let (before, pushed_before, was_limiting) = self.get(id).map(indexed)?;
        self.call(ctx, id, |consumer, ctx| {
            consumer.finish_update(ctx, update);
            ctx.effects.push(Effect::ConsumerAdded(
                consumer.name().into(),
                id,
                Arc::clone(consumer.config()),
            ));
        });
        let (after, pushed, is_limiting) = self.get(id).map(indexed)?;
        self.limiting = self.limiting + usize::from(is_limiting) - usize::from(was_limiting);
        if before != after {
            self.unindex(id, &before);
            self.index(id, &after);
            self.refiltered_up_to = self.refiltered_up_to.max(self.get(id)?.delivered().stream);
            self.refiltered.insert(id);
            self.note_left_over(id);
        }
        if pushed_before != pushed {
            if let Some(before) = pushed_before {
                self.pushing.remove(&before);
            }
            self.pushing.extend(pushed);
        }
        Some(before)
    }

    /// A work queue's consumer takes over a job that another has left unfinished.
    pub(super) fn reclaim(&mut self, ctx: &mut Context<'_>, jobs: &[(u64, Bytes)]) {
        self.for_each(ctx, |consumer, _| consumer.reclaim(jobs));
    }

    fn note_left_over(&mut self, id: u64) {
        let jobs =
            self.slots.get(&id).into_iter().flat_map(|slot| slot.consumer.committed().state().left_over());
        self.left_over.extend(jobs.map(|job| (job, id)));
    }

    /// The jobs in this range that workers have in flight from an earlier filter, each with its worker.
    pub(super) fn left_over(&self, jobs: RangeInclusive<u64>) -> impl Iterator<Item = (u64, u64)> {
        self.left_over.range((*jobs.start(), 0)..=(*jobs.end(), u64::MAX)).copied().filter(|(job, id)| {
            let state = self.get(*id).map(|worker| worker.committed().state());
            state.is_some_and(|state| state.has_taken(*job) && state.pending.contains_key(job))
        })
    }

    #[inline]
    pub(super) fn is_left_over(&self, job: u64) -> bool {
        !self.left_over.is_empty() && self.left_over(job..=job).next().is_some()
    }

    /// Whether a mirror or source has a consumer.
    #[inline]
    pub(crate) fn has_copiers(&self) -> bool {
        self.internal > 0
    }

    /// Whether the filter of a consumer matches that is not a mirror's or source's.
    pub(crate) fn has_worker(&self, subject: &[u8]) -> bool {
        self.wanting(subject).into_iter().filter_map(|id| self.get(id)).any(|own| !own.config().is_internal())
    }

    /// Whether such a consumer needs this message.
    pub(super) fn needs_work(&self, sequence: u64, subject: &[u8]) -> bool {
        let mut wanting = self.wanting(subject).into_iter().filter_map(|id| self.get(id));
        self.is_left_over(sequence)
            || wanting.any(|consumer| !consumer.config().is_internal() && consumer.needs(sequence, subject))
    }

    /// Whether the consumer of a mirror or source needs this message.
    pub(crate) fn needs_copy(&self, sequence: u64, subject: &[u8]) -> bool {
        let mut wanting = self.wanting(subject).into_iter().filter_map(|id| self.get(id));
        wanting.any(|consumer| consumer.config().is_internal() && consumer.needs(sequence, subject))
    }

    fn wants(&self, id: u64, subject: &[u8]) -> bool {
        self.get(id).is_some_and(|consumer| consumer.filter().matches(subject))
    }

    /// The ids of the consumers whose filter matches, ascending.
    pub(super) fn wanting(&self, subject: &[u8]) -> Vec<u64> {
        let wants = |id: &u64| self.wants(*id, subject);
        if self.slots.len() < TRIE_MIN {
            return self.slots.keys().copied().filter(wants).collect();
        }
        let mut ids = Ids(self.unindexed.iter().copied().filter(wants).collect());
        self.filtered.matching(subject, &mut ids);
        ids.0.sort_unstable();
        ids.0.dedup();
        ids.0
    }

    /// The ids of the matching consumers with a waiting client, ascending.
    fn waiting_for(&self, subject: &[u8]) -> Vec<u64> {
        let wants = |id: &u64| self.wants(*id, subject);
        if self.waited_for.len() <= SCAN_MAX {
            return self.waited_for.iter().copied().filter(wants).collect();
        }
        let mut ids = self.wanting(subject);
        ids.retain(|id| self.waited_for.contains(id));
        ids
    }

    /// Whether any consumer's filter matches.
    pub(crate) fn is_interested(&self, subject: &[u8]) -> bool {
        self.unindexed.iter().any(|id| self.wants(*id, subject))
            || (!self.filtered.is_empty() && self.filtered.has_match(subject))
    }

    /// Whether a consumer reads the subject from the start, so that it has received each message that it does not need.
    pub(super) fn has_reader_of_all(&self, subject: &[u8]) -> bool {
        let mut matching = self.wanting(subject).into_iter().filter_map(|id| self.get(id));
        matching.any(|consumer| consumer.config().deliver_policy == DeliverPolicy::All)
    }

    /// Whether any consumer still needs this message, according to its committed state.
    pub(crate) fn needs(&self, sequence: u64, subject: &[u8]) -> bool {
        let needs = |id: &u64| self.get(*id).is_some_and(|consumer| consumer.needs(sequence, subject));
        if self.is_left_over(sequence) {
            return true;
        }
        if self.slots.len() < TRIE_MIN {
            return self.slots.keys().any(needs);
        }
        if self.unindexed.iter().any(needs) {
            return true;
        }
        let mut ids = Ids(Vec::new());
        self.filtered.matching(subject, &mut ids);
        ids.0.iter().any(needs)
    }

    /// Whether the key rules of any consumer limit backlogs.
    #[inline]
    pub(crate) fn limits_backlogs(&self) -> bool {
        self.limiting > 0
    }

    /// Those of them whose filter matches, with their ids.
    pub(crate) fn limiting(&self, subject: &[u8]) -> impl Iterator<Item = (u64, &Consumer)> {
        let wanting = self.wanting(subject).into_iter().filter_map(|id| Some((id, self.get(id)?)));
        wanting.filter(|(_, consumer)| consumer.limits_backlogs())
    }

    /// Returns true once after a consumer has begun a count. It then needs all [proposed](Self::proposed) messages.
    #[inline]
    pub(crate) fn ask_for_proposed(&mut self) -> bool {
        std::mem::take(&mut self.lacks_proposed) && self.limits_backlogs()
    }

    /// Counts a proposed message in the backlogs of its keys.
    pub(crate) fn proposed(&mut self, ctx: &mut Context<'_>, sequence: u64, subject: &[u8]) {
        for id in Vec::from_iter(self.limiting(subject).map(|(id, _)| id)) {
            self.call(ctx, id, |own, ctx| {
                own.on_leader(|leader| leader.handle_proposed(ctx, sequence, subject))
            });
        }
    }

    /// Whether a client waits for the messages of any consumer.
    #[inline]
    pub(crate) fn are_waited_for(&self) -> bool {
        !self.waited_for.is_empty()
    }

    /// Notifies the waiting consumers of a stored or proposed message.
    pub(crate) fn appended(&mut self, subject: &[u8]) {
        if self.waited_for.is_empty() {
            return;
        }
        for id in self.waiting_for(subject) {
            let Some(slot) = self.slots.get_mut(&id) else { continue };
            slot.consumer.on_leader(Leader::handle_appended);
            if slot.consumer.leader().is_some_and(Leader::is_ready) {
                self.ready.insert(id);
            }
        }
    }

    /// Lets consumers that stopped at an unreadable message try again.
    pub(crate) fn wake_waiting(&mut self) {
        for id in &self.waited_for {
            if let Some(slot) = self.slots.get_mut(id) {
                slot.consumer.on_leader(Leader::handle_appended);
                self.ready.insert(*id);
            }
        }
    }

    /// Notifies the consumers whose current or earlier filter may match a removed message.
    pub(crate) fn removed(&mut self, ctx: &mut Context<'_>, removed: &Removed, reason: RemoveReason) {
        self.removed_for(ctx, removed, reason, |_| true);
    }

    /// Notifies only the consumers that `is_told` selects.
    #[inline]
    pub(super) fn removed_for(
        &mut self,
        ctx: &mut Context<'_>,
        removed: &Removed,
        reason: RemoveReason,
        is_told: impl Fn(&Consumer) -> bool,
    ) {
        self.forget_left_over(removed.sequence..=removed.sequence);
        if self.slots.is_empty() {
            return;
        }
        let mut ids = self.wanting(&removed.subject);
        if removed.sequence <= self.refiltered_up_to {
            ids.extend(&self.refiltered);
            ids.sort_unstable();
            ids.dedup();
        }
        for id in ids {
            let Some(slot) = self.slots.get_mut(&id).filter(|slot| is_told(&slot.consumer)) else { continue };
            slot.consumer.handle_removed(ctx, removed, reason);
            if slot.consumer.leader().is_some_and(Leader::is_ready) {
                self.ready.insert(id);
            }
            if !slot.consumer.is_holding() {
                self.refiltered.remove(&id);
            }
            self.touched.insert(id);
        }
    }

    /// Notifies the consumers of removed messages, which are in ascending order.
    pub(crate) fn removed_many(&mut self, ctx: &mut Context<'_>, removed: &[Removed], reason: RemoveReason) {
        for (at, message) in removed.iter().enumerate() {
            let rest = &removed[at..];
            if rest.len() > BULK_MIN
                && self.len() > BULK_MIN
                && self.wanting(&message.subject).len() > BULK_MIN
            {
                rest.iter().for_each(|own| self.forget_left_over(own.sequence..=own.sequence));
                return self.for_each(ctx, |consumer, ctx| consumer.handle_removed_many(ctx, rest, reason));
            }
            self.removed(ctx, message, reason);
        }
    }

    /// The consumers with their ids, oldest first.
    pub(crate) fn iter_with_ids(&self) -> impl Iterator<Item = (u64, &Consumer)> {
        self.slots.iter().map(|(id, slot)| (*id, &slot.consumer))
    }

    /// Notifies all consumers that the messages up to a sequence were removed.
    pub(crate) fn purged(&mut self, ctx: &mut Context<'_>, up_to: u64) {
        self.forget_left_over(0..=up_to);
        self.for_each(ctx, |consumer, ctx| consumer.handle_purged(ctx, up_to));
    }

    #[inline]
    fn forget_left_over(&mut self, jobs: RangeInclusive<u64>) {
        if !self.left_over.is_empty() {
            self.left_over.extract_if((*jobs.start(), 0)..=(*jobs.end(), u64::MAX), |_| true).for_each(drop);
        }
    }

    /// Notifies all consumers of a new retention policy.
    pub(crate) fn retention_changed(&mut self, ctx: &mut Context<'_>) {
        self.for_each(ctx, Consumer::handle_retention);
    }

    /// Starts the consumers that outlive a change of leader and returns the others.
    pub(crate) fn lead(&mut self, ctx: &mut Context<'_>) -> Vec<u64> {
        self.is_leading = true;
        let mut ended: Vec<u64> = self.slots.keys().copied().collect();
        ended.retain(|id| {
            let ends = self.call(ctx, *id, |consumer, ctx| {
                let ends = consumer.committed().ends_with_leader(ctx);
                if ends {
                    consumer.dismiss_receiver(ctx)
                } else {
                    consumer.resume(ctx)
                }
                ends
            });
            ends == Some(true)
        });
        ended
    }

    /// Moves the clients of all consumers into a handover.
    pub(crate) fn export_handover(&mut self, ctx: &mut Context<'_>, writer: &mut HandoverWriter) {
        for id in Vec::from_iter(self.slots.keys().copied()) {
            self.call(ctx, id, |consumer, ctx| consumer.export(ctx, id, writer));
        }
    }

    /// Takes over the clients in a handover.
    pub(crate) fn import_handover(&mut self, ctx: &mut Context<'_>, handover: Handover) {
        for (id, clients) in handover.consumers {
            if self.slots.contains_key(&id) {
                self.call(ctx, id, |consumer, ctx| consumer.import(ctx, clients));
            } else {
                clients.end(ctx.effects, CONSUMER_DELETED);
            }
        }
    }

    pub(crate) fn follow(&mut self, ctx: &mut Context<'_>) {
        for slot in self.slots.values_mut() {
            slot.consumer.step_down(ctx);
            slot.timeout = None;
            slot.deleting = false;
        }
        self.is_leading = false;
        self.waited_for.clear();
        self.timeouts.clear();
        self.ready.clear();
        self.touched.clear();
    }

    /// Ends all consumers because the stream is deleted. The leader publishes advisories. They are freed with the stream.
    pub(crate) fn shut_all(&mut self, ctx: &mut Context<'_>) {
        for slot in self.slots.values_mut() {
            slot.consumer.shut(ctx);
            // In a cluster the stream's advisory stands for its consumers, as on nats-server.
            if self.is_leading && !ctx.outside.limits().server.clustered {
                slot.consumer.advise_action(ctx, Action::Delete);
            }
        }
    }

    /// Tells waiting clients that the server is shutting down.
    pub(crate) fn shut_down(&mut self, ctx: &mut Context<'_>) {
        self.for_each(ctx, |consumer, ctx| consumer.on_leader(|leader| leader.shut_down(ctx)));
    }

    pub(crate) fn for_each(&mut self, ctx: &mut Context<'_>, f: impl Fn(&mut Consumer, &mut Context<'_>)) {
        let ids: Vec<u64> = self.slots.keys().copied().collect();
        for id in ids {
            self.call(ctx, id, &f);
        }
    }

    /// When `handle_timeout` is due.
    pub(crate) fn poll_timeout(&self) -> Option<Timestamp> {
        self.timeouts.first().map(|(timeout, _)| *timeout)
    }

    /// Runs the consumers' timers. Returns the consumers that have just passed their inactive threshold.
    pub(crate) fn handle_timeout(&mut self, ctx: &mut Context<'_>) -> Vec<u64> {
        let now = ctx.now();
        let mut due = Vec::new();
        while let Some((timeout, id)) = self.timeouts.first().copied().filter(|(timeout, _)| *timeout <= now)
        {
            self.timeouts.remove(&(timeout, id));
            if let Some(slot) = self.slots.get_mut(&id) {
                slot.timeout = None;
            }
            due.push(id);
        }
        due.retain(|id| {
            self.call(ctx, *id, Consumer::handle_timeout);
            let Some(slot) = self.slots.get_mut(id) else { return false };
            let was_deleting = std::mem::replace(
                &mut slot.deleting,
                slot.consumer.leader().is_some_and(Leader::wants_deletion),
            );
            slot.deleting && !was_deleting
        });
        due
    }

    /// Lets consumers deliver until the meter is spent. True if there is more to deliver.
    pub(crate) fn deliver(&mut self, ctx: &mut Context<'_>) -> bool {
        while let Some((id, _)) =
            self.reading.pop_front_if(|(_, read)| read.upgrade().is_none_or(|own| own.is_done()))
        {
            if let Some(slot) = self.slots.get_mut(&id) {
                slot.is_reading = false;
                self.ready.insert(id);
            }
        }
        // Continue where the last turn ran out of budget, so that no consumer starves.
        let mut turn: Vec<u64> = self.ready.range(self.cursor..).copied().collect();
        turn.extend(self.ready.range(..self.cursor));
        for id in turn {
            if ctx.store.is_step_spent() {
                self.cursor = id;
                break;
            }
            let Some(slot) = self.slots.get_mut(&id) else { continue };
            // A read that an earlier turn has begun may end during the call.
            let awaited = |slot: &Slot| slot.consumer.leader().and_then(Leader::awaited_read);
            let earlier = awaited(slot);
            // One whose search or count has paused continues in the next turn.
            if !slot.consumer.deliver(ctx) && !ctx.store.is_step_spent() {
                self.ready.remove(&id);
            }
            if let Some(read) = awaited(slot).or(earlier).filter(|_| !slot.is_reading) {
                slot.is_reading = true;
                self.reading.push_back((id, read));
            }
            self.cursor = id + 1;
            self.touched.insert(id);
            self.arm(id);
            self.note_waiting(id);
        }
        !self.ready.is_empty()
    }

    /// Appends the consumers' commands to an entry, calling `proposed` for each, and passes their new losses to `lost`.
    /// Returns true if a client waits for a command to commit.
    pub(crate) fn take_commands(
        &mut self,
        retention: Retention,
        out: &mut BytesMut,
        mut proposed: impl FnMut(),
        mut lost: impl FnMut(u64, Loss, u64),
    ) -> bool {
        let mut awaited = false;
        while let Some(id) = self.touched.pop_first() {
            let Some(slot) = self.slots.get_mut(&id) else { continue };
            let write = |out: &mut BytesMut| slot.consumer.on_leader(|leader| leader.take_command(out));
            let is_written = match retention {
                Retention::WorkQueue => encode_queue_consumer(id, out, write),
                Retention::Limits | Retention::Interest => encode_consumer(id, out, write),
            };
            if is_written {
                proposed();
            }
            let losses = Loss::ALL.into_iter().zip(slot.consumer.on_leader(Leader::take_losses));
            losses.filter(|(_, count)| *count > 0).for_each(|(loss, count)| lost(id, loss, count));
            awaited |= slot.consumer.leader().is_some_and(Leader::is_awaited);
        }
        awaited
    }

    /// Discards the consumers' commands. Deliveries continue, but are not recorded.
    pub(crate) fn drop_commands(&mut self) {
        while let Some(id) = self.touched.pop_first() {
            if let Some(slot) = self.slots.get_mut(&id) {
                slot.consumer.on_leader(Leader::drop_command);
            }
        }
    }

    /// Visits each consumer that changed since the last checkpoint, and marks it as saved. That includes
    /// `mem_storage` consumers, because replaying their commands depends on their state.
    pub(crate) fn changes(&mut self, mut saved: impl FnMut(u64, &Consumer)) {
        for (id, slot) in &mut self.slots {
            if slot.consumer.take_dirty() {
                saved(*id, &slot.consumer);
                slot.saved = true;
            }
        }
    }

    /// Names of consumers of the last checkpoint that were deleted since.
    pub(crate) fn take_deleted(&mut self) -> Vec<Box<str>> {
        std::mem::take(&mut self.deleted)
    }

    /// Consumers that push to this subject.
    pub(crate) fn delivering_to(&self, subject: &[u8]) -> Vec<u64> {
        let first = (Box::from(subject), 0);
        let here = self.pushing.range(first..).take_while(|(pushed, _)| **pushed == *subject);
        here.map(|(_, id)| *id).collect()
    }

    /// The number of consumers that the API reports.
    pub(crate) fn visible_count(&self) -> usize {
        self.slots.len() - self.hidden
    }

    /// The number of consumers that count against limits.
    pub(crate) fn counted(&self) -> usize {
        self.slots.len() - self.internal
    }

    /// The sorted names, with those of direct consumers if `hidden` is set.
    pub(crate) fn names(&self, hidden: bool) -> Vec<Arc<str>> {
        let shown = |id: &u64| self.get(*id).is_some_and(|consumer| hidden || !consumer.config().direct);
        let names = self.names.iter().filter(|(_, id)| shown(id));
        let mut names: Vec<Arc<str>> = names.map(|(name, _)| Arc::clone(name)).collect();
        names.sort_unstable();
        names
    }
}
