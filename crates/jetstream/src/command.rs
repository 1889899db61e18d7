//! The commands that the replicas of a stream apply, and their encoding in a log entry.
//!
//! An entry is a series of commands: `length u32 | kind u8 | fields`, little-endian. Numbers have a fixed
//! width. A kind never changes its meaning, so that each release can read the logs of earlier ones.

use api::jetstream::stream::SEQUENCE_MAX;
use bytes::{BufMut, BytesMut};
use codec::{ReadError, Reader};
use store::Timestamp;
use store::stream::{Append, Expiry};

use crate::Feature;

/// Size of a command's length prefix.
const LENGTH: usize = 4;
/// Longest subject of a stored message.
pub(crate) const SUBJECT_BYTES_MAX: usize = u16::MAX as usize;
/// Highest sequence that a stream can hold. Publishes stop at `SEQUENCE_MAX`, but the rest of an atomic batch,
/// scheduled messages and delete markers may follow.
pub(crate) const STORED_SEQUENCE_MAX: u64 = SEQUENCE_MAX + SEQUENCE_MAX / 2;

const STORE: u8 = 1;
const SKIP: u8 = 2;
const REMOVE: u8 = 3;
const EXPIRE: u8 = 4;
const PURGE: u8 = 5;
const UPDATE: u8 = 6;
const CREATE_CONSUMER: u8 = 7;
const UPDATE_CONSUMER: u8 = 8;
const DELETE_CONSUMER: u8 = 9;
const CONSUMER: u8 = 10;
const RESET_CONSUMER: u8 = 11;
const FORGET_CONSUMER: u8 = 12;
const UPDATE_VERSIONED: u8 = 13;
const IMPORT: u8 = 14;
const REMOVE_UNNEEDED: u8 = 15;
const QUEUE_CONSUMER: u8 = 16;
const SEEK_CONSUMER: u8 = 17;
const CONFIGURE_CONSUMER: u8 = 18;
const FOLLOW_ORIGIN: u8 = 20;
const START_SOURCES: u8 = 21;
const NOTE: u8 = 22;
const DELETE_READER: u8 = 23;
const REPLAY: u8 = 24;
const RECORD_JOBS: u8 = 25;

const EXPIRY_MAX_AGE: u8 = 0;
const EXPIRY_AT: u8 = 1;
const EXPIRY_NEVER: u8 = 2;

const FLAG_ID: u8 = 1;
const FLAG_ROLLUP_SUBJECT: u8 = 2;
const FLAG_ROLLUP_ALL: u8 = 4;
const FLAG_SCHEDULE: u8 = 8;
const FLAG_SCHEDULER: u8 = 16;
const FLAG_CANCELS_SCHEDULE: u8 = 32;
const FLAG_KEEPS_SCHEDULES: u8 = 64;

/// The older messages that a `Nats-Rollup` header removes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Rollup {
    /// No rollup.
    #[default]
    None,
    /// Those of the same subject.
    Subject,
    /// All of them.
    All,
}

/// The leader's findings about a message, which spare the replicas from parsing its headers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Traits {
    /// It has a message id.
    pub id: bool,
    /// The older messages that it removes.
    pub rollup: Rollup,
    /// It is a schedule.
    pub schedule: bool,
    /// It was produced by a schedule, or stops one.
    pub scheduler: bool,
    /// It cancels the schedule of its subject, if there is one.
    pub cancels_schedule: bool,
    /// From this schedule on, interest retention removes no active schedule.
    pub keeps_schedules: bool,
}

/// A message to be stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Store<'a> {
    /// The stream sequence.
    pub sequence: u64,
    /// The time of storing.
    pub timestamp: Timestamp,
    /// When the message expires.
    pub expiry: Expiry,
    /// The leader's findings.
    pub traits: Traits,
    /// The subject, after the stream's transform.
    pub subject: &'a [u8],
    /// The header block; empty for none.
    pub headers: &'a [u8],
    /// The body.
    pub payload: &'a [u8],
}

impl<'a> Store<'a> {
    /// The message as the store takes it.
    #[inline]
    pub fn as_append(&self) -> Append<'a> {
        let Self { sequence, timestamp, expiry, subject, headers, payload, .. } = *self;
        Append { sequence, timestamp, subject, headers, payload, expiry }
    }
}

