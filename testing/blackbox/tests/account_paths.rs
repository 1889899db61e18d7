//! Every way in which a message enters or leaves an account, against permissions and memory budgets. The table is
//! that of `docs/reference/permissions.md`.

use std::collections::BTreeSet;
use std::time::Duration;

use base64::Engine;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use testkit::jetstream::{JetStream, ack_subject, headers};
use testkit::{Builder, Client, Network, Server, Site, Target, eventually};

use crate::jetstream::snapshot;
use crate::mqtt::client::{Connect, QOS_1, RETAIN};

/// `max_pending_total`, and the file storage of the account A.
const BUDGET: usize = 3 << 20;
/// The messages of a flood add up to more than the budget and the kernel's socket buffers.
const FLOOD: (usize, usize) = (20, 600_000);

/// `free` and `limited` send to `target.<user>`. `limited` may not publish there, or to a subject that leads there.
/// The `blind` users may not receive it.
const CONFIG: &str = r#"
server_name: hub
jetstream { store_dir: "%DIR%/js", domain: hub }
mqtt { listen: "127.0.0.1:%MQTT_PORT%", js_api_timeout: 20s }
leafnodes { listen: "127.0.0.1:%LEAFNODE_PORT%" }
max_pending_total: 3MB, write_deadline: 1h
DENIED: ["target.>", "call.>", "out.>", "$KV.>", "$JS.API.STREAM.IMPORT.*", "$JS.API.STREAM.RESTORE.*", "far.>"]
BLIND: { subscribe: { deny: ["target.free", "target.limited"] } }
accounts {
  A {
    jetstream { max_file: 3MB }
    users: [
      { user: free, password: p }, { user: A, password: p }
      { user: limited, password: p, permissions: { publish: { deny: $DENIED } } }
      { user: blindA, password: p, permissions: $BLIND }
    ]
    mappings { "mapped.*": "target.{{wildcard(1)}}" }
    exports: [{ stream: "out.*" }]
    imports: [
      { service: { account: B, subject: "target.*" }, to: "call.*" }
      { service: { account: B, subject: "$JS.API.>" }, to: "far.>" }
    ]
  }
  B {
    jetstream: true
    users: [{ user: B, password: p }, { user: blindB, password: p, permissions: $BLIND }]
    exports: [{ service: "target.*" }, { service: "$JS.API.>" }]
    imports: [{ stream: { account: A, subject: "out.*" }, to: "target.*" }]
  }
}"#;

#[derive(Debug, Clone, Copy)]
enum Path {
    Publish,
    Mapping,
    DomainPrefix,
    ServiceImport,
    StreamImport,
    Leafnode,
    Mqtt,
    MqttWill,
    Trace,
    DeadLetter,
    Import,
    Restore,
    Republish,
    PushDelivery,
    PullReply,
    DirectGetReply,
    BackupDelivery,
    Schedule,
    Source,
}

/// Where the message arrives.
#[derive(Debug, Clone, Copy, PartialEq)]
enum End {
    /// A subscriber in this account, whose backlog counts in `max_pending_total`.
    Subscriber(&'static str),
    /// The stream that is named after the user, which counts in the account's storage.
    Stream,
}

/// Whether the sender's publish permissions must cover the subject.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Rule {
    Checked,
    /// The sender may create streams, which makes it the account's administrator.
    Administrator,
}

const PATHS: [(Path, End, Rule); 19] = [
    (Path::Publish, End::Subscriber("A"), Rule::Checked),
    (Path::Mapping, End::Subscriber("A"), Rule::Checked),
    (Path::DomainPrefix, End::Stream, Rule::Checked),
    (Path::ServiceImport, End::Subscriber("B"), Rule::Checked),
    (Path::StreamImport, End::Subscriber("B"), Rule::Checked),
    (Path::Leafnode, End::Subscriber("A"), Rule::Checked),
    (Path::Mqtt, End::Subscriber("A"), Rule::Checked),
    (Path::MqttWill, End::Subscriber("A"), Rule::Checked),
    (Path::Trace, End::Subscriber("A"), Rule::Checked),
    (Path::DeadLetter, End::Subscriber("A"), Rule::Checked),
    (Path::Import, End::Stream, Rule::Checked),
    (Path::Restore, End::Stream, Rule::Checked),
    (Path::Republish, End::Subscriber("A"), Rule::Administrator),
    (Path::PushDelivery, End::Subscriber("A"), Rule::Administrator),
    (Path::PullReply, End::Subscriber("A"), Rule::Checked),
    (Path::DirectGetReply, End::Subscriber("A"), Rule::Checked),
    (Path::BackupDelivery, End::Subscriber("A"), Rule::Administrator),
    (Path::Schedule, End::Stream, Rule::Checked),
    (Path::Source, End::Stream, Rule::Administrator),
];

