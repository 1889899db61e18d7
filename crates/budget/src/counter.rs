//! Shared totals, and the permits that add up to them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The sum of some permits, usually in bytes. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Counter(Arc<AtomicU64>);

impl Counter {
    /// The sum.
    #[inline]
    pub fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }

    /// A permit for `amount`, unless the sum would then exceed `max`.
    pub fn try_take(&self, amount: u64, max: u64) -> Option<Permit<1>> {
        self.0.try_update(Relaxed, Relaxed, |sum| sum.checked_add(amount).filter(|sum| *sum <= max)).ok()?;
        Some(Permit { counters: [self.clone()], amount: amount.into() })
    }
}

/// An amount that is charged to `N` counters, usually those of a server and an account. Dropping it refunds them.
#[derive(Debug)]
pub struct Permit<const N: usize = 2> {
    counters: [Counter; N],
    amount: AtomicU64,
}

impl<const N: usize> Permit<N> {
    /// Charges `amount`, whatever the limit.
    pub fn new(counters: [&Counter; N], amount: u64) -> Self {
        let permit = Self { counters: counters.map(Counter::clone), amount: 0.into() };
        permit.set(amount);
        permit
    }

    /// The amount.
    #[inline]
    pub fn get(&self) -> u64 {
        self.amount.load(Relaxed)
    }

    /// The sums of its counters.
    #[inline]
    pub fn totals(&self) -> [u64; N] {
        self.counters.each_ref().map(Counter::get)
    }

    /// Changes the amount, whatever the limit: a replica must hold what its leader has admitted.
    #[inline]
    pub fn set(&self, amount: u64) {
        if amount != self.get() {
            let change = amount.wrapping_sub(self.amount.swap(amount, Relaxed));
            for counter in &self.counters {
                counter.0.fetch_add(change, Relaxed);
            }
        }
    }

    /// Increases the amount.
    #[inline]
    pub fn add(&mut self, amount: usize) {
        self.set(self.get() + amount as u64);
    }
}

impl<const N: usize> Drop for Permit<N> {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permits_count_until_they_are_dropped() {
        let [server, account] = <[Counter; 2]>::default();
        let permit = Permit::new([&server, &account], 7);
        let (refused, taken) = (server.try_take(4, 10), server.try_take(3, 10));
        permit.set(5);
        assert_eq!((refused.is_some(), permit.totals()), (false, [8, 5]));
        drop((permit, taken));
        assert_eq!([server.get(), account.get()], [0, 0]);
    }
}
