//! Feeds committed entries to the replicated state, and the outcomes to the leader.
//!
//! A command that needs several steps pauses its entry, and later entries queue behind it. Meanwhile `applied` stays
//! before that entry, the state must not be saved or sent, and the leader holds back publishes, requests and
//! deliveries. Clients therefore see one change, which survives a crash whole.

use api::jetstream::stream::StreamConfig;
use budget::Queue;
use bytes::Bytes;
use store::stream::{Error as StoreError, Meter, WrittenAhead};

use super::Stream;
use super::context::Context;
use super::state::{ApplyError, Env, Outcome};
use crate::command::{Command, commands, messages, offset_after};
use crate::effect::{Effect, Effects};
use crate::outside::Outside;

/// An entry that finds the queue full takes a step itself, with one removal for this many of its bytes. That rate
/// doubles with each further multiple of the limit, so the queue grows with the logarithm of the command's work, and a
/// turn's work follows its input.
const OVERFLOW_BYTES_PER_REMOVAL: u64 = 8;
/// Subjects that the store prefetches at a time.
const PREFETCH: usize = 32;

/// The commands after the paused one, then later entries, each with its log index.
#[derive(Debug, Default)]
pub(super) struct EntryQueue {
    entries: Queue<(u64, Bytes)>,
    /// The applied index once all entries are done.
    covered: u64,
    /// The bytes that have joined the queue since it was last empty.
    received_bytes: usize,
}

impl Stream {
    /// Lets the store write the messages of an entry that is not committed yet, and returns their chunks if it has.
    /// The stream's state does not change.
    pub fn write_ahead(&mut self, index: u64, entry: &Bytes) -> Vec<WrittenAhead> {
        self.state.store.write_ahead(index, entry, &mut messages(entry))
    }

    /// Applies an entry of the log completely. Entries come in order, each once after the stream's checkpoint.
    pub fn apply(&mut self, outside: &mut dyn Outside, effects: &mut Effects, index: u64, entry: &Bytes) {
        self.begin_apply(outside, effects, index, entry);
        self.finish_apply(outside, effects);
    }

    /// Like [`Self::apply`], but may leave a long command to [`Self::continue_apply`].
    pub fn begin_apply(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        index: u64,
        entry: &Bytes,
    ) {
        let last = self.entries.entries.iter().next_back().map_or(self.state.applied, |(index, _)| *index);
        assert!(index > last, "entry {index} after {last}");
        let limits = outside.limits();
        let left = limits.server.turn_work.saturating_sub(self.turn.log);
        if !self.is_applying() {
            self.entries.received_bytes = 0;
        }
        if self.is_applying() || self.failure().is_none() && left == 0 {
            let queue = &mut self.entries.entries;
            queue.push_back((index, entry.clone()), entry.len(), limits.queues());
            self.entries.received_bytes += entry.len();
            if !limits.may_queue(queue.bytes(), 0) {
                let doublings = limits.queue_excess(queue.bytes()).saturating_sub(1);
                let removals = (entry.len() as u64).div_ceil(OVERFLOW_BYTES_PER_REMOVAL);
                self.take_step(
                    outside,
                    effects,
                    (removals * Meter::ITEM).saturating_mul(1 << doublings.min(63)),
                );
            }
        } else if self.failure().is_none() {
            self.turn.log += self.metered(left, |stream| stream.apply_entry(outside, effects, index, entry));
        }
    }

    /// Whether an entry is partly applied or queued. Such a stream cannot be checkpointed, exported or compared.
    #[inline]
    pub fn is_applying(&self) -> bool {
        !self.entries.entries.is_empty()
    }

    /// Takes the next step of a partly applied entry, or of the entries behind it.
    pub fn continue_apply(&mut self, outside: &mut dyn Outside, effects: &mut Effects) {
        if self.is_applying() {
            let work = outside.limits().server.turn_work;
            self.take_step(outside, effects, work);
        }
    }

    fn take_step(&mut self, outside: &mut dyn Outside, effects: &mut Effects, work: u64) {
        self.metered(work, |stream| stream.apply_queued(outside, effects));
    }

    fn apply_queued(&mut self, outside: &mut dyn Outside, effects: &mut Effects) {
        // A stream that always has entries queued would never get a checkpoint. So once they would have filled the
        // queue, the store's reads end no step until it is empty.
        if !outside.limits().may_queue(self.entries.received_bytes.max(self.entries.entries.bytes()), 0) {
            self.state.store.meter().ignore_store();
        }
        let failed_lookups = self.state.store.integrity().failed_lookups;
        if let Err(error) = self.state.resume(&mut Env { outside, effects }) {
            return self.fail(effects, &error);
        }
        if !self.verify_lookups(effects, failed_lookups) || self.state.is_paused() {
            return self.settle(outside);
        }
        if let Some(leader) = &mut self.leader {
            let mut ctx = Context::new(&mut self.state, &self.health, outside, effects);
            leader.command_resumed(&mut ctx);
            leader.execute_ready_requests(&mut ctx, &mut self.gets);
        }
        while !self.state.is_paused()
            && let Some((index, entry)) = self.entries.entries.pop_front()
        {
            self.apply_entry(outside, effects, index, &entry);
            self.state.store.meter().spend(Meter::cost_of_bytes(entry.len() as u64));
            if self.state.store.is_step_spent() {
                break;
            }
        }
        self.cover(self.entries.covered);
    }

    /// Takes all remaining steps.
    pub fn finish_apply(&mut self, outside: &mut dyn Outside, effects: &mut Effects) {
        while self.is_applying() {
            self.continue_apply(outside, effects);
        }
    }

