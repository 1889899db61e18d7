//! Compares the contents of a stream at rest with everything that the clients were told.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use api::jetstream::consumer::{ConsumerInfo, DeliverPolicy};
use api::jetstream::stream::{Retention, StreamConfig};

use super::consumer::{ConsumerHistory, ConsumerKind, Existence};
use super::stream::{Batch, FIRED, StreamHistory, check_stamp, operation_of};
use crate::cluster::Contents;
use crate::message::text;
use crate::rule::{Checked, ensure};
use crate::time::{Clock, EPOCH, SECOND};

impl StreamHistory {
    /// Checks the catalogue's entry, and resolves unconfirmed changes.
    pub(crate) fn audit_config(&mut self, found: Option<&StreamConfig>) -> Checked {
        let (name, expected) = (&self.name, self.existence);
        ensure!(self.existence.resolve(found.is_some()), Catalogue, "{name} should be {expected:?}");
        self.was_audited = found.is_some();
        let Some(found) = found else { return Ok(()) };
        let key = |config: &StreamConfig| (config.description.clone(), config.num_replicas, config.max_msgs);
        if let Some(update) = self.update.take().filter(|update| key(update) == key(found)) {
            self.config = update;
        }
        ensure!(
            key(&self.config) == key(found),
            Catalogue,
            "{name} has {:?}, not {:?}",
            key(found),
            key(&self.config)
        );
        Ok(())
    }

    pub(crate) fn audit(&mut self, contents: &Contents, clock: Clock, last_operation: u64) -> Checked {
        if self.may_lose_data {
            self.forget_promises(contents)?;
        }
        let known_last = self.last_sequence;
        for (sequence, message) in &contents.messages {
            self.check_message(*sequence, &text(&message.subject), &text(&message.payload))?;
            check_stamp(&message.headers, &message.payload)?;
            ensure!(!self.removed.contains(sequence), Returned, "{}: {sequence} is back", self.name);
            let stamp = message.timestamp.0.cast_unsigned().saturating_sub(EPOCH);
            ensure!(
                clock.may_have_reached(stamp.saturating_sub(SECOND)),
                WrongTime,
                "{}: {sequence} is stamped in the future",
                self.name
            );
        }
        self.last_sequence = contents.last_sequence;
        self.check_losses(contents, clock)?;
        ensure!(
            known_last <= contents.last_sequence,
            SequenceReused,
            "{} ends before {known_last}",
            self.name
        );
        self.check_batches(contents, clock)?;
        self.check_consumers(contents, clock)?;
        if !self.is_damaged {
            self.check_leftovers(contents, clock)?;
        }
        for (key, register) in &self.registers {
            register.check_final(key, revision_of(key, contents))?;
        }
        self.removed.extend(
            (1..=contents.last_sequence).filter(|sequence| !contents.messages.contains_key(sequence)),
        );
        self.purges
            .values_mut()
            .for_each(|purge| purge.last_operation = purge.last_operation.min(last_operation));
        let was_only_copy = self.fewest_replicas() == 1;
        for consumer in self.consumers.values_mut().filter(|consumer| consumer.kind == ConsumerKind::InMemory)
        {
            // A restart may have taken its state.
            consumer.is_reset |= was_only_copy;
        }
        self.recent_configs = vec![self.config.clone()];
        Ok(())
    }

    /// A mirror or source must hold this stream's messages, each once and in order.
    pub(crate) fn audit_copy(&self, origin: &Contents, copy: &Contents) -> Checked {
        let sequence_of = |payload: &[u8]| self.published.get(&operation_of(&text(payload))?)?.sequence;
        let copied =
            Vec::from_iter(copy.messages.values().filter_map(|message| sequence_of(&message.payload)));
        let is_complete = origin.messages.keys().all(|sequence| copied.contains(sequence));
        ensure!(
            is_complete && copied.is_sorted_by(|a, b| a < b),
            Copy,
            "the copy of {} holds {copied:?}",
            self.name
        );
        copy.messages.values().try_for_each(|message| check_stamp(&message.headers, &message.payload))
    }

    /// After a permitted loss, the history starts again from the stream's present contents.
    fn forget_promises(&mut self, contents: &Contents) -> Checked {
        let old = std::mem::replace(self, Self::new(self.config.clone()));
        (self.existence, self.is_damaged, self.published) = (old.existence, old.is_damaged, old.published);
        self.first_sequence_min = old.first_sequence_min;
        for message in self.published.values_mut() {
            (message.sequence, message.floor, message.expected) = (None, 0, None);
            message.needed_by.clear();
        }
        self.consumers = old.consumers;
        for consumer in self.consumers.values_mut() {
            // The catalogue has had time to record a durable that an earlier audit has seen.
            let must_return = old.keeps_durables && !self.is_damaged && consumer.was_audited;
            if !must_return || consumer.existence != Existence::Present {
                consumer.existence = Existence::Unknown;
            }
            consumer.is_reset = true;
        }
        old.registers.keys().try_for_each(|key| self.observed_revision(key, 0, revision_of(key, contents)))
    }

