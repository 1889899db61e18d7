//! Replication metrics. A standalone server exports only the cluster version.

use std::sync::atomic::Ordering::Relaxed;

use api::monitor::{RebalanceInfo, RebalanceState, UpgradeInfo};
use engine::Engine;

use super::Exposition;
use crate::report::cluster;

pub(super) fn show(text: &mut Exposition, engine: &Engine) {
    let view = engine.cluster();
    show_version(text, &view.upgrade);
    if !engine.config().clustered {
        return;
    }
    text.gauge(
        "myelin_jetstream_clock_skew_seconds",
        "How far the system clock is ahead of the time that the cluster agrees on",
        view.clock_skew_seconds,
    );
    let mut gauge =
        |name, help, value: usize| text.gauge(&format!("myelin_jetstream_{name}"), help, value as f64);
    gauge("has_meta_leader", "1 if this server knows a meta leader", view.meta_leader.is_some().into());
    gauge("is_meta_leader", "1 if this server is the meta leader", cluster::is_meta_leader(engine).into());
    gauge("cluster_size", "Servers in the JetStream cluster", view.size);
    gauge(
        "servers_online",
        "JetStream servers that are reachable, including this one",
        view.servers.values().filter(|server| server.is_online).count(),
    );
    gauge(
        "cluster_problems",
        "Conflicts that need an administrator; see /healthz?details=true",
        view.problems.len(),
    );
    if let Ok(mut groups) = cluster::groups(engine) {
        groups.retain(|group| !group.cluster.raft_group.is_empty());
        let led = || groups.iter().filter(|group| group.cluster.leader == engine.config().server_name);
        gauge("raft_groups", "Replicated streams with a replica on this server", groups.len());
        gauge("leaderships", "Replicated streams that this server leads", led().count());
        gauge(
            "leaderless_groups",
            "Replicated streams on this server that have no leader",
            groups.iter().filter(|group| group.cluster.leader.is_empty()).count(),
        );
        gauge(
            "lagging_replicas",
            "Followers that are offline or behind, in the streams that this server leads",
            led().flat_map(|group| &group.cluster.replicas).filter(|replica| !replica.current).count(),
        );
    }
    show_rebalancing(text, view.rebalance.as_ref());
    let counters = engine.counters();
    for (name, help, counter) in [
        ("elections", "Stream leader elections won by this server", &counters.elections),
        ("snapshots_installed", "Stream snapshots installed to catch up", &counters.snapshots),
        ("repairs", "Damaged replicas repaired from peers", &counters.repairs),
        (
            "rebalance_moves",
            "Replicas and leaders that this server has moved as the meta leader, to even out the servers",
            &counters.rebalance_moves,
        ),
        (
            "digest_mismatches",
            "Times that a replica was found to differ from the other replicas of its stream",
            &counters.digest_mismatches,
        ),
    ] {
        text.counter(&format!("myelin_jetstream_{name}_total"), help, counter.load(Relaxed) as f64);
    }
}

fn show_rebalancing(text: &mut Exposition, progress: Option<&RebalanceInfo>) {
    let mut gauge = |name, help, value: fn(&RebalanceInfo) -> u64| {
        text.gauge(&format!("myelin_jetstream_rebalance_{name}"), help, progress.map_or(0, value) as f64);
    };
    gauge("pending_bytes", "Estimate of the bytes that rebalancing has yet to copy in this cluster", |own| {
        own.pending_bytes
    });
    gauge(
        "pending_moves",
        "Estimate of the replicas and leaders that rebalancing has yet to move in this cluster",
        |own| own.pending_moves,
    );
    gauge("waiting", "1 if rebalancing is enabled and cannot proceed; /jsz has the reason", |own| {
        (own.state == RebalanceState::Waiting).into()
    });
}

fn show_version(text: &mut Exposition, upgrade: &UpgradeInfo) {
    text.gauge(
        "myelin_jetstream_cluster_version",
        "The active cluster version",
        f64::from(upgrade.cluster_version),
    );
    text.gauge(
        "myelin_jetstream_cluster_version_supported",
        "The highest cluster version of this release; above the active one until the upgrade is finalized",
        f64::from(upgrade.supported_version),
    );
}
