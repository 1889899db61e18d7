//! The operator must decode every object that the API server accepts.
//!
//! The schemas of the definitions say which fields there are. Each of them gets odd values, the real API server decides about each, and what it
//! would have stored is read into the operator's types.

use ::crd::jetstream::{Account, Consumer, KeyValue, ObjectStore, Stream};
use ::crd::{NatsAutoscaler, NatsBackup, NatsCluster, NatsRestore};
use futures::{StreamExt, stream};
use kube::api::{ApiResource, DynamicObject, PostParams};
use kube::{Api, CustomResourceExt};
use operator::kubernetes::writer::Object;
use serde_json::{Map, Value, json};

use crate::support::objects::spec;
use crate::support::world::World;

/// Requests under way at a time.
const AT_A_TIME: usize = 16;

/// Values that people and machines write where they should not, and some that are right.
fn odd_values(schema: &Value) -> Vec<Value> {
    if let Some(words) = schema["enum"].as_array() {
        return words.clone();
    }
    let numbers = || {
        let large = [i64::from(i32::MAX) + 1, 1 << 53, i64::MAX, i64::MIN].map(|number| json!(number));
        [json!(0), json!(1), json!(3), json!(-1), json!(1e3), json!(u64::MAX)].into_iter().chain(large)
    };
    let texts = || {
        [
            "",
            "a",
            "1",
            "-1",
            "1h",
            "1ns",
            "-1.5h",
            "10Gi",
            "1e400",
            "0.5",
            "ä\u{0}",
            "a\r\nb",
            "2024-01-01T00:00:00Z",
        ]
        .map(|text| json!(text))
        .into_iter()
        .chain([json!("x".repeat(300))])
    };
    if schema["x-kubernetes-int-or-string"] == true {
        return numbers().chain(texts()).collect();
    }
    match schema["type"].as_str() {
        Some("integer") => numbers().collect(),
        Some("number") => numbers().chain([json!(0.5), json!(1e300)]).collect(),
        Some("boolean") => vec![json!(true), json!(false)],
        Some("string") => texts().collect(),
        // Without a type anything may stand there.
        _ => {
            let others = [json!(0.5), json!(1e300), json!(true), json!([]), json!([1]), json!({})];
            numbers().chain(texts()).chain(others).chain([json!({ "a": [1, "b"] })]).collect()
        }
    }
}

/// A value that a field of this schema takes, as far as that can be told from it.
fn plain(schema: &Value) -> Value {
    if let Some(words) = schema["enum"].as_array() {
        return words[0].clone();
    }
    if schema["x-kubernetes-int-or-string"] == true {
        return json!("1");
    }
    match schema["type"].as_str() {
        Some("integer" | "number") => {
            schema.get("minimum").filter(|least| **least != 0).cloned().unwrap_or_else(|| json!(1))
        }
        Some("boolean") => json!(true),
        Some("string") => json!("a"),
        Some("array") => json!([plain(&schema["items"])]),
        _ => required(schema),
    }
}

/// An object with nothing but what it must have.
fn required(schema: &Value) -> Value {
    let names = schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
    names.map(|name| (name.to_owned(), plain(&schema["properties"][name]))).collect::<Map<_, _>>().into()
}

/// Values for a field of this schema, each with one odd thing in it, and the path of that.
fn variants(schema: &Value, path: &str) -> Vec<(String, Value)> {
    let here = |value| (path.to_owned(), value);
    let mut all = vec![here(Value::Null)];
    if let Some(properties) = schema["properties"].as_object() {
        all.push(here(json!({})));
        for (name, inner) in properties {
            for (at, value) in variants(inner, &format!("{path}.{name}")) {
                let mut object = required(schema);
                object[name] = value;
                all.push((at, object));
            }
        }
    } else if schema["additionalProperties"].is_object() {
        all.push(here(json!({})));
        let inner = variants(&schema["additionalProperties"], path);
        all.extend(inner.into_iter().map(|(at, value)| (at, json!({ "cpu": value }))));
    } else if schema["type"] == "array" {
        all.push(here(json!([])));
        let inner = variants(&schema["items"], path);
        all.extend(inner.into_iter().map(|(at, value)| (at, json!([value]))));
    } else {
        all.extend(odd_values(schema).into_iter().map(here));
    }
    all
}

