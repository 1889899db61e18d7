//! Point-in-time views of a store, and the store operations that only replication needs.

use std::fmt;
use std::ops::RangeInclusive;

use bytes::Bytes;

use super::{Append, Damage, Error, Items};
use crate::Timestamp;

/// The messages that a store held when it was pinned. Later appends, removals and compactions do not show.
/// Erasing a pinned message cancels a snapshot from [`ReplicaStore::pin`]: further calls return [`Error::Cancelled`].
pub trait Snapshot: fmt::Debug + Send {
    /// Up to `max` ascending ranges of live sequences, starting at `from`. Ranges may be adjacent.
    fn live_ranges(&mut self, from: u64, max: usize) -> Result<Vec<RangeInclusive<u64>>, Error>;

    /// Visits the messages at or after `from` in order, until `visit` returns false. Messages before `from`
    /// are unpinned and cannot be read again.
    fn read(&mut self, from: u64, visit: &mut dyn FnMut(Append<'_>) -> bool) -> Result<(), Error>;
}

/// The parts of a replicated store that cannot be read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Integrity {
    /// The next range to fetch from a peer. It starts and ends with a live, unreadable message.
    pub damaged: Option<RangeInclusive<u64>>,
    /// The store no longer knows which messages it should hold, so range repair cannot restore it.
    pub is_incomplete: bool,
    /// Number of failed index reads. Queries that return no `Result` give an estimate after such a failure.
    pub failed_lookups: u64,
}

/// A background pass over all messages, which can take days.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pass {
    /// The verification of the files.
    Scrub,
    /// The comparison of the replicas.
    Sweep,
}

/// State transfer and repair. The provided methods suit a store that cannot be damaged.
pub trait ReplicaStore {
    /// Pins the current messages in `range`. The snapshot may also contain their neighbours.
    fn pin(&mut self, range: RangeInclusive<u64>) -> Result<Box<dyn Snapshot>, Error>;

    /// Pins all messages for a replica, which replays later erasures from the log. An erasure does not cancel this
    /// snapshot. It takes effect on disk once the snapshot has passed the message's block.
    fn pin_for_replica(&mut self) -> Result<Box<dyn Snapshot>, Error>;

    /// Sets the last sequence and timestamp. Only a store without messages can go back.
    fn set_last(&mut self, sequence: u64, timestamp: Option<Timestamp>) -> Result<(), Error>;

    /// An item that the next checkpoint starts from, if the store keeps items.
    fn item(&self, _name: &str) -> Option<Bytes> {
        None
    }

    /// Makes the next checkpoint start from these items instead of the previous checkpoint's. A value that came from
    /// [`Self::item`] is not compared again.
    fn replace_items(&mut self, _items: Items) {}

    /// A replicated store keeps unreadable messages and fails reads of them with [`Error::AwaitsRepair`].
    /// Any other store treats them as deleted.
    fn set_replicated(&mut self, _is_replicated: bool) {}

    /// Cheap while the store is intact.
    fn integrity(&self) -> Integrity {
        Integrity::default()
    }

    /// Records damage that a snapshot ran into.
    fn report_damage(&mut self, _damage: Damage) {}

    /// Replaces unreadable messages with these copies, which ascend by sequence. Copies of other messages
    /// are ignored. The next checkpoint makes the repair durable.
    fn repair(&mut self, _messages: &[Append<'_>]) -> Result<(), Error> {
        Ok(())
    }

    /// Verifies the files from the sequence `cursor` on, until it has spent the budget of bytes, and advances the cursor.
    /// At the end of a pass it returns true and resets the cursor to zero. The only error is [`Error::Cold`].
    ///
    /// Damaged messages are treated as by a read, unless it `only_reports` them.
    fn scrub(&mut self, _cursor: &mut u64, _budget: &mut usize, _only_reports: bool) -> Result<bool, Error> {
        Ok(true)
    }

    /// The sequence at which an interrupted pass continues, or zero. It may be too low.
    fn bookmark(&self, _pass: Pass) -> u64 {
        0
    }

    /// Saves the position of a pass, if the stream is large. Cheap to repeat.
    fn set_bookmark(&self, _pass: Pass, _sequence: u64) {}

    /// Deletes the messages known to be unreadable and accepts the rest as complete. Returns the losses.
    fn write_off_damage(&mut self) -> Vec<Damage> {
        Vec::new()
    }
}
