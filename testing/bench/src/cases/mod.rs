//! The cases: what is sent to a server, and which figures come out.

mod cli;
mod connections;
mod deliver;
mod fleet;
mod jetstream;
mod lagging;
mod mqtt;
mod operator_mode;
mod probe;
mod publish;
mod readings;
mod request;
mod shapes;
mod subscriptions;
mod table;
mod transports;
mod workloads;

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};

use self::deliver::Audience::{self, All, Queue};
use self::jetstream::{JetStream, Replicated, Steady, Storage};
use self::mqtt::Mqtt;
use self::operator_mode::OperatorMode;
use self::readings::Readings;
use self::shapes::Shape;
pub(crate) use self::shapes::ShapeSizes;
use self::transports::Transport;
pub(crate) use self::workloads::Sizes;
use self::workloads::{Neighbour, Workload};
use crate::client::Client;
use crate::cluster::Cluster;
use crate::measure::{Measure, Target};
use crate::mqtt::Version;
use crate::server::{Launcher, Pinning, Server, Setup, Stop};

/// The subject of the plain cases: three tokens, as applications have them.
const SUBJECT: &str = "bench.sensor.42";
/// No case that runs for a time stores more than this: half a gigabyte.
const STREAM_MESSAGES_MAX: u64 = 3_000_000;

/// How much of each case is done.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    /// Length of the measured part of a case that runs for a time.
    pub(crate) duration: Duration,
    /// Idle connections.
    pub(crate) connections: usize,
    /// Subscriptions of the one connection that has many.
    pub(crate) subscriptions: usize,
    /// Accounts of a server that has very many, and users that take turns logging in.
    pub(crate) accounts: u64,
    /// Messages of the stream that is read, deleted from, or restarted on.
    pub(crate) messages: u64,
    /// Subjects of a stream that has very many.
    pub(crate) subjects: u64,
    /// Keys of a bucket.
    pub(crate) keys: u64,
    /// Streams of a server that has very many.
    pub(crate) streams: u64,
    /// Consumers of a stream that has very many.
    pub(crate) consumers: u64,
    /// Idle R3 streams.
    pub(crate) replicated_streams: u64,
    /// Size of the stream that an empty replica catches up on.
    pub(crate) catch_up_mebibytes: u64,
    /// Size of the stream of the `readings` group.
    pub(crate) readings_mebibytes: u64,
    /// Time after which a row of that group, or a request of the `shapes` group, is given up.
    pub(crate) row_seconds: u64,
    /// Whether the servers of both groups get cgroups and cloud volumes.
    pub(crate) is_confined: bool,
    /// Sizes of the `workloads` and `scale` groups.
    pub(crate) sizes: Sizes,
    /// Sizes of the `shapes` group.
    pub(crate) shapes: ShapeSizes,
}

impl Settings {
    /// Work before the measured part, so that buffers and caches have their size.
    fn warm_up(&self) -> Duration {
        self.duration / 10
    }
}

/// One case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Case {
    /// One connection publishes, nobody listens.
    Publish { size: usize },
    /// One connection publishes to so many others.
    Deliver { size: usize, audience: Audience },
    /// One subscriber that falls far behind and catches up, repeatedly.
    Lagging { size: usize },
    /// One publisher and one subscriber of the official CLI.
    Cli { size: usize },
    /// One request after the other.
    Request,
    /// Connections that do nothing.
    Connections,
    /// Very many subscriptions on one connection.
    Subscriptions,
    /// Another transport than plain TCP to one server.
    Transport(Transport),
    /// MQTT clients.
    Mqtt(Mqtt, Version),
    /// Very many persistent MQTT sessions on three servers.
    Fleet,
    /// Publishes to an R3 stream, without and with a stamp.
    Stamps,
    /// JWT users and accounts.
    OperatorMode(OperatorMode),
    /// Something with streams.
    JetStream(JetStream),
    /// R3 streams on three servers.
    Replicated(Replicated),
    /// An application on the official Go client.
    Workload(Workload),
    /// A stream that is much larger than the server's memory.
    Readings(Readings),
    /// A load that outgrows the default pod in two dimensions.
    Shape(Shape),
    /// A large backlog under key rules, on three servers in the default pod.
    Tenants,
}

