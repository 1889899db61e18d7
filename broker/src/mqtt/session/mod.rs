//! The session of an authenticated MQTT client. It is owned by the connection's task.

mod deliver;
mod groups;
mod lookahead;
mod publish;
mod responses;
mod resume;
mod retained;
mod state;
mod subscribe;
mod will;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use jetstream::source::short_hash;
use protocol::Step;
use protocol::error::CloseReason;
use protocol::mqtt::encode::Encoder;
use protocol::mqtt::{Ack, Connect, Disconnect, Limits, Packet, Reason, Will, parse};
use routing::account::Mappings;
use routing::session::client::PublishGuard;
use tokio::sync::Notify;

use self::deliver::Confirmations;
use self::groups::Member;
use self::publish::{Prefetched, Unreleased};
use self::responses::Requester;
use super::accounts::AccountState;
use super::aliases::Aliases;
use super::close::{Close, quoted};
use super::mailbox::Mailbox;
use super::outbox::Outbox;
use super::pipeline::{Pipeline, Reply};
use super::record::{Record, granted_expiry};
use super::registry::Seat;
use super::scan::Cursor;
use crate::base::{Volume, clock};
use crate::bus::rate_limit::Throttle;
use crate::bus::{self, Binding, Client, Congestion, MqttClient, Publisher, Subscription, client_snapshot};
use crate::client::{ClientService, Login};
use crate::transport::buffer::{ReadBuffer, SIZE_MAX};

/// The interval at which a connection that a rate limit has paused notices a close or a new limit.
const PAUSE_POLL: Duration = Duration::from_millis(250);

/// How far the read buffer was handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Parsed {
    /// Every whole packet. `incomplete` is the size of the next one, or zero if that is unknown.
    All { incomplete: usize },
    /// Up to a packet that has to wait for JetStream or a rate limit.
    Blocked,
}

/// The state of one connection.
#[derive(Debug)]
pub(super) struct Session {
    clients: Arc<ClientService>,
    client: Arc<Client>,
    account: Arc<AccountState>,
    login: Option<Login>,
    seat: Seat,
    publisher: Publisher,

    binding: Arc<Binding>,
    binding_epoch: u32,
    /// Whether the inboxes were checked against this binding.
    are_inboxes_checked: bool,
    guard: PublishGuard,
    mappings: Option<Arc<Mappings>>,
    throttle: Option<Box<Throttle>>,
    /// When to ask the throttle again.
    paused_until: Option<Instant>,
    settings: Settings,
    encoder: Encoder,
    connect_options: ConnectOptions,

    /// The time without input after which the connection is closed.
    silence_max: Option<Duration>,
    last_input: Instant,
    is_accepted: bool,
    will: Option<Box<Will>>,
    record: Record,
    /// The sequence of the stored record; zero until the session is claimed.
    sequence: u64,
    /// Whether the stored record has QoS 2 exchanges.
    has_stored_exchanges: bool,

    /// The subject and the message of the current PUBLISH.
    scratch: Vec<u8>,
    /// Messages received since the last flush.
    received: Volume,
    pipeline: Pipeline,
    aliases: Aliases,
    /// Whether a subscription has No Local, so that messages must name their session.
    marks_messages: bool,
    /// That name. It includes the account, because an import can bring messages of the same client ID.
    mark: Box<str>,
    /// Present while the client has open requests.
    requester: Option<Box<Requester>>,
    /// The incoming QoS 2 messages that wait for PUBREL. For MQTT 3.1.1, it lacks the stored ones.
    unreleased: HashMap<u16, Unreleased>,
    /// The stored messages of the PUBREL packets in the read buffer.
    prefetched: Option<Box<Prefetched>>,

    mailbox: Arc<Mailbox>,
    /// The subscriptions on the consumers' deliver subjects, by SID.
    inboxes: HashMap<String, Arc<Subscription>>,
    /// The active shared subscriptions, by the key of their group.
    members: BTreeMap<String, Member>,
    outbox: Outbox,
    confirmations: Confirmations,
    /// The subscriptions that are still due retained messages, by SID. They have received the messages after
    /// their cursor's range directly.
    replays: BTreeMap<String, Cursor>,
    /// When to look whether a slow client has room again.
    backlog_poll: Option<Instant>,
}

