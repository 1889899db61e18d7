//! The state that all parts of a session use: the connection, its login and limits, and the session record.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use jetstream::source::short_hash;
use protocol::mqtt::encode::{Content, Encoder, Flags};
use protocol::mqtt::topic::{self, Topic};
use protocol::mqtt::{Connect, Limits};
use routing::account::{Mappings, Stamps};
use routing::session::client::PublishGuard;

use crate::base::{Tally, Volume, clock};
use crate::bus::rate_limit::Throttle;
use crate::bus::{Binding, Client, MqttClient, Publisher, trace};
use crate::client::ClientService;
use crate::mqtt::accounts::AccountState;
use crate::mqtt::close::quoted;
use crate::mqtt::consumers::{Consumer, nanos};
use crate::mqtt::mailbox::Mailbox;
use crate::mqtt::record::{Record, granted_expiry, inactive_threshold};
use crate::mqtt::settings;

#[derive(Debug)]
pub(super) struct Context {
    pub(super) clients: Arc<ClientService>,
    pub(super) client: Arc<Client>,
    pub(super) account: Arc<AccountState>,
    pub(super) publisher: Publisher,
    pub(super) mailbox: Arc<Mailbox>,
    pub(super) encoder: Encoder,
    pub(super) connect_options: ConnectOptions,
    pub(super) last_input: Instant,
    /// Messages received since the last flush.
    pub(super) received: Volume,

    pub(super) binding: Arc<Binding>,
    pub(super) binding_epoch: u32,
    pub(super) guard: PublishGuard,
    pub(super) mappings: Option<Arc<Mappings>>,
    pub(super) stamps: Option<Arc<Stamps>>,
    pub(super) throttle: Option<Box<Throttle>>,
    pub(super) settings: Settings,

    pub(super) record: Record,
    /// Whether a subscription has No Local, so that messages must name their session.
    pub(super) marks_messages: bool,
    /// That name. It includes the account, because an import can bring messages of the same client ID.
    pub(super) mark: Box<str>,
}

/// The parts of CONNECT that the session's record does not hold.
#[derive(Debug, Clone, Copy)]
pub(super) struct ConnectOptions {
    pub(super) clean_start: bool,
    pub(super) is_id_assigned: bool,
    pub(super) is_bridge: bool,
    pub(super) session_expiry: u32,
    receive_max: u16,
}

/// The options that the message path needs.
#[derive(Debug, Default)]
pub(super) struct Settings {
    pub(super) payload_max: usize,
    pub(super) subject_max: usize,
    pub(super) rejects_qos_2: bool,
    /// `max_ack_pending`, or the client's Receive Maximum if that is lower.
    pub(super) window: usize,
    pub(super) ack_wait: Duration,
    /// `js_api_timeout`.
    pub(super) timeout: Duration,
}

impl Context {
    /// `hash` is that of the client ID.
    pub(super) fn new(
        clients: &Arc<ClientService>,
        client: &Arc<Client>,
        (binding, account, hash): (&Arc<Binding>, Arc<AccountState>, &str),
        connect: Connect,
        is_id_assigned: bool,
    ) -> Self {
        let Connect { clean_start, is_bridge, session_expiry, receive_max, .. } = connect;
        let encoder = shared(client).encoder();
        let expiry = granted_expiry(settings(&clients.bus().options()), session_expiry);
        let record = Record {
            origin: account.store.server.clone(),
            id: connect.client_id,
            // A persistent session of MQTT 3.1.1 cannot be told of a limit, and outlives its consumers.
            expiry: expiry.filter(|seconds| encoder.is_5() || *seconds == 0),
            owner: clients.bus().event_id(),
            ..Record::default()
        };
        let mut cx = Self {
            clients: Arc::clone(clients),
            client: Arc::clone(client),
            publisher: Publisher::new(Arc::clone(clients.bus())),
            mailbox: Arc::new(Mailbox::new(&account.memory, &shared(client).wake)),
            account,
            encoder,
            connect_options: ConnectOptions {
                clean_start,
                is_id_assigned,
                is_bridge,
                session_expiry,
                receive_max,
            },
            last_input: clock::now(),
            received: Volume::default(),
            binding: Arc::clone(binding),
            binding_epoch: 0,
            guard: PublishGuard::default(),
            mappings: None,
            stamps: None,
            throttle: None,
            settings: Settings::default(),
            record,
            marks_messages: false,
            mark: short_hash(&format!("{hash} {}", binding.account.name())).into(),
        };
        cx.take_binding();
        cx
    }