/// One command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command<'a> {
    /// Store a message.
    Store(Store<'a>),
    /// Mark sequences as used, because a mirror's origin has a gap.
    Skip {
        /// The last sequence to skip.
        sequence: u64,
        /// The stream's new last timestamp.
        timestamp: Timestamp,
    },
    /// Record the history from which a mirror or source takes its next messages.
    FollowOrigin {
        /// The source's index name and the origin's lineage, as a JSON pair.
        origin: &'a [u8],
    },
    /// Record the state of the stream that decides where new sources begin.
    StartSources {
        /// A JSON object with that state for each source's index name.
        baselines: &'a [u8],
    },
    /// Record facts that only the leader knows, such as rejected publishes.
    Note {
        /// The changed notes, as JSON.
        changes: &'a [u8],
    },
    /// Delete a message at a client's request.
    Remove {
        /// The message's sequence.
        sequence: u64,
        /// Overwrite it on disk.
        erase: bool,
    },
    /// Remove expired messages.
    Expire(Sequences<'a>),
    /// Purge messages.
    Purge {
        /// The subject filter; empty for all subjects.
        filter: &'a [u8],
        /// Purge only below this sequence; zero for no bound.
        below: u64,
        /// The number of newest messages to keep.
        keep: u64,
    },
    /// Change the stream's configuration.
    Update {
        /// The whole configuration, as JSON.
        config: &'a [u8],
        /// Its version in the catalogue; zero for none.
        version: u64,
    },
    /// Create a consumer.
    CreateConsumer {
        /// The consumer's id, which the stream never reuses.
        id: u64,
        /// The time of creation.
        created: Timestamp,
        /// The consumer's name.
        name: &'a str,
        /// The configuration, as JSON.
        config: &'a [u8],
    },
    /// Change a consumer's configuration.
    UpdateConsumer {
        /// The consumer's id.
        id: u64,
        /// The time of the update.
        time: Timestamp,
        /// The whole configuration, as JSON.
        config: &'a [u8],
    },
    /// Remove the messages of an interest stream that no consumer needs.
    RemoveUnneeded,
    /// Make a work queue record which of the jobs that it keeps for a mirror or source are finished.
    RecordJobs,
    /// Remove a consumer that ended with its leader. Its messages stay, so that its client can create it
    /// again.
    ForgetConsumer {
        /// The consumer's id.
        id: u64,
    },
    /// Delete a consumer.
    DeleteConsumer {
        /// The consumer's id.
        id: u64,
    },
    /// Like `DeleteConsumer`, but removes the messages that were kept for it. In an interest stream it examines no earlier
    /// ones. In a work queue it is for the consumer of a mirror or source, and finished jobs go with it.
    DeleteReader {
        /// The consumer's id.
        id: u64,
    },
    /// Restart a consumer at a sequence.
    ResetConsumer {
        /// The consumer's id.
        id: u64,
        /// The next sequence to deliver.
        sequence: u64,
    },
    /// Add replayed jobs to a consumer, or drop its receipts for them.
    Replay {
        /// The consumer's id.
        id: u64,
        /// The change, in the consumer's own encoding.
        change: &'a [u8],
    },
    /// Close an import into a staged stream.
    Import {
        /// An `Import` document without messages, as JSON.
        change: &'a [u8],
    },
    /// Record a consumer's deliveries and acks.
    Consumer {
        /// The consumer's id.
        id: u64,
        /// The command, in the consumer's own encoding.
        bytes: &'a [u8],
    },
    /// Like `Consumer`, but a work queue keeps the messages that another consumer needs.
    QueueConsumer {
        /// The consumer's id.
        id: u64,
        /// The command, in the consumer's own encoding.
        bytes: &'a [u8],
    },
    /// Like `ResetConsumer`, but removes no message.
    SeekConsumer {
        /// The consumer's id.
        id: u64,
        /// The next sequence to deliver.
        sequence: u64,
    },
    /// Like `UpdateConsumer`, but removes no message.
    ConfigureConsumer {
        /// The consumer's id.
        id: u64,
        /// The whole configuration, as JSON.
        config: &'a [u8],
    },
}

/// An encoded list of sequences.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sequences<'a>(&'a [u8]);

impl Sequences<'_> {
    /// Decodes the sequences.
    pub fn iter(&self) -> impl Iterator<Item = u64> {
        self.0.as_chunks().0.iter().copied().map(u64::from_le_bytes)
    }
}