/// The parts of CONNECT that the session's record does not hold.
#[derive(Debug, Clone, Copy)]
struct ConnectOptions {
    clean_start: bool,
    is_id_assigned: bool,
    session_expiry: u32,
    receive_max: u16,
}

/// The options that the message path needs.
#[derive(Debug, Default)]
struct Settings {
    payload_max: usize,
    subject_max: usize,
    rejects_qos_2: bool,
    /// `max_ack_pending`, or the client's Receive Maximum if that is lower.
    window: usize,
    ack_wait: Duration,
    /// `js_api_timeout`.
    timeout: Duration,
}

impl Session {
    pub(super) fn new(
        clients: &Arc<ClientService>,
        client: &Arc<Client>,
        (login, account, seat): (Login, Arc<AccountState>, Seat),
        connect: Connect,
        is_id_assigned: bool,
    ) -> Self {
        let Connect { clean_start, session_expiry, receive_max, .. } = connect;
        let encoder = shared(client).encoder();
        let expiry = granted_expiry(super::settings(&clients.bus().options()), session_expiry);
        let silence_max = Duration::from_millis(1500 * u64::from(connect.keep_alive));
        let record = Record {
            origin: account.store.server.clone(),
            id: connect.client_id,
            // A persistent session of MQTT 3.1.1 cannot be told of a limit, and outlives its consumers.
            expiry: expiry.filter(|seconds| encoder.is_5() || *seconds == 0),
            owner: clients.bus().event_id(),
            ..Record::default()
        };
        let mark = short_hash(&format!("{} {}", seat.hash, login.binding.account.name())).into();
        let mut session = Self {
            clients: Arc::clone(clients),
            client: Arc::clone(client),
            binding: Arc::clone(&login.binding),
            login: Some(login),
            seat,
            publisher: Publisher::new(Arc::clone(clients.bus())),
            binding_epoch: 0,
            are_inboxes_checked: false,
            guard: PublishGuard::default(),
            mappings: None,
            throttle: None,
            paused_until: None,
            settings: Settings::default(),
            encoder,
            connect_options: ConnectOptions { clean_start, is_id_assigned, session_expiry, receive_max },
            silence_max: Some(silence_max).filter(|max| !max.is_zero()),
            last_input: clock::now(),
            is_accepted: false,
            will: connect.will.map(Box::new),
            record,
            sequence: 0,
            has_stored_exchanges: false,
            scratch: Vec::new(),
            received: Volume::default(),
            pipeline: Pipeline::new(account.memory.share()),
            aliases: Aliases::default(),
            marks_messages: false,
            mark,
            requester: None,
            unreleased: HashMap::new(),
            prefetched: None,
            mailbox: Arc::new(Mailbox::new(&account.memory)),
            inboxes: HashMap::new(),
            members: BTreeMap::new(),
            outbox: Outbox::default(),
            confirmations: Confirmations::default(),
            replays: BTreeMap::new(),
            backlog_poll: None,
            account,
        };
        session.take_binding();
        session
    }

    /// Picks up a reload or an account update.
    fn refresh_binding(&mut self) {
        if self.client.binding_epoch() != self.binding_epoch {
            self.take_binding();
        }
    }

    fn take_binding(&mut self) {
        self.binding_epoch = self.client.binding_epoch();
        if let Some(binding) = self.client.binding() {
            self.binding = binding;
        }
        let bus = self.clients.bus();
        let options = bus.options();
        let mqtt = super::settings(&options);
        self.guard.rebind(self.binding.domain_aliases(&options));
        self.are_inboxes_checked = false;
        self.mappings = self.binding.account.mappings();
        self.throttle = bus.rate_limits.throttle(&self.binding, self.throttle.take().as_deref());
        self.publisher.set_drop_for_slow(options.listen.no_fast_producer_stall);
        self.settings = Settings {
            payload_max: self
                .binding
                .payload_max()
                .unwrap_or(usize::MAX)
                .min(options.limits.max_payload as usize),
            subject_max: options.limits.max_control_line as usize,
            rejects_qos_2: mqtt.reject_qos2_publish,
            window: mqtt.max_ack_pending.min(self.connect_options.receive_max).into(),
            ack_wait: mqtt.ack_wait,
            timeout: mqtt.js_api_timeout,
        };
    }

