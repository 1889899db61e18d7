//! Owned messages, and the formats in which MQTT messages are stored.

use api::jetstream::stream::StoredMessage;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use protocol::header;
use protocol::mqtt::Qos;
use protocol::mqtt::encode::Content;
use protocol::mqtt::headers::{self, Exchange, Metadata};

use crate::base::clock;
use crate::bus::{Message, MqttClient};

/// The subject prefix of QoS 1 and 2 messages.
pub(super) const MESSAGES: &str = MqttClient::STORED_PREFIX;
/// The subject prefix of retained messages.
pub(super) const RETAINED: &str = "$MQTT.rmsgs.";
/// The subject prefix of QoS 2 messages that wait for PUBREL.
pub(super) const UNRELEASED: &str = "$MQTT.qos2.in.";

/// The header by which a stream drops duplicates.
pub(super) const MESSAGE_ID: &str = "Nats-Msg-Id";
/// The seconds after which a stream deletes a message.
pub(super) const TTL: &str = "Nats-TTL";
const SUBJECT: &str = "Nmqtt-Subject";
const RETAINED_FLAGS: &str = "Nmqtt-RFlags";

/// Whether MQTT clients may neither publish nor subscribe there. Either would reach other clients' sessions.
#[inline]
pub(super) fn is_reserved(subject: &[u8]) -> bool {
    subject.starts_with(b"$MQTT.") || subject.starts_with(b"$JS.")
}

/// A message in one allocation.
#[derive(Debug, Clone)]
pub(super) struct Owned {
    bytes: Vec<u8>,
    subject_len: usize,
    header_len: usize,
    /// The reply subject is at the end.
    reply_len: usize,
}

impl Owned {
    /// The subject is the concatenation of its parts.
    pub(super) fn new(subject: &[&[u8]], headers: &[u8], payload: &[u8]) -> Self {
        let subject_len = subject.iter().map(|part| part.len()).sum();
        let mut bytes = Vec::with_capacity(subject_len + headers.len() + payload.len());
        for part in subject.iter().chain([&headers, &payload]) {
            bytes.extend_from_slice(part);
        }
        Self { bytes, subject_len, header_len: headers.len(), reply_len: 0 }
    }

    pub(super) fn with_reply(mut self, reply: Option<String>) -> Self {
        let reply = reply.unwrap_or_default();
        self.bytes.reserve_exact(reply.len());
        self.bytes.extend_from_slice(reply.as_bytes());
        Self { reply_len: reply.len(), ..self }
    }

    pub(super) fn message(&self) -> Message<'_> {
        let (subject, rest) = self.bytes.split_at(self.subject_len);
        let (payload, reply) = rest.split_at(rest.len() - self.reply_len);
        Message { subject, reply: (!reply.is_empty()).then_some(reply), header_len: self.header_len, payload }
    }

    /// The message as a client gets it.
    pub(super) fn content(&self) -> Content<'_> {
        Content {
            subject: self.subject(),
            headers: self.headers(),
            payload: self.body(),
            exchange: Exchange::None,
        }
    }

    pub(super) fn headers(&self) -> &[u8] {
        &self.bytes[self.subject_len..][..self.header_len]
    }

    /// Whether its message expiry interval has passed.
    pub(super) fn is_expired(&self) -> bool {
        headers::expires(self.headers()).is_some_and(|at| at <= clock::unix_millis())
    }

    pub(super) fn subject(&self) -> &[u8] {
        &self.bytes[..self.subject_len]
    }

    pub(super) fn body(&self) -> &[u8] {
        &self.bytes[self.subject_len + self.header_len..self.bytes.len() - self.reply_len]
    }

    pub(super) fn size(&self) -> usize {
        self.bytes.len()
    }
}

/// A header block. Headers with an empty value are left out.
pub(super) fn header_block(headers: &[(&str, &[u8])]) -> Vec<u8> {
    Metadata::default().block(headers)
}

/// The circumstances in which a message is stored.
#[derive(Debug, Clone, Copy)]
pub(super) struct Stamp<'a> {
    /// A stream drops a second message with the same non-empty ID.
    pub(super) id: &'a str,
    /// The hash of this server's name.
    pub(super) server: &'a str,
    pub(super) user: &'a str,
    /// Whether the streams accept a TTL.
    pub(super) allows_ttl: bool,
}

/// An application message, after topic conversion and subject mapping.
#[derive(Debug, Clone, Copy)]
pub(super) struct Publication<'a> {
    pub(super) subject: &'a [u8],
    pub(super) qos: Qos,
    pub(super) retain: bool,
    pub(super) payload: &'a [u8],
    pub(super) metadata: &'a Metadata,
}

impl<'a> Publication<'a> {
    /// The flags of its PUBLISH packet.
    fn flags(&self) -> u8 {
        (self.qos as u8) << 1 | u8::from(self.retain)
    }

