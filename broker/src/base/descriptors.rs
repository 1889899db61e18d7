//! Keeps file descriptors for the store, so that a flood of connections cannot stop it.
//!
//! The kernel assigns the lowest free descriptor. Closing accepted connections with high numbers therefore
//! keeps those numbers free.

use std::os::fd::AsRawFd;
use std::sync::OnceLock;

use rustix::process::{Resource, getrlimit};

/// The store gets an eighth of the limit, up to this many.
const RESERVED_MAX: u64 = 1024;

static FIRST_RESERVED: OnceLock<u64> = OnceLock::new();

/// Reserves the highest descriptors. A server without JetStream reserves none.
pub fn reserve() {
    if let Some(limit) = getrlimit(Resource::Nofile).current {
        FIRST_RESERVED.get_or_init(|| limit - (limit / 8).min(RESERVED_MAX));
    }
}

/// Whether a connection has taken a reserved descriptor.
pub fn is_reserved(connection: &impl AsRawFd) -> bool {
    FIRST_RESERVED.get().is_some_and(|first| connection.as_raw_fd() as u64 >= *first)
}
