//! The formats of stream backups: an `archive` of entries, compressed in S2 frames by `frame`.
//!
//! Readers and writers are incremental, and hold at most one entry and one block. nats-server before 2.15
//! wrote tar archives, which `legacy` reads.

pub mod archive;
mod block;
mod crc;
pub mod document;
pub mod frame;
pub(crate) mod legacy;
mod search;

pub use archive::{Entry, Reader};
pub use frame::{Effort, Packer, Unpacker};

/// Why an archive cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A frame has an invalid length, kind or position.
    #[error("damaged S2 stream: {reason}")]
    Frame {
        /// The fault, with its values.
        reason: String,
    },
    /// A block is damaged.
    #[error("damaged S2 block of {size} bytes: {reason}")]
    Block {
        /// Its size as stored.
        size: usize,
        /// The fault.
        reason: &'static str,
    },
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