    /// Notified by JetStream's replies and deliveries.
    pub(super) fn wake(&self) -> Arc<Notify> {
        Arc::clone(&self.mailbox.wake)
    }

    /// Records that bytes were read, and returns the time.
    pub(super) fn note_input(&mut self) -> Instant {
        self.client.touch();
        self.last_input = clock::now();
        self.last_input
    }

    /// Handles the packets in the buffer.
    pub(super) async fn handle_packets(&mut self, buffer: &mut ReadBuffer) -> Result<Parsed, Close> {
        self.refresh_binding();
        self.paused_until = None;
        while !self.pipeline.is_full() && !self.is_paused() {
            let (packet, mut consumed) = match parse(buffer.filled(), self.limits())? {
                Step::Op { op, consumed } => (op, consumed),
                Step::NeedMore { hint } => {
                    // A large message is counted before it gets its buffer.
                    if let Some(throttle) = self.throttle.as_mut().filter(|_| hint > SIZE_MAX) {
                        throttle.prepay(hint);
                        if throttle.is_paused() {
                            continue;
                        }
                    }
                    buffer.settle();
                    return Ok(Parsed::All { incomplete: hint });
                }
            };
            if let (Packet::Publish(publish), Some(throttle)) = (&packet, &mut self.throttle)
                && !throttle.admit(publish.properties.as_bytes().len() + publish.payload.len())
            {
                continue;
            }
            if !matches!(packet, Packet::Subscribe(..) | Packet::Unsubscribe(..)) {
                trace(&self.client, &packet);
            }
            match packet {
                Packet::Subscribe(..) => consumed = Box::pin(self.subscribe(buffer.filled())).await?,
                Packet::Unsubscribe(..) => consumed = Box::pin(self.unsubscribe(buffer.filled())).await?,
                Packet::Publish(publish) if !self.must_wait(&publish) => self.publish(&publish)?,
                Packet::Ack(ack, id) if ack != Ack::Release => self.outbox.acknowledge(ack, id),
                Packet::Rejection(id) => self.outbox.discard(id),
                Packet::Ping => self.reply_in_order(Reply::Ping),
                packet => Box::pin(self.handle_with_storage(packet, buffer.filled())).await?,
            }
            buffer.consume(consumed);
        }
        // The client's packets queue up behind the blocked one, so the wait does not count as silence.
        self.last_input = clock::now();
        Ok(Parsed::Blocked)
    }

    const fn limits(&self) -> Limits {
        Limits { version: Some(self.encoder.version), payload_max: self.settings.payload_max }
    }

    /// Handles a packet that may have to wait for JetStream before the next one is read. `input` starts with it.
    async fn handle_with_storage(&mut self, packet: Packet<'_>, input: &[u8]) -> Result<(), Close> {
        self.flush();
        match packet {
            Packet::Publish(publish) => {
                self.drain_pipeline().await?;
                self.publish(&publish)?;
            }
            Packet::Ack(_, id) => self.release(id, input).await?,
            Packet::Disconnect(disconnect) => return Err(self.disconnect(disconnect).await),
            Packet::Connect(_)
            | Packet::Ping
            | Packet::Rejection(_)
            | Packet::Subscribe(..)
            | Packet::Unsubscribe(..) => {
                unreachable!("the parser refuses CONNECT, and the caller handles the others")
            }
        }
        Ok(())
    }

    async fn disconnect(&mut self, Disconnect { keeps_will, session_expiry }: Disconnect) -> Close {
        let stored_expiry = self.record.expiry;
        if let Some(seconds) = session_expiry {
            if seconds > 0 && self.connect_options.session_expiry == 0 {
                return Close::violation("DISCONNECT has a session expiry interval, but CONNECT had none");
            }
            self.record.expiry = granted_expiry(super::settings(&self.clients.bus().options()), seconds);
        }
        self.will.take_if(|_| !keeps_will);
        // The end is stored first, or another server could resume the session while this one deletes its consumers.
        if self.record.expiry == Some(0)
            && stored_expiry != Some(0)
            && let Err(close) = self.save().await
        {
            self.record.expiry = stored_expiry;
            return close;
        }
        CloseReason::ClientClosed.into()
    }

