//! The subjects whose publishers wait for a stream's next leader. See [`HOLD_PREFIX`].
//!
//! Only a server of the cluster, of a linked cluster or of the hub can ask for that. The same subscription of a client, an
//! importing account or a leafnode holds nothing, and peers do not hear of it.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use protocol::peer::HOLD_PREFIX;
use subject::Sublist;

use super::{Reach, Search, Side, Subscription};

/// `None` while there are no holds.
pub(super) struct Holds<S>(Option<Box<Sublist<Arc<Subscription<S>>>>>);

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
        let holds = self.0.get_or_insert_with(|| Box::new(Sublist::new()));
        holds.insert(subject, None, Arc::clone(subscription)).is_ok()
    }

    /// Returns true if the subscription was a hold.
    pub(super) fn remove(&mut self, subscription: &Arc<Subscription<S>>) -> bool {
        let Some((holds, subject)) = self.0.as_mut().zip(held_subject(subscription)) else { return false };
        let was_hold = holds.remove(subject, None, |other| Arc::ptr_eq(other, subscription)).is_some();
        self.0.take_if(|holds| holds.is_empty());
        was_hold
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    pub(super) fn covers(&self, literal: &[u8]) -> bool {
        self.0.as_ref().is_some_and(|holds| holds.has_match(literal))
    }

    /// Counts only the holds of this cluster's servers.
    pub(super) fn covers_in_cluster(&self, literal: &[u8]) -> bool {
        let accept = |hold: &Subscription<S>| matches!(hold.side, Side::Local | Side::Route);
        let mut search = Search { accept, is_found: false };
        self.0.iter().for_each(|holds| holds.matching(literal, &mut search));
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
