//! The route handshake, from a TCP connection to a registered link.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use codec::s2::Effort;
use config::Secret;
use config::options::{Cluster, Compression, RouteUrl};
use protocol::error::{self, CloseReason};
use protocol::info::{ConnectOptions, Info};
use protocol::peer::{Link as LinkKind, encode};
use tokio::net::{TcpListener, TcpStream};

use super::info::{REPLICATION_POOL_INDEX, connect, for_route, route_address};
use super::{compression, permissions, session};
use crate::auth::QUEUE_TIME_MAX;
use crate::base::clock;
use crate::base::descriptors::Listener;
use crate::bus::{Agreement, ClusterName, Conflict, Layout, Link, Slot, speaks_frames};
use crate::peer::{self, HandshakeOp, Label, TRACING_PROTO};
use crate::route::RouteService;
use crate::transport::address::{self, canonical};
use crate::transport::compression::{announced, effort, mode_name, negotiate};
use crate::transport::input::Input;
use crate::transport::stream::{ReadHalf, Socket, WriteHalf, split_tls};
use crate::transport::tls::TlsError;

/// Time that an existing connection has to answer a PING when a new one conflicts with it.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Frames in a socket's buffer delay all streams. Beyond this size they wait in the engine, where streams take turns.
const REPLICATION_UNSENT_BYTES: u32 = 64 << 10;
const POOL_INDEX_OUT_OF_RANGE: &str = "route pool index is out of range";

