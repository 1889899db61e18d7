//! Every option of the server, typed, with its default.
//!
//! One field per section; a room of the broker receives its section and not the whole.

mod accounts;
mod authorization;
mod backup;
mod cluster;
mod gateway;
mod jetstream;
mod leafnodes;
mod limits;
mod listen;
mod logging;
mod mqtt;
mod ocsp;
mod oidc;
mod tls;
mod trust;
mod websocket;

use std::collections::BTreeMap;
use std::time::Duration;

pub use accounts::{
    Account, AccountLimits, Destination, Export, ExportKind, Import, ImportKind, Latency, Mapping,
    MessageTrace, RESPONSE_THRESHOLD_DEFAULT, ResponseType, Sampling, Stamp,
};
pub use authorization::{
    AuthCallout, Authorization, ConnectionType, Credentials, Permissions, ResponsePermission,
    SubjectPermission, SubjectRule, User,
};
pub(crate) use authorization::{RESPONSES_EXPIRES_DEFAULT, RESPONSES_MAX_DEFAULT};
pub use backup::{
    Backup, BucketUrl, Endpoint, ObjectStorage, Region, SecretSource, ServerSideEncryption,
    StorageCredentials,
};
pub use cluster::{
    Cluster, Compression, RTT_THRESHOLDS_DEFAULT, RouteAuthorization, RoutePermissions, RoutePool, RouteUrl,
    authority,
};
pub(crate) use cluster::{PING_INTERVAL_MAX, POOL_SIZE_DEFAULT};
pub(crate) use gateway::GATEWAY_PING_INTERVAL_MAX;
pub use gateway::{Gateway, RemoteGateway};
pub(crate) use jetstream::count;
pub use jetstream::{
    BatchLimits, Cipher, ExtensionHint, JetStream, JetStreamAccountLimits, JetStreamLimits, Rebalance,
    SyncMode,
};
pub use leafnodes::{
    HttpProxy, LEAFNODE_PORT_DEFAULT, LeafAuthorization, LeafCompression, LeafRemote, LeafUrl, LeafUser,
    Leafnodes,
};
pub use limits::{LameDuck, Limits, RateLimit, WriteTimeout};
pub use listen::{Address, Listen, Monitoring, Port};
pub(crate) use listen::{HOST_DEFAULT, PORT_DEFAULT};
pub use logging::{LogFormat, Logging, SyslogAddress};
pub use mqtt::Mqtt;
pub use ocsp::{Ocsp, OcspCache, OcspMode, OcspPeer};
pub use oidc::{OidcIdentity, OidcIssuer};
pub(crate) use tls::HANDSHAKE_FIRST_FALLBACK_DEFAULT;
pub use tls::{Certificate, CipherSuite, Curve, HandshakeFirst, Tls, TlsVersion};
pub use trust::{CacheResolver, FullResolver, RESOLVER_TIMEOUT_DEFAULT, Resolver, Trust, TrustedOperator};
pub(crate) use trust::{RESOLVER_CACHE_LIMIT_DEFAULT, RESOLVER_INTERVAL_DEFAULT};
pub use websocket::{CookieNames, Origin, WebSocket};

/// The key in `server_metadata` that times the finalization of an upgrade. As an option of its own, it would keep the
/// previous release from starting after a rollback.
pub const FINALIZE_UPGRADE_AFTER: &str = "myelin.dev/finalize-upgrade-after";
/// The key in `server_metadata` that says that the store ends with the server's pod or machine, and never returns.
pub const EPHEMERAL_STORAGE: &str = "myelin.dev/ephemeral-storage";
/// The key in `server_metadata` under which the operator records the hash of the configuration that it has written.
pub const CONFIG_HASH: &str = "k8s-config-hash";
/// Followed by a server's name, the key in `server_metadata` that says where it runs.
pub const LOCATION_PREFIX: &str = "myelin.dev/location.";
const FINALIZE_UPGRADE_AFTER_DEFAULT: Duration = Duration::from_secs(24 * 3600);

/// Name of the account of connections that belong to no configured account.
pub const GLOBAL_ACCOUNT: &str = "$G";
/// Name of the system account unless the configuration names another.
pub const DEFAULT_SYSTEM_ACCOUNT: &str = "$SYS";
/// Failed connection attempts of a link between two log lines.
pub const CONNECT_ERROR_REPORTS_DEFAULT: u32 = 3600;
/// Failed reconnection attempts of a link between two log lines.
pub const RECONNECT_ERROR_REPORTS_DEFAULT: u32 = 1;

