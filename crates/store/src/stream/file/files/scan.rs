//! Rebuilds a block's index from its file. Used for the active block at startup, and for a block whose index
//! file is missing or damaged.
//!
//! The scan skips unreadable bytes up to the next valid record or chunk. Lost messages still get slots where
//! their sequences are known. Other messages therefore keep their slots, by which deletions are tracked.

use std::ops::RangeInclusive;

use bytes::Bytes;

use super::shared::{Shared, read};
use crate::Timestamp;
use crate::disk::{self, Open};
use crate::record::Identity;
use crate::stream::Expiry;
use crate::stream::file::format::chunk::{ChunkCodec, HEADER, Header, MAGIC, pad};
use crate::stream::file::format::index::Index;
use crate::stream::file::format::layout::Entry;
use crate::stream::file::format::meta::BlockMeta;
use crate::stream::file::format::record;

/// The most bytes to hash while searching for the record after a damaged one.
const SEARCH_BYTES_MAX: usize = 16 << 20;
const TRUNCATED: &str = "truncated chunk";

/// A range of unreadable sequences.
#[derive(Debug)]
pub(crate) struct Lost {
    pub sequences: RangeInclusive<u64>,
    pub reason: String,
    /// Every lost message has a slot in the index. Otherwise any sequence in the range may have been a
    /// message.
    pub is_exact: bool,
}

/// A rebuilt index.
#[derive(Debug)]
pub(crate) struct Scanned {
    pub index: Index,
    pub lost: Vec<Lost>,
    /// The file's length, capped at the recorded length.
    pub len: u32,
}

/// A piece of the file between two headers.
struct Piece {
    at: u32,
    /// The length after the header.
    stored: u32,
    header: Option<Header>,
    raw: Result<Bytes, &'static str>,
    is_truncated: bool,
}

/// Rebuilds the index of a block. A missing file counts as empty.
pub(crate) fn block(shared: &Shared, meta: &BlockMeta) -> disk::Result<Scanned> {
    let bytes = match shared.disk.open(&shared.block_path(meta.number), Open::Read) {
        Ok(file) => {
            let length = file.len()?.min(u64::from(meta.len));
            Bytes::from(read(&*file, 0, length as usize)?)
        }
        Err(error) if error.is_not_found() => Bytes::new(),
        Err(error) => return Err(error),
    };
    let pieces = pieces(&shared.chunk_codec(meta.number), &bytes, shared.key.is_none());
    // The first sequence of a block that no checkpoint mentions must come from its contents.
    let first = || pieces.iter().find_map(|piece| piece.first(shared.identity)).unwrap_or_default();
    let base = if meta.slots == 0 { first() } else { meta.base };
    let dense = meta.slots > 0 && meta.last - meta.base + 1 == u64::from(meta.slots);
    let index = Index::appendable(base);
    let mut scan = Scan { identity: shared.identity, index, next: base, dense, lost: Vec::new() };
    for (number, piece) in pieces.iter().enumerate() {
        let following = pieces[number + 1..].iter().find_map(|piece| piece.first(scan.identity));
        let limit = following.unwrap_or_else(|| meta.last.saturating_add(1)).min(meta.last.saturating_add(1));
        let is_limit_adjacent = match pieces.get(number + 1) {
            Some(next) => next.first(scan.identity).is_some(),
            None => piece.end() >= u64::from(meta.len),
        };
        scan.piece(piece, limit, is_limit_adjacent);
    }
    if meta.slots > 0 && scan.next <= meta.last {
        let reason = format!("truncated to {} of {} bytes", bytes.len(), meta.len);
        scan.missing(bytes.len() as u32, meta.last + 1, &reason);
    }
    Ok(Scanned { index: scan.index, lost: scan.lost, len: bytes.len() as u32 })
}

