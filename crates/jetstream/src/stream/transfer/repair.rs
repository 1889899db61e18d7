//! Repair of unreadable messages from another replica.
//!
//! A sequence names the same message on every replica, so the peer can be at any applied index. If it has
//! already removed a message, the damage ends when this replica applies that removal.

use std::ops::RangeInclusive;

use bytes::Bytes;
use store::stream::{Damage, Error as StoreError};

use super::wire::{self, Chunk, Kind};
use super::{ExportError, InstallError};
use crate::stream::{OpenError, Stream};

impl Stream {
    /// The next range of sequences to fetch from a peer.
    pub fn damaged(&self) -> Option<RangeInclusive<u64>> {
        self.store.integrity().damaged
    }

    /// Whether opening the stream or applying an entry ran into damage that range repair cannot undo. Such
    /// a replica refuses checkpoints and exports. Wipe it and install a snapshot.
    pub fn needs_rebuild(&self) -> bool {
        let integrity = self.store.integrity();
        let failed_on_damage = self.failed.is_some() && integrity.damaged.is_some();
        self.transfer.needs_rebuild || integrity.is_incomplete || failed_on_damage
    }

    /// Encodes the readable messages of `range` for a peer's [`repair`](Self::repair). The result exceeds
    /// `bytes_max` by at most one message.
    pub fn read_repair(
        &mut self,
        range: RangeInclusive<u64>,
        bytes_max: usize,
    ) -> Result<Bytes, ExportError> {
        let mut snapshot = self.store.pin(range.clone())?;
        let (mut from, last) = range.into_inner();
        let mut out = wire::start(Kind::Repair, 0);
        while from <= last {
            let read = snapshot.read(from, &mut |message| {
                if message.sequence <= last {
                    wire::put_message(&mut out, &message);
                }
                message.sequence < last && out.len() < bytes_max
            });
            match read {
                Ok(()) => break,
                // Two replicas with different damage can still repair each other.
                Err(StoreError::Damaged(damage)) => {
                    from = damage.sequences.as_ref().map_or(from, |lost| from.max(*lost.end())) + 1;
                    self.store.report_damage(damage);
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(wire::finish(self.facts.identity.group, out).0)
    }

    /// Restores unreadable messages from a peer's [`read_repair`](Self::read_repair). The next checkpoint
    /// makes the repair durable.
    pub fn repair(&mut self, bytes: Bytes) -> Result<(), InstallError> {
        let body = Chunk::parse(self.facts.identity.group, &bytes)?.body_of(Kind::Repair)?;
        // Repairing the messages does not complete a half-applied entry.
        self.transfer.needs_rebuild = self.needs_rebuild();
        self.store.repair(&wire::messages(body)?)?;
        self.consumers.wake_waiting();
        self.expiries.wake();
        Ok(())
    }

    /// Verifies about `bytes_max` bytes on disk. Start with `cursor` at zero. Returns true, and resets the
    /// cursor, when a pass is finished.
    pub fn scrub(&mut self, cursor: &mut u64, bytes_max: usize) -> bool {
        self.store.scrub(cursor, bytes_max)
    }

    /// Gives up unreadable data in a rescue. The replica then differs from its log, so all other replicas
    /// must be rebuilt from it. A stream that has failed must be reopened first.
    pub fn write_off_damage(&mut self) {
        for damage in self.store.write_off_damage() {
            self.note_lost(&damage);
        }
        self.transfer.needs_rebuild &= self.failed.is_some();
        self.changed = true;
        self.consumers.wake_waiting();
    }

    /// Records damage that a snapshot ran into.
    pub(crate) fn report_damage(&mut self, damage: Damage) {
        self.store.report_damage(damage);
    }

    /// Turns an unreadable message met while opening into [`needs_rebuild`](Self::needs_rebuild).
    pub(in crate::stream) fn tolerate_damage(
        &mut self,
        result: Result<(), OpenError>,
    ) -> Result<(), OpenError> {
        if let Err(OpenError::Store(StoreError::AwaitsRepair(_))) = result {
            self.transfer.needs_rebuild = true;
            return Ok(());
        }
        result
    }

    /// Fails unless the store holds the state of the applied index.
    pub(in crate::stream) fn check_complete(&self) -> Result<(), StoreError> {
        if let Some(failure) = &self.failed {
            return Err(StoreError::Failed { reason: failure.reason.to_string() });
        }
        assert!(!self.is_applying(), "the state of a partly applied entry must not be saved or sent");
        if self.needs_rebuild() {
            return Err(StoreError::Failed {
                reason: "this replica lost data and must be rebuilt".to_owned(),
            });
        }
        Ok(())
    }

    /// Fails if an index read failed since the store counted `before` failures. Limits may then have
    /// removed other messages here than on the other replicas.
    pub(in crate::stream) fn check_lookups(&self, before: u64) -> Result<(), StoreError> {
        if self.store.integrity().failed_lookups != before {
            let reason = "a block index could not be read while applying an entry".to_owned();
            return Err(StoreError::Failed { reason });
        }
        Ok(())
    }
}
