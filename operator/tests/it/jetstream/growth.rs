//! Measures the operator with N and 10 N each of Streams, Consumers and autoscalers, and prints a table.
//!
//! `MYELIN_GROWTH` is N. Times are only printed. The counts of requests and bytes may grow no faster than the objects.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ::crd::NatsAutoscaler;
use ::crd::jetstream::{Consumer, Stream};
use futures::{StreamExt, TryStreamExt, stream};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Pod, ServiceAccount};
use kube::api::{ApiResource, DeleteParams, DynamicObject, ListParams, PostParams};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, ResourceExt};
use operator::kubernetes::writer::Object;
use parking_lot::Mutex;
use prometheus::core::Collector;
use serde_json::{Value, json};

use super::scale::{create, http_request, operator_apart, resident_mebibytes, scrape};
use super::{account, consumer, until_account};
use crate::autoscaler::workload;
use crate::autoscaler_pods::gated_pod;
use crate::support::apiserver::{Apiserver, operator_that_shows};
use crate::support::broker::Broker;
use crate::support::world::{World, context_at};
use crate::support::{PATIENCE, until};

/// The default interval of the drift check, and two polls of each autoscaler.
const IDLE: Duration = Duration::from_secs(60);
const HEAD: &str = "| Step | Objects | Seconds | Operator CPU, s | API server CPU, s | Kubernetes requests | KiB read | NATS requests | MiB |";
/// The columns of [`Meter::read`] that are counts.
const COUNTS: std::ops::Range<usize> = 3..6;

type Row = [f64; 6];

struct Meter<'a> {
    world: &'a World,
    operator: (u32, SocketAddr),
    started: Instant,
    objects: usize,
    rows: Vec<Row>,
}

fn sum(metrics: &str, name: &str, counts: impl Fn(&str) -> bool) -> f64 {
    let lines = metrics.lines().filter(|line| line.starts_with(name) && counts(line));
    lines.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
}

impl Meter<'_> {
    /// The totals so far. The API server's own few requests count too, but not watches and the test's creations.
    async fn read(&self) -> Row {
        let api = self.world.client.request_text(http_request("/metrics")).await.unwrap();
        let counts = |line: &str| {
            let has = |label| line.contains(label);
            !(has(r#",resource="""#) || has(r#"verb="WATCH""#) || has(r#"verb="POST""#) && !has("events"))
        };
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.operator.0)).unwrap();
        let ticks = stat.split(' ').skip(13).take(2).map(|field| field.parse::<f64>().unwrap());
        let own = scrape(self.operator.1).await.unwrap();
        [
            self.started.elapsed().as_secs_f64(),
            ticks.sum::<f64>() / 100.0,
            sum(&api, "process_cpu_seconds_total", |_| true),
            sum(&api, "apiserver_request_total{", counts),
            sum(&api, "apiserver_response_sizes_sum{", counts) / 1024.0,
            sum(&own, "natsop_nats_request_duration_seconds_count", |_| true),
        ]
    }

    async fn step(&mut self, name: &str, work: impl Future) {
        let before = self.read().await;
        work.await;
        let after = self.read().await;
        let row: Row = std::array::from_fn(|column| after[column] - before[column]);
        let ([time, cpu, api_cpu, requests, read, nats], memory) = (row, resident_mebibytes(self.operator.0));
        eprintln!(
            "| {name} | {} | {time:.1} | {cpu:.1} | {api_cpu:.1} | {requests:.0} | {read:.0} | {nats:.0} | {memory} |",
            self.objects
        );
        self.rows.push(row);
    }
}

async fn idle() {
    tokio::time::interval_at((Instant::now() + IDLE).into(), IDLE).tick().await;
}

/// Creates resources, and watches them until all have been Ready.
async fn apply_all<K: Object>(world: &World, count: usize, spec: impl Fn(usize) -> Value) {
    let creations = stream::iter(0..count)
        .for_each_concurrent(16, |number| create::<K>(world, format!("n{number}"), spec(number)));
    let resource = ApiResource::erase::<K>(&());
    let api = Api::<DynamicObject>::namespaced_with(world.client.clone(), &world.namespace, &resource);
    let readiness = async {
        let mut objects = watcher(api, watcher::Config::default()).applied_objects().boxed();
        let mut ready = HashSet::new();
        while ready.len() < count {
            let object = tokio::time::timeout(PATIENCE, objects.try_next()).await.unwrap().unwrap().unwrap();
            let mut conditions = object.data["status"]["conditions"].as_array().into_iter().flatten();
            if conditions.any(|it| it["type"] == "Ready" && it["status"] == "True") {
                ready.insert(object.name_any());
            }
        }
    };
    tokio::join!(creations, readiness);
}

