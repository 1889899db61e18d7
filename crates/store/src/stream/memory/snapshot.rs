//! Snapshots of a memory store. They share pages with the store, which copies a page before changing it.

use std::ops::RangeInclusive;
use std::sync::{Arc, Weak};

use hashbrown::HashMap;

use super::MemoryStore;
use super::page::Lifetime;
use super::pages::Pages;
use crate::Timestamp;
use crate::stream::{Append, Error, Expiry, ReplicaStore, Snapshot};

#[derive(Debug)]
struct MemorySnapshot {
    pages: Pages,
    ttls: HashMap<u64, Timestamp>,
    /// The store drops the other end to cancel the snapshot.
    pin: Weak<u64>,
}

impl MemorySnapshot {
    fn check(&self) -> Result<(), Error> {
        if self.pin.strong_count() == 0 { Err(Error::Cancelled) } else { Ok(()) }
    }
}

impl Snapshot for MemorySnapshot {
    fn live_ranges(&mut self, mut from: u64, max: usize) -> Result<Vec<RangeInclusive<u64>>, Error> {
        self.check()?;
        let mut ranges = Vec::new();
        while ranges.len() < max
            && let Some((first, _)) = self.pages.scan(from..=u64::MAX).next()
        {
            from = self.pages.next_gap(first);
            ranges.push(first..=from - 1);
        }
        Ok(ranges)
    }

    fn read(&mut self, from: u64, visit: &mut dyn FnMut(Append<'_>) -> bool) -> Result<(), Error> {
        self.check()?;
        self.pages.release_before(from);
        for (sequence, slot) in self.pages.scan(from..=u64::MAX) {
            let (subject, rest) = slot.data.split_at(slot.subject_len as usize);
            let (headers, payload) = rest.split_at(slot.headers_len as usize);
            let expiry = match slot.lifetime {
                Lifetime::MaxAge => Expiry::MaxAge,
                Lifetime::Unlimited => Expiry::Never,
                Lifetime::OwnAndMaxAge => Expiry::At(self.ttls[&sequence]),
            };
            if !visit(Append { sequence, timestamp: slot.timestamp, subject, headers, payload, expiry }) {
                break;
            }
        }
        Ok(())
    }
}

impl MemoryStore {
    /// An erasure up to the sequence `guarded` cancels the snapshot.
    fn snapshot(&mut self, guarded: u64) -> Box<dyn Snapshot> {
        let guarded = Arc::new(guarded);
        let pin = Arc::downgrade(&guarded);
        self.pins.retain(|pin| Arc::weak_count(pin) > 0);
        self.pins.push(guarded);
        Box::new(MemorySnapshot { pages: self.pages.share(), ttls: self.ttls.clone(), pin })
    }
}

impl ReplicaStore for MemoryStore {
    fn pin(&mut self, _range: RangeInclusive<u64>) -> Result<Box<dyn Snapshot>, Error> {
        Ok(self.snapshot(self.last_sequence))
    }

    fn pin_for_replica(&mut self) -> Result<Box<dyn Snapshot>, Error> {
        Ok(self.snapshot(0))
    }

    fn set_last(&mut self, sequence: u64, timestamp: Option<Timestamp>) -> Result<(), Error> {
        self.check()?;
        assert!(sequence >= self.last_sequence || self.pages.messages() == 0, "rewind to {sequence}");
        self.planner.take();
        (self.last_sequence, self.last_timestamp) = (sequence, timestamp);
        Ok(())
    }
}
