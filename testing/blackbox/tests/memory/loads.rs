//! Loads that each try to hold far more memory than a server has. They run until their connection fails.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use serde_json::{Value, json};
use testkit::Wire;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::interval;

use crate::mqtt::client::{self as mqtt, Connect, QOS_1};

pub(super) const DAY: u64 = 86_400_000_000_000;
/// The shortest time between two rounds of a load.
const ROUND: Duration = Duration::from_millis(20);

/// The number of stored and of refused messages of all loads.
pub(super) static ANSWERS: [AtomicU64; 2] = [const { AtomicU64::new(0) }; 2];

#[derive(Debug, Clone, Copy)]
pub(super) enum Load {
    Subjects,
    Ids,
    PendingAcks,
    OrderingKeys,
    Batches,
    MemoryStream,
    LargeMessages,
    Sources,
    Gets,
    SlowReaders,
    SlowWriters,
    MqttSessions,
}

pub(super) const ALL: [Load; 12] = [
    Load::Subjects,
    Load::Ids,
    Load::PendingAcks,
    Load::OrderingKeys,
    Load::Batches,
    Load::MemoryStream,
    Load::LargeMessages,
    Load::Sources,
    Load::Gets,
    Load::SlowReaders,
    Load::SlowWriters,
    Load::MqttSessions,
];

/// A user on one server.
#[derive(Clone, Copy)]
pub(super) struct Tenant {
    pub(super) user: &'static str,
    pub(super) client: SocketAddr,
    pub(super) mqtt: SocketAddr,
}

impl Tenant {
    pub(super) fn new(user: &'static str, server: &testkit::Server) -> Self {
        Self { user, client: server.client_addr(), mqtt: server.mqtt_addr() }
    }

    pub(super) async fn connect(self) -> io::Result<Wire> {
        Wire::login(self.client, Some((self.user, self.user))).await
    }

    /// Connects, and creates an R3 stream that listens on the subjects below its name.
    pub(super) async fn stream(self, name: &str, mut config: Value) -> io::Result<Wire> {
        let mut wire = self.connect().await?;
        (config["name"], config["num_replicas"]) = (name.into(), 3.into());
        config["subjects"] = json!([format!("{name}.>")]);
        api(&mut wire, &format!("STREAM.CREATE.{name}"), &config).await?;
        Ok(wire)
    }
}

pub(super) async fn api(wire: &mut Wire, subject: &str, body: &Value) -> io::Result<Value> {
    let answer = wire.request(&format!("$JS.API.{subject}"), "", &body.to_string()).await?;
    if answer["error"].is_null() { Ok(answer) } else { Err(io::Error::other(answer.to_string())) }
}

pub(super) async fn consumer(wire: &mut Wire, stream: &str, name: &str, mut config: Value) -> io::Result<()> {
    (config["durable_name"], config["ack_policy"]) = (name.into(), "explicit".into());
    let request = json!({"stream_name": stream, "config": config});
    api(wire, &format!("CONSUMER.CREATE.{stream}.{name}"), &request).await.map(drop)
}

pub(super) fn unique() -> String {
    format!("{:x}", testkit::unique())
}

/// Publishes messages of subject, headers and payload, and then waits for all answers. Returns the first refusal.
pub(super) async fn round(
    wire: &mut Wire,
    messages: impl Iterator<Item = [String; 3]>,
) -> io::Result<Option<String>> {
    let (mut count, mut refusal) = (0, None);
    for [subject, headers, payload] in messages {
        let headers = if headers.is_empty() { headers } else { format!("NATS/1.0\r\n{headers}\r\n\r\n") };
        wire.publish(&subject, "ack", &headers, &payload).await?;
        count += 1;
    }
    for _ in 0..count {
        let answer = wire.response().await?.payload;
        let is_refused = answer.contains("error");
        ANSWERS[usize::from(is_refused)].fetch_add(1, Relaxed);
        refusal = refusal.or_else(|| is_refused.then_some(answer));
    }
    Ok(refusal)
}

async fn pour(mut wire: Wire, window: usize, message: impl Fn() -> [String; 3]) -> io::Result<()> {
    let mut rounds = interval(ROUND);
    loop {
        rounds.tick().await;
        round(&mut wire, (0..window).map(|_| message())).await?;
    }
}

fn plain(subject: &str, bytes: usize) -> [String; 3] {
    [subject.to_owned(), String::new(), "x".repeat(bytes)]
}

