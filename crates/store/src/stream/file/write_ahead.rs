//! Writes large messages to their block before their log entry commits, so that the WAL can refer to them
//! instead of holding a copy. `docs/decisions/0008-write-once.md` gives the reasons.
//!
//! Each such message is a plain chunk of its own, beyond the block's recorded length. When the same message
//! is appended later, the block grows over that chunk without a write. Any other message ends the use of the
//! file, so an entry that never commits leaves only a tail to trim.
//!
//! A file is *held* until a checkpoint covers the last entry that may refer to it. Nothing removes, shortens
//! or overwrites it before.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;

use super::block_file::BlockFile;
use super::chunk::{HEADER, RAW_MAX};
use super::record;
use super::reference::{RecordRef, WrittenAhead};
use super::shared::{Shared, read};
use crate::disk::File;
use crate::stream::{Append, Error, Expiry, Message};

/// Writing ahead begins after this many times the size of a large message, or after an eighth of a block.
/// This bounds the number of short blocks when large and small messages alternate.
const RUN_MESSAGES: u64 = 256;
/// Chunks are gathered up to this size for one write.
const WRITE_BYTES: usize = 256 << 10;

/// The messages of one store that were written ahead, and their files.
#[derive(Debug, Default)]
pub(super) struct WriteAhead {
    /// Rises with large messages and falls with small ones. Writing ahead begins at its maximum and ends at
    /// zero.
    credit: u64,
    /// The block that takes the next message.
    writer: Option<Target>,
    /// Written and not yet appended, in order of sequence.
    pending: VecDeque<Pending>,
    /// By block number.
    held: BTreeMap<u64, Held>,
}

#[derive(Debug, Clone)]
pub(super) struct Target {
    pub block: u64,
    pub file: Arc<BlockFile>,
    /// Offset of the chunk.
    pub at: u32,
}

#[derive(Debug)]
struct Pending {
    index: u64,
    /// Slices of the log entry.
    message: Message,
    expiry: Expiry,
    target: Target,
}

/// A file that the WAL may refer to.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Held {
    /// The last log entry that may refer to it.
    pub last_index: u64,
    /// Its length, including chunks that are not part of the block.
    pub len: u32,
    /// It is or was a block of the stream, and so is removed like any other.
    pub is_block: bool,
}

/// The chunks of one write.
#[derive(Default)]
struct Batch {
    bytes: Vec<u8>,
    messages: Vec<Pending>,
}

impl WriteAhead {
    /// Writes the messages of log entry `index`, if the stream has mostly large ones. They are slices of
    /// `entry`.
    pub(super) fn write<'a>(
        &mut self,
        shared: &Arc<Shared>,
        next_block: &mut u64,
        (index, entry): (u64, &'a Bytes),
        messages: &mut dyn Iterator<Item = Append<'a>>,
    ) -> Result<Vec<WrittenAhead>, Error> {
        let (mut batch, mut written) = (Batch::default(), Vec::new());
        // A new leader has replaced any entries from here on.
        self.discard(|pending| pending.index >= index);
        self.held.values_mut().for_each(|held| held.last_index = held.last_index.min(index));
        for message in messages {
            if !self.is_wanted(shared, &message) {
                self.writer = None;
                if self.credit == 0 {
                    break;
                }
                continue;
            }
            let is_full = |writer: &Target| writer.at >= shared.options.block_bytes;
            if self.writer.as_ref().is_none_or(is_full) {
                self.flush(shared, &mut batch)?;
                self.begin_block(shared, next_block, index)?;
            } else if batch.bytes.len() >= WRITE_BYTES {
                self.flush(shared, &mut batch)?;
            }
            let Some(writer) = &mut self.writer else { unreachable!("a block was begun") };
            let target = writer.clone();
            let record = encode_chunk(shared, &target, &message, &mut batch.bytes)?;
            writer.at = record.offset + record.length;
            let held = self.held.entry(target.block).or_default();
            (held.last_index, held.len) = (held.last_index.max(index), writer.at);
            let pending = Pending::new(index, entry, &message, target);
            if message.payload.len() >= shared.options.large_message_bytes {
                let start = message.payload.as_ptr().addr() - entry.as_ptr().addr();
                let (file, shared) = (Arc::clone(&pending.target.file), Arc::clone(shared));
                written.push(WrittenAhead {
                    payload: start..start + message.payload.len(),
                    record,
                    file,
                    shared,
                });
            }
            batch.messages.push(pending);
        }
        self.flush(shared, &mut batch)?;
        Ok(written)
    }

    fn is_wanted(&mut self, shared: &Shared, message: &Append<'_>) -> bool {
        let large = shared.options.large_message_bytes as u64;
        let credit_max = large.saturating_mul(RUN_MESSAGES).min(shared.write_back_bytes());
        let bytes = message.payload.len() as u64;
        self.credit = if bytes >= large {
            (self.credit + bytes).min(credit_max)
        } else {
            self.credit.saturating_sub(large)
        };
        let is_due = self.credit == credit_max || self.credit > 0 && self.writer.is_some();
        is_due && record::length(message) <= RAW_MAX
    }

    fn begin_block(&mut self, shared: &Shared, next_block: &mut u64, index: u64) -> Result<(), Error> {
        let block = *next_block;
        *next_block += 1;
        self.held.insert(block, Held { last_index: index, ..Held::default() });
        self.writer = Some(Target { block, file: shared.create_block(block)?, at: 0 });
        Ok(())
    }

