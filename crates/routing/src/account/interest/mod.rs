//! Interest of one account: the subscriptions of local clients and of peers, and what peers are told of them.
//!
//! **Invariants.** The generation changes with every change of interest, so a cached plan is right as long as the generation it
//! was made at still stands. A peer hears of every change in the
//! order in which it happened, because it is told under the lock that orders the changes; telling a peer only appends to a buffer.

mod announce;
mod holds;
mod recent;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use announce::Peers;
pub use announce::{Announce, Line};
use holds::Holds;
pub use holds::{HoldScope, count_ended_holds, has_any_hold};
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use recent::Epochs;
use subject::{InvalidSubject, Stats, Sublist, Visitor};

use super::imports::{StreamImport, Streams};
pub use crate::leaf_origin::{Audience, LOOP_PREFIX, LeafOrigin, NO_CLUSTER, Reach};
use crate::plan::{CounterBuilder, Plan, PlanBuilder};
use crate::subscription::WEIGHT_MAX;
pub use crate::subscription::{Count, Side, Subscription};

/// Receives every change of an account's interest, including interest learned from other servers.
pub trait InterestObserver: Send + Sync {
    /// A subscription was added or removed. Runs under the interest lock, so it must neither block nor query the
    /// account's interest.
    fn changed(&self, subject: &[u8], queue: Option<&[u8]>, side: Side);
}

/// Service subscriptions that are created when a matching subject is first looked up. Every account has the
/// system services, and most never use them.
pub struct Deferred<S> {
    /// The start of every subject that the subscriptions match.
    pub prefix: &'static [u8],
    /// The number of subscriptions, for monitoring.
    pub count: usize,
    /// Creates them. It runs under the interest lock.
    pub create: Box<dyn FnOnce() -> Vec<Subscription<S>> + Send + Sync>,
}

/// Interest of one account.
pub struct Interest<S> {
    generation: AtomicU64,
    /// Whether `Inner::holds` has any. Publishers skip the lock while only other accounts have holds.
    has_holds: AtomicBool,
    pub(crate) streams: Streams<S>,
    epochs: Epochs,
    inner: RwLock<Inner<S>>,
}

struct Inner<S> {
    subscriptions: Sublist<Arc<Subscription<S>>>,
    /// The subscriptions that were inserted for service imports, by their addresses in memory.
    services: BTreeMap<usize, Arc<Subscription<S>>>,
    /// Apart from the subscriptions: a counter is no interest, here or for peers.
    counters: Sublist<Arc<AtomicU64>>,
    holds: Holds<S>,
    peers: Peers,
    observers: Vec<Arc<dyn InterestObserver>>,
    deferred: Option<Deferred<S>>,
    has_deferred: bool,
    /// The subscriptions that are the loop subject of a leafnode.
    loop_subjects: usize,
    /// The number of plans that were made.
    lookups: AtomicU64,
}

impl<S> std::fmt::Debug for Interest<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Interest").field("generation", &self.generation).finish_non_exhaustive()
    }
}

impl<S> Default for Interest<S> {
    fn default() -> Self {
        let inner = Inner {
            subscriptions: Sublist::new(),
            services: BTreeMap::new(),
            counters: Sublist::new(),
            holds: Holds::default(),
            peers: Peers::default(),
            observers: Vec::new(),
            deferred: None,
            has_deferred: false,
            loop_subjects: 0,
            lookups: AtomicU64::new(0),
        };
        // Generation 0 is left to mean "no plan made yet".
        Self {
            generation: AtomicU64::new(1),
            has_holds: AtomicBool::new(false),
            streams: Streams::default(),
            epochs: Epochs::default(),
            inner: RwLock::new(inner),
        }
    }
}

impl<S> Interest<S> {
    /// Adds or withdraws a subject that leafnodes must send although it has no subscription, such as the source
    /// of a mapping. Calls are counted.
    pub(crate) fn offer(&self, account: &str, subject: &[u8], is_added: bool) {
        let Inner { subscriptions, peers, .. } = &mut *self.inner.write();
        peers.offer(account, subscriptions, subject, is_added);
    }
}

impl<S: Clone + PartialEq> Interest<S> {
    /// Changes with every change of interest. Never zero.
    #[inline]
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Adds a subscription, tells the peers that have to know, and follows the streams of other accounts
    /// that it overlaps.
    pub fn insert(&self, account: &str, subscription: &Arc<Subscription<S>>) -> Result<(), InvalidSubject> {
        self.insert_alone(account, subscription)?;
        if subscription.has_shadows() && self.streams.is_active() {
            self.streams.follow(subscription);
        }
        Ok(())
    }

