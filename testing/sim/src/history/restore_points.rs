//! Checks the bucket: every restore point that has to be kept exists, and restores to the state at its log index.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use backup::{Archive, Cluster, ClusterId, ListName, Point, PointName, Repository, StreamDir};
use futures::FutureExt as _;
use jetstream::snapshot::archive::{CONSUMER, STATE};
use jetstream::snapshot::{Reader, Unpacker};
use store::Timestamp;
use store::stream::Message;

use super::default_restore::DefaultRestores;
use crate::cluster::{Backups, State};
use crate::message::text;
use crate::rule::{Checked, ensure, violation};
use crate::time::{Clock, EPOCH};

/// A named backup that a client has been told is complete.
#[derive(Debug)]
pub(crate) struct Promise {
    pub(crate) cluster: ClusterId,
    pub(crate) time: Timestamp,
    pub(crate) until: Timestamp,
}

pub(crate) struct RestorePoints {
    backups: Backups,
    repository: Repository,
    /// A bucket from which nothing is deleted.
    written: Repository,
    default_restores: DefaultRestores,
    /// The names of the streams from which a fault may have taken messages.
    pub(crate) harmed: BTreeSet<String>,
    pub(crate) promises: Vec<Promise>,
    /// The directories of the streams that have been seen.
    dirs: BTreeMap<String, (ClusterId, StreamDir)>,
    /// The points that were compared with a recorded state.
    compared: BTreeSet<(String, PointName)>,
    /// The points whose state was not recorded, because their capture was delayed by a turn.
    unrecorded: BTreeSet<(String, PointName)>,
}

/// The bucket in memory answers at once.
pub(super) fn now<T>(request: impl Future<Output = Result<T, backup::Error>>) -> Checked<T> {
    let result = request.now_or_never().ok_or_else(|| violation!(Backup, "the bucket does not answer"))?;
    result.map_err(|error| violation!(RestorePoint, "{error}"))
}

impl RestorePoints {
    pub(crate) fn new(backups: Backups) -> Self {
        let contents = Arc::clone(&backups.store.lock().contents);
        let everything = Arc::clone(&backups.store.lock().everything);
        let written = Repository::new(everything, backups.keys(0), Arc::default());
        Self {
            default_restores: DefaultRestores::new(written.clone()),
            written,
            harmed: BTreeSet::new(),
            repository: Repository::new(contents, backups.keys(0), Arc::default()),
            backups,
            promises: Vec::new(),
            dirs: BTreeMap::new(),
            compared: BTreeSet::new(),
            unrecorded: BTreeSet::new(),
        }
    }

