//! Finds and reads restore points, for the actions that need only the bucket.

use std::time::Duration;

use api::jetstream::backup::StreamSelection;
use backup::{Archive, Cluster, Error, Selection, StreamDir};
use bytes::Bytes;
use jetstream::{api_time, timestamp};
use store::Timestamp;

use super::clock;
use super::options::Source;
use crate::command::output::printable;
use crate::command::print;
use crate::loader::Loader;

/// A long download survives an outage of this many pauses.
const RETRIES_MAX: u32 = 12;
const RETRY_PAUSE: Duration = Duration::from_secs(5);

pub(super) async fn open_cluster(
    loader: &dyn Loader,
    source: &Source,
) -> Result<Cluster, super::error::Error> {
    let repository = source.storage.open(loader)?;
    let id = match source.cluster_id {
        Some(id) => id,
        None => backup::source_cluster(&repository, None).await?,
    };
    Ok(Cluster { repository, id })
}

/// The restore points that the flags ask for, and an error for each stream that a named backup has lost.
pub(super) async fn select(cluster: &Cluster, source: &Source) -> Result<(Selection, Vec<Error>), Error> {
    let now = Timestamp(clock::unix_nanos());
    let moment = match (source.moment.time, &source.moment.backup) {
        (Some(time), _) => timestamp(time),
        (None, Some(name)) => cluster.time_of(name, now).await?,
        (None, None) => Selection::LATEST,
    };
    let mut names: Vec<_> =
        source.streams.iter().map(|own| (own.account.as_str(), own.name.as_str())).collect();
    names.sort_unstable();
    names.dedup();
    let mut selection = match names.is_empty() {
        true => Selection::all(cluster, moment, now).await?,
        false => Selection::named(cluster, moment, now, &names).await?,
    };
    let lost = if source.moment.backup.is_some() { selection.take_lost(cluster) } else { Vec::new() };
    print(&format!("Cluster {} as of {}", cluster.id, api_time(moment.min(now))));
    for stream in &selection.skipped {
        print(&format!("Skipped, with no restore point yet: {}", printable(&stream.to_string())));
    }
    for note in &selection.notes {
        print(&format!("Note: {}", printable(note)));
    }
    Ok((selection, lost))
}

/// The selection's questions, each with its stream.
pub(super) fn questions(selection: &Selection) -> impl Iterator<Item = String> {
    selection.questions.iter().map(|(number, question)| {
        let (account, name, _) = &selection.points[*number];
        printable(&format!("stream {account}/{name}: {question}"))
    })
}

/// The directories of the named streams, or of all if none is named.
pub(super) async fn stream_dirs(
    cluster: &Cluster,
    names: &[StreamSelection],
) -> Result<Vec<StreamDir>, Error> {
    let mut dirs = cluster.stream_dirs().await?;
    dirs.retain(|dir| names.is_empty() || names.iter().any(|own| dir.is_named(&own.account, &own.name)));
    Ok(dirs)
}

/// Fails for a named stream that is in none of the directories.
pub(super) fn require_all(names: &[StreamSelection], dirs: &[StreamDir]) -> Result<(), Error> {
    match names.iter().find(|own| !dirs.iter().any(|dir| dir.is_named(&own.account, &own.name))) {
        Some(StreamSelection { account, name, .. }) => Err(Error::NotFound(format!(
            "the backup has no stream {name:?} of account {account:?}; `myelin backup list` shows the streams"
        ))),
        None => Ok(()),
    }
}

pub(super) async fn next_chunk(archive: &mut Archive) -> Result<Option<Bytes>, Error> {
    for _ in 0..RETRIES_MAX {
        match archive.next().await {
            Err(error) if error.is_transient() => print(&format!("Retrying: {error}")),
            result => return result,
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    archive.next().await
}
