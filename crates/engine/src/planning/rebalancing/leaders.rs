//! Finds the next handovers that even out the leaders of replicated streams.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::layout::{Layout, Stream};
use super::spread::Spread;
use super::{Budget, Kind, Move, Step};

pub(super) fn find_step(layout: &Layout<'_>, tolerance: f64, budget: &mut Budget) -> Option<Step> {
    let counts = || layout.loads.iter().map(|load| load.leaders);
    let spread = Spread::new(counts(), 1, tolerance);
    if !spread.calls_for(counts().max()?, counts().min()?, 1) {
        return None;
    }
    find_direct(layout, spread, budget).or_else(|| find_chain(layout, spread))
}

/// The allowed handover between the two servers whose counts differ the most.
fn find_direct(layout: &Layout<'_>, spread: Spread, budget: &mut Budget) -> Option<Step> {
    let mut best: Option<(u64, Move)> = None;
    for stream in layout.streams.iter().filter(|stream| stream.is_replicated()) {
        if budget.is_spent() && best.is_some() {
            break;
        }
        budget.spend(stream.nodes.len());
        for ((from, to), handover) in handovers(layout, stream) {
            if let Some(gap) = gap(layout, spread, from, to)
                && best.is_none_or(|(widest, _)| gap > widest)
            {
                best = Some((gap, handover));
            }
        }
    }
    best.map(|(_, first)| Step { first, second: None })
}

/// Two handovers through a third server, whose count stays the same. The server with too few leaders may have no
/// replica of any stream that the one with too many leads.
fn find_chain(layout: &Layout<'_>, spread: Spread) -> Option<Step> {
    let mut allowed = BTreeMap::new();
    for (servers, handover) in layout.streams.iter().flat_map(|stream| handovers(layout, stream)) {
        allowed.entry(servers).or_insert(handover);
    }
    let chains = allowed.iter().flat_map(|(&(from, via), &first)| {
        allowed.range((via, 0)..=(via, usize::MAX)).filter_map(move |(&(_, to), &second)| {
            Some((gap(layout, spread, from, to)?, Step { first, second: Some(second) }))
        })
    });
    chains.min_by_key(|(gap, _)| Reverse(*gap)).map(|(_, step)| step)
}

/// The stream's allowed handovers, each with the indexes of the old and the new leader.
fn handovers(layout: &Layout<'_>, stream: &Stream<'_>) -> impl Iterator<Item = ((usize, usize), Move)> {
    let (group, from) = (stream.group, stream.leader);
    let leader = layout.index(from);
    stream.nodes.iter().filter(move |to| **to != from).filter_map(move |&to| {
        let follower = layout.index(to).filter(|index| layout.may_lead(stream, *index))?;
        Some(((leader?, follower), Move { kind: Kind::Leader, group, from, to, bytes: 0 }))
    })
}

/// The difference between two servers' counts, if it calls for a handover.
fn gap(layout: &Layout<'_>, spread: Spread, from: usize, to: usize) -> Option<u64> {
    let (more, fewer) = (layout.loads[from].leaders, layout.loads[to].leaders);
    spread.calls_for(more, fewer, 1).then(|| more - fewer)
}
