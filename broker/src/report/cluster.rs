//! Reads the state of the JetStream cluster and of the local replicas from the engine.

use std::time::Duration;

use api::monitor::{MetaClusterInfo, MetaSnapshotStats};
use engine::{Engine, GroupStatus, ShardView, peer_id};

use super::{PageError, signed};

/// Time that a shard has to answer a monitoring request.
pub(super) const SHARD_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs `read` on every shard and blocks until all have answered.
pub(super) fn inspect<T: Send + 'static>(
    engine: &Engine,
    read: fn(&dyn ShardView) -> T,
) -> Result<Vec<T>, PageError> {
    let (sender, receiver) = std::sync::mpsc::channel();
    engine.inspect(move |shard| drop(sender.send(read(shard))));
    (0..engine.config().shards)
        .map(|_| receiver.recv_timeout(SHARD_TIMEOUT).map_err(|_| PageError::Busy))
        .collect()
}

/// The replication state of all local stream replicas. Blocks.
pub(super) fn groups(engine: &Engine) -> Result<Vec<GroupStatus>, PageError> {
    Ok(inspect(engine, |shard| shard.groups())?.into_iter().flatten().collect())
}

/// Whether this server is the meta leader. A standalone server is.
pub(super) fn is_meta_leader(engine: &Engine) -> bool {
    let view = engine.cluster();
    !engine.config().clustered || view.meta_leader == Some(view.node)
}

/// The meta group. `None` on a standalone server.
pub(super) fn meta(engine: &Engine) -> Option<MetaClusterInfo> {
    if !engine.config().clustered {
        return None;
    }
    let view = engine.cluster();
    let leader = view.meta_leader.and_then(|node| view.servers.get(&node)).map(|server| server.name.as_str());
    let pending = signed(engine.queued_requests() as u64);
    let pending_entries = view.meta.raft.map_or(0, |raft| (raft.last + 1).saturating_sub(raft.first));
    let others = view.meta.cluster.replicas.clone();
    Some(MetaClusterInfo {
        name: view.name.clone(),
        cluster_id: if view.id == 0 { String::new() } else { format!("{:016x}", view.id) },
        leader: leader.unwrap_or_default().to_owned(),
        peer: leader.map(peer_id).unwrap_or_default(),
        // Tools count the leader and the replicas to find the members.
        replicas: if leader.is_some() { others } else { view.with_self(others) },
        cluster_size: signed(view.size as u64),
        quorum_needed: signed(view.quorum as u64),
        non_voter: !view.is_meta_voter,
        pending,
        pending_requests: pending,
        snapshot: Some(MetaSnapshotStats {
            pending_entries,
            pending_size: view.meta.log_bytes,
            ..MetaSnapshotStats::default()
        }),
        rebalance: view.rebalance.clone(),
        ..MetaClusterInfo::default()
    })
}
