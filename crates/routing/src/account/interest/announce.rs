//! Decides which peers hear of a change of interest, and with what queue weight.
//!
//! No state is kept per peer and subject, so a peer costs the same however much interest the account has. Plain
//! interest is derived from the other subscriptions on the subject. Queue groups keep sums of weights, from which
//! each peer's share is subtracted.

use std::sync::Arc;

use hashbrown::HashMap;
use smallvec::SmallVec;
use subject::Sublist;

use super::{Side, Subscription, WEIGHT_MAX};
use crate::leaf_origin::{Audience, LOOP_PREFIX, LeafOrigin, NO_CLUSTER, Reach};

/// A leafnode ignores interest from two sources, its connection and its cluster. One of three is thus visible.
const WITNESSES_PER_REACH: usize = 3;

/// Writes interest for a peer. Implemented by the shell over a link's outbound buffer; must not block.
pub trait Announce: Send + Sync {
    /// `count` is the number of queue members, or 1 without a `queue`. Zero ends the interest.
    fn interest(&self, account: &str, subject: &[u8], queue: Option<&[u8]>, count: u32);

    /// The same for the interest of the leafnode cluster `origin`. Only routes are told an origin.
    fn leaf_interest(&self, account: &str, _origin: &[u8], subject: &[u8], queue: Option<&[u8]>, count: u32) {
        self.interest(account, subject, queue, count);
    }

    /// Whether a route takes [`NO_CLUSTER`] as an origin.
    fn marks_leafnodes(&self) -> bool {
        false
    }

    /// Identity, for removal.
    fn id(&self) -> u64;
}

/// The source of interest.
#[derive(Debug, Clone, Copy)]
pub(super) enum Class<'a> {
    /// A client, a handler or an importing account on this server.
    Own,
    /// A service import or a mapping. Every server of the cluster has it, but leafnodes do not.
    Offer,
    Route,
    Gateway,
    Leaf(&'a LeafOrigin),
}

impl<'a> Class<'a> {
    pub(super) fn of<S>(subscription: &'a Subscription<S>) -> Self {
        match (&subscription.leaf, subscription.side) {
            (Some(origin), _) => Self::Leaf(origin),
            (None, Side::Local | Side::Import | Side::Leaf) => Self::Own,
            (None, Side::Service) => Self::Offer,
            (None, Side::Route) => Self::Route,
            (None, Side::Gateway) => Self::Gateway,
        }
    }

    /// The origin under which the audience knows the interest. Only routes are told one.
    fn tag(self, audience: &Audience) -> &'a [u8] {
        match (self, audience) {
            (Self::Leaf(origin), Audience::Route { marks_leafnodes: true }) if origin.tag().is_empty() => {
                NO_CLUSTER
            }
            (Self::Leaf(origin), Audience::Route { .. }) => origin.tag(),
            _ => b"",
        }
    }

    fn is_visible(self, audience: &Audience, subject: &[u8]) -> bool {
        match (audience, self) {
            (_, Self::Own) | (Audience::Gateway, Self::Route) | (Audience::Leaf { .. }, Self::Offer) => true,
            (Audience::Route { .. }, Self::Leaf(leaf)) => leaf.reach == Reach::Downstream,
            (Audience::Gateway, Self::Leaf(leaf)) => leaf.reach != Reach::Upstream,
            (Audience::Route { .. } | Audience::Gateway, _) => false,
            (Audience::Leaf { origin, .. }, Self::Route | Self::Gateway) => hears_all(origin, subject),
            (Audience::Leaf { origin, is_isolated }, Self::Leaf(leaf)) => {
                !is_isolated
                    && !leaf.belongs_to(origin)
                    && (leaf.reach == Reach::Downstream || hears_all(origin, subject))
            }
        }
    }
}

/// Whether a leafnode also hears of interest that is not this server's own or downstream of it.
fn hears_all(leaf: &LeafOrigin, subject: &[u8]) -> bool {
    leaf.reach == Reach::Downstream || subject.starts_with(LOOP_PREFIX)
}

