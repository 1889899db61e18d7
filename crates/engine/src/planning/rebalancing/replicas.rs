//! Finds the next step that evens out replicas, file bytes and memory bytes.
//!
//! A step has to help a server that is outside the tolerance in one of these, and lower the imbalance of all three
//! together by more than the price of its copy. A move that separates two replicas of a stream needs neither.

use super::layout::{Layout, Stream, slot};
use super::spread::Spread;
use super::{Budget, Kind, Move, Step};
use crate::planning::location::Crowding;

/// Bytes are measured against at least this mean, so that differences below a tenth of it start no move.
const BYTES_SCALE_MIN: u64 = 10 << 20;
/// The gain that justifies copying a whole server's share. It keeps a large stream from moving for a small gain.
const COPY_PRICE: f64 = 0.02;
/// A step that shifts less than one part in this many of an average replica does not count as evening out bytes.
const SHIFT_MIN_PART: f64 = 8.0;
/// The replicas of each server that are tried for a swap.
const SWAP_CANDIDATES: usize = 32;
/// Gains are compared with this margin for rounding errors.
const GAIN_MIN: f64 = 1e-12;

pub(super) fn find_step(layout: &Layout<'_>, tolerance: f64, budget: &mut Budget) -> Option<Step> {
    let bytes = |slot: usize| {
        Spread::new(layout.loads.iter().map(|load| load.bytes[slot]), BYTES_SCALE_MIN, tolerance)
    };
    let bytes = [bytes(0), bytes(1)];
    let mut counts = [0_usize; 2];
    layout.streams.iter().for_each(|stream| counts[slot(stream.storage)] += stream.nodes.len());
    let average = |slot: usize| bytes[slot].mean() * layout.servers.len() as f64 / counts[slot].max(1) as f64;
    let search = Search {
        layout,
        replicas: Spread::new(layout.loads.iter().map(|load| load.replicas), 1, tolerance),
        shift_min: [0, 1].map(|slot| ((average(slot) / SHIFT_MIN_PART) as u64).max(1)),
        bytes,
    };
    search.separation(budget).or_else(|| search.best_move(budget)).or_else(|| search.best_swap(budget))
}

struct Search<'a> {
    layout: &'a Layout<'a>,
    replicas: Spread,
    bytes: [Spread; 2],
    shift_min: [u64; 2],
}

