//! The leader's copy of the state, which runs ahead of the log.
//!
//! Only this module changes it. Each change is recorded in the journal, and keeps the deadlines, the redelivery queue
//! and the indexes of keys in step.

mod acks;
mod fair;
mod redelivery;

use std::sync::Arc;
use std::time::Duration;

use store::Timestamp;
use store::stream::{Error, Message, Removed, StreamStore};

use super::advisory::{self, Delivery};
use super::deadlines::Deadlines;
use super::fairness::{Fairness, Phase};
use super::journal::Journal;
use super::keys::Keys;
use super::redelivery_queue::RedeliveryQueue;
use crate::consumer::context::{Context, RemoveReason};
use crate::consumer::state::command::Operation;
use crate::consumer::state::committed::Committed;
use crate::consumer::state::definition::Definition;
use crate::consumer::state::displaced::Displaced;
use crate::consumer::state::floor::AckFloor;
use crate::consumer::state::key::{Key, key_of};
use crate::consumer::state::progress::{Await, Holder, InitialValues, State};
use crate::consumer::state::replays::ReplayChange;
use crate::consumer::state::report::Report;
use crate::consumer::state::update::Update;
use crate::reader::Reader;

/// The pause before an unreadable message is read again.
pub(super) const READ_AGAIN: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct WorkingCopy {
    definition: Arc<Definition>,
    state: State,
    queue: RedeliveryQueue,
    deadlines: Deadlines,
    keys: Keys,
    fairness: Option<Box<Fairness>>,
    displaced: Displaced,
    /// The messages up to this sequence are acknowledged, but still in the state. Zero if there are none.
    deferred_ack: u64,
    /// The highest ack-all that this copy has logged.
    acked_up_to: u64,
    pub(super) report: Report,
    pub(super) journal: Journal,
    /// Deliveries may be possible.
    pub(super) is_ready: bool,
}

/// The next message, with its delivery count.
pub(super) struct Candidate {
    pub(super) message: Message,
    pub(super) delivery: u32,
    /// The key of a new message, if the consumer indexes keys.
    pub(super) key: Option<Key>,
}

impl WorkingCopy {
    /// Copies the committed state, and proposes acks again that may have been lost.
    pub(super) fn new(committed: &Committed, mut journal: Journal, now: Timestamp) -> Self {
        let (definition, mut state) = (Arc::clone(committed.definition()), committed.state().clone());
        for sequence in std::mem::take(&mut state.unapplied) {
            journal.record(Operation::Acked { first: sequence, count: 1 }, now);
        }
        let mut deadlines = Deadlines::default();
        deadlines.rebuild(&state, &definition.settings);
        let mut displaced = committed.displaced().clone();
        committed.displaced().sequences().for_each(|sequence| displaced.cancel_delay(sequence, now));
        let (queue, keys) = Default::default();
        Self {
            fairness: fair::new_index(&definition.settings),
            definition,
            state,
            queue,
            deadlines,
            keys,
            displaced,
            deferred_ack: 0,
            acked_up_to: 0,
            report: *committed.report(),
            journal,
            is_ready: true,
        }
    }

    pub(super) fn definition(&self) -> &Definition {
        &self.definition
    }

    pub(super) fn state(&self) -> &State {
        &self.state
    }

    pub(super) fn keys(&mut self) -> &mut Keys {
        &mut self.keys
    }

    /// Drops stale deadlines, and builds the key index as far as the budget allows.
    pub(super) fn prepare(&mut self, store: &dyn StreamStore) -> Result<(), Error> {
        self.deadlines.trim(&self.state, &self.definition.settings);
        self.keys.build(store, &self.definition.settings, &self.state, &self.displaced)
    }