/// Splits a file at its valid chunk headers.
fn pieces(codec: &ChunkCodec, bytes: &Bytes, may_be_plain: bool) -> Vec<Piece> {
    let mut pieces = Vec::new();
    let mut at = 0;
    while at + HEADER <= bytes.len() {
        let header = codec.header(at as u32, &bytes[at..]);
        let end = match &header {
            Some(header) => at + HEADER + header.stored as usize,
            None => next_header(codec, bytes, at + 1),
        };
        let stored = bytes.slice((at + HEADER).min(end).min(bytes.len())..end.min(bytes.len()));
        let is_truncated = end > bytes.len();
        let raw = match &header {
            Some(header) if is_truncated && codec.is_plain(header.stored, header.raw) => {
                Ok(pad(&stored, header.raw))
            }
            Some(_) if is_truncated => Err(TRUNCATED),
            Some(header) => codec.decode(header, stored.clone()),
            None if may_be_plain => Ok(stored.clone()),
            None => Err("chunk header is damaged"),
        };
        let stored = header.map_or(stored.len() as u32, |header| header.stored);
        pieces.push(Piece { at: at as u32, stored, header, raw, is_truncated });
        at = end;
    }
    pieces
}

/// The offset of the next valid header, or the end of `bytes`.
fn next_header(codec: &ChunkCodec, bytes: &[u8], from: usize) -> usize {
    let magic = MAGIC.to_le_bytes();
    let candidates = bytes[from..].windows(magic.len()).enumerate().filter(|(_, window)| *window == magic);
    let mut found = candidates.map(|(offset, _)| from + offset);
    found.find(|at| codec.header(*at as u32, &bytes[*at..]).is_some()).unwrap_or(bytes.len())
}

impl Piece {
    /// The offset after it, even if the file ends earlier.
    fn end(&self) -> u64 {
        u64::from(self.at) + HEADER as u64 + u64::from(self.stored)
    }

    /// The sequence of the first record, if it can be determined.
    fn first(&self, identity: Identity) -> Option<u64> {
        let parsed = || record::parse(identity, self.raw.as_ref().ok()?).ok();
        self.header.map(|header| header.first).or_else(|| parsed().map(|parts| parts.sequence))
    }
}

struct Scan {
    identity: Identity,
    index: Index,
    /// The lowest sequence that the next record can have.
    next: u64,
    /// The block has no sequence gaps, so the slots of damaged records are known exactly.
    dense: bool,
    lost: Vec<Lost>,
}

impl Scan {
    /// Indexes the records of a piece. Later pieces begin at sequence `limit`. Unless `is_limit_adjacent`, unreadable or
    /// truncated chunks come first, and a loss at the end of this piece includes their messages.
    fn piece(&mut self, piece: &Piece, limit: u64, is_limit_adjacent: bool) {
        let raw = match &piece.raw {
            Ok(raw) if !raw.is_empty() => raw,
            Ok(_) => return self.missing(piece.at, limit, "chunk is empty"),
            Err(reason) => return self.missing(piece.at, limit, reason),
        };
        self.index.open_chunk(piece.at);
        let (slots, lost) = (self.index.slots(), self.lost.len());
        let mut at = 0;
        while at < raw.len() {
            let reason = match record::parse(self.identity, &raw[at..]) {
                Ok(parts) if (self.next..limit).contains(&parts.sequence) => {
                    if self.dense && parts.sequence > self.next {
                        // Records of a dense block are consecutive, so the skipped ones are not in the file
                        // at all.
                        self.dense = false;
                        let between = self.next..=parts.sequence - 1;
                        self.record_loss(between, "records are missing inside a chunk", false);
                    }
                    self.push(&raw[at..], &parts);
                    at += parts.end;
                    continue;
                }
                Ok(parts) => {
                    format!("record has sequence {}, expected {} to {limit}", parts.sequence, self.next)
                }
                Err(_) if piece.is_truncated => TRUNCATED.to_owned(),
                Err(reason) => reason.to_owned(),
            };
            let (after, sequence) = self.resume(raw, at, limit);
            self.skip_damaged(&raw[at..after], sequence, &reason);
            at = after;
        }
        self.index.close_chunk(piece.stored);
        let slots = self.index.slots() - slots;
        if !is_limit_adjacent || piece.header.is_none_or(|header| header.records != slots) {
            self.lost[lost..].iter_mut().for_each(|lost| lost.is_exact = false);
        }
        if self.dense && self.next < limit {
            self.missing(piece.at, limit, "records are missing at the end of a chunk");
        }
    }

    fn push(&mut self, bytes: &[u8], parts: &record::Parts) {
        let subject = (!parts.erased).then(|| &bytes[parts.subject..parts.headers]);
        let (sequence, timestamp, expiry) = (parts.sequence, parts.timestamp, parts.expiry);
        self.index.push(Entry { sequence, timestamp, expiry, subject, length: parts.end as u32 });
        self.next = sequence + 1;
    }

