//! The policies and the placement of a stream.

use serde::{Deserialize, Serialize};

use super::policy;
use crate::optional::is_zero;

policy! {
    /// What lets a message leave a stream.
    Retention {
        /// Only the limits of the stream.
        Limits = "limits",
        /// Acknowledgement by every consumer whose filter matches.
        Interest = "interest",
        /// Acknowledgement by the one consumer whose filter matches.
        WorkQueue = "workqueue",
    }
}

policy! {
    /// What a full stream does with a new message.
    Discard {
        /// Makes room by removing the oldest.
        Old = "old",
        /// Refuses the new one.
        New = "new",
    }
}

policy! {
    /// Where messages are kept.
    Storage {
        /// On disk.
        File = "file",
        /// In memory.
        Memory = "memory",
    }
}

policy! {
    /// How blocks of a file store are packed.
    Compression {
        /// As they are.
        None = "none",
        /// With S2.
        S2 = "s2",
    }
}

policy! {
    /// When a stored message counts as stored.
    PersistMode {
        /// Before it is acknowledged.
        #[serde(alias = "")]
        Default = "default",
        /// Some time after it is acknowledged.
        Async = "async",
    }
}

/// Which servers may keep a stream.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Placement {
    /// Those of this cluster.
    #[serde(skip_serializing_if = "is_zero")]
    pub cluster: String,
    /// Those with all of these tags.
    #[serde(skip_serializing_if = "is_zero")]
    pub tags: Vec<String>,
    /// The one that should lead.
    #[serde(skip_serializing_if = "is_zero")]
    pub preferred: String,
}

impl Placement {
    /// Whether nothing is asked for.
    pub fn is_empty(&self) -> bool {
        self.cluster.is_empty() && self.tags.is_empty() && self.preferred.is_empty()
    }
}
