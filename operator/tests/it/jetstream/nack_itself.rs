//! Migration from NACK's own controller and back, with its example manifests and others, on nats-server.
//!
//! Run by name: `MYELIN_NACK=/path/to/nack cargo test --test controllers -- --ignored nack_itself`. The folder is a checkout of NACK's
//! repository with its program `jetstream-controller` in it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ::crd::jetstream::{Consumer, KeyValue, ObjectStore, Stream};
use kube::api::{DeleteParams, DynamicObject, ListParams, Patch, PatchParams};
use kube::core::GroupVersionKind;
use kube::{Api, Client, ResourceExt, discovery};
use operator::context::Context;
use operator::jetstream::asset::Asset;
use operator::kubernetes::writer::Object;
use operator::metrics::Metrics;
use operator::settings::Settings;
use operator::uninstall;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tokio::process::{Child, Command};

use super::{apply, until_ready};
use crate::support::apiserver::Apiserver;
use crate::support::broker::{Broker, Person};
use crate::support::until;
use crate::support::world::{World, settings};

/// The only example that names an external server.
const ELSEWHERE: &str = "stream_servers.yml";

fn checkout() -> PathBuf {
    let path = std::env::var_os("MYELIN_NACK").expect("MYELIN_NACK names a checkout of NACK");
    PathBuf::from(path)
}

/// All objects of a file.
fn objects(path: &Path) -> Vec<Value> {
    let text = std::fs::read_to_string(path).unwrap();
    let documents = serde_yaml::Deserializer::from_str(&text).map(|part| Value::deserialize(part).unwrap());
    documents.filter(|object| !object.is_null()).collect()
}

/// The examples as they are.
fn examples() -> Vec<Value> {
    let files = std::fs::read_dir(checkout().join("deploy/examples")).unwrap();
    let mut files: Vec<PathBuf> = files.map(|file| file.unwrap().path()).collect();
    files.sort();
    files.retain(|file| !file.ends_with(ELSEWHERE));
    assert!(files.len() >= 6, "{files:?}");
    files.iter().flat_map(|file| objects(file)).collect()
}

/// Manifests of our own, with as many fields as go together. Without its control loop NACK knows no buckets.
fn others(buckets: bool) -> Vec<Value> {
    let object = |kind: &str, name: &str, spec: Value| json!({ "apiVersion": "jetstream.nats.io/v1beta2", "kind": kind, "metadata": { "name": name }, "spec": spec });
    let mut all = vec![
        object(
            "Stream",
            "full",
            json!({
                "name": "full", "subjects": ["full.>"], "description": "all of it", "retention": "interest", "maxConsumers": 7, "maxMsgs": 1000,
                "maxBytes": 1_000_000, "maxAge": "36h", "maxMsgsPerSubject": 3, "maxMsgSize": 1000, "storage": "file", "discard": "new",
                "discardPerSubject": true, "duplicateWindow": "30s", "compression": "s2", "denyDelete": true, "allowRollup": true,
                "allowDirect": true, "allowMsgTtl": true, "subjectDeleteMarkerTtl": "5s", "firstSequence": 100, "metadata": { "team": "blue" },
                "subjectTransform": { "source": "full.in.>", "dest": "full.out.>" }, "republish": { "source": "full.>", "destination": "copy.>" },
                "consumerLimits": { "inactiveThreshold": "1h", "maxAckPending": 50 },
            }),
        ),
        object(
            "Consumer",
            "full",
            json!({
                "streamName": "full", "durableName": "full", "description": "all of it", "ackPolicy": "explicit", "ackWait": "1s",
                "deliverPolicy": "byStartSequence", "optStartSeq": 5, "maxDeliver": 4, "backoff": ["1s", "5s"], "filterSubjects": ["full.a", "full.b"],
                "maxAckPending": 20, "maxWaiting": 10, "maxRequestBatch": 5, "maxRequestExpires": "5s", "maxRequestMaxBytes": 1024,
                "inactiveThreshold": "10m", "sampleFreq": "50", "headersOnly": true, "memStorage": true, "replicas": 1, "metadata": { "team": "red" },
            }),
        ),
        object(
            "Consumer",
            "pushed",
            json!({
                "streamName": "full", "durableName": "pushed", "deliverSubject": "to.somebody", "deliverGroup": "workers", "ackPolicy": "all",
                "ackWait": "1m", "deliverPolicy": "new", "replayPolicy": "original", "rateLimitBps": 10_000, "maxAckPending": 5, "inactiveThreshold": "1h",
            }),
        ),
    ];
    if buckets {
        all.extend([
            object("KeyValue", "plain", json!({ "bucket": "plain" })),
            object("KeyValue", "rich", json!({
                "bucket": "rich", "description": "all of it", "history": 5, "ttl": "1h", "maxValueSize": 1000, "maxBytes": 100_000,
                "storage": "memory", "compression": true, "limitMarkerTtl": 60_000_000_000_i64,
                "republish": { "source": ">", "destination": "values.>" },
            })),
            object("KeyValue", "copied", json!({ "bucket": "copied", "mirror": { "name": "rich" } })),
            object("KeyValue", "merged", json!({ "bucket": "merged", "sources": [{ "name": "plain" }, { "name": "KV_rich" }] })),
            object("ObjectStore", "plain", json!({ "bucket": "plain" })),
            object("ObjectStore", "rich", json!({
                "bucket": "rich", "description": "all of it", "ttl": "2h", "maxBytes": 100_000, "storage": "file", "compression": true,
                "metadata": { "team": "green" },
            })),
        ]);
    }
    all
}

