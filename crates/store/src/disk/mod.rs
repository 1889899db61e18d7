//! The file system interface of the store, implemented by real and simulated disks.
//!
//! A crash may lose, tear or reorder writes until `File::sync` returns. It may undo the creation, renaming or
//! removal of a name until `Disk::sync_dir` of its directory returns. After a failed sync the file's contents
//! on disk are unknown, even if a later sync succeeds, so the caller must stop using the file.

pub mod fault;
pub mod os;
pub mod reserve;
mod spare_inodes;

use std::fmt;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The system, or this process, has too many open files. `io::ErrorKind` has no name for these.
const ENFILE: i32 = 23;
const EMFILE: i32 = 24;

/// The operation that an [`Error`] is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// [`Disk::open`].
    Open,
    /// [`Disk::create_dir_all`].
    CreateDirectory,
    /// [`Disk::list`].
    List,
    /// [`Disk::rename`].
    Rename,
    /// [`Disk::remove_file`].
    Remove,
    /// [`Disk::remove_dir_all`].
    RemoveDirectory,
    /// The first half of [`Disk::sync_dir`], which needs a file descriptor.
    OpenDirectory,
    /// The second half of [`Disk::sync_dir`].
    SyncDirectory,
    /// [`Disk::free_space`].
    FreeSpace,
    /// [`File::read_at`].
    Read,
    /// [`File::write_at`].
    Write,
    /// [`File::sync`] or [`File::write_out`].
    Sync,
    /// [`File::set_len`].
    SetLength,
    /// [`File::allocate`].
    Reserve,
    /// [`File::len`].
    Measure,
    /// Making a path absolute.
    Resolve,
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Open => "open",
            Self::CreateDirectory => "create directory",
            Self::List => "list",
            Self::Rename => "rename",
            Self::Remove => "remove",
            Self::RemoveDirectory => "remove directory",
            Self::OpenDirectory => "open directory",
            Self::SyncDirectory => "sync directory",
            Self::FreeSpace => "get free space of",
            Self::Read => "read",
            Self::Write => "write",
            Self::Sync => "sync",
            Self::SetLength => "set length of",
            Self::Reserve => "reserve",
            Self::Measure => "measure",
            Self::Resolve => "resolve",
        })
    }
}

/// An I/O error with its operation and path.
#[derive(Debug, thiserror::Error)]
#[error("{action} {}: {source}", path.display())]
pub struct Error {
    /// The operation that failed.
    pub action: Action,
    /// The file or directory.
    pub path: PathBuf,
    /// The operating system's error.
    pub source: io::Error,
}

/// Result of a disk operation.
pub type Result<T> = std::result::Result<T, Error>;

/// How a file is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Open {
    /// Opens an existing file for reading.
    Read,
    /// Opens an existing file for reading and writing.
    Write,
    /// Creates a file for reading and writing. Fails if it exists.
    Create,
}

/// An open file. Reads and writes are positional, so one handle can be shared.
pub trait File: fmt::Debug + Send + Sync {
    /// Fills `buffer` from `offset` on. Returns the bytes read, fewer only at the end of the file.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<usize>;
    /// Like `read_at`, but returns `None` if the file system reports that the read would wait for the device.
    fn read_cached(&self, buffer: &mut [u8], offset: u64) -> Result<Option<usize>> {
        self.read_at(buffer, offset).map(Some)
    }
    /// Starts loading a range into the page cache without waiting for it, where the system can. It is only a hint.
    fn prefetch(&self, _range: Range<u64>) {}
    /// Writes all of `bytes` at `offset`, growing the file if needed. They are not durable until `sync`.
    fn write_at(&self, bytes: &[u8], offset: u64) -> Result<()>;
    /// Makes all earlier writes and the length durable (`fdatasync`).
    fn sync(&self) -> Result<()>;
    /// Sends a range's writes to the device and waits for them, where the system can. That shortens the next
    /// `sync`, but makes nothing durable. An error counts as a failed sync.
    fn write_out(&self, _range: Range<u64>) -> Result<()> {
        Ok(())
    }
    /// Truncates the file, or extends it with zeros.
    fn set_len(&self, len: u64) -> Result<()>;
    /// Preallocates space without changing the contents. If the file system lacks support, the existing
    /// bytes are read into memory and written back, so no other write may run meanwhile.
    fn allocate(&self, len: u64) -> Result<()>;
    /// Length in bytes.
    fn len(&self) -> Result<u64>;
    /// Whether the length is zero.
    fn is_empty(&self) -> Result<bool> {
        Ok(self.len()? == 0)
    }
}

