//! Builds a stream from a backup archive, which arrives in chunks of any size.
//!
//! No client can reach the stream until the caller takes it over. Its announced size is reserved from the
//! start, so that other streams cannot use up the space. Every message that a stream can hold must be
//! accepted.

mod error;
mod legacy;

use std::collections::BTreeMap;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::consumer::{Admission, ConsumerAction, ConsumerConfig};
use api::jetstream::decode::{self, Mode};
use api::jetstream::name;
use api::jetstream::publish_scope::PublishScope;
use api::jetstream::stream::{Retention, SEQUENCE_MAX, Storage, StreamConfig, StreamState};
use store::Timestamp;
use store::stream::{Append, Expiry};

use self::error::DOCUMENT_BYTES_MAX;
pub use self::error::RestoreError;
use super::Stream;
use super::leader::{Timers, admit_consumer, check_restored};
use super::state::Notes;
use super::state::{Advance, Consumers, Env, JobRecord};
use super::ttl::Ttl;
use crate::clock::timestamp;
use crate::command::{STORED_SEQUENCE_MAX, is_storable_subject};
use crate::consumer::{Consumer, DocumentError};
use crate::effect::Effects;
use crate::headers::Known;
use crate::outside::Outside;
use crate::snapshot::archive::{CONSUMER, Header, STATE};
use crate::snapshot::document::{ConsumerDocument, ConsumerState, SourcePosition};
use crate::snapshot::extras::Extras;
use crate::snapshot::{self, Entry, Reader, Unpacker};
use crate::source::mark::Position;

/// Messages of this size are restored even if `max_payload` was lowered after they were published.
const PAYLOAD_BYTES_ALWAYS: usize = 8 << 20;
/// Room for the headers that sources, schedules and counters add to a message of the full size.
const ADDED_HEADER_BYTES_MAX: usize = 1 << 20;
/// Largest size that an archive may announce.
const BYTES_MAX: u64 = i64::MAX as u64 / 8;

/// The part of the archive that comes next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    State,
    /// This many consumers, then messages.
    Consumers(usize),
    Messages,
    Done,
}

/// A restore in progress.
#[derive(Debug)]
pub struct Restore {
    stream: Stream,
    unpacker: Unpacker,
    /// Content of the latest block.
    content: Vec<u8>,
    reader: Reader,
    /// Takes the place of `reader` for a tar backup.
    legacy: Option<snapshot::legacy::Reader>,
    unpacked: u64,
    stage: Stage,
    /// The state that the archive announces.
    state: StreamState,
    extras: Extras,
    /// Sequence of the last message read.
    last: u64,
    /// The messages still to come that wait for a dead letter, with the ids of the consumers that hold them.
    held: BTreeMap<u64, Vec<u64>>,
    /// The consumers with initial values left, by id, with the last sequence that can be one.
    initial_values: BTreeMap<u64, u64>,
    /// Bytes reserved for the messages still to come.
    reserved: u64,
    /// The server's `max_payload`.
    payload_max: usize,
    /// A dead-letter subject must be within each of these.
    scopes: Vec<PublishScope>,
}

impl Restore {
    /// Starts a restore into an empty stream. `payload_max` is the server's `max_payload`.
    pub fn new(stream: Stream, payload_max: usize) -> Self {
        Self {
            stream,
            unpacker: Unpacker::default(),
            content: Vec::new(),
            reader: Reader::default(),
            legacy: None,
            unpacked: 0,
            stage: Stage::State,
            state: StreamState::default(),
            extras: Extras::default(),
            last: 0,
            held: BTreeMap::new(),
            initial_values: BTreeMap::new(),
            reserved: 0,
            payload_max,
            scopes: Vec::new(),
        }
    }

    /// Refuses consumers with a dead-letter subject outside any of the requester's scopes.
    #[must_use]
    pub fn with_scopes(self, scopes: Vec<PublishScope>) -> Self {
        Self { scopes, ..self }
    }

    /// Buffers a chunk of the archive. Bytes after its end are ignored.
    pub fn push(&mut self, piece: &[u8]) {
        if self.stage != Stage::Done {
            self.unpacker.push(piece);
        }
    }