impl Search<'_> {
    fn describe(&self, stream: &Stream<'_>, from: usize, to: usize) -> Move {
        let (from, to) = (self.layout.servers[from].node, self.layout.servers[to].node);
        Move { kind: Kind::Replica, group: stream.group, from, to, bytes: stream.bytes }
    }

    fn bytes_call_for(&self, slot: usize, from: usize, to: usize, amount: u64) -> bool {
        let loads = &self.layout.loads;
        amount >= self.shift_min[slot]
            && self.bytes[slot].calls_for(loads[from].bytes[slot], loads[to].bytes[slot], amount)
    }

    /// The gain of shifting `amount` bytes, less the price of copying `copied` bytes for it.
    fn bytes_gain(&self, slot: usize, (from, to): (usize, usize), amount: u64, copied: u64) -> f64 {
        let (loads, spread) = (&self.layout.loads, &self.bytes[slot]);
        spread.gain(loads[from].bytes[slot], loads[to].bytes[slot], amount)
            - COPY_PRICE * spread.relative(copied)
    }

    /// A replica that is larger than a server's share only takes the excess with it, unless it leaves much behind.
    fn is_too_large(&self, stream: &Stream<'_>, from: usize, to: usize) -> bool {
        let (loads, slot) = (&self.layout.loads, slot(stream.storage));
        let left_behind = loads[from].bytes[slot].saturating_sub(loads[to].bytes[slot] + stream.bytes);
        self.bytes[slot].relative(stream.bytes) > 1.0 && left_behind < stream.bytes / 2
    }

    /// `None` if the move helps no server that is outside the tolerance.
    fn move_gain(&self, stream: &Stream<'_>, from: usize, to: usize) -> Option<f64> {
        let (more, fewer) = (self.layout.loads[from].replicas, self.layout.loads[to].replicas);
        let (slot, bytes) = (slot(stream.storage), stream.bytes);
        let helps = self.replicas.calls_for(more, fewer, 1) || self.bytes_call_for(slot, from, to, bytes);
        (helps && !self.is_too_large(stream, from, to))
            .then(|| self.replicas.gain(more, fewer, 1) + self.bytes_gain(slot, (from, to), bytes, bytes))
    }

    /// Takes a replica away from a host or zone that has another one of its stream.
    fn separation(&self, budget: &mut Budget) -> Option<Step> {
        let layout = self.layout;
        layout.servers.first()?.location?;
        budget.spend(layout.streams.len() * layout.servers.len());
        let first = layout.streams.iter().find_map(|stream| {
            let moves = stream.nodes.iter().filter_map(|node| {
                let now = layout.crowding(stream, *node, *node);
                let from = layout.index(*node).filter(|_| now > Crowding::default())?;
                let then = |to: usize| layout.crowding(stream, *node, layout.servers[to].node);
                let better = (0..layout.servers.len())
                    .filter(|to| then(*to) < now && layout.may_move(stream, *node, *to));
                let to = better.min_by_key(|to| (then(*to), layout.loads[*to].replicas))?;
                Some(self.describe(stream, from, to))
            });
            moves.min_by_key(|planned| planned.from == stream.leader)
        })?;
        Some(Step { first, second: None })
    }

    fn best_move(&self, budget: &mut Budget) -> Option<Step> {
        let layout = self.layout;
        let (mut best, mut best_gain, mut moves_leader) = (None, 0.0, false);
        for stream in layout.streams.iter().filter(|stream| !stream.is_fixed) {
            if budget.is_spent() && best.is_some() {
                break;
            }
            budget.spend(stream.nodes.len() * layout.servers.len());
            for (node, from) in stream.nodes.iter().filter_map(|node| Some((*node, layout.index(*node)?))) {
                for to in (0..layout.servers.len()).filter(|to| *to != from) {
                    let Some(gain) = self.move_gain(stream, from, to) else { continue };
                    // Among equals a follower moves, which clients do not notice.
                    let wins_tie = moves_leader && node != stream.leader && gain >= best_gain;
                    if (gain > best_gain + GAIN_MIN || wins_tie) && layout.may_move(stream, node, to) {
                        (best, best_gain) = (Some(self.describe(stream, from, to)), gain);
                        moves_leader = node == stream.leader;
                    }
                }
            }
        }
        best.map(|first| Step { first, second: None })
    }

    /// Trades a larger replica for a smaller one, which evens out bytes where the counts are even already.
    fn best_swap(&self, budget: &mut Budget) -> Option<Step> {
        let servers = 0..self.layout.servers.len();
        let pairs = servers.clone().flat_map(|from| servers.clone().map(move |to| (from, to)));
        let mut pairs: Vec<_> = pairs.flat_map(|pair| [(0, pair), (1, pair)]).collect();
        pairs.retain(|(slot, (from, to))| self.bytes_call_for(*slot, *from, *to, self.shift_min[*slot]));
        let bytes = |slot: usize, index: usize| self.layout.loads[index].bytes[slot];
        pairs.sort_by_key(|(slot, (from, to))| std::cmp::Reverse(bytes(*slot, *from) - bytes(*slot, *to)));
        for (slot, pair) in pairs {
            budget.spend(2 * self.layout.streams.len());
            let step = self.best_swap_between(slot, pair);
            if step.is_some() || budget.is_spent() {
                return step;
            }
        }
        None
    }

    fn best_swap_between(&self, slot: usize, (from, to): (usize, usize)) -> Option<Step> {
        let (given, taken) = (self.swap_candidates(slot, from, to), self.swap_candidates(slot, to, from));
        let (mut best, mut best_gain) = (None, 0.0);
        for (large, small) in given.iter().flat_map(|large| taken.iter().map(move |small| (large, small))) {
            let shift = large.bytes.saturating_sub(small.bytes);
            let gain = self.bytes_gain(slot, (from, to), shift, large.bytes + small.bytes);
            if gain > best_gain + GAIN_MIN && self.bytes_call_for(slot, from, to, shift) {
                let (first, second) = (self.describe(large, from, to), self.describe(small, to, from));
                (best, best_gain) = (Some(Step { first, second: Some(second) }), gain);
            }
        }
        best
    }

    /// Replicas of all sizes that may move between the two servers.
    fn swap_candidates(&self, wanted_slot: usize, from: usize, to: usize) -> Vec<&Stream<'_>> {
        let (layout, node) = (self.layout, self.layout.servers[from].node);
        let hosted =
            layout.streams.iter().filter(|own| slot(own.storage) == wanted_slot && own.nodes.contains(&node));
        let mut movable: Vec<_> = hosted
            .filter(|stream| !self.is_too_large(stream, from, to) && layout.may_move(stream, node, to))
            .collect();
        movable.sort_by_key(|stream| stream.bytes);
        if movable.len() <= SWAP_CANDIDATES {
            return movable;
        }
        (0..SWAP_CANDIDATES).map(|rank| movable[rank * (movable.len() - 1) / (SWAP_CANDIDATES - 1)]).collect()
    }
}
