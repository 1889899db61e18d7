//! Schedules the uploads of the streams that this server leads.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::AssertUnwindSafe;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;
use std::time::Duration;

use api::jetstream::backup::LISTED_MAX;
use futures::future::{AbortHandle, Aborted, LocalBoxFuture, abortable};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use multiraft::GroupId;
use store::Timestamp;

use super::context::{Context, stream_id};
use super::worker::{Incomplete, Tenure, Worker};
use crate::base::host::Now;
use crate::directory::StreamEntry;
use crate::peer::frame::{BackupPoll, BackupReport};

/// The streams that are checked or uploaded at a time.
const PARALLEL_STREAMS: usize = 32;
/// The shortest time between two log lines about failures.
const LOG_PERIOD: Duration = Duration::from_secs(60);

pub(super) struct Uploader {
    cx: Rc<Context>,
    streams: BTreeMap<GroupId, Tracked>,
    /// The streams that are not running, by the time of their next run.
    queue: BTreeSet<(Duration, GroupId)>,
    running: FuturesUnordered<LocalBoxFuture<'static, Result<Run, Aborted>>>,
    others_wait: Rc<Cell<bool>>,
    /// The id of the latest request to back up everything now.
    flush: u64,
    /// [`Context::generation`] at the last scan.
    generation: u64,
    next_scan: Duration,
    next_log: Duration,
}

struct Tracked {
    entry: Arc<StreamEntry>,
    tenure: Tenure,
    state: State,
    /// When this server began to track it.
    since: Duration,
    /// Every change before this time is in the bucket.
    saved: Option<Now>,
    /// The flush that was the latest when the last successful run began.
    flushed: Option<u64>,
    first_point: Option<Timestamp>,
    failures: u32,
    error: Option<String>,
}

enum State {
    Waiting(Duration, Box<Worker>),
    Running(AbortHandle),
}

/// A finished run of a worker.
struct Run {
    group: GroupId,
    worker: Box<Worker>,
    began: Now,
    flush: u64,
    saved: Result<(), Incomplete>,
    prune_error: Option<String>,
}

impl Uploader {
    pub(super) fn new(cx: Rc<Context>) -> Self {
        Self {
            generation: cx.generation(),
            cx,
            streams: BTreeMap::new(),
            queue: BTreeSet::new(),
            running: FuturesUnordered::new(),
            others_wait: Rc::default(),
            flush: 0,
            next_scan: Duration::ZERO,
            next_log: Duration::ZERO,
        }
    }

    /// Returns the time of the next call. `problem` is a failure of the server's other backup work.
    pub(super) fn poll(&mut self, task: &mut std::task::Context<'_>, problem: Option<String>) -> Duration {
        let now = self.cx.now().monotonic;
        if self.next_scan <= now {
            self.next_scan = now + self.cx.scan_period();
            self.scan(now);
            if std::mem::replace(&mut self.generation, self.cx.generation()) != self.generation {
                self.hasten(now, |own| own.error.is_some());
            }
            let oldest =
                self.streams.values().map(|own| own.saved.map_or(own.since, |at| at.monotonic)).min();
            let error = self.errors().next().or(problem);
            self.cx.status.publish(self.cx.settings.interval, self.streams.len(), oldest, error);
        }
        self.start_due(now);
        while let Poll::Ready(Some(run)) = self.running.poll_next_unpin(task) {
            run.into_iter().for_each(|run| self.finish(run));
        }
        // A stream that is due gives the machine its next turn at once, if there is room for it.
        let due = self.queue.first().filter(|_| self.running.len() < PARALLEL_STREAMS);
        due.map_or(self.next_scan, |(due, _)| self.next_scan.min(*due))
    }

    /// Follows the leaderships.
    fn scan(&mut self, now: Duration) {
        let (node, is_serving) = (self.cx.shared.cluster.load().node, self.cx.is_serving());
        let mut previous = std::mem::take(&mut self.streams);
        for entry in self.cx.streams().into_iter().filter(|entry| is_serving && entry.is_local()) {
            let (group, tenure) = (entry.group, Tenure::of(&entry));
            if entry.leader() != Some(node) {
                continue;
            }
            let is_same = |own: &Tracked| own.tenure == tenure && Arc::ptr_eq(&own.entry, &entry);
            let tracked = match previous.remove(&group) {
                Some(tracked) if is_same(&tracked) => tracked,
                outdated => {
                    outdated.into_iter().for_each(|tracked| self.cancel(group, &tracked));
                    self.queue.insert((now, group));
                    Tracked::new(entry, tenure, now)
                }
            };
            self.streams.insert(group, tracked);
        }
        previous.into_iter().for_each(|(group, tracked)| self.cancel(group, &tracked));
    }

    fn cancel(&mut self, group: GroupId, tracked: &Tracked) {
        match &tracked.state {
            State::Waiting(due, _) => drop(self.queue.remove(&(*due, group))),
            State::Running(run) => run.abort(),
        }
    }

    /// Makes the selected streams due, unless they are running.
    fn hasten(&mut self, now: Duration, is_selected: impl Fn(&Tracked) -> bool) {
        for (group, tracked) in self.streams.iter_mut().filter(|(_, own)| is_selected(own)) {
            if let State::Waiting(due, _) = &mut tracked.state {
                self.queue.remove(&(*due, *group));
                *due = now.min(*due);
                self.queue.insert((*due, *group));
            }
        }
    }

