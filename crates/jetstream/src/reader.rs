//! Queries a store without making the shard wait for the device.

use std::ops::Deref;
use std::sync::{Arc, Weak};
use std::task::{Poll, ready};

use store::Timestamp;
use store::stream::{ColdRead, Count, Error, Filter, Lookahead, Message, StreamStore};

use crate::effect::{Effect, Effects, Priority};

/// A search has usually found its message after two indexes and a chunk. After this many waits it blocks instead, so
/// that it ends even if the page cache keeps nothing.
const WAITS_MAX: u8 = 16;

/// Its reads fail with [`Error::Cold`] while the driver loads their data. The owner tries again after that.
/// A search or a count is pending instead, both then and when it pauses for the next turn.
#[derive(Debug, Default)]
pub struct Reader(Option<Box<Waits>>);

/// The waits since the last result.
#[derive(Debug, Default)]
struct Waits {
    count: u8,
    latest: Option<Arc<ColdRead>>,
    /// The next query must not even pause.
    is_urgent: bool,
    /// The [turn](store::stream::Meter::turn) in which the query has paused.
    paused_in: Option<u64>,
}

impl Reader {
    /// For one read whose caller needs the result at once.
    pub(crate) fn blocking() -> Self {
        Self(Some(Box::new(Waits { count: WAITS_MAX, is_urgent: true, ..Waits::default() })))
    }

    /// Whether the data of the last attempt is still being loaded.
    pub fn is_waiting(&self) -> bool {
        self.0.as_ref().and_then(|waits| waits.latest.as_ref()).is_some_and(|read| !read.is_done())
    }

    /// Whether the last attempt has had no result.
    #[inline]
    pub(crate) fn is_unfinished(&self) -> bool {
        self.0.is_some()
    }

    /// The read that it waits for.
    #[inline]
    pub(crate) fn awaited(&self) -> Option<Weak<ColdRead>> {
        self.0.as_ref()?.latest.as_ref().filter(|read| !read.is_done()).map(Arc::downgrade)
    }

    #[inline]
    fn is_urgent(&self) -> bool {
        self.0.as_ref().is_some_and(|waits| waits.is_urgent)
    }

    /// Starts to count waits again, because the next attempt continues where the last one stopped.
    pub(crate) fn note_progress(&mut self) {
        self.0.iter_mut().for_each(|waits| waits.count = 0);
    }

    /// Gives up the current wait, which still counts.
    pub(crate) fn stop_waiting(&mut self) {
        self.0.iter_mut().for_each(|waits| waits.latest = None);
    }

    /// Attempts a query.
    #[inline]
    pub fn read<'a, S: Deref<Target = dyn StreamStore + 'a>, T>(
        &mut self,
        mut store: S,
        effects: &mut Effects,
        priority: Priority,
        query: impl FnOnce(&mut S) -> Result<T, Error>,
    ) -> Result<T, Error> {
        store.set_may_wait(self.0.as_ref().is_some_and(|waits| waits.count >= WAITS_MAX));
        let result = query(&mut store);
        store.set_may_wait(true);
        if let Err(Error::Cold(read)) = &result {
            effects.push(Effect::Read(Arc::downgrade(read), priority));
            let waits = self.0.get_or_insert_default();
            (waits.count, waits.latest) = (waits.count.saturating_add(1), Some(Arc::clone(read)));
        } else {
            self.0 = None;
        }
        result
    }

    #[inline]
    pub(crate) fn load(
        &mut self,
        store: &dyn StreamStore,
        effects: &mut Effects,
        sequence: u64,
    ) -> Result<Option<Message>, Error> {
        self.read(store, effects, Priority::Foreground, |store| store.load(sequence))
    }

    /// Finds the start of a search. A blocking reader stays so for that search.
    pub(crate) fn sequence_at(
        &mut self,
        store: &dyn StreamStore,
        effects: &mut Effects,
        time: Timestamp,
    ) -> Result<u64, Error> {
        if self.is_urgent() {
            return store.sequence_at(time);
        }
        self.read(store, effects, Priority::Foreground, |store| store.sequence_at(time))
    }

    /// See [`StreamStore::seek`].
    #[inline]
    pub(crate) fn seek(
        &mut self,
        store: &dyn StreamStore,
        effects: &mut Effects,
        filter: &Filter,
        from: &mut u64,
        lookahead: Option<&mut Lookahead>,
    ) -> Poll<Result<Option<Message>, Error>> {
        let (before, is_urgent) = (*from, self.is_urgent());
        let found = self.poll(store, effects, |store| {
            if is_urgent {
                store.next(filter, *from).map(Poll::Ready)
            } else {
                store.seek(filter, from, lookahead)
            }
        });
        if *from > before {
            self.note_progress();
        }
        found
    }

    /// See [`StreamStore::count_on`].
    pub(crate) fn count(
        &mut self,
        store: &dyn StreamStore,
        effects: &mut Effects,
        filter: &Filter,
        count: &mut Count,
        last: u64,
    ) -> Poll<Result<(), Error>> {
        let (before, is_urgent) = (*count, self.is_urgent());
        let result = self.poll(store, effects, |store| {
            if is_urgent {
                count.finish(store, filter, last).map(Poll::Ready)
            } else {
                store.count_on(filter, count, last)
            }
        });
        if *count != before {
            self.note_progress();
        }
        result
    }

    /// Attempts a query that may pause. Each attempt can read a whole index, so one that has paused waits for the next turn.
    #[inline]
    fn poll<T>(
        &mut self,
        store: &dyn StreamStore,
        effects: &mut Effects,
        query: impl FnOnce(&dyn StreamStore) -> Result<Poll<T>, Error>,
    ) -> Poll<Result<T, Error>> {
        let meter = store.meter();
        if self.0.as_ref().is_some_and(|waits| waits.paused_in == Some(meter.turn())) && meter.end_step() {
            return Poll::Pending;
        }
        let result =
            ready!(pending_if_cold(self.read(store, effects, Priority::Foreground, |store| query(*store))))?;
        if result.is_pending() {
            self.0 = Some(Box::new(Waits { paused_in: Some(meter.turn()), ..Waits::default() }));
        }
        result.map(Ok)
    }
}

/// Turns a read that waits for the device into a pending one.
#[inline]
pub(crate) fn pending_if_cold<T>(result: Result<T, Error>) -> Poll<Result<T, Error>> {
    if matches!(result, Err(Error::Cold(_))) { Poll::Pending } else { Poll::Ready(result) }
}
