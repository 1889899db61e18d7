//! The layout of the store directory.
//!
//! A stream gets a directory at its first 128 KiB of messages or its first checkpoint. Its first command is
//! its configuration, so replay does not depend on later catalogue state. Its files are removed after the
//! catalogue's delete entry, or at the next start.
//!
//! A new stream's key waits in `key.new` until its first checkpoint or stub, which syncs it with the first
//! blocks. Until then the WAL has the messages.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use api::jetstream::stream::Storage as StorageType;
use jetstream::stream::facts::Identity;
use jetstream::stream::{OpenError, Setting, Stream};
use multiraft::GroupId;
use store::Timestamp;
use store::crypt::Keyring;
use store::disk::{self, Disk};
use store::state_file::{self, Kind};
use store::stream::{
    Cache, ClosingDisk, Damage, FileOptions, FileStore, MemoryStore, Recovered, ReferenceReader, References,
    SharedDirSync, Space, StreamStore, WriteBack,
};

use super::pace::{Pace, PacedDisk};
use crate::base::settings::Config;
use crate::catalogue::Asset;

/// The catalogue snapshot. Its content has its own version.
pub(crate) const CATALOGUE: Kind<'static> = Kind { magic: *b"MYELNCAT", version: 1, name: "catalogue" };
/// Holds one directory per stream, named by its group.
pub(crate) const STREAMS: &str = "streams";

/// What the WAL knows about a stream that is being opened.
#[derive(Debug, Clone)]
pub(crate) struct OpenHints {
    /// The checkpoint that is known to be durable.
    pub(crate) confirmed: u64,
    /// The WAL holds the stream's whole history.
    pub(crate) is_replayed: bool,
    pub(crate) is_replicated: bool,
    /// The messages that stubs refer to.
    pub(crate) referenced: References,
}

impl OpenHints {
    pub(crate) fn empty(is_replicated: bool) -> Self {
        Self { confirmed: 0, is_replayed: true, is_replicated, referenced: References::default() }
    }
}

#[derive(Clone)]
pub(crate) struct Storage {
    pub(crate) disk: Arc<dyn Disk>,
    /// The same disk, as open streams use it.
    stream_disk: Arc<dyn Disk>,
    pub(crate) dir: PathBuf,
    pub(crate) cache: Arc<Cache>,
    pub(crate) write_back: Arc<WriteBack>,
    pub(crate) space: Arc<Space>,
    keyring: Option<Arc<Keyring>>,
    block_bytes: u32,
    busy_bytes: usize,
    pub(super) is_clustered: bool,
    domain: Option<Arc<str>>,
    /// Lets streams share the syncs of their parent directory.
    parent_syncs: Arc<SharedDirSync>,
}

impl Storage {
    pub(crate) fn new(config: &Config, cache_bytes: usize) -> Self {
        let (cache, write_back) = (Arc::new(Cache::new(cache_bytes)), Arc::default());
        let disk = ClosingDisk::new(Arc::clone(&config.disk), Arc::clone(&cache), Arc::clone(&write_back));
        let disk: Arc<dyn Disk> = Arc::new(disk);
        Self {
            stream_disk: Arc::clone(&disk),
            disk,
            dir: config.dir.clone(),
            cache,
            write_back,
            space: Arc::default(),
            keyring: config.wal.crypt.clone(),
            block_bytes: config.block_bytes,
            busy_bytes: config.busy_bytes,
            is_clustered: config.clustered,
            domain: config.domain.as_deref().map(Arc::from),
            parent_syncs: Arc::default(),
        }
    }

    /// Makes the syncs of streams keep this pace.
    pub(crate) fn with_pace(self, pace: &Arc<Pace>) -> Self {
        Self { stream_disk: Arc::new(PacedDisk { disk: self.stream_disk, pace: Arc::clone(pace) }), ..self }
    }

    /// Another store on the same disk, with the same keys.
    pub(super) fn at(&self, dir: PathBuf) -> Self {
        Self { dir, parent_syncs: Arc::default(), ..self.clone() }
    }

    pub(crate) fn stream_dir(&self, group: GroupId) -> PathBuf {
        self.dir.join(STREAMS).join(format!("{group}"))
    }

    pub(crate) fn reference_reader(&self, group: GroupId) -> ReferenceReader {
        let options = FileOptions {
            keyring: self.keyring.clone(),
            ..FileOptions::new(group.0, Arc::clone(&self.cache))
        };
        ReferenceReader::new(Arc::clone(&self.disk), &self.stream_dir(group), options)
    }

    /// The names of a stream's files; none if its directory cannot be listed.
    pub(crate) fn stream_files(&self, group: GroupId) -> Vec<String> {
        self.disk.list(&self.stream_dir(group)).unwrap_or_default()
    }

