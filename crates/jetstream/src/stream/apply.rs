//! Committed commands: what they do to store, consumers and schedules, and what a leader tells afterwards.

use bytes::Bytes;
use store::stream::{Append, Error as StoreError, Filter, Removed};

use api::jetstream::stream::Retention;

use super::Stream;
use super::flight::{Ack, Flight};
use super::headers;
use crate::command::{Command, CommandError, Rollup, Store, commands, offset_after};
use crate::consumer::{Context, RemoveReason};
use crate::effect::{Effect, Effects};
use crate::outside::Outside;
use crate::request::Response;
use crate::stream::consumers::Consumers;

/// Subjects of messages that the store hears of at once before they are stored one by one.
const EXPECTED: usize = 32;

/// Why a committed command could not be applied. The stream is not to be believed after it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ApplyError {
    #[error(transparent)]
    Command(#[from] CommandError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("configuration in a command cannot be read: {0}")]
    Config(#[from] serde_json::Error),
    #[error("command of consumer {id}: {reason}")]
    Consumer { id: u64, reason: String },
}

impl Stream {
    /// Applies the commands of an entry until one needs further steps.
    pub(super) fn apply_entry(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        index: u64,
        entry: &Bytes,
    ) {
        let failed_lookups = self.store.integrity().failed_lookups;
        let mut ahead = commands(entry).map(|command| match command {
            Ok(Command::Store(store)) => store.subject,
            _ => &[],
        });
        for (at, command) in commands(entry).enumerate() {
            if at % EXPECTED == 0 {
                self.store.expect(&mut ahead.by_ref().take(EXPECTED));
            }
            let applied = command
                .map_err(ApplyError::from)
                .and_then(|command| self.apply_command(outside, effects, &command));
            if let Err(error) = applied {
                self.fail(effects, &error);
                return;
            }
            if self.steps.is_paused() {
                self.pause_entry(index, entry.slice(offset_after(entry, at + 1)..));
                break;
            }
            self.handle_ordered_requests(outside, effects);
        }
        if !self.verify_lookups(effects, failed_lookups) || self.steps.is_paused() {
            return;
        }
        self.applied = index;
        self.changed = true;
        self.dirty |= std::mem::take(&mut self.fresh);
        self.settle(outside);
        if self.leading {
            self.schedules.release_held();
            self.ingest_deferred(outside, effects);
            self.settle_sources(outside, effects);
        }
    }

    /// Fails the stream and returns false if an index read has failed since the store counted `before` failures.
    pub(super) fn verify_lookups(&mut self, effects: &mut Effects, before: u64) -> bool {
        let Err(error) = self.check_lookups(before) else { return true };
        self.fail(effects, &error);
        // The usual cause is a lack of file descriptors, so the owner should reopen the stream.
        self.failed.iter_mut().for_each(|failure| failure.is_shortage = true);
        false
    }

    fn apply_command(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        command: &Command<'_>,
    ) -> Result<(), ApplyError> {
        let flight = if self.leading { self.flights.pop() } else { None };
        self.steps.begin_command();
        self.bare &= matches!(command, Command::Update { .. });
        match command {
            Command::Store(store) => self.apply_store(outside, effects, (store, flight))?,
            Command::Skip { sequence, timestamp } => self.store.skip_to(*sequence, *timestamp)?,
            Command::Remove { sequence, erase } => {
                let answer = self.apply_remove(outside, effects, (*sequence, *erase))?;
                answer_request(effects, flight, answer.map(|()| Response::Done));
            }
            Command::Expire(sequences) => {
                self.expiries.applied();
                for sequence in sequences.iter() {
                    if !self.held.contains(sequence) {
                        self.remove(outside, effects, (sequence, false, RemoveReason::Limits))?;
                    }
                }
            }
            Command::Purge { filter, below, keep } => {
                let before = self.store.state().messages;
                self.apply_purge(outside, effects, (filter, *below, *keep))?;
                self.then_answer(outside, effects, flight, move |stream, _, effects, flight| {
                    answer_request(effects, flight, Ok(Response::Purged(before - stream.state().messages)));
                })?;
            }
            Command::Update { config, version } => {
                self.apply_config(outside, effects, config, *version)?;
                self.then_answer(outside, effects, flight, |stream, outside, effects, flight| {
                    answer_request(effects, flight, Ok(Response::Stream(Box::new(stream.info(outside)))));
                })?;
            }
            Command::Import { change } => self.apply_import(outside, effects, change, flight)?,
            _ => self.apply_consumers(outside, effects, (command, flight))?,
        }
        Ok(())
    }

    fn apply_store(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        command: (&Store<'_>, Option<Flight>),
    ) -> Result<(), ApplyError> {
        let (store, flight) = command;
        let Store { sequence, timestamp, expiry, traits, subject, headers, payload } = *store;
        let kept = self.facts.config.retention != Retention::Interest
            || self.rules.is_staged
            || self.consumers.needs(sequence, subject);
        let republish = kept && self.leading && self.rules.republish.is_some();
        let previous =
            if republish { self.store.subject_state(subject).map_or(0, |state| state.last) } else { 0 };
        let is_used = sequence <= self.store.state().last_sequence;
        if is_used {
            // The store lost its checkpoint and kept its blocks, or an older leader assigned a sequence below
            // a new `first_seq`.
        } else if kept && self.discarded.is_none() {
            self.store.append(Append { sequence, timestamp, subject, headers, payload, expiry })?;
        } else {
            self.discarded = self.discarded.map(|count| count + u64::from(kept));
            self.store.skip_to(sequence, timestamp)?;
        }
        self.remember_id(store);
        if !self.positions.is_empty() {
            self.note_source(headers);
        }
        match traits.rollup {
            Rollup::None => {}
            Rollup::Subject => {
                self.purge_up_to(
                    outside,
                    effects,
                    (Filter::one(subject), sequence - 1, RemoveReason::Purged),
                )?;
            }
            Rollup::All => {
                self.purge_up_to(outside, effects, (Filter::All, sequence - 1, RemoveReason::Purged))?
            }
        }
        if traits.schedule && kept && self.discarded.is_none() {
            self.schedules.insert(subject, sequence, (headers, timestamp));
        }
        if traits.scheduler {
            self.apply_scheduler(outside, effects, headers)?;
        }
        if !self.rules.is_staged {
            self.enforce_limits(outside, effects, subject)?;
        }
        if kept && self.leading {
            self.consumers.appended(subject);
        }
        // Those who listen hear of it before its publisher does.
        if republish {
            self.republish(effects, (store, previous));
        }
        if let Some(Flight::Message(message)) = flight {
            assert!(message.sequence == sequence, "{} in flight, {sequence} applied", message.sequence);
            assert!(!is_used, "the leader assigned the used sequence {sequence}");
            self.tell_stored(effects, (message.ack, sequence, subject));
        }
        Ok(())
    }

    /// What a leader tells when a message is stored.
    fn tell_stored(&mut self, effects: &mut Effects, message: (Ack, u64, &[u8])) {
        let (ack, sequence, subject) = message;
        if self.facts.config.allow_msg_counter {
            self.counters.stored(subject, sequence);
        }
        self.acknowledge(effects, ack, sequence);
        if self.waiting_notices > 0
            && let Some(notices) = self.after.remove(&sequence)
        {
            self.waiting_notices -= notices.len();
            for notice in notices {
                self.tell(effects, notice);
            }
        }
    }

    /// Records the id of a committed message. The leader's window has it since the proposal, except on a mirror.
    fn remember_id(&mut self, store: &Store<'_>) {
        let id = if store.traits.id { headers::find(store.headers, headers::MESSAGE_ID) } else { None };
        self.latest.note_message(store.sequence, id);
        if let Some(id) = id
            && store.sequence > self.dedupe.newest()
        {
            self.dedupe.insert(id, store.sequence, store.timestamp);
        }
    }

    /// Applies a configuration, unless a newer one is active.
    fn apply_config(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        config: &[u8],
        version: u64,
    ) -> Result<(), ApplyError> {
        if self.is_outdated(version) {
            return Ok(());
        }
        self.config_version = self.config_version.max(version);
        self.apply_update(outside, effects, serde_json::from_slice(config)?)?;
        // Logs of the first release have no purge command for `first_seq`.
        let first = self.facts.config.first_seq;
        if self.fresh && first > 1 && self.store.state().last_sequence == 0 {
            self.store.purge(first - 1, &mut |_| {})?;
        }
        Ok(())
    }

    /// Removes one message and tells the consumers.
    pub(crate) fn remove(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        what: (u64, bool, RemoveReason),
    ) -> Result<bool, StoreError> {
        let (sequence, erase, reason) = what;
        let Some(removed) = self.remove_from_store(sequence, erase)? else { return Ok(false) };
        let (consumers, mut ctx) = self.split(outside, effects);
        consumers.removed(&mut ctx, &removed, reason);
        Ok(true)
    }

    /// Removes one message. The caller tells the consumers.
    pub(super) fn remove_from_store(
        &mut self,
        sequence: u64,
        erase: bool,
    ) -> Result<Option<Removed>, StoreError> {
        Ok(self.store.remove(sequence, erase)?.inspect(|removed| {
            self.schedules.remove(&removed.subject, sequence);
            self.held.forget(sequence);
        }))
    }

    /// The consumers, and the rest of the stream as they may see it.
    pub(crate) fn split<'a>(
        &'a mut self,
        outside: &'a mut dyn Outside,
        effects: &'a mut Effects,
    ) -> (&'a mut Consumers, Context<'a>) {
        let ctx = Context { outside, effects, store: &*self.store, facts: &self.facts };
        (&mut self.consumers, ctx)
    }
}

/// Answers the request that led to a command.
pub(crate) fn answer_request(
    effects: &mut Effects,
    flight: Option<Flight>,
    answer: Result<Response, api::ApiError>,
) {
    if let Some(Flight::Removal(Some(token)) | Flight::Consumers(Some(token))) = flight {
        effects.push(Effect::Reply(token, answer));
    }
}
