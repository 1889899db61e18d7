//! Recovers the messages from log entries that follow lost ones, and from blocks that were put back.
//!
//! A lost entry may have raised a limit, created a consumer or recorded a delivery. So only the removals that the entries
//! name take place, and consumers deliver again from where they were before the loss.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use api::jetstream::stream::{Retention, StreamConfig};
use bytes::Bytes;

use super::{ApplyError, Env, ReplicatedState, Unsaved};
use crate::command::{Command, commands};
use crate::consumer::Consumer;

impl ReplicatedState {
    /// Returns the sequences that are missing between the messages. `newest` is the catalogue's configuration.
    pub(crate) fn salvage(
        &mut self,
        env: &mut Env<'_>,
        entries: &[Bytes],
        newest: &StreamConfig,
    ) -> Result<Vec<RangeInclusive<u64>>, ApplyError> {
        let all = || entries.iter().flat_map(|entry| commands(entry));
        // Blocks that have outlived their checkpoint have some of the messages, which earlier purges must spare.
        let last = self.store.state().last_sequence;
        let mut stored_ahead = all()
            .filter(|own| matches!(own, Ok(Command::Store(message)) if message.sequence <= last))
            .count();
        // A staged stream keeps every message.
        let is_staged = std::mem::replace(&mut self.rules.is_staged, true);
        let mut lost = Vec::new();
        for command in all() {
            let (command, next) = (command?, self.store.state().last_sequence + 1);
            match command {
                Command::Store(message) if message.sequence < next => {
                    stored_ahead = stored_ahead.saturating_sub(1);
                    continue;
                }
                Command::Store(message) if message.sequence > next && self.config().mirror.is_none() => {
                    lost.push(next..=message.sequence - 1);
                }
                Command::Purge { .. } if stored_ahead > 0 => continue,
                Command::Consumer { id, bytes } | Command::QueueConsumer { id, bytes } => {
                    self.remove_finished_jobs(env, id, bytes)?;
                }
                _ => {}
            }
            if let Some(command) = self.safe_after_loss(command) {
                self.at_once(env, |state, env| state.apply(env, &command).map(drop))?;
            }
        }
        self.rules.is_staged = is_staged;
        self.checkpoints.mark(Unsaved::Metadata);
        // Work queues and interest streams may hold acked messages again, so their limits could remove unacked ones.
        if !is_staged && self.config() == newest && newest.retention == Retention::Limits {
            self.at_once(env, |state, env| Ok(state.enforce_all_limits(env)?))?;
        }
        Ok(lost)
    }

    /// Makes stored messages pending again for the consumers that have passed them. In a work queue or an interest
    /// stream, some consumer still needed each of them.
    pub(crate) fn redeliver(
        &mut self,
        env: &mut Env<'_>,
        sequences: RangeInclusive<u64>,
    ) -> Result<(), ApplyError> {
        if self.config().retention == Retention::Limits {
            return Ok(());
        }
        let mut passed: BTreeMap<u64, BTreeMap<u64, u32>> = BTreeMap::new();
        for sequence in sequences {
            let Some(subject) = self.store.subject_of(sequence)? else { continue };
            let has_passed = |consumer: &Consumer| {
                !consumer.needs(sequence, &subject) && !consumer.committed().definition().is_unacknowledged()
            };
            for id in self.consumers.wanting(&subject) {
                if self.consumers.get(id).is_some_and(has_passed) {
                    passed.entry(id).or_default().insert(sequence, 1);
                }
            }
        }
        self.checkpoints.mark(Unsaved::Metadata);
        let (consumers, mut ctx) = self.consumers_mut(env);
        for (id, pending) in passed {
            consumers
                .call(&mut ctx, id, |consumer, ctx| {
                    consumer.import_unfinished(ctx.store, &pending, &BTreeMap::new())
                })
                .transpose()?;
        }
        Ok(())
    }

    /// Removes the jobs of a work queue that their only consumer acknowledges in this command. Otherwise they would
    /// count against the limits again, and displace unfinished jobs.
    fn remove_finished_jobs(&mut self, env: &mut Env<'_>, id: u64, command: &[u8]) -> Result<(), ApplyError> {
        let worker = self.consumers.get(id).filter(|_| self.config().retention == Retention::WorkQueue);
        let acked = worker.map(|worker| worker.committed().explicit_acks(command)).unwrap_or_default();
        for sequence in acked.into_iter().flatten() {
            if self
                .store
                .subject_of(sequence)?
                .is_some_and(|subject| self.consumers.wanting(&subject) == [id])
            {
                let removal = Command::Remove { sequence, erase: false };
                self.at_once(env, |state, env| state.apply(env, &removal).map(drop))?;
            }
        }
        Ok(())
    }

    /// The part of a command that does not depend on lost ones.
    fn safe_after_loss<'a>(&self, command: Command<'a>) -> Option<Command<'a>> {
        match command {
            Command::CreateConsumer { id, name, .. } => {
                (self.consumers.get(id).is_none() && self.consumers.find(name).is_none()).then_some(command)
            }
            Command::UpdateConsumer { id, config, .. } => Some(Command::ConfigureConsumer { id, config }),
            Command::ResetConsumer { id, sequence } => Some(Command::SeekConsumer { id, sequence }),
            Command::DeleteConsumer { id } | Command::DeleteReader { id } => {
                Some(Command::ForgetConsumer { id })
            }
            Command::Store(_)
            | Command::Replay { .. }
            | Command::Skip { .. }
            | Command::FollowOrigin { .. }
            | Command::Note { .. }
            | Command::StartSources { .. }
            | Command::Remove { .. }
            | Command::Expire(_)
            | Command::Purge { .. }
            | Command::ConfigureConsumer { .. }
            | Command::SeekConsumer { .. }
            | Command::ForgetConsumer { .. } => Some(command),
            // The next leader takes the configuration from the catalogue.
            Command::Update { .. }
            | Command::Import { .. }
            | Command::RemoveUnneeded
            | Command::RecordJobs
            | Command::Consumer { .. }
            | Command::QueueConsumer { .. } => None,
        }
    }

    /// Makes a change with all its steps.
    fn at_once(
        &mut self,
        env: &mut Env<'_>,
        change: impl FnOnce(&mut Self, &mut Env<'_>) -> Result<(), ApplyError>,
    ) -> Result<(), ApplyError> {
        change(self, env)?;
        Ok(self.finish_command(env)?)
    }
}
