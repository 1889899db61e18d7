//! The `leafnodes` block.

use std::fmt;
use std::time::Duration;

use super::GLOBAL_ACCOUNT;
use super::authorization::effective_timeout;
use super::cluster::{Compression, RTT_THRESHOLDS_DEFAULT, RouteUrl};
use super::limits::WriteTimeout;
use super::listen::Address;
use super::tls::Tls;
use crate::Secret;

/// Port of a remote's URL that names none.
pub const LEAFNODE_PORT_DEFAULT: u16 = 7422;

const RECONNECT_DEFAULT: Duration = Duration::from_secs(1);
const DIAL_TIMEOUT_DEFAULT: Duration = Duration::from_secs(1);
const FIRST_INFO_TIMEOUT_DEFAULT: Duration = Duration::from_secs(1);

/// The `leafnodes` block. The default has no listener and no remotes.
#[derive(Debug, Clone, PartialEq)]
pub struct Leafnodes {
    /// `listen`, or `host` and `port`.
    pub listen: Option<Address>,
    /// `authorization` of incoming leafnodes.
    pub authorization: LeafAuthorization,
    /// `tls` of the listener.
    pub tls: Option<Tls>,
    /// `advertise`: `host` or `host:port`, as written.
    pub advertise: Option<String>,
    /// `no_advertise`: do not tell leafnodes the addresses of the other servers.
    pub no_advertise: bool,
    /// `min_version` as major, minor and patch.
    pub min_version: Option<[u32; 3]>,
    /// `compression` of incoming leafnodes.
    pub compression: LeafCompression,
    /// `isolate_leafnode_interest`: do not pass interest from one leafnode to another.
    pub isolate: bool,
    /// `reconnect`: the delay between attempts to reach a remote.
    pub reconnect: Duration,
    /// `dial_timeout`.
    pub dial_timeout: Duration,
    /// `ping_interval`. `None` uses the server's.
    pub ping_interval: Option<Duration>,
    /// `ping_max`. `None` uses the server's.
    pub ping_max: Option<u32>,
    /// `write_deadline`. `None` uses the server's.
    pub write_deadline: Option<Duration>,
    /// `write_timeout`.
    pub write_timeout: WriteTimeout,
    /// `remotes`, including disabled ones.
    pub remotes: Vec<LeafRemote>,
}

impl Default for Leafnodes {
    fn default() -> Self {
        Self {
            listen: None,
            authorization: LeafAuthorization::default(),
            tls: None,
            advertise: None,
            no_advertise: false,
            min_version: None,
            compression: LeafCompression::default(),
            isolate: false,
            reconnect: RECONNECT_DEFAULT,
            dial_timeout: DIAL_TIMEOUT_DEFAULT,
            ping_interval: None,
            ping_max: None,
            write_deadline: None,
            write_timeout: WriteTimeout::Default,
            remotes: Vec::new(),
        }
    }
}

impl Leafnodes {
    /// Time for a leafnode to authenticate: as configured, else the TLS timeout plus 1 s, else 2 s.
    pub fn auth_timeout(&self) -> Duration {
        effective_timeout(self.authorization.timeout, self.tls.as_ref())
    }
}

/// `compression` of a leafnode connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeafCompression {
    /// The mode.
    pub mode: Compression,
    /// As [`super::Cluster::rtt_thresholds`].
    pub rtt_thresholds: Vec<Duration>,
}

impl Default for LeafCompression {
    fn default() -> Self {
        Self { mode: Compression::S2Auto, rtt_thresholds: RTT_THRESHOLDS_DEFAULT.to_vec() }
    }
}

/// `authorization` of the listener. Without `username`, `nkey` and `users`, the server's own users apply.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LeafAuthorization {
    /// `user`; empty for none.
    pub username: String,
    /// `password`, plain or bcrypt.
    pub password: Secret,
    /// `nkey`: a public user key.
    pub nkey: Option<String>,
    /// `account` of the single user or nkey, or of leafnodes that need no credentials.
    pub account: Option<String>,
    /// `users`.
    pub users: Vec<LeafUser>,
    /// `timeout`; see [`Leafnodes::auth_timeout`].
    pub timeout: Option<Duration>,
    /// `proxy_required`.
    pub proxy_required: bool,
}

/// An entry of `users` in the listener's `authorization`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LeafUser {
    /// `user`.
    pub username: String,
    /// `password`, plain or bcrypt.
    pub password: Secret,
    /// `account`. `None` is the global account.
    pub account: Option<String>,
    /// `proxy_required`.
    pub proxy_required: bool,
}