    /// The same without streams of other accounts.
    pub(crate) fn insert_alone(
        &self,
        account: &str,
        subscription: &Arc<Subscription<S>>,
    ) -> Result<(), InvalidSubject> {
        let mut inner = self.inner.write();
        let queue = subscription.queue.as_deref();
        inner.subscriptions.insert(&subscription.subject, queue, Arc::clone(subscription))?;
        inner.loop_subjects += usize::from(subscription.is_loop_subject());
        if subscription.side == Side::Service {
            inner.services.insert(Arc::as_ptr(subscription).addr(), Arc::clone(subscription));
        }
        if inner.holds.insert(subscription) {
            self.has_holds.store(true, Ordering::Release);
        }
        // Before anybody is told: who hears of it and looks must not take an old plan for a new one.
        self.generation.fetch_add(1, Ordering::Release);
        if subscription.side != Side::Gateway {
            subscription.epoch.store(self.epochs.stamp(), Ordering::Relaxed);
        }
        inner.announce(account, subscription, subscription.weight().into());
        inner.notify(subscription);
        Ok(())
    }

    /// Tells the peers that a plain subscription has ended, but keeps it for the messages that they have already sent.
    pub fn withdraw(&self, account: &str, subscription: &Subscription<S>) {
        let mut inner = self.inner.write();
        if subscription.queue.is_none() && subscription.weight.swap(0, Ordering::Relaxed) > 0 {
            inner.announce(account, subscription, -1);
        }
    }

    /// Removes a subscription; false if it was gone already.
    pub fn remove(&self, account: &str, subscription: &Arc<Subscription<S>>) -> bool {
        let removed = self.remove_alone(account, subscription);
        if removed && subscription.has_shadows() && self.streams.is_active() {
            self.streams.leave(subscription);
        }
        removed
    }

    /// The same without streams of other accounts.
    pub(crate) fn remove_alone(&self, account: &str, subscription: &Arc<Subscription<S>>) -> bool {
        let mut inner = self.inner.write();
        let queue = subscription.queue.as_deref();
        let same = |other: &Arc<Subscription<S>>| Arc::ptr_eq(other, subscription);
        let removed = inner.subscriptions.remove(&subscription.subject, queue, same).is_some();
        if removed {
            inner.loop_subjects -= usize::from(subscription.is_loop_subject());
            inner.services.remove(&Arc::as_ptr(subscription).addr());
            if inner.holds.remove(subscription) {
                self.has_holds.store(!inner.holds.is_empty(), Ordering::Release);
            }
            self.generation.fetch_add(1, Ordering::Release);
            inner.announce(account, subscription, -i64::from(subscription.weight()));
            inner.notify(subscription);
        }
        removed
    }

    /// Puts `new` in the place of `old`, so that no message falls between them. Both have the same subject and queue, so peers
    /// need not be told. False if the old one was gone already.
    pub fn replace(&self, old: &Arc<Subscription<S>>, new: &Arc<Subscription<S>>) -> bool {
        assert!(
            old.subject == new.subject && old.queue == new.queue,
            "a subscription replaced by another one"
        );
        let mut inner = self.inner.write();
        let queue = old.queue.as_deref();
        let same = |other: &Arc<Subscription<S>>| Arc::ptr_eq(other, old);
        let replaced = inner.subscriptions.remove(&old.subject, queue, same).is_some();
        if replaced {
            let inserted = inner.subscriptions.insert(&new.subject, queue, Arc::clone(new));
            assert!(inserted.is_ok(), "a subject that was in the trie is not valid");
            self.generation.fetch_add(1, Ordering::Release);
        }
        drop(inner);
        if replaced && self.streams.is_active() {
            self.streams.exchange(old, new);
        }
        replaced
    }

    /// Puts other imports of streams in the place of those that were.
    pub(crate) fn set_streams(&self, imports: Vec<Arc<StreamImport<S>>>) {
        self.streams.replace(imports, || {
            let mut originals = Vec::new();
            self.for_each(|subscription| {
                if subscription.has_shadows() {
                    originals.push(Arc::clone(subscription));
                }
            });
            originals
        });
    }

    /// Sets the weight of a peer's queue interest, which must be in this account.
    pub fn set_weight(&self, account: &str, subscription: &Arc<Subscription<S>>, weight: u32) {
        self.set_weight_alone(account, subscription, weight);
        if subscription.has_shadows() && self.streams.is_active() {
            self.streams.copy_weight(subscription);
        }
    }

    /// The same without streams of other accounts.
    pub(crate) fn set_weight_alone(&self, account: &str, subscription: &Subscription<S>, weight: u32) {
        let (mut inner, weight) = (self.inner.write(), weight.clamp(1, WEIGHT_MAX));
        let before = subscription.weight.swap(weight, Ordering::Relaxed);
        if before != weight {
            // Plans keep the sum of weights.
            self.generation.fetch_add(1, Ordering::Release);
            inner.announce(account, subscription, i64::from(weight) - i64::from(before));
        }
    }