impl Load {
    pub(super) async fn run(self, tenant: Tenant) -> io::Result<()> {
        let name = format!("{self:?}");
        let subject = format!("{name}.a");
        let stream = async |config| tenant.stream(&name, config).await;
        match self {
            Self::Subjects => subjects(stream(json!({})).await?).await,
            Self::Ids => {
                let message = || [subject.clone(), format!("Nats-Msg-Id: {}", unique()), String::new()];
                pour(stream(json!({"duplicate_window": DAY, "max_msgs": 1000})).await?, 2000, message).await
            }
            Self::PendingAcks => hoard(stream(json!({})).await?, &name, json!({"max_ack_pending": -1})).await,
            Self::OrderingKeys => {
                let config = json!({"metadata": {"myelin.dev/ordering-key": "subject"}});
                hoard(stream(json!({})).await?, &name, config).await
            }
            Self::Batches => {
                let headers = || format!("Nats-Batch-Id: {}\r\nNats-Batch-Sequence: 1", unique());
                let wire = stream(json!({"allow_atomic": true})).await?;
                pour(wire, 2, || [subject.clone(), headers(), "x".repeat(900_000)]).await
            }
            Self::MemoryStream => {
                pour(stream(json!({"storage": "memory"})).await?, 100, || plain(&subject, 8000)).await
            }
            Self::LargeMessages => {
                pour(stream(json!({"max_bytes": 256 << 20})).await?, 500, || plain(&subject, 128_000)).await
            }
            Self::Sources => {
                let wire = stream(json!({"max_bytes": 64 << 20})).await?;
                for copy in ["Copy1", "Copy2", "Copy3"] {
                    tenant.stream(copy, json!({"max_bytes": 64 << 20, "sources": [{"name": name}]})).await?;
                }
                pour(wire, 50, || plain(&subject, 32_000)).await
            }
            Self::Gets => gets(stream(json!({})).await?, tenant).await,
            Self::SlowReaders => slow_readers(tenant).await,
            Self::SlowWriters => slow_writers(tenant).await,
            Self::MqttSessions => mqtt_sessions(tenant).await,
        }
    }
}

/// Stores long subjects, and lists them now and then.
async fn subjects(mut wire: Wire) -> io::Result<()> {
    loop {
        for _ in 0..20 {
            let message = |_| plain(&format!("Subjects.{}.{}", unique(), "x".repeat(3000)), 0);
            round(&mut wire, (0..200).map(message)).await?;
        }
        api(&mut wire, "STREAM.INFO.Subjects", &json!({"subjects_filter": ">"})).await?;
    }
}

/// Adds messages and consumers, which get them and never acknowledge.
async fn hoard(mut wire: Wire, stream: &str, mut config: Value) -> io::Result<()> {
    config["ack_wait"] = DAY.into();
    let pull = json!({"batch": 10_000_000, "expires": DAY}).to_string();
    for name in (0..20).map(|number| format!("c{number}")) {
        round(&mut wire, (0..5000).map(|_| plain(&format!("{stream}.a"), 0))).await?;
        consumer(&mut wire, stream, &name, config.clone()).await?;
    }
    for number in 0..20 {
        wire.publish(&format!("$JS.API.CONSUMER.MSG.NEXT.{stream}.c{number}"), "pull", "", &pull).await?;
    }
    loop {
        wire.message().await?;
    }
}

/// Sends direct gets to many streams, faster than they are answered.
async fn gets(mut wire: Wire, tenant: Tenant) -> io::Result<()> {
    let mut requests = String::new();
    for name in (0..40).map(|number| format!("Gets{number}")) {
        tenant.stream(&name, json!({"allow_direct": true, "max_msgs": 1})).await?;
        round(&mut wire, [plain(&format!("{name}.a"), 100_000)].into_iter()).await?;
        requests +=
            &format!("PUB $JS.API.DIRECT.GET.{name}.{name}.a {} 0\r\n\r\n", "r".repeat(3000)).repeat(20);
    }
    let mut rounds = interval(ROUND);
    loop {
        rounds.tick().await;
        wire.send(&requests).await?;
    }
}

async fn slow_readers(tenant: Tenant) -> io::Result<()> {
    let (mut publisher, mut readers) = (tenant.connect().await?, Vec::new());
    for _ in 0..100 {
        let mut reader = tenant.connect().await?;
        reader.send("SUB slow 2\r\n").await?;
        readers.push(reader);
    }
    let (payload, mut rounds) = ("x".repeat(64_000), interval(ROUND));
    for _ in 0..400 {
        rounds.tick().await;
        publisher.publish("slow", "none", "", &payload).await?;
    }
    Ok(())
}

/// Begins many large messages, and ends none.
async fn slow_writers(tenant: Tenant) -> io::Result<()> {
    let start = format!("PUB nowhere 1000000\r\n{}", "x".repeat(900_000));
    let mut writers = tokio::task::JoinSet::new();
    for _ in 0..200 {
        let (mut wire, start) = (tenant.connect().await?, start.clone());
        writers.spawn(async move { wire.send(&start).await.and(wire.message().await.map(drop)) });
    }
    writers.join_all().await.into_iter().collect()
}

/// Persistent sessions that read nothing, and a publisher to all of them.
async fn mqtt_sessions(tenant: Tenant) -> io::Result<()> {
    let connect = async |id: &str| {
        let mut socket = TcpStream::connect(tenant.mqtt).await?;
        let connect = Connect { id, is_persistent: true, ..Connect::user(tenant.user, tenant.user) };
        socket.write_all(&connect.encode()).await?;
        socket.read_u32().await?;
        io::Result::Ok(socket)
    };
    let (mut publisher, mut devices) = (connect("publisher").await?, Vec::new());
    for number in 0..50 {
        let mut device = connect(&format!("device{number}")).await?;
        device.write_all(&mqtt::packet(0x82, &[vec![0, 1], mqtt::field("all"), vec![1]].concat())).await?;
        devices.push(device);
    }
    for id in 1..1000 {
        publisher.write_all(&mqtt::publish(QOS_1, id, "all", "x".repeat(64_000))).await?;
        publisher.read_u32().await?;
    }
    Ok(())
}
