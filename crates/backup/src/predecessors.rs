//! What earlier clusters have left in the repository, for the bootstrap of a new one.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use api::Time;
use api::jetstream::backup::{LISTED_MAX, Omitted};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use store::Timestamp;

use crate::cluster::Cluster;
use crate::error::Error;
use crate::manifest::Manifest;
use crate::names::{ClusterId, Object, StreamDir};
use crate::repository::Repository;
use crate::selection::{Point, Selection};

const PARALLEL_LISTINGS: usize = 16;

/// The last writes of some clusters.
#[derive(Debug, Default)]
pub struct Predecessors {
    /// The last point of every stream, including deleted ones, newest first.
    points: Vec<(ClusterId, Point)>,
    /// The time of each cluster's last stream list.
    lists: Vec<(Timestamp, ClusterId)>,
}

impl Predecessors {
    /// Lists the directories of these clusters.
    pub async fn read(repository: &Repository, ids: &[ClusterId]) -> Result<Self, Error> {
        let last_point = async |dir: StreamDir| {
            let name = repository.list(&dir).await?.points.last().copied();
            Ok::<_, Error>(name.map(|name| Point { dir, name }))
        };
        let mut all = Self::default();
        for &id in ids {
            let cluster = Cluster { repository: repository.clone(), id };
            all.lists.extend(cluster.lists().await?.last().map(|list| (list.time, id)));
            let mut points =
                stream::iter(cluster.stream_dirs().await?).map(&last_point).buffered(PARALLEL_LISTINGS);
            while let Some(point) = points.try_next().await? {
                all.points.extend(point.map(|point| (id, point)));
            }
        }
        all.points.sort_by_key(|(_, point)| Reverse(point.name.time));
        Ok(all)
    }

    /// The time of the last write, and the cluster that made it.
    pub fn last_write(&self) -> Option<(Timestamp, ClusterId)> {
        let point = self.points.first().map(|(id, point)| (point.name.time, *id));
        self.lists.iter().copied().chain(point).max()
    }

    /// The streams whose names `selection` lacks, and whether there are more than those returned.
    pub async fn omitted(
        &self,
        repository: &Repository,
        selection: &Selection,
    ) -> Result<(Vec<Omitted>, bool), Error> {
        let mut seen: BTreeSet<_> = selection.points.iter().map(|(.., point)| point.dir.stem()).collect();
        let points: Vec<_> = self.points.iter().filter(|(_, point)| seen.insert(point.dir.stem())).collect();
        let mut omitted = Vec::new();
        for (id, Point { dir, name }) in points.iter().take(LISTED_MAX) {
            let manifest = Manifest::read_if_intact(repository, dir, Object::Point(*name)).await?;
            omitted.extend(manifest.map(|Manifest { stream, .. }| Omitted {
                account: stream.account,
                name: stream.name,
                source_cluster_id: id.to_string(),
                time: Time::from_unix_nanos(name.time.0.into()),
            }));
        }
        let has_more = omitted.len() < points.len();
        Ok((omitted, has_more))
    }
}
