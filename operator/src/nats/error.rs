//! The errors of connections and requests to a NATS server.

use std::time::Duration;

/// Why a request got no answer.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An I/O error.
    #[error("connection: {0}")]
    Io(#[from] std::io::Error),
    /// The DNS lookup failed.
    #[error("cannot resolve host `{host}`: {source}{}", service_hint(host))]
    Resolve {
        /// The host name.
        host: String,
        /// The resolver's error.
        source: std::io::Error,
    },
    /// The server closed the connection without an error message.
    #[error("the server closed the connection")]
    Closed,
    /// The request timed out.
    #[error("no answer within {0:?}")]
    Timeout(Duration),
    /// The server returned this error.
    #[error("server: {0}")]
    Refused(String),
    /// The server did not accept the credentials.
    #[error("server: {0}")]
    Unauthorized(String),
    /// The server violated the protocol.
    #[error("unexpected answer `{0}`")]
    Protocol(String),
    /// TLS is required, and the server does not offer it.
    #[error("the server does not offer TLS")]
    Plain,
    /// The subject has no responders: the server is still starting, or lacks the feature.
    #[error("no responders for `{0}`")]
    NoResponders(String),
    /// The login cannot be used.
    #[error("login: {0}")]
    Login(&'static str),
    /// There is no connection.
    #[error("not connected: {0}")]
    Unreachable(String),
    /// The server reported this permissions violation.
    #[error("server: {0}")]
    Denied(String),
    /// Too many requests are in flight.
    #[error("too many concurrent requests")]
    Busy,
    /// The reply is not the expected JSON.
    #[error("answer: {0}")]
    Decode(#[from] serde_json::Error),
}

fn service_hint(host: &str) -> String {
    if host.contains('.') {
        return String::new();
    }
    format!("; short names resolve in the operator's namespace, so write {host}.<namespace>.svc")
}

impl Error {
    /// Classifies the text of an `-ERR` line, which has no code.
    pub(super) fn from_server(text: &str) -> Self {
        match text.to_ascii_lowercase() {
            lower if lower.starts_with("permissions violation") => Self::Denied(text.to_owned()),
            lower if lower.starts_with("authorization violation") => Self::Unauthorized(text.to_owned()),
            _ => Self::Refused(text.to_owned()),
        }
    }

    /// The error for the requests that fail because of this error of their connection.
    pub(super) fn repeated(&self) -> Self {
        match self {
            Self::Unauthorized(text) => Self::Unauthorized(text.clone()),
            Self::Unreachable(text) => Self::Unreachable(text.clone()),
            other => Self::Unreachable(other.public()),
        }
    }

    /// The error without any bytes from the peer. Users choose the address, and could otherwise read from any port that
    /// the operator can reach.
    #[must_use]
    pub fn public(&self) -> String {
        match self {
            Self::Protocol(_) | Self::Decode(_) => "the endpoint does not speak the NATS protocol".to_owned(),
            Self::Refused(text) | Self::Unauthorized(text) | Self::Denied(text) => {
                let text: String = text.chars().filter(|c| !c.is_control()).take(200).collect();
                format!("server error: {text}")
            }
            other => other.to_string(),
        }
    }
}
