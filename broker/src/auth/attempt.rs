//! The input and the outcomes of authentication.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use config::options::ConnectionType;
use protocol::error::{self, CloseReason};
use protocol::stamp::Login;
use routing::permission::{Permissions, Responses};

use crate::bus::credentials::UserJwt;
use crate::bus::{Account, Binding, Nonce, Presented};
use crate::transport::tls;

/// A client's request to log in.
#[derive(Debug, Clone)]
pub struct Attempt {
    /// The connection ID.
    pub id: u64,
    /// The kind of connection, which also selects the listener's settings.
    pub connection_type: ConnectionType,
    /// The client's address.
    pub peer: SocketAddr,
    /// The TLS session, if any.
    pub tls: Option<tls::Session>,
    /// The nonce that was sent in INFO.
    pub nonce: Nonce,
    /// The client's credentials.
    pub credentials: Arc<Presented>,
    /// How the client describes itself. Only auth callout uses it.
    pub library: Library,
}

/// The descriptive fields of CONNECT and of the WebSocket upgrade.
#[derive(Debug, Clone, Default)]
pub struct Library {
    /// `name`.
    pub name: Option<String>,
    /// `lang`.
    pub lang: Option<String>,
    /// `version`.
    pub version: Option<String>,
    /// `protocol`.
    pub protocol: i64,
    /// The client identifier of an MQTT client.
    pub mqtt_id: Option<String>,
    /// The origin of a web page that is neither the listener's own nor in `allowed_origins`.
    pub foreign_origin: Option<String>,
}

/// The reason for refusing a login or for ending a connection. The text is for the server log only.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// A refusal without a more specific reason.
    #[error("authentication error")]
    Violation,
    /// The credentials are missing, or match no configured user, in this way.
    #[error("authentication error: {0}")]
    Credentials(&'static str),
    /// A JWT or OIDC token was rejected for this reason.
    #[error("authentication error: {0}")]
    Token(String),
    /// The auth callout service of this account did not admit the client.
    #[error("authentication error: {reason}")]
    Callout {
        /// The account in which the service runs.
        account: String,
        /// The cause, which events also report.
        reason: String,
        /// The reason for closing the connection.
        close: CloseReason,
    },
    /// The account of a configured user has reached `max_connections`.
    #[error("{}", error::ACCOUNT_CONNECTIONS_EXCEEDED)]
    AccountFull,
    /// The user may not use this kind of connection.
    #[error("connection type not allowed")]
    ConnectionType,
    /// No trusted proxy made the proxy signature.
    #[error("proxy is not trusted")]
    ProxyNotTrusted,
    /// The user must connect through a trusted proxy.
    #[error("proxy connection required")]
    ProxyRequired,
    /// The checks did not finish in time.
    #[error("authentication timed out")]
    Timeout,
    /// The account revoked a connected user.
    #[error("user authentication revoked")]
    Revoked,
    /// The account of a connected user expired or was deleted.
    #[error("account authentication expired")]
    AccountExpired,
}

impl Refusal {
    pub(super) fn token(reason: impl std::fmt::Display) -> Self {
        Self::Token(printable(&reason.to_string()))
    }

    /// The refusal of an attempt that selects no configured user.
    pub(super) fn unknown_user(attempt: &Attempt) -> Self {
        let Presented { user, nkey, token, jwt, .. } = &*attempt.credentials;
        Self::Credentials(if user.is_some() || nkey.is_some() {
            "unknown user"
        } else if token.is_some() || jwt.is_some() {
            "a token or JWT is not accepted here"
        } else {
            "no credentials, or no certificate of a known user"
        })
    }

    /// The `-ERR` text and the close reason. All wrong credentials look the same to the client.
    pub fn outcome(&self) -> (&'static str, CloseReason) {
        match self {
            Self::Violation | Self::Credentials(_) | Self::Token(_) | Self::ConnectionType => {
                (error::AUTHORIZATION_VIOLATION, CloseReason::AuthenticationFailure)
            }
            Self::Callout { close, .. } => (error::AUTHORIZATION_VIOLATION, *close),
            Self::AccountFull => {
                (error::ACCOUNT_CONNECTIONS_EXCEEDED, CloseReason::MaximumAccountConnectionsExceeded)
            }
            Self::ProxyNotTrusted => (error::AUTHORIZATION_VIOLATION, CloseReason::ProxyNotTrusted),
            Self::ProxyRequired => (error::AUTHORIZATION_VIOLATION, CloseReason::ProxyRequired),
            Self::Timeout => (error::AUTHENTICATION_TIMEOUT, CloseReason::AuthenticationTimeout),
            Self::Revoked => (error::USER_AUTHENTICATION_REVOKED, CloseReason::CredentialsRevoked),
            Self::AccountExpired => {
                (error::ACCOUNT_AUTHENTICATION_EXPIRED, CloseReason::AuthenticationExpired)
            }
        }
    }
}

/// Makes text that quotes untrusted input fit on one log line.
pub(crate) fn printable(text: &str) -> String {
    const CHARS_MAX: usize = 512;
    text.chars().take(CHARS_MAX).map(|char| if char.is_control() { ' ' } else { char }).collect()
}

/// The account, user, permissions and limits that a backend assigns to a client.
#[derive(Debug, Clone)]
pub struct Grant {
    pub(super) account: Arc<Account>,
    pub(super) user: Option<String>,
    pub(super) permissions: Option<Arc<Permissions>>,
    /// `None` allows all types.
    pub(super) connection_types: Option<Vec<ConnectionType>>,
    pub(super) proxy_required: bool,
    /// The key of the trusted proxy that the client came through.
    pub(super) proxy: Option<Arc<str>>,
    /// Unix time in seconds.
    pub(super) expires: Option<i64>,
    pub(super) jwt: Option<Arc<UserJwt>>,
    pub(super) login: Login,
    /// The `sub` claim of an OIDC token.
    pub(super) token_subject: Option<Arc<str>>,
}

impl Grant {
    /// Unrestricted access to an account.
    pub(super) fn new(account: Arc<Account>) -> Self {
        Self {
            account,
            user: None,
            permissions: None,
            connection_types: None,
            proxy_required: false,
            proxy: None,
            expires: None,
            jwt: None,
            login: Login::None,
            token_subject: None,
        }
    }

    pub(super) fn allows(&self, connection_type: ConnectionType) -> bool {
        self.connection_types.as_ref().is_none_or(|types| types.contains(&connection_type))
    }

    /// Applies the checks that are common to all backends.
    pub(super) fn admit(mut self, attempt: &Attempt, proxy: Option<Arc<str>>) -> Result<Self, Refusal> {
        if self.proxy_required && proxy.is_none() {
            return Err(Refusal::ProxyRequired);
        }
        if !self.allows(attempt.connection_type) {
            return Err(Refusal::ConnectionType);
        }
        self.proxy = proxy;
        Ok(self)
    }

    /// The binding of a connection to it.
    pub fn into_binding(self) -> Binding {
        let limit = self.permissions.as_ref().and_then(|permissions| permissions.responses);
        Binding {
            account: self.account,
            user: self.user,
            permissions: self.permissions,
            responses: limit.map(|limit| Arc::new(Responses::new(limit))),
            proxy: self.proxy,
            expires: self.expires,
            jwt: self.jwt,
            login: self.login,
            token_subject: self.token_subject,
            stamp: OnceLock::new(),
        }
    }
}
