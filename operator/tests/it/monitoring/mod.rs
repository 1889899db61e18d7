//! The chart's PodMonitors, alert rules and dashboard, against a real Prometheus that scrapes a cluster.
//!
//! `prometheus` and `promtool` must be on `PATH`.

mod reference;
mod scraper;

use std::sync::Arc;

use api::jetstream::health::Kind;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use serde_json::{Value, json};

use self::scraper::{Prometheus, get, promtool};
use crate::chart::rendered;
use crate::support::bucket::Bucket;
use crate::support::manual::{Example, INSTALL_GUIDE, examples, repository};
use crate::support::objects::{spec, with};
use crate::support::world::{World, context};
use crate::support::{tools, until};

/// The ConfigMap, operator PodMonitor, server PodMonitor and PrometheusRule for the guide's values.
fn chart_objects() -> [Value; 4] {
    let Example::ChartValues(values) = examples("docs/guides/monitoring.md").remove(0) else {
        panic!("the monitoring guide does not start with chart values");
    };
    let mut objects = rendered("monitoring", values).unwrap();
    objects.sort_by_key(|object| (object["kind"].to_string(), object["metadata"]["name"].to_string()));
    objects.try_into().unwrap()
}

/// The port that a PodMonitor scrapes on a pod or pod template. Panics if it does not select the pod.
fn scraped_port(monitor: &Value, pod: &Value) -> u64 {
    for (name, value) in monitor["spec"]["selector"]["matchLabels"].as_object().unwrap() {
        assert_eq!(&pod["metadata"]["labels"][name], value, "label {name}");
    }
    let name = &monitor["spec"]["podMetricsEndpoints"][0]["port"];
    let mut ports = pod["spec"]["containers"][0]["ports"].as_array().unwrap().iter();
    ports.find(|port| port["name"] == *name).unwrap()["containerPort"].as_u64().unwrap()
}

fn ip(pod: &Pod) -> &str {
    pod.status.as_ref().unwrap().pod_ip.as_deref().unwrap()
}

/// Translates the server PodMonitor into a scrape job, as the Prometheus Operator would.
fn server_job(monitor: &Value, pods: &[Pod]) -> Value {
    let target = |pod: &Pod| {
        let mut labels = json!({ "namespace": pod.namespace(), "pod": pod.name_any() });
        for (name, value) in pod.labels() {
            labels[format!("__meta_kubernetes_pod_label_{}", name.replace(['.', '/', '-'], "_"))] =
                json!(value);
        }
        json!({ "targets": [format!("{}:{}", ip(pod), scraped_port(monitor, &json!(pod)))], "labels": labels })
    };
    let rules = monitor["spec"]["podMetricsEndpoints"][0]["relabelings"].as_array().unwrap().iter();
    let rules = rules
        .map(|rule| json!({ "source_labels": rule["sourceLabels"], "target_label": rule["targetLabel"] }));
    json!({
        "job_name": "servers",
        "static_configs": pods.iter().map(target).collect::<Value>(),
        "relabel_configs": rules.collect::<Value>(),
    })
}

/// The `expr` of every entry in the `key` list of each parent.
fn expressions<'a>(parents: &'a Value, key: &str) -> Vec<&'a str> {
    let entries = parents.as_array().unwrap().iter().flat_map(|parent| parent[key].as_array().unwrap());
    let found: Vec<_> = entries.map(|entry| entry["expr"].as_str().unwrap()).collect();
    assert!(!found.is_empty());
    found
}

async fn nats(pod: &Pod, command: &str) {
    let url = format!("nats://app:change-me-please@{}:4222", ip(pod));
    let mut tool = tokio::process::Command::new(tools::nats());
    tool.args(["--no-context", "--timeout", "60s", "--server", &url]).args(command.split(' '));
    let output = tool.output().await.unwrap();
    assert!(output.status.success(), "nats {command}: {}", String::from_utf8_lossy(&output.stderr));
}

/// The cluster of the install guide with MQTT, a gateway, a hub and a backup, so that it exports every metric.
async fn create_linked_cluster(world: &World, bucket: &Bucket) {
    bucket.create_secret(world).await;
    let gateway = |name: &str| json!({ "remotes": [{ "name": name, "clusterRef": { "name": name } }] });
    let open =
        |more| with(with(spec(1), json!({ "auth": { "mode": "None", "allowAnonymous": true } })), more);
    world.apply("west", open(json!({ "gateway": gateway("demo") }))).await.unwrap();
    world
        .apply("hub", open(json!({ "leafnodes": { "listener": { "allowAnonymous": true } } })))
        .await
        .unwrap();
    for mut example in examples(INSTALL_GUIDE) {
        if let Example::Manifest(object) = &mut example
            && object["kind"] == "NatsCluster"
        {
            let remote = json!({ "name": "hub", "account": "APP", "clusterRef": { "name": "hub" } });
            let links = json!({ "mqtt": {}, "gateway": gateway("west"), "leafnodes": { "remotes": [remote] }, "backup": bucket.spec() });
            object["spec"] = with(object["spec"].take(), links);
        }
        example.apply(world).await.unwrap();
        example.until_ready(world).await;
    }
}

