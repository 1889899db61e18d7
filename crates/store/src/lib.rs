//! JetStream storage: the shared write-ahead log (WAL), stream blocks and indexes, consumer state, and
//! recovery.
//!
//! The crate is synchronous and reads no clock: the caller chooses the thread and passes in the time. Only
//! `disk::os` accesses files.
//!
//! The WAL is synced before anything is acknowledged. A stream's checkpoint records the log index up to which
//! its blocks are synced, and their contents at that point. Opening a stream restores its last checkpoint,
//! and the WAL is replayed on top.

mod buffer;
pub mod crypt;
pub mod disk;
pub mod record;
pub mod state_file;
pub mod stream;
mod time;
pub mod wal;

pub use time::Timestamp;
