//! The real file system. No other module of the core crates accesses files.
//!
//! Reads and writes are positional, `sync` is `fdatasync`, and a directory is opened in order to sync it. The
//! standard library lacks a few operations, so the caller supplies those as [`Calls`].

use std::fs;
use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{Action, Disk, Error, File, Open, Result};

/// Only the owner may read stored messages.
pub const FILE_MODE: u32 = 0o600;
const DIRECTORY_MODE: u32 = 0o700;

/// Platform file operations that the caller supplies. A missing one does nothing or returns `None`, as the
/// traits allow.
#[derive(Debug, Clone, Copy, Default)]
pub struct Calls {
    /// Preallocates the first bytes of a file without changing its length (`fallocate` with
    /// `FALLOC_FL_KEEP_SIZE`).
    pub reserve: Option<fn(BorrowedFd<'_>, u64) -> io::Result<()>>,
    /// Bytes that this process can still write to the file system of a path (`statvfs`).
    pub free_space: Option<fn(&Path) -> io::Result<u64>>,
    /// Reads from the page cache, or fails with `WouldBlock` (`preadv2` with `RWF_NOWAIT`).
    pub read_cached: Option<ReadAt>,
    /// Starts loading a range into the page cache (`posix_fadvise` with `POSIX_FADV_WILLNEED`).
    pub prefetch: Option<fn(BorrowedFd<'_>, Range<u64>)>,
    /// Stops reads from updating a file's access time, for which they could wait for the journal (`O_NOATIME`).
    pub keep_access_time: Option<fn(BorrowedFd<'_>)>,
    /// Writes the dirty pages of a range and waits for them (`sync_file_range`).
    pub write_out: Option<WriteOut>,
}

type ReadAt = fn(BorrowedFd<'_>, &mut [u8], u64) -> io::Result<usize>;
type WriteOut = fn(BorrowedFd<'_>, Range<u64>) -> io::Result<()>;

/// The operating system's file system.
#[derive(Debug, Clone, Copy, Default)]
pub struct OsDisk {
    calls: Calls,
}

impl OsDisk {
    /// A disk that uses only the standard library.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// A disk that also uses the given platform operations.
    #[must_use]
    pub fn with_calls(calls: Calls) -> Self {
        Self { calls }
    }
}

/// Adds the action and path to an I/O error.
trait At<T> {
    fn at(self, action: Action, path: &Path) -> Result<T>;
}

impl<T> At<T> for io::Result<T> {
    fn at(self, action: Action, path: &Path) -> Result<T> {
        self.map_err(|source| Error::new(action, path, source))
    }
}

impl Disk for OsDisk {
    fn open(&self, path: &Path, how: Open) -> Result<Arc<dyn File>> {
        let mut options = fs::OpenOptions::new();
        options.read(true).write(how != Open::Read).create_new(how == Open::Create).mode(FILE_MODE);
        let file = options.open(path).at(Action::Open, path)?;
        self.calls.keep_access_time.iter().for_each(|call| call(file.as_fd()));
        Ok(Arc::new(OsFile { file, path: path.to_owned(), calls: self.calls }))
    }

    fn create_dir_all(&self, path: &Path) -> Result<()> {
        fs::DirBuilder::new()
            .recursive(true)
            .mode(DIRECTORY_MODE)
            .create(path)
            .at(Action::CreateDirectory, path)
    }

    fn list(&self, path: &Path) -> Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(path).at(Action::List, path)? {
            let name = entry.at(Action::List, path)?.file_name();
            names.push(name.to_string_lossy().into_owned());
        }
        names.sort_unstable();
        Ok(names)
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        fs::rename(from, to).at(Action::Rename, from)
    }

    fn remove_file(&self, path: &Path) -> Result<()> {
        fs::remove_file(path).at(Action::Remove, path)
    }

    fn remove_dir_all(&self, path: &Path) -> Result<()> {
        match fs::remove_dir_all(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result.at(Action::RemoveDirectory, path),
        }
    }

    fn sync_dir(&self, path: &Path) -> Result<()> {
        #[allow(clippy::disallowed_types, reason = "this module implements file access")]
        let directory = fs::File::open(path).at(Action::OpenDirectory, path)?;
        directory.sync_all().at(Action::SyncDirectory, path)
    }

    fn free_space(&self, path: &Path) -> Result<Option<u64>> {
        let Some(call) = self.calls.free_space else { return Ok(None) };
        call(path).map(Some).at(Action::FreeSpace, path)
    }
}

#[derive(Debug)]
struct OsFile {
    #[allow(clippy::disallowed_types, reason = "this module implements file access")]
    file: fs::File,
    path: PathBuf,
    calls: Calls,
}

impl OsFile {
    /// Allocates the first bytes of a sparse file by writing them back.
    fn fill_holes(&self, len: u64) -> io::Result<()> {
        let metadata = self.file.metadata()?;
        let len = len.min(metadata.len());
        if metadata.blocks() * 512 >= len {
            return Ok(());
        }
        let mut bytes = vec![0; len as usize];
        self.file.read_exact_at(&mut bytes, 0)?;
        self.file.write_all_at(&bytes, 0)?;
        self.file.sync_data()
    }
}

impl File for OsFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<usize> {
        let mut filled = 0;
        while filled < buffer.len() {
            match self.file.read_at(&mut buffer[filled..], offset + filled as u64) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error).at(Action::Read, &self.path),
            }
        }
        Ok(filled)
    }

    fn read_cached(&self, buffer: &mut [u8], offset: u64) -> Result<Option<usize>> {
        let mut filled = 0;
        while let Some(call) = self.calls.read_cached.filter(|_| filled < buffer.len()) {
            match call(self.file.as_fd(), &mut buffer[filled..], offset + filled as u64) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(None),
                // The file system may lack support, and Linux 5.9 and 5.10 can report a false end of the file.
                Ok(0) | Err(_) => break,
                Ok(count) => filled += count,
            }
        }
        self.read_at(&mut buffer[filled..], offset + filled as u64).map(|rest| Some(filled + rest))
    }

