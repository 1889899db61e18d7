//! The session of one client: the operations of the protocol, in the order of checks that clients observe.

mod held;
mod restricted;
mod stamped;
mod throttled;
mod traced;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use codec::header;
use config::options::{ConnectionType, Options};
use protocol::client::{Limits, Op, Publish, encode};
use protocol::error::{self, CloseReason};
use protocol::info::{ConnectOptions, Info};
use routing::account::{Mapped, Mappings, Stamps};

use routing::session::client::{ConnectError, Denied, PublishGuard, Settings, SubscribeError, Subscribed};

use super::login;
use super::reload;
use crate::auth::{Expiry, Refusal};
use crate::base::{Volume, clock};
use crate::bus::worker::PulledSubjects;
use crate::bus::{Binding, Client, Congestion, Message, Presented, Publisher, Sink, Subscription};
use crate::client::ClientService;
use crate::transport::Flow;

/// Delay of the first PING, which measures the RTT.
const FIRST_PING: Duration = Duration::from_secs(2);

/// Handshake state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// No operation was received yet.
    AwaitConnect,
    /// Bound to an account.
    Running,
}

/// State of one client connection. Owned by its read task.
#[derive(Debug)]
pub(super) struct Session {
    service: Arc<ClientService>,
    client: Arc<Client>,
    phase: Phase,
    connection_type: ConnectionType,
    expiry: Option<Expiry>,
    connect: Box<ConnectOptions>,
    settings: Settings,
    limits: Limits,
    publisher: Publisher,
    guard: PublishGuard,
    binding: Option<Arc<Binding>>,
    binding_epoch: u32,
    /// Mappings of the account, if it has any.
    mappings: Option<Arc<Mappings>>,
    stamps: Option<Arc<Stamps>>,
    /// Whether there are mappings or stamps, so that other accounts need one test for both.
    rewrites: bool,
    /// Publish rate limits, if any apply.
    throttle: Option<Box<crate::bus::rate_limit::Throttle>>,
    /// Messages received in the current read.
    received: Volume,
    deadline: Instant,
    deadline_changed: bool,
    last_received: Instant,
    ping_sent: Option<Instant>,
    /// Whether a PONG has measured the RTT. Until then it is the time from accept to CONNECT.
    measured: bool,
    greeted: bool,
    /// The last large message waited in vain for a stream, so the next one does not wait.
    has_stalled_stream: bool,
    /// The current message, if it has passed all checks and waits for a stream's next leader.
    held: Option<Box<held::Held>>,
    pulled: PulledSubjects,
}

impl Session {
    /// A session that waits for CONNECT.
    pub(super) fn new(service: Arc<ClientService>, client: Arc<Client>) -> Self {
        let now = clock::now();
        let options = service.bus.options();
        let (auth, connection_type) = (service.auth(), login::connection_type(&client));
        let wait = if auth.is_required(connection_type) {
            auth.timeout(connection_type)
        } else {
            ping_interval(&options, connection_type)
        };
        let limits = Limits {
            control_line_max: options.limits.max_control_line as usize,
            connect_line_max: options.max_connect_line() as usize,
            payload_max: Some(options.limits.max_payload as usize),
            headers: false,
        };
        Self {
            publisher: Publisher::new(Arc::clone(&service.bus)),
            guard: PublishGuard::default(),
            service,
            client,
            phase: Phase::AwaitConnect,
            connection_type,
            expiry: None,
            connect: Box::default(),
            settings: Settings::default(),
            limits,
            binding: None,
            binding_epoch: 0,
            mappings: None,
            stamps: None,
            rewrites: false,
            throttle: None,
            received: Volume::default(),
            deadline: now + wait,
            deadline_changed: false,
            last_received: now,
            ping_sent: None,
            measured: false,
            greeted: false,
            has_stalled_stream: false,
            held: None,
            pulled: PulledSubjects::default(),
        }
    }

    /// Parser limits.
    pub(super) fn limits(&self) -> &Limits {
        &self.limits
    }

    /// The connection.
    pub(super) fn client(&self) -> &Client {
        &self.client
    }

    /// Bytes of a payload that the trace shows; zero is all.
    pub(super) fn traced_payload_max(&self) -> usize {
        self.service.bus.options().limits.max_traced_msg_len.unwrap_or(0) as usize
    }

    /// When `on_timer` is due.
    pub(super) fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Whether `deadline` changed since the last call.
    pub(super) fn deadline_changed(&mut self) -> bool {
        std::mem::take(&mut self.deadline_changed)
    }

    fn set_deadline(&mut self, at: Instant) {
        self.deadline = at;
        self.deadline_changed = true;
    }

