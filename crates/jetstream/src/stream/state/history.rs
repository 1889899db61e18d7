//! The stages of a stream's life that affect checkpoints and the API. They only advance.

/// Whether a stream has applied a log entry, and whether it holds more than its configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum History {
    /// No entry is applied, and the configuration comes from the local catalogue.
    New,
    /// Only configurations were applied. The catalogue is enough to create the stream again.
    Configured,
    /// No entry is applied, but the stream has files, a backup's contents or a part of its first entry.
    Seeded,
    /// Entries were applied, and a restart needs the checkpoint or the log.
    Active,
}

impl History {
    pub(crate) fn is_before_first_entry(self) -> bool {
        matches!(self, Self::New | Self::Seeded)
    }

    /// Whether the stream consists of its configuration only.
    pub(crate) fn is_bare(self) -> bool {
        matches!(self, Self::New | Self::Configured)
    }

    /// Records a change other than of the configuration.
    #[inline]
    pub(crate) fn note_content(&mut self) {
        *self = match self {
            Self::New | Self::Seeded => Self::Seeded,
            Self::Configured | Self::Active => Self::Active,
        };
    }

    /// Records that an entry is completely applied.
    pub(super) fn note_entry(&mut self) {
        *self = match self {
            Self::New | Self::Configured => Self::Configured,
            Self::Seeded | Self::Active => Self::Active,
        };
    }
}

/// How a stream that never had a message reports its first sequence. nats-server makes the same distinction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FirstSequence {
    /// As zero.
    Implicit,
    /// As one, because the stream was purged or restored.
    Explicit,
}
