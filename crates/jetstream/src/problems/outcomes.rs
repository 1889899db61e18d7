//! The share of failed attempts in the last minutes, from the samples that health checks leave behind.

use std::time::Duration;

use store::Timestamp;

/// The present is compared with a sample that is at least this old, and this many attempts back.
const INTERVAL: Duration = Duration::from_mins(1);
const ATTEMPTS_MIN: u64 = 20;

/// Counts of ended attempts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Outcomes {
    pub(crate) attempts: u64,
    pub(crate) failed: u64,
    /// Those of the failed ones that have got no answer.
    pub(crate) timed_out: u64,
}

/// The last two samples of a leader's totals.
#[derive(Debug, Default)]
pub(crate) struct RecentOutcomes {
    old: Outcomes,
    recent: Outcomes,
    recent_at: Timestamp,
}

impl RecentOutcomes {
    /// Returns the outcomes since the older sample.
    pub(crate) fn observe(&mut self, now: Timestamp, total: Outcomes) -> Outcomes {
        if now.saturating_since(self.recent_at) >= INTERVAL
            && total.attempts >= self.recent.attempts + ATTEMPTS_MIN
        {
            (self.old, self.recent, self.recent_at) = (self.recent, total, now);
        }
        Outcomes {
            attempts: total.attempts - self.old.attempts,
            failed: total.failed - self.old.failed,
            timed_out: total.timed_out - self.old.timed_out,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_are_forgotten_by_later_attempts_and_not_by_time_alone() {
        let mut recent = RecentOutcomes::default();
        let mut at = |minute: i64, attempts| {
            recent
                .observe(Timestamp(minute * 60_000_000_000), Outcomes { attempts, failed: 50, timed_out: 0 })
                .failed
        };
        assert_eq!([at(1, 50), at(10, 50), at(11, 60), at(12, 70)], [50, 50, 50, 0]);
    }
}
