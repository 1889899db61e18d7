//! Exponential backoff. Callers count their own attempts and add their own jitter.

use std::time::Duration;

/// A delay that doubles with each repetition, up to a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    /// The first delay.
    pub first: Duration,
    /// The longest delay.
    pub max: Duration,
}

impl Backoff {
    /// A backoff from `first` to `max`.
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max }
    }

    /// The delay that follows this many earlier ones.
    pub fn delay(self, earlier: u32) -> Duration {
        self.first.saturating_mul(2_u32.saturating_pow(earlier)).min(self.max)
    }

    /// The delay after this many consecutive failures. It is the first one for zero too.
    pub fn after(self, failures: u32) -> Duration {
        self.delay(failures.saturating_sub(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_the_limit() {
        let backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
        assert_eq!(
            [0, 1, 4, 5, u32::MAX].map(|earlier| backoff.delay(earlier).as_secs()),
            [1, 2, 16, 30, 30]
        );
        assert_eq!([0, 1, 2].map(|failures| backoff.after(failures).as_secs()), [1, 1, 2]);
    }
}
