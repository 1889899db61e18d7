//! The gateway listener, and the handshake of inbound connections.

use std::net::SocketAddr;
use std::sync::Arc;

use config::Secret;
use config::options::Tls;
use protocol::info::ConnectOptions;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;

use super::handshake::{self, Refusal};
use super::session::{self, ConnectError};
use super::{Running, info};
use crate::auth::QUEUE_TIME_MAX;
use crate::base::descriptors::Listener;
use crate::peer::HandshakeOp;
use crate::transport::address;
use crate::transport::stream::{Socket, split_tls};
use crate::transport::tls::Session;

/// Connections that may be in their handshake at once. Others wait in the kernel's backlog.
const HANDSHAKES_MAX: usize = 1024;

/// Accepts connections until the task is aborted.
pub(super) async fn run(running: Arc<Running>, listener: TcpListener) {
    let handshakes = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    while let Ok(permit) = Arc::clone(&handshakes).acquire_owned().await {
        let (stream, peer) = address::accept(&listener, Listener::Gateway).await;
        let running = Arc::clone(&running);
        tokio::spawn(async move {
            match answer(&running, stream, peer).await {
                Ok(()) => {}
                Err(error) if error.is_routine() => {
                    tracing::debug!("{peer} - Gateway connection closed: {error}")
                }
                Err(error) => tracing::error!("{peer} - Gateway connection closed: {error}"),
            }
            drop(permit);
        });
    }
}

async fn answer(running: &Arc<Running>, stream: TcpStream, peer: SocketAddr) -> Result<(), ConnectError> {
    stream.set_nodelay(true)?;
    let (socket, tls) = (Socket::new(stream), running.service.tls());
    let (halves, session) = match &tls.acceptor {
        None => (socket.split(), None),
        Some(acceptor) => {
            let (stream, session) = acceptor.accept(socket).await?;
            (split_tls(stream.into()), Some(session))
        }
    };
    let mut wire = session::handshake(running, peer, halves, running.options.auth_timeout());
    wire.send(&info::own(running));
    let HandshakeOp::Connect(json) = wire.receive().await? else {
        return Err(wire.refuse_unauthorized().into());
    };
    let connect: ConnectOptions = wire.decode(&json)?;
    let authenticated = authenticate(running, tls.options.as_ref().zip(session.as_ref()), &connect);
    if let Err(problem) = wire
        .await_password_check(authenticated, QUEUE_TIME_MAX)
        .await
        .unwrap_or(Err("the password check timed out"))
    {
        tracing::error!("{} - authentication error: {problem}", wire.label());
        return Err(wire.refuse_unauthorized().into());
    }
    let cluster = handshake::check_connect(&running.options, &connect).map_err(|Refusal(text, reason)| {
        if let Some(cluster) = &connect.gateway {
            tracing::error!("{} - Rejecting connection from gateway {cluster:?}", wire.label());
        }
        wire.refuse(&text, reason)
    })?;
    wire.authorized = true;
    let info = session::receive_info(running, &mut wire, cluster).await?;
    session::start(running, wire, &info, session, false).map(drop)
}

/// Checks the peer's certificate and credentials. The error is for the server log.
async fn authenticate(
    running: &Running,
    tls: Option<(&Tls, &Session)>,
    connect: &ConnectOptions,
) -> Result<(), &'static str> {
    let user = running.options.authorization.username.as_str();
    if let Some((options, session)) = tls {
        let urls = running.options.remotes.iter().flat_map(|remote| &remote.urls);
        let hosts: Vec<_> = urls.map(|url| url.host.clone()).collect();
        if options.check_known_urls && !session.matches_known_hosts(&hosts) {
            return Err("the certificate does not match any configured gateway URL");
        }
        if options.map {
            let found =
                session.user(|name| name == user, std::iter::once(user)).filter(|user| !user.is_empty());
            return found.map(drop).ok_or("the certificate does not name the gateway's user");
        }
    }
    if user.is_empty() {
        return Ok(());
    }
    let is_password = running.password.matches(Secret::new(connect.pass.clone().unwrap_or_default())).await;
    if is_password && connect.user.as_deref() == Some(user) { Ok(()) } else { Err("wrong user or password") }
}
