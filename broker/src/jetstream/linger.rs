//! A shard stays awake for a moment after a small turn: the client that it has answered may be back sooner than a thread falls asleep and is woken.
//!
//! That takes processor time, so it is done only while it pays. Each wait in vain doubles the number of turns that go without one. This also ends it on
//! a machine without a free core, where a thread that yields is back late.

use std::time::Duration;

use crate::base::clock;

/// How long: enough for a client nearby to read its answer and ask again.
const LINGER: Duration = Duration::from_micros(100);
/// Turns without a wait, at most.
const PAUSE_MAX: u32 = 1024;

/// What came of the last waits.
#[derive(Debug, Default)]
pub(super) struct Linger {
    /// Turns that go without a wait after the next one in vain.
    pause: u32,
    /// Turns that are left of the present pause.
    left: u32,
}

impl Linger {
    /// Lets other threads run while the shard is idle, for [`LINGER`] at most.
    pub(super) fn wait(&mut self, mut is_idle: impl FnMut() -> bool) {
        if !self.is_due() || !is_idle() {
            return;
        }
        let until = clock::now() + LINGER;
        loop {
            std::thread::yield_now();
            let is_in_time = clock::now() < until;
            if !is_in_time || !is_idle() {
                return self.note(is_in_time);
            }
        }
    }

    fn is_due(&mut self) -> bool {
        let is_due = self.left == 0;
        self.left = self.left.saturating_sub(1);
        is_due
    }

    fn note(&mut self, has_paid: bool) {
        if has_paid {
            self.pause -= self.pause.div_ceil(8);
        } else {
            self.left = self.pause;
            self.pause = (2 * self.pause + 1).min(PAUSE_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Waits in 100,000 turns, if every so many of them is in vain.
    fn waits(linger: &mut Linger, in_vain_every: u32) -> u32 {
        let mut waits = 0u32;
        for _ in 0..100_000 {
            if linger.is_due() {
                waits += 1;
                linger.note(!waits.is_multiple_of(in_vain_every));
            }
        }
        waits
    }

    #[test]
    fn it_waits_while_that_mostly_pays_and_seldom_otherwise() {
        let mut linger = Linger::default();
        assert_eq!(waits(&mut linger, 50), 100_000);
        assert!(waits(&mut linger, 1) < 120);
        assert!(waits(&mut linger, 2) < 240);
        assert!(waits(&mut linger, 50) > 98_000);
    }
}