    /// Stores the contents of the next buffered block. Returns false if more input is needed.
    pub fn advance(&mut self, outside: &mut dyn Outside) -> Result<bool, RestoreError> {
        self.content.clear();
        if self.stage == Stage::Done || !self.unpacker.next(&mut self.content).map_err(snapshot::Error::S2)? {
            return Ok(false);
        }
        if self.unpacked == 0 && snapshot::legacy::is_tar(&self.content) {
            self.legacy = Some(snapshot::legacy::Reader::default());
        }
        match &mut self.legacy {
            Some(reader) => reader.push(&self.content),
            None => self.reader.push(&self.content),
        }
        self.unpacked += self.content.len() as u64;
        // The stream has no clients yet, so its effects are dropped.
        let mut effects = Effects::default();
        while self.stage != Stage::Done && self.take(outside, &mut effects)? {
            effects.queue.clear();
        }
        Ok(true)
    }

    /// The uncompressed bytes read so far.
    pub fn unpacked(&self) -> u64 {
        self.unpacked
    }

    /// Completes the stream after the last chunk.
    pub fn finish(&mut self, outside: &mut dyn Outside) -> Result<(), RestoreError> {
        if self.stage != Stage::Done {
            let within = !self.reader.is_empty() || !self.unpacker.is_empty();
            return Err(if within { snapshot::Error::Entry.into() } else { RestoreError::Truncated });
        }
        if self.last < self.state.last_seq {
            let time = timestamp(self.state.last_ts);
            self.stream.state.store.skip_to(self.state.last_seq, time)?;
        }
        self.finish_consumers(outside)?;
        self.finish_jobs()?;
        self.finish_sources();
        self.stream.state.positions.add_baselines(std::mem::take(&mut self.extras.baselines));
        let restored = self.stream.state();
        self.stream.state.positions.assume_baseline(&restored.into());
        self.finish_lineages();
        self.stream.state.read_ids()?;
        self.stream.state.read_last_id()?;
        self.stream.state.set_first_sequence();
        self.stream.state.history.note_content();
        self.stream.settle(outside);
        self.reserve(outside, 0);
        Ok(())
    }

    /// Takes over the record of a work queue's jobs. Without one, the leader derives it from the workers.
    fn finish_jobs(&mut self) -> Result<(), RestoreError> {
        let (state, jobs) = (&mut self.stream.state, &self.extras.jobs);
        if !jobs.is_empty() && state.lacks_job_record() {
            let malformed = || RestoreError::Extras(serde::de::Error::custom("malformed record of jobs"));
            state.job_record =
                Some(JobRecord::decode(jobs, state.store.state().last_sequence).ok_or_else(malformed)?);
        }
        Ok(())
    }

    /// Replaces the positions that the messages' headers have given, with those that a header could hold.
    fn finish_sources(&mut self) {
        for (index, SourcePosition { sequence, identity, earlier }) in
            std::mem::take(&mut self.extras.sources)
        {
            if sequence <= SEQUENCE_MAX && identity.bytes().all(|byte| byte.is_ascii_graphic()) {
                let mut position = Position { sequence, identity: identity.into(), ..Position::default() };
                for (identity, last) in earlier.into_iter().rev() {
                    position.earlier.add(identity, last.min(SEQUENCE_MAX));
                }
                self.stream.state.positions.set(&index, position);
            }
        }
    }

    /// Makes the stream a branch of the one that was backed up.
    fn finish_lineages(&mut self) {
        let (Extras { lineage, origins, .. }, state) =
            (std::mem::take(&mut self.extras), &mut self.stream.state);
        let time = state.config().mirror.is_none().then(|| timestamp(self.state.last_ts));
        state.lineages.own =
            lineage.map(|own| Box::new(own.branch(state.facts.created(), self.state.last_seq, time)));
        state.lineages.follow(&state.facts.config, origins);
    }

    /// Completes the parts of the consumers' state that depend on the messages.
    fn finish_consumers(&mut self, outside: &mut dyn Outside) -> Result<(), RestoreError> {
        let mut env = Env { outside, effects: &mut Effects::default() };
        let (consumers, mut ctx) = self.stream.state.consumers_mut(&mut env);
        for id in Vec::from_iter(consumers.iter_with_ids().map(|(id, _)| id)) {
            let finished = consumers.call(&mut ctx, id, |consumer, ctx| {
                consumer.finish_restore(ctx, self.initial_values.get(&id).copied())?;
                // The list itself is a small part of its charge. The rest is allocated by the first checkpoint.
                let (limits, bytes) = (ctx.outside.limits(), consumer.initial_bytes());
                if bytes > 0 && !limits.has_spare_memory(bytes) {
                    let reason =
                        "its initial values do not fit into memory; raise the memory limit and restart";
                    return Err(consumer_error(consumer.name(), "failed to add", &reason));
                }
                consumer.charge_standby(limits);
                Ok(())
            });
            finished.transpose()?;
        }
        Ok(())
    }