/// A route handshake failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum HandshakeError {
    /// The other end is this server.
    #[error("route to self")]
    Itself,
    /// The slot already has a connection.
    #[error("duplicate route to {0}")]
    Duplicate(String),
    /// This server has stopped meanwhile.
    #[error("the server is shutting down")]
    Stopping,
    /// TLS failed.
    #[error("TLS route handshake error: {0}")]
    Tls(#[from] TlsError),
    /// The connection failed.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// No TCP connection could be opened.
    #[error(transparent)]
    Unreachable(std::io::Error),
    /// The peer was silent, sent an error or an unexpected operation, or was rejected.
    #[error(transparent)]
    Protocol(#[from] peer::HandshakeError),
    /// The peer's certificate is not for a configured route.
    #[error("{0}")]
    Certificate(String),
}

/// Takes in the peers that dial this server.
pub(super) async fn accept(service: Arc<RouteService>, listener: TcpListener) {
    loop {
        let (stream, peer) = address::accept(&listener, Listener::Route).await;
        let service = Arc::clone(&service);
        tokio::spawn(async move {
            match answer(&service, stream, peer).await {
                Ok(_) => {}
                Err(e @ HandshakeError::Tls(_)) => tracing::error!("{peer} - {e}"),
                // Rejections are already logged.
                Err(e) => tracing::debug!("{peer} - Route connection rejected: {e}"),
            }
        });
    }
}

/// A connection in its handshake.
struct Handshake {
    service: Arc<RouteService>,
    wire: peer::Handshake,
    /// The options at the start. A reload must not change a compression mode that was already announced.
    cluster: Cluster,
    compression: Compression,
}

impl Handshake {
    fn new(service: &Arc<RouteService>, peer: SocketAddr, (read, write): (ReadHalf, WriteHalf)) -> Self {
        let bus = &service.bus;
        let cluster = bus.options().cluster.clone().unwrap_or_default();
        let out = Arc::new(peer::outbound(bus, write, cluster.write_deadline, cluster.write_timeout));
        let label = Label { kind: LinkKind::Route, peer, id: bus.next_id() };
        let wire = peer::Handshake::new(bus, label, Input::new(read), out, cluster.auth_timeout());
        Self { service: Arc::clone(service), wire, cluster, compression: Compression::Off }
    }

    /// Sends INFO for a slot, with a compression mode.
    fn send_info(&self, slot: &Slot, mode: Compression) {
        let compression = mode_name(mode).to_owned();
        self.wire
            .send(&protocol::client::encode::info(&Info { compression, ..for_route(&self.service, slot) }));
    }

    fn announced_mode(&self) -> Compression {
        announced(self.cluster.compression, self.compression)
    }

    /// Chooses the compression mode from the peer's first INFO. Returns the effort if the route is compressed.
    fn negotiate(&mut self, info: &Info) -> Result<Option<Effort>, HandshakeError> {
        let Cluster { compression, rtt_thresholds, .. } = &self.cluster;
        let unknown = || error::unsupported_route_compression(&info.compression);
        self.compression =
            negotiate(*compression, rtt_thresholds, &info.compression, self.wire.started.elapsed())
                .ok_or_else(|| self.refuse(&unknown(), CloseReason::ProtocolViolation))?;
        Ok(effort(self.compression))
    }

    fn refuse(&self, text: &str, reason: CloseReason) -> HandshakeError {
        self.wire.refuse(text, reason).into()
    }

    /// The checks of the first INFO: not this server, the same cluster.
    fn check(&self, info: &Info) -> Result<(), HandshakeError> {
        if info.server_id == self.service.bus.identity.id {
            self.wire.out.finish(b"", CloseReason::DuplicateRoute);
            return Err(HandshakeError::Itself);
        }
        let own = self.service.bus.links.name();
        let theirs = ClusterName { name: info.cluster.clone(), dynamic: info.cluster_dynamic };
        if theirs.name.is_empty() || theirs.name == own.name {
            return Ok(());
        }
        if own.dynamic && (!theirs.dynamic || theirs.name > own.name) {
            self.service.adopt_name(theirs);
            return Ok(());
        }
        if theirs.dynamic {
            // The peer gives way when it sees our INFO.
            return Ok(());
        }
        let text = error::cluster_name_conflict(&theirs.name, &own.name);
        Err(self.refuse(&text, CloseReason::ClusterNameConflict))
    }

    /// Refuses a dedicated connection that the negotiated layout does not have.
    fn check_slot(&self, slot: &Slot, layout: &Layout) -> Result<(), HandshakeError> {
        match slot {
            Slot::Account(name) if !layout.pinned.contains(name) => {
                Err(self.refuse(&error::no_route_for_account(name), CloseReason::RouteRemoved))
            }
            Slot::Replication if !layout.has_replication => {
                Err(self.refuse(POOL_INDEX_OUT_OF_RANGE, CloseReason::ProtocolViolation))
            }
            _ => Ok(()),
        }
    }

    /// Negotiates the layout, registers the link and starts its session.
    fn register(self, mut info: Info, slot: Slot, origin: Origin) -> Result<String, HandshakeError> {
        if info.server_name.is_empty() {
            info.server_name.clone_from(&info.server_id);
        }
        let options = self.service.bus.options();
        let speaks_frames = speaks_frames(&info);
        let replicates = info.jetstream && speaks_frames;
        let layout = self.service.bus.links.wanted_layout(&options).agree(pool_size(&info), replicates);
        let slot = if layout.pool.is_none() { Slot::Pool(0) } else { slot };
        self.check_slot(&slot, &layout)?;
        if slot == Slot::Replication
            && let Err(error) = self.wire.out.limit_unsent(REPLICATION_UNSENT_BYTES)
        {
            tracing::debug!("The route for replication keeps the system's limit on unsent bytes: {error}");
        }
        let agreement = Agreement {
            peer_id: info.server_id.clone(),
            peer_name: info.server_name.clone(),
            slot,
            layout,
            headers: info.headers,
            traces: info.headers && info.proto >= TRACING_PROTO,
            origin_unsub: info.lnocu || info.ln,
            marks_leafnodes: info.ln,
            speaks_frames,
            names_workers: info.myelin_workers,
            keeps_stamps: info.myelin_stamps,
            tls: self.wire.out.is_tls(),
        };
        let mut route = Link::new(self.wire.id, self.wire.peer, Arc::clone(&self.wire.out), agreement);
        (route.solicited, route.configured) = (origin != Origin::Accepted, origin == Origin::Configured);
        *route.compression.get_mut() = self.compression;
        route.set_permissions(permissions::configured(&self.service));
        let route = Arc::new(route);
        let peer_id = info.server_id.clone();
        challenge_namesakes(&self.service, &route);
        let is_new = match self.service.bus.links.add(&route, &info) {
            Ok(is_new) => is_new,
            Err(Conflict::Duplicate) => {
                if let Some(link) = self.service.bus.links.get(&peer_id, &route.agreement.slot) {
                    probe(link, || ());
                }
                self.wire.out.finish(b"", CloseReason::DuplicateRoute);
                return Err(HandshakeError::Duplicate(peer_id));
            }
            Err(Conflict::Stopping) => {
                self.wire.out.finish(b"", CloseReason::ServerShutdown);
                return Err(HandshakeError::Stopping);
            }
            Err(Conflict::ServerName) => {
                return Err(self.refuse("Duplicate Server Name", CloseReason::DuplicateServerName));
            }
        };
        // A reload during the handshake has missed this connection.
        if let Some(cluster) = &self.service.bus.options().cluster {
            compression::reload(&route, self.cluster.compression, cluster);
            if self.cluster.permissions != cluster.permissions {
                permissions::reload(&self.service, &route);
            }
        }
        let mut input = self.wire.input;
        input.limits.payload_max = None;
        input.limits.account = route.account().is_none();
        input.limits.origin_unsub = route.agreement.origin_unsub;
        session::start(&self.service, route, input, info, is_new);
        Ok(peer_id)
    }
}

/// Frees the name of a new route from a server that is gone or whose store was replaced, and reports any that runs.
fn challenge_namesakes(service: &Arc<RouteService>, route: &Link) {
    let (links, Agreement { peer_name, peer_id, .. }) = (&service.bus.links, &route.agreement);
    let is_namesake =
        |link: &Arc<Link>| link.agreement.peer_name == *peer_name && link.agreement.peer_id != *peer_id;
    for link in links.all().into_iter().filter(is_namesake) {
        if links.is_replaced(&link.agreement.peer_id) {
            links.duplicates.note(peer_name, link.peer.ip(), clock::now());
            link.out.abort(CloseReason::DuplicateServerName);
        } else {
            let (service, name, address) = (Arc::clone(service), peer_name.clone(), route.peer.ip());
            probe(link, move || service.bus.links.duplicates.note(&name, address, clock::now()));
        }
    }
}

/// Closes a connection unless the peer shows that it is alive. A peer that lost power or was partitioned
/// leaves half-open connections, which would otherwise block its return until the regular PINGs time out.
fn probe(link: Arc<Link>, if_alive: impl FnOnce() + Send + 'static) {
    let before = link.reads();
    link.out.append(protocol::client::encode::PING);
    link.out.flush();
    tokio::spawn(async move {
        tokio::time::sleep(PROBE_TIMEOUT).await;
        if link.reads() == before {
            link.out.abort(CloseReason::StaleConnection);
        } else if !link.out.is_closing() {
            if_alive();
        }
    });
}

/// The peer's pool size, or `None` without pooling.
fn pool_size(info: &Info) -> Option<u32> {
    u32::try_from(info.route_pool_size).ok().filter(|size| *size > 0)
}

/// How a connection came about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// The peer dialled.
    Accepted,
    /// This server dialled an address that the configuration names.
    Configured,
    /// This server dialled a gossiped address.
    Gossiped,
}