/// A stream publish of a table row.
const fn stored(storage: Storage, window: usize, setup: Setup) -> Case {
    Case::JetStream(JetStream::Publish { storage, window, setup })
}

/// The same for publishes to very many streams.
const fn spread(window: usize, setup: Setup) -> Case {
    Case::JetStream(JetStream::Spread { window, setup })
}

/// Cases that have nothing to do with streams, by name, in the order of the table.
pub(crate) const CORE: [(&str, Case); 20] = [
    ("publish-16", Case::Publish { size: 16 }),
    ("publish-128", Case::Publish { size: 128 }),
    ("publish-1024", Case::Publish { size: 1024 }),
    ("deliver-16", Case::Deliver { size: 16, audience: All(1) }),
    ("deliver-128", Case::Deliver { size: 128, audience: All(1) }),
    ("deliver-1024", Case::Deliver { size: 1024, audience: All(1) }),
    ("deliver-16k", Case::Deliver { size: 16 * 1024, audience: All(1) }),
    ("deliver-256k", Case::Deliver { size: 256 * 1024, audience: All(1) }),
    ("lagging-1k", Case::Lagging { size: 1024 }),
    ("lagging-16k", Case::Lagging { size: 16 * 1024 }),
    ("lagging-256k", Case::Lagging { size: 256 * 1024 }),
    ("cli-1k", Case::Cli { size: 1024 }),
    ("cli-16k", Case::Cli { size: 16 * 1024 }),
    ("cli-256k", Case::Cli { size: 256 * 1024 }),
    ("fan-out-5", Case::Deliver { size: 128, audience: All(5) }),
    ("fan-out-100", Case::Deliver { size: 128, audience: All(100) }),
    ("queue-8", Case::Deliver { size: 128, audience: Queue(8) }),
    ("request", Case::Request),
    ("connections", Case::Connections),
    ("subscriptions", Case::Subscriptions),
];

/// Cases with other transports and logins, by name, in the order of the table.
pub(crate) const ACCESS: [(&str, Case); 6] = [
    ("websocket-128", Case::Transport(Transport::WebSocket)),
    ("tls-128", Case::Transport(Transport::Tls)),
    ("route-128", Case::Transport(Transport::Route)),
    ("websocket-connections", Case::Transport(Transport::WebSocketConnections)),
    ("jwt-logins", Case::OperatorMode(OperatorMode::Logins)),
    ("jwt-accounts", Case::OperatorMode(OperatorMode::Accounts)),
];

/// Leafnode, gateway and MQTT cases by name, in the order of the table.
pub(crate) const EDGE: [(&str, Case); 6] = [
    ("leafnode-128", Case::Transport(Transport::Leafnode)),
    ("gateway-128", Case::Transport(Transport::Gateway)),
    ("mqtt-qos0", Case::Mqtt(Mqtt::Qos0, Version::V311)),
    ("mqtt-qos1-100", Case::Mqtt(Mqtt::Qos1, Version::V311)),
    ("leafnode-connections", Case::Transport(Transport::LeafnodeConnections)),
    ("mqtt-connections", Case::Mqtt(Mqtt::Connections, Version::V311)),
];