    /// The copy for NATS subscribers and QoS 0 subscriptions.
    pub(super) fn live(&self) -> Owned {
        Owned::new(&[self.subject], &self.metadata.live_block(self.qos, self.retain), self.payload)
    }

    /// The value of the TTL header, which only frees the space: deliveries check the expiry themselves.
    fn ttl(&self, stamp: &Stamp<'_>) -> String {
        let seconds = |at: u64| (at.saturating_sub(clock::unix_millis()).div_ceil(1000) + 1).to_string();
        self.metadata.expires.filter(|_| stamp.allows_ttl).map(seconds).unwrap_or_default()
    }

    /// The copy for QoS 1 and 2 subscriptions.
    pub(super) fn stored(&self, stamp: &Stamp<'_>) -> Owned {
        let subject = [MESSAGES.as_bytes(), self.subject];
        if stamp.id.is_empty() && !self.retain && self.metadata.is_empty() {
            return Owned::new(&subject, headers::plain(self.qos), self.payload);
        }
        let headers = self.metadata.block(&[
            (headers::QOS, &[b'0' + self.qos as u8]),
            (MESSAGE_ID, stamp.id.as_bytes()),
            (headers::RETAIN, if self.retain { b"1" } else { b"" }),
            (TTL, self.ttl(stamp).as_bytes()),
        ]);
        Owned::new(&subject, &headers, self.payload)
    }

    /// The retained copy. Without a payload it is a marker that replaces the previous message.
    pub(super) fn retained(&self, stamp: &Stamp<'_>) -> Owned {
        let Stamp { id, server, user, .. } = *stamp;
        let mut topic = Vec::new();
        if let Some(converted) = protocol::mqtt::topic::Topic::new(self.subject) {
            converted.write(&mut topic);
        }
        let marker = if self.payload.is_empty() { "-" } else { "" };
        let user = if user.contains(char::is_control) { "" } else { user };
        let headers = self.metadata.block(&[
            ("Nmqtt-RTopic", topic.get(2..).unwrap_or_default()),
            (RETAINED_FLAGS, format!("{marker}{:x}", self.flags()).as_bytes()),
            ("Nmqtt-ROrigin", server.as_bytes()),
            ("Nmqtt-RSource", user.as_bytes()),
            (MESSAGE_ID, id.as_bytes()),
            (TTL, self.ttl(stamp).as_bytes()),
        ]);
        Owned::new(&[RETAINED.as_bytes(), self.subject], &headers, self.payload)
    }

    /// The copy of a QoS 2 message that waits for PUBREL under `subject`.
    pub(super) fn unreleased(&self, subject: &str) -> Owned {
        let value = format!("2{:x}", self.flags());
        let headers = self.metadata.block(&[(headers::QOS, value.as_bytes()), (SUBJECT, self.subject)]);
        Owned::new(&[subject.as_bytes()], &headers, self.payload)
    }

    /// The inverse of [`Self::unreleased`].
    pub(super) fn from_unreleased(stored: &'a StoredMessage, metadata: &'a Metadata) -> Option<Self> {
        let value = header::find(&stored.hdrs, headers::QOS.as_bytes())?.strip_prefix(b"2")?;
        let flags = value.first().and_then(|digit| char::from(*digit).to_digit(16)).unwrap_or_default();
        let subject =
            header::find(&stored.hdrs, SUBJECT.as_bytes()).filter(|name| subject::is_literal(name))?;
        Some(Self { subject, qos: Qos::ExactlyOnce, retain: flags & 1 != 0, payload: &stored.data, metadata })
    }
}

/// The message ID with which a QoS 2 message that waits for PUBREL is forwarded.
pub(super) fn release_id(unreleased: &StoredMessage) -> String {
    // Sequences alone would repeat after the stream was recreated or restored.
    format!("q2-{}-{}", unreleased.seq, unreleased.time)
}

/// The QoS and the message of a retained record. `None` for a deletion marker or an invalid record.
pub(super) fn decode_retained(stored: &StoredMessage) -> Option<(Qos, Owned)> {
    /// The format of older versions of nats-server.
    #[derive(Default, serde::Deserialize)]
    #[serde(default)]
    struct Legacy {
        msg: String,
        flags: u8,
    }
    let subject = [stored.subject.strip_prefix(RETAINED)?.as_bytes()];
    let (flags, message) = match header::find(&stored.hdrs, RETAINED_FLAGS.as_bytes()) {
        Some(flags) => {
            // The other headers name the publisher, and are not for subscribers.
            let headers = Metadata::read(&stored.hdrs).block(&[]);
            (
                u8::from_str_radix(str::from_utf8(flags).ok()?, 16).ok()?,
                Owned::new(&subject, &headers, &stored.data),
            )
        }
        None => {
            let legacy: Legacy = serde_json::from_slice(&stored.data).ok()?;
            (legacy.flags, Owned::new(&subject, b"", &STANDARD.decode(legacy.msg).ok()?))
        }
    };
    Qos::new(flags >> 1 & 3).filter(|_| !message.body().is_empty()).map(|qos| (qos, message))
}
