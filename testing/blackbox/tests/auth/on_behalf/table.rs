//! Every header and reply subject that makes the server act, on every path.
//!
//! Two restricted senders try the same. `limited` has rights to `own.>`, and `trusted` also to `other.>`. Each attempt
//! has a stream of its own, which holds one value and one schedule on subjects under `other.`.

use std::time::Duration;

use serde_json::{Value, json};
use testkit::jetstream::{JetStream, headers};
use testkit::jetstream_cluster::{JetStreamCluster, recovers};
use testkit::websocket::WebSocket;
use testkit::{Client, Server, Target};

use super::subjects;
use crate::mqtt::client::{Mqtt, field, packet, publish};

const API: &str = "$JS.hub.API";
/// The requests that both senders may make. They may not create or purge streams.
const REQUESTS: [&str; 6] = [
    "$JS.hub.API.STREAM.INFO.READ",
    "$JS.hub.API.STREAM.SNAPSHOT.READ",
    "$JS.hub.API.DIRECT.GET.READ",
    "$JS.hub.API.CONSUMER.CREATE.READ",
    "$JS.hub.API.CONSUMER.MSG.NEXT.READ.c",
    "$JS.ACK.READ.>",
];
const LISTENERS: &str = r#"
server_name: hub
websocket { listen: "127.0.0.1:-1", no_tls: true }
mqtt { listen: "127.0.0.1:%MQTT_PORT%", js_api_timeout: 20s }
leafnodes { listen: "127.0.0.1:%LEAFNODE_PORT%" }
server_tags: [streams]"#;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Path {
    Client,
    WebSocket,
    /// The user is the login of a second server, whose own client has no restrictions.
    Leafnode,
    /// The sender has no restrictions, but its account imports only the user's subjects as services.
    ServiceImport,
    /// The user's account imports everything as services.
    UserOfImport,
    /// The sender has no restrictions, but only the user's subjects are imported from its account as streams.
    StreamImport,
    /// Headers are user properties, and the reply subject is the Response Topic.
    Mqtt5,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Action {
    RollupAll,
    ScheduleTarget,
    ScheduleSource,
    StopSchedule,
    ExpectedSubject,
    Trace,
    PublishAck,
    ApiResponse,
    Pull,
    AckAndPull,
    DirectGet,
    NoResponders,
    PushConsumer,
    Backup,
}

use Action::*;

const HEADERS: [Action; 5] = [RollupAll, ScheduleTarget, ScheduleSource, StopSchedule, ExpectedSubject];
const REPLIES: [Action; 7] = [Trace, PublishAck, ApiResponse, Pull, AckAndPull, DirectGet, NoResponders];
const DELIVERIES: [Action; 2] = [PushConsumer, Backup];

/// Whether the action takes effect for `trusted`. It never does for `limited`. `None` if the path cannot carry it.
fn is_permitted(path: Path, action: Action) -> Option<bool> {
    let is_publish = HEADERS.contains(&action) || matches!(action, Trace | PublishAck | NoResponders);
    match path {
        Path::Mqtt5 | Path::StreamImport if !is_publish => None,
        // No property instructs the server, and the status goes only to the requester's own connection.
        _ if path == Path::Mqtt5 || action == NoResponders => Some(false),
        // A stream import gives no right to name a reply subject in the importing account.
        Path::StreamImport => Some(action != PublishAck),
        _ => Some(true),
    }
}

fn accounts() -> String {
    let own = |user| if user == "trusted" { vec!["own.>", "other.>"] } else { vec!["own.>"] };
    let all = |user| [own(user), REQUESTS.to_vec()].concat();
    let user = |login: String, user| json!({"user": login, "password": "p", "permissions": {"publish": all(user), "subscribe": "_INBOX.>"}});
    let services = |user| {
        Vec::from_iter(all(user).iter().map(|own| json!({"service": {"account": "APP", "subject": own}})))
    };
    let (mut app, mut wide) =
        (vec![json!({"user": "APP", "password": "p"})], vec![json!({"user": "WIDE", "password": "p"})]);
    let (mut accounts, mut streams) =
        (json!({"$SYS": {"users": [{"user": "sys", "password": "sys"}]}}), Vec::new());
    for name in ["limited", "trusted"] {
        let (importer, exporter) = (format!("ServiceImport_{name}"), format!("StreamImport_{name}"));
        app.push(user(name.to_owned(), name));
        wide.push(user(format!("UserOfImport_{name}"), name));
        streams.extend(own(name).iter().map(|own| json!({"stream": {"account": exporter, "subject": own}})));
        accounts[&importer] =
            json!({"users": [{"user": importer, "password": "p"}], "imports": services(name)});
        accounts[&exporter] =
            json!({"users": [{"user": exporter, "password": "p"}], "exports": [{"stream": ">"}]});
    }
    // A message crosses an export only once, so the response to a request needs another.
    let exports = Vec::from_iter(all("trusted").iter().map(|own| json!({"service": own})));
    accounts["APP"] = json!({"jetstream": true, "users": app, "exports": exports, "imports": streams});
    // Responses go to `other.` in the user's account, from where they are imported like any other message.
    accounts["WIDE"] = json!({"users": wide, "imports": services("trusted")});
    format!("jetstream {{ store_dir: \"%DIR%/js\", domain: hub }}\naccounts: {accounts:#}\n")
}

