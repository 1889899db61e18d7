//! Applies limits and compression settings to open connections.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, Release};

use config::options::LeafCompression;
use protocol::error::{self, CloseReason};

use super::label;
use crate::bus::Bus;
use crate::bus::leafnodes::Leaf;
use crate::transport::compression;

/// Sets the lower of the server's, the account's and the user's limits.
pub(super) fn apply_limits(bus: &Bus, leaf: &Leaf) {
    let (options, binding) = (bus.options(), leaf.binding());
    let payload_max = binding.payload_max().unwrap_or(usize::MAX).min(options.limits.max_payload as usize);
    leaf.payload_max.store(payload_max, Relaxed);
    leaf.has_new_limits.store(true, Release);
    let max = binding.subscriptions_max().into_iter().chain(options.limits.max_subscriptions).min();
    leaf.link.leafnode().inspect(|leafnode| leafnode.set_subscriptions_max(max));
    if max.is_some_and(|max| leaf.link.interest.lock().len() > max as usize) {
        let text = error::SUBSCRIPTIONS_EXCEEDED;
        refuse(leaf, &text, text, CloseReason::MaximumSubscriptionsExceeded);
    }
}

/// Closes the newest connections of accounts that are above their limit.
pub(super) fn enforce_account_limits(leaves: Vec<Arc<Leaf>>) {
    let mut counts: HashMap<&str, u32> = HashMap::new();
    for leaf in leaves.iter().filter(|leaf| !leaf.link.out.is_closing()) {
        let count = counts.entry(leaf.account.name()).or_default();
        *count += 1;
        if leaf.account.limits().leafnodes_max.is_some_and(|max| *count > max) {
            let text = error::ACCOUNT_CONNECTIONS_EXCEEDED;
            refuse(leaf, &text, text, CloseReason::MaximumAccountConnectionsExceeded);
        }
    }
}

/// Applies a reloaded compression mode. False if that takes a new connection.
pub(super) fn keeps_compression(leaf: &Leaf, old: &LeafCompression, new: &LeafCompression) -> bool {
    let current = *leaf.link.compression.lock();
    adjust_compression(leaf, new);
    !compression::must_reconnect(current, old.mode, new.mode)
}

/// Adjusts the level of a compressed connection to the configuration and its round-trip time.
pub(super) fn adjust_compression(leaf: &Leaf, own: &LeafCompression) {
    let mut current = leaf.link.compression.lock();
    if let Some((level, effort)) =
        compression::adjusted(*current, own.mode, &own.rtt_thresholds, leaf.link.rtt())
    {
        leaf.link.out.set_compression(effort);
        *current = level;
    }
}

pub(super) fn close(leaf: &Leaf, cause: &str, reason: CloseReason) {
    tracing::info!("{} - Closing the leafnode connection: {cause}", label(leaf.link.id, leaf.link.peer));
    leaf.link.out.finish(b"", reason);
}

pub(super) fn refuse(leaf: &Leaf, cause: &dyn std::fmt::Display, text: &str, reason: CloseReason) {
    if !leaf.link.out.is_closing() {
        tracing::error!("{} - {cause}", label(leaf.link.id, leaf.link.peer));
        leaf.refuse(text, reason);
    }
}