fn myelin() -> Target {
    Target::myelin()
}

async fn start() -> Server {
    Builder::new(&myelin()).config(CONFIG).monitoring().start().await
}

/// A user who sends `count` messages along a path.
struct Sender<'a> {
    server: &'a Server,
    user: &'static str,
    js: JetStream,
    target: String,
    count: usize,
    payload: String,
}

impl<'a> Sender<'a> {
    async fn new(server: &'a Server, user: &'static str, (count, size): (usize, usize)) -> Self {
        let js = JetStream::user(server, user, "p").await;
        Self { server, user, js, target: format!("target.{user}"), count, payload: "x".repeat(size) }
    }

    async fn send(&mut self, path: Path) {
        let (user, target) = (self.user, self.target.clone());
        match path {
            Path::Publish => self.publish(&target, "", "").await,
            Path::Mapping => self.publish(&format!("mapped.{user}"), "", "").await,
            Path::ServiceImport => self.publish(&format!("call.{user}"), "_INBOX.none", "").await,
            Path::StreamImport => self.publish(&format!("out.{user}"), "", "").await,
            Path::DomainPrefix => {
                self.js.stream(json!({"name": user, "subjects": [format!("$KV.{user}.>")]})).await;
                self.publish(&format!("$JS.hub.API.$KV.{user}.key"), "_INBOX.none", "").await;
            }
            Path::Leafnode => self.through_leafnode().await,
            Path::Mqtt | Path::MqttWill => self.through_mqtt(path).await,
            Path::Trace => {
                // A trace holds the headers of its message, unless they are large, but not the body.
                let mut filler = std::mem::take(&mut self.payload);
                self.count *= filler.len().div_ceil(30_000);
                filler.truncate(30_000);
                self.publish("traced", "", &headers(&[("Nats-Trace-Dest", &target), ("Filler", &filler)]))
                    .await;
            }
            Path::DeadLetter => self.through_dead_letters().await,
            Path::Import => self.through_import().await,
            Path::Restore => self.through_restore().await,
            Path::Republish => self.fill(json!({"republish": {"src": self.own(), "dest": target}})).await,
            Path::PushDelivery | Path::PullReply | Path::DirectGetReply => self.through_reads(path).await,
            Path::BackupDelivery => self.through_backup().await,
            Path::Schedule => self.through_schedules().await,
            Path::Source => {
                self.fill(json!({})).await;
                let transform = json!({"src": self.own(), "dest": target});
                let source = json!({"name": self.own(), "subject_transforms": [transform]});
                self.js.stream(json!({"name": user, "sources": [source]})).await;
            }
        }
    }

    /// Reads up to a PONG, past any permissions violations.
    async fn settle(&mut self) {
        self.js.client.drain().await;
    }

    async fn publish(&mut self, subject: &str, reply: &str, headers: &str) {
        for _ in 0..self.count {
            self.js.send(subject, reply, headers, &self.payload).await;
        }
        self.settle().await;
    }

    /// The name and the subject of the stream that [`Self::fill`] creates.
    fn own(&self) -> String {
        format!("OWN_{}", self.user)
    }

    /// Stores the messages in a memory stream, which does not count against the file storage.
    async fn fill(&mut self, config: Value) {
        let own = self.own();
        self.js.stream(testkit::jwt::merged(json!({"name": own, "storage": "memory"}), config)).await;
        for _ in 0..self.count {
            self.js.publish(&own, &self.payload).await;
        }
    }