/// All options of one server.
#[derive(Debug, Clone, PartialEq)]
pub struct Options {
    /// `server_name`; the broker uses its server id if there is none.
    pub server_name: Option<String>,
    /// `server_tags`, as written.
    pub server_tags: Vec<String>,
    /// `server_metadata`.
    pub server_metadata: BTreeMap<String, String>,
    /// Its entry [`FINALIZE_UPGRADE_AFTER`]; `None` for `never`.
    pub finalize_upgrade_after: Option<Duration>,
    /// The client listener.
    pub listen: Listen,
    /// `tls` of the client listener (and of https monitoring).
    pub tls: Option<Tls>,
    /// `ocsp`.
    pub ocsp: Ocsp,
    /// `ocsp_cache`.
    pub ocsp_cache: OcspCache,
    /// The `websocket` block, if it has a port.
    pub websocket: Option<WebSocket>,
    /// Operator mode.
    pub trust: Trust,
    /// `oidc`.
    pub oidc: Vec<OidcIssuer>,
    /// Public keys in `trusted` of `proxies`.
    pub trusted_proxies: Vec<String>,
    /// The `authorization` block.
    pub authorization: Authorization,
    /// `accounts`, sorted by name. `$G` is never among them; `$SYS` is when it is configured.
    pub accounts: Vec<Account>,
    /// `mappings` of the outermost map: those of account `$G`.
    pub mappings: Vec<Mapping>,
    /// `stamp` of the outermost map: that of account `$G`.
    pub stamp: Option<Stamp>,
    /// `no_auth_user`.
    pub no_auth_user: Option<String>,
    /// `system_account` as configured; see [`Options::system_account_name`] for the one in effect.
    pub system_account: Option<String>,
    /// `no_system_account`.
    pub no_system_account: bool,
    /// The `cluster` block; `None` without one.
    pub cluster: Option<Cluster>,
    /// The `gateway` block, if it has a name and a port.
    pub gateway: Option<Gateway>,
    /// The `leafnodes` block.
    pub leafnodes: Leafnodes,
    /// `default_js_domain`: the domain by account name. A domain may be empty.
    pub default_js_domain: BTreeMap<String, String>,
    /// The `mqtt` block, if it has a port.
    pub mqtt: Option<Mqtt>,
    /// The `jetstream` block; see `enabled`.
    pub jetstream: JetStream,
    /// Log destination, level and form.
    pub logging: Logging,
    /// `http`, `https` and their kin.
    pub monitoring: Monitoring,
    /// Sizes, counts and times that bound a connection.
    pub limits: Limits,
    /// Lame duck times.
    pub lame_duck: LameDuck,
    /// `js_ack_fc_v2` of `feature_flags`: ack and flow control subjects include domain and account hash.
    pub js_ack_fc_v2: bool,
    /// `pid_file`.
    pub pid_file: Option<String>,
    /// `store_dir`, of the outermost map or of `jetstream`. Only JetStream stores; the broker has a default.
    pub store_dir: Option<String>,
    /// `ports_file_dir`.
    pub ports_file_dir: Option<String>,
    /// `connect_error_reports`.
    pub connect_error_reports: u32,
    /// `reconnect_error_reports`.
    pub reconnect_error_reports: u32,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            server_name: None,
            server_tags: Vec::new(),
            server_metadata: BTreeMap::new(),
            finalize_upgrade_after: Some(FINALIZE_UPGRADE_AFTER_DEFAULT),
            listen: Listen::default(),
            tls: None,
            ocsp: Ocsp::default(),
            ocsp_cache: OcspCache::default(),
            websocket: None,
            trust: Trust::default(),
            oidc: Vec::new(),
            trusted_proxies: Vec::new(),
            authorization: Authorization::default(),
            accounts: Vec::new(),
            mappings: Vec::new(),
            stamp: None,
            no_auth_user: None,
            system_account: None,
            no_system_account: false,
            cluster: None,
            gateway: None,
            leafnodes: Leafnodes::default(),
            default_js_domain: BTreeMap::new(),
            mqtt: None,
            jetstream: JetStream::default(),
            logging: Logging::default(),
            monitoring: Monitoring::default(),
            limits: Limits::default(),
            lame_duck: LameDuck::default(),
            js_ack_fc_v2: false,
            pid_file: None,
            store_dir: None,
            ports_file_dir: None,
            connect_error_reports: CONNECT_ERROR_REPORTS_DEFAULT,
            reconnect_error_reports: RECONNECT_ERROR_REPORTS_DEFAULT,
        }
    }
}