    /// The restored stream. Its usage stays charged.
    pub fn into_stream(self) -> Stream {
        self.stream
    }

    /// Refunds the reserved and the charged usage. The caller deletes the files.
    pub fn cancel(&mut self, outside: &mut dyn Outside) {
        self.reserve(outside, 0);
        self.stream.delete(outside, &mut Effects::default());
    }

    /// The stream under construction.
    pub fn stream(&mut self) -> &mut Stream {
        &mut self.stream
    }

    /// Handles the next entry. Returns false if it is incomplete.
    fn take(&mut self, outside: &mut dyn Outside, effects: &mut Effects) -> Result<bool, RestoreError> {
        if self.legacy.is_some() {
            return self.take_legacy(outside, effects);
        }
        let Some(header) = self.reader.peek()? else { return Ok(false) };
        match self.stage {
            Stage::Messages => self.check_message(&header)?,
            Stage::State | Stage::Consumers(_) | Stage::Done => check_document(&header)?,
        }
        let Some(entry) = self.reader.take()? else { return Ok(false) };
        match self.stage {
            Stage::State => self.take_state(outside, &entry)?,
            Stage::Consumers(left) => {
                self.take_consumer(outside, &entry)?;
                self.stage = after_consumers(left - 1);
            }
            Stage::Messages if header.is_end() => self.stage = Stage::Done,
            Stage::Messages => self.take_message(outside, effects, &entry)?,
            Stage::Done => {}
        }
        Ok(true)
    }

    fn take_state(&mut self, outside: &mut dyn Outside, entry: &Entry) -> Result<(), RestoreError> {
        if entry.name != STATE {
            return Err(RestoreError::StateFirst);
        }
        self.state = decode::decode(&entry.payload, Mode::Lenient).map_err(RestoreError::State)?;
        self.extras = Extras::decode(&entry.payload).map_err(RestoreError::Extras)?;
        let StreamState { first_seq, last_seq, bytes, consumer_count, .. } = self.state;
        if last_seq > STORED_SEQUENCE_MAX || first_seq > last_seq.saturating_add(1) {
            return Err(RestoreError::Range(first_seq..last_seq));
        }
        if bytes > BYTES_MAX {
            return Err(self.exceeded().into());
        }
        self.reserve(outside, bytes);
        self.check_resources(outside)?;
        let below = first_seq.saturating_sub(1);
        if below == last_seq && self.state.last_ts != api::Time::default() {
            self.stream.state.store.skip_to(last_seq, timestamp(self.state.last_ts))?;
        }
        if below > 0 {
            self.stream.state.store.purge(below, &mut |_| {})?;
        }
        self.last = self.stream.state.store.state().last_sequence.max(below);
        self.stage = after_consumers(usize::try_from(consumer_count).unwrap_or(0));
        Ok(())
    }

    fn take_consumer(&mut self, outside: &mut dyn Outside, entry: &Entry) -> Result<(), RestoreError> {
        let named = entry.name.strip_prefix(CONSUMER).and_then(|name| std::str::from_utf8(name).ok());
        let Some(name) = named else {
            let found = String::from_utf8_lossy(&entry.name).into_owned();
            return Err(RestoreError::ConsumerExpected { found });
        };
        let document: ConsumerDocument = decode::decode(&entry.payload, Mode::Lenient)
            .map_err(|error| consumer_error(name, "failed to decode the state of", &error))?;
        let missing = |part| RestoreError::ConsumerPart { name: name.to_owned(), part };
        let config = document.config.ok_or_else(|| missing("config"))?;
        let state = document.state.ok_or_else(|| missing("state"))?;
        self.add_consumer(outside, name, config, &state)
    }

