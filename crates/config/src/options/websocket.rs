//! The `websocket` block.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use super::authorization::{AUTH_TIMEOUT_DEFAULT, Credentials};
use super::listen::Address;
use super::tls::Tls;

/// Long enough for a slow mobile connection.
const HANDSHAKE_TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

/// The WebSocket listener.
#[derive(Debug, Clone, PartialEq)]
pub struct WebSocket {
    /// `listen`, or `host` and `port`.
    pub listen: Address,
    /// `advertise`: `host` or `host:port`, as written.
    pub advertise: Option<String>,
    /// `tls`. `None` requires `no_tls`.
    pub tls: Option<Tls>,
    /// `no_tls`. It has no effect if `tls` is set.
    pub no_tls: bool,
    /// `same_origin`.
    pub same_origin: bool,
    /// `allowed_origins`.
    pub allowed_origins: Vec<Origin>,
    /// `handshake_timeout`; see [`Self::effective_handshake_timeout`].
    pub handshake_timeout: Option<Duration>,
    /// `compression`: offer permessage-deflate.
    pub compression: bool,
    /// User or token of the block's own `authorization`. `Open` uses the server's. Never `Users`.
    pub credentials: Credentials,
    /// `timeout` of the block's own `authorization`; see [`Self::effective_auth_timeout`].
    pub auth_timeout: Option<Duration>,
    /// `no_auth_user`, which overrides the server's.
    pub no_auth_user: Option<String>,
    /// Cookies that supply credentials.
    pub cookies: CookieNames,
    /// `headers` to add to the upgrade response.
    pub headers: BTreeMap<String, String>,
    /// `ping_interval`. `None` uses the server's.
    pub ping_interval: Option<Duration>,
    /// `console`: serve the web console.
    pub console: bool,
}

impl WebSocket {
    /// A block with only an address.
    pub fn new(listen: Address) -> Self {
        Self {
            listen,
            advertise: None,
            tls: None,
            no_tls: false,
            same_origin: false,
            allowed_origins: Vec::new(),
            handshake_timeout: None,
            compression: false,
            credentials: Credentials::Open,
            auth_timeout: None,
            no_auth_user: None,
            cookies: CookieNames::default(),
            headers: BTreeMap::new(),
            ping_interval: None,
            console: false,
        }
    }

    /// Time for the TLS handshake and the upgrade request together.
    pub fn effective_handshake_timeout(&self) -> Duration {
        self.handshake_timeout.unwrap_or(HANDSHAKE_TIMEOUT_DEFAULT)
    }

    /// Whether `allowed_origins` has the origin in this `Origin` header.
    pub fn lists(&self, origin: &str) -> bool {
        Origin::parse(origin).is_some_and(|origin| self.allowed_origins.contains(&origin))
    }

    /// Time for a client to send CONNECT, given the `timeout` of the server's `authorization`.
    pub fn effective_auth_timeout(&self, server: Option<Duration>) -> Duration {
        self.auth_timeout.or(server).unwrap_or(AUTH_TIMEOUT_DEFAULT)
    }
}

/// Names of the cookies that supply credentials missing from CONNECT.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CookieNames {
    /// `jwt_cookie`.
    pub jwt: Option<String>,
    /// `user_cookie`.
    pub user: Option<String>,
    /// `pass_cookie`.
    pub password: Option<String>,
    /// `token_cookie`.
    pub token: Option<String>,
}

/// A web origin (RFC 6454).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Origin {
    /// Lower-case scheme: `http`, `https`, or that of an installed app or a browser extension.
    pub scheme: String,
    /// Lower-case host, without brackets. For other schemes than HTTP's, the whole authority.
    pub host: String,
    /// The port, or the scheme's default. 0 for other schemes than HTTP's.
    pub port: u16,
}

impl Origin {
    /// Parses an absolute URL. A path is ignored.
    pub fn parse(text: &str) -> Option<Self> {
        let (scheme, authority, _) = jwt::split_url(text)?;
        let scheme = scheme.to_ascii_lowercase();
        match scheme.as_str() {
            "http" | "https" => Self::from_authority(scheme == "https", authority),
            // These are addresses of the server, which no page has as its origin.
            "ws" | "wss" | "nats" | "tls" => None,
            _ => Some(Self { scheme, host: authority.to_ascii_lowercase(), port: 0 }),
        }
    }

    fn is_http(&self) -> bool {
        matches!(self.scheme.as_str(), "http" | "https")
    }

    /// Whether this is a site on the browser's own machine.
    pub fn is_loopback(&self) -> bool {
        self.is_http()
            && (self.host == "localhost"
                || self.host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback()))
    }

    /// Parses `host`, `host:port` or `[address]:port`, as in a Host header.
    pub fn from_authority(is_https: bool, authority: &str) -> Option<Self> {
        let (host, port) = match authority.strip_prefix('[') {
            Some(bracketed) => match bracketed.split_once(']')? {
                (host, "") => (host, None),
                (host, rest) => (host, Some(rest.strip_prefix(':')?)),
            },
            None => authority.split_once(':').map_or((authority, None), |(host, port)| (host, Some(port))),
        };
        if host.is_empty() || host.contains(|c: char| c.is_whitespace() || c == '@') {
            return None;
        }
        let port = port.map_or(Some(if is_https { 443 } else { 80 }), |port| port.parse().ok())?;
        let scheme = if is_https { "https" } else { "http" };
        Some(Self { scheme: scheme.to_owned(), host: host.to_ascii_lowercase(), port })
    }
}

impl std::fmt::Display for Origin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}://", self.scheme)?;
        if !self.is_http() {
            return f.write_str(&self.host);
        }
        if self.host.contains(':') { write!(f, "[{}]", self.host) } else { f.write_str(&self.host) }?;
        let default = if self.scheme == "https" { 443 } else { 80 };
        if self.port == default { Ok(()) } else { write!(f, ":{}", self.port) }
    }
}