/// The results for one kind.
#[derive(Default)]
struct Tally {
    kind: String,
    asked: usize,
    stored: usize,
    unreadable: Vec<String>,
}

/// Asks the API server about every `stride`-th variant of a spec that is fine without it.
async fn try_all<K: Object + CustomResourceExt>(world: &World, base: Value, stride: usize) -> Tally {
    let definition = serde_json::to_value(K::crd()).unwrap();
    let schema = definition.pointer("/spec/versions/0/schema/openAPIV3Schema/properties/spec").unwrap();
    let mut specs = Vec::new();
    for (name, inner) in schema["properties"].as_object().unwrap() {
        for (path, value) in variants(inner, name) {
            let mut spec = base.clone();
            spec[name] = value;
            specs.push((path, spec));
        }
    }
    let specs: Vec<_> = specs.into_iter().step_by(stride).collect();
    let resource = ApiResource::erase::<K>(&());
    let api: Api<DynamicObject> = Api::namespaced_with(world.client.clone(), &world.namespace, &resource);
    let ask = async |(path, spec): (String, Value)| {
        let object = json!({
            "apiVersion": K::api_version(&()), "kind": K::kind(&()), "metadata": { "name": "x" }, "spec": spec,
        });
        let parameters = PostParams { dry_run: true, ..PostParams::default() };
        match api.create(&parameters, &serde_json::from_value(object).unwrap()).await {
            Ok(stored) => {
                let stored = serde_json::to_value(stored).unwrap();
                let read = serde_json::from_value::<K>(stored.clone());
                Some(
                    read.err().map(|error| format!("{} {path}: {error} in {}", K::kind(&()), stored["spec"])),
                )
            }
            Err(kube::Error::Api(_)) => None,
            Err(error) => panic!("{path}: {error}"),
        }
    };
    let mut tally = Tally { kind: K::kind(&()).into_owned(), asked: specs.len(), ..Tally::default() };
    let mut answers = stream::iter(specs).map(ask).buffer_unordered(AT_A_TIME);
    while let Some(answer) = answers.next().await {
        let Some(unreadable) = answer else { continue };
        tally.stored += 1;
        tally.unreadable.extend(unreadable);
    }
    tally
}

#[tokio::test]
async fn a_sample_of_accepted_objects_can_be_decoded() {
    check_every(7).await;
}

#[tokio::test]
#[ignore = "long"]
async fn long_whatever_is_let_in_can_be_read() {
    check_every(1).await;
}

async fn check_every(stride: usize) {
    let world = World::empty().await;
    let consumer = json!({ "backlogPerReplica": { "target": 5 }, "stream": "s", "consumer": "c" });
    let scaler = json!({
        "scaleTargetRef": { "kind": "Deployment", "name": "d" }, "maxReplicas": 5,
        "sources": [{ "clusterRef": { "name": "c" }, "consumer": consumer }],
    });
    let all = [
        try_all::<Stream>(&world, json!({ "name": "s" }), stride).await,
        try_all::<Consumer>(&world, json!({ "streamName": "s", "durableName": "c" }), stride).await,
        try_all::<KeyValue>(&world, json!({ "bucket": "b" }), stride).await,
        try_all::<ObjectStore>(&world, json!({ "bucket": "b" }), stride).await,
        try_all::<Account>(&world, json!({ "name": "a" }), stride).await,
        try_all::<NatsCluster>(&world, spec(1), stride).await,
        try_all::<NatsAutoscaler>(&world, scaler, stride).await,
        try_all::<NatsBackup>(&world, json!({ "clusterRef": { "name": "c" } }), 1).await,
        try_all::<NatsRestore>(&world, json!({ "clusterRef": { "name": "c" } }), 1).await,
    ];
    let unreadable: Vec<&String> = all.iter().flat_map(|tally| &tally.unreadable).collect();
    assert!(unreadable.is_empty(), "{} cannot be read:\n{unreadable:#?}", unreadable.len());
    for tally in &all {
        // Odd things are refused, but not all of them, or nothing was tried.
        assert!(
            tally.stored * 20 > tally.asked,
            "{}: {} of {} were let in",
            tally.kind,
            tally.stored,
            tally.asked
        );
    }
}
