//! Copies that were set aside because they may hold acknowledged messages that their stream lacks.
//!
//! Each is a store with one stream, in `set-aside/<group>-<time>`, which a standalone server can open.
//! An administrator reads and removes them through [`SetAside`], also while the server runs.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use jetstream::Stream;
use jetstream::stream::OpenError;
use multiraft::GroupId;
use store::Timestamp;
use store::disk::{self, Open};
use store::state_file::{self, Kind};
use store::stream::Damage;

use crate::base::settings::Config;
use crate::catalogue::{Asset, Catalogue};
use crate::storage::layout::{CATALOGUE, OpenHints, STREAMS, Storage};

const DIRECTORY: &str = "set-aside";
/// A store's directory inside its `store_dir`.
const STORE: &str = "jetstream";
/// Why the copy was set aside, as text.
const REASON: Kind<'static> = Kind { magic: *b"MYELNWHY", version: 1, name: "reason" };
const CACHE_BYTES: usize = 16 << 20;

/// A copy that was set aside.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SetAsideCopy {
    /// The name of its directory.
    pub id: String,
    /// The stream's account. Empty, like the stream, if the copy's catalogue cannot be read.
    pub account: String,
    /// The stream's name.
    pub stream: String,
    /// When it was set aside, in Unix nanoseconds.
    pub time: i64,
    /// The size of its files.
    pub bytes: u64,
    /// Why it was set aside, or why its catalogue cannot be read.
    pub reason: String,
}

impl fmt::Display for SetAsideCopy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id, account, stream, reason, .. } = self;
        write!(
            f,
            "JetStream stream '{account} > {stream}' has a copy that was set aside as {id}: {reason}. It may hold \
             acknowledged messages that the stream lacks; export or remove it with `myelin set-aside`"
        )
    }
}

/// Why a copy cannot be read or removed.
#[derive(Debug, thiserror::Error)]
pub enum SetAsideError {
    /// No copy has this id.
    #[error("no copy {0:?} is set aside in {1}; `myelin set-aside list` shows the ids")]
    NotFound(String, PathBuf),
    /// The copy's catalogue is missing, damaged or encrypted with another key.
    #[error("the copy's catalogue cannot be read: {0}")]
    Catalogue(String),
    /// The stream's files cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// A file operation failed.
    #[error(transparent)]
    Disk(#[from] disk::Error),
}

/// An administrator's access to the copies in one store.
pub struct SetAside(Storage);

impl SetAside {
    /// The copies in the store with this directory, disk and keys.
    #[must_use]
    pub fn new(config: &Config) -> Self {
        Self(Storage::new(config, CACHE_BYTES))
    }

    /// All copies, by id.
    pub fn list(&self) -> Result<Vec<SetAsideCopy>, SetAsideError> {
        // A wrong path must not look like a store without copies.
        self.0.disk.list(&self.0.dir)?;
        Ok(list(&self.0)?)
    }

    /// Opens a copy, and returns the damage found on the way.
    pub fn open(&self, id: &str) -> Result<(Stream, Vec<Damage>), SetAsideError> {
        let store = self.0.at(self.find(id)?.join(STORE));
        let hints = OpenHints { is_replayed: false, ..OpenHints::empty(false) };
        Ok(store.open_stream(&*read_asset(&store)?, hints)?)
    }

    /// Deletes a copy for good.
    pub fn remove(&self, id: &str) -> Result<(), SetAsideError> {
        self.find(id)?;
        Ok(remove(&self.0, id)?)
    }

