//! Consumers with an ordering key: the resource, and the autoscaling of its workers.

use ::crd::jetstream::{Consumer, Stream};
use kube::api::DeleteParams;
use serde_json::{Value, json};

use crate::autoscaler::{self, Plain, address, ask, deploy, quick, until_condition, until_replicas, world};
use crate::jetstream::{apply, message, until_gone, until_ready, until_says};
use crate::storage::connect_as;
use crate::support::manual::{INSTALL_GUIDE, follow};
use crate::support::objects::with;
use crate::support::until;
use crate::support::world::World;

fn workers(changes: Value) -> Value {
    let spec = json!({
        "clusterRef": { "name": "demo" }, "streamName": "ORDERS", "durableName": "workers",
        "ackPolicy": "explicit", "ackWait": "1h",
    });
    with(spec, changes)
}

/// A stream of `orders.<key>.<event>`, its consumer, and a client.
async fn start(consumer: Value) -> (World, Plain) {
    let world = world().await;
    let stream = json!({ "clusterRef": { "name": "demo" }, "name": "ORDERS", "subjects": ["orders.>"] });
    apply::<Stream>(&world, "orders", stream).await.unwrap();
    apply::<Consumer>(&world, "workers", workers(consumer)).await.unwrap();
    until_ready::<Consumer>(&world, "workers").await;
    let mut client = Plain::connect(&address(&world).await).await;
    client.write("SUB inbox 1\r\n").await;
    (world, client)
}

async fn info(world: &World) -> Value {
    ask(world, "$JS.API.CONSUMER.INFO.ORDERS.workers", Value::Null).await
}

/// Pulls one message and returns the subject that acknowledges it.
async fn fetch(client: &mut Plain) -> String {
    client.write("PUB $JS.API.CONSUMER.MSG.NEXT.ORDERS.workers inbox 1\r\n1\r\n").await;
    until("a message", async || {
        let lines = client.settle().await;
        lines.iter().find_map(|line| line.strip_prefix("MSG ")?.split(' ').nth(2).map(str::to_owned))
    })
    .await
}

#[tokio::test]
async fn a_new_ordering_key_needs_recreation_which_skips_no_held_back_message() {
    let (world, mut client) = start(json!({ "orderingKey": "tokens:2" })).await;
    for subject in ["orders.a.created", "orders.a.paid", "orders.b.created"] {
        ask(&world, subject, Value::Null).await;
    }
    // The second message is held back while the first and the third are processed.
    for ack in [fetch(&mut client).await, fetch(&mut client).await] {
        client.write(&format!("PUB {ack} 0\r\n\r\n")).await;
    }
    let before =
        until("both acks", async || Some(info(&world).await).filter(|it| it["num_ack_pending"] == 0)).await;
    assert_eq!((&before["delivered"]["stream_seq"], &before["num_pending"]), (&json!(3), &json!(1)));

    for change in [json!({}), json!({ "orderingKey": "subject" })] {
        apply::<Consumer>(&world, "workers", workers(change)).await.unwrap();
        let stalled: Consumer = until_says(&world, "workers", ("Stalled", "True", "ImmutableChange")).await;
        let text = message(&stalled, "Stalled");
        assert!(text.contains("tokens:2") && text.contains("updateStrategy"), "{text}");
        assert!(text.contains("keeps the messages") && !text.contains("metadata"), "{text}");
    }
    assert_eq!(info(&world).await["created"], before["created"]);

    let recreated = workers(json!({ "orderingKey": "header:Order-Id", "updateStrategy": "Recreate" }));
    apply::<Consumer>(&world, "workers", recreated).await.unwrap();
    until_says::<Consumer>(&world, "workers", ("Synced", "True", "")).await;
    let config = until("the new consumer", async || {
        Some(info(&world).await["config"].take()).filter(|it| it["ordering_key"] == "header:Order-Id")
    })
    .await;
    assert_eq!(config["opt_start_seq"], 2);
}

#[tokio::test]
async fn the_operators_user_may_set_and_remove_a_dead_letter_subject() {
    let (world, _client) =
        start(json!({ "orderingKey": "tokens:2", "deadLetterSubject": "dead.orders" })).await;
    assert_eq!(info(&world).await["config"]["dead_letter_subject"], "dead.orders");
    apply::<Consumer>(&world, "workers", workers(json!({ "orderingKey": "tokens:2" }))).await.unwrap();
    until("the removal", async || {
        info(&world).await["config"]["dead_letter_subject"].is_null().then_some(())
    })
    .await;
}