    async fn through_leafnode(&mut self) {
        // A real leafnode obeys the permissions that its hub announces, so this one speaks the protocol itself.
        let mut leaf = Client::open(self.server.leafnode_addr()).await;
        leaf.op(&format!("CONNECT {}", json!({"user": self.user, "pass": "p", "name": self.user}))).await;
        let message = format!("LMSG {} {}\r\n{}\r\n", self.target, self.payload.len(), self.payload);
        // The hub closes a leafnode that violates its permissions.
        if leaf.try_send((message.repeat(self.count) + "PING\r\n").as_bytes()).await.is_ok() {
            leaf.read_until_pong().await;
        }
    }

    async fn through_mqtt(&mut self, path: Path) {
        let topic = self.target.replace('.', "/");
        if let Path::Mqtt = path {
            let mut client = Connect::user(self.user, "p").to(self.server).await;
            for _ in 0..self.count {
                client.publish(QOS_1, &topic, &self.payload).await;
            }
            return;
        }
        for will in self.payload.repeat(self.count).as_bytes().chunks(60_000) {
            let will = Some((0, &*topic, str::from_utf8(will).unwrap()));
            drop(Connect { will, ..Connect::user(self.user, "p") }.to(self.server).await);
        }
        // A connection publishes its will before it counts as closed.
        let has_left = |connz: &Value| !connz.to_string().contains("mqtt_client");
        self.server.await_json("/connz", "the MQTT clients have left", has_left).await;
    }

    async fn through_dead_letters(&mut self) {
        self.fill(json!({})).await;
        let own = self.own();
        let config = json!({"name": "C", "ack_policy": "explicit", "dead_letter_subject": self.target});
        let request = json!({"stream_name": own, "config": config});
        if self.js.api(&format!("CONSUMER.CREATE.{own}.C"), &request).await["error"]["err_code"] == 20001 {
            return;
        }
        for _ in 0..self.count {
            let message = self.js.fetch_wait(&own, "C", 1).await.remove(0);
            self.js.request(ack_subject(&message), "", "+TERM").await;
        }
    }

    async fn through_reads(&mut self, path: Path) {
        self.fill(json!({"allow_direct": true})).await;
        let (own, batch) = (self.own(), json!({"batch": self.count}));
        let (subject, request) = match path {
            Path::PushDelivery => {
                self.js.consumer(&own, json!({"durable_name": "C", "deliver_subject": self.target})).await;
                return;
            }
            Path::PullReply => {
                self.js.consumer(&own, json!({"durable_name": "C", "ack_policy": "explicit"})).await;
                (format!("$JS.API.CONSUMER.MSG.NEXT.{own}.C"), batch)
            }
            _ => (format!("$JS.API.DIRECT.GET.{own}"), json!({"seq": 1, "batch": self.count})),
        };
        self.js.send(&subject, &self.target, "", &request.to_string()).await;
        self.settle().await;
    }

    /// Stores bytes that do not compress, in a file stream.
    async fn fill_for_backup(js: &mut JetStream, name: &str, (count, size): (usize, usize)) {
        js.stream(json!({"name": name})).await;
        let mut noise = StdRng::seed_from_u64(1);
        for _ in 0..count {
            let bytes: Vec<u8> = (0..size.div_ceil(64) * 48).map(|_| noise.random::<u8>()).collect();
            js.publish(name, &base64::prelude::BASE64_STANDARD.encode(bytes)).await;
        }
    }

    async fn through_backup(&mut self) {
        let own = self.own();
        Self::fill_for_backup(&mut self.js, &own, (1, self.payload.len())).await;
        for _ in 0..self.count {
            self.js.ok(&format!("STREAM.SNAPSHOT.{own}"), json!({"deliver_subject": self.target})).await;
        }
    }

