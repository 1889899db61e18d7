//! A planned leader change carries waiting pull requests and activity times to the next leader.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use testkit::Client;
use testkit::jetstream::JetStream;
use testkit::jetstream_cluster::{JetStreamCluster, recovers};

use super::api::{await_balance, myelin};

/// An ordered consumer as clients create it, and a durable one.
const CONSUMERS: [&str; 2] = ["ordered", "durable"];

async fn create(cluster: &JetStreamCluster, stream: &str) {
    cluster.api(0, &format!("STREAM.CREATE.{stream}"), &json!({"name": stream, "num_replicas": 3})).await;
    create_consumers(cluster, stream).await;
}

async fn create_consumers(cluster: &JetStreamCluster, stream: &str) {
    let configs = [
        json!({"name": "ordered", "ack_policy": "none", "num_replicas": 1, "mem_storage": true,
            "inactive_threshold": 600_000_000_000u64}),
        json!({"durable_name": "durable", "ack_policy": "explicit", "ack_wait": 600_000_000_000u64}),
    ];
    for (name, config) in CONSUMERS.into_iter().zip(configs) {
        let body = json!({"stream_name": stream, "config": config});
        cluster.api(0, &format!("CONSUMER.CREATE.{stream}.{name}"), &body).await;
    }
}

async fn info(cluster: &JetStreamCluster, stream: &str, consumer: &str) -> Value {
    cluster.api(0, &format!("CONSUMER.INFO.{stream}.{consumer}"), &Value::Null).await
}

/// A client of n0 with one waiting pull request for each consumer of these streams.
async fn pull(cluster: &JetStreamCluster, streams: &[&str], batch: usize) -> JetStream {
    let mut js = JetStream::connect(&cluster[0]).await;
    for (stream, consumer) in streams.iter().flat_map(|stream| CONSUMERS.map(|consumer| (stream, consumer))) {
        // The leader is asked through n0, so its subscription to pull requests has reached n0 too.
        info(cluster, stream, consumer).await;
        let (subject, inbox) = (format!("$JS.API.CONSUMER.MSG.NEXT.{stream}.{consumer}"), js.new_inbox());
        js.send(&subject, &inbox, "", &json!({"batch": batch, "expires": 600_000_000_000u64}).to_string())
            .await;
        recovers("the pull request waits", async || {
            let info = info(cluster, stream, consumer).await;
            if info["num_waiting"] == 1 { Ok(()) } else { Err(info.to_string()) }
        })
        .await;
    }
    js
}

/// Publishes to each stream, and requires that each pull request gets this message next, and no status.
async fn assert_delivered(cluster: &JetStreamCluster, js: &mut JetStream, streams: &[&str], sequence: u64) {
    let mut expected = BTreeSet::new();
    for stream in streams {
        // The leader is asked through n0, so its subscription has reached n0 too.
        cluster.stream_leader(0, stream).await;
        js.send(stream, "", "", "x").await;
        expected.extend(
            CONSUMERS.map(|consumer| format!("$JS.ACK.{stream}.{consumer}.1.{sequence}.{sequence}.")),
        );
    }
    while !expected.is_empty() {
        let message = js.client.message().await;
        let reply = message.reply.as_deref().unwrap_or_default();
        let before = expected.len();
        expected.retain(|start| !reply.starts_with(start));
        assert!(expected.len() < before, "{message:?} instead of one of {expected:?}");
    }
}

