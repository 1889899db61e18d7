//! Plans the moves that even out the servers of one cluster. A pure function; `meta::rebalancer` executes the plan.
//!
//! Replicas that share a host or zone are separated first, then replicas are evened out, then leaders. Each step lowers
//! one of these measures and raises no earlier one. They depend only on the layout,
//! so no sequence of steps returns to an earlier layout, whichever meta leader plans them.
//!
//! A step is one move, a swap of a larger replica for a smaller one, or two handovers through a third server.

mod layout;
mod leaders;
mod replicas;
mod spread;
#[cfg(test)]
mod tests;

use multiraft::{GroupId, NodeId};
use serde::{Deserialize, Serialize};

use crate::base::settings::RebalanceSettings;
pub(crate) use layout::{Layout, Server, Stream};

/// Moves start when a server is further than this from the mean.
const TOLERANCE: f64 = 0.10;
/// They continue down to this, so that a small change does not start them again.
const TARGET: f64 = 0.05;
/// The candidate moves that a plan examines, unless it has found none yet. This bounds its time on the meta thread.
const CANDIDATES_MAX: usize = 200_000;

/// What a server with rebalancing enabled tells its peers.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Offer {
    pub(crate) settings: RebalanceSettings,
    /// Bytes that it can take in file streams, and in memory streams.
    pub(crate) file_room: u64,
    pub(crate) memory_room: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Replica,
    Leader,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Move {
    pub(crate) kind: Kind,
    pub(crate) group: GroupId,
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    /// The bytes that it copies.
    pub(crate) bytes: u64,
}

/// One move, or two that lower the imbalance only together: a swap of replicas or a chain of handovers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) first: Move,
    pub(crate) second: Option<Move>,
}

impl Step {
    fn moves(self) -> impl Iterator<Item = Move> {
        std::iter::once(self.first).chain(self.second)
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) next: Option<Step>,
    /// Estimates of all remaining work, including `next`.
    pub(crate) moves: u64,
    pub(crate) bytes: u64,
}

/// Counts down the candidates that a plan may examine.
struct Budget(usize);

impl Budget {
    fn spend(&mut self, candidates: usize) {
        self.0 = self.0.saturating_sub(candidates);
    }

    fn is_spent(&self) -> bool {
        self.0 == 0
    }
}

/// `running` is the kind of the last move, unless a plan has been empty since.
pub(crate) fn plan(mut layout: Layout<'_>, running: Option<Kind>) -> Plan {
    let (mut plan, mut budget) = (Plan::default(), Budget(CANDIDATES_MAX));
    for kind in [Kind::Replica, Kind::Leader] {
        let find_step = match kind {
            Kind::Replica => replicas::find_step,
            Kind::Leader => leaders::find_step,
        };
        let is_running = plan.next.is_some() || running.is_some_and(|running| running <= kind);
        let mut tolerance = if is_running { TARGET } else { TOLERANCE };
        while let Some(step) = find_step(&layout, tolerance, &mut budget) {
            plan.next.get_or_insert(step);
            for one in step.moves() {
                layout.apply(&one);
                (plan.moves, plan.bytes) = (plan.moves + 1, plan.bytes + one.bytes);
            }
            if budget.is_spent() {
                let (moves, bytes) = layout.surplus();
                return Plan { moves: plan.moves + moves, bytes: plan.bytes + bytes, ..plan };
            }
            tolerance = TARGET;
        }
    }
    plan
}

/// Up to `count_max` handovers of different streams, towards counts of leaders that differ by at most one.
pub(crate) fn plan_handovers(mut layout: Layout<'_>, count_max: usize) -> Vec<Move> {
    let (mut handovers, mut budget) = (Vec::<Move>::new(), Budget(CANDIDATES_MAX));
    while handovers.len() < count_max
        && let Some(Step { first, second: None }) = leaders::find_step(&layout, 0.0, &mut budget)
        && handovers.iter().all(|earlier| earlier.group != first.group)
    {
        layout.apply(&first);
        handovers.push(first);
    }
    handovers
}