    async fn through_restore(&mut self) {
        let mut other = JetStream::user(self.server, "B", "p").await;
        Self::fill_for_backup(&mut other, self.user, (self.count, self.payload.len())).await;
        // The default window exceeds the budget, so the server would close this client if it read late.
        let copy = snapshot::take(&mut other, self.user, json!({"window_size": BUDGET / 3})).await;
        // The archive decides the size, whatever the request claims.
        let request = json!({"config": copy.config, "state": {}});
        let Some(offer) = self.ask(&format!("STREAM.RESTORE.{}", self.user), &request).await else { return };
        let subject = offer["deliver_subject"].as_str().unwrap();
        for piece in copy.archive.chunks(500_000).chain([&[][..]]) {
            if !snapshot::send(&mut self.js, subject, piece).await.is_empty() {
                break;
            }
        }
    }

    async fn through_import(&mut self) {
        let staged = json!({"_myelin.staged": "2020-01-01T00:00:00Z"});
        self.js.stream(json!({"name": self.user, "metadata": staged})).await;
        let data = base64::prelude::BASE64_STANDARD.encode(&self.payload);
        for after in 0..self.count {
            let message = json!({"seq": after + 1, "subject": self.target, "time": "2020-01-01T00:00:00Z", "data": data});
            let request = json!({"append": {"after": after, "messages": [message]}});
            self.ask(&format!("STREAM.IMPORT.{}", self.user), &request).await;
        }
    }

    async fn through_schedules(&mut self) {
        let (user, target) = (self.user, self.target.clone());
        let subjects = [format!("plan.{user}.*"), target.clone()];
        self.js.stream(json!({"name": user, "subjects": subjects, "allow_msg_schedules": true})).await;
        for number in 0..self.count {
            let schedule =
                [("Nats-Schedule", "@at 2020-01-01T00:00:00Z"), ("Nats-Schedule-Target", &*target)];
            self.js.publish_with(&format!("plan.{user}.{number}"), &schedule, &self.payload).await;
        }
    }

    /// An API request. `None` if it is a permissions violation.
    async fn ask(&mut self, path: &str, body: &Value) -> Option<Value> {
        let inbox = self.js.new_inbox();
        self.js.send(&format!("$JS.API.{path}"), &inbox, "", &body.to_string()).await;
        let frame = self.js.client.next().await;
        (frame.verb() != "-ERR").then(|| serde_json::from_slice(frame.payload()).unwrap())
    }
}

/// The state of a user's stream, with its subjects other than those of schedules.
async fn stored(observer: &mut JetStream, user: &str) -> (Value, bool) {
    let state =
        observer.api(&format!("STREAM.INFO.{user}"), &json!({"subjects_filter": ">"})).await["state"].take();
    let has_arrived =
        state["subjects"].as_object().is_some_and(|all| all.keys().any(|key| !key.starts_with("plan.")));
    (state, has_arrived)
}

/// The users whose messages arrive. Those of `free` are sent last, and always arrive.
async fn arrivals(server: &Server, (path, end, rule): (Path, End, Rule)) -> BTreeSet<String> {
    let account = if let End::Subscriber(account) = end { account } else { "A" };
    let mut observer = JetStream::user(server, account, "p").await;
    let mut blind = Client::user(server, &format!("blind{account}"), "p").await;
    blind.subscribe("target.*", "1").await;
    for user in ["limited", "free"].into_iter().filter(|_| end != End::Stream) {
        observer.client.subscribe(&format!("target.{user}"), user).await;
    }
    for user in ["limited", "free"] {
        Sender::new(server, user, (1, 10)).await.send(path).await;
    }
    let (mut arrived, expected) = (BTreeSet::new(), if rule == Rule::Checked { 1 } else { 2 });
    while !arrived.contains("free") || arrived.len() < expected {
        if end == End::Stream {
            let user = if arrived.contains("free") { "limited" } else { "free" };
            eventually("the message is stored", async || stored(&mut observer, user).await.1.then_some(()))
                .await;
            arrived.insert(user.to_owned());
            arrived.extend(stored(&mut observer, "limited").await.1.then(|| "limited".to_owned()));
        } else {
            arrived.insert(observer.client.next().await.line().split(' ').nth(2).unwrap().to_owned());
        }
    }
    blind.expect_silence().await;
    arrived
}

#[tokio::test]
async fn every_path_applies_its_rule_for_senders_and_the_permissions_of_receivers() {
    for row @ (path, _, rule) in PATHS {
        println!("{path:?}");
        let arrived = Box::pin(arrivals(&start().await, row)).await;
        assert_eq!(arrived.contains("limited"), rule == Rule::Administrator, "{path:?}");
    }
}

