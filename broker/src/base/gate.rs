//! Limits concurrent work, and keeps the useful rate up under overload.
//!
//! In a queue that is served in order of arrival, overload makes all work start shortly before its deadline, so
//! that none of it finishes. A [`Gate`] keeps that order only while the waits are short. After that it starts the
//! newest work first, and leaves out work that can no longer finish.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::clock;

/// The assumed timeout of a requester that does not state one. NATS clients wait this long by default.
pub const CLIENT_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether a queue should serve its newest entry, given how long the oldest has waited of its timeout.
pub fn is_overloaded(waited: Duration, timeout: Duration) -> bool {
    waited > timeout / 4
}

/// A semaphore for work with deadlines. Clones share the slots.
#[derive(Debug, Clone)]
pub struct Gate(Arc<Mutex<Slots<oneshot::Sender<()>>>>);

impl Gate {
    /// A gate that lets `limit` pieces of work run at once.
    pub fn new(limit: usize) -> Self {
        Self(Arc::new(Mutex::new(Slots::new(limit))))
    }

    /// Waits for a slot. The caller enforces `timeout` by dropping the future. Work without one goes first.
    pub async fn enter(&self, timeout: Option<Duration>) -> Permit {
        let (sender, started) = oneshot::channel();
        let ticket = self.update(|slots| slots.push(clock::now(), timeout, sender));
        let permit = Permit { gate: self.clone(), ticket };
        if started.await.is_err() {
            unreachable!("a waiter leaves the queue only when it starts or its permit is dropped");
        }
        permit
    }

    /// The number of slots in use.
    pub fn running(&self) -> usize {
        self.0.lock().running
    }

    /// Sets the number of slots, and the time that waiting work must have left to be started.
    pub fn adjust(&self, limit: usize, duration: Duration) {
        self.update(|slots| (slots.limit, slots.duration) = (limit, duration));
    }

    fn update<T>(&self, change: impl FnOnce(&mut Slots<oneshot::Sender<()>>) -> T) -> T {
        let mut slots = self.0.lock();
        let result = change(&mut slots);
        while let Some(waiter) = slots.start_next(clock::now()) {
            // If the waiter is being cancelled, its permit frees the slot.
            let _ = waiter.send(());
        }
        result
    }
}

/// A slot, which is freed when this is dropped.
#[derive(Debug)]
pub struct Permit {
    gate: Gate,
    ticket: Ticket,
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.gate.update(|slots| slots.remove(self.ticket));
    }
}

/// Orders waiters: those without a deadline first, then by arrival.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ticket {
    has_deadline: bool,
    number: u64,
}

#[derive(Debug)]
struct Waiter<T> {
    since: Instant,
    timeout: Option<Duration>,
    work: T,
}

/// The state of a [`Gate`], without clock or wake-ups.
#[derive(Debug)]
pub(crate) struct Slots<T> {
    pub(crate) limit: usize,
    /// The expected duration of one piece of work.
    pub(crate) duration: Duration,
    pub(crate) running: usize,
    waiting: BTreeMap<Ticket, Waiter<T>>,
    arrivals: u64,
}

impl<T> Slots<T> {
    pub(crate) fn new(limit: usize) -> Self {
        Self { limit, duration: Duration::ZERO, running: 0, waiting: BTreeMap::new(), arrivals: 0 }
    }

    pub(crate) fn push(&mut self, now: Instant, timeout: Option<Duration>, work: T) -> Ticket {
        self.arrivals += 1;
        let ticket = Ticket { has_deadline: timeout.is_some(), number: self.arrivals };
        self.waiting.insert(ticket, Waiter { since: now, timeout, work });
        ticket
    }

    /// Cancels waiting work, or frees the slot of work that has started.
    pub(crate) fn remove(&mut self, ticket: Ticket) {
        if self.waiting.remove(&ticket).is_none() {
            self.running -= 1;
        }
    }

    /// Takes a free slot for the work that is next.
    pub(crate) fn start_next(&mut self, now: Instant) -> Option<T> {
        if self.running >= self.limit {
            return None;
        }
        let waited = |waiter: &Waiter<T>| now.saturating_duration_since(waiter.since);
        let can_finish = |waiter: &Waiter<T>| {
            waiter.timeout.is_none_or(|timeout| timeout.saturating_sub(waited(waiter)) >= self.duration)
        };
        let (oldest, newest) = (self.waiting.first_key_value()?, self.waiting.last_key_value()?);
        let is_late = oldest.1.timeout.is_some_and(|timeout| is_overloaded(waited(oldest.1), timeout));
        let (ticket, waiter) = if is_late || !can_finish(oldest.1) { newest } else { oldest };
        // An idle gate tries anyway, since only finished work corrects `duration`.
        if !can_finish(waiter) && self.running > 0 {
            return None;
        }
        self.running += 1;
        let ticket = *ticket;
        self.waiting.remove(&ticket).map(|waiter| waiter.work)
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll, Waker};

    use super::*;

    const TIMEOUT: Option<Duration> = Some(Duration::from_secs(4));

    fn order(slots: &mut Slots<u64>, now: Instant) -> Vec<u64> {
        std::iter::from_fn(|| slots.start_next(now)).collect()
    }

    #[test]
    fn the_newest_work_starts_first_once_the_oldest_has_waited_long() {
        for (elapsed, expected) in [(900, [9, 0, 300, 600]), (1100, [9, 600, 300, 0])] {
            let (start, mut slots) = (clock::now(), Slots::new(4));
            for millis in [0, 300, 600] {
                slots.push(start + Duration::from_millis(millis), TIMEOUT, millis);
            }
            slots.push(start + Duration::from_millis(700), None, 9);
            assert_eq!(order(&mut slots, start + Duration::from_millis(elapsed)), expected);
        }
    }

    #[test]
    fn work_that_cannot_finish_takes_no_slot_from_other_work() {
        let (start, mut slots) = (clock::now(), Slots::new(4));
        slots.duration = Duration::from_secs(3);
        for seconds in [0, 1, 2, 3] {
            slots.push(start + Duration::from_secs(seconds), TIMEOUT, seconds);
        }
        assert_eq!(order(&mut slots, start + Duration::from_secs(3)), [3, 2]);
    }

    #[test]
    fn a_cancelled_waiter_frees_the_slot_that_it_was_given() {
        let (gate, mut context) = (Gate::new(1), Context::from_waker(Waker::noop()));
        let [mut first, mut second, mut third, mut fourth] = [(); 4].map(|()| Box::pin(gate.enter(None)));
        let Poll::Ready(permit) = first.as_mut().poll(&mut context) else { panic!("a slot is free") };
        for waiter in [&mut second, &mut third, &mut fourth] {
            assert!(waiter.as_mut().poll(&mut context).is_pending());
        }
        drop((third, permit, second));
        assert!(fourth.as_mut().poll(&mut context).is_ready());
        assert_eq!(gate.running(), 0);
    }
}
