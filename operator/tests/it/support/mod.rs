//! What the tests stand on.

pub(crate) mod apiserver;
pub(crate) mod broker;
pub(crate) mod gate;
pub(crate) mod kubelet;
pub(crate) mod manual;
pub(crate) mod objects;
pub(crate) mod tools;
pub(crate) mod world;

use std::time::Duration;

/// Longest wait for anything; generous because the machine may be busy.
pub(crate) const PATIENCE: Duration = Duration::from_secs(180);
/// Pause between looks.
const POLL_EVERY: Duration = Duration::from_millis(100);

/// The timer of a polling loop. A slow poll does not cause a burst, which would slow the API server further.
pub(crate) fn polls() -> tokio::time::Interval {
    let mut interval = tokio::time::interval(POLL_EVERY);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    interval
}

/// Waits until `look` finds something, and says what was waited for when it does not.
pub(crate) async fn until<T, F: AsyncFnMut() -> Option<T>>(what: &str, mut look: F) -> T {
    let mut looks = polls();
    let found = tokio::time::timeout(PATIENCE, async {
        loop {
            looks.tick().await;
            if let Some(found) = look().await {
                return found;
            }
        }
    });
    found.await.unwrap_or_else(|_| panic!("waited {PATIENCE:?} for {what}"))
}
