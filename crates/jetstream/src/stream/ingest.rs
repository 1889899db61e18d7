//! What a leader checks before it takes a message, in the order that clients observe (jetstream-api, section 4, and trials of the reference).
//!
//! Checks that ask what a subject holds must not overtake something in flight that will remove messages. Such a message waits, and what is
//! published after it waits behind it, until the removal is applied.

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::stream::{Discard, PersistMode, Retention, SEQUENCE_MAX};
use bytes::Bytes;
use num_bigint::BigInt;
use store::Timestamp;
use store::stream::{Expiry, Filter};

use super::batch::{FAST_SUFFIX, View};
use super::counter::{self, Count};
use super::flight::{Ack, Detailed, Flight, Message, Notice};
use super::headers::{self, Builder, Known};
use super::schedule;
use super::ttl::Ttl;
use super::{Deferred, Stream, imported};
use crate::command::{Rollup, SUBJECT_BYTES_MAX, Store, Traits, encode_store};
use crate::effect::{Effect, Effects, Send};
use crate::outside::Outside;

/// Publishers that wait until the message of another one is durable. More are refused.
const WAITING_NOTICES_MAX: usize = 10_000;

/// Refusals from which a client concludes that another message is stored.
const CONFLICTS: [ErrorCode; 3] = [
    ErrorCode::STREAM_WRONG_LAST_SEQUENCE,
    ErrorCode::STREAM_WRONG_LAST_MSG_ID,
    ErrorCode::ATOMIC_PUBLISH_CONTAINS_DUPLICATE_MESSAGE,
];
/// Largest header block.
pub(super) const HEADERS_MAX: usize = u16::MAX as usize;

/// Header block of a refusal because too much waits.
pub(crate) const TOO_MANY_REQUESTS: &[u8] = b"NATS/1.0 429 Too Many Requests\r\n\r\n";

/// A message published to one of the stream's subjects.
#[derive(Debug, Clone)]
pub struct Publish {
    /// Subject it was published to.
    pub subject: Bytes,
    /// Where the acknowledgement goes.
    pub reply: Option<Bytes>,
    /// Header block; empty for none.
    pub headers: Bytes,
    /// Body.
    pub payload: Bytes,
}

/// What becomes of a message.
#[derive(Debug)]
pub(crate) enum Verdict {
    /// It is stored.
    Store(Plan),
    /// Its id was seen before, on the message with this sequence.
    Duplicate(u64),
    /// It cannot be told before what is in flight is applied.
    Wait,
}

/// How a message is stored.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) traits: Traits,
    pub(crate) expiry: Expiry,
    /// Instead of those published.
    pub(crate) headers: Option<Bytes>,
    /// Instead of the one published.
    pub(crate) payload: Option<Bytes>,
    /// New value of the counter.
    pub(crate) value: Option<Count>,
}

/// What the headers of a message ask for, found right.
#[derive(Debug)]
pub(super) struct Asked {
    pub(super) increment: Option<BigInt>,
    pub(super) ttl: Option<Ttl>,
    /// The message is a schedule.
    pub(super) schedule: bool,
    pub(super) rollup: Rollup,
}

impl Stream {
    /// Takes a message from a client.
    pub fn handle_publish(&mut self, outside: &mut dyn Outside, effects: &mut Effects, publish: Publish) {
        if !self.leading {
            return;
        }
        self.relieve_backlog(outside, effects);
        let rest =
            if self.deferred.is_empty() { self.ingest(outside, effects, publish) } else { Some(publish) };
        let Some(publish) = rest else { return };
        if !self.deferred.is_full(outside.limits()) {
            self.deferred.push_back(Deferred::Publish(publish));
        } else if let Some(reply) = publish.reply {
            let payload = self.acks.refused(&ErrorCode::STREAM_TOO_MANY_REQUESTS.into());
            let headers = Bytes::from_static(TOO_MANY_REQUESTS);
            effects.push(Effect::Send(Send { subject: reply, reply: None, headers, payload }));
        }
    }

