//! The meta leader records which streams exist, and deletes the backups of those that have long been gone.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use backup::{Error, ListName, StreamDir, StreamId};
use futures::lock::Mutex;
use multiraft::GroupId;
use store::Timestamp;

use super::claims;
use super::context::{Context, stream_id};
use super::engine_calls::change;
use crate::runtime::input::Change;

/// The longest time for which a change of the streams waits for further ones.
const WRITE_PAUSE_MAX: Duration = Duration::from_secs(60);

pub(super) struct Lists {
    cx: Rc<Context>,
    /// Locked during a write, so that lists follow each other. `None` until the bucket has been listed.
    newest: Mutex<Option<Newest>>,
    /// [`Context::losses`] at that listing.
    losses: Cell<u64>,
    first: Cell<Option<Timestamp>>,
    /// The last time at which the newest list was known to be right.
    current_at: Cell<Option<Timestamp>>,
    sweep_at: Cell<Option<Timestamp>>,
    /// The last failures of writing and of sweeping.
    problems: RefCell<[Option<String>; 2]>,
}

#[derive(Default)]
struct Newest {
    /// Zero if there is none.
    serial: u64,
    /// `None` unless this leader has written it.
    streams: Option<Vec<StreamId>>,
    /// The monotonic time of that write.
    written_at: Duration,
    /// Listed streams that a rescue has dropped. Nobody has deleted them, so they stay until another has their name.
    dropped: Vec<StreamId>,
}

impl Lists {
    pub(super) fn new(cx: Rc<Context>) -> Self {
        Self {
            cx,
            newest: Mutex::default(),
            losses: Cell::default(),
            first: Cell::default(),
            current_at: Cell::default(),
            sweep_at: Cell::default(),
            problems: RefCell::default(),
        }
    }

    /// The time of the oldest list, when it was last known.
    pub(super) fn first(&self) -> Option<Timestamp> {
        self.first.get()
    }

    pub(super) fn current_at(&self) -> Option<Timestamp> {
        self.current_at.get()
    }

    pub(super) fn problem(&self) -> Option<String> {
        self.problems.borrow().iter().flatten().next().cloned()
    }

    pub(super) fn current_streams(&self) -> Vec<StreamId> {
        self.cx.streams().iter().map(|entry| stream_id(&entry.asset.load())).collect()
    }

    /// Writes a list whenever the streams have changed. It never returns.
    pub(super) async fn keep_current(&self) {
        let (mut failures, mut next_write) = (0, Duration::ZERO);
        loop {
            let result = self.update(&mut next_write).await;
            self.set_problem(0, result.as_ref().err());
            failures = if result.is_ok() { 0 } else { failures + 1 };
            match failures {
                0 => self.cx.sleep(self.cx.scan_period()).await,
                _ => self.cx.back_off(failures).await,
            }
        }
    }

    /// Writes a changed list without the usual pause, unless a write is in progress.
    pub(super) async fn update_now(&self) {
        if self.newest.try_lock().is_some() {
            self.set_problem(0, self.update(&mut Duration::default()).await.as_ref().err());
        }
    }

    /// `next_write` is the monotonic time before which a change waits for further ones.
    async fn update(&self, next_write: &mut Duration) -> Result<(), Error> {
        let mut guard = self.newest.lock().await;
        let (newest, began) = (self.loaded(&mut guard).await?, self.cx.now());
        let streams = self.current_streams();
        // An old list is written again, before a lifecycle rule takes it.
        newest.streams.take_if(|_| newest.written_at + self.cx.idle_period() <= began.monotonic);
        // A cluster that never had a stream leaves no trace, so a bootstrap does not take it for a source.
        let is_right = newest.streams.as_ref() == Some(&streams) || newest.serial == 0 && streams.is_empty();
        if !is_right {
            if began.monotonic < *next_write || change(&self.cx.shared, Change::Barrier).await.is_err() {
                return Ok(());
            }
            *next_write = began.monotonic + (self.cx.settings.interval / 4).min(WRITE_PAUSE_MAX);
            self.write_next(newest, self.cx.now().wall, self.current_streams()).await?;
        }
        self.current_at.set(Some(began.wall));
        Ok(())
    }

