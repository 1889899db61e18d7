//! Keeps the compression of a route in step with its round-trip time and with reloads.

use config::options::{Cluster, Compression};
use protocol::error::CloseReason;

use crate::bus::Link;
use crate::transport::compression::{adjusted, must_reconnect};

/// Adjusts the level of a compressed connection to the configuration and its round-trip time.
pub(super) fn adjust(link: &Link, own: &Cluster) {
    let mut current = link.compression.lock();
    if let Some((level, effort)) = adjusted(*current, own.compression, &own.rtt_thresholds, link.rtt()) {
        link.out.set_compression(effort);
        *current = level;
    }
}

/// Applies a reloaded mode. The connection is closed only if it may have to start or stop compressing.
pub(super) fn reload(link: &Link, old: Compression, own: &Cluster) {
    let current = *link.compression.lock();
    if must_reconnect(current, old, own.compression) {
        link.out.finish(b"", CloseReason::RouteRemoved);
    } else {
        adjust(link, own);
    }
}