/// One line of interest for a peer.
#[derive(Debug, Clone, Copy)]
pub struct Line<'a> {
    /// Origin cluster, for routes; empty for none.
    pub origin: &'a [u8],
    /// Subject.
    pub subject: &'a [u8],
    /// Queue group.
    pub queue: Option<&'a [u8]>,
    /// Weight; zero ends the interest.
    pub count: u32,
}

struct Peer {
    id: u64,
    audience: Audience,
    announce: Arc<dyn Announce>,
}

impl Peer {
    fn tell(&self, account: &str, Line { origin, subject, queue, count }: Line<'_>) {
        if origin.is_empty() {
            self.announce.interest(account, subject, queue, count);
        } else {
            self.announce.leaf_interest(account, origin, subject, queue, count);
        }
    }
}

#[derive(Debug, PartialEq, Eq, Hash, Clone)]
struct QueueKey {
    subject: Box<[u8]>,
    queue: Box<[u8]>,
}

/// The peers of one account.
#[derive(Default)]
pub(super) struct Peers {
    peers: Vec<Peer>,
    queues: HashMap<QueueKey, Weights>,
    /// Subjects that leafnodes are told without a subscription, with the number of reasons for each.
    offers: HashMap<Box<[u8]>, u32>,
}

type Trie<S> = Sublist<Arc<Subscription<S>>>;

impl Peers {
    /// Tells a new peer all its interest. Does nothing if the peer is attached.
    pub(super) fn attach<S>(&mut self, account: &str, all: &Trie<S>, peer: (Audience, Arc<dyn Announce>)) {
        let peer = Peer { id: peer.1.id(), audience: peer.0, announce: peer.1 };
        if self.peers.iter().all(|known| known.id != peer.id) {
            self.replay(all, &peer.audience, |line| peer.tell(account, line));
            self.peers.push(peer);
        }
    }

    pub(super) fn detach(&mut self, id: u64) {
        self.peers.retain(|peer| peer.id != id);
    }

    pub(super) fn audience(&self, id: u64) -> Option<&Audience> {
        self.peers.iter().find(|peer| peer.id == id).map(|peer| &peer.audience)
    }

