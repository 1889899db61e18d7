//! Reassembles a `STREAM.IMPORT` request that is too large for one message.
//!
//! The leader buffers at most one request per stream. The buffer counts as working memory and as usage of the
//! account, and is dropped when no part has arrived for the batch timeout.
//!
//! A request fails with 10062 if it is too large, or 10002 at the account's limit. It cannot hold a consumer
//! with a `dead_letter_subject`.

use std::sync::Arc;

use api::ApiError;
use api::error::jetstream::{ErrorCode, MAX_PAYLOAD};
use api::jetstream::staging::Import;
use api::jetstream::stream::{Storage, StreamConfig};
use budget::{Permit, Purpose};
use store::Timestamp;

use crate::limits::{AccountUsage, Limits};

/// A request may have twice `max_payload`, for the encoding, and this much more.
const EXTRA_BYTES: usize = 1 << 20;

/// The unfinished request of one stream, if there is one.
#[derive(Debug, Default)]
pub(super) struct ImportParts(Option<Box<Buffer>>);

#[derive(Debug)]
struct Buffer {
    id: u64,
    text: String,
    deadline: Timestamp,
    working_memory: Permit,
    account: Arc<AccountUsage>,
    storage: Storage,
    replicas: usize,
}

impl ImportParts {
    /// Returns the complete request, or `None` while parts are missing. An error discards the earlier parts.
    pub(super) fn join(
        &mut self,
        import: Import,
        payload_max: usize,
        config: &StreamConfig,
        limits: &Limits,
        now: Timestamp,
    ) -> Result<Option<Import>, ApiError> {
        let Import::Part { id, offset, total, text } = import else { return Ok(Some(import)) };
        let total_max = payload_max.saturating_mul(2).saturating_add(EXTRA_BYTES);
        let mut buffer = match self.0.take() {
            _ if total > total_max => {
                let reason = format_args!("import of {total} bytes exceeds {total_max}; raise {MAX_PAYLOAD}");
                return Err(ErrorCode::STREAM_RESTORE.because(reason));
            }
            _ if offset == 0 => Box::new(Buffer::new(id, config, limits)),
            Some(buffer) if buffer.id == id && buffer.text.len() == offset => buffer,
            _ => {
                let reason = format_args!("part at offset {offset} is out of order or late; start again");
                return Err(ErrorCode::STREAM_RESTORE.because(reason));
            }
        };
        buffer.push(&text);
        if buffer.text.len() >= total {
            return serde_json::from_str(&buffer.text)
                .map_err(|error| ErrorCode::INVALID_JSON.because(error));
        }
        if limits.account_exceeded(buffer.storage, buffer.replicas, 0) {
            return Err(ErrorCode::ACCOUNT_RESOURCES_EXCEEDED.into());
        }
        if limits.waiting_exceeded() {
            let reason = format_args!("no memory for an import of {total} bytes; raise max_working_memory");
            return Err(ErrorCode::STREAM_RESTORE.because(reason));
        }
        buffer.deadline = now.saturating_add(limits.server.batch.timeout);
        self.0 = Some(buffer);
        Ok(None)
    }

    pub(super) fn poll_timeout(&self) -> Option<Timestamp> {
        self.0.as_ref().map(|buffer| buffer.deadline)
    }

    pub(super) fn handle_timeout(&mut self, now: Timestamp) {
        self.0.take_if(|buffer| buffer.deadline <= now);
    }

    pub(super) fn clear(&mut self) {
        self.0 = None;
    }
}

impl Buffer {
    fn new(id: u64, config: &StreamConfig, limits: &Limits) -> Self {
        Self {
            id,
            text: String::new(),
            deadline: Timestamp::default(),
            working_memory: limits.permit(Purpose::Clients),
            account: Arc::clone(&limits.account_usage),
            storage: config.storage,
            replicas: usize::try_from(config.num_replicas).unwrap_or(1).max(1),
        }
    }

    fn push(&mut self, part: &str) {
        // Spare capacity would be memory that is not charged.
        self.text.reserve_exact(part.len());
        self.text.push_str(part);
        self.working_memory.add(part.len());
        self.account.tier(self.replicas).used.replace(self.storage, 0, part.len() as u64);
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        self.account.tier(self.replicas).used.replace(self.storage, self.text.len() as u64, 0);
    }
}
