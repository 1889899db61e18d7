//! Direct gets (ADR-31): stored messages sent to a reply subject, with headers that give their position.
//!
//! A batch is sent over several turns, so that it does not hold up the shard. It skips messages that are removed
//! meanwhile, and leaves out those stored after the request. While it waits for the disk, a command that could remove
//! one of its messages makes it read at once.

use std::collections::VecDeque;
use std::task::{Poll, ready};

use api::ApiError;
use api::jetstream::request::MsgGet;
use api::jetstream::stream::Storage;
use budget::Queue;
use bytes::Bytes;
use codec::header::Builder;
use store::Timestamp;
use store::stream::{Count, Error as StoreError, Filter, Lookahead, Message, Meter, StreamStore};

use super::get;
use super::parked::{COMPARED_MAX, Found, Get, ParkedGets, READS_MAX, Requester};
use crate::clock::{api_time, timestamp};
use crate::command::{Command, Rollup};
use crate::effect::{Effect, Effects, Send};
use crate::limits::Limits;
use crate::outside::Outside;
use crate::reader::{Reader, pending_if_cold};
use crate::request::{Response, Token};
use crate::stream::state::ReplicatedState;

/// Most subjects that a `multi_last` request may match.
const SUBJECTS_MAX: usize = 1_024;
/// Bytes of a batch without `max_bytes`: the default `max_pending` of a client.
const BYTES_DEFAULT: u64 = 64 << 20;
/// Most concurrent batches of one stream.
const BATCHES_MAX: usize = 4_096;
/// Parked gets are answered ahead of a command until the queued effects have this size.
const BEFORE_COMMAND_BYTES: usize = 4 << 20;
/// Capacity reserved for the added headers.
const ADDED_HEADER_BYTES: usize = 224;

const EMPTY: &str = "408 Empty Request";
const BAD: &str = "408 Bad Request";
const NOT_FOUND: &str = "404 Message Not Found";
const NO_RESULTS: &str = "404 No Results";
const TOO_MANY_RESULTS: &str = "413 Too Many Results";
pub(crate) const BUSY: &str = "429 Too Many Requests";
pub(crate) const OFFLINE: &str = "503 Stream Offline";

/// The unfinished gets of one stream, including those of `STREAM.MSG.GET`.
#[derive(Debug, Default)]
pub(crate) struct PendingGets {
    batches: Queue<Batch>,
    /// The disk was holding up a batch at the end of the last turn.
    has_cold_batch: bool,
    parked: ParkedGets,
}

#[derive(Debug)]
struct Batch {
    reply: Bytes,
    filter: Filter,
    selection: Selection,
    reader: Reader,
    /// The sequence at which the batch ends.
    up_to: u64,
    /// Messages that may still be sent.
    messages: u64,
    /// Bytes that may still be sent.
    bytes: u64,
    /// Matching messages after the last one sent.
    pending: u64,
    /// Present until `pending` is known.
    count: Option<Count>,
    /// Sequence of the last message sent.
    last: u64,
    omits_headers: bool,
    /// The memory that it takes.
    size: usize,
}

/// The messages that a batch has yet to send.
#[derive(Debug)]
enum Selection {
    Range { next: u64, lookahead: Lookahead },
    List(VecDeque<u64>),
}

/// Why a request is answered with a status.
enum Refusal {
    Status(&'static str),
    Store(StoreError),
}

impl From<StoreError> for Refusal {
    fn from(error: StoreError) -> Self {
        Self::Store(error)
    }
}

impl Refusal {
    fn send(self, effects: &mut Effects, reply: Bytes) {
        match self {
            Self::Status(status) => send_status(effects, reply, status),
            Self::Store(error) => {
                effects.push(Effect::Damaged(error.damage()));
                send_status(effects, reply, OFFLINE);
            }
        }
    }
}

impl PendingGets {
    /// Answers a request for one message, or queues a batch.
    pub(super) fn start(
        &mut self,
        state: &ReplicatedState,
        limits: &Limits,
        effects: &mut Effects,
        reply: Bytes,
        request: Box<MsgGet>,
    ) {
        let batch = if state.rules.is_staged {
            Err(Refusal::Status(OFFLINE))
        } else if !request.multi_last.is_empty() {
            Batch::last_per_subject(state, &reply, &request)
        } else if let Err(refusal) = check_range(&request) {
            Err(refusal)
        } else if request.batch == 0 {
            return self.start_one(state, limits, effects, Get { from: Requester::Direct(reply), request });
        } else {
            Batch::range(&*state.store, effects, &reply, &request)
        };
        match batch {
            Ok(batch)
                if self.batches.len() < BATCHES_MAX && limits.may_queue(self.batches.bytes(), batch.size) =>
            {
                self.push(batch, limits)
            }
            Ok(_) => send_status(effects, reply, BUSY),
            Err(refusal) => refusal.send(effects, reply),
        }
    }