    fn add_consumer(
        &mut self,
        outside: &mut dyn Outside,
        name: &str,
        mut config: ConsumerConfig,
        state: &ConsumerState,
    ) -> Result<(), RestoreError> {
        let failed = |what, reason: &dyn std::fmt::Display| consumer_error(name, what, reason);
        if config.effective_name().is_empty() {
            name.clone_into(&mut config.name);
        }
        if !name::is_valid(name) || config.effective_name() != name {
            return Err(failed("failed to add", &"its name is invalid or does not match its entry"));
        }
        let subject = config.requested_dead_letter_subject();
        if !subject.is_empty() && !self.scopes.iter().all(|scope| scope.permits(subject)) {
            let problem = format!(
                "{subject:?} of consumer {name:?} is not permitted: the requester may not publish to it"
            );
            return Err(RestoreError::Refused(
                ErrorCode::CONSUMER_DEAD_LETTER_SUBJECT_INVALID.because(problem),
            ));
        }
        let stream = without_consumer_rules(self.stream.config());
        if config.num_replicas > stream.num_replicas || stream.retention != Retention::Limits {
            config.num_replicas = config.num_replicas.min(1) * stream.num_replicas;
        }
        let admitted = admit_restored(&stream, &self.stream.state.consumers, outside, &config);
        let refused = |error: ApiError| {
            failed("failed to add", &format_args!("{} ({})", error.description, error.err_code))
        };
        let mut config = match admitted.map_err(refused)? {
            Admission::Create(config) => config,
            Admission::Update(_) => return Err(failed("failed to add", &"duplicate consumer name")),
        };
        name.clone_into(&mut config.name);
        let range = (self.stream.state.store.state().first_sequence, self.state.last_seq);
        let consumer = Consumer::from_document(config, state, range, outside.now())
            .map_err(|error: DocumentError| failed("failed to set the state of", &error))?;
        let id = self.stream.state.consumers.next_id();
        consumer.open_letters().for_each(|sequence| self.held.entry(sequence).or_default().push(id));
        self.initial_values.extend(state.last_per_subject_up_to.map(|up_to| (id, up_to)));
        self.stream.state.consumers.insert_restored(id, consumer);
        self.stream.settle(outside);
        Ok(())
    }

    /// Checks a message before its body is buffered.
    fn check_message(&self, header: &Header) -> Result<(), RestoreError> {
        let Header { sequence, headers, payload, .. } = *header;
        if sequence == 0 {
            return if header.is_end() { Ok(()) } else { Err(RestoreError::SequenceExpected) };
        }
        let refuse = |problem| Err(RestoreError::Message { sequence, problem });
        let size = headers.saturating_add(payload);
        // The stream's `max_msg_size` is not checked: lowering it removes no messages.
        if size > self.payload_max.max(PAYLOAD_BYTES_ALWAYS) + ADDED_HEADER_BYTES_MAX {
            return Err(RestoreError::MessageSize { sequence, size });
        }
        if sequence <= self.last {
            return refuse("out of order");
        }
        if sequence > STORED_SEQUENCE_MAX {
            return refuse("exceeds the maximum sequence");
        }
        Ok(())
    }

    fn take_message(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        entry: &Entry,
    ) -> Result<(), RestoreError> {
        let Entry { name: subject, sequence, headers, payload, .. } = entry;
        let (sequence, timestamp) = (*sequence, Timestamp(entry.timestamp));
        if !is_storable_subject(subject) {
            return Err(RestoreError::Message { sequence, problem: "has a subject that is not valid" });
        }
        let size = self.stream.state.rules.stored_size(subject, headers, payload);
        if size > self.reserved {
            self.reserve(outside, size);
            self.check_resources(outside)?;
        }
        let stream = &mut self.stream;
        let known = Known::parse(headers);
        let ttl = Ttl::of_stored(&known, &stream.state.facts.config);
        let expiry = ttl.map_or(Expiry::MaxAge, |ttl| ttl.expiry(timestamp));
        let timers = Timers { has_ttl: ttl.is_some(), is_schedule: known.schedule.is_some() };
        check_restored(&stream.state, &stream.health, outside.limits(), subject, timers)
            .map_err(RestoreError::Overhead)?;
        self.last = sequence;
        // A source continues after its last message in the archive, even if that has expired.
        stream.state.note_source(headers);
        if self.extras.schedules.is_none() {
            match known.scheduler.and_then(|_| Advance::parse(headers)) {
                Some(Advance::To(schedule, due)) => stream.state.schedules.reschedule(schedule, due),
                None if known.schedule.is_none() && known.scheduler.is_none() => {
                    stream.state.schedules.cancel(subject);
                }
                _ => {}
            }
        }
        let holders = self.held.remove(&sequence).unwrap_or_default();
        // With delete markers, the leader has to expire the message.
        if let Expiry::At(time) = expiry
            && time <= outside.now()
            && stream.state.rules.marker_ttl.is_none()
            && holders.is_empty()
        {
            stream.state.store.skip_to(sequence, timestamp)?;
        } else {
            stream.state.store.append(Append { sequence, timestamp, subject, headers, payload, expiry })?;
            note_replay(stream, headers, sequence);
            for id in holders {
                stream.state.dead_letters.hold(&*stream.state.store, &stream.state.rules, id, sequence)?;
            }
            let listed = self.extras.schedules.as_ref();
            let is_active = listed.is_none_or(|listed| listed.contains_key(&sequence));
            if known.schedule.is_some() && stream.state.facts.config.allow_msg_schedules && is_active {
                stream.state.schedules.insert(subject, sequence, headers, timestamp);
                stream.state.keep_schedules();
                if let Some(listed) = listed {
                    stream.state.schedules.reschedule(subject, Timestamp(listed[&sequence]));
                }
            }
            if self.legacy.is_none() && !stream.state.rules.is_staged {
                stream.state.enforce_limits(&mut Env { outside, effects }, subject)?;
            }
            stream.settle(outside);
        }
        self.reserve(outside, self.reserved - size);
        Ok(())
    }