#[tokio::test]
async fn pulls_and_activity_times_follow_a_stepdown() {
    let cluster = JetStreamCluster::start(&myelin(), 3).await;
    create(&cluster, "S").await;
    let mut js = pull(&cluster, &["S"], 4).await;
    assert_delivered(&cluster, &mut js, &["S"], 1).await;
    js.request("$JS.ACK.S.durable.1.1.1.0.0", "", "+ACK").await;
    for sequence in 2..=4 {
        let before = [info(&cluster, "S", "ordered").await, info(&cluster, "S", "durable").await];
        assert!(before[1]["ack_floor"]["last_active"].is_string(), "{}", before[1]);
        cluster.move_leader("S", (cluster.stream_leader(0, "S").await + 1) % 3).await;
        for (consumer, before) in CONSUMERS.into_iter().zip(before) {
            let carried =
                |info: &Value| ["num_waiting", "delivered", "ack_floor"].map(|key| info[key].clone());
            recovers("the new leader reports the same", async || {
                let after = info(&cluster, "S", consumer).await;
                if carried(&after) == carried(&before) {
                    Ok(())
                } else {
                    Err(format!("{after}, not {before}"))
                }
            })
            .await;
        }
        assert_delivered(&cluster, &mut js, &["S"], sequence).await;
    }
    assert_eq!(info(&cluster, "S", "durable").await["num_waiting"], 0, "the batch of four is complete");
}

#[tokio::test]
async fn pulls_outlast_a_clean_stop_of_the_leader() {
    let mut cluster = JetStreamCluster::start(&myelin(), 3).await;
    cluster.api(0, "STREAM.CREATE.S", &json!({"name": "S", "num_replicas": 3})).await;
    // A former leader of the consumers could lose a pull request that n0 still sends to it.
    cluster.move_leader("S", 2).await;
    create_consumers(&cluster, "S").await;
    let mut js = pull(&cluster, &["S"], 10).await;
    assert_delivered(&cluster, &mut js, &["S"], 1).await;
    cluster[2].stop().await;
    assert_delivered(&cluster, &mut js, &["S"], 2).await;
}

#[tokio::test]
async fn pulls_follow_the_leaders_that_move_to_a_restarted_server() {
    let mut cluster = JetStreamCluster::start(&myelin(), 3).await;
    let streams = ["A", "B", "C", "D", "E", "F"];
    for stream in streams {
        create(&cluster, stream).await;
    }
    cluster[2].stop().await;
    let mut js = pull(&cluster, &streams, 10).await;
    cluster[2].restart().await;
    await_balance(&cluster).await;
    assert_delivered(&cluster, &mut js, &streams, 1).await;
}

#[tokio::test]
async fn pulls_follow_a_stream_that_moves_to_another_server() {
    let config = |at| format!("{}server_tags: [\"n{at}\"]", testkit::jetstream_cluster::CONFIG);
    let cluster = JetStreamCluster::start_with(&myelin(), 3, config).await;
    let placed = |at: usize| json!({"name": "S", "placement": {"tags": [format!("n{at}")]}});
    cluster.api(0, "STREAM.CREATE.S", &placed(0)).await;
    create_consumers(&cluster, "S").await;
    let mut js = pull(&cluster, &["S"], 10).await;
    for (sequence, at) in [(1, 1), (2, 2)] {
        cluster.api(0, "STREAM.UPDATE.S", &placed(at)).await;
        recovers("the stream has moved", async || {
            let replicas = cluster.await_replicas(0, "S").await;
            if replicas == [at] { Ok(()) } else { Err(format!("{replicas:?}")) }
        })
        .await;
        assert_delivered(&cluster, &mut js, &["S"], sequence).await;
    }
}

