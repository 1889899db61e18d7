//! Consumers: creation, updates, deletion and information, with every rule of their configuration.

use serde_json::{Value, json};
use testkit::Topology;
use testkit::jetstream::JetStream;
use testkit::jetstream_cluster::{CONFIG, JetStreamCluster};

use crate::target;

transcripts! { "consumer":
    create,
    create_forms,
    create_again,
    actions,
    a_refused_create_changes_nothing,
    names,
    filters,
    overlapping_filters,
    filter_delivery,
    deliver_policies,
    deliver_policy_rules,
    ack_rules,
    pull_rules,
    push_rules,
    flow_control_acks,
    priority_rules,
    sampling_and_metadata,
    replicas,
    max_consumers,
    work_queue_rules,
    pedantic,
    update,
    update_rules,
    delete,
    info,
    inactive_durable,
    pause,
    survives_a_restart,
    durable_without_its_name,
    path_separators,
    order_of_checks,
}

#[tokio::test]
async fn a_cluster_repeats_a_create_and_keeps_consumer_replicas_in_line_with_the_stream() {
    let cluster = JetStreamCluster::start_with(&target(), 3, |_| CONFIG.to_owned()).await;
    let mut js = JetStream::connect(&cluster[0]).await;
    js.stream(json!({"name": "S", "num_replicas": 2})).await;
    let request =
        json!({"stream_name": "S", "action": "create", "config": {"name": "e", "ack_policy": "explicit"}});
    for _ in 0..2 {
        js.ok("CONSUMER.CREATE.S.e", request.clone()).await;
    }
    js.consumer("S", json!({"durable_name": "c", "ack_policy": "explicit", "num_replicas": 1})).await;
    for replicas in [2, 1] {
        js.ok("STREAM.UPDATE.S", json!({"name": "S", "num_replicas": replicas, "retention": "interest"}))
            .await;
        js.until("CONSUMER.INFO.S.c", "it follows the stream", |info| {
            info["config"]["num_replicas"] == replicas
        })
        .await;
    }
}

#[tokio::test]
async fn positions_pass_the_messages_that_a_purge_removes() {
    let server = testkit::jetstream::server(&target()).await;
    let mut js = JetStream::connect(&server).await;
    js.stream(json!({"name": "S", "subjects": ["a", "b", "c"]})).await;
    for subject in ["c", "a", "b", "a", "b"] {
        js.publish(subject, "x").await;
    }
    for name in ["a", "c"] {
        js.consumer("S", json!({"durable_name": name, "ack_policy": "explicit", "filter_subject": name}))
            .await;
    }
    assert_eq!(js.fetch("S", "c", 1).await.len(), 1);
    let expired = js.request("$JS.API.CONSUMER.MSG.NEXT.S.c", "", r#"{"batch":1,"expires":50000000}"#).await;
    assert!(expired.headers.contains("408"), "{expired:?}");
    js.ok("STREAM.PURGE.S", json!({"filter": "a"})).await;
    // A replicated consumer also passes the messages that it skips.
    let delivered = if target().topology == Topology::Single { 1 } else { 5 };
    for (name, expected) in [("a", [5, 5]), ("c", [delivered, 0])] {
        let info = js.ok(&format!("CONSUMER.INFO.S.{name}"), Value::Null).await;
        assert_eq!([&info["delivered"]["stream_seq"], &info["ack_floor"]["stream_seq"]], expected, "{info}");
    }
    js.publish("a", "new").await;
    assert_eq!(js.fetch("S", "a", 2).await.len(), 1);
}

#[tokio::test]
async fn positions_pass_the_messages_that_a_replicated_consumer_skips() {
    let cluster = JetStreamCluster::start_with(&target(), 3, |_| CONFIG.to_owned()).await;
    let mut js = JetStream::connect(&cluster[0]).await;
    js.stream(json!({"name": "S", "subjects": ["a", "b"], "num_replicas": 3})).await;
    for subject in ["a", "b", "b"] {
        js.publish(subject, "x").await;
    }
    js.consumer("S", json!({"durable_name": "a", "ack_policy": "explicit", "filter_subject": "a"})).await;
    js.fetch_wait("S", "a", 1).await;
    js.request("$JS.API.CONSUMER.MSG.NEXT.S.a", "", r#"{"batch":1,"expires":200000000}"#).await;
    js.until("CONSUMER.INFO.S.a", "it has passed them", |info| info["delivered"]["stream_seq"] == 3).await;
}

#[tokio::test]
async fn a_start_time_passes_the_messages_before_the_first_match() {
    let server = testkit::jetstream::server(&target()).await;
    let mut js = JetStream::connect(&server).await;
    js.stream(json!({"name": "S", "subjects": ["a", "b", "c"]})).await;
    for subject in ["a", "a", "b", "c"] {
        js.publish(subject, "x").await;
    }
    for (filter, delivered) in [("a", 0), ("b", 2), ("c", 0)] {
        let config = json!({"durable_name": filter, "filter_subject": filter, "ack_policy": "explicit",
            "deliver_policy": "by_start_time", "opt_start_time": "2020-01-01T00:00:00Z"});
        let created = js
            .ok(&format!("CONSUMER.CREATE.S.{filter}"), json!({"stream_name": "S", "config": config}))
            .await;
        assert_eq!(created["delivered"]["stream_seq"], delivered, "{created}");
    }
}
