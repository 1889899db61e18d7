//! Senders that get no publish ack, and so cannot retry, lose nothing in a planned leader change.

use std::cell::Cell;

use serde_json::json;
use testkit::Target;
use testkit::jetstream::JetStream;
use testkit::jetstream_cluster::{JetStreamCluster, recovers};

use super::client::{Connect, QOS_1};
use super::cluster::start;

/// Numbers are published one after the other while `S` changes its leader. It must store all of them, in order.
async fn assert_all_stored(cluster: &JetStreamCluster, mut publish: impl AsyncFnMut(String)) {
    cluster.api(0, "STREAM.CREATE.S", &json!({"name": "S", "subjects": ["s.*"], "num_replicas": 3})).await;
    cluster.move_leader("S", 0).await;
    let (is_moving, mut count) = (Cell::new(true), 0);
    let moves = async {
        for leader in [1, 2, 0] {
            cluster.move_leader("S", leader).await;
        }
        is_moving.set(false);
    };
    let publishes = async {
        while is_moving.get() {
            count += 1;
            publish(count.to_string()).await;
        }
    };
    tokio::join!(moves, publishes);
    let mut js = JetStream::connect(&cluster[0]).await;
    recovers("the last number is stored", async || {
        let last = js.api("STREAM.MSG.GET.S", &json!({"last_by_subj": "s.*"})).await["message"].take();
        if last["subject"] == format!("s.{count}") { Ok(()) } else { Err(last.to_string()) }
    })
    .await;
    for number in 1..=count {
        let stored = js.ok("STREAM.MSG.GET.S", json!({"seq": number})).await;
        assert_eq!(stored["message"]["subject"], format!("s.{number}"));
    }
}

#[tokio::test]
async fn a_stream_stores_every_mqtt_message_during_its_stepdowns() {
    let cluster = start(&Target::myelin()).await;
    let mut device = Connect::clean("device").eventually_to(&cluster[0]).await;
    assert_all_stored(&cluster, async |number| device.publish(QOS_1, &format!("s/{number}"), "").await).await;
}

#[tokio::test]
async fn a_stream_stores_every_republished_message_during_its_stepdowns() {
    let cluster = JetStreamCluster::start(&Target::myelin(), 3).await;
    let republish = json!({"src": "in.*", "dest": "s.{{wildcard(1)}}"});
    let config = json!({"name": "IN", "subjects": ["in.*"], "num_replicas": 3, "republish": republish});
    cluster.api(0, "STREAM.CREATE.IN", &config).await;
    cluster.move_leader("IN", 0).await;
    let mut js = JetStream::connect(&cluster[0]).await;
    assert_all_stored(&cluster, async |number| _ = js.publish(&format!("in.{number}"), "").await).await;
}
