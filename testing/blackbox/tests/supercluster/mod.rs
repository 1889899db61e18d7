//! JetStream across gateways and leafnodes. These tests always run Myelin, whose replication is its own.

mod domains;
mod formation;
mod gateways;
mod leafnodes;
mod stepdowns;
mod stored_jobs;
mod upgrade;

use serde_json::{Value, json};
use testkit::jetstream::{JetStream, ack_subject};
use testkit::jetstream_cluster::recovers;
use testkit::{Client, Network, Server, Site, Target, Wire};

const ACCOUNTS: &str = "accounts {
    APP { jetstream: enabled, users: [{user: app, password: app}] }
    SYS { users: [{user: sys, password: sys}] } }
    system_account: SYS";

/// The top-level configuration, with these lines in the `jetstream` block.
fn top(jetstream: &str) -> String {
    format!("jetstream {{ store_dir: \"%DIR%/js\"\n{jetstream}\n}}\n{ACCOUNTS}")
}

fn myelin() -> Target {
    Target::myelin()
}

fn site(name: &str, servers: usize, jetstream: &str) -> Site {
    Site::new(name, std::iter::repeat_n(&myelin(), servers)).top(&top(jetstream))
}

/// Connects both accounts to `hub`.
fn leaf_of(site: Site, hub: &str, lines: &str) -> Site {
    site.leaf_of(hub, "sys:sys@", "account: SYS").leaf_of(hub, "app:app@", &format!("account: APP\n{lines}"))
}

/// Sends one request on a new connection. An API error is an `Err`.
async fn try_request(server: &Server, user: &str, subject: &str, body: &Value) -> Result<Value, String> {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let asked = async {
        Wire::login(server.client_addr(), Some((user, user))).await?.request(subject, "", &body).await
    };
    let answer = asked.await.map_err(|error| format!("{subject}: {error}"))?;
    if answer.get("error").is_some() { Err(answer.to_string()) } else { Ok(answer) }
}

/// Repeats a request until it succeeds.
async fn request(server: &Server, user: &str, subject: &str, body: Value) -> Value {
    recovers(subject, async || try_request(server, user, subject, &body).await).await
}

async fn create(server: &Server, config: Value) -> Value {
    let subject = format!("$JS.API.STREAM.CREATE.{}", config["name"].as_str().unwrap());
    request(server, "app", &subject, config).await
}

async fn await_info(server: &Server, stream: &str, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
    recovers(what, async || {
        let info = try_request(server, "app", &format!("$JS.API.STREAM.INFO.{stream}"), &Value::Null).await?;
        if holds(&info) { Ok(info) } else { Err(info.to_string()) }
    })
    .await
}

/// Waits until the stream has settled in `cluster`, with all its replicas current.
async fn await_settled(server: &Server, stream: &str, cluster: &str) -> Value {
    await_info(server, stream, &format!("{stream} is in {cluster}"), |info| {
        let group = &info["cluster"];
        let followers = group["replicas"].as_array().map_or(&[][..], Vec::as_slice);
        let is_inside = |name: &Value| name.as_str().is_some_and(|name| name.starts_with(cluster));
        group["name"] == cluster
            && group["desired"].is_null()
            && is_inside(&group["leader"])
            && info["config"]["num_replicas"] == followers.len() + 1
            && followers.iter().all(|replica| replica["current"] == true && is_inside(&replica["name"]))
    })
    .await
}

/// Waits until all servers are healthy members of one meta group.
async fn await_one_meta_group(network: &Network) {
    let size = network.servers().count();
    recovers("one meta group", async || {
        let mut first = None;
        for server in network.servers() {
            let (meta, health) =
                (server.get_json("/jsz").await["meta_cluster"].take(), server.get("/healthz").await);
            let id = (meta["cluster_id"].clone(), meta["leader"].clone());
            if health.status != 200
                || meta["cluster_size"] != size
                || *first.get_or_insert_with(|| id.clone()) != id
            {
                return Err(format!("{meta} {}", health.body));
            }
        }
        Ok(())
    })
    .await;
}

async fn await_health(server: &Server, status: u16, text: &str) {
    recovers(&format!("health {status} with {text:?}"), async || {
        let (plain, details) = (server.get("/healthz").await, server.get("/healthz?details=true").await);
        if plain.status == status && details.body.contains(text) { Ok(()) } else { Err(details.body) }
    })
    .await;
}

/// Publishes with a message id until the stream acknowledges. Returns the acknowledgement.
async fn publish(server: &Server, subject: &str, id: &str) -> Value {
    publish_body(server, subject, id, id).await
}

async fn publish_body(server: &Server, subject: &str, id: &str, body: &str) -> Value {
    let headers = format!("NATS/1.0\r\nNats-Msg-Id: {id}\r\n\r\n");
    recovers(subject, async || {
        let asked = async {
            Wire::login(server.client_addr(), Some(("app", "app")))
                .await?
                .request(subject, &headers, body)
                .await
        };
        let answer = asked.await.map_err(|error| error.to_string())?;
        if answer.get("error").is_some() { Err(answer.to_string()) } else { Ok(answer) }
    })
    .await
}

/// Creates a key-value stream in `cluster` through `server`, and uses it at once without repeating any request.
/// Each answer is matched with its request, so that a second one fails the test.
async fn assert_usable(server: &Server, name: &str, cluster: &str) {
    let mut js = JetStream::user(server, "app", "app").await;
    let subject = format!("$KV.{name}.key");
    let config = json!({"name": name, "subjects": [format!("$KV.{name}.>")], "allow_direct": true,
        "placement": {"cluster": cluster}});
    assert_eq!(js.stream(config).await["cluster"]["name"], cluster);
    assert_eq!(js.publish(&subject, "value").await, 1);
    let got = js.request(&format!("$JS.API.DIRECT.GET.{name}.{subject}"), "", "").await;
    assert_eq!((got.subject, got.payload), (js.inbox(), "value".to_owned()));
    let consumer = js.consumer(name, json!({"durable_name": "pull", "ack_policy": "explicit"})).await;
    assert_eq!(consumer["cluster"]["name"], cluster);
    let pulled = js.fetch_wait(name, "pull", 1).await;
    assert_eq!((&*pulled[0].subject, &*pulled[0].payload), (&*subject, "value"));
    js.ack(&pulled[0]).await;
    let info = js.ok(&format!("CONSUMER.INFO.{name}.pull"), Value::Null).await;
    assert_eq!(info["ack_floor"]["stream_seq"], 1);
    let mut receiver = Client::user(server, "app", "app").await;
    receiver.subscribe(&format!("push.{name}"), "1").await;
    js.consumer(name, json!({"durable_name": "push", "deliver_subject": format!("push.{name}")})).await;
    let pushed = receiver.message().await;
    assert!(pushed.subject == subject && ack_subject(&pushed).ends_with(".0"), "{pushed:?}");
    let listed = js.ok("STREAM.LIST", json!({"subject": subject})).await;
    assert_eq!(listed["streams"][0]["state"]["messages"], 1);
    js.client.expect_silence().await;
}
