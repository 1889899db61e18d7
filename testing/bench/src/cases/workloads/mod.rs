//! Workloads shaped like applications. The official Go client generates the load; see [`crate::driver`].

mod disk;
mod interactive;
mod jobs;
mod neighbour;
mod rig;
mod scale;
mod storage;

use anyhow::Result;

pub(crate) use self::neighbour::Neighbour;
use self::rig::Rig;
use super::Settings;
use crate::measure::Measure;
use crate::server::{Launcher, Setup};

/// The sizes of the workloads.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sizes {
    /// The payloads that a case of the `disk` group publishes.
    pub(crate) disk_mebibytes: u64,
    /// The payloads that a stream of the `steady` group holds.
    pub(crate) limit_mebibytes: u64,
    /// The stream of large messages.
    pub(crate) large_mebibytes: u64,
    /// One large message.
    pub(crate) message_kibibytes: u64,
    pub(crate) object_mebibytes: u64,
    /// Messages whose latency is measured.
    pub(crate) paced_messages: u64,
    /// The load beside them, per second.
    pub(crate) background_mebibytes: u64,
    pub(crate) events: u64,
    /// Ids in the subjects of the events.
    pub(crate) entities: u64,
    pub(crate) overwritten_keys: u64,
    /// The compressed stream, before compression.
    pub(crate) json_mebibytes: u64,
    /// Persistent MQTT sessions.
    pub(crate) fleet_sessions: u64,
    pub(crate) scale_connections: u64,
    pub(crate) scale_subjects: u64,
    /// The stream that is replayed from a cold cache.
    pub(crate) replay_mebibytes: u64,
    /// The server's memory limit meanwhile. Zero means none.
    pub(crate) replay_memory_mebibytes: u64,
}

/// One workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Workload {
    /// Large messages are published and read back.
    Large { replicas: usize },
    /// A large object is put and read back, on R3.
    Object,
    /// Small messages at a steady rate on R3, alone or beside large ones.
    Latency { is_mixed: bool },
    /// The same alone, on a stream that has reached its limit.
    SteadyLatency,
    /// Many publishers that each wait for every ack, on R3.
    Publishers,
    /// Such publishers on one stream.
    Waiting { replicas: usize, clients: u32 },
    /// Compare-and-set on an R3 bucket.
    Updates,
    /// One publisher that waits for every ack, on an R3 memory stream.
    MemoryPublisher,
    /// One waiting publisher and then eight, on R1.
    SharedSyncs,
    /// Workers drain an R3 work queue, one job at a time.
    Workers { is_confirmed: bool },
    /// The same workers take from a large backlog.
    SteadyWorkers,
    /// The same workers get a few jobs.
    QuietQueue,
    /// An unchanged R3 stream and its consumer are declared again and again.
    Declarations,
    /// Short-lived watches of an R3 bucket.
    Watches,
    /// Filtered reads and purges of an event store.
    Events,
    /// Every key of a bucket is overwritten several times.
    Overwrite,
    /// JSON documents in a compressed stream.
    Compressed,
    /// Request and reply with a queue group on three servers.
    Service,
    /// Pipelined publishes, until they are on the devices.
    Write { replicas: usize, setup: Setup, size: u64, subjects: u64 },
    /// A steady load on many R3 streams.
    Spread,
    /// Small messages into 48 R3 streams, pipelined or at a steady rate.
    ManyStreams { is_paced: bool },
    /// A quiet R3 stream, while another one does bulk work.
    Beside(Neighbour),
    /// A step of the driver reads messages that are not cached.
    Cold { step: &'static str },
    /// Very many connections.
    ScaleConnections,
    /// `Events` with a subject for each message.
    ScaleSubjects,
    /// A stream much larger than memory is read from a cold cache.
    ScaleReplay,
}

impl Workload {
    /// Runs the workload on fresh servers.
    pub(crate) fn run(self, launcher: Launcher<'_>, settings: &Settings) -> Result<Vec<Measure>> {
        match self {
            Self::Large { replicas } => Rig::with(launcher, replicas, |rig| storage::large(rig, settings)),
            Self::Object => Rig::with(launcher, 3, |rig| storage::object(rig, settings)),
            Self::Latency { is_mixed } => {
                Rig::with(launcher, 3, |rig| interactive::latency(rig, settings, is_mixed))
            }
            Self::SteadyLatency => Rig::with(launcher, 3, |rig| interactive::steady_latency(rig, settings)),
            Self::Publishers => Rig::with(launcher, 3, |rig| interactive::publishers(rig, settings)),
            Self::Waiting { replicas, clients } => {
                Rig::with(launcher, replicas, |rig| interactive::waiting(rig, settings, clients))
            }
            Self::Updates => Rig::with(launcher, 3, |rig| interactive::updates(rig, settings)),
            Self::MemoryPublisher => {
                Rig::with(launcher, 3, |rig| interactive::memory_publisher(rig, settings))
            }
            Self::SharedSyncs => Rig::with(launcher, 1, |rig| interactive::shared_syncs(rig, settings)),
            Self::Workers { is_confirmed } => {
                Rig::with(launcher, 3, |rig| jobs::backlog(rig, settings, is_confirmed))
            }
            Self::SteadyWorkers => Rig::with(launcher, 3, |rig| jobs::large_backlog(rig, settings)),
            Self::QuietQueue => Rig::with(launcher, 3, |rig| jobs::quiet(rig, settings)),
            Self::Declarations => Rig::with(launcher, 3, |rig| interactive::declarations(rig, settings)),
            Self::Watches => Rig::with(launcher, 3, |rig| interactive::watches(rig, settings)),
            Self::Events => Rig::with(launcher, 1, |rig| storage::events(rig, settings)),
            Self::Overwrite => Rig::with(launcher, 1, |rig| storage::overwrite(rig, settings)),
            Self::Compressed => Rig::with(launcher, 1, |rig| storage::compressed(rig, settings)),
            Self::Service => Rig::with(launcher, 3, |rig| interactive::service(rig, settings)),
            Self::Write { replicas, setup, size, subjects } => {
                Rig::with_setup(launcher, replicas, setup, |rig| disk::write(rig, settings, size, subjects))
            }
            Self::Spread => Rig::with(launcher, 3, |rig| disk::spread(rig, settings)),
            Self::ManyStreams { is_paced } => {
                Rig::with(launcher, 3, |rig| disk::many_streams(rig, settings, is_paced))
            }
            Self::Beside(other) => {
                Rig::with(launcher, 3, |rig| neighbour::quiet_stream(rig, settings, other))
            }
            Self::Cold { step } => Rig::with(launcher, 1, |rig| disk::cold(rig, settings, step)),
            Self::ScaleConnections => scale::connections(launcher, settings),
            Self::ScaleSubjects => Rig::with(launcher, 1, |rig| scale::subjects(rig, settings)),
            Self::ScaleReplay => scale::replay(launcher, settings),
        }
    }
}
