//! The write-ahead log (WAL): one per data directory, shared by all groups, and synced before anything is
//! acknowledged.
//!
//! A single owner appends records, commits them in batches and reads entries back. Appends are buffered, and
//! [`Wal::sync`] costs one write and one `fdatasync` for the whole batch. After a failure every call is
//! rejected. [`Wal::resume`] recovers from a shortage of space or file descriptors. Any other error, and
//! every failed sync, is final.
//!
//! # Files
//!
//! The WAL is a series of segments named `<sequence>.wal`. The sequence has 16 hexadecimal digits and counts
//! from 1 without gaps. Files named `spare-<number>.wal` wait for reuse as segments. Numbers are
//! little-endian. A segment has a header at offset 0, and a copy at 2048 in case the first is damaged:
//!
//! ```text
//! magic "MYELNWAL" | version u16 = 4 | flags u16: 1 = encrypted | 0 u32
//! | sequence u64 | stamp u64 | previous u64 | end of previous u64 | floor u64
//! | key envelope, 72 bytes, zeros if not encrypted | checksum u64
//! | position of the first frame u64 | checksum u64        (since version 3)
//! ```
//!
//! The stamp is random. With the sequence it forms the identity of the segment's frames ([`crate::record`]),
//! so stale data in a recycled file never verifies. `previous` and its end locate the last valid byte of the
//! preceding segment. The floor is the oldest segment that must exist.
//!
//! Frames start at offset 4096, are aligned to 8 bytes, and never span segments. A body is a kind byte
//! followed by fields. In an encrypted segment each body is encrypted, with its offset and the sequence as
//! associated data.
//!
//! | Kind | Fields |
//! |---|---|
//! | 1 entry | group u64, index u64, term u64, payload |
//! | 2 hard state | group u64, term u64, vote u64, commit u64 |
//! | 3 released | group u64, index u64, term u64, checkpoint u64 that covers them, not in version 1 |
//! | 4 removed | group u64 |
//! | 5 mark | offset u64 up to which this segment had been synced when this was written |
//! | 6 closed | sequence u64 of the next segment, which exists |
//! | 7 floor | sequence u64 of the oldest segment that must exist |
//! | 8 membership entry | as 1 (kinds from 8 on: since version 3) |
//! | 9 descriptor | group u64, bytes |
//! | 10 reset | as 3 |
//! | 11 copy | a body of kind 1 or 8, without effect until kind 12 follows |
//! | 12 relocated | group u64, last index u64: the preceding copies replace the group's entries |
//! | 13 summary | segment u64, start u32, end u32; per record there: offset u32, kind u8, group u64, index u64 |
//! | 14 padding | zeros, which move a summary to the next 4 KiB page |
//!
//! Version 4 has the layout of version 3. It keeps older servers from misreading entries that refer to other
//! files.
//!
//! # Rules
//!
//! - An entry whose index its group already has truncates the group's log at that index.
//! - The oldest segment is recycled once all its entries are released, truncated or belong to removed groups.
//!   Hard states, descriptors and release records that only it holds are first appended again and synced.
//!   Segments are freed in order, each with a directory sync, so the record that removes a group outlives all
//!   of the group's entries.
//! - [`Wal::relocate`] and [`Wal::set_aside`] move entries that cannot be released. [`Wal::renew`] removes
//!   the bytes of released entries from the WAL's files.
//! - A segment is synced before the next one's header is written. The header is synced before the file is
//!   renamed into place, and the name is synced before any of the segment's records.
//! - Opening never continues a segment. It starts a new one with a new stamp, so the remains of a torn tail
//!   can never become valid.
//! - Space is zero-filled ahead of use, and recycled segments are already allocated, so a sync has no
//!   metadata to write.
//! - After a clean close, the newest segment ends with its last frame, a mark. If the WAL is long and fully
//!   released, each group's metadata moves to a new segment and all others are recycled.
//!
//! # Recovery
//!
//! Segments are read in order. All but the last have a known end. Anything before that end that fails
//! verification is **damage**, and so is a missing segment. In the last segment, the first invalid frame is a
//! **torn tail** and ends the WAL, unless a later mark or `closed` frame proves that it was synced. In that
//! case it is damage too. Without a later mark, damage to the very last sync looks like a torn write, so
//! [`Wal::mark`] writes one when the WAL is idle.
//!
//! Data after the last proof is rewritten and synced before it is trusted, because after a failed sync the
//! page cache can hold data that is not on disk.

