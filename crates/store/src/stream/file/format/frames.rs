//! The frames around the records of a checkpoint file, whose layout `journal` describes.
//!
//! A file can hold hundreds of megabytes of message ids, twice. It is therefore written and verified in pieces.

use std::hash::Hasher as _;

use twox_hash::XxHash3_64;

use super::record::{u32_at, u64_at};
use crate::crypt::ENVELOPE_BYTES;
use crate::record::{Identity, checksum_in_parts};

const MAGIC: [u8; 4] = *b"MyCp";
/// The length of a record's header.
const HEADER: usize = 24;
/// The bytes that are read or written at once.
pub(crate) const PIECE_BYTES: usize = 1 << 20;

/// A verified record whose body is not decoded yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Frame {
    pub number: u64,
    pub sum: u64,
    /// The offset of the body in the file.
    pub at: u64,
    pub length: usize,
    /// The body, or only its tag and key if the scan did not keep it.
    pub body: Vec<u8>,
}

/// The result of scanning a checkpoint file.
#[derive(Debug, Default)]
pub(crate) struct Frames {
    /// In ascending order of number.
    pub frames: Vec<Frame>,
    /// The offset of the last valid record.
    pub last: u64,
    /// The end of the last valid record.
    pub len: u64,
    /// The length of the first record, with its copy.
    pub first: u64,
    /// A record is missing: it and its copy could not be read.
    pub damaged: bool,
    /// One copy of a record before the end is unreadable, through damage or because the last write was torn.
    pub has_bad_copy: bool,
}

/// Passes a record and its copy to `write`, in pieces. Returns its checksum.
pub(crate) fn write_frame<E>(
    identity: Identity,
    number: u64,
    body: &[impl AsRef<[u8]>],
    mut write: impl FnMut(&[u8]) -> Result<(), E>,
) -> Result<u64, E> {
    let parts = body.iter().map(AsRef::as_ref);
    let length: usize = parts.clone().map(<[u8]>::len).sum();
    let mut hasher = checksum_in_parts(identity, number, length as u32);
    parts.clone().for_each(|part| hasher.write(part));
    let sum = hasher.finish();
    let header =
        [&MAGIC[..], &(length as u32).to_le_bytes(), &number.to_le_bytes(), &sum.to_le_bytes()].concat();
    let frame = std::iter::once(&header[..]).chain(parts.flat_map(|part| part.chunks(PIECE_BYTES)));
    let mut piece = Vec::with_capacity(PIECE_BYTES.min(2 * (HEADER + length)));
    for part in frame.clone().chain(frame) {
        if piece.len() + part.len() > PIECE_BYTES {
            write(&piece)?;
            piece.clear();
        }
        piece.extend_from_slice(part);
    }
    write(&piece).map(|()| sum)
}

/// Appends a record and its copy.
pub(crate) fn put_frame(identity: Identity, number: u64, body: &[u8], out: &mut Vec<u8>) {
    let Ok(_) = write_frame::<std::convert::Infallible>(identity, number, &[body], |piece| {
        out.extend_from_slice(piece);
        Ok(())
    });
}

/// Finds the records in a file's content, and keeps their bodies.
pub(crate) fn frames(identity: Identity, bytes: &[u8]) -> Frames {
    let mut scan = Scan::new(identity, bytes.len() as u64, u64::MAX);
    while let Some((at, length)) = scan.wanted() {
        scan.feed(&bytes[at as usize..][..length]);
    }
    scan.found
}

/// Finds the records of a file that is read in pieces.
pub(crate) struct Scan {
    identity: Identity,
    end: u64,
    /// The bodies that end by this offset are kept.
    keeps_until: u64,
    /// The next byte to look at.
    at: u64,
    /// The frame that is being verified.
    open: Option<(Frame, XxHash3_64)>,
    has_skipped: bool,
    pub found: Frames,
}

impl std::fmt::Debug for Scan {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Scan(at {} of {})", self.at, self.end)
    }
}

impl Scan {
    pub(crate) fn new(identity: Identity, end: u64, keeps_until: u64) -> Self {
        Self { identity, end, keeps_until, at: 0, open: None, has_skipped: false, found: Frames::default() }
    }

    /// The offset and length of the next piece. `None` at the end.
    pub(crate) fn wanted(&self) -> Option<(u64, usize)> {
        (self.at < self.end).then(|| (self.at, (self.end - self.at).min(PIECE_BYTES as u64) as usize))
    }

