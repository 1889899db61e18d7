//! State shared by a store and its checkpoint jobs: the disk, the directory, file names and encryption.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::block_file::BlockFile;
use super::cache::{Cache, Key, Part};
use super::options::{BLOCK_BYTES_MAX, BLOCK_BYTES_MIN, FileOptions};
use crate::buffer::zeroed;
use crate::crypt::{Envelope, FileKey, OVERHEAD_BYTES};
use crate::disk::{self, Disk, File, Open};
use crate::record::Identity;
use crate::stream::Error;
use crate::stream::file::format::chunk::{ChunkCodec, Compression};

/// The name of the file with the stream's wrapped key.
pub(crate) const KEY: &str = "key";
/// The temporary name of a new key file.
pub(crate) const KEY_NEW: &str = "key.new";
/// Name of the file that holds the checkpoints.
pub const CHECKPOINT: &str = "checkpoint";
/// The temporary name of a new checkpoint file.
pub(crate) const CHECKPOINT_NEW: &str = "checkpoint.new";
/// Write-back starts when `1 / WRITE_BACK_PARTS` of a block is dirty.
const WRITE_BACK_PARTS: u32 = 8;
const BLOCK_SUFFIX: &str = ".blk";
const INDEX_SUFFIX: &str = ".idx";
const RUN_SUFFIX: &str = ".run";
const MISSING_SUFFIX: &str = ".missing";

#[derive(Debug)]
pub(crate) struct Shared {
    pub disk: Arc<dyn Disk>,
    pub dir: PathBuf,
    pub options: FileOptions,
    /// The seed of the stream's checksums.
    pub identity: Identity,
    /// Key of the stream's files, if they are encrypted.
    pub key: Option<Arc<FileKey>>,
    /// That key, wrapped.
    pub envelope: Option<Envelope>,
    /// Number of the store in the cache.
    pub store: u64,
    /// The current compression, initially that of the options.
    compression: Mutex<Compression>,
    dir_state: Mutex<DirState>,
    /// [`Self::sync_names`] has synced the name of the directory.
    is_dir_synced: AtomicBool,
    /// Locked during the sync, for which both a checkpoint and the WAL writer have to wait.
    is_key_synced: Mutex<bool>,
}

/// The state of a store's directory. It is created at the first write, so a stream without messages needs
/// none.
#[derive(Debug, Default)]
struct DirState {
    exists: bool,
    /// The key is in `key` or `key.new`, or a running sync puts it there.
    has_key_file: bool,
    /// The ancestors with unsynced new names, parent first, and the directory's number for the parent's
    /// shared sync.
    unsynced: Vec<PathBuf>,
    number: u64,
}

/// A parsed file name in the store's directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Name {
    Block(u64),
    Index(u64),
    Run(u64),
    /// The record of a block that was missing.
    Missing(u64),
    Checkpoint,
    Key,
    /// Left by a crash.
    Leftover(&'static str),
    /// Not a file of the store.
    Other,
}

impl Shared {
    pub(crate) fn new(disk: Arc<dyn Disk>, dir: &Path, mut options: FileOptions) -> Self {
        options.block_bytes = options.block_bytes.clamp(BLOCK_BYTES_MIN, BLOCK_BYTES_MAX);
        let (identity, store) = (Identity::new(&[options.identity]), options.cache.register());
        let dir_state = Mutex::new(DirState { exists: true, has_key_file: true, ..DirState::default() });
        let compression = Mutex::new(options.compression);
        Self {
            disk,
            dir: dir.to_owned(),
            options,
            identity,
            key: None,
            envelope: None,
            store,
            compression,
            dir_state,
            is_dir_synced: AtomicBool::new(false),
            is_key_synced: Mutex::new(true),
        }
    }

    pub(crate) fn set_compression(&self, compression: Compression) {
        *self.compression.lock().unwrap_or_else(PoisonError::into_inner) = compression;
    }

    /// Updates the volume's free space, after a job has written or removed files.
    pub(crate) fn measure_space(&self) {
        self.options.space.measure(&*self.disk, &self.dir);
    }

    /// Marks the store as new, with no directory or key file yet.
    pub(crate) fn mark_new(&mut self) {
        (self.dir_state, self.is_key_synced) = Default::default();
    }

    fn dir_state(&self) -> MutexGuard<'_, DirState> {
        self.dir_state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Creates a new store's directory. Jobs never call this, so a late job cannot recreate a deleted store.
    pub(crate) fn ensure_dir(&self) -> disk::Result<()> {
        let mut dir_state = self.dir_state();
        if !dir_state.exists {
            dir_state.unsynced = create_dir(&*self.disk, &self.dir)?;
            dir_state.number = self.options.parent_sync.added();
            dir_state.exists = true;
        }
        Ok(())
    }

