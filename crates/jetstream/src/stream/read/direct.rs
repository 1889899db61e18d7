//! Direct gets (ADR-31): stored messages sent to a reply subject, with headers that give their position.
//!
//! A batch is sent over several turns, so that it does not hold up the shard. It skips messages that are removed
//! meanwhile, and leaves out those stored after the request. A get that has to wait for the disk lets later ones pass, and
//! so does `STREAM.MSG.GET`.

use std::collections::VecDeque;

use api::ApiError;
use api::jetstream::request::MsgGet;
use api::jetstream::stream::Storage;
use budget::Queue;
use bytes::Bytes;
use codec::header::Builder;
use store::Timestamp;
use store::stream::{Error as StoreError, Filter, Message, StreamStore};

use super::get;
use crate::clock::{api_time, timestamp};
use crate::consumer::Budget;
use crate::effect::{Effect, Effects, Send};
use crate::limits::Limits;
use crate::reader::Reader;
use crate::request::{Response, Token};
use crate::stream::state::ReplicatedState;

/// Most subjects that a `multi_last` request may match.
const SUBJECTS_MAX: usize = 1_024;
/// Bytes of a batch without `max_bytes`: the default `max_pending` of a client.
const BYTES_DEFAULT: u64 = 64 << 20;
/// Most concurrent batches of one stream.
const BATCHES_MAX: usize = 4_096;
/// Gets of one stream that wait for the disk at a time. Even the attempt to read from the page cache starts a request to
/// the device, and commits wait behind those.
const READS_MAX: usize = 4;
const ONE_MESSAGE: Budget = Budget { messages: 1, bytes: 1 };
/// Capacity reserved for the added headers.
const ADDED_HEADER_BYTES: usize = 224;

const EMPTY: &str = "408 Empty Request";
const BAD: &str = "408 Bad Request";
const NOT_FOUND: &str = "404 Message Not Found";
const NO_RESULTS: &str = "404 No Results";
const TOO_MANY_RESULTS: &str = "413 Too Many Results";
pub(crate) const BUSY: &str = "429 Too Many Requests";
pub(crate) const OFFLINE: &str = "503 Stream Offline";

/// The unfinished gets of one stream.
#[derive(Debug, Default)]
pub(crate) struct DirectGets {
    queue: Queue<(Get, Reader)>,
    /// Those that wait for the disk.
    reading: Vec<(Get, Reader)>,
}

#[derive(Debug)]
enum Get {
    One(Bytes, Box<MsgGet>),
    Batch(Batch),
    Request(Token, Box<MsgGet>),
}

/// How far a get has come in this turn.
enum Progress {
    Done,
    Reading,
    OutOfBudget,
}

#[derive(Debug)]
struct Batch {
    reply: Bytes,
    selection: Selection,
    /// The sequence at which the batch ends.
    up_to: u64,
    /// Messages that may still be sent.
    messages: u64,
    /// Bytes that may still be sent.
    bytes: u64,
    /// Matching messages after the last one sent.
    pending: u64,
    /// Sequence of the last message sent.
    last: u64,
    omits_headers: bool,
}

/// The messages that a batch has yet to send.
#[derive(Debug)]
enum Selection {
    Range { filter: Filter, next: u64 },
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

impl DirectGets {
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
            return self.start_single(state, limits, effects, Get::One(reply, request));
        } else {
            Batch::range(&*state.store, &reply, &request)
        };
        match batch {
            Ok(batch) if self.queue.len() < BATCHES_MAX => self.admit(limits, effects, Get::Batch(batch)),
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
        let mut get = Get::Request(token, request);
        match token {
            Token::NoReply => _ = get.advance(state, effects, &mut Reader::blocking(), &mut { ONE_MESSAGE }),
            Token::Reply(_) => self.start_single(state, limits, effects, get),
        }
    }

    fn start_single(
        &mut self,
        state: &ReplicatedState,
        limits: &Limits,
        effects: &mut Effects,
        mut get: Get,
    ) {
        let mut reader = Reader::default();
        if self.reading.len() >= READS_MAX {
            self.admit(limits, effects, get);
        } else if let Progress::Reading = get.advance(state, effects, &mut reader, &mut { ONE_MESSAGE }) {
            self.reading.push((get, reader));
        }
    }

