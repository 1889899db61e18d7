//! Keeps the compression of a route in step with its round-trip time and with reloads.

use config::options::{Cluster, Compression};
use protocol::error::CloseReason;

use crate::bus::Link;
use crate::transport::compression::{effort, level_for};

/// Adjusts the level of a compressed connection to the configuration and its round-trip time.
pub(super) fn adjust(link: &Link, own: &Cluster) {
    let wanted = match (own.compression, link.rtt()) {
        (Compression::S2Auto, Some(rtt)) => level_for(rtt, &own.rtt_thresholds),
        (mode, _) => mode,
    };
    let mut current = link.compression.lock();
    if let (Some(_), Some(effort)) = (effort(*current), effort(wanted)) {
        link.out.set_compression(effort);
        *current = wanted;
    }
}

/// Applies a reloaded mode. The connection is closed only if it may have to start or stop compressing.
pub(super) fn reload(link: &Link, old: Compression, own: &Cluster) {
    use Compression::{Accept, NotSupported, Off};
    let current = *link.compression.lock();
    let must_reconnect = match (current, own.compression) {
        (_, new) if new == old || new == current => false,
        (NotSupported, _) => old == NotSupported,
        (Off, _) | (_, NotSupported | Off | Accept) => true,
        _ => false,
    };
    if must_reconnect {
        link.out.finish(b"", CloseReason::RouteRemoved);
    } else {
        adjust(link, own);
    }
}