    /// Writes a new store's key before its first file. Both may be lost until the first checkpoint or stub, so
    /// neither is synced.
    fn write_provisional_key(&self) -> disk::Result<()> {
        let mut dir_state = self.dir_state();
        if !dir_state.has_key_file {
            self.envelope.iter().try_for_each(|envelope| write_new_key(self, envelope).map(drop))?;
            dir_state.has_key_file = true;
        }
        Ok(())
    }

    /// Makes a new store's key durable.
    pub(crate) fn sync_key(&self) -> disk::Result<()> {
        let mut is_synced = self.is_key_synced.lock().unwrap_or_else(PoisonError::into_inner);
        if !*is_synced {
            self.dir_state().has_key_file = true;
            self.envelope.iter().try_for_each(|envelope| write_key(self, envelope))?;
            *is_synced = true;
        }
        Ok(())
    }

    /// Makes the directory's name durable, unless it already is.
    pub(crate) fn sync_parent_dirs(&self) -> disk::Result<()> {
        let mut dir_state = self.dir_state();
        let (unsynced, number) = (std::mem::take(&mut dir_state.unsynced), dir_state.number);
        // The store's owner takes this lock for each new file.
        drop(dir_state);
        let Some((parent, others)) = unsynced.split_first() else { return Ok(()) };
        others.iter().try_for_each(|directory| self.disk.sync_dir(directory))?;
        self.options.parent_sync.sync(number, &*self.disk, parent)
    }

    /// Makes the key and the names of the store's files and directory durable without a checkpoint.
    pub(crate) fn sync_names(&self) -> disk::Result<()> {
        self.sync_key()?;
        self.disk.sync_dir(&self.dir)?;
        if !self.is_dir_synced.load(Relaxed) {
            let unsynced = self.dir_state().unsynced.clone();
            // A running checkpoint may have taken the list.
            let mut parents = unsynced.iter().skip(1).map(PathBuf::as_path).chain(self.dir.parent());
            parents.try_for_each(|parent| self.disk.sync_dir(parent))?;
            self.is_dir_synced.store(true, Relaxed);
        }
        Ok(())
    }

    /// Encrypts a whole file or record, if the stream has a key.
    pub(crate) fn encrypt(&self, aad: &str, plain: Vec<u8>) -> Result<Vec<u8>, Error> {
        let Some(key) = &self.key else { return Ok(plain) };
        let mut encrypted = Vec::with_capacity(plain.len() + OVERHEAD_BYTES);
        key.encrypt(aad.as_bytes(), &plain, &mut encrypted)
            .map_err(|error| Error::Failed { reason: error.to_string() })?;
        Ok(encrypted)
    }

    /// Decrypts a whole file or record, if the stream has a key. Returns `None` if authentication fails.
    pub(crate) fn decrypt(&self, aad: &str, encrypted: Vec<u8>) -> Option<Vec<u8>> {
        match &self.key {
            Some(key) => key.decrypt(aad.as_bytes(), &encrypted).ok(),
            None => Some(encrypted),
        }
    }

    pub(crate) fn cache(&self) -> &Cache {
        &self.options.cache
    }

    pub(crate) fn key(&self, block: u64, part: Part) -> Key {
        Key { store: self.store, block, part }
    }