/// Why an entry cannot be decoded. The log has checksums, so the cause is a newer release or a bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// The entry ends inside a command.
    #[error("entry ends {missing} bytes too early")]
    Short {
        /// The number of missing bytes.
        missing: usize,
    },
    /// This release does not know the kind.
    #[error("unknown command of kind {0}")]
    UnknownKind(u8),
    /// A field has an invalid value.
    #[error("command of kind {kind} with an invalid {field}")]
    Invalid {
        /// Kind of the command.
        kind: u8,
        /// Name of the field.
        field: &'static str,
    },
}

impl From<ReadError> for CommandError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Short { missing } => Self::Short { missing },
            ReadError::OutOfRange => unreachable!("a command has only fixed-width numbers"),
        }
    }
}

impl Command<'_> {
    /// The feature that a leader needs to propose it, unless every release can apply it.
    pub fn feature(&self) -> Option<Feature> {
        match self {
            Self::Store(_)
            | Self::Skip { .. }
            | Self::Remove { .. }
            | Self::Expire(_)
            | Self::Purge { .. }
            | Self::Update { .. }
            | Self::CreateConsumer { .. }
            | Self::UpdateConsumer { .. }
            | Self::ForgetConsumer { .. }
            | Self::DeleteConsumer { .. }
            | Self::ResetConsumer { .. }
            | Self::Consumer { .. }
            | Self::Import { .. }
            | Self::FollowOrigin { .. }
            | Self::StartSources { .. }
            | Self::Replay { .. }
            | Self::Note { .. }
            | Self::DeleteReader { .. }
            | Self::QueueConsumer { .. }
            | Self::SeekConsumer { .. }
            | Self::ConfigureConsumer { .. }
            | Self::RecordJobs
            | Self::RemoveUnneeded => None,
        }
    }

    /// Appends the command to an entry.
    pub fn encode(&self, out: &mut BytesMut) {
        match self {
            Self::Store(store) => encode_store(store, out),
            other => {
                let start = begin(out);
                other.encode_body(out);
                finish(out, start);
            }
        }
    }

    fn encode_body(&self, out: &mut BytesMut) {
        match self {
            Self::Store(_) => unreachable_store(),
            Self::Skip { sequence, timestamp } => {
                out.put_u8(SKIP);
                out.put_u64_le(*sequence);
                out.put_i64_le(timestamp.0);
            }
            Self::FollowOrigin { origin } => put_bytes(out, FOLLOW_ORIGIN, origin),
            Self::Note { changes } => put_bytes(out, NOTE, changes),
            Self::StartSources { baselines } => put_bytes(out, START_SOURCES, baselines),
            Self::Remove { sequence, erase } => {
                out.put_u8(REMOVE);
                out.put_u64_le(*sequence);
                out.put_u8(u8::from(*erase));
            }
            Self::Expire(sequences) => put_bytes(out, EXPIRE, sequences.0),
            Self::Purge { filter, below, keep } => {
                out.put_u8(PURGE);
                out.put_u64_le(*below);
                out.put_u64_le(*keep);
                out.put_slice(filter);
            }
            Self::Update { config, version: 0 } => put_bytes(out, UPDATE, config),
            Self::Update { config, version } => {
                out.put_u8(UPDATE_VERSIONED);
                out.put_u64_le(*version);
                out.put_slice(config);
            }
            Self::CreateConsumer { id, created, name, config } => {
                put_consumer(out, CREATE_CONSUMER, *id);
                out.put_i64_le(created.0);
                out.put_u32_le(name.len() as u32);
                out.put_slice(name.as_bytes());
                out.put_slice(config);
            }
            Self::UpdateConsumer { id, time, config } => {
                put_consumer(out, UPDATE_CONSUMER, *id);
                out.put_i64_le(time.0);
                out.put_slice(config);
            }
            Self::RemoveUnneeded => out.put_u8(REMOVE_UNNEEDED),
            Self::RecordJobs => out.put_u8(RECORD_JOBS),
            Self::ForgetConsumer { id } => _ = put_consumer(out, FORGET_CONSUMER, *id),
            Self::DeleteConsumer { id } => _ = put_consumer(out, DELETE_CONSUMER, *id),
            Self::DeleteReader { id } => _ = put_consumer(out, DELETE_READER, *id),
            Self::ResetConsumer { id, sequence } => {
                put_consumer(out, RESET_CONSUMER, *id);
                out.put_u64_le(*sequence);
            }
            Self::Replay { id, change } => put_consumer(out, REPLAY, *id).put_slice(change),
            Self::Import { change } => put_bytes(out, IMPORT, change),
            Self::Consumer { id, bytes } => put_consumer(out, CONSUMER, *id).put_slice(bytes),
            Self::QueueConsumer { id, bytes } => put_consumer(out, QUEUE_CONSUMER, *id).put_slice(bytes),
            Self::SeekConsumer { id, sequence } => {
                put_consumer(out, SEEK_CONSUMER, *id).put_u64_le(*sequence)
            }
            Self::ConfigureConsumer { id, config } => {
                put_consumer(out, CONFIGURE_CONSUMER, *id).put_slice(config)
            }
        }
    }
}

