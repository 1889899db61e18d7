//! Three servers under load and faults. Each scenario ends by comparing every replica with the history of
//! the clients; see [`testkit::workload`].
//!
//! The scenarios also run against nats-server, which does not pass all of them: `docs/durability.md` has
//! the results. Power loss is in `testing/lossyfs`.

mod membership;
mod processes;
mod stores;

use testkit::jetstream_cluster::JetStreamCluster;
use testkit::workload::{LOG, STREAMS, Workload};

use crate::target;

/// A cluster with R3 streams under load.
async fn loaded(storage: &'static str) -> (JetStreamCluster, Workload) {
    let cluster = JetStreamCluster::start(&target(), 3).await;
    let load = Workload::start(&cluster, storage, 3).await;
    (cluster, load)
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
