//! Finds the restore points that a restore or export asks for.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use store::Timestamp;

use crate::cluster::{Cluster, clusters};
use crate::earlier::{Chain, Choice};
use crate::error::Error;
use crate::manifest::Manifest;
use crate::names::{ClusterId, ListName, Object, PointName, StreamDir, StreamId, show};
use crate::repository::Repository;

const PARALLEL_LISTINGS: usize = 16;
const PARALLEL_READS: usize = 8;
/// The most alternatives that an error lists.
const SHOWN_MAX: usize = 10;

/// Where a restore point is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Point {
    /// Its stream's directory.
    pub dir: StreamDir,
    /// Its name.
    pub name: PointName,
}

/// A mirror at its restore point.
#[derive(Debug)]
pub struct Mirror {
    /// The name of its origin.
    pub origin: String,
    /// Its last sequence and timestamp.
    pub last: (u64, Timestamp),
}

/// The restore points of several streams at one time.
#[derive(Debug, Default)]
pub struct Selection {
    /// Each with the account and name of its stream.
    pub points: Vec<(String, String, Point)>,
    /// Streams that existed, but had no point yet.
    pub skipped: Vec<StreamId>,
    /// For each stream that has lost messages in a fault: which point is used, and how to get the others.
    pub notes: Vec<String>,
    /// The streams for which a person has to choose, by position in `points`, which has their newest points. Each text
    /// names the competing points and the remedy.
    pub questions: BTreeMap<usize, String>,
    /// The mirrors of streams in their own accounts, by position in `points`.
    pub mirrors: BTreeMap<usize, Mirror>,
    /// Some points are from before a fault.
    has_earlier_points: bool,
    listed_at: Option<Timestamp>,
}

impl Selection {
    /// The time that selects the newest points, also those of a server whose clock was ahead. Only with it do the
    /// points from before a fault compete with them.
    pub const LATEST: Timestamp = Timestamp(i64::MAX);

    /// The earliest time that gives this selection.
    pub fn time(&self) -> Option<Timestamp> {
        self.points.iter().map(|(.., point)| point.name.time).chain(self.listed_at).max()
    }

    /// Whether a request with [`Self::time`] would have the same result.
    pub fn is_repeatable(&self) -> bool {
        !self.has_earlier_points && self.questions.is_empty()
    }

    /// Turns the skipped streams into errors. That is right for a named backup, which lists only saved streams.
    pub fn take_lost(&mut self, cluster: &Cluster) -> Vec<Error> {
        let missing = |stream: StreamId| {
            let dir = cluster.repository.url(StreamDir::new(cluster.id, &stream).as_str());
            Error::Missing { object: format!("the restore point of stream {stream} in {dir}") }
        };
        self.skipped.drain(..).map(missing).collect()
    }

    /// All streams that existed at `time`.
    pub async fn all(cluster: &Cluster, time: Timestamp, now: Timestamp) -> Result<Self, Error> {
        let lists = cluster.lists().await?;
        let Some(list) = ListName::at(&lists, time) else {
            let url = cluster.repository.url(&cluster.id.to_string());
            return Err(Error::NotFound(match lists.first() {
                Some(first) => {
                    format!("{url} has no backup at {}; it begins at {}", show(time), show(first.time))
                }
                None => format!(
                    "{url} has no backup; check the URL, or choose another cluster from `myelin backup list`"
                ),
            }));
        };
        let find = async |stream: StreamId| {
            let dir = StreamDir::new(cluster.id, &stream);
            let listing = cluster.repository.list(&dir).await?;
            Ok::<_, Error>((stream, dir, listing.point_at(time), listing.points.first().copied()))
        };
        let streams = cluster.read_list(list).await?;
        let mut found = stream::iter(streams).map(&find).buffered(PARALLEL_LISTINGS);
        let mut selection = Self { listed_at: Some(list.time), ..Self::default() };
        while let Some((stream, dir, point, first)) = found.try_next().await? {
            match (point, first) {
                (Some(name), _) => selection.points.push((stream.account, stream.name, Point { dir, name })),
                // Its earlier points have expired. Leaving it out would make the restore look complete.
                (None, Some(first)) if first.serial > 1 => {
                    return Err(too_early(&stream.account, &stream.name, time, first.time));
                }
                (None, _) => selection.skipped.push(stream),
            }
        }
        selection.read_points(&cluster.repository, time, now).await
    }

    /// The newest points up to `time` of the streams with these accounts and names, even if they were deleted by then.
    pub async fn named(
        cluster: &Cluster,
        time: Timestamp,
        now: Timestamp,
        names: &[(&str, &str)],
    ) -> Result<Self, Error> {
        let (dirs, list) = (cluster.stream_dirs().await?, ListName::at(&cluster.lists().await?, time));
        let mut selection = Self { listed_at: list.map(|list| list.time), ..Self::default() };
        let mut listed = BTreeSet::new();
        if let Some(list) = list {
            match cluster.read_list(list).await {
                Ok(streams) => listed.extend(streams.iter().map(|own| StreamDir::new(cluster.id, own))),
                // Naming the streams is the way around a bad list.
                Err(error) if error.is_unreadable() => {}
                Err(error) => return Err(error),
            }
        }
        for (account, name) in names {
            let (mut points, mut first) = (Vec::new(), None);
            for dir in dirs.iter().filter(|dir| dir.is_named(account, name)) {
                let listing = cluster.repository.list(dir).await?;
                points.extend(listing.point_at(time).map(|name| Point { dir: dir.clone(), name }));
                first = listing.points.iter().map(|point| point.time).chain(first).min();
            }
            // If several streams have had the name, the one that existed at the time comes first.
            let rank = |point: &Point| (listed.contains(&point.dir), point.name.time);
            let Some(point) = points.into_iter().max_by_key(rank) else {
                return Err(first.map_or_else(
                    || not_backed_up(cluster, account, name),
                    |first| too_early(account, name, time, first),
                ));
            };
            selection.points.push(((*account).to_owned(), (*name).to_owned(), point));
        }
        selection.read_points(&cluster.repository, time, now).await
    }