    /// Counts from now on what is published on this server to a subject, wildcards allowed, whether anybody wants it or not.
    ///
    /// # Errors
    /// When it is no subject.
    pub fn count(&self, subject: &[u8]) -> Result<Arc<AtomicU64>, InvalidSubject> {
        let counter = Arc::new(AtomicU64::new(0));
        let mut inner = self.inner.write();
        inner.counters.insert(subject, None, Arc::clone(&counter))?;
        self.generation.fetch_add(1, Ordering::Release);
        Ok(counter)
    }

    /// Ends what `count` began.
    pub fn stop_counting(&self, subject: &[u8], counter: &Arc<AtomicU64>) {
        let mut inner = self.inner.write();
        if inner.counters.remove(subject, None, |other| Arc::ptr_eq(other, counter)).is_some() {
            self.generation.fetch_add(1, Ordering::Release);
        }
    }

    /// Tells a new route its interest, and every change from now on.
    pub fn attach(&self, account: &str, peer: Arc<dyn Announce>) {
        self.attach_as(account, Audience::Route { marks_leafnodes: peer.marks_leafnodes() }, peer);
    }

    /// The same for any kind of peer.
    pub fn attach_as(&self, account: &str, audience: Audience, peer: Arc<dyn Announce>) {
        let mut inner = self.inner.write();
        if matches!(audience, Audience::Leaf { .. }) {
            inner.create_deferred();
        }
        let Inner { subscriptions, peers, .. } = &mut *inner;
        peers.attach(account, subscriptions, (audience, peer));
    }

    /// Visits the interest that an attached peer should know, then calls `finish`. No change comes in between.
    pub fn replay(&self, id: u64, visit: impl FnMut(Line<'_>), finish: impl FnOnce()) {
        let inner = self.inner.write();
        if let Some(audience) = inner.peers.audience(id) {
            inner.peers.replay(&inner.subscriptions, audience, visit);
        }
        finish();
    }

    /// Whether this cluster has a subscription for a literal subject that other clusters may not know yet.
    #[inline]
    pub fn has_recent(&self, literal: &[u8], now: impl FnOnce() -> Instant) -> bool {
        if !self.epochs.has_recent(now) {
            return false;
        }
        let accept = |subscription: &Subscription<S>| {
            subscription.side != Side::Gateway
                && self.epochs.is_recent(subscription.epoch.load(Ordering::Relaxed))
        };
        let mut search = Search { accept, is_found: false };
        self.inner.read().subscriptions.matching(literal, &mut search);
        search.is_found
    }

    /// Visits the service imports, other than the deferred ones, at a cost that other subscriptions do not raise.
    pub fn for_each_service(&self, visit: impl FnMut(&Arc<Subscription<S>>)) {
        self.inner.read().services.values().for_each(visit);
    }

    /// Registers an observer for the lifetime of the account.
    pub fn observe(&self, observer: Arc<dyn InterestObserver>) {
        self.inner.write().observers.push(observer);
    }

    /// Sets the deferred subscriptions. Only the first call has an effect.
    pub fn defer(&self, deferred: Deferred<S>) {
        let mut inner = self.inner.write();
        if !std::mem::replace(&mut inner.has_deferred, true) {
            inner.deferred = Some(deferred);
            self.generation.fetch_add(1, Ordering::Release);
        }
    }

    /// Locks the subscriptions for a lookup of this subject.
    #[inline]
    fn read_for(&self, literal: &[u8]) -> RwLockReadGuard<'_, Inner<S>> {
        let inner = self.inner.read();
        if inner.deferred.as_ref().is_some_and(|deferred| literal.starts_with(deferred.prefix)) {
            drop(inner);
            return self.create_deferred();
        }
        inner
    }