#[tokio::test]
async fn the_dashboard_alerts_and_reference_match_a_running_cluster() {
    let Some(bucket) = Bucket::start().await else { return };
    let [dashboard, _, server_monitor, rules] = chart_objects();
    let mut world = World::with_node().await;
    let context = context(&world.namespace, None).await;
    let metrics = context.metrics.clone();
    world.run_operator(context);
    create_linked_cluster(&world, &bucket).await;
    let mut pods = world.pods().await;
    pods.retain(|pod| pod.name_any().starts_with("demo-"));
    let any_port = "127.0.0.1:0".parse().unwrap();
    let operator = operator::telemetry::serve(any_port, metrics.clone(), Arc::default()).await.unwrap();
    let operator_job = json!({ "job_name": "operator", "static_configs": [{ "targets": [operator] }] });
    let jobs = [server_job(&server_monitor, &pods), operator_job];
    let prometheus = Prometheus::start(ip(&pods[0]), &jobs, &rules["spec"]);
    // Rates need a sample from before the traffic.
    prometheus.until_data("count(myelin_build_info) == 3").await;
    for command in [
        "stream add mirrored --mirror orders --defaults",
        "stream add sourced --source orders --defaults",
        "consumer add orders worker --pull --defaults --metadata myelin.dev/ordering-key=subject",
        "pub orders.new coffee --jetstream --count 3",
        "consumer next orders worker",
        // One problem for each alert.
        "stream add full --subjects full --max-msgs 1 --discard new --defaults",
        "stream add filling --subjects filling --max-msgs 5 --discard new --defaults",
        "pub filling job --jetstream --count 4",
        "stream add small --subjects small --max-msgs 1 --defaults",
        "consumer add small absent --pull --defaults --metadata myelin.dev/fairness-key=subject --metadata myelin.dev/key-rules=named",
        "consumer add small faulty --pull --defaults --metadata myelin.dev/dead-letter-subject=full",
        "consumer add small late --pull --defaults --metadata myelin.dev/deadline=1s",
        "stream add orphan --mirror missing --defaults",
        "pub small job --jetstream --count 2",
        "consumer next small faulty --term",
    ] {
        nats(&pods[0], command).await;
    }
    prometheus.until_data("jetstream_consumer_num_pending == 2").await;
    prometheus.until_data("jetstream_consumer_parallelism > 0").await;
    prometheus.until_data("jetstream_consumer_last_ack_seconds").await;
    let leaders = r#"jetstream_stream_total_messages{stream_name="orders", is_stream_leader="true"}"#;
    prometheus.until_data(&format!("count({leaders}) == 1")).await;

    let dashboard: Value = serde_json::from_str(dashboard["data"]["myelin.json"].as_str().unwrap()).unwrap();
    for query in expressions(&dashboard["panels"], "targets") {
        let query = query.replace("$namespace", &world.namespace).replace("$cluster", "demo");
        prometheus.until_data(&query.replace("$__rate_interval", "10m")).await;
    }
    for alert in expressions(&rules["spec"]["groups"], "rules") {
        let without_threshold = alert.rsplitn(3, ' ').last().unwrap();
        prometheus.until_data(without_threshold).await;
    }

    let mut exposition = String::new();
    for pod in &pods {
        let address = format!("{}:8222", ip(pod));
        exposition += &until("a server's metrics", async || get(&address, "/metrics").await).await;
    }
    reference::check(&exposition, &metrics);
}

#[test]
fn alerts_fire_on_faults_only() {
    promtool(["test", "rules"], &repository("operator/tests/it/monitoring/alerts_test.yaml"));
}

#[test]
fn every_kind_of_problem_alerts_when_it_is_critical() {
    let case = |kind: Kind| {
        // No leader reports these three.
        let (series, value) = match kind {
            Kind::NoMetaLeader => (vec!["has_meta_leader".into()], 0),
            Kind::NoLeader => (vec!["leaderless_groups".into()], 1),
            Kind::Unavailable => (vec!["failed_streams".into(), "damaged_streams".into()], 1),
            _ => (vec![format!(r#"problem{{kind="{kind}", severity="critical"}}"#)], 1),
        };
        let input =
            |name| json!({"series": format!("myelin_jetstream_{name}"), "values": format!("{value}x20")});
        let firing = json!({"expr": r#"group(ALERTS{alertstate="firing"})"#, "eval_time": "10m", "exp_samples": [{"labels": "{}", "value": 1}]});
        json!({"name": kind, "interval": "1m", "input_series": Vec::from_iter(series.iter().map(input)), "promql_expr_test": [firing]})
    };
    let (file, rules) =
        (tempfile::NamedTempFile::new().unwrap(), repository("charts/operator/files/alerts.yaml"));
    let tests = json!({"rule_files": [rules], "tests": Kind::ALL.map(case).to_vec()});
    std::fs::write(&file, tests.to_string()).unwrap();
    promtool(["test", "rules"], file.path());
}

#[test]
fn the_operator_pod_monitor_selects_the_operator() {
    let [_, monitor, ..] = chart_objects();
    let deployment = rendered("deployment", json!({})).unwrap().remove(0);
    assert_eq!(scraped_port(&monitor, &deployment["spec"]["template"]), 9090);
    assert_eq!(monitor["metadata"]["labels"]["release"], "kube-prometheus-stack");
}
