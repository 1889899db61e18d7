//! Tells the servers each other's nodes and zones, over which they spread a stream's replicas. Pure.

use std::collections::BTreeMap;

use super::{check, rollback};
use crate::cluster::observed::Observed;

/// With no more servers than this, an R3 stream has no choice, and a moved pod is not worth a reload.
const SERVERS_WITHOUT_CHOICE: i32 = 3;

/// The `zone/node` of each of the first `servers`, by name. A server without a pod keeps its last one.
#[must_use]
pub(super) fn current(observed: &Observed<'_>, servers: i32) -> BTreeMap<String, String> {
    // A meta leader in another cluster would not know them, and would undo the moves of this one.
    if servers <= SERVERS_WITHOUT_CHOICE || observed.raft.as_ref().is_none_or(|health| health.is_shared) {
        return BTreeMap::new();
    }
    let live = &observed.live;
    let stored = live.config.as_ref().and_then(|it| check::load(&it.text).ok());
    let mut stored = stored.map(|options| options.locations()).unwrap_or_default();
    // A changed hash would give a rejected configuration another attempt.
    if rollback::rejection(observed).is_some() {
        return stored;
    }
    let locate = |ordinal| {
        let name = format!("{}{}", observed.cluster.spec.server_name_prefix, observed.identity.pod(ordinal));
        let server = live.servers.iter().find(|server| server.ordinal == ordinal);
        let location = match server.map(|it| (&it.zone, &it.node)) {
            Some((Some(zone), Some(node))) => format!("{zone}/{node}"),
            Some((None, Some(node))) => node.clone(),
            _ => stored.remove(&name)?,
        };
        Some((name, location))
    };
    (0..servers).filter_map(locate).collect()
}
