//! The file store as a replica: pinning, scrubbing and repair.

use std::ops::RangeInclusive;

use bytes::Bytes;

use super::FileStore;
use crate::Timestamp;
use crate::stream::file::blocks::block::IndexLocation;
use crate::stream::file::checkpoint::snapshot::OnErasure;
use crate::stream::file::files::shared::block_name;
use crate::stream::file::recovery::repair;
use crate::stream::file::recovery::scrub::Scrub;
use crate::stream::{Append, Damage, Error, Integrity, Items, Pass, ReplicaStore, Snapshot};

impl ReplicaStore for FileStore {
    fn pin(&mut self, range: RangeInclusive<u64>) -> Result<Box<dyn Snapshot>, Error> {
        self.checkpoints.pins.add(&self.blocks, &range, OnErasure::Cancel)
    }

    fn pin_for_replica(&mut self) -> Result<Box<dyn Snapshot>, Error> {
        self.checkpoints.pins.add(&self.blocks, &(0..=u64::MAX), OnErasure::Delay)
    }

    fn set_last(&mut self, sequence: u64, timestamp: Option<Timestamp>) -> Result<(), Error> {
        self.check()?;
        if sequence < self.last_sequence {
            assert!(self.messages == 0, "rewind to {sequence} with {} messages", self.messages);
            let closed = self.blocks.close();
            self.guard(closed)?;
            while !self.blocks.list.is_empty() {
                self.blocks.drop_block(0);
            }
            self.caches.planner.take();
            self.caches.resolved_first.take();
        }
        (self.last_sequence, self.last_timestamp) = (sequence, timestamp);
        Ok(())
    }

    fn item(&self, name: &str) -> Option<Bytes> {
        self.checkpoints.items.get(name).cloned()
    }

    fn replace_items(&mut self, items: Items) {
        self.checkpoints.replace_items(items);
    }

    fn set_replicated(&mut self, is_replicated: bool) {
        if is_replicated && !self.blocks.is_replicated {
            // Reads have already skipped these messages.
            for damage in self.write_off() {
                self.blocks.note(damage);
            }
        }
        if !is_replicated {
            self.blocks.unreadable.get_mut().clear();
        }
        self.blocks.is_replicated = is_replicated;
    }

    fn integrity(&self) -> Integrity {
        Integrity {
            damaged: self.blocks.waiting(|| self.blocks.next_damaged()),
            is_incomplete: self.blocks.is_incomplete.get(),
            failed_lookups: self.blocks.failed_lookups.get(),
        }
    }

    fn report_damage(&mut self, damage: Damage) {
        self.blocks.report(damage);
    }

    fn repair(&mut self, mut messages: &[Append<'_>]) -> Result<(), Error> {
        self.check()?;
        while let Some(first) = messages.first() {
            let at = self.blocks.position_from(first.sequence);
            let Some(block) = self.blocks.list.get(at) else { break };
            let count = messages.iter().take_while(|message| message.sequence <= block.meta.last).count();
            self.repair_block(at, &messages[..count])?;
            messages = &messages[count..];
        }
        Ok(())
    }

    fn scrub(&mut self, cursor: &mut u64, budget: &mut usize, only_reports: bool) -> Result<bool, Error> {
        Scrub { blocks: &mut self.blocks, checkpoints: &mut self.checkpoints, only_reports }
            .run(cursor, budget)
    }

    fn bookmark(&self, pass: Pass) -> u64 {
        self.bookmarks.get(&self.blocks, pass)
    }

    fn set_bookmark(&self, pass: Pass, sequence: u64) {
        self.bookmarks.set(&self.blocks, pass, sequence);
    }

    fn write_off_damage(&mut self) -> Vec<Damage> {
        let mut lost = Vec::new();
        for (number, slots) in self.blocks.unreadable.take() {
            let Some(Ok(index)) = self.blocks.list.position_of(number).map(|at| self.blocks.index(at)) else {
                continue;
            };
            lost.extend(slots.runs().map(|run| Damage {
                file: block_name(number),
                sequences: Some(index.sequence(run.start)..=index.sequence(run.end - 1)),
                reason: "no replica has an intact copy".to_owned(),
            }));
        }
        for sequences in lost.iter().filter_map(|damage| damage.sequences.as_ref()) {
            self.write_off_range(sequences);
        }
        self.blocks.is_incomplete.set(false);
        lost
    }
}

impl FileStore {
    /// Closes the block at a position and repairs it, if it has unreadable messages.
    fn repair_block(&mut self, at: usize, messages: &[Append<'_>]) -> Result<(), Error> {
        let old = self.blocks.list[at].meta.number;
        let Some(unreadable) = self.blocks.unreadable.get_mut().get(&old).cloned() else { return Ok(()) };
        if matches!(self.blocks.list[at].index_location, IndexLocation::Active) {
            if self.blocks.is_adopting() {
                // The repair is requested again.
                return Ok(());
            }
            let closed = self.blocks.close();
            self.guard(closed)?;
        }
        repair::replace_block(&mut self.blocks, &mut self.checkpoints, at, unreadable, messages)
    }
}
