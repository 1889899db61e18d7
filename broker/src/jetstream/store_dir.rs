//! Chooses, checks and locks the store directory, before anything is written to it.
//!
//! A store that holds Myelin's data beside nats-server's causes only a warning.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use store::disk::os::{Calls, FILE_MODE, OsDisk};
use store::disk::{self, Disk};

use super::pod_storage::ends_with_pod;
use crate::base::platform::{keep_access_time, preallocate, prefetch, write_out};

/// The store's directory inside `store_dir`.
pub(super) const DIRECTORY: &str = "jetstream";
/// The engine's WAL directory inside it.
pub(super) const WAL_DIR: &str = "log";
pub(super) const LOCK: &str = "lock";
const MIGRATION: &str = "start Myelin with an empty store_dir, and copy each account from the running \
                         nats-server with `myelin migrate`, or with `nats backup account` and \
                         `nats backup restore account`";

/// Why the store directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StoreDirError {
    /// A file operation failed.
    #[error("JetStream storage: {0}")]
    Disk(#[source] disk::Error),
    /// This process may not write to it.
    #[error("JetStream storage: {0}; make the directory writable for user {uid}, in Kubernetes with securityContext.fsGroup", uid = rustix::process::geteuid().as_raw())]
    Denied(disk::Error),
    /// The path, or one of its parents, is a file.
    #[error("JetStream storage directory is not a directory: {0}; choose another store_dir")]
    NotDirectory(disk::Error),
    /// Another process holds the lock.
    #[error("JetStream store {} is in use by another process; stop it or choose another store_dir", .0.display())]
    Locked(PathBuf),
    /// It holds a stream of nats-server, at this path, and no Myelin data.
    #[error("{} is a stream of nats-server, whose files Myelin cannot read; nothing was changed. To migrate, {MIGRATION}", .0.display())]
    Foreign(PathBuf),
}

impl From<disk::Error> for StoreDirError {
    fn from(error: disk::Error) -> Self {
        match error.source.kind() {
            ErrorKind::PermissionDenied => Self::Denied(error),
            ErrorKind::NotADirectory | ErrorKind::AlreadyExists => Self::NotDirectory(error),
            _ => Self::Disk(error),
        }
    }
}

/// The store directory, locked until this value is dropped or the process ends.
#[derive(Debug)]
pub(super) struct StoreDir {
    pub(super) path: PathBuf,
    pub(super) ends_with_pod: bool,
    _lock: File,
}

impl StoreDir {
    /// Opens the configured directory, or the default one. There is no fallback: another directory would lack the streams.
    pub(super) fn open(configured: Option<&Path>) -> Result<Self, StoreDirError> {
        configured.map_or_else(Self::open_default, Self::open_in)
    }

    fn open_default() -> Result<Self, StoreDirError> {
        tracing::warn!(
            "Temporary storage directory used, data could be lost on system reboot; set store_dir"
        );
        let temporary = std::env::temp_dir();
        Self::open_in(&temporary.join(default_name(&temporary)))
    }

    fn open_in(store_dir: &Path) -> Result<Self, StoreDirError> {
        let path = store_dir.join(DIRECTORY);
        // nats-server also accepts account directories directly in `store_dir`.
        if let Some(stream) = nats_server_stream(&path).or_else(|| nats_server_stream(store_dir)) {
            if !has_wal(&path) {
                return Err(StoreDirError::Foreign(stream));
            }
            tracing::warn!(
                "{} is a stream of nats-server and is not served. To migrate, {MIGRATION}",
                stream.display()
            );
        }
        create(&path)?;
        Ok(Self { _lock: lock(&path)?, ends_with_pod: ends_with_pod(&path), path })
    }
}

/// The default is `nats`, where containers for nats-server mount a volume. The first release used `myelin`, so
/// that directory wins if it exists, even as an empty volume, unless only `nats` holds a store.
fn default_name(temporary: &Path) -> &'static str {
    let has_store = |name: &str| has_wal(&temporary.join(name).join(DIRECTORY));
    if temporary.join("myelin").is_dir() && (has_store("myelin") || !has_store("nats")) {
        "myelin"
    } else {
        "nats"
    }
}

/// The entries of a directory; none if it cannot be listed.
pub(super) fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn has_wal(dir: &Path) -> bool {
    entries(&dir.join(WAL_DIR)).any(|file| file.extension().is_some_and(|end| end == "wal"))
}

/// Finds `<account>/streams/<stream>`, or a cluster's `<account>/_js_/<group>`, as nats-server writes them.
fn nats_server_stream(dir: &Path) -> Option<PathBuf> {
    let of_kind = |kind| entries(dir).flat_map(move |account| entries(&account.join(kind)));
    of_kind("streams").chain(of_kind("_js_")).find(|stream| stream.join("meta.inf").exists())
}

/// Creates the directory and makes the names that lead to it durable.
fn create(path: &Path) -> disk::Result<()> {
    let absolute =
        std::path::absolute(path).map_err(|error| disk::Error::new(disk::Action::Resolve, path, error))?;
    let missing = absolute.ancestors().take_while(|dir| !dir.exists()).count();
    let disk = os_disk();
    disk.create_dir_all(path)?;
    // An earlier start may have created `store_dir` and died before this sync.
    for (level, parent) in absolute.ancestors().skip(1).take(missing.max(2)).enumerate() {
        match disk.sync_dir(parent) {
            // A parent that was not changed may be unreadable, or on a read-only file system.
            Err(error) if level < missing && error.source.kind() != ErrorKind::PermissionDenied => {
                return Err(error);
            }
            _ => {}
        }
    }
    Ok(())
}

fn lock(dir: &Path) -> Result<File, StoreDirError> {
    let path = dir.join(LOCK);
    let opened = File::options().write(true).create(true).truncate(false).mode(FILE_MODE).open(&path);
    let file = opened.map_err(|error| disk::Error::new(disk::Action::Open, &path, error))?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Err(StoreDirError::Locked(dir.to_owned())),
        // Some network file systems have no locks.
        Err(TryLockError::Error(error)) => {
            tracing::warn!("Cannot lock {}: {error}; make sure that no other server uses it", path.display());
        }
    }
    Ok(file)
}

/// The file system, with the platform calls that the standard library lacks.
pub(super) fn os_disk() -> OsDisk {
    OsDisk::with_calls(Calls {
        reserve: Some(preallocate),
        free_space: Some(free_space),
        read_cached: Some(super::cached_read::read),
        prefetch: Some(prefetch),
        keep_access_time: Some(keep_access_time),
        write_out: Some(write_out),
    })
}

fn free_space(path: &Path) -> io::Result<u64> {
    let stat = rustix::fs::statvfs(path)?;
    if stat.f_blocks == 0 {
        // ramfs and some FUSE file systems report no size at all.
        return Err(ErrorKind::Unsupported.into());
    }
    Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
}
