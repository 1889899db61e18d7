//! References from the WAL to messages that were written ahead.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use super::block_file::BlockFile;
use super::record;
use super::shared::{Shared, block_name, read};
use crate::disk::{self, Disk, File, Open};
use crate::record::Identity;
use crate::stream::{Damage, Error};

/// The location of a message's record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordRef {
    /// The number of the block.
    pub block: u64,
    /// The record's offset in the block's file.
    pub offset: u32,
    /// The record's length.
    pub length: u32,
    /// The record's checksum, which distinguishes it from another message at the same location.
    pub checksum: u32,
}

impl RecordRef {
    pub(super) fn of(block: u64, offset: u32, record: &[u8]) -> Self {
        Self { block, offset, length: record.len() as u32, checksum: record::stored_checksum(record) }
    }
}

/// The parts of block files that a WAL refers to.
#[derive(Debug, Clone, Default)]
pub struct References(pub(super) BTreeMap<u64, Referenced>);

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Referenced {
    /// The last log entry that refers to the file.
    pub last_index: u64,
    /// The end of the last referenced record. The file was synced up to here.
    pub end: u32,
}

impl References {
    /// Adds a reference of log entry `index`.
    pub fn add(&mut self, index: u64, record: RecordRef) {
        let Referenced { last_index, end } = self.0.entry(record.block).or_default();
        (*last_index, *end) = (index.max(*last_index), record.offset.saturating_add(record.length).max(*end));
    }
}

/// A payload that is in a block's file as well as in its log entry.
#[derive(Debug, Clone)]
pub struct WrittenAhead {
    /// The payload's range in the entry.
    pub payload: Range<usize>,
    /// The location of its record in the block.
    pub record: RecordRef,
    pub(super) file: Arc<BlockFile>,
    pub(super) shared: Arc<Shared>,
}

impl WrittenAhead {
    /// Whether one sync covers both.
    #[must_use]
    pub fn shares_file(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.file, &other.file)
    }

    /// Makes the block's file and its name durable. It may be called on any thread.
    pub fn sync(&self) -> disk::Result<()> {
        self.file.sync()?;
        self.file.sync_name(|| self.shared.sync_names())
    }
}

/// Reads referenced payloads, whether their stream is open or not.
#[derive(Debug)]
pub struct PayloadReader {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    identity: Identity,
    open: Option<(u64, Arc<dyn File>)>,
}

impl PayloadReader {
    /// A reader for the stream in `dir`, with the identity of its [`FileOptions`](super::FileOptions).
    pub fn new(disk: Arc<dyn Disk>, dir: &Path, identity: u64) -> Self {
        Self { disk, dir: dir.to_owned(), identity: Identity::new(&[identity]), open: None }
    }

    /// Reads and verifies a payload. It may be gone once a checkpoint covers its entry.
    pub fn read(&mut self, reference: RecordRef) -> Result<Bytes, Error> {
        let RecordRef { block, offset, length, checksum } = reference;
        let file = match self.open.take().filter(|(open, _)| *open == block) {
            Some((_, file)) => file,
            None => self.disk.open(&self.dir.join(block_name(block)), Open::Read)?,
        };
        let (_, file) = self.open.insert((block, file));
        let bytes = Bytes::from(read(&**file, offset.into(), length as usize)?);
        let reason = match record::parse(self.identity, &bytes) {
            Ok(parts) if record::stored_checksum(&bytes) == checksum => {
                return Ok(parts.message(bytes).payload);
            }
            Ok(_) => "another record is in its place",
            Err(reason) => reason,
        };
        let reason = format!("offset {offset}: {reason}");
        Err(Error::Damaged(Damage { file: block_name(block), sequences: None, reason }))
    }
}
