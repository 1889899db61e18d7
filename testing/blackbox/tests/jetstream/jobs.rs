//! The workers of a consumer and fair delivery, as clients see them.

use serde_json::{Value, json};
use testkit::jetstream::{CONFIG, JetStream, headers};
use testkit::jetstream_cluster::{JetStreamCluster, RECOVERY, recovers};
use testkit::{Client, Server, Target};

use super::client_programs::{Language, Programs};

const HOUR: u64 = 3_600_000_000_000;
const NEXT: &str = "$JS.API.CONSUMER.MSG.NEXT.ORDERS.workers";

/// The `jobs` of the consumer `workers`. Null while it has no leader.
async fn jobs(js: &mut JetStream) -> Value {
    let health = headers(&[(api::jetstream::health::HEADER, "1")]);
    let answer = js.request("$JS.API.CONSUMER.INFO.ORDERS.workers", &health, "").await;
    serde_json::from_str::<Value>(&answer.payload).unwrap_or_default()["health"]["jobs"].take()
}

/// Waits until the workers have these addresses, names and numbers of running jobs, in the order of their names.
async fn await_workers(js: &mut JetStream, expected: Value) {
    recovers("the workers are known", async || {
        let mut workers = jobs(js).await["workers"].as_array().cloned().unwrap_or_default();
        workers.sort_by_key(|own| own["name"].to_string());
        let found =
            Value::from_iter(workers.iter().map(|own| json!([own["address"], own["name"], own["running"]])));
        (found == expected).then_some(()).ok_or_else(|| found.to_string())
    })
    .await;
}

async fn named(server: &Server, login: Value) -> JetStream {
    JetStream::over(Client::ready_with(server, login).await).await
}

async fn cluster_with_jobs(subjects: impl IntoIterator<Item = String>) -> (JetStreamCluster, JetStream) {
    let cluster = JetStreamCluster::start(&Target::myelin(), 3).await;
    let stream =
        json!({"name": "ORDERS", "subjects": ["orders.>"], "retention": "workqueue", "num_replicas": 3});
    cluster.api(0, "STREAM.CREATE.ORDERS", &stream).await;
    cluster.await_replicas(0, "ORDERS").await;
    let mut js = JetStream::connect(&cluster[0]).await;
    for subject in subjects {
        js.publish(&subject, &subject).await;
    }
    (cluster, js)
}

