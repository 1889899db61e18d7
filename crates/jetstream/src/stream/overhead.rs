//! Refuses messages whose indexes would not fit into memory or onto the disk.
//!
//! The API counts a message as nats-server does, which for small messages is a fraction of their real cost. Only
//! the leader checks the real cost, before it proposes, so replicas stay identical.

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::stream::{Discard, Storage};

use super::Stream;
use crate::limits::Limits;

/// Overhead assumed for each message in flight, which no index holds yet.
const IN_FLIGHT_BYTES: u64 = 96;
/// Subjects that a file stream may always have, so that another stream cannot stop it.
const SUBJECTS_FREE: u64 = 128;

const NO_MEMORY: &str = "stream indexes and memory streams have used up the server's memory; remove messages, \
                         lower max_bytes, use fewer subjects, or raise the memory limit";
const NO_SPACE: &str = "messages, indexes and message ids have reached the storage limit; remove messages, \
                        lower max_bytes, shorten duplicate_window, or enlarge the volume";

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
        if self.replaces_a_message(subject, size) {
            return Ok(());
        }
        let error = ApiError::from(ErrorCode::INSUFFICIENT_RESOURCES);
        Err(ApiError { description: format!("{}: {reason}", error.description), ..error })
    }

    /// Whether the stream's own limits remove an older message for this one, so that its indexes do not grow.
    fn replaces_a_message(&self, subject: &[u8], size: u64) -> bool {
        let (config, state) = (&self.facts.config, self.store.state());
        // Message ids outlive their messages, so replacing a message does not free their disk space.
        if state.messages == 0 || config.storage == Storage::File && self.dedupe.disk_bytes() > 0 {
            return false;
        }
        let reaches = |count: u64, limit: i64| limit > 0 && count >= limit.unsigned_abs();
        let known = self.store.subject_state(subject);
        if known.as_ref().is_some_and(|known| reaches(known.messages, config.max_msgs_per_subject)) {
            return true;
        }
        let is_full = reaches(state.messages, config.max_msgs)
            // Much smaller messages would replace each old one with several.
            || reaches(state.bytes + size - 1, config.max_bytes) && is_most_of(size, state.bytes / state.messages);
        // A new subject replaces another only if few messages share one.
        config.discard == Discard::Old
            && is_full
            && (known.is_some() || is_most_of(state.subjects, state.messages))
    }

    /// In a file stream, only new subjects and TTLs take memory.
    fn grows_index(&self, subject: &[u8], has_ttl: bool) -> bool {
        has_ttl || self.store.state().subjects >= SUBJECTS_FREE && self.store.subject_state(subject).is_none()
    }
}

fn is_most_of(part: u64, whole: u64) -> bool {
    part >= whole - whole / 4
}
