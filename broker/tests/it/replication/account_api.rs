//! What accounts see of each other's API requests and of internal consumers.

use serde_json::{Value, json};
use testkit::Client;
use testkit::jetstream_cluster::{JetStreamCluster, recovers};

use super::api::{myelin, publish};

#[tokio::test]
async fn a_cluster_reports_consumers_as_nats_server_does() {
    let cluster = JetStreamCluster::start(&myelin(), 3).await;
    let unknown = cluster.api(0, "CONSUMER.LIST.NONE", &Value::Null).await;
    assert_eq!((&unknown["consumers"], &unknown["limit"]), (&json!([]), &json!(256)));

    cluster.api(0, "STREAM.CREATE.S", &json!({"name": "S"})).await;
    cluster.api(0, "STREAM.CREATE.M", &json!({"name": "M", "mirror": {"name": "S"}})).await;
    publish(&cluster, 0, "S").await;
    recovers("the mirror has the message", async || {
        let info = cluster.try_api(0, "STREAM.INFO.M", &Value::Null).await?;
        if info["state"]["messages"] == 1 { Ok(()) } else { Err(info.to_string()) }
    })
    .await;
    let leader = cluster.stream_leader(0, "S").await;
    let mut listener = Client::ready(&cluster[leader]).await;
    listener.subscribe("$JS.EVENT.ADVISORY.*.DELETED.>", "1").await;
    listener.drain().await;
    cluster
        .api(0, "CONSUMER.CREATE.S.C", &json!({"stream_name": "S", "config": {"durable_name": "C"}}))
        .await;
    for at in 0..3 {
        recovers("only the durable consumer is counted", async || {
            let info = cluster.try_api(at, "INFO", &Value::Null).await?;
            if info["consumers"] == 1 { Ok(()) } else { Err(info.to_string()) }
        })
        .await;
    }
    cluster.api(0, "STREAM.DELETE.S", &Value::Null).await;
    let advisory = listener.message().await.payload;
    assert!(advisory.contains("stream_action"), "{advisory}");
}

#[tokio::test]
async fn an_account_reports_the_reservation_of_a_replicated_stream_once() {
    let cluster = JetStreamCluster::start(&myelin(), 3).await;
    cluster.api(0, "STREAM.CREATE.S", &json!({"name": "S", "num_replicas": 3, "max_bytes": 4096})).await;
    let leader = cluster.stream_leader(0, "S").await;
    assert_eq!(cluster.api(leader, "INFO", &Value::Null).await["reserved_storage"], 4096);
}
