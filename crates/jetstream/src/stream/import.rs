//! `STREAM.IMPORT`: writes into a staged stream, with the sequences, times and positions of its original.
//!
//! An import is a row of `Store` commands and a closing `Import` command in one entry. Only one is in flight at a
//! time, so each is checked against the applied state.

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::consumer::{Admission, ConsumerAction, DeliverPolicy};
use api::jetstream::name;
use api::jetstream::staging::{Adjust, Import, ImportedConsumer};
use api::jetstream::stream::{SEQUENCE_MAX, StoredMessage};
use bytes::Bytes;
use store::stream::{Expiry, Filter};

use super::Stream;
use super::apply::{ApplyError, answer_request};
use super::flight::{Ack, Flight, Message};
use super::get::timestamp;
use super::headers::Known;
use super::ingest::HEADERS_MAX;
use super::ttl::Ttl;
use crate::command::{Command, Store, Traits, encode_store, is_storable_subject};
use crate::consumer::{Consumer, RemoveReason};
use crate::effect::{Effect, Effects};
use crate::outside::Outside;
use crate::request::{Response, Token};
use crate::snapshot::document::{ConsumerState, Pair};
use crate::source::index_name;
use crate::source::mark::Position;

/// The error for requests that a staged stream does not serve.
pub(super) fn staged_error() -> ApiError {
    ErrorCode::STREAM_OFFLINE_REASON.because("it is staged until `myelin migrate --cutover` activates it")
}

fn refused(reason: impl std::fmt::Display) -> ApiError {
    ErrorCode::STREAM_RESTORE.because(reason)
}

impl Stream {
    /// Proposes an import, or answers it if there is nothing to propose.
    pub(super) fn handle_import(
        &mut self,
        outside: &dyn Outside,
        effects: &mut Effects,
        token: Token,
        (import, payload_max): (Import, usize),
    ) {
        match self.prepare_import(outside, effects, import, payload_max) {
            Ok(Some(change)) => {
                self.propose_consumers(effects, Some(token), &Command::Import { change: &change })
            }
            Ok(None) => effects.push(Effect::Reply(token, Ok(self.imported(outside)))),
            Err(error) => effects.push(Effect::Reply(token, Err(error))),
        }
    }

    fn imported(&self, outside: &dyn Outside) -> Response {
        Response::Stream(Box::new(self.info(outside)))
    }

    /// Proposes the messages, and returns the text of the closing command. `None` if parts are missing.
    fn prepare_import(
        &mut self,
        outside: &dyn Outside,
        effects: &mut Effects,
        import: Import,
        payload_max: usize,
    ) -> Result<Option<Vec<u8>>, ApiError> {
        if !self.rules.is_staged {
            return Err(refused("only a staged stream takes imports"));
        }
        // An update in flight may activate the stream.
        if self.flights.has_changes() {
            return Err(ErrorCode::CLUSTER_NOT_AVAIL.into());
        }
        let now = self.facts.now(outside);
        let change = match self.parts.join(import, payload_max, &self.facts.config, outside.limits(), now)? {
            None => return Ok(None),
            Some(Import::Part { .. }) => return Err(refused("a part must not contain parts")),
            Some(Import::Append { after, messages }) => {
                self.propose_imported(outside, effects, (after, &messages), payload_max)?;
                Import::Adjust(Adjust::default())
            }
            Some(Import::Adjust(adjust)) => {
                self.check_adjust(&adjust)?;
                self.flights.raise(adjust.last_seq);
                Import::Adjust(adjust)
            }
            Some(Import::Consumer(consumer)) => Import::Consumer(self.admit_imported(outside, consumer)?),
            Some(removal @ Import::RemoveConsumer(_)) => removal,
        };
        let Ok(text) = serde_json::to_vec(&change) else { unreachable!("plain data has a JSON form") };
        Ok(Some(text))
    }

