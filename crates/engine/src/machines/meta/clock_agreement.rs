//! Finds the time that a majority of the servers agrees with.
//!
//! A clock is represented by its *offset*: its time minus this server's monotonic time, in nanoseconds. An offset
//! stays constant until that clock steps. The agreed offset moves only when a majority of the clocks requires it,
//! so a step of one clock has no effect, however many servers are down.

use std::cmp::Reverse;

use crate::base::clock::SKEW_MAX;

/// The range in which a peer's offset lies. Its width is the round trip of the heartbeats that measured it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Bounds {
    pub(super) earliest: i64,
    pub(super) latest: i64,
}

impl Bounds {
    fn exactly(offset: i64) -> Self {
        Self { earliest: offset, latest: offset }
    }

    fn is_close_to(self, offset: i64) -> bool {
        self.earliest.abs_diff(offset).max(self.latest.abs_diff(offset)) <= SKEW_MAX
    }

    /// The nearest offset in the range, unless the range contradicts `offset`. A slow heartbeat widens the range, and
    /// is no evidence against a clock.
    fn admit(self, offset: i64) -> Option<i64> {
        Some(offset.clamp(self.earliest, self.latest)).filter(|nearest| nearest.abs_diff(offset) <= SKEW_MAX)
    }
}

/// What one peer has reported.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reading {
    pub(super) system: Bounds,
    /// Its agreed time, if it has one.
    pub(super) agreed: Option<Bounds>,
}

/// The clocks at one moment.
pub(super) struct Poll {
    /// This server's system clock.
    pub(super) own: i64,
    pub(super) peers: Vec<Reading>,
    /// The number of servers whose clock counts, including this one and those without a reading.
    pub(super) servers: usize,
    /// A clock with a lower offset is earlier than a time that the cluster has already agreed on.
    pub(super) floor: i64,
}

impl Poll {
    fn clocks(&self) -> Vec<Bounds> {
        self.peers.iter().map(|peer| peer.system).chain([Bounds::exactly(self.own)]).collect()
    }

    /// The offsets that no majority contradicts. `None` if fewer than a majority of the clocks are known.
    fn majority_bounds(&self) -> Option<Bounds> {
        let (mut clocks, others) = (self.clocks(), self.servers / 2);
        if clocks.iter().filter(|clock| clock.is_close_to(self.own)).count() > others {
            return Some(Bounds::exactly(self.own));
        }
        clocks.sort_by_key(|clock| Reverse(clock.earliest));
        let earliest = clocks.get(others)?.earliest;
        clocks.sort_by_key(|clock| clock.latest);
        Some(Bounds { earliest, latest: clocks[others].latest.max(earliest) })
    }

    /// The best guess without a majority. It takes the earliest clock, which deletes nothing, unless
    /// that is known to be wrong. `started` is the offset of this server's clock before any step.
    fn guess(&self, started: i64) -> i64 {
        let is_plausible = |clock: &Bounds| clock.latest >= self.floor;
        let own = [started, self.own].map(Bounds::exactly).into_iter().find(is_plausible);
        let peers = self.peers.iter().map(|peer| peer.system).filter(is_plausible);
        let chosen = peers.chain(own).min_by_key(|clock| clock.latest);
        chosen.filter(|clock| clock.admit(started).is_none()).map_or(started, |clock| clock.earliest)
    }
}

fn lower_median(mut clocks: Vec<Bounds>) -> Option<Bounds> {
    clocks.sort_unstable();
    clocks.get(clocks.len().checked_sub(1)? / 2).copied()
}

/// This server's knowledge of the cluster's time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Agreement {
    /// There is no other server, so the system clock decides.
    Alone,
    /// No majority has agreed since the start. `started` is the offset that the system clock had then.
    Provisional { started: i64, offset: i64 },
    /// The offset that a majority has last agreed with.
    Agreed(i64),
}

impl Agreement {
    pub(super) fn offset(self) -> Option<i64> {
        match self {
            Self::Alone => None,
            Self::Provisional { offset, .. } | Self::Agreed(offset) => Some(offset),
        }
    }

