//! Random stream and consumer configurations.

use api::jetstream::stream::{Discard, StreamConfig};
use serde_json::{Value, json};

use crate::history::ConsumerKind;
use crate::message::DEAD_LETTERS;
use crate::random::Random;
use crate::time::{MILLISECOND, SECOND, api_time};

/// The stream that serves as a key-value bucket. It gets only reads and compare-and-set writes.
pub(crate) const BUCKET: &str = "KV";
/// A stream that mirrors or sources the bucket.
pub(crate) const COPY: &str = "COPY";
pub(crate) const STREAMS: [&str; 5] = [BUCKET, "S0", "S1", "S2", COPY];

/// Whether a stream takes publishes and consumers of every kind.
pub(super) fn is_plain(stream: &str) -> bool {
    ![BUCKET, COPY].contains(&stream)
}

pub(super) fn subject(stream: &str, random: &mut Random) -> String {
    format!("{stream}.k{}", random.below(if stream == BUCKET { 2 } else { 5 }))
}

pub(super) fn stream(name: &str, replicas: i64, random: &mut Random) -> StreamConfig {
    let mut config = json!({
        "name": name,
        "subjects": [format!("{name}.*")],
        "num_replicas": replicas,
        "duplicate_window": 2 * SECOND,
        "allow_msg_ttl": true,
        "allow_rollup_hdrs": true,
        "allow_direct": !random.one_in(4),
        "allow_atomic": !random.one_in(4),
        "compression": random.choose(["none", "none", "s2"]),
        "storage": if random.one_in(8) { "memory" } else { "file" },
        "first_seq": if random.one_in(10) { random.below(50) } else { 0 },
        "max_msgs": -1, "max_bytes": -1, "max_msgs_per_subject": -1, "max_consumers": -1, "max_msg_size": -1,
    });
    let limits = match random.below(if name == BUCKET { 2 } else { 10 }) {
        0 => json!({"max_msgs_per_subject": 1 + random.below(8)}),
        1 | 2 => json!({}),
        3 => json!({"max_msgs": 5 + random.below(40)}),
        4 => json!({"max_msgs": 5 + random.below(40), "discard": "new"}),
        5 => json!({"max_msgs_per_subject": 3, "discard": "new", "discard_new_per_subject": true}),
        6 => json!({"retention": "workqueue"}),
        7 | 8 => json!({"retention": "interest"}),
        _ => json!({"max_age": (2 + random.below(10)) * SECOND, "max_bytes": 20_000}),
    };
    merge(&mut config, limits);
    let mut config = parse(config);
    // The history cannot count the server's own messages against these limits.
    if config.discard == Discard::Old && config.max_bytes < 0 && config.max_msgs_per_subject < 0 {
        config.allow_msg_schedules = true;
        config.subject_delete_marker_ttl.0 = (random.below(3) * SECOND) as i64;
    }
    config
}

pub(super) fn copy_of_bucket(replicas: i64, random: &mut Random) -> StreamConfig {
    let mut config = json!({"name": COPY, "num_replicas": replicas, "storage": "file", "max_msgs": -1});
    let origin = json!({"name": BUCKET});
    merge(
        &mut config,
        if random.one_in(2) { json!({"mirror": origin}) } else { json!({"sources": [origin]}) },
    );
    parse(config)
}

fn parse(config: Value) -> StreamConfig {
    serde_json::from_value(config).unwrap_or_else(|error| panic!("invalid stream configuration: {error}"))
}

/// Tightens or widens the limits.
pub(super) fn change_limits(config: &mut StreamConfig, random: &mut Random) {
    if config.max_msgs > 0 {
        config.max_msgs = 2 + random.below(40) as i64;
    }
    if config.max_msgs_per_subject > 0 && !config.discard_new_per_subject {
        config.max_msgs_per_subject = 1 + random.below(8) as i64;
    }
}

pub(super) fn filters(stream: &str, random: &mut Random) -> Vec<String> {
    let keys = random.choose::<&[u8], 6>([&[1], &[2], &[0, 1, 3], &[], &[], &[]]);
    keys.iter().map(|key| format!("{stream}.k{key}")).collect()
}

/// Subjects have two tokens, so `tokens:1` is one key for the stream and `tokens:3` falls back to the subject.
pub(super) fn ordering_key(random: &mut Random) -> &'static str {
    random.choose([
        "subject",
        "tokens:1",
        "tokens:2",
        "tokens:1,2",
        "tokens:3",
        "header:Order-Id",
        "header:Order-Id",
    ])
}

/// A fairness key that splits no ordering key of such a consumer; empty for none.
pub(super) fn fairness_key(kind: ConsumerKind, random: &mut Random) -> &'static str {
    match kind {
        _ if !random.one_in(3) => "",
        ConsumerKind::AckAll | ConsumerKind::AckNone => "",
        ConsumerKind::Ordered(key) if key.starts_with("tokens") => key,
        ConsumerKind::Ordered(key) if key.starts_with("header") => "tokens:1",
        _ => random.choose(["subject", "tokens:1", "tokens:2"]),
    }
}

/// A pull consumer without a filter.
pub(super) fn consumer(stream: &str, name: &str, kind: ConsumerKind, random: &mut Random) -> Value {
    let mut config = json!({"durable_name": name, "ack_policy": "explicit"});
    if kind != ConsumerKind::AckNone {
        let ack_wait = (200 + random.below(2000)) * MILLISECOND;
        merge(&mut config, json!({"ack_wait": ack_wait, "max_ack_pending": 5 + random.below(20)}));
    }
    let specific = match kind {
        ConsumerKind::Explicit => json!({}),
        ConsumerKind::InMemory => json!({"mem_storage": true}),
        ConsumerKind::DeadLetters => json!({
            "max_deliver": 2 + random.below(3),
            "dead_letter_subject": format!("{DEAD_LETTERS}{stream}.{name}"),
            "max_ack_pending_per_subject": 1 + random.below(3),
        }),
        ConsumerKind::Ordered(key) if random.one_in(2) => json!({"ordering_key": key}),
        ConsumerKind::Ordered(key) => json!({"metadata": {"myelin.dev/ordering-key": key}}),
        ConsumerKind::AckAll => json!({"ack_policy": "all", "max_deliver": random.choose([-1, -1, 2, 4])}),
        ConsumerKind::AckNone => json!({"ack_policy": "none"}),
    };
    merge(&mut config, specific);
    if matches!(kind, ConsumerKind::AckAll | ConsumerKind::AckNone) {
        merge(&mut config, start_position(random));
    }
    config
}

fn start_position(random: &mut Random) -> Value {
    match random.below(7) {
        0 => json!({"deliver_policy": "by_start_sequence", "opt_start_seq": 1 + random.below(60)}),
        1 => {
            json!({"deliver_policy": "by_start_time", "opt_start_time": api_time(random.below(20 * SECOND))})
        }
        _ => json!({"deliver_policy": random.choose(["all", "last", "new", "last_per_subject"])}),
    }
}

fn merge(config: &mut Value, fields: Value) {
    if let (Value::Object(config), Value::Object(fields)) = (config, fields) {
        config.extend(fields);
    }
}