#[tokio::test]
async fn positions_beyond_the_last_delivery_follow_a_stepdown() {
    let cluster = JetStreamCluster::start(&myelin(), 3).await;
    cluster.api(0, "STREAM.CREATE.S", &json!({"name": "S", "subjects": ["a", "b"], "num_replicas": 3})).await;
    let mut js = JetStream::connect(&cluster.servers()[cluster.stream_leader(0, "S").await]).await;
    for (name, filter) in [("purged", "a"), ("waiting", "c")] {
        js.consumer("S", json!({"durable_name": name, "ack_policy": "explicit", "filter_subject": filter}))
            .await;
    }
    for subject in ["a", "b", "b"] {
        js.publish(subject, "x").await;
    }
    js.ok("STREAM.PURGE.S", json!({"filter": "a"})).await;
    js.request("$JS.API.CONSUMER.MSG.NEXT.S.waiting", "", r#"{"batch":1,"expires":50000000}"#).await;
    let positions = async || {
        let infos = [info(&cluster, "S", "purged").await, info(&cluster, "S", "waiting").await];
        infos.map(|info| ["delivered", "ack_floor"].map(|key| info[key]["stream_seq"].as_u64().unwrap()))
    };
    let before = positions().await;
    assert_eq!(before[0], [3, 3]);
    cluster.move_leader("S", (cluster.stream_leader(0, "S").await + 1) % 3).await;
    assert_eq!(positions().await, before);
}

#[tokio::test]
async fn a_stream_that_gains_peers_announces_its_leader() {
    let cluster = JetStreamCluster::start(&myelin(), 3).await;
    cluster.api(0, "STREAM.CREATE.S", &json!({"name": "S"})).await;
    let leader = cluster.stream_leader(0, "S").await;
    let mut listener = Client::ready(&cluster[leader]).await;
    listener.subscribe("$JS.EVENT.ADVISORY.STREAM.LEADER_ELECTED.S", "1").await;
    listener.flush().await;
    cluster.api(0, "STREAM.UPDATE.S", &json!({"name": "S", "num_replicas": 3})).await;
    cluster.await_replicas(0, "S").await;
    let elected: Value = serde_json::from_str(&listener.message().await.payload).unwrap();
    assert_eq!(elected["leader"], format!("n{leader}"));
}

#[tokio::test]
async fn a_consumer_stepdown_ends_only_the_pulls_of_that_consumer() {
    let cluster = JetStreamCluster::start(&myelin(), 3).await;
    create(&cluster, "S").await;
    let mut js = pull(&cluster, &["S"], 10).await;
    cluster.api(0, "CONSUMER.LEADER.STEPDOWN.S.durable", &Value::Null).await;
    let status = js.client.message().await;
    assert!(status.headers.contains("409 Leadership Change"), "{status:?}");
    recovers("only the other consumer has a waiting pull request", async || {
        let infos = [info(&cluster, "S", "ordered").await, info(&cluster, "S", "durable").await];
        let waiting = infos.map(|mut info| info["num_waiting"].take());
        if waiting == [1, 0] { Ok(()) } else { Err(format!("{waiting:?}")) }
    })
    .await;
}

#[tokio::test]
async fn the_health_of_an_r1_consumer_follows_its_leader() {
    let cluster = JetStreamCluster::start(&myelin(), 3).await;
    create(&cluster, "S").await;
    cluster.move_leader("S", 1).await;
    for (consumer, expected) in [("ordered", [404, 200, 404]), ("durable", [200; 3])] {
        let path = format!("/healthz?account=$G&stream=S&consumer={consumer}");
        recovers("every server knows the leader", async || {
            let mut statuses = [0; 3];
            for (at, status) in statuses.iter_mut().enumerate() {
                *status = cluster[at].get(&path).await.status;
            }
            if statuses == expected { Ok(()) } else { Err(format!("{consumer}: {statuses:?}")) }
        })
        .await;
    }
}

/// Publishes one message after the other until n1 leads. Each must be stored once, and seen once by a core subscriber.
#[tokio::test]
async fn a_stepdown_refuses_no_publish() {
    let config = |_| format!("{}\nmappings {{ old: S }}", testkit::jetstream_cluster::CONFIG);
    let cluster = JetStreamCluster::start_with(&myelin(), 3, config).await;
    cluster.api(0, "STREAM.CREATE.S", &json!({"name": "S", "num_replicas": 3})).await;
    cluster.move_leader("S", 0).await;
    let (mut js, mut subscriber) = (JetStream::connect(&cluster[0]).await, Client::ready(&cluster[0]).await);
    subscriber.subscribe("S", "1").await;
    subscriber.flush().await;
    let has_moved = std::cell::Cell::new(false);
    let publish = async {
        for sequence in (1..100_000).take_while(|_| !has_moved.get()) {
            assert_eq!(js.publish("old", &sequence.to_string()).await, sequence);
            assert_eq!(subscriber.message().await.payload, sequence.to_string());
        }
    };
    tokio::join!(publish, async {
        cluster.move_leader("S", 1).await;
        has_moved.set(true);
    });
}
