//! This suite on R3 streams, through a server that does not lead them.
//!
//! `MYELIN_TEST_TOPOLOGY=r3` runs every `jetstream::` test that way, except those in [`SINGLE_SERVER`];
//! `r3-member` connects to a server that holds replicas. The tests below are a sample that always runs.

use serde_json::json;
use testkit::jetstream::{JetStream, server};
use testkit::{Target, Topology};

/// Reasons why tests stay on a single server, each with prefixes of test names.
const SINGLE_SERVER: &[(&str, &[&str])] = &[
    (
        "they read or damage one server's files; `replication::` does that to replicas",
        &["crash::", "damage::", "encryption::", "old_stores::", "recovery::", "space::", "storage::"],
    ),
    ("they measure the memory or queues of one process", &["budget::", "limits::requests_that_find_no_room"]),
    (
        "they expect the refusal of clustered requests",
        &["consumer::replicas", "lifecycle::leader_cannot_step_down", "system::requests_of_clusters"],
    ),
    ("replicated streams always sync", &["limits::a_weaker_sync_mode"]),
    ("account usage on other servers is reported with a delay", &["order::"]),
];

/// The topology for the running test, whose name the test harness gives to its thread.
pub(crate) fn topology() -> Topology {
    let thread = std::thread::current();
    let Some(test) = thread.name().and_then(|name| name.strip_prefix("jetstream::")) else {
        return Topology::Single;
    };
    let mut excluded = SINGLE_SERVER.iter().flat_map(|(_, prefixes)| *prefixes);
    if excluded.any(|prefix| test.starts_with(prefix)) { Topology::Single } else { Topology::from_env() }
}

fn r3() -> Target {
    Target { topology: Topology::R3, ..Target::myelin(env!("CARGO_BIN_EXE_myelin")) }
}

macro_rules! sample {
    ($($file:ident: $($section:ident),+;)+) => {$($(
        #[tokio::test]
        async fn $section() {
            let file = super::transcript(stringify!($file));
            testkit::transcript::play(&r3(), &file, stringify!($section)).await;
        }
    )+)+};
}

sample! {
    cases: acks_of_all_on_interest, reading_of_markers;
    consumer: deliver_policies, work_queue_rules, survives_a_restart;
    features: atomic_batches, counters, expectations, purges, republish;
    groups: pinned;
    imports: through_a_service;
    lifecycle: reset_work_queue;
    push: delivers;
    redelivery: max_deliver_and_nak;
    sources: mirror_of_a_queue;
}

#[tokio::test]
async fn streams_have_three_replicas_and_none_on_the_server_of_the_client() {
    let server = server(&r3()).await;
    let mut js = JetStream::connect(&server).await;
    js.stream(json!({"name": "S"})).await;
    js.publish("S", "x").await;
    assert_eq!(server.peers().len(), 3);
    for peer in server.peers() {
        peer.await_json("/jsz", "a replica has the message", |jsz| jsz["messages"] == 1).await;
    }
    assert_eq!(server.get_json("/jsz").await["messages"], 0);
}
