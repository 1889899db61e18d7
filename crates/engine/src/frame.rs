//! The protocol between JetStream servers.
//!
//! A frame is a fixed header, a JSON body and binary data. Raft batches have data only. Numbers are
//! little-endian. The header and [`Hello`] keep their form in all versions, so that any two servers can
//! compare their version ranges.
//!
//! | Bytes | Field |
//! |---|---|
//! | 1 | protocol version |
//! | 8 | cluster id |
//! | 4 | sender's node |
//! | 8 | sender's synced WAL position |
//! | 4 | length of the body |

use std::sync::Arc;

use api::ApiError;
use api::jetstream::consumer::ConsumerConfig;
use api::jetstream::stream::StreamInfo;
use bytes::{Buf, BufMut, Bytes};
use serde::{Deserialize, Serialize};

use crate::catalogue::{Amnesia, Node, Profile, ReplicaId};
use crate::identity::Boot;
use crate::request::Itinerary;

/// The version in the header.
pub(crate) const VERSION: u8 = 1;
/// The version that added servers of other clusters. Its frames have the same form, so its header says 1.
pub(crate) const SUPER_CLUSTER_VERSION: u8 = 2;
/// The lowest and highest version that this release supports.
pub(crate) const VERSIONS: (u8, u8) = (VERSION, SUPER_CLUSTER_VERSION);
const HEADER_BYTES: usize = 25;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) cluster: u64,
    pub(crate) from: Node,
    pub(crate) position: u64,
}

impl Header {
    pub(crate) fn encode(&self, body_bytes: usize) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        let mut out = &mut bytes[..];
        out.put_u8(VERSION);
        out.put_u64_le(self.cluster);
        out.put_u32_le(self.from);
        out.put_u64_le(self.position);
        out.put_u32_le(body_bytes as u32);
        bytes
    }
}

/// A frame's body, by the machine that handles it.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Body {
    /// Accepted from any routed server. All other frames need a verified member of the cluster.
    Hello(Box<Hello>),
    Meta(MetaFrame),
    Stream(u64, StreamFrame),
    Api(Box<ApiFrame>),
}

impl Body {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let Ok(bytes) = serde_json::to_vec(self) else { unreachable!("plain data has a JSON form") };
        bytes
    }
}

/// Splits a frame into header, body and data. Returns `None` if it is malformed or of an unknown version.
pub(crate) fn decode(mut frame: Bytes) -> Option<(Header, Option<Body>, Bytes)> {
    if frame.len() < HEADER_BYTES {
        return None;
    }
    let version = frame.get_u8();
    let header =
        Header { cluster: frame.get_u64_le(), from: frame.get_u32_le(), position: frame.get_u64_le() };
    let length = frame.get_u32_le() as usize;
    let body = if length == 0 { None } else { Some(serde_json::from_slice(frame.get(..length)?).ok()?) };
    frame.advance(length);
    (version == VERSION || matches!(body, Some(Body::Hello(_)))).then_some((header, body, frame))
}

/// The periodic heartbeat between two servers. It also carries discovery and admission.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Hello {
    /// Increases with every heartbeat of a process.
    pub(crate) sequence: u64,
    pub(crate) profile: Profile,
    pub(crate) boot_number: u64,
    /// Zero if the sender has not joined a cluster.
    pub(crate) cluster: u64,
    pub(crate) pinned_cluster: Option<u64>,
    pub(crate) node: Node,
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
    /// A meta replica id that the sender can no longer use.
    pub(crate) retired_meta_replica: Option<ReplicaId>,
    pub(crate) leads_meta: bool,
    /// How good the sender's catalogue is for a rescue: last term and index of its log.
    pub(crate) meta_log: (u64, u64),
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
    /// Present while the sender hears the receiver.
    pub(crate) echo: Option<Echo>,
}

