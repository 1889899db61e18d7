//! Reads entries back from the WAL, for replicas that lag.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use crate::crypt::FileKey;
use crate::disk::File;
use crate::record::{self, HEADER_BYTES, Identity};

use super::format::{Body, aligned};
use super::groups::Run;
use super::segment::{Segment, frame_aad, segment_name};
use super::{Damage, Entry, Error, GroupId, Record, Wal};

/// The size of one read.
const READ_BYTES: usize = 64 << 10;

impl Wal {
    /// Reads the group's entries in `range`, including buffered ones. Stops once the payloads reach
    /// `bytes_max`, but returns at least one entry. A missing first entry is an error; a later missing entry
    /// ends the result.
    pub fn read(&self, group: GroupId, range: Range<u64>, bytes_max: usize) -> Result<Vec<Entry>, Error> {
        let (mut entries, mut bytes) = (Vec::new(), 0);
        self.locate(group, range, usize::MAX)?.read_with(&self.buffer, &mut |entry| {
            bytes += entry.payload.len();
            entries.push(entry);
            bytes < bytes_max
        })?;
        Ok(entries)
    }

    /// Finds the first entries of `range` for a read on another thread. Those that were not flushed are unreadable there.
    pub fn locate(&self, group: GroupId, range: Range<u64>, runs_max: usize) -> Result<Located, Error> {
        let (mut runs, mut next) = (Vec::new(), range.start);
        while next < range.end
            && runs.len() < runs_max
            && let Some(run) = self.run(group, next)
        {
            let segment =
                self.table.segment(run.segment).ok_or(Error::Missing { group, index: run.first })?;
            let Segment { sequence, identity, end, .. } = *segment;
            let (file, key) = (Arc::clone(&segment.file), segment.key.clone());
            let is_newest = sequence == self.table.newest().sequence;
            runs.push((
                run,
                next..run.end().min(range.end),
                Source { sequence, identity, file, key, end, is_newest },
            ));
            next = run.end();
        }
        if runs.is_empty() && !range.is_empty() {
            return Err(Error::Missing { group, index: next });
        }
        Ok(Located { group, runs })
    }

    fn run(&self, group: GroupId, index: u64) -> Option<Run> {
        let group = self.table.get(group).filter(|group| index > group.released)?;
        group.run(index).copied()
    }
}

/// The places of consecutive entries. If their segment is reused meanwhile, its checksums no longer match.
#[derive(Debug)]
pub struct Located {
    group: GroupId,
    /// Each with the entries that are wanted from it.
    runs: Vec<(Run, Range<u64>, Source)>,
}

/// The part of a [`Segment`] that a read needs.
#[derive(Debug)]
struct Source {
    sequence: u64,
    identity: Identity,
    file: Arc<dyn File>,
    key: Option<Arc<FileKey>>,
    end: u64,
    is_newest: bool,
}

impl Located {
    /// Passes the entries to `take`, until it returns false.
    pub fn read(&self, take: &mut dyn FnMut(Entry) -> bool) -> Result<(), Error> {
        self.read_with(&[], take)
    }

    fn read_with(&self, unwritten: &[u8], take: &mut dyn FnMut(Entry) -> bool) -> Result<(), Error> {
        for (run, wanted, segment) in &self.runs {
            let window = Window { unwritten, segment, start: u64::from(run.offset), bytes: Vec::new() };
            if !self.read_run(window, run, wanted, take)? {
                break;
            }
        }
        Ok(())
    }