    #[cold]
    fn create_deferred(&self) -> RwLockReadGuard<'_, Inner<S>> {
        let mut inner = self.inner.write();
        inner.create_deferred();
        RwLockWriteGuard::downgrade(inner)
    }

    /// Stops telling a peer.
    pub fn detach(&self, id: u64) {
        self.inner.write().peers.detach(id);
    }

    /// Everybody who gets a message with this literal subject, with the generation for which that holds.
    pub fn plan(&self, literal: &[u8]) -> (u64, Plan<S>) {
        let mut plan = Plan::default();
        (self.plan_into(literal, &mut plan), plan)
    }

    /// The same into a plan that is there, whatever it was before.
    pub fn plan_into(&self, literal: &[u8], plan: &mut Plan<S>) -> u64 {
        plan.clear();
        let inner = self.read_for(literal);
        inner.lookups.fetch_add(1, Ordering::Relaxed);
        // Read under the lock: a change after it is a new generation.
        let generation = self.generation();
        inner.subscriptions.matching(literal, &mut PlanBuilder::new(plan, literal));
        inner.counters.matching(literal, &mut CounterBuilder(&mut plan.counters));
        generation
    }

    /// Whether the publishers of this literal subject should wait for a stream's next leader.
    pub fn is_held(&self, literal: &[u8], scope: HoldScope) -> bool {
        self.has_holds.load(Ordering::Acquire) && self.inner.read().holds.covers(literal, scope)
    }

    /// Ignores all present holds, because one has lasted too long. Its server may hang with many more.
    pub fn lift_holds(&self) {
        let mut inner = self.inner.write();
        inner.holds.clear();
        self.has_holds.store(false, Ordering::Release);
    }

    /// Does anybody, here or on a peer, want this literal subject?
    pub fn has_interest(&self, literal: &[u8]) -> bool {
        self.read_for(literal).subscriptions.has_match(literal)
    }

    /// Whether a subscription on exactly this subject, local or of a peer, satisfies `accept`. Wildcard
    /// subscriptions do not count.
    pub fn has_exact(&self, literal: &[u8], accept: impl Fn(&Subscription<S>) -> bool) -> bool {
        self.has_match(literal, |subscription| *subscription.subject == *literal && accept(subscription))
    }

    /// Whether a subscription that matches this subject, local or of a peer, satisfies `accept`.
    pub fn has_match(&self, literal: &[u8], accept: impl Fn(&Subscription<S>) -> bool) -> bool {
        let mut search = Search { accept, is_found: false };
        self.read_for(literal).subscriptions.matching(literal, &mut search);
        search.is_found
    }

    /// Number of subscriptions, local and of peers.
    pub fn len(&self) -> usize {
        self.stats().len
    }

    /// Is there no interest at all?
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Counters of the trie, for monitoring.
    pub fn stats(&self) -> Stats {
        let inner = self.inner.read();
        let stats = inner.subscriptions.stats();
        let deferred = inner.deferred.as_ref().map_or(0, |deferred| deferred.count);
        Stats { len: stats.len + deferred, inserts: stats.inserts + deferred as u64, ..stats }
    }

    /// The number of subjects that were matched against the trie, because no connection had cached their plan.
    pub fn lookups(&self) -> u64 {
        self.inner.read().lookups.load(Ordering::Relaxed)
    }

    /// Creates the deferred subscriptions, so that [`Self::for_each`] visits them.
    pub fn complete(&self) {
        drop(self.create_deferred());
    }

    /// Whether this server or a linked one has a leafnode in the account. Each leafnode announces a loop subject.
    pub fn has_leafnodes(&self) -> bool {
        self.inner.read().loop_subjects > 0
    }

    /// Visits every subscription, in the trie's order. The lock is held meanwhile: copy out, act later.
    pub fn for_each(&self, mut visit: impl FnMut(&Arc<Subscription<S>>)) {
        self.inner.read().subscriptions.for_each(|_, _, subscription| visit(subscription));
    }
}

/// Looks for one subscription among the matches of a subject.
struct Search<F> {
    accept: F,
    is_found: bool,
}

impl<'a, S, F: Fn(&Subscription<S>) -> bool> Visitor<'a, Arc<Subscription<S>>> for Search<F> {
    fn plain(&mut self, values: &'a [Arc<Subscription<S>>]) {
        self.is_found = self.is_found || values.iter().any(|subscription| (self.accept)(subscription));
    }

    fn queue(&mut self, _name: &'a [u8], values: &'a [Arc<Subscription<S>>]) {
        self.plain(values);
    }
}

impl<S> Inner<S> {
    fn notify(&self, subscription: &Subscription<S>) {
        for observer in &self.observers {
            observer.changed(&subscription.subject, subscription.queue.as_deref(), subscription.side);
        }
    }

    /// `change` is the weight that was added or removed.
    fn announce(&mut self, account: &str, subscription: &Subscription<S>, change: i64) {
        self.peers.changed(account, &self.subscriptions, subscription, change);
    }

    /// The generation stays, because no current plan is for a subject with the prefix.
    fn create_deferred(&mut self) {
        for subscription in self.deferred.take().map(|deferred| (deferred.create)()).unwrap_or_default() {
            assert!(subscription.side == Side::Service, "routes would not learn of a deferred subscription");
            let subscription = Arc::new(subscription);
            let inserted = self.subscriptions.insert(&subscription.subject, None, Arc::clone(&subscription));
            assert!(inserted.is_ok(), "a deferred subscription has an invalid subject");
        }
    }
}

#[cfg(test)]
mod announce_tests;
#[cfg(test)]
mod tests;
