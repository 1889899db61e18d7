//! A point-in-time description of a client, for monitoring and events.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use api::Time;
use api::duration::{short_text, uptime_text};
use api::event::ClientInfo;
use api::monitor::{ConnInfo, Proxy, SubDetail, TlsPeerCert};

use crate::base::convert::{count, signed, text, time};
use crate::bus::credentials::Profile;
use crate::bus::{Client, Subscription};
use crate::transport::tls::Session;

/// The kind of a client connection.
pub(crate) const KIND: &str = "Client";
/// Subscriptions that are kept of a closed client.
const LOST_MAX: usize = 16;
/// Bytes of their subjects, groups and SIDs, after which no further one is kept.
const LOST_BYTES_MAX: usize = 2048;

/// Facts about one client.
#[derive(Debug, Clone)]
pub struct Snapshot {
    /// `Client` or `Leafnode`.
    pub(crate) kind: &'static str,
    pub(crate) cid: u64,
    pub(crate) peer: SocketAddr,
    pub(crate) start: Time,
    pub(crate) last_activity: Time,
    /// Close time, or `None` while open.
    pub(crate) stop: Option<Time>,
    /// Close reason.
    pub(crate) reason: &'static str,
    pub(crate) rtt: Option<Duration>,
    pub(crate) pending_bytes: i64,
    pub(crate) in_msgs: i64,
    pub(crate) out_msgs: i64,
    pub(crate) in_bytes: i64,
    pub(crate) out_bytes: i64,
    pub(crate) stalls: i64,
    pub(crate) subscriptions: u32,
    pub(crate) name: String,
    pub(crate) lang: String,
    pub(crate) version: String,
    pub(crate) tls: Option<Session>,
    /// Whether the TLS handshake preceded INFO.
    pub(crate) tls_first: bool,
    /// User it is, or claimed to be.
    pub(crate) user: String,
    /// Account it is in; empty before authentication.
    pub(crate) account: String,
    /// Details of its user JWT, if it has one.
    pub(crate) profile: Option<Arc<Profile>>,
    /// Key of the trusted proxy that it came through.
    pub(crate) proxy: Option<Arc<str>>,
    pub(crate) is_websocket: bool,
    /// The identifier of an MQTT client; empty before CONNECT.
    pub(crate) mqtt_id: Option<Box<str>>,
    /// Some of the subscriptions at close; see [`lost`].
    pub(crate) lost: Box<[SubDetail]>,
}

impl Default for Snapshot {
    fn default() -> Self {
        Self {
            kind: KIND,
            cid: 0,
            peer: SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0),
            start: Time::ZERO,
            last_activity: Time::ZERO,
            stop: None,
            reason: "",
            rtt: None,
            pending_bytes: 0,
            in_msgs: 0,
            out_msgs: 0,
            in_bytes: 0,
            out_bytes: 0,
            stalls: 0,
            subscriptions: 0,
            name: String::new(),
            lang: String::new(),
            version: String::new(),
            tls: None,
            tls_first: false,
            user: String::new(),
            account: String::new(),
            profile: None,
            proxy: None,
            is_websocket: false,
            mqtt_id: None,
            lost: Box::default(),
        }
    }
}