    /// Checks a message against the current state without storing it. A message of a batch is checked only for size.
    /// Returns the subject after the transform, and whether interest retention would discard the message.
    pub fn preview(
        &mut self,
        outside: &mut dyn Outside,
        publish: &Publish,
    ) -> Result<(Bytes, bool), ApiError> {
        let (publish, fast) = imported::unpack(publish).unwrap_or_else(|| (publish.clone(), None));
        let subject = self.transformed(&publish.subject).unwrap_or_else(|| publish.subject.clone());
        self.check_size(&publish)?;
        let known = Known::parse(&publish.headers);
        let is_fast =
            fast.is_some() || publish.reply.as_ref().is_some_and(|reply| reply.ends_with(FAST_SUFFIX));
        if !is_fast
            && known.batch_id.is_none()
            && let Verdict::Duplicate(_) = self.judge(outside, &publish, (&subject, &known))?
        {
            let description = "msgid is duplicate".to_owned();
            return Err(ApiError { description, ..ErrorCode::STREAM_DUPLICATE_MESSAGE_CONFLICT.into() });
        }
        let is_unwanted = self.is_unwanted(&subject);
        Ok((subject, is_unwanted))
    }

    /// Takes what waited, as far as it need not wait on. What does not fit into one entry comes when that is applied.
    pub(crate) fn ingest_deferred(&mut self, outside: &mut dyn Outside, effects: &mut Effects) {
        while !effects.is_entry_full()
            && let Some(deferred) = self.deferred.pop_front()
        {
            match deferred {
                Deferred::Publish(publish) => {
                    if let Some(publish) = self.ingest(outside, effects, publish) {
                        self.deferred.push_front(Deferred::Publish(publish));
                        return;
                    }
                }
                Deferred::Request(token, request) => self.order_request(outside, effects, (token, *request)),
            }
        }
    }

    /// Gives the message back if it must wait.
    fn ingest(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        publish: Publish,
    ) -> Option<Publish> {
        let (publish, fast, original) = match imported::unpack(&publish) {
            Some((bare, fast)) => (bare, fast, Some(publish)),
            None => (publish, None, None),
        };
        // What waits is looked at again, so it waits as it came.
        self.ingest_bare(outside, effects, publish, fast).map(|publish| original.unwrap_or(publish))
    }

    /// Takes a message as it was published. `fast` is the reply subject of a fast batch that an import replaced.
    fn ingest_bare(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        publish: Publish,
        fast: Option<Bytes>,
    ) -> Option<Publish> {
        let transformed = self.transformed(&publish.subject);
        if fast.is_some() || publish.reply.as_ref().is_some_and(|reply| reply.ends_with(FAST_SUFFIX)) {
            let pattern = fast.or_else(|| publish.reply.clone()).unwrap_or_default();
            return self.ingest_fast(outside, effects, (publish, transformed), &pattern);
        }
        let parsed;
        let known = if publish.headers.is_empty() {
            &Known::NONE
        } else {
            parsed = Known::parse(&publish.headers);
            &parsed
        };
        let subject = transformed.as_ref().unwrap_or(&publish.subject);
        let verdict = match self.check_size(&publish) {
            Ok(()) if known.batch_id.is_some() => {
                return self.ingest_atomic(outside, effects, (publish, transformed));
            }
            Ok(()) => self.judge(outside, &publish, (subject, known)),
            Err(error) => Err(error),
        };
        match verdict {
            Ok(Verdict::Wait) => return Some(publish),
            Ok(Verdict::Store(plan)) => {
                let ack = match (self.answered(publish.reply.clone()), &plan.value) {
                    (Some(reply), Some(value)) => Ack::Detailed(Box::new(Detailed {
                        reply,
                        value: Some(value.to_string()),
                        duplicate: false,
                        batch: None,
                    })),
                    (Some(reply), None) => Ack::Plain(reply),
                    (None, _) => Ack::None,
                };
                self.propose(effects, self.facts.now(outside), (publish, transformed), (plan, ack));
            }
            Ok(Verdict::Duplicate(sequence)) => self.answer_duplicate(effects, publish.reply, sequence),
            Err(error) => self.refuse(effects, publish.reply, &error),
        }
        None
    }

    /// The subject under which a message is stored, if it is another one than it was published to.
    pub(super) fn transformed(&self, published: &[u8]) -> Option<Bytes> {
        self.rules.transform.as_ref()?.apply(published).map(Bytes::from)
    }

    /// Where an answer goes, if the stream gives one. Fast batches have theirs in any case, for their publishers wait for them.
    pub(super) fn answered(&self, reply: Option<Bytes>) -> Option<Bytes> {
        reply.filter(|_| !self.facts.config.no_ack)
    }

