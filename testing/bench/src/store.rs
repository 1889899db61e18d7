//! A server's store directory, seen from outside: its size on disk, and its pages in the cache.

use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::{Context, Result};
use rustix::fs::{Advice, fadvise};

/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

/// The space allocated to all files, as `du` counts it.
pub(crate) fn disk_space(directory: &Path) -> Result<u64> {
    let mut bytes = 0;
    visit_files(directory, &mut |_, metadata| {
        bytes += metadata.blocks() * BLOCK_BYTES;
        Ok(())
    })
    .with_context(|| directory.display().to_string())?;
    Ok(bytes)
}

/// Drops the files from the page cache. This needs no privilege and leaves other files cached.
pub(crate) fn evict(directory: &Path) -> Result<()> {
    visit_files(directory, &mut |path, _| {
        let file = File::open(path)?;
        // The kernel drops only clean pages.
        file.sync_data()?;
        Ok(fadvise(&file, 0, None, Advice::DontNeed)?)
    })
    .with_context(|| directory.display().to_string())
}

fn visit_files(
    directory: &Path,
    visit: &mut impl FnMut(&Path, &Metadata) -> io::Result<()>,
) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let visited = fs::symlink_metadata(&path).and_then(|metadata| {
            if metadata.is_dir() { visit_files(&path, visit) } else { visit(&path, &metadata) }
        });
        match visited {
            // A running server may remove a file at any time.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            other => other?,
        }
    }
    Ok(())
}
