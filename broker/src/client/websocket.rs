//! The handshake of the WebSocket listener: TLS, then the HTTP upgrade.

use config::Secret;
use config::options::{Origin, Tls, WebSocket};
use protocol::websocket::upgrade::{Endpoint, Framing, Rejection, Request};

use crate::bus::WebSocketClient;
use crate::transport::stream::{ReadHalf, Socket, WriteHalf, split_tls};
use crate::transport::tls::{Acceptor, Session, TlsError};
use crate::transport::websocket::{self, UpgradeError};

/// A compressed message may inflate to this many times `max_payload`, since clients batch their writes.
const INFLATED_FACTOR: usize = 8;
/// Upper bound of that size, unless `max_payload` needs more.
const INFLATED_BYTES_MAX: usize = 64 << 20;

/// The handshake failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum HandshakeError {
    #[error("TLS handshake error: {0}")]
    Tls(#[from] TlsError),
    #[error("websocket handshake error: {0}")]
    Upgrade(#[from] UpgradeError),
    #[error("websocket handshake error: timeout")]
    Timeout,
}

impl HandshakeError {
    /// Whether the error is typical of port scans and probes, and so logged only at debug level.
    pub(super) fn is_noise(&self) -> bool {
        match self {
            Self::Tls(error) => error.is_noise() || matches!(error, TlsError::Eof),
            Self::Upgrade(UpgradeError::Rejected(rejection)) => *rejection == Rejection::Malformed,
            Self::Upgrade(UpgradeError::Io(_)) | Self::Timeout => true,
        }
    }
}

/// A connection whose handshake is done.
pub(super) struct Upgraded {
    pub(super) read: ReadHalf,
    pub(super) write: WriteHalf,
    pub(super) tls: Option<Session>,
    pub(super) framing: Framing,
    pub(super) details: WebSocketClient,
}

/// Loads the listener's certificates. As in nats-server, `handshake_timeout` applies in place of the `timeout`
/// of the `tls` block.
pub(super) fn acceptor(options: &WebSocket) -> Result<Option<Acceptor>, TlsError> {
    let timeout = options.effective_handshake_timeout();
    options.tls.as_ref().map(|tls| Acceptor::new(&Tls { timeout, ..tls.clone() })).transpose()
}

/// The size to which a compressed message may inflate.
pub(super) fn inflated_max(max_payload: usize) -> usize {
    (INFLATED_FACTOR * max_payload).min(INFLATED_BYTES_MAX).max(2 * max_payload)
}

/// Performs the handshake within `handshake_timeout`.
pub(super) async fn handshake(
    socket: Socket,
    options: &WebSocket,
    acceptor: Option<&Acceptor>,
) -> Result<Upgraded, HandshakeError> {
    let steps = async {
        let ((mut read, write), tls) = match acceptor {
            None => (socket.split(), None),
            Some(acceptor) if !acceptor.admit() => return Err(TlsError::Throttled.into()),
            Some(acceptor) => {
                let (stream, session) = acceptor.accept(socket).await?;
                (split_tls(stream.into()), Some(session))
            }
        };
        let (framing, details) =
            websocket::accept(&mut read, &write, |request| decide(request, options)).await?;
        Ok(Upgraded { read, write, tls, framing, details })
    };
    let timeout = options.effective_handshake_timeout();
    tokio::time::timeout(timeout, steps).await.unwrap_or(Err(HandshakeError::Timeout))
}

/// Checks a request in nats-server's order. Returns the response and the connection's settings.
fn decide(
    request: &Request<'_>,
    options: &WebSocket,
) -> Result<(Vec<u8>, (Framing, WebSocketClient)), Rejection> {
    match request.endpoint() {
        Endpoint::Client => {}
        Endpoint::Leafnode => return Err(Rejection::Endpoint("leafnode")),
        Endpoint::Mqtt => return Err(Rejection::Endpoint("mqtt")),
    }
    let headers = options.headers.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let (framing, response) = request.accept(options.compression, headers)?;
    check_origin(request, options)?;
    let cookie = |name: &Option<String>| request.cookie(name.as_deref()?);
    let details = WebSocketClient {
        jwt_cookie: cookie(&options.cookies.jwt).map(Secret::new),
        user_cookie: cookie(&options.cookies.user).map(str::to_owned),
        pass_cookie: cookie(&options.cookies.password).map(Secret::new),
        token_cookie: cookie(&options.cookies.token).map(Secret::new),
        forwarded_for: request.forwarded_for(),
    };
    Ok((response, (framing, details)))
}

/// A request without an origin passes: only browsers send one, and other clients could forge it.
fn check_origin(request: &Request<'_>, options: &WebSocket) -> Result<(), Rejection> {
    let Some(text) = request.origin() else { return Ok(()) };
    let origin = Origin::parse(&text);
    let shown = || text.chars().take(256).collect();
    let own = || Origin::from_authority(options.tls.is_some(), &request.host()?);
    if options.same_origin && (origin.is_none() || origin != own()) {
        return Err(Rejection::NotSameOrigin(shown()));
    }
    let allowed = &options.allowed_origins;
    if !allowed.is_empty() && !origin.is_some_and(|origin| allowed.contains(&origin)) {
        return Err(Rejection::OriginNotListed(shown()));
    }
    Ok(())
}
