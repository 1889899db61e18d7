//! How long replicas wait to be reopened after a failure that may repeat.

use std::collections::BTreeMap;
use std::time::Duration;

use multiraft::GroupId;

const DELAY: budget::Backoff = budget::Backoff::new(Duration::from_secs(5), Duration::from_secs(600));
/// A replica that has worked for this long starts again with the shortest delay.
const FORGET_AFTER: Duration = Duration::from_secs(3600);

/// For each group, the number of failures in a row and the time of the last one.
#[derive(Default)]
pub(crate) struct Backoff(BTreeMap<GroupId, (u32, Duration)>);

impl Backoff {
    /// Counts a failure, and returns the delay.
    pub(crate) fn record(&mut self, group: GroupId, now: Duration) -> Duration {
        self.0.retain(|_, (_, last)| now < *last + FORGET_AFTER);
        let (count, last) = self.0.entry(group).or_default();
        (*count, *last) = (count.saturating_add(1), now);
        DELAY.after(*count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_up_to_a_limit_and_is_forgotten_after_a_quiet_hour() {
        let mut backoff = Backoff::default();
        let delays = [0; 40].map(|_| backoff.record(GroupId(1), Duration::ZERO).as_secs());
        assert_eq!((&delays[..3], delays[39]), (&[5, 10, 20][..], 600));
        assert_eq!(backoff.record(GroupId(2), Duration::ZERO), DELAY.first);
        assert_eq!(backoff.record(GroupId(1), FORGET_AFTER), DELAY.first);
    }
}