/// The accepting side.
async fn answer(
    service: &Arc<RouteService>,
    stream: TcpStream,
    peer: SocketAddr,
) -> Result<String, HandshakeError> {
    let _ = stream.set_nodelay(true);
    let socket = Socket::new(stream);
    let tls = service.tls();
    let halves = match tls.as_ref() {
        None => socket.split(),
        Some(tls) => {
            let (stream, session) = tls.acceptor.accept(socket).await?;
            service.check_certificate(&session).map_err(HandshakeError::Certificate)?;
            split_tls(stream.into())
        }
    };
    let mut handshake = Handshake::new(service, peer, halves);
    handshake.send_info(&Slot::Pool(0), handshake.cluster.compression);
    let HandshakeOp::Connect(connect) = handshake.wire.receive().await? else {
        return Err(handshake.wire.refuse_unauthorized().into());
    };
    let connect = handshake.wire.decode(&connect)?;
    authorize(&mut handshake, &connect).await?;
    handshake.wire.authorized = true;
    let mut info = handshake.wire.receive_info().await?;
    handshake.check(&info)?;
    if let Some(effort) = handshake.negotiate(&info)? {
        // Both sides repeat their INFO inside the compressed stream. Only the second one names the slot.
        handshake.wire.start_compression(effort);
        handshake.send_info(&Slot::Pool(0), handshake.announced_mode());
        info = handshake.wire.receive_info().await?;
        handshake.check(&info)?;
    }
    info.ip = route_address(&info, peer);
    let slot = match info.route_pool_idx {
        _ if !info.route_account.is_empty() => Slot::Account(info.route_account.clone()),
        REPLICATION_POOL_INDEX => Slot::Replication,
        index => Slot::Pool(u32::try_from(index).unwrap_or(u32::MAX)),
    };
    let own_pool = service.bus.links.wanted_layout(&service.bus.options()).pool;
    let pool = pool_size(&info).max(own_pool).unwrap_or(1);
    if matches!(slot, Slot::Pool(index) if index >= pool) {
        return Err(handshake.refuse(POOL_INDEX_OUT_OF_RANGE, CloseReason::ProtocolViolation));
    }
    handshake.register(info, slot, Origin::Accepted)
}