    pub(crate) fn chunk_codec(&self, block: u64) -> ChunkCodec {
        let compression = *self.compression.lock().unwrap_or_else(PoisonError::into_inner);
        ChunkCodec::new(self.options.identity, block, compression, self.key.clone())
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    pub(crate) fn block_path(&self, number: u64) -> PathBuf {
        self.path(&block_name(number))
    }

    pub(crate) fn index_path(&self, number: u64) -> PathBuf {
        self.path(&index_name(number))
    }

    pub(crate) fn write_back_bytes(&self) -> u64 {
        u64::from(self.options.block_bytes / WRITE_BACK_PARTS)
    }

    /// Creates the file of a block that the store itself writes.
    pub(crate) fn create_block(&self, number: u64) -> disk::Result<Arc<BlockFile>> {
        self.ensure_dir()?;
        let path = self.block_path(number);
        Ok(self.track(self.create(&path)?, path))
    }

    /// Opens the file of a block that the store continues to write.
    pub(crate) fn reopen_block(&self, number: u64) -> disk::Result<Arc<BlockFile>> {
        let path = self.block_path(number);
        Ok(self.track(self.disk.open(&path, Open::Write)?, path))
    }

    fn track(&self, file: Arc<dyn File>, path: PathBuf) -> Arc<BlockFile> {
        self.options.write_back.track(Arc::clone(&self.disk), file, path)
    }

    /// Creates a file, replacing any that a crash left.
    pub(crate) fn create(&self, path: &Path) -> disk::Result<Arc<dyn File>> {
        self.write_provisional_key()?;
        self.create_or_replace(path)
    }

    /// Like `create`, but does not write the provisional key first.
    pub(crate) fn create_or_replace(&self, path: &Path) -> disk::Result<Arc<dyn File>> {
        match self.disk.open(path, Open::Create) {
            Err(error) if error.source.kind() == ErrorKind::AlreadyExists => {
                self.disk.remove_file(path)?;
                self.disk.open(path, Open::Create)
            }
            opened => opened,
        }
    }

    /// Removes a file. A missing file is not an error.
    pub(crate) fn remove(&self, path: &Path) -> disk::Result<()> {
        match self.disk.remove_file(path) {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }

    /// All bytes of a file.
    pub(crate) fn read_all(&self, path: &Path) -> disk::Result<Vec<u8>> {
        let file = self.disk.open(path, Open::Read)?;
        let length = usize::try_from(file.len()?).unwrap_or(usize::MAX);
        read(&*file, 0, length)
    }
}

/// Creates a directory and its ancestors. Returns the directories that gained a name, always including the
/// parent.
pub(crate) fn create_dir(disk: &dyn Disk, dir: &Path) -> disk::Result<Vec<PathBuf>> {
    let mut parents = Vec::new();
    for path in dir.ancestors() {
        // The working directory of a relative path already exists.
        let Some(parent) = path.parent().filter(|parent| !parent.as_os_str().is_empty()) else { break };
        let exists = dir_exists(disk, path)?;
        if exists && path != dir {
            break;
        }
        parents.push(parent.to_owned());
        if exists {
            return Ok(parents);
        }
    }
    disk.create_dir_all(dir)?;
    Ok(parents)
}

/// Whether a directory exists. Avoids listing it, because the directory of all streams may be large.
fn dir_exists(disk: &dyn Disk, path: &Path) -> disk::Result<bool> {
    match disk.open(path, Open::Read) {
        Ok(_) => Ok(true),
        Err(error) if error.is_not_found() => Ok(false),
        Err(error) if error.source.kind() == ErrorKind::IsADirectory => Ok(true),
        Err(error) => Err(error),
    }
}

/// Up to `length` bytes from an offset on, fewer at the end of the file.
pub(crate) fn read(file: &dyn File, offset: u64, length: usize) -> disk::Result<Vec<u8>> {
    let mut bytes = zeroed(length);
    let count = file.read_at(&mut bytes, offset)?;
    bytes.truncate(count);
    Ok(bytes)
}

/// Writes a new file and syncs its contents, but not its directory.
pub(crate) fn write_new(shared: &Shared, path: &Path, bytes: &[u8]) -> disk::Result<()> {
    let file = shared.create(path)?;
    file.write_at(bytes, 0)?;
    file.sync()
}

/// Overwrites a file with zeros, if it exists.
pub(crate) fn overwrite(shared: &Shared, path: &Path) -> disk::Result<()> {
    const ZEROS: &[u8] = &[0; 64 << 10];
    let file = match shared.disk.open(path, Open::Write) {
        Err(error) if error.is_not_found() => return Ok(()),
        opened => opened?,
    };
    let length = file.len()?;
    let mut at = 0;
    while at < length {
        let count = (length - at).min(ZEROS.len() as u64);
        file.write_at(&ZEROS[..count as usize], at)?;
        at += count;
    }
    file.sync()
}

pub(crate) fn missing_name(number: u64) -> String {
    format!("{number}{MISSING_SUFFIX}")
}

pub(crate) fn block_name(number: u64) -> String {
    format!("{number}{BLOCK_SUFFIX}")
}

pub(crate) fn index_name(number: u64) -> String {
    format!("{number}{INDEX_SUFFIX}")
}

pub(crate) fn run_name(id: u64) -> String {
    format!("{id}{RUN_SUFFIX}")
}

pub(crate) fn parse_name(name: &str) -> Name {
    let number = |suffix| name.strip_suffix(suffix).and_then(|stem: &str| stem.parse().ok());
    match name {
        CHECKPOINT => Name::Checkpoint,
        KEY => Name::Key,
        CHECKPOINT_NEW => Name::Leftover(CHECKPOINT_NEW),
        KEY_NEW => Name::Leftover(KEY_NEW),
        _ => match [BLOCK_SUFFIX, INDEX_SUFFIX, RUN_SUFFIX].map(number) {
            [Some(block), ..] => Name::Block(block),
            [_, Some(block), _] => Name::Index(block),
            [.., Some(id)] => Name::Run(id),
            _ => number(MISSING_SUFFIX).map_or(Name::Other, Name::Missing),
        },
    }
}

/// Writes the key to `key.new` without a sync.
fn write_new_key(shared: &Shared, envelope: &Envelope) -> disk::Result<Arc<dyn File>> {
    let file = shared.create_or_replace(&shared.path(KEY_NEW))?;
    file.write_at(&[*envelope, *envelope].concat(), 0)?;
    Ok(file)
}

/// Replaces the key's file durably.
pub(crate) fn write_key(shared: &Shared, envelope: &Envelope) -> disk::Result<()> {
    write_new_key(shared, envelope)?.sync()?;
    shared.disk.rename(&shared.path(KEY_NEW), &shared.path(KEY))?;
    shared.disk.sync_dir(&shared.dir)
}