    /// Whether no operation was received yet.
    #[inline]
    pub(super) fn awaits_connect(&self) -> bool {
        self.phase == Phase::AwaitConnect
    }

    /// Bytes were read.
    pub(super) fn begin_read(&mut self, available: usize) {
        if available > 0 {
            self.last_received = clock::now();
        }
        self.refresh_binding();
    }

    /// Picks up a binding changed by a reload.
    fn refresh_binding(&mut self) {
        let epoch = self.client.binding_epoch();
        if epoch != self.binding_epoch {
            self.take_binding(epoch);
        }
    }

    /// Lets the output of a small read share its writes to other servers with that of other connections.
    pub(super) fn gather(&self) -> impl Future<Output = ()> {
        self.publisher.gather()
    }

    /// Everything in the buffer was handled: flush, count. True if the publisher has to pause.
    pub(super) fn end_read(&mut self) -> bool {
        self.publisher.flush();
        let received = std::mem::take(&mut self.received);
        if received.messages > 0 {
            self.client.received.messages.fetch_add(received.messages, Relaxed);
            self.client.received.bytes.fetch_add(received.bytes, Relaxed);
        }
        self.client.touch();
        let stall = self.publisher.take_stalled();
        if stall {
            self.service.bus.stats.stalled_clients.fetch_add(1, Relaxed);
        }
        stall
    }

    /// The congested receiver that stalled the last read, if any.
    pub(super) fn take_congestion(&mut self) -> Option<Box<Congestion>> {
        self.publisher.take_congestion()
    }

    /// Checks the first byte. If authentication is required and there is no `no_auth_user`, CONNECT must come
    /// first.
    pub(super) async fn first_byte(&mut self, byte: u8) -> Flow {
        if matches!(byte, b'C' | b'c') {
            return Flow::Continue;
        }
        let auth = self.service.auth();
        if auth.is_required(self.connection_type) && !auth.has_no_auth_user(self.connection_type) {
            self.service.refuse_login(&self.client, &Refusal::Violation);
            return Flow::Close;
        }
        Box::pin(self.authenticate(Presented::default())).await
    }

    /// CONNECT.
    pub(super) async fn connect(&mut self, json: &[u8]) -> Flow {
        if self.connect.update(json).is_err() {
            return self.close(CloseReason::ProtocolViolation);
        }
        match Settings::from_connect(&self.connect, !self.service.bus.options().listen.no_header_support) {
            Ok(settings) => self.settings = settings,
            Err(refusal) => return self.refuse_connect(refusal),
        }
        self.limits.headers = self.settings.headers;
        self.client.apply(&self.settings);
        if !self.measured {
            self.client.set_rtt(self.client.started.elapsed());
        }
        self.leave_account();
        // Boxed, so that the state of authentication is not part of every idle connection's task.
        if Box::pin(self.authenticate(self.take_identity())).await == Flow::Close {
            return Flow::Close;
        }
        self.ok()
    }

    /// Records how the client describes itself, and returns its credentials.
    fn take_identity(&self) -> Presented {
        let mut identity = self.client.identity.lock();
        identity.name.clone_from(&self.connect.name);
        identity.lang.clone_from(&self.connect.lang);
        identity.version.clone_from(&self.connect.version);
        let mut presented = Presented::from_connect(&self.connect);
        if let Some(cookies) = &identity.websocket {
            presented.add_cookies(cookies);
        }
        presented
    }

    fn refuse_connect(&mut self, refusal: ConnectError) -> Flow {
        let reason = match refusal {
            ConnectError::InvalidProtocol => CloseReason::BadClientProtocolVersion,
            ConnectError::NoRespondersNeedsHeaders => CloseReason::NoRespondersRequiresHeaders,
            ConnectError::AccountNamed => CloseReason::AuthenticationFailure,
        };
        self.refuse(&refusal.to_string(), reason)
    }

    async fn authenticate(&mut self, presented: Presented) -> Flow {
        let has_credentials = presented != Presented::default();
        let attempt = login::attempt(&self.client, Arc::new(presented), self.connect.protocol);
        loop {
            let auth = self.service.auth();
            let result = auth.authenticate(&attempt).await;
            self.client.identity.lock().credentials =
                has_credentials.then(|| Arc::clone(&attempt.credentials));
            let flow = match result {
                Ok(grant) => self.enter_account(Arc::new(grant.into_binding())),
                Err(refusal) => {
                    self.service.refuse_login(&self.client, &refusal);
                    Flow::Close
                }
            };
            // Retry if a concurrent reload may have missed this client.
            if flow == Flow::Close || Arc::ptr_eq(&auth, &self.service.auth()) {
                return flow;
            }
            self.leave_account();
        }
    }

