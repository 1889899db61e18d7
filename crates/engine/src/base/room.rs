//! How much a server can still store, which limits what the leaders of its replicas accept.
//!
//! A follower cannot refuse an entry. If a majority ran out of space, the stream could not even commit the acks and
//! purges that would free some.
//!
//! A leader counts all that its server has stored since a follower's last heartbeat against that follower's
//! room.

use api::jetstream::stream::Storage;
use jetstream::Stream;
use serde::{Deserialize, Serialize};

/// Bytes of messages, for each storage type.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Room {
    file: u64,
    memory: u64,
}

/// Unlimited, for a release that does not report its room.
impl Default for Room {
    fn default() -> Self {
        Self::new(|_| u64::MAX)
    }
}

impl Room {
    pub(crate) fn new(bytes: impl Fn(Storage) -> u64) -> Self {
        Self { file: bytes(Storage::File), memory: bytes(Storage::Memory) }
    }

    pub(crate) fn get(self, storage: Storage) -> u64 {
        match storage {
            Storage::File => self.file,
            Storage::Memory => self.memory,
        }
    }
}

/// What one replica of a stream takes on its server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Footprint {
    /// The bytes of its messages, which count against the limit of its storage type.
    pub(crate) bytes: u64,
    /// The bytes that count against the memory budget.
    pub(crate) memory: u64,
}

impl Footprint {
    pub(crate) fn of(stream: &Stream) -> Self {
        Self { bytes: stream.state().bytes, memory: stream.view().memory_bytes() }
    }

    /// What it takes beyond a copy that is partly there.
    pub(crate) fn beyond(self, present: Self) -> Self {
        Self {
            bytes: self.bytes.saturating_sub(present.bytes),
            memory: self.memory.saturating_sub(present.memory),
        }
    }

    /// Its memory with room for the copies of indexes that checkpoints and catch-ups make.
    pub(crate) fn memory_with_copies(self, storage: Storage) -> u64 {
        self.memory.saturating_add(if storage == Storage::File { self.memory / 2 } else { 0 })
    }
}
