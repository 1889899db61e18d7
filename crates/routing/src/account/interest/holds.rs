//! The subjects whose publishers wait for a stream's next leader. See [`HOLD_PREFIX`].
//!
//! Only a server of the cluster, of a linked cluster or of the hub can ask for that. The same subscription of a client, an
//! importing account or a leafnode holds nothing, and peers do not hear of it.

use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicU64, AtomicUsize};

use protocol::peer::HOLD_PREFIX;
use subject::Sublist;

use super::{Reach, Search, Side, Subscription};

/// The number of [`Table`]s in the process.
static TABLES: AtomicUsize = AtomicUsize::new(0);
static ENDED: AtomicU64 = AtomicU64::new(0);

/// Whether any account has a hold. A publish searches for holds only while this is true.
#[inline]
pub fn has_any_hold() -> bool {
    TABLES.load(Acquire) > 0
}

/// Increases whenever a hold ends in any account, before a search can miss that hold.
pub fn count_ended_holds() -> u64 {
    ENDED.load(Acquire)
}

/// The holds that a message waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HoldScope {
    /// Those of all servers.
    All,
    /// Those of this cluster, for a message that cannot leave it again. A stream elsewhere has got its own copy, so
    /// waiting for that one could store the message twice.
    Cluster,
}

/// `None` while there are no holds.
pub(super) struct Holds<S>(Option<Table<S>>);

struct Table<S>(Box<Sublist<Arc<Subscription<S>>>>);

impl<S> Table<S> {
    fn new() -> Self {
        TABLES.fetch_add(1, Release);
        Self(Box::default())
    }
}

impl<S> Drop for Table<S> {
    fn drop(&mut self) {
        TABLES.fetch_sub(1, Release);
    }
}

impl<S> Default for Holds<S> {
    fn default() -> Self {
        Self(None)
    }
}

impl<S> Holds<S> {
    /// Takes a subscription that is about to be announced. Returns true if it is a hold.
    pub(super) fn insert(&mut self, subscription: &Arc<Subscription<S>>) -> bool {
        let Some(subject) = held_subject(subscription) else { return false };
        if !may_hold(subscription) {
            subscription.weight.store(0, Relaxed);
            return false;
        }
        let Table(holds) = self.0.get_or_insert_with(Table::new);
        holds.insert(subject, None, Arc::clone(subscription)).is_ok()
    }

    /// Returns true if the subscription was a hold.
    pub(super) fn remove(&mut self, subscription: &Arc<Subscription<S>>) -> bool {
        let Some((Table(holds), subject)) = self.0.as_mut().zip(held_subject(subscription)) else {
            return false;
        };
        ENDED.fetch_add(1, Release);
        let was_hold = holds.remove(subject, None, |other| Arc::ptr_eq(other, subscription)).is_some();
        self.0.take_if(|Table(holds)| holds.is_empty());
        was_hold
    }

    pub(super) fn clear(&mut self) {
        ENDED.fetch_add(1, Release);
        self.0 = None;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    pub(super) fn covers(&self, literal: &[u8], scope: HoldScope) -> bool {
        let accept = |hold: &Subscription<S>| {
            scope == HoldScope::All || matches!(hold.side, Side::Local | Side::Route)
        };
        let mut search = Search { accept, is_found: false };
        self.0.iter().for_each(|Table(holds)| holds.matching(literal, &mut search));
        search.is_found
    }
}

fn held_subject<S>(subscription: &Subscription<S>) -> Option<&[u8]> {
    subscription.subject.strip_prefix(HOLD_PREFIX.as_bytes()).filter(|_| subscription.queue.is_none())
}

fn may_hold<S>(subscription: &Subscription<S>) -> bool {
    match subscription.side {
        // The server's own handlers have this flag.
        Side::Local => subscription.local_first,
        Side::Route | Side::Gateway => true,
        Side::Leaf => {
            subscription.leaf.as_ref().is_some_and(|own| own.reach == Reach::Upstream && !own.is_shadow())
        }
        Side::Import | Side::Service => false,
    }
}
