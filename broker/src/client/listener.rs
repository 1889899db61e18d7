//! Accepts clients: the handshakes of the standard, WebSocket and MQTT listeners, and the connection limit.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use config::options::{HandshakeFirst, Options, WriteTimeout as Configured};
use protocol::error::{self, CloseReason};
use protocol::mqtt::encode::Encoder;
use protocol::mqtt::{Version, connect_version};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use super::{connection, websocket};
use crate::base::clock;
use crate::base::descriptors::Listener;
use crate::bus::{Client, Nonce, NotAdmitted, Upgraded};
use crate::client::ClientService;
use crate::transport::buffer::ReadBuffer;
use crate::transport::chunks::Lease;
use crate::transport::input::Input;
use crate::transport::outbound::{Limits, Outbound, WriteTimeout};
use crate::transport::proxy::{self, ProxyError};
use crate::transport::stream::{Socket, WriteHalf, split_tls};
use crate::transport::websocket::inflated_max;
use crate::transport::{address, tls};

/// How long a server at `max_connections` waits for the CONNECT of an MQTT client, in order to answer it.
const MQTT_VERSION_WAIT: Duration = Duration::from_secs(2);

/// The listener that a client came through.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Port {
    Standard,
    WebSocket,
    Mqtt,
}

/// Accepts clients until the task is aborted.
pub(super) async fn accept(service: Arc<ClientService>, listener: TcpListener, port: Port) {
    let kind = if port == Port::Mqtt { Listener::Mqtt } else { Listener::Client };
    loop {
        let (stream, peer) = address::accept(&listener, kind).await;
        tokio::spawn(run(Arc::clone(&service), stream, peer, port));
    }
}

/// Limits of a client's write side.
fn outbound_limits(options: &Options) -> Limits {
    Limits {
        pending_max: usize::try_from(options.limits.max_pending).unwrap_or(usize::MAX),
        write_deadline: options.limits.write_deadline,
        write_timeout: match options.limits.write_timeout {
            Configured::Default | Configured::Close => WriteTimeout::Close,
            Configured::Retry => WriteTimeout::Retry,
        },
    }
}

async fn run(service: Arc<ClientService>, stream: TcpStream, peer: SocketAddr, port: Port) {
    // Boxed, so that an idle connection's task does not keep room for the state of a handshake.
    if let Some((client, input)) = Box::pin(greet(&service, stream, peer, port)).await {
        match port {
            Port::Mqtt => service.hand_to_mqtt(client, input),
            Port::Standard | Port::WebSocket => connection::serve(service, client, input).await,
        }
    }
}

/// Performs the handshake and checks the connection limit.
async fn greet(
    service: &ClientService,
    stream: TcpStream,
    peer: SocketAddr,
    port: Port,
) -> Option<(Arc<Client>, Input)> {
    // Small messages must not wait for the kernel to collect more.
    let _ = stream.set_nodelay(true);
    let (id, accepted) = (service.bus.next_id(), clock::unix_nanos());
    tracing::debug!("{peer} - cid:{id} - Client connection created");
    // A WebSocket connection may turn out to be a leafnode.
    let _listed =
        (port != Port::WebSocket).then(|| service.bus.clients.begin_handshake((id, peer, accepted)));
    let mut handshake =
        Handshake { service, options: service.bus.options(), id, peer, nonce: Nonce::random() };
    let report = |handshake: &Handshake<'_>, failure: Failure| {
        handshake.log(&failure, failure.is_noise());
        service.bus.closed.add_unserved((id, handshake.peer, accepted), failure.close_reason());
    };
    let (client, input) = match port {
        Port::Standard => {
            handshake.standard(Socket::new(stream)).await.map_err(|failure| report(&handshake, failure))
        }
        Port::Mqtt => {
            handshake.mqtt(Socket::new(stream)).await.map_err(|failure| report(&handshake, failure))
        }
        Port::WebSocket => handshake
            .websocket(Socket::new(stream))
            .await
            .transpose()?
            .map_err(|error| handshake.log(&error, error.is_noise())),
    }
    .ok()?;
    admit(service, client, input).await
}

/// Serves an MQTT client of the WebSocket listener.
pub(super) fn accept_mqtt(service: &Arc<ClientService>, upgraded: Upgraded) {
    let (options, nonce) = (service.bus.options(), Nonce::random());
    let handshake = Handshake { service, options, id: upgraded.id, peer: upgraded.peer, nonce };
    let (mut client, input) = handshake.framed(upgraded);
    client.mqtt = Some(Box::default());
    let service = Arc::clone(service);
    tokio::spawn(async move {
        if let Some((client, input)) = admit(&service, client, input).await {
            service.hand_to_mqtt(client, input);
        }
    });
}

