//! Registers a gateway connection and handles its operations.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use config::options::Options;
use parking_lot::{Mutex, RwLock};
use protocol::error::{self, CloseReason};
use protocol::info::Info;
use protocol::peer::{Link as LinkKind, Message, PeerOp as Op};
use tokio::task::JoinHandle;

use super::announce::Announcer;
use super::handshake::{self, Refusal};
use super::{Running, gossip, info};
use crate::bus::gateways::{Connection, EVERYTHING, Filter, Mode, Modes};
use crate::bus::{
    Agreement, Direction, Gateway, Kind, Link, PeerInfo, Remote, extension, speaks_frames,
    warn_of_other_release,
};
use crate::peer::{self, Context, Driver, Handshake, HandshakeError, Label, Session, TRACING_PROTO};
use crate::transport::input::Input;
use crate::transport::stream::{ReadHalf, WriteHalf};
use crate::transport::{Flow, tls};

/// A gateway connection could not be established.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectError {
    /// No TCP connection could be opened.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// TLS failed.
    #[error("TLS gateway handshake error: {0}")]
    Tls(#[from] tls::TlsError),
    /// The handshake failed.
    #[error(transparent)]
    Handshake(#[from] HandshakeError),
    /// The dialled server closed the connection instead of answering the first PING.
    #[error("the gateway did not accept this server")]
    NotAccepted,
    /// This server has stopped meanwhile.
    #[error("the server is shutting down")]
    Stopping,
}

impl ConnectError {
    /// Whether the failure is logged already, or is as common as a TCP health check.
    pub(super) fn is_routine(&self) -> bool {
        matches!(
            self,
            Self::Stopping | Self::Handshake(HandshakeError::Refused(_) | HandshakeError::Closed(_))
        )
    }
}

/// A registered connection and its read loop.
pub(super) struct Started {
    pub(super) connection: Arc<Connection>,
    pub(super) session: JoinHandle<CloseReason>,
}

/// Starts the handshake on an open connection.
pub(super) fn handshake(
    running: &Running,
    peer: SocketAddr,
    (read, write): (ReadHalf, WriteHalf),
    timeout: Duration,
) -> Handshake {
    let Running { bus, options, .. } = running;
    let out = peer::outbound(bus, write, options.write_deadline, options.write_timeout);
    let label = Label { kind: LinkKind::Gateway, peer, id: bus.next_id() };
    Handshake::new(bus, label, Input::new(read), Arc::new(out), timeout)
}

/// Receives and checks the first INFO of a server of `cluster`.
pub(super) async fn receive_info(
    running: &Running,
    wire: &mut Handshake,
    cluster: &str,
) -> Result<Info, HandshakeError> {
    let info = wire.receive_info().await?;
    let peers = running.bus.links.peers().into_iter().map(|peer| peer.name);
    let names: Vec<_> =
        peers.chain([running.bus.identity.name.clone()]).filter(|name| !name.is_empty()).collect();
    match handshake::check_info(&running.options.name, cluster, &info, &names) {
        Ok(()) => Ok(info),
        Err(Refusal(text, reason)) => Err(wire.refuse(&text, reason)),
    }
}

/// Registers a connection whose handshake is complete, and starts its read loop.
pub(super) fn start(
    running: &Arc<Running>,
    wire: Handshake,
    info: &Info,
    tls: Option<tls::Session>,
    is_outbound: bool,
) -> Result<Started, ConnectError> {
    let bus = &running.bus;
    let connection = Arc::new(describe(running, &wire, info, tls, is_outbound));
    let link = Arc::clone(&connection.link);
    if !bus.gateways.add(&connection) {
        link.out.finish(b"", CloseReason::ServerShutdown);
        return Err(ConnectError::Stopping);
    }
    // A reload during the handshake has missed this connection.
    if let Err(error) = running.service.tls().check_pins(&connection) {
        bus.gateways.remove(link.id);
        link.out.finish(b"", CloseReason::TlsHandshakeFailure);
        return Err(error.into());
    }
    let label = wire.label();
    let mut input = wire.input;
    input.limits.payload_max = None;
    let session = if is_outbound {
        bus.gateways.directory().replace(&info.gateway, &info.gateway_urls);
        bus.attach(&link);
        bus.accounts.everywhere().iter().for_each(|account| connection.attach_account(account));
        let driver = Outbound { connection: Arc::clone(&connection) };
        Session::new(Arc::clone(bus), link, driver).with_immediate_ping().spawn(input)
    } else {
        tracing::info!(
            "{label} - Inbound gateway connection from {:?} ({}) registered",
            info.gateway,
            info.server_id.escape_debug()
        );
        bus.gateways.learn(&info.gateway, &info.gateway_urls);
        // The addresses may have changed since the first INFO, before the connection could be told.
        gossip::send(&link, &info::own(running));
        gossip::tell_inbound(bus, &link, &info.gateway);
        let own_cluster = running.options.name.clone();
        let announcer = Arc::new(Announcer { own_cluster, connection: Arc::clone(&connection) });
        bus.attach_with(&link, Arc::clone(&announcer) as _);
        Session::new(Arc::clone(bus), link, Inbound { announcer }).spawn(input)
    };
    Ok(Started { connection, session })
}

fn describe(
    running: &Running,
    wire: &Handshake,
    info: &Info,
    tls: Option<tls::Session>,
    is_outbound: bool,
) -> Connection {
    if is_outbound {
        warn_of_other_release(info);
    }
    let peer = PeerInfo {
        server_id: info.server_id.clone(),
        name: info.server_name.clone(),
        jetstream: info.jetstream,
        domain: Some(info.domain.clone()).filter(|domain| !domain.is_empty()),
        speaks_frames: speaks_frames(info),
        tls: tls.is_some(),
    };
    let agreement = Agreement {
        headers: info.headers,
        traces: info.headers && info.proto >= TRACING_PROTO,
        speaks_frames: peer.speaks_frames,
        keeps_stamps: info.myelin_stamps,
        tls: peer.tls,
        ..Agreement::single(peer.server_id.clone(), peer.name.clone())
    };
    let is_optimistic = is_outbound && !info.gateway_iom;
    let mode = if is_outbound && !is_optimistic { Mode::InterestOnly } else { Mode::Optimistic };
    let modes = Arc::new(RwLock::new(Modes::new(mode)));
    let gateway =
        Gateway::new(&info.gateway, if is_outbound { Direction::Outbound } else { Direction::Inbound });
    let is_boundary = extension::is_boundary(&running.bus.options(), info);
    if is_optimistic || (is_outbound && is_boundary) {
        gateway
            .set_filter(Arc::new(Filter { modes: is_optimistic.then(|| Arc::clone(&modes)), is_boundary }));
    }
    let mut link =
        Link::new(wire.id, wire.peer, Arc::clone(&wire.out), agreement).with_kind(Kind::Gateway(gateway));
    link.solicited = is_outbound;
    link.configured = is_outbound && running.bus.gateways.directory().is_configured(&info.gateway);
    Connection {
        cluster: info.gateway.clone(),
        link: Arc::new(link),
        peer,
        tls,
        is_optimistic,
        is_boundary,
        modes,
        servers: Mutex::default(),
        is_accepted: AtomicBool::new(!is_outbound),
    }
}

/// The interval between PINGs on a gateway, and how many may stay unanswered.
pub(super) fn ping_settings(options: &Options) -> (Duration, u32) {
    let limits = &options.limits;
    options.gateway.as_ref().map_or((limits.ping_interval, limits.ping_max), |gateway| {
        (gateway.effective_ping_interval(limits.ping_interval), gateway.ping_max.unwrap_or(limits.ping_max))
    })
}

fn peer_error(context: &Context, text: &[u8]) -> Flow {
    tracing::error!("{} - Gateway Error {}", context.label, String::from_utf8_lossy(text));
    context.link.out.finish(b"", CloseReason::ParseError);
    Flow::Close
}

/// A connection that a server of another cluster dialled. It brings messages.
struct Inbound {
    announcer: Arc<Announcer>,
}

impl Driver for Inbound {
    fn ping_settings(&self, options: &Options) -> (Duration, u32) {
        ping_settings(options)
    }

    #[inline]
    fn message(&mut self, context: &mut Context, message: &Message<'_>) -> Flow {
        let Context { bus, link, publisher, accounts, .. } = context;
        if !self.announcer.connection.blocks(message.subject)
            && let Some(account) = message.account.and_then(|name| accounts.get(&bus.accounts, name))
            && publisher.send_from_gateway(account, link, message) == 0
            // An optimistic peer keeps sending an account without subscriptions until it is switched.
            && self.announcer.switch(account.name())
        {
            publisher.mark_dirty(&link.out);
        }
        Flow::Continue
    }

    fn operation(&mut self, context: &mut Context, op: &Op<'_>) -> Flow {
        match op {
            Op::Err(text) => peer_error(context, text),
            Op::Info(_) | Op::Connect(_) => Flow::Continue,
            _ => context
                .violation("Received interest on an inbound gateway connection", error::UNKNOWN_OPERATION),
        }
    }

    fn closed(&mut self, context: &mut Context) {
        context.bus.gateways.remove(context.link.id);
    }
}

/// A connection that this server dialled. It brings the other cluster's interest.
struct Outbound {
    connection: Arc<Connection>,
}

impl Outbound {
    fn interest(&self, context: &mut Context, account: Option<&[u8]>, remote: &Remote<'_>, is_added: bool) {
        let Context { bus, link, accounts, .. } = context;
        let Some(account) = account.and_then(|name| accounts.get(&bus.accounts, name)) else { return };
        let is_queue = remote.queue.is_some();
        if self.connection.blocks(remote.subject)
            || !self.connection.modes.write().interest(account.name(), remote.subject, is_queue, is_added)
        {
            return;
        }
        if !is_added {
            link.unsubscribe(account, remote);
        } else if link.subscribe(account, remote, 1).is_err() {
            let subject = String::from_utf8_lossy(remote.subject);
            return tracing::debug!("{} - Ignoring interest in {subject:?}", context.label);
        }
        if let Some(server_id) = server_of(remote.subject).filter(|_| account.is_system() && !is_queue) {
            let mut servers = self.connection.servers.lock();
            let is_changed =
                if is_added { servers.insert(server_id.to_owned()) } else { servers.remove(server_id) };
            drop(servers);
            if is_changed {
                bus.gateways.notify();
            }
        }
    }

    fn info(&self, context: &mut Context, json: &[u8]) -> Flow {
        let Ok(info) = serde_json::from_slice::<Info>(json) else {
            return context.violation("Received a malformed INFO", error::UNKNOWN_OPERATION);
        };
        let Connection { cluster, modes, .. } = &*self.connection;
        let gateways = &context.bus.gateways;
        match info.gateway_cmd {
            info::GOSSIP => gateways.learn(&info.gateway, &info.gateway_urls),
            _ if info.gateway != *cluster => {
                let text = format!("Expected INFO of gateway {cluster:?}, received {:?}", info.gateway);
                return context.violation(&text, &text);
            }
            0 => {
                gateways.directory().replace(cluster, &info.gateway_urls);
                if self.connection.is_accepted.load(Relaxed) {
                    gossip::tell_routes(&context.bus, cluster);
                }
            }
            command @ (info::SWITCH_START | info::SWITCH_COMPLETE) => {
                let Some(name) = info::switched_account(&info) else {
                    let text = "Account absent from an interest mode command";
                    return context.violation(text, text);
                };
                if command == info::SWITCH_START {
                    modes.write().start_switch(&name);
                    return Flow::Continue;
                }
                let was_optimistic = modes.write().complete_switch(&name);
                if was_optimistic
                    && let Some(account) = context.accounts.get(&context.bus.accounts, name.as_bytes())
                {
                    context.link.unsubscribe(account, &EVERYTHING);
                }
            }
            command => tracing::warn!("Received unknown command {command} from gateway {cluster:?}"),
        }
        Flow::Continue
    }
}

impl Driver for Outbound {
    fn ping_settings(&self, options: &Options) -> (Duration, u32) {
        ping_settings(options)
    }

    fn message(&mut self, context: &mut Context, _: &Message<'_>) -> Flow {
        context.violation("Received a message on an outbound gateway connection", error::UNKNOWN_OPERATION)
    }

    fn operation(&mut self, context: &mut Context, op: &Op<'_>) -> Flow {
        match *op {
            Op::Subscribe { account, subject, queue, .. } => {
                let remote = Remote { origin: None, subject, queue: queue.map(|(name, _)| name) };
                self.interest(context, account, &remote, true);
            }
            Op::Unsubscribe { account, subject, queue, .. } => {
                self.interest(context, account, &Remote { origin: None, subject, queue }, false);
            }
            Op::Account { account, interest } => {
                self.connection
                    .modes
                    .write()
                    .set_account_interest(&String::from_utf8_lossy(account), interest);
            }
            Op::Info(json) => return self.info(context, json),
            Op::Err(text) => return peer_error(context, text),
            _ => {}
        }
        Flow::Continue
    }

    fn rtt_measured(&mut self, context: &mut Context) {
        let Connection { cluster, peer, is_accepted, .. } = &*self.connection;
        if !is_accepted.swap(true, Relaxed) {
            let (label, id) = (context.label, peer.server_id.escape_debug());
            tracing::info!("{label} - Outbound gateway connection to {cluster:?} ({id}) registered");
            context.bus.gateways.notify();
            gossip::tell_inbounds(&context.bus, cluster);
            gossip::tell_routes(&context.bus, cluster);
        }
    }

    fn closed(&mut self, context: &mut Context) {
        context.bus.gateways.remove(context.link.id);
    }
}

/// The server whose system requests a subscription receives. Each server has exactly one such subscription.
fn server_of(subject: &[u8]) -> Option<&str> {
    let rest = std::str::from_utf8(subject.strip_prefix(b"$SYS.REQ.SERVER.")?).ok()?;
    let (id, request) = rest.split_once('.')?;
    (id.starts_with('N') && matches!(request, "STATSZ" | "*" | ">")).then_some(id)
}
