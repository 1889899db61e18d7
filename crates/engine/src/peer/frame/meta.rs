//! Heartbeats, and the frames that the meta machines exchange.

use std::sync::Arc;
use std::time::Duration;

use api::jetstream::consumer::ConsumerConfig;
use api::jetstream::stream::StreamConfig;
use api::monitor::RebalanceInfo;
use multiraft::{GroupId, NodeId};
use serde::{Deserialize, Serialize};

use crate::base::disk_state::DiskState;
use crate::base::room::{Footprint, Room};
use crate::catalogue::{Amnesia, Boot, DurablesChange, Fork, Lineage, Profile, ReplicaId, Sighting};
use crate::directory::ConsumersByTier;
use crate::planning::quorum::FinalLog;
use crate::planning::rebalancing::Offer;

/// The periodic heartbeat between two servers. It also carries discovery and admission.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Hello {
    /// Increases with every heartbeat of a process.
    pub(crate) sequence: u64,
    pub(crate) profile: Profile,
    pub(crate) boot_number: u64,
    /// How long the process has run. Zero from releases that do not say.
    pub(crate) uptime: Duration,
    /// Zero if the sender has not joined a cluster.
    pub(crate) cluster: u64,
    pub(crate) pinned_cluster: Option<u64>,
    pub(crate) node: NodeId,
    pub(crate) is_populated: bool,
    /// The servers in its catalogue that may vote, online or not. Zero from releases that do not count them.
    pub(crate) electorate: usize,
    /// The store that should found the cluster, in the sender's opinion.
    pub(crate) founder: u64,
    /// It has no cluster, and too few of its routes and gateways are connected to rule out an existing one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) lacks_connections: bool,
    /// Accounts whose streams it should not lead, because their leafnode remote is down.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) unlinked_accounts: Vec<String>,
    pub(crate) amnesia: Amnesia,
    /// The runs of its store, until the catalogue has them.
    #[serde(skip_serializing_if = "Lineage::is_empty")]
    pub(crate) lineage: Lineage,
    /// What it knows about the other stores, until it has checked its own against the receiver's answer.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) sightings: Vec<Sighting>,
    /// A meta replica id that the sender can no longer use.
    pub(crate) retired_meta_replica: Option<ReplicaId>,
    pub(crate) leads_meta: bool,
    /// How good the sender's catalogue is for a rescue: last term and index of its log.
    pub(crate) meta_log: (u64, u64),
    /// The epoch of its catalogue. Absent from releases that do not say.
    pub(crate) epoch: Option<u32>,
    /// Its store ends with its pod or machine, so an earlier store under its name cannot return.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_ephemeral: bool,
    /// Its WAL has failed or stalled.
    pub(crate) is_unavailable: bool,
    /// It is shutting down and takes no leaderships.
    pub(crate) is_leaving: bool,
    /// Changes when it stops a leader without a handover, so that sleeping followers wake.
    pub(crate) stopped_leaders: u64,
    /// Replicated streams that it leads.
    pub(crate) leaders: u64,
    pub(crate) memory_used: u64,
    pub(crate) storage_used: u64,
    /// Absent from releases that do not compare clocks.
    pub(crate) clock: Option<ClockReport>,
    pub(crate) disk: DiskState,
    pub(crate) room: Room,
    /// The memory that new replicas may take. Absent from releases that do not say.
    pub(crate) memory_room: Option<u64>,
    /// Present if it has rebalancing enabled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rebalancing: Option<Offer>,
    pub(crate) finalization: Finalization,
    /// Present while the sender hears the receiver.
    pub(crate) echo: Option<Echo>,
}

impl Hello {
    /// Whether its sender is known to have missed a rescue or fork that led to this epoch.
    pub(crate) fn is_before(&self, epoch: u32) -> bool {
        self.epoch.is_some_and(|own| own < epoch)
    }
}

/// Whether a server's settings allow an upgrade to be finalized without a request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Finalization {
    Held,
    /// The server has not yet run for the configured time.
    #[default]
    Early,
    Due,
}

/// The sender's clocks at one moment, in nanoseconds.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct ClockReport {
    pub(crate) monotonic: i64,
    pub(crate) system: i64,
    /// The cluster's time, once a majority has agreed on it.
    pub(crate) agreed: Option<i64>,
}

