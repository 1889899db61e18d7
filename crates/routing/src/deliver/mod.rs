//! From a subject and the account's interest to the list of those who get the message.
//!
//! A `Plan` is made once per subject and generation and then used for every message. [`Source`] says which links a
//! message may take. The only choice per message is the member of each queue group: first among the members in the
//! cluster, then among those on leafnodes, both uniformly, then the nearest other cluster, and last a server that has
//! stopped answering. A message from a peer serves only the groups that the peer named, so each group is served once. If
//! the last member has left while a routed message was on its way, the message goes on to a server that has one.

mod cache;
mod source;

pub use cache::PlanCache;
pub use source::Source;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use smallvec::SmallVec;

use crate::interest::{Reach, Subscription};
pub use crate::plan::{Group, Hop, LeafMembers, Plan, PlanBuilder, REPLICATION_PREFIX, RouteTarget};
use crate::random::Random;

/// Takes the message to one receiver. Implemented by the shell for the duration of one message.
pub trait Deliver<S> {
    /// Writes the message for a local subscription. False if it cannot take it: closed, denied, echo off, over its limit.
    fn local(&mut self, subscription: &Arc<Subscription<S>>) -> bool;

    /// Writes the message for a peer, with the queue groups it has to serve. False if the link is closed or denies it.
    fn route(&mut self, route: &S, queues: &[&[u8]]) -> bool;

    /// Whether a link is open and may carry the message for this queue group.
    fn accepts(&self, _route: &S, _queue: &[u8]) -> bool {
        true
    }

    /// Whether the server behind a route has stopped answering.
    fn is_silent(&self, _route: &S) -> bool {
        false
    }

    /// The round-trip time of a gateway.
    fn distance(&self, _route: &S) -> Duration {
        Duration::ZERO
    }
}

/// Delivers a message published on this server. Returns the number of receivers, a peer counted as one.
#[inline]
pub fn from_client<S>(plan: &Plan<S>, random: &mut Random, deliver: &mut impl Deliver<S>) -> u32 {
    from(Source::Local, plan, |_| true, random, deliver)
}

/// Delivers a message that a route brought for the named queue groups.
#[cfg(test)]
pub(crate) fn from_route<'q, S>(
    plan: &Plan<S>,
    queues: impl Iterator<Item = &'q [u8]> + Clone,
    random: &mut Random,
    deliver: &mut impl Deliver<S>,
) -> u32 {
    from(Source::Route(b""), plan, |name| queues.clone().any(|queue| queue == name), random, deliver)
}

/// Delivers a message to all plain subscribers that `source` reaches, and to one member of each queue group that
/// `serves` selects. Returns the number of receivers, a peer counted as one.
// Inlined so that the forwarding table is resolved at compile time.
#[inline(always)]
pub fn from<S>(
    source: Source<'_>,
    plan: &Plan<S>,
    serves: impl Fn(&[u8]) -> bool,
    random: &mut Random,
    deliver: &mut impl Deliver<S>,
) -> u32 {
    let mut receivers = 0;
    for subscription in &plan.plain {
        receivers += u32::from(deliver.local(subscription));
    }
    if source.applies_imports() {
        for counter in &plan.counters {
            counter.fetch_add(1, Relaxed);
        }
        for subscription in &plan.services {
            receivers += u32::from(deliver.local(subscription));
        }
    }
    if !plan.groups.is_empty() {
        return receivers + with_groups(source, plan, serves, random, deliver);
    }
    for route in plan.routes.iter().filter(|route| route.plain && source.reaches(&route.hop)) {
        receivers += u32::from(deliver.route(&route.sink, &[]));
    }
    receivers
}

/// Serves the queue groups and the links. A link gets one line for its plain interest and all its groups.
fn with_groups<S>(
    source: Source<'_>,
    plan: &Plan<S>,
    serves: impl Fn(&[u8]) -> bool,
    random: &mut Random,
    deliver: &mut impl Deliver<S>,
) -> u32 {
    let mut receivers = 0;
    let mut picked = SmallVec::<(usize, &[u8]), 8>::new();
    for group in plan.groups.iter().filter(|group| serves(&group.name)) {
        match pick(source, plan, group, random, deliver) {
            Some(Picked::Local) => receivers += 1,
            Some(Picked::Route(index)) => picked.push((index, &group.name)),
            None => {}
        }
    }
    let mut names = SmallVec::<&[u8], 8>::new();
    for (index, route) in plan.routes.iter().enumerate() {
        names.clear();
        names.extend(picked.iter().filter(|(route, _)| *route == index).map(|(_, name)| *name));
        if !names.is_empty() || (route.plain && source.reaches(&route.hop)) {
            receivers += u32::from(deliver.route(&route.sink, &names));
        }
    }
    receivers
}

enum Picked {
    Local,
    Route(usize),
}

