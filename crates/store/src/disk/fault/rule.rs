//! Fault injection rules: the operation, path, timing and effect.

use std::path::Path;

/// Input/output error.
pub const EIO: i32 = 5;
/// No space left on device.
pub const ENOSPC: i32 = 28;
/// Read-only file system.
pub const EROFS: i32 = 30;

/// Kinds of operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// Opening a file that exists.
    Open,
    /// Creating a file.
    Create,
    /// Reading.
    Read,
    /// Writing and setting the length.
    Write,
    /// Syncing a file.
    Sync,
    /// Listing a directory.
    List,
    /// Creating a directory.
    CreateDirectory,
    /// Renaming.
    Rename,
    /// Removing files and directories.
    Remove,
    /// Syncing a directory.
    SyncDirectory,
}

impl Operation {
    /// Whether the operation modifies the disk.
    pub(super) fn is_change(self) -> bool {
        !matches!(self, Self::Open | Self::Read | Self::List)
    }
}

/// The effect of a fault on an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// The operation fails with this `errno`. A failed sync drops the data that it should have written.
    Fail(i32),
    /// The operation reports success and does nothing, like a lost write or an ignored sync.
    Ignore,
    /// A read returns half of the bytes. A write stores half of them and fails with [`EIO`]. Other operations
    /// just fail.
    Partial,
    /// A write lands this many bytes after its offset.
    Misdirect(u64),
    /// The operation panics, as a bug in the calling code would.
    Panic,
}

/// An injected fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    /// The operation to match.
    pub operation: Operation,
    /// A substring of the paths to match; empty for all.
    pub path: String,
    /// The number of matching operations to skip first.
    pub after: u64,
    /// The number of matching operations to affect after those.
    pub times: u64,
    /// The effect on them.
    pub effect: Effect,
}

impl Rule {
    /// A rule that hits every operation of a kind from now on.
    #[must_use]
    pub fn new(operation: Operation, effect: Effect) -> Self {
        Self { operation, path: String::new(), after: 0, times: u64::MAX, effect }
    }

    /// Restricts the rule to paths that contain `path`.
    #[must_use]
    pub fn at(self, path: &str) -> Self {
        Self { path: path.to_owned(), ..self }
    }

    /// Skips this many matching operations first.
    #[must_use]
    pub fn after(self, after: u64) -> Self {
        Self { after, ..self }
    }

    /// Restricts the rule to one operation.
    #[must_use]
    pub fn once(self) -> Self {
        Self { times: 1, ..self }
    }

    /// Counts a matching operation, and returns the effect if one is due.
    pub(super) fn hit(&mut self, operation: Operation, path: &Path) -> Option<Effect> {
        if self.operation != operation || !path.to_string_lossy().contains(&self.path) {
            return None;
        }
        if self.after > 0 {
            self.after -= 1;
            return None;
        }
        self.times = self.times.checked_sub(1)?;
        Some(self.effect)
    }
}