/// Floods a subscriber that does not read. The server must close it, or hold the rest back from it.
async fn flood_subscriber(server: &Server, path: Path, account: &str) {
    let mut stalled = Client::user(server, account, "p").await;
    stalled.subscribe("target.free", "1").await;
    Sender::new(server, "free", FLOOD).await.send(path).await;
    let page = format!("/connz?state=all&cid={}", stalled.info()["client_id"]);
    let is_closed =
        |own: &Value| own["reason"].as_str().is_some_and(|reason| reason.starts_with("Slow Consumer"));
    let may_pause = matches!(path, Path::PushDelivery | Path::PullReply | Path::DeadLetter);
    let is_bounded = |connz: &Value| {
        let own = &connz["connections"][0];
        is_closed(own) || (may_pause && (1..=BUDGET as u64).contains(&own["pending_bytes"].as_u64().unwrap()))
    };
    server.await_json(&page, "the backlog is within the budget", is_bounded).await;
}

async fn flood_stream(server: &Server, path: Path) {
    Sender::new(server, "free", FLOOD).await.send(path).await;
    let mut observer = JetStream::user(server, "A", "p").await;
    let is_full = |state: &Value| state["bytes"].as_u64() > Some((BUDGET - 2 * FLOOD.1) as u64);
    let state = eventually("the stream is full, or was refused", async || {
        Some(stored(&mut observer, "free").await.0).filter(|state| state.is_null() || is_full(state))
    })
    .await;
    assert_eq!(state.is_null(), matches!(path, Path::Restore), "{path:?}");
    assert!(state["bytes"].as_u64() <= Some((BUDGET + FLOOD.1) as u64), "{path:?}: {state}");
}

#[tokio::test]
async fn every_path_counts_against_a_budget() {
    for (path, end, _) in PATHS {
        println!("{path:?}");
        let server = start().await;
        match end {
            End::Subscriber(account) => Box::pin(flood_subscriber(&server, path, account)).await,
            End::Stream => Box::pin(flood_stream(&server, path)).await,
        }
    }
}

#[tokio::test]
async fn stored_mqtt_messages_obey_the_permissions_of_receivers() {
    let server = start().await;
    let mut publisher = Connect::user("free", "p").to(&server).await;
    let mut blind = Connect::user("blindA", "p").to(&server).await;
    for topic in ["target/free", "target/other"] {
        publisher.publish(QOS_1 | RETAIN, topic, "retained").await;
    }
    blind.subscribe("target/+", 1).await;
    blind.consume(QOS_1 | RETAIN, "target/other", "retained").await;
    for topic in ["target/free", "target/other"] {
        publisher.publish(QOS_1, topic, "new").await;
    }
    blind.consume(QOS_1, "target/other", "new").await;
}

