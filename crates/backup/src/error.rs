//! The failures of backups and restores.

use crate::bucket::BucketError;

/// A failure. Its text names the object and the remedy.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A request failed.
    #[error("cannot {operation} {object}: {cause}")]
    Request {
        /// The request's verb.
        operation: &'static str,
        /// The object's URL.
        object: String,
        /// The bucket's answer.
        cause: BucketError,
    },
    /// A needed object does not exist.
    #[error(
        "{object} is missing; recover it from the bucket's versions or choose another time, and make sure that no \
         lifecycle rule expires backup objects"
    )]
    Missing {
        /// Its URL.
        object: String,
    },
    /// A lifecycle rule has made an object unreadable.
    #[error(
        "{object} is in an archive tier; restore it from there or choose a later time, and remove that lifecycle rule"
    )]
    Archived {
        /// Its URL.
        object: String,
    },
    /// The bucket refuses to hand out an object.
    #[error("cannot read {object}: {reason}")]
    Denied {
        /// Its URL.
        object: String,
        /// The bucket's answer, with the remedy.
        reason: String,
    },
    /// An object is not what was written under its name.
    #[error("{object} is damaged: {reason}; recover it from the bucket's versions or choose another time")]
    Damaged {
        /// Its URL.
        object: String,
        /// The fault.
        reason: String,
    },
    /// None of the keys opens an object.
    #[error("{object} is encrypted with key {needed}, and {configured}; add that key to the backup key file")]
    Key {
        /// Its URL.
        object: String,
        /// The id of the key.
        needed: String,
        /// Describes the keys that were tried.
        configured: String,
    },
    /// Keys are configured, and an object was written without one.
    #[error(
        "{object} is not encrypted, so anyone with access to the bucket may have written it; choose another time, or \
         if it is from before the encryption, add the line \"unencrypted\" to the end of the backup key file"
    )]
    Unencrypted {
        /// Its URL.
        object: String,
    },
    /// A later release wrote an object.
    #[error("{object} has format version {version}, which this release cannot read; upgrade Myelin")]
    Version {
        /// Its URL.
        object: String,
        /// Its version.
        version: u8,
    },
    /// A stream that has had a fault cannot be compared with its newest point. A new one would let that expire.
    #[error(
        "the stream has had a fault, and its backup may hold lost messages, so it waits until you repair its newest \
         point or move that point's directory elsewhere: {0}"
    )]
    PossibleLoss(Box<Self>),
    /// The directory is not known to be this cluster's alone. The text has the cause.
    #[error("{0}")]
    Unclaimed(String),
    /// The bucket lacks the requested cluster, backup, time or stream. The text includes the alternatives.
    #[error("{0}")]
    NotFound(String),
    /// The local store cannot be read.
    #[error("cannot read the stream: {0}")]
    Store(#[from] store::stream::Error),
    /// The stream's state cannot be written.
    #[error("cannot back up the stream: {0}")]
    Stream(String),
}

impl Error {
    /// Whether the same request may succeed later.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Request { cause: BucketError::Unavailable(_), .. })
    }

    /// Whether a request to store an object has failed.
    pub fn is_write(&self) -> bool {
        matches!(self, Self::Request { operation: "write", .. })
    }

    /// Whether the bucket has answered, and the object is missing or unusable.
    pub fn is_unreadable(&self) -> bool {
        self.unreadable_object().is_some()
    }

    /// The URL of that object.
    pub fn unreadable_object(&self) -> Option<&str> {
        match self {
            Self::Missing { object }
            | Self::Archived { object }
            | Self::Denied { object, .. }
            | Self::Damaged { object, .. }
            | Self::Key { object, .. }
            | Self::Unencrypted { object }
            | Self::Version { object, .. } => Some(object),
            Self::Request { .. }
            | Self::PossibleLoss(_)
            | Self::Unclaimed(_)
            | Self::NotFound(_)
            | Self::Store(_)
            | Self::Stream(_) => None,
        }
    }
}
