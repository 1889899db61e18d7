//! The interface that every kind of stream store implements.
//!
//! A store holds messages by sequence and answers queries by subject. It enforces no limits and knows no
//! consumers: the stream's state machine does that, and tells the store what to append and remove. A store
//! never reorders or renumbers messages.
//!
//! Durability comes from checkpoints. Appends and removals are kept in memory and written without a sync.
//! `begin_checkpoint` captures the state, the job that it returns makes the state durable on any thread, and
//! `finish_checkpoint` applies the result. Opening a store restores exactly its last finished checkpoint,
//! whatever else was written. Data that the last checkpoint refers to stays on disk until a newer one is
//! finished.

mod file;
mod lookahead;
mod lost_subjects;
mod memory;
mod meter;
mod plan;
mod snapshot;
mod subjects;
mod sums;
pub mod work;

#[cfg(test)]
mod cost_tests;
#[cfg(test)]
mod step_tests;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;

pub use file::{
    BLOCK_BYTES_MAX, BLOCK_BYTES_MIN, BUSY_BYTES_DEFAULT, CHECKPOINT, Cache, ClosingDisk, ColdRead,
    Compression, FileOptions, FileStore, Reference, ReferenceReader, References, SharedDirSync, Space,
    WriteBack, WrittenAhead, has_returned_block,
};
pub use lookahead::Lookahead;
pub use lost_subjects::LostSubjects;
pub use memory::MemoryStore;
pub use meter::Meter;
pub use snapshot::{Integrity, Pass, ReplicaStore, Snapshot};
pub use subjects::{SubjectId, SubjectIndex};

use crate::Timestamp;

/// The default block size: large enough to keep files few, small enough that deleted messages free space
/// soon.
pub const BLOCK_BYTES_DEFAULT: u32 = 8 << 20;

/// A stored message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// Position in the stream, from 1.
    pub sequence: u64,
    /// When the leader accepted it.
    pub timestamp: Timestamp,
    /// Literal subject.
    pub subject: Bytes,
    /// Header block with its closing empty line; empty for none.
    pub headers: Bytes,
    /// Body.
    pub payload: Bytes,
}

/// A message to be stored.
#[derive(Debug, Clone, Copy)]
pub struct Append<'a> {
    /// Higher than every earlier sequence. Skipped sequences count as deleted.
    pub sequence: u64,
    /// When the leader accepted it. May decrease, because clocks can step back.
    pub timestamp: Timestamp,
    /// Literal subject.
    pub subject: &'a [u8],
    /// Header block; empty for none.
    pub headers: &'a [u8],
    /// Body.
    pub payload: &'a [u8],
    /// When the message expires.
    pub expiry: Expiry,
}

/// The expiry policy of a message.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Expiry {
    /// With the stream's maximum age, if it has one.
    #[default]
    MaxAge,
    /// At this time, or with the stream's maximum age if that is earlier.
    At(Timestamp),
    /// Never, whatever the stream's maximum age.
    Never,
}

/// The subjects that a query selects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Filter {
    /// Every subject.
    All,
    /// Subjects that match any of these, wildcards allowed; never empty. They may overlap; a message still
    /// counts once.
    Any(subject::Patterns),
}

impl Filter {
    /// Subjects that match one pattern.
    pub fn one(pattern: impl AsRef<[u8]>) -> Self {
        Self::Any([pattern].into_iter().collect())
    }

    /// How many messages can be matched for the price of looking up all patterns in the subject index.
    fn lookup_cost(&self) -> usize {
        match self {
            Self::Any(patterns) if patterns.is_indexed() => patterns.len(),
            _ => 0,
        }
    }

    /// Whether the filter matches a literal subject.
    #[inline]
    pub fn matches(&self, literal: &[u8]) -> bool {
        work::count(work::Work::Subject);
        match self {
            Self::All => true,
            Self::Any(patterns) => patterns.matches(literal),
        }
    }
}

/// Counters of a stream, kept up to date with every change: reading them costs nothing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct State {
    /// Messages held.
    pub messages: u64,
    /// Their size as the JetStream API reports it.
    pub bytes: u64,
    /// Sequence of the oldest message; one past the last sequence if there is none.
    pub first_sequence: u64,
    /// Highest sequence ever appended or skipped.
    pub last_sequence: u64,
    /// Time of the newest append or skip, if there was one. Removals do not change it.
    pub last_timestamp: Option<Timestamp>,
    /// Different subjects among the messages held.
    pub subjects: u64,
    /// Deleted sequences between first and last.
    pub deleted: u64,
}

