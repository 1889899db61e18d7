//! Servers without volumes that found a second cluster, and a memory stream through a restart while a server is down.

use serde_json::{Value, json};
use testkit::jetstream::JetStream;
use testkit::jetstream_cluster::{CONFIG, JetStreamCluster, recovers};
use testkit::{Builder, ReservedPort, Target};

async fn await_messages(cluster: &JetStreamCluster, via: usize, stream: &str, count: u64) {
    recovers("the stream serves its messages", async || {
        let info = cluster.try_api(via, &format!("STREAM.INFO.{stream}"), &Value::Null).await?;
        let serves = info["cluster"]["leader"].is_string() && info["state"]["messages"] == count;
        if serves { Ok(()) } else { Err(info.to_string()) }
    })
    .await;
}

#[tokio::test]
async fn a_memory_stream_continues_after_a_clean_restart_while_a_server_is_down() {
    let mut cluster = JetStreamCluster::start(&Target::myelin(), 3).await;
    cluster.api(0, "STREAM.CREATE.S", &json!({"name": "S", "storage": "memory", "num_replicas": 3})).await;
    cluster.move_leader("S", 0).await;
    cluster[2].kill().await;
    JetStream::connect(&cluster[0]).await.publish("S", "kept").await;
    cluster[1].stop().await;
    cluster[1].restart().await;
    cluster[0].await_log("continues from this server's copy, at sequence 1").await;
    await_messages(&cluster, 1, "S", 1).await;
}

#[tokio::test]
async fn the_survivor_of_an_ephemeral_cluster_joins_the_one_that_its_successors_have_founded() {
    let seeds = [ReservedPort::any(), ReservedPort::any()];
    let config = |at: usize, seed: usize| {
        let seed = seeds[seed].number();
        let listen = if at == 0 { seed.to_string() } else { "%CLUSTER_PORT%".to_owned() };
        format!(
            "server_name: n{at}\n{CONFIG}server_metadata {{ \"myelin.dev/ephemeral-storage\": \"true\" }}\n\
             cluster {{ name: c1, listen: \"127.0.0.1:{listen}\", routes: [\"nats://127.0.0.1:{seed}\"] }}"
        )
    };
    let start = async |servers: usize, seed: usize, stream: &str| {
        let mut cluster = JetStreamCluster::plan(0).await;
        for at in 0..servers {
            cluster
                .adopt(Builder::new(&Target::myelin()).config(config(at, seed)).monitoring().start().await);
        }
        cluster.await_healthy().await;
        let create = json!({"name": stream, "num_replicas": servers});
        cluster.api(0, &format!("STREAM.CREATE.{stream}"), &create).await;
        cluster.move_leader(stream, servers - 1).await;
        JetStream::connect(&cluster[0]).await.publish(stream, "kept").await;
        cluster
    };
    let mut old = start(3, 0, "OLD").await;
    for at in 0..2 {
        old[at].kill().await;
    }
    let new = start(2, 1, "NEW").await;

    // The seed's name now leads to its successor.
    old[2].reload(&config(2, 1)).await.unwrap();
    old[2].await_log("its file streams are set aside").await;
    await_messages(&old, 2, "NEW", 1).await;
    await_messages(&new, 0, "NEW", 1).await;
    recovers("the survivor is healthy, and names its copy", async || {
        let health = old[2].get("/healthz?details=true").await;
        if health.status == 200 && health.body.contains("OLD") { Ok(()) } else { Err(health.body) }
    })
    .await;
}
