//! Applies committed commands, and reports what each did.

use std::sync::Arc;

use api::jetstream::stream::{Retention, StreamConfig};
use codec::header;
use store::stream::{Error as StoreError, Filter};

use super::consumer_commands::Unneeded;
use super::retention::QueueRemoval;
use super::rules::{Rules, compression};
use super::schedules::Advance;
use super::source_scan::SourceScan;
use super::{ApplyError, Env, Outcome, ReplicatedState, Unsaved, fast_batches};
use crate::command::{Command, Rollup, Store};
use crate::consumer::RemoveReason;
use crate::headers;
use crate::source::mark;

impl ReplicatedState {
    /// Applies a command, or as much of it as the meter permits.
    #[inline]
    pub(crate) fn apply(&mut self, env: &mut Env<'_>, command: &Command<'_>) -> Result<Outcome, ApplyError> {
        self.steps.grant_free_removals();
        if !matches!(command, Command::Update { .. }) {
            self.history.note_content();
        }
        Ok(match *command {
            Command::Store(ref message) => self.store_message(env, message)?,
            Command::Skip { sequence, timestamp } => {
                self.store.skip_to(sequence, timestamp)?;
                Outcome::Skipped
            }
            Command::FollowOrigin { origin } => {
                self.lineages.follow(&self.facts.config, [serde_json::from_slice(origin)?]);
                self.checkpoints.mark(Unsaved::Metadata);
                Outcome::OriginFollowed
            }
            Command::StartSources { baselines } => {
                self.positions.add_baselines(serde_json::from_slice(baselines)?);
                Outcome::OriginFollowed
            }
            Command::Note { changes } => {
                self.notes.merge(serde_json::from_slice(changes)?, &self.consumers);
                Outcome::Noted
            }
            Command::Remove { sequence, erase } => self.delete_message(env, sequence, erase)?,
            Command::Expire(sequences) => self.expire(env, sequences.iter())?,
            Command::RemoveUnneeded => {
                self.remove_unneeded(env, Filter::All, 0, None)?;
                Outcome::UnneededRemoved
            }
            Command::RecordJobs => self.record_jobs(env)?,
            Command::Purge { filter, below, keep } => {
                let messages_before = self.store.state().messages;
                self.purge(env, filter, below, keep)?;
                Outcome::Purged { messages_before }
            }
            Command::Update { config, version } => self.update(env, config, version)?,
            Command::Import { change } => self.import(env, serde_json::from_slice(change)?)?,
            Command::CreateConsumer { id, created, name, config } => {
                self.create_consumer(env, id, created, name, serde_json::from_slice(config)?)?
            }
            Command::UpdateConsumer { id, config, .. } => {
                self.update_consumer(env, id, serde_json::from_slice(config)?, Unneeded::Remove)?
            }
            Command::ConfigureConsumer { id, config } => {
                self.update_consumer(env, id, serde_json::from_slice(config)?, Unneeded::Keep)?
            }
            Command::ResetConsumer { id, sequence } => {
                self.reset_consumer(env, id, sequence, Unneeded::Remove)?
            }
            Command::SeekConsumer { id, sequence } => {
                self.reset_consumer(env, id, sequence, Unneeded::Keep)?
            }
            Command::Replay { id, change } => self.replay(env, id, change)?,
            Command::ForgetConsumer { id } => self.forget_consumer(env, id)?,
            Command::DeleteConsumer { id } => self.delete_consumer(env, id, 0)?,
            Command::DeleteReader { id } => self.delete_reader(env, id)?,
            Command::Consumer { id: fast_batches::LOG_ID, bytes } => {
                self.fast_batches.apply(bytes);
                Outcome::BatchAdvanced
            }
            Command::Consumer { id, bytes } => {
                self.advance_consumer(env, id, bytes, QueueRemoval::FirstAck)?
            }
            Command::QueueConsumer { id, bytes } => {
                self.advance_consumer(env, id, bytes, QueueRemoval::LastAck)?
            }
        })
    }

    fn expire(
        &mut self,
        env: &mut Env<'_>,
        sequences: impl Iterator<Item = u64>,
    ) -> Result<Outcome, ApplyError> {
        for sequence in sequences {
            if !self.dead_letters.contains(sequence) {
                self.remove(env, sequence, RemoveReason::Limits)?;
            }
        }
        Ok(Outcome::Expired)
    }

    /// Records that every command of an entry is applied.
    pub(crate) fn finish_entry(&mut self, index: u64) {
        self.applied = index;
        let is_first = self.history.is_before_first_entry();
        self.checkpoints.mark(if is_first { Unsaved::Metadata } else { Unsaved::Entries });
        self.history.note_entry();
    }

