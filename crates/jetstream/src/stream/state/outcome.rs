//! What the application of a command returns.

use store::stream::Error as StoreError;

use crate::command::CommandError;

/// The result of a command. If the command is paused, the result holds once it has finished.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Stored,
    /// No consumer of an interest stream wanted the message, so only its sequence was used.
    Unwanted,
    /// The message's sequence was in use already.
    SequenceUsed,
    Skipped,
    OriginFollowed,
    Noted,
    Deleted {
        /// Its sequence, if the message is erased.
        erased: Option<u64>,
    },
    NotFound {
        sequence: u64,
    },
    Expired,
    UnneededRemoved,
    Purged {
        messages_before: u64,
    },
    Updated,
    Imported,
    /// A consumer was created or updated.
    ConsumerConfigured {
        id: u64,
    },
    ConsumerReset {
        id: u64,
        sequence: u64,
    },
    ConsumerDeleted,
    /// A consumer's deliveries and acks were recorded.
    ConsumerAdvanced,
    /// The progress of a fast batch was recorded.
    BatchAdvanced,
}

/// Why a committed command could not be applied. The state is undefined afterwards.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ApplyError {
    #[error(transparent)]
    Command(#[from] CommandError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("configuration in a command cannot be read: {0}")]
    Config(#[from] serde_json::Error),
    #[error("command of consumer {id}: {reason}")]
    Consumer { id: u64, reason: String },
}
