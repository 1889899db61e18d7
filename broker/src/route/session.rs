//! The read task of a connection to a peer: its interest into our accounts, its messages to our clients.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use protocol::client::encode as text;
use protocol::error::{self, CloseReason};
use protocol::info::Info;
use protocol::peer::{Message as PeerMessage, PeerLimits, PeerOp as Op, Step, encode, parse};
use routing::permission::Permissions;
use tokio::time::{sleep, sleep_until};

use super::{compression, dial};
use crate::base::{Volume, clock};
use crate::bus::{Account, Bus, Congestion, Link, PAUSED_MAX, Publisher, Remote};
use crate::route::RouteService;
use crate::transport::Flow;
use crate::transport::buffer::ReadBuffer;
use crate::transport::input;

/// Delay of the first PING, which measures the RTT.
const FIRST_PING: Duration = Duration::from_secs(1);
/// Interval at which an idle connection checks whether paused subjects can resume.
const RESUME_POLL: Duration = Duration::from_millis(1);

/// The read side of a connection, with what was read beyond the handshake.
pub(super) struct Input {
    /// Socket.
    pub(super) read: input::Input,
    /// Bytes read and not parsed.
    pub(super) buffer: ReadBuffer,
    /// Parser limits.
    pub(super) limits: PeerLimits,
}

/// Sends all local interest and starts the read loop. `news` is the INFO to gossip if the peer is new.
pub(super) fn start(service: &Arc<RouteService>, route: Arc<Link>, input: Input, news: Option<Info>) {
    tracing::info!(
        "{} - rid:{} - Route connection created to {:?}",
        route.peer,
        route.id,
        route.agreement.peer_name
    );

    service.bus.attach(&route);
    service.bus.links.notify_peer_changed(&route.agreement.peer_id);
    if let Some(info) = news {
        gossip(service, &route, &info);
        service.bus.announce_info();
    }
    let session = Session::new(Arc::clone(service), route);
    tokio::spawn(session.run(input));
}

/// Puts the configured restrictions of interest on a connection.
pub(super) fn set_permissions(service: &RouteService, route: &Link) {
    let options = service.bus.options();
    let configured = options.cluster.as_ref().and_then(|cluster| cluster.permissions.as_ref());
    let permissions = configured.map(|configured| Permissions {
        publish: crate::auth::lower_rules(&configured.import),
        subscribe: crate::auth::lower_rules(&configured.export),
        responses: None,
    });
    route.set_permissions(permissions.map(Arc::new));
}

/// Gossips a new peer to the others.
fn gossip(service: &RouteService, route: &Link, info: &Info) {
    let line = |account: &str| text::info(&Info { route_account: account.to_owned(), ..info.clone() });
    for other in service.bus.links.one_per_peer(&route.agreement.peer_id) {
        other.out.append(&line(""));
        // nats-server dials the route of a pinned account only after an INFO that names the account.
        if other.agreement.frame_version.is_none() {
            for account in route.agreement.layout.pinned.intersection(&other.agreement.layout.pinned) {
                other.out.append(&line(account));
            }
        }
        other.out.flush();
    }
}

/// Unlike a bare `sleep`, this reads no clock in a disabled `select!` branch.
async fn resume_poll() {
    sleep(RESUME_POLL).await;
}

/// Accounts used on this connection, cached to avoid the registry's lock.
#[derive(Default)]
struct AccountCache {
    known: HashMap<Box<[u8]>, Arc<Account>>,
    /// Messages come in runs of one account, which this serves without hashing.
    last: Option<Arc<Account>>,
}

impl AccountCache {
    /// The account that a line names, or the connection's own. It need not be configured on this server.
    fn get(&mut self, bus: &Bus, link: &Link, name: Option<&[u8]>) -> Option<&Arc<Account>> {
        let name = name.or_else(|| link.account().map(str::as_bytes))?;
        if self.last.as_ref().is_none_or(|last| last.name().as_bytes() != name) {
            if !self.known.contains_key(name) {
                self.known.insert(name.into(), bus.accounts.for_peer(std::str::from_utf8(name).ok()?)?);
            }
            self.last = self.known.get(name).cloned();
        }
        self.last.as_ref()
    }
}

struct Session {
    service: Arc<RouteService>,
    route: Arc<Link>,
    accounts: AccountCache,
    publisher: Publisher,
    /// Receivers for which the peer was asked to pause.
    paused: Vec<Congestion>,
    /// The frame being received, and its full size.
    frame: Option<(Vec<u8>, usize)>,
    deadline: Instant,