    /// The offset and sequence of the next valid record after `from`, or the end and `limit` if there is
    /// none.
    fn resume(&self, raw: &[u8], from: usize, limit: u64) -> (usize, u64) {
        let good = |at: usize| {
            let parts = record::parse(self.identity, raw.get(at..)?).ok()?;
            (self.next..limit).contains(&parts.sequence).then_some((at, parts.sequence))
        };
        let stated = record::u32_at(raw, from).and_then(|length| good(from + length as usize));
        // A corrupt length could skip valid records. Trust it only if exactly one sequence is lost.
        if let Some(stated) = stated.filter(|(_, sequence)| *sequence == self.next + 1) {
            return stated;
        }
        let mut budget = SEARCH_BYTES_MAX;
        for at in from + 1..raw.len() {
            let Some(length) = record::u32_at(raw, at) else { break };
            let length = length as usize;
            if length < record::FIXED || length > raw.len() - at {
                continue;
            }
            let Some(left) = budget.checked_sub(length) else { break };
            budget = left;
            if let Some(found) = good(at) {
                return found;
            }
        }
        stated.unwrap_or((raw.len(), limit))
    }

    /// Adds empty slots for the sequences before `end`, which these damaged bytes of the current chunk held.
    fn skip_damaged(&mut self, bytes: &[u8], end: u64, reason: &str) {
        let length = bytes.len() as u32;
        if self.next >= end {
            // The bytes belong to no record.
            self.index.skip(length);
            return;
        }
        let (first, claims) = (self.next, self.claims(bytes, end));
        for (sequence, length) in claims.iter().flatten() {
            self.push_lost(*sequence, *length);
        }
        if claims.is_none() {
            self.fill(length, end);
        }
        self.record_loss(first..=end - 1, reason, claims.is_some());
    }

    /// The sequence and length in each damaged record's header, if they are consistent: the records fill the
    /// bytes exactly, and their sequences are possible here.
    fn claims(&self, bytes: &[u8], end: u64) -> Option<Vec<(u64, u32)>> {
        let (mut claims, mut next, mut at) = (Vec::new(), self.next, 0);
        while at < bytes.len() {
            let (length, sequence) = record::claim(&bytes[at..])?;
            if !(next..end).contains(&sequence) {
                return None;
            }
            claims.push((sequence, length));
            next = sequence + 1;
            at += length as usize;
        }
        (!self.dense || claims.len() as u64 == end - self.next).then_some(claims)
    }

    /// Divides `length` bytes among slots for the sequences before `end`. A dense block gets a slot for each
    /// sequence. Otherwise one slot represents them all.
    fn fill(&mut self, length: u32, end: u64) {
        let count = if self.dense { (end - self.next).clamp(1, u64::from(length)) } else { 1 };
        for number in 1..=count {
            let length = if number == count { length - (count as u32 - 1) } else { 1 };
            self.push_lost(self.next, length);
        }
    }

    fn push_lost(&mut self, sequence: u64, length: u32) {
        let (timestamp, expiry) = (Timestamp(0), Expiry::MaxAge);
        self.index.push(Entry { sequence, timestamp, expiry, subject: None, length });
        self.next = sequence + 1;
    }

    /// Records a lost range and continues after it.
    fn record_loss(&mut self, sequences: RangeInclusive<u64>, reason: &str, is_exact: bool) {
        self.next = sequences.end() + 1;
        self.lost.push(Lost { sequences, reason: reason.to_owned(), is_exact });
    }

    /// Records the loss of the sequences before `limit`, whose chunk is missing or cannot be decoded.
    fn missing(&mut self, at: u32, limit: u64, reason: &str) {
        if self.next >= limit {
            return;
        }
        self.index.open_chunk(at);
        let count = if self.dense { limit - self.next } else { 1 };
        let (first, length) = (self.next, count.saturating_mul(record::FIXED as u64));
        self.fill(u32::try_from(length).unwrap_or(u32::MAX / 2), limit);
        self.record_loss(first..=limit - 1, reason, false);
        // An impossible stored length makes every read of the chunk fail.
        self.index.close_chunk(1);
    }
}
