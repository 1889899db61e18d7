//! Directories in the format of `nats backup`. One is written under another name, and gets its own once it is complete.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use api::jetstream::stream::{StreamConfig, StreamState};
use serde_json::json;

use super::output::printable;
use super::terminal::print;

/// The file with a stream's messages and consumers.
pub(crate) const ARCHIVE: &str = "stream.arc.s2";

#[derive(Debug, thiserror::Error)]
pub(crate) enum ExportError {
    #[error("{0:?} exists; name a new directory")]
    Exists(PathBuf),
    #[error("cannot write {0:?}: {1}")]
    Write(PathBuf, io::Error),
}

/// A directory that is removed when it is dropped, unless it is finished.
pub(crate) struct Partial<'a> {
    pub(crate) path: PathBuf,
    target: &'a Path,
}

impl<'a> Partial<'a> {
    pub(crate) fn create(target: &'a Path) -> Result<Self, ExportError> {
        let name = target.file_name().filter(|_| target.symlink_metadata().is_err());
        let name = name.ok_or_else(|| ExportError::Exists(target.to_owned()))?;
        let path = target.with_file_name(format!("{}.partial-{:08x}", name.display(), rand::random::<u32>()));
        target.parent().map_or(Ok(()), fs::create_dir_all).map_err(writing(target))?;
        // The messages are not encrypted here.
        DirBuilder::new().mode(0o700).create(&path).map_err(writing(target))?;
        Ok(Self { path, target })
    }

    pub(crate) fn finish(self) -> Result<(), ExportError> {
        // This replaces at most an empty directory that has appeared meanwhile.
        fs::rename(&self.path, self.target).map_err(writing(self.target))
    }
}

impl Drop for Partial<'_> {
    fn drop(&mut self) {
        match fs::remove_dir_all(&self.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                print(&format!("Cannot remove the incomplete {:?}: {error}", self.path));
            }
            _ => {}
        }
    }
}

/// Writes `backup.json`. It raises the limits that were lowered below the stream's content, because nats-server
/// refuses such an archive.
pub(crate) fn write_description(
    dir: &Path,
    stream: &str,
    mut config: StreamConfig,
    state: &StreamState,
    largest_message: i32,
) -> Result<(), ExportError> {
    let report = |field: &str, old: i64, new: i64| {
        let stream = printable(stream);
        print(&format!("Raised {field} of {stream} from {old} to {new}; lower it again after the restore."));
    };
    if (1..largest_message).contains(&config.max_msg_size) {
        report("max_msg_size", config.max_msg_size.into(), largest_message.into());
        config.max_msg_size = largest_message;
    }
    if (1..state.consumer_count).contains(&config.max_consumers) {
        report("max_consumers", config.max_consumers, state.consumer_count);
        config.max_consumers = state.consumer_count;
    }
    let (path, document) =
        (dir.join("backup.json"), format!("{:#}\n", json!({"config": config, "state": state})));
    let mut file = File::create_new(&path).map_err(writing(&path))?;
    file.write_all(document.as_bytes()).and_then(|()| file.sync_all()).map_err(writing(&path))
}

pub(crate) fn writing(path: &Path) -> impl FnOnce(io::Error) -> ExportError {
    move |error| ExportError::Write(path.to_owned(), error)
}
