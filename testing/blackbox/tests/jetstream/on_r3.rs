//! This suite on R3 streams, through a server that does not lead them.
//!
//! `MYELIN_TEST_TOPOLOGY=r3` runs every `jetstream::` test that way, except those in [`SINGLE_SERVER`];
//! transcripts leave out their `%single` steps. `r3-member` connects to a server that holds replicas. The
//! tests below are a sample that always runs.

use serde_json::json;
use testkit::jetstream::{JetStream, server};
use testkit::{Target, Topology};

/// Reasons why tests stay on a single server, each with prefixes of test names.
const SINGLE_SERVER: &[(&str, &[&str])] = &[
    (
        "they read, damage or fill one server's files; `replication::` does that to replicas",
        &[
            "busy::no_stub",
            "capacity_remedies::",
            "crash::a_server_whose_log_is_gone",
            "damage::",
            "encryption::",
            "letter_keys::requests_by_key_wait",
            "old_stores::",
            "recovery::a_start_that_takes_long",
            "recovery::a_stream_that_is_slow_to_open",
            "recovery::long_messages_expire",
            "replay::letters_of_the_first_release",
            "resources::",
            "space::",
            "storage::a_",
            "storage::an_",
            "storage::files_",
            "storage::messages_",
            "storage::the_",
            "storage::what_",
            "store_dir::",
        ],
    ),
    ("they measure the memory or queues of one process", &["budget::", "limits::requests_that_find_no_room"]),
    (
        "they expect the refusal of clustered requests",
        &[
            "api::unknown_subjects",
            "consumer::replicas",
            "lifecycle::leader_cannot_step_down",
            "system::requests_of_clusters",
            "system::system_account",
            "walkthrough::stream::every_flag",
        ],
    ),
    (
        "they print reports about one server",
        &["walkthrough::operations::account", "walkthrough::operations::details"],
    ),
    (
        "replicated streams always sync",
        &["limits::a_weaker_sync_mode", "recovery::what_was_told_holds_after_a_pause"],
    ),
    ("a replicated consumer keeps its state despite `mem_storage`", &["replay::a_consumer_in_memory"]),
    (
        "a leafnode must not have the cluster name of its hub",
        &["imports::an_account_without_jetstream_leaves"],
    ),
    ("account limits count every replica", &["cases::limit_of_each_stream", "limits::bytes_of_an_account"]),
    ("only the leader's server answers pulls when it stops", &["waiting::server_stops"]),
    (
        "a cluster needs longer to restart than their messages wait for an ack",
        &["ack::survives_a_crash", "redelivery::restart_forgets_naks", "redelivery::restart_keeps_delays"],
    ),
    (
        "other servers learn of usage, dead-letter subjects and ended subscriptions with a delay",
        &[
            "api::account_info",
            "order::",
            "dead_letters::a_circle_that_two_close_at_once",
            "snapshot_refused::a_chunk_without_a_reply_subject",
            "snapshot_refused::long_a_client_that_stops_sending",
        ],
    ),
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
    Target { topology: Topology::R3, ..Target::myelin() }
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
async fn an_imported_pull_ends_with_its_requesters_subscription() {
    super::imports::end_imported_pulls(&r3()).await;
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
