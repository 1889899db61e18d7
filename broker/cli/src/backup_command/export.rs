//! `myelin backup export`. The directory is written under another name, and gets its own once it is complete.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use backup::{Archive, Cluster, Manifest, Point, Selection};
use serde_json::json;
use sha2::{Digest as _, Sha256};

use super::error::Error;
use super::options::Export;
use super::output::{Progress, counted, printable, size};
use super::reader;
use crate::command::print;
use crate::loader::Loader;

/// File systems allow 255 bytes, and a shortened name gets a hash.
const NAME_BYTES_MAX: usize = 200;

/// A directory that is removed when it is dropped, unless it has been renamed.
struct Partial(PathBuf);

pub(super) async fn run(loader: &dyn Loader, options: &Export) -> Result<(), Error> {
    let directory = &options.directory;
    let name = directory.file_name().filter(|_| directory.symlink_metadata().is_err());
    let name = name.ok_or_else(|| Error::Failed(format!("{directory:?} exists; name a new directory")))?;
    let cluster = reader::open_cluster(loader, &options.source).await?;
    let (Selection { points, .. }, lost) = reader::select(&cluster, &options.source).await?;
    if let Some(error) = lost.into_iter().next() {
        return Err(error.into());
    }
    let partial =
        directory.with_file_name(format!("{}.partial-{:08x}", name.display(), rand::random::<u32>()));
    directory.parent().map_or(Ok(()), fs::create_dir_all).map_err(writing(directory))?;
    // The messages are not encrypted here.
    DirBuilder::new().mode(0o700).create(&partial).map_err(writing(directory))?;
    let (partial, mut progress) = (Partial(partial), Progress::new());
    for (done, (account, name, point)) in points.iter().enumerate() {
        let show = |archive: &Archive| {
            let (bytes_done, bytes) = (size(archive.bytes_done), size(archive.manifest.segment_bytes()));
            progress.show(format!(
                "Exported {done} of {} streams; {account}/{name}: {bytes_done} of {bytes}",
                points.len()
            ));
        };
        write_stream(&cluster, point, &partial.0.join(component(account)), name, show).await?;
    }
    // This replaces at most an empty directory that has appeared meanwhile.
    fs::rename(&partial.0, directory).map_err(writing(directory))?;
    print(&format!("Exported {} to {directory:?}.", counted(points.len() as u64, "stream")));
    Ok(())
}

async fn write_stream(
    cluster: &Cluster,
    point: &Point,
    account_dir: &Path,
    name: &str,
    mut show: impl FnMut(&Archive),
) -> Result<(), Error> {
    let mut archive = Archive::open(&cluster.repository, point).await?;
    if archive.manifest.config.max_msg_size > 0 {
        archive.measure_messages();
    }
    let dir = account_dir.join(component(name));
    fs::create_dir_all(account_dir).and_then(|()| fs::create_dir(&dir)).map_err(writing(&dir))?;
    let path = dir.join("stream.arc.s2");
    let mut file = File::create_new(&path).map_err(writing(&path))?;
    while let Some(chunk) = reader::next_chunk(&mut archive).await? {
        file.write_all(&chunk).map_err(writing(&path))?;
        show(&archive);
    }
    file.sync_all().map_err(writing(&path))?;
    raise_limits(&mut archive);
    let path = dir.join("backup.json");
    let document =
        format!("{:#}\n", json!({"config": archive.manifest.config, "state": archive.manifest.state}));
    let mut file = File::create_new(&path).map_err(writing(&path))?;
    file.write_all(document.as_bytes()).and_then(|()| file.sync_all()).map_err(writing(&path))
}

/// Raises the limits that were lowered below the stream's content, because nats-server refuses such an archive.
fn raise_limits(archive: &mut Archive) {
    let largest = archive.largest_message().try_into().unwrap_or(i32::MAX);
    let Manifest { stream, config, state, .. } = &mut archive.manifest;
    let report = |field: &str, old: i64, new: i64| {
        let stream = printable(&stream.to_string());
        print(&format!("Raised {field} of {stream} from {old} to {new}; lower it again after the restore."));
    };
    if (1..largest).contains(&config.max_msg_size) {
        report("max_msg_size", config.max_msg_size.into(), largest.into());
        config.max_msg_size = largest;
    }
    if (1..state.consumer_count).contains(&config.max_consumers) {
        report("max_consumers", config.max_consumers, state.consumer_count);
        config.max_consumers = state.consumer_count;
    }
}

fn writing(path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |error| Error::Write(path.to_owned(), error)
}

/// One path component for any name. Different names get different ones.
fn component(name: &str) -> String {
    let mut text = String::new();
    for own in name.chars() {
        if text.len() >= NAME_BYTES_MAX {
            let hash: String = Sha256::digest(name)[..8].iter().map(|byte| format!("{byte:02x}")).collect();
            return format!("{text}~{hash}");
        } else if own.is_alphanumeric() || "_$".contains(own) || ("-.".contains(own) && !text.is_empty()) {
            text.push(own);
        } else {
            text.extend(own.to_string().bytes().map(|byte| format!("%{byte:02X}")));
        }
    }
    if text.is_empty() { "%".to_owned() } else { text }
}

impl Drop for Partial {
    fn drop(&mut self) {
        match fs::remove_dir_all(&self.0) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                print(&format!("Cannot remove the incomplete {:?}: {error}", self.0));
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_name_becomes_one_component_of_its_own() {
        let names = ["$G", "KV_a-b", "..", "../x", "/", "%2F", "-rf", "a\\b\n", "größe", ""];
        let expected =
            ["$G", "KV_a-b", "%2E.", "%2E.%2Fx", "%2F", "%252F", "%2Drf", "a%5Cb%0A", "größe", "%"];
        assert_eq!(names.map(component), expected);
        let [first, second] = ["a", "b"].map(|end| component(&format!("{}{end}", "🙂".repeat(60))));
        assert!(first != second && first.len() <= 255, "{first}");
    }
}
