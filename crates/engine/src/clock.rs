//! A wall clock that neither runs backwards nor stands still.

use std::time::Duration;

use parking_lot::Mutex;

use crate::host::Now;

/// Interval of Raft ticks and of liveness checks.
pub(crate) const TICK: Duration = Duration::from_millis(100);

/// While ahead of the system clock, the steady clock loses one part in this many.
const SLEW: u32 = 20;

/// Follows the system clock. After a backward step it keeps running, slightly slow, until the two agree.
#[derive(Debug)]
pub(crate) struct SteadyClock(Mutex<Now>);

impl SteadyClock {
    pub(crate) fn new(start: Now) -> Self {
        Self(Mutex::new(start))
    }

    /// Converts a reading of the system clocks.
    pub(crate) fn advance(&self, system: Now) -> Now {
        let mut last = self.0.lock();
        let elapsed = system.monotonic.saturating_sub(last.monotonic);
        last.monotonic += elapsed;
        last.wall = system.wall.max(last.wall.saturating_add(elapsed - elapsed / SLEW));
        *last
    }
}

/// A timestamp as API documents carry it.
pub(crate) fn api_time(time: store::Timestamp) -> api::Time {
    api::Time::from_unix_nanos(i128::from(time.0))
}

#[cfg(test)]
mod tests {
    use store::Timestamp;

    use super::*;

    #[test]
    fn time_keeps_running_after_a_backward_step_and_converges() {
        let at = |monotonic, wall| Now { monotonic: Duration::from_nanos(monotonic), wall: Timestamp(wall) };
        let clock = SteadyClock::new(at(0, 1000));
        let readings = [at(100, 1100), at(200, 700), at(300, 800), at(20_300, 20_800), at(20_400, 90_000)];
        assert_eq!(readings.map(|now| clock.advance(now).wall.0), [1100, 1195, 1290, 20_800, 90_000]);
    }
}