/// Registers a client, or closes it if the server is full or shutting down.
async fn admit(service: &ClientService, client: Client, mut input: Input) -> Option<(Arc<Client>, Input)> {
    let max = service.bus.options().limits.max_connections as usize;
    match service.bus.clients.admit(Arc::new(client), max, &service.bus.lifecycle) {
        Ok(client) => {
            service.bus.stats.total_connections.fetch_add(1, Relaxed);
            return Some((client, input));
        }
        // Accepted just before the listener was closed.
        Err(NotAdmitted::Leaving(client)) => client.out.abort(CloseReason::ServerShutdown),
        Err(NotAdmitted::Full(client)) => {
            service.log_client_error(&client, error::CONNECTIONS_EXCEEDED);
            if let Some(mqtt) = &client.mqtt
                && let Ok(Some(version)) = timeout(MQTT_VERSION_WAIT, read_mqtt_version(&mut input)).await
            {
                mqtt.encoder.get_or_init(|| Encoder::new(version));
            }
            client.refuse(error::CONNECTIONS_EXCEEDED, CloseReason::MaximumConnectionsExceeded);
            service.bus.closed.add(&client, Box::default(), || true);
        }
    }
    None
}

/// Reads the start of CONNECT, because each version has its own CONNACK.
async fn read_mqtt_version(input: &mut Input) -> Option<Version> {
    let mut buffer = ReadBuffer::default();
    loop {
        input.fill(&mut buffer, usize::MAX).await.ok()?;
        if let Some(version) = connect_version(buffer.filled()) {
            return Some(version);
        }
    }
}

