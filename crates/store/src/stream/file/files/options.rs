//! Options for opening a file store: its identity, block format, and the resources shared between streams.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use super::block_file::WriteBack;
use super::cache::Cache;
use super::space::Space;
use crate::crypt::Keyring;
use crate::disk::{self, Disk};
use crate::stream::BLOCK_BYTES_DEFAULT;
use crate::stream::file::format::chunk::Compression;

/// The minimum block size.
pub const BLOCK_BYTES_MIN: u32 = 4 << 10;
/// The maximum block size, which keeps offsets within 32 bits. A block's last message may extend beyond it.
pub const BLOCK_BYTES_MAX: u32 = 1 << 30;
/// The default of [`FileOptions::busy_bytes`].
pub const BUSY_BYTES_DEFAULT: usize = 256 << 10;

/// How a [`FileStore`](crate::stream::FileStore) is opened.
#[derive(Debug, Clone)]
pub struct FileOptions {
    /// A stream number that is never reused on this disk. It seeds every checksum, so another stream's data
    /// fails verification.
    pub identity: u64,
    /// The compression of new chunks. Both forms can always be read.
    pub compression: Compression,
    /// The keys for encrypting a new stream. An existing stream stays encrypted or unencrypted.
    pub keyring: Option<Arc<Keyring>>,
    /// The size at which a block is closed.
    pub block_bytes: u32,
    /// Messages are written ahead while the entries that are logged and not yet applied reach this size.
    pub busy_bytes: usize,
    /// Opening keeps the messages that the WAL refers to.
    pub referenced: References,
    /// The cache of recently read and written data; one for all streams.
    pub cache: Arc<Cache>,
    /// The [`StreamStore::newest_checkpoint`](crate::stream::StreamStore::newest_checkpoint) that is known to
    /// be durable with all its files; zero for none. If the checkpoint file matches, opening need not rewrite
    /// and sync it.
    pub confirmed: u64,
    /// Whether the owner's WAL holds the stream's whole history. If so, a store without a checkpoint discards
    /// the files that a crash left, and starts empty. Otherwise blocks without a checkpoint are reported as
    /// damage.
    pub is_replayed: bool,
    /// Other replicas hold the stream too. See
    /// [`set_replicated`](crate::stream::ReplicaStore::set_replicated).
    pub is_replicated: bool,
    /// Coalesces syncs of the directory that contains the stream directories; one for all streams.
    pub parent_sync: Arc<SharedDirSync>,
    /// The queue of files to sync in the background; one for all streams.
    pub write_back: Arc<WriteBack>,
    /// The free space of the volume; one for all streams.
    pub space: Arc<Space>,
}

/// The parts of block files that a WAL refers to.
#[derive(Debug, Clone, Default)]
pub struct References(pub(crate) BTreeMap<u64, Referenced>);

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Referenced {
    /// The last log entry that refers to the file.
    pub last_index: u64,
    /// The end of the last reference. The file was synced up to here.
    pub end: u32,
}

/// Coalesces syncs of a shared directory. A sync covers every name that was added before it began.
#[derive(Debug, Default)]
pub struct SharedDirSync {
    added: AtomicU64,
    /// Names up to this number are durable. Locked during a sync, so that waiting callers share the next one.
    synced: Mutex<u64>,
}

impl SharedDirSync {
    /// Registers a new name and returns its number.
    pub(crate) fn added(&self) -> u64 {
        self.added.fetch_add(1, Ordering::SeqCst) + 1
    }

    /// Makes the name with this number durable.
    pub(crate) fn sync(&self, number: u64, disk: &dyn Disk, directory: &Path) -> disk::Result<()> {
        let mut synced = self.synced.lock().unwrap_or_else(PoisonError::into_inner);
        if *synced < number {
            let added = self.added.load(Ordering::SeqCst);
            disk.sync_dir(directory)?;
            *synced = added;
        }
        Ok(())
    }
}

impl FileOptions {
    /// The default options for the stream with this identity: plain blocks of the default size.
    pub fn new(identity: u64, cache: Arc<Cache>) -> Self {
        Self {
            identity,
            compression: Compression::None,
            keyring: None,
            block_bytes: BLOCK_BYTES_DEFAULT,
            busy_bytes: BUSY_BYTES_DEFAULT,
            referenced: References::default(),
            cache,
            confirmed: 0,
            is_replayed: false,
            is_replicated: false,
            parent_sync: Arc::default(),
            write_back: Arc::default(),
            space: Arc::default(),
        }
    }
}
