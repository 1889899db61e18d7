//! The resources that the web console's "Copy as YAML" gives for existing streams and consumers. It needs Node.js.

use ::crd::jetstream::metadata::OWNER;
use serde_json::{Value, json};

use crate::autoscaler::{ask, world};
use crate::support::manual::{Example, repository};
use crate::support::objects::with;
use crate::support::world::World;

const SECOND: u64 = 1_000_000_000;
const COPY: &str = "
    import { consumerResource, manifestOf, streamResource } from './model/resource.js';
    import { toYaml } from './model/yaml.js';
    const { stream_name: stream, config } = JSON.parse(process.argv[1]);
    const resource = stream ? consumerResource(stream, config) : streamResource(config);
    console.log(toYaml(manifestOf(resource, { name: 'demo', account: 'APP' })));
";

/// Creates a stream or consumer, and applies its copy. The operator may add only its mark.
async fn adopt(world: &World, (create, info): (&str, &str), request: Value) {
    let mut before = ask(world, create, request).await;
    assert!(before["error"].is_null(), "{create}: {before}");
    let mut node = tokio::process::Command::new("node");
    node.current_dir(repository("broker/console")).args([
        "--input-type=module",
        "-e",
        COPY,
        &before.to_string(),
    ]);
    let output = node.output().await.expect("node is on PATH");
    assert!(output.status.success(), "{output:?}");
    let example = Example::Manifest(serde_yaml::from_slice(&output.stdout).unwrap());
    example.apply(world).await.unwrap();
    example.until_ready(world).await;
    let after = ask(world, info, Value::Null).await;
    before["config"]["metadata"][OWNER] = after["config"]["metadata"][OWNER].as_str().unwrap().into();
    assert_eq!((&before["config"], &before["created"]), (&after["config"], &after["created"]));
}

fn streams() -> Vec<Value> {
    let transform = json!({ "src": "t.>", "dest": "u.>" });
    vec![
        json!({ "name": "PLAIN" }),
        json!({ "name": "Jobs_1", "subjects": ["jobs.>"], "retention": "workqueue", "discard": "new" }),
        json!({
            "name": "LIMITS", "description": "yes: \"no\"\n#", "subjects": ["limits.>", "on"], "retention": "interest",
            "storage": "memory", "max_consumers": 9, "max_msgs": 8, "max_bytes": 5_000_000, "max_age": 90_061 * SECOND,
            "max_msgs_per_subject": 7, "max_msg_size": 1024, "discard": "new", "discard_new_per_subject": true,
            "duplicate_window": SECOND / 2, "first_seq": 5, "no_ack": true, "deny_delete": true, "deny_purge": true,
            "consumer_limits": { "inactive_threshold": 3600 * SECOND, "max_ack_pending": 6 },
            "metadata": { "team_name": "a", "empty": "", "myelin.dev/intended-problems": "Full" },
        }),
        json!({
            "name": "FEATURES", "subjects": ["t.>"], "compression": "s2", "subject_transform": transform,
            "republish": { "src": "u.>", "dest": "r.>", "headers_only": true }, "allow_direct": true,
            "allow_rollup_hdrs": true, "allow_msg_ttl": true, "subject_delete_marker_ttl": 60 * SECOND,
            "allow_atomic": true, "allow_msg_schedules": true, "allow_batched": true,
        }),
        json!({ "name": "COUNTERS", "allow_msg_counter": true }),
        json!({ "name": "ASYNC", "persist_mode": "async" }),
        json!({ "name": "KV_b", "subjects": ["$KV.b.>"], "max_msgs_per_subject": 1, "allow_rollup_hdrs": true, "deny_delete": true, "allow_direct": true, "discard": "new" }),
        json!({ "name": "MIRROR", "mirror_direct": true, "mirror": { "name": "FEATURES", "opt_start_seq": 2, "filter_subject": "u.a" } }),
        json!({ "name": "SOURCES", "sources": [
            { "name": "PLAIN", "opt_start_time": "2026-01-02T03:04:05.678Z" },
            { "name": "FEATURES", "subject_transforms": [{ "src": "u.>", "dest": "v.>" }, { "src": "w" }] },
            { "name": "FAR", "external": { "api": "far.API", "deliver": "near" } },
        ] }),
    ]
}

fn consumers() -> Vec<Value> {
    vec![
        json!({}),
        json!({ "ack_policy": "none", "deliver_policy": "last_per_subject", "filter_subjects": ["u.a", "u.b.*"] }),
        json!({ "ack_policy": "all", "deliver_policy": "by_start_sequence", "opt_start_seq": 3, "max_ack_pending": -1 }),
        json!({ "deliver_policy": "by_start_time", "opt_start_time": "2026-01-02T03:04:05.678Z", "replay_policy": "original" }),
        json!({
            "description": "d", "deliver_policy": "new", "filter_subject": "u.>", "max_waiting": 5, "max_batch": 4,
            "max_expires": 3 * SECOND, "max_bytes": 2048, "inactive_threshold": 86_400 * SECOND, "mem_storage": true,
            "num_replicas": 1, "sample_freq": "50%", "headers_only": true, "metadata": { "a_b": "1" },
            "priority_groups": ["g"], "priority_policy": "pinned_client", "priority_timeout": 7 * SECOND,
            "pause_until": "2100-01-01T00:00:00Z",
        }),
        json!({
            "deliver_subject": "push", "deliver_group": "g", "flow_control": true, "idle_heartbeat": 5 * SECOND,
            "rate_limit_bps": 4096, "max_deliver": 3, "backoff": [SECOND, 2 * SECOND],
        }),
        json!({
            "ack_wait": 300 * SECOND, "max_deliver": 3, "backoff": [SECOND, 2 * SECOND], "nak_policy": "backoff",
            "dead_letter_subject": "PLAIN", "fairness_key": "tokens:2", "deadline": 90 * SECOND,
            "key_rules": "acme priority=1 running=20; 7 weight=3; > running=2 rate=10/s",
        }),
        json!({ "key_rules": "a  running=2 weight=1\nb rate=5", "fairness_key": "tokens:2" }),
        json!({ "max_ack_pending_per_subject": 1 }),
    ]
}

#[tokio::test]
async fn a_copy_from_the_console_adopts_its_stream_or_consumer_unchanged() {
    let world = world().await;
    for config in streams() {
        let name = config["name"].as_str().unwrap();
        let [create, info] = ["CREATE", "INFO"].map(|verb| format!("$JS.API.STREAM.{verb}.{name}"));
        adopt(&world, (&create, &info), config).await;
    }
    for (number, settings) in consumers().into_iter().enumerate() {
        let config =
            with(json!({ "durable_name": format!("C_{number}"), "ack_policy": "explicit" }), settings);
        let [create, info] =
            ["CREATE", "INFO"].map(|verb| format!("$JS.API.CONSUMER.{verb}.FEATURES.C_{number}"));
        adopt(&world, (&create, &info), json!({ "stream_name": "FEATURES", "config": config })).await;
    }
}
