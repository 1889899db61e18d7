//! WAL recovery: scans the segments and distinguishes a torn tail from damage.

use std::borrow::Cow;
use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use crate::crypt::FileKey;
use crate::disk::{Disk, File, Open};
use crate::record::{self, HEADER_BYTES, Identity};

use super::format::{ALIGN, Body, DATA_START, HEADER_COPY, Header, HeaderError, VERSION, aligned};
use super::groups::{self, Table};
use super::read::decrypt_body;
use super::relocate::PendingCopies;
use super::segment::{Name, Segment, SegmentLink, Spare, key_context, parent, segment_name, spare_name};
use super::summary::Summary;
use super::suspects::Attribution;
use super::{
    Damage, Entry, Error, Options, Record, Report, SEGMENT_BYTES_MAX, SEGMENT_BYTES_MIN, SPARES_MAX, Wal,
};

/// The size of one read.
const READ_BYTES: usize = 1 << 20;
/// The unit in which unreadable data is skipped.
const UNREADABLE_BYTES: usize = 4096;
/// The most damaged ranges, and the most gaps, that a report lists.
const REPORT_ITEMS_MAX: usize = 10_000;

impl Wal {
    /// Opens the WAL in `directory`, creating that directory if needed. Its parent should already exist.
    ///
    /// Passes every record that is not yet recycled to `visit`, in append order. That includes truncated and
    /// released entries, and records of groups that are removed later. Relocated entries are visited again,
    /// as if they had been appended again.
    ///
    /// Damage is not an error: it is reported, and the owner decides what happens to the groups. A missing
    /// key or a failing disk is an error, and leaves the WAL's records unchanged. The WAL forgets damage once
    /// the segment is recycled.
    pub fn open(
        disk: Arc<dyn Disk>,
        directory: &Path,
        options: Options,
        visit: &mut dyn FnMut(Record<'_>),
    ) -> Result<(Self, Report), Error> {
        disk.create_dir_all(directory)?;
        disk.sync_dir(parent(directory))?;
        disk.sync_dir(directory)?;
        let segment_bytes = options.segment_bytes.clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX);
        let mut wal = Self {
            disk,
            directory: directory.to_owned(),
            options: Options { segment_bytes, ..options },
            table: Table::default(),
            spares: VecDeque::new(),
            aside: BTreeSet::new(),
            floor: 1,
            renewed: 0,
            buffer: Vec::new(),
            written: 0,
            synced: 0,
            marked: 0,
            position: 0,
            failure: None,
            can_resume: false,
            is_rolling: false,
        };
        let sequences = wal.list()?;
        let found =
            sequences.iter().map(|sequence| wal.open_segment(*sequence)).collect::<Result<Vec<_>, _>>()?;
        found.iter().try_for_each(|found| wal.rewrap(found))?;
        let recovery = Recovery {
            wal: &mut wal,
            report: Report::default(),
            visit,
            bytes: Vec::new(),
            copies: None,
            attribution: Attribution::default(),
        };
        let mut report = recovery.run(found)?;
        while let Some(group) = wal.aside.pop_first() {
            if !wal.restore_aside(group, visit)?
                && let Some(suspects) = &mut report.suspects
                && let Err(at) = suspects.binary_search(&group)
            {
                suspects.insert(at, group);
            }
        }
        Ok((wal, report))
    }

    /// Returns the sequences of the segments, ascending. Registers spare files, and removes surplus or
    /// unusable ones.
    fn list(&mut self) -> Result<Vec<u64>, Error> {
        let mut sequences = Vec::new();
        let mut has_removed = false;
        for name in self.disk.list(&self.directory)? {
            match Name::parse(&name) {
                Some(Name::Segment(sequence)) => sequences.push(sequence),
                // An encrypted WAL keeps no spares, because they may hold older plaintext.
                Some(Name::Spare(_)) if self.options.crypt.is_some() || self.spares.len() >= SPARES_MAX => {
                    self.disk.remove_file(&self.path(&name))?;
                    has_removed = true;
                }
                Some(Name::Spare(number)) => {
                    let len = self.disk.open(&self.path(&spare_name(number)), Open::Read)?.len()?;
                    if len > self.options.segment_bytes {
                        self.disk.remove_file(&self.path(&name))?;
                        has_removed = true;
                    } else {
                        self.spares.push_back(Spare { number, len });
                    }
                }
                Some(Name::Aside(group)) => drop(self.aside.insert(group)),
                None => {}
            }
        }
        if has_removed {
            self.disk.sync_dir(&self.directory)?;
        }
        sequences.sort_unstable();
        Ok(sequences)
    }

