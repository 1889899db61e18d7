//! File storage for a stream's messages.
//!
//! Each stream has a directory. Append-only **blocks** (`<n>.blk`) hold messages in chunks. Each closed block
//! has an **index** (`<n>.idx`). The **`checkpoint`** file records the durable state: the length of each
//! block, the deleted messages, the applied log index, and named items. In an encrypted stream, `key` holds
//! the wrapped key for the other files. A large stream also has **runs** (`<n>.run`), which index many blocks.
//!
//! Appends and deletions exist only in memory and in unsynced block tails until a checkpoint job has synced
//! the blocks, written the indexes of newly closed blocks, and appended its record. Only then are blocks
//! removed or compacted, and erased messages overwritten. Opening discards everything that the last record
//! does not cover, except for messages that the WAL refers to (see `write_ahead`).
//!
//! The modules are layers, which `docs/architecture.md` describes.
//!
//! The tests check these invariants after random operations:
//!
//! - The counters equal the sums over all blocks.
//! - Blocks are in order and share no sequence.
//! - The subject index agrees with the messages.
//! - Every block except the last has a live message.

mod blocks;
mod checkpoint;
mod files;
mod format;
mod query;
mod recovery;
mod runs;
mod store;

pub use files::block_file::WriteBack;
pub use files::cache::Cache;
pub use files::closing_disk::ClosingDisk;
pub use files::cold::ColdRead;
pub use files::missing::has_returned_block;
pub use files::options::{
    BLOCK_BYTES_MAX, BLOCK_BYTES_MIN, BUSY_BYTES_DEFAULT, FileOptions, References, SharedDirSync,
};
pub use files::reference::{Reference, ReferenceReader, WrittenAhead};
pub use files::shared::CHECKPOINT;
pub use files::space::Space;
pub use format::chunk::Compression;
pub use store::FileStore;