mod append;
mod aside;
mod format;
mod groups;
mod read;
mod recover;
mod recycle;
mod relocate;
mod segment;
mod summary;
mod suspects;

use std::collections::{BTreeSet, VecDeque};
use std::fmt;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;

pub use self::read::Located;
use crate::crypt::{self, Entropy, Keyring};
use crate::disk::{self, Disk};
use groups::Table;
use segment::Spare;

/// The default segment size: large enough that rolling is rare, small enough that released space is freed
/// soon.
pub const SEGMENT_BYTES_DEFAULT: u64 = 64 << 20;
/// The minimum segment size.
pub const SEGMENT_BYTES_MIN: u64 = 16 << 10;
/// The maximum segment size.
pub const SEGMENT_BYTES_MAX: u64 = 1 << 30;
/// Longest payload of an entry.
pub const PAYLOAD_BYTES_MAX: usize = 256 << 20;
/// Longest descriptor of a group.
pub const DESCRIPTOR_BYTES_MAX: usize = 16 << 10;
/// A buffer of this size is written without waiting for `flush`.
const BUFFER_BYTES_MAX: usize = 4 << 20;
/// The most spare segments to keep. Further ones are removed.
const SPARES_MAX: usize = 4;

/// Identifies a group. Opaque to the WAL.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupId(pub u64);

/// A record in the WAL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Record<'a> {
    /// An entry of a group's log. Replaces the group's entries from this index on.
    Entry {
        /// The group.
        group: GroupId,
        /// The log index, from 1.
        index: u64,
        /// The term of the leader that appended it.
        term: u64,
        /// Whether the payload is a Raft membership change.
        is_membership: bool,
        /// May be empty.
        payload: &'a [u8],
    },
    /// The group's Raft hard state. Replaces the previous one.
    HardState {
        /// The group.
        group: GroupId,
        /// The new state.
        state: HardState,
    },
    /// The group's entries up to `index` are no longer needed, because a durable checkpoint covers them.
    Released {
        /// The group.
        group: GroupId,
        /// May lag behind the checkpoint. The same index again only updates the checkpoint; a lower one
        /// has no effect.
        index: u64,
        /// Term of the entry at `index`.
        term: u64,
        /// The owner's identifier for the checkpoint; zero for none.
        checkpoint: u64,
    },
    /// An opaque value of the group. Replaces the previous one and is kept until the group is removed.
    Descriptor {
        /// The group.
        group: GroupId,
        /// At most [`DESCRIPTOR_BYTES_MAX`].
        bytes: &'a [u8],
    },
    /// Discards all entries of the group and sets its released position. Keeps hard state and descriptor.
    Reset {
        /// The group.
        group: GroupId,
        /// The new released index, which may be lower than the current one.
        index: u64,
        /// Term of the entry at `index`.
        term: u64,
        /// The checkpoint that covers `index`; zero for none.
        checkpoint: u64,
    },
    /// Removes the group and all its records. The group may be created again.
    Removed {
        /// The group.
        group: GroupId,
    },
}

impl Record<'_> {
    /// The group that the record belongs to.
    #[must_use]
    pub fn group(&self) -> GroupId {
        let (Self::Entry { group, .. }
        | Self::HardState { group, .. }
        | Self::Released { group, .. }
        | Self::Descriptor { group, .. }
        | Self::Reset { group, .. }
        | Self::Removed { group }) = self;
        *group
    }
}

/// Term, vote and commit of a group.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HardState {
    /// Highest term seen.
    pub term: u64,
    /// The member voted for in that term; 0 for none.
    pub vote: u64,
    /// The highest index known to be committed.
    pub commit: u64,
}

/// An entry read from the WAL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The log index, from 1.
    pub index: u64,
    /// The term of the leader that appended it.
    pub term: u64,
    /// Whether the payload is a Raft membership change.
    pub is_membership: bool,
    /// The appended bytes.
    pub payload: Bytes,
}

impl Entry {
    fn record(&self, group: GroupId) -> Record<'_> {
        let Self { index, term, is_membership, ref payload } = *self;
        Record::Entry { group, index, term, is_membership, payload }
    }
}

