//! Decides which replica a busy shard passes to a less busy one.
//!
//! Shards measure the time that they spend in turns. A replica's part of that time is estimated from the messages and
//! bytes that it has handled, because reading the clock for each would slow the publish path.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use multiraft::GroupId;

use super::moves::Move;
use super::replicas::Replicas;

/// The shortest time over which load is measured.
const WINDOW: Duration = Duration::from_millis(500);
/// A shard that is busy for less of the time keeps its replicas, which then share wake-ups and WAL batches.
const BUSY_MIN: f64 = 0.5;
/// A move must lower the load of the busier of the two shards by this much of a core.
const GAIN_MIN: f64 = 0.1;

#[derive(Default)]
pub(super) struct Spreader {
    window_start: Duration,
    /// Each shard's busy time, and the server's count of moves, when the window began.
    busy_nanos: Vec<u64>,
    moves: u64,
    /// Whether the replicas' work has been counted since the window began, and no longer.
    is_counting: bool,
}

impl Spreader {
    pub(super) fn is_due(&self, now: Duration) -> bool {
        now >= self.window_start + WINDOW
    }

    /// Ends the window, and returns the move that it calls for. That takes two busy windows in a row.
    pub(super) fn end_window(&mut self, replicas: &mut Replicas, shard: usize) -> Option<Move> {
        let (shared, now) = (&replicas.cx.shared, replicas.cx.now.monotonic);
        let elapsed = (now - std::mem::replace(&mut self.window_start, now)).as_nanos() as f64;
        self.busy_nanos.resize(shared.mailboxes.shards.loads.len(), 0);
        let loads = shared.mailboxes.shards.loads.iter().zip(&mut self.busy_nanos).map(|(load, before)| {
            let total = load.busy_nanos.load(Relaxed);
            (total - std::mem::replace(before, total)) as f64 / elapsed
        });
        let loads: Vec<f64> = loads.collect();
        // Loads from before another move would send a second replica after it.
        let moves = shared.counters.shard_moves.load(Relaxed);
        let is_steady = std::mem::replace(&mut self.moves, moves) == moves;
        let was_counting = std::mem::replace(&mut self.is_counting, loads[shard] >= BUSY_MIN);
        if !self.is_counting {
            return None;
        }
        let mut work = Vec::new();
        replicas.for_each(
            |replica| replica.local.work > 0,
            |replica, _| work.push((replica.local.group, std::mem::take(&mut replica.local.work))),
        );
        let is_movable = |group| {
            replicas.cx.shared.mailboxes.shards.has_slot_for(group) && super::moves::may_move(replicas, group)
        };
        choose(&loads, shard, &work, is_movable).filter(|_| was_counting && is_steady)
    }
}

/// The move to the least busy shard that evens the two out best. `loads` are fractions of a core.
fn choose(
    loads: &[f64],
    shard: usize,
    work: &[(GroupId, u64)],
    is_movable: impl Fn(GroupId) -> bool,
) -> Option<Move> {
    let (to, least) = loads.iter().enumerate().min_by(|a, b| a.1.total_cmp(b.1))?;
    let total: u64 = work.iter().map(|(_, work)| work).sum();
    let gains = work.iter().map(|(group, work)| {
        let load = loads[shard] * *work as f64 / total as f64;
        (load.min(loads[shard] - least - load), *group)
    });
    let worthwhile = gains.filter(|(gain, group)| *gain >= GAIN_MIN && is_movable(*group));
    worthwhile.max_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, group)| Move { group, to })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The position in `work` of the replica that shard 0 gives away, and the receiver.
    fn chosen(loads: &[f64], work: &[u64]) -> Option<(u64, usize)> {
        let work: Vec<_> = (0..).map(GroupId).zip(work.iter().copied()).collect();
        choose(loads, 0, &work, |_| true).map(|Move { group, to }| (group.0, to))
    }

    #[test]
    fn the_replica_that_halves_the_difference_goes_to_the_least_busy_shard() {
        assert_eq!(chosen(&[1.0, 0.4, 0.0], &[10, 50, 40]), Some((1, 2)));
        assert_eq!(chosen(&[1.0, 0.6], &[50, 20, 30]), Some((1, 1)));
    }

    #[test]
    fn nothing_moves_without_a_gain() {
        assert_eq!(chosen(&[1.0, 0.0], &[1000, 1]), None);
        assert_eq!(chosen(&[1.0, 0.5], &[50, 50]), None);
        assert_eq!(chosen(&[0.6, 1.0], &[50, 50]), None);
    }
}