    pub(crate) fn check_losses(&self, contents: &Contents, clock: Clock) -> Checked {
        for (&sequence, &operation) in self.stored.iter().filter(|_| !self.may_lose_data) {
            let is_explained = contents.messages.contains_key(&sequence)
                || self.may_be_gone(operation, sequence, contents, clock);
            ensure!(is_explained || !self.is_damaged, SilentDamage, "{}: {sequence} is gone", self.name);
            ensure!(
                is_explained,
                AckedLost,
                "{}: publish {operation}, stored as {sequence}, is gone",
                self.name
            );
        }
        Ok(())
    }

    fn check_batches(&self, contents: &Contents, clock: Clock) -> Checked {
        for &Batch { first, count, has_commit } in &self.batches {
            let start_by = |offset| Some(self.published[&(first + offset)].sequence?.saturating_sub(offset));
            let Some(start) = (0..count).find_map(start_by) else { continue };
            ensure!(has_commit, Batch, "{}: the batch at {start} was never committed", self.name);
            for (operation, sequence) in (first..first + count).zip(start..) {
                let is_explained = match self.stored.get(&sequence) {
                    Some(holder) => *holder == operation,
                    None => {
                        sequence <= contents.last_sequence
                            && self.may_be_gone(operation, sequence, contents, clock)
                    }
                };
                ensure!(is_explained, Batch, "{}: the batch at {start} lacks {sequence}", self.name);
            }
        }
        Ok(())
    }

    /// Whether the message at `sequence` is a schedule that should have fired by now.
    pub(crate) fn is_overdue_schedule(&self, sequence: u64, clock: Clock) -> bool {
        self.stored.get(&sequence).map(|operation| &self.published[operation]).is_some_and(|message| {
            message.is_schedule && message.expires.is_some_and(|due| due + clock.skew + SECOND < clock.now)
        })
    }

    /// Looks for messages that should not be in the stream.
    fn check_leftovers(&self, contents: &Contents, clock: Clock) -> Checked {
        let (name, mut ids) = (&self.name, BTreeMap::new());
        for (sequence, stored) in &contents.messages {
            let Some(message) = self.stored.get(sequence).map(|operation| &self.published[operation]) else {
                continue;
            };
            if let Some(earlier) = message.id.and_then(|id| ids.insert(id, stored.timestamp.0)) {
                let distance = stored.timestamp.0 - earlier + clock.skew as i64;
                ensure!(
                    distance >= self.config.duplicate_window.0,
                    Dedupe,
                    "{name}: {sequence} repeats an id"
                );
            }
            ensure!(
                !self.is_overdue_schedule(*sequence, clock),
                Schedule,
                "{name}: the schedule at {sequence} has not fired"
            );
            let has_acked = |consumer: &ConsumerHistory| {
                consumer.is_stable() && consumer.confirmed.contains_key(sequence)
            };
            let is_done = |consumer: &ConsumerHistory| match consumer.existence {
                Existence::Absent => consumer.kind != ConsumerKind::InMemory,
                _ => has_acked(consumer) || (consumer.is_stable() && !consumer.matches(&message.subject)),
            };
            let published = self.stored.get(sequence).and_then(|operation| self.published.get(operation));
            let is_schedule =
                published.is_some_and(|own| own.is_schedule) && !message.subject.ends_with(FIRED);
            let is_unneeded = match self.config.retention {
                Retention::Limits => false,
                Retention::WorkQueue => {
                    self.consumers.values().any(has_acked)
                        && !self.consumers.values().any(|own| own.may_overlap)
                }
                Retention::Interest => !is_schedule && self.consumers.values().all(is_done),
            };
            ensure!(!is_unneeded, Lingers, "{name}: no consumer needs {sequence}");
        }
        Ok(())
    }

    fn check_consumers(&mut self, contents: &Contents, clock: Clock) -> Checked {
        for (name, consumer) in &mut self.consumers {
            let expected = consumer.existence;
            let is_expected = consumer.existence.resolve(contents.consumers.contains_key(name));
            ensure!(is_expected, Catalogue, "{}: consumer {name} should be {expected:?}", self.name);
            consumer.was_audited = consumer.existence == Existence::Present;
        }
        for (name, consumer) in self.consumers.iter().filter(|(_, consumer)| consumer.is_stable()) {
            if let Some(order) = &consumer.order {
                order.check(&format!("{}: {name}", self.name), contents, |subject| {
                    consumer.matches(subject)
                })?;
            }
            if consumer.kind == ConsumerKind::DeadLetters {
                self.check_letters(consumer, contents, clock)?;
            } else {
                let (floor, confirmed) = (contents.consumers[name], self.confirmed_floor(consumer));
                ensure!(
                    floor >= confirmed,
                    FloorBack,
                    "{}: {name} has ack floor {floor}, not {confirmed}",
                    self.name
                );
            }
        }
        Ok(())
    }

