//! Sources and targets that differ in replicas, cluster or domain.

use serde_json::{Value, json};
use testkit::jetstream::{CONFIG, JetStream};
use testkit::jetstream_cluster::JetStreamCluster;
use testkit::{Client, Network, Server, Site, Target};

use super::{READY, Run, assert_has, await_messages, fill, info, myelin, old_target, sequences, url};

#[tokio::test]
async fn a_placed_r3_stream_moves_to_a_standalone_server() {
    let old = JetStreamCluster::start(&myelin(), 3).await;
    let new = Server::start(&myelin(), CONFIG).await;
    old.api(0, "STREAM.CREATE.A", &json!({"name": "A", "num_replicas": 3, "placement": {"cluster": "c1"}}))
        .await;
    old.await_replicas(0, "A").await;
    fill(&mut JetStream::connect(&old[0]).await, "A", 3).await;
    let migrate = |arguments: &[&str]| Run::start(&url(&old[0]), &url(&new), arguments);
    assert_has(&migrate(&["--dry-run"]).expect(1).await, "3 replicas need a cluster; add --replicas 1");
    let output = migrate(&["--dry-run", "--replicas", "1"]).expect(1).await;
    assert_has(&output, "it is placed in cluster \"c1\", which is not the target; add --no-placement");
    migrate(&["--cutover", "--replicas", "1", "--no-placement"]).expect(0).await;
    let mut js = JetStream::connect(&new).await;
    let config = info(&mut js, "A").await["config"].take();
    assert!(config["num_replicas"] == 1 && config["placement"].is_null(), "{config}");
    assert_eq!(js.publish("A", "x").await, 4);
}

/// Servers in the domains `old` and `new`, and a hub that reaches both.
async fn domains(hub: &Target, old: &Target) -> Network {
    let top = |domain: &str| format!("jetstream {{ store_dir: \"%DIR%/js\", domain: {domain} }}");
    let network = Network::start(vec![
        Site::new("hub", [hub]).top(&top("hub")).hub(""),
        Site::new("old", [old]).top(&top("old")).leaf_of("hub", "", ""),
        Site::new("new", [&myelin()]).top(&top("new")).leaf_of("hub", "", ""),
    ])
    .await;
    let mut near = Client::ready(&network["hub"][0]).await;
    for site in ["old", "new"] {
        crate::cluster::settle(&mut near, &mut Client::ready(&network[site][0]).await).await;
    }
    network
}

#[tokio::test]
async fn domains_select_both_sides_through_one_server() {
    let network = domains(&myelin(), &old_target()).await;
    let connect = async |site| JetStream::connect(&network[site][0]).await;
    let mut old = connect("old").await;
    old.stream(json!({"name": "A"})).await;
    fill(&mut old, "A", 3).await;
    let hub = url(&network["hub"][0]);
    let mut following = Run::start(&hub, &hub, &["--from-domain", "old", "--to-domain", "new"]);
    following.await_line(READY).await;
    following.kill().await;
    Run::start(&hub, &hub, &["--cutover", "--from-domain", "old", "--to-domain", "new"]).expect(0).await;
    assert_eq!(sequences(&mut connect("new").await, "A").await, [1, 2, 3]);
    assert_eq!(connect("hub").await.ok("STREAM.NAMES", json!({})).await["total"], 0);
}

#[tokio::test]
async fn a_work_queue_behind_a_hub_of_nats_server_keeps_its_former_filters() {
    let network = domains(&old_target(), &myelin()).await;
    let connect = async |site| JetStream::connect(&network[site][0]).await;
    let mut old = connect("old").await;
    old.stream(json!({"name": "A", "subjects": ["a.>"], "retention": "workqueue"})).await;
    let config = json!({"durable_name": "c", "ack_policy": "explicit", "filter_subject": "a.job"});
    old.ok("CONSUMER.CREATE.A.c", json!({"stream_name": "A", "config": config})).await;
    old.ok("CONSUMER.DELETE.A.c", Value::Null).await;
    let [from, to] = ["hub", "new"].map(|site| url(&network[site][0]));
    Run::start(&from, &to, &["--cutover", "--from-domain", "old"]).expect(0).await;

    let mut new = connect("new").await;
    new.stream(json!({"name": "COPY", "sources": [{"name": "A"}]})).await;
    for subject in ["a.job", "a.outbox"] {
        fill(&mut new, subject, 1).await;
    }
    await_messages(&mut new, "COPY", 2).await;
    new.until("STREAM.INFO.A", "the outbox is drained", |info| info["state"]["messages"] != 2).await;
    assert_eq!(sequences(&mut new, "A").await, [1]);
}