/// Messages of one subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SubjectState {
    /// Sequence of the oldest message.
    pub first: u64,
    /// Sequence of the newest message.
    pub last: u64,
    /// The number of messages.
    pub messages: u64,
}

/// A message that was removed, as consumers and counters need to know it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Removed {
    /// Its sequence.
    pub sequence: u64,
    /// Its subject.
    pub subject: Bytes,
    /// Its size as the JetStream API reports it.
    pub bytes: u64,
}

/// The result of one step of a search.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Matches {
    /// Ascending.
    pub sequences: Vec<u64>,
    /// Where the search continues; `None` if it is complete.
    pub next: Option<u64>,
}

/// The progress of [`StreamStore::count_on`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Count {
    /// The matches so far.
    pub messages: u64,
    /// The last sequence that they cover.
    pub through: u64,
    /// The per-subject totals cannot answer this count, so later steps go straight to the messages.
    needs_scan: bool,
    /// The filter has too many subjects to look them up in the subject index on disk, so later steps do not try that again.
    has_many_subjects: bool,
    /// The id of its paused sum of those totals, and the subjects that it has examined.
    sum: Option<u64>,
    examined: usize,
}

impl Count {
    /// A count of the messages after this sequence.
    #[must_use]
    pub fn after(through: u64) -> Self {
        Self { through, ..Self::default() }
    }

    /// Counts the remaining matches up to `last` without a pause.
    pub fn finish(
        &mut self,
        store: &(impl StreamStore + ?Sized),
        filter: &Filter,
        last: u64,
    ) -> Result<(), Error> {
        store
            .count(filter, self.through.saturating_add(1)..=last)
            .map(|messages| self.complete(messages, last))
    }

    /// Adds all remaining matches up to `last`.
    fn complete(&mut self, messages: u64, last: u64) {
        *self = Self { messages: self.messages + messages, ..Self::after(last.max(self.through)) };
    }
}

/// The result of [`StreamStore::drop_blocks`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dropped {
    /// The messages up to this sequence are gone.
    UpTo(u64),
    /// Nothing has changed yet, and the next call continues.
    Pending,
    /// The messages up to this sequence have to be purged one by one.
    NotBefore(u64),
}

/// A search step may examine this many messages for each one that it may return.
const EXAMINED_PER_MATCH: usize = 8;
/// A query plan serves all later steps of a search, so it may cost as much as this many.
const STEPS_PER_PLAN: usize = 4;

/// Estimated bytes that a store takes in addition to [`State::bytes`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Overhead {
    /// In memory, without caches and the [`OpenPart`]s.
    pub memory: u64,
    /// On disk, without checkpoint items and deleted messages.
    pub disk: u64,
}

/// The memory that a file store has for the block to which it appends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenPart {
    /// The newest messages. Releasing it writes them.
    Buffer,
    /// The block's index. Releasing it makes the next checkpoint close the block, and save the index.
    Index,
}

impl OpenPart {
    /// Both parts.
    pub const ALL: [Self; 2] = [Self::Buffer, Self::Index];
}

/// Part of a stream that could not be read back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Damage {
    /// File, relative to the stream's directory; empty if it is none of those, or not known.
    pub file: String,
    /// The lost sequences; `None` if there are none or they are unknown.
    pub sequences: Option<RangeInclusive<u64>>,
    /// A description of the damage.
    pub reason: String,
}

impl Damage {
    /// Damage with an unknown file and unknown sequences.
    #[must_use]
    pub fn somewhere(reason: String) -> Self {
        Self { file: String::new(), sequences: None, reason }
    }

    /// Whether messages or checkpoint records are lost. A damaged index, for one, can be rebuilt.
    pub fn is_loss(&self) -> bool {
        self.sequences.is_some() || self.file == CHECKPOINT
    }

    /// The same finding on a replica, where the sequences are not lost.
    fn repairable(self) -> Self {
        let Some((first, last)) = self.sequences.clone().map(RangeInclusive::into_inner) else { return self };
        let reason = format!("{}; sequences {first} to {last} await repair from a replica", self.reason);
        Self { file: self.file, sequences: None, reason }
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.file.is_empty() {
            write!(f, "{}: ", self.file)?;
        }
        f.write_str(&self.reason)?;
        match &self.sequences {
            None => Ok(()),
            Some(lost) if lost.start() == lost.end() => write!(f, ", lost sequence {}", lost.start()),
            Some(lost) => write!(f, ", lost sequences {} to {}", lost.start(), lost.end()),
        }
    }
}