/// Writes a command whose only field takes the rest of it.
fn put_bytes(out: &mut BytesMut, kind: u8, bytes: &[u8]) {
    out.put_u8(kind);
    out.put_slice(bytes);
}

/// Writes the start of a command about one consumer.
fn put_consumer(out: &mut BytesMut, kind: u8, id: u64) -> &mut BytesMut {
    out.put_u8(kind);
    out.put_u64_le(id);
    out
}

/// Whether a stream can hold a message with this subject. Publishers may use wildcard tokens and control characters,
/// and a transform can produce empty tokens. Only the protocol's separators never occur.
pub(crate) fn is_storable_subject(subject: &[u8]) -> bool {
    subject.len() <= SUBJECT_BYTES_MAX && memchr::memchr3(b' ', b'\t', b'\n', subject).is_none()
}

/// Leaves room for the length of a command.
fn begin(out: &mut BytesMut) -> usize {
    let start = out.len();
    out.put_u32_le(0);
    start
}

/// Fills in the length of the command that `begin` began.
fn finish(out: &mut BytesMut, start: usize) {
    let length = out.len() - start - LENGTH;
    assert!(u32::try_from(length).is_ok(), "command of {length} bytes");
    out[start..start + LENGTH].copy_from_slice(&(length as u32).to_le_bytes());
}

/// Appends a command of a consumer that `write` writes. Nothing is appended if it returns false.
pub fn encode_consumer(id: u64, out: &mut BytesMut, write: impl FnOnce(&mut BytesMut) -> bool) -> bool {
    encode_written(CONSUMER, id, out, write)
}

/// Like `encode_consumer`, for `QueueConsumer`.
pub(crate) fn encode_queue_consumer(
    id: u64,
    out: &mut BytesMut,
    write: impl FnOnce(&mut BytesMut) -> bool,
) -> bool {
    encode_written(QUEUE_CONSUMER, id, out, write)
}

fn encode_written(kind: u8, id: u64, out: &mut BytesMut, write: impl FnOnce(&mut BytesMut) -> bool) -> bool {
    let start = begin(out);
    let written = write(put_consumer(out, kind, id));
    if written {
        finish(out, start);
    } else {
        out.truncate(start);
    }
    written
}

fn unreachable_store() {
    unreachable!("a message to store has its own encoding");
}

/// Appends an `Expire` command.
pub fn encode_expire(sequences: &[u64], out: &mut BytesMut) {
    out.put_u32_le((1 + sequences.len() * 8) as u32);
    out.put_u8(EXPIRE);
    for sequence in sequences {
        out.put_u64_le(*sequence);
    }
}