impl Options {
    /// The entries of the server metadata with the [`LOCATION_PREFIX`], by server name.
    pub fn locations(&self) -> BTreeMap<String, String> {
        let entries = self.server_metadata.iter();
        entries
            .filter_map(|(key, place)| Some((key.strip_prefix(LOCATION_PREFIX)?.to_owned(), place.clone())))
            .collect()
    }

    /// The system account in effect: the configured one, else `$SYS`, else none with `no_system_account`.
    pub fn system_account_name(&self) -> Option<&str> {
        match &self.system_account {
            Some(name) => Some(name),
            None if self.no_system_account => None,
            None => Some(DEFAULT_SYSTEM_ACCOUNT),
        }
    }

    /// Whether the server accepts routes.
    pub fn has_route_listener(&self) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| cluster.listen.is_some())
    }

    /// The configured cluster name: `cluster.name`, else `gateway.name`.
    pub fn cluster_name(&self) -> Option<&str> {
        let own = self.cluster.as_ref().and_then(|cluster| cluster.name.as_deref());
        own.or_else(|| Some(&self.gateway.as_ref()?.name))
    }

    /// Is there a password or token that is kept in clear? Whoever reads the file then knows it.
    pub fn has_plain_passwords(&self) -> bool {
        let plain = |secret: &crate::Secret| !secret.is_empty() && !secret.is_bcrypt();
        let single = match &self.authorization.credentials {
            Credentials::Token(secret) | Credentials::Single { password: secret, .. } => plain(secret),
            Credentials::Open | Credentials::Users(_) => false,
        };
        single || self.users().any(|(_, user)| plain(&user.password))
    }

    /// The account of that name, if it is configured.
    pub fn account(&self, name: &str) -> Option<&Account> {
        Account::find(&self.accounts, name)
    }

    /// Every user with the name of its account: those of `authorization` (account `$G`), then those of `accounts`.
    pub fn users(&self) -> impl Iterator<Item = (&str, &User)> {
        let global = self.authorization.users().iter().map(|user| (GLOBAL_ACCOUNT, user));
        let others = self
            .accounts
            .iter()
            .flat_map(|account| account.users.iter().map(|user| (account.name.as_str(), user)));
        global.chain(others)
    }

    /// True if a client may connect to `$G` without credentials although users exist: the system account is the only
    /// account and there is no `authorization` block. As soon as that block exists, or another account does, this is
    /// false, so that the system account never opens a server. The reference server still tells such clients that
    /// authorization is required.
    pub fn has_open_global_account(&self) -> bool {
        !self.authorization.is_configured
            && !self.trust.is_enabled()
            && self.oidc.is_empty()
            && self.no_auth_user.is_none()
            && self.accounts.iter().all(|account| Some(account.name.as_str()) == self.system_account_name())
    }

    /// Whether the client port only announces TLS, which a proxy in front of it terminates: `allow_non_tls`, and a `tls`
    /// block that has no certificate and demands nothing of a handshake.
    pub fn is_tls_at_proxy(&self) -> bool {
        let is_unused = |tls: &Tls| {
            tls.certificates.is_empty()
                && !tls.verify
                && tls.pinned_certs.is_empty()
                && tls.handshake_first == HandshakeFirst::Off
        };
        self.listen.allow_non_tls && self.tls.as_ref().is_some_and(is_unused)
    }

    /// The longest CONNECT of a client: `max_connect_line`, or its default.
    pub fn max_connect_line(&self) -> u32 {
        const WITH_TOKEN: u32 = 64 << 10;
        let line = self.limits.max_control_line;
        let has_tokens =
            self.trust.is_enabled() || self.authorization.callout.is_some() || !self.oidc.is_empty();
        let is_lowered = line < Limits::default().max_control_line;
        self.limits
            .max_connect_line
            .unwrap_or_else(|| if has_tokens && !is_lowered { line.max(WITH_TOKEN) } else { line })
    }

    /// True if a connection must present credentials: there are some, and neither `no_auth_user` nor
    /// [`Options::has_open_global_account`] lets it in without.
    pub fn is_auth_required(&self) -> bool {
        let has_credentials = self.authorization.credentials != Credentials::Open
            || self.authorization.callout.is_some()
            || self.trust.is_enabled()
            || !self.oidc.is_empty()
            || self.users().next().is_some();
        has_credentials && self.no_auth_user.is_none() && !self.has_open_global_account()
    }

    /// Time a client has to send its CONNECT: as configured, else 2 s, or the TLS timeout and one second more.
    pub fn auth_timeout(&self) -> Duration {
        authorization::effective_timeout(self.authorization.timeout, self.tls.as_ref())
    }
}