/// A failure of a store operation.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The disk failed. After a failed write or sync the store refuses further changes.
    #[error(transparent)]
    Disk(#[from] crate::disk::Error),
    /// A read found corrupt data.
    #[error("damaged {}: {}", .0.file, .0.reason)]
    Damaged(Damage),
    /// A replicated store cannot read a message. It is not lost, so readers must not skip it.
    #[error("{0}")]
    AwaitsRepair(Damage),
    /// A cached read would have to wait for the device. It can be repeated after [`ColdRead::run`].
    #[error("the data is not cached")]
    Cold(Arc<ColdRead>),
    /// The snapshot can no longer be read.
    #[error("the snapshot was cancelled because a message was erased or the stream was closed")]
    Cancelled,
    /// The answer to a read would depend on a message that damage has taken.
    #[error("{reason}")]
    Lost {
        /// The message, and the remedy.
        reason: String,
    },
    /// An earlier failure made the state on disk unknown.
    #[error("the store refuses changes after an earlier failure: {reason}")]
    Failed {
        /// The earlier failure.
        reason: String,
    },
}

impl Error {
    /// Describes a read error as damage.
    #[must_use]
    pub fn damage(&self) -> Damage {
        match self {
            Self::Damaged(damage) | Self::AwaitsRepair(damage) => damage.clone(),
            other => Damage::somewhere(other.to_string()),
        }
    }
}

/// Named values that a checkpoint holds beside the messages, such as the state of each consumer.
pub type Items = BTreeMap<Box<str>, Bytes>;

/// The findings of opening a store.
#[derive(Debug, Default)]
pub struct Recovered {
    /// The last log index that the checkpoint covers; zero for a new store.
    pub applied: u64,
    /// Named values of the checkpoint.
    pub items: Items,
    /// The damage that was found. The rest of the stream works.
    pub damage: Vec<Damage>,
    /// The sequences of the missing blocks that have been put back.
    pub returned: Vec<RangeInclusive<u64>>,
}

/// The I/O of a checkpoint. It may run on any thread, while the store is in use.
pub type CheckpointJob = Box<dyn FnOnce() -> Result<CheckpointDone, Error> + Send>;

/// A durable checkpoint, to be passed to `finish_checkpoint`.
#[derive(Debug)]
pub struct CheckpointDone {
    /// Log index that it covers.
    pub applied: u64,
}

/// A stream's messages. All answers are exact. See the module for what survives a crash.
pub trait StreamStore: ReplicaStore + fmt::Debug + Send {
    /// Counters.
    fn state(&self) -> State;

    /// Time of the oldest message, if there is one. Unlike [`Self::state`], it may read that message.
    fn first_timestamp(&self) -> Option<Timestamp>;

    /// The memory and disk space of the store's indexes. Cheap to call.
    fn overhead(&self) -> Overhead;

    /// The bytes that [`Self::release_open_part`] would free. Cheap to call.
    fn open_bytes(&self, _part: OpenPart) -> u64 {
        0
    }

    /// Releases a part of the open block, if it has [`Self::open_bytes`]. No answer of the store changes.
    fn release_open_part(&mut self, _part: OpenPart) -> Result<(), Error> {
        Ok(())
    }

    /// A prefetch hint with a few dozen subjects of messages that are about to be appended.
    fn expect(&self, subjects: &mut dyn Iterator<Item = &[u8]>);

    /// Sets the compression of future writes. Existing data is unchanged.
    fn set_compression(&mut self, compression: Compression);

    /// Offers the messages of the uncommitted log entry `index`. The store may write all of them now instead of when
    /// they are appended, and then returns their chunks. These stay readable, also after a crash, from
    /// [`WrittenAhead::sync`] until a checkpoint covers `index`. No answer of the store changes.
    fn write_ahead(
        &mut self,
        _index: u64,
        _entry: &Bytes,
        _messages: &mut dyn Iterator<Item = Append<'_>>,
    ) -> Vec<WrittenAhead> {
        Vec::new()
    }