    fn prefetch(&self, range: Range<u64>) {
        if let Some(call) = self.calls.prefetch {
            call(self.file.as_fd(), range);
        }
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> Result<()> {
        self.file.write_all_at(bytes, offset).at(Action::Write, &self.path)
    }

    fn sync(&self) -> Result<()> {
        self.file.sync_data().at(Action::Sync, &self.path)
    }

    fn write_out(&self, range: Range<u64>) -> Result<()> {
        self.calls
            .write_out
            .map_or(Ok(()), |call| call(self.file.as_fd(), range).at(Action::Sync, &self.path))
    }

    fn set_len(&self, len: u64) -> Result<()> {
        self.file.set_len(len).at(Action::SetLength, &self.path)
    }

    fn allocate(&self, len: u64) -> Result<()> {
        let Some(call) = self.calls.reserve else { return Ok(()) };
        match call(self.file.as_fd(), len) {
            Err(error) if matches!(error.kind(), io::ErrorKind::Unsupported) => {
                self.fill_holes(len).at(Action::Reserve, &self.path)
            }
            result => result.at(Action::Reserve, &self.path),
        }
    }

    fn len(&self) -> Result<u64> {
        self.file.metadata().map(|metadata| metadata.len()).at(Action::Measure, &self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_and_writes_are_positional() {
        let directory = tempfile::tempdir().unwrap();
        let disk = OsDisk::new();
        let path = directory.path().join("a/b/file");
        disk.create_dir_all(path.parent().unwrap()).unwrap();
        disk.create_dir_all(path.parent().unwrap()).unwrap();
        let file = disk.open(&path, Open::Create).unwrap();
        file.write_at(b"world", 6).unwrap();
        file.write_at(b"hello ", 0).unwrap();
        file.sync().unwrap();
        disk.sync_dir(path.parent().unwrap()).unwrap();
        let mut buffer = [0; 16];
        let reader = disk.open(&path, Open::Read).unwrap();
        assert_eq!(reader.read_at(&mut buffer, 0).unwrap(), 11);
        assert_eq!(&buffer[..11], b"hello world");
        assert_eq!(reader.read_at(&mut buffer, 8).unwrap(), 3);
        assert_eq!(reader.read_at(&mut buffer, 99).unwrap(), 0);
        assert_eq!(reader.write_at(b"x", 0).unwrap_err().action, Action::Write);
        file.set_len(20).unwrap();
        file.allocate(100).unwrap();
        assert_eq!(reader.len().unwrap(), 20);
        assert_eq!(reader.read_at(&mut buffer, 4).unwrap(), 16);
        assert_eq!(&buffer, b"o world\0\0\0\0\0\0\0\0\0");
    }

    #[test]
    fn names_are_created_once_listed_renamed_and_removed() {
        let directory = tempfile::tempdir().unwrap();
        let disk = OsDisk::new();
        let at = |name: &str| directory.path().join(name);
        for name in ["c", "a", "b"] {
            disk.open(&at(name), Open::Create).unwrap();
        }
        let again = disk.open(&at("a"), Open::Create).unwrap_err();
        assert_eq!(again.source.kind(), io::ErrorKind::AlreadyExists);
        disk.rename(&at("a"), &at("c")).unwrap();
        assert_eq!(disk.list(directory.path()).unwrap(), ["b", "c"]);
        disk.remove_file(&at("b")).unwrap();
        assert!(disk.remove_file(&at("b")).unwrap_err().is_not_found());
        assert!(disk.open(&at("b"), Open::Write).unwrap_err().is_not_found());
        assert!(disk.list(&at("none")).unwrap_err().is_not_found());
        disk.create_dir_all(&at("d/e")).unwrap();
        disk.remove_dir_all(&at("d")).unwrap();
        disk.remove_dir_all(&at("d")).unwrap();
        assert_eq!(disk.list(directory.path()).unwrap(), ["c"]);
    }

    #[test]
    fn files_and_directories_are_private() {
        use std::os::unix::fs::PermissionsExt;
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        OsDisk::new().create_dir_all(&at("a/b")).unwrap();
        OsDisk::new().open(&at("a/b/file"), Open::Create).unwrap();
        let modes =
            ["a", "a/b", "a/b/file"].map(|name| at(name).metadata().unwrap().permissions().mode() & 0o777);
        assert_eq!(modes, [0o700, 0o700, 0o600]);
    }

    #[test]
    fn platform_calls_are_used_when_supplied() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(OsDisk::new().free_space(directory.path()).unwrap(), None);
        let refuse: fn(BorrowedFd<'_>, u64) -> io::Result<()> = |_, len| {
            if len > 10 {
                Err(io::ErrorKind::StorageFull.into())
            } else {
                Err(io::ErrorKind::Unsupported.into())
            }
        };
        let disk = OsDisk::with_calls(Calls {
            reserve: Some(refuse),
            free_space: Some(|_| Ok(7)),
            ..Calls::default()
        });
        assert_eq!(disk.free_space(directory.path()).unwrap(), Some(7));
        let file = disk.open(&directory.path().join("f"), Open::Create).unwrap();
        file.allocate(10).unwrap();
        assert!(file.allocate(11).unwrap_err().is_full());
    }
}