    /// Picks up a reload or an account update.
    pub(super) fn refresh_binding(&mut self) {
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
        let mqtt = settings(&options);
        self.guard.rebind(self.binding.domain_aliases(&options));
        self.mappings = self.binding.account.mappings();
        self.stamps = self.binding.account.stamps();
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

    pub(super) const fn limits(&self) -> Limits {
        Limits { version: Some(self.encoder.version), payload_max: self.settings.payload_max }
    }

    pub(super) fn flush(&mut self) {
        self.publisher.flush();
        let received = std::mem::take(&mut self.received);
        if received.messages > 0 {
            self.client.received.messages.fetch_add(received.messages, Relaxed);
            self.client.received.bytes.fetch_add(received.bytes, Relaxed);
        }
    }

    pub(super) fn send(&mut self, packet: &[u8]) {
        self.client.out.append(packet);
        self.publisher.mark_dirty(&self.client.out);
    }

    /// Sends JetStream a message that needs no reply.
    pub(super) fn notify(&mut self, subject: &[u8], payload: &[u8]) {
        self.account.store.requests.notify(&mut self.publisher, subject, payload);
    }

    /// A new consumer without subscriptions. `hash` is that of the client ID.
    pub(super) fn plan_consumer(&self, hash: &str) -> Consumer {
        let (bus, options) = (self.clients.bus(), self.clients.bus().options());
        let threshold = inactive_threshold(settings(&options), self.record.expiry).map_or(0, nanos);
        Consumer::new(settings(&options), hash, &bus.event_id(), threshold)
    }

    /// Decides whether the client's messages must name its session.
    pub(super) fn update_marking(&mut self) {
        self.marks_messages = self.record.options.values().any(|options| options.no_local);
    }

    /// Whether a stored message may go to a subscription.
    pub(super) fn may_receive(&self, sid: &str, subject: &[u8]) -> bool {
        !topic::is_hidden(sid.as_bytes(), subject)
            && Topic::new(subject).is_some()
            && self.binding.permissions.as_ref().is_none_or(|rules| rules.can_subscribe(subject, None))
    }

    /// Appends a PUBLISH. Returns false if the client cannot take its size or its topic.
    pub(super) fn send_message(&mut self, content: &Content<'_>, flags: Flags, tally: &mut Tally) -> bool {
        if shared(&self.client).append(&self.client.out, content, flags).is_none() {
            self.clients.bus().stats.mqtt_undeliverable.fetch_add(1, Relaxed);
            return false;
        }
        if trace::is_on() {
            let id = flags.id.to_string();
            trace::sent(&self.client, content.subject, id.as_bytes(), None, content.payload.len());
        }
        self.publisher.mark_dirty(&self.client.out);
        tally.sent.add(content.payload.len());
        true
    }

    pub(super) fn count_sent(&self, tally: &Tally) {
        if tally.sent.messages > 0 {
            self.client.touch();
            self.clients.bus().stats.add(tally, false);
            let traffic = &self.binding.account.traffic;
            traffic.sent_messages.fetch_add(tally.sent.messages, Relaxed);
            traffic.sent_bytes.fetch_add(tally.sent.bytes, Relaxed);
        }
    }

    pub(super) fn log_error(&self, error: std::fmt::Arguments<'_>) {
        self.clients.log_client_error(&self.client, &error.to_string());
    }

    /// Logs a permissions violation, of which MQTT 3.1.1 cannot tell the client.
    #[cold]
    pub(super) fn log_violation(&self, kind: &str, subject: &[u8]) {
        let user = self.binding.user.as_deref().unwrap_or_default();
        self.log_error(format_args!("{kind} Violation - User {user:?}, Subject {}", quoted(subject)));
    }
}

/// The MQTT part of a client's handle.
pub(in crate::mqtt) fn shared(client: &Client) -> &MqttClient {
    client.mqtt.as_deref().unwrap_or_else(|| unreachable!("only MQTT clients get here"))
}