#[tokio::test]
async fn one_busy_key_gets_two_workers_and_more_keys_get_more() {
    let (world, mut client) = start(json!({ "maxAckPendingPerSubject": 1 })).await;
    client.write(&"PUB orders.a 0\r\n\r\n".repeat(500)).await;
    fetch(&mut client).await;
    // The pull of an idle worker.
    client.write("PUB $JS.API.CONSUMER.MSG.NEXT.ORDERS.workers inbox 1\r\n1\r\n").await;
    until("the backlog", async || {
        (info(&world).await["subjects_ack_pending"]["held_back"] == 499).then_some(())
    })
    .await;
    deploy(&world, 0).await;
    autoscaler::apply(&world, "scaler", quick(autoscaler::consumer(), json!({}))).await.unwrap();
    let scaler = until_condition(&world, "scaler", "Active", "True", "Work").await;
    let source = &scaler.status.unwrap().sources[0];
    assert_eq!((source.value, source.desired, source.useful_replicas), (Some(500), Some(2), Some(2)));
    until_condition(&world, "scaler", "ScalingActive", "True", "LimitedByOrdering").await;
    until_replicas(&world, 2).await;

    for subject in ["orders.b", "orders.c"] {
        ask(&world, subject, Value::Null).await;
    }
    until_replicas(&world, 4).await;
    ask(&world, "$JS.API.STREAM.PURGE.ORDERS", Value::Null).await;
    until_replicas(&world, 0).await;
}

#[tokio::test]
async fn a_deadline_adds_no_workers_for_a_blocked_key_and_few_while_no_job_finishes() {
    let (world, mut client) = start(json!({ "orderingKey": "subject" })).await;
    client.write(&"PUB orders.a 0\r\n\r\n".repeat(500)).await;
    client.write("PUB $JS.API.CONSUMER.MSG.NEXT.ORDERS.workers inbox 1\r\n2\r\n").await;
    until("the backlog", async || {
        (info(&world).await["subjects_ack_pending"]["held_back"] == 499).then_some(())
    })
    .await;
    deploy(&world, 0).await;
    let mut spec = quick(autoscaler::consumer(), json!({ "maxReplicas": 50 }));
    spec["sources"][0]["consumer"] =
        json!({ "stream": "ORDERS", "consumer": "workers", "startWithin": "30s" });
    autoscaler::apply(&world, "scaler", spec).await.unwrap();
    let scaler = until_condition(&world, "scaler", "Active", "True", "Work").await;
    assert_eq!(scaler.status.unwrap().sources[0].desired, Some(1));

    for key in 0..100 {
        client.write(&format!("PUB orders.{key} 0\r\n\r\n")).await;
    }
    until_condition(&world, "scaler", "ScalingActive", "True", "HeldBack").await;
    until_replicas(&world, 4).await;
}

#[tokio::test]
async fn an_autoscaler_without_a_target_follows_the_consumers_deadline() {
    let (world, mut client) = start(json!({})).await;
    client.write("PUB orders.a 0\r\n\r\n").await;
    deploy(&world, 0).await;
    let mut spec = quick(autoscaler::consumer(), json!({}));
    spec["sources"][0]["consumer"] = json!({ "stream": "ORDERS", "consumer": "workers" });
    autoscaler::apply(&world, "scaler", spec).await.unwrap();
    let scaler = until_condition(&world, "scaler", "MetricsAvailable", "False", "SourceMissing").await;
    assert!(json!(scaler.status).to_string().contains("has no deadline"), "{scaler:?}");

    let options = json!({ "deadline": "30s", "metadata": { "myelin.dev/intended-problems": "Terminated" } });
    apply::<Consumer>(&world, "workers", workers(options)).await.unwrap();
    until_condition(&world, "scaler", "Active", "True", "Work").await;
    until_replicas(&world, 1).await;
    assert_eq!(info(&world).await["config"]["deadline"], 30_000_000_000_u64);
    apply::<Consumer>(&world, "workers", workers(json!({}))).await.unwrap();
    until("the removal", async || info(&world).await["config"]["deadline"].is_null().then_some(())).await;
}

fn protected_queue() -> Value {
    json!({
        "clusterRef": { "name": "demo" }, "name": "ORDERS", "subjects": ["ORDERS"], "retention": "workqueue",
        "storage": "memory", "deletionProtection": "NonEmpty", "updateStrategy": "Recreate",
    })
}