    fn enter_account(&mut self, binding: Arc<Binding>) -> Flow {
        let is_locked_out = binding.jwt.is_some() && binding.subscriptions_max() == Some(0);
        if !binding.account.try_connect() {
            return self
                .refuse(error::ACCOUNT_CONNECTIONS_EXCEEDED, CloseReason::MaximumAccountConnectionsExceeded);
        }
        self.expiry = binding.expires.map(|at| login::expire(&self.client, at));
        self.client.bind(binding);
        // An account update during authentication has missed this client.
        reload::renew_account(&self.service, &self.client);
        self.take_binding(self.client.binding_epoch());
        if self.phase == Phase::AwaitConnect {
            self.phase = Phase::Running;
            let interval = ping_interval(&self.service.bus.options(), self.connection_type);
            let first = interval.min(FIRST_PING);
            let jitter = first.mul_f64(f64::from(self.publisher.random().below(200)) / 1000.0);
            self.set_deadline(clock::now() + first + jitter);
        }
        self.service.notify(|observer| observer.connected(&self.client));
        // As in nats-server, a JWT that allows no subscriptions allows no connection.
        if is_locked_out {
            return self.refuse(error::SUBSCRIPTIONS_EXCEEDED, CloseReason::MaximumSubscriptionsExceeded);
        }
        if self.client.out.is_closing() { Flow::Close } else { Flow::Continue }
    }

    /// Before another CONNECT takes effect the subscriptions of the first are dropped.
    fn leave_account(&mut self) {
        if let Some(binding) = self.binding.take() {
            self.client.subscriptions.lock().clear(&binding.account, false);
            binding.account.disconnect();
        }
    }

    /// Applies a new binding, after CONNECT or a reload.
    fn take_binding(&mut self, epoch: u32) {
        self.binding_epoch = epoch;
        self.binding = self.client.binding();
        let aliases =
            self.binding.as_ref().map(|binding| binding.domain_aliases(&self.service.bus.options()));
        self.guard.rebind(aliases.unwrap_or_default());
        self.update_throttle();
        self.mappings = self.binding.as_ref().and_then(|binding| binding.account.mappings());
        self.stamps = self.binding.as_ref().and_then(|binding| binding.account.stamps());
        self.rewrites = self.mappings.is_some() || self.stamps.is_some();
        let server_max = self.service.bus.options().limits.max_payload as usize;
        let own_max = self.binding.as_ref().and_then(|binding| binding.payload_max());
        self.limits.payload_max = Some(own_max.map_or(server_max, |max| max.min(server_max)));
        self.publisher.set_drop_for_slow(self.service.bus.options().listen.no_fast_producer_stall);
    }

    /// PUB and HPUB. If [`Self::is_holding`] is true afterwards, [`Self::await_leader`] has to follow.
    #[inline]
    pub(super) fn publish(&mut self, publish: &Publish<'_>) -> Flow {
        self.received.add(publish.payload.len());
        if self.settings.pedantic && !subject::is_literal(publish.subject) {
            self.client.out.append(&encode::err(error::INVALID_PUBLISH_SUBJECT));
            self.publisher.mark_dirty(&self.client.out);
        }
        if self.rewrites {
            return self.publish_rewritten(publish);
        }
        if publish.header_len > 0 && self.may_request_trace(publish) {
            return self.publish_traced(publish);
        }
        self.send(publish)
    }

    /// The account maps subjects: what is done with the message is done under the new one.
    #[cold]
    fn publish_mapped(&mut self, publish: &Publish<'_>) -> Flow {
        let Some(mappings) = &self.mappings else { return self.send_stamped(publish) };
        match mappings.select(publish.subject, self.publisher.random()) {
            Mapped::Unchanged => self.send_stamped(publish),
            Mapped::To(subject) => self.send_stamped(&Publish { subject: &subject, ..*publish }),
            // The empty subject matches no subscription.
            Mapped::Lost => self.send(&Publish { subject: b"", ..*publish }),
        }
    }

    /// Checks permissions and delivers a message.
    #[inline]
    fn send(&mut self, publish: &Publish<'_>) -> Flow {
        let Some(binding) = self.binding.as_ref() else { return Flow::Close };
        self.publisher.count_received(&binding.account, publish.payload.len());
        let rights =
            binding.permissions.as_deref().map(|permissions| (permissions, binding.responses.as_deref()));
        let subjects = (publish.subject, publish.reply);
        if let Err(denied) = self.guard.check(&binding.account, rights, subjects, clock::now) {
            return self.deny(denied, publish);
        }
        if rights.is_some_and(|(permissions, _)| permissions.restricts_publishing())
            && (publish.reply.is_some() || publish.header_len > 0)
        {
            return self.send_restricted(publish);
        }
        self.ok();
        self.deliver(publish);
        Flow::Continue
    }

