//! The formats of stream backups: an `archive` of entries, compressed in S2 frames by [`codec::s2`].
//!
//! Readers and writers are incremental, and hold at most one entry and one block. nats-server before 2.15
//! wrote tar archives, which `legacy` reads.

pub mod archive;
pub mod document;
pub mod extras;
pub(crate) mod legacy;

pub use archive::{Entry, Reader};
pub use codec::s2::{Effort, Packer, Unpacker};

/// Why an archive cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The compression is damaged.
    #[error(transparent)]
    S2(#[from] codec::s2::Error),
    /// The magic bytes are missing.
    #[error("not a stream backup: expected a NATSARC1 archive or a tar archive that starts with meta.inf")]
    Format,
    /// A file in a tar backup cannot be used.
    #[error("{file:?} in the tar backup: {reason}")]
    Tar {
        /// Its path.
        file: String,
        /// The problem.
        reason: String,
    },
    /// An entry has invalid lengths.
    #[error("archive: invalid archive stream")]
    Entry,
}