    /// Records a delivery under the next consumer sequence.
    pub(super) fn deliver(&mut self, candidate: &Candidate, holder: Holder, now: Timestamp) {
        let (tracked, sequence) = (!self.definition.is_unacknowledged(), candidate.message.sequence);
        let (at, state) = (self.journal.time(now), &mut self.state);
        let position = state.delivered.consumer + 1;
        let operation = if candidate.delivery == 1 {
            state.deliver(sequence, position, at, if tracked { Await::Ack(holder) } else { Await::Apply });
            if !tracked {
                self.report.floor = AckFloor::of(state);
                state.apply_delivery(sequence);
            }
            if let (Some(index), Some(key)) = (self.keys.index(), candidate.key) {
                index.deliver(sequence, key);
            }
            if let Some(fairness) = &mut self.fairness {
                fairness.add_pending(sequence, &candidate.message.subject, Phase::Running);
            }
            Operation::Delivered { first: sequence, count: 1, position }
        } else {
            self.queue.remove(sequence);
            state.redeliver(sequence, position, at, candidate.delivery, holder);
            self.changed(sequence);
            Operation::Redelivered { sequence, position, deliveries: candidate.delivery }
        };
        if let Some(wait) = self.definition.settings.wait(candidate.delivery)
            && tracked
        {
            self.deadlines.push(Timestamp(at.0.saturating_add(wait)), sequence);
        }
        self.report.delivered_at = Some(now);
        if self.journal.logs_deliveries {
            self.journal.record(operation, now);
        }
    }

    /// Holds a message back until its ordering key is free. It may have been parked for its turn.
    pub(super) fn park(&mut self, message: &Message, key: Key, now: Timestamp) {
        let sequence = message.sequence;
        if !self.state.parked.contains(sequence) {
            self.state.park(sequence, true);
            self.journal.record(Operation::Parked { sequence }, now);
        }
        self.fairness
            .iter_mut()
            .for_each(|own| own.remove_waiting(sequence, own.key(sequence, &message.subject)));
        self.keys.index().into_iter().for_each(|index| index.park(sequence, key));
    }

    /// Drops a parked message, which stays in the stream.
    pub(super) fn unpark(&mut self, message: &Message, now: Timestamp) {
        self.state.parked.remove(message.sequence);
        self.unindex_parked(message.sequence, &message.subject);
        self.journal.record(Operation::Unparked { sequence: message.sequence }, now);
    }

    fn unindex_parked(&mut self, sequence: u64, subject: &[u8]) {
        let settings = &self.definition.settings;
        if let Some(index) = self.keys.index() {
            let key = (!settings.orders_by_header()).then(|| key_of(settings.ordering(), subject, b""));
            index.remove_parked(sequence, key);
        }
        self.fairness.iter_mut().for_each(|own| own.remove_waiting(sequence, own.key(sequence, subject)));
    }

    /// The first parked message that may be delivered without waiting for a turn.
    #[inline]
    pub(super) fn next_parked(
        &mut self,
        ctx: &mut Context<'_>,
        reader: &mut Reader,
    ) -> Result<Option<Message>, Error> {
        if self.fairness.is_some() { Ok(None) } else { self.keys.next_freed(ctx, reader, &self.state) }
    }

    pub(super) fn set_initial(&mut self, initial: Option<InitialValues>) {
        self.state.initial = initial.map(Box::new);
    }

    /// Follows an applied replay.
    pub(super) fn replay(&mut self, change: &ReplayChange) {
        self.state.replay(change);
        for job in change.jobs.iter().map(|job| &job.message) {
            self.changed(job.sequence);
            match &mut self.fairness {
                Some(fairness) => fairness.add_waiting(job.sequence, &job.subject),
                None => self.keys.add_replayed(&self.definition.settings, job),
            }
        }
        self.is_ready = true;
    }

    /// Raises the reported positions. With `may_log`, followers learn of them.
    pub(super) fn skip_to(&mut self, ctx: &Context<'_>, delivered: u64, ack_floor: u64, may_log: bool) {
        if let Some(operation) = self.report.skip_to(&self.state, delivered, ack_floor)
            && may_log
            && self.journal.logs_deliveries
            && ctx.facts.replicated
        {
            self.journal.record(operation, ctx.now());
        }
    }