    /// Announces the messages of a committed entry. Each of them must be appended or skipped before the next entry
    /// and the next checkpoint. A second call for the same index is ignored.
    fn begin_entry(&mut self, _index: u64, _entry: &Bytes, _messages: &mut dyn Iterator<Item = Append<'_>>) {}

    /// Marks a message's sequence as used and deleted.
    fn skip(&mut self, message: Append<'_>) -> Result<(), Error> {
        self.skip_to(message.sequence, message.timestamp)
    }

    /// Stores a message.
    fn append(&mut self, message: Append<'_>) -> Result<(), Error>;

    /// Marks the sequences up to `last` as used and deleted at `timestamp`. Does nothing unless `last` is
    /// above the last sequence.
    fn skip_to(&mut self, last: u64, timestamp: Timestamp) -> Result<(), Error>;

    /// The message with this sequence, if it is there.
    fn load(&self, sequence: u64) -> Result<Option<Message>, Error>;

    /// Subject of the message with this sequence, if it is there. Cheaper than `load`.
    fn subject_of(&self, sequence: u64) -> Result<Option<Bytes>, Error>;

    /// The first message at or after `from` that the filter lets through.
    fn next(&self, filter: &Filter, from: u64) -> Result<Option<Message>, Error>;

    /// Like `next`, but it pauses when the meter is spent. It moves `from` past the messages that do
    /// not match, so the next call continues there. A reader of several messages passes its `lookahead`.
    fn seek(
        &self,
        filter: &Filter,
        from: &mut u64,
        lookahead: Option<&mut Lookahead>,
    ) -> Result<Poll<Option<Message>>, Error>;

    /// Continues a count up to `last`, which was the last sequence when the count began, or is later. It pauses like `seek`.
    fn count_on(&self, filter: &Filter, count: &mut Count, last: u64) -> Result<Poll<()>, Error>;

    /// The meter that the store and its readers charge.
    fn meter(&self) -> &Meter;

    /// Whether the work of this step has taken a few milliseconds, so that the caller should let other streams run.
    /// That depends on the caches, so no replicated state may depend on it.
    fn is_step_spent(&self) -> bool {
        self.meter().is_step_spent()
    }

    /// While this is false, a query that can fail does so with [`Error::Cold`] instead of waiting for the device. No
    /// message may be added or removed meanwhile.
    fn set_may_wait(&self, _may_wait: bool) {}

    /// Sequence of the newest message at or before `up_to` that the filter lets through.
    fn last(&self, filter: &Filter, up_to: u64) -> Result<Option<u64>, Error>;

    /// Sequences, ascending, of the newest message of each subject that the filter lets through, at or before
    /// `up_to`. `None` if there are more than `max` subjects.
    fn last_per_subject(&self, filter: &Filter, up_to: u64, max: usize) -> Result<Option<Vec<u64>>, Error>;

    /// A part of `last_per_subject`, in no order. It examines the subjects from `start` on, in byte order,
    /// and stops before the first one that `proceed` refuses. It may skip subjects that do not match without
    /// asking.
    fn last_per_subject_from(
        &self,
        filter: &Filter,
        up_to: u64,
        start: &[u8],
        proceed: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<Vec<u64>, Error>;

    /// Number of messages in the range of sequences that the filter lets through.
    fn count(&self, filter: &Filter, range: RangeInclusive<u64>) -> Result<u64, Error>;

    /// Finds the first messages of the range that match the filter: at most `max`, which is at least one,
    /// with work proportional to `max`. An incomplete search always advances, even if it found nothing.
    fn search(&self, filter: &Filter, range: RangeInclusive<u64>, max: usize) -> Result<Matches, Error>;

    /// Calls `visit` with each subject from `start` on, in byte order, and its message count, until it
    /// returns false.
    fn for_each_count(&self, start: &[u8], visit: &mut dyn FnMut(&[u8], u64) -> bool);

    /// Sequence of the first message at or after the time; one past the last sequence if there is none.
    fn sequence_at(&self, time: Timestamp) -> Result<u64, Error>;

    /// Counters of one literal subject, if it has messages.
    fn subject_state(&self, literal: &[u8]) -> Option<SubjectState>;

    /// Calls `visit` with each matching subject, in byte order, and its message count, until it returns
    /// false.
    fn for_each_subject(&self, filter: &Filter, visit: &mut dyn FnMut(&[u8], u64) -> bool) {
        self.for_each_subject_from(filter, b"", usize::MAX, visit);
    }

    /// The same from the subject `start` on. It examines at most `budget` subjects, which is at least two, and then
    /// returns the one at which to continue.
    fn for_each_subject_from(
        &self,
        filter: &Filter,
        start: &[u8],
        budget: usize,
        visit: &mut dyn FnMut(&[u8], u64) -> bool,
    ) -> Option<Vec<u8>>;

    /// Deleted ranges between the first and the last sequence, ascending, at most `max` of them from sequence
    /// `from` on.
    fn deleted(&self, from: u64, max: usize) -> Vec<RangeInclusive<u64>>;

    /// Removes one message; `None` if it is not there. With `erase` its bytes are overwritten on disk at the
    /// next checkpoint.
    fn remove(&mut self, sequence: u64, erase: bool) -> Result<Option<Removed>, Error>;

    /// Removes every message with a sequence up to `up_to`, and passes each to `removed`, in any order. The
    /// first sequence becomes at least `up_to + 1`, even above the last one.
    fn purge(&mut self, up_to: u64, removed: &mut dyn FnMut(Removed)) -> Result<(), Error>;

    /// A step of a purge whose caller need not learn of each message. It drops whole blocks up to a sequence.
    fn drop_blocks(&mut self, up_to: u64) -> Result<Dropped, Error> {
        Ok(Dropped::NotBefore(up_to))
    }

    /// Sequences, ascending, at most `max`, of messages that are due: `Expiry::At` a time up to `now`, or
    /// stored at or before `max_age_before` and not `Expiry::Never`.
    fn expired(&self, now: Timestamp, max_age_before: Option<Timestamp>, max: usize) -> Vec<u64>;

    /// When the next message's own TTL ends, if any has one.
    fn next_expiry(&self) -> Option<Timestamp>;

    /// Captures the state at log index `applied`, with the items that changed since the last checkpoint
    /// (`None` removes one). At most one job may run at a time.
    fn begin_checkpoint(
        &mut self,
        applied: u64,
        changes: Vec<(Box<str>, Option<Bytes>)>,
    ) -> Result<CheckpointJob, Error>;

    /// Applies the result of the job. After an error the store refuses changes.
    fn finish_checkpoint(&mut self, done: Result<CheckpointDone, Error>) -> Result<(), Error>;

    /// Identifies the newest checkpoint that is durable with all its files; zero if there is none.
    fn newest_checkpoint(&self) -> u64;

    /// Whether a checkpoint has work even without new changes: recording lost messages, overwriting erased
    /// ones, or removing files.
    fn wants_checkpoint(&self) -> bool;

    /// Whether the next checkpoint has files to remove. Cheap to call.
    fn has_garbage(&self) -> bool;

    /// Takes what is slow to free, so that another thread can drop it. The store must only be dropped afterwards.
    fn take_memory(&mut self) -> Box<dyn Send>;

    /// Whether an erased message is still in a file. Removing it can take several checkpoints. Cheap to call.
    fn is_erasing(&self) -> bool {
        false
    }

    /// Estimated bytes that the next checkpoint could free by rewriting the block with the most deleted
    /// messages. The oldest block usually empties by itself, so it counts only if `is_urgent`. Without such a
    /// block, and if the volume is below the floor of its [`Space`], it is the size of the subject index on disk.
    fn reclaimable_bytes(&self, _is_urgent: bool) -> u64 {
        0
    }

    /// Makes the next checkpoint rewrite that block, even if most of it is live, or delete a part of that index.
    fn request_compaction(&mut self, _is_urgent: bool) {}

    /// Decides which parts of the subject index the next checkpoints write. They write none before the first call. Cheap to repeat.
    fn plan_indexing(&mut self) {}

    /// Whether that index needs more checkpoints. Cheap to call.
    fn is_indexing(&self) -> bool {
        false
    }

    /// The closed blocks that the subject index lacks, if the volume has no space for more of it.
    fn blocks_awaiting_space(&self) -> u64 {
        0
    }

    /// Releases the chunk and the index of a series of reads. They are outside the cache's limit, and every stream would keep them.
    fn end_reads(&mut self) {}

    /// Returns the damage that reads have found since the last call.
    fn take_damage(&mut self) -> Vec<Damage>;

    /// The subjects of the messages that damage has taken. `None` if the store cannot be damaged.
    fn lost_subjects(&self) -> Option<&LostSubjects> {
        None
    }

    /// The same, for the owner to add the losses of earlier runs, or to forget them.
    fn lost_subjects_mut(&mut self) -> Option<&mut LostSubjects> {
        None
    }
}
