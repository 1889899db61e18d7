//! Sends a shard's messages through the bus.

use std::sync::Arc;

pub use crate::bus::Envelope as Outbound;
use crate::bus::{Account, Bus, Publisher};

/// The sending side of a shard.
#[derive(Debug)]
pub struct Outgoing {
    bus: Arc<Bus>,
    publisher: Publisher,
}

impl Outgoing {
    /// Creates a sender.
    pub fn new(bus: Arc<Bus>, seed: u64) -> Self {
        let mut publisher = Publisher::new(Arc::clone(&bus));
        *publisher.random() = routing::random::Random::new(seed);
        Self { bus, publisher }
    }

    /// See [`Publisher::send`].
    pub fn send(&mut self, account: &Account, message: &Outbound<'_>) -> u32 {
        self.bus.accounts.for_peer(account.name()).map_or(0, |account| self.publisher.send(&account, message))
    }

    /// See [`Publisher::has_interest`].
    pub fn has_interest(&mut self, account: &Account, subject: &[u8]) -> bool {
        self.bus
            .accounts
            .for_peer(account.name())
            .is_some_and(|account| self.publisher.has_interest(&account, subject))
    }

    /// See [`Publisher::has_receiver`].
    pub fn has_receiver(&mut self, account: &Account, subject: &[u8], group: &[u8]) -> bool {
        self.bus
            .accounts
            .for_peer(account.name())
            .is_some_and(|account| self.publisher.has_receiver(&account, subject, group))
    }

    /// See [`Publisher::has_literal_interest`].
    pub fn is_named(&mut self, account: &Account, subject: &[u8]) -> bool {
        self.bus
            .accounts
            .for_peer(account.name())
            .is_some_and(|account| self.publisher.has_literal_interest(&account, subject))
    }

    /// A random number.
    pub fn random(&mut self) -> u64 {
        self.publisher.random().next_u64()
    }

    /// See [`Publisher::flush`].
    pub fn flush(&mut self) {
        self.publisher.flush();
    }
}
