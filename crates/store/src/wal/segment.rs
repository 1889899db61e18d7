//! WAL files: their names, and the creation of a segment.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::crypt::FileKey;
use crate::disk::{File, Open};
use crate::record::{self, Identity};

use super::format::{Body, DATA_START, Header, aligned};
use super::summary::Unsummarized;
use super::{Error, GroupId, Wal};

/// Space for the nonce in front of an encrypted body.
const NONCE_BYTES: usize = 12;

/// One segment.
#[derive(Debug)]
pub(super) struct Segment {
    pub(super) sequence: u64,
    pub(super) identity: Identity,
    pub(super) file: Arc<dyn File>,
    pub(super) key: Option<Arc<FileKey>>,
    /// The length of the file, including zero-filled space and stale data.
    pub(super) len: u64,
    /// The end of the frames written to the file.
    pub(super) end: u64,
    /// Bytes in other files that its entries refer to, as far as this process has appended them.
    pub(super) referenced_bytes: u64,
    /// The number of its runs that are still needed.
    pub(super) live: usize,
    /// The groups with records in it. May contain duplicates and removed groups.
    pub(super) groups: Vec<GroupId>,
    /// WAL position of its first frame.
    base: u64,
    /// End offset of the last frame that belongs to a group.
    pub(super) records_end: u64,
    pub(super) unsummarized: Unsummarized,
}

impl Segment {
    /// A segment without a key or known frames.
    pub(super) fn new(sequence: u64, identity: Identity, file: Arc<dyn File>, len: u64, base: u64) -> Self {
        Self {
            sequence,
            identity,
            file,
            key: None,
            len,
            end: DATA_START,
            referenced_bytes: 0,
            live: 0,
            groups: Vec::new(),
            base,
            records_end: DATA_START,
            unsummarized: Unsummarized::default(),
        }
    }

    /// WAL position of the end of its last record.
    pub(super) fn position(&self) -> u64 {
        self.base + self.records_end - DATA_START
    }
}

/// A file that is kept for reuse as a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Spare {
    pub(super) number: u64,
    pub(super) len: u64,
}

/// Name of a segment's file.
pub(super) fn segment_name(sequence: u64) -> String {
    format!("{sequence:016x}.wal")
}

/// Name of a spare file.
pub(super) fn spare_name(number: u64) -> String {
    format!("spare-{number:016x}.wal")
}

/// Name of the file with the entries of a group that are set aside.
pub(super) fn aside_name(group: GroupId) -> String {
    format!("{:016x}.aside", group.0)
}

/// The context that a segment's key is bound to.
pub(super) fn key_context(sequence: u64) -> String {
    format!("wal {sequence:016x}")
}

/// A parsed file name in the WAL directory.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Name {
    Segment(u64),
    Spare(u64),
    /// A file of set-aside entries, or its temporary file left by a crash.
    Aside(GroupId),
}

impl Name {
    /// Returns `None` for files that do not belong to the WAL.
    pub(super) fn parse(name: &str) -> Option<Self> {
        if let Some((stem, "aside" | "aside.new")) = name.split_once('.') {
            return u64::from_str_radix(stem, 16).ok().map(|group| Self::Aside(GroupId(group)));
        }
        let stem = name.strip_suffix(".wal")?;
        let number = u64::from_str_radix(stem.strip_prefix("spare-").unwrap_or(stem), 16).ok()?;
        if name == segment_name(number) {
            Some(Self::Segment(number))
        } else {
            (name == spare_name(number)).then_some(Self::Spare(number))
        }
    }
}

/// A new segment's sequence, and the link to its predecessor.
#[derive(Debug, Clone, Copy)]
pub(super) struct SegmentLink {
    pub(super) sequence: u64,
    pub(super) previous: u64,
    pub(super) previous_end: u64,
}

impl Wal {
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// Durably creates the newest segment, replacing any with the same sequence.
    pub(super) fn start_segment(&mut self, link: SegmentLink) -> Result<(), Error> {
        let mut stamp = [0; 8];
        self.options.entropy.fill(&mut stamp);
        let created = self.options.crypt.as_ref().map(|ring| ring.create(&key_context(link.sequence)));
        let (key, envelope) = created.unzip();
        let header = Header {
            sequence: link.sequence,
            stamp: u64::from_le_bytes(stamp),
            previous: link.previous,
            previous_end: link.previous_end,
            floor: self.floor,
            envelope,
            base: Some(self.position),
        };
        let (number, file) = match self.spares.front() {
            Some(spare) => {
                (spare.number, self.disk.open(&self.path(&spare_name(spare.number)), Open::Write)?)
            }
            None => {
                let path = self.path(&spare_name(link.sequence));
                let file = self.disk.open(&path, Open::Create)?;
                self.spares.push_back(Spare { number: link.sequence, len: 0 });
                (link.sequence, file)
            }
        };
        let mut segment = Segment {
            key: key.map(Arc::new),
            ..Segment::new(link.sequence, header.identity(), file, 0, self.position)
        };
        let mut bytes = header.encode();
        if let Some(previous) = self.table.segment(link.previous) {
            let summary = previous.unsummarized.encode(previous.sequence, previous.end);
            encode_frame(&mut bytes, &Body::Summary(&summary), &segment, DATA_START)?;
        }
        segment.file.write_at(&bytes, 0)?;
        segment.file.sync()?;
        self.disk.rename(&self.path(&spare_name(number)), &self.path(&segment_name(link.sequence)))?;
        self.spares.pop_front();
        self.disk.sync_dir(&self.directory)?;
        segment.len = segment.file.len()?;
        segment.end = bytes.len() as u64;
        (self.written, self.synced, self.marked) = (segment.end, segment.end, segment.end);
        self.table.push_segment(segment);
        Ok(())
    }
}

/// Appends the frame for a body that will be written at `offset` of the segment.
pub(super) fn encode_frame(
    out: &mut Vec<u8>,
    body: &Body<'_>,
    segment: &Segment,
    offset: u64,
) -> Result<(), Error> {
    let start = record::begin(out);
    if let Some(key) = &segment.key {
        let encrypted_from = out.len();
        out.extend_from_slice(&[0; NONCE_BYTES]);
        body.encode(out);
        let encrypted = key.encrypt_tail(&frame_aad(segment.sequence, offset), out, encrypted_from);
        encrypted.map_err(|source| Error::Key { segment: segment.sequence, source })?;
    } else {
        body.encode(out);
    }
    record::finish(out, start, segment.identity, offset);
    out.resize(start + aligned(out.len() - start), 0);
    Ok(())
}

/// The associated data of an encrypted body.
pub(super) fn frame_aad(sequence: u64, offset: u64) -> [u8; 16] {
    let mut aad = [0; 16];
    aad[..8].copy_from_slice(&offset.to_le_bytes());
    aad[8..].copy_from_slice(&sequence.to_le_bytes());
    aad
}

/// The directory that contains `path`.
pub(super) fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip_and_foreign_ones_are_ignored() {
        assert_eq!(Name::parse(&segment_name(0xab)), Some(Name::Segment(0xab)));
        assert_eq!(Name::parse(&spare_name(u64::MAX)), Some(Name::Spare(u64::MAX)));
        for other in ["ab.wal", "00000000000000AB.wal", "spare-.wal", "notes.txt", "00000000000000ab.wal.bak"]
        {
            assert_eq!(Name::parse(other), None, "{other}");
        }
    }

    #[test]
    fn a_bare_name_has_the_working_directory_as_parent() {
        assert_eq!(parent(Path::new("log")), Path::new("."));
        assert_eq!(parent(Path::new("/data/log")), Path::new("/data"));
    }
}
