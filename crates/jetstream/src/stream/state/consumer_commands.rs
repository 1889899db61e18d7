//! Applies the commands that create, change, advance and delete consumers.

use std::sync::Arc;

use api::jetstream::consumer::{ConsumerConfig, DeliverPolicy};
use api::jetstream::stream::Retention;
use store::Timestamp;
use store::stream::Error as StoreError;

use super::retention::QueueRemoval;
use super::steps::Progress;
use super::{ApplyError, Env, Outcome, ReplicatedState, Unsaved};
use crate::consumer::{Consumer, ReplayChange, Start, Update, filter_of};

/// What a command does with the messages of an interest stream that no consumer needs afterwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Unneeded {
    Remove,
    Keep,
}

impl ReplicatedState {
    pub(super) fn create_consumer(
        &mut self,
        env: &mut Env<'_>,
        id: u64,
        created: Timestamp,
        name: &str,
        config: ConsumerConfig,
    ) -> Result<Outcome, StoreError> {
        self.checkpoints.mark(Unsaved::Metadata);
        let mut start = match config.deliver_policy {
            DeliverPolicy::LastPerSubject => {
                Start::listed(&*self.store, self.last_values.take(&filter_of(&config)))
            }
            _ => Start::new(&*self.store, &config)?,
        };
        let (name, config) = (name.into(), Arc::new(config));
        start.leave(&config, self.jobs_of_others(id, &config));
        self.after_search(env, start, Start::step, move |state, env, start| {
            let consumer = Consumer::started(name, config, created, &start);
            if let Some(listing) = start.into_listing() {
                state.last_values.keep(listing, &*state.store, env.outside.limits());
            }
            let (consumers, mut ctx) = state.consumers_mut(env);
            consumers.insert(&mut ctx, id, consumer);
            consumers.call(&mut ctx, id, |consumer, ctx| {
                consumer.on_leader(|leader| leader.skip_to_first_match(ctx))
            });
            state.keep_order(env, id)
        })?;
        Ok(Outcome::ConsumerConfigured { id })
    }

    /// Changes a consumer's configuration.
    pub(super) fn update_consumer(
        &mut self,
        env: &mut Env<'_>,
        id: u64,
        config: ConsumerConfig,
        unneeded: Unneeded,
    ) -> Result<Outcome, StoreError> {
        let Some(consumer) = self.consumers.get(id) else { return Ok(Outcome::ConsumerConfigured { id }) };
        let (old, new, is_worker) =
            (Arc::clone(consumer.config()), Arc::new(config), self.is_worker(consumer));
        let (mut update, has_new_filter) =
            (consumer.begin_update(Arc::clone(&new)), old.filters() != new.filters());
        if has_new_filter && is_worker {
            update.leave(self.jobs_of_others(id, &new));
            self.note_filters(&old);
        }
        self.after_search(env, update, Update::step, move |state, env, update| {
            let (consumers, mut ctx) = state.consumers_mut(env);
            let old_filter = consumers.update(&mut ctx, id, update).filter(|_| unneeded == Unneeded::Remove);
            if has_new_filter {
                state.keep_order(env, id)?;
            }
            let Some(filter) = old_filter else { return Ok(()) };
            if !is_worker {
                state.remove_copied(env)?;
            }
            state.remove_unneeded(env, filter, 0, None)
        })?;
        Ok(Outcome::ConsumerConfigured { id })
    }

    /// Restarts a consumer at a sequence.
    pub(super) fn reset_consumer(
        &mut self,
        env: &mut Env<'_>,
        id: u64,
        sequence: u64,
        unneeded: Unneeded,
    ) -> Result<Outcome, StoreError> {
        self.bequeath(env, id)?;
        if let Some(consumer) = self.consumers.get(id) {
            let (mut start, filter) =
                (consumer.begin_reset(&*self.store, sequence)?, consumer.filter().clone());
            start.leave(consumer.config(), self.jobs_of_others(id, consumer.config()));
            self.after_search(env, start, Start::step, move |state, env, start| {
                let (consumers, mut ctx) = state.consumers_mut(env);
                consumers.call(&mut ctx, id, |consumer, ctx| consumer.finish_reset(ctx, start));
                state.keep_order(env, id)?;
                match unneeded {
                    Unneeded::Remove => state.remove_unneeded(env, filter, 0, Some(id)),
                    Unneeded::Keep => Ok(()),
                }
            })?;
        }
        self.release_consumer(env, id)?;
        Ok(Outcome::ConsumerReset { id, sequence })
    }

    /// Changes the replayed jobs of a consumer.
    pub(super) fn replay(
        &mut self,
        env: &mut Env<'_>,
        id: u64,
        change: &[u8],
    ) -> Result<Outcome, ApplyError> {
        let damaged =
            || ApplyError::Consumer { id, reason: format!("damaged replay of {} bytes", change.len()) };
        let change = ReplayChange::decode(change).ok_or_else(damaged)?;
        let (consumers, mut ctx) = self.consumers_mut(env);
        consumers.call(&mut ctx, id, |consumer, ctx| consumer.apply_replay(ctx, &change));
        Ok(Outcome::ConsumerAdvanced)
    }