    /// Answers a message that will not be stored.
    pub(crate) fn refuse(&mut self, effects: &mut Effects, reply: Option<Bytes>, error: &ApiError) {
        let Some(subject) = self.answered(reply) else { return };
        let payload = self.acks.refused(error);
        let notice = Notice::Send(Send { subject, reply: None, headers: Bytes::new(), payload });
        match self.flights.last_message() {
            // The conflicting message may be in flight, and a crash or an election may still lose it.
            Some(sequence) if CONFLICTS.iter().any(|code| code.is(error)) => {
                self.tell_after(effects, sequence, notice);
            }
            _ => self.tell(effects, notice),
        }
    }

    /// A duplicate of a message in flight is answered after that one is durable.
    pub(crate) fn answer_duplicate(&mut self, effects: &mut Effects, reply: Option<Bytes>, sequence: u64) {
        let Some(subject) = self.answered(reply) else { return };
        let payload = self.acks.duplicate(sequence);
        let message = Send { subject, reply: None, headers: Bytes::new(), payload };
        self.tell_after(effects, sequence, Notice::Send(message));
    }

    /// Tells a publisher something when the message with this sequence is stored, which may be now.
    pub(crate) fn tell_after(&mut self, effects: &mut Effects, sequence: u64, notice: Notice) {
        if sequence <= self.store.state().last_sequence {
            return self.tell(effects, notice);
        }
        if self.waiting_notices < WAITING_NOTICES_MAX {
            self.waiting_notices += 1;
            self.after.entry(sequence).or_default().push(notice);
        } else {
            let error = ErrorCode::STREAM_DUPLICATE_MESSAGE_CONFLICT.into();
            let reply = match notice {
                Notice::Send(message) => message.subject,
                Notice::Fast(ack) => ack.reply,
            };
            self.refuse(effects, Some(reply), &error);
        }
    }

    pub(crate) fn tell(&mut self, effects: &mut Effects, notice: Notice) {
        effects.needs_barrier = true;
        match notice {
            Notice::Send(message) => effects.push(Effect::Send(message)),
            Notice::Fast(ack) => self.fast_stored(effects, &ack),
        }
    }

    /// Proposes to store a message and returns its sequence. `message` is what was published, and its subject in the store if that is another one.
    pub(crate) fn propose(
        &mut self,
        effects: &mut Effects,
        now: Timestamp,
        message: (Publish, Option<Bytes>),
        plan: (Plan, Ack),
    ) -> u64 {
        let (publish, transformed) = message;
        let (plan, mut ack) = plan;
        let sequence = self.flights.last_sequence() + 1;
        let subject = transformed.unwrap_or(publish.subject);
        let headers = plan.headers.as_ref().unwrap_or(&publish.headers);
        let payload = plan.payload.as_ref().unwrap_or(&publish.payload);
        let store = Store {
            sequence,
            timestamp: now,
            expiry: plan.expiry,
            traits: plan.traits,
            subject: &subject,
            headers,
            payload,
        };
        encode_store(&store, &mut effects.proposal);
        let size = self.rules.stored_size(&subject, headers, payload);
        self.last_id.clear();
        if plan.traits.id
            && let Some(id) = headers::find(headers, headers::MESSAGE_ID)
        {
            self.dedupe.insert(id, sequence, now);
            self.last_id.extend_from_slice(id);
        }
        if let Some(value) = plan.value {
            self.counters.propose(&subject, sequence, value);
        }
        if self.facts.config.persist_mode == PersistMode::Async && !self.facts.replicated {
            let done = std::mem::replace(&mut ack, Ack::None);
            self.acknowledge(effects, done, sequence);
        }
        let removes = plan.traits.rollup != Rollup::None || plan.traits.scheduler;
        self.flights.push(Flight::Message(Message { sequence, subject, size, removes, ack }));
        sequence
    }

    /// Tells a publisher that its message is stored.
    pub(crate) fn acknowledge(&mut self, effects: &mut Effects, ack: Ack, sequence: u64) {
        let (reply, payload) = match ack {
            Ack::None => return,
            Ack::Plain(reply) => (reply, self.acks.stored(sequence)),
            Ack::Detailed(detailed) => {
                let payload = self.acks.detailed(sequence, &detailed);
                (detailed.reply, payload)
            }
            Ack::Fast(fast) => return self.fast_stored(effects, &fast),
        };
        effects.push(Effect::Send(Send { subject: reply, reply: None, headers: Bytes::new(), payload }));
    }

