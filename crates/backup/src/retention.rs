//! Deletes the objects that no kept restore point needs.
//!
//! Kept are the points within the retention, the newest one before it, those of named backups, and those that hold
//! live messages which a fault removed. Every decision follows from the bucket's own content, so a deposed leader
//! deletes nothing that its successor would keep.

use std::collections::BTreeSet;
use std::time::Duration;

use store::Timestamp;

use crate::cluster::Cluster;
use crate::earlier::Chain;
use crate::error::Error;
use crate::manifest::Manifest;
use crate::names::{Hold, ListName, Object, PointName, StreamDir};
use crate::repository::{Listing, Repository};

/// What has to be kept.
#[derive(Debug, Clone)]
pub struct Policy {
    now: Timestamp,
    retention: Duration,
    /// The unexpired named backups.
    holds: Vec<Hold>,
}

impl Policy {
    /// `holds` may be out of date by a small part of the retention, since a new one keeps only recent points.
    pub fn new(now: Timestamp, retention: Duration, holds: &[Hold]) -> Self {
        Self { now, retention, holds: holds.iter().filter(|hold| hold.until > now).cloned().collect() }
    }

    fn expiry(&self, time: Timestamp) -> Timestamp {
        time.saturating_add(self.retention)
    }

    fn is_expired(&self, time: Timestamp) -> bool {
        self.expiry(time) <= self.now
    }
}

/// Applies the retention to one stream. Returns the time at which it may delete more, unless new points are added.
///
/// The newest expired point sets the *floor*. A point uses only its own segments and those of a point with the
/// previous serial. Points above the floor therefore use only segments above it and those of the points at it, and
/// need not be read. The same holds for bases.
///
/// `unfinished` is [`crate::History::unfinished`]. If a failed request has written that point after all, it could set
/// the floor and lacks the segments of later attempts, so nothing is deleted.
pub async fn prune(
    repository: &Repository,
    dir: &StreamDir,
    policy: &Policy,
    unfinished: Option<u64>,
) -> Result<Option<Timestamp>, Error> {
    let listing = repository.list(dir).await?;
    if listing.points.last().zip(unfinished).is_some_and(|(point, serial)| point.serial >= serial) {
        return Ok(Some(policy.now));
    }
    prune_listed(repository, dir, &listing, policy).await
}

async fn prune_listed(
    repository: &Repository,
    dir: &StreamDir,
    listing: &Listing,
    policy: &Policy,
) -> Result<Option<Timestamp>, Error> {
    let floor = listing.points.iter().rev().find(|point| policy.is_expired(point.time));
    let floor = floor.map_or(0, |point| point.serial);
    let held = policy.holds.iter().filter_map(|hold| Some((listing.point_at(hold.time)?, hold.until)));
    let held: Vec<_> = held.filter(|(point, _)| point.serial < floor).collect();
    let is_kept = |point: &PointName| point.serial == floor || held.iter().any(|(own, _)| own == point);
    let (mut kept, mut expired): (Vec<_>, Vec<_>) =
        listing.points.iter().copied().filter(|point| point.serial <= floor).partition(is_kept);
    let (mut needed, mut unknown_up_to) = (BTreeSet::new(), 0);
    let mut recheck_at = None;
    let repository = &repository.with_plain_objects();
    while let Some(point) = kept.pop() {
        let manifest = match Manifest::read(repository, dir, Object::Point(point)).await {
            // The next floor will be archived too, so passing over it would end the retention unnoticed.
            Err(error @ Error::Archived { .. }) if point.serial == floor => return Err(error),
            // The point may be readable with another key, or be repaired.
            Err(error) if error.is_unreadable() => {
                unknown_up_to = point.serial.max(unknown_up_to);
                // The newest point names the one from before a loss too. Without it, any of them may be needed.
                match listing.points.last().filter(|newest| **newest != point) {
                    Some(newest) => kept.push(*newest),
                    None => expired.clear(),
                }
                continue;
            }
            result => result?,
        };
        needed.extend(manifest.parts());
        let chain = Chain { repository, dir, newest: &manifest, now: policy.now };
        for earlier in chain.read(&listing.points).await? {
            // Its messages may expire while the stream is idle.
            recheck_at = Some(policy.expiry(policy.now));
            match earlier.manifest {
                Some(manifest) => {
                    needed.extend(manifest.parts());
                    expired.retain(|own| *own != earlier.name);
                }
                None => {
                    unknown_up_to = earlier.name.serial.max(unknown_up_to);
                    expired.retain(|own| *own > earlier.name);
                }
            }
        }
    }
    let newest = listing.points.last().map_or(0, |point| point.serial);
    let finished = listing.progress.iter().copied().filter(|progress| progress.serial <= newest);
    let records = expired.into_iter().map(Object::Point).chain(finished.map(Object::Progress));
    // Points go first, so that none is left without its segments.
    repository.delete(records.map(|object| dir.key(object)).collect()).await?;
    let old = listing.parts().filter(|(serial, _)| (unknown_up_to + 1..=floor).contains(serial));
    let unused = old.filter(|(_, part)| !needed.contains(part)).map(|(_, part)| dir.key(part));
    repository.delete(unused.collect()).await?;
    let later = listing.points.iter().filter(|point| point.serial > floor);
    let due = later.map(|point| policy.expiry(point.time)).chain(held.iter().map(|(_, until)| *until));
    Ok(due.chain(recheck_at).min())
}