    /// Removes a consumer but keeps its messages, so that its client can create it again.
    pub(super) fn forget_consumer(&mut self, env: &mut Env<'_>, id: u64) -> Result<Outcome, StoreError> {
        self.bequeath(env, id)?;
        let (consumers, mut ctx) = self.consumers_mut(env);
        if let Some(worker) = consumers.forget(&mut ctx, id).filter(|own| self.is_worker(own)) {
            self.note_filters(worker.config());
        }
        self.release_consumer(env, id)?;
        Ok(Outcome::ConsumerDeleted)
    }

    /// Removes a consumer and the messages from this sequence on that only it needed.
    pub(super) fn delete_consumer(
        &mut self,
        env: &mut Env<'_>,
        id: u64,
        from: u64,
    ) -> Result<Outcome, StoreError> {
        self.bequeath(env, id)?;
        let (consumers, mut ctx) = self.consumers_mut(env);
        if let Some(consumer) = consumers.delete(&mut ctx, id) {
            self.remove_unneeded(env, consumer.filter().clone(), from, Some(id))?;
            if self.is_worker(&consumer) {
                self.note_filters(consumer.config());
            } else {
                self.remove_copied(env)?;
            }
        }
        self.release_consumer(env, id)?;
        if self.config().retention == Retention::Interest && self.consumers.is_empty() {
            // Deleting the last consumer counts as a purge.
            self.set_first_sequence();
        }
        self.checkpoints.mark(Unsaved::Metadata);
        Ok(Outcome::ConsumerDeleted)
    }

    /// Removes a consumer with the messages that were kept only for it. The last one takes all that match.
    pub(super) fn delete_reader(&mut self, env: &mut Env<'_>, id: u64) -> Result<Outcome, StoreError> {
        let filter = self.consumers.get(id).map(|consumer| consumer.filter().clone());
        let from =
            self.consumers.get(id).filter(|_| self.consumers.len() > 1).map_or(0, Consumer::first_needed);
        let outcome = self.delete_consumer(env, id, from)?;
        // Before cluster version 7, the positions of the workers have to tell which jobs are finished.
        let lacks_record = self.config().retention == Retention::WorkQueue && self.job_record.is_none();
        if let Some(filter) = filter.filter(|_| lacks_record) {
            let delivered =
                self.consumers.iter().map(|consumer| consumer.committed().state().delivered.stream);
            let last = delivered.max().unwrap_or(0);
            self.remove_matching(env, filter, 0..=last, |state, sequence, subject| {
                state.consumers.has_reader_of_all(subject) && !state.is_needed(sequence, subject, None)
            })?;
        }
        Ok(outcome)
    }

    /// Applies a consumer's own command, with its deliveries and acks.
    pub(super) fn advance_consumer(
        &mut self,
        env: &mut Env<'_>,
        id: u64,
        command: &[u8],
        removal: QueueRemoval,
    ) -> Result<Outcome, ApplyError> {
        let room = self.store.meter().room_for_items();
        if let Some(last) =
            self.consumers.get(id).and_then(|consumer| consumer.committed().large_ack(command, room))
        {
            self.advance_in_steps(env, id, command.to_vec(), last, removal)?;
            return Ok(Outcome::ConsumerAdvanced);
        }
        let (consumers, mut ctx) = self.consumers_mut(env);
        if let Some(applied) = consumers.apply(&mut ctx, id, command) {
            let applied = applied.map_err(|error| ApplyError::Consumer { id, reason: error.to_string() })?;
            self.latest.note_time(applied.time);
            self.remove_acked(env, id, applied, removal)?;
        }
        Ok(Outcome::ConsumerAdvanced)
    }

    /// Applies a valid command that acknowledges many messages, up to `last`.
    fn advance_in_steps(
        &mut self,
        env: &mut Env<'_>,
        id: u64,
        command: Vec<u8>,
        last: u64,
        removal: QueueRemoval,
    ) -> Result<(), StoreError> {
        self.in_steps(env, move |state, env| {
            let count = state.store.meter().room_for_items();
            let (consumers, mut ctx) = state.consumers_mut(env);
            let step =
                consumers.call(&mut ctx, id, |consumer, ctx| consumer.apply_ack_step(ctx, last, count));
            let Some((applied, is_done)) = step else { return Ok(Progress::Done) };
            state.remove_acked(env, id, applied, removal)?;
            Ok(if is_done { Progress::Done } else { Progress::Paused })
        })?;
        self.then(env, move |state, env| {
            let (consumers, mut ctx) = state.consumers_mut(env);
            let Some(Ok(applied)) = consumers.apply(&mut ctx, id, &command) else { return Ok(()) };
            state.latest.note_time(applied.time);
            state.remove_acked(env, id, applied, removal)
        })
    }
}