    /// Whether a rate limit holds the next message.
    fn is_paused(&mut self) -> bool {
        let throttle = self.throttle.as_mut().filter(|throttle| throttle.is_paused());
        let Some(wait) = throttle.and_then(|throttle| throttle.resume()) else { return false };
        self.paused_until = Some(clock::now() + wait.min(PAUSE_POLL));
        true
    }

    /// Whether [`Parsed::Blocked`] still holds.
    pub(super) fn is_blocked(&self) -> bool {
        self.pipeline.is_full() || self.paused_until.is_some()
    }

    /// Acts on JetStream's replies and deliveries, and writes everything out.
    pub(super) async fn advance(&mut self) -> Result<(), Close> {
        self.advance_pipeline()?;
        self.deliver().await?;
        self.flush();
        if self.client.out.is_closing() { Err(CloseReason::ClientClosed.into()) } else { Ok(()) }
    }

    fn flush(&mut self) {
        self.publisher.flush();
        let received = std::mem::take(&mut self.received);
        if received.messages > 0 {
            self.client.received.messages.fetch_add(received.messages, Relaxed);
            self.client.received.bytes.fetch_add(received.bytes, Relaxed);
        }
    }

    fn send(&mut self, packet: &[u8]) {
        self.client.out.append(packet);
        self.publisher.mark_dirty(&self.client.out);
    }

    /// If a slow receiver asks the client to pause: the congestion, if it is known.
    pub(super) fn take_stall(&mut self) -> Option<Option<Box<Congestion>>> {
        self.publisher.take_stalled().then(|| {
            self.clients.bus().stats.stalled_clients.fetch_add(1, Relaxed);
            self.publisher.take_congestion()
        })
    }

    /// When the session has work without input or a notification.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let deadlines = [
            self.silence_max.map(|max| self.last_input + max),
            self.pipeline.deadline(self.settings.timeout),
            self.paused_until,
            self.confirmations.repeat_at,
            self.outbox.repeat_at(),
            self.backlog_poll,
            self.members.values().map(Member::deadline).min(),
            self.requester.as_ref().and_then(|requester| requester.deadline()),
        ];
        deadlines.into_iter().flatten().min()
    }

    pub(super) fn check_keep_alive(&self, now: Instant) -> Result<(), Close> {
        if self.is_blocked() || self.silence_max.is_none_or(|max| now < self.last_input + max) {
            return Ok(());
        }
        self.clients.bus().stats.stale_connections.fetch_add(1, Relaxed);
        Err(Close::error(CloseReason::StaleConnection, "no packet within 1.5 times the keep-alive interval"))
    }

    /// Frees the memory that an idle connection does not need.
    pub(super) fn shrink(&mut self) {
        self.scratch = Vec::new();
        self.pipeline.shrink();
        self.outbox.shrink();
        self.unreleased.shrink_to_fit();
        self.prefetched = None;
    }

    /// Closes the connection, finishes its stored work and publishes its will.
    pub(super) async fn end(mut self: Box<Self>, close: Close) {
        // The consumers stop first, so that a message published after the close is not spent on this connection.
        for (_, inbox) in self.inboxes.drain() {
            self.publisher.unsubscribe(&self.binding.account, &inbox);
        }
        self.leave_groups();
        close_socket(&self.clients, &self.client, &close);
        let lost = client_snapshot::lost(&self.client);
        self.client.subscriptions.lock().clear(&self.binding.account, true);
        self.flush();
        self.login = None;
        self.refresh_binding();
        let is_replaced = self.client.out.close_reason() == Some(CloseReason::DuplicateClientId);
        // A storage error that closed the connection would only be logged again.
        if self.drain_pipeline().await.is_err() {
            self.pipeline = Pipeline::new(self.account.memory.share());
        }
        let is_logged_out = shared(&self.client).is_logged_out()
            || self.client.out.close_reason() == Some(CloseReason::AuthenticationExpired);
        // nats-server drops the will of a replaced connection, which MQTT 5 does not allow.
        if self.is_accepted && (!is_replaced || self.encoder.is_5()) && !is_logged_out {
            let outcome = self.publish_will(is_replaced).await;
            self.log_failure("Cannot publish the will", outcome);
        }
        self.end_requests();
        if self.sequence > 0 && !is_replaced {
            let outcome = self.leave().await;
            self.log_failure("Cannot update the session", outcome);
        } else if self.is_accepted && !self.record.clean {
            let outcome = self.hand_over().await;
            self.log_failure("Cannot update the session", outcome);
        }
        self.flush();
        self.clients.on_client_closed(&self.client, lost);
        self.seat.leave().await;
    }

    fn log_failure(&self, task: &str, outcome: Result<(), Close>) {
        if let Err(Close { error: Some(error), .. }) = outcome {
            self.log_error(format_args!("{task}: {error}"));
        }
    }

    fn log_error(&self, error: std::fmt::Arguments<'_>) {
        self.clients.log_client_error(&self.client, &error.to_string());
    }

    /// Logs a permissions violation, of which MQTT 3.1.1 cannot tell the client.
    #[cold]
    fn log_violation(&self, kind: &str, subject: &[u8]) {
        let user = self.binding.user.as_deref().unwrap_or_default();
        self.log_error(format_args!("{kind} Violation - User {user:?}, Subject {}", quoted(subject)));
    }
}