impl Snapshot {
    /// Facts about a client that is there.
    pub(crate) fn open(client: &Client) -> Self {
        let sent = client.out.sent();
        let last = i64::try_from(client.last_active().as_nanos()).unwrap_or(0);
        let binding = client.binding();
        let subscriptions = count(client.subscriptions.lock().len());
        let pending = client.out.pending();
        let identity = client.identity.lock();
        let claimed = || identity.credentials.as_ref()?.user().map(ToOwned::to_owned);
        let redacted = || identity.credentials.as_ref()?.token.as_ref().map(|_| "[REDACTED]".to_owned());
        Self {
            kind: KIND,
            cid: client.id,
            peer: client.peer,
            start: time(client.started_unix),
            last_activity: time(client.started_unix.saturating_add(last)),
            stop: None,
            reason: "",
            rtt: client.rtt(),
            pending_bytes: signed(pending as u64),
            in_msgs: signed(client.received.messages.load(Relaxed)),
            out_msgs: signed(sent.messages),
            in_bytes: signed(client.received.bytes.load(Relaxed)),
            out_bytes: signed(sent.bytes),
            stalls: signed(client.stalls.load(Relaxed)),
            subscriptions,
            user: binding
                .as_ref()
                .map_or_else(claimed, |binding| binding.user.clone())
                .or_else(redacted)
                .unwrap_or_default(),
            profile: binding.as_ref().and_then(|binding| Some(Arc::clone(&binding.jwt.as_ref()?.profile))),
            proxy: binding.as_ref().and_then(|binding| binding.proxy.clone()),
            is_websocket: identity.websocket.is_some(),
            mqtt_id: client.mqtt.as_ref().map(|_| client.mqtt_id().unwrap_or_default().into()),
            account: binding.map(|binding| binding.account.name().to_owned()).unwrap_or_default(),
            name: identity.name.clone().unwrap_or_default(),
            lang: identity.lang.clone().unwrap_or_default(),
            version: identity.version.clone().unwrap_or_default(),
            tls: identity.tls.clone(),
            tls_first: identity.tls_first,
            lost: Box::default(),
        }
    }

    /// Describes a client that is closing.
    pub(crate) fn closed(client: &Client, now: Time) -> Self {
        let reason = client.out.close_reason().map_or("Client Closed", |reason| reason.as_str());
        Self { stop: Some(now), reason, ..Self::open(client) }
    }

    /// Converts to a `/connz` entry. User and account are included only with `auth`, and so is the JWT of an open
    /// connection.
    pub(crate) fn describe(&self, auth: bool, now: Time) -> ConnInfo {
        let end = self.stop.unwrap_or(now);
        let secret = |text: &str| if auth { text.to_owned() } else { String::new() };
        let profile = self.profile.as_deref().filter(|_| auth || self.stop.is_some());
        ConnInfo {
            cid: self.cid,
            kind: self.kind.to_owned(),
            client_type: self.client_type().to_owned(),
            ip: self.peer.ip().to_string(),
            port: i32::from(self.peer.port()),
            start: self.start,
            last_activity: self.last_activity,
            stop: self.stop.unwrap_or_default(),
            reason: self.reason.to_owned(),
            rtt: self.rtt.map(short_text).unwrap_or_default(),
            uptime: uptime_text(end.saturating_since(self.start)),
            idle: uptime_text(end.saturating_since(self.last_activity)),
            pending_bytes: self.pending_bytes,
            in_msgs: self.in_msgs,
            out_msgs: self.out_msgs,
            in_bytes: self.in_bytes,
            out_bytes: self.out_bytes,
            stalls: self.stalls,
            subscriptions: self.subscriptions,
            name: self.name.clone(),
            lang: self.lang.clone(),
            version: self.version.clone(),
            tls_version: self.tls.as_ref().map(|tls| tls.version().to_owned()).unwrap_or_default(),
            tls_cipher_suite: self.tls.as_ref().map(|tls| tls.cipher_suite().to_owned()).unwrap_or_default(),
            tls_peer_certs: self.tls.as_ref().map(certificates).unwrap_or_default(),
            tls_first: self.tls_first,
            authorized_user: secret(&self.user),
            account: secret(&self.account),
            name_tag: secret(self.account_name()),
            jwt: profile.map(|profile| profile.jwt.clone()).unwrap_or_default(),
            issuer_key: profile.map(|profile| profile.issuer_key.clone()).unwrap_or_default(),
            tags: profile.map(|profile| profile.tags.clone()).unwrap_or_default(),
            mqtt_client: self.mqtt_id.as_deref().unwrap_or_default().to_owned(),
            proxy: self.proxy.as_deref().map(|key| Proxy { key: key.to_owned() }),
            ..ConnInfo::default()
        }
    }