/// A file system.
pub trait Disk: fmt::Debug + Send + Sync {
    /// Opens a file.
    fn open(&self, path: &Path, how: Open) -> Result<Arc<dyn File>>;
    /// Creates a directory and its missing ancestors. An existing directory is not an error.
    fn create_dir_all(&self, path: &Path) -> Result<()>;
    /// Names in a directory, sorted. An error of kind `NotFound` if there is no such directory.
    fn list(&self, path: &Path) -> Result<Vec<String>>;
    /// Atomically replaces `to` with `from`.
    fn rename(&self, from: &Path, to: &Path) -> Result<()>;
    /// Removes a file.
    fn remove_file(&self, path: &Path) -> Result<()>;
    /// Removes a directory and its contents. A missing directory is not an error.
    fn remove_dir_all(&self, path: &Path) -> Result<()>;
    /// Makes creations, renames and removals in the directory durable.
    fn sync_dir(&self, path: &Path) -> Result<()>;
    /// The available bytes, if the file system reports them.
    fn free_space(&self, path: &Path) -> Result<Option<u64>>;
}

impl Error {
    /// An error of `action` on `path`.
    pub fn new(action: Action, path: &Path, source: io::Error) -> Self {
        Self { action, path: path.to_owned(), source }
    }

    /// Whether the file or directory does not exist.
    pub fn is_not_found(&self) -> bool {
        self.source.kind() == io::ErrorKind::NotFound
    }

    /// Whether the disk is full or a quota is exceeded.
    pub fn is_full(&self) -> bool {
        is_full(&self.source)
    }

    /// Whether the operation was to change a file or directory, or to make a change durable.
    pub fn is_write(&self) -> bool {
        match self.action {
            Action::CreateDirectory
            | Action::Rename
            | Action::Remove
            | Action::RemoveDirectory
            | Action::SyncDirectory
            | Action::Write
            | Action::Sync
            | Action::SetLength
            | Action::Reserve => true,
            Action::Open
            | Action::List
            | Action::OpenDirectory
            | Action::FreeSpace
            | Action::Read
            | Action::Measure
            | Action::Resolve => false,
        }
    }

    /// Whether the operation may be repeated once space or file descriptors are available. A sync never may:
    /// the kernel can drop the pages that it failed to write.
    pub fn is_transient(&self) -> bool {
        is_shortage(&self.source) && !matches!(self.action, Action::Sync | Action::SyncDirectory)
    }

    /// Whether the operation may be repeated once another file has been closed.
    pub fn lacks_descriptor(&self) -> bool {
        self.is_transient() && !self.is_full()
    }
}

/// A cloneable summary of the error that stopped the WAL or a stream, for reporting to later callers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The error message.
    pub reason: Arc<str>,
    /// The disk is full or a quota is exceeded.
    pub is_full: bool,
    /// Space or file descriptors ran out, so reopening may succeed later.
    pub is_shortage: bool,
    /// The cause is an error of the operating system.
    pub is_io: bool,
}

impl Failure {
    /// Summarises an error, looking for an I/O error among its causes.
    pub fn of(error: &dyn std::error::Error) -> Self {
        let mut causes = std::iter::successors(error.source(), |cause| cause.source());
        let cause = causes.find_map(|cause| cause.downcast_ref::<io::Error>());
        Self {
            reason: error.to_string().into(),
            is_full: cause.is_some_and(is_full),
            is_shortage: cause.is_some_and(is_shortage),
            is_io: cause.is_some(),
        }
    }
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

fn is_shortage(error: &io::Error) -> bool {
    is_full(error) || matches!(error.raw_os_error(), Some(ENFILE | EMFILE))
}