    /// Sets the reservation for the messages still to come.
    fn reserve(&mut self, outside: &dyn Outside, bytes: u64) {
        let limits = outside.limits();
        let (storage, replicas) = (self.stream.state.facts.config.storage, self.stream.state.replicas());
        let before = std::mem::replace(&mut self.reserved, bytes);
        let tier = limits.account_usage.tier(replicas);
        tier.used.replace(storage, before * replicas as u64, bytes * replicas as u64);
        limits.server_usage.used.replace(storage, before, bytes);
    }

    fn check_resources(&self, outside: &dyn Outside) -> Result<(), RestoreError> {
        let limits = outside.limits();
        let storage = self.stream.state.facts.config.storage;
        let exceeded = limits.account_exceeded(storage, self.stream.state.replicas(), 0)
            || limits.server_exceeded(storage, 0);
        if exceeded { Err(self.exceeded().into()) } else { Ok(()) }
    }

    fn exceeded(&self) -> ErrorCode {
        match self.stream.state.facts.config.storage {
            Storage::Memory => ErrorCode::MEMORY_RESOURCES_EXCEEDED,
            Storage::File => ErrorCode::STORAGE_RESOURCES_EXCEEDED,
        }
    }
}

/// A backup has no notes, but a replayed dead letter shows its own.
fn note_replay(stream: &mut Stream, headers: &[u8], sequence: u64) {
    if let Some(notes) = Notes::of_replay(headers, sequence) {
        stream.state.notes.merge(notes, &stream.state.consumers);
    }
}

fn consumer_error(name: &str, what: &'static str, reason: &dyn std::fmt::Display) -> RestoreError {
    RestoreError::Consumer { what, name: name.to_owned(), reason: reason.to_string() }
}

fn after_consumers(left: usize) -> Stage {
    if left == 0 { Stage::Messages } else { Stage::Consumers(left) }
}

fn check_document(header: &Header) -> Result<(), RestoreError> {
    let size = header.headers.saturating_add(header.payload);
    if size > DOCUMENT_BYTES_MAX { Err(RestoreError::TooLarge { size }) } else { Ok(()) }
}

/// Admits a consumer of a backup. An update can remove the filter of a work queue's consumer, which then overlaps
/// with the others, so a backup may hold that too.
fn admit_restored(
    stream: &StreamConfig,
    consumers: &Consumers,
    outside: &dyn Outside,
    config: &ConsumerConfig,
) -> Result<Admission, ApiError> {
    let admit = |stream: &StreamConfig| {
        admit_consumer(stream, consumers, outside, config, ConsumerAction::Create, false)
    };
    let has_unfiltered =
        config.filters().is_empty() || consumers.iter().any(|other| other.config().filters().is_empty());
    let overlaps = [ErrorCode::CONSUMER_WQ_CONSUMER_NOT_UNIQUE, ErrorCode::CONSUMER_WQ_MULTIPLE_UNFILTERED];
    match admit(stream) {
        Err(error) if has_unfiltered && overlaps.iter().any(|code| code.is(&error)) => {
            admit(&StreamConfig { retention: Retention::Interest, ..stream.clone() })
        }
        result => result,
    }
}

/// The configuration without the rules for new consumers that an update can tighten. Existing consumers outlive
/// such an update, so a backup may hold them. The limits of server and account still apply.
fn without_consumer_rules(config: &StreamConfig) -> StreamConfig {
    StreamConfig {
        subjects: Vec::new(),
        max_consumers: if config.max_consumers > 0 { i64::MAX } else { config.max_consumers },
        consumer_limits: Default::default(),
        ..config.clone()
    }
}
