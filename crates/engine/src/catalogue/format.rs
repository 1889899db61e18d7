//! Catalogue commands and snapshots as JSON. Both are rare, and a person may need to read them.
//!
//! Version 1 has no servers and no assignments: its streams belong to the standalone server. A finalization, and
//! every snapshot after it, carries the cluster version instead, so that an older release refuses the store.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::{Arc, LazyLock};

use api::jetstream::stream::StreamConfig;
use bytes::Bytes;
use jetstream::{ClusterVersion, Feature};
use multiraft::{GroupId, NodeId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::abandoned::{Abandoned, AbandonedConsumer};
use super::assignment::{Assignment, ReplicaId};
use super::backup_claim::BackupClaim;
use super::durables::{Durables, DurablesChange};
use super::lineage::Lineage;
use super::servers::{Amnesia, Profile, Ranking, Servers};

const VERSION: u32 = 2;
const VERSION_MAX: u32 = ClusterVersion::LATEST.0 as u32;

/// A stream as the catalogue records it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Asset {
    pub(crate) account: Arc<str>,
    /// Its Raft group. Never reused, so a recreated stream is a different one.
    pub(crate) group: GroupId,
    /// Creation time in Unix nanoseconds.
    pub(crate) created: i64,
    pub(crate) config: Arc<StreamConfig>,
    /// Incremented by every update.
    #[serde(default)]
    pub(crate) config_version: u64,
    #[serde(default = "standalone", skip_serializing_if = "is_standalone")]
    pub(crate) assignment: Arc<Assignment>,
    /// `None` if it needs no record, or is older than the feature and has had no durable since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) durables: Option<Arc<Durables>>,
    /// The `config_version` at the cluster's first finalization, if the stream had sources then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) early_config_version: Option<u64>,
}

impl Asset {
    /// For a stream that has applied this `config_version`: how many more updates it has had than the catalogue knows.
    /// `None` unless a rescue or a fork has skipped versions since then.
    pub(crate) fn lost_updates(&self, applied: u64) -> Option<u64> {
        let gap = u64::from(super::assignment::RESCUE_GAP);
        let has_skipped = self.config_version.saturating_sub(applied) > gap / 2;
        has_skipped.then(|| (applied % gap).saturating_sub(self.config_version % gap))
    }

    /// Two histories of a cluster may have given the same group number to different streams.
    pub(crate) fn is_same_stream(&self, other: &Self) -> bool {
        (self.created, &self.account, &self.config.name)
            == (other.created, &other.account, &other.config.name)
    }
}

/// The assignment that all streams of a standalone server share.
pub(crate) fn standalone() -> Arc<Assignment> {
    static SHARED: LazyLock<Arc<Assignment>> = LazyLock::new(Arc::default);
    Arc::clone(&SHARED)
}

fn is_standalone(assignment: &Arc<Assignment>) -> bool {
    *assignment == standalone()
}

/// A change to the catalogue.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Command {
    Create(Arc<Asset>),
    Update {
        account: Arc<str>,
        config: Arc<StreamConfig>,
        #[serde(default)]
        assignment: Option<Arc<Assignment>>,
    },
    Delete {
        account: Arc<str>,
        name: Box<str>,
    },
    /// Takes a group number for a stream that is being restored.
    Reserve {
        group: GroupId,
    },
    Assign {
        group: GroupId,
        assignment: Arc<Assignment>,
    },
    RecordDurables(DurablesChange),
    /// Records consumers that have to be deleted from the origins of mirrors and sources.
    AbandonConsumers {
        account: Arc<str>,
        consumers: Vec<AbandonedConsumer>,
    },
    /// Forgets such consumers, because they are gone or in use again.
    ForgetConsumers {
        account: Arc<str>,
        consumers: Vec<AbandonedConsumer>,
    },
    /// Adds or updates a server, and gives new ids to the replicas that it has lost.
    Register {
        node: NodeId,
        profile: Box<Profile>,
        /// Applies if the profile has a new incarnation.
        amnesia: Amnesia,
        /// The server whose name and replicas it takes over.
        replaces: Option<NodeId>,
        #[serde(default, skip_serializing_if = "Lineage::is_empty")]
        lineage: Lineage,
    },
    RemoveServer {
        node: NodeId,
        at: i64,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_offline: bool,
    },
    ReadmitServer {
        node: NodeId,
    },
    /// Records an evacuation.
    MarkEvacuated {
        node: NodeId,
    },
    /// Makes a server one of the meta voters.
    PromoteServer {
        node: NodeId,
    },
    /// Changes the meta voters.
    RankServers(Ranking),
    /// Replaces the claim to the backup directory.
    ClaimBackup(BackupClaim),
    /// Activates a cluster version for good.
    Finalize(ClusterVersion),
    /// Gives a server a new id in the meta group.
    ReplaceMetaReplica {
        node: NodeId,
    },
}

