//! The number of requests that an auth callout service may have unanswered.
//!
//! A service that is slow but handles requests concurrently needs a large window. One that is overloaded needs a
//! small one, or it works through requests whose logins have already failed. The window therefore starts open, and
//! only a late response narrows it. A missing response does not, because services may ignore bad credentials.

use std::sync::{Arc, Weak};
use std::time::Duration;

use hashbrown::HashMap;
use parking_lot::Mutex;

use crate::base::clock;
use crate::base::gate::Gate;

/// Bounds of the window.
const PENDING_MIN: usize = 2;
const PENDING_MAX: usize = 16_384;
/// Timeouts for which a request keeps its slot. The service may still be working on it after the login has failed.
const TIMEOUTS_HELD: u32 = 2;

/// The windows by account, so that a slow service delays only its own clients. An idle one is forgotten.
#[derive(Debug, Default)]
pub(in crate::auth) struct Windows(Mutex<HashMap<String, Weak<Window>>>);

impl Windows {
    pub(super) fn get(&self, account: &str) -> Arc<Window> {
        let mut accounts = self.0.lock();
        accounts.get(account).and_then(Weak::upgrade).unwrap_or_else(|| {
            let window = Arc::new(Window { gate: Gate::new(PENDING_MAX), capacity: Mutex::default() });
            accounts.retain(|_, window| window.strong_count() > 0);
            accounts.insert(account.to_owned(), Arc::downgrade(&window));
            window
        })
    }
}

#[derive(Debug)]
pub(super) struct Window {
    gate: Gate,
    capacity: Mutex<Capacity>,
}

impl Window {
    /// Waits for a slot, and runs the exchange that `begin` returns. The caller enforces `timeout`; an exchange
    /// that has begun outlives it, so that a late response is noticed. `None` if no response came.
    pub(super) async fn run<T: Send + 'static, F: Future<Output = Result<T, String>> + Send + 'static>(
        self: Arc<Self>,
        timeout: Duration,
        begin: impl FnOnce() -> Result<F, String>,
    ) -> Option<Result<T, String>> {
        let permit = self.gate.enter(Some(timeout)).await;
        let (exchange, pending) = match begin() {
            Ok(exchange) => (exchange, self.gate.running()),
            Err(error) => return Some(Err(error)),
        };
        let observed = async move {
            let sent = clock::now();
            let outcome = tokio::time::timeout(timeout.saturating_mul(TIMEOUTS_HELD), exchange).await.ok()?;
            if outcome.is_ok() {
                let mut capacity = self.capacity.lock();
                capacity.observe(pending, clock::now() - sent, timeout);
                self.gate.adjust(capacity.pending_max, capacity.latency_min.unwrap_or_default());
            }
            drop(permit);
            Some(outcome)
        };
        // The runtime reports a panic.
        tokio::spawn(observed).await.ok()?
    }
}

/// What the responses have shown about a service.
#[derive(Debug)]
struct Capacity {
    pending_max: usize,
    /// The fastest response since the last late one.
    latency_min: Option<Duration>,
}

impl Default for Capacity {
    fn default() -> Self {
        Self { pending_max: PENDING_MAX, latency_min: None }
    }
}

impl Capacity {
    /// Records the response to a request that was sent as one of `pending` unanswered ones.
    fn observe(&mut self, pending: usize, latency: Duration, timeout: Duration) {
        let is_late = latency >= timeout;
        self.latency_min = (!is_late).then(|| self.latency_min.map_or(latency, |min| min.min(latency)));
        // Queueing at the service may take half of the time that its own work leaves.
        let target = self.latency_min.unwrap_or_default().saturating_add(timeout) / 2;
        // Little's law: at the observed rate, this many requests are answered within the target.
        let fitting = (pending as f64 * target.div_duration_f64(latency)).ceil() as usize;
        let adjusted = if is_late { self.pending_max.min(fitting) } else { self.pending_max.max(fitting) };
        self.pending_max = adjusted.clamp(PENDING_MIN, PENDING_MAX);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::base::gate::Slots;

    /// Simulates a minute of logins, one every `gap` ms, and returns how many of the last half minute's are admitted.
    /// `service` gives the time of the response to a request that is sent at a time. All times are in milliseconds.
    fn admitted(gap: u64, timeout: u64, mut service: impl FnMut(u64) -> Option<u64>) -> u64 {
        let (start, millis) = (clock::now(), Duration::from_millis);
        let (mut slots, mut capacity) = (Slots::new(PENDING_MAX), Capacity::default());
        let (mut waiting, mut sent, mut admitted) = (BTreeMap::new(), BTreeMap::new(), 0);
        for now in 0..60_000 + timeout {
            if now < 60_000 && now % gap == 0 {
                waiting.insert(now, slots.push(start + millis(now), Some(millis(timeout)), now));
            }
            if let Some(ticket) = now.checked_sub(timeout).and_then(|arrival| waiting.remove(&arrival)) {
                slots.remove(ticket);
            }
            while let Some(entry) = sent.first_entry().filter(|entry| *entry.key() <= (now, u64::MAX)) {
                let ((_, arrival), (ticket, pending, latency)) = entry.remove_entry();
                if let Some(latency) = latency {
                    capacity.observe(pending, millis(latency), millis(timeout));
                    (slots.limit, slots.duration) =
                        (capacity.pending_max, capacity.latency_min.unwrap_or_default());
                    admitted += u64::from(arrival >= 30_000 && now < arrival + timeout);
                }
                slots.remove(ticket);
            }
            while let Some(arrival) = slots.start_next(start + millis(now)) {
                let given_up = now + timeout * u64::from(TIMEOUTS_HELD);
                let answered = service(now).filter(|at| *at < given_up);
                let request = (waiting.remove(&arrival).unwrap(), slots.running, answered.map(|at| at - now));
                sent.insert((answered.unwrap_or(given_up), arrival), request);
            }
        }
        admitted
    }

    /// A service that handles one request at a time, in order.
    fn serial(cost: u64) -> impl FnMut(u64) -> Option<u64> {
        let mut busy_until = 0;
        move |now| {
            busy_until = busy_until.max(now) + cost;
            Some(busy_until)
        }
    }

    #[test]
    fn a_slow_concurrent_service_admits_every_login() {
        for (gap, latency, timeout) in [(10, 4000, 8000), (5, 2000, 5000), (1, 1900, 2000)] {
            assert_eq!(admitted(gap, timeout, |now| Some(now + latency)), 30_000 / gap, "{latency} ms");
        }
    }

    #[test]
    fn an_overloaded_service_keeps_its_useful_rate() {
        for (gap, cost, timeout) in [(5, 10, 2000), (2, 10, 2000), (8, 10, 5000), (50, 100, 2000)] {
            let (useful, possible) = (admitted(gap, timeout, serial(cost)), 30_000 / cost);
            assert!(useful * 10 >= possible * 9, "{useful} of {possible}, one login every {gap} ms");
        }
    }

    #[test]
    fn ignored_requests_do_not_keep_other_logins_out() {
        assert_eq!(admitted(2, 2000, |now| (now % 100 == 0).then_some(now + 5)), 300);
    }

    #[test]
    fn the_window_opens_again_after_a_pause_of_the_service() {
        let paused = |now| Some(if (5000..8000).contains(&now) { 8500 } else { now + 500 });
        assert_eq!(admitted(2, 2000, paused), 15_000);
    }
}