    ping_sent: Option<Instant>,
}

impl Session {
    fn new(service: Arc<RouteService>, route: Arc<Link>) -> Self {
        let now = clock::now();
        Self {
            publisher: Publisher::new(Arc::clone(&service.bus)),
            service,
            route,
            accounts: AccountCache::default(),
            paused: Vec::new(),
            frame: None,
            deadline: now + FIRST_PING,

            ping_sent: None,
        }
    }

    async fn run(mut self, mut input: Input) {
        let timer = sleep_until(self.deadline.into());
        tokio::pin!(timer);
        loop {
            if self.work(&mut input) == Flow::Close || self.route.out.is_closing() {
                break;
            }
            self.publisher.flush();
            self.update_flow();
            tokio::select! {
                biased;
                result = input.read.fill(&mut input.buffer, usize::MAX) => match result {
                    Ok(()) => self.route.touch(),
                    Err(reason @ CloseReason::ClientClosed) => break self.route.out.finish(b"", reason),
                    Err(reason) => break self.route.out.abort(reason),
                },
                () = &mut timer => {
                    self.on_timer();
                    input.buffer.shrink();
                    timer.as_mut().reset(self.deadline.into());
                }
                () = resume_poll(), if !self.paused.is_empty() => {}
            }
        }
        self.end();
    }

    /// Asks the peer to resume the subjects of receivers that have caught up, and to pause a congested one.
    fn update_flow(&mut self) {
        let mut lines = Vec::new();
        for over in self.paused.extract_if(.., |congestion| !congestion.persists()) {
            encode::flow(&mut lines, over.account.as_bytes(), &over.subject, false);
        }
        if let Some(new) = self.publisher.take_congestion()
            && self.route.has_flow_control()
            && self.paused.len() < PAUSED_MAX
            && new.is_local()
            && !self.paused.iter().any(|known| known.account == new.account && known.subject == new.subject)
        {
            encode::flow(&mut lines, new.account.as_bytes(), &new.subject, true);
            self.paused.push(*new);
        }
        if !lines.is_empty() {
            self.route.out.append(&lines);
            self.route.out.flush();
        }
    }

    /// Handles every whole operation in the buffer.
    fn work(&mut self, input: &mut Input) -> Flow {
        let mut received = Volume::default();
        let flow = loop {
            if !self.continue_frame(&mut input.buffer) {
                break Flow::Continue;
            }
            let (flow, consumed) = match parse(input.buffer.filled(), &input.limits) {
                Ok(Step::Op { op: Op::Message(message), consumed }) => {
                    received.add(message.payload.len());
                    (self.message(&message), consumed)
                }
                Ok(Step::Op { op, consumed }) => (self.handle(&op), consumed),
                Ok(Step::NeedMore { .. }) => break Flow::Continue,
                Err(e) => {
                    tracing::error!("{} - rid:{} - {e}", self.route.peer, self.route.id);
                    self.route
                        .out
                        .finish(&text::err(error::UNKNOWN_OPERATION), CloseReason::ProtocolViolation);
                    break Flow::Close;
                }
            };
            input.buffer.consume(consumed);
            if flow == Flow::Close {
                break flow;
            }
        };
        input.buffer.settle();
        if received.messages > 0 {
            self.route.received.messages.fetch_add(received.messages, Relaxed);
            self.route.received.bytes.fetch_add(received.bytes, Relaxed);
        }
        flow
    }

    /// Delivers a message to local subscribers.
    fn message(&mut self, message: &PeerMessage<'_>) -> Flow {
        if let Some(account) = self.accounts.get(&self.service.bus, &self.route, message.account) {
            self.publisher.send_from_route(account, &self.route, message);
        }
        Flow::Continue
    }

    /// Moves buffered bytes into the frame being received, and delivers it when complete. False if more are
    /// needed.
    fn continue_frame(&mut self, buffer: &mut ReadBuffer) -> bool {
        let Some((mut frame, size)) = self.frame.take() else { return true };
        let count = buffer.filled().len().min(size - frame.len());
        frame.extend_from_slice(&buffer.filled()[..count]);
        buffer.consume(count);
        if frame.len() < size {
            self.frame = Some((frame, size));
            return false;
        }
        if let Some(handler) = self.service.bus.links.frame_handler() {
            handler.frame(&self.route.agreement.peer_id, frame.into());
        }
        true
    }

