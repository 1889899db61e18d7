//! The catalogue's snapshot on disk. A single server cannot fetch it from peers, so it is stored twice.
//!
//! The copy may be outdated, because releases before cluster version 4 do not write it. The WAL then lacks the
//! entries that follow it, which recovery checks as for any snapshot.

use std::io::ErrorKind;

use store::state_file::{self, Kind};

use crate::catalogue::{Catalogue, DecodeError, RaftState};
use crate::storage::layout::{CATALOGUE, Storage};

const COPY: Kind<'static> = Kind { name: "catalogue-copy", ..CATALOGUE };
/// The last file that was replaced by the copy. It may describe streams that an outdated copy lacks.
const DAMAGED: &str = "catalogue.damaged";

#[derive(Debug, thiserror::Error)]
pub(super) enum CatalogueError {
    /// Peers can supply what is missing.
    #[error("{0}")]
    Damaged(String),
    #[error("{0}; make the file readable for the server's user")]
    Denied(state_file::Error),
    /// The data is intact, but this release cannot read it.
    #[error(transparent)]
    Unreadable(#[from] DecodeError),
}

/// The snapshot in one of the two files.
pub(super) struct Saved {
    pub(super) catalogue: Catalogue,
    pub(super) raft: Option<RaftState>,
    pub(super) source: Source,
}

/// The content of the file that was used.
pub(super) struct Source {
    bytes: Vec<u8>,
    is_copy: bool,
}

impl Source {
    /// Rewrites the other file if it differs. Call this once the WAL is known to continue the snapshot.
    pub(super) fn repair(&self, storage: &Storage) {
        if self.is_copy {
            let path = storage.dir.join(CATALOGUE.name);
            tracing::warn!(
                "JetStream restores {} from its copy: it is damaged, missing or outdated",
                path.display()
            );
            let restored = match storage.disk.rename(&path, &storage.dir.join(DAMAGED)) {
                Err(error) if !error.is_not_found() => Err(error.into()),
                _ => storage.write_state(&CATALOGUE, &self.bytes),
            };
            restored.unwrap_or_else(|error| tracing::error!("JetStream catalogue: {error}"));
        } else if !storage.read_state(&COPY).is_ok_and(|copy| copy.as_ref() == Some(&self.bytes)) {
            write_copy(storage, &self.bytes);
        }
    }
}

/// Reads the snapshot, which should reach the index up to which the WAL is `released`.
pub(super) fn read(storage: &Storage, released: u64) -> Result<Option<Saved>, CatalogueError> {
    let first = read_one(storage, &CATALOGUE);
    let applied = match &first {
        Ok(Some(saved)) if saved.catalogue.applied < released => Some(saved.catalogue.applied),
        Ok(None) | Err(CatalogueError::Damaged(_)) => None,
        _ => return first,
    };
    match read_one(storage, &COPY) {
        Ok(Some(copy)) if Some(copy.catalogue.applied) > applied => Ok(Some(copy)),
        Err(error) if matches!(first, Ok(None)) => Err(error),
        _ => first,
    }
}

fn read_one(storage: &Storage, kind: &Kind<'_>) -> Result<Option<Saved>, CatalogueError> {
    let bytes = storage.read_state(kind).map_err(|error| match &error {
        state_file::Error::Disk(own) if own.source.kind() == ErrorKind::PermissionDenied => {
            CatalogueError::Denied(error)
        }
        _ => CatalogueError::Damaged(error.to_string()),
    })?;
    let Some(bytes) = bytes else { return Ok(None) };
    let (catalogue, raft) = Catalogue::decode(&bytes)?;
    Ok(Some(Saved { catalogue, raft, source: Source { bytes, is_copy: kind.name == COPY.name } }))
}

pub(crate) fn write(storage: &Storage, bytes: &[u8]) -> Result<(), state_file::Error> {
    storage.write_state(&CATALOGUE, bytes).inspect(|()| write_copy(storage, bytes))
}

/// A failure is only logged, so that a nearly full disk can still release its WAL.
fn write_copy(storage: &Storage, bytes: &[u8]) {
    storage.write_state(&COPY, bytes).unwrap_or_else(|error| tracing::error!("JetStream catalogue: {error}"));
}