    /// Answers a valid `STREAM.MSG.GET`. Without a token, it does so at once.
    pub(super) fn start_request(
        &mut self,
        state: &ReplicatedState,
        limits: &Limits,
        effects: &mut Effects,
        token: Token,
        request: Box<MsgGet>,
    ) {
        let get = Get { from: Requester::Api(token), request };
        match token {
            Token::NoReply => _ = send_now(state, effects, get),
            Token::Reply(_) => self.start_one(state, limits, effects, get),
        }
    }

    fn start_one(&mut self, state: &ReplicatedState, limits: &Limits, effects: &mut Effects, get: Get) {
        if let Requester::Direct(reply) = &get.from
            && !self.parked.has_room(limits, &get)
        {
            send_status(effects, reply.clone(), BUSY);
        } else if let Some((get, found)) = self.parked.start(&*state.store, limits, effects, get) {
            send_one(state, effects, get, found);
        }
    }

    /// Answers the parked gets that must not see this command, even if that waits for the disk.
    #[inline]
    pub(crate) fn before_command(
        &mut self,
        state: &ReplicatedState,
        outside: &dyn Outside,
        effects: &mut Effects,
        command: &Command<'_>,
    ) {
        if self.parked.is_empty() && !self.has_cold_batch {
            return;
        }
        let gets = self.parked.count_before(command);
        let has_batches = self.has_cold_batch
            && self.batches.iter().take(COMPARED_MAX).any(|batch| batch.precedes(state, command));
        if gets == 0 && !has_batches {
            return;
        }
        let mut bytes_left =
            BEFORE_COMMAND_BYTES.saturating_sub(effects.queue.iter().map(Effect::size).sum()) as u64;
        for _ in 0..gets {
            let Some((get, _)) = (bytes_left > 0).then(|| self.parked.pop()).flatten() else { break };
            bytes_left = bytes_left.saturating_sub(send_now(state, effects, get));
        }
        let mut messages_left = SUBJECTS_MAX + 1;
        for _ in 0..if has_batches { self.batches.len() } else { 0 } {
            let rest = self.batches.pop_front().and_then(|mut batch| {
                let precedes = batch.precedes(state, command);
                while precedes && messages_left > 0 && bytes_left > 0 {
                    batch.reader = Reader::blocking();
                    bytes_left = bytes_left.saturating_sub(batch.send_next(state, effects)?);
                    messages_left -= 1;
                }
                Some(batch)
            });
            rest.into_iter().for_each(|batch| self.push(batch, outside.limits()));
        }
    }

    /// Ends all gets, because the stream has failed or its state may be outdated.
    pub(crate) fn refuse(&mut self, effects: &mut Effects, error: &ApiError) {
        while let Some((get, _)) = self.parked.pop() {
            match get.from {
                Requester::Direct(reply) => send_status(effects, reply, OFFLINE),
                Requester::Api(token) => effects.push(Effect::Reply(token, Err(error.clone()))),
            }
        }
        while let Some(batch) = self.batches.pop_front() {
            send_status(effects, batch.reply, OFFLINE);
        }
    }

    fn push(&mut self, batch: Batch, limits: &Limits) {
        let size = batch.size;
        self.batches.push_back(batch, size, limits.queues());
    }

    /// Answers the parked single gets until the meter is spent. Returns true if another turn can do more.
    pub(crate) fn send_singles(&mut self, state: &ReplicatedState, effects: &mut Effects) -> bool {
        let store = &*state.store;
        while !self.parked.is_empty() {
            if store.is_step_spent() {
                return true;
            }
            match self.parked.poll(store, effects) {
                Some((get, found)) => {
                    store.meter().spend(Meter::cost_of_message(send_one(state, effects, get, found)))
                }
                None => return store.is_step_spent(),
            }
        }
        false
    }

