//! The plan: matching subscriptions sorted by what the delivery has to do with them.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use hashbrown::HashMap;
use smallvec::SmallVec;
use subject::Visitor;

use crate::leaf_origin::LeafOrigin;
use crate::subscription::{Side, Subscription};

/// Start of the subjects that carry replication between clusters. Only servers and handlers receive them.
pub const REPLICATION_PREFIX: &[u8] = b"$NRG.MY.";
/// Number of links in a plan up to which a leafnode is looked up by scanning them.
const SCAN_MAX: usize = 16;

/// Who gets messages with one subject.
#[derive(Debug)]
pub struct Plan<S> {
    /// Local subscriptions that each get a copy.
    pub plain: Vec<Arc<Subscription<S>>>,
    /// Services of other accounts, for what is published on this server.
    pub services: Vec<Arc<Subscription<S>>>,
    /// Queue groups of which one member gets it.
    pub groups: Vec<Group<S>>,
    /// Every link with plain or queue interest, once: routes, leafnodes and gateways.
    pub routes: Vec<RouteTarget<S>>,
    /// What counts messages that are published on this server, and gets none.
    pub counters: Vec<Arc<AtomicU64>>,
}

/// A peer with interest.
#[derive(Debug)]
pub struct RouteTarget<S> {
    /// The link.
    pub sink: S,
    /// It has plain subscribers, so it gets every message.
    pub plain: bool,
    /// The kind of the link.
    pub hop: Hop,
}

/// The kind of a link.
#[derive(Debug)]
pub enum Hop {
    /// To another server of the cluster.
    Route,
    /// To a leafnode.
    Leaf(Arc<LeafOrigin>),
    /// To another cluster.
    Gateway,
}

/// Members of a queue group on a leafnode of this server or of a route's.
#[derive(Debug)]
pub struct LeafMembers {
    /// Index into `Plan::routes`.
    pub route: usize,
    /// Their number.
    pub weight: u32,
    /// The leafnode.
    pub origin: Arc<LeafOrigin>,
}

/// A queue group, over all subjects that match.
#[derive(Debug)]
pub struct Group<S> {
    /// Name of the group.
    pub name: Box<[u8]>,
    /// Members on this server.
    pub local: Vec<Arc<Subscription<S>>>,
    /// Number of local-first members, which are at the front of `local`.
    pub local_first: usize,
    /// Index into `Plan::routes` and weight of each server of the cluster with members.
    pub routes: Vec<(usize, u32)>,
    /// Sum of those weights.
    pub route_weight: u32,
    /// Members on leafnodes, for when the cluster has none.
    pub leafs: Vec<LeafMembers>,
    /// Index into `Plan::routes` of each other cluster with members, as the last resort.
    pub gateways: Vec<usize>,
    /// Whether it has members that must not receive this subject. Peers know of them all the same.
    pub has_excluded: bool,
}

impl<S> Default for Plan<S> {
    fn default() -> Self {
        Self {
            plain: Vec::new(),
            services: Vec::new(),
            groups: Vec::new(),
            routes: Vec::new(),
            counters: Vec::new(),
        }
    }
}

impl<S> Plan<S> {
    /// Empties it. Room stays.
    pub fn clear(&mut self) {
        self.plain.clear();
        self.services.clear();
        self.groups.clear();
        self.routes.clear();
        self.counters.clear();
    }

    /// Does nobody want the message, or know of it?
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.plain.is_empty()
            && self.groups.is_empty()
            && self.routes.is_empty()
            && self.services.is_empty()
            && self.counters.is_empty()
    }
}

/// Collects the counters that a message moves.
#[derive(Debug)]
pub(crate) struct CounterBuilder<'p>(pub(crate) &'p mut Vec<Arc<AtomicU64>>);

impl<'a> Visitor<'a, Arc<AtomicU64>> for CounterBuilder<'_> {
    fn plain(&mut self, values: &'a [Arc<AtomicU64>]) {
        self.0.extend(values.iter().cloned());
    }

    fn queue(&mut self, _: &'a [u8], _: &'a [Arc<AtomicU64>]) {
        unreachable!("a counter in a queue group");
    }
}

/// Collects the matches of the trie into a plan.
#[derive(Debug)]
pub struct PlanBuilder<'p, S> {
    plan: &'p mut Plan<S>,
    is_replication: bool,
    /// Positions of the routes and gateways.
    others: SmallVec<usize, 8>,
    /// Positions of the leafnodes after the first [`SCAN_MAX`] links, by connection and import.
    leafs: Option<HashMap<(u64, usize), usize>>,
}