/// Cases with streams, by name, in the order of the table.
pub(crate) const JETSTREAM: [(&str, Case); 32] = [
    ("js-publish-1", stored(Storage::File, 1, Setup::JetStream)),
    ("js-publish-256", stored(Storage::File, 256, Setup::JetStream)),
    ("js-publish-4000", stored(Storage::File, 4000, Setup::JetStream)),
    ("js-publish-1-synced", stored(Storage::File, 1, Setup::Synced)),
    ("js-publish-256-synced", stored(Storage::File, 256, Setup::Synced)),
    ("js-publish-4000-synced", stored(Storage::File, 4000, Setup::Synced)),
    ("js-memory-4000", stored(Storage::Memory, 4000, Setup::JetStream)),
    ("js-fetch", Case::JetStream(JetStream::Fetch)),
    ("js-ordered", Case::JetStream(JetStream::Ordered)),
    ("js-ordered-pull", Case::JetStream(JetStream::OrderedPull)),
    ("js-push", Case::JetStream(JetStream::Push)),
    ("js-work-queue", Case::JetStream(JetStream::WorkQueue)),
    ("kv-put-1", Case::JetStream(JetStream::KvPut { window: 1 })),
    ("kv-put-256", Case::JetStream(JetStream::KvPut { window: 256 })),
    ("kv-get-1", Case::JetStream(JetStream::KvGet { window: 1 })),
    ("kv-get-256", Case::JetStream(JetStream::KvGet { window: 256 })),
    ("kv-watch", Case::JetStream(JetStream::KvWatch)),
    ("js-last-per-subject", Case::JetStream(JetStream::LastPerSubject)),
    ("js-multi-last", Case::JetStream(JetStream::MultiLast)),
    ("js-start", Case::JetStream(JetStream::Start { stop: Stop::Clean })),
    ("js-start-killed", Case::JetStream(JetStream::Start { stop: Stop::Kill })),
    ("js-start-streams", Case::JetStream(JetStream::StartStreams { stop: Stop::Clean })),
    ("js-start-streams-killed", Case::JetStream(JetStream::StartStreams { stop: Stop::Kill })),
    ("js-streams", Case::JetStream(JetStream::Streams)),
    ("js-spread-256", spread(256, Setup::JetStream)),
    ("js-spread-4000", spread(4000, Setup::JetStream)),
    ("js-spread-4000-synced", spread(4000, Setup::Synced)),
    ("js-consumers", Case::JetStream(JetStream::Consumers)),
    ("js-ephemeral", Case::JetStream(JetStream::Ephemeral)),
    ("js-subjects", Case::JetStream(JetStream::Subjects)),
    ("js-interior", Case::JetStream(JetStream::Interior)),
    ("js-acks", Case::JetStream(JetStream::Acknowledgements)),
];

const fn r3(load: JetStream) -> Case {
    Case::Replicated(Replicated::Load(load))
}

const fn r3_publish(window: usize, setup: Setup) -> Case {
    r3(JetStream::Publish { storage: Storage::File, window, setup })
}

/// Three-server cases by name, in the order of the table.
pub(crate) const CLUSTER: [(&str, Case); 19] = [
    ("r3-publish-1-synced", r3_publish(1, Setup::Synced)),
    ("r3-publish-256", r3_publish(256, Setup::JetStream)),
    ("r3-publish-4000", r3_publish(4000, Setup::JetStream)),
    ("r3-fetch", r3(JetStream::Fetch)),
    ("r3-work-queue", r3(JetStream::WorkQueue)),
    ("r3-kv-put-256", r3(JetStream::KvPut { window: 256 })),
    ("r3-kv-get-1", r3(JetStream::KvGet { window: 1 })),
    ("r3-kv-get-256", r3(JetStream::KvGet { window: 256 })),
    ("r3-consumers-100", r3(JetStream::FetchMany { consumers: 100 })),
    ("r3-leader-killed", Case::Replicated(Replicated::LeaderKilled)),
    ("r3-leader-paused", Case::Replicated(Replicated::LeaderPaused)),
    ("r3-busy-cpu", Case::Replicated(Replicated::BusyCpu)),
    ("r3-streams", Case::Replicated(Replicated::Streams)),
    ("r3-catch-up", Case::Replicated(Replicated::CatchUp)),
    ("r3-keys-fetch", Case::Replicated(Replicated::KeyedFetch)),
    ("r3-keys-workers", Case::Replicated(Replicated::KeyedWorkers)),
    ("r3-keys-election", Case::Replicated(Replicated::KeyedElection)),
    ("r3-fair-cost", Case::Replicated(Replicated::FairCost)),
    ("r3-fair-burst", Case::Replicated(Replicated::FairBurst)),
];

