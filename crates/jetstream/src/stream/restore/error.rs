//! The errors of a restore.

use std::ops::Range;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::decode::DecodeError;
use store::stream::Error as StoreError;

use crate::snapshot;

/// Largest JSON document in an archive. A consumer with a million pending acks needs this much.
pub(super) const DOCUMENT_BYTES_MAX: usize = 64 << 20;

/// Why a restore failed.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// Myelin's additions to the state entry cannot be read.
    #[error("field \"myelin\" of the backup's state is invalid: {0}; remove it, or take the backup again")]
    Extras(serde_json::Error),
    /// A general API error, such as an exceeded limit.
    #[error("{}", .0.description)]
    Refused(ApiError),
    /// The archive is malformed.
    #[error(transparent)]
    Archive(#[from] snapshot::Error),
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The first entry is not the stream's state.
    #[error("expected state.json first")]
    StateFirst,
    /// The state cannot be read.
    #[error("error in state.json: {0}")]
    State(DecodeError),
    /// The state has an invalid sequence range.
    #[error("error in state.json: sequences {} to {} are not a valid range", .0.start, .0.end)]
    Range(Range<u64>),
    /// A JSON document is too large.
    #[error("entry of {size} bytes exceeds {DOCUMENT_BYTES_MAX} bytes")]
    TooLarge {
        /// Its size.
        size: usize,
    },
    /// The archive has fewer consumers than its state announces.
    #[error("expected consumer, found {found:?}")]
    ConsumerExpected {
        /// Name of the entry.
        found: String,
    },
    /// A consumer cannot be created.
    #[error("{what} consumer {name:?}: {reason}")]
    Consumer {
        /// The step that failed.
        what: &'static str,
        /// The consumer's name.
        name: String,
        /// The cause.
        reason: String,
    },
    /// A consumer lacks a part.
    #[error("consumer {name:?} is missing {part}")]
    ConsumerPart {
        /// The consumer's name.
        name: String,
        /// The missing field.
        part: &'static str,
    },
    /// An entry among the messages has no sequence.
    #[error("expected message sequence")]
    SequenceExpected,
    /// A message is invalid.
    #[error("message sequence {sequence} {problem}")]
    Message {
        /// Its sequence.
        sequence: u64,
        /// The fault.
        problem: &'static str,
    },
    /// A message is larger than this server could have stored.
    #[error("message sequence {sequence} exceeds maximum payload size; raise max_payload to {size}")]
    MessageSize {
        /// Its sequence.
        sequence: u64,
        /// Bytes of its headers and body.
        size: usize,
    },
    /// The stream's indexes do not fit into memory or onto the disk.
    #[error("{}", .0.description)]
    Overhead(ApiError),
    /// The archive ended early.
    #[error("EOF")]
    Truncated,
}

impl RestoreError {
    /// The error for the client.
    pub fn answer(&self) -> ApiError {
        match self {
            Self::Refused(error) => error.clone(),
            other => ErrorCode::STREAM_RESTORE.because(other),
        }
    }
}

impl From<ErrorCode> for RestoreError {
    fn from(code: ErrorCode) -> Self {
        Self::Refused(code.into())
    }
}