/// Appends a `Store` command.
pub fn encode_store(store: &Store<'_>, out: &mut BytesMut) {
    let Store { sequence, timestamp, expiry, traits, subject, headers, payload } = store;
    let (expiry_kind, expires) = match expiry {
        Expiry::MaxAge => (EXPIRY_MAX_AGE, None),
        Expiry::At(time) => (EXPIRY_AT, Some(*time)),
        Expiry::Never => (EXPIRY_NEVER, None),
    };
    let fixed = 1 + 1 + 1 + 8 + 8 + expires.map_or(0, |_| 8) + 2 + 4;
    let length = fixed + subject.len() + headers.len() + payload.len();
    assert!(u32::try_from(length).is_ok(), "message of {length} bytes");
    assert!(subject.len() <= SUBJECT_BYTES_MAX, "subject of {} bytes", subject.len());
    out.reserve(LENGTH + length);
    // The fixed fields are assembled first, to replace several small copies by one.
    let mut head = [0u8; 23];
    head[..4].copy_from_slice(&(length as u32).to_le_bytes());
    head[4..7].copy_from_slice(&[STORE, traits.bits(), expiry_kind]);
    head[7..15].copy_from_slice(&sequence.to_le_bytes());
    head[15..].copy_from_slice(&timestamp.0.to_le_bytes());
    out.put_slice(&head);
    if let Some(time) = expires {
        out.put_i64_le(time.0);
    }
    let mut lengths = [0u8; 6];
    lengths[..2].copy_from_slice(&(subject.len() as u16).to_le_bytes());
    lengths[2..].copy_from_slice(&(headers.len() as u32).to_le_bytes());
    out.put_slice(&lengths);
    out.put_slice(subject);
    out.put_slice(headers);
    out.put_slice(payload);
}

impl Traits {
    fn bits(self) -> u8 {
        let rollup = match self.rollup {
            Rollup::None => 0,
            Rollup::Subject => FLAG_ROLLUP_SUBJECT,
            Rollup::All => FLAG_ROLLUP_ALL,
        };
        let flag = |set: bool, flag: u8| if set { flag } else { 0 };
        rollup
            | flag(self.id, FLAG_ID)
            | flag(self.schedule, FLAG_SCHEDULE)
            | flag(self.scheduler, FLAG_SCHEDULER)
            | flag(self.cancels_schedule, FLAG_CANCELS_SCHEDULE)
            | flag(self.keeps_schedules, FLAG_KEEPS_SCHEDULES)
    }

    fn from_bits(bits: u8) -> Self {
        let rollup = match bits & (FLAG_ROLLUP_SUBJECT | FLAG_ROLLUP_ALL) {
            0 => Rollup::None,
            FLAG_ROLLUP_SUBJECT => Rollup::Subject,
            _ => Rollup::All,
        };
        Self {
            id: bits & FLAG_ID != 0,
            rollup,
            schedule: bits & FLAG_SCHEDULE != 0,
            scheduler: bits & FLAG_SCHEDULER != 0,
            cancels_schedule: bits & FLAG_CANCELS_SCHEDULE != 0,
            keeps_schedules: bits & FLAG_KEEPS_SCHEDULES != 0,
        }
    }
}

/// The commands of an entry, in order. Ends after the first that cannot be read.
pub fn commands(entry: &[u8]) -> impl Iterator<Item = Result<Command<'_>, CommandError>> {
    let mut rest = entry;
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let mut reader = Reader::new(rest);
        let command = take_command(&mut reader).and_then(decode);
        rest = if command.is_ok() { reader.rest() } else { &[] };
        Some(command)
    })
}

/// The messages of an entry, up to the first command that cannot be read.
pub(crate) fn messages(entry: &[u8]) -> impl Iterator<Item = Append<'_>> {
    commands(entry).filter_map(|command| match command {
        Ok(Command::Store(store)) => Some(store.as_append()),
        _ => None,
    })
}

/// Appends the entry without its [`messages`] to `out`. A message leaves its kind and its flags. Any other command
/// follows a zero byte and its whole length as a `u32`.
pub fn encode_outline(mut entry: &[u8], out: &mut Vec<u8>) {
    for command in commands(entry) {
        let own;
        (own, entry) = entry.split_at(if command.is_ok() { offset_after(entry, 1) } else { entry.len() });
        if matches!(command, Ok(Command::Store(_))) {
            out.put_slice(&own[LENGTH..LENGTH + 2]);
        } else {
            out.put_u8(0);
            out.put_u32_le(own.len() as u32);
            out.put_slice(own);
        }
    }
}