    /// False if the stream is known to have no directory.
    pub(crate) fn may_have_files(&self, asset: &Asset) -> bool {
        let directory = self.stream_dir(asset.group);
        // A large stream has a checkpoint, so its many files are not listed.
        asset.config.storage == StorageType::File
            && (self.disk.open(&directory.join(store::stream::CHECKPOINT), disk::Open::Read).is_ok()
                || !self.disk.list(&directory).is_err_and(|error| error.is_not_found()))
    }

    /// The groups named in a subdirectory.
    pub(crate) fn list_groups(&self, directory: &str) -> disk::Result<BTreeSet<GroupId>> {
        match self.disk.list(&self.dir.join(directory)) {
            Ok(names) => {
                Ok(names.iter().filter_map(|name| u64::from_str_radix(name, 16).ok().map(GroupId)).collect())
            }
            Err(error) if error.is_not_found() => Ok(BTreeSet::new()),
            Err(error) => Err(error),
        }
    }

    /// Opens a stream at its last checkpoint, and returns the damage found on the way.
    pub(crate) fn open_stream(
        &self,
        asset: &Asset,
        hints: OpenHints,
    ) -> Result<(Stream, Vec<Damage>), OpenError> {
        let (store, recovered): (Box<dyn StreamStore>, _) = match asset.config.storage {
            StorageType::Memory => (Box::new(MemoryStore::new()), Recovered::default()),
            StorageType::File => {
                let options = FileOptions {
                    keyring: self.keyring.clone(),
                    block_bytes: self.block_bytes,
                    busy_bytes: self.busy_bytes,
                    referenced: hints.referenced,
                    confirmed: hints.confirmed,
                    is_replayed: hints.is_replayed,
                    is_replicated: hints.is_replicated,
                    parent_sync: Arc::clone(&self.parent_syncs),
                    write_back: Arc::clone(&self.write_back),
                    space: Arc::clone(&self.space),
                    ..FileOptions::new(asset.group.0, Arc::clone(&self.cache))
                };
                let dir = self.stream_dir(asset.group);
                let (store, recovered) = FileStore::open(Arc::clone(&self.stream_disk), &dir, options)?;
                (Box::new(store), recovered)
            }
        };
        let damage = recovered.damage.clone();
        let mut stream = Stream::new(self.identity(asset), Arc::clone(&asset.config), store, recovered)?;
        // This reads the first message, which a shard would otherwise do for many streams in one turn.
        stream.store().first_timestamp();
        stream.set(Setting::Replicated(hints.is_replicated));
        Ok((stream, damage))
    }

    /// An empty stream without files, which stands in for one whose files cannot be used.
    pub(crate) fn placeholder(&self, asset: &Asset) -> Result<Stream, OpenError> {
        let store = Box::new(MemoryStore::new());
        Stream::new(self.identity(asset), Arc::clone(&asset.config), store, Recovered::default())
    }

    fn identity(&self, asset: &Asset) -> Identity {
        Identity {
            account: Arc::clone(&asset.account),
            name: asset.config.name.as_str().into(),
            group: asset.group.0,
            domain: self.domain.clone(),
            created: Timestamp(asset.created),
            early_config_version: asset.early_config_version,
        }
    }

    /// Deletes a stream's checkpoint file durably.
    pub(crate) fn remove_checkpoint(&self, group: GroupId) -> disk::Result<()> {
        let dir = self.stream_dir(group);
        match self.disk.remove_file(&dir.join(store::stream::CHECKPOINT)) {
            Err(error) if !error.is_not_found() => Err(error),
            _ => self.disk.sync_dir(&dir),
        }
    }

    /// Replaces a state file atomically.
    pub(crate) fn write_state(&self, kind: &Kind<'_>, bytes: &[u8]) -> Result<(), state_file::Error> {
        state_file::write(&*self.disk, &self.dir.join(kind.name), kind, bytes, self.keyring.as_deref())
    }

    /// Reads a state file without changing it.
    pub(super) fn peek_state(
        &self,
        kind: &Kind<'_>,
    ) -> Result<Option<state_file::Content>, state_file::Error> {
        state_file::read(&*self.disk, &self.dir.join(kind.name), kind, self.keyring.as_deref())
    }

    /// Reads a state file, and rewrites it if it is not encrypted with the current key.
    pub(crate) fn read_state(&self, kind: &Kind<'_>) -> Result<Option<Vec<u8>>, state_file::Error> {
        let Some(content) = self.peek_state(kind)? else { return Ok(None) };
        if content.is_stale {
            self.write_state(kind, &content.bytes)?;
        }
        Ok(Some(content.bytes))
    }
}
