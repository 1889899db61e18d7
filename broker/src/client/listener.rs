//! Accepting clients: one listener, limits before anything else, TLS before or after INFO.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use config::options::{HandshakeFirst, WriteTimeout as Configured};
use protocol::error::{self, CloseReason};
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};

use super::connection;
use crate::base::clock;
use crate::base::descriptors::Listener;
use crate::bus::{Client, NotAdmitted};
use crate::client::ClientService;
use crate::transport::chunks::Lease;
use crate::transport::outbound::{Limits, Outbound, WriteTimeout};
use crate::transport::stream::{ReadHalf, Socket, WriteHalf, split_tls};
use crate::transport::{address, tls};

/// Accepts clients until the task is aborted.
pub(super) async fn accept(service: Arc<ClientService>, listener: TcpListener) {
    loop {
        let (stream, peer) = address::accept(&listener, Listener::Client).await;
        tokio::spawn(greet(Arc::clone(&service), stream, peer));
    }
}

/// Limits of a client's write side.
fn outbound_limits(options: &config::options::Options) -> Limits {
    Limits {
        pending_max: usize::try_from(options.limits.max_pending).unwrap_or(usize::MAX),
        write_deadline: options.limits.write_deadline,
        write_timeout: match options.limits.write_timeout {
            Configured::Default | Configured::Close => WriteTimeout::Close,
            Configured::Retry => WriteTimeout::Retry,
        },
    }
}

/// Performs INFO and TLS in the configured order, checks the connection limit, and serves the client.
async fn greet(service: Arc<ClientService>, stream: TcpStream, peer: SocketAddr) {
    // Small messages must not wait for the kernel to collect more.
    let _ = stream.set_nodelay(true);
    let id = service.bus.next_id();
    let accepted = clock::unix_nanos();
    tracing::debug!("{peer} - cid:{id} - Client connection created");
    let socket = Socket::new(stream);
    let max = || service.bus.options().limits.max_connections as usize;
    match handshake(&service, socket, peer, id).await {
        Ok((client, read)) => match service.bus.clients.admit(client, max(), &service.bus.lifecycle) {
            Ok(client) => {
                service.bus.stats.total_connections.fetch_add(1, Relaxed);
                connection::serve(service, client, read).await;
            }
            // Accepted just before the listener was closed.
            Err(NotAdmitted::Leaving(client)) => client.out.abort(CloseReason::ServerShutdown),
            Err(NotAdmitted::Full(client)) => {
                tracing::error!("{peer} - cid:{id} - {}", error::CONNECTIONS_EXCEEDED);
                client.refuse(error::CONNECTIONS_EXCEEDED, CloseReason::MaximumConnectionsExceeded);
                service.bus.closed.add(&client, Box::default());
            }
        },
        Err(e) => {
            if e.is_noise() {
                tracing::debug!("{peer} - cid:{id} - TLS handshake error: {e}");
            } else {
                tracing::error!("{peer} - cid:{id} - TLS handshake error: {e}");
            }
            service.bus.closed.add_unserved((id, peer, accepted), CloseReason::TlsHandshakeFailure);
        }
    }
}

type Greeted = (Arc<Client>, ReadHalf);

async fn handshake(
    service: &Arc<ClientService>,
    mut socket: Socket,
    peer: SocketAddr,
    id: u64,
) -> Result<Greeted, tls::TlsError> {
    let options = service.bus.options();
    let acceptor = service.tls();
    let client = |write: WriteHalf| {
        Client::new(
            id,
            peer,
            Outbound::new(write, outbound_limits(&options), Lease::budgeted(&service.bus.chunks)),
        )
    };
    let Some(acceptor) = acceptor.as_ref() else {
        let (read, write) = socket.split();
        let client = client(write);
        send_info(service, &client);
        return Ok((Arc::new(client), read));
    };
    let first = options.tls.as_ref().map(|tls| tls.handshake_first).unwrap_or_default();
    let handshake_first = match first {
        HandshakeFirst::Off => false,
        HandshakeFirst::On => true,
        HandshakeFirst::Auto(wait) => sniff(&mut socket, wait).await == Some(tls::HANDSHAKE_RECORD),
    };
    if !handshake_first {
        // The client object exists only with its write half, so INFO is written to the socket itself here.
        let info = service.bus.info_before_tls(id, peer);
        socket.write_all(&info).await?;
        if options.listen.allow_non_tls
            && sniff(&mut socket, acceptor.timeout()).await != Some(tls::HANDSHAKE_RECORD)
        {
            let (read, write) = socket.split();
            return Ok((Arc::new(client(write)), read));
        }
    }
    if !acceptor.admit() {
        socket.write_all(&protocol::client::encode::err(error::THROTTLED)).await?;
        return Err(tls::TlsError::Throttled);
    }
    let (stream, session) = acceptor.accept(socket).await?;
    let (read, write) = split_tls(stream.into());
    let client = client(write);
    {
        let mut identity = client.identity.lock();
        identity.tls = Some(session);
        identity.tls_first = handshake_first;
    }
    if handshake_first {
        send_info(service, &client);
    }
    Ok((Arc::new(client), read))
}

/// Waits for the first byte and gives it back to the socket.
async fn sniff(socket: &mut Socket, wait: Duration) -> Option<u8> {
    let mut byte = [0];
    match tokio::time::timeout(wait, socket.read(&mut byte)).await {
        Ok(Ok(1)) => {
            socket.unread(&byte);
            Some(byte[0])
        }
        _ => None,
    }
}

fn send_info(service: &ClientService, client: &Client) {
    client.out.append(&service.bus.first_info(client));
    client.out.flush();
}