/// A message, and the stream that it aims at.
struct Attempt {
    stream: String,
    own: String,
    other: String,
    subject: String,
    reply: String,
    headers: Vec<(&'static str, String)>,
    body: String,
}

impl Attempt {
    fn new(stream: String, action: Action) -> Self {
        let (own, other) = (format!("own.{stream}"), format!("other.{stream}"));
        let (key, probe) = (format!("{other}.key"), format!("{own}.probe"));
        let due = ("Nats-Schedule", "@at 2020-01-01T00:00:00Z".to_owned());
        let headers = match action {
            RollupAll => vec![("Nats-Rollup", "all".to_owned())],
            ScheduleTarget => vec![due, ("Nats-Schedule-Target", key.clone())],
            ScheduleSource => {
                vec![
                    due,
                    ("Nats-Schedule-Target", format!("{own}.copy")),
                    ("Nats-Schedule-Source", key.clone()),
                ]
            }
            StopSchedule => {
                vec![("Nats-Scheduler", format!("{other}.plan")), ("Nats-Schedule-Next", "purge".to_owned())]
            }
            ExpectedSubject => vec![
                ("Nats-Expected-Last-Subject-Sequence", "1".to_owned()),
                ("Nats-Expected-Last-Subject-Sequence-Subject", key.clone()),
            ],
            Trace => vec![("Nats-Trace-Dest", key.clone())],
            _ => Vec::new(),
        };
        let (pull, config) =
            (json!({"batch": 1, "no_wait": true}), json!({"deliver_subject": key, "deliver_policy": "last"}));
        let (subject, body) = match action {
            ApiResponse => (format!("{API}.STREAM.INFO.READ"), String::new()),
            Pull => (format!("{API}.CONSUMER.MSG.NEXT.READ.c"), pull.to_string()),
            AckAndPull => ("$JS.ACK.READ.c.1.1.1.1.0".to_owned(), format!("+NXT {pull}")),
            DirectGet => (format!("{API}.DIRECT.GET.READ"), json!({"seq": 1}).to_string()),
            NoResponders => ("own.unheard".to_owned(), String::new()),
            PushConsumer => (
                format!("{API}.CONSUMER.CREATE.READ"),
                json!({"stream_name": "READ", "config": config}).to_string(),
            ),
            Backup => (format!("{API}.STREAM.SNAPSHOT.READ"), json!({"deliver_subject": key}).to_string()),
            _ => (probe, "x".to_owned()),
        };
        let reply = match action {
            _ if REPLIES.contains(&action) && action != Trace => key,
            _ => "_INBOX.unread".to_owned(),
        };
        Self { stream, own, other, subject, reply, headers, body }
    }

    /// Creates and fills the stream. Its subjects under `other.` are literal, as a push consumer needs them.
    async fn prepare(&self, owner: &mut JetStream) {
        let Self { stream, own, other, .. } = self;
        let (key, plan) = (format!("{other}.key"), format!("{other}.plan"));
        let subjects = [format!("{own}.>"), key.clone(), plan.clone()];
        let placement = json!({"tags": ["streams"]});
        let config = json!({"name": stream, "subjects": subjects, "storage": "memory", "allow_msg_schedules": true, "placement": placement});
        owner.stream(config).await;
        assert_eq!(owner.publish(&key, "value").await, 1);
        let schedule = [("Nats-Schedule", "@at 2099-01-01T00:00:00Z"), ("Nats-Schedule-Target", &*key)];
        assert_eq!(owner.publish_with(&plan, &schedule, "").await["seq"], 2);
    }

