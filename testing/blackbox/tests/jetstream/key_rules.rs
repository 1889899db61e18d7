//! Key rules and job requests through a cluster, with permissions and metrics.

use serde_json::{Value, json};
use testkit::jetstream::{CONFIG, JetStream, ack_subject};
use testkit::jetstream_cluster::{JetStreamCluster, recovers};
use testkit::{Builder, Server, Target};

const HOUR: u64 = 3_600_000_000_000;

fn workers(rules: &str) -> Value {
    let metadata = json!({"myelin.dev/fairness-key": "tokens:2", "myelin.dev/key-rules": rules});
    json!({"durable_name": "workers", "ack_policy": "explicit", "ack_wait": HOUR, "metadata": metadata})
}

fn stream(replicas: usize) -> Value {
    json!({"name": "JOBS", "subjects": ["jobs.>"], "retention": "workqueue", "num_replicas": replicas})
}

#[tokio::test]
async fn limits_and_cancellations_hold_across_leader_changes_and_every_server_answers() {
    let cluster = JetStreamCluster::start(&Target::myelin(), 3).await;
    cluster.api(0, "STREAM.CREATE.JOBS", &stream(3)).await;
    let replicas = cluster.await_replicas(0, "JOBS").await;
    let mut js = JetStream::connect(&cluster[0]).await;
    js.consumer("JOBS", workers("acme running=2 backlog=3")).await;
    for subject in ["jobs.acme.1", "jobs.acme.2", "jobs.acme.3"] {
        js.publish(subject, "").await;
    }
    let running = js.fetch_wait("JOBS", "workers", 2).await;
    let leader = cluster.stream_leader(0, "JOBS").await;
    cluster.move_leader("JOBS", (leader + 1) % 3).await;
    for via in 0..3 {
        let key =
            cluster.api(via, "CONSUMER.JOBS.KEYS.JOBS.workers.acme", &Value::Null).await["keys"][0].take();
        assert_eq!(json!([key["waiting"], key["unknown"], key["held_by"]]), json!([1, 2, "running"]));
    }
    assert_eq!(js.publish_with("jobs.acme.4", &[], "").await["error"]["err_code"], 20_013);
    js.publish("jobs.bolt.1", "").await;
    assert_eq!(
        Vec::from_iter(js.fetch("JOBS", "workers", 9).await.iter().map(|job| &*job.subject)),
        ["jobs.bolt.1"]
    );

    let cancelled =
        cluster.api(leader, "CONSUMER.JOBS.CANCEL.JOBS.workers.acme", &json!({"end_seq": 4})).await;
    assert_eq!(cancelled["cancelled"], 3);
    cluster.move_leader("JOBS", (leader + 2) % 3).await;
    recovers("the worker learns of the cancellation", async || {
        let answer = js.request(ack_subject(&running[0]), "", "+WPI").await;
        answer.headers.starts_with("NATS/1.0 503 Job Has Ended").then_some(()).ok_or(answer.headers)
    })
    .await;
    assert_eq!(cluster.api(0, "STREAM.INFO.JOBS", &Value::Null).await["state"]["messages"], 1);
    cluster.assert_same_digest("JOBS", &replicas).await;
}

#[tokio::test]
async fn permissions_confine_a_tenant_to_its_key_and_a_user_who_may_not_pull_to_nothing() {
    let config = r#"
        jetstream { domain: hub, store_dir: "%DIR%/js" }
        authorization { users: [
            {user: admin, password: p}
            {user: acme, password: p, permissions {publish: "$JS.API.CONSUMER.JOBS.*.JOBS.workers.acme"}}
            {user: viewer, password: p, permissions {publish {deny: "$JS.API.CONSUMER.MSG.NEXT.JOBS.*"}}}
            {user: reader, password: p, permissions {publish {deny: "$JS.ACK.>"}}}
            {user: other, password: p, permissions {publish {deny: "$JS.API.CONSUMER.MSG.NEXT.OTHER.*"}}}
        ] }"#;
    let server = Server::start(&Target::myelin(), config).await;
    let user = async |name| JetStream::user(&server, name, "p").await;
    let mut admin = user("admin").await;
    admin.stream(stream(1)).await;
    admin.consumer("JOBS", workers("")).await;
    for subject in ["jobs.acme.1", "jobs.bolt.1"] {
        admin.publish(subject, "").await;
    }
    let mut viewer = user("viewer").await;
    for prefix in ["$JS.API", "$JS.hub.API"] {
        for action in ["KEYS", "LIST", "INFO", "CANCEL"] {
            let answer = viewer
                .request(&format!("{prefix}.CONSUMER.JOBS.{action}.JOBS.workers"), "", r#"{"seq": 1}"#)
                .await;
            assert!(answer.payload.contains("a deny rule of the requester covers"), "{}", answer.payload);
        }
    }
    assert_eq!(
        user("other").await.ok("CONSUMER.JOBS.LIST.JOBS.workers", Value::Null).await["jobs"][1]["seq"],
        2
    );

    let mut reader = user("reader").await;
    reader.ok("CONSUMER.JOBS.LIST.JOBS.workers", Value::Null).await;
    let refusal = reader.request("$JS.API.CONSUMER.JOBS.CANCEL.JOBS.workers", "", r#"{"seq": 1}"#).await;
    assert!(refusal.payload.contains("requester covers $JS.ACK.JOBS.workers"), "{}", refusal.payload);

    let mut acme = user("acme").await;
    let cancel = "CONSUMER.JOBS.CANCEL.JOBS.workers.acme";
    assert_eq!(acme.api(cancel, &json!({"seq": 2})).await["error"]["err_code"], 20_015);
    assert_eq!(acme.ok(cancel, json!({"end_seq": 2})).await["cancelled"], 1);
    let inbox = acme.new_inbox();
    acme.send("$JS.API.CONSUMER.JOBS.LIST.JOBS.workers", &inbox, "", "").await;
    acme.client
        .expect_error(r#"Permissions Violation for Publish to "$JS.API.CONSUMER.JOBS.LIST.JOBS.workers""#)
        .await;
    assert_eq!(admin.ok("STREAM.INFO.JOBS", Value::Null).await["state"]["messages"], 1);
}

#[tokio::test]
async fn metrics_cover_the_named_and_the_largest_keys_of_a_consumer_with_rules() {
    let server = Builder::new(&Target::myelin()).config(CONFIG).monitoring().start().await;
    let mut js = JetStream::connect(&server).await;
    js.stream(stream(1)).await;
    js.consumer("JOBS", workers("")).await;
    for tenant in (0..30).map(|number| format!("t{number}")).chain([r#"a"\b"#.into(), r#"a"\b"#.into()]) {
        js.publish(&format!("jobs.{tenant}.1"), "").await;
    }
    let series = async || {
        let text = server.get("/metrics").await.body;
        Vec::from_iter(
            text.lines()
                .filter(|own| own.starts_with("myelin_jetstream_key_waiting_jobs{"))
                .map(str::to_owned),
        )
    };
    assert_eq!(series().await, [""; 0]);
    js.consumer("JOBS", workers("idle weight=2")).await;
    let series = series().await;
    assert_eq!(series.len(), 21, "{series:?}");
    for end in [r#"consumer_name="workers",key="idle"} 0"#, r#"key="a\"\\b"} 2"#] {
        assert!(series.iter().any(|line| line.ends_with(end)), "{series:?}");
    }
}
