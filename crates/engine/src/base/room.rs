//! How much a server can still store, which limits what the leaders of its replicas accept.
//!
//! A follower cannot refuse an entry. If a majority ran out of space, the stream could not even commit the acks and
//! purges that would free some.
//!
//! A leader counts all that its server has stored since a follower's last heartbeat against that follower's
//! room.

use api::jetstream::stream::Storage;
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
