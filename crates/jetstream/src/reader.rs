//! Reads messages for a client without making the shard wait for the device.

use std::sync::Arc;

use store::stream::{ColdRead, Error, Filter, Message, StreamStore};

use crate::effect::{Effect, Effects};

/// A search has usually found its message after two indexes and a chunk. After this many waits it blocks instead, so
/// that it ends even if the page cache keeps nothing.
const WAITS_MAX: u8 = 16;

/// Its reads fail with [`Error::Cold`] while the driver loads their data. The owner tries again after that.
#[derive(Debug, Default)]
pub(crate) struct Reader(Option<Box<Waits>>);

/// The waits since the last result.
#[derive(Debug, Default)]
struct Waits {
    count: u8,
    latest: Option<Arc<ColdRead>>,
}

impl Reader {
    /// For one read whose caller needs the result at once.
    pub(crate) fn blocking() -> Self {
        Self(Some(Box::new(Waits { count: WAITS_MAX, latest: None })))
    }

    pub(crate) fn is_waiting(&self) -> bool {
        self.0.as_ref().and_then(|waits| waits.latest.as_ref()).is_some_and(|read| !read.is_done())
    }

    fn may_park(&self) -> bool {
        self.0.as_ref().is_none_or(|waits| waits.count < WAITS_MAX)
    }

    #[inline]
    pub(crate) fn load(
        &mut self,
        store: &dyn StreamStore,
        effects: &mut Effects,
        sequence: u64,
    ) -> Result<Option<Message>, Error> {
        let result = if self.may_park() { store.load_cached(sequence) } else { store.load(sequence) };
        self.note(effects, result.as_ref().err());
        result
    }

    #[inline]
    pub(crate) fn next(
        &mut self,
        store: &dyn StreamStore,
        effects: &mut Effects,
        filter: &Filter,
        from: u64,
    ) -> Result<Option<Message>, Error> {
        let result = if self.may_park() { store.next_cached(filter, from) } else { store.next(filter, from) };
        self.note(effects, result.as_ref().err());
        result
    }

    #[inline]
    fn note(&mut self, effects: &mut Effects, error: Option<&Error>) {
        if let Some(Error::Cold(read)) = error {
            effects.push(Effect::Read(Arc::downgrade(read)));
            let waits = self.0.get_or_insert_default();
            (waits.count, waits.latest) = (waits.count + 1, Some(Arc::clone(read)));
        } else {
            self.0 = None;
        }
    }
}