    /// Writes the list of a named backup.
    pub(super) async fn write(&self, time: Timestamp, streams: Vec<StreamId>) -> Result<(), Error> {
        let mut guard = self.newest.lock().await;
        self.write_next(self.loaded(&mut guard).await?, time, streams).await
    }

    async fn loaded<'a>(&self, newest: &'a mut Option<Newest>) -> Result<&'a mut Newest, Error> {
        let losses = self.cx.losses();
        if newest.is_none() || self.losses.get() != losses {
            let lists = self.cx.cluster.lists().await?;
            let dropped = self.find_dropped(lists.last().copied()).await?;
            self.losses.set(losses);
            self.first.set(lists.iter().map(|list| list.time).min());
            if let Some(first) = self.first.get() {
                self.sweep_by(first.saturating_add(self.cx.settings.retention));
            }
            let serial =
                newest.iter().map(|own| own.serial).chain(lists.last().map(|list| list.serial)).max();
            *newest = Some(Newest { serial: serial.unwrap_or(0), dropped, ..Newest::default() });
        }
        Ok(newest.get_or_insert_default())
    }

    async fn find_dropped(&self, list: Option<ListName>) -> Result<Vec<StreamId>, Error> {
        let skipped = self.cx.shared.cluster.load().skipped_groups.clone();
        let Some(list) = list.filter(|_| !skipped.is_empty()) else { return Ok(Vec::new()) };
        let read = self.cx.cluster.with_plain_objects().read_list(list).await;
        if matches!(read, Err(Error::Denied { .. })) {
            self.cx.cluster.confirm_reads().await?;
        }
        let mut streams = match read {
            Err(error @ Error::Request { .. }) => return Err(error),
            // A list that stays unreadable must not stop all later ones.
            read => read.inspect_err(|error| tracing::warn!("JetStream backup: {error}")).unwrap_or_default(),
        };
        streams.retain(|stream| skipped.iter().any(|range| range.contains(&GroupId(stream.group))));
        Ok(streams)
    }

    async fn write_next(
        &self,
        newest: &mut Newest,
        time: Timestamp,
        streams: Vec<StreamId>,
    ) -> Result<(), Error> {
        claims::before_write(&self.cx).await?;
        // A failed request may still take effect.
        (newest.serial, newest.streams) = (newest.serial + 1, None);
        newest
            .dropped
            .retain(|old| streams.iter().all(|own| (&own.account, &own.name) != (&old.account, &old.name)));
        let listed = [&streams[..], &newest.dropped].concat();
        self.sweep_by(time.saturating_add(self.cx.settings.retention));
        self.cx.cluster.write_list(ListName { serial: newest.serial, time }, listed).await?;
        (newest.streams, newest.written_at) = (Some(streams), self.cx.now().monotonic);
        self.first.set(self.first.get().or(Some(time)));
        Ok(())
    }

    /// Makes a sweep due at `time` at the latest.
    pub(super) fn sweep_by(&self, time: Timestamp) {
        self.sweep_at.set(self.sweep_at.get().into_iter().chain([time]).min());
    }

    /// Applies the retention to lists, named backups and deleted streams. It never returns.
    pub(super) async fn keep_swept(&self) {
        let cx = &self.cx;
        loop {
            cx.sleep(cx.prune_period()).await;
            let now = cx.now().wall;
            if self.sweep_at.get().is_none_or(|at| now < at)
                || change(&cx.shared, Change::Barrier).await.is_err()
            {
                continue;
            }
            self.sweep_at.set(None);
            let current =
                self.current_streams().iter().map(|own| StreamDir::new(cx.cluster.id, own)).collect();
            let result = match claims::check(cx).await {
                Ok(()) => backup::sweep(&cx.cluster, &current, now, cx.settings.retention).await,
                Err(error) => Err(error),
            };
            self.set_problem(1, result.as_ref().err());
            result.unwrap_or(Some(now)).into_iter().for_each(|time| self.sweep_by(time));
        }
    }

    fn set_problem(&self, slot: usize, error: Option<&Error>) {
        let previous = std::mem::replace(&mut self.problems.borrow_mut()[slot], error.map(Error::to_string));
        if let Some(error) = error.filter(|_| previous.is_none()) {
            tracing::warn!("JetStream backup: {error}");
        }
    }
}
