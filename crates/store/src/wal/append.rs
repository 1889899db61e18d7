//! The WAL's write path: buffering, writing, syncing and rolling to the next segment.

use std::ops::Range;

use crate::crypt::OVERHEAD_BYTES;
use crate::disk::File;
use crate::record::HEADER_BYTES;

use super::format::{Body, CONTROL_BODY_BYTES, DATA_START, aligned};
use super::segment::{SegmentLink, encode_frame};
use super::summary::PAGE_BYTES;
use super::{BUFFER_BYTES_MAX, DESCRIPTOR_BYTES_MAX, Error, GroupId, PAYLOAD_BYTES_MAX, Record, Wal};

/// A new segment is zero-filled this far ahead, so that only one sync per this many bytes writes metadata.
/// Recycled segments need no filling.
const GROW_BYTES: u64 = 1 << 20;
/// After a write of this size, no zeros follow: writing every byte twice would cost more than the metadata.
const LARGE_WRITE_BYTES: usize = 256 << 10;
/// The smallest write of zeros.
const ZEROS_BYTES_MIN: u64 = PAGE_BYTES;
/// A write of frames spans about this many pieces of zeros.
const PIECES_PER_WRITE: usize = 8;
/// Closing a fully released WAL frees its segments only if it holds more than `1 / SHORT_DIVISOR` of a
/// segment.
const SHORT_DIVISOR: u64 = 64;

impl Wal {
    /// Appends a record, which is durable once a later [`Self::sync`] returns. A group's first entry must
    /// have index 1 or follow its released index.
    ///
    /// This usually only copies the record. It writes when the segment or the buffer is full.
    pub fn append(&mut self, record: Record<'_>) -> Result<(), Error> {
        self.check()?;
        if self.aside.contains(&record.group()) {
            let result = self.end_aside(record);
            self.record_failure(result)?;
            self.aside.remove(&record.group());
        }
        let (length, limit) = match record {
            Record::Entry { payload, .. } => (payload.len(), PAYLOAD_BYTES_MAX),
            Record::Descriptor { bytes, .. } => (bytes.len(), DESCRIPTOR_BYTES_MAX),
            _ => (0, 0),
        };
        if length > limit {
            return Err(Error::TooLarge { length, limit });
        }
        if let Record::Entry { group, index, .. } = record
            && let Some((released, last)) = self.table.order_conflict(group, index)
        {
            return Err(Error::Order { group, index, released, last });
        }
        if matches!(record, Record::Released { index: 0, checkpoint: 0, .. }) {
            return Ok(());
        }
        let result = self.append_unchecked(record);
        self.record_failure(result)
    }

    /// Counts bytes that the last entry refers to as if they were in its segment. The size of the WAL then
    /// still bounds the work and memory of a replay.
    pub fn count_referenced(&mut self, bytes: u64) {
        self.table.newest_mut().referenced_bytes += bytes;
    }

    /// Releases the group's entries up to `index`, whose term is `term`. Shorthand for appending a
    /// [`Record::Released`] without a checkpoint.
    pub fn release(&mut self, group: GroupId, index: u64, term: u64) -> Result<(), Error> {
        self.append(Record::Released { group, index, term, checkpoint: 0 })
    }

    /// Removes a group. Shorthand for appending a [`Record::Removed`].
    pub fn remove(&mut self, group: GroupId) -> Result<(), Error> {
        self.append(Record::Removed { group })
    }

    /// Writes the buffer without syncing.
    pub fn flush(&mut self) -> Result<(), Error> {
        self.check()?;
        let result = self.write_buffer();
        self.record_failure(result)
    }

    /// Writes the buffer and syncs. On return, every appended record is durable.
    pub fn sync(&mut self) -> Result<(), Error> {
        self.check()?;
        let result = self.write_and_sync();
        self.record_failure(result)
    }

    /// Writes and syncs a mark, which proves that all earlier frames were synced, so that damage to them is
    /// not mistaken for a torn tail. Meant for idle moments. Does nothing if the WAL already ends with a
    /// mark.
    pub fn mark(&mut self) -> Result<(), Error> {
        self.check()?;
        let result = self.sync_and_mark();
        self.record_failure(result)
    }

    /// Syncs, writes a final mark and shrinks the WAL so that the next open reads little. Nothing may be
    /// appended afterwards.
    pub fn close(&mut self) -> Result<(), Error> {
        self.check()?;
        let result = self.shorten();
        self.record_failure(result)
    }