/// The state of a group in the WAL.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GroupState {
    /// The latest hard state, if there was any.
    pub hard_state: Option<HardState>,
    /// The latest descriptor, if there was any.
    pub descriptor: Option<Bytes>,
    /// Index up to which entries are released; zero for none.
    pub released: u64,
    /// Term of that entry.
    pub released_term: u64,
    /// The checkpoint that covers the released entries; zero for none.
    pub checkpoint: u64,
    /// Indexes of the entries that are not released; empty if there is none.
    pub entries: Range<u64>,
    /// Term of the last entry, released or not; zero for none.
    pub last_term: u64,
}

/// Options for [`Wal::open`].
#[derive(Debug, Clone)]
pub struct Options {
    /// The segment size, clamped between [`SEGMENT_BYTES_MIN`] and [`SEGMENT_BYTES_MAX`].
    pub segment_bytes: u64,
    /// The keys for encrypting new segments. `None` leaves them unencrypted.
    pub crypt: Option<Arc<Keyring>>,
    /// Source of the stamps of segments.
    pub entropy: Arc<dyn Entropy>,
}

impl Options {
    /// Plain segments of the default size.
    #[must_use]
    pub fn new(entropy: Arc<dyn Entropy>) -> Self {
        Self { segment_bytes: SEGMENT_BYTES_DEFAULT, crypt: None, entropy }
    }
}

/// A synced part of the WAL that is corrupt or missing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Damage {
    /// Sequence of the segment.
    pub segment: u64,
    /// The segment's file, relative to the WAL directory.
    pub file: String,
    /// Bytes that are lost; `None` for all of the segment.
    pub range: Option<Range<u64>>,
    /// A description of the damage.
    pub reason: String,
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.range {
            Some(range) => write!(f, "{} bytes {} to {}: {}", self.file, range.start, range.end, self.reason),
            None => write!(f, "{}: {}", self.file, self.reason),
        }
    }
}

/// Entries that a group has provably lost to damage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gap {
    /// The group.
    pub group: GroupId,
    /// Indexes that are missing.
    pub missing: Range<u64>,
}

/// The findings of [`Wal::open`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    /// Segments found.
    pub segments: usize,
    /// Records passed to the visitor.
    pub records: u64,
    /// Recognisable bytes after the end of the last segment, which were never synced and are discarded.
    pub torn_bytes: u64,
    /// Synced parts that are lost.
    pub damage: Vec<Damage>,
    /// Entries that are certainly missing, because their group has later ones.
    pub gaps: Vec<Gap>,
    /// The groups, ascending, that may have lost a record which still matters. `None` if the damage cannot be
    /// attributed, so that any group may have. Later records and recycling erase the evidence: persist the
    /// finding first.
    pub suspects: Option<Vec<GroupId>>,
    /// The [`Wal::position`] at which the WAL was found to end. It is below a position reported earlier only
    /// if synced records were cut off or the files were replaced by an older copy.
    pub end: u64,
}

/// A failure of a WAL operation.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The disk failed. After a failed write or sync, the WAL rejects further calls.
    #[error(transparent)]
    Disk(#[from] disk::Error),
    /// The file with entries that are set aside cannot be written or read.
    #[error(transparent)]
    Aside(#[from] crate::state_file::Error),
    /// The WAL failed earlier. Its contents on disk are unknown until it is reopened.
    #[error("the WAL rejects writes after an earlier failure: {reason}")]
    Failed {
        /// The earlier failure.
        reason: String,
    },
    /// The entry is out of order. Nothing was appended.
    #[error("group {} has entries from {} to {last}, entry {index} does not follow", group.0, released + 1)]
    Order {
        /// The group.
        group: GroupId,
        /// The entry's index.
        index: u64,
        /// The group's released index.
        released: u64,
        /// The last index of the group.
        last: u64,
    },
    /// The payload is too long. Nothing was appended.
    #[error("payload of {length} bytes exceeds the WAL limit of {limit}")]
    TooLarge {
        /// The payload's length.
        length: usize,
        /// The limit for this kind of record.
        limit: usize,
    },
    /// A segment is encrypted, and no configured key decrypts it.
    #[error("segment {segment:016x}.wal: {source}")]
    Key {
        /// The segment's sequence.
        segment: u64,
        /// The missing key, or another cause.
        source: crypt::Error,
    },
    /// A segment is encrypted, and no key is configured.
    #[error("segment {segment:016x}.wal is encrypted and no key is configured")]
    NoKey {
        /// The segment's sequence.
        segment: u64,
    },
    /// A segment was written by a later version.
    #[error("segment {segment:016x}.wal has version {found}, this server supports {known}")]
    Version {
        /// The segment's sequence.
        segment: u64,
        /// The segment's version.
        found: u16,
        /// The highest supported version.
        known: u16,
    },
    /// A read found corrupt data.
    #[error("damaged WAL: {0}")]
    Damaged(Damage),
    /// The entry is not in the WAL: it was released, never appended, or lost.
    #[error("group {} has no entry {index} in the WAL", group.0)]
    Missing {
        /// The group.
        group: GroupId,
        /// The entry's index.
        index: u64,
    },
}

impl Error {
    /// Whether the call may be repeated after [`Wal::resume`].
    #[must_use]
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Disk(error) | Self::Aside(crate::state_file::Error::Disk(error)) if error.is_transient())
    }
}

