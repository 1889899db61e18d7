//! The shared handle of a client connection.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use budget::Holder;
use config::options::Options;
use parking_lot::Mutex;
use protocol::error::CloseReason;
use protocol::stamp::Login;
use routing::domain::DomainAliases;
use routing::permission::{Permissions, Responses};
use routing::session::client::{Settings, Subscriptions};

use super::mqtt_client::MqttClient;
use super::{Account, Sink};
use crate::base::clock;
use crate::bus::credentials::{Presented, UserJwt};
use crate::bus::{WebSocketClient, domain_aliases};
use crate::transport::outbound::Outbound;

/// The result of authentication. Replaced as a whole when a reload changes permissions.
#[derive(Debug)]
pub struct Binding {
    /// The account it lives in.
    pub account: Arc<Account>,
    /// Name of the user, if it has one.
    pub user: Option<String>,
    /// Permissions, or `None` if unrestricted.
    pub permissions: Option<Arc<Permissions>>,
    /// Reply subjects that `allow_responses` currently permits.
    pub responses: Option<Arc<Responses>>,
    /// The key of the trusted proxy that the client came through.
    pub proxy: Option<Arc<str>>,
    /// When the login expires, in Unix seconds.
    pub expires: Option<i64>,
    /// Set if a user JWT admitted the client.
    pub jwt: Option<Arc<UserJwt>>,
    /// How the client has proved its identity.
    pub login: Login,
    /// The `sub` claim of its OIDC token.
    pub token_subject: Option<Arc<str>>,
    /// Its [stamp](Self::stamp), from the first use on.
    pub stamp: OnceLock<Arc<str>>,
}

impl Binding {
    /// The JetStream domains to which the user's permissions for the plain subjects extend.
    pub fn domain_aliases(&self, options: &Options) -> DomainAliases {
        match self.permissions {
            Some(_) => domain_aliases(options, self.account.name()),
            None => DomainAliases::default(),
        }
    }

    /// The lower of the account's and the user's limit on the size of a message.
    pub fn payload_max(&self) -> Option<usize> {
        let own = self.jwt.as_ref().and_then(|jwt| jwt.payload_max);
        own.into_iter().chain(self.account.limits().payload_max).min()
    }

    /// The lower of the account's and the user's limit on subscriptions.
    pub fn subscriptions_max(&self) -> Option<u32> {
        let own = self.jwt.as_ref().and_then(|jwt| jwt.subscriptions_max);
        own.into_iter().chain(self.account.limits().subscriptions_max).min()
    }
}

/// Details from the client's CONNECT and TLS handshake.
#[derive(Debug, Clone, Default)]
pub struct Identity {
    /// `name` of CONNECT.
    pub name: Option<String>,
    /// `lang` of CONNECT.
    pub lang: Option<String>,
    /// `version` of CONNECT.
    pub version: Option<String>,
    /// TLS session, if any.
    pub tls: Option<crate::transport::tls::Session>,
    /// The handshake came before INFO.
    pub tls_first: bool,
    /// Set if the client connected over WebSocket.
    pub websocket: Option<Box<WebSocketClient>>,
    /// Kept for re-authentication after a reload.
    pub credentials: Option<Arc<Presented>>,
}

/// Random text that a client signs to prove that it holds a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Nonce([u8; 11]);

impl Nonce {
    /// A new nonce from a cryptographically secure generator.
    pub fn random() -> Self {
        Self(rand::random())
    }
}

impl std::fmt::Display for Nonce {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        base64::display::Base64Display::new(&self.0, &base64::prelude::BASE64_URL_SAFE_NO_PAD).fmt(f)
    }
}

/// Counters of what the client sent.
#[derive(Debug, Default)]
pub struct Received {
    /// Messages.
    pub messages: AtomicU64,
    /// Bytes of headers and payloads.
    pub bytes: AtomicU64,
}

/// A client connection.
#[derive(Debug)]
pub struct Client {
    /// Number of the connection.
    pub id: u64,
    /// Address of the peer.
    pub peer: SocketAddr,
    /// The nonce in this connection's INFO.
    pub nonce: Nonce,
    /// When it was accepted.
    pub started: Instant,
    /// Start time in Unix nanoseconds.
    pub started_unix: i64,
    /// The write side.
    pub out: Arc<Outbound>,
    /// Inbound counters.
    pub received: Received,
    /// Messages for which it slowed down their publisher.
    pub stalls: AtomicU64,
    /// Subscriptions by SID.
    pub subscriptions: Mutex<Subscriptions<Sink>>,
    /// Details from CONNECT and TLS.
    pub identity: Mutex<Identity>,
    /// Set if the client speaks MQTT.
    pub mqtt: Option<Box<MqttClient>>,
    /// Its description as a [worker](crate::bus::worker), from its first pull request on.
    pub(in crate::bus) worker: OnceLock<Box<[u8]>>,
    binding: Mutex<Option<Arc<Binding>>>,
    /// Incremented with each new binding, so that the read task can detect changes without a lock.
    binding_epoch: AtomicU32,
    headers: AtomicBool,
    echo: AtomicBool,
    wants_info: AtomicBool,
    tracks_responses: AtomicBool,
    rtt_nanos: AtomicU64,
    active_millis: AtomicU64,
    pings_out: AtomicU32,
}