    /// Weighs the losses that the points name, and finds the mirrors.
    async fn read_points(
        mut self,
        repository: &Repository,
        time: Timestamp,
        now: Timestamp,
    ) -> Result<Self, Error> {
        let read = async |point: Point| {
            Manifest::read_if_intact(repository, &point.dir, Object::Point(point.name)).await
        };
        let points = Vec::from_iter(self.points.iter().map(|(.., point)| point.clone()));
        let mut manifests = stream::iter(points).map(&read).buffered(PARALLEL_READS);
        for number in 0..self.points.len() {
            // The restore of the stream reports a point that cannot be read.
            let Some(mut manifest) = manifests.try_next().await?.flatten() else { continue };
            if manifest.loss.is_some() {
                let dir = self.points[number].2.dir.clone();
                let chain = Chain { repository, dir: &dir, newest: &manifest, now };
                manifest = self.weigh(number, &chain, time == Self::LATEST).await?.unwrap_or(manifest);
            }
            if let Some(mirror) = manifest.config.mirror.filter(|mirror| mirror.external.is_none()) {
                let last = (manifest.state.last_seq, jetstream::timestamp(manifest.state.last_ts));
                self.mirrors.insert(number, Mirror { origin: mirror.name, last });
            }
        }
        Ok(self)
    }

    /// Adds the note or the question about one stream's losses. If it selects an earlier point, it returns that.
    async fn weigh(
        &mut self,
        number: usize,
        chain: &Chain<'_>,
        is_default: bool,
    ) -> Result<Option<Manifest>, Error> {
        let mut earlier = chain.read(&chain.repository.list(chain.dir).await?.points).await?;
        let choice = if is_default { chain.choose(&earlier).await? } else { Choice::Newest };
        let (account, name, point) = &mut self.points[number];
        let mut others = Vec::new();
        let (side, manifest) = match choice {
            Choice::Newest => ("after", None),
            Choice::Earlier(position) => {
                let chosen = earlier.remove(position);
                others.push(std::mem::replace(&mut point.name, chosen.name));
                self.has_earlier_points = true;
                ("before", chosen.manifest)
            }
            Choice::Ask(offers) => {
                self.questions.insert(number, question(point.name, &offers));
                return Ok(None);
            }
        };
        others.extend(earlier.iter().filter(|own| own.has_lost_messages).map(|own| own.name));
        let times = Vec::from_iter(others.iter().take(SHOWN_MAX).map(|own| show(own.time).to_string()));
        if !times.is_empty() {
            self.notes.push(format!(
                "stream {account}/{name} lost messages in a fault, and the selected point is from {side} the loss \
                 ({}); for its other messages, restore a copy with the time {}",
                show(point.name.time),
                times.join(" or ")
            ));
        }
        Ok(manifest)
    }
}

fn question(newest: PointName, offers: &[(PointName, u64)]) -> String {
    let describe = |(name, lost): &(PointName, u64)| {
        format!(
            "the point with the time {} has up to {lost} lost messages but not the later changes",
            show(name.time)
        )
    };
    format!(
        "it lost messages in a fault and has changed since, so you have to choose: the newest point has the time {}, \
         and {}. Restore this stream by name with one of these times, and a copy of it with the other",
        show(newest.time),
        Vec::from_iter(offers.iter().take(SHOWN_MAX).map(describe)).join(", and ")
    )
}

fn too_early(account: &str, name: &str, time: Timestamp, first: Timestamp) -> Error {
    Error::NotFound(format!(
        "stream {name:?} of account {account:?} has no restore point at {}; its oldest is from {}",
        show(time),
        show(first)
    ))
}

fn not_backed_up(cluster: &Cluster, account: &str, name: &str) -> Error {
    Error::NotFound(format!(
        "{} has no stream {name:?} of account {account:?}; `myelin backup list` shows the streams, and memory \
         streams and excluded ones are not backed up",
        cluster.repository.url(&cluster.id.to_string())
    ))
}

/// The only cluster in the repository other than `except`.
pub async fn source_cluster(repository: &Repository, except: Option<ClusterId>) -> Result<ClusterId, Error> {
    let mut ids = clusters(repository).await?;
    ids.retain(|id| Some(*id) != except);
    let (url, other) = (repository.url(""), if except.is_some() { "another" } else { "any" });
    match ids[..] {
        [id] => Ok(id),
        [] => Err(Error::NotFound(format!("{url} has no backup of {other} cluster; check the URL"))),
        _ => {
            let mut shown = Vec::new();
            for id in ids.iter().take(SHOWN_MAX) {
                let lists = Cluster { repository: repository.clone(), id: *id }.lists().await?;
                let changed = lists.last().map(|list| format!(" (streams listed at {})", show(list.time)));
                shown.push(format!("{id}{}", changed.unwrap_or_default()));
            }
            Err(Error::NotFound(format!(
                "{url} has backups of {} clusters; name the source cluster id: {}",
                ids.len(),
                shown.join(", ")
            )))
        }
    }
}
