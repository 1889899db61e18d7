//! `/gatewayz`: connections to other clusters. Also the gateway's section of `/varz`.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::connz::{ConnInfo, SubDetail};
use crate::duration::nanos;
use crate::optional::{is_zero, null_is_zero};
use crate::query::{Query, QueryError};
use crate::time::Time;

/// All gateway connections of a server.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Gatewayz {
    /// The answering server.
    pub server_id: String,
    /// When the page was made.
    pub now: Time,
    /// The name of the server's gateway.
    #[serde(skip_serializing_if = "is_zero")]
    pub name: String,
    /// The advertised host.
    #[serde(skip_serializing_if = "is_zero")]
    pub host: String,
    /// The advertised port.
    #[serde(skip_serializing_if = "is_zero")]
    pub port: i32,
    /// The connection to each other cluster.
    #[serde(deserialize_with = "null_is_zero")]
    pub outbound_gateways: BTreeMap<String, RemoteGatewayz>,
    /// The connections from each other cluster.
    #[serde(deserialize_with = "null_is_zero")]
    pub inbound_gateways: BTreeMap<String, Vec<RemoteGatewayz>>,
}

/// One gateway connection.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RemoteGatewayz {
    /// Whether the connection is outbound and the configuration lists its cluster.
    pub configured: bool,
    /// Addresses and counters. `name` is the peer's server ID.
    pub connection: ConnInfo,
    /// Interest by account, if requested.
    #[serde(skip_serializing_if = "is_zero")]
    pub accounts: Vec<AccountGatewayz>,
}

/// One account on a gateway connection.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AccountGatewayz {
    /// The account.
    pub name: String,
    /// `Optimistic`, `Transitioning` or `Interest-Only`.
    pub interest_mode: String,
    /// Subjects that an optimistic peer has declined.
    #[serde(skip_serializing_if = "is_zero")]
    pub no_interest_count: i64,
    /// The number of declined subjects at which an optimistic peer switches to interest-only mode.
    #[serde(skip_serializing_if = "is_zero")]
    pub interest_only_threshold: i64,
    /// Subscriptions of the other cluster, including queue groups.
    #[serde(skip_serializing_if = "is_zero")]
    pub num_subs: i64,
    /// Queue groups of the other cluster.
    #[serde(skip_serializing_if = "is_zero")]
    pub num_queue_subs: i64,
    /// The subjects, if requested.
    #[serde(skip_serializing_if = "is_zero")]
    pub subscriptions_list: Vec<String>,
    /// The subscriptions, if requested.
    #[serde(skip_serializing_if = "is_zero")]
    pub subscriptions_list_detail: Vec<SubDetail>,
}

/// The options of `/gatewayz`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GatewayzOptions {
    /// Only this cluster.
    pub name: String,
    /// List accounts.
    pub accounts: bool,
    /// List only this account.
    pub account_name: String,
    /// List the subjects of each listed account.
    pub subscriptions: bool,
    /// List the subscriptions of each listed account.
    pub subscriptions_detail: bool,
}

impl GatewayzOptions {
    /// Reads the options from a query.
    pub fn from_query(query: &Query<'_>) -> Result<Self, QueryError> {
        let accounts = query.boolean("accs")?;
        let (subscriptions, subscriptions_detail) = query.subscriptions()?;
        Ok(Self {
            name: query.text("gw_name").to_owned(),
            accounts,
            account_name: query.text("acc_name").to_owned(),
            subscriptions: subscriptions && !subscriptions_detail,
            subscriptions_detail,
        })
    }
}

/// The `gateway` block in `/varz`. Empty without one.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[expect(missing_docs, reason = "the fields are named after the options")]
pub struct GatewayVarz {
    #[serde(skip_serializing_if = "is_zero")]
    pub name: String,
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
    pub advertise: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub connect_retries: i64,
    #[serde(skip_serializing_if = "is_zero")]
    pub gateways: Vec<RemoteGatewayVarz>,
    #[serde(skip_serializing_if = "is_zero")]
    pub reject_unknown: bool,
    #[serde(with = "nanos", skip_serializing_if = "is_zero")]
    pub write_deadline: Duration,
    #[serde(skip_serializing_if = "is_zero")]
    pub write_timeout: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub tls_cert_not_after: Time,
}

/// An entry of `gateways` in `/varz`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RemoteGatewayVarz {
    /// The cluster.
    pub name: String,
    /// The TLS timeout in seconds, if the entry has its own `tls` block.
    #[serde(skip_serializing_if = "is_zero")]
    pub tls_timeout: f64,
    /// Configured and gossiped `host:port` addresses.
    #[serde(skip_serializing_if = "is_zero")]
    pub urls: Vec<String>,
}