/// Delivers to a local member, or chooses the link that serves the group.
#[inline]
fn pick<S>(
    source: Source<'_>,
    plan: &Plan<S>,
    group: &Group<S>,
    random: &mut Random,
    deliver: &mut impl Deliver<S>,
) -> Option<Picked> {
    if group.local_first > 0 {
        return pick_local(&group.local[..group.local_first], random, deliver).then_some(Picked::Local);
    }
    let local = u32::try_from(group.local.len()).unwrap_or(u32::MAX);
    let total = local.saturating_add(if source.reaches(&Hop::Route) { group.route_weight } else { 0 });
    if total > 0 {
        let start = random.below(total);
        if let Some(position) = start.checked_sub(local) {
            let drawn = weighted(group.routes.iter().copied(), position);
            let is_usable = |sink| deliver.accepts(sink, &group.name) && !deliver.is_silent(sink);
            if let Some(index) = drawn.filter(|index| is_usable(&plan.routes[*index].sink)) {
                return Some(Picked::Route(index));
            }
            if pick_local(&group.local, random, deliver) {
                return Some(Picked::Local);
            }
        } else if pick_from(&group.local, start as usize, deliver) {
            return Some(Picked::Local);
        }
    }
    pick_remote(source, plan, group, random, deliver)
        .or_else(|| reroute(source, plan, group, random, deliver))
        .map(Picked::Route)
}

/// The route for a routed message whose group has no members left on this server.
///
/// This cannot loop, because the server has withdrawn its interest in the group or is about to. Routes with plain
/// interest are left out: their subscribers and streams would get the message twice.
#[cold]
fn reroute<S>(
    source: Source<'_>,
    plan: &Plan<S>,
    group: &Group<S>,
    random: &mut Random,
    deliver: &impl Deliver<S>,
) -> Option<usize> {
    let is_announced = group.has_excluded
        || group.local.iter().any(|member| !member.is_spent())
        || group.leafs.iter().any(|members| members.origin.reach == Reach::Downstream);
    if is_announced || !matches!(source, Source::Route(_)) {
        return None;
    }
    let is_open = |(index, _): &(usize, u32)| {
        let RouteTarget { sink, plain, hop } = &plan.routes[*index];
        matches!(hop, Hop::Route) && !plain && deliver.accepts(sink, &group.name)
    };
    let answers = |(index, _): &(usize, u32)| !deliver.is_silent(&plan.routes[*index].sink);
    let routes = group.routes.iter().copied().filter(is_open);
    let leafs = group.leafs.iter().filter(|members| !source.came_from(&members.origin));
    let leafs = leafs.map(|members| (members.route, members.weight)).filter(is_open);
    draw(routes.clone().filter(answers), random)
        .or_else(|| draw(leafs.clone().filter(answers), random))
        .or_else(|| draw(routes.chain(leafs), random))
}

/// The link that serves a group when no local member does: a route, else a leafnode, else a gateway. A silent
/// server is the last resort, because it may only be paused.
fn pick_remote<S>(
    source: Source<'_>,
    plan: &Plan<S>,
    group: &Group<S>,
    random: &mut Random,
    deliver: &impl Deliver<S>,
) -> Option<usize> {
    let is_open = |index: &usize| {
        let route = &plan.routes[*index];
        source.reaches(&route.hop) && deliver.accepts(&route.sink, &group.name)
    };
    let is_usable = |index: &usize| is_open(index) && !deliver.is_silent(&plan.routes[*index].sink);
    let leafs = group.leafs.iter().filter(|members| !source.came_from(&members.origin));
    let leafs = leafs.map(|members| (members.route, members.weight));
    let distance = |index: &usize| deliver.distance(&plan.routes[*index].sink);
    draw(group.routes.iter().copied().filter(|(index, _)| is_usable(index)), random)
        // Usually the first draw is usable, which saves checking the permissions of every leafnode.
        .or_else(|| draw(leafs.clone(), random).filter(is_usable))
        .or_else(|| draw(leafs.clone().filter(|(index, _)| is_usable(index)), random))
        .or_else(|| group.gateways.iter().copied().filter(is_usable).min_by_key(distance))
        .or_else(|| group.routes.iter().copied().chain(leafs).map(|(index, _)| index).find(is_open))
}

/// Draws a link with a probability in proportion to its weight.
fn draw(links: impl Iterator<Item = (usize, u32)> + Clone, random: &mut Random) -> Option<usize> {
    let total = links.clone().fold(0_u32, |sum, (_, weight)| sum.saturating_add(weight));
    if total == 0 {
        return None;
    }
    // A link may close between the two passes.
    weighted(links.clone(), random.below(total)).or_else(|| weighted(links, 0))
}

/// The link whose weight covers `position`.
fn weighted(links: impl Iterator<Item = (usize, u32)>, mut position: u32) -> Option<usize> {
    for (index, weight) in links {
        if position < weight {
            return Some(index);
        }
        position -= weight;
    }
    None
}

fn pick_local<S>(
    members: &[Arc<Subscription<S>>],
    random: &mut Random,
    deliver: &mut impl Deliver<S>,
) -> bool {
    let Some(count) = u32::try_from(members.len()).ok().filter(|count| *count > 0) else { return false };
    pick_from(members, random.below(count) as usize, deliver)
}

/// Tries members from `start` on, around the end.
fn pick_from<S>(members: &[Arc<Subscription<S>>], start: usize, deliver: &mut impl Deliver<S>) -> bool {
    let (before, after) = members.split_at(start);
    after.iter().chain(before).any(|member| deliver.local(member))
}

#[cfg(test)]
mod link_tests;
#[cfg(test)]
mod tests;
