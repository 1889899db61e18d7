//! Refuses messages whose indexes would not fit into memory or onto the disk.
//!
//! The API counts a message as nats-server does, which for small messages is a fraction of their real cost. Only
//! the leader checks the real cost, before it proposes, so replicas stay identical.

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::stream::Storage;

use super::Stream;
use crate::limits::Limits;

/// Overhead assumed for each message in flight, which no index holds yet.
const IN_FLIGHT_BYTES: u64 = 96;
/// Subjects that a file stream may always have, so that another stream cannot stop it.
const SUBJECTS_FREE: u64 = 128;

const NO_MEMORY: &str = "stream indexes and memory streams have used up the server's memory; remove messages, \
                         use fewer subjects, or raise the memory limit";
const NO_SPACE: &str = "messages, indexes and message ids have reached the storage limit; remove messages, \
                        shorten duplicate_window, or enlarge the volume";

impl Stream {
    /// Checks a message of `size` bytes, as the API counts them.
    pub(super) fn check_overhead(
        &self,
        limits: &Limits,
        subject: &[u8],
        size: u64,
        has_ttl: bool,
    ) -> Result<(), ApiError> {
        let in_flight = self.flights.messages() * IN_FLIGHT_BYTES;
        let ahead = self.flights.bytes() + size + in_flight;
        let reason = match self.facts.config.storage {
            Storage::Memory if limits.index_memory_exceeded(ahead) => NO_MEMORY,
            Storage::File if ahead > limits.indexed_room(Storage::File) => NO_SPACE,
            Storage::File
                if limits.index_memory_exceeded(in_flight + subject.len() as u64)
                    && self.grows_index(subject, has_ttl) =>
            {
                NO_MEMORY
            }
            _ => return Ok(()),
        };
        let error = ApiError::from(ErrorCode::INSUFFICIENT_RESOURCES);
        Err(ApiError { description: format!("{}: {reason}", error.description), ..error })
    }

    /// In a file stream, only new subjects and TTLs take memory.
    fn grows_index(&self, subject: &[u8], has_ttl: bool) -> bool {
        has_ttl || self.store.state().subjects >= SUBJECTS_FREE && self.store.subject_state(subject).is_none()
    }
}
