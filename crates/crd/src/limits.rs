//! Connection and traffic limits, shared by inline accounts, NatsAccounts and NatsUsers.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use crate::common::Size;

/// Connection and traffic limits of an account.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Limits {
    /// Maximum number of connections. The operator's own connection counts as one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 10_000_000))]
    pub max_connections: Option<i64>,
    /// Maximum number of leafnode connections, which maxConnections does not count. 0 admits none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 10_000_000))]
    pub max_leafnodes: Option<i64>,
    /// Maximum number of subscriptions per connection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 100_000_000))]
    pub max_subscriptions: Option<i64>,
    /// Maximum message size, in bytes or as a quantity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_payload: Option<Size>,
    /// Publish rate of the whole account, on each server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate_limit: Option<RateLimit>,
}

/// A publish rate limit. Faster publishers are slowed down, not disconnected.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct RateLimit {
    /// Messages per second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000_000))]
    pub messages: Option<i64>,
    /// Bytes per second, as a number or a quantity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<Size>,
}
