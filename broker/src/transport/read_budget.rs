//! The memory of all read buffers that hold a large message.
//!
//! A connection reserves its buffer before it reads the rest of such a message. While its account gets no more memory
//! it does not read, so TCP slows its client. A connection holds one reservation at most and never waits
//! while it holds one, so connections cannot block each other for good.

use std::sync::Arc;
use std::time::{Duration, Instant};

use budget::{Holder, Lease, Semaphore};

use super::buffer::{ReadBuffer, SIZE_MAX};
use crate::base::clock;

/// While other connections wait for its memory, a message has to grow by [`PROGRESS_BYTES`] within this time.
const STALL_MAX: Duration = Duration::from_secs(10);
const PROGRESS_BYTES: usize = 4096;

/// One connection's part of the budget.
#[derive(Debug)]
pub struct Reservation {
    budget: Arc<Semaphore>,
    lease: Option<Lease>,
    message: Option<Arriving>,
}

/// A large message that is incomplete.
#[derive(Debug, Clone, Copy)]
struct Arriving {
    size: usize,
    /// Its bytes when it last made progress, and that time.
    received: usize,
    progressed_at: Instant,
}

impl Arriving {
    fn now(size: usize, buffer: &ReadBuffer) -> Self {
        Self { size, received: buffer.filled().len(), progressed_at: clock::now() }
    }
}

impl Reservation {
    /// An empty reservation.
    pub const fn new(budget: Arc<Semaphore>) -> Self {
        Self { budget, lease: None, message: None }
    }

    /// Limits a read, so that little of the next message arrives without a reservation.
    pub fn read_max(&self, buffer: &ReadBuffer) -> usize {
        self.message.map_or(0, |own| own.size.saturating_sub(buffer.filled().len())) + SIZE_MAX - 1
    }

    /// Call after each read, with the size of the incomplete message, if any, and whether it is a new one.
    /// Returns when the buffer may grow to that size.
    pub async fn adjust(
        &mut self,
        buffer: &mut ReadBuffer,
        size: usize,
        is_new: bool,
        account: impl FnOnce() -> Holder,
    ) {
        if let Some(own) = self.message.as_mut().filter(|_| !is_new) {
            if buffer.filled().len() >= own.received + PROGRESS_BYTES {
                *own = Arriving::now(own.size, buffer);
            }
            return;
        }
        self.message = None;
        let needed = if size > SIZE_MAX { size.next_power_of_two() } else { 0 };
        if self.lease.take_if(|lease| !lease.covers(needed) || self.budget.is_scarce()).is_some() {
            buffer.shrink();
        }
        if needed > 0 && self.lease.is_none() {
            self.lease = Some(self.budget.acquire(account(), needed).await);
        }
        self.message = (needed > 0).then(|| Arriving::now(size, buffer));
    }

    /// Call after the buffer has shrunk. Keeps the reservation only for a message that is arriving.
    pub fn release_unused(&mut self) {
        self.lease.take_if(|_| self.message.is_none());
    }

    /// Returns the memory, because the connection stops reading for a while.
    pub fn release(&mut self) {
        (self.lease, self.message) = (None, None);
    }

    /// Whether it holds memory.
    pub const fn is_held(&self) -> bool {
        self.lease.is_some()
    }

    /// Whether the message makes no progress while other connections wait.
    pub fn is_overdue(&self, now: Instant) -> bool {
        self.message.is_some_and(|own| now > own.progressed_at + STALL_MAX) && self.budget.has_waiters()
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
        let budget = Semaphore::new(MIB);
        let [mut first, mut second, mut third] =
            [(); 3].map(|()| (Reservation::new(Arc::clone(&budget)), ReadBuffer::default()));
        let late = || clock::now() + 2 * STALL_MAX;
        assert!(is_ready(pin!(first.0.adjust(&mut first.1, 8 * MIB, true, Holder::default))));
        assert!(!first.0.is_overdue(late()));
        let mut waiting = pin!(second.0.adjust(&mut second.1, MIB, true, Holder::default));
        assert!(!is_ready(waiting.as_mut()));
        assert!(is_ready(pin!(third.0.adjust(&mut third.1, SIZE_MAX, true, Holder::default))));
        assert!(first.0.is_overdue(late()));
        assert!(is_ready(pin!(first.0.adjust(&mut first.1, 0, true, Holder::default))));
        assert!(is_ready(waiting));
    }

    /// Reads more of the message that is arriving.
    fn receive(reservation: &mut Reservation, buffer: &mut ReadBuffer, bytes: usize) {
        for _ in 0..bytes {
            buffer.space()[0] = b'x';
            buffer.read(1);
        }
        assert!(is_ready(pin!(reservation.adjust(buffer, 8 * MIB, false, Holder::default))));
    }

    #[test]
    fn a_slow_message_is_overdue_only_while_it_makes_too_little_progress() {
        let budget = Semaphore::new(MIB);
        let [(mut slow, mut buffer), mut other] =
            [(); 2].map(|()| (Reservation::new(Arc::clone(&budget)), ReadBuffer::default()));
        assert!(is_ready(pin!(slow.adjust(&mut buffer, 8 * MIB, true, Holder::default))));
        let mut waiting = pin!(other.0.adjust(&mut other.1, MIB, true, Holder::default));
        assert!(!is_ready(waiting.as_mut()));
        for _ in 0..3 {
            // Moving the last progress into the past stands for the wait.
            let message = slow.message.as_mut().unwrap();
            let deadline = message.progressed_at;
            message.progressed_at -= STALL_MAX;
            let late = deadline + Duration::from_millis(1);
            receive(&mut slow, &mut buffer, PROGRESS_BYTES - 1);
            assert!(!slow.is_overdue(deadline) && slow.is_overdue(late));
            receive(&mut slow, &mut buffer, 1);
            assert!(!slow.is_overdue(late));
        }
    }
}
