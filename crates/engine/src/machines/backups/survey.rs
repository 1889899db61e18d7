//! Asks every server how far its uploads are, and sums up the answers.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use api::jetstream::backup::{Info, LISTED_MAX};
use futures::channel::mpsc;
use futures::{FutureExt as _, StreamExt as _};
use multiraft::GroupId;
use store::Timestamp;

use super::context::Context;
use super::lists::Lists;
use crate::base::clock::api_time;
use crate::peer::frame::{BackupFrame, BackupPoll, BackupReport};

/// A server without backups never answers.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// A stream is behind after two intervals and this.
const GRACE: Duration = Duration::from_secs(60);
/// The longest time for which a stop waits for the last restore points.
pub const LAST_BACKUP_MAX: Duration = Duration::from_secs(10);
const LAST_BACKUP_POLL: Duration = Duration::from_millis(100);

pub(super) struct Surveys {
    cx: Rc<Context>,
    lists: Rc<Lists>,
    open: RefCell<BTreeMap<u64, mpsc::UnboundedSender<BackupReport>>>,
    /// The latest flush, which every poll repeats. Zero for none.
    flush: Cell<u64>,
    /// The time of a stop. Otherwise the start of the recoverable window while that is still empty, because the first
    /// points were taken at different times.
    wanted: Cell<Timestamp>,
    /// The latest time up to which each stream was reported saved. It bridges the stream's elections.
    saved: RefCell<BTreeMap<GroupId, Timestamp>>,
}

impl Surveys {
    pub(super) fn new(cx: Rc<Context>, lists: Rc<Lists>) -> Self {
        Self {
            cx,
            lists,
            open: RefCell::default(),
            flush: Cell::new(0),
            wanted: Cell::default(),
            saved: RefCell::default(),
        }
    }

    pub(super) fn receive(&self, report: BackupReport) {
        if let Some(sender) = self.open.borrow().get(&report.survey) {
            // The survey may just have ended.
            let _ = sender.unbounded_send(report);
        }
    }

    /// From now on, a stream is reported as flushed only if a later upload has saved it.
    pub(super) fn flush(&self) {
        self.flush.set(self.cx.shared.host.random().max(1));
    }

    pub(super) async fn run(&self) -> Vec<BackupReport> {
        let survey = self.cx.shared.host.random();
        let (sender, receiver) = mpsc::unbounded();
        self.open.borrow_mut().retain(|_, sender| !sender.is_closed());
        self.open.borrow_mut().insert(survey, sender);
        let first_list = self.lists.first().map_or(i64::MAX, |time| time.0);
        let poll = BackupPoll { survey, flush: self.flush.get(), first_list, wanted: self.wanted.get().0 };
        let servers = self.cx.broadcast(|| BackupFrame::Poll(poll));
        receiver.take(servers).take_until(self.cx.sleep(ANSWER_WITHIN).boxed_local()).collect().await
    }

    /// Waits until each stream that can have a leader is saved as of now, or its upload has failed.
    pub(super) async fn save_all(&self) {
        let (cx, began) = (&self.cx, self.cx.now());
        self.wanted.set(began.wall);
        let mut unsaved =
            BTreeMap::from_iter(cx.active_streams().into_iter().map(|entry| (entry.group, entry)));
        loop {
            let (reports, view) = (self.run().await, cx.shared.cluster.load_full());
            for (group, ..) in
                reports.iter().flat_map(|own| &own.saved).filter(|(_, at, _)| *at >= began.wall.0)
            {
                unsaved.remove(group);
            }
            let failing = BTreeSet::from_iter(reports.iter().flat_map(|own| &own.failing));
            let can_progress = unsaved.iter().any(|(group, entry)| {
                let replicas = &entry.asset.load().assignment.replicas;
                let online = replicas.iter().filter(|id| id.node() == view.node || view.is_online(id.node()));
                2 * online.count() > replicas.len() && !failing.contains(group)
            });
            let is_done = !can_progress && !reports.iter().any(|own| own.is_listing);
            // One more survey has to fit.
            if is_done
                || cx.now().monotonic + ANSWER_WITHIN + LAST_BACKUP_POLL >= began.monotonic + LAST_BACKUP_MAX
            {
                if can_progress || !failing.is_empty() {
                    let errors = self.errors(&reports);
                    let cause = errors.first().map_or("the time is up", String::as_str);
                    tracing::warn!("JetStream stops before {} streams are backed up: {cause}", unsaved.len());
                } else if !unsaved.is_empty() {
                    tracing::info!(
                        "JetStream's last backup skips {} streams without a quorum",
                        unsaved.len()
                    );
                }
                return;
            }
            cx.sleep(LAST_BACKUP_POLL).await;
        }
    }

    /// The failures in the reports, and the meta leader's own.
    pub(super) fn errors(&self, reports: &[BackupReport]) -> Vec<String> {
        let reported = reports.iter().flat_map(|report| report.errors.iter().cloned());
        self.lists.problem().into_iter().chain(reported).take(LISTED_MAX).collect()
    }

    pub(super) async fn info(&self) -> Info {
        let reports = self.run().await;
        let (settings, streams, now) = (&self.cx.settings, self.cx.active_streams(), self.cx.now().wall);
        let mut saved = self.saved.borrow_mut();
        for (group, time, _) in reports.iter().flat_map(|report| &report.saved) {
            let own = saved.entry(*group).or_insert(Timestamp(*time));
            *own = Timestamp(*time).max(*own);
        }
        saved.retain(|group, _| streams.binary_search_by_key(group, |entry| entry.group).is_ok());
        let first_list = self.lists.first();
        // A stream that is newer than the backup had nothing to save before its creation.
        let times = streams.iter().map(|entry| {
            let created = Timestamp(entry.asset.load().created);
            saved
                .get(&entry.group)
                .copied()
                .or_else(|| first_list.filter(|first| *first < created).and(Some(created)))
        });
        let limit = now.saturating_sub(2 * settings.interval + GRACE);
        let streams_behind = times.clone().filter(|time| time.is_none_or(|time| time < limit)).count() as u64;
        let until = times.chain([self.lists.current_at()]).min().flatten();
        let starts = reports.iter().filter_map(|report| report.complete_from.map(Timestamp));
        // An outage that outlasts the retention leaves the last points.
        let expired = until.map(|until| until.min(now.saturating_sub(settings.retention)));
        let from = starts.chain(first_list).chain(expired).max();
        let window = from.zip(until).filter(|(from, until)| first_list.is_some() && from <= until);
        self.wanted.set(from.filter(|_| until.is_some() && window.is_none()).unwrap_or_default());
        Info {
            cluster_id: self.cx.cluster.id.to_string(),
            interval: settings.interval.into(),
            retention: settings.retention.into(),
            recoverable_from: window.map(|(from, _)| api_time(from)),
            recoverable_until: window.map(|(_, until)| api_time(until)),
            streams: streams.len() as u64,
            streams_behind,
            uploaded_bytes: reports.iter().map(|report| report.uploaded_bytes).sum(),
            errors: self.errors(&reports),
        }
    }
}
