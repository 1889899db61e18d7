//! A limit that tasks wait for.
//!
//! Accounts share it by the rule of [`crate::fits`]. Freed memory goes to the waiting account that holds least.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use futures::channel::oneshot;
use parking_lot::Mutex;

/// Identifies an account within this process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Holder(pub usize);

impl Holder {
    /// The only holder of a semaphore. It leaves no room for others.
    pub const SOLE: Self = Self(usize::MAX);
}

/// A number of bytes, and their holders.
#[derive(Debug)]
pub struct Semaphore {
    state: Mutex<State>,
}

/// A request for this many bytes.
type Waiter = (usize, oneshot::Sender<Lease>);

#[derive(Debug)]
struct State {
    total: usize,
    used: usize,
    /// Neither map has empty entries.
    held: BTreeMap<Holder, usize>,
    waiting: BTreeMap<Holder, VecDeque<Waiter>>,
}

impl State {
    fn held_by(&self, holder: Holder) -> usize {
        self.held.get(&holder).copied().unwrap_or(0)
    }

    /// An account that holds nothing may take all that is free.
    fn fits(&self, holder: Holder, bytes: usize) -> bool {
        let (held, bytes) = (self.held_by(holder), self.charge(bytes));
        let held = if held == 0 || holder == Holder::SOLE { 0 } else { held + bytes };
        crate::fits(self.total as u64, (self.used + bytes) as u64, held as u64)
    }

    /// A request of any size is served in the end, and counts as at most one account's share.
    fn charge(&self, bytes: usize) -> usize {
        bytes.min(self.total - self.total / 4).max(1)
    }

    /// Removes the oldest request of the account that holds least, among the accounts whose oldest request fits.
    fn next_waiter(&mut self) -> Option<(Holder, Waiter)> {
        let ready = self.waiting.iter().filter(|(holder, queue)| {
            queue.front().is_some_and(|(bytes, sender)| sender.is_canceled() || self.fits(**holder, *bytes))
        });
        let holder = ready.map(|(holder, _)| *holder).min_by_key(|holder| self.held_by(*holder))?;
        let queue = self.waiting.get_mut(&holder)?;
        let waiter = queue.pop_front()?;
        if queue.is_empty() {
            self.waiting.remove(&holder);
        }
        Some((holder, waiter))
    }
}

impl Semaphore {
    /// Creates a semaphore.
    pub fn new(total: usize) -> Arc<Self> {
        let state = State { total: total.max(1), used: 0, held: BTreeMap::new(), waiting: BTreeMap::new() };
        Arc::new(Self { state: Mutex::new(state) })
    }

    /// Changes the limit. Leases stay valid.
    pub fn resize(self: &Arc<Self>, total: usize) {
        self.state.lock().total = total.max(1);
        self.serve_waiters();
    }

    /// The bytes of all leases.
    pub fn used(&self) -> usize {
        self.state.lock().used
    }

    /// Takes memory if it is available now. It does not queue behind [`Self::acquire`].
    pub fn try_acquire(self: &Arc<Self>, holder: Holder, bytes: usize) -> Option<Lease> {
        let mut state = self.state.lock();
        state.fits(holder, bytes).then(|| self.take(&mut state, holder, bytes))
    }

    /// Waits for memory. The requests of one account are served in order.
    pub async fn acquire(self: &Arc<Self>, holder: Holder, bytes: usize) -> Lease {
        let (sender, receiver) = oneshot::channel();
        self.state.lock().waiting.entry(holder).or_default().push_back((bytes, sender));
        self.serve_waiters();
        receiver.await.unwrap_or_else(|_| unreachable!("every open request is answered"))
    }

    /// Whether a request is waiting.
    pub fn has_waiters(&self) -> bool {
        !self.state.lock().waiting.is_empty()
    }

    /// Whether holders should return memory that they keep for later.
    pub fn is_scarce(&self) -> bool {
        let state = self.state.lock();
        state.used >= state.total - state.total / 2 || !state.waiting.is_empty()
    }