    /// Opens a segment and reads its header.
    fn open_segment(&self, sequence: u64) -> Result<SegmentFile, Error> {
        let file = self.disk.open(&self.path(&segment_name(sequence)), Open::Write)?;
        let len = file.len()?;
        let mut page = Vec::new();
        read_all(&*file, len.min(DATA_START), &mut page);
        let header = match Header::decode(&page, sequence) {
            Ok(header) => Some(header),
            Err(HeaderError::Damaged) => None,
            Err(HeaderError::Version(found)) => {
                return Err(Error::Version { segment: sequence, found, known: VERSION });
            }
        };
        let key = match (header.as_ref().and_then(|header| header.envelope.as_ref()), &self.options.crypt) {
            (None, _) => None,
            (Some(_), None) => return Err(Error::NoKey { segment: sequence }),
            (Some(envelope), Some(ring)) => {
                let key = ring.open(&key_context(sequence), envelope);
                Some(key.map_err(|source| Error::Key { segment: sequence, source })?)
            }
        };
        Ok(SegmentFile { sequence, file, len, header, key })
    }

    /// Rewraps a segment's key if the previous master key wrapped it, so that the previous key can be
    /// retired. The two header copies are written in turn, so a power loss leaves one readable.
    fn rewrap(&self, found: &SegmentFile) -> Result<(), Error> {
        let (Some(header), Some(key), Some(ring)) = (&found.header, &found.key, &self.options.crypt) else {
            return Ok(());
        };
        if !key.is_previous() {
            return Ok(());
        }
        let envelope = Some(ring.rewrap(&key_context(found.sequence), key));
        let page = Header { envelope, ..*header }.encode();
        // The first copy decides whether a rewrap is needed, so it is written last.
        for at in [HEADER_COPY, 0] {
            found.file.write_at(&page[at..at + HEADER_COPY], at as u64)?;
            found.file.sync()?;
        }
        Ok(())
    }
}

/// An existing segment file.
struct SegmentFile {
    sequence: u64,
    file: Arc<dyn File>,
    len: u64,
    header: Option<Header>,
    key: Option<FileKey>,
}

/// Where the frames of a segment end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    /// The next segment's header records the end.
    Known(u64),
    /// The end must be found by scanning.
    Open,
}

/// The result of scanning one segment.
#[derive(Debug, Default)]
struct ScanResult {
    /// The offset after the last frame.
    end: u64,
    /// The segment that follows, if it was closed.
    next: Option<u64>,
    /// The offset up to which the segment was provably synced.
    proven: u64,
    /// Whether the segment holds any frame of a group.
    has_records: bool,
}

/// The newest segment that was found.
struct LastSegment {
    sequence: u64,
    /// The previous segment and its end, unless the header is lost.
    link: Option<(u64, u64)>,
    outcome: ScanResult,
}

struct Recovery<'a> {
    wal: &'a mut Wal,
    report: Report,
    visit: &'a mut dyn FnMut(Record<'_>),
    /// The contents of the segment being scanned.
    bytes: Vec<u8>,
    copies: Option<PendingCopies>,
    attribution: Attribution,
}