    fn flush(&mut self, shared: &Shared, batch: &mut Batch) -> Result<(), Error> {
        let Some(Pending { target, .. }) = batch.messages.first() else { return Ok(()) };
        // Large commits are synced by the WAL writer, and leave nothing to write back.
        if target.file.dirty_bytes() >= shared.write_back_bytes() {
            shared.options.write_back.queue(&target.file);
        }
        target.file.write_at(&batch.bytes, u64::from(target.at))?;
        batch.bytes.clear();
        self.pending.extend(batch.messages.drain(..));
        Ok(())
    }

    /// Stops writing ahead until the next run of large messages.
    pub(super) fn stop(&mut self) {
        (self.writer, self.credit) = (None, 0);
    }

    /// Writes nothing more to a block's file.
    pub(super) fn end_block(&mut self, block: u64) {
        self.writer.take_if(|writer| writer.block == block);
    }

    /// Forgets messages at either end of the queue that will not be appended.
    fn discard(&mut self, is_void: impl Fn(&Pending) -> bool) {
        while let Some(void) = self.pending.pop_front_if(|pending| is_void(pending)) {
            self.end_block(void.target.block);
        }
        while let Some(void) = self.pending.pop_back_if(|pending| is_void(pending)) {
            self.end_block(void.target.block);
        }
    }

    /// Forgets the messages up to a sequence, which the stream has skipped.
    pub(super) fn skip_to(&mut self, sequence: u64) {
        self.discard(|pending| pending.message.sequence <= sequence);
    }

    /// Whether no file is held, as in every stream of small messages.
    #[inline]
    pub(super) fn is_idle(&self) -> bool {
        self.held.is_empty() && self.pending.is_empty()
    }

    /// Where a message that is being appended was written, if it was.
    pub(super) fn take(&mut self, message: &Append<'_>) -> Option<Target> {
        self.discard(|pending| pending.message.sequence < message.sequence);
        let pending = self.pending.pop_front_if(|pending| pending.message.sequence == message.sequence)?;
        if !pending.equals(message) {
            self.end_block(pending.target.block);
            return None;
        }
        Some(pending.target)
    }

    /// Notes that a file has become a block.
    pub(super) fn adopt(&mut self, block: u64) {
        self.held.entry(block).and_modify(|held| held.is_block = true);
    }

    pub(super) fn held(&self, block: u64) -> Option<Held> {
        self.held.get(&block).copied()
    }

    /// Holds a file that the WAL of an earlier run refers to.
    pub(super) fn hold(&mut self, block: u64, held: Held) {
        self.held.insert(block, held);
    }

    /// Queues the chunks of a held file from `target` on, so that a replay needs no disk space for them. Chunks
    /// that cannot be read are written again instead.
    pub(super) fn resume(&mut self, shared: &Shared, mut target: Target) {
        let Some(Held { last_index: index, len, .. }) = self.held(target.block) else { return };
        let tail = read(&*target.file, target.at.into(), len.saturating_sub(target.at) as usize);
        let (mut rest, codec) = (Bytes::from(tail.unwrap_or_default()), shared.chunk_codec(target.block));
        while let Some(header) = codec.header(target.at, &rest)
            && let Ok(parts) = record::parse(shared.identity, &rest[HEADER..])
            && (header.records, header.stored as usize, parts.erased) == (1, parts.end, false)
        {
            let message = parts.message(rest.split_to(HEADER + parts.end).slice(HEADER..));
            self.pending.push_back(Pending { index, message, expiry: parts.expiry, target: target.clone() });
            target.at += HEADER as u32 + header.stored;
        }
    }

    /// Stops holding a file whose chunks have all been appended. Any later checkpoint covers their entries.
    pub(super) fn release_appended(&mut self, block: u64) {
        self.end_block(block);
        self.held.remove(&block);
    }

    /// Whether the next message that was written ahead continues this block.
    pub(super) fn continues(&self, block: u64) -> bool {
        self.pending.front().is_some_and(|pending| pending.target.block == block)
    }

    /// Stops holding the files whose entries a checkpoint at `applied` covers, and returns them.
    pub(super) fn release_covered(&mut self, applied: u64) -> Vec<(u64, Held)> {
        self.discard(|pending| pending.index <= applied);
        let covered: Vec<_> = self.held.extract_if(.., |_, held| held.last_index <= applied).collect();
        if self.writer.as_ref().is_some_and(|writer| !self.held.contains_key(&writer.block)) {
            self.stop();
        }
        covered
    }
}

impl Pending {
    fn new(index: u64, entry: &Bytes, message: &Append<'_>, target: Target) -> Self {
        let Append { sequence, timestamp, expiry, .. } = *message;
        let [subject, headers, payload] =
            [message.subject, message.headers, message.payload].map(|part| entry.slice_ref(part));
        Self { index, message: Message { sequence, timestamp, subject, headers, payload }, expiry, target }
    }

    fn equals(&self, other: &Append<'_>) -> bool {
        let Message { timestamp, subject, headers, payload, .. } = &self.message;
        (*timestamp, self.expiry, &subject[..], &headers[..])
            == (other.timestamp, other.expiry, other.subject, other.headers)
            && (std::ptr::eq(&payload[..], other.payload) || payload == other.payload)
    }
}

/// Appends a chunk with one message to `out`.
fn encode_chunk(
    shared: &Shared,
    target: &Target,
    message: &Append<'_>,
    out: &mut Vec<u8>,
) -> Result<RecordRef, Error> {
    let start = out.len();
    out.resize(start + HEADER, 0);
    record::encode(shared.identity, message, out);
    let transformed =
        shared.chunk_codec(target.block).encode(target.at, &mut out[start..], 1, message.sequence);
    if !matches!(transformed, Ok(None)) {
        return Err(Error::Failed { reason: "only plain chunks can be written ahead".to_owned() });
    }
    Ok(RecordRef::of(target.block, target.at + HEADER as u32, &out[start + HEADER..]))
}
