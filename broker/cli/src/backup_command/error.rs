//! The failures of `myelin backup`.

use std::io;
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error(transparent)]
    Backup(#[from] backup::Error),
    #[error("cannot write {0:?}: {1}")]
    Write(PathBuf, io::Error),
    #[error("interrupted")]
    Interrupted,
    /// The text includes the remedy.
    #[error("{0}")]
    Failed(String),
}
