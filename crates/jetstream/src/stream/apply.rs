//! Feeds committed entries to the replicated state, and the outcomes to the leader.
//!
//! A command that needs several steps pauses its entry, and later entries queue behind it. Meanwhile `applied` stays
//! before that entry, the state must not be saved or sent, and the leader holds back publishes, requests and
//! deliveries. Clients therefore see one change, which survives a crash whole.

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
                let work = (removals * Meter::ITEM).saturating_mul(1 << doublings.min(63));
                self.metered(work, |stream| apply_queued(stream, outside, effects));
            }
        } else if self.failure().is_none() {
            self.turn.log += self.metered(left, |stream| apply_entry(stream, outside, effects, index, entry));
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
            self.metered(work, |stream| apply_queued(stream, outside, effects));
        }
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

    /// Gives up a partly applied entry, because the stream has failed or is closed.
    pub fn abandon_apply(&mut self) {
        self.entries = EntryQueue::default();
        self.state.abandon_command();
    }
}

fn apply_queued(stream: &mut Stream, outside: &mut dyn Outside, effects: &mut Effects) {
    // A stream that always has entries queued would never get a checkpoint. So once they would have filled the
    // queue, the store's reads end no step until it is empty.
    if !outside.limits().may_queue(stream.entries.received_bytes.max(stream.entries.entries.bytes()), 0) {
        stream.state.store.meter().ignore_store();
    }
    let failed_lookups = stream.state.store.integrity().failed_lookups;
    if let Err(error) = stream.state.resume(&mut Env { outside, effects }) {
        return stream.fail(effects, &error);
    }
    if !verify_lookups(stream, effects, failed_lookups) || stream.state.is_paused() {
        return stream.settle(outside);
    }
    if let Some(leader) = &mut stream.leader {
        let mut ctx = Context::new(&mut stream.state, &stream.health, outside, effects);
        leader.command_resumed(&mut ctx);
        leader.execute_ready_requests(&mut ctx, &mut stream.gets);
    }
    while !stream.state.is_paused()
        && let Some((index, entry)) = stream.entries.entries.pop_front()
    {
        apply_entry(stream, outside, effects, index, &entry);
        stream.state.store.meter().spend(Meter::cost_of_bytes(entry.len() as u64));
        if stream.state.store.is_step_spent() {
            break;
        }
    }
    stream.cover(stream.entries.covered);
}

/// Applies the commands of an entry until one is paused.
fn apply_entry(
    stream: &mut Stream,
    outside: &mut dyn Outside,
    effects: &mut Effects,
    index: u64,
    entry: &Bytes,
) {
    let failed_lookups = stream.state.store.integrity().failed_lookups;
    stream.state.store.begin_entry(index, entry, &mut messages(entry));
    let mut subjects = commands(entry).map(|command| match command {
        Ok(Command::Store(message)) => message.subject,
        _ => &[],
    });
    let mut paused_at = None;
    for (at, command) in commands(entry).enumerate() {
        // A follower's direct gets must not see a part of an atomic batch.
        if at > 0 && stream.state.store.is_step_spent() && !stream.config().allow_atomic {
            stream.state.pause();
            paused_at = Some(at);
            break;
        }
        if at % PREFETCH == 0 {
            stream.state.store.expect(&mut subjects.by_ref().take(PREFETCH));
        }
        let applied = command
            .map_err(ApplyError::from)
            .and_then(|command| apply_command(stream, outside, effects, &command));
        if let Err(error) = applied {
            return stream.fail(effects, &error);
        }
        if stream.state.is_paused() {
            paused_at = Some(at + 1);
            break;
        }
    }
    if let Some(applied) = paused_at {
        let rest = entry.slice(offset_after(entry, applied)..);
        stream.entries.entries.push_front((index, rest), entry.len(), outside.limits().queues());
    }
    if !verify_lookups(stream, effects, failed_lookups) || stream.state.is_paused() {
        return;
    }
    stream.state.finish_entry(index);
    stream.settle(outside);
    if let Some(leader) = &mut stream.leader {
        let mut ctx = Context::new(&mut stream.state, &stream.health, outside, effects);
        leader.entry_applied(&mut ctx, &mut stream.gets);
    }
}

#[inline]
fn apply_command(
    stream: &mut Stream,
    outside: &mut dyn Outside,
    effects: &mut Effects,
    command: &Command<'_>,
) -> Result<(), ApplyError> {
    stream.gets.before_command(&stream.state, outside, effects, command);
    let previous_sequence =
        stream.leader.as_mut().map_or(0, |leader| leader.before_command(&stream.state, command));
    let outcome = stream.state.apply(&mut Env { outside, effects }, command)?;
    if let Outcome::Deleted { erased: Some(sequence) } = outcome {
        stream.transfer.count_erasure(sequence);
        effects.push(Effect::Erased);
    }
    if let Some(leader) = &mut stream.leader {
        let mut ctx = Context::new(&mut stream.state, &stream.health, outside, effects);
        leader.command_applied(&mut ctx, command, outcome, previous_sequence);
        if !ctx.state.is_paused() {
            leader.execute_ready_requests(&mut ctx, &mut stream.gets);
        }
    }
    Ok(())
}

/// Fails the stream and returns false if an index read has failed since the store counted `before` failures.
/// Limits may then have removed other messages here than on the other replicas.
fn verify_lookups(stream: &mut Stream, effects: &mut Effects, before: u64) -> bool {
    if stream.state.store.integrity().failed_lookups == before {
        return true;
    }
    let reason = "a block index could not be read while applying an entry".to_owned();
    stream.fail(effects, &StoreError::Failed { reason });
    // The usual cause is a lack of file descriptors, so the owner should reopen the stream.
    stream.health.failure.iter_mut().for_each(|failure| failure.is_shortage = true);
    false
}
