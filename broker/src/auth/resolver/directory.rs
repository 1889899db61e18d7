//! The files of a full or cache resolver: one `<account key>.jwt` each, as in nats-server.
//!
//! Only an index is kept in memory. A file is replaced by renaming, so readers never see part of one. All
//! methods that touch files block, and the caller serializes those that write.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use parking_lot::Mutex;
use sha2::{Digest, Sha256};

use super::key::AccountKey;
use crate::base::{clock, text_file};

/// Maximum size of a file: a token in UTF-16, and room for decoration.
const FILE_BYTES_MAX: u64 = 2 * jwt::TOKEN_BYTES_MAX as u64 + 2048;
/// The subdirectory with one file per deleted account. nats-server ignores these, because they do not end in `.jwt`.
const DELETIONS: &str = "deletions";
/// The extension of a deleted account's file.
const REMOVED: &str = "jwt.deleted";

/// The SHA-256 hash of a token, or the XOR of several.
pub(super) type Hash = [u8; 32];

/// The directory cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    /// A file operation failed.
    #[error("resolver cannot {action} {}: {source}", path.display())]
    Io {
        /// The operation.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A full resolver has reached its `limit`.
    #[error("jwt store is full: raise the resolver's limit of {0} accounts")]
    Full(u64),
}

/// The action at the limit of stored accounts.
#[derive(Debug, Clone, Copy)]
pub(super) enum Capacity {
    /// Replace an expired account, or else refuse.
    Refuse(u64),
    /// Replace the least recently used account.
    Evict(u64),
}

#[derive(Debug, Clone, Copy)]
struct Indexed {
    hash: Hash,
    /// The token's `exp`.
    expires: i64,
    /// The file's modification time, in Unix nanoseconds.
    written: i64,
    used: i64,
}

impl Indexed {
    fn new(token: &str, expires: i64, written: i64) -> Self {
        Self { hash: Sha256::digest(token).into(), expires, written, used: written }
    }

    fn is_expired(&self, now: i64) -> bool {
        self.expires > 0 && now > self.expires
    }
}

#[derive(Debug)]
pub(super) struct Directory {
    path: PathBuf,
    index: Mutex<BTreeMap<AccountKey, Indexed>>,
}