/// Deployments of one replica. Every `nth` lacks its pod, as when a quota is exhausted.
async fn deploy_all(world: &World, count: usize, nth: usize) {
    let parameters = PostParams::default();
    let login = serde_json::from_value(json!({ "metadata": { "name": "demo" } })).unwrap();
    world.api::<ServiceAccount>().create(&parameters, &login).await.unwrap();
    let deploy = async |number: usize| {
        let named = |object: Value| object.to_string().replace("workers", &format!("n{number}"));
        let deployment = serde_json::from_str(&named(workload("Deployment", 1))).unwrap();
        world.api::<Deployment>().create(&parameters, &deployment).await.unwrap();
        if !number.is_multiple_of(nth) {
            let pod = serde_json::from_str(&named(gated_pod("workers"))).unwrap();
            world.api::<Pod>().create(&parameters, &pod).await.unwrap();
        }
    };
    stream::iter(0..count).for_each_concurrent(16, &deploy).await;
}

/// Half of the consumers share a stream, and the others have one each.
fn stream_of(number: usize) -> String {
    format!("s{}", number * (number % 2))
}

fn autoscaler(number: usize) -> Value {
    let source = json!({ "stream": stream_of(number), "consumer": format!("c{number}"), "backlogPerReplica": { "target": 10 } });
    json!({
        "scaleTargetRef": { "kind": "Deployment", "name": format!("n{number}") }, "minReplicas": 1, "maxReplicas": 2,
        "pollInterval": "30s", "sources": [{ "account": "main", "consumer": source }],
    })
}

async fn measure(objects: usize) -> Vec<Row> {
    let (broker, server) = (Broker::start().await, Apiserver::start().await);
    let world = &World::on(server.admin().await).await;
    account(world, "main", &broker).await;
    deploy_all(world, objects, 10).await;
    let (operator, _guards, metrics) = operator_apart(&server, world);
    until_account(world, "main").await;
    let operator = (operator.id().unwrap(), metrics);
    let mut meter = Meter { world, operator, started: Instant::now(), objects, rows: Vec::new() };
    let streams = |number| super::stream(&format!("s{number}"), json!({}));
    let consumers = |number| consumer(&stream_of(number), &format!("c{number}"), json!({}));
    meter.step("Apply Streams", apply_all::<Stream>(world, objects, streams)).await;
    meter.step("Apply Consumers", apply_all::<Consumer>(world, objects, consumers)).await;
    meter.step("Idle", idle()).await;
    meter.step("Apply autoscalers", apply_all::<NatsAutoscaler>(world, objects, autoscaler)).await;
    meter.step("Idle with autoscalers", idle()).await;
    meter.rows
}

#[tokio::test]
async fn autoscalers_share_their_listings_and_leave_no_metrics() {
    for count in [3, 30] {
        let (mut world, paths) = (World::empty().await, Arc::new(Mutex::new(Vec::new())));
        deploy_all(&world, count, 1).await;
        for number in 0..count {
            create::<NatsAutoscaler>(&world, format!("n{number}"), autoscaler(number)).await;
        }
        let recorded = Arc::clone(&paths);
        let client = operator_that_shows(move |request| {
            let is_watch = request.uri().query().is_some_and(|query| query.contains("watch=true"));
            let is_read = request.method() == hyper::Method::GET && !is_watch;
            recorded.lock().extend(is_read.then(|| request.uri().path().to_owned()));
        });
        let (context, started) = (context_at(client.await, &world.namespace), Instant::now());
        world.run_operator(Arc::clone(&context));
        let series = || context.metrics.ready.collect()[0].get_metric().len();
        until("a poll of each", async || (series() == count).then_some(())).await;
        for (kind, age_max) in [
            ("natsautoscalers", u64::MAX),
            ("scaledobjects", 30),
            ("horizontalpodautoscalers", 30),
            ("events", 2),
        ] {
            let lists = paths.lock().iter().filter(|path| path.ends_with(kind)).count() as u64;
            assert!(
                (1..=1 + started.elapsed().as_secs() / age_max).contains(&lists),
                "{lists} lists of {kind}"
            );
        }
        let all = world.api::<NatsAutoscaler>();
        all.delete_collection(&DeleteParams::default(), &ListParams::default()).await.unwrap();
        until("their metrics to go", async || (series() == 0).then_some(())).await;
    }
}

#[tokio::test]
#[ignore = "long"]
async fn long_the_operators_work_grows_no_faster_than_its_objects() {
    let objects =
        std::env::var("MYELIN_GROWTH").map_or(100, |own| own.parse().expect("MYELIN_GROWTH is a number"));
    eprintln!("{HEAD}");
    let (few, many) = (Box::pin(measure(objects)).await, Box::pin(measure(10 * objects)).await);
    // Periodic work falls into any step that lasts long enough, so only the totals are comparable.
    for column in COUNTS {
        let [few, many] = [&few, &many].map(|rows| rows.iter().map(|row| row[column]).sum::<f64>());
        assert!(many < 20.0 * few, "{}: {few} and {many}", HEAD.split(" | ").nth(column + 2).unwrap());
    }
}