/// Application workloads by name, in the order of the table.
pub(crate) const WORKLOADS: [(&str, Case); 20] = [
    ("large-r1", Case::Workload(Workload::Large { replicas: 1 })),
    ("large-r3", Case::Workload(Workload::Large { replicas: 3 })),
    ("object-r3", Case::Workload(Workload::Object)),
    ("latency-alone", Case::Workload(Workload::Latency { is_mixed: false })),
    ("latency-mixed", Case::Workload(Workload::Latency { is_mixed: true })),
    ("publishers-1", Case::Workload(Workload::Waiting { replicas: 3, clients: 1 })),
    ("publishers-32", Case::Workload(Workload::Waiting { replicas: 3, clients: 32 })),
    ("publishers-64-r1", Case::Workload(Workload::Waiting { replicas: 1, clients: 64 })),
    ("kv-updates-32", Case::Workload(Workload::Updates)),
    ("publishers-48", Case::Workload(Workload::Publishers)),
    ("publisher-memory", Case::Workload(Workload::MemoryPublisher)),
    ("workers-32", Case::Workload(Workload::Workers { is_confirmed: false })),
    ("workers-32-confirmed", Case::Workload(Workload::Workers { is_confirmed: true })),
    ("jobs-100", Case::Workload(Workload::QuietQueue)),
    ("declare", Case::Workload(Workload::Declarations)),
    ("kv-watches", Case::Workload(Workload::Watches)),
    ("events", Case::Workload(Workload::Events)),
    ("kv-overwrite", Case::Workload(Workload::Overwrite)),
    ("json-s2", Case::Workload(Workload::Compressed)),
    ("service", Case::Workload(Workload::Service)),
];

/// Cases of other groups that the `workloads` group includes.
const WORKLOADS_SHARED: [&str; 3] = ["deliver-16k", "js-acks", "js-interior"];

const fn write(replicas: usize, setup: Setup, size: u64, subjects: u64) -> Case {
    Case::Workload(Workload::Write { replicas, setup, size, subjects })
}

/// Cases for `--volume-mib` or a real cloud volume, which run only when named.
const DISK: [(&str, Case); 15] = [
    ("write-1k-r1", write(1, Setup::JetStream, 1 << 10, 1)),
    ("write-1k-r3", write(3, Setup::JetStream, 1 << 10, 1)),
    ("write-events", write(1, Setup::JetStream, 200, 100_000)),
    ("write-32k-encrypted", write(1, Setup::Encrypted, 32 << 10, 1)),
    ("write-32k-r3", write(3, Setup::JetStream, 32 << 10, 1)),
    ("publishers-8-r1", Case::Workload(Workload::SharedSyncs)),
    ("spread-r3", Case::Workload(Workload::Spread)),
    ("cold-gets", Case::Workload(Workload::Cold { step: "get" })),
    ("cold-replay", Case::Workload(Workload::Cold { step: "read" })),
    ("streams-48", Case::Workload(Workload::ManyStreams { is_paced: false })),
    ("streams-48-paced", Case::Workload(Workload::ManyStreams { is_paced: true })),
    ("beside-nothing", Case::Workload(Workload::Beside(Neighbour::Idle))),
    ("beside-import", Case::Workload(Workload::Beside(Neighbour::Import))),
    ("beside-rebuild", Case::Workload(Workload::Beside(Neighbour::Rescale([1, 3])))),
    ("beside-shrink", Case::Workload(Workload::Beside(Neighbour::Rescale([3, 1])))),
];

const fn steady(size: usize, window: usize) -> JetStream {
    JetStream::Steady(Steady { size, window, is_queue: false })
}

