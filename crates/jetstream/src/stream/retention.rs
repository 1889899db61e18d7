//! What leaves a stream by its own rules: limits, interest, work done, and new rules after an update.

use std::sync::Arc;

use api::jetstream::stream::{Discard, Retention, StreamConfig};
use store::stream::{Error as StoreError, Filter};

use super::Stream;
use super::rules::{Rules, compression};
use crate::consumer::{Applied, RemoveReason};
use crate::effect::Effects;
use crate::outside::Outside;

/// A publish displaces few messages. Beyond this many, a limit was lowered and consumers are told in a batch.
const SINGLE_REMOVALS_MAX: usize = 16;
/// Subjects whose counts are read for the cost of one removal.
const SUBJECTS_PER_REMOVAL: u64 = 8;

/// A limit that is one.
fn limit(value: i64) -> Option<u64> {
    u64::try_from(value).ok().filter(|limit| *limit > 0)
}

impl Stream {
    /// Removes what is too much after a message was stored under this subject.
    pub(crate) fn enforce_limits(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        subject: &[u8],
    ) -> Result<(), StoreError> {
        // This is `in_steps`, except that the subject is copied only for a later step.
        if self.steps.is_paused() || !self.enforce_step(outside, effects, subject)? {
            let subject = Box::<[u8]>::from(subject);
            self.steps.push(move |stream, outside, effects| stream.enforce_step(outside, effects, &subject));
        }
        Ok(())
    }

    /// The same in one step, for a stream that is being restored and has no log yet.
    pub(crate) fn enforce_limits_now(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        subject: &[u8],
    ) -> Result<(), StoreError> {
        self.steps.set_allowance(u64::MAX);
        self.enforce_limits(outside, effects, subject)
    }

    /// Returns false if the allowance ran out, as do the steps below.
    fn enforce_step(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        subject: &[u8],
    ) -> Result<bool, StoreError> {
        if let Some(max) = limit(self.facts.config.max_msgs_per_subject)
            && !self.enforce_subject(outside, effects, (subject, max))?
        {
            return Ok(false);
        }
        self.enforce_totals(outside, effects)
    }

    /// Enforces the limit of the subjects from `start` on, and moves `start` to where the next step begins.
    fn enforce_subjects(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        start: &mut Box<[u8]>,
        max: u64,
    ) -> Result<bool, StoreError> {
        let (mut full, mut next) = (Vec::<Box<[u8]>>::new(), None);
        let (work_max, mut work, mut read) =
            (self.steps.allowance().saturating_mul(SUBJECTS_PER_REMOVAL), 0, 0);
        self.store.for_each_count(start, &mut |subject, messages| {
            if work >= work_max {
                next = Some(subject.into());
                return false;
            }
            if messages > max {
                full.push(subject.into());
            }
            (work, read) = (work + 1 + messages.saturating_sub(max) * SUBJECTS_PER_REMOVAL, read + 1);
            true
        });
        for subject in full {
            if !self.enforce_subject(outside, effects, (&subject, max))? {
                next = Some(subject);
                break;
            }
        }
        self.steps.spend(read / SUBJECTS_PER_REMOVAL);
        Ok(next.map(|next| *start = next).is_none())
    }

    fn enforce_subject(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        what: (&[u8], u64),
    ) -> Result<bool, StoreError> {
        let (subject, max) = what;
        // What is held does not count.
        let max = match self.held.is_empty() {
            true => max,
            false => max.saturating_add(self.held.of_subject(subject)),
        };
        while let Some(state) = self.store.subject_state(subject).filter(|state| state.messages > max) {
            let first = match self.held.contains(state.first) {
                false => Some(state.first),
                true => self.first_free(&Filter::one(subject), state.first)?,
            };
            let Some(first) = first else { break };
            if !self.steps.take() {
                return Ok(false);
            }
            if !self.remove(outside, effects, (first, false, RemoveReason::Limits))? {
                // As below: what cannot be read is not found.
                break;
            }
        }
        Ok(true)
    }