    /// Delivers a message that has passed all checks.
    #[inline(always)]
    fn deliver(&mut self, publish: &Publish<'_>) {
        let Some(binding) = self.binding.as_ref() else { return };
        let Publish { subject, reply, header_len, payload } = *publish;
        let message = Message { subject, reply, header_len, payload };
        if reply.is_some() {
            self.pulled.note(subject);
        }
        match (self.publisher.publish(&binding.account, &self.client, message), reply) {
            (Ok(0), Some(reply)) if self.settings.no_responders => self.no_responders(subject, reply),
            (Ok(_), _) => {}
            (Err(hold), _) => self.held = Some(held::Held::new(hold, subject)),
        }
    }

    #[cold]
    fn deny(&mut self, denied: Denied, publish: &Publish<'_>) -> Flow {
        let (text, kind, subject) = match denied {
            Denied::Subject => (error::publish_violation(publish.subject), "Publish", publish.subject),
            Denied::Reply => {
                let reply = publish.reply.unwrap_or_default();
                (error::reply_violation(reply), "Publish with Reply", reply)
            }
        };
        self.violation(kind, subject);
        self.publisher.trace_refusal(&text);
        self.send_error(&text);
        Flow::Continue
    }

    /// Sends a "no responders" status to the requester's reply subscription.
    fn no_responders(&mut self, subject: &[u8], reply: &[u8]) {
        let sid = self.client.subscriptions.lock().find(reply).map(|subscription| subscription.sid.clone());
        let Some(sid) = sid else { return };
        let block = header::no_responders(subject);
        self.client.out.append_message(&block, |buffer| {
            encode::msg_header(buffer, reply, &sid, None, Some(block.len()), block.len());
        });
        self.publisher.mark_dirty(&self.client.out);
    }

    /// Every operation but PUB and CONNECT.
    pub(super) fn handle(&mut self, op: &Op<'_>) -> Flow {
        match op {
            Op::Subscribe { subject, queue, sid } => self.subscribe(subject, *queue, sid),
            Op::Unsubscribe { sid, max } => self.unsubscribe(sid, *max),
            Op::Ping => self.ping(),
            Op::Pong => {
                self.pong();
                Flow::Continue
            }
            Op::Ok => Flow::Continue,
            // INFO from a client is ignored, but must be valid JSON.
            Op::Info(json) if serde_json::from_slice::<Info>(json).is_err() => {
                self.close(CloseReason::ProtocolViolation)
            }
            Op::Info(_) => Flow::Continue,
            Op::Err(_) => self.close(CloseReason::ParseError),
            Op::Publish(_) | Op::Connect(_) => unreachable!("handled by its own method"),
        }
    }

    fn subscribe(&mut self, subject: &[u8], queue: Option<&[u8]>, sid: &[u8]) -> Flow {
        let client = Arc::clone(&self.client);
        // A reload replaces the binding before it takes this lock, so it either sees this subscription or its
        // permissions apply here.
        let mut subscriptions = client.subscriptions.lock();
        self.refresh_binding();
        let Some(binding) = self.binding.as_ref() else { return Flow::Close };
        let subscription = Subscription::local(Sink::Client(Arc::clone(&client)), subject, queue, sid);
        let options = self.service.bus.options();
        let by_memory = self.service.bus.buffers.subscriptions_max();
        let lacks_memory = by_memory.is_some_and(|max| subscriptions.len() >= max as usize);
        let count_max = [options.limits.max_subscriptions, binding.subscriptions_max(), by_memory]
            .into_iter()
            .flatten()
            .min();
        let tokens_max = options.limits.max_sub_tokens.map(usize::from);
        let permissions = binding.permissions.as_deref();
        let result = subscriptions.add(&binding.account, subscription, permissions, (count_max, tokens_max));
        drop(subscriptions);
        match result {
            Ok(Subscribed::Added) => self.ok(),
            Ok(Subscribed::Duplicate) => self.ok(),
            Err(refusal) => {
                if matches!(refusal, SubscribeError::Denied { .. }) {
                    self.violation("Subscription", subject);
                } else if lacks_memory {
                    self.service.log_client_error(
                        &client,
                        "Subscription refused: the server is nearly out of memory",
                    );
                }
                self.send_error(&refusal.to_string());
                Flow::Continue
            }
        }
    }