    fn admit(&mut self, limits: &Limits, effects: &mut Effects, get: Get) {
        let size = get.size();
        match get {
            Get::One(reply, _) | Get::Batch(Batch { reply, .. })
                if !limits.may_queue(self.queue.bytes(), size) =>
            {
                send_status(effects, reply, BUSY)
            }
            _ => self.queue.push_back((get, Reader::default()), size, limits.queues()),
        }
    }

    /// Continues the gets within the budget. Returns true if another turn can do more.
    pub(crate) fn send(
        &mut self,
        state: &ReplicatedState,
        limits: &Limits,
        effects: &mut Effects,
        budget: &mut Budget,
    ) -> bool {
        for (get, reader) in self.reading.extract_if(.., |(_, reader)| !reader.is_waiting()) {
            // A batch reads again and again, and must not keep the others from their first read.
            let (size, push) =
                (get.size(), if let Get::Batch(_) = get { Queue::push_back } else { Queue::push_front });
            push(&mut self.queue, (get, reader), size, limits.queues());
        }
        while self.reading.len() < READS_MAX
            && !budget.is_spent()
            && let Some((mut get, mut reader)) = self.queue.pop_front()
        {
            match (get.advance(state, effects, &mut reader, budget), get.size()) {
                (Progress::Done, _) => {}
                (Progress::Reading, _) => self.reading.push((get, reader)),
                (Progress::OutOfBudget, size) => self.queue.push_back((get, reader), size, limits.queues()),
            }
        }
        self.reading.len() < READS_MAX && !self.queue.is_empty()
    }

    /// Ends all gets, because the stream has failed.
    pub(crate) fn refuse(&mut self, effects: &mut Effects, error: &ApiError) {
        for (get, _) in self.reading.drain(..).chain(std::iter::from_fn(|| self.queue.pop_front())) {
            match get {
                Get::One(reply, _) | Get::Batch(Batch { reply, .. }) => send_status(effects, reply, OFFLINE),
                Get::Request(token, _) => effects.push(Effect::Reply(token, Err(error.clone()))),
            }
        }
    }
}

impl Get {
    /// The memory that it takes. The API has charged its own requests.
    fn size(&self) -> usize {
        let rest = match self {
            Self::One(reply, get) => {
                reply.len() + size_of::<MsgGet>() + get.last_by_subj.len() + get.next_by_subj.len()
            }
            Self::Batch(Batch { reply, selection, .. }) => reply.len() + selection.size(),
            Self::Request(..) => return 0,
        };
        size_of::<(Self, Reader)>() + rest
    }

    fn advance(
        &mut self,
        state: &ReplicatedState,
        effects: &mut Effects,
        reader: &mut Reader,
        budget: &mut Budget,
    ) -> Progress {
        while !budget.is_spent() {
            let found = match self {
                Self::One(_, request) | Self::Request(_, request) => {
                    get::find(&*state.store, reader, effects, request)
                }
                Self::Batch(batch) => batch.next(&*state.store, reader, effects),
            };
            if let Ok(Some(message)) = &found {
                budget.take(size(message));
            }
            match (&mut *self, found) {
                (_, Err(StoreError::Cold(_))) => return Progress::Reading,
                (Self::Batch(batch), Ok(Some(message))) => {
                    batch.send(effects, state.facts.name(), message);
                    continue;
                }
                (Self::Batch(batch), Ok(None)) => batch.send_end(effects),
                (Self::Batch(batch), Err(error)) => Refusal::Store(error).send(effects, batch.reply.clone()),
                (Self::One(reply, request), found) => {
                    send_one(state, effects, std::mem::take(reply), request, found)
                }
                (Self::Request(token, request), found) => {
                    let answer =
                        get::answer(request, found).map(|message| Response::Message(Box::new(message)));
                    effects.push(Effect::Reply(*token, answer));
                }
            }
            return Progress::Done;
        }
        Progress::OutOfBudget
    }
}

impl Selection {
    fn size(&self) -> usize {
        match self {
            Self::Range { filter: Filter::Any(patterns), .. } => patterns[0].len(),
            Self::Range { .. } => 0,
            Self::List(sequences) => sequences.capacity() * size_of::<u64>(),
        }
    }
}