    /// The same for batches.
    pub(crate) fn send_batches(
        &mut self,
        state: &ReplicatedState,
        limits: &Limits,
        effects: &mut Effects,
    ) -> bool {
        // The batches that wait for the disk stay in front, which limits their number.
        let mut waiting = Vec::new();
        while !self.batches.is_empty()
            && waiting.len() < READS_MAX
            && !state.store.is_step_spent()
            && let Some(batch) = self.batches.pop_front()
        {
            match batch.advance(state, effects) {
                Some(batch) if !batch.reader.is_waiting() => self.push(batch, limits),
                rest => waiting.extend(rest),
            }
        }
        let has_more = !self.batches.is_empty() && state.store.is_step_spent();
        self.has_cold_batch = !waiting.is_empty() || has_more;
        for batch in waiting.into_iter().rev() {
            let size = batch.size;
            self.batches.push_front(batch, size, limits.queues());
        }
        has_more
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.parked.is_empty() && self.batches.is_empty() && !self.has_cold_batch
    }
}

impl Batch {
    /// A batch of consecutive matching messages.
    fn range(
        store: &dyn StreamStore,
        effects: &mut Effects,
        reply: &Bytes,
        request: &MsgGet,
    ) -> Result<Self, Refusal> {
        let next = match request.start_time {
            Some(time) => store.sequence_at(timestamp(time))?,
            None => request.seq,
        };
        let filter = match request.next_by_subj.as_str() {
            "" => Filter::All,
            subject => get::filter(subject).ok_or(Refusal::Status(NOT_FOUND))?,
        };
        let up_to = store.state().last_sequence;
        let mut batch = Self {
            reply: reply.clone(),
            filter,
            selection: Selection::Range { next, lookahead: Lookahead::default() },
            reader: Reader::default(),
            up_to,
            messages: u64::try_from(request.batch).unwrap_or(0),
            bytes: bytes_max(request),
            pending: 0,
            count: Some(Count::after(next.saturating_sub(1))),
            last: 0,
            omits_headers: request.no_hdr,
            size: size_of::<Self>() + reply.len() + request.next_by_subj.len(),
        };
        match batch.count(store, effects) {
            Poll::Ready(Err(refusal)) => Err(refusal),
            Poll::Ready(Ok(())) | Poll::Pending => Ok(batch),
        }
    }

    /// Continues the count of the matching messages.
    fn count(&mut self, store: &dyn StreamStore, effects: &mut Effects) -> Poll<Result<(), Refusal>> {
        let Some(count) = &mut self.count else { return Poll::Ready(Ok(())) };
        ready!(self.reader.count(store, effects, &self.filter, count, self.up_to))?;
        (self.pending, self.count) = (count.messages, None);
        // A negative batch size gets the end marker instead.
        Poll::Ready(if self.pending == 0 && self.messages > 0 {
            Err(Refusal::Status(NOT_FOUND))
        } else {
            Ok(())
        })
    }

    /// A batch with the last message of each matching subject.
    fn last_per_subject(state: &ReplicatedState, reply: &Bytes, request: &MsgGet) -> Result<Self, Refusal> {
        if has_two_bounds(request) || !request.last_by_subj.is_empty() || !request.next_by_subj.is_empty() {
            return Err(Refusal::Status(BAD));
        }
        let stored = state.store.state();
        // Like nats-server, only a memory stream accepts a bound above its last sequence.
        if request.up_to_seq > stored.last_sequence && state.config().storage == Storage::File {
            return Err(Refusal::Status(NO_RESULTS));
        }
        let up_to = match request.up_to_time {
            Some(time) => state.store.sequence_at(timestamp(time))?.saturating_sub(1),
            None if request.up_to_seq > 0 => request.up_to_seq,
            None => stored.last_sequence,
        };
        let patterns: subject::Patterns =
            request.multi_last.iter().filter(|subject| subject::is_valid(subject.as_bytes())).collect();
        if patterns.is_empty() || up_to < stored.first_sequence {
            return Err(Refusal::Status(NO_RESULTS));
        }
        let filter = Filter::Any(patterns);
        let found = state.store.last_per_subject(&filter, up_to, SUBJECTS_MAX)?;
        let found = found.ok_or(Refusal::Status(TOO_MANY_RESULTS))?;
        if found.is_empty() {
            return Err(Refusal::Status(NO_RESULTS));
        }
        if state.store.lost_subjects().is_some_and(|lost| !lost.is_empty()) {
            for sequence in &found {
                let subject = state.store.subject_of(*sequence)?.unwrap_or_default();
                get::check_is_last(state, &subject, *sequence).map_err(|_| Refusal::Status(OFFLINE))?;
            }
        }
        let sequences: VecDeque<u64> =
            found.into_iter().filter(|sequence| *sequence >= request.seq).collect();
        Ok(Self {
            reply: reply.clone(),
            size: size_of::<Self>()
                + reply.len()
                + sequences.len() * size_of::<u64>()
                + request.multi_last.iter().map(|subject| size_of::<String>() + subject.len()).sum::<usize>(),
            pending: sequences.len() as u64,
            count: None,
            filter,
            selection: Selection::List(sequences),
            reader: Reader::default(),
            up_to,
            messages: if request.batch > 0 { request.batch.unsigned_abs() } else { u64::MAX },
            bytes: bytes_max(request),
            last: 0,
            omits_headers: false,
        })
    }