    /// Proposes all messages or none.
    fn propose_imported(
        &mut self,
        outside: &dyn Outside,
        effects: &mut Effects,
        (after, messages): (u64, &[StoredMessage]),
        payload_max: usize,
    ) -> Result<(), ApiError> {
        if after != self.flights.last_sequence() {
            return Err(ErrorCode::STREAM_WRONG_LAST_SEQUENCE.because(self.flights.last_sequence()));
        }
        let (mut previous, mut bytes, mut stores) = (after, 0, Vec::with_capacity(messages.len()));
        for message in messages {
            check_message(message, previous, payload_max)
                .map_err(|problem| refused(format_args!("message sequence {} {problem}", message.seq)))?;
            let store = self.imported_store(outside, message);
            let size = self.rules.stored_size(store.subject, store.headers, store.payload);
            (previous, bytes) = (message.seq, bytes + size);
            self.check_overhead(outside.limits(), store.subject, bytes, store.expiry != Expiry::MaxAge)?;
            stores.push((store, size));
        }
        self.check_resources(outside, bytes)?;
        // A copy briefly holds both the messages of the last round and those that replaced them.
        let (max, total) = (self.facts.config.max_bytes, self.store.state().bytes + bytes);
        if max > 0 && total > max.unsigned_abs() * 2 {
            return Err(refused(format_args!("{total} bytes exceed twice the stream's max_bytes of {max}")));
        }
        for (store, size) in stores {
            encode_store(&store, &mut effects.proposal);
            let (sequence, subject) = (store.sequence, Bytes::copy_from_slice(store.subject));
            let message = Message { sequence, subject, size, removes: false, ack: Ack::None };
            self.flights.push(Flight::Message(message));
        }
        Ok(())
    }