/// Applies as `kubectl apply --server-side --force-conflicts` does.
async fn apply_all(client: &Client, namespace: &str, objects: &[Value]) {
    let parameters = PatchParams::apply("person").force();
    for object in objects {
        let object: DynamicObject = serde_json::from_value(object.clone()).unwrap();
        let kind = GroupVersionKind::try_from(object.types.as_ref().unwrap()).unwrap();
        until("the kind to be served", async || {
            let (resource, capabilities) = discovery::pinned_kind(client, &kind).await.ok()?;
            let api: Api<DynamicObject> = match capabilities.scope {
                discovery::Scope::Namespaced => Api::namespaced_with(client.clone(), namespace, &resource),
                discovery::Scope::Cluster => Api::all_with(client.clone(), &resource),
            };
            api.patch(&object.name_any(), &parameters, &Patch::Apply(&object)).await.ok()
        })
        .await;
    }
}

/// NACK in a process of its own, for one namespace.
async fn run_nack(server: &Apiserver, folder: &Path, namespace: &str, url: &str, more: &[&str]) -> Child {
    let kubeconfig = folder.join("kubeconfig");
    std::fs::write(&kubeconfig, server.kubeconfig()).unwrap();
    let log = std::fs::File::options().create(true).append(true).open(folder.join("nack.log")).unwrap();
    Command::new(checkout().join("jetstream-controller"))
        .args([
            "-s",
            url,
            "-namespace",
            namespace,
            "-health-probe-bind-address",
            "127.0.0.1:0",
            "-kubeconfig",
        ])
        .arg(&kubeconfig)
        .args(more)
        .env("KUBECONFIG", &kubeconfig)
        .current_dir(folder)
        .stdin(Stdio::null())
        .stdout(log.try_clone().unwrap())
        .stderr(log)
        .kill_on_drop(true)
        .spawn()
        .unwrap()
}

/// Everything on the server, by name: configurations, and when it was made.
async fn everything(person: &Person) -> BTreeMap<String, Map<String, Value>> {
    let mut all = BTreeMap::new();
    for info in person.js().streams(|_| true).await.unwrap() {
        let name = info.config.name.clone();
        let mut fields = person.js().stream_fields(&name).await.unwrap();
        fields.insert("made".to_owned(), json!(info.created.to_string()));
        for info in person.js().consumers(&name, |_| true).await.unwrap() {
            let mut fields = person.js().consumer_fields(&name, &info.name).await.unwrap();
            fields.insert("made".to_owned(), json!(info.created.to_string()));
            all.insert(format!("{name} > {}", info.name), fields);
        }
        all.insert(name, fields);
    }
    all
}