/// The MQTT part of a client's handle.
pub(super) fn shared(client: &Client) -> &MqttClient {
    client.mqtt.as_deref().unwrap_or_else(|| unreachable!("only MQTT clients get here"))
}

/// The refusal of a client whose identifier has the hash of another.
pub(super) fn collision() -> Close {
    Close::refuse(
        Reason::InvalidClientId,
        "the session of another client ID has the same hash; use a different ID",
    )
}

/// Logs the error of `close`, and closes the socket after its CONNACK or DISCONNECT.
pub(super) fn close_socket(clients: &ClientService, client: &Client, close: &Close) {
    if let Some(error) = &close.error {
        clients.log_client_error(client, error);
    }
    // The state of JetStream is for the operator's log only.
    let explanation = close.error.as_deref().filter(|_| close.code != Some(Reason::ServerUnavailable));
    let last = shared(client).last_packet(close.code, close.reason, explanation.unwrap_or_default());
    client.out.finish(&last, close.reason);
}

/// Writes a packet to the protocol trace, without credentials.
#[inline]
pub(super) fn trace(client: &Client, packet: &Packet<'_>) {
    if bus::trace::is_on() {
        tracing::trace!("{} - cid:{} - <<- [{}]", client.peer, client.id, describe(packet));
    }
}

#[cold]
fn describe(packet: &Packet<'_>) -> String {
    match packet {
        Packet::Connect(connect) => {
            let (id, clean) = (quoted(connect.client_id.as_bytes()), connect.clean_start);
            format!("CONNECT clientID={id} clean={clean} keepAlive={}s", connect.keep_alive)
        }
        Packet::Publish(publish) => {
            let (topic, qos, size) = (quoted(publish.topic), publish.qos as u8, publish.payload.len());
            format!("PUBLISH {topic} QoS={qos} retain={} size={size} pi={}", publish.retain, publish.id)
        }
        Packet::Ack(Ack::Accepted, id) => format!("PUBACK pi={id}"),
        Packet::Ack(Ack::Received, id) => format!("PUBREC pi={id}"),
        Packet::Rejection(id) => format!("PUBREC pi={id} refused"),
        Packet::Ack(Ack::Release, id) => format!("PUBREL pi={id}"),
        Packet::Ack(Ack::Complete, id) => format!("PUBCOMP pi={id}"),
        Packet::Subscribe(id, filters) => {
            let shown =
                filters.iter().map(|own| format!("{} QoS={}", quoted(own.name.as_bytes()), own.qos as u8));
            format!("SUBSCRIBE {} pi={id}", shown.collect::<Vec<_>>().join(", "))
        }
        Packet::Unsubscribe(id, filters) => {
            let shown: Vec<_> = filters.iter().map(|name| quoted(name.as_bytes())).collect();
            format!("UNSUBSCRIBE {} pi={id}", shown.join(", "))
        }
        Packet::Ping => "PINGREQ".to_owned(),
        Packet::Disconnect(_) => "DISCONNECT".to_owned(),
    }
}