impl Recovery<'_> {
    fn run(mut self, found: Vec<SegmentFile>) -> Result<Report, Error> {
        self.report.segments = found.len();
        let oldest = found.first().map(|found| found.sequence);
        let links: Vec<Option<(u64, u64)>> = found
            .iter()
            .skip(1)
            .map(|next| next.header.as_ref().map(|header| (header.previous, header.previous_end)))
            .collect();
        let count = found.len();
        let mut last = None;
        for (at, found) in found.into_iter().enumerate() {
            let sequence = found.sequence;
            let previous = self.wal.table.segments.back().map(|segment| segment.sequence);
            if let Some(previous) = previous.filter(|previous| previous + 1 < sequence) {
                self.report_missing(previous + 1, sequence - 1);
            }
            let next = links.get(at).copied().flatten().filter(|(previous, _)| *previous == sequence);
            let end = next.map_or(End::Open, |(_, end)| End::Known(end));
            let link = found.header.as_ref().map(|header| (header.previous, header.previous_end));
            let outcome = self.load_segment(found, end);
            if at + 1 < count && end == End::Open && outcome.next.is_none() {
                let reason = "the end marker is missing".to_owned();
                self.report_damage(sequence, None, reason);
            }
            last = Some(LastSegment { sequence, link, outcome });
        }
        if let Some(oldest) = oldest.filter(|oldest| *oldest > self.wal.floor) {
            self.report_missing(self.wal.floor, oldest - 1);
        }
        self.report.gaps = self.wal.table.gaps();
        self.report.gaps.truncate(REPORT_ITEMS_MAX);
        self.report.end = self.wal.position;
        self.start_next_segment(last)?;
        self.report.suspects = self.attribution.suspects(&self.wal.table);
        Ok(self.report)
    }

    /// Reads a segment and makes it the newest one.
    fn load_segment(&mut self, found: SegmentFile, end: End) -> ScanResult {
        let SegmentFile { sequence, file, len, header, key } = found;
        let identity = header.as_ref().map_or_else(|| Identity::new(&[]), Header::identity);
        if let Some(header) = &header {
            self.wal.floor = self.wal.floor.max(header.floor);
        }
        let base = header.as_ref().and_then(|header| header.base);
        self.wal.table.push_segment(Segment::new(
            sequence,
            identity,
            file,
            len,
            base.unwrap_or(self.wal.position),
        ));
        let outcome = if header.is_some() {
            let mut bytes = std::mem::take(&mut self.bytes);
            let unreadable = read_all(&*self.wal.table.newest().file, len, &mut bytes);
            let scan = Scan {
                bytes: &bytes,
                identity,
                key: key.as_ref(),
                sequence,
                unreadable,
                has_summaries: base.is_some(),
            };
            let outcome = self.scan(&scan, end);
            self.bytes = bytes;
            outcome
        } else {
            self.report_damage(sequence, None, "its header does not verify".to_owned());
            ScanResult::default()
        };
        let segment = self.wal.table.newest_mut();
        segment.key = key.map(Arc::new);
        segment.end = outcome.end;
        if base.is_none() {
            segment.unsummarized.skip_to(outcome.end);
        }
        self.wal.position = segment.position();
        outcome
    }

    /// Scans the frames of a segment.
    fn scan(&mut self, scan: &Scan<'_>, end: End) -> ScanResult {
        let len = scan.bytes.len() as u64;
        let limit = if let End::Known(end) = end { end.min(len) } else { len };
        let mut outcome = ScanResult { proven: DATA_START, ..ScanResult::default() };
        let mut survey: Option<TailSurvey> = None;
        let mut offset = DATA_START;
        while offset < limit {
            let (body, next) = match scan.frame(offset, limit) {
                Ok(found) => found,
                Err(reason) => {
                    let survey = *survey.get_or_insert_with(|| scan.survey(offset, limit, end));
                    if offset >= survey.proven {
                        self.report.torn_bytes += survey.end.saturating_sub(offset);
                        break;
                    }
                    outcome.proven = survey.proven.min(limit);
                    let next =
                        scan.next(offset + ALIGN as u64, limit).unwrap_or_else(|| limit.min(survey.proven));
                    let range = offset..next.max(offset);
                    self.skip_damage(range.clone(), scan.reason(&range, reason));
                    offset = next.max(offset + ALIGN as u64);
                    continue;
                }
            };
            match Body::decode(&body) {
                Some(Body::Mark(synced)) => outcome.proven = outcome.proven.max(synced),
                Some(Body::Floor(floor)) => self.wal.floor = self.wal.floor.max(floor),
                Some(Body::Closed(next)) => {
                    outcome.next = Some(next);
                    outcome.proven = offset;
                    break;
                }
                Some(Body::Summary(bytes)) => self.apply_summary(bytes),
                Some(Body::Padding(_)) => {}
                Some(body @ (Body::Record(_) | Body::Copy(_) | Body::Relocated { .. })) => {
                    outcome.has_records = true;
                    self.track(scan, &body, offset..next);
                    self.replay(body, offset);
                }
                None => self.skip_damage(offset..next, "undecodable frame".to_owned()),
            }
            offset = next;
        }
        outcome.end = offset;
        if let End::Known(end) = end.if_beyond(len) {
            self.report_damage(scan.sequence, Some(len..end), format!("the file ends at {len}"));
        }
        outcome
    }

    /// Reports a damaged range of the segment being scanned.
    fn skip_damage(&mut self, range: Range<u64>, reason: String) {
        self.wal.table.set_barrier(range.end);
        let segment = self.wal.table.newest_mut();
        segment.unsummarized.skip_to(range.end);
        // A hole does not shorten the WAL.
        segment.records_end = range.end;
        let sequence = segment.sequence;
        self.report_damage(sequence, Some(range), reason);
    }

    fn apply_summary(&mut self, bytes: &[u8]) {
        let Some(summary) = Summary::decode(bytes) else { return };
        self.attribution.note_summary(&summary);
        let segment = self.wal.table.newest_mut();
        if segment.sequence == summary.segment {
            segment.unsummarized.skip_to(summary.range.end);
        }
    }

    /// Notes a frame of a group for the position, the next summary and damage attribution.
    fn track(&mut self, scan: &Scan<'_>, body: &Body<'_>, frame: Range<u64>) {
        let Some(item) = body.item(frame.start) else { return };
        self.attribution.note_record(scan.sequence, item);
        let segment = self.wal.table.newest_mut();
        segment.records_end = frame.end;
        if scan.has_summaries {
            segment.unsummarized.push(item, frame.end);
        }
    }

    /// Applies a frame of a group. Any frame that does not continue a relocation abandons it.
    fn replay(&mut self, body: Body<'_>, offset: u64) {
        let table = &mut self.wal.table;
        match (body, self.copies.take()) {
            (Body::Record(record), _) => {
                table.note(&record, offset);
                self.emit(record);
            }
            (Body::Copy(Record::Entry { group, index, term, is_membership, payload }), copies) => {
                let copies = copies.filter(|copies| copies.is_continued_by(group, index));
                let copies = self.copies.insert(copies.unwrap_or_else(|| {
                    table.set_barrier(offset);
                    PendingCopies { group, ..PendingCopies::default() }
                }));
                groups::push_run(&mut copies.runs, table.run_at(index, term, offset), table.barrier);
                copies.entries.push(Entry {
                    index,
                    term,
                    is_membership,
                    payload: Bytes::copy_from_slice(payload),
                });
            }
            (Body::Relocated { group, .. }, Some(copies)) if copies.group == group => {
                table.replace_runs(group, copies.runs);
                for entry in copies.entries {
                    self.emit(entry.record(group));
                }
            }
            _ => {}
        }
    }

    fn emit(&mut self, record: Record<'_>) {
        self.report.records += 1;
        (self.visit)(record);
    }

    /// Starts the segment for new writes, after the last existing one.
    fn start_next_segment(&mut self, last: Option<LastSegment>) -> Result<(), Error> {
        let Some(LastSegment { sequence, link, outcome }) = last else {
            return self.wal.start_segment(SegmentLink {
                sequence: self.wal.floor,
                previous: 0,
                previous_end: 0,
            });
        };
        if let Some(missing) = outcome.next {
            self.report_missing(missing, missing);
        }
        let is_untouched = !outcome.has_records && outcome.next.is_none();
        if let Some((previous, previous_end)) = link.filter(|_| is_untouched && self.is_undamaged(sequence)) {
            self.wal.table.segments.pop_back();
            return self.wal.start_segment(SegmentLink { sequence, previous, previous_end });
        }
        if link.is_some() {
            self.resync_tail(&outcome)?;
        }
        let next = outcome.next.unwrap_or(sequence) + 1;
        self.wal.start_segment(SegmentLink {
            sequence: next,
            previous: sequence,
            previous_end: outcome.end,
        })?;
        if link.is_some() && outcome.next.is_none() {
            self.wal.close_segment(sequence, next)?;
        }
        Ok(())
    }

    fn is_undamaged(&self, sequence: u64) -> bool {
        self.report.damage.iter().all(|damage| damage.segment != sequence)
    }

    /// Rewrites and syncs the part of the newest segment that may exist only in the page cache.
    fn resync_tail(&self, outcome: &ScanResult) -> Result<(), Error> {
        let file = &self.wal.table.newest().file;
        let len = self.bytes.len() as u64;
        let bytes =
            self.bytes.get(outcome.proven as usize..outcome.end.min(len) as usize).unwrap_or_default();
        if !bytes.is_empty() {
            file.write_at(bytes, outcome.proven)?;
        }
        if outcome.end > len {
            // The padding after the last frame was torn off.
            file.write_at(&vec![0; (outcome.end - len) as usize], len)?;
        }
        file.sync()?;
        Ok(())
    }

    fn report_damage(&mut self, segment: u64, range: Option<Range<u64>>, reason: String) {
        self.attribution.note_damage(segment, range.clone());
        if self.report.damage.len() < REPORT_ITEMS_MAX {
            let file = segment_name(segment);
            self.report.damage.push(Damage { segment, file, range, reason });
        }
    }

    fn report_missing(&mut self, first: u64, last: u64) {
        let reason = match first == last {
            true => "the file is missing".to_owned(),
            false => format!("it is missing, as are all segments up to {}", segment_name(last)),
        };
        self.report_damage(first, None, reason);
    }
}