    /// Whether a client may have meant the command to follow this batch, and it could change the answer.
    fn precedes(&self, state: &ReplicatedState, command: &Command<'_>) -> bool {
        match command {
            Command::Store(message) => {
                message.traits.rollup != Rollup::None
                    || state.config().max_msgs_per_subject > 0 && self.filter.matches(message.subject)
            }
            _ => matches!(command, Command::Remove { .. } | Command::Purge { .. } | Command::Update { .. }),
        }
    }

    /// Sends messages until the meter is spent or the disk has to be read. Returns the batch unless it has ended.
    fn advance(mut self, state: &ReplicatedState, effects: &mut Effects) -> Option<Self> {
        while !state.store.is_step_spent() && !self.reader.is_waiting() {
            let size = self.send_next(state, effects)?;
            state.store.meter().spend(Meter::cost_of_message(size));
        }
        Some(self)
    }

    /// Sends a message unless it is pending, and returns the bytes sent. `None` once the batch has ended.
    fn send_next(&mut self, state: &ReplicatedState, effects: &mut Effects) -> Option<u64> {
        match self.next(&*state.store, effects) {
            Poll::Pending => return Some(0),
            Poll::Ready(Ok(Some(message))) => return Some(self.send(effects, state.facts.name(), message)),
            Poll::Ready(Ok(None)) => self.send_end(effects),
            Poll::Ready(Err(refusal)) => refusal.send(effects, self.reply.clone()),
        }
        None
    }

    fn next(
        &mut self,
        store: &dyn StreamStore,
        effects: &mut Effects,
    ) -> Poll<Result<Option<Message>, Refusal>> {
        ready!(self.count(store, effects))?;
        if self.messages == 0 || self.bytes == 0 {
            return Poll::Ready(Ok(None));
        }
        match &mut self.selection {
            Selection::Range { next, lookahead } => {
                let found = ready!(self.reader.seek(store, effects, &self.filter, next, Some(lookahead)))?
                    .filter(|message| message.sequence <= self.up_to);
                *next = found.as_ref().map_or(u64::MAX, |message| message.sequence + 1);
                Poll::Ready(Ok(found))
            }
            Selection::List(sequences) => {
                while let Some(sequence) = sequences.front() {
                    let found = ready!(pending_if_cold(self.reader.load(store, effects, *sequence)))?;
                    sequences.pop_front();
                    if found.is_some() {
                        return Poll::Ready(Ok(found));
                    }
                    self.pending -= 1;
                }
                Poll::Ready(Ok(None))
            }
        }
    }

    /// Returns the size of the message.
    fn send(&mut self, effects: &mut Effects, stream: &str, message: Message) -> u64 {
        let size = (message.subject.len() + message.headers.len() + message.payload.len()) as u64;
        self.messages -= 1;
        self.bytes = self.bytes.saturating_sub(size);
        let headers = if self.omits_headers {
            Bytes::new()
        } else {
            self.pending = self.pending.saturating_sub(1);
            let mut headers = message_headers(stream, &message);
            headers.number(b"Nats-Num-Pending", self.pending).number(b"Nats-Last-Sequence", self.last);
            headers.finish().into()
        };
        self.last = message.sequence;
        send(effects, self.reply.clone(), headers, message.payload);
        size
    }

