//! Timers for the backup machine's futures.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use futures::channel::oneshot;

#[derive(Default)]
pub(super) struct Timers(RefCell<BTreeMap<Duration, Vec<oneshot::Sender<()>>>>);

impl Timers {
    /// Waits for a monotonic time.
    pub(super) async fn until(&self, time: Duration) {
        let (sender, receiver) = oneshot::channel();
        self.0.borrow_mut().entry(time).or_default().push(sender);
        // `fire` drops the sender.
        let _ = receiver.await;
    }

    pub(super) fn fire(&self, now: Duration) {
        let mut timers = self.0.borrow_mut();
        while timers.first_key_value().is_some_and(|(time, _)| *time <= now) {
            timers.pop_first();
        }
    }

    pub(super) fn next(&self) -> Option<Duration> {
        self.0.borrow().keys().next().copied()
    }
}