impl End {
    /// Keeps a known end only if a file of this length stops short of it.
    fn if_beyond(self, len: u64) -> Self {
        match self {
            Self::Known(end) if len < end => self,
            _ => Self::Open,
        }
    }
}

/// The evidence that later frames give about an invalid frame.
#[derive(Debug, Clone, Copy)]
struct TailSurvey {
    /// Everything before this offset was synced.
    proven: u64,
    /// The end of the last recognisable frame.
    end: u64,
}

/// The bytes of a segment.
struct Scan<'a> {
    bytes: &'a [u8],
    identity: Identity,
    key: Option<&'a FileKey>,
    sequence: u64,
    has_summaries: bool,
    /// The ranges that could not be read, ascending, each with its error.
    unreadable: Vec<(Range<u64>, String)>,
}

impl Scan<'_> {
    /// The body of the frame at `offset`, and the offset of the next frame.
    fn frame(&self, offset: u64, limit: u64) -> Result<(Cow<'_, [u8]>, u64), String> {
        let bytes = &self.bytes[offset as usize..limit as usize];
        let body = record::decode(bytes, self.identity, offset).map_err(|fault| fault.to_string())?;
        let next = offset + aligned(HEADER_BYTES + body.len()) as u64;
        Ok((decrypt_body(self.key, self.sequence, offset, body)?, next))
    }

    /// The offset of the first valid frame at or after `offset`.
    fn next(&self, offset: u64, limit: u64) -> Option<u64> {
        let mut offsets = (offset..limit).step_by(ALIGN);
        offsets.find(|at| {
            let bytes = &self.bytes[*at as usize..limit as usize];
            record::decode(bytes, self.identity, *at).is_ok()
        })
    }

    /// Examines all frames after an invalid one.
    fn survey(&self, offset: u64, limit: u64, end: End) -> TailSurvey {
        let bytes = &self.bytes[offset as usize..limit as usize];
        let length = record::body_length(bytes, self.identity, offset);
        let own_end = length.map_or(offset, |length| (offset + (HEADER_BYTES + length) as u64).min(limit));
        let mut survey = TailSurvey { proven: 0, end: own_end };
        if let End::Known(end) = end {
            survey.proven = end;
            return survey;
        }
        let mut from = offset + ALIGN as u64;
        while let Some(at) = self.next(from, limit) {
            from = at + ALIGN as u64;
            let Ok((body, next)) = self.frame(at, limit) else { continue };
            match Body::decode(&body) {
                Some(Body::Mark(synced)) => survey.proven = survey.proven.max(synced),
                Some(Body::Closed(_)) => survey.proven = survey.proven.max(at),
                _ => {}
            }
            survey.end = survey.end.max(next);
            from = next;
        }
        // An unreadable range may have held a mark.
        if let Some((range, _)) = self.unreadable.last() {
            survey.proven = survey.proven.max(range.end);
        }
        survey
    }

    /// The cause of a damaged range: a read error that overlaps it, or else `found`.
    fn reason(&self, range: &Range<u64>, found: String) -> String {
        let overlap = self
            .unreadable
            .iter()
            .find(|(unreadable, _)| unreadable.start < range.end && range.start < unreadable.end);
        overlap.map_or(found, |(_, reason)| reason.clone())
    }
}