/// The write-ahead log. See the [module documentation](self).
#[derive(Debug)]
pub struct Wal {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    options: Options,
    table: Table,
    spares: VecDeque<Spare>,
    /// Groups whose entries are set aside.
    aside: BTreeSet<GroupId>,
    /// The oldest segment that must exist.
    floor: u64,
    /// Segments before this one are removed when they are free, instead of being reused.
    renewed: u64,
    /// Frames that are appended but not yet written.
    buffer: Vec<u8>,
    /// The offset in the newest segment at which `buffer` will be written.
    written: u64,
    /// Offset up to which the newest segment is synced.
    synced: u64,
    /// The offset that the newest segment's last mark records.
    marked: u64,
    /// See [`Self::position`].
    position: u64,
    /// The error that stopped the WAL.
    failure: Option<String>,
    /// That failure was transient.
    can_resume: bool,
    /// The next segment may exist on disk, so the newest one must not grow.
    is_rolling: bool,
}

impl Wal {
    /// The error that stopped the WAL, if any.
    #[must_use]
    pub fn failure(&self) -> Option<&str> {
        self.failure.as_deref()
    }

    /// The end of the last synced record, in bytes written over the life of the store. Only records advance
    /// it; reopening does not. Compare with [`Report::end`].
    #[must_use]
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Whether any appended record is not yet durable.
    #[must_use]
    pub fn is_dirty(&self) -> bool {
        !self.buffer.is_empty() || self.synced < self.written
    }

    /// Bytes that are buffered and not yet written.
    #[must_use]
    pub fn buffered_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Bytes of all files, spare ones included.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        let segments: u64 = self.table.segments.iter().map(|segment| segment.len).sum();
        segments + self.spares.iter().map(|spare| spare.len).sum::<u64>()
    }

    /// The number of segments, excluding spares.
    #[must_use]
    pub fn segments(&self) -> usize {
        self.table.segments.len()
    }

    /// The state of a group, if the WAL knows it.
    #[must_use]
    pub fn group(&self, group: GroupId) -> Option<GroupState> {
        self.table.state(group)
    }

    /// All groups, ascending.
    #[must_use]
    pub fn groups(&self) -> Vec<GroupId> {
        self.table.ids()
    }

    /// The number of groups.
    #[must_use]
    pub fn group_count(&self) -> usize {
        self.table.group_count()
    }

    /// The term of an entry in the WAL, or of the last released entry.
    #[must_use]
    pub fn term(&self, group: GroupId, index: u64) -> Option<u64> {
        self.table.term(group, index)
    }

    /// Sequence of the oldest segment.
    #[must_use]
    pub fn oldest_segment(&self) -> u64 {
        self.table.oldest()
    }

    /// The groups, ascending, whose unreleased entries keep the oldest segment from being recycled. Empty if
    /// there is only one segment.
    #[must_use]
    pub fn oldest_segment_groups(&self) -> Vec<GroupId> {
        self.table.oldest_segment_groups()
    }
}

#[cfg(test)]
mod replication_tests;
#[cfg(test)]
mod tests;