/// Deletes expired lists and named backups, and the streams that no kept list names. `current` are the streams that
/// exist, whose leaders prune them. Returns the time at which it may delete more, unless new objects are added.
pub async fn sweep(
    cluster: &Cluster,
    current: &BTreeSet<StreamDir>,
    now: Timestamp,
    retention: Duration,
) -> Result<Option<Timestamp>, Error> {
    let (holds, lists) = (cluster.holds().await?, cluster.lists().await?);
    let policy = Policy::new(now, retention, &holds);
    let mut due: Vec<_> = policy.holds.iter().map(|hold| hold.until).collect();
    let floor = lists.iter().rposition(|list| policy.is_expired(list.time));
    due.extend(lists[floor.map_or(0, |floor| floor + 1)..].iter().map(|list| policy.expiry(list.time)));
    let Some(floor) = floor else { return Ok(due.into_iter().min()) };
    let held = policy.holds.iter().filter_map(|hold| ListName::at(&lists, hold.time));
    // A stream that appears in a later list than these has objects that have not expired.
    let decisive: BTreeSet<_> = lists[floor..].iter().take(2).copied().chain(held).collect();
    let old_lists = lists[..floor].iter().filter(|list| !decisive.contains(list));
    let old_holds = holds.iter().filter(|hold| hold.until <= now).map(|hold| hold.key(cluster.id));
    cluster.repository.delete(old_holds.chain(old_lists.map(|list| list.key(cluster.id))).collect()).await?;
    let mut deleted = cluster.stream_dirs().await?;
    deleted.retain(|dir| !current.contains(dir));
    let (mut named, cluster) = (BTreeSet::new(), cluster.with_plain_objects());
    for list in decisive.into_iter().filter(|_| !deleted.is_empty()) {
        named.extend(cluster.read_list(list).await?.iter().map(|stream| StreamDir::new(cluster.id, stream)));
    }
    for dir in deleted {
        let listing = cluster.repository.list(&dir).await?;
        let recent = newest_time(&listing).filter(|time| !policy.is_expired(*time));
        if recent.is_some() || named.contains(&dir) {
            due.extend(prune_listed(&cluster.repository, &dir, &listing, &policy).await?);
            due.extend(recent.map(|time| policy.expiry(time)));
        } else {
            delete_all(&cluster.repository, &dir, listing).await?;
        }
    }
    Ok(due.into_iter().min())
}

fn newest_time(listing: &Listing) -> Option<Timestamp> {
    let records = listing.points.iter().chain(&listing.progress).chain(&listing.bases).map(|name| name.time);
    records.chain(listing.segments.iter().map(|name| Timestamp(name.time))).max()
}

async fn delete_all(repository: &Repository, dir: &StreamDir, listing: Listing) -> Result<(), Error> {
    let parts = listing.parts().map(|(_, part)| dir.key(part)).collect();
    let Listing { points, progress, .. } = listing;
    let records = points.into_iter().map(Object::Point).chain(progress.into_iter().map(Object::Progress));
    repository.delete(records.map(|object| dir.key(object)).collect()).await?;
    repository.delete(parts).await
}