    /// Headers that remove other messages have no effect: the importer reports every removal itself.
    fn imported_store<'a>(&self, outside: &dyn Outside, message: &'a StoredMessage) -> Store<'a> {
        let (config, known) = (&self.facts.config, Known::parse(&message.hdrs));
        let timestamp = timestamp(message.time);
        let ttl = Ttl::of_stored(&known, config);
        Store {
            sequence: message.seq,
            timestamp,
            expiry: ttl.map_or(Expiry::MaxAge, |ttl| ttl.expiry(timestamp)),
            traits: Traits {
                id: known.message_id.is_some() && !self.dedupe.is_full(outside.limits()),
                schedule: known.schedule.is_some() && config.allow_msg_schedules,
                scheduler: known.scheduler.is_some() && known.schedule_next != Some(b"purge"),
                ..Traits::default()
            },
            subject: message.subject.as_bytes(),
            headers: &message.hdrs,
            payload: &message.data,
        }
    }

    fn check_adjust(&self, adjust: &Adjust) -> Result<(), ApiError> {
        let last = adjust.last_seq.max(self.flights.last_sequence());
        let highest = adjust.sources.iter().map(|(_, sequence)| *sequence).fold(last, u64::max);
        if highest > SEQUENCE_MAX {
            return Err(refused(format_args!("sequence {highest} is above {SEQUENCE_MAX}")));
        }
        let ranges = adjust.remove.iter().copied().chain([(0, adjust.first_seq.saturating_sub(1))]);
        match ranges.into_iter().find(|(from, to)| from > to || *to > last) {
            Some((from, to)) => Err(refused(format_args!("{from} to {to} is not a range up to {last}"))),
            None => Ok(()),
        }
    }

    fn admit_imported(
        &self,
        outside: &dyn Outside,
        mut consumer: Box<ImportedConsumer>,
    ) -> Result<Box<ImportedConsumer>, ApiError> {
        let name = consumer.config.effective_name().to_owned();
        if !name::is_valid(&name) || consumer.stream_seq.max(consumer.consumer_seq) > SEQUENCE_MAX {
            return Err(refused(format_args!("consumer {name:?} has an invalid name or position")));
        }
        match self.admit_consumer(
            outside,
            &self.facts.config,
            (&consumer.config, ConsumerAction::Create, false),
        )? {
            Admission::Create(config) => consumer.config = config,
            Admission::Update(_) => return Err(ErrorCode::CONSUMER_ALREADY_EXISTS.into()),
        }
        consumer.config.name = name;
        Ok(consumer)
    }

    pub(super) fn apply_import(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        change: &[u8],
        flight: Option<Flight>,
    ) -> Result<(), ApplyError> {
        match serde_json::from_slice(change)? {
            Import::Adjust(adjust) => self.apply_adjust(outside, effects, adjust)?,
            Import::Consumer(consumer) => self.apply_imported(outside, effects, *consumer)?,
            Import::RemoveConsumer(name) => {
                if let Some(id) = self.consumers.find(&name) {
                    self.apply_deletion(outside, effects, id)?;
                }
            }
            // The leader proposes these as other commands.
            Import::Append { .. } | Import::Part { .. } => {}
        }
        Ok(self.then_answer(outside, effects, flight, |stream, outside, effects, flight| {
            stream.last_id.clone_from(&stream.latest.id);
            answer_request(effects, flight, Ok(stream.imported(outside)));
        })?)
    }

    fn apply_adjust(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        adjust: Adjust,
    ) -> Result<(), ApplyError> {
        let time = match adjust.last_ts.is_zero() {
            true => self.store.state().last_timestamp.unwrap_or_default(),
            false => timestamp(adjust.last_ts),
        };
        self.store.skip_to(adjust.last_seq, time)?;
        // Positions from before the newest message are outdated.
        let is_current = adjust.last_seq == self.store.state().last_sequence;
        for (source, sequence) in adjust.sources.into_iter().filter(|_| is_current) {
            // Without an identity, the source accepts the origin that it finds after the cutover.
            self.positions.set(&index_name(&source), Position { sequence, identity: Box::default() });
        }
        if adjust.first_seq > 1 {
            self.purge_up_to(outside, effects, (Filter::All, adjust.first_seq - 1, RemoveReason::Purged))?;
        }
        let mut ranges = adjust.remove;
        Ok(self.in_steps(outside, effects, move |stream, outside, effects| {
            while let Some((from, to)) = ranges.last_mut() {
                let found = stream.search_step(&Filter::All, *from, *to)?;
                stream.remove_all(outside, effects, &found.sequences, RemoveReason::Deleted)?;
                if let Some(next) = found.next {
                    *from = next;
                    return Ok(false);
                }
                ranges.pop();
            }
            Ok(true)
        })?)
    }

    fn apply_imported(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        imported: ImportedConsumer,
    ) -> Result<(), ApplyError> {
        let ImportedConsumer { config, created, stream_seq, consumer_seq } = imported;
        let position = Pair { consumer_seq, stream_seq };
        let state = ConsumerState { delivered: position, ack_floor: position, ..ConsumerState::default() };
        let (id, is_leading) = (self.consumers.next_id(), self.leading);
        let is_selective = config.deliver_policy == DeliverPolicy::LastPerSubject;
        let mut consumer = Consumer::from_document(config, &state, (0, SEQUENCE_MAX), timestamp(created))
            .map_err(|error| ApplyError::Consumer { id, reason: error.to_string() })?;
        self.dirty = true;
        let (consumers, mut ctx) = self.split(outside, effects);
        if is_selective {
            // It skips the values that were superseded when it was created.
            consumer.reset(&mut ctx, stream_seq + 1)?;
        }
        consumers.insert(&mut ctx, id, consumer, is_leading);
        Ok(())
    }
}

fn check_message(message: &StoredMessage, previous: u64, payload_max: usize) -> Result<(), &'static str> {
    let subject = message.subject.as_bytes();
    if message.seq <= previous || message.seq > SEQUENCE_MAX {
        Err("is out of order or too high")
    } else if !is_storable_subject(subject) {
        Err("has an invalid subject")
    } else if message.hdrs.len() > HEADERS_MAX {
        Err("has headers that are too large")
    } else if message.data.len() > payload_max {
        // Headers do not count, because servers add their own to a message of the full size.
        Err("exceeds this server's max_payload; raise it")
    } else {
        Ok(())
    }
}