/// The meta group's Raft state at a snapshot, saved atomically with it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct RaftState {
    pub(crate) replica: ReplicaId,
    pub(crate) term: u64,
    /// An encoded `multiraft::Membership`.
    pub(crate) membership: Vec<u8>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Snapshot {
    pub(super) applied: u64,
    pub(super) next_group: GroupId,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) lost: BTreeSet<GroupId>,
    #[serde(default)]
    pub(super) skipped: Vec<Range<GroupId>>,
    #[serde(default)]
    pub(super) servers: Servers,
    #[serde(default, skip_serializing_if = "Abandoned::is_empty")]
    pub(super) abandoned: Abandoned,
    #[serde(default, skip_serializing_if = "BackupClaim::is_unused")]
    pub(super) backup: BackupClaim,
    #[serde(default)]
    pub(super) raft: Option<RaftState>,
    pub(super) streams: Vec<Arc<Asset>>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum DecodeError {
    #[error("damaged catalogue record: {0}")]
    Syntax(#[from] serde_json::Error),
    #[error("catalogue record of version {0}; this server reads versions up to {VERSION_MAX}, so upgrade it")]
    Version(u32),
}

#[derive(Serialize, Deserialize)]
struct Envelope<T> {
    version: u32,
    #[serde(flatten)]
    content: T,
}

pub(super) fn encode<T: Serialize>(content: T, finalized: Option<ClusterVersion>) -> Bytes {
    let version = finalized.map_or(VERSION, |version| version.0.into());
    let bytes = serde_json::to_vec(&Envelope { version, content });
    let Ok(bytes) = bytes else { unreachable!("plain data has a JSON form") };
    bytes.into()
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    #[derive(Deserialize)]
    struct Header {
        version: u32,
    }
    let Header { version } = serde_json::from_slice(bytes)?;
    if !(1..=VERSION_MAX).contains(&version) {
        return Err(DecodeError::Version(version));
    }
    Ok(serde_json::from_slice::<Envelope<T>>(bytes)?.content)
}

impl Command {
    /// The feature that the meta leader needs to propose it. A finalization checks the servers itself.
    pub(crate) fn feature(&self) -> Option<Feature> {
        match self {
            Self::Create(_)
            | Self::RecordDurables(_)
            | Self::AbandonConsumers { .. }
            | Self::ForgetConsumers { .. }
            | Self::PromoteServer { .. }
            | Self::MarkEvacuated { .. }
            | Self::RankServers(_)
            | Self::Update { .. }
            | Self::Delete { .. }
            | Self::Reserve { .. }
            | Self::Assign { .. }
            | Self::Register { .. }
            | Self::ReadmitServer { .. }
            | Self::ReplaceMetaReplica { .. }
            | Self::ClaimBackup(_)
            | Self::RemoveServer { .. }
            | Self::Finalize(_) => None,
        }
    }

    pub(crate) fn encode(&self) -> Bytes {
        encode(self, if let Self::Finalize(version) = self { Some(*version) } else { None })
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        decode(bytes)
    }
}
