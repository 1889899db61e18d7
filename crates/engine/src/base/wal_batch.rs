//! What machines hand to the WAL writer, and the writer's counters.

use std::ops::Range;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use multiraft::{Entry, GroupId, HardState, Position, Ticket};
use parking_lot::Mutex;
use store::stream::WrittenAhead;

use crate::base::disk_state::SyncTimes;
use crate::base::slow::SlowWatch;

/// Upper bounds of the sync latency histogram, in microseconds. The last bucket is unbounded.
pub const SYNC_BUCKETS: [u64; 10] = [100, 250, 500, 1_000, 2_500, 5_000, 10_000, 50_000, 250_000, 1_000_000];

/// An operation on one group's part of the WAL.
#[derive(Debug, Clone)]
pub(crate) enum Record {
    Entry(Entry),
    /// An entry whose messages are in the stream's blocks already. The WAL writer may log a stub of it.
    WrittenAhead(Entry, Vec<WrittenAhead>),
    HardState(HardState),
    /// An encoded `raft_log::Descriptor`.
    Descriptor(Bytes),
    /// The named checkpoint covers the entries up to this position.
    Released(Position, u64),
    /// The named checkpoint replaces all entries; the log continues after this position.
    Reset(Position, u64),
    Removed,
    /// The group cannot checkpoint before the next start: move its entries out of the WAL.
    SetAside,
    /// The group cannot commit its entries yet: copy them to the newest segment.
    Relocate,
    /// Read the whole log back, for a stream that reopens.
    Reload,
    /// A message was erased, so the WAL's copy must be destroyed.
    Erased,
    /// The cluster has recorded the damage that the start found, so the segments with it can go.
    DamageRecorded,
    /// Read entries back, up to this many bytes.
    Read(Range<u64>, usize),
}

impl Record {
    pub(crate) fn entry(&self) -> Option<&Entry> {
        if let Self::Entry(entry) | Self::WrittenAhead(entry, _) = self { Some(entry) } else { None }
    }
}

/// The machine that wrote a batch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Owner {
    #[default]
    Meta,
    Shard(usize),
}

/// Returned to the owner once its batch, or one group's part of it, is durable.
#[derive(Debug, Clone, Default)]
pub(crate) struct Receipt {
    pub(crate) tickets: Vec<(GroupId, Ticket)>,
    /// Groups and catch-up sessions that wait for their descriptor.
    pub(crate) sessions: Vec<(GroupId, u64)>,
    /// Groups whose files were set aside, and whose log the batch removes.
    pub(crate) set_aside: Vec<GroupId>,
    /// Payload bytes of the batch.
    pub(crate) bytes: u64,
    /// The number of its records.
    pub(crate) records: usize,
}

/// The WAL operations of one machine's turn.
#[derive(Debug, Clone, Default)]
pub struct Batch {
    pub(crate) owner: Owner,
    pub(crate) records: Vec<(GroupId, Record)>,
    /// A replicated group wrote to it, so it is synced under every policy.
    pub(crate) must_sync: bool,
    /// Bytes of the messages that are in blocks already.
    pub(crate) bytes_written_ahead: usize,
    /// Those blocks are durable, so the WAL writer logs stubs.
    pub(crate) are_blocks_synced: bool,
    pub(crate) receipt: Receipt,
}

impl Batch {
    pub(crate) fn push(&mut self, group: GroupId, record: Record) {
        self.receipt.bytes += record.entry().map_or(0, |entry| entry.payload.len() as u64);
        self.receipt.records += 1;
        if let Record::WrittenAhead(_, chunks) = &record {
            self.bytes_written_ahead += chunks.iter().map(|chunk| chunk.bytes).sum::<usize>();
        }
        self.records.push((group, record));
    }

    /// The groups that it writes or confirms something for, with repetitions.
    pub(crate) fn groups(&self) -> impl Iterator<Item = GroupId> {
        let Receipt { tickets, sessions, set_aside, .. } = &self.receipt;
        (self.records.iter().map(|(group, _)| *group))
            .chain(tickets.iter().map(|(group, _)| *group))
            .chain(sessions.iter().map(|(group, _)| *group))
            .chain(set_aside.iter().copied())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.groups().next().is_none()
    }

    /// Takes out one group's records, with its part of the receipt.
    pub(crate) fn split_off(&mut self, group: GroupId) -> Self {
        let mut part = Self { owner: self.owner, must_sync: self.must_sync, ..Self::default() };
        self.records
            .extract_if(.., |(own, _)| *own == group)
            .for_each(|(_, record)| part.push(group, record));
        let Receipt { tickets, sessions, set_aside, bytes, records } = &mut self.receipt;
        part.receipt.tickets.extend(tickets.extract_if(.., |(own, _)| *own == group));
        part.receipt.sessions.extend(sessions.extract_if(.., |(own, _)| *own == group));
        part.receipt.set_aside.extend(set_aside.extract_if(.., |own| *own == group));
        *bytes -= part.receipt.bytes;
        *records -= part.receipt.records;
        self.bytes_written_ahead -= part.bytes_written_ahead;
        part
    }

    /// Takes the contents and leaves an empty batch of the same owner.
    pub(crate) fn take(&mut self) -> Self {
        std::mem::replace(self, Self { owner: self.owner, ..Self::default() })
    }
}

/// WAL counters.
#[derive(Debug, Default)]
pub struct WalStats {
    /// Number of syncs.
    pub syncs: AtomicU64,
    /// Their total duration, in microseconds.
    pub sync_micros: AtomicU64,
    /// Syncs by latency.
    pub histogram: [AtomicU64; SYNC_BUCKETS.len() + 1],
    /// Payload bytes written.
    pub bytes: AtomicU64,
    /// The part of those bytes that was written to blocks only.
    pub bytes_in_blocks: AtomicU64,
    /// Current size of the WAL.
    pub held: AtomicU64,
    /// Slow syncs.
    pub slow: SlowWatch,
    /// Why the WAL accepts no more writes.
    pub failure: OnceLock<String>,
    /// Why writes are waiting to be retried.
    pub stall: Mutex<Option<String>>,
    pub(crate) sync_times: SyncTimes,
    /// The engine is stopping, and must not wait for a stalled WAL.
    pub(crate) is_stopping: AtomicBool,
    /// Checkpoints are not keeping up with the writes.
    pub(crate) is_overfull: AtomicBool,
    /// The value of `bytes` at which messages will have used up the volume. Zero while that is unknown.
    pub(crate) bytes_max: AtomicU64,
    /// Free bytes on the store's volume at the last check.
    pub(crate) volume_free: AtomicU64,
    /// The synced position, which peers remember to detect a rollback.
    pub(crate) position: AtomicU64,
    /// Incremented before and after each write, so it is odd during one.
    pub(crate) activity: AtomicU64,
    /// The number of the oldest running sync of a busy group's blocks, or zero.
    pub(crate) oldest_block_sync: AtomicU64,
}

impl WalStats {
    /// Whether recent syncs were so brief that a shard may wait for one.
    pub fn are_syncs_brief(&self) -> bool {
        self.sync_times.are_brief()
    }

    pub(crate) fn record_sync(&self, began: Duration, ended: Duration) {
        let micros = u64::try_from(ended.saturating_sub(began).as_micros()).unwrap_or(u64::MAX);
        self.syncs.fetch_add(1, Relaxed);
        self.sync_micros.fetch_add(micros, Relaxed);
        self.histogram[SYNC_BUCKETS.partition_point(|bound| *bound < micros)].fetch_add(1, Relaxed);
        self.sync_times.record(micros);
        self.slow.record("a WAL sync", began, ended);
    }
}