/// What the sender of a heartbeat knows about its receiver.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Echo {
    pub(crate) store: u64,
    pub(crate) witness: Option<Boot>,
    /// A run in the receiver's sightings that the sender's catalogue contradicts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) fork: Option<Fork>,
    /// The sender has checked its own store against the receiver's witness.
    pub(crate) is_verified: bool,
    /// A time that the receiver's monotonic clock had reached when the sender read its clocks.
    pub(crate) monotonic: Option<i64>,
    /// From the meta leader: the receiver's place in the cluster, or why it has none.
    pub(crate) admission: Option<Result<Admission, String>>,
    /// The version of the sender's list of servers, if that shows the receiver's store as replaced.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) replaced_in: Option<u32>,
    /// From the meta leader: the problem of a stream on the receiver that waits for an administrator.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) waiting_stream: Option<String>,
    /// From the meta leader: the progress of rebalancing in the receiver's cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rebalance: Option<RebalanceInfo>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Admission {
    pub(crate) meta_replica: ReplicaId,
    /// The incarnation that the id was given to.
    pub(crate) incarnation: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum MetaFrame {
    /// Asks for a catalogue snapshot.
    Fetch(ReplicaId),
    /// The data is that snapshot.
    Snapshot,
    Reports(Vec<ReplicaReport>),
    Usage(Vec<StreamUsage>),
    /// From a stream's leader to the meta leader. Repeated until the record has a new version.
    Durables(ReplicaId, DurablesChange),
    /// Asks for samples of the streams that the receiver leads.
    Survey(Survey),
    /// A part of the answer, from the server `leader`.
    Samples {
        round: u64,
        leader: NodeId,
        samples: Vec<StreamSample>,
    },
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Survey {
    pub(crate) meta_leader: NodeId,
    pub(crate) round: u64,
}

/// The facts about a stream that rebalancing needs and only its leader has.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StreamSample {
    pub(crate) group: GroupId,
    /// The assignment version that it refers to.
    pub(crate) version: u32,
    /// Bytes of one replica.
    pub(crate) bytes: u64,
    /// A replica is behind, or differs from the leader.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_lagging: bool,
    /// The group hibernates.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_idle: bool,
    /// A stepdown request has chosen the leader.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_leader_placed: bool,
    /// The leader does not serve, as in an account without JetStream.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_unserved: bool,
}

/// A replica's message to the meta leader. Repeated until the catalogue reflects it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ReplicaReport {
    pub(crate) group: GroupId,
    /// The assignment version that it refers to.
    pub(crate) version: u32,
    pub(crate) replica: ReplicaId,
    pub(crate) condition: Condition,
    /// The leader's configuration if the catalogue has lost it, and the version that it is to get.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) lost_config: Option<(Arc<StreamConfig>, u64)>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Condition {
    /// The group has committed the target membership.
    Settled,
    /// The replica has lost data and needs a new id.
    Retired,
    /// The replica has no leader.
    Stranded(Box<Survivor>),
}

/// What a leaderless replica could contribute to a new epoch.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Survivor {
    /// Epoch, last term and last index of its data. `None` if it has no usable data.
    pub(crate) log: Option<(u32, u64, u64)>,
    /// It still has every entry that it has acknowledged under its current id.
    pub(crate) is_intact: bool,
    /// The end of the log with which it votes while it awaits a snapshot. It has acknowledged no later entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) held_log: Option<(u32, u64, u64)>,
    /// It is intact and knows of no damage, so it could lead. False from releases that do not say.
    #[serde(default)]
    pub(crate) is_sound: bool,
    /// Its voter sets: two during a membership change, none if it has not joined.
    pub(crate) voters: Vec<Vec<ReplicaId>>,
    /// Log index of that membership.
    pub(crate) membership_index: u64,
    /// In a fork: the sequence and timestamp of its last message from before its server started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) before_start: Option<(u64, i64)>,
    /// The replicas whose servers are online for its own.
    #[serde(default)]
    pub(crate) reachable: Vec<ReplicaId>,
    /// Sequence and timestamp of its last message. `None` if it may have entries that it has not applied.
    #[serde(default)]
    pub(crate) last_message: Option<(u64, i64)>,
    /// The id that it had before its store went missing. It still has every entry that it acknowledged under that id.
    #[serde(default)]
    pub(crate) former_id: Option<ReplicaId>,
    /// In a memory stream: its log from before a clean restart. Absent from releases that do not say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) final_log: Option<FinalLog>,
}

/// Sent by a stream's leader to the servers that have no replica.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct StreamUsage {
    pub(crate) group: GroupId,
    pub(crate) bytes: u64,
    pub(crate) footprint: Footprint,
    pub(crate) consumers: i64,
    /// Absent if all consumers are in the stream's tier.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) consumers_by_tier: Option<ConsumersByTier>,
    pub(crate) dead_letter_writers: Vec<Arc<ConsumerConfig>>,
}
