//! The failures of `myelin backup`.

use crate::command::export::ExportError;

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error(transparent)]
    Backup(#[from] backup::Error),
    #[error(transparent)]
    Export(#[from] ExportError),
    #[error("interrupted")]
    Interrupted,
    /// The text includes the remedy.
    #[error("{0}")]
    Failed(String),
}
