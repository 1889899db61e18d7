//! The memory of all read buffers that hold a large message.
//!
//! A connection reserves its buffer before it reads the rest of such a message. While the budget is used up
//! it does not read, so TCP slows its client. A connection holds one reservation at most and never waits
//! while it holds one, so connections cannot block each other for good.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::buffer::{ReadBuffer, SIZE_MAX};
use crate::base::clock;

/// Time in which a message has to arrive while other connections wait for its memory.
const ARRIVAL_MAX: Duration = Duration::from_secs(10);

/// The budget, counted in units of an ordinary buffer's size.
#[derive(Debug)]
pub struct ReadBudget {
    free: Arc<Semaphore>,
    total: u32,
    waiting: AtomicUsize,
}

impl ReadBudget {
    /// Creates a budget. It always admits one message, whatever its size.
    pub fn new(bytes: u64) -> Self {
        let total = u32::try_from(bytes / SIZE_MAX as u64).unwrap_or(u32::MAX).max(1);
        Self { free: Arc::new(Semaphore::new(total as usize)), total, waiting: 0.into() }
    }
}

/// One connection's part of the budget.
#[derive(Debug)]
pub struct Reservation {
    budget: Arc<ReadBudget>,
    permit: Option<OwnedSemaphorePermit>,
    /// The size of the large message that is arriving, and when reading it began.
    message: Option<(usize, Instant)>,
}

impl Reservation {
    /// An empty reservation.
    pub fn new(budget: Arc<ReadBudget>) -> Self {
        Self { budget, permit: None, message: None }
    }

    /// Limits a read, so that little of the next message arrives without a reservation.
    pub fn read_max(&self, buffer: &ReadBuffer) -> usize {
        self.message.map_or(0, |(size, _)| size.saturating_sub(buffer.filled().len())) + SIZE_MAX - 1
    }

    /// Call after each read, with the size of the incomplete message, if any, and whether it is a new one.
    /// Returns when the buffer may grow to that size.
    pub async fn adjust(&mut self, buffer: &mut ReadBuffer, size: usize, is_new: bool) {
        if !is_new && self.message.is_some() {
            return;
        }
        self.message = None;
        let needed = if size > SIZE_MAX { size.next_power_of_two() / SIZE_MAX } else { 0 };
        let needed = u32::try_from(needed).unwrap_or(u32::MAX).min(self.budget.total);
        let is_scarce = || self.budget.free.available_permits() < self.budget.total as usize / 2 + 1;
        if self.permit.take_if(|permit| permit.num_permits() < needed as usize || is_scarce()).is_some() {
            buffer.shrink();
        }
        if needed > 0 && self.permit.is_none() {
            self.budget.waiting.fetch_add(1, Relaxed);
            // The semaphore is never closed.
            self.permit = Arc::clone(&self.budget.free).acquire_many_owned(needed).await.ok();
            self.budget.waiting.fetch_sub(1, Relaxed);
        }
        self.message = (needed > 0).then(|| (size, clock::now()));
    }

    /// Call after the buffer has shrunk. Keeps the reservation only for a message that is arriving.
    pub fn release_unused(&mut self) {
        self.permit.take_if(|_| self.message.is_none());
    }

    /// Whether it holds memory.
    pub fn is_held(&self) -> bool {
        self.permit.is_some()
    }

    /// Whether the message has kept other connections waiting for too long.
    pub fn is_overdue(&self, now: Instant) -> bool {
        self.message.is_some_and(|(_, since)| now > since + ARRIVAL_MAX)
            && self.budget.waiting.load(Relaxed) > 0
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    const MIB: usize = 1 << 20;

    fn is_ready(future: std::pin::Pin<&mut impl Future>) -> bool {
        future.poll(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    #[test]
    fn a_large_message_waits_for_memory_and_a_small_one_does_not() {
        let budget = Arc::new(ReadBudget::new(MIB as u64));
        let [mut first, mut second, mut third] =
            [(); 3].map(|()| (Reservation::new(Arc::clone(&budget)), ReadBuffer::default()));
        let late = || clock::now() + 2 * ARRIVAL_MAX;
        assert!(is_ready(pin!(first.0.adjust(&mut first.1, 8 * MIB, true))));
        assert!(!first.0.is_overdue(late()));
        let mut waiting = pin!(second.0.adjust(&mut second.1, MIB, true));
        assert!(!is_ready(waiting.as_mut()));
        assert!(is_ready(pin!(third.0.adjust(&mut third.1, SIZE_MAX, true))));
        assert!(first.0.is_overdue(late()));
        assert!(is_ready(pin!(first.0.adjust(&mut first.1, 0, true))));
        assert!(is_ready(waiting));
    }
}