#[tokio::test]
async fn the_workers_on_every_server_are_known_and_a_new_leader_admits_what_it_does_not_know() {
    let (cluster, mut js) = cluster_with_jobs((0..6).map(|number| format!("orders.{number}"))).await;
    js.consumer("ORDERS", json!({"durable_name": "workers", "ack_policy": "explicit", "ack_wait": HOUR}))
        .await;
    let mut workers = Vec::new();
    for (at, server) in cluster.servers().iter().enumerate() {
        let mut worker = named(server, json!({"name": format!("w{at}")})).await;
        let taken = worker.fetch_wait("ORDERS", "workers", at + 1).await;
        workers.push((worker, taken));
    }
    await_workers(&mut js, json!([["127.0.0.1", "w0", 1], ["127.0.0.1", "w1", 2], ["127.0.0.1", "w2", 3]]))
        .await;

    let (worker, taken) = &mut workers[0];
    worker.request(testkit::jetstream::ack_subject(&taken[0]), "", r#"-NAK {"delay": 3600000000000}"#).await;
    let leader = cluster.stream_leader(0, "ORDERS").await;
    cluster.move_leader("ORDERS", (leader + 1) % 3).await;
    recovers("the new leader reports", async || {
        let jobs = jobs(&mut js).await;
        let counts = json!([jobs["running"]["count"], jobs["retrying"]["count"], jobs["unknown"]]);
        (counts == json!([0, 1, 5])).then_some(()).ok_or_else(|| jobs.to_string())
    })
    .await;
}

#[tokio::test]
async fn the_jobs_of_a_connection_that_closes_on_any_server_stop_running() {
    let (cluster, mut js) = cluster_with_jobs((0..4).map(|number| format!("orders.{number}"))).await;
    js.consumer("ORDERS", json!({"durable_name": "workers", "ack_policy": "explicit", "ack_wait": HOUR}))
        .await;
    let mut staying = named(&cluster[0], json!({"name": "staying"})).await;
    staying.fetch_wait("ORDERS", "workers", 1).await;
    for server in cluster.servers() {
        named(server, json!({"name": "leaving"})).await.fetch_wait("ORDERS", "workers", 1).await;
    }
    await_workers(&mut js, json!([["127.0.0.1", "staying", 1]])).await;
    let jobs = jobs(&mut js).await;
    assert_eq!(
        json!([jobs["running"]["count"], jobs["unknown"], jobs["available"]["count"]]),
        json!([1, 3, 0])
    );
}

#[tokio::test]
async fn a_tenant_moves_to_another_consumer_and_its_running_job_is_neither_repeated_nor_stranded() {
    let subjects = ["orders.acme.1", "orders.acme.2", "orders.acme.3", "orders.cato.1"];
    let (_cluster, mut js) = cluster_with_jobs([]).await;
    let tier = |name: &str, filters: &[&str]| json!({"durable_name": name, "ack_policy": "explicit", "ack_wait": HOUR, "filter_subjects": filters});
    let ends = ["CONSUMER.DELETE.ORDERS.free", "CONSUMER.RESET.ORDERS.free", ""];
    for (has_passed, end) in [true, false].into_iter().flat_map(|own| ends.map(|end| (own, end))) {
        for subject in subjects {
            js.publish(subject, subject).await;
        }
        js.consumer("ORDERS", tier("free", &["orders.acme.>", "orders.bolt.>"])).await;
        js.consumer("ORDERS", tier("paid", &["orders.cato.>"])).await;
        let running = js.fetch_wait("ORDERS", "free", 1).await.remove(0);
        if has_passed {
            js.fetch_wait("ORDERS", "paid", 1).await;
        }
        js.consumer("ORDERS", tier("free", &["orders.bolt.>"])).await;
        js.consumer("ORDERS", tier("paid", &["orders.acme.>", "orders.cato.>"])).await;
        if end.is_empty() {
            js.request(testkit::jetstream::ack_subject(&running), "", "+ACK").await;
        }
        let moved = js.fetch_wait("ORDERS", "paid", 2).await;
        assert_eq!(Vec::from_iter(moved.iter().map(|job| &job.payload)), subjects[1..3], "{end}");
        if !end.is_empty() {
            js.ok(end, Value::Null).await;
            assert_eq!(js.fetch_wait("ORDERS", "paid", 1).await[0].payload, subjects[0], "{end}");
        }
        js.ok("CONSUMER.DELETE.ORDERS.paid", Value::Null).await;
        js.ok("STREAM.PURGE.ORDERS", Value::Null).await;
    }
}

#[tokio::test]
async fn a_worker_of_another_account_is_anonymous_and_nobody_can_pose_as_one() {
    let config = format!(
        "{CONFIG}accounts {{
           A {{ jetstream: enabled, users: [{{ user: a, password: p }}], exports: [{{ service: '{NEXT}', response: stream }}] }}
           B {{ users: [{{ user: b, password: p }}], imports: [{{ service: {{ account: A, subject: '{NEXT}' }} }}] }} }}"
    );
    let server = Server::start(&Target::myelin(), &config).await;
    let mut js = named(&server, json!({"user": "a", "pass": "p", "name": "own"})).await;
    js.stream(json!({"name": "ORDERS"})).await;
    js.consumer("ORDERS", json!({"durable_name": "workers", "ack_policy": "explicit"})).await;
    for _ in 0..2 {
        js.publish("ORDERS", "job").await;
    }
    let mut foreign = named(&server, json!({"user": "b", "pass": "p", "name": "secret"})).await;
    assert_eq!(foreign.fetch_wait("ORDERS", "workers", 1).await.len(), 1);
    await_workers(&mut js, json!([[null, null, 1]])).await;

    let mut observer = named(&server, json!({"user": "a", "pass": "p"})).await;
    observer.client.subscribe(NEXT, "9").await;
    let forged = headers(&[("Myelin-Worker", "1 10.0.0.1 forged")]);
    assert_eq!(js.request(NEXT, &forged, "1").await.payload, "job");
    assert_eq!(observer.client.message().await.headers, forged);
    await_workers(&mut js, json!([["127.0.0.1", "own", 1], [null, null, 1]])).await;
}

/// The workers' own configuration lacks the option, which is turned on behind their backs.
async fn work_fairly(language: Language) {
    let programs = Programs::install(language).await;
    let burst = (0..300).map(|number| format!("orders.big.{number}"));
    let (cluster, mut js) = cluster_with_jobs(burst.chain(["orders.small.0".to_owned()])).await;
    let mut handler = Client::ready(&cluster[0]).await;
    handler.subscribe("handle", "1").await;
    let start = |at: usize| programs.command("worker", &cluster[at]).arg("subject").spawn().unwrap();
    let mut workers = vec![start(0)];
    let mut next = async || handler.next_within(RECOVERY).await.expect("a job").message().payload;
    assert_eq!(next().await, "orders.big.0");

    let mut config = js.ok("CONSUMER.INFO.ORDERS.workers", Value::Null).await["config"].take();
    config["fairness_key"] = json!("tokens:2");
    js.consumer("ORDERS", config).await;
    workers.extend([start(1), start(2)]);
    let mut taken = [next().await, next().await];
    taken.sort();
    assert_eq!(taken, ["orders.big.1", "orders.small.0"]);
    await_workers(&mut js, json!([["127.0.0.1", null, 1], ["127.0.0.1", null, 1], ["127.0.0.1", null, 1]]))
        .await;
    assert_eq!(
        jobs(&mut js).await["keys"][0],
        json!({"key": "big", "waiting": 298, "running": 2, "unknown": 0, "retrying": 0})
    );
}

#[tokio::test]
#[ignore = "long"]
async fn long_go_workers_serve_a_small_tenant_behind_a_burst() {
    work_fairly(Language::Go).await;
}

#[tokio::test]
#[ignore = "long"]
async fn long_python_workers_serve_a_small_tenant_behind_a_burst() {
    work_fairly(Language::Python).await;
}

#[tokio::test]
#[ignore = "long"]
async fn long_javascript_workers_serve_a_small_tenant_behind_a_burst() {
    work_fairly(Language::JavaScript).await;
}