    fn handle(&mut self, op: &Op<'_>) -> Flow {
        match op {
            Op::Subscribe { origin, account, subject, queue } => {
                let remote = Remote { origin: *origin, subject, queue: queue.map(|(name, _)| name) };
                if let Some(account) = self.accounts.get(&self.service.bus, &self.route, *account) {
                    // Interest outside the route's permissions is ignored, as in nats-server.
                    let _ = self.route.subscribe(account, &remote, queue.map_or(1, |(_, weight)| weight));
                }
            }
            Op::Unsubscribe { origin, account, subject, queue } => {
                if let Some(account) = self.accounts.get(&self.service.bus, &self.route, *account) {
                    self.route.unsubscribe(account, &Remote { origin: *origin, subject, queue: *queue });
                }
            }
            Op::Ping => {
                self.route.out.append(text::PONG);
                self.publisher.mark_dirty(&self.route.out);
            }
            Op::Pong => {
                self.route.count_pings(0);
                if let Some(sent) = self.ping_sent.take() {
                    self.route.set_rtt(clock::now().saturating_duration_since(sent));
                    if let Some(cluster) = &self.service.bus.options().cluster {
                        compression::adjust(&self.route, cluster);
                    }
                }
            }
            Op::Frame { size } if self.route.agreement.frame_version.is_some() => {
                self.frame = Some((Vec::with_capacity(*size), *size))
            }
            Op::Flow { account, subject, is_paused } if self.route.has_flow_control() => {
                self.route.set_paused(account, subject, *is_paused);
            }
            Op::Frame { .. } | Op::Flow { .. } => {
                self.route.out.finish(&text::err(error::UNKNOWN_OPERATION), CloseReason::ProtocolViolation);
                return Flow::Close;
            }
            Op::Info(json) => self.info(json),
            Op::Connect(_) | Op::Ok | Op::Account { .. } => {}
            Op::Err(text) => {
                let text = String::from_utf8_lossy(text);
                tracing::error!("{} - rid:{} - Route Error {text}", self.route.peer, self.route.id);
                self.route.out.finish(b"", CloseReason::ParseError);
                return Flow::Close;
            }
            Op::Message(_) => unreachable!("handled by its own method"),
        }
        Flow::Continue
    }

    /// INFO at any time: news of the peer itself, or of a server that it has met.
    fn info(&mut self, json: &[u8]) {
        let Ok(mut info) = serde_json::from_slice::<Info>(json) else { return };
        if info.server_id != self.route.agreement.peer_id {
            dial::start_gossiped(&self.service, &info);
            return;
        }
        if info.ip.is_empty() {
            info.ip = super::info::route_address(&info, self.route.peer);
        }
        if self.service.bus.links.update_peer(&self.route.agreement.peer_id, info) {
            self.service.bus.announce_info();
        }
    }

    fn on_timer(&mut self) {
        let options = self.service.bus.options();
        let cluster = options.cluster.clone().unwrap_or_default();
        let interval = cluster.effective_ping_interval(options.limits.ping_interval);
        let ping_max = cluster.ping_max.unwrap_or(options.limits.ping_max);
        let now = clock::now();
        self.deadline = now + interval;
        if self.route.count_pings(1) > ping_max {
            self.service.bus.stats.stale_routes.fetch_add(1, Relaxed);
            self.route.out.finish(&text::err(error::STALE_CONNECTION), CloseReason::StaleConnection);
            return;
        }
        self.ping_sent = Some(now);
        self.route.out.append(text::PING);
        self.route.out.flush();
    }

    /// The connection is over: what the peer wanted through it is forgotten.
    fn end(mut self) {
        let route = &self.route;
        self.service.bus.detach(route);
        let was_last = self.service.bus.links.remove(route);
        self.service.bus.links.notify_peer_changed(&route.agreement.peer_id);
        self.publisher.flush();
        let reason = route.out.close_reason();
        if matches!(
            reason,
            Some(CloseReason::SlowConsumerPendingBytes | CloseReason::SlowConsumerWriteDeadline)
        ) {
            self.service.bus.stats.slow_routes.fetch_add(1, Relaxed);
        }
        let reason = reason.map_or("Client Closed", |reason| reason.as_str());
        tracing::info!("{} - rid:{} - Router connection closed: {reason}", route.peer, route.id);
        if was_last {
            self.service.bus.announce_info();
        }
    }
}