impl Batch {
    /// A batch of consecutive matching messages.
    fn range(store: &dyn StreamStore, reply: &Bytes, request: &MsgGet) -> Result<Self, Refusal> {
        let next = match request.start_time {
            Some(time) => store.sequence_at(timestamp(time))?,
            None => request.seq,
        };
        let filter = match request.next_by_subj.as_str() {
            "" => Filter::All,
            subject => get::filter(subject).ok_or(Refusal::Status(NOT_FOUND))?,
        };
        let up_to = store.state().last_sequence;
        let pending = if next > up_to { 0 } else { store.count(&filter, next..=up_to)? };
        // A negative batch size gets the end marker instead.
        if pending == 0 && request.batch > 0 {
            return Err(Refusal::Status(NOT_FOUND));
        }
        Ok(Self {
            reply: reply.clone(),
            selection: Selection::Range { filter, next },
            up_to,
            messages: u64::try_from(request.batch).unwrap_or(0),
            bytes: bytes_max(request),
            pending,
            last: 0,
            omits_headers: request.no_hdr,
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
        let found = state.store.last_per_subject(&Filter::Any(patterns), up_to, SUBJECTS_MAX)?;
        let found = found.ok_or(Refusal::Status(TOO_MANY_RESULTS))?;
        if found.is_empty() {
            return Err(Refusal::Status(NO_RESULTS));
        }
        let sequences: VecDeque<u64> =
            found.into_iter().filter(|sequence| *sequence >= request.seq).collect();
        Ok(Self {
            reply: reply.clone(),
            pending: sequences.len() as u64,
            selection: Selection::List(sequences),
            up_to,
            messages: if request.batch > 0 { request.batch.unsigned_abs() } else { u64::MAX },
            bytes: bytes_max(request),
            last: 0,
            omits_headers: false,
        })
    }

    fn next(
        &mut self,
        store: &dyn StreamStore,
        reader: &mut Reader,
        effects: &mut Effects,
    ) -> Result<Option<Message>, StoreError> {
        if self.messages == 0 || self.bytes == 0 {
            return Ok(None);
        }
        match &mut self.selection {
            Selection::Range { filter, next } => {
                let found = reader
                    .next(store, effects, filter, *next)?
                    .filter(|message| message.sequence <= self.up_to);
                *next = found.as_ref().map_or(u64::MAX, |message| message.sequence + 1);
                Ok(found)
            }
            Selection::List(sequences) => {
                while let Some(sequence) = sequences.front() {
                    let found = reader.load(store, effects, *sequence)?;
                    sequences.pop_front();
                    if found.is_some() {
                        return Ok(found);
                    }
                    self.pending -= 1;
                }
                Ok(None)
            }
        }
    }

    fn send(&mut self, effects: &mut Effects, stream: &str, message: Message) {
        self.messages -= 1;
        self.bytes = self.bytes.saturating_sub(size(&message));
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

fn size(message: &Message) -> u64 {
    (message.subject.len() + message.headers.len() + message.payload.len()) as u64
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

fn send_one(
    state: &ReplicatedState,
    effects: &mut Effects,
    reply: Bytes,
    request: &MsgGet,
    found: Result<Option<Message>, StoreError>,
) {
    match found {
        Ok(Some(message)) if request.no_hdr => send(effects, reply, Bytes::new(), message.payload),
        Ok(Some(message)) => {
            let headers = message_headers(state.facts.name(), &message).finish();
            send(effects, reply, headers.into(), message.payload);
        }
        Ok(None) => send_status(effects, reply, NOT_FOUND),
        Err(_) => send_status(effects, reply, OFFLINE),
    }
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

pub(crate) fn send_status(effects: &mut Effects, reply: Bytes, status: &str) {
    send(effects, reply, format!("NATS/1.0 {status}\r\n\r\n").into(), Bytes::new());
}

fn send(effects: &mut Effects, reply: Bytes, headers: Bytes, payload: Bytes) {
    effects.push(Effect::Send(Send { subject: reply, reply: None, headers, payload }));
}