    fn send_end(&self, effects: &mut Effects) {
        let Self { reply, pending, last, up_to, .. } = self;
        let mut block =
            format!("NATS/1.0 204 EOB\r\nNats-Num-Pending: {pending}\r\nNats-Last-Sequence: {last}\r\n");
        if matches!(self.selection, Selection::List(_)) {
            block.push_str(&format!("Nats-UpTo-Sequence: {up_to}\r\n"));
        }
        block.push_str("\r\n");
        send(effects, reply.clone(), block.into(), Bytes::new());
    }
}

/// Checks a request without `multi_last`.
fn check_range(request: &MsgGet) -> Result<(), Refusal> {
    let by_last = !request.last_by_subj.is_empty();
    let by_next = !request.next_by_subj.is_empty();
    let by_position = request.seq > 0 || request.start_time.is_some();
    if !by_last && !by_next && !by_position {
        return Err(Refusal::Status(EMPTY));
    }
    if has_two_bounds(request) || by_last && (by_next || by_position || request.batch > 0) {
        return Err(Refusal::Status(BAD));
    }
    Ok(())
}

/// Whether the start or the end is given both as a sequence and as a time.
fn has_two_bounds(request: &MsgGet) -> bool {
    request.seq > 0 && request.start_time.is_some() || request.up_to_seq > 0 && request.up_to_time.is_some()
}

/// The bytes after which a batch ends. Its first message is always sent.
fn bytes_max(request: &MsgGet) -> u64 {
    match request.max_bytes {
        0 => BYTES_DEFAULT,
        max => u64::try_from(max).unwrap_or(1),
    }
}

fn send_now(state: &ReplicatedState, effects: &mut Effects, mut get: Get) -> u64 {
    match get::find(&*state.store, &mut Reader::blocking(), effects, &mut get.request) {
        Poll::Ready(found) => send_one(state, effects, get, found),
        Poll::Pending => unreachable!("a blocking reader neither waits nor pauses"),
    }
}

/// Returns the size of the answer.
fn send_one(state: &ReplicatedState, effects: &mut Effects, Get { from, request }: Get, found: Found) -> u64 {
    let found = found.and_then(|found| match &found {
        Some(message) if !request.last_by_subj.is_empty() => {
            get::check_is_last(state, request.last_by_subj.as_bytes(), message.sequence).map(|()| found)
        }
        _ => Ok(found),
    });
    match (from, found) {
        (Requester::Api(token), found) => {
            let answer = get::answer(&request, found).map(|message| Response::Message(Box::new(message)));
            effects.push(Effect::Reply(token, answer));
        }
        (Requester::Direct(reply), Ok(Some(message))) => {
            let headers =
                (!request.no_hdr).then(|| message_headers(state.facts.name(), &message).finish().into());
            send(effects, reply, headers.unwrap_or_default(), message.payload);
        }
        (Requester::Direct(reply), Ok(None)) => send_status(effects, reply, NOT_FOUND),
        (Requester::Direct(reply), Err(_)) => send_status(effects, reply, OFFLINE),
    }
    effects.queue.back().map_or(0, Effect::size) as u64
}

fn message_headers(stream: &str, message: &Message) -> Builder {
    with_position(&message.headers, stream, &message.subject, message.sequence, message.timestamp)
}

/// A message's headers, followed by its stream, subject, sequence and time.
pub(crate) fn with_position(
    headers: &[u8],
    stream: &str,
    subject: &[u8],
    sequence: u64,
    time: Timestamp,
) -> Builder {
    let mut headers = Builder::from(headers, ADDED_HEADER_BYTES);
    headers.line(b"Nats-Stream", stream.as_bytes()).line(b"Nats-Subject", subject);
    headers
        .number(b"Nats-Sequence", sequence)
        .line(b"Nats-Time-Stamp", api_time(time).to_string().as_bytes());
    headers
}

/// The header block of a status line.
pub(crate) fn status(line: &str) -> Bytes {
    format!("NATS/1.0 {line}\r\n\r\n").into()
}

pub(crate) fn send_status(effects: &mut Effects, reply: Bytes, line: &str) {
    send(effects, reply, status(line), Bytes::new());
}

fn send(effects: &mut Effects, reply: Bytes, headers: Bytes, payload: Bytes) {
    effects.push(Effect::GetAnswer(Send { subject: reply, reply: None, headers, payload }));
}