/// A handshake on the standard or the MQTT port failed.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("TLS handshake error: {0}")]
    Tls(#[from] tls::TlsError),
    #[error("Error reading PROXY protocol header: {0}")]
    Proxy(#[from] ProxyError),
    #[error("Error sending INFO: {0}")]
    Write(#[from] std::io::Error),
}

impl Failure {
    /// Whether the error is typical of port scans and probes.
    fn is_noise(&self) -> bool {
        match self {
            Self::Tls(error) => error.is_noise(),
            Self::Proxy(error) => !matches!(error, ProxyError::Invalid(_)),
            Self::Write(_) => true,
        }
    }

    const fn close_reason(&self) -> CloseReason {
        match self {
            Self::Tls(_) => CloseReason::TlsHandshakeFailure,
            Self::Proxy(_) => CloseReason::ProtocolViolation,
            Self::Write(_) => CloseReason::WriteError,
        }
    }
}

/// A connection that has no [`Client`] yet.
struct Handshake<'a> {
    service: &'a ClientService,
    options: Arc<Options>,
    id: u64,
    /// Replaced by the source address of a PROXY header.
    peer: SocketAddr,
    nonce: Nonce,
}

impl Handshake<'_> {
    /// Handles INFO, the PROXY header and TLS in the configured order.
    async fn standard(&mut self, mut socket: Socket) -> Result<(Client, Input), Failure> {
        let tls = self.service.tls();
        let acceptor = tls.standard.as_ref();
        let mut awaits_proxy = self.options.listen.proxy_protocol;
        if acceptor.is_none() && !awaits_proxy {
            let client = self.plain(socket);
            send_info(self.service, &client.0);
            return Ok(client);
        }
        let first = self.options.tls.as_ref().filter(|_| acceptor.is_some()).map(|tls| tls.handshake_first);
        let is_tls_first = match first.unwrap_or_default() {
            HandshakeFirst::Off => false,
            HandshakeFirst::On => true,
            HandshakeFirst::Auto(wait) => {
                let mut byte = socket.sniff(wait).await;
                // A load balancer sends its header at once, whether or not the client waits for INFO.
                if byte.is_some() && std::mem::take(&mut awaits_proxy) {
                    self.read_proxy_header(&mut socket).await?;
                    byte = socket.sniff(wait).await;
                }
                byte == Some(tls::HANDSHAKE_RECORD)
            }
        };
        if !is_tls_first {
            // The load balancer's address is not disclosed.
            let peer = (!awaits_proxy).then_some(self.peer);
            socket.write_all(&self.service.bus.early_info(self.id, peer, self.nonce)).await?;
        }
        if awaits_proxy {
            self.read_proxy_header(&mut socket).await?;
        }
        let Some(acceptor) = acceptor else { return Ok(self.plain(socket)) };
        if !is_tls_first
            && self.options.listen.allow_non_tls
            && socket.sniff(acceptor.timeout()).await != Some(tls::HANDSHAKE_RECORD)
        {
            return Ok(self.plain(socket));
        }
        if !acceptor.admit() {
            socket.write_all(&protocol::client::encode::err(error::THROTTLED)).await?;
            return Err(tls::TlsError::Throttled.into());
        }
        let (stream, session) = acceptor.accept(socket).await?;
        let (read, write) = split_tls(stream.into());
        let mut client = self.client(self.outbound(write));
        let identity = client.identity.get_mut();
        (identity.tls, identity.tls_first) = (Some(session), is_tls_first);
        if is_tls_first {
            send_info(self.service, &client);
        }
        Ok((client, Input::new(read)))
    }

    /// Handles TLS, the HTTP upgrade and INFO. `None` if the connection is not a NATS client.
    async fn websocket(&self, socket: Socket) -> Result<Option<(Client, Input)>, websocket::HandshakeError> {
        let Some(options) = &self.options.websocket else {
            unreachable!("a reload cannot remove the listener")
        };
        let tls = self.service.tls();
        let (origin, endpoints) = ((self.id, self.peer), &self.service.endpoints);
        let upgraded =
            websocket::handshake(socket, origin, endpoints, options, tls.websocket.as_ref()).await?;
        let Some(upgraded) = upgraded else { return Ok(None) };
        let (client, input) = self.framed(upgraded);
        send_info(self.service, &client);
        Ok(Some((client, input)))
    }

    fn framed(&self, upgraded: Upgraded) -> (Client, Input) {
        let mut client = self.client(self.outbound(upgraded.write).framed(upgraded.framing));
        let identity = client.identity.get_mut();
        (identity.tls, identity.websocket) = (upgraded.tls, Some(Box::new(upgraded.details)));
        let inflated_max = inflated_max(self.options.limits.max_payload as usize);
        let input = Input::websocket(upgraded.read, upgraded.framing, inflated_max, Arc::clone(&client.out));
        (client, input)
    }

    /// Handles TLS on the MQTT port, where the client speaks first.
    async fn mqtt(&self, mut socket: Socket) -> Result<(Client, Input), Failure> {
        let tls = self.service.tls();
        let mut acceptor = tls.mqtt.as_ref();
        if let Some(optional) = acceptor.filter(|_| self.options.listen.allow_non_tls)
            && socket.sniff(optional.timeout()).await != Some(tls::HANDSHAKE_RECORD)
        {
            acceptor = None;
        }
        let (mut client, input) = match acceptor {
            None => self.plain(socket),
            Some(acceptor) if !acceptor.admit() => return Err(tls::TlsError::Throttled.into()),
            Some(acceptor) => {
                let (stream, session) = acceptor.accept(socket).await?;
                let (read, write) = split_tls(stream.into());
                let mut client = self.client(self.outbound(write));
                client.identity.get_mut().tls = Some(session);
                (client, Input::new(read))
            }
        };
        client.mqtt = Some(Box::default());
        Ok((client, input))
    }

    async fn read_proxy_header(&mut self, socket: &mut Socket) -> Result<(), ProxyError> {
        self.peer = proxy::read_source(socket).await?.unwrap_or(self.peer);
        Ok(())
    }

    fn plain(&self, socket: Socket) -> (Client, Input) {
        let (read, write) = socket.split();
        (self.client(self.outbound(write)), Input::new(read))
    }

    fn outbound(&self, write: WriteHalf) -> Outbound {
        Outbound::new(
            write,
            outbound_limits(&self.options),
            Lease::budgeted(&self.service.bus.buffers.outbound),
        )
    }

    fn client(&self, out: Outbound) -> Client {
        Client::new(self.id, self.peer, self.nonce, out)
    }

    fn log(&self, error: &dyn std::error::Error, is_noise: bool) {
        if is_noise {
            tracing::debug!("{} - cid:{} - {error}", self.peer, self.id);
        } else {
            tracing::error!("{} - cid:{} - {error}", self.peer, self.id);
        }
    }
}

fn send_info(service: &ClientService, client: &Client) {
    client.out.append(&service.bus.first_info(client));
    client.out.flush();
}
