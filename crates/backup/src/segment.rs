//! The content of a segment: S2 frames of message entries, as in a `NATSARC1` archive. Frames can be concatenated,
//! so a segment without deleted messages becomes part of an archive as it is.

use std::ops::RangeInclusive;

use jetstream::snapshot::archive::{Header, MAGIC};
use jetstream::snapshot::{Entry, Packer, Reader, Unpacker};
use store::stream::{Error as StoreError, Snapshot};

use crate::envelope::OVERHEAD_BYTES;

/// Writes archive entries as frames.
#[derive(Default)]
pub(crate) struct Writer {
    packer: Packer,
    head: Vec<u8>,
    frames: Vec<u8>,
    /// The bytes written, before compression.
    bytes: u64,
}

impl Writer {
    pub(crate) fn write(&mut self, bytes: &[u8]) {
        self.packer.write(bytes, &mut self.frames);
        self.bytes += bytes.len() as u64;
    }

    fn put(&mut self, sequence: u64, timestamp: i64, [name, headers, payload]: [&[u8]; 3]) {
        let header =
            Header { timestamp, sequence, headers: headers.len(), payload: payload.len(), name: name.len() };
        let mut head = std::mem::take(&mut self.head);
        head.clear();
        header.encode(&mut head);
        [&head, name, headers, payload].into_iter().for_each(|part| self.write(part));
        self.head = head;
    }

    pub(crate) fn put_entry(&mut self, entry: &Entry) {
        self.put(entry.sequence, entry.timestamp, [&entry.name, &entry.headers, &entry.payload]);
    }

    pub(crate) fn finish(mut self) -> Vec<u8> {
        self.packer.flush(&mut self.frames);
        self.frames
    }
}

/// A segment that is ready for upload.
pub(crate) struct Packed {
    pub(crate) first: u64,
    pub(crate) last: u64,
    pub(crate) messages: u64,
    pub(crate) bytes: u64,
    pub(crate) frames: Vec<u8>,
}

/// Packs the first messages of `range`, until they have `bytes_max`.
pub(crate) fn pack(
    snapshot: &mut dyn Snapshot,
    range: RangeInclusive<u64>,
    bytes_max: u64,
) -> Result<Packed, StoreError> {
    // Room for incompressible data, so that the buffer seldom has to grow.
    let frames = Vec::with_capacity((bytes_max + bytes_max / 32) as usize + OVERHEAD_BYTES);
    let mut writer = Writer { frames, ..Writer::default() };
    let (mut first, mut last, mut messages) = (u64::MAX, 0, 0);
    let read = snapshot.read(*range.start(), &mut |message| {
        if message.sequence > *range.end() {
            return false;
        }
        writer.put(
            message.sequence,
            message.timestamp.0,
            [message.subject, message.headers, message.payload],
        );
        (first, last, messages) = (first.min(message.sequence), message.sequence, messages + 1);
        writer.bytes < bytes_max && last < *range.end()
    });
    // The stream's own thread may have erased a message meanwhile. That cancels the snapshot before the file changes.
    snapshot.live_ranges(u64::MAX, 0)?;
    read?;
    Ok(Packed { first, last, messages, bytes: writer.bytes, frames: writer.finish() })
}

/// Visits the entries of a segment.
pub(crate) fn unpack(frames: &[u8], mut visit: impl FnMut(Entry)) -> Result<(), String> {
    let (mut unpacker, mut reader, mut content) = (Unpacker::default(), Reader::default(), Vec::new());
    unpacker.push(frames);
    reader.push(MAGIC);
    while unpacker.next(&mut content).map_err(|error| error.to_string())? {
        reader.push(&content);
        content.clear();
        while let Some(entry) = reader.take().map_err(|error| error.to_string())? {
            visit(entry);
        }
    }
    if unpacker.is_empty() && reader.is_empty() { Ok(()) } else { Err("it ends within a message".to_owned()) }
}

pub(crate) fn compress(parts: &[&[u8]]) -> Vec<u8> {
    let mut writer = Writer::default();
    parts.iter().for_each(|part| writer.write(part));
    writer.finish()
}

pub(crate) fn decompress(frames: &[u8]) -> Result<Vec<u8>, String> {
    let (mut unpacker, mut content) = (Unpacker::default(), Vec::new());
    unpacker.push(frames);
    while unpacker.next(&mut content).map_err(|error| error.to_string())? {}
    Ok(content)
}