/// Reverses [`encode_outline`] up to and including the next message, or with `None` to the end. Returns the rest of
/// the outline, unless it does not fit.
pub fn fill_outline<'a>(
    mut outline: &'a [u8],
    message: Option<Append<'_>>,
    out: &mut BytesMut,
) -> Option<&'a [u8]> {
    while let [0, rest @ ..] = outline {
        let mut reader = Reader::new(rest);
        out.put_slice(take_command(&mut reader).ok()?);
        outline = reader.rest();
    }
    let Some(Append { sequence, timestamp, subject, headers, payload, expiry }) = message else {
        return outline.is_empty().then_some(outline);
    };
    let (start, [STORE, flags, rest @ ..]) = (out.len(), outline) else { return None };
    encode_store(
        &Store { sequence, timestamp, expiry, traits: Traits::default(), subject, headers, payload },
        out,
    );
    // They may include flags that this release does not know.
    out[start + LENGTH + 1] = *flags;
    Some(rest)
}

/// Where the commands after the first `count` begin in an entry.
pub(crate) fn offset_after(entry: &[u8], count: usize) -> usize {
    let mut reader = Reader::new(entry);
    for _ in 0..count {
        if take_command(&mut reader).is_err() {
            break;
        }
    }
    entry.len() - reader.rest().len()
}

fn take_command<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8], CommandError> {
    let length = reader.u32()?;
    Ok(reader.take(length as usize)?)
}

fn decode(bytes: &[u8]) -> Result<Command<'_>, CommandError> {
    let mut reader = Reader::new(bytes);
    let kind = reader.u8()?;
    let invalid = |field| CommandError::Invalid { kind, field };
    Ok(match kind {
        STORE => Command::Store(decode_store(&mut reader)?),
        SKIP => Command::Skip { sequence: reader.u64()?, timestamp: Timestamp(reader.i64()?) },
        START_SOURCES => Command::StartSources { baselines: reader.rest() },
        NOTE => Command::Note { changes: reader.rest() },
        FOLLOW_ORIGIN => Command::FollowOrigin { origin: reader.rest() },
        REMOVE => Command::Remove { sequence: reader.u64()?, erase: reader.u8()? != 0 },
        EXPIRE if reader.rest().len().is_multiple_of(8) => Command::Expire(Sequences(reader.rest())),
        EXPIRE => return Err(invalid("sequence")),
        PURGE => Command::Purge { below: reader.u64()?, keep: reader.u64()?, filter: reader.rest() },
        UPDATE => Command::Update { version: 0, config: reader.rest() },
        UPDATE_VERSIONED => Command::Update { version: reader.u64()?, config: reader.rest() },
        CREATE_CONSUMER => {
            let (id, created) = (reader.u64()?, Timestamp(reader.i64()?));
            let length = reader.u32()? as usize;
            let name = std::str::from_utf8(reader.take(length)?).map_err(|_| invalid("name"))?;
            Command::CreateConsumer { id, created, name, config: reader.rest() }
        }
        UPDATE_CONSUMER => Command::UpdateConsumer {
            id: reader.u64()?,
            time: Timestamp(reader.i64()?),
            config: reader.rest(),
        },
        REMOVE_UNNEEDED => Command::RemoveUnneeded,
        RECORD_JOBS => Command::RecordJobs,
        FORGET_CONSUMER => Command::ForgetConsumer { id: reader.u64()? },
        DELETE_CONSUMER => Command::DeleteConsumer { id: reader.u64()? },
        DELETE_READER => Command::DeleteReader { id: reader.u64()? },
        RESET_CONSUMER => Command::ResetConsumer { id: reader.u64()?, sequence: reader.u64()? },
        CONSUMER => Command::Consumer { id: reader.u64()?, bytes: reader.rest() },
        QUEUE_CONSUMER => Command::QueueConsumer { id: reader.u64()?, bytes: reader.rest() },
        SEEK_CONSUMER => Command::SeekConsumer { id: reader.u64()?, sequence: reader.u64()? },
        CONFIGURE_CONSUMER => Command::ConfigureConsumer { id: reader.u64()?, config: reader.rest() },
        REPLAY => Command::Replay { id: reader.u64()?, change: reader.rest() },
        IMPORT => Command::Import { change: reader.rest() },
        kind => return Err(CommandError::UnknownKind(kind)),
    })
}