    /// Whether every record up to the expected end was found twice.
    pub(crate) fn is_intact(&self) -> bool {
        !self.found.has_bad_copy && !self.found.damaged && self.found.len == self.end
    }

    /// Takes the wanted piece. A shorter one ends the scan.
    pub(crate) fn feed(&mut self, piece: &[u8]) {
        let Some((start, length)) = self.wanted() else { return };
        // A frame that fails its checksum leads back to its second byte, which may be in an earlier piece.
        while let Some(rest) = self.at.checked_sub(start).and_then(|at| piece.get(at as usize..)) {
            if self.open.is_some() && self.read_body(rest) || self.open.is_none() && self.read_header(rest) {
                continue;
            }
            if piece.len() < length || start + length as u64 == self.end {
                self.at = self.end;
            }
            return;
        }
    }

    /// Returns false if it needs more bytes.
    fn read_header(&mut self, rest: &[u8]) -> bool {
        let (Some(length), Some(number), Some(sum)) = (u32_at(rest, 4), u64_at(rest, 8), u64_at(rest, 16))
        else {
            return false;
        };
        let at = self.at + HEADER as u64;
        if rest.starts_with(&MAGIC) && at + u64::from(length) <= self.end {
            let frame = Frame { number, sum, at, length: length as usize, body: Vec::new() };
            (self.at, self.open) = (at, Some((frame, checksum_in_parts(self.identity, number, length))));
        } else {
            let next = rest[1..].windows(MAGIC.len()).position(|window| window == MAGIC);
            self.at += 1 + next.unwrap_or(rest.len() - MAGIC.len()) as u64;
            self.has_skipped = true;
        }
        true
    }

    /// Returns false if it needs more bytes.
    fn read_body(&mut self, rest: &[u8]) -> bool {
        let Some((mut frame, mut hasher)) = self.open.take() else { return true };
        let end = frame.at + frame.length as u64;
        let part = &rest[..rest.len().min((end - self.at) as usize)];
        hasher.write(part);
        let kept = if end <= self.keeps_until { frame.length } else { 1 + ENVELOPE_BYTES };
        frame.body.extend_from_slice(&part[..part.len().min(kept - frame.body.len())]);
        self.at += part.len() as u64;
        if self.at < end {
            self.open = Some((frame, hasher));
            return false;
        }
        let start = frame.at - HEADER as u64;
        if hasher.finish() == frame.sum {
            self.add(frame, start);
        } else {
            (self.at, self.has_skipped) = (start + 1, true);
        }
        true
    }

    fn add(&mut self, frame: Frame, start: u64) {
        let found = &mut self.found;
        found.has_bad_copy |= std::mem::take(&mut self.has_skipped);
        let last = found.frames.last().map(|frame| frame.number);
        if last != Some(frame.number) {
            found.last = start;
        }
        if last.is_none_or(|last| last < frame.number) {
            found.damaged |= last.is_some_and(|last| last + 1 != frame.number);
            found.frames.push(frame);
        }
        found.len = self.at;
        if found.frames.len() == 1 {
            found.first = found.len;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_in_a_file_of_several_pieces_loses_no_record_and_only_early_bodies_are_kept() {
        let (identity, mut file) = (Identity::new(&[1]), Vec::new());
        // The header of the second record begins ten bytes before the end of a piece.
        let lengths = [PIECE_BYTES / 2 - HEADER - 5, PIECE_BYTES + 100, 0, 500];
        for (number, length) in (0..).zip(lengths) {
            put_frame(identity, number, &vec![7; length], &mut file);
        }
        assert_eq!(file[16..24], crate::record::checksum(identity, 0, &vec![7; lengths[0]]).to_le_bytes());
        for flipped in
            [None, Some(5), Some(PIECE_BYTES - 10), Some(2 * PIECE_BYTES + 50), Some(3 * PIECE_BYTES)]
        {
            let mut damaged = file.clone();
            flipped.into_iter().for_each(|at| damaged[at] ^= 1);
            let mut scan = Scan::new(identity, file.len() as u64, PIECE_BYTES as u64);
            while let Some((at, length)) = scan.wanted() {
                scan.feed(&damaged[at as usize..][..length]);
            }
            let found = Vec::from_iter(scan.found.frames.iter().map(|own| (own.length, own.body.len())));
            assert_eq!(found, [(lengths[0], lengths[0]), (lengths[1], 73), (0, 0), (500, 73)], "{flipped:?}");
            assert_eq!(scan.is_intact(), flipped.is_none());
        }
    }
}