    fn store_message(&mut self, env: &mut Env<'_>, message: &Store<'_>) -> Result<Outcome, StoreError> {
        let Store { sequence, timestamp, traits, subject, headers, .. } = *message;
        if traits.keeps_schedules {
            self.keep_schedules();
        }
        let is_wanted = self.config().retention != Retention::Interest
            || traits.keeps_schedules
            || self.rules.is_staged
            || self.consumers.needs(sequence, subject);
        let is_kept = is_wanted && self.discarded.is_none();
        let mut outcome = if is_wanted { Outcome::Stored } else { Outcome::Unwanted };
        if sequence <= self.store.state().last_sequence {
            // The store lost its checkpoint and kept its blocks, or an older leader assigned a sequence below
            // a new `first_seq`.
            outcome = Outcome::SequenceUsed;
        } else if is_kept {
            self.last_values.appending(&*self.store, subject, sequence);
            self.store.append(message.as_append())?;
            self.unprocessed.note_stored(subject, headers);
        } else if let Some(count) = &mut self.discarded {
            *count += u64::from(is_wanted);
            self.store.skip_to(sequence, timestamp)?;
        } else {
            self.unprocessed.unwanted += 1;
            self.store.skip(message.as_append())?;
        }
        let id = if traits.id { header::find(headers, headers::MESSAGE_ID) } else { None };
        self.latest.note_message(sequence, id);
        if let Some(id) = id
            && sequence > self.dedupe.newest()
        {
            self.dedupe.insert(id, sequence, timestamp);
        }
        self.note_source(headers);
        match traits.rollup {
            Rollup::None => {}
            Rollup::Subject => {
                self.purge_up_to(env, Filter::one(subject), sequence - 1, RemoveReason::Purged)?
            }
            Rollup::All => self.purge_up_to(env, Filter::All, sequence - 1, RemoveReason::Purged)?,
        }
        if traits.schedule && is_kept {
            self.schedules.insert(subject, sequence, headers, timestamp);
        } else if traits.cancels_schedule {
            self.cancel_schedule(env, subject)?;
        }
        match traits.scheduler.then(|| Advance::parse(headers)).flatten() {
            Some(Advance::To(schedule, due)) => self.schedules.reschedule(schedule, due),
            Some(Advance::End(schedule)) => {
                self.purge_up_to(env, Filter::one(schedule), u64::MAX, RemoveReason::Purged)?;
            }
            None => {}
        }
        if !self.rules.is_staged {
            self.enforce_limits(env, subject)?;
        }
        Ok(outcome)
    }

    /// Advances the position of the source that a message with these headers came from.
    #[inline]
    pub(crate) fn note_source(&mut self, headers: &[u8]) {
        if !self.positions.is_empty()
            && let Some(value) = header::find(headers, mark::SOURCE)
        {
            self.positions.note(value);
        }
    }

    /// Applies a configuration, unless a newer one is active.
    fn update(&mut self, env: &mut Env<'_>, config: &[u8], version: u64) -> Result<Outcome, ApplyError> {
        if self.is_outdated(version) {
            return Ok(Outcome::Updated);
        }
        self.config_version = self.config_version.max(version);
        self.reconfigure(env, serde_json::from_slice(config)?)?;
        // Logs of the first release have no purge command for `first_seq`.
        let first = self.config().first_seq;
        if self.history.is_before_first_entry() && first > 1 && self.store.state().last_sequence == 0 {
            self.store.purge(first - 1, &mut |_| {})?;
        }
        Ok(Outcome::Updated)
    }

    /// Activates a configuration and removes the messages that it does not allow.
    pub(crate) fn reconfigure(&mut self, env: &mut Env<'_>, config: StreamConfig) -> Result<(), StoreError> {
        let before = self.config();
        let (retention_before, has_origins) =
            (before.retention, before.mirror.is_some() || !before.sources.is_empty());
        if has_origins && config.allow_msg_ttl && !before.allow_msg_ttl {
            self.unindexed_ttls = self.store.state().last_sequence;
        }
        if *self.config() != config {
            let sources = (&self.facts.config.sources[..], &config.sources[..]);
            self.positions.pass_on_copies(sources, &self.notes.receipts, &*self.store);
            self.facts.config = Arc::new(config);
        }
        let config = &self.facts.config;
        self.rules = Rules::new(config);
        self.notes.configure(config);
        self.dedupe.set_window(config.duplicate_window.duration());
        self.store.set_compression(compression(config));
        self.checkpoints.mark(Unsaved::Metadata);
        if retention_before != config.retention {
            let (consumers, mut ctx) = self.consumers_mut(env);
            consumers.retention_changed(&mut ctx);
            self.remove_unneeded(env, Filter::All, 0, None)?;
        }
        if !self.rules.is_staged {
            self.enforce_all_limits(env)?;
        }
        let mut scan = SourceScan::new(&self.facts.config, &mut self.positions);
        self.in_steps(env, move |state, _| scan.step(&*state.store, &mut state.positions, &mut state.steps))
    }
}