    /// Visits each line of the audience's current interest once.
    pub(super) fn replay<S>(&self, all: &Trie<S>, audience: &Audience, mut visit: impl FnMut(Line<'_>)) {
        let has_offers = matches!(audience, Audience::Leaf { .. });
        for subject in self.offers.keys().filter(|_| has_offers) {
            visit(Line { origin: b"", subject, queue: None, count: 1 });
        }
        let has_tags = matches!(audience, Audience::Route { .. });
        let no_cluster = matches!(audience, Audience::Route { marks_leafnodes: true }).then_some(NO_CLUSTER);
        for (QueueKey { subject, queue }, weights) in &self.queues {
            let tags = weights.leafs.iter().filter(|_| has_tags).flat_map(|leafs| leafs.by_tag.keys());
            for origin in tags.map(|tag| &**tag).chain(no_cluster).chain([&b""[..]]) {
                let count = weights.seen_by(audience, origin, subject);
                if count > 0 {
                    visit(Line { origin, subject, queue: Some(queue), count });
                }
            }
        }
        // Subscriptions to one subject are visited one after the other.
        let (mut previous, mut is_told, mut tags) =
            (Vec::new(), false, hashbrown::HashSet::<Box<[u8]>>::new());
        all.for_each(|subject, queue, subscription| {
            let class = Class::of(subscription);
            if queue.is_some() || subscription.is_withdrawn() || !class.is_visible(audience, subject) {
                return;
            }
            if previous != subject {
                subject.clone_into(&mut previous);
                is_told = has_offers && self.offers.contains_key(subject);
                tags.clear();
            }
            let origin = class.tag(audience);
            let is_new = if origin.is_empty() {
                !std::mem::replace(&mut is_told, true)
            } else {
                tags.insert(origin.into())
            };
            if is_new {
                visit(Line { origin, subject, queue: None, count: 1 });
            }
        });
    }

    /// Announces a subscription that was added or removed, or whose weight changed by `change`.
    pub(super) fn changed<S>(
        &mut self,
        account: &str,
        all: &Trie<S>,
        changed: &Subscription<S>,
        change: i64,
    ) {
        let (subject, class) = (&*changed.subject, Class::of(changed));
        if let Some(queue) = &changed.queue {
            return self.queue_changed(account, (subject, queue), class, change);
        }
        if change != 0 && self.peers.iter().any(|peer| class.is_visible(&peer.audience, subject)) {
            let others = announced(all, subject).filter(|other| !std::ptr::eq(*other, changed));
            let offer = self.offers.contains_key(subject).then_some(Class::Offer);
            let others = others.map(Class::of).chain(offer);
            self.plain_changed(account, (subject, class), others, change > 0);
        }
    }

    /// Adds or withdraws one reason to tell leafnodes of a subject.
    pub(super) fn offer<S>(&mut self, account: &str, all: &Trie<S>, subject: &[u8], is_added: bool) {
        let before = self.offers.remove(subject).unwrap_or(0);
        let after = if is_added { before + 1 } else { before.saturating_sub(1) };
        if after > 0 {
            self.offers.insert(subject.into(), after);
        }
        if (before == 0) != (after == 0) {
            let others = announced(all, subject).map(Class::of);
            self.plain_changed(account, (subject, Class::Offer), others, is_added);
        }
    }

    /// Tells the peers that see `class` and none of the `others`.
    fn plain_changed<'a>(
        &self,
        account: &str,
        (subject, class): (&[u8], Class<'_>),
        others: impl Iterator<Item = Class<'a>>,
        is_added: bool,
    ) {
        let mut witnesses = SmallVec::<Class<'a>, 8>::new();
        let mut routes_know = [false; 2];
        for other in others {
            if matches!(other, Class::Own) && !matches!(class, Class::Leaf(_)) {
                return;
            }
            for marks_leafnodes in [false, true] {
                let route = Audience::Route { marks_leafnodes };
                routes_know[usize::from(marks_leafnodes)] |=
                    other.is_visible(&route, subject) && other.tag(&route) == class.tag(&route);
            }
            if adds_evidence(&witnesses, other) {
                witnesses.push(other);
            }
        }
        for peer in self.peers.iter().filter(|peer| class.is_visible(&peer.audience, subject)) {
            let knows = match &peer.audience {
                Audience::Route { marks_leafnodes } => routes_know[usize::from(*marks_leafnodes)],
                audience => witnesses.iter().any(|witness| witness.is_visible(audience, subject)),
            };
            if !knows {
                let origin = class.tag(&peer.audience);
                peer.tell(account, Line { origin, subject, queue: None, count: u32::from(is_added) });
            }
        }
    }

    fn queue_changed(
        &mut self,
        account: &str,
        (subject, queue): (&[u8], &[u8]),
        class: Class<'_>,
        change: i64,
    ) {
        let key = QueueKey { subject: subject.into(), queue: queue.into() };
        let mut weights = self.queues.remove(&key).unwrap_or_default();
        let gateways_knew = weights.seen_by(&Audience::Gateway, b"", subject);
        weights.add(class, change);
        for peer in self.peers.iter().filter(|peer| class.is_visible(&peer.audience, subject)) {
            let origin = class.tag(&peer.audience);
            let count = weights.seen_by(&peer.audience, origin, subject);
            if !matches!(peer.audience, Audience::Gateway) || count != gateways_knew {
                peer.tell(account, Line { origin, subject, queue: Some(queue), count });
            }
        }
        if !weights.is_empty() {
            self.queues.insert(key, weights);
        }
    }
}

/// The plain subscriptions to a subject that are not withdrawn.
fn announced<'a, S>(
    all: &'a Trie<S>,
    subject: &[u8],
) -> impl Iterator<Item = &'a Subscription<S>> + use<'a, S> {
    all.plain_values(subject).iter().map(Arc::as_ref).filter(|own| !own.is_withdrawn())
}

