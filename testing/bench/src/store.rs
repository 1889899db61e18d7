//! A server's store directory, seen from outside: its size on disk, and its pages in the cache.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::{Context, Result};
use rustix::fs::{Advice, fadvise, major, minor, syncfs};

/// The unit of `st_blocks`, and of the counters of a device.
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

/// The space allocated to the blocks of all streams.
pub(crate) fn block_space(directory: &Path) -> Result<u64> {
    Ok(streams(directory)?.map(|stream| stream.blocks).sum())
}

/// The number of files.
pub(crate) fn file_count(directory: &Path) -> Result<u64> {
    let mut count = 0;
    visit_files(directory, &mut |_, _| {
        count += 1;
        Ok(())
    })
    .with_context(|| directory.display().to_string())?;
    Ok(count)
}

/// The space allocated to the files of one stream.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StreamSpace {
    pub(crate) blocks: u64,
    /// Myelin's indexes of blocks, or nats-server's `index.db`.
    pub(crate) indexes: u64,
    /// Myelin's subject index.
    pub(crate) runs: u64,
}

/// The space of the stream that has the most in blocks.
pub(crate) fn largest_stream(directory: &Path) -> Result<StreamSpace> {
    let largest = streams(directory)?.max_by_key(|stream| stream.blocks).filter(|stream| stream.blocks > 0);
    largest.with_context(|| format!("no blocks in {}", directory.display()))
}

fn streams(directory: &Path) -> Result<impl Iterator<Item = StreamSpace>> {
    let mut streams = BTreeMap::<_, StreamSpace>::new();
    visit_files(directory, &mut |path, metadata| {
        let stream = streams.entry(path.parent().map(Path::to_owned)).or_default();
        let bytes = metadata.blocks() * BLOCK_BYTES;
        match path.extension().and_then(|extension| extension.to_str()) {
            Some("blk") => stream.blocks += bytes,
            Some("idx" | "db") => stream.indexes += bytes,
            Some("run") => stream.runs += bytes,
            _ => {}
        }
        Ok(())
    })
    .with_context(|| directory.display().to_string())?;
    Ok(streams.into_values())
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

/// Writes out the directory's file system, and returns the bytes that its device has written so far.
pub(crate) fn flush_device(directory: &Path) -> Result<u64> {
    syncfs(File::open(directory)?)?;
    let device = fs::metadata(directory)?.dev();
    let counters = fs::read_to_string(format!("/sys/dev/block/{}:{}/stat", major(device), minor(device)))
        .with_context(|| {
            format!("{} is not on a block device; set TMPDIR or --volume-mib", directory.display())
        })?;
    let sectors: u64 = counters.split_ascii_whitespace().nth(6).unwrap_or_default().parse()?;
    Ok(sectors * BLOCK_BYTES)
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