    /// Returns false as soon as `take` does.
    fn read_run(
        &self,
        mut window: Window<'_>,
        run: &Run,
        wanted: &Range<u64>,
        take: &mut dyn FnMut(Entry) -> bool,
    ) -> Result<bool, Error> {
        let (group, segment) = (self.group, window.segment);
        let mut offset = window.start;
        let mut expected = run.first;
        while expected < wanted.end {
            let (bytes, next) = window.frame(offset)?;
            let body = decrypt_body(segment.key.as_deref(), segment.sequence, offset, bytes);
            let body = body.map_err(|reason| damaged(segment, offset..next, reason))?;
            let Some(decoded) = Body::decode(&body) else {
                return Err(damaged(segment, offset..next, "undecodable frame".to_owned()));
            };
            match decoded {
                Body::Record(Record::Entry { group: found, index, term, is_membership, payload })
                | Body::Copy(Record::Entry { group: found, index, term, is_membership, payload })
                    if found == group =>
                {
                    if index != expected || term != run.term {
                        let reason = format!(
                            "entry {index} of term {term} instead of {expected} of term {}",
                            run.term
                        );
                        return Err(damaged(segment, offset..next, reason));
                    }
                    expected += 1;
                    let entry =
                        || Entry { index, term, is_membership, payload: Bytes::copy_from_slice(payload) };
                    if index >= wanted.start && !take(entry()) {
                        return Ok(false);
                    }
                }
                _ => {}
            }
            offset = next;
        }
        Ok(true)
    }
}

/// A read buffer over part of a segment.
struct Window<'a> {
    /// The frames that follow the end of the newest segment's file.
    unwritten: &'a [u8],
    segment: &'a Source,
    start: u64,
    bytes: Vec<u8>,
}

impl Window<'_> {
    /// The body of the frame at `offset`, and the offset of the next frame.
    fn frame(&mut self, offset: u64) -> Result<(&[u8], u64), Error> {
        let identity = self.segment.identity;
        self.fill(offset, HEADER_BYTES)?;
        let segment = self.segment;
        let length = record::body_length(self.at(offset), identity, offset);
        let length = length.map_err(|fault| damaged(segment, offset..offset, fault.to_string()))?;
        self.fill(offset, HEADER_BYTES + length)?;
        let next = offset + aligned(HEADER_BYTES + length) as u64;
        let body = record::decode(self.at(offset), identity, offset);
        body.map(|body| (body, next)).map_err(|fault| damaged(segment, offset..next, fault.to_string()))
    }

    fn at(&self, offset: u64) -> &[u8] {
        self.bytes.get((offset - self.start) as usize..).unwrap_or_default()
    }

    /// Buffers at least `length` bytes from `offset`, or up to the end of the segment.
    fn fill(&mut self, offset: u64, length: usize) -> Result<(), Error> {
        if self.at(offset).len() >= length {
            return Ok(());
        }
        let on_disk = self.segment.end;
        self.start = offset;
        self.bytes.clear();
        let want = length.max(READ_BYTES) as u64;
        let from_disk = on_disk.saturating_sub(offset).min(want);
        self.bytes.resize(from_disk as usize, 0);
        let read = self.segment.file.read_at(&mut self.bytes, offset)?;
        self.bytes.truncate(read);
        if self.segment.is_newest && offset + want > on_disk && read as u64 == from_disk {
            let skip = offset.saturating_sub(on_disk) as usize;
            let rest = self.unwritten.get(skip..).unwrap_or_default();
            self.bytes.extend_from_slice(&rest[..rest.len().min((want - from_disk) as usize)]);
        }
        Ok(())
    }
}

/// Decrypts a frame's body if the segment has a key.
pub(super) fn decrypt_body<'a>(
    key: Option<&FileKey>,
    sequence: u64,
    offset: u64,
    body: &'a [u8],
) -> Result<Cow<'a, [u8]>, String> {
    let Some(key) = key else { return Ok(Cow::Borrowed(body)) };
    let opened = key.decrypt(&frame_aad(sequence, offset), body);
    opened.map(Cow::Owned).map_err(|error| error.to_string())
}

fn damaged(segment: &Source, range: Range<u64>, reason: String) -> Error {
    let file = segment_name(segment.sequence);
    Error::Damaged(Damage { segment: segment.sequence, file, range: Some(range), reason })
}