/// Checks that the peer is a route and has valid credentials.
async fn authorize(handshake: &mut Handshake, connect: &ConnectOptions) -> Result<(), HandshakeError> {
    if connect.lang.as_deref().is_some_and(|lang| !lang.is_empty()) {
        return Err(handshake.refuse(error::CONNECTED_TO_ROUTE_PORT, CloseReason::IncorrectPort));
    }
    if let Some(gateway) = connect.gateway.as_deref().filter(|name| !name.is_empty()) {
        let text = error::gateway_on_route_port(gateway);
        return Err(handshake.refuse(&text, CloseReason::WrongGateway));
    }
    let options = handshake.service.bus.options();
    let Some(own) = options.cluster.as_ref().map(|cluster| &cluster.authorization) else { return Ok(()) };
    if own.username.is_empty() {
        return Ok(());
    }
    let user_matches = connect.user.as_deref() == Some(own.username.as_str());
    let password = Secret::new(connect.pass.clone().unwrap_or_default());
    let configured = handshake.service.password(&own.password);
    let password_matches = handshake
        .wire
        .await_password_check(configured.matches(password), QUEUE_TIME_MAX)
        .await
        .unwrap_or(false);
    if user_matches && password_matches {
        return Ok(());
    }
    tracing::error!("{} - authentication error", handshake.wire.label());
    Err(handshake.wire.refuse_unauthorized().into())
}

/// The dialling side. Returns the id of the server found there.
pub(super) async fn solicit(
    service: &Arc<RouteService>,
    stream: TcpStream,
    url: &RouteUrl,
    (slot, origin): (Slot, Origin),
) -> Result<String, HandshakeError> {
    let peer = stream.peer_addr()?;
    let socket = Socket::new(stream);
    let tls = service.tls();
    let halves = match tls.as_ref() {
        None => socket.split(),
        Some(tls) => {
            let (stream, session) = tls.connector.connect(&url.host, socket).await?;
            service.check_certificate(&session).map_err(HandshakeError::Certificate)?;
            split_tls(stream.into())
        }
    };
    let mut handshake = Handshake::new(service, canonical(peer), halves);
    handshake.wire.authorized = true;
    handshake.wire.limit_silence(session::ping_settings(&service.bus.options()));
    handshake.wire.send(&encode::connect(&connect(service, url)));
    let mut info = handshake.wire.receive_info().await?;
    handshake.check(&info)?;
    if let Some(effort) = handshake.negotiate(&info)? {
        handshake.send_info(&Slot::Pool(0), handshake.announced_mode());
        handshake.wire.start_compression(effort);
        // nats-server cannot read compressed bytes that arrive together with that INFO, so wait for its answer.
        info = handshake.wire.receive_info().await?;
        handshake.check(&info)?;
    }
    if service.bus.links.get(&info.server_id, &slot).is_some() {
        // The peer dialled first. Leaving before our INFO keeps it from replacing a connection that is in
        // use.
        handshake.wire.out.finish(b"", CloseReason::DuplicateRoute);
        return Err(HandshakeError::Duplicate(info.server_id));
    }
    if info.ip.is_empty() {
        info.ip = format!("nats-route://{}/", url.authority());
    }
    handshake
        .send_info(if info.route_pool_size > 0 { &slot } else { &Slot::Pool(0) }, handshake.announced_mode());
    handshake.register(info, slot, origin)
}
