//! Settings and header handling for message tracing and service latency tracking.

mod latency;
mod request;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

pub use latency::{Latency, SampledHeaders, Sampling};
use parking_lot::RwLock;
pub use request::{DESTINATION, DISABLED, Encoding, HOP, Request, may_request};

/// Where an account sends the traces of messages that have a sampled `traceparent` header.
#[derive(Debug, PartialEq, Eq)]
pub struct Destination {
    /// A literal subject.
    pub subject: Box<[u8]>,
    /// Share of those messages that is traced, from 1 to 100.
    pub percent: u8,
}

/// An account's [`Destination`], which a reload may replace.
#[derive(Debug, Default)]
pub struct AccountTrace {
    is_set: AtomicBool,
    destination: RwLock<Option<Arc<Destination>>>,
}

impl AccountTrace {
    /// Replaces the destination.
    pub fn set(&self, destination: Option<Destination>) {
        let mut current = self.destination.write();
        self.is_set.store(destination.is_some(), Relaxed);
        *current = destination.map(Arc::new);
    }

    /// Whether there is a destination. Takes no lock.
    #[inline]
    pub fn is_set(&self) -> bool {
        self.is_set.load(Relaxed)
    }

    /// The destination, if any.
    pub fn get(&self) -> Option<Arc<Destination>> {
        self.destination.read().clone()
    }
}