impl Client {
    /// A connection that was just accepted.
    pub fn new(id: u64, peer: SocketAddr, nonce: Nonce, out: Outbound) -> Self {
        Self {
            id,
            peer,
            nonce,
            started: clock::now(),
            started_unix: clock::unix_nanos(),
            out: Arc::new(out),
            received: Received::default(),
            stalls: AtomicU64::new(0),
            subscriptions: Mutex::default(),
            identity: Mutex::default(),
            mqtt: None,
            worker: OnceLock::new(),
            binding: Mutex::default(),
            binding_epoch: AtomicU32::new(0),
            headers: AtomicBool::new(false),
            echo: AtomicBool::new(true),
            wants_info: AtomicBool::new(false),
            tracks_responses: AtomicBool::new(false),
            rtt_nanos: AtomicU64::new(0),
            active_millis: AtomicU64::new(0),
            pings_out: AtomicU32::new(0),
        }
    }

    /// The current binding, or `None` before authentication.
    pub fn binding(&self) -> Option<Arc<Binding>> {
        self.binding.lock().clone()
    }

    /// The account that is charged for this client's memory. Accounts live as long as the bus.
    pub fn holder(&self) -> Holder {
        self.binding().map(|binding| super::holder(&binding.account)).unwrap_or_default()
    }

    /// Replaces the binding.
    pub fn bind(&self, binding: Arc<Binding>) {
        self.tracks_responses.store(binding.responses.is_some(), Relaxed);
        *self.binding.lock() = Some(binding);
        self.binding_epoch.fetch_add(1, Relaxed);
    }

    /// Replaces the binding if it is still `old`.
    pub fn rebind(&self, old: &Arc<Binding>, new: Arc<Binding>) -> bool {
        let mut binding = self.binding.lock();
        let current = binding.as_ref().is_some_and(|binding| Arc::ptr_eq(binding, old));
        if current {
            self.tracks_responses.store(new.responses.is_some(), Relaxed);
            *binding = Some(new);
            self.binding_epoch.fetch_add(1, Relaxed);
        }
        current
    }

    /// Makes the session read its account's limits and mappings again.
    pub fn refresh(&self) {
        let _ordered_with_rebind = self.binding.lock();
        self.binding_epoch.fetch_add(1, Relaxed);
    }

    /// Number of the binding.
    #[inline]
    pub fn binding_epoch(&self) -> u32 {
        self.binding_epoch.load(Relaxed)
    }

    /// Takes over what CONNECT asked for, as far as senders have to know.
    pub fn apply(&self, settings: &Settings) {
        self.headers.store(settings.headers, Relaxed);
        self.echo.store(settings.echo, Relaxed);
    }

    /// Whether the client supports headers.
    #[inline]
    pub fn headers(&self) -> bool {
        self.headers.load(Relaxed)
    }

    /// Whether the client receives its own messages.
    #[inline]
    pub fn echo(&self) -> bool {
        self.echo.load(Relaxed)
    }

    /// Enables asynchronous INFO, after the first PONG.
    pub fn set_wants_info(&self) {
        self.wants_info.store(true, Relaxed);
    }

    /// Whether asynchronous INFO is enabled.
    pub fn wants_info(&self) -> bool {
        self.wants_info.load(Relaxed)
    }

    /// Records a delivered reply subject for `allow_responses`.
    #[inline]
    pub fn note_reply(&self, reply: &[u8]) {
        if self.tracks_responses.load(Relaxed)
            && let Some(responses) = self.binding().and_then(|binding| binding.responses.clone())
        {
            responses.delivered(clock::now(), reply);
        }
    }

    /// Records activity.
    #[inline]
    pub fn touch(&self) {
        let millis = u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.active_millis.store(millis, Relaxed);
    }

    /// Time of the last traffic, since the connection began.
    pub fn last_active(&self) -> Duration {
        Duration::from_millis(self.active_millis.load(Relaxed))
    }

    /// Measured round trip, if any.
    pub fn rtt(&self) -> Option<Duration> {
        Some(self.rtt_nanos.load(Relaxed)).filter(|nanos| *nanos > 0).map(Duration::from_nanos)
    }

    /// Keeps a measured round trip.
    pub fn set_rtt(&self, rtt: Duration) {
        // A round trip of zero would read as "unknown".
        self.rtt_nanos.store(u64::try_from(rtt.as_nanos()).unwrap_or(u64::MAX).max(1), Relaxed);
    }

    /// PINGs that were not answered; the new count after `sent` more, or zero after an answer.
    pub fn count_pings(&self, sent: u32) -> u32 {
        if sent == 0 {
            self.pings_out.store(0, Relaxed);
            return 0;
        }
        self.pings_out.fetch_add(sent, Relaxed) + sent
    }

    /// The client identifier of an MQTT client that has sent CONNECT.
    pub fn mqtt_id(&self) -> Option<&str> {
        self.mqtt.as_ref()?.id.get().map(|id| &**id)
    }

    /// Sends an `-ERR`, or its MQTT equivalent, and closes once it is written.
    pub fn refuse(&self, text: &str, reason: CloseReason) {
        match &self.mqtt {
            None => self.out.finish(&protocol::client::encode::err(text), reason),
            Some(mqtt) => self.out.finish(&mqtt.refusal(text, reason), reason),
        }
    }

    /// Closes once everything is written. Only a client of MQTT 5 is told the reason.
    pub fn close(&self, reason: CloseReason) {
        let last = self.mqtt.as_ref().map(|mqtt| mqtt.last_packet(None, reason, ""));
        self.out.finish(&last.unwrap_or_default(), reason);
    }
}
