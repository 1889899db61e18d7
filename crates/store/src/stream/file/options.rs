//! How a file store is opened: what it belongs to, how its blocks look, and the memory it shares with others.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use super::block_file::WriteBack;
use super::cache::Cache;
use crate::crypt::Keyring;
use crate::disk::{self, Disk};

/// Size at which a block is closed, unless the owner says otherwise: large enough that files stay few, small enough that a dead one goes soon.
pub const BLOCK_BYTES_DEFAULT: u32 = 8 << 20;
/// A block is never closed before it has this size, whatever the options say.
pub const BLOCK_BYTES_MIN: u32 = 4 << 10;
/// No block is asked to grow beyond this, so that every position in it fits 32 bits; one message may still exceed it.
pub const BLOCK_BYTES_MAX: u32 = 1 << 30;
/// The default of [`FileOptions::large_message_bytes`].
pub const LARGE_MESSAGE_BYTES_DEFAULT: usize = 4 << 10;

/// How the messages of a block are packed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Compression {
    /// As they are.
    #[default]
    None,
    /// S2: written in its Snappy subset, which every S2 reader understands.
    S2,
}

/// How a [`FileStore`](super::FileStore) is opened.
#[derive(Debug, Clone)]
pub struct FileOptions {
    /// Number of the stream that no other stream on this disk has or had. Every checksum depends on it, so that bytes of another stream are
    /// never taken for this one's.
    pub identity: u64,
    /// Applies to what is written from now on; either form is read.
    pub compression: Compression,
    /// Keys, if the stream is to be encrypted. A stream stays what it was created as.
    pub keyring: Option<Arc<Keyring>>,
    /// A block that has grown to this many bytes is closed and the next one begun.
    pub block_bytes: u32,
    /// Payloads from this size on can be written ahead. At least one.
    pub large_message_bytes: usize,
    /// The blocks that the WAL refers to, each with the last entry that does. Opening keeps their files whole.
    pub referenced: BTreeMap<u64, u64>,
    /// Memory for what was read and written lately; one for all streams.
    pub cache: Arc<Cache>,
    /// The newest checkpoint that is known to have been on stable storage with everything that it names, as
    /// [`StreamStore::newest_checkpoint`](crate::stream::StreamStore::newest_checkpoint) named it; zero for none. If it is the one that the files show,
    /// opening need not write and sync it again.
    pub confirmed: u64,
    /// Is everything that was ever done to the stream in the owner's log? Then a store without a checkpoint loses nothing: what else is in its directory was
    /// left by a crash, and it begins anew. Otherwise messages without a checkpoint are damage.
    pub is_replayed: bool,
    /// Other replicas hold the stream too. See [`set_replicated`](crate::stream::ReplicaStore::set_replicated).
    pub is_replicated: bool,
    /// Syncs of the directory with the directories of all streams; one for all streams.
    pub above: Arc<Above>,
    /// The queue of files to sync in the background; one for all streams.
    pub write_back: Arc<WriteBack>,
}

/// Syncs of a directory that many add names to: one that began after a name was added does for it, whoever asked for it.
#[derive(Debug, Default)]
pub struct Above {
    added: AtomicU64,
    /// Names up to this number are on stable storage. Locked while a sync runs, so that whoever comes meanwhile shares the next.
    synced: Mutex<u64>,
}

impl Above {
    /// A name was added. Returns its number.
    pub(super) fn added(&self) -> u64 {
        self.added.fetch_add(1, Ordering::SeqCst) + 1
    }

    /// Has the name with this number on stable storage.
    pub(super) fn sync(&self, number: u64, disk: &dyn Disk, directory: &Path) -> disk::Result<()> {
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
    /// Plain blocks of the default size for the stream with this identity, with a share of the cache.
    pub fn new(identity: u64, cache: Arc<Cache>) -> Self {
        Self {
            identity,
            compression: Compression::None,
            keyring: None,
            block_bytes: BLOCK_BYTES_DEFAULT,
            large_message_bytes: LARGE_MESSAGE_BYTES_DEFAULT,
            referenced: BTreeMap::new(),
            cache,
            confirmed: 0,
            is_replayed: false,
            is_replicated: false,
            above: Arc::default(),
            write_back: Arc::default(),
        }
    }
}