impl Directory {
    /// Creates the directory if needed. The index is empty until [`Self::scan`].
    pub(super) fn create(path: &str) -> Result<Self, DirectoryError> {
        let path = std::path::absolute(path).map_err(failed("resolve", Path::new(path)))?;
        let missing = path.ancestors().take_while(|directory| !directory.exists()).count();
        DirBuilder::new().recursive(true).mode(0o750).create(&path).map_err(failed("create", &path))?;
        path.ancestors().skip(1).take(missing).try_for_each(sync)?;
        Ok(Self { path, index: Mutex::default() })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Indexes the files, and returns the accounts whose files are new or changed. A damaged file is skipped,
    /// so that a push or a peer can replace it.
    pub(super) fn scan(&self) -> Result<Vec<AccountKey>, DirectoryError> {
        let mut found = BTreeMap::new();
        for entry in fs::read_dir(&self.path).map_err(failed("list", &self.path))? {
            let name = entry.map_err(failed("list", &self.path))?.file_name();
            let key = name.to_str().and_then(|name| AccountKey::parse(name.strip_suffix(".jwt")?));
            let Some(key) = key else { continue };
            match self.index_file(key) {
                Ok(indexed) => drop(found.insert(key, indexed)),
                Err(error) => tracing::warn!("Ignoring {}: {error}", self.file(key).display()),
            }
        }
        let mut index = self.index.lock();
        let is_changed =
            |(key, new): &(&AccountKey, &Indexed)| index.get(key).is_none_or(|old| old.hash != new.hash);
        let changed = found.iter().filter(is_changed).map(|(key, _)| *key).collect();
        *index = found;
        Ok(changed)
    }

    fn index_file(&self, key: AccountKey) -> io::Result<Indexed> {
        let token = read_token(&self.file(key))?;
        let written = modified(&self.file(key))?;
        Ok(Indexed::new(&token, jwt::unverified_expiry(&token).map_err(io::Error::other)?, written))
    }

    fn file(&self, key: AccountKey) -> PathBuf {
        self.path.join(format!("{key}.jwt"))
    }

    pub(super) fn contains(&self, key: AccountKey) -> bool {
        self.index.lock().contains_key(&key)
    }

    /// The time that the account's file was written with.
    pub(super) fn written(&self, key: AccountKey) -> Option<i64> {
        self.index.lock().get(&key).map(|indexed| indexed.written)
    }

    /// Whether exactly this token is stored.
    pub(super) fn has_token(&self, key: AccountKey, token: &str) -> bool {
        let hash: Hash = Sha256::digest(token).into();
        self.index.lock().get(&key).is_some_and(|indexed| indexed.hash == hash)
    }

    /// Reads a token. A file that was added without a reload is found too.
    pub(super) fn read(&self, key: AccountKey) -> Result<Option<String>, DirectoryError> {
        if let Some(indexed) = self.index.lock().get_mut(&key) {
            indexed.used = clock::unix_nanos();
        }
        let path = self.file(key);
        match read_token(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            result => result.map(Some).map_err(failed("read", &path)),
        }
    }

    /// Reads the copy that [`Self::remove`] has kept.
    pub(super) fn read_removed(&self, key: AccountKey) -> Option<String> {
        read_token(&self.file(key).with_extension(REMOVED)).ok()
    }

    /// Stores a token whose `exp` is `expires`, with `written` as the time of the file, and forgets an earlier
    /// deletion. If `is_durable`, it survives a power failure.
    pub(super) fn write(
        &self,
        key: AccountKey,
        (token, expires): (&str, i64),
        written: i64,
        capacity: Capacity,
        is_durable: bool,
    ) -> Result<(), DirectoryError> {
        while let Some(victim) = self.victim(key, capacity)? {
            self.remove(victim, false)?;
        }
        let (temporary, path) = (self.path.join(format!("{key}.tmp")), self.file(key));
        replace(&path, &temporary, (token, written), is_durable)?;
        // The index changes last, so that a push that failed can be repeated.
        if is_durable {
            sync(&self.path)?;
        }
        self.index.lock().insert(key, Indexed::new(token, expires, written));
        remove_if_present(&self.deletion_file(key))
    }

    fn deletion_file(&self, key: AccountKey) -> PathBuf {
        self.path.join(DELETIONS).join(key.as_str())
    }

    /// Durably records the signed request that deletes these accounts, and its time in Unix nanoseconds.
    pub(super) fn record_deletion(
        &self,
        keys: &[AccountKey],
        request: &str,
        time: i64,
    ) -> Result<(), DirectoryError> {
        let Some((first, others)) = keys.split_first() else { return Ok(()) };
        let directory = self.path.join(DELETIONS);
        DirBuilder::new()
            .recursive(true)
            .mode(0o750)
            .create(&directory)
            .map_err(failed("create", &directory))?;
        let (original, temporary) = (self.deletion_file(*first), directory.join("tmp"));
        replace(&original, &temporary, (request, time), true)?;
        // A request lists all its accounts, so copies would take quadratic space.
        for path in others.iter().filter(|key| *key != first).map(|key| self.deletion_file(*key)) {
            remove_if_present(&path)?;
            if fs::hard_link(&original, &path).is_err() {
                replace(&path, &temporary, (request, time), true)?;
            }
        }
        sync(&directory).and_then(|()| sync(&self.path))
    }

    /// The request that deleted an account, and its time. A stored JWT overrides it.
    pub(super) fn deletion(&self, key: AccountKey) -> Result<Option<(String, i64)>, DirectoryError> {
        let path = self.deletion_file(key);
        if self.contains(key) {
            return Ok(None);
        }
        match read_token(&path).and_then(|request| Ok((request, modified(&path)?))) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            result => result.map(Some).map_err(failed("read", &path)),
        }
    }