    /// Accepts calls again after a transient error. The caller repeats the call that failed: records appended
    /// before it are still buffered, and the record of a failed [`Self::append`] is not.
    pub fn resume(&mut self) -> Result<(), Error> {
        if !std::mem::take(&mut self.can_resume) {
            return self.check();
        }
        self.failure = None;
        let result = if self.is_rolling {
            self.roll()
        } else {
            self.disk.sync_dir(&self.directory).map_err(Error::from)
        };
        self.record_failure(result)
    }

    fn shorten(&mut self) -> Result<(), Error> {
        self.write_and_sync()?;
        let is_needed = self.table.segments.iter().any(|segment| segment.live > 0);
        if !is_needed && self.bytes_in_use() > self.options.segment_bytes / SHORT_DIVISOR {
            // Save the preallocated spares for segments that will be filled, unless one has the new file's name.
            let (next, spares) = (self.table.newest_mut().sequence + 1, std::mem::take(&mut self.spares));
            let (reused, spares) = spares.into_iter().partition(|spare| spare.number == next);
            self.spares = reused;
            let rolled = self.roll();
            self.spares.extend(spares);
            rolled?;
            self.free_oldest(self.table.segments.len() - 1)?;
        }
        self.sync_and_mark()?;
        // A reopened WAL starts a new segment, so the rest of this one would never be used.
        let newest = self.table.newest_mut();
        newest.file.set_len(newest.end)?;
        newest.len = newest.end;
        Ok(())
    }

    /// Bytes of frames in all segments, and bytes that they refer to.
    #[must_use]
    pub fn bytes_in_use(&self) -> u64 {
        self.table
            .segments
            .iter()
            .map(|segment| segment.end.saturating_sub(DATA_START) + segment.referenced_bytes)
            .sum()
    }

    fn sync_and_mark(&mut self) -> Result<(), Error> {
        self.write_and_sync()?;
        let is_summarized = self.table.newest().unsummarized.is_empty();
        if self.marked == self.synced && is_summarized {
            return Ok(());
        }
        let padded_from = self.next_offset() + self.frame_length(Body::Padding(0).length()) as u64;
        let page = padded_from.next_multiple_of(PAGE_BYTES);
        if page + self.overhead() > self.options.segment_bytes {
            // The next segment proves and summarizes this one.
            return self.roll();
        }
        if !is_summarized {
            self.put(&Body::Padding((page - padded_from) as usize))?;
            self.put_summary(page)?;
        }
        self.put_mark()?;
        self.write_and_sync()?;
        // The mark itself needs no mark.
        self.marked = self.synced;
        Ok(())
    }

    pub(super) fn check(&self) -> Result<(), Error> {
        match &self.failure {
            Some(reason) => Err(Error::Failed { reason: reason.clone() }),
            None => Ok(()),
        }
    }

    /// Records a failed write, after which the WAL rejects calls.
    pub(super) fn record_failure<T>(&mut self, result: Result<T, Error>) -> Result<T, Error> {
        if let Err(error) = &result {
            self.failure = Some(error.to_string());
            self.can_resume = error.is_transient();
        }
        result
    }

    pub(super) fn append_unchecked(&mut self, record: Record<'_>) -> Result<(), Error> {
        let offset = self.append_frame(&Body::Record(record))?;
        self.table.note(&record, offset);
        Ok(())
    }

    /// Appends a frame and returns its offset in the newest segment.
    pub(super) fn append_frame(&mut self, body: &Body<'_>) -> Result<u64, Error> {
        if self.buffer.len() >= BUFFER_BYTES_MAX {
            self.write_buffer()?;
        }
        self.ensure_space(body.length())?;
        let offset = self.put(body)?;
        if let Some(item) = body.item(offset) {
            let end = self.next_offset();
            let segment = self.table.newest_mut();
            segment.unsummarized.push(item, end);
            segment.records_end = end;
        }
        Ok(offset)
    }

    /// Starts the next segment unless a body of this length fits, then appends the mark and summary that are
    /// due. A body larger than a segment gets a segment of its own.
    fn ensure_space(&mut self, length: usize) -> Result<(), Error> {
        let end = self.next_offset() + self.frame_length(length) as u64 + self.overhead();
        let newest = self.table.newest();
        if end + newest.referenced_bytes > self.options.segment_bytes && newest.records_end > DATA_START {
            self.roll()?;
        }
        if self.buffer.is_empty() && self.marked < self.synced {
            self.put_mark()?;
        }
        if let Some(end) = self.table.newest().unsummarized.due(self.next_offset()) {
            self.put_summary(end)?;
        }
        Ok(())
    }