async fn replay(world: &World) {
    let mut replay = tokio::process::Command::new(testkit::broker());
    replay.args(["dead-letters", "replay", "DEAD", "--server", &address(world).await]);
    let output = replay.envs([("NATS_USER", "app"), ("NATS_PASSWORD", "x")]).output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// An empty work queue whose one job is a dead letter, and a client.
async fn with_dead_letter() -> (World, Plain) {
    let world = world().await;
    ask(&world, "$JS.API.STREAM.CREATE.DEAD", json!({ "name": "DEAD" })).await;
    apply::<Stream>(&world, "orders", protected_queue()).await.unwrap();
    apply::<Consumer>(&world, "workers", workers(json!({ "deadLetterSubject": "DEAD" }))).await.unwrap();
    until_ready::<Consumer>(&world, "workers").await;
    let mut client = Plain::connect(&address(&world).await).await;
    client.write("SUB inbox 1\r\nPUB ORDERS 0\r\n\r\n").await;
    let ack = fetch(&mut client).await;
    client.write(&format!("PUB {ack} 5\r\n+TERM\r\n")).await;
    until("the dead letter", async || (info(&world).await["dead_letters"]["stored"] == 1).then_some(()))
        .await;
    (world, client)
}

#[tokio::test]
async fn a_protected_stream_is_neither_recreated_nor_deleted_while_it_has_a_replayed_job() {
    let (world, mut client) = with_dead_letter().await;
    let waits = async |text: &str| {
        until(text, async || {
            let status = json!(world.api::<Stream>().get("orders").await.unwrap().status).to_string();
            (status.contains("has 1 replayed jobs") && status.contains(text)).then_some(())
        })
        .await;
    };
    replay(&world).await;
    apply::<Stream>(&world, "orders", with(protected_queue(), json!({ "storage": "file" }))).await.unwrap();
    waits("Protected").await;
    world.api::<Stream>().delete("orders", &DeleteParams::default()).await.unwrap();
    waits("Deleting").await;
    let ack = fetch(&mut client).await;
    client.write(&format!("PUB {ack} 0\r\n\r\n")).await;
    until_gone::<Stream>(&world, "orders").await;
}

#[tokio::test]
async fn a_stream_with_a_replayed_job_is_not_empty_enough_to_be_recreated() {
    let (world, mut client) = with_dead_letter().await;
    replay(&world).await;
    let change =
        json!({ "storage": "file", "deletionProtection": "None", "updateStrategy": "RecreateIfEmpty" });
    apply::<Stream>(&world, "orders", with(protected_queue(), change)).await.unwrap();
    let status = async || json!(world.api::<Stream>().get("orders").await.unwrap().status).to_string();
    until("the refusal", async || status().await.contains("has 1 replayed jobs").then_some(())).await;
    let ack = fetch(&mut client).await;
    client.write(&format!("PUB {ack} 0\r\n\r\n")).await;
    let storage =
        async || ask(&world, "$JS.API.STREAM.INFO.ORDERS", Value::Null).await["config"]["storage"].take();
    until("the new stream", async || (storage().await == "file").then_some(())).await;
}

#[tokio::test]
async fn a_replayed_dead_letter_wakes_the_workers_of_an_empty_work_queue() {
    let (world, _client) = with_dead_letter().await;
    deploy(&world, 0).await;
    let source =
        json!({ "clusterRef": { "name": "demo" }, "workqueue": { "stream": "ORDERS", "target": 1 } });
    autoscaler::apply(&world, "scaler", quick(source, json!({}))).await.unwrap();
    until_condition(&world, "scaler", "Active", "False", "NoWork").await;
    replay(&world).await;
    until_replicas(&world, 1).await;
}

#[tokio::test]
#[ignore = "long"]
async fn long_the_recipes_of_the_guide_partition_by_key() {
    let world = World::with_servers().await;
    follow(&world, INSTALL_GUIDE).await;
    follow(&world, "docs/guides/ordered-work.md").await;
    let second = json!({ "clusterRef": { "name": "demo" }, "name": "clicks-1", "subjects": ["clicks.1.*"] });
    apply::<Stream>(&world, "clicks-1", second).await.unwrap();
    until_ready::<Stream>(&world, "clicks-1").await;
    let mut connection = connect_as(&world, "app", "change-me-please").await;
    let mut request = async |subject: &str| crate::storage::ask(&mut connection, subject, Value::Null).await;
    let mut in_first = 0;
    for key in 0..20 {
        request(&format!("carts.{key}")).await;
        in_first += u32::from(request(&format!("clicks.{key}")).await["stream"] == "clicks-0");
    }
    assert!((1..20).contains(&in_first), "{in_first}");
    assert_eq!(request("$JS.API.CONSUMER.INFO.carts.partition-0").await["num_pending"], in_first);
}