/// Differences, without what is meant to differ: the owner's mark, what servers add, and when something was made.
fn differences(
    one: &BTreeMap<String, Map<String, Value>>,
    other: &BTreeMap<String, Map<String, Value>>,
) -> Vec<String> {
    let cleaned = |fields: Option<&Map<String, Value>>| {
        let mut fields = fields.cloned().unwrap_or_default();
        fields.remove("made");
        if let Some(Value::Object(metadata)) = fields.get_mut("metadata") {
            metadata.retain(|key, _| !key.starts_with("_nats.") && !key.starts_with("myelin.dev/"));
        }
        // What says that a feature is not used may be left out.
        fields.retain(|_, value| *value != json!({}) && *value != json!("0001-01-01T00:00:00Z"));
        fields
    };
    let mut found = Vec::new();
    for name in one.keys().chain(other.keys()).collect::<std::collections::BTreeSet<_>>() {
        let (one, other) = (cleaned(one.get(name)), cleaned(other.get(name)));
        for field in one.keys().chain(other.keys()).collect::<std::collections::BTreeSet<_>>() {
            let (one, other) =
                (one.get(field).unwrap_or(&Value::Null), other.get(field).unwrap_or(&Value::Null));
            if one != other {
                found.push(format!("{name}: {field}: {one} -> {other}"));
            }
        }
    }
    found
}

/// Our operator, which connects as NACK does: to one server for all objects.
async fn run_ours(world: &mut World, server: &Apiserver, broker: &Broker, user: &str) {
    let login = format!("login-{user}");
    world.secret(&login, &[("user", user), ("password", &format!("secret-{user}"))]).await;
    let user = json!({ "secret": { "name": login }, "user": "user", "password": "password" });
    let spec = json!({ "name": "main", "servers": [broker.url()], "user": user });
    apply::<::crd::jetstream::Account>(world, "main", spec).await.unwrap();
    let default_account = Some((world.namespace.clone(), "main".to_owned()));
    let settings = Settings { default_account, ..settings(&world.namespace) };
    world.run_operator(Arc::new(Context::new(
        server.operator().await,
        settings,
        Metrics::new().unwrap(),
        None,
    )));
}

async fn all_ready<K: Asset>(world: &World) {
    for object in world.api::<K>().list(&ListParams::default()).await.unwrap() {
        until_ready::<K>(world, &object.name_any()).await;
    }
}

async fn everything_ready(world: &World) {
    all_ready::<Stream>(world).await;
    all_ready::<Consumer>(world).await;
    all_ready::<KeyValue>(world).await;
    all_ready::<ObjectStore>(world).await;
}

async fn delete_all<K: Object>(world: &World) {
    world.api::<K>().delete_collection(&DeleteParams::default(), &ListParams::default()).await.unwrap();
}

/// What NACK makes otherwise, on purpose or not; see `docs/reference/streams.md`.
fn is_known(difference: &str) -> bool {
    let known = [": ack_wait: 1 -> ", ": max_age: 31536000000000000 -> ", ": consumer_limits: null -> "];
    known.iter().any(|known| difference.contains(known))
}

/// Waits until NACK has created this many streams and consumers. On a timeout, shows its errors.
async fn until_made(person: &Person, folder: &Path, count: usize) {
    let since = Instant::now();
    let made = until("NACK to have made everything, or to say that it cannot", async || {
        let made = everything(person).await.len() >= count;
        let log = std::fs::read_to_string(folder.join("nack.log")).unwrap();
        // Some of what it cannot do at first it can do later.
        let complaints: Vec<String> =
            log.lines().filter(|line| line.contains("err=")).map(str::to_owned).collect();
        match made {
            true => Some(Ok(())),
            false => (since.elapsed() > Duration::from_secs(60)).then_some(Err(complaints)),
        }
    });
    made.await.unwrap();
}