    /// A message left the stream.
    pub(super) fn remove(&mut self, ctx: &mut Context<'_>, removed: &Removed, reason: RemoveReason) {
        let sequence = removed.sequence;
        if !self.state.covers(sequence) {
            return;
        }
        self.displace(ctx, sequence, Some(&removed.subject));
        let parked = self.state.parked.contains(sequence);
        if parked {
            self.unindex_parked(sequence, &removed.subject);
        }
        let exhausted = self.state.exhausted.contains_key(&sequence);
        let pending = self.report.remove_from(&mut self.state, sequence, reason);
        self.is_ready |= parked;
        if exhausted && matches!(reason, RemoveReason::Deleted | RemoveReason::SubjectPurged) {
            self.report.acked_at = Some(ctx.now());
        }
        let Some(pending) = pending else { return };
        self.queue.remove(sequence);
        self.changed(sequence);
        self.is_ready = true;
        if reason == RemoveReason::Acked || sequence <= self.deferred_ack {
            return;
        }
        self.report.acked_at = Some(ctx.now());
        if reason == RemoveReason::Purged {
            return;
        }
        let delivery =
            Delivery { stream: sequence, consumer: pending.position, count: u64::from(pending.count) };
        advisory::terminated(ctx, &self.definition, delivery, "Unacknowledged message was deleted");
    }

    /// All messages up to this one left the stream.
    pub(super) fn purge(&mut self, ctx: &Context<'_>, up_to: u64) {
        if self.state.pending.first_key_value().is_some_and(|(first, _)| *first <= up_to) {
            self.report.acked_at = Some(ctx.now());
        }
        if self.definition.settings.limits_keys() {
            self.keys.index().into_iter().for_each(|index| index.remove_parked_up_to(up_to));
            for sequence in Vec::from_iter(self.state.pending.range(..=up_to).map(|(sequence, _)| *sequence))
            {
                self.displace(ctx, sequence, None);
            }
        }
        self.fairness.iter_mut().for_each(|own| own.purge(up_to));
        self.state.purge(up_to);
        self.report.floor.finished(&self.state, up_to);
        self.queue.remove_up_to(up_to);
        self.is_ready = true;
    }

    /// Frees the key of a message that leaves the stream, unless a worker still has the message.
    fn displace(&mut self, ctx: &Context<'_>, sequence: u64, subject: Option<&[u8]>) {
        let settings = &self.definition.settings;
        let pending = if settings.limits_keys() { self.state.pending.get(&sequence) } else { None };
        if !pending.is_some_and(|pending| self.displaced.insert(settings, sequence, subject, *pending)) {
            self.keys.release(sequence);
        } else if self.queue.contains(sequence) || self.state.is_given_up(sequence) {
            self.release_displaced(sequence, ctx.now());
        } else {
            self.displaced.cancel_delay(sequence, ctx.now());
            if let Some(index) = self.keys.index() {
                index.add_displaced(sequence, self.displaced.key(sequence));
            }
        }
    }

    /// Frees the key of a message if it is displaced. The logged ack only informs the followers.
    pub(super) fn release_displaced(&mut self, sequence: u64, now: Timestamp) {
        if self.displaced.remove(sequence) {
            self.keys.release(sequence);
            self.journal.record(Operation::Acked { first: sequence, count: 1 }, now);
            self.is_ready = true;
        }
    }

    /// Follows an applied update, and returns the previous definition.
    pub(super) fn update(&mut self, definition: &Arc<Definition>, update: &Update) -> Arc<Definition> {
        update.refilter(&mut self.state);
        self.deadlines.rebuild(&self.state, &definition.settings);
        let (old, new) = (&self.definition.settings, &definition.settings);
        // The two indexes divide the parked messages between them.
        if (old.pending_per_key_max, &old.fairness) != (new.pending_per_key_max, &new.fairness)
            || update.adds_jobs()
        {
            (self.keys, self.fairness) = (Keys::default(), fair::new_index(new));
        } else if old.pending_max != new.pending_max {
            self.fairness.iter_mut().for_each(|own| own.set_retrying_max(new.pending_max));
        }
        self.is_ready = true;
        std::mem::replace(&mut self.definition, Arc::clone(definition))
    }
}
