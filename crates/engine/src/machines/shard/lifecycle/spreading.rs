//! Decides which replicas a busy shard passes to a less busy one, and when they return home.
//!
//! Shards measure the time that they spend in turns. A replica's part of that time is estimated from the messages and
//! bytes that it has handled, because reading the clock for each would slow the publish path.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use multiraft::GroupId;

use super::moves::{self, Move};
use crate::base::settings::HOME_SHARDS;
use crate::machines::shard::replicas::Replicas;

/// The shortest time over which load is measured.
const WINDOW: Duration = Duration::from_millis(500);
/// A shard that is busy for less of the time keeps its replicas, which then share wake-ups and WAL batches.
const BUSY_MIN: f64 = 0.5;
/// A move must lower the load of the busier of the two shards by this much of a core.
const GAIN_MIN: f64 = 0.1;
/// Replicas return once their shard and their home have together been less busy than this, for [`QUIET_TIME`].
const QUIET_MAX: f64 = 0.4;
const QUIET_TIME: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct Spreader {
    window_start: Duration,
    /// Each shard's busy time and count of moves when the window began.
    counts: Vec<(u64, u64)>,
    /// Whether the replicas' work has been counted since the window began, and no longer.
    is_counting: bool,
    /// For each home shard, when it last had no room for this one's load.
    crowded_at: [Duration; HOME_SHARDS],
}

/// One shard during a window.
#[derive(Clone, Copy)]
struct Load {
    /// The fraction of a core.
    busy: f64,
    /// No replica has come or gone. Otherwise `busy` is outdated, and would send further replicas after them.
    is_steady: bool,
}

impl Spreader {
    pub(crate) fn is_due(&self, now: Duration) -> bool {
        now >= self.window_start + WINDOW
    }

    /// Ends the window, and returns the move that it calls for. `guests` are the groups here whose home is elsewhere.
    pub(crate) fn end_window(&mut self, replicas: &mut Replicas, guests: &BTreeSet<GroupId>) -> Option<Move> {
        let loads = self.measure(replicas);
        let (away, home) = (self.spread(replicas, &loads), self.gather(replicas, &loads, guests));
        away.or(home).filter(|_| loads[replicas.cx.number].is_steady)
    }

    fn measure(&mut self, replicas: &Replicas) -> Vec<Load> {
        let (shards, now) = (&replicas.cx.shared.mailboxes.shards, replicas.cx.now.monotonic);
        let elapsed = (now - std::mem::replace(&mut self.window_start, now)).as_nanos() as f64;
        self.counts.resize(shards.len(), (0, 0));
        let loads = shards.loads.iter().zip(&mut self.counts).map(|(load, counts)| {
            let (nanos, moves) =
                std::mem::replace(counts, (load.busy_nanos.load(Relaxed), load.moves.load(Relaxed)));
            Load { busy: (counts.0 - nanos) as f64 / elapsed, is_steady: counts.1 == moves }
        });
        loads.collect()
    }

    /// The move after two busy windows in a row.
    fn spread(&mut self, replicas: &mut Replicas, loads: &[Load]) -> Option<Move> {
        let own = loads[replicas.cx.number].busy;
        let was_counting = std::mem::replace(&mut self.is_counting, own >= BUSY_MIN);
        if !self.is_counting {
            return None;
        }
        let mut work = Vec::new();
        replicas.for_each(
            |replica| replica.local.work > 0,
            |replica, _| work.push((replica.local.group, std::mem::take(&mut replica.local.work))),
        );
        let steady = loads.iter().enumerate().filter(|(_, load)| load.is_steady);
        let (to, least) = steady.min_by(|a, b| a.1.busy.total_cmp(&b.1.busy)).filter(|_| was_counting)?;
        let is_movable = |group| {
            replicas.cx.shared.mailboxes.shards.has_slot_for(group) && moves::may_move(replicas, group)
        };
        Some(Move { groups: choose([own, least.busy], &work, is_movable)?, to })
    }

    /// The move that returns guests to a home that has had room for a while.
    fn gather(&mut self, replicas: &Replicas, loads: &[Load], guests: &BTreeSet<GroupId>) -> Option<Move> {
        let (shard, now) = (replicas.cx.number, replicas.cx.now.monotonic);
        if shard < HOME_SHARDS {
            return None;
        }
        for (home, crowded_at) in loads.iter().zip(&mut self.crowded_at) {
            if guests.is_empty() || loads[shard].busy + home.busy >= QUIET_MAX {
                *crowded_at = now;
            }
        }
        let has_room = |to: &usize| loads[*to].is_steady && now >= self.crowded_at[*to] + QUIET_TIME;
        (0..HOME_SHARDS).filter(has_room).find_map(|to| {
            let returns = |group: &GroupId| {
                replicas.cx.shared.mailboxes.shards.home(*group) == to && moves::may_move(replicas, *group)
            };
            let groups = Vec::from_iter(guests.iter().copied().filter(returns));
            (!groups.is_empty()).then_some(Move { groups, to })
        })
    }
}

/// The replicas whose move evens out the loads of this shard and another best, if that is worthwhile.
fn choose(
    [own, other]: [f64; 2],
    work: &[(GroupId, u64)],
    is_movable: impl Fn(GroupId) -> bool,
) -> Option<Vec<GroupId>> {
    let (total, excess) = (work.iter().map(|(_, work)| work).sum::<u64>() as f64, (own - other) / 2.0);
    let movable = work.iter().filter(|(group, _)| is_movable(*group));
    let mut loads = Vec::from_iter(movable.map(|(group, work)| (own * *work as f64 / total, *group)));
    loads.sort_by(|a, b| b.0.total_cmp(&a.0));
    let mut fitting = (0.0, Vec::new());
    for (load, group) in &loads {
        // The rest is not worth the moves of many quiet replicas.
        if fitting.0 + load <= excess && excess - fitting.0 >= GAIN_MIN / 4.0 {
            fitting.0 += load;
            fitting.1.push(*group);
        }
    }
    let larger = loads.iter().rfind(|(load, _)| *load > excess).map(|(load, group)| (*load, vec![*group]));
    let gains =
        larger.into_iter().chain([fitting]).map(|(load, groups)| (load.min(2.0 * excess - load), groups));
    gains.filter(|(gain, _)| *gain >= GAIN_MIN).max_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, groups)| groups)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The positions in `work` of the replicas that the first shard gives away.
    fn chosen(loads: [f64; 2], work: &[u64]) -> Vec<u64> {
        let work: Vec<_> = (0..).map(GroupId).zip(work.iter().copied()).collect();
        choose(loads, &work, |_| true).into_iter().flatten().map(|group| group.0).collect()
    }

    #[test]
    fn the_replicas_that_halve_the_difference_move() {
        assert_eq!(chosen([1.0, 0.0], &[10, 50, 40]), [1]);
        assert_eq!(chosen([1.0, 0.6], &[50, 20, 30]), [1]);
        assert_eq!(chosen([1.0, 0.5], &[70, 30]), [1]);
        assert_eq!(chosen([1.0, 0.0], &[1; 16]), Vec::from_iter(0..8));
    }

    #[test]
    fn nothing_moves_without_a_gain() {
        assert!(chosen([1.0, 0.0], &[1000, 1]).is_empty());
        assert!(chosen([1.0, 0.5], &[50, 50]).is_empty());
        assert!(chosen([0.6, 1.0], &[50, 50]).is_empty());
    }
}