    /// The checks that come before those of batches.
    pub(crate) fn check_size(&self, publish: &Publish) -> Result<(), ApiError> {
        if let Some(reason) = self.failure().map(|failure| &*failure.reason).or(self.stopped.as_deref()) {
            return Err(ErrorCode::STREAM_STORE_FAILED.because(reason));
        }
        if self.rules.is_staged {
            return Err(super::import::staged_error());
        }
        if self.facts.config.sealed {
            return Err(ErrorCode::STREAM_SEALED.into());
        }
        if publish.headers.len() + publish.payload.len() > self.rules.message_size_max {
            return Err(ErrorCode::STREAM_MESSAGE_EXCEEDS_MAXIMUM.into());
        }
        if self.flights.last_sequence() >= SEQUENCE_MAX {
            return Err(ErrorCode::STREAM_STORE_FAILED.because("all sequences are used up"));
        }
        Ok(())
    }

    /// Refuses a new message id that the deduplication window has no memory for.
    pub(super) fn check_id_memory(&self, outside: &dyn Outside, known: &Known<'_>) -> Result<(), ApiError> {
        if known.message_id.is_some() && self.dedupe.is_full(outside.limits()) {
            let reason = "too many message ids, shorten duplicate_window or raise max_working_memory";
            return Err(ErrorCode::STREAM_STORE_FAILED.because(reason));
        }
        Ok(())
    }