/// Cases on full streams, which are meant for a long `--seconds`, and so run only when named.
const STEADY: [(&str, Case); 10] = [
    ("steady-r1-1", Case::JetStream(steady(128, 1))),
    ("steady-r1-256", Case::JetStream(steady(128, 256))),
    ("steady-r1-1k", Case::JetStream(steady(1 << 10, 4000))),
    ("steady-r3-4000", r3(steady(128, 4000))),
    ("steady-r3-1k", r3(steady(1 << 10, 4000))),
    ("steady-r3-64k", r3(steady(64 << 10, 128))),
    ("steady-queue", r3(JetStream::Steady(Steady { size: 128, window: 4000, is_queue: true }))),
    ("steady-workers", Case::Workload(Workload::SteadyWorkers)),
    ("steady-latency", Case::Workload(Workload::SteadyLatency)),
    ("steady-leader-killed", Case::Replicated(Replicated::FullLeaderKilled)),
];

/// Cases that need much time, disk space or a privilege, and so run only when named.
const SCALE: [(&str, Case); 3] = [
    ("scale-connections", Case::Workload(Workload::ScaleConnections)),
    ("scale-subjects", Case::Workload(Workload::ScaleSubjects)),
    ("scale-replay", Case::Workload(Workload::ScaleReplay)),
];

/// Cases on a large stream, which run only when named for the same reasons.
const READINGS: [(&str, Case); 2] = [
    ("readings-r1", Case::Readings(Readings::Single)),
    ("readings-failover", Case::Readings(Readings::Failover)),
];

/// Cases in the default pod, which run only when named for the same reasons.
const SHAPES: [(&str, Case); 7] = [
    ("shapes-readers", Case::Shape(Shape::Readers)),
    ("shapes-watchers-1", Case::Shape(Shape::Watchers { history: 1 })),
    ("shapes-watchers-5", Case::Shape(Shape::Watchers { history: 5 })),
    ("shapes-streams", Case::Shape(Shape::Streams)),
    ("shapes-volume", Case::Shape(Shape::Volume)),
    ("shapes-holds", Case::Shape(Shape::Holds { storage: "file" })),
    ("shapes-holds-memory", Case::Shape(Shape::Holds { storage: "memory" })),
];

/// MQTT 5 cases. nats-server cannot run them, so they run only when named.
const MQTT_5: [(&str, Case); 3] = [
    ("mqtt5-qos0", Case::Mqtt(Mqtt::Qos0, Version::V5)),
    ("mqtt5-qos1-100", Case::Mqtt(Mqtt::Qos1, Version::V5)),
    ("mqtt5-connections", Case::Mqtt(Mqtt::Connections, Version::V5)),
];

/// The cases that run when none is named.
pub(crate) fn defaults() -> impl Iterator<Item = (&'static str, Case)> {
    CORE.into_iter().chain(ACCESS).chain(EDGE).chain(JETSTREAM).chain(CLUSTER).chain(WORKLOADS)
}

/// All cases.
pub(crate) fn all() -> impl Iterator<Item = (&'static str, Case)> {
    let named_only = MQTT_5.into_iter().chain(DISK).chain(STEADY).chain(SCALE).chain(READINGS).chain(SHAPES);
    defaults().chain(named_only).chain([
        ("mqtt-fleet", Case::Fleet),
        ("r3-tenants", Case::Tenants),
        ("r3-stamp-cost", Case::Stamps),
    ])
}

/// The case or the group of cases with this name.
pub(crate) fn find(name: &str) -> Result<Vec<(&'static str, Case)>> {
    match name {
        "core" => return Ok(CORE.to_vec()),
        "access" => return Ok(ACCESS.to_vec()),
        "edge" => return Ok(EDGE.to_vec()),
        "jetstream" => return Ok(JETSTREAM.to_vec()),
        "cluster" => return Ok(CLUSTER.to_vec()),
        "workloads" => {
            let shared = all().filter(|(name, _)| WORKLOADS_SHARED.contains(name));
            return Ok(WORKLOADS.into_iter().chain(shared).collect());
        }
        "mqtt5" => return Ok(MQTT_5.to_vec()),
        "disk" => return Ok(DISK.to_vec()),
        "steady" => return Ok(STEADY.to_vec()),
        "scale" => return Ok(SCALE.to_vec()),
        "readings" => return Ok(READINGS.to_vec()),
        "shapes" => return Ok(SHAPES.to_vec()),
        _ => {}
    }
    let names = || all().map(|(name, _)| name).collect::<Vec<_>>().join(", ");
    let found = all().find(|(known, _)| *known == name);
    Ok(vec![found.with_context(|| {
        format!(
            "unknown case {name}; known: core, access, edge, jetstream, cluster, workloads, mqtt5, disk, steady, scale, readings, shapes, {}",
            names()
        )
    })?])
}

