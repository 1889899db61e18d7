//! The engine's wall clock. It shows the time that the cluster agrees on, and never stands still.

use std::time::Duration;

use parking_lot::Mutex;
use store::Timestamp;

use crate::base::host::Now;

/// Interval of Raft ticks and of liveness checks.
pub(crate) const TICK: Duration = Duration::from_millis(100);

/// While ahead of the system clock, the steady clock loses one part in this many.
const SLEW: u32 = 20;

/// Nanoseconds by which two clocks may differ and still agree.
pub(crate) const SKEW_MAX: u64 = 1_000_000_000;

/// Follows the system clock while that agrees with the cluster's time, and otherwise the cluster's time. After a
/// backward step it keeps running, slightly slow, until the two meet or the lead is discarded.
#[derive(Debug)]
pub(crate) struct SteadyClock(Mutex<State>);

#[derive(Debug)]
struct State {
    last: Now,
    /// The cluster's time minus monotonic time. Every reading is checked against it, so a step of the system clock
    /// is noticed before any timer sees it.
    offset: Option<i64>,
}

impl State {
    fn target(&self, system: Now) -> Timestamp {
        let contradicting = self.offset.filter(|offset| offset.abs_diff(offset_of(system)) > SKEW_MAX);
        contradicting.map_or(system.wall, |offset| Timestamp(offset).saturating_add(system.monotonic))
    }
}

impl SteadyClock {
    pub(crate) fn new(start: Now) -> Self {
        Self(Mutex::new(State { last: start, offset: None }))
    }

    /// Converts a reading of the system clocks.
    pub(crate) fn advance(&self, system: Now) -> Now {
        let mut state = self.0.lock();
        let (target, last) = (state.target(system), &mut state.last);
        let elapsed = system.monotonic.saturating_sub(last.monotonic);
        last.monotonic += elapsed;
        last.wall = target.max(last.wall.saturating_add(elapsed - elapsed / SLEW));
        *last
    }

    /// Sets the cluster's time, as an offset from monotonic time. With `None` the system clock decides.
    pub(crate) fn set_offset(&self, offset: Option<i64>) {
        self.0.lock().offset = offset;
    }

    /// Steps back at once if the clock is far ahead. In a cluster, a lead would last for twenty times the error and
    /// end with each server's restart, so the servers would expire messages by different times.
    pub(crate) fn discard_lead(&self, system: Now) {
        let mut state = self.0.lock();
        let target = offset_of(Now { wall: state.target(system), ..system });
        if offset_of(state.last) > target.saturating_add_unsigned(SKEW_MAX) {
            state.last.wall = Timestamp(target).saturating_add(state.last.monotonic);
        }
    }
}

/// The time that a steady clock would show at `now` without a step, if it has stepped since it showed `before`.
pub(crate) fn time_without_step(before: Now, now: Now) -> Option<Timestamp> {
    let elapsed = now.monotonic.saturating_sub(before.monotonic);
    let earliest = before.wall.saturating_add(elapsed - elapsed / SLEW);
    let latest = before.wall.saturating_add(elapsed);
    // The two system clocks are not read at the same moment.
    (now.wall < earliest || now.wall > latest.saturating_add(TICK)).then(|| now.wall.clamp(earliest, latest))
}

pub(crate) fn nanos(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}

/// Wall time minus monotonic time, in nanoseconds.
pub(crate) fn offset_of(now: Now) -> i64 {
    now.wall.saturating_sub(now.monotonic).0
}

/// A timestamp as API documents carry it.
pub(crate) fn api_time(time: Timestamp) -> api::Time {
    api::Time::from_unix_nanos(i128::from(time.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_keeps_running_after_a_backward_step_and_converges() {
        let at = |monotonic, wall| Now { monotonic: Duration::from_nanos(monotonic), wall: Timestamp(wall) };
        let clock = SteadyClock::new(at(0, 1000));
        let readings = [at(100, 1100), at(200, 700), at(300, 800), at(20_300, 20_800), at(20_400, 90_000)];
        assert_eq!(readings.map(|now| clock.advance(now).wall.0), [1100, 1195, 1290, 20_800, 90_000]);
    }

    #[test]
    fn a_step_has_no_effect_until_the_cluster_agrees() {
        const SECOND: i64 = 1_000_000_000;
        let at = |monotonic, wall| Now {
            monotonic: Duration::from_secs(monotonic),
            wall: Timestamp(wall * SECOND),
        };
        let clock = SteadyClock::new(at(0, 5000));
        clock.set_offset(Some(1000 * SECOND));
        clock.discard_lead(at(0, 5000));
        let readings = [at(1, 5001), at(2, 1002), at(3, 9003), at(4, 4)];
        assert_eq!(readings.map(|now| clock.advance(now).wall.0 / SECOND), [1001, 1002, 1003, 1004]);
        clock.set_offset(Some(9000 * SECOND));
        assert_eq!(clock.advance(at(5, 9005)), at(5, 9005));
    }
}
