//! The newest long listing of the subjects' last messages, kept current for further `last_per_subject` consumers.
//!
//! Listing millions of subjects takes a second, which would stop the stream if a command did it. The listing here
//! follows every append and removal, so the leader can build it between commands, and later consumers with the same
//! filter only clone it. It is a cache: a replica without it lists the same sequences when it applies the creation.

use budget::{Permit, Purpose};
use store::stream::{Filter, Removed, StreamStore};

use crate::consumer::Listing;
use crate::limits::Limits;

/// A listing follows at least this many changes, so that a burst between two of its steps does not end it.
const CHANGES_MIN: u64 = 1 << 16;

#[derive(Debug, Default)]
pub(crate) struct LastValues(Option<Box<Kept>>);

#[derive(Debug)]
struct Kept {
    listing: Listing,
    /// After one change per subject, following the stream has cost as much as a new listing.
    changes_left: u64,
    memory: Permit,
}

impl LastValues {
    /// The kept listing if it has this filter, or else a new one.
    pub(crate) fn take(&mut self, filter: &Filter) -> Listing {
        let kept = self.0.take_if(|kept| kept.listing.filter() == filter);
        kept.map_or_else(|| Listing::new(filter, 0..=u64::MAX), |kept| kept.listing)
    }

    /// Keeps a listing from [`Self::take`] if it is long. The store must not have changed since then.
    pub(crate) fn keep(&mut self, listing: Listing, store: &dyn StreamStore, limits: &Limits) {
        if listing.is_long(limits) {
            let memory = limits.permit(Purpose::Indexes);
            memory.set(listing.found().bytes() as u64);
            self.0 = Some(Box::new(Kept {
                listing,
                changes_left: store.state().subjects.max(CHANGES_MIN),
                memory,
            }));
        }
    }

    pub(crate) fn clear(&mut self) {
        self.0 = None;
    }

    /// Must precede each append.
    #[inline]
    pub(super) fn appending(&mut self, store: &dyn StreamStore, subject: &[u8], sequence: u64) {
        self.follow(|listing| listing.appending(store, subject, sequence).is_ok());
    }

    /// Must follow each removal of one message.
    #[inline]
    pub(super) fn removed(&mut self, store: &dyn StreamStore, removed: &Removed) {
        self.follow(|listing| listing.removed(store, removed).is_ok());
    }

    /// Must follow the removal of all messages up to this one.
    pub(super) fn purged(&mut self, up_to: u64) {
        self.follow(|listing| {
            listing.purged(up_to);
            true
        });
    }

    /// Drops the listing unless `change` returns true. A failed read thus costs only a new listing.
    #[inline]
    fn follow(&mut self, change: impl FnOnce(&mut Listing) -> bool) {
        let Some(kept) = &mut self.0 else { return };
        if kept.changes_left > 0 && change(&mut kept.listing) {
            kept.changes_left -= 1;
            kept.memory.set(kept.listing.found().bytes() as u64);
        } else {
            self.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use store::stream::MemoryStore;

    use super::*;

    #[test]
    fn only_a_long_listing_is_kept_and_only_while_it_is_used() {
        let (store, mut limits, mut cache) = (MemoryStore::new(), Limits::default(), LastValues::default());
        for (step, is_kept) in [(2, false), (1, true)] {
            limits.server.turn_work = step * store::stream::Meter::ITEM;
            let mut listing = cache.take(&Filter::All);
            listing.complete(&store).unwrap();
            cache.keep(listing, &store, &limits);
            assert_eq!(cache.0.is_some(), is_kept);
        }
        assert!(!cache.take(&Filter::one("a")).is_complete());
        (1..=CHANGES_MIN).for_each(|sequence| cache.appending(&store, b"a", sequence));
        let charged = || limits.server_usage.memory.charged.get(Purpose::Indexes);
        assert!(charged() > 0);
        cache.purged(0);
        assert_eq!((cache.0.is_some(), charged()), (false, 0));
    }
}
