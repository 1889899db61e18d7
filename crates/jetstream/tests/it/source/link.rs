//! A link of finite bandwidth with one FIFO queue, like a leafnode connection.

use std::collections::VecDeque;

/// Nanoseconds from the end of a transmission to its arrival.
const LATENCY: i64 = 30_000_000;
const SECOND: u64 = 1_000_000_000;

#[derive(Debug)]
pub(crate) struct Link<T> {
    bytes_per_second: u64,
    /// When the last queued byte has been transmitted.
    free_at: i64,
    /// Messages with their arrival time and size.
    queue: VecDeque<(i64, u64, T)>,
    /// Bytes that have arrived, whether or not anybody subscribed to them.
    pub(crate) carried_bytes: u64,
}

impl<T> Link<T> {
    pub(crate) fn new(bytes_per_second: u64) -> Self {
        Self { bytes_per_second, free_at: 0, queue: VecDeque::new(), carried_bytes: 0 }
    }

    /// Queues other traffic that takes this many nanoseconds.
    pub(crate) fn occupy(&mut self, now: i64, nanos: i64) {
        self.free_at = self.free_at.max(now) + nanos;
    }

    pub(crate) fn send(&mut self, now: i64, bytes: u64, message: T) {
        self.occupy(now, (bytes * SECOND / self.bytes_per_second) as i64);
        self.queue.push_back((self.free_at + LATENCY, bytes, message));
    }

    /// How long a message that is sent now waits in the queue, in nanoseconds.
    pub(crate) fn delay(&self, now: i64) -> i64 {
        (self.free_at - now).max(0)
    }

    pub(crate) fn next_arrival(&self) -> Option<i64> {
        self.queue.front().map(|(at, ..)| *at)
    }

    pub(crate) fn receive(&mut self, now: i64) -> Option<T> {
        self.next_arrival().filter(|at| *at <= now)?;
        let (_, bytes, message) = self.queue.pop_front()?;
        self.carried_bytes += bytes;
        Some(message)
    }
}