/// A URL of a remote. It is displayed without credentials, since a user name alone is a token.
#[derive(Clone, PartialEq, Eq)]
pub struct LeafUrl {
    /// Scheme in lower case, credentials, host and port.
    pub address: RouteUrl,
    /// The path, without a trailing slash. Only WebSocket URLs use it.
    pub path: String,
}

impl LeafUrl {
    /// Whether the scheme is `ws` or `wss`.
    pub fn is_websocket(&self) -> bool {
        matches!(self.address.scheme.as_str(), "ws" | "wss")
    }

    /// Whether the scheme is `tls` or `wss`.
    pub fn requires_tls(&self) -> bool {
        matches!(self.address.scheme.as_str(), "tls" | "wss")
    }
}

impl fmt::Display for LeafUrl {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}://{}{}", self.address.scheme, self.address.authority(), self.path)
    }
}

impl fmt::Debug for LeafUrl {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{self}")
    }
}

/// An entry of `remotes`.
#[derive(Debug, Clone, PartialEq)]
pub struct LeafRemote {
    /// `url` or `urls`. Never empty; either all or none are WebSocket URLs.
    pub urls: Vec<LeafUrl>,
    /// The local `account`.
    pub account: String,
    /// `credentials`: the path of a creds file, with `~` and environment variables expanded.
    pub credentials: Option<String>,
    /// `nkey`: a user seed.
    pub nkey: Option<Secret>,
    /// `tls`.
    pub tls: Option<Tls>,
    /// `hub`: this server is the hub although it dials.
    pub hub: bool,
    /// `deny_imports`.
    pub deny_imports: Vec<String>,
    /// `deny_exports`.
    pub deny_exports: Vec<String>,
    /// `no_randomize`: try the URLs in order.
    pub no_randomize: bool,
    /// `ws_compression`.
    pub ws_compression: bool,
    /// `ws_no_masking`.
    pub ws_no_masking: bool,
    /// `jetstream_cluster_migrate`: give up leaderships once the remote has been unreachable for this long.
    pub migrate_after: Option<Duration>,
    /// `isolate_leafnode_interest`.
    pub isolate: bool,
    /// `request_isolation`: ask the hub not to send the interest of other leafnodes.
    pub request_isolation: bool,
    /// `compression`.
    pub compression: LeafCompression,
    /// `first_info_timeout`.
    pub first_info_timeout: Duration,
    /// `dial_timeout`. `None` uses the block's.
    pub dial_timeout: Option<Duration>,
    /// `disabled`.
    pub disabled: bool,
    /// `proxy`.
    pub proxy: Option<HttpProxy>,
    /// `ignore_discovered_servers`.
    pub ignore_discovered_servers: bool,
    /// `trust_stamps`.
    pub trust_stamps: bool,
}

impl Default for LeafRemote {
    fn default() -> Self {
        Self {
            urls: Vec::new(),
            account: GLOBAL_ACCOUNT.into(),
            credentials: None,
            nkey: None,
            tls: None,
            hub: false,
            deny_imports: Vec::new(),
            deny_exports: Vec::new(),
            no_randomize: false,
            ws_compression: false,
            ws_no_masking: false,
            migrate_after: None,
            isolate: false,
            request_isolation: false,
            compression: LeafCompression::default(),
            first_info_timeout: FIRST_INFO_TIMEOUT_DEFAULT,
            dial_timeout: None,
            disabled: false,
            proxy: None,
            ignore_discovered_servers: false,
            trust_stamps: false,
        }
    }
}

impl LeafRemote {
    /// Whether both entries describe the same remote: URLs, account and identity are equal.
    pub fn is_same_remote(&self, other: &Self) -> bool {
        (&self.urls, &self.account, &self.credentials, &self.nkey)
            == (&other.urls, &other.account, &other.credentials, &other.nkey)
    }
}

/// `proxy` of a remote: an HTTP proxy that supports CONNECT.
#[derive(Debug, Clone, PartialEq)]
pub struct HttpProxy {
    /// `url`, with the scheme `http` or `https`. It carries `username` and `password`.
    pub url: RouteUrl,
    /// `timeout`. `None` uses the dial timeout.
    pub timeout: Option<Duration>,
    /// `tls`, for an `https` URL.
    pub tls: Option<Tls>,
}