    /// The protocol of a client. Empty for a leafnode.
    fn client_type(&self) -> &'static str {
        match &self.mqtt_id {
            Some(_) => "mqtt",
            None if self.kind == KIND => client_type(self.is_websocket),
            None => "",
        }
    }

    /// The name in the account's JWT, or else the account.
    pub(crate) fn account_name(&self) -> &str {
        let named = self.profile.as_deref().map(|profile| profile.account_name.as_str());
        named.filter(|name| !name.is_empty()).unwrap_or(&self.account)
    }

    /// The name in the user's JWT, if any.
    pub(crate) fn user_name(&self) -> String {
        self.profile.as_deref().map(|profile| profile.user_name.clone()).unwrap_or_default()
    }
}

/// The protocol of a client, as monitoring names it.
pub(crate) fn client_type(is_websocket: bool) -> &'static str {
    if is_websocket { "websocket" } else { "nats" }
}

/// Some subscriptions of a closing client, preferring those in queue groups. Call it before they are removed.
pub fn lost(client: &Client) -> Box<[SubDetail]> {
    let account = client.binding().map(|binding| binding.account.name().to_owned()).unwrap_or_default();
    let subscriptions = client.subscriptions.lock();
    let mut lost: Vec<_> = subscriptions.iter().collect();
    lost.sort_unstable_by_key(|subscription| {
        (subscription.queue.is_none(), &subscription.subject, &subscription.sid)
    });
    lost.truncate(LOST_MAX);
    let mut bytes = 0;
    lost.retain(|own| {
        let has_room = bytes < LOST_BYTES_MAX;
        bytes += own.subject.len() + own.sid.len() + own.queue.as_deref().map_or(0, <[u8]>::len);
        has_room
    });
    lost.sort_unstable_by_key(|subscription| (&subscription.subject, &subscription.sid));
    let describe = |subscription: &Arc<Subscription>| SubDetail {
        account: account.clone(),
        account_tag: account.clone(),
        cid: client.id,
        ..describe_subscription(subscription)
    };
    lost.into_iter().map(describe).collect()
}

pub(crate) fn certificates(session: &Session) -> Vec<TlsPeerCert> {
    let certificates = session.peer_certificates().iter();
    let shown = certificates.map(|certificate| TlsPeerCert {
        subject: certificate.subject.clone(),
        spki_sha256: certificate.spki_sha256.clone(),
        cert_sha256: certificate.cert_sha256.clone(),
    });
    shown.collect()
}

/// A subscription with its counters, without its account.
pub(crate) fn describe_subscription(subscription: &Subscription) -> SubDetail {
    SubDetail {
        subject: text(&subscription.subject),
        queue: subscription.queue.as_deref().map(text).unwrap_or_default(),
        sid: text(&subscription.sid),
        msgs: signed(subscription.delivered()),
        max: signed(subscription.max()),
        cid: subscription.sink.id(),
        ..SubDetail::default()
    }
}

/// A client as events describe it. The time of its end belongs to some events only.
pub(crate) fn client_info(snapshot: &Snapshot) -> ClientInfo {
    let profile = snapshot.profile.as_deref();
    ClientInfo {
        start: snapshot.start,
        host: snapshot.peer.ip().to_string(),
        id: snapshot.cid,
        account: snapshot.account.clone(),
        user: snapshot.user.clone(),
        name: snapshot.name.clone(),
        lang: snapshot.lang.clone(),
        version: snapshot.version.clone(),
        rtt: snapshot.rtt.unwrap_or_default(),
        stop: Time::ZERO,
        jwt: profile.map(|profile| profile.jwt.clone()).unwrap_or_default(),
        issuer_key: profile.map(|profile| profile.issuer_key.clone()).unwrap_or_default(),
        name_tag: snapshot.account_name().to_owned(),
        tags: profile.map(|profile| profile.tags.clone()).unwrap_or_default(),
        kind: snapshot.kind.to_owned(),
        client_type: snapshot.client_type().to_owned(),
        client_id: snapshot.mqtt_id.as_deref().unwrap_or_default().to_owned(),
        ..ClientInfo::default()
    }
}

/// A client as services see it: `name_tag` is the name of the user rather than of the account.
pub(crate) fn requester_info(client: &Client) -> ClientInfo {
    let snapshot = Snapshot::open(client);
    ClientInfo { name_tag: snapshot.user_name(), ..client_info(&snapshot) }
}
