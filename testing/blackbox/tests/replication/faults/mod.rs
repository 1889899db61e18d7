//! Three servers under load and faults. Each scenario ends by comparing every replica with the history of
//! the clients; see [`testkit::workload`].
//!
//! The scenarios also run against nats-server, which does not pass all of them. Power loss is in `testing/lossyfs`.

mod lost_majority;
mod membership;
mod processes;
mod reused_sequences;
mod set_aside;
mod silent_stores;
mod stores;

use testkit::jetstream_cluster::{ACCOUNTS, JetStreamCluster};
use testkit::workload::{LOG, STREAMS, Workload};

use crate::target;

/// A cluster with R3 streams under load. The storage limit makes blocks and WAL segments 4 MiB.
async fn loaded(storage: &'static str) -> (JetStreamCluster, Workload) {
    // The other tests have the shards of this machine.
    let shards = if target().is_myelin() { ", shards: 16" } else { "" };
    let config = format!("jetstream {{ store_dir: \"%DIR%/js\", max_file_store: 16MB{shards} }}\n{ACCOUNTS}");
    let cluster = JetStreamCluster::start_with(&target(), 3, |_| config.clone()).await;
    let mut load = Workload::start(&cluster, storage, 3).await;
    // nats-server lets any replica answer.
    if target().is_myelin() {
        load.read_directly(&cluster).await;
    }
    (cluster, load)
}

/// Requires that a Myelin server has counted an event, to show that a scenario took the intended path.
async fn assert_counted(server: &testkit::Server, event: &str) {
    if server.target().is_myelin() {
        let (name, metrics) = (format!("myelin_jetstream_{event}_total"), server.get("/metrics").await.body);
        let line = metrics.lines().find(|line| line.starts_with(&name)).unwrap();
        assert!(!line.ends_with(" 0"), "{line}");
    }
}

/// Makes one server the leader of all streams, so that a fault there hits each of them.
async fn common_leader(cluster: &JetStreamCluster, load: &Workload) -> usize {
    let leader = cluster.stream_leader(0, LOG).await;
    for stream in STREAMS {
        cluster.move_leader(stream, leader).await;
    }
    load.await_progress().await;
    leader
}
