//! Keeps file descriptors for the store, so that a flood of connections cannot stop it.
//!
//! The kernel assigns the lowest free descriptor. Closing accepted connections with high numbers therefore
//! keeps those numbers free.

use std::ops::Range;
use std::os::fd::AsRawFd;
use std::sync::OnceLock;

use rustix::process::{Resource, getrlimit};

/// The store gets an eighth of the limit, up to this many.
const RESERVED_MAX: u64 = 1024;

/// The kind of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Listener {
    /// A client, which may not take a reserved descriptor.
    Client,
    /// A route. Routes and monitoring may take a quarter of the reserve, so that a flood of clients stops
    /// neither replication nor health probes.
    Route,
    /// A gateway, which is treated like a route.
    Gateway,
    /// A leafnode, which is treated like a client.
    Leafnode,
    /// An MQTT client.
    Mqtt,
    /// A monitoring request.
    Monitoring,
}

impl std::fmt::Display for Listener {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Client => "Client",
            Self::Route => "Route",
            Self::Gateway => "Gateway",
            Self::Leafnode => "Leafnode",
            Self::Mqtt => "MQTT",
            Self::Monitoring => "Monitoring",
        })
    }
}

static RESERVED: OnceLock<Range<u64>> = OnceLock::new();

/// Reserves the highest descriptors. A server without JetStream reserves none.
pub fn reserve() {
    if let Some(limit) = getrlimit(Resource::Nofile).current {
        RESERVED.get_or_init(|| limit - (limit / 8).min(RESERVED_MAX)..limit);
    }
}

/// Whether a connection has taken a descriptor that it may not keep.
pub fn is_reserved(connection: &impl AsRawFd, kind: Listener) -> bool {
    RESERVED.get().is_some_and(|reserved| {
        let allowed = match kind {
            Listener::Client | Listener::Leafnode | Listener::Mqtt => 0,
            Listener::Route | Listener::Gateway | Listener::Monitoring => (reserved.end - reserved.start) / 4,
        };
        connection.as_raw_fd() as u64 >= reserved.start + allowed
    })
}