    fn unsubscribe(&mut self, sid: &[u8], max: Option<u64>) -> Flow {
        let Some(binding) = self.binding.as_ref() else { return Flow::Close };
        self.client.subscriptions.lock().remove(&binding.account, sid, max);
        self.ok()
    }

    /// PING: the first after CONNECT is also answered by what the connection was bound to.
    fn ping(&mut self) -> Flow {
        self.client.out.append(encode::PONG);
        if !self.greeted && self.settings.async_info {
            self.greeted = true;
            self.client.set_wants_info();
            self.client.out.append(&self.service.bus.connect_info(&self.client));
        }
        self.publisher.mark_dirty(&self.client.out);
        Flow::Continue
    }

    fn pong(&mut self) {
        self.client.count_pings(0);
        if let Some(sent) = self.ping_sent.take() {
            self.client.set_rtt(clock::now().saturating_duration_since(sent));
            self.measured = true;
        }
    }

    /// The deadline has come: no CONNECT in time, or a PING is due.
    pub(super) fn on_timer(&mut self) {
        if self.phase == Phase::AwaitConnect && self.service.auth().is_required(self.connection_type) {
            self.refuse(error::AUTHENTICATION_TIMEOUT, CloseReason::AuthenticationTimeout);
            return;
        }
        let options = self.service.bus.options();
        let (interval, ping_max) = (ping_interval(&options, self.connection_type), options.limits.ping_max);
        let now = clock::now();
        self.set_deadline(now + interval);
        let quiet = now.saturating_duration_since(self.last_received);
        if quiet < interval && self.measured {
            return;
        }
        if self.client.count_pings(1) > ping_max {
            self.service.bus.stats.stale_connections.fetch_add(1, Relaxed);
            self.refuse(error::STALE_CONNECTION, CloseReason::StaleConnection);
            return;
        }
        self.ping_sent = Some(now);
        self.client.out.append(encode::PING);
        self.client.out.flush();
    }

    fn ok(&mut self) -> Flow {
        if self.settings.verbose {
            self.client.out.append(encode::OK);
            self.publisher.mark_dirty(&self.client.out);
        }
        Flow::Continue
    }

    fn send_error(&mut self, text: &str) {
        self.client.out.append(&encode::err(text));
        self.publisher.mark_dirty(&self.client.out);
    }

    /// Logs a permissions violation.
    fn violation(&self, kind: &str, subject: &[u8]) {
        let user = self.binding.as_ref().and_then(|binding| binding.user.clone()).unwrap_or_default();
        let subject = String::from_utf8_lossy(subject);
        let (peer, id) = (self.client.peer, self.client.id);
        tracing::error!("{peer} - cid:{id} - {kind} Violation - User {user:?}, Subject {subject:?}");
    }

    /// Sends `-ERR` and closes.
    pub(super) fn refuse(&mut self, text: &str, reason: CloseReason) -> Flow {
        self.service.log_client_error(&self.client, text);
        self.client.refuse(text, reason);
        Flow::Close
    }

    /// Closes without a word.
    pub(super) fn close(&mut self, reason: CloseReason) -> Flow {
        self.client.out.finish(b"", reason);
        Flow::Close
    }

    /// Tells the consumers that this worker has left, as far as it may still publish to them.
    fn tell_consumers(&mut self, binding: &Binding) {
        self.refresh_binding();
        let rights = binding.permissions.as_deref().map(|permissions| (permissions, None));
        for message in self.pulled.farewells() {
            if self.guard.check(&binding.account, rights, (message.subject, None), clock::now).is_ok() {
                // A hold means a new leader, which knows no worker of the running jobs anyway.
                _ = self.publisher.publish(&binding.account, &self.client, message);
            }
        }
    }

    /// The connection is over. `reason` holds if none was noted before.
    pub(super) fn end(&mut self, reason: CloseReason) {
        self.client.out.finish(b"", reason);
        let lost = crate::bus::client_snapshot::lost(&self.client);
        if let Some(binding) = self.client.binding() {
            self.tell_consumers(&binding);

            self.client.subscriptions.lock().clear(&binding.account, true);
            if self.binding.is_some() {
                binding.account.disconnect();
            }
        }
        self.publisher.flush();
        self.service.on_client_closed(&self.client, lost);
    }
}

fn ping_interval(options: &Options, connection_type: ConnectionType) -> Duration {
    let websocket = options.websocket.as_ref().filter(|_| connection_type == ConnectionType::Websocket);
    websocket.and_then(|websocket| websocket.ping_interval).unwrap_or(options.limits.ping_interval)
}
