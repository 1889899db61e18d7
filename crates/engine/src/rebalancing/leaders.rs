//! Finds the next handover that evens out the leaders of replicated streams.

use super::layout::Layout;
use super::spread::Spread;
use super::{Budget, Kind, Move, Step};

/// The allowed handover between the two servers whose counts differ the most.
pub(super) fn find_step(layout: &Layout<'_>, tolerance: f64, budget: &mut Budget) -> Option<Step> {
    let spread = Spread::new(layout.loads.iter().map(|load| load.leaders), 1, tolerance);
    let mut best: Option<(u64, Move)> = None;
    for stream in layout.streams.iter().filter(|stream| stream.is_replicated()) {
        if budget.is_spent() && best.is_some() {
            break;
        }
        budget.spend(stream.nodes.len());
        let Some(from) = layout.index(stream.leader) else { continue };
        for to in stream.nodes.iter().filter_map(|node| layout.index(*node)) {
            let (more, fewer) = (layout.loads[from].leaders, layout.loads[to].leaders);
            if spread.calls_for(more, fewer, 1)
                && best.is_none_or(|(gap, _)| more - fewer > gap)
                && layout.may_lead(stream, to)
            {
                let (group, from, to) = (stream.group, stream.leader, layout.servers[to].node);
                best = Some((more - fewer, Move { kind: Kind::Leader, group, from, to, bytes: 0 }));
            }
        }
    }
    best.map(|(_, first)| Step { first, second: None })
}