impl<'p, S> PlanBuilder<'p, S> {
    /// Into this plan, which is empty, for a literal subject.
    pub fn new(plan: &'p mut Plan<S>, literal: &[u8]) -> Self {
        Self {
            plan,
            is_replication: literal.starts_with(REPLICATION_PREFIX),
            others: SmallVec::new(),
            leafs: None,
        }
    }
}

impl<S: Clone + PartialEq> PlanBuilder<'_, S> {
    fn admits(&self, subscription: &Subscription<S>) -> bool {
        !self.is_replication
            || match subscription.side {
                Side::Local => subscription.local_first,
                Side::Leaf => subscription.has_shadows(),
                Side::Route | Side::Gateway => true,
                Side::Import | Side::Service => false,
            }
    }

    /// The position of the link of a peer's subscription.
    fn route(&mut self, subscription: &Subscription<S>) -> usize {
        let routes = &mut self.plan.routes;
        let leaf = subscription.leaf.as_ref().filter(|_| subscription.side == Side::Leaf);
        // Each shadow has a sink of its own, but a leafnode gets one copy through each import.
        let key = |origin: &LeafOrigin| (origin.link, origin.import);
        let found = match leaf {
            None => self.others.iter().copied().find(|index| routes[*index].sink == subscription.sink),
            Some(leaf) => {
                let is_same = |route: &RouteTarget<S>| matches!(&route.hop, Hop::Leaf(known) if key(known) == key(leaf));
                routes
                    .iter()
                    .take(SCAN_MAX)
                    .position(is_same)
                    .or_else(|| self.leafs.as_ref()?.get(&key(leaf)).copied())
            }
        };
        found.unwrap_or_else(|| {
            if let Some(leaf) = leaf.filter(|_| routes.len() >= SCAN_MAX) {
                self.leafs.get_or_insert_default().insert(key(leaf), routes.len());
            } else if leaf.is_none() {
                self.others.push(routes.len());
            }
            let other = if subscription.side == Side::Gateway { Hop::Gateway } else { Hop::Route };
            let hop = leaf.map_or(other, |leaf| Hop::Leaf(Arc::clone(leaf)));
            routes.push(RouteTarget { sink: subscription.sink.clone(), plain: false, hop });
            routes.len() - 1
        })
    }

    fn group(&mut self, name: &[u8]) -> usize {
        let groups = &mut self.plan.groups;
        if let Some(index) = groups.iter().position(|group| *group.name == *name) {
            return index;
        }
        groups.push(Group {
            name: name.into(),
            local: Vec::new(),
            local_first: 0,
            routes: Vec::new(),
            route_weight: 0,
            leafs: Vec::new(),
            gateways: Vec::new(),
            has_excluded: false,
        });
        groups.len() - 1
    }
}

impl<'a, S: Clone + PartialEq> Visitor<'a, Arc<Subscription<S>>> for PlanBuilder<'_, S> {
    fn plain(&mut self, values: &'a [Arc<Subscription<S>>]) {
        for subscription in values {
            match subscription.side {
                _ if !self.admits(subscription) => {}
                Side::Local | Side::Import => self.plan.plain.push(Arc::clone(subscription)),
                Side::Service => self.plan.services.push(Arc::clone(subscription)),
                Side::Route | Side::Leaf | Side::Gateway => {
                    let index = self.route(subscription);
                    self.plan.routes[index].plain = true;
                }
            }
        }
    }

    fn queue(&mut self, name: &'a [u8], values: &'a [Arc<Subscription<S>>]) {
        let group = self.group(name);
        for subscription in values {
            match subscription.side {
                _ if !self.admits(subscription) => self.plan.groups[group].has_excluded = true,
                Side::Local | Side::Import | Side::Service => {
                    let group = &mut self.plan.groups[group];
                    if subscription.local_first {
                        group.local.insert(0, Arc::clone(subscription));
                        group.local_first += 1;
                    } else {
                        group.local.push(Arc::clone(subscription));
                    }
                }
                Side::Route | Side::Leaf | Side::Gateway => {
                    let (route, weight) = (self.route(subscription), subscription.weight());
                    let group = &mut self.plan.groups[group];
                    if let Some(origin) = subscription.leaf.clone() {
                        group.leafs.push(LeafMembers { route, weight, origin });
                    } else if subscription.side == Side::Gateway {
                        group.gateways.push(route);
                    } else {
                        group.routes.push((route, weight));
                        group.route_weight = group.route_weight.saturating_add(weight);
                    }
                }
            }
        }
    }
}
