//! Logs the streams that a shard begins to lead. A start or a failover can elect thousands at once, so it limits the lines.

use std::fmt::Display;
use std::time::Duration;

const PERIOD: Duration = Duration::from_secs(60);
/// The elections of one period that are logged as infos.
const LINES_MAX: u32 = 50;

#[derive(Default)]
pub(crate) struct ElectionLog {
    /// The monotonic time at which the period ends.
    until: Duration,
    elections: u32,
}

impl ElectionLog {
    pub(crate) fn record(&mut self, stream: &impl Display, server: &str, now: Duration) {
        let count = self.count(now);
        if count <= LINES_MAX {
            tracing::info!("{stream} has a new leader: this server, {server:?}");
        } else {
            tracing::debug!("{stream} has a new leader: this server, {server:?}");
        }
        if count == LINES_MAX + 1 {
            tracing::info!(
                "JetStream elects many stream leaders; for up to a minute, only the debug log names them all"
            );
        }
    }

    /// The number of this election within its period.
    fn count(&mut self, now: Duration) -> u32 {
        if self.until <= now {
            *self = Self { until: now + PERIOD, elections: 0 };
        }
        self.elections = self.elections.saturating_add(1);
        self.elections
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_period_counts_its_own_elections() {
        let mut log = ElectionLog::default();
        assert_eq!([5, 6, 64, 65, 66].map(|second| log.count(Duration::from_secs(second))), [1, 2, 3, 1, 2]);
    }
}
