//! What accounts see of each other's API requests and of internal consumers.

use serde_json::{Value, json};
use testkit::Client;
use testkit::jetstream_cluster::{ACCOUNT, ACCOUNTS, CONFIG, JetStreamCluster, recovers};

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

/// Requests `STREAM.INFO.<name>` through a server until the watcher has seen it.
async fn await_copy(cluster: &JetStreamCluster, via: usize, name: &str, watcher: &mut Client) {
    recovers("the request is shown", async || {
        cluster.try_api(via, &format!("STREAM.INFO.{name}"), &Value::Null).await.unwrap_err();
        let (frames, subject) = (watcher.drain().await, format!("$JS.API.STREAM.INFO.{name} "));
        let copy = frames.iter().find(|frame| frame.line().contains(&subject)).ok_or_else(String::new)?;
        let headers = String::from_utf8_lossy(copy.payload());
        assert!(headers.contains("Nats-Request-Info: {") && headers.contains(ACCOUNT), "{headers}");
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn the_system_account_sees_the_requests_of_other_accounts() {
    let cluster = JetStreamCluster::start(&myelin(), 3).await;
    let mut watcher = Client::user(&cluster[1], "sys", "sys").await;
    watcher.subscribe("$JS.API.>", "1").await;
    for at in 0..3 {
        await_copy(&cluster, at, &format!("S{at}"), &mut watcher).await;
    }
}

/// A nats-server in the place of the second server would execute the copy.
#[tokio::test]
async fn the_copy_of_a_request_crosses_no_link_as_a_message() {
    let mut cluster = JetStreamCluster::plan(2).await;
    cluster.add(&myelin(), &format!("{CONFIG}{ACCOUNTS}")).await;
    cluster.add(&myelin(), ACCOUNTS).await;
    let mut local = Client::user(&cluster[0], "sys", "sys").await;
    local.subscribe("$JS.API.>", "1").await;
    let mut remote = Client::user(&cluster[1], "sys", "sys").await;
    remote.subscribe("$JS.API.>", "1").await;
    remote.subscribe("marker", "2").await;
    let mut marker = Client::user(&cluster[0], "sys", "sys").await;
    recovers("the interest has arrived", async || {
        marker.publish("marker", "").await;
        if remote.drain().await.is_empty() { Err(String::new()) } else { Ok(()) }
    })
    .await;
    await_copy(&cluster, 0, "S", &mut local).await;
    marker.publish("marker", "last").await;
    loop {
        let message = remote.message().await;
        assert_eq!(message.subject, "marker");
        if message.payload == "last" {
            break;
        }
    }
}

#[tokio::test]
async fn replicated_messages_count_as_sent_by_their_account() {
    let cluster = JetStreamCluster::start(&myelin(), 3).await;
    cluster.api(0, "STREAM.CREATE.S", &json!({"name": "S", "num_replicas": 3})).await;
    let leader = cluster.stream_leader(0, "S").await;
    let mut js = testkit::jetstream::JetStream::connect(&cluster[leader]).await;
    for _ in 0..5 {
        js.publish("S", &"x".repeat(100_000)).await;
    }
    let is_counted = |accstatz: &Value| {
        let own = accstatz["account_statz"].as_array().unwrap().iter().find(|stat| stat["acc"] == ACCOUNT);
        let routes = &own.unwrap()["sent"]["routes"];
        routes["msgs"].as_u64() >= Some(10)
            && (1_000_000..1_100_000).contains(&routes["bytes"].as_u64().unwrap())
    };
    cluster[leader].await_json("/accstatz", "two copies of each message", is_counted).await;
}