/// Has the server send flow control to `<prefix>.STREAM.DELETE.VICTIM`. The user `free` may use the API under that prefix.
async fn assert_flow_control_is_no_request(server: &Server, prefix: &str) {
    let mut probe = JetStream::user(server, "free", "p").await;
    eventually("the API answers", async || {
        let inbox = probe.new_inbox();
        probe.send(&format!("{prefix}.INFO"), &inbox, "", "").await;
        // A request is lost without a status while its interest has crossed only some of the links.
        probe.client.next_within(Duration::from_millis(200)).await.filter(|frame| frame.verb() == "MSG")
    })
    .await;
    let mut owner = JetStream::user(server, "free", "p").await;
    let mut ask = async |path: &str, body: &str| {
        let answer = owner.request(&format!("{prefix}.STREAM.{path}.VICTIM"), "", body).await;
        serde_json::from_str::<Value>(&answer.payload).unwrap()
    };
    assert_eq!(ask("CREATE", r#"{"name": "VICTIM"}"#).await["error"], Value::Null, "{prefix}");
    let (mut sender, delete) =
        (Sender::new(server, "limited", (8, 600_000)).await, format!("{prefix}.STREAM.DELETE.VICTIM"));
    sender.fill(json!({})).await;
    let mut receiver = Client::user(server, "limited", "p").await;
    receiver.subscribe(&delete, "1").await;
    let push = json!({"durable_name": "C", "deliver_subject": delete, "flow_control": true, "idle_heartbeat": 1_000_000_000});
    sender.js.consumer(&sender.own(), push).await;
    // Flow control is an empty message with a reply subject, like a request to delete a stream.
    while !receiver.message().await.reply.is_some_and(|reply| reply.starts_with("$JS.FC.")) {}
    sender.js.ok(&format!("STREAM.DELETE.{}", sender.own()), Value::Null).await;
    assert_eq!(ask("DELETE", "").await["success"], true, "{prefix}");
}

#[tokio::test]
async fn messages_of_the_server_are_never_api_requests() {
    let server = start().await;
    for prefix in ["$JS.API", "far"] {
        assert_flow_control_is_no_request(&server, prefix).await;
    }
}

/// The first server imports subjects that only the last one turns into those of the API.
const NEAR: &str = r#"
jetstream { store_dir: "%DIR%/js", domain: near }
accounts {
  A {
    jetstream: true
    users: [
      { user: free, password: p }
      { user: limited, password: p, permissions: { publish: { deny: ["mapped.>", "imported.>"] } } }
    ]
    imports: [{ service: { account: B, subject: "mapped.>" } }, { service: { account: B, subject: "imported.>" } }]
  }
  B { exports: [{ service: "mapped.>" }, { service: "imported.>" }] }
}"#;
const FAR: &str = r#"
jetstream { store_dir: "%DIR%/js", domain: far }
accounts {
  B {
    jetstream: true
    mappings { "mapped.>": "$JS.far.API.>" }
    imports: [{ service: { account: C, subject: "$JS.API.>" }, to: "imported.>" }]
  }
  C { jetstream: true, exports: [{ service: "$JS.API.>" }] }
}"#;

#[tokio::test]
async fn messages_of_the_server_are_never_api_requests_behind_links() {
    let target = myelin();
    let hub = |name, servers| Site::new(name, vec![&target; servers]).hub("");
    let rows = [
        ("leafnodes", vec![hub("east", 1)], ("east", 0)),
        ("a route", vec![hub("east", 2)], ("east", 1)),
        ("a gateway", vec![hub("east", 1).gateway(""), hub("west", 1).gateway("")], ("west", 0)),
    ];
    for (links, sites, (last, index)) in rows {
        println!("{links}");
        let hubs = Network::start(sites).await;
        let spoke = async |top: &str, hub: &Server| {
            let remote = format!(r#"{{ url: "nats://{}", account: B }}"#, hub.leafnode_addr());
            Server::start(&target, &format!("{top}\nleafnodes {{ remotes: [{remote}] }}")).await
        };
        let (near, _far) = (spoke(NEAR, &hubs["east"][0]).await, spoke(FAR, &hubs[last][index]).await);
        for prefix in ["mapped", "imported"] {
            Box::pin(assert_flow_control_is_no_request(&near, prefix)).await;
        }
    }
}

#[tokio::test]
async fn the_response_of_an_imported_service_is_never_an_api_request() {
    let server = start().await;
    let mut owner = JetStream::user(&server, "A", "p").await;
    owner.stream(json!({"name": "VICTIM"})).await;
    let mut service = Client::user(&server, "B", "p").await;
    service.subscribe("target.x", "1").await;
    let mut requester = Client::user(&server, "free", "p").await;
    requester.subscribe("$JS.API.STREAM.DELETE.VICTIM", "1").await;
    requester.request("call.x", "$JS.API.STREAM.DELETE.VICTIM", "").await;
    let reply = service.message().await.reply.unwrap();
    service.request(&reply, "more", "").await;
    service.subscribe("more", "2").await;
    // The response still reaches subscribers, and they can answer it.
    let reply = requester.message().await.reply.unwrap();
    requester.publish(&reply, "next").await;
    assert_eq!(service.message().await.payload, "next");
    owner.ok("STREAM.DELETE.VICTIM", Value::Null).await;
}