/// NACK again, with what it is started with.
async fn given_back(
    world: &World,
    server: &Apiserver,
    (folder, url, more): (&Path, &str, &[&str]),
    person: &Person,
) {
    let loops = more.contains(&"-control-loop");
    // And back: NACK changes what it finds and takes it away in the end.
    if !loops {
        // Then it knows no finalizers.
        uninstall::run(server.operator().await, &settings(&world.namespace), true).await.unwrap();
    }
    let mut nack = run_nack(server, folder, &world.namespace, url, more).await;
    let edit = json!({ "spec": { "description": "by NACK again" } });
    world.api::<Stream>().patch("mystream", &PatchParams::default(), &Patch::Merge(&edit)).await.unwrap();
    until("the edit", async || {
        let info = person.js().stream("mystream").await.unwrap().unwrap();
        (info.config.description == "by NACK again").then_some(())
    })
    .await;
    assert_eq!(person.js().stream("mystream").await.unwrap().unwrap().state.messages, 1);
    delete_all::<Consumer>(world).await;
    delete_all::<KeyValue>(world).await;
    delete_all::<ObjectStore>(world).await;
    delete_all::<Stream>(world).await;
    until("everything to be gone", async || {
        let left = world.api::<Stream>().list(&ListParams::default()).await.unwrap().items.len()
            + world.api::<Consumer>().list(&ListParams::default()).await.unwrap().items.len();
        (left == 0 && (!loops || everything(person).await.is_empty())).then_some(())
    })
    .await;
    nack.kill().await.unwrap();
}

async fn there_and_back(more: &[&str]) {
    let loops = more.contains(&"-control-loop");
    let server = Apiserver::start().await;
    let client = server.bare().await;
    let folder = tempfile::TempDir::new().unwrap();
    apply_all(&client, "", &objects(&checkout().join("deploy/crds.yml"))).await;
    let broker = Broker::reference().await;
    let mut world = World::on(client.clone()).await;
    let manifests = [examples(), others(loops)].concat();
    let url = broker.url().replace("nats://", "nats://a:secret-a@");
    let person = broker.person("a");

    let mut nack = run_nack(&server, folder.path(), &world.namespace, &url, more).await;
    apply_all(&client, &world.namespace, &manifests).await;
    until_made(&person, folder.path(), manifests.len()).await;
    person.publish("orders.received").await;
    let by_nack = everything(&person).await;
    nack.kill().await.unwrap();

    // Myelin's CRDs replace NACK's, as in the migration guide.
    server.admin().await;
    run_ours(&mut world, &server, &broker, "a").await;
    everything_ready(&world).await;
    let taken_over = everything(&person).await;
    for (name, fields) in &taken_over {
        assert_eq!(fields["made"], by_nack[name]["made"], "{name} was made anew");
    }
    assert_eq!(person.js().stream("mystream").await.unwrap().unwrap().state.messages, 1);

    // The same made by us alone, on another account.
    let mut fresh = World::on(client.clone()).await;
    run_ours(&mut fresh, &server, &broker, "b").await;
    apply_all(&client, &fresh.namespace, &manifests).await;
    everything_ready(&fresh).await;
    let made = everything(&broker.person("b")).await;
    assert_eq!(differences(&taken_over, &made), Vec::<String>::new());
    let unknown: Vec<String> =
        differences(&by_nack, &made).into_iter().filter(|difference| !is_known(difference)).collect();
    assert_eq!(unknown, Vec::<String>::new());

    world.kill_operator();
    given_back(&world, &server, (folder.path(), &url, more), &person).await;
}

#[tokio::test]
#[ignore = "needs NACK itself: run it by name"]
async fn with_its_control_loop() {
    there_and_back(&["-control-loop", "-sync-interval", "2s"]).await;
}

#[tokio::test]
#[ignore = "needs NACK itself: run it by name"]
async fn without_its_control_loop() {
    there_and_back(&[]).await;
}
