//! Events of the system account, and the envelope of its responses.

mod ocsp;
mod response;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::monitor::{AccountStat, JetStreamVarz, KindCounts};
use crate::optional::is_zero;
use crate::time::Time;

pub use crate::client_info::ClientInfo;
pub use crate::traffic::{DataStats, MsgBytes};
pub use ocsp::{CertInfo, OCSP_PEER_LINK_INVALID_TYPE, OCSP_PEER_REJECT_TYPE, OcspPeerEvent};
pub use response::{ClientRequest, Data, EventFilter, ServerApiResponse, UserInfo, decode_request};

/// `type` of [`ConnectEvent`].
pub const CONNECT_TYPE: &str = "io.nats.server.advisory.v1.client_connect";
/// `type` of [`DisconnectEvent`], which authentication failures use too.
pub const DISCONNECT_TYPE: &str = "io.nats.server.advisory.v1.client_disconnect";
/// `type` of [`AccountConnections`].
pub const ACCOUNT_CONNECTIONS_TYPE: &str = "io.nats.server.advisory.v1.account_connections";

/// Bits of [`ServerInfo::flags`].
pub mod capability {
    /// JetStream is enabled.
    pub const JETSTREAM: u64 = 1;
}

/// The server an event or a response comes from. Sequence and time are those of sending.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[expect(missing_docs, reason = "the fields are the reference's names and say what they are")]
pub struct ServerInfo {
    pub name: String,
    pub host: String,
    pub id: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub cluster: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub domain: String,
    #[serde(rename = "ver")]
    pub version: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub tags: Vec<String>,
    #[serde(skip_serializing_if = "is_zero")]
    pub metadata: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "is_zero")]
    pub feature_flags: BTreeMap<String, bool>,
    pub jetstream: bool,
    /// Bits of [`capability`].
    pub flags: u64,
    pub seq: u64,
    pub time: Time,
}

/// Answer to an identity request, and the only one without an envelope.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServerId {
    /// Name of the server.
    pub name: String,
    /// Host it listens on.
    pub host: String,
    /// Its identity.
    pub id: String,
}

/// Periodic figures of a server, also the answer to a request for them.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct StatszMessage {
    /// Where it comes from.
    pub server: ServerInfo,
    /// The figures.
    pub statsz: ServerStats,
}

/// Figures of a server.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[expect(missing_docs, reason = "the fields are the reference's names and say what they are")]
pub struct ServerStats {
    pub start: Time,
    pub mem: i64,
    pub cores: i32,
    pub cpu: f64,
    pub connections: i64,
    pub total_connections: u64,
    pub active_accounts: i64,
    pub subscriptions: u32,
    pub sent: DataStats,
    pub sent_to_clients: DataStats,
    pub received: DataStats,
    pub received_from_clients: DataStats,
    pub slow_consumers: i64,
    /// Left out while all counts are zero, as are the next three.
    #[serde(skip_serializing_if = "is_zero")]
    pub slow_consumer_stats: KindCounts,
    #[serde(skip_serializing_if = "is_zero")]
    pub stale_connections: i64,
    #[serde(skip_serializing_if = "is_zero")]
    pub stale_connection_stats: KindCounts,
    #[serde(skip_serializing_if = "is_zero")]
    pub stalled_clients: i64,
    #[serde(skip_serializing_if = "is_zero")]
    pub routes: Vec<RouteStat>,
    #[serde(skip_serializing_if = "is_zero")]
    pub gateways: Vec<GatewayStat>,
    #[serde(skip_serializing_if = "is_zero")]
    pub active_servers: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jetstream: Option<JetStreamVarz>,
    #[serde(skip_serializing_if = "is_zero")]
    pub gomemlimit: i64,
    #[serde(skip_serializing_if = "is_zero")]
    pub gomaxprocs: i32,
}

/// Figures of one route.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteStat {
    /// Number of the connection.
    pub rid: u64,
    /// Name of the server at the other end.
    #[serde(skip_serializing_if = "is_zero")]
    pub name: String,
    /// What was sent to it.
    pub sent: DataStats,
    /// What came from it.
    pub received: DataStats,
    /// Bytes waiting to be written.
    pub pending: i64,
}

/// The traffic to and from one other cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GatewayStat {
    /// The ID of the outbound connection.
    pub gwid: u64,
    /// The cluster.
    pub name: String,
    /// Sent on the outbound connection.
    pub sent: DataStats,
    /// Received on all inbound connections.
    pub received: DataStats,
    /// The number of inbound connections.
    pub inbound_connections: i64,
}

/// A client connected.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ConnectEvent {
    /// [`CONNECT_TYPE`].
    #[serde(rename = "type")]
    pub event_type: String,
    /// Identity of the event.
    pub id: String,
    /// When it happened.
    pub timestamp: Time,
    /// Where it comes from.
    pub server: ServerInfo,
    /// Who connected.
    pub client: ClientInfo,
}

impl ConnectEvent {
    /// The event with its type filled in.
    pub fn new(id: String, timestamp: Time, server: ServerInfo, client: ClientInfo) -> Self {
        Self { event_type: CONNECT_TYPE.to_owned(), id, timestamp, server, client }
    }
}

/// A client disconnected, or was refused.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DisconnectEvent {
    /// [`DISCONNECT_TYPE`].
    #[serde(rename = "type")]
    pub event_type: String,
    /// Identity of the event.
    pub id: String,
    /// When it happened.
    pub timestamp: Time,
    /// Where it comes from.
    pub server: ServerInfo,
    /// Who disconnected.
    pub client: ClientInfo,
    /// What the client sent to the server.
    pub sent: DataStats,
    /// What the client received from it.
    pub received: DataStats,
    /// Why the connection ended.
    pub reason: String,
}

/// Connections of an account at one server.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AccountConnections {
    /// [`ACCOUNT_CONNECTIONS_TYPE`].
    #[serde(rename = "type")]
    pub event_type: String,
    /// Identity of the event.
    pub id: String,
    /// When it happened.
    pub timestamp: Time,
    /// Where it comes from.
    pub server: ServerInfo,
    /// The counters.
    #[serde(flatten)]
    pub stat: AccountStat,
}

impl AccountConnections {
    /// The event with its type filled in.
    pub fn new(id: String, timestamp: Time, server: ServerInfo, stat: AccountStat) -> Self {
        Self { event_type: ACCOUNT_CONNECTIONS_TYPE.to_owned(), id, timestamp, server, stat }
    }
}