    pub(super) fn next(self, poll: &Poll) -> Self {
        let bounds = poll.majority_bounds();
        let started = match self {
            _ if poll.servers <= 1 => return Self::Alone,
            Self::Agreed(offset) => {
                return Self::Agreed(bounds.map_or(offset, |own| offset.clamp(own.earliest, own.latest)));
            }
            Self::Alone => poll.own,
            Self::Provisional { started, .. } => started,
        };
        let inherited = || lower_median(poll.peers.iter().filter_map(|peer| peer.agreed).collect());
        match bounds.filter(|own| own.is_close_to(own.earliest)).or_else(inherited) {
            Some(agreed) => Self::Agreed(agreed.admit(started).unwrap_or(agreed.earliest)),
            None => Self::Provisional { started, offset: poll.guess(started) },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Agreement::{Agreed, Alone, Provisional};
    use super::*;

    const SECOND: i64 = 1_000_000_000;
    const DAY: i64 = 86_400 * SECOND;

    fn poll(servers: usize, own: i64, peers: &[i64]) -> Poll {
        let reading = |offset: &i64| Reading { system: Bounds::exactly(*offset), agreed: None };
        Poll { own, peers: peers.iter().map(reading).collect(), servers, floor: i64::MIN }
    }

    #[test]
    fn one_clock_does_not_move_the_agreed_time() {
        for wrong in [DAY, -DAY, i64::MAX, i64::MIN] {
            for (own, peers) in
                [(wrong, &[0, 0][..]), (wrong, &[0]), (wrong, &[]), (0, &[wrong, 0]), (0, &[wrong])]
            {
                assert_eq!(Agreed(0).next(&poll(3, own, peers)), Agreed(0), "{own} {peers:?}");
            }
        }
    }

    #[test]
    fn a_majority_moves_the_agreed_time() {
        for step in [DAY, -DAY] {
            assert_eq!(Agreed(0).next(&poll(3, step, &[step])), Agreed(step));
            assert_eq!(Agreed(0).next(&poll(3, 0, &[step, step])), Agreed(step));
            assert_eq!(Agreed(0).next(&poll(5, step, &[step, 0])), Agreed(0));
        }
    }

    #[test]
    fn delayed_heartbeats_do_not_move_the_time() {
        let delayed = Reading { system: Bounds { earliest: -60 * SECOND, latest: 0 }, agreed: None };
        let poll = Poll { peers: vec![delayed; 2], ..poll(3, 0, &[]) };
        assert_eq!(Agreed(0).next(&poll), Agreed(0));
        assert_eq!(Alone.next(&poll).offset(), Some(0));
        let informed = Reading { agreed: Some(delayed.system), ..delayed };
        assert_eq!(Alone.next(&Poll { peers: vec![informed], ..poll }), Agreed(0));
    }

    #[test]
    fn a_server_that_starts_with_a_wrong_clock_takes_the_time_of_its_peers() {
        for wrong in [DAY, -DAY] {
            assert_eq!(Alone.next(&poll(3, wrong, &[0, 0])), Agreed(0));
            let mut one_peer = poll(3, wrong, &[0]);
            one_peer.peers[0].agreed = Some(Bounds::exactly(0));
            assert_eq!(Alone.next(&one_peer), Agreed(0));
        }
    }

    #[test]
    fn of_two_clocks_the_earlier_one_counts_unless_it_is_before_the_last_agreed_time() {
        for (own, peer) in [(DAY, 0), (0, DAY), (-DAY, 0), (0, -DAY)] {
            let poll = Poll { floor: -60 * SECOND, ..poll(3, own, &[peer]) };
            assert_eq!(Alone.next(&poll), Provisional { started: own, offset: 0 });
        }
    }

    #[test]
    fn without_readings_a_step_is_followed_only_from_a_time_that_is_known_to_be_wrong() {
        let after_step = |started, own| {
            Provisional { started, offset: started }
                .next(&Poll { floor: -SECOND, ..poll(3, own, &[]) })
                .offset()
        };
        assert_eq!([after_step(0, DAY), after_step(0, -DAY), after_step(-DAY, 0)], [Some(0); 3]);
    }

    #[test]
    fn the_only_server_follows_its_own_clock() {
        assert_eq!(Agreed(0).next(&poll(1, DAY, &[])), Alone);
    }
}
