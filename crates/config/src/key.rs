//! One key of the configuration: its names, its section, its text in the manual, and its reload class.

use std::fmt;

/// How a changed option takes effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ReloadClass {
    /// A reload applies it to the running server.
    Hot,
    /// It needs a restart. A reload with such a change is rejected as a whole.
    Restart,
    /// The option is not supported, so a reload and a start both reject it.
    Refused,
}

impl fmt::Display for ReloadClass {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Hot => "hot",
            Self::Restart => "restart",
            Self::Refused => "refused",
        })
    }
}

/// The block that contains a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Section {
    /// The outermost map.
    Top,
    /// `authorization`.
    Authorization,
    /// An entry of `users`.
    User,
    /// `permissions` of a user or a default.
    Permissions,
    /// `publish` or `subscribe` of permissions, as a map.
    SubjectPermission,
    /// `allow_responses`, as a map.
    Responses,
    /// An account.
    Account,
    /// `limits` of an account.
    AccountLimits,
    /// A `tls` block.
    Tls,
    /// An entry of `certs` in a `tls` block.
    Certificate,
    /// An entry of `exports`.
    Export,
    /// An entry of `imports`.
    Import,
    /// `stream` or `service` of an import.
    ImportSource,
    /// A destination of `mappings`, as a map.
    Destination,
    /// `jetstream` of an account.
    AccountJetStream,
    /// `jetstream`.
    JetStream,
    /// `limits` of `jetstream`.
    JetStreamLimits,
    /// `batch` of `jetstream.limits`.
    JetStreamBatch,
    /// `rebalance` of `jetstream`.
    JetStreamRebalance,
    /// `backup` of `jetstream`.
    JetStreamBackup,
    /// `cluster`.
    Cluster,
    /// `authorization` of `cluster` or `gateway`.
    ClusterAuthorization,
    /// `compression`, as a map.
    Compression,
    /// `websocket`.
    WebSocket,
    /// `authorization` of `websocket` or `mqtt`.
    ListenerAuthorization,
    /// `gateway`.
    Gateway,
    /// An entry of `gateways`.
    RemoteGateway,
    /// `leafnodes`.
    Leafnodes,
    /// `authorization` of `leafnodes`.
    LeafAuthorization,
    /// An entry of `users` in `leafnodes.authorization`.
    LeafUser,
    /// An entry of `remotes`.
    LeafRemote,
    /// `jetstream_cluster_migrate` of a remote, as a map.
    LeafMigrate,
    /// `proxy` of a remote.
    LeafProxy,
    /// `mqtt`.
    Mqtt,
    /// `auth_callout`.
    AuthCallout,
    /// `resolver`, as a map.
    Resolver,
    /// `proxies`.
    Proxies,
    /// An entry of `trusted` in `proxies`.
    TrustedProxy,
    /// An entry of `oidc`.
    OidcIssuer,
    /// `oidc` of a user.
    OidcIdentity,
    /// `rate_limit`.
    RateLimit,
    /// `msg_trace`, as a map.
    MessageTrace,
    /// `stamp`, as a map.
    Stamp,
    /// `latency`, as a map.
    Latency,
    /// `ocsp`, as a map.
    Ocsp,
    /// `ocsp_cache`, as a map.
    OcspCache,
    /// `ocsp_peer`, as a map.
    OcspPeer,
}

/// One key of one section.
#[derive(Debug)]
pub struct Key {
    /// The block that contains it.
    pub section: Section,
    /// Its canonical name.
    pub name: &'static str,
    /// Other names for it.
    pub aliases: &'static [&'static str],
    /// Its type, in words.
    pub kind: &'static str,
    /// Its default, in words; empty if there is none.
    pub default: &'static str,
    /// Its reload class; `None` if it has that of its block.
    pub(crate) class: Option<ReloadClass>,
    /// False if this version refuses it.
    pub is_supported: bool,
    /// True if `false`, zero or an empty value is the same as omitting the key.
    pub(crate) is_optional: bool,
    /// Its description in the manual.
    pub summary: &'static str,
}

impl Key {
    /// How a change of this key takes effect. Its block may require a restart in addition.
    pub fn reload_class(&self) -> ReloadClass {
        if !self.is_supported {
            return ReloadClass::Refused;
        }
        self.class.unwrap_or(ReloadClass::Hot)
    }

    /// True if `name` is this key, in any case.
    pub(crate) fn is(&self, name: &str) -> bool {
        self.name.eq_ignore_ascii_case(name)
            || self.aliases.iter().any(|alias| alias.eq_ignore_ascii_case(name))
    }
}

pub(crate) type Aliases = &'static [&'static str];

pub(crate) const HOT: Option<ReloadClass> = Some(ReloadClass::Hot);
pub(crate) const RESTART: Option<ReloadClass> = Some(ReloadClass::Restart);
/// The reload class of the enclosing block.
pub(crate) const BLOCK: Option<ReloadClass> = None;

/// A supported key. `described` has its type, default and summary.
pub(crate) const fn key(
    section: Section,
    name: &'static str,
    aliases: Aliases,
    class: Option<ReloadClass>,
    described: [&'static str; 3],
) -> Key {
    let [kind, default, summary] = described;
    Key { section, name, aliases, kind, default, class, is_supported: true, is_optional: false, summary }
}

/// A key that needs Windows, and is refused.
pub(crate) const fn absent(section: Section, name: &'static str, aliases: Aliases) -> Key {
    Key { is_supported: false, ..optional(section, name, aliases, None, ["", "", ""]) }
}

/// A key that is ignored if its value is `false`, zero or empty.
pub(crate) const fn optional(
    section: Section,
    name: &'static str,
    aliases: Aliases,
    class: Option<ReloadClass>,
    described: [&'static str; 3],
) -> Key {
    Key { is_optional: true, ..key(section, name, aliases, class, described) }
}