    /// The last confirmed sequence before the first one that may be pending. Deliveries can be lost unseen.
    fn confirmed_floor(&self, consumer: &ConsumerHistory) -> u64 {
        let may_be_pending = |sequence: &u64| {
            !consumer.confirmed.contains_key(sequence)
                && consumer.kind != ConsumerKind::AckAll
                && self
                    .stored
                    .get(sequence)
                    .is_none_or(|operation| consumer.matches(&self.published[operation].subject))
        };
        let first_open =
            (self.first_sequence_min.max(1)..=self.last_sequence).find(may_be_pending).unwrap_or(u64::MAX);
        consumer.confirmed.range(..first_open).next_back().map_or(0, |(sequence, _)| *sequence)
    }

    fn check_letters(&self, consumer: &ConsumerHistory, contents: &Contents, clock: Clock) -> Checked {
        let is_work_queue = self.config.retention == Retention::WorkQueue;
        for (&sequence, _) in consumer.terminated.iter().filter(|(_, is_confirmed)| **is_confirmed) {
            let Some(&operation) = self.stored.get(&sequence) else { continue };
            // Limits spare a message once its dead letter is due.
            let is_settled = consumer
                .letters
                .get(&operation)
                .copied()
                .unwrap_or_else(|| self.may_exceed_limits(operation, sequence, contents, clock));
            let is_explained = is_settled
                || contents.messages.contains_key(&sequence)
                || self.removed.contains(&sequence)
                || self.published[&operation].is_schedule
                || self.consumers.values().any(|any| any.may_have_discarded(sequence, is_work_queue))
                || self.may_be_deleted(operation, sequence);
            ensure!(is_explained, LetterLost, "{}: {sequence} is gone without a dead letter", self.name);
        }
        Ok(())
    }

    /// Whether a consumer's unfinished jobs include each that no client has received, and none with a confirmed ack.
    fn has_all_jobs(
        &self,
        consumer: &ConsumerHistory,
        info: &ConsumerInfo,
        all: &[ConsumerInfo],
        contents: &Contents,
    ) -> bool {
        let jobs = || {
            contents
                .messages
                .values()
                .filter(|own| consumer.matches(&text(&own.subject)))
                .map(|own| own.sequence)
        };
        let unfinished = info.num_pending as usize + info.num_ack_pending as usize;
        // Deliveries can be lost unseen, and so use up `max_deliver`.
        let is_limited = consumer.kind == ConsumerKind::DeadLetters;
        let least = jobs().filter(|own| !is_limited && !consumer.delivered.contains(own)).count();
        let most = jobs().filter(|own| !consumer.confirmed.contains_key(own)).count();
        // A job of a work queue stays with the consumer that has it in flight from an earlier filter.
        let may_keep = |other: &&ConsumerInfo| {
            self.config.retention == Retention::WorkQueue
                && self.consumers.get(&other.name).is_some_and(|own| own.is_refiltered)
        };
        let elsewhere: usize = all.iter().filter(may_keep).map(|other| other.num_ack_pending as usize).sum();
        !consumer.is_stable() || (least.saturating_sub(elsewhere)..=most).contains(&unfinished)
    }

    /// Counts the messages that a consumer has yet to deliver. `all` has the infos of all consumers.
    pub(crate) fn check_pending(
        &self,
        info: &ConsumerInfo,
        all: &[ConsumerInfo],
        contents: &Contents,
    ) -> Checked {
        let config = info.config.clone().unwrap_or_default();
        let filters = config.filters();
        let matching = |sequences: RangeInclusive<u64>| {
            let matches = |subject: &[u8]| {
                filters.is_empty()
                    || filters.iter().any(|filter| subject::matches(subject, filter.as_bytes()))
            };
            contents.messages.range(sequences).filter(|(_, message)| matches(&message.subject)).count() as u64
        };
        let (position, history) = (info.delivered.stream_seq, self.consumers.get(&info.name));
        // Once a filter of a work queue has changed, its consumers can have jobs behind their position.
        let reaches_back = self.config.retention == Retention::WorkQueue
            && self.consumers.values().any(|own| own.is_refiltered)
            && history.is_some_and(|own| !own.was_fair);
        let count = matching(position + 1..=u64::MAX)
            + if reaches_back { info.num_parked.min(matching(0..=position)) } else { 0 }
            + info.subjects_ack_pending.as_ref().map_or(0, |subjects| subjects.held_back);
        let may_skip = config.deliver_policy == DeliverPolicy::LastPerSubject;
        let is_right = match history.filter(|own| own.was_fair) {
            Some(fair) => info.num_pending >= count && self.has_all_jobs(fair, info, all, contents),
            None => info.num_pending == count || (may_skip && info.num_pending < count),
        };
        ensure!(
            is_right || self.is_damaged,
            Pending,
            "{}: {} reports {} pending, not {count}",
            self.name,
            info.name,
            info.num_pending
        );
        Ok(())
    }
}

fn revision_of(key: &str, contents: &Contents) -> u64 {
    let newest = contents.messages.values().rfind(|message| message.subject == key.as_bytes());
    newest.map_or(0, |message| message.sequence)
}
