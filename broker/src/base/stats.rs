//! Server-wide traffic and connection counters.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Counters of the whole server.
#[derive(Debug, Default)]
pub struct Stats {
    /// Messages from clients and other servers.
    pub in_messages: AtomicU64,
    /// Their bytes.
    pub in_bytes: AtomicU64,
    /// Messages to clients and other servers.
    pub out_messages: AtomicU64,
    /// Their bytes.
    pub out_bytes: AtomicU64,
    /// Messages from clients.
    pub in_client_messages: AtomicU64,
    /// Their bytes.
    pub in_client_bytes: AtomicU64,
    /// Messages to clients.
    pub out_client_messages: AtomicU64,
    /// Their bytes.
    pub out_client_bytes: AtomicU64,
    /// Clients closed because they were too slow.
    pub slow_clients: AtomicU64,
    /// Routes closed because they were too slow.
    pub slow_routes: AtomicU64,
    /// Leafnodes closed because they were too slow.
    pub slow_leafnodes: AtomicU64,
    /// Gateways closed because they were too slow.
    pub slow_gateways: AtomicU64,
    /// Clients that did not answer PING.
    pub stale_connections: AtomicU64,
    /// Routes that did not answer PING.
    pub stale_routes: AtomicU64,
    /// Leafnodes that did not answer PING.
    pub stale_leafnodes: AtomicU64,
    /// Gateways that did not answer PING.
    pub stale_gateways: AtomicU64,
    /// Pauses imposed on publishers.
    pub stalled_clients: AtomicU64,
    /// Client connections since the start.
    pub total_connections: AtomicU64,
    /// Messages that an MQTT subscriber did not get because of their size or topic.
    pub mqtt_undeliverable: AtomicU64,
}

impl Stats {
    /// Adds what one read or turn counted.
    pub fn add(&self, tally: &Tally, from_link: bool) {
        let add = |counter: &AtomicU64, value: u64| {
            if value > 0 {
                counter.fetch_add(value, Relaxed);
            }
        };
        add(&self.in_messages, tally.received.messages);
        add(&self.in_bytes, tally.received.bytes);
        if !from_link {
            add(&self.in_client_messages, tally.received.messages);
            add(&self.in_client_bytes, tally.received.bytes);
        }
        add(
            &self.out_messages,
            tally.sent.messages + tally.forwarded.iter().map(|volume| volume.messages).sum::<u64>(),
        );
        add(
            &self.out_bytes,
            tally.sent.bytes + tally.forwarded.iter().map(|volume| volume.bytes).sum::<u64>(),
        );
        add(&self.out_client_messages, tally.sent.messages);
        add(&self.out_client_bytes, tally.sent.bytes);
        add(&self.mqtt_undeliverable, tally.mqtt_undeliverable);
    }
}

/// Messages and bytes of one read or turn; added to the shared counters once at its end.
#[derive(Debug, Default, Clone, Copy)]
pub struct Tally {
    /// Came in.
    pub received: Volume,
    /// Sent to clients.
    pub sent: Volume,
    /// Sent to routes, gateways and leafnodes, in the order of [`protocol::peer::Link`].
    pub forwarded: [Volume; 3],
    /// See [`Stats::mqtt_undeliverable`].
    pub mqtt_undeliverable: u64,
}

/// Messages and bytes.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Volume {
    /// Messages.
    pub messages: u64,
    /// Bytes of headers and payloads.
    pub bytes: u64,
}

impl Volume {
    /// Counts one message.
    #[inline]
    pub fn add(&mut self, bytes: usize) {
        self.messages += 1;
        self.bytes += bytes as u64;
    }
}