fn decode_store<'a>(reader: &mut Reader<'a>) -> Result<Store<'a>, CommandError> {
    let traits = Traits::from_bits(reader.u8()?);
    let expiry_kind = reader.u8()?;
    let (sequence, timestamp) = (reader.u64()?, Timestamp(reader.i64()?));
    let expiry = match expiry_kind {
        EXPIRY_MAX_AGE => Expiry::MaxAge,
        EXPIRY_AT => Expiry::At(Timestamp(reader.i64()?)),
        EXPIRY_NEVER => Expiry::Never,
        _ => return Err(CommandError::Invalid { kind: STORE, field: "expiry" }),
    };
    let subject_length = usize::from(reader.u16()?);
    let headers_length = reader.u32()? as usize;
    let subject = reader.take(subject_length)?;
    let headers = reader.take(headers_length)?;
    Ok(Store { sequence, timestamp, expiry, traits, subject, headers, payload: reader.rest() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all() -> Vec<Command<'static>> {
        let store = Store {
            sequence: 7,
            timestamp: Timestamp(-5),
            expiry: Expiry::At(Timestamp(99)),
            traits: Traits {
                id: true,
                rollup: Rollup::All,
                schedule: false,
                scheduler: true,
                cancels_schedule: true,
                keeps_schedules: false,
            },
            subject: b"a.b",
            headers: b"NATS/1.0\r\nA: b\r\n\r\n",
            payload: b"body",
        };
        let plain =
            Store { expiry: Expiry::MaxAge, traits: Traits::default(), headers: b"", payload: b"", ..store };
        let never = Store { expiry: Expiry::Never, ..store };
        vec![
            Command::Store(store),
            Command::Store(plain),
            Command::Store(never),
            Command::Skip { sequence: 9, timestamp: Timestamp(3) },
            Command::Remove { sequence: 4, erase: true },
            Command::Purge { filter: b"x.*", below: 3, keep: 2 },
            Command::Update { config: b"{}", version: 0 },
            Command::Update { config: b"{}", version: 7 },
            Command::CreateConsumer { id: 1, created: Timestamp(5), name: "c", config: b"{}" },
            Command::UpdateConsumer { id: 1, time: Timestamp(5), config: b"{}" },
            Command::ForgetConsumer { id: 1 },
            Command::RemoveUnneeded,
            Command::RecordJobs,
            Command::DeleteConsumer { id: 1 },
            Command::DeleteReader { id: 1 },
            Command::Replay { id: 1, change: b"abc" },
            Command::ResetConsumer { id: 1, sequence: 9 },
            Command::Import { change: b"{}" },
            Command::Consumer { id: 2, bytes: b"xyz" },
            Command::QueueConsumer { id: 2, bytes: b"xyz" },
            Command::SeekConsumer { id: 1, sequence: 9 },
            Command::ConfigureConsumer { id: 1, config: b"{}" },
        ]
    }

    #[test]
    fn commands_round_trip() {
        let mut entry = BytesMut::new();
        all().iter().for_each(|command| command.encode(&mut entry));
        encode_expire(&[3, 1 << 40], &mut entry);
        let read: Vec<_> = commands(&entry).map(Result::unwrap).collect();
        assert_eq!(read[..read.len() - 1], all());
        let Command::Expire(sequences) = &read[read.len() - 1] else { panic!("{read:?}") };
        assert_eq!(sequences.iter().collect::<Vec<_>>(), [3, 1 << 40]);
    }

    #[test]
    fn truncated_and_unknown_commands_are_errors() {
        let mut entry = BytesMut::new();
        all()[0].encode(&mut entry);
        for length in 1..entry.len() {
            let read: Vec<_> = commands(&entry[..length]).collect();
            assert!(matches!(read[..], [Err(CommandError::Short { .. })]), "{length}: {read:?}");
        }
        let unknown = [1, 0, 0, 0, 200];
        assert_eq!(commands(&unknown).collect::<Vec<_>>(), [Err(CommandError::UnknownKind(200))]);
    }
}