    fn start_due(&mut self, now: Duration) {
        let is_due =
            |queue: &BTreeSet<(Duration, GroupId)>| queue.first().is_some_and(|(due, _)| *due <= now);
        while self.running.len() < PARALLEL_STREAMS && is_due(&self.queue) {
            if let Some((_, group)) = self.queue.pop_first() {
                self.start(group);
            }
        }
        self.others_wait.set(is_due(&self.queue));
    }

    fn start(&mut self, group: GroupId) {
        let Some(tracked) = self.streams.get_mut(&group) else { return };
        let (cx, others_wait, flush) = (Rc::clone(&self.cx), Rc::clone(&self.others_wait), self.flush);
        let fresh = Box::new(Worker::new(Arc::clone(&tracked.entry), tracked.tenure));
        let State::Waiting(_, worker) = &mut tracked.state else { return };
        let (mut worker, is_flush) = (std::mem::replace(worker, fresh), tracked.flushed != Some(flush));
        let (entry, tenure) = (Arc::clone(&tracked.entry), tracked.tenure);
        let (run, handle) = abortable(async move {
            let began = cx.now();
            let work = async {
                let saved = worker.save(&cx, is_flush, &others_wait).await;
                // Only the retention makes room in a full bucket.
                let may_prune = matches!(saved, Ok(()) | Err(Incomplete::Unwritten(_)));
                (saved, if may_prune { worker.prune(&cx).await } else { None })
            };
            let (saved, prune_error) = match AssertUnwindSafe(work).catch_unwind().await {
                Ok(results) => results,
                Err(_) => {
                    *worker = Worker::new(entry, tenure);
                    (Err(Incomplete::Failed("internal server error".to_owned())), None)
                }
            };
            Run { group, worker, began, flush, saved, prune_error }
        });
        tracked.state = State::Running(handle);
        self.running.push(run.boxed_local());
    }

    fn finish(&mut self, Run { group, worker, began, flush, saved, prune_error }: Run) {
        let (cx, now) = (&self.cx, self.cx.now().monotonic);
        let Some(tracked) = self.streams.get_mut(&group) else { return };
        tracked.first_point = worker.first_point();
        let due = match saved {
            Ok(()) => {
                (tracked.saved, tracked.flushed) = (Some(began), Some(flush));
                (tracked.failures, tracked.error) = (0, prune_error);
                if flush == self.flush { now.max(began.monotonic + cx.settings.interval) } else { now }
            }
            Err(Incomplete::Paused) => {
                (tracked.failures, tracked.error) = (0, None);
                now
            }
            Err(Incomplete::NotLeading) => now + cx.scan_period(),
            Err(Incomplete::Unwritten(error) | Incomplete::Failed(error)) => {
                (tracked.failures, tracked.error) = (tracked.failures.saturating_add(1), Some(error));
                now + cx.retry_delay(tracked.failures)
            }
        };
        if let Some(error) = tracked.error_text().filter(|_| self.next_log <= now) {
            self.next_log = now + LOG_PERIOD;
            tracing::warn!("JetStream backup of {error}");
        }
        tracked.state = State::Waiting(due, worker);
        self.queue.insert((due, group));
    }

    fn errors(&self) -> impl Iterator<Item = String> {
        self.streams.values().filter_map(Tracked::error_text)
    }

    /// Answers a poll, and starts the flush that it asks for.
    pub(super) fn report(&mut self, poll: BackupPoll) -> BackupReport {
        let now = self.cx.now();
        let is_flush = poll.flush != 0 && std::mem::replace(&mut self.flush, poll.flush) != poll.flush;
        if is_flush || poll.wanted > 0 {
            self.scan(now.monotonic);
        }
        let is_wanted =
            |own: &Tracked| own.failures == 0 && own.saved.is_some_and(|at| at.wall.0 < poll.wanted);
        self.hasten(now.monotonic, |own| is_flush || is_wanted(own));
        let saved = |(group, own): (&GroupId, &Tracked)| {
            Some((*group, own.saved?.wall.0, own.flushed == Some(poll.flush)))
        };
        let is_older = |own: &&Tracked| own.entry.asset.load().created <= poll.first_list;
        let first_points = self.streams.values().filter(is_older).filter_map(|own| own.first_point);
        BackupReport {
            survey: poll.survey,
            time: now.wall.0,
            saved: self.streams.iter().filter_map(saved).collect(),
            complete_from: first_points.max().map(|time| time.0),
            is_listing: false,
            failing: self
                .streams
                .iter()
                .filter(|(_, own)| own.failures > 0)
                .map(|(group, _)| *group)
                .collect(),
            uploaded_bytes: self.cx.status.stats.uploaded_bytes.load(Relaxed),
            errors: self.errors().take(LISTED_MAX).collect(),
        }
    }
}

impl Tracked {
    fn new(entry: Arc<StreamEntry>, tenure: Tenure, now: Duration) -> Self {
        Self {
            state: State::Waiting(now, Box::new(Worker::new(Arc::clone(&entry), tenure))),
            entry,
            tenure,
            since: now,
            saved: None,
            flushed: None,
            first_point: None,
            failures: 0,
            error: None,
        }
    }

    fn error_text(&self) -> Option<String> {
        self.error.as_ref().map(|error| format!("stream {}: {error}", stream_id(&self.entry.asset.load())))
    }
}