    /// All further checks of a message that is no part of a batch. Those of batches come in another order, see `judge_in_batch`.
    fn judge(
        &mut self,
        outside: &mut dyn Outside,
        publish: &Publish,
        message: (&Bytes, &Known<'_>),
    ) -> Result<Verdict, ApiError> {
        let (subject, known) = message;
        let increment = self.check_increment(publish, known)?;
        if known.expected_stream.is_some_and(|expected| expected != self.facts.name().as_bytes()) {
            return Err(ErrorCode::STREAM_NOT_MATCH.into());
        }
        let ttl = known.ttl.map(Ttl::parse).transpose();
        if matches!(ttl, Ok(Some(_))) && !self.facts.config.allow_msg_ttl {
            return Err(ErrorCode::MESSAGE_TTL_DISABLED.into());
        }
        if !self.check_expected_of_subject(known, subject, None)? {
            return Ok(Verdict::Wait);
        }
        self.check_expected_last(known, None)?;
        let schedule = schedule::check(known, &self.facts.config, subject)?;
        if !self.check_stopped(known, None)? {
            return Ok(Verdict::Wait);
        }
        if known.source.is_some() {
            return Err(ErrorCode::MESSAGE_SOURCE_HDR_NOT_ALLOWED.into());
        }
        if let Some(sequence) = self.seen_before(self.facts.now(outside), known, None) {
            return Ok(Verdict::Duplicate(sequence));
        }
        self.check_last_id(known)?;
        let rollup = self.check_rollup(known, subject, None)?;
        if self.facts.config.allow_msg_counter && increment.is_none() {
            return Err(ErrorCode::MESSAGE_INCR_MISSING.into());
        }
        let ttl = match ttl {
            Err(_) if self.is_unwanted(subject) => None,
            ttl => ttl?,
        };
        let asked = Asked { increment, ttl, schedule, rollup };
        self.check_space(outside, publish, (subject, known, None), asked)
    }

    /// Size of the headers, and what they add to a counter.
    pub(super) fn check_increment(
        &self,
        publish: &Publish,
        known: &Known<'_>,
    ) -> Result<Option<BigInt>, ApiError> {
        if publish.headers.len() > HEADERS_MAX {
            return Err(ErrorCode::STREAM_HEADER_EXCEEDS_MAXIMUM.into());
        }
        let allowed = self.facts.config.allow_msg_counter;
        Ok(counter::increment(known, allowed, !publish.payload.is_empty())?)
    }

    /// The last checks, those of room, and how a message is stored whose headers are right.
    pub(super) fn check_space(
        &mut self,
        outside: &mut dyn Outside,
        publish: &Publish,
        message: (&Bytes, &Known<'_>, Option<&View>),
        asked: Asked,
    ) -> Result<Verdict, ApiError> {
        let (subject, known, view) = message;
        let Asked { increment, ttl, schedule, rollup } = asked;
        let rollup = if schedule { Rollup::Subject } else { rollup };
        let size = self.rules.stored_size(subject, &publish.headers, &publish.payload);
        self.check_id_memory(outside, known)?;
        let with_batch = size + view.map_or(0, |view| view.bytes);
        self.check_resources(outside, with_batch)?;
        self.check_overhead(outside.limits(), subject, with_batch, ttl.is_some())?;
        if !self.check_room((subject, size), rollup, view)? {
            return Ok(Verdict::Wait);
        }
        let value = match increment {
            Some(increment) => match self.counter_value(subject, view)? {
                Some(count) => Some(Count { value: count.value + increment, ..count }),
                None => return Ok(Verdict::Wait),
            },
            None => None,
        };
        let traits =
            Traits { id: known.message_id.is_some(), rollup, schedule, scheduler: known.scheduler.is_some() };
        Ok(Verdict::Store(self.plan(self.facts.now(outside), publish, (known, ttl, traits, value))))
    }

    /// Sequence of the message that had the same id. One of the same batch counts as not stored yet.
    pub(super) fn seen_before(&self, now: Timestamp, known: &Known<'_>, view: Option<&View>) -> Option<u64> {
        let id = known.message_id?;
        if view.is_some_and(|view| view.ids.contains(id)) {
            return Some(u64::MAX);
        }
        self.dedupe.find(id, now)
    }

    pub(super) fn check_last_id(&self, known: &Known<'_>) -> Result<(), ApiError> {
        if known.expected_last_id.is_some_and(|expected| expected != self.last_id) {
            let last = String::from_utf8_lossy(&self.last_id);
            return Err(ErrorCode::STREAM_WRONG_LAST_MSG_ID.because(last));
        }
        Ok(())
    }

    /// What is stored of an accepted message.
    pub(super) fn plan(
        &self,
        now: Timestamp,
        publish: &Publish,
        found: (&Known<'_>, Option<Ttl>, Traits, Option<Count>),
    ) -> Plan {
        let (known, ttl, traits, value) = found;
        let mut headers = None;
        let mut ttl_in_force = ttl;
        if let (Some(asked), Some(minimum)) = (ttl, self.rules.ttl_min) {
            let raised = asked.at_least(minimum);
            if let Ttl::Seconds(seconds) = raised
                && raised != asked
            {
                let mut built = Builder::filtered(&publish.headers, 24, |name| name != headers::TTL);
                built.number(headers::TTL, seconds.unsigned_abs());
                headers = Some(Bytes::from(built.finish()));
                ttl_in_force = Some(raised);
            }
        }
        if traits.schedule && known.rollup.is_none() {
            let mut built = Builder::from(headers.as_ref().unwrap_or(&publish.headers), 24);
            built.line(headers::ROLLUP, b"sub");
            headers = Some(Bytes::from(built.finish()));
        }
        if let Some(origins) = value.as_ref().and_then(|count| count.origins.as_ref()) {
            let block = headers.as_ref().unwrap_or(&publish.headers);
            headers = Some(Builder::with(block, counter::ORIGINS, origins).finish().into());
        }
        Plan {
            traits,
            expiry: ttl_in_force.map_or(Expiry::MaxAge, |ttl| ttl.expiry(now)),
            headers,
            payload: value.as_ref().map(|count| Bytes::from(counter::body(&count.value))),
            value,
        }
    }

    /// The last sequence expected of a subject. False if it cannot be told yet.
    pub(super) fn check_expected_of_subject(
        &mut self,
        known: &Known<'_>,
        subject: &[u8],
        view: Option<&View>,
    ) -> Result<bool, ApiError> {
        if known.expected_last_subject_filter.is_some() && known.expected_last_subject.is_none() {
            return Err(ErrorCode::STREAM_EXPECTED_LAST_SEQ_PER_SUBJECT_INVALID.into());
        }
        if let Some(expected) = known.expected_last_subject {
            let concerned = known.expected_last_subject_filter.unwrap_or(subject);
            let written =
                |view: &View| view.subjects.keys().any(|literal| subject::matches(literal, concerned));
            if view.is_some_and(written) {
                return Err(ErrorCode::STREAM_WRONG_LAST_SEQUENCE_CONSTANT.into());
            }
            if self.flights.has_removals() {
                return Ok(false);
            }
            let last = match known.expected_last_subject_filter {
                Some(filter) => self.last_matching(filter)?,
                None => self.last_of_subject(subject),
            };
            if parse_sequence(expected) != Some(last) {
                return Err(ErrorCode::STREAM_WRONG_LAST_SEQUENCE.because(last));
            }
        }
        Ok(true)
    }

    /// The last sequence expected of the stream.
    pub(super) fn check_expected_last(&self, known: &Known<'_>, view: Option<&View>) -> Result<(), ApiError> {
        let Some(expected) = known.expected_last else { return Ok(()) };
        let before = view.map_or(0, |view| view.messages);
        let last = self.flights.last_sequence() + before;
        if before > 0 || parse_sequence(expected) != Some(last) {
            return Err(ErrorCode::STREAM_WRONG_LAST_SEQUENCE.because(last));
        }
        Ok(())
    }

    /// Sequence of the newest message of a literal subject, zero if there is none.
    pub(crate) fn last_of_subject(&mut self, literal: &[u8]) -> u64 {
        let ahead = self.flights.subject(literal).map(|(last, _)| last);
        ahead.unwrap_or_else(|| self.store.subject_state(literal).map_or(0, |state| state.last))
    }

    fn last_matching(&mut self, filter: &[u8]) -> Result<u64, ApiError> {
        if !subject::has_wildcard(filter) {
            return Ok(self.last_of_subject(filter));
        }
        if !subject::is_valid(filter) {
            return Ok(0);
        }
        if let Some(last) = self.flights.last_matching(filter) {
            return Ok(last);
        }
        let last = self.store.last(&Filter::one(filter), u64::MAX);
        last.map(Option::unwrap_or_default).map_err(|error| ErrorCode::STREAM_STORE_FAILED.because(error))
    }

    /// What the rollup header asks for.
    pub(super) fn check_rollup(
        &self,
        known: &Known<'_>,
        subject: &[u8],
        view: Option<&View>,
    ) -> Result<Rollup, ApiError> {
        let Some(value) = known.rollup else { return Ok(Rollup::None) };
        let failed = |text: &str| Err(ErrorCode::STREAM_ROLLUP_FAILED.because(text));
        let config = &self.facts.config;
        if !config.allow_rollup_hdrs || config.deny_purge {
            return failed("rollup not permitted");
        }
        if value.eq_ignore_ascii_case(b"sub") {
            if view.is_some_and(|view| view.subjects.contains_key(subject)) {
                return failed("batch rollup sub invalid");
            }
            Ok(Rollup::Subject)
        } else if value.eq_ignore_ascii_case(b"all") {
            if view.is_some_and(|view| view.messages > 0) {
                return failed("batch rollup all invalid");
            }
            Ok(Rollup::All)
        } else {
            let value = super::ack::quoted(&String::from_utf8_lossy(value).to_lowercase());
            Err(ErrorCode::STREAM_ROLLUP_FAILED.because(format_args!("rollup value invalid: {value}")))
        }
    }

    /// Limits of server and account.
    pub(crate) fn check_resources(&self, outside: &dyn Outside, size: u64) -> Result<(), ApiError> {
        let limits = outside.limits();
        let storage = self.facts.config.storage;
        let ahead = self.flights.bytes() + size;
        if limits.server_exceeded(storage, ahead) {
            return Err(ErrorCode::INSUFFICIENT_RESOURCES.into());
        }
        if limits.account_exceeded(storage, self.replicas(), ahead) {
            return Err(ErrorCode::ACCOUNT_RESOURCES_EXCEEDED.into());
        }
        Ok(())
    }

    /// Whether the stream keeps only what consumers want, and none wants this: neither its room nor its lifetime matter.
    fn is_unwanted(&self, subject: &[u8]) -> bool {
        self.facts.config.retention == Retention::Interest && !self.consumers.is_interested(subject)
    }

    /// Limits of the store, and of a stream that refuses what does not fit. False if it cannot be told yet.
    pub(super) fn check_room(
        &mut self,
        message: (&[u8], u64),
        rollup: Rollup,
        view: Option<&View>,
    ) -> Result<bool, ApiError> {
        let (subject, size) = message;
        // A transform can make it longer than any that a client may send.
        if subject.len() > SUBJECT_BYTES_MAX {
            return Err(ErrorCode::STREAM_STORE_FAILED
                .because(format_args!("subject is longer than {SUBJECT_BYTES_MAX} bytes")));
        }
        if self.facts.config.discard == Discard::Old || rollup == Rollup::All {
            return Ok(true);
        }
        let config = &self.facts.config;
        if self.is_unwanted(subject) {
            return Ok(true);
        }
        let failed = |text: &str| Err(ErrorCode::STREAM_STORE_FAILED.because(text));
        let per_subject = u64::try_from(config.max_msgs_per_subject).ok().filter(|max| *max > 0);
        // Buckets have no such limit as a rule: what a key holds need not be looked up.
        let new_per_subject = config.discard_new_per_subject && per_subject.is_some();
        if config.max_msgs <= 0 && config.max_bytes <= 0 && !new_per_subject {
            return Ok(true);
        }
        let ahead_of_subject = match per_subject {
            Some(_) => self.flights.subject(subject).map_or(0, |(_, messages)| messages),
            None => 0,
        };
        let in_batch = view.and_then(|view| view.subjects.get(subject)).copied().unwrap_or(0);
        let (batch_messages, batch_bytes) = view.map_or((0, 0), |view| (view.messages, view.bytes));
        let held = self.store.subject_state(subject);
        let of_subject = held.map_or(0, |held| held.messages) + ahead_of_subject + in_batch;
        let at_limit = per_subject.is_some_and(|max| of_subject >= max);
        if at_limit && config.discard_new_per_subject && rollup == Rollup::None {
            if self.flights.has_removals() {
                return Ok(false);
            }
            return failed("maximum messages per subject exceeded");
        }
        let state = self.store.state();
        let reached = |max: i64, value: u64| max > 0 && value >= max.unsigned_abs();
        let messages_full =
            reached(config.max_msgs, state.messages + self.flights.messages() + batch_messages);
        let bytes_full = config.max_bytes > 0
            && state.bytes + self.flights.bytes() + batch_bytes + size > config.max_bytes.unsigned_abs();
        if !messages_full && !bytes_full {
            return Ok(true);
        }
        if self.flights.messages() > 0 || self.flights.has_removals() {
            return Ok(false);
        }
        // A batch that only fits because it replaces what it brings itself does not fit.
        let replaced = match held.filter(|_| at_limit && in_batch == 0) {
            Some(held) => self.store.load(held.first).ok().flatten(),
            None => None,
        };
        let replaced = replaced.map(|old| self.rules.stored_size(&old.subject, &old.headers, &old.payload));
        if messages_full && replaced.is_none() {
            return failed("maximum messages exceeded");
        }
        if bytes_full && replaced.is_none_or(|old| size > old) {
            return failed("maximum bytes exceeded");
        }
        Ok(true)
    }

    /// Value of a counter before this message. `None` if it cannot be told yet.
    pub(super) fn counter_value(
        &mut self,
        subject: &[u8],
        view: Option<&View>,
    ) -> Result<Option<Count>, ApiError> {
        if let Some(value) = view.and_then(|view| view.counters.get(subject)) {
            return Ok(Some(value.clone()));
        }
        if self.flights.has_removals() {
            return Ok(None);
        }
        if let Some(value) = self.counters.ahead(subject) {
            return Ok(Some(value.clone()));
        }
        let Some(state) = self.store.subject_state(subject) else { return Ok(Some(Count::default())) };
        match self.store.load(state.last) {
            Ok(Some(message)) => Ok(Some(Count::of(&message)?)),
            Ok(None) => Err(ErrorCode::MESSAGE_COUNTER_BROKEN.into()),
            Err(error) => Err(ErrorCode::STREAM_STORE_FAILED.because(error)),
        }
    }
}

/// A sequence in a header; what is none matches no sequence.
pub(crate) fn parse_sequence(text: &[u8]) -> Option<u64> {
    if text.is_empty() || !text.iter().all(u8::is_ascii_digit) {
        return None;
    }
    std::str::from_utf8(text).ok()?.parse().ok()
}
