//! The server's identity and the IDs that it generates.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

use codec::base62;

use super::clock;

/// Version of this server.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The nats-server version that this server is compatible with. Clients derive features from it.
pub const COMPATIBLE_VERSION: &str = "2.15.3";

/// The server's ID, name and start time.
#[derive(Debug)]
pub struct Identity {
    /// Public server key, `N…`.
    pub id: String,
    /// The key pair of `id`. It signs auth callout requests.
    pub key: nkeys::KeyPair,
    /// Public curve key, `X…`.
    pub xkey: String,
    /// The key pair of `xkey`. It encrypts auth callout requests.
    pub curve_key: nkeys::XKey,
    /// Configured name, or the key.
    pub name: String,
    /// When it started.
    pub started: Instant,
    /// Start time in Unix nanoseconds.
    pub started_unix: i64,
    /// Random seed of this process.
    pub seed: u64,
    connections: AtomicU64,
    events: AtomicU64,
}

impl Identity {
    /// Generates a server ID, which also serves as the name if none is configured.
    pub fn new(name: Option<String>) -> Self {
        let (key, curve_key) = (nkeys::KeyPair::new_server(), nkeys::XKey::new());
        let id = key.public_key();
        Self {
            name: name.unwrap_or_else(|| id.clone()),
            id,
            key,
            xkey: curve_key.public_key(),
            curve_key,
            started: clock::now(),
            started_unix: clock::unix_nanos(),
            seed: rand::random(),
            connections: AtomicU64::new(1),
            events: AtomicU64::new(0),
        }
    }

    /// A new ID for a connection or handler. Never zero.
    pub fn next_id(&self) -> u64 {
        self.connections.fetch_add(1, Relaxed)
    }

    /// A unique event ID of 22 characters.
    pub fn event_id(&self) -> String {
        let numbers = [self.seed, self.events.fetch_add(1, Relaxed)];
        let digits = numbers.into_iter().flat_map(|number| base62::digits::<11>(number).into_iter().rev());
        digits.map(char::from).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_ids_are_unique() {
        let identity = Identity::new(None);
        let (first, second) = (identity.event_id(), identity.event_id());
        assert_eq!((first.len(), second.len()), (22, 22));
        assert_ne!(first, second);
        assert_ne!(first, Identity::new(None).event_id());
    }
}