    /// Bytes for a mark, a summary and the frame that closes the segment.
    fn overhead(&self) -> u64 {
        let summary = self.frame_length(self.table.newest().unsummarized.body_length());
        (summary + 2 * self.frame_length(CONTROL_BODY_BYTES)) as u64
    }

    fn put_summary(&mut self, end: u64) -> Result<(), Error> {
        let segment = self.table.newest_mut();
        let summary = segment.unsummarized.encode(segment.sequence, end);
        segment.unsummarized.skip_to(end);
        self.put(&Body::Summary(&summary)).map(drop)
    }

    fn put_mark(&mut self) -> Result<(), Error> {
        self.put(&Body::Mark(self.synced))?;
        self.marked = self.synced;
        Ok(())
    }

    /// Appends a frame to the buffer and returns its offset in the segment.
    fn put(&mut self, body: &Body<'_>) -> Result<u64, Error> {
        let position = self.next_offset();
        encode_frame(&mut self.buffer, body, self.table.newest(), position)?;
        Ok(position)
    }

    /// Offset of the next frame in the newest segment.
    pub(super) fn next_offset(&self) -> u64 {
        self.written + self.buffer.len() as u64
    }

    /// The size of a frame whose body has this length.
    fn frame_length(&self, body: usize) -> usize {
        let encryption = if self.options.crypt.is_some() { OVERHEAD_BYTES } else { 0 };
        aligned(HEADER_BYTES + body + encryption)
    }

    pub(super) fn write_buffer(&mut self) -> Result<(), Error> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let segment = self.table.newest_mut();
        segment.file.write_at(&self.buffer, self.written)?;
        let end = self.written + self.buffer.len() as u64;
        if self.buffer.len() >= LARGE_WRITE_BYTES {
            segment.len = segment.len.max(end);
        } else if end > segment.len {
            let target = (end + GROW_BYTES).min(self.options.segment_bytes).max(end);
            segment.len = match write_zeros(&*segment.file, end..target, self.buffer.len()) {
                Ok(()) => target,
                // The zeros only make syncs faster.
                Err(error) if error.is_transient() => segment.file.len()?,
                Err(error) => return Err(error),
            };
        }
        self.written = end;
        segment.end = end;
        self.buffer.clear();
        // Give back the memory that one large record needed.
        self.buffer.shrink_to(2 * BUFFER_BYTES_MAX);
        Ok(())
    }

    pub(super) fn write_and_sync(&mut self) -> Result<(), Error> {
        self.write_buffer()?;
        if self.synced < self.written {
            self.table.newest().file.sync()?;
            self.synced = self.written;
            self.position = self.table.newest().position();
        }
        Ok(())
    }

    /// Closes the newest segment and starts the next.
    pub(super) fn roll(&mut self) -> Result<(), Error> {
        self.write_and_sync()?;
        let (previous, previous_end) = (self.table.newest().sequence, self.written);
        self.is_rolling = true;
        self.start_segment(SegmentLink { sequence: previous + 1, previous, previous_end })?;
        self.is_rolling = false;
        self.close_segment(previous, previous + 1)
    }

    /// Appends a `Closed` frame to a segment, which records that the next segment exists.
    pub(super) fn close_segment(&mut self, sequence: u64, next: u64) -> Result<(), Error> {
        let mut newest_first = self.table.segments.iter_mut().rev();
        let Some(segment) = newest_first.find(|segment| segment.sequence == sequence) else { return Ok(()) };
        let mut frame = Vec::new();
        encode_frame(&mut frame, &Body::Closed(next), segment, segment.end)?;
        segment.file.write_at(&frame, segment.end)?;
        segment.file.sync()?;
        segment.len = segment.len.max(segment.end + frame.len() as u64);
        Ok(())
    }
}

/// Zero-fills `space` for later writes of about `write_bytes`. Linux caches a file in folios as large as the
/// writes that created them, and each later write and sync processes whole folios. The pieces are therefore
/// much smaller than those writes.
fn write_zeros(file: &dyn File, mut space: Range<u64>, write_bytes: usize) -> Result<(), Error> {
    let piece = ((write_bytes / PIECES_PER_WRITE) as u64).next_power_of_two().max(ZEROS_BYTES_MIN);
    let zeros = vec![0; piece as usize];
    while !space.is_empty() {
        let end = (space.start + 1).next_multiple_of(piece).min(space.end);
        file.write_at(&zeros[..(end - space.start) as usize], space.start)?;
        space.start = end;
    }
    Ok(())
}
