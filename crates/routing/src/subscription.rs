//! A subscription of a local connection, of another account or of a peer.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicU32, AtomicU64, Ordering};

use crate::leaf_origin::{LOOP_PREFIX, LeafOrigin, Reach};
use crate::permission::DeliveryFilter;

/// Largest weight of a peer in a queue group. nats-server allocates memory in proportion to the weights it is told.
pub(crate) const WEIGHT_MAX: u32 = 1 << 20;

/// Where a subscription's messages go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    /// A client, or the server itself, on this server.
    Local,
    /// Something that stands here for another account: a subscription of its own, or the way back to it.
    Import,
    /// A service of another account: for what is published on this server, and nothing that routes have to know.
    Service,
    /// A peer of the cluster, which stands for `weight` members of a queue group or any number of plain subscribers.
    Route,
    /// A leafnode connection, in its own account or as a shadow in an exporting one.
    Leaf,
    /// Another cluster.
    Gateway,
}

/// One subscription. Shared between the trie, the owner's table and cached plans.
#[derive(Debug)]
pub struct Subscription<S> {
    /// Connection that receives.
    pub sink: S,
    /// Local or peer.
    pub side: Side,
    /// Subject, wildcards allowed.
    pub subject: Box<[u8]>,
    /// Queue group.
    pub queue: Option<Box<[u8]>>,
    /// The client's name for it; empty for a peer's.
    pub sid: Box<[u8]>,
    /// What a wildcard subscription must not be given.
    pub filter: Option<DeliveryFilter>,
    /// As a queue member, it takes precedence over ordinary members and over routes.
    pub local_first: bool,
    /// The leafnode behind it, also if a route brought it.
    pub leaf: Option<Arc<LeafOrigin>>,
    /// When it was added; see [`crate::Interest::has_recent`].
    pub(crate) epoch: AtomicU16,
    pub(crate) weight: AtomicU32,
    delivered: AtomicU64,
    max: AtomicU64,
}

impl<S> Subscription<S> {
    /// A subscription of a local connection.
    pub fn local(sink: S, subject: &[u8], queue: Option<&[u8]>, sid: &[u8]) -> Self {
        Self {
            sink,
            side: Side::Local,
            subject: subject.into(),
            queue: queue.map(Into::into),
            sid: sid.into(),
            filter: None,
            local_first: false,
            leaf: None,
            epoch: AtomicU16::new(0),
            weight: AtomicU32::new(1),
            delivered: AtomicU64::new(0),
            max: AtomicU64::new(0),
        }
    }

    /// What stands for another account: peers are told of it like of any other.
    pub fn import(sink: S, subject: &[u8], queue: Option<&[u8]>, sid: &[u8]) -> Self {
        Self { side: Side::Import, ..Self::local(sink, subject, queue, sid) }
    }

    /// The subscription of a service of another account.
    pub fn service(sink: S, subject: &[u8]) -> Self {
        Self { side: Side::Service, ..Self::local(sink, subject, None, b"") }
    }

    /// A route's interest; `weight` is its number of queue members.
    pub fn route(sink: S, subject: &[u8], queue: Option<(&[u8], u32)>) -> Self {
        let (queue, weight) = queue.map_or((None, 1), |(name, weight)| (Some(name), weight));
        let weight = AtomicU32::new(weight.clamp(1, WEIGHT_MAX));
        Self { side: Side::Route, weight, ..Self::local(sink, subject, queue, b"") }
    }

    /// A gateway's interest.
    pub fn gateway(sink: S, subject: &[u8], queue: Option<(&[u8], u32)>) -> Self {
        Self { side: Side::Gateway, ..Self::route(sink, subject, queue) }
    }

    /// A leafnode's interest. `sink` is its connection, or the route that leads to it.
    pub fn leaf(sink: S, subject: &[u8], queue: Option<(&[u8], u32)>, origin: Arc<LeafOrigin>) -> Self {
        let side = if origin.reach == Reach::Routed { Side::Route } else { Side::Leaf };
        Self { side, leaf: Some(origin), ..Self::route(sink, subject, queue) }
    }

    /// Whether stream imports apply to it.
    pub(crate) fn has_shadows(&self) -> bool {
        match self.side {
            Side::Local => true,
            Side::Leaf => self.leaf.as_ref().is_some_and(|origin| !origin.is_shadow()),
            Side::Import | Side::Service | Side::Route | Side::Gateway => false,
        }
    }

    /// Keeps denied subjects from a wildcard subscription.
    #[must_use]
    pub fn with_filter(self, filter: Option<DeliveryFilter>) -> Self {
        Self { filter, ..self }
    }

    /// Sets whether this queue member takes precedence over ordinary members and routes.
    #[must_use]
    pub fn with_local_first(self, local_first: bool) -> Self {
        Self { local_first, ..self }
    }

    /// The same subscription under another filter, with its counters.
    #[must_use]
    pub fn refiltered(&self, filter: Option<DeliveryFilter>) -> Self
    where
        S: Clone,
    {
        Self {
            sink: self.sink.clone(),
            side: self.side,
            subject: self.subject.clone(),
            queue: self.queue.clone(),
            sid: self.sid.clone(),
            filter,
            local_first: self.local_first,
            leaf: self.leaf.clone(),
            epoch: AtomicU16::new(self.epoch.load(Ordering::Relaxed)),
            weight: AtomicU32::new(self.weight()),
            delivered: AtomicU64::new(self.delivered()),
            max: AtomicU64::new(self.max()),
        }
    }

    /// Members of the queue group it stands for.
    pub fn weight(&self) -> u32 {
        self.weight.load(Ordering::Relaxed)
    }

    /// Whether peers were told that it has ended. See [`crate::Interest::withdraw`].
    #[inline]
    pub fn is_withdrawn(&self) -> bool {
        self.weight() == 0
    }

    pub(crate) fn is_loop_subject(&self) -> bool {
        matches!(self.side, Side::Leaf | Side::Route | Side::Gateway) && self.subject.starts_with(LOOP_PREFIX)
    }

    /// Messages delivered so far.
    pub fn delivered(&self) -> u64 {
        self.delivered.load(Ordering::Relaxed)
    }

    /// Messages after which it ends by itself; zero for never.
    pub fn max(&self) -> u64 {
        self.max.load(Ordering::Relaxed)
    }

    /// Asks for the end after `max` messages in all. False if those are delivered already.
    pub fn limit(&self, max: u64) -> bool {
        self.max.store(max, Ordering::Relaxed);
        self.delivered() < max
    }

    /// Whether it has had its last message, and is about to be removed.
    pub fn is_spent(&self) -> bool {
        (1..=self.delivered()).contains(&self.max())
    }

    /// Counts one message in and says what its number means.
    #[inline]
    pub fn count(&self) -> Count {
        let number = self.delivered.fetch_add(1, Ordering::Relaxed) + 1;
        let max = self.max.load(Ordering::Relaxed);
        if max == 0 || number < max {
            Count::Deliver
        } else if number == max {
            Count::Last
        } else {
            Count::Over
        }
    }

    /// Whether the filter withholds a message, by the subject that routes it or the one that it shows.
    #[inline]
    pub fn denies(&self, routed_by: &[u8], shown: &[u8]) -> bool {
        let Some(filter) = &self.filter else { return false };
        filter.denies(routed_by) || (shown != routed_by && filter.denies(shown))
    }
}

/// Place of a message in the life of its subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Count {
    /// One of many.
    Deliver,
    /// Deliver, then remove the subscription.
    Last,
    /// Beyond the limit: do not deliver.
    Over,
}
