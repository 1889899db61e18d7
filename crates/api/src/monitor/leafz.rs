//! `/leafz`: leafnode connections, and the `leaf` block of `/varz`.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::connz::Proxy;
use crate::duration::nanos;
use crate::optional::{is_zero, null_is_zero};
use crate::query::{Query, QueryError};
use crate::time::Time;

/// The leafnode connections of a server.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Leafz {
    /// The ID of the answering server.
    pub server_id: String,
    /// The time of the answer.
    pub now: Time,
    /// The length of `leafs`.
    pub leafnodes: i64,
    /// The connections.
    #[serde(deserialize_with = "null_is_zero")]
    pub leafs: Vec<LeafInfo>,
}

/// One leafnode connection.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[expect(missing_docs, reason = "the fields have nats-server's names")]
pub struct LeafInfo {
    pub id: u64,
    /// The name of the other server.
    pub name: String,
    /// Whether the answering server is the spoke.
    pub is_spoke: bool,
    #[serde(skip_serializing_if = "is_zero")]
    pub is_isolated: bool,
    /// The local account.
    pub account: String,
    pub ip: String,
    pub port: i32,
    #[serde(skip_serializing_if = "is_zero")]
    pub rtt: String,
    pub in_msgs: i64,
    pub out_msgs: i64,
    pub in_bytes: i64,
    pub out_bytes: i64,
    pub subscriptions: u32,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub subscriptions_list: Vec<String>,
    #[serde(skip_serializing_if = "is_zero")]
    pub compression: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub websocket: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy: Option<Proxy>,
    /// For a dialled connection, `host:port` of the first URL of its remote. A Myelin extension.
    #[serde(skip_serializing_if = "is_zero")]
    pub remote: String,
}

/// The options of a request for leafnodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LeafzOptions {
    /// Lists the subscriptions of each connection.
    pub subscriptions: bool,
    /// Selects the connections of one account.
    pub account: String,
}

impl LeafzOptions {
    /// Reads the options from a query.
    pub fn from_query(query: &Query<'_>) -> Result<Self, QueryError> {
        Ok(Self { subscriptions: query.boolean("subs")?, account: query.text("acc").to_owned() })
    }
}

/// The options of the `leafnodes` block.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[expect(missing_docs, reason = "the fields are named after the options")]
pub struct LeafVarz {
    #[serde(skip_serializing_if = "is_zero")]
    pub host: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub port: i32,
    #[serde(skip_serializing_if = "is_zero")]
    pub auth_timeout: f64,
    #[serde(skip_serializing_if = "is_zero")]
    pub tls_timeout: f64,
    #[serde(skip_serializing_if = "is_zero")]
    pub tls_required: bool,
    #[serde(skip_serializing_if = "is_zero")]
    pub tls_verify: bool,
    #[serde(skip_serializing_if = "is_zero")]
    pub remotes: Vec<RemoteVarz>,
    #[serde(skip_serializing_if = "is_zero")]
    pub tls_ocsp_peer_verify: bool,
    #[serde(with = "nanos", skip_serializing_if = "is_zero")]
    pub write_deadline: Duration,
    #[serde(skip_serializing_if = "is_zero")]
    pub write_timeout: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub tls_cert_not_after: Time,
}

/// The options of a remote, without its credentials.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[expect(missing_docs, reason = "the fields are named after the options")]
pub struct RemoteVarz {
    #[serde(skip_serializing_if = "is_zero")]
    pub local_account: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub tls_timeout: f64,
    #[serde(skip_serializing_if = "is_zero")]
    pub urls: Vec<String>,
    #[serde(skip_serializing_if = "is_zero")]
    pub deny: DenyRules,
    #[serde(skip_serializing_if = "is_zero")]
    pub tls_ocsp_peer_verify: bool,
}

/// The deny lists of a remote.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[expect(missing_docs, reason = "the fields are named after the options")]
pub struct DenyRules {
    #[serde(skip_serializing_if = "is_zero")]
    pub exports: Vec<String>,
    #[serde(skip_serializing_if = "is_zero")]
    pub imports: Vec<String>,
}
