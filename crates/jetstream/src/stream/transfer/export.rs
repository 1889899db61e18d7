//! The sending side of a state transfer.

use bytes::{BufMut, Bytes};
use store::stream::{Error as StoreError, Items, Snapshot};

use super::ExportError;
use super::wire::{self, Chunk, Header, Kind};
use crate::stream::Stream;
use crate::stream::state::PinnedSchedules;

/// Bounds on the chunk size that a caller can ask for.
const CHUNK_BYTES_MIN: usize = 64;
const CHUNK_BYTES_MAX: usize = 64 << 20;
/// Bytes that are verified after a damaged message, so that its neighbours do not each cancel another export.
const SCRUB_BYTES: usize = 8 << 20;
/// Encoded size of a sequence range.
const RANGE_BYTES: usize = 16;
/// Most ranges per chunk. Each can cost the receiver a removal, so this bounds the time of one install step.
const RANGES_MAX: usize = 8192;

/// The state of a stream at one log index, being sent to one receiver. Dropping it unpins the state.
#[derive(Debug)]
pub struct Export {
    group: u64,
    header: Header,
    snapshot: Box<dyn Snapshot>,
    /// Items not sent yet.
    items: Items,
    schedules: PinnedSchedules,
    stage: Stage,
    /// Checksum of the last chunk.
    previous: u64,
}

/// The next chunk to send.
#[derive(Debug, Clone, Copy)]
enum Stage {
    Header,
    Ranges { from: u64 },
    Messages { from: u64 },
    Items,
    Done,
}

/// Whether the messages are those of the applied index.
pub(in crate::stream) fn is_complete(stream: &Stream) -> bool {
    !stream.view().is_installing() && !stream.view().needs_rebuild()
}

/// Pins all messages of a replica that has lost none.
pub fn pin_messages(stream: &mut Stream) -> Result<Box<dyn Snapshot>, ExportError> {
    if !is_complete(stream) {
        return Err(ExportError::NotIntact);
    }
    Ok(stream.state.store.pin(0..=u64::MAX)?)
}

/// Records the damage that an export has run into, if that is why it has failed.
pub fn export_failed(stream: &mut Stream, error: &ExportError) {
    if let ExportError::Store(StoreError::Damaged(damage)) = error {
        stream.state.store.report_damage(damage.clone());
        if let Some(lost) = &damage.sequences {
            let _ = stream.state.store.scrub(&mut lost.end().saturating_add(1), &mut { SCRUB_BYTES }, false);
        }
    }
}

impl Export {
    /// Pins the state at the applied index for a receiver with this [`basis`](super::basis).
    pub fn pin(stream: &mut Stream, basis: &[u8]) -> Result<Self, ExportError> {
        let mut body = Chunk::parse(stream.state.facts.identity.group, basis)?.body_of(Kind::Basis)?;
        let after = wire::get_sequence(&mut body)?;
        if stream.failure().is_some() || !is_complete(stream) {
            return Err(ExportError::NotIntact);
        }
        let snapshot = stream.state.store.pin_for_replica()?;
        let state = stream.state.store.state();
        let header = Header {
            index: stream.state.applied,
            after,
            messages: state.messages,
            bytes: state.bytes,
            erasures: stream.transfer.erasures,
            last_sequence: state.last_sequence,
            last_timestamp: state.last_timestamp,
            erased: stream.transfer.erased.iter().copied().collect(),
        };
        let (group, (items, schedules)) = (stream.state.facts.identity.group, stream.view().pin_items());
        Ok(Self { group, header, snapshot, items, schedules, stage: Stage::Header, previous: 0 })
    }

    /// Reads the next chunk, on any thread. `None` follows the last. A chunk exceeds `bytes_max` by at most one message.
    pub fn read(&mut self, bytes_max: usize) -> Result<Option<Bytes>, ExportError> {
        let Some(out) = self.next(bytes_max.clamp(CHUNK_BYTES_MIN, CHUNK_BYTES_MAX))? else {
            return Ok(None);
        };
        let (chunk, checksum) = wire::finish(self.group, out);
        self.previous = checksum;
        Ok(Some(chunk))
    }

    /// The log index of the pinned state.
    pub fn index(&self) -> u64 {
        self.header.index
    }

    fn next(&mut self, bytes_max: usize) -> Result<Option<Vec<u8>>, StoreError> {
        self.items.extend(std::iter::from_fn(|| self.schedules.pop()));
        Ok(Some(match self.stage {
            Stage::Header => {
                let mut out = wire::start(Kind::Header, self.previous);
                self.header.put(&mut out);
                self.stage = Stage::Ranges { from: 0 };
                out
            }
            Stage::Ranges { from } => self.next_ranges(from, bytes_max)?,
            Stage::Messages { from } => self.next_messages(from, bytes_max)?,
            Stage::Items if self.items.is_empty() => {
                self.stage = Stage::Done;
                wire::start(Kind::End, self.previous)
            }
            Stage::Items => self.next_items(bytes_max),
            Stage::Done => return Ok(None),
        }))
    }

    /// Ranges beyond the basis are sent too, because the receiver may have moved on since it sent that.
    fn next_ranges(&mut self, from: u64, bytes_max: usize) -> Result<Vec<u8>, StoreError> {
        let ranges = self.snapshot.live_ranges(from, (bytes_max / RANGE_BYTES - 2).min(RANGES_MAX))?;
        let mut out = wire::start(Kind::Ranges, self.previous);
        for range in &ranges {
            out.put_u64_le(*range.start());
            out.put_u64_le(*range.end());
        }
        self.stage = match ranges.last() {
            Some(last) => Stage::Ranges { from: last.end() + 1 },
            None => Stage::Messages { from: self.header.after + 1 },
        };
        Ok(out)
    }

    fn next_messages(&mut self, from: u64, bytes_max: usize) -> Result<Vec<u8>, StoreError> {
        let mut out = wire::start(Kind::Messages, self.previous);
        // The margin lets a last small message fit without reallocating.
        out.reserve(self.header.bytes.min((bytes_max + bytes_max / 8) as u64) as usize);
        let mut stage = Stage::Items;
        self.snapshot.read(from, &mut |message| {
            wire::put_message(&mut out, &message);
            let is_full = out.len() >= bytes_max;
            if is_full {
                stage = Stage::Messages { from: message.sequence + 1 };
            }
            !is_full
        })?;
        self.stage = stage;
        Ok(out)
    }

    fn next_items(&mut self, bytes_max: usize) -> Vec<u8> {
        let mut out = wire::start(Kind::Items, self.previous);
        while out.len() < bytes_max
            && let Some(mut item) = self.items.first_entry()
        {
            let length = item.get().len().min(bytes_max - out.len());
            wire::put_bytes(&mut out, item.key().as_bytes());
            wire::put_bytes(&mut out, &item.get_mut().split_to(length));
            if item.get().is_empty() {
                item.remove();
            }
        }
        out
    }
}
