//! S2's stream format, which compresses links between servers, stream backups and the OCSP cache.
//!
//! The [`Packer`] and the [`Unpacker`] are incremental, and hold at most one block.

mod block;
mod crc;
mod frame;
mod search;

pub use frame::{Effort, Packer, Unpacker};

/// Why an S2 stream cannot be read.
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
}
