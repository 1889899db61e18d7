//! Repair of unreadable messages from another replica.
//!
//! A sequence names the same message on every replica, so the peer can be at any applied index. If it has
//! already removed a message, the damage ends when this replica applies that removal.

use std::ops::RangeInclusive;
use std::task::Poll;

use bytes::Bytes;
use store::stream::{Damage, Error as StoreError};

use super::wire::{self, Chunk, Kind};
use super::{ExportError, InstallError};
use crate::effect::{Effects, Priority};
use crate::outside::Outside;
use crate::reader::Reader;
use crate::stream::state::Unsaved;
use crate::stream::{Stream, View};

/// The position of a scrub, which verifies the files of a stream.
#[derive(Debug, Default)]
pub struct ScrubCursor {
    sequence: u64,
    /// The last sequence when the pass began. A writer may be faster than the scrub.
    end: Option<u64>,
    reader: Reader,
}

impl ScrubCursor {
    /// A pass that skips the messages before this sequence.
    #[must_use]
    pub fn at(sequence: u64) -> Self {
        Self { sequence, ..Self::default() }
    }

    /// The next sequence to verify; zero after the end.
    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Cancels the loading of the next part.
    pub fn stop_waiting(&mut self) {
        self.reader.stop_waiting();
    }

    /// Whether the next part is being loaded.
    pub fn is_waiting(&self) -> bool {
        self.reader.is_waiting()
    }

    /// Verifies the next part of the files, until it has spent the budget of bytes or has to wait for the disk. Returns
    /// true when a pass is finished, and is pending if it has done a turn's work.
    pub fn advance(
        &mut self,
        stream: &mut Stream,
        outside: &dyn Outside,
        effects: &mut Effects,
        budget: &mut usize,
    ) -> Poll<bool> {
        if self.is_waiting() {
            return Poll::Ready(false);
        }
        let (Self { sequence, end, reader }, before) = (self, *budget);
        if *sequence > *end.get_or_insert_with(|| stream.state().last_sequence) {
            // Only the checkpoint is left.
            *sequence = u64::MAX;
        }
        // A copy that is being sent to a new replica has to give up its damaged messages, since each would end the transfer.
        let only_reports = !stream.state.facts.replicated;
        stream.store().meter().limit(outside.limits().server.turn_work);
        let result = reader.read(&mut *stream.state.store, effects, Priority::Background, |store| {
            store.scrub(sequence, budget, only_reports)
        });
        let is_spent = stream.store().is_step_spent();
        stream.store().meter().limit(u64::MAX);
        if *budget < before {
            reader.note_progress();
        }
        let is_done = result.unwrap_or(false);
        end.take_if(|_| is_done);
        if is_spent && !is_done && !reader.is_waiting() { Poll::Pending } else { Poll::Ready(is_done) }
    }
}

impl View<'_> {
    /// The next range of sequences to fetch from a peer.
    pub fn damaged(&self) -> Option<RangeInclusive<u64>> {
        self.state.store.integrity().damaged
    }

    /// The log index by which damage last took messages. `u64::MAX` if that was found since the stream was opened.
    pub fn last_loss(&self) -> Option<u64> {
        self.health.lost_messages().map(|_| u64::MAX).or_else(|| self.health.last_loss.index())
    }

    /// Whether opening the stream or applying an entry ran into damage that range repair cannot undo. Such
    /// a replica refuses checkpoints and exports. Wipe it and install a snapshot.
    pub fn needs_rebuild(&self) -> bool {
        let integrity = self.state.store.integrity();
        let failed_on_damage = self.failure().is_some() && integrity.damaged.is_some();
        self.transfer.needs_rebuild || integrity.is_incomplete || failed_on_damage
    }
}

impl Stream {
    /// Makes the next checkpoint record the messages that were found lost. Returns false if there are none.
    pub fn record_losses(&mut self) -> bool {
        let has_losses = self.health.lost_messages().is_some();
        if has_losses {
            self.state.checkpoints.mark(Unsaved::Entries);
        }
        has_losses
    }
}

/// Encodes the readable messages of `range` for a peer's [`repair`]. The result exceeds
/// `bytes_max` by at most one message.
pub fn read_repair(
    stream: &mut Stream,
    range: RangeInclusive<u64>,
    bytes_max: usize,
) -> Result<Bytes, ExportError> {
    let mut snapshot = stream.state.store.pin(range.clone())?;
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
                stream.state.store.report_damage(damage);
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(wire::finish(stream.state.facts.identity.group, out).0)
}

/// Restores unreadable messages from a peer's [`read_repair`]. The next checkpoint
/// makes the repair durable.
pub fn repair(stream: &mut Stream, bytes: Bytes) -> Result<(), InstallError> {
    let body = Chunk::parse(stream.state.facts.identity.group, &bytes)?.body_of(Kind::Repair)?;
    // Repairing the messages does not complete a half-applied entry.
    stream.transfer.needs_rebuild = stream.view().needs_rebuild();
    stream.state.store.repair(&wire::messages(body)?)?;
    stream.state.last_values.clear();
    stream.state.consumers.wake_waiting();
    if let Some(leader) = &mut stream.leader {
        leader.messages_repaired();
    }
    Ok(())
}

/// Gives up unreadable data in a rescue. The replica then differs from its log, so all other replicas
/// must be rebuilt from it. A stream that has failed must be reopened first.
pub fn write_off_damage(stream: &mut Stream) {
    for damage in stream.state.store.write_off_damage() {
        stream.health.note_lost(damage.sequences, stream.state().last_sequence);
    }
    // The rescue has accepted the losses.
    stream.state.store.lost_subjects_mut().map(std::mem::take);
    stream.state.last_values.clear();
    stream.transfer.needs_rebuild &= stream.failure().is_some();
    stream.state.checkpoints.mark(Unsaved::Entries);
    stream.state.consumers.wake_waiting();
}

/// Records damage that a snapshot ran into.
pub fn report_damage(stream: &mut Stream, damage: Damage) {
    stream.state.store.report_damage(damage);
}