/// What the sender of a heartbeat knows about its receiver.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Echo {
    pub(crate) store: u64,
    pub(crate) witness: Option<Boot>,
    /// The sender has checked its own store against the receiver's witness.
    pub(crate) is_verified: bool,
    /// From the meta leader: the receiver's place in the cluster, or why it has none.
    pub(crate) admission: Option<Result<Admission, String>>,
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
}

/// A replica's message to the meta leader. Repeated until the catalogue reflects it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ReplicaReport {
    pub(crate) group: u64,
    /// The assignment version that it refers to.
    pub(crate) version: u32,
    pub(crate) replica: ReplicaId,
    pub(crate) condition: Condition,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Condition {
    /// The group has committed the target membership.
    Settled,
    /// The replica has lost data and needs a new id.
    Retired,
    /// The replica has no leader.
    Stranded(Survivor),
}

/// What a leaderless replica could contribute to a new epoch.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Survivor {
    /// Epoch, last term and last index of its data. `None` if it has no usable data.
    pub(crate) log: Option<(u32, u64, u64)>,
    /// It still has every entry that it has acknowledged under its current id.
    pub(crate) is_intact: bool,
    /// Its voter sets: two during a membership change, none if it has not joined.
    pub(crate) voters: Vec<Vec<ReplicaId>>,
    /// Log index of that membership.
    pub(crate) membership_index: u64,
}

/// Sent by a stream's leader to the servers that have no replica.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct StreamUsage {
    pub(crate) group: u64,
    pub(crate) bytes: u64,
    pub(crate) consumers: i64,
    pub(crate) dead_letter_writers: Vec<Arc<ConsumerConfig>>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum StreamFrame {
    /// Asks for a snapshot. The data describes what the replica already has.
    Fetch { replica: ReplicaId, session: u64 },
    /// The data is one chunk of the snapshot. The first chunk names its place in the log.
    Chunk { session: u64, number: u64, point: Option<SnapshotPoint> },
    /// All chunks before `next` are installed.
    ChunkAck { session: u64, next: u64 },
    /// Asks for messages that are unreadable on the sender.
    RepairRequest { epoch: u32, first: u64, last: u64 },
    /// The data is those messages.
    Repair { epoch: u32 },
    /// The leader's state digest, for a follower at the same index to compare.
    Digest { epoch: u32, index: u64, digest: u64 },
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SnapshotPoint {
    pub(crate) index: u64,
    pub(crate) term: u64,
    /// An encoded `multiraft::Membership`.
    pub(crate) membership: Vec<u8>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ApiFrame {
    /// The data is subject, reply, headers and body. `lengths` are those of the first three.
    Forward { account: Arc<str>, itinerary: Itinerary, lengths: [usize; 3] },
    /// The answer to a `Stage::ListItem`.
    ListItem { list: u64, name: String, info: Result<Box<StreamInfo>, ApiError> },
    /// The answer to a request that the receiver has forwarded to another cluster. The data is reply subject,
    /// headers and body. `lengths` are those of the first two.
    Answer { account: Arc<str>, awaited: Vec<String>, lengths: [usize; 2] },
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: Header = Header { cluster: 7, from: 2, position: 9 };

    fn frame(body: &Body) -> Vec<u8> {
        let body = body.encode();
        [&HEADER.encode(body.len())[..], &body].concat()
    }

    #[test]
    fn a_truncated_frame_is_refused() {
        let whole = frame(&Body::Meta(MetaFrame::Snapshot));
        assert!((0..whole.len()).all(|end| decode(whole[..end].to_vec().into()).is_none()));
        let (header, _, data) = decode([&whole[..], b"data"].concat().into()).unwrap();
        assert_eq!((header, &data[..]), (HEADER, &b"data"[..]));
    }

    #[test]
    fn only_heartbeats_are_read_across_versions() {
        for (body, is_read) in [(Body::Hello(Box::default()), true), (Body::Meta(MetaFrame::Snapshot), false)]
        {
            let mut bytes = frame(&body);
            bytes[0] = VERSION + 1;
            assert_eq!(decode(bytes.into()).is_some(), is_read);
        }
    }
}
