//! A shard's next WAL batch, and the batches in flight.
//!
//! A shard syncs the WAL on its own thread only if it is otherwise idle, has no memory stream, and recent
//! syncs were brief.

use std::time::Duration;

use multiraft::GroupId;
use store::disk::Failure;

use crate::base::wal_batch::{Batch, Owner, Receipt, Record};

/// Records that no client waits for are delayed this long, so that they share a sync.
const BATCH_DELAY: Duration = Duration::from_millis(2);
/// They are written at once above this size.
const DELAYED_BYTES_MAX: u64 = 1 << 20;
/// Lazy records that may wait for other records indefinitely.
const LAZY_MAX: usize = 10_000;

#[derive(Default)]
pub(crate) struct WalQueue {
    pub(crate) batch: Batch,
    /// How many of its records the next start could derive from the catalogue.
    pub(crate) lazy: usize,
    /// A client or a peer waits for it.
    pub(crate) is_awaited: bool,
    /// When it is written even if nothing waits.
    due: Option<Duration>,
    unconfirmed_records: usize,
    unsynced_bytes: u64,
    failure: Option<Failure>,
}

impl WalQueue {
    pub(crate) fn new(shard: usize) -> Self {
        Self { batch: Batch { owner: Owner::Shard(shard), ..Batch::default() }, ..Self::default() }
    }

    pub(crate) fn push(&mut self, group: GroupId, record: Record) {
        self.batch.push(group, record);
    }

    /// Adds a record that is synced at the end of the turn, under every sync policy.
    pub(crate) fn push_synced(&mut self, group: GroupId, record: Record) {
        self.push(group, record);
        self.batch.must_sync = true;
    }

    pub(crate) fn due(&self) -> Option<Duration> {
        self.due
    }

    pub(crate) fn unsynced_bytes(&self) -> u64 {
        self.unsynced_bytes
    }

    pub(crate) fn failure(&self) -> Option<&Failure> {
        self.failure.as_ref()
    }

    /// Whether no further confirmation will arrive.
    pub(crate) fn is_flushed(&self) -> bool {
        self.unconfirmed_records == 0 || self.failure.is_some()
    }

    /// Whether the batch can wait for more records.
    pub(crate) fn may_wait(&mut self, now: Duration) -> bool {
        if self.batch.records.is_empty() {
            return true;
        }
        if self.is_awaited || self.batch.must_sync || self.batch.receipt.bytes > DELAYED_BYTES_MAX {
            return false;
        }
        self.batch.records.len() == self.lazy && self.lazy < LAZY_MAX
            || now < *self.due.get_or_insert(now + BATCH_DELAY)
    }

    /// Takes the batch for writing. Returns `None` if it is empty or the WAL has failed.
    pub(crate) fn take(&mut self) -> Option<Batch> {
        if self.batch.records.is_empty() {
            return None;
        }
        (self.due, self.lazy, self.is_awaited) = (None, 0, false);
        let batch = self.batch.take();
        if self.failure.is_some() {
            return None;
        }
        self.unconfirmed_records += batch.receipt.records;
        self.unsynced_bytes += batch.receipt.bytes;
        Some(batch)
    }

    pub(crate) fn confirm(&mut self, receipt: &Receipt) {
        self.unconfirmed_records -= receipt.records;
        self.unsynced_bytes = self.unsynced_bytes.saturating_sub(receipt.bytes);
    }

    pub(crate) fn fail(&mut self, failure: &Failure) {
        self.failure = Some(failure.clone());
        // These bytes are never confirmed, and must not hold back memory streams and requests.
        self.unsynced_bytes = 0;
    }
}
