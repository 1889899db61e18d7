//! `myelin backup list`.

use std::collections::BTreeSet;

use backup::{Archive, Cluster, Manifest, Point, PointName, StreamDir};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use jetstream::api_time;
use store::Timestamp;

use super::clock;
use super::error::Error;
use super::options::List;
use super::reader;
use crate::command::output::{Progress, size, table};
use crate::command::print;
use crate::loader::Loader;

const PARALLEL_STREAMS: usize = 16;

/// Shows what it can read. An unreadable object fails the command at its end.
#[derive(Default)]
struct Lister {
    unreadable: Option<backup::Error>,
    dirs: Vec<StreamDir>,
}

pub(super) async fn run(loader: &dyn Loader, options: &List) -> Result<(), Error> {
    let repository = options.storage.open(loader)?;
    let mut ids = backup::clusters(&repository).await?;
    ids.retain(|id| options.cluster_id.is_none_or(|wanted| wanted == *id));
    if ids.is_empty() {
        let cluster =
            options.cluster_id.map_or_else(|| "any cluster".to_owned(), |id| format!("cluster {id}"));
        return Err(Error::Failed(format!(
            "{} has no backup of {cluster}; check the URL",
            repository.url("")
        )));
    }
    let mut lister = Lister::default();
    for id in ids {
        let cluster = Cluster { repository: repository.with_plain_objects(), id };
        print(&format!("Cluster {id} at {}", repository.url(&id.to_string())));
        lister.show_backups(&cluster).await?;
        lister.show_streams(&cluster, options).await?;
        print("");
    }
    reader::require_all(&options.streams, &lister.dirs)?;
    lister.unreadable.map_or(Ok(()), |error| Err(error.into()))
}

impl Lister {
    fn readable<T>(&mut self, result: Result<T, backup::Error>) -> Option<T> {
        result.map_err(|error| self.unreadable.get_or_insert(error)).ok()
    }

    async fn show_backups(&mut self, cluster: &Cluster) -> Result<(), Error> {
        let (now, mut rows) = (Timestamp(clock::unix_nanos()), Vec::new());
        for hold in cluster.holds().await?.iter().filter(|hold| hold.until > now) {
            let name = self.readable(cluster.hold_name(hold).await).unwrap_or_else(|| "?".to_owned());
            rows.push([name, api_time(hold.time).to_string(), api_time(hold.until).to_string()]);
        }
        table(["BACKUP", "TIME", "KEPT UNTIL"], rows);
        Ok(())
    }

    async fn show_streams(&mut self, cluster: &Cluster, options: &List) -> Result<(), Error> {
        let current = match cluster.lists().await?.last() {
            Some(list) => self.readable(cluster.read_list(*list).await),
            None => None,
        };
        let current: Option<BTreeSet<_>> = current.map(|streams| streams.into_iter().collect());
        let dirs = reader::stream_dirs(cluster, &options.streams).await?;
        let mut found = stream::iter(&dirs).map(|dir| read(cluster, dir)).buffered(PARALLEL_STREAMS);
        let (mut progress, mut streams, mut all_points) = (Progress::new(), Vec::new(), Vec::new());
        while let Some((dir, points, manifest)) = found.try_next().await? {
            progress.show(format!("Read {} of {} streams", streams.len(), dirs.len()));
            let (Some(first), Some(last), Some(manifest)) = (points.first(), points.last(), manifest) else {
                continue;
            };
            let [name, messages, bytes, note] = match self.readable(manifest) {
                Some(Manifest { stream, state, .. }) => {
                    let is_gone = current.as_ref().is_some_and(|current| !current.contains(&stream));
                    let note = if is_gone { "not in the newest list" } else { "" };
                    [stream.to_string(), state.messages.to_string(), size(state.bytes), note.to_owned()]
                }
                None => [dir.as_str(), "?", "?", "unreadable"].map(str::to_owned),
            };
            if !options.streams.is_empty() {
                all_points
                    .extend(points.iter().map(|point| [name.clone(), api_time(point.time).to_string()]));
            }
            let [first, last] = [first, last].map(|point| api_time(point.time).to_string());
            streams.push([name, messages, bytes, points.len().to_string(), first, last, note]);
        }
        drop(found);
        table(["STREAM", "MESSAGES", "SIZE", "POINTS", "OLDEST", "NEWEST", ""], streams);
        table(["STREAM", "RESTORE POINT"], all_points);
        self.dirs.extend(dirs);
        Ok(())
    }
}

type Found<'a> = (&'a StreamDir, Vec<PointName>, Option<Result<Manifest, backup::Error>>);

/// A stream's points, and the content of the newest.
async fn read<'a>(cluster: &Cluster, dir: &'a StreamDir) -> Result<Found<'a>, backup::Error> {
    let points = cluster.repository.list(dir).await?.points;
    let Some(name) = points.last().copied() else { return Ok((dir, points, None)) };
    let archive = Archive::open(&cluster.repository, &Point { dir: dir.clone(), name }).await;
    Ok((dir, points, Some(archive.map(|archive| archive.manifest))))
}
