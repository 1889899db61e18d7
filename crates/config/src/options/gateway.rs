//! The `gateway` block.

use std::time::Duration;

use super::authorization::effective_timeout;
use super::cluster::{RouteAuthorization, RouteUrl};
use super::limits::WriteTimeout;
use super::listen::Address;
use super::tls::Tls;

/// Longest `ping_interval` of a gateway.
pub(crate) const GATEWAY_PING_INTERVAL_MAX: Duration = Duration::from_secs(15);

/// The `gateway` block.
#[derive(Debug, Clone, PartialEq)]
pub struct Gateway {
    /// `name`, which is also the cluster's name.
    pub name: String,
    /// `listen`, or `host` and `port`.
    pub listen: Address,
    /// `authorization`: required of incoming gateways, and presented to discovered ones.
    pub authorization: RouteAuthorization,
    /// `tls` of the listener, and of remotes without their own.
    pub tls: Option<Tls>,
    /// `advertise`: `host` or `host:port`, as written.
    pub advertise: Option<String>,
    /// `connect_retries` for discovered gateways.
    pub connect_retries: u32,
    /// `connect_backoff`.
    pub connect_backoff: bool,
    /// `reject_unknown_cluster`: refuse clusters that `gateways` does not list.
    pub reject_unknown: bool,
    /// `gateways`. The list may include this cluster itself.
    pub remotes: Vec<RemoteGateway>,
    /// `ping_interval`. `None` uses the server's.
    pub ping_interval: Option<Duration>,
    /// `ping_max`. `None` uses the server's.
    pub ping_max: Option<u32>,
    /// `write_deadline`. `None` uses the server's.
    pub write_deadline: Option<Duration>,
    /// `write_timeout`.
    pub write_timeout: WriteTimeout,
}

impl Gateway {
    /// A block with only a name and an address.
    pub fn new(name: String, listen: Address) -> Self {
        Self {
            name,
            listen,
            authorization: RouteAuthorization::default(),
            tls: None,
            advertise: None,
            connect_retries: 0,
            connect_backoff: false,
            reject_unknown: false,
            remotes: Vec::new(),
            ping_interval: None,
            ping_max: None,
            write_deadline: None,
            write_timeout: WriteTimeout::Default,
        }
    }

    /// Time for a gateway to authenticate: as configured, else the TLS timeout plus 1 s, else 2 s.
    pub fn auth_timeout(&self) -> Duration {
        effective_timeout(self.authorization.timeout, self.tls.as_ref())
    }

    /// `ping_interval` in effect, given the server's: never above 15 s.
    pub fn effective_ping_interval(&self, global: Duration) -> Duration {
        self.ping_interval.unwrap_or(global).min(GATEWAY_PING_INTERVAL_MAX)
    }
}

/// An entry of `gateways`.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct RemoteGateway {
    /// `name` of the other cluster.
    pub name: String,
    /// `url` and `urls`. Never empty.
    pub urls: Vec<RouteUrl>,
    /// `tls`. `None` uses the block's.
    pub tls: Option<Tls>,
}