    pub(crate) fn counts(&self) -> [(&'static str, u64); 4] {
        [
            ("compared restore points", self.compared.len() as u64),
            ("unrecorded restore points", self.unrecorded.len() as u64),
            ("default restores that name a loss", self.default_restores.named),
            ("default restores that ask", self.default_restores.asked),
        ]
    }

    /// Checks the directories with deletions since the last call, or all of them.
    pub(crate) fn check(&mut self, clock: Clock, is_audit: bool) -> Checked {
        self.backups.store.lock().advance(clock.now);
        let pruned = std::mem::take(&mut self.backups.store.lock().pruned);
        if pruned.is_empty() && !is_audit {
            return Ok(());
        }
        for id in now(backup::clusters(&self.repository))? {
            let dirs = now(Cluster { repository: self.repository.clone(), id }.stream_dirs())?;
            self.dirs.extend(dirs.into_iter().map(|dir| (dir.as_str().to_owned(), (id, dir))));
        }
        let latest = latest(clock);
        for (key, (cluster, dir)) in self.dirs.clone() {
            if is_audit || pruned.contains(&key) {
                for name in self.kept_points(cluster, &dir, latest)? {
                    self.check_point(&Point { dir: dir.clone(), name })?;
                }
            }
        }
        Ok(())
    }

    /// Checks what a restore without a time would do. `is_watched` tells whether [`Self::harmed`] covers a stream.
    pub(crate) fn check_default_restores(
        &mut self,
        clock: Clock,
        is_watched: impl Fn(&str) -> bool,
    ) -> Checked {
        for id in now(backup::clusters(&self.repository))? {
            let cluster = Cluster { repository: self.repository.clone(), id };
            let is_intact = |name: &str| is_watched(name) && !self.harmed.contains(name);
            self.default_restores.check(&cluster, latest(clock), is_intact)?;
        }
        Ok(())
    }

    /// The points that the retention or a named backup covers, among all that were ever written.
    fn kept_points(
        &self,
        cluster: ClusterId,
        dir: &StreamDir,
        latest: Timestamp,
    ) -> Checked<BTreeSet<PointName>> {
        let written = now(self.written.list(dir))?;
        let cutoff = latest.saturating_sub(self.backups.retention);
        let promises = self.promises.iter().filter(|own| own.cluster == cluster && own.until > latest);
        let mut kept = BTreeSet::new();
        for time in promises.map(|own| own.time).chain([cutoff]) {
            if self.is_listed(cluster, dir, time)? {
                kept.extend(written.point_at(time));
            }
        }
        let floor = written.point_at(cutoff);
        kept.extend(written.points.iter().filter(|point| Some(**point) > floor));
        Ok(kept)
    }

    /// Whether the stream existed at a time that can be restored.
    fn is_listed(&self, id: ClusterId, dir: &StreamDir, time: Timestamp) -> Checked<bool> {
        let cluster = Cluster { repository: self.repository.clone(), id };
        let list = ListName::at(&now(Cluster { repository: self.written.clone(), id }.lists())?, time);
        let streams = list.map(|list| now(cluster.read_list(list))).transpose()?;
        Ok(streams.iter().flatten().any(|stream| StreamDir::new(id, stream) == *dir))
    }

    fn check_point(&mut self, point: &Point) -> Checked {
        let mut archive = now(Archive::open(&self.repository, point))?;
        let restored = read(&mut archive)?;
        let (key, stream) = ((point.dir.as_str().to_owned(), point.name), &archive.manifest.stream);
        let states = self.backups.states.clone().unwrap_or_default();
        let states = states.lock();
        let Some(states) = states.get(&(stream.group, point.name.index)).filter(|states| !states.is_empty())
        else {
            self.unrecorded.insert(key);
            return Ok(());
        };
        ensure!(
            states.iter().any(|(_, state)| *state == restored),
            RestorePoint,
            "{:?} of {stream} restores to {restored:?} instead of {states:?}",
            point.name
        );
        self.compared.insert(key);
        Ok(())
    }
}

/// No server's clock has shown a later time.
fn latest(clock: Clock) -> Timestamp {
    Timestamp((EPOCH + clock.latest()).cast_signed())
}

/// Reads an archive as a restore does.
pub(super) fn read(archive: &mut Archive) -> Checked<State> {
    let malformed = |error: &dyn std::fmt::Display| violation!(RestorePoint, "malformed archive: {error}");
    let (mut unpacker, mut reader, mut content) = (Unpacker::default(), Reader::default(), Vec::new());
    while let Some(chunk) = now(archive.next())? {
        unpacker.push(&chunk);
    }
    while unpacker.next(&mut content).map_err(|error| malformed(&error))? {}
    reader.push(&content);
    let mut state = State { last_sequence: 0, messages: Vec::new(), consumers: BTreeMap::new() };
    while let Some(entry) = reader.take().map_err(|error| malformed(&error))? {
        let document = || serde_json::from_slice::<serde_json::Value>(&entry.payload).unwrap_or_default();
        if entry.sequence > 0 {
            let (sequence, timestamp) = (entry.sequence, Timestamp(entry.timestamp));
            let (subject, headers, payload) = (entry.name, entry.headers, entry.payload);
            state.messages.push(Message { sequence, timestamp, subject, headers, payload });
        } else if let Some(name) = entry.name.strip_prefix(CONSUMER) {
            state.consumers.insert(text(name), document());
        } else if entry.name == STATE {
            state.last_sequence = document()["last_seq"].as_u64().unwrap_or(0);
        } else {
            return if reader.is_empty() { Ok(state) } else { Err(malformed(&"data after its end")) };
        }
    }
    Err(malformed(&"it has no end"))
}