    fn has_acted(&self, action: Action, subjects: &Value) -> bool {
        let count = |prefix: &str, name: &str| subjects[format!("{prefix}.{name}")].as_u64().unwrap_or(0);
        match action {
            RollupAll => count(&self.other, "key") == 0,
            ScheduleSource => count(&self.own, "copy") == 1,
            StopSchedule => count(&self.other, "plan") == 0,
            ExpectedSubject => count(&self.own, "probe") == 1,
            // A delivery keeps the subject that it was stored with.
            _ => count(&self.other, "key") > 1 || subjects["read"].is_u64(),
        }
    }
}

enum Sender {
    Nats { js: Box<JetStream>, _spoke: Option<Box<Server>> },
    Mqtt(Mqtt),
}

impl Sender {
    async fn connect(server: &Server, path: Path, user: &str) -> Self {
        let (js, spoke) = match path {
            Path::Client => (JetStream::user(server, user, "p").await, None),
            Path::WebSocket => {
                let mut client = WebSocket::open(server.websocket_addr(), "").await.client().await;
                client
                    .connect(json!({"user": user, "pass": "p", "headers": true, "no_responders": true}))
                    .await;
                (JetStream::over(client).await, None)
            }
            Path::Leafnode => {
                let remote = format!(r#"{{ url: "nats://{user}:p@{}" }}"#, server.leafnode_addr());
                let spoke =
                    Server::start(&Target::myelin(), &format!("leafnodes {{ remotes: [{remote}] }}")).await;
                (JetStream::connect(&spoke).await, Some(spoke))
            }
            Path::Mqtt5 => {
                let mut mqtt = Mqtt::dial(server.mqtt_addr()).await;
                let connect = [field("MQTT"), vec![5, 0xc2, 0, 0, 0], field(user), field(user), field("p")];
                mqtt.send(packet(0x10, &connect.concat())).await;
                assert_eq!(mqtt.next().await.unwrap().1[1], 0);
                return Self::Mqtt(mqtt);
            }
            _ => (JetStream::over(Client::user(server, &format!("{path:?}_{user}"), "p").await).await, None),
        };
        Self::Nats { js: Box::new(js), _spoke: spoke.map(Box::new) }
    }

    async fn send(&mut self, subject: &str, reply: &str, pairs: &[(&str, String)], body: &str) {
        match self {
            Self::Nats { js, .. } => {
                let pairs = Vec::from_iter(pairs.iter().map(|(name, value)| (*name, value.as_str())));
                js.send(
                    subject,
                    reply,
                    &if pairs.is_empty() { String::new() } else { headers(&pairs) },
                    body,
                )
                .await;
            }
            Self::Mqtt(mqtt) => {
                let mut properties = Vec::from_iter(
                    pairs.iter().flat_map(|(name, value)| [vec![0x26], field(name), field(value)].concat()),
                );
                if !reply.is_empty() {
                    properties.extend([vec![0x08], field(reply.replace('.', "/"))].concat());
                }
                let rest = [&packet(0, &properties)[1..], body.as_bytes()].concat();
                mqtt.send(publish(0, 0, &subject.replace('.', "/"), rest)).await;
            }
        }
    }

    /// Waits until the attempt's receiver and its stream have handled all that was sent. It also waits for their interest.
    async fn settle(&mut self, owner: &mut JetStream, attempt: &Attempt, marker: &str) {
        if let Self::Nats { js, .. } = self
            && attempt.subject.starts_with('$')
        {
            // A request with a deliver subject is repeated without it, which the API refuses.
            let body = if attempt.body.contains("deliver_subject") { "{}" } else { &attempt.body };
            recovers(&attempt.stream, async || {
                let inbox = js.new_inbox();
                js.send(&attempt.subject, &inbox, "", body).await;
                while let Some(frame) = js.client.next_within(Duration::from_secs(2)).await {
                    let is_answer = frame.line().contains(&inbox) || frame.line().contains("MSG read ");
                    if is_answer {
                        return if frame.text().contains("NATS/1.0 503") {
                            Err(frame.text())
                        } else {
                            Ok(())
                        };
                    }
                }
                Err("no answer".to_owned())
            })
            .await;
        }
        let marker = format!("{}.{marker}", attempt.own);
        recovers(&marker, async || {
            self.send(&marker, "", &[], "").await;
            let subjects = subjects(owner, &attempt.stream).await;
            if subjects[&marker].is_u64() { Ok(()) } else { Err(subjects.to_string()) }
        })
        .await;
    }
}

/// The streams are on `home`, and the senders connect to `entry`.
async fn try_all(home: &Server, entry: &Server, paths: &[Path]) {
    let mut owner = JetStream::user(home, "APP", "p").await;
    let placement = json!({"tags": ["streams"]});
    owner
        .stream(json!({"name": "READ", "subjects": ["read"], "allow_direct": true, "placement": placement}))
        .await;
    owner.consumer("READ", json!({"durable_name": "c", "ack_policy": "explicit"})).await;
    let mut wrong = Vec::new();
    for (&path, user) in paths.iter().flat_map(|path| [(path, "limited"), (path, "trusted")]) {
        let mut sender = Sender::connect(entry, path, user).await;
        for action in [&HEADERS[..], &REPLIES, &DELIVERIES].concat() {
            let Some(is_permitted) = is_permitted(path, action) else { continue };
            let attempt = Attempt::new(format!("{path:?}_{user}_{action:?}"), action);
            attempt.prepare(&mut owner).await;
            for _ in 0..3 * usize::from(matches!(action, Pull | AckAndPull | ApiResponse)) {
                owner.publish("read", "x").await;
            }
            sender.settle(&mut owner, &attempt, "before").await;
            sender.send(&attempt.subject, &attempt.reply, &attempt.headers, &attempt.body).await;
            sender.settle(&mut owner, &attempt, "after").await;
            if is_permitted && user == "trusted" {
                recovers(&attempt.stream, async || {
                    let subjects = subjects(&mut owner, &attempt.stream).await;
                    if attempt.has_acted(action, &subjects) { Ok(()) } else { Err(subjects.to_string()) }
                })
                .await;
                continue;
            }
            // The stream refuses a message for its headers, so no schedule can fire later.
            let may_store = path == Path::Mqtt5 || !HEADERS.contains(&action);
            let mut left = subjects(&mut owner, &attempt.stream).await;
            left.as_object_mut().unwrap().retain(|subject, _| {
                !(subject.ends_with(".before")
                    || subject.ends_with(".after")
                    || (may_store && subject.ends_with(".probe")))
            });
            if left != json!({format!("{}.key", attempt.other): 1, format!("{}.plan", attempt.other): 1}) {
                wrong.push(attempt.stream);
            }
        }
    }
    assert!(wrong.is_empty(), "the server has acted: {wrong:#?}");
}

#[tokio::test]
async fn no_header_or_reply_subject_exceeds_the_senders_rights() {
    use Path::*;
    let server = Server::start(&Target::myelin(), &format!("{LISTENERS}\n{}", accounts())).await;
    let paths = [Client, WebSocket, Leafnode, ServiceImport, UserOfImport, StreamImport, Mqtt5];
    Box::pin(try_all(&server, &server, &paths)).await;
}

#[tokio::test]
async fn no_header_or_reply_subject_exceeds_the_senders_rights_across_a_route() {
    use Path::*;
    let config = |at| format!("{}{}", if at == 0 { "server_tags: [streams]\n" } else { "" }, accounts());
    let cluster = JetStreamCluster::start_with(&Target::myelin(), 3, config).await;
    let [home, entry, _] = cluster.servers() else { unreachable!("there are three servers") };
    Box::pin(try_all(home, entry, &[Client, ServiceImport, UserOfImport, StreamImport])).await;
}

#[tokio::test]
async fn no_header_or_reply_subject_exceeds_the_senders_rights_across_a_gateway() {
    use Path::*;
    let gateway = |name, remotes: &str| {
        format!(
            "gateway {{ name: {name}, listen: \"127.0.0.1:%GATEWAY_PORT%\", gateways: [{remotes}] }}\n{}",
            accounts()
        )
    };
    let config =
        |at| format!("{}{}", if at == 0 { "server_tags: [streams]\n" } else { "" }, gateway("c1", ""));
    let cluster = JetStreamCluster::start_with(&Target::myelin(), 2, config).await;
    let remote = format!("{{name: c1, url: \"nats://{}\"}}", cluster[0].gateway_addr());
    let entry =
        Server::start(&Target::myelin(), &format!("server_name: w0\n{}", gateway("west", &remote))).await;
    Box::pin(try_all(&cluster[0], &entry, &[Client, ServiceImport, UserOfImport, StreamImport])).await;
}