/// Whether some peer could see `other` but none of the `witnesses`.
fn adds_evidence(witnesses: &[Class<'_>], other: Class<'_>) -> bool {
    let Class::Leaf(leaf) = other else {
        return witnesses.iter().all(|known| std::mem::discriminant(known) != std::mem::discriminant(&other));
    };
    let mut alike = witnesses.iter().filter_map(|known| match known {
        Class::Leaf(known) if known.reach == leaf.reach => Some(known),
        _ => None,
    });
    alike.clone().count() < WITNESSES_PER_REACH
        && !alike.any(|known| known.tag() == leaf.tag() && known.belongs_to(leaf))
}

/// Sums of weights, indexed by [`Reach`].
type ByReach = [i64; 3];

/// The members of one queue group on one subject, by their source.
#[derive(Default)]
struct Weights {
    own: i64,
    routes: i64,
    gateways: i64,
    leafs: Option<Box<LeafWeights>>,
}

#[derive(Default)]
struct LeafWeights {
    all: ByReach,
    untagged: ByReach,
    by_tag: HashMap<Box<[u8]>, ByReach>,
    /// The untagged ones.
    by_link: HashMap<u64, ByReach>,
}

impl Weights {
    fn add(&mut self, class: Class<'_>, change: i64) {
        match class {
            Class::Own | Class::Offer => self.own += change,
            Class::Route => self.routes += change,
            Class::Gateway => self.gateways += change,
            Class::Leaf(origin) => {
                let (leafs, reach) = (self.leafs.get_or_insert_default(), origin.reach as usize);
                leafs.all[reach] += change;
                if origin.tag().is_empty() {
                    leafs.untagged[reach] += change;
                    add_to(&mut leafs.by_link, origin.link, reach, change);
                } else {
                    add_to(&mut leafs.by_tag, origin.tag().into(), reach, change);
                }
                self.leafs.take_if(|leafs| leafs.all == ByReach::default());
            }
        }
    }

    fn is_empty(&self) -> bool {
        self.own == 0 && self.routes == 0 && self.gateways == 0 && self.leafs.is_none()
    }

    /// The weight that an audience is told. A route is told one weight for each `tag`, and a gateway only 1 or 0.
    fn seen_by(&self, audience: &Audience, tag: &[u8], subject: &[u8]) -> u32 {
        let leafs = |select: &dyn Fn(&LeafWeights) -> Option<ByReach>| {
            self.leafs.as_deref().and_then(select).unwrap_or_default()
        };
        let (down, routed) = (Reach::Downstream as usize, Reach::Routed as usize);
        let (all, untagged) = (leafs(&|leafs| Some(leafs.all)), leafs(&|leafs| Some(leafs.untagged))[down]);
        let weight = match audience {
            Audience::Route { marks_leafnodes: true } if tag.is_empty() => self.own,
            Audience::Route { marks_leafnodes: true } if tag == NO_CLUSTER => untagged,
            Audience::Route { .. } if tag.is_empty() => self.own + untagged,
            Audience::Route { .. } => leafs(&|leafs| leafs.by_tag.get(tag).copied())[down],
            Audience::Gateway => (self.own + self.routes + all[down] + all[routed]).min(1),
            Audience::Leaf { origin, is_isolated } => {
                let of_cluster = leafs(&|leafs| leafs.by_tag.get(origin.tag()).copied());
                let of_link = leafs(&|leafs| leafs.by_link.get(&origin.link).copied());
                let other = |reach: usize| {
                    if *is_isolated { 0 } else { all[reach] - of_cluster[reach] - of_link[reach] }
                };
                if hears_all(origin, subject) {
                    self.own + self.routes + self.gateways + (0..all.len()).map(other).sum::<i64>()
                } else {
                    self.own + other(down)
                }
            }
        };
        assert!(weight >= 0, "more queue members removed than added");
        u32::try_from(weight).unwrap_or(WEIGHT_MAX).min(WEIGHT_MAX)
    }
}

fn add_to<K: Eq + std::hash::Hash>(sums: &mut HashMap<K, ByReach>, key: K, reach: usize, change: i64) {
    let mut sum = sums.remove(&key).unwrap_or_default();
    sum[reach] += change;
    if sum != ByReach::default() {
        sums.insert(key, sum);
    }
}
