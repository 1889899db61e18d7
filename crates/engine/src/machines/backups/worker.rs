//! Brings one stream's backup up to date, and applies the retention to it.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use api::error::jetstream::ErrorCode;
use api::jetstream::stream::Storage;
use backup::{Capture, Epoch, Error, History, Outcome, Previous, Upload};
use jetstream::stream::transfer;
use multiraft::GroupId;
use store::Timestamp;
use store::stream::{Damage, Error as StoreError};

use super::claims;
use super::context::{Context, stream_id};
use super::engine_calls::{on_leader, stream_barrier};
use crate::directory::StreamEntry;
use crate::peer::frame::BackupFrame;

/// While other streams wait for their turn, an upload pauses after this many segments.
const SEGMENTS_PER_TURN: usize = 16;

/// The part of a replica's circumstances that a [`History`] depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Tenure {
    number: u32,
    epoch: Epoch,
}

impl Tenure {
    pub(super) fn of(entry: &StreamEntry) -> Self {
        let assignment = &entry.asset.load().assignment;
        Self { number: entry.tenure(), epoch: Epoch(assignment.epoch, assignment.emptied) }
    }
}

/// Why a run has left the backup behind.
pub(super) enum Incomplete {
    /// It can continue at once.
    Paused,
    /// The replica does not serve, perhaps only for a moment.
    NotLeading,
    /// The bucket has not stored an object. It may be full.
    Unwritten(String),
    Failed(String),
}

impl From<Error> for Incomplete {
    fn from(error: Error) -> Self {
        if error.is_write() { Self::Unwritten(error.to_string()) } else { Self::Failed(error.to_string()) }
    }
}

/// The last of a series of failed runs of the retention. Each may cost a whole listing.
struct PruneFailure {
    error: String,
    /// Its monotonic time.
    at: Duration,
    pause: Duration,
    /// [`Context::generation`] at that time.
    generation: u64,
}

/// One stream's backup during one tenure.
pub(super) struct Worker {
    entry: Arc<StreamEntry>,
    tenure: Tenure,
    history: Option<History>,
    /// A log index whose state is in the bucket.
    saved_index: Option<u64>,
    /// When the retention may have something to delete.
    prune_at: Option<Timestamp>,
    prune_failure: Option<PruneFailure>,
    /// The monotonic time from which an upload is followed by a check that the bucket still has its objects.
    check_at: Duration,
    /// [`Context::losses`] at the last check.
    losses: u64,
}

impl Worker {
    pub(super) fn new(entry: Arc<StreamEntry>, tenure: Tenure) -> Self {
        Self {
            entry,
            tenure,
            history: None,
            saved_index: None,
            prune_at: None,
            prune_failure: None,
            check_at: Duration::ZERO,
            losses: 0,
        }
    }

    /// The time of a restore point, at least as old as the oldest within the retention.
    pub(super) fn first_point(&self) -> Option<Timestamp> {
        self.history.as_ref()?.first_point
    }