/// Reads the first `len` bytes of a file. Zero-fills unreadable ranges, and returns them with their errors.
fn read_all(file: &dyn File, len: u64, bytes: &mut Vec<u8>) -> Vec<(Range<u64>, String)> {
    bytes.clear();
    bytes.resize(len as usize, 0);
    let mut unreadable = Vec::new();
    for (piece, large) in bytes.chunks_mut(READ_BYTES).enumerate() {
        let start = (piece * READ_BYTES) as u64;
        if read_piece(file, large, start).is_ok() {
            continue;
        }
        for (piece, small) in large.chunks_mut(UNREADABLE_BYTES).enumerate() {
            let start = start + (piece * UNREADABLE_BYTES) as u64;
            if let Err(reason) = read_piece(file, small, start) {
                small.fill(0);
                unreadable.push((start..start + small.len() as u64, reason));
            }
        }
    }
    unreadable
}

fn read_piece(file: &dyn File, buffer: &mut [u8], start: u64) -> Result<(), String> {
    let mut filled = 0;
    while filled < buffer.len() {
        let read = file.read_at(&mut buffer[filled..], start + filled as u64);
        match read.map_err(|error| error.to_string())? {
            0 => return Err(format!("nothing can be read at {}", start + filled as u64)),
            count => filled += count,
        }
    }
    Ok(())
}