    fn enforce_totals(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
    ) -> Result<bool, StoreError> {
        let config = &self.facts.config;
        if config.discard == Discard::New {
            return Ok(true);
        }
        let (messages_max, bytes_max) = (limit(config.max_msgs), limit(config.max_bytes));
        if messages_max.is_none() && bytes_max.is_none() {
            return Ok(true);
        }
        let (mut count, mut batch) = (0, Vec::new());
        loop {
            let state = self.store.state();
            let messages = state.messages.saturating_sub(self.held.len() as u64);
            let bytes = state.bytes.saturating_sub(self.held.bytes());
            let over =
                messages_max.is_some_and(|max| messages > max) || bytes_max.is_some_and(|max| bytes > max);
            let first = if over && messages > 0 {
                self.first_free(&Filter::All, state.first_sequence)?
            } else {
                None
            };
            let must_wait = first.is_some() && !self.steps.take();
            let first = first.filter(|_| !must_wait);
            // An unreadable message is not found, and asking again would not end.
            let removed = first.map(|first| self.remove_from_store(first, false)).transpose()?.flatten();
            let (consumers, mut ctx) = self.split(outside, effects);
            let Some(removed) = removed else {
                consumers.removed_many(&mut ctx, &batch, RemoveReason::Limits);
                return Ok(!must_wait);
            };
            count += 1;
            if count <= SINGLE_REMOVALS_MAX {
                consumers.removed(&mut ctx, &removed, RemoveReason::Limits);
            } else {
                batch.push(removed);
            }
        }
    }

    /// A new configuration is in force.
    pub(crate) fn apply_update(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        config: StreamConfig,
    ) -> Result<(), StoreError> {
        let before = Arc::clone(&self.facts.config);
        if *before != config {
            self.facts.config = Arc::new(config);
        }
        self.rules = Rules::new(&self.facts.config);
        self.dedupe.set_window(self.facts.config.duplicate_window.duration());
        self.store.set_compression(compression(&self.facts.config));
        self.expiries.wake();
        self.dirty = true;
        self.parts.clear();
        if before.retention != self.facts.config.retention {
            let (consumers, mut ctx) = self.split(outside, effects);
            consumers.retention_changed(&mut ctx);
            self.sweep(outside, effects, (Filter::All, None))?;
        }
        if self.rules.is_staged {
            return self.then(outside, effects, Self::update_sources);
        }
        if let Some(max) = limit(self.facts.config.max_msgs_per_subject) {
            let mut start = Box::default();
            self.in_steps(outside, effects, move |stream, outside, effects| {
                stream.enforce_subjects(outside, effects, &mut start, max)
            })?;
        }
        self.in_steps(outside, effects, Self::enforce_totals)?;
        self.then(outside, effects, Self::update_sources)
    }

    /// On an interest stream: must this message stay? `without` is a consumer that does not wait for a letter about it any more; with another filter
    /// it may want none of its subject, and waits for the letter all the same.
    fn is_needed(&self, sequence: u64, subject: &[u8], without: Option<u64>) -> bool {
        self.held.is_held_but_by(without, sequence) || self.consumers.needs(sequence, subject)
    }

    /// Removes what a consumer was the last one to need, then updates the messages held for dead letters.
    pub(crate) fn apply_acks(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        what: (u64, Applied),
    ) -> Result<(), StoreError> {
        let (id, applied) = what;
        let retention = self.facts.config.retention;
        let (mut done, mut from) = (0, 0);
        self.in_steps(outside, effects, move |stream, outside, effects| {
            while let Some(range) = applied.acked.get(done).filter(|_| retention != Retention::Limits) {
                let state = stream.store.state();
                let first = (*range.start()).max(state.first_sequence).max(from);
                for sequence in first..=(*range.end()).min(state.last_sequence) {
                    if !stream.steps.take() {
                        from = sequence;
                        return Ok(false);
                    }
                    let Some(subject) = stream.store.subject_of(sequence)? else { continue };
                    if retention == Retention::WorkQueue || !stream.is_needed(sequence, &subject, Some(id)) {
                        stream.remove(outside, effects, (sequence, false, RemoveReason::Acked))?;
                    }
                }
                (done, from) = (done + 1, 0);
            }
            stream.apply_letters(outside, effects, (id, &applied)).map(|()| true)
        })
    }

    /// On an interest stream: removes what nobody needs among what the filter lets through, perhaps after a consumer is gone.
    pub(crate) fn sweep(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        what: (Filter, Option<u64>),
    ) -> Result<(), StoreError> {
        let (filter, gone) = what;
        if self.facts.config.retention != Retention::Interest || self.rules.is_staged {
            return Ok(());
        }
        let mut from = 0;
        self.in_steps(outside, effects, move |stream, outside, effects| {
            let found = stream.search_step(&filter, from, u64::MAX)?;
            for sequence in found.sequences {
                let subject = stream.store.subject_of(sequence)?;
                if subject.is_some_and(|subject| !stream.is_needed(sequence, &subject, gone)) {
                    stream.remove(outside, effects, (sequence, false, RemoveReason::Acked))?;
                }
            }
            Ok(found.next.map(|next| from = next).is_none())
        })
    }
}