    /// Advances the applied index over Raft's own entries, which the stream never gets but a checkpoint covers.
    pub fn cover(&mut self, index: u64) {
        let covered = if self.is_applying() { &mut self.entries.covered } else { &mut self.state.applied };
        *covered = index.max(*covered);
    }

    /// Takes the messages from entries that follow lost ones. `newest` is the catalogue's configuration. The state then
    /// differs from the log, so the driver must take a checkpoint, and copy any other replica from this one.
    pub fn salvage(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        entries: &[Bytes],
        newest: &StreamConfig,
    ) {
        if entries.is_empty() || self.failure().is_some() {
            return;
        }
        match self.state.salvage(&mut Env { outside, effects }, entries, newest) {
            Ok(lost) => {
                for sequences in lost {
                    let subjects = self.state.store.lost_subjects_mut();
                    subjects.into_iter().for_each(|subjects| subjects.note_unapplied(*sequences.end()));
                    self.health.note_lost(Some(sequences), u64::MAX);
                }
            }
            Err(error) => return self.fail(effects, &error),
        }
        self.settle(outside);
    }

    /// Whether [`Self::redeliver_returned`] has to follow the replay of the log.
    pub fn has_returned_messages(&self) -> bool {
        !self.health.returned.is_empty()
    }

    /// Gives the consumers the messages that they passed while a block was missing. No log entry has this change, so
    /// the driver must take a checkpoint.
    pub fn redeliver_returned(&mut self, outside: &mut dyn Outside, effects: &mut Effects) {
        for sequences in std::mem::take(&mut self.health.returned) {
            if self.failure().is_none()
                && let Err(error) = self.state.redeliver(&mut Env { outside, effects }, sequences)
            {
                self.fail(effects, &error);
            }
        }
    }

    /// Makes the following entries skip their messages, so that a replay needs no disk space. The state then
    /// differs from the log, so this is only for a stream without peers, and [`Self::purge_discarded`] must
    /// follow before any checkpoint.
    pub fn discard_messages(&mut self) {
        self.state.discard_messages();
    }

    /// Ends [`Self::discard_messages`] with a purge of everything. The count that it returns includes skipped
    /// messages that limits or acks would have removed earlier.
    pub fn purge_discarded(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
    ) -> Result<u64, StoreError> {
        let purged = self.state.purge_discarded(&mut Env { outside, effects })?;
        self.settle(outside);
        Ok(purged)
    }

    /// Gives up a partly applied entry, because the stream has failed or is closed.
    pub fn abandon_apply(&mut self) {
        self.entries = EntryQueue::default();
        self.state.abandon_command();
    }

    /// Applies the commands of an entry until one is paused.
    fn apply_entry(&mut self, outside: &mut dyn Outside, effects: &mut Effects, index: u64, entry: &Bytes) {
        let failed_lookups = self.state.store.integrity().failed_lookups;
        self.state.store.begin_entry(index, entry, &mut messages(entry));
        let mut subjects = commands(entry).map(|command| match command {
            Ok(Command::Store(message)) => message.subject,
            _ => &[],
        });
        let mut paused_at = None;
        for (at, command) in commands(entry).enumerate() {
            // A follower's direct gets must not see a part of an atomic batch.
            if at > 0 && self.state.store.is_step_spent() && !self.config().allow_atomic {
                self.state.pause();
                paused_at = Some(at);
                break;
            }
            if at % PREFETCH == 0 {
                self.state.store.expect(&mut subjects.by_ref().take(PREFETCH));
            }
            let applied = command
                .map_err(ApplyError::from)
                .and_then(|command| self.apply_command(outside, effects, &command));
            if let Err(error) = applied {
                return self.fail(effects, &error);
            }
            if self.state.is_paused() {
                paused_at = Some(at + 1);
                break;
            }
        }
        if let Some(applied) = paused_at {
            let rest = entry.slice(offset_after(entry, applied)..);
            self.entries.entries.push_front((index, rest), entry.len(), outside.limits().queues());
        }
        if !self.verify_lookups(effects, failed_lookups) || self.state.is_paused() {
            return;
        }
        self.state.finish_entry(index);
        self.settle(outside);
        if let Some(leader) = &mut self.leader {
            let mut ctx = Context::new(&mut self.state, &self.health, outside, effects);
            leader.entry_applied(&mut ctx, &mut self.gets);
        }
    }

    #[inline]
    fn apply_command(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        command: &Command<'_>,
    ) -> Result<(), ApplyError> {
        self.gets.before_command(&self.state, outside, effects, command);
        let previous_sequence =
            self.leader.as_mut().map_or(0, |leader| leader.before_command(&self.state, command));
        let outcome = self.state.apply(&mut Env { outside, effects }, command)?;
        if let Outcome::Deleted { erased: Some(sequence) } = outcome {
            self.transfer.count_erasure(sequence);
            effects.push(Effect::Erased);
        }
        if let Some(leader) = &mut self.leader {
            let mut ctx = Context::new(&mut self.state, &self.health, outside, effects);
            leader.command_applied(&mut ctx, command, outcome, previous_sequence);
            if !ctx.state.is_paused() {
                leader.execute_ready_requests(&mut ctx, &mut self.gets);
            }
        }
        Ok(())
    }

    /// Fails the stream and returns false if an index read has failed since the store counted `before` failures.
    /// Limits may then have removed other messages here than on the other replicas.
    fn verify_lookups(&mut self, effects: &mut Effects, before: u64) -> bool {
        if self.state.store.integrity().failed_lookups == before {
            return true;
        }
        let reason = "a block index could not be read while applying an entry".to_owned();
        self.fail(effects, &StoreError::Failed { reason });
        // The usual cause is a lack of file descriptors, so the owner should reopen the stream.
        self.health.failure.iter_mut().for_each(|failure| failure.is_shortage = true);
        false
    }
}
