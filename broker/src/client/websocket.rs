//! The handshake of the WebSocket listener: TLS, then the HTTP upgrade or a file of the console.

use std::net::SocketAddr;
use std::sync::OnceLock;

use config::Secret;
use config::options::{Origin, Tls, WebSocket};
use protocol::websocket::upgrade::{Endpoint, Framing, Rejection, Request};

use super::console;
use crate::bus::{Upgraded, WebSocketClient};
use crate::transport::stream::{Socket, split_tls};
use crate::transport::tls::{Acceptor, TlsError};
use crate::transport::websocket::{self, UpgradeError};

/// Takes over the connections of an endpoint. It must not block.
pub(super) type EndpointHandler = Box<dyn Fn(Upgraded) + Send + Sync>;

/// The services behind the paths `/leafnode` and `/mqtt`.
#[derive(Default)]
pub(super) struct Endpoints {
    leafnode: OnceLock<EndpointHandler>,
    mqtt: OnceLock<EndpointHandler>,
}

impl std::fmt::Debug for Endpoints {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Endpoints").finish_non_exhaustive()
    }
}

impl Endpoints {
    /// The name and handler of an endpoint. `None` for NATS clients.
    const fn slot(&self, endpoint: Endpoint) -> Option<(&'static str, &OnceLock<EndpointHandler>)> {
        match endpoint {
            Endpoint::Client => None,
            Endpoint::Leafnode => Some(("leafnode", &self.leafnode)),
            Endpoint::Mqtt => Some(("mqtt", &self.mqtt)),
        }
    }

    pub(super) fn set(&self, endpoint: Endpoint, handler: EndpointHandler) {
        let is_set = self.slot(endpoint).is_some_and(|(_, slot)| slot.set(handler).is_ok());
        assert!(is_set, "the endpoint {endpoint:?} already has a handler");
    }
}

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

/// Loads the listener's certificates. As in nats-server, `handshake_timeout` applies in place of the `timeout`
/// of the `tls` block.
pub(super) fn acceptor(options: &WebSocket) -> Result<Option<Acceptor>, TlsError> {
    let timeout = options.effective_handshake_timeout();
    options.tls.as_ref().map(|tls| Acceptor::new(&Tls { timeout, ..tls.clone() })).transpose()
}

/// Performs the handshake within `handshake_timeout`. `None` if another service took the connection, or if
/// it asked for a file.
pub(super) async fn handshake(
    mut socket: Socket,
    (id, peer): (u64, SocketAddr),
    endpoints: &Endpoints,
    options: &WebSocket,
    acceptor: Option<&Acceptor>,
) -> Result<Option<Upgraded>, HandshakeError> {
    let steps = async {
        let ((mut read, write), tls) = match acceptor {
            None => (socket.split(), None),
            Some(acceptor) if !acceptor.admit() => return Err(TlsError::Throttled.into()),
            Some(acceptor) => {
                if socket.sniff(acceptor.timeout()).await.is_some_and(|byte| byte.is_ascii_uppercase()) {
                    return Err(websocket::refuse_plain_http(socket).await.into());
                }
                let (stream, session) = acceptor.accept(socket).await?;
                (split_tls(stream.into()), Some(session))
            }
        };
        let upgrade = websocket::accept(&mut read, &write, |request| {
            if let Some(response) = options.console.then(|| console::respond(request)).flatten() {
                return Ok((response, None));
            }
            let slot = endpoints.slot(request.endpoint());
            let handler = slot.map(|(name, slot)| slot.get().ok_or(Rejection::Endpoint(name))).transpose()?;
            decide(request, options).map(|(response, settings)| (response, Some((handler, settings))))
        })
        .await?;
        let Some((handler, (framing, details))) = upgrade else { return Ok(None) };
        let upgraded = Upgraded { id, peer, read, write, tls, framing, details };
        let Some(handler) = handler else { return Ok(Some(upgraded)) };
        handler(upgraded);
        Ok(None)
    };
    let timeout = options.effective_handshake_timeout();
    tokio::time::timeout(timeout, steps).await.unwrap_or(Err(HandshakeError::Timeout))
}

/// Checks a request in nats-server's order. Returns the response and the connection's settings.
fn decide(
    request: &Request<'_>,
    options: &WebSocket,
) -> Result<(Vec<u8>, (Framing, WebSocketClient)), Rejection> {
    let headers = options.headers.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let (framing, response) = request.accept(options.compression, headers)?;
    let foreign_origin = check_origin(request, options)?;
    let cookie =
        |name: &Option<String>| request.cookie(name.as_deref()?).filter(|_| foreign_origin.is_none());
    let details = WebSocketClient {
        jwt_cookie: cookie(&options.cookies.jwt).map(Secret::new),
        user_cookie: cookie(&options.cookies.user).map(str::to_owned),
        pass_cookie: cookie(&options.cookies.password).map(Secret::new),
        token_cookie: cookie(&options.cookies.token).map(Secret::new),
        forwarded_for: request.forwarded_for(),
        foreign_origin,
    };
    Ok((response, (framing, details)))
}

/// Returns the origin of a page that may connect, but only with credentials of its own.
///
/// A request without an origin passes: only browsers send one, and other clients could forge it.
fn check_origin(request: &Request<'_>, options: &WebSocket) -> Result<Option<String>, Rejection> {
    let Some(text) = request.origin() else { return Ok(None) };
    let (origin, has_tls) = (Origin::parse(&text), options.tls.is_some());
    let shown = || text.chars().take(256).collect();
    let host = |is_https| request.host().and_then(|host| Origin::from_authority(is_https, &host));
    let is_host = |is_https| origin.is_some() && origin == host(is_https);
    if options.same_origin && !is_host(has_tls) {
        return Err(Rejection::NotSameOrigin(shown()));
    }
    // A proxy may have terminated TLS for a listener that has none.
    let is_own = is_host(true) || is_host(has_tls);
    // A development server has another port than the listener. No other machine can serve such a page.
    let is_local = origin.as_ref().is_some_and(Origin::is_loopback)
        && host(has_tls).is_some_and(|host| host.is_loopback());
    if options.lists(&text) || ((is_own || is_local) && options.allowed_origins.is_empty()) {
        Ok(None)
    } else if options.allowed_origins.is_empty() && request.endpoint() != Endpoint::Leafnode {
        Ok(Some(shown()))
    } else {
        Err(Rejection::OriginNotListed(shown()))
    }
}