impl Case {
    /// Whether the case starts or stops servers, and so cannot use one that is already running.
    pub(crate) fn controls_servers(self) -> bool {
        matches!(self, Self::Replicated(_) | Self::Transport(_) | Self::Mqtt(..) | Self::OperatorMode(_))
            || matches!(self, Self::Workload(_) | Self::Readings(_) | Self::Shape(_) | Self::Fleet)
            || matches!(self, Self::Tenants | Self::Stamps)
            || matches!(self, Self::JetStream(case) if case.restarts())
    }

    /// Whether the case keeps `Settings::connections` connections open.
    pub(crate) fn holds_connections(self) -> bool {
        matches!(
            self,
            Self::Connections
                | Self::Transport(Transport::WebSocketConnections | Transport::LeafnodeConnections)
                | Self::Mqtt(Mqtt::Connections, _)
                | Self::Fleet
        )
    }

    /// Runs the case on fresh processes of `program`.
    pub(crate) fn run_own(
        self,
        program: &Path,
        pinning: Option<Pinning>,
        settings: &Settings,
    ) -> Result<Vec<Measure>> {
        let setup = match self {
            Self::Replicated(case) => {
                let mut cluster = Cluster::start(program, case.setup(), pinning)?;
                return case.run(&mut cluster, settings).with_context(|| cluster.log_tails());
            }
            Self::Transport(case) => return case.run(Launcher { program, pinning }, settings),
            Self::Mqtt(case, version) => return case.run(version, Launcher { program, pinning }, settings),
            Self::Fleet => return fleet::run(Launcher { program, pinning }, settings),
            Self::Tenants => return jetstream::tenants::run(Launcher { program, pinning }, settings),
            Self::Stamps => return jetstream::stamps::cost(Launcher { program, pinning }, settings),
            Self::OperatorMode(case) => return case.run(Launcher { program, pinning }, settings),
            Self::Workload(case) => return case.run(Launcher { program, pinning }, settings),
            Self::Readings(case) => return case.run(Launcher { program, pinning }, settings),
            Self::Shape(case) => return case.run(Launcher { program, pinning }, settings),
            Self::JetStream(case) => case.setup(),
            _ => Setup::Plain,
        };
        let mut server = Server::start(program, setup, pinning)?;
        let measures = match self {
            Self::JetStream(case) if case.restarts() => case.run_restarting(&mut server, settings),
            other => other.run(server.target(), settings),
        };
        measures.with_context(|| format!("server log: {}", server.log_tail()))
    }

    /// Runs the case against a server that answers.
    pub(crate) fn run(self, target: Target, settings: &Settings) -> Result<Vec<Measure>> {
        let connect = || Client::connect(target.address);
        match self {
            Self::Publish { size } => publish::run(target, settings, size),
            Self::Deliver { size, audience } => deliver::run(target, settings, size, audience, connect),
            Self::Lagging { size } => lagging::run(target, settings, size),
            Self::Cli { size } => cli::run(target, settings, size),
            Self::Replicated(_)
            | Self::Transport(_)
            | Self::Mqtt(..)
            | Self::Fleet
            | Self::Stamps
            | Self::OperatorMode(_)
            | Self::Readings(_)
            | Self::Shape(_)
            | Self::Tenants
            | Self::Workload(_) => {
                anyhow::bail!("the case starts its own servers: use bench compare")
            }
            Self::Request => request::run(target, settings),
            Self::Connections => connections::run(target, settings, connect),
            Self::Subscriptions => subscriptions::run(target, settings),
            Self::JetStream(case) => case.run(target, settings),
        }
    }
}
