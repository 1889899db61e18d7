//! `myelin backup export`.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;

use backup::{Archive, Cluster, Manifest, Point, Selection};
use sha2::{Digest as _, Sha256};

use super::error::Error;
use super::options::Export;
use super::reader;
use crate::command::export::{ARCHIVE, Partial, write_description, writing};
use crate::command::output::{Progress, counted, size};
use crate::command::print;
use crate::loader::Loader;

/// File systems allow 255 bytes, and a shortened name gets a hash.
const NAME_BYTES_MAX: usize = 200;

pub(super) async fn run(loader: &dyn Loader, options: &Export) -> Result<(), Error> {
    let directory = &options.directory;
    let partial = Partial::create(directory)?;
    let cluster = reader::open_cluster(loader, &options.source).await?;
    let (selection, lost) = reader::select(&cluster, &options.source).await?;
    if let Some(error) = lost.into_iter().next() {
        return Err(error.into());
    }
    if !selection.questions.is_empty() {
        return Err(Error::Failed(Vec::from_iter(reader::questions(&selection)).join("\n")));
    }
    let (Selection { points, .. }, mut progress) = (selection, Progress::new());
    for (done, (account, name, point)) in points.iter().enumerate() {
        let show = |archive: &Archive| {
            let (bytes_done, bytes) = (size(archive.bytes_done), size(archive.manifest.segment_bytes()));
            progress.show(format!(
                "Exported {done} of {} streams; {account}/{name}: {bytes_done} of {bytes}",
                points.len()
            ));
        };
        write_stream(&cluster, point, &partial.path.join(component(account)), name, show).await?;
    }
    partial.finish()?;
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
    let path = dir.join(ARCHIVE);
    let mut file = File::create_new(&path).map_err(writing(&path))?;
    while let Some(chunk) = reader::next_chunk(&mut archive).await? {
        file.write_all(&chunk).map_err(writing(&path))?;
        show(&archive);
    }
    file.sync_all().map_err(writing(&path))?;
    let largest = archive.largest_message().try_into().unwrap_or(i32::MAX);
    let Manifest { stream, config, state, .. } = &archive.manifest;
    Ok(write_description(&dir, &stream.to_string(), config.clone(), state, largest)?)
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
