//! The errors of connections and requests to a NATS server.

use std::time::Duration;

/// Why a request got no answer.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The network.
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
    /// Nothing came in time.
    #[error("no answer within {0:?}")]
    Timeout(Duration),
    /// The server refused something, in its own words.
    #[error("server: {0}")]
    Refused(String),
    /// What came was not the protocol.
    #[error("unexpected answer `{0}`")]
    Protocol(String),
    /// The server does not encrypt although it should.
    #[error("the server does not offer TLS")]
    Plain,
    /// Nobody listens on the subject: the server is still starting, or is not ours.
    #[error("no responders for `{0}`")]
    NoResponders(String),
    /// The login cannot be used.
    #[error("login: {0}")]
    Login(&'static str),
    /// There is no connection.
    #[error("not connected: {0}")]
    Unreachable(String),
    /// The server does not let this user do that, in its own words.
    #[error("server: {0}")]
    Denied(String),
    /// More requests are on their way than are allowed at a time.
    #[error("too many concurrent requests")]
    Busy,
    /// Something in the answer was not what it should be.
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
    /// The error for people who chose the address themselves: what came from it is not shown, or whoever may write an object could read
    /// from any port that the operator reaches.
    #[must_use]
    pub fn public(&self) -> String {
        match self {
            Self::Protocol(_) | Self::Decode(_) => "the endpoint does not speak the NATS protocol".to_owned(),
            Self::Refused(text) | Self::Denied(text) => {
                let text: String = text.chars().filter(|c| !c.is_control()).take(200).collect();
                format!("server error: {text}")
            }
            other => other.to_string(),
        }
    }
}