    /// Saves every change from before the call. Unless `is_flush`, an unchanged stream does not ask its quorum
    /// whether it still leads, so that idle groups stay quiet.
    pub(super) async fn save(
        &mut self,
        cx: &Context,
        is_flush: bool,
        others_wait: &Cell<bool>,
    ) -> Result<(), Incomplete> {
        let (shared, group, repository) = (&cx.shared, self.entry.group, &cx.cluster.repository);
        let is_overdue = self.check_at + cx.idle_period() <= cx.now().monotonic;
        let must_check = self.history.is_some() && (is_flush || is_overdue || self.losses != cx.losses());
        let history = match &mut self.history {
            Some(history) => history,
            none => {
                let stream = stream_id(&self.entry.asset.load());
                (self.check_at, self.losses) = (cx.now().monotonic + cx.prune_period(), cx.losses());
                none.insert(History::load(repository, cx.cluster.id, stream, self.tenure.epoch).await?)
            }
        };
        let is_recent = self.saved_index.is_some() && history.rewrite_at.is_none_or(|at| cx.now().wall < at);
        let applied = || on_leader(shared, group, |stream, _| stream.applied());
        if !must_check && is_recent && applied().await == self.saved_index {
            return Ok(());
        }
        // A bucket that has failed may come back empty.
        claims::before_write(cx).await.inspect_err(|_| self.check_at = Duration::ZERO)?;
        let capture = capture(cx, &self.entry, self.tenure, history.begin_capture()).await?;
        let (index, time) = (capture.index, capture.time);
        // A capture keeps deleted messages on disk, so it is renewed often while space is short.
        let should_pause = |segments| {
            shared.usage.is_disk_low.load(Relaxed) && segments >= SEGMENTS_PER_TURN / 4
                || others_wait.get() && segments >= SEGMENTS_PER_TURN
        };
        let (segment_bytes, retention) = (cx.settings.segment_bytes, cx.settings.retention);
        let upload =
            Upload { repository, budget: &cx.budget, segment_bytes, retention, should_pause: &should_pause };
        let result = history.upload(&upload, capture).await;
        history.has_garbage |= result.is_err();
        if std::mem::take(&mut history.has_garbage) {
            let at = history.first_point.filter(|_| self.saved_index.is_none()).unwrap_or(time);
            self.prune_at = self.prune_at.into_iter().chain([at.saturating_add(retention)]).min();
        }
        // A bucket that has failed may come back empty.
        if must_check || matches!(result, Err(Error::Request { .. })) {
            self.check_at = Duration::ZERO;
        }
        match result {
            Ok(Outcome::Written | Outcome::Unchanged) => {
                self.saved_index = None;
                self.check(cx).await?;
                self.saved_index = Some(index);
            }
            Ok(Outcome::Paused) | Err(Error::Store(StoreError::Cancelled)) => return Err(Incomplete::Paused),
            Err(Error::Store(StoreError::Damaged(damage))) => return Err(report(cx, group, damage).await),
            Err(error @ Error::PossibleLoss(_)) => {
                self.history = None;
                return Err(error.into());
            }
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// Fails if the check is due, and the bucket lacks a part of the newest point.
    async fn check(&mut self, cx: &Context) -> Result<(), Incomplete> {
        let (now, losses) = (cx.now().monotonic, cx.losses());
        let Some(history) = self.history.as_mut().filter(|_| self.check_at <= now) else { return Ok(()) };
        let lost = history.find_loss(&cx.cluster.repository).await?;
        let is_news = std::mem::replace(&mut self.losses, losses) == cx.losses();
        let Some(object) = lost else {
            self.check_at = now + cx.prune_period();
            return Ok(());
        };
        if is_news {
            cx.broadcast(|| BackupFrame::Loss);
        }
        Err(Incomplete::Failed(format!(
            "{object} is missing, archived or denied, and is uploaded again; make sure that no lifecycle rule \
             expires or archives backup objects, and that their KMS keys stay enabled"
        )))
    }

    /// Deletes what has expired, if that is due. Returns the error of the last attempt.
    pub(super) async fn prune(&mut self, cx: &Context) -> Option<String> {
        let (now, generation) = (cx.now().monotonic, cx.generation());
        let is_due = |last: &PruneFailure| last.at + last.pause <= now || last.generation != generation;
        if self.prune_failure.as_ref().is_none_or(is_due) {
            let pause = self.prune_failure.as_ref().map_or(cx.settings.interval, |last| 2 * last.pause);
            let error = self.try_prune(cx).await.err().map(|error| error.to_string());
            self.prune_failure = error.map(|error| PruneFailure {
                error,
                at: now,
                pause: pause.min(cx.prune_period()),
                generation,
            });
        }
        self.prune_failure.as_ref().map(|last| last.error.clone())
    }

    async fn try_prune(&mut self, cx: &Context) -> Result<(), Error> {
        let now = cx.now().wall;
        let Some(history) = self.history.as_ref().filter(|_| self.prune_at.is_some_and(|at| at <= now))
        else {
            return Ok(());
        };
        claims::check(cx).await?;
        let policy = cx.policy().await?;
        let next =
            backup::prune(&cx.cluster.repository, history.dir(), &policy, history.unfinished()).await?;
        self.prune_at = next.map(|at| at.max(now.saturating_add(cx.prune_period())));
        Ok(())
    }
}

/// Tells the store of damage. It then fetches the messages from a replica, or gives them up if it has none.
async fn report(cx: &Context, group: GroupId, damage: Damage) -> Incomplete {
    let error = Incomplete::from(Error::Store(StoreError::Damaged(damage.clone())));
    on_leader(&cx.shared, group, |stream, _| transfer::report_damage(stream, damage)).await;
    error
}

/// Pins the stream's state, once its quorum has confirmed that this tenure lasts.
async fn capture(
    cx: &Context,
    entry: &StreamEntry,
    tenure: Tenure,
    previous: Previous,
) -> Result<Capture, Incomplete> {
    let (shared, group) = (&cx.shared, entry.group);
    let barrier = async || {
        stream_barrier(shared, group).await.map_err(|error| match ErrorCode::CLUSTER_NOT_LEADER.is(&error) {
            true => Incomplete::NotLeading,
            false => Incomplete::Failed(error.description),
        })
    };
    barrier().await?;
    let emptied = entry.asset.load().assignment.initially_emptied(Storage::File);
    let capture =
        on_leader(shared, group, move |stream, now| Capture::new(stream, emptied, now.wall, previous)).await;
    let capture = capture.filter(|_| Tenure::of(entry) == tenure);
    let mut capture = capture.ok_or(Incomplete::NotLeading)??;
    if capture.has_damage() {
        // The first answer may lack damage that the capture shows.
        capture.damaged = barrier().await?;
    }
    Ok(capture)
}
