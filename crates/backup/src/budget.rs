//! The memory that a server's uploads share. Requests are served in order, so a large upload starves no other.

use std::collections::VecDeque;
use std::sync::Arc;

use futures::channel::oneshot;
use parking_lot::Mutex;

/// Limits the bytes of the segments that are being packed or uploaded, or the number of listings.
#[derive(Debug, Clone)]
pub struct Budget {
    bytes: u64,
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    free: u64,
    waiting: VecDeque<(u64, oneshot::Sender<Lease>)>,
}

/// Returns its bytes when it is dropped.
#[derive(Debug)]
pub(crate) struct Lease {
    bytes: u64,
    budget: Budget,
}

impl Budget {
    /// A budget of `bytes`.
    pub fn new(bytes: u64) -> Self {
        Self { bytes, state: Arc::new(Mutex::new(State { free: bytes, waiting: VecDeque::new() })) }
    }

    /// Waits for `bytes`, or for the whole budget if that is less.
    pub(crate) async fn lease(&self, bytes: u64) -> Lease {
        let (sender, receiver) = oneshot::channel();
        self.state.lock().waiting.push_back((bytes.min(self.bytes), sender));
        self.grant();
        let Ok(lease) = receiver.await else { unreachable!("the budget keeps every sender until it sends") };
        lease
    }

    fn grant(&self) {
        loop {
            let mut state = self.state.lock();
            state.waiting.retain(|(_, sender)| !sender.is_canceled());
            let free = state.free;
            let Some((bytes, sender)) = state.waiting.pop_front_if(|(bytes, _)| *bytes <= free) else {
                return;
            };
            state.free -= bytes;
            drop(state);
            // A lease that has lost its receiver is dropped, and so returned.
            let _ = sender.send(Lease { bytes, budget: self.clone() });
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.budget.state.lock().free += self.bytes;
        self.budget.grant();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn leases_are_granted_in_order_and_cancelled_ones_are_passed_over() {
        let budget = Budget::new(10);
        let first = budget.lease(6).now_or_never().unwrap();
        let [mut cancelled, mut large, mut small] = [9, 50, 1].map(|bytes| budget.lease(bytes).boxed());
        assert!([&mut cancelled, &mut large, &mut small].into_iter().all(|own| own.now_or_never().is_none()));
        drop((cancelled, first));
        let large = large.now_or_never().unwrap();
        assert!((&mut small).now_or_never().is_none());
        drop(large);
        assert!(small.now_or_never().is_some());
    }
}