    fn find(&self, id: &str) -> Result<PathBuf, SetAsideError> {
        find(self.0.dir.join(DIRECTORY), id, |dir| self.0.disk.list(dir))
    }
}

/// The directory of a copy in `dir`.
fn find(
    dir: PathBuf,
    id: &str,
    list: impl FnOnce(&Path) -> disk::Result<Vec<String>>,
) -> Result<PathBuf, SetAsideError> {
    // Anything but a plain name could lead out of the directory.
    let is_name = Path::new(id).file_name().is_some_and(|name| name == id);
    match is_name.then(|| list(&dir.join(id))) {
        Some(Ok(_)) => Ok(dir.join(id)),
        Some(Err(error)) if !error.is_not_found() => Err(error.into()),
        _ => Err(SetAsideError::NotFound(id.to_owned(), dir)),
    }
}

/// Moves a stream's files into a new store. Returns `None` if it has no files.
pub(super) fn create(
    storage: &Storage,
    asset: &Asset,
    reason: &str,
    now: Timestamp,
) -> Result<Option<SetAsideCopy>, state_file::Error> {
    let (disk, from) = (&storage.disk, storage.stream_dir(asset.group));
    if names(storage, &from)?.is_empty() {
        return Ok(None);
    }
    let id = format!("{}-{}", asset.group, now.0);
    let store = store_of(storage, &id);
    disk.create_dir_all(&store.dir.join(STREAMS))?;
    store.write_state(&CATALOGUE, &Catalogue::of_one(asset).encode(None))?;
    store.write_state(&REASON, reason.as_bytes())?;
    let mut parents = store.dir.ancestors().take_while(|dir| dir.starts_with(&storage.dir));
    parents.try_for_each(|dir| disk.sync_dir(dir))?;
    disk.rename(&from, &store.stream_dir(asset.group))?;
    disk.sync_dir(&store.dir.join(STREAMS))?;
    disk.sync_dir(&storage.dir.join(STREAMS))?;
    Ok(describe(storage, id))
}

/// The names of the copies' directories.
pub(crate) fn ids(storage: &Storage) -> disk::Result<Vec<String>> {
    names(storage, &storage.dir.join(DIRECTORY))
}

pub(crate) fn list(storage: &Storage) -> disk::Result<Vec<SetAsideCopy>> {
    Ok(ids(storage)?.into_iter().filter_map(|id| describe(storage, id)).collect())
}

/// Returns `None` for a directory without a stream, which a crash before the move leaves behind.
fn describe(storage: &Storage, id: String) -> Option<SetAsideCopy> {
    let store = store_of(storage, &id);
    let group = store.list_groups(STREAMS).ok()?.pop_first()?;
    let mut copy = SetAsideCopy {
        time: id.split_once('-').and_then(|(_, time)| time.parse().ok()).unwrap_or(0),
        bytes: size(&store, group),
        id,
        ..SetAsideCopy::default()
    };
    copy.reason = match read_asset(&store) {
        Ok(asset) => {
            (copy.account, copy.stream) = (asset.account.to_string(), asset.config.name.clone());
            let text =
                store.peek_state(&REASON).ok().flatten().and_then(|own| String::from_utf8(own.bytes).ok());
            text.unwrap_or_else(|| "no reason is recorded".to_owned())
        }
        Err(error) => error.to_string(),
    };
    Some(copy)
}

/// The space that a stream's files take.
pub(crate) fn size(store: &Storage, group: GroupId) -> u64 {
    let size = |file| store.disk.open(&store.stream_dir(group).join(file), Open::Read)?.len();
    store.stream_files(group).into_iter().flat_map(size).sum()
}

pub(super) fn remove(storage: &Storage, id: &str) -> disk::Result<()> {
    let dir = storage.dir.join(DIRECTORY);
    storage.disk.remove_dir_all(&dir.join(id))?;
    storage.disk.sync_dir(&dir)
}

fn read_asset(store: &Storage) -> Result<Arc<Asset>, SetAsideError> {
    let unreadable = |cause: &dyn fmt::Display| SetAsideError::Catalogue(cause.to_string());
    let content = store.peek_state(&CATALOGUE).map_err(|error| unreadable(&error))?;
    let content = content.ok_or_else(|| unreadable(&"the file is missing"))?;
    let (catalogue, _) = Catalogue::decode(&content.bytes).map_err(|error| unreadable(&error))?;
    catalogue.all().next().cloned().ok_or_else(|| unreadable(&"it has no stream"))
}

fn store_of(storage: &Storage, id: &str) -> Storage {
    storage.at(storage.dir.join(DIRECTORY).join(id).join(STORE))
}

fn names(storage: &Storage, dir: &Path) -> disk::Result<Vec<String>> {
    storage.disk.list(dir).or_else(|error| if error.is_not_found() { Ok(Vec::new()) } else { Err(error) })
}

#[cfg(test)]
mod tests {
    use store::disk::Disk as _;
    use store::disk::fault::FaultDisk;

    use super::*;

    #[test]
    fn a_copy_is_found_by_its_plain_name_without_listing_the_others() {
        for copies in [10, 100] {
            let (disk, dir, mut listed) = (FaultDisk::new(1), Path::new("/aside"), 0);
            (0..copies).for_each(|id| disk.create_dir_all(&dir.join(id.to_string()).join(STORE)).unwrap());
            let mut find =
                |id| find(dir.into(), id, |dir| disk.list(dir).inspect(|names| listed += names.len()));
            assert_eq!(find("7").unwrap(), dir.join("7"));
            for id in ["absent", "", ".", "..", "/", "7/", "7/.", "7/jetstream", "../aside", "/aside"] {
                assert!(matches!(find(id), Err(SetAsideError::NotFound(..))), "{id:?}");
            }
            assert_eq!(listed, 1);
        }
    }
}