    fn take(self: &Arc<Self>, state: &mut State, holder: Holder, asked: usize) -> Lease {
        let bytes = state.charge(asked);
        state.used += bytes;
        *state.held.entry(holder).or_default() += bytes;
        Lease { semaphore: Arc::clone(self), holder, asked, bytes }
    }

    fn serve_waiters(self: &Arc<Self>) {
        loop {
            let mut state = self.state.lock();
            let Some((holder, (bytes, sender))) = state.next_waiter() else { return };
            if !sender.is_canceled() {
                let lease = self.take(&mut state, holder, bytes);
                // A request that is cancelled just now drops its lease, which takes the lock.
                drop(state);
                let _ = sender.send(lease);
            }
        }
    }
}

/// A part of a semaphore. Dropping it returns the memory.
#[derive(Debug)]
pub struct Lease {
    semaphore: Arc<Semaphore>,
    holder: Holder,
    asked: usize,
    bytes: usize,
}

impl Lease {
    /// Whether it is large enough for a request of this size.
    pub fn covers(&self, bytes: usize) -> bool {
        self.asked >= bytes
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let mut state = self.semaphore.state.lock();
        state.used -= self.bytes;
        match state.held_by(self.holder) - self.bytes {
            0 => state.held.remove(&self.holder),
            rest => state.held.insert(self.holder, rest),
        };
        drop(state);
        self.semaphore.serve_waiters();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn take_all(semaphore: &Arc<Semaphore>, holder: usize) -> Vec<Lease> {
        std::iter::from_fn(|| semaphore.try_acquire(Holder(holder), 1)).collect()
    }

    #[test]
    fn later_accounts_still_get_memory() {
        let semaphore = Semaphore::new(64);
        let leases = [1, 2, 3, 4, 5].map(|holder| take_all(&semaphore, holder));
        assert_eq!(leases.each_ref().map(Vec::len), [48, 8, 1, 1, 1]);
        drop(leases);
        assert!(semaphore.try_acquire(Holder(1), 1000).is_some_and(|all| all.covers(1000)));
        assert!(semaphore.state.lock().held.is_empty());
    }

    #[test]
    fn a_sole_holder_gets_all_and_is_served_in_order() {
        let semaphore = Semaphore::new(10);
        assert_eq!(take_all(&semaphore, Holder::SOLE.0).len(), 10);
        let first = semaphore.try_acquire(Holder::SOLE, 6);
        let [mut large, mut small] = [50, 3].map(|bytes| semaphore.acquire(Holder::SOLE, bytes).boxed());
        assert!([&mut large, &mut small].into_iter().all(|own| own.now_or_never().is_none()));
        drop(first);
        let large = large.now_or_never().unwrap();
        assert!((&mut small).now_or_never().is_none());
        drop(large);
        assert!(small.now_or_never().is_some());
    }

    #[test]
    fn large_requests_do_not_hold_up_a_small_one() {
        let semaphore = Semaphore::new(64);
        let _largest = semaphore.try_acquire(Holder(1), 1000).unwrap();
        let mut large = Box::pin(semaphore.acquire(Holder(2), 32));
        assert!(large.as_mut().now_or_never().is_none());
        assert!(semaphore.acquire(Holder(3), 1).now_or_never().is_some());
    }

    #[test]
    fn freed_memory_goes_to_the_account_that_holds_least() {
        let semaphore = Semaphore::new(4);
        let (mut large, _rest) = (take_all(&semaphore, 1), take_all(&semaphore, 2));
        let [mut first, mut cancelled, mut last] =
            [1, 3, 3].map(|holder| Box::pin(semaphore.acquire(Holder(holder), 1)));
        for request in [&mut first, &mut cancelled, &mut last] {
            assert!(request.now_or_never().is_none());
        }
        drop(cancelled);
        large.pop();
        let served = last.now_or_never();
        assert!(served.is_some() && first.as_mut().now_or_never().is_none());
        drop(large);
        assert!(first.now_or_never().is_some() && !semaphore.has_waiters());
    }
}
