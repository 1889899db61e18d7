//! A stream uses its sequences again, and no lineage says so. Nobody may acknowledge the new messages unseen.

use std::fs;

use serde_json::{Value, json};
use testkit::Target;
use testkit::jetstream::{self, JetStream};
use testkit::jetstream_cluster::{ACCOUNTS, JetStreamCluster, recovers};

use crate::jetstream::old_stores::unpack;

/// Creates a stream with this many messages, and delivers them.
async fn deliver(js: &mut JetStream, ack_policy: &str, count: usize) -> Vec<testkit::Message> {
    js.stream(json!({"name": "S", "retention": "interest"})).await;
    js.consumer("S", json!({"durable_name": "c", "ack_policy": ack_policy})).await;
    for _ in 0..count {
        js.publish("S", "job").await;
    }
    js.fetch("S", "c", count).await
}

#[tokio::test]
async fn late_acks_for_the_messages_of_another_volume_are_confirmed_and_remove_nothing() {
    for ack_policy in ["explicit", "all"] {
        let mut server = jetstream::server(&Target::myelin()).await;
        let (store, volume) = (server.dir().join("js"), server.dir().join("volume"));
        let own = deliver(&mut JetStream::connect(&server).await, ack_policy, 2).await;
        server.stop().await;
        fs::rename(&store, &volume).unwrap();
        server.restart().await;
        let others = deliver(&mut JetStream::connect(&server).await, ack_policy, 3).await;
        server.stop().await;
        fs::remove_dir_all(&store).unwrap();
        fs::rename(&volume, &store).unwrap();
        server.restart().await;
        let mut js = JetStream::connect(&server).await;
        for (acked, left) in [(&others[..], 2), (&own[..1], 1)] {
            for message in acked {
                js.request(jetstream::ack_subject(message), "", "+ACK").await;
            }
            assert_eq!(js.ok("STREAM.INFO.S", Value::Null).await["state"]["messages"], left, "{ack_policy}");
        }
    }
}

async fn await_info(cluster: &JetStreamCluster, stream: &str, what: &str, holds: impl Fn(&Value) -> bool) {
    recovers(what, async || {
        let info =
            cluster.try_api(2, &format!("STREAM.INFO.{stream}"), &json!({"subjects_filter": ">"})).await?;
        if holds(&info) { Ok(()) } else { Err(info.to_string()) }
    })
    .await;
}

/// Publishes a message on each of these subjects below both origins.
async fn publish(cluster: &JetStreamCluster, via: usize, tokens: &[&str]) {
    let mut js = JetStream::connect(&cluster[via]).await;
    for origin in ["EVENTS", "JOBS"] {
        for token in tokens {
            js.publish(&format!("{origin}.{token}"), "").await;
        }
    }
}

async fn await_subjects(cluster: &JetStreamCluster, (reader, origin): (&str, &str), tokens: &[&str]) {
    let has = |info: &Value, token| info["state"]["subjects"][format!("{origin}.{token}")].is_number();
    let has_all = |info: &Value| tokens.iter().all(|token| has(info, token));
    await_info(cluster, reader, &format!("{reader} has {tokens:?}"), has_all).await;
}

#[tokio::test]
async fn readers_delete_nothing_from_an_origin_that_is_rescued_before_finalization() {
    let (stores, mut cluster) = (unpack("cluster-version3.tar.gz"), JetStreamCluster::plan(3).await);
    for name in ["n0", "n1", "n2"] {
        let config = format!("jetstream {{ store_dir: {:?} }}\n{ACCOUNTS}", stores.path().join(name));
        cluster.add(&Target::myelin(), &config).await;
    }
    cluster.await_healthy().await;
    let readers = [("MIRROR", "EVENTS"), ("SOURCE", "JOBS")];
    let mirror = json!({"name": "MIRROR", "num_replicas": 3, "mirror": {"name": "EVENTS"}});
    let source = json!({"name": "SOURCE", "num_replicas": 3, "sources": [{"name": "JOBS"}]});
    for ((reader, origin), retention, config) in
        [(readers[0], "interest", &mirror), (readers[1], "workqueue", &source)]
    {
        let own = json!({"name": origin, "subjects": [format!("{origin}.*")], "num_replicas": 3, "retention": retention});
        cluster.api(0, &format!("STREAM.CREATE.{origin}"), &own).await;
        cluster.api(0, &format!("STREAM.CREATE.{reader}"), config).await;
        await_info(&cluster, origin, "it has its reader", |info| info["state"]["consumer_count"] == 1).await;
        cluster.move_leader(origin, 0).await;
        cluster.assert_same_digest(origin, &[0, 1, 2]).await;
        // The rescue keeps only the streams that are in the catalogue of n2.
        cluster.await_replicas(0, reader).await;
    }
    cluster[2].stop().await;
    publish(&cluster, 0, &["lost1", "lost2"]).await;
    for (reader, _) in readers {
        recovers("the reader is ahead of the stopped server", async || {
            let info = cluster.try_api(0, &format!("STREAM.INFO.{reader}"), &Value::Null).await?;
            if info["state"]["messages"] == 2 { Ok(()) } else { Err(info.to_string()) }
        })
        .await;
    }
    for at in [0, 1] {
        cluster[at].kill().await;
    }
    cluster[2].restart().await;
    recovers("the rescue", async || {
        cluster.try_system_api(2, "META.RESCUE", &json!({"quorum_needed": 1})).await
    })
    .await;
    for (_, origin) in readers {
        recovers("the rescue", async || {
            cluster.try_api(2, &format!("STREAM.RESCUE.{origin}"), &Value::Null).await
        })
        .await;
        await_info(&cluster, origin, "it has a leader", |info| info["cluster"]["leader"] == "n2").await;
    }
    let new = ["new1", "new2", "new3"];
    publish(&cluster, 2, &new).await;
    for at in [0, 1] {
        cluster[at].restart().await;
    }
    await_subjects(&cluster, readers[1], &new).await;
    let names_remedy =
        |info: &Value| info["mirror"]["error"].to_string().contains("give that stream another consumer");
    await_info(&cluster, "MIRROR", "it stops", names_remedy).await;

    let guard =
        json!({"stream_name": "EVENTS", "config": {"durable_name": "guard", "ack_policy": "explicit"}});
    cluster.api(2, "CONSUMER.CREATE.EVENTS.guard", &guard).await;
    cluster.api(2, "STREAM.DELETE.MIRROR", &Value::Null).await;
    cluster.api(2, "STREAM.CREATE.MIRROR", &mirror).await;
    await_subjects(&cluster, readers[0], &new).await;
}