    /// The account to remove before `key` can be stored.
    fn victim(&self, key: AccountKey, capacity: Capacity) -> Result<Option<AccountKey>, DirectoryError> {
        let index = self.index.lock();
        let (Capacity::Refuse(limit) | Capacity::Evict(limit)) = capacity;
        if (index.len() as u64) < limit || index.contains_key(&key) {
            return Ok(None);
        }
        let now = clock::unix_seconds();
        let victim = match capacity {
            Capacity::Refuse(_) => index.iter().find(|(_, indexed)| indexed.is_expired(now)),
            Capacity::Evict(_) => index.iter().min_by_key(|(_, indexed)| indexed.used),
        };
        victim.map(|(key, _)| Some(*key)).ok_or(DirectoryError::Full(limit))
    }

    /// Removes an account's file durably. With `keep_copy`, it is renamed to `<key>.jwt.deleted`.
    pub(super) fn remove(&self, key: AccountKey, keep_copy: bool) -> Result<(), DirectoryError> {
        let path = self.file(key);
        let result =
            if keep_copy { fs::rename(&path, path.with_extension(REMOVED)) } else { fs::remove_file(&path) };
        match result {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            result => result.map_err(failed("remove", &path))?,
        }
        self.index.lock().remove(&key);
        sync(&self.path)
    }

    /// The stored accounts, in order.
    pub(super) fn keys(&self, with_expired: bool) -> Vec<AccountKey> {
        let (index, now) = (self.index.lock(), clock::unix_seconds());
        index
            .iter()
            .filter(|(_, indexed)| with_expired || !indexed.is_expired(now))
            .map(|(key, _)| *key)
            .collect()
    }

    /// The accounts whose files were written more than `age` ago.
    pub(super) fn older_than(&self, age: Duration) -> Vec<AccountKey> {
        let limit = clock::unix_nanos().saturating_sub(i64::try_from(age.as_nanos()).unwrap_or(i64::MAX));
        self.index.lock().iter().filter(|(_, indexed)| indexed.written < limit).map(|(key, _)| *key).collect()
    }

    /// The XOR of the tokens' hashes. Expired tokens are left out, because nats-server removes them.
    pub(super) fn hash(&self) -> Hash {
        let (mut sum, now) = (Hash::default(), clock::unix_seconds());
        for indexed in self.index.lock().values().filter(|indexed| !indexed.is_expired(now)) {
            sum.iter_mut().zip(indexed.hash).for_each(|(sum, byte)| *sum ^= byte);
        }
        sum
    }
}

fn read_token(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(jwt::creds::jwt(&text_file::decode(&bytes)).to_owned())
}

/// A file's modification time, in Unix nanoseconds.
fn modified(path: &Path) -> io::Result<i64> {
    let age = fs::metadata(path)?.modified()?.duration_since(UNIX_EPOCH);
    Ok(age.ok().and_then(|age| i64::try_from(age.as_nanos()).ok()).unwrap_or(0))
}

/// Replaces a file by renaming `temporary`. `time` becomes its modification time.
fn replace(
    path: &Path,
    temporary: &Path,
    (text, time): (&str, i64),
    is_durable: bool,
) -> Result<(), DirectoryError> {
    let write = || {
        let mut file =
            OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(temporary)?;
        file.write_all(text.as_bytes())?;
        // Some network file systems refuse this. The time of the write is then a late approximation.
        if let Err(error) = file.set_modified(UNIX_EPOCH + Duration::from_nanos(time.try_into().unwrap_or(0)))
        {
            tracing::debug!("Cannot set the time of {}: {error}", path.display());
        }
        if is_durable {
            file.sync_all()?;
        }
        fs::rename(temporary, path)
    };
    // The first error is the one to report.
    write().inspect_err(|_| drop(fs::remove_file(temporary))).map_err(failed("write", path))
}

fn remove_if_present(path: &Path) -> Result<(), DirectoryError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result.map_err(failed("remove", path)),
    }
}

fn sync(directory: &Path) -> Result<(), DirectoryError> {
    File::open(directory).and_then(|directory| directory.sync_all()).map_err(failed("sync", directory))
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> DirectoryError {
    move |source| DirectoryError::Io { action, path: path.to_owned(), source }
}
