//! Owned messages, and the formats in which MQTT messages are stored.

use api::jetstream::stream::StoredMessage;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use protocol::header;
use protocol::mqtt::{Qos, headers};

use crate::bus::{Message, MqttClient};

/// The subject prefix of QoS 1 and 2 messages.
pub(super) const MESSAGES: &str = MqttClient::STORED_PREFIX;
/// The subject prefix of retained messages.
pub(super) const RETAINED: &str = "$MQTT.rmsgs.";
/// The subject prefix of QoS 2 messages that wait for PUBREL.
pub(super) const UNRELEASED: &str = "$MQTT.qos2.in.";

const MESSAGE_ID: &str = "Nats-Msg-Id";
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
}

impl Owned {
    /// The subject is the concatenation of its parts.
    pub(super) fn new(subject: &[&[u8]], headers: &[u8], payload: &[u8]) -> Self {
        let subject_len = subject.iter().map(|part| part.len()).sum();
        let mut bytes = Vec::with_capacity(subject_len + headers.len() + payload.len());
        for part in subject.iter().chain([&headers, &payload]) {
            bytes.extend_from_slice(part);
        }
        Self { bytes, subject_len, header_len: headers.len() }
    }

    pub(super) fn message(&self) -> Message<'_> {
        let (subject, payload) = self.bytes.split_at(self.subject_len);
        Message { subject, reply: None, header_len: self.header_len, payload }
    }

    pub(super) fn subject(&self) -> &[u8] {
        &self.bytes[..self.subject_len]
    }

    pub(super) fn body(&self) -> &[u8] {
        &self.bytes[self.subject_len + self.header_len..]
    }

    pub(super) fn size(&self) -> usize {
        self.bytes.len()
    }
}

/// A header block. Headers with an empty value are left out.
pub(super) fn header_block(headers: &[(&str, &[u8])]) -> Vec<u8> {
    let mut block = b"NATS/1.0\r\n".to_vec();
    for (name, value) in headers.iter().filter(|(_, value)| !value.is_empty()) {
        for part in [name.as_bytes(), b":", value, b"\r\n"] {
            block.extend_from_slice(part);
        }
    }
    block.extend_from_slice(b"\r\n");
    block
}

/// An application message, after topic conversion and subject mapping.
#[derive(Debug, Clone, Copy)]
pub(super) struct Publication<'a> {
    pub(super) subject: &'a [u8],
    pub(super) qos: Qos,
    pub(super) retain: bool,
    pub(super) payload: &'a [u8],
}

impl<'a> Publication<'a> {
    /// The flags of its PUBLISH packet.
    fn flags(&self) -> u8 {
        (self.qos as u8) << 1 | u8::from(self.retain)
    }

    /// The copy for NATS subscribers and QoS 0 subscriptions.
    pub(super) fn live(&self) -> Owned {
        Owned::new(&[self.subject], headers::plain(self.qos), self.payload)
    }

    /// The copy for QoS 1 and 2 subscriptions. The stream drops a second one with the same non-empty `id`.
    pub(super) fn stored(&self, id: &str) -> Owned {
        let subject = [MESSAGES.as_bytes(), self.subject];
        if id.is_empty() {
            return Owned::new(&subject, headers::plain(self.qos), self.payload);
        }
        let qos = [b'0' + self.qos as u8];
        let headers = header_block(&[(headers::QOS, &qos), (MESSAGE_ID, id.as_bytes())]);
        Owned::new(&subject, &headers, self.payload)
    }

    /// The retained copy. Without a payload it is a marker that replaces the previous message.
    pub(super) fn retained(&self, id: &str, server: &str, user: &str) -> Owned {
        let mut topic = Vec::new();
        if let Some(converted) = protocol::mqtt::topic::Topic::new(self.subject) {
            converted.write(&mut topic);
        }
        let marker = if self.payload.is_empty() { "-" } else { "" };
        let user = if user.contains(char::is_control) { "" } else { user };
        let headers = header_block(&[
            ("Nmqtt-RTopic", topic.get(2..).unwrap_or_default()),
            (RETAINED_FLAGS, format!("{marker}{:x}", self.flags()).as_bytes()),
            ("Nmqtt-ROrigin", server.as_bytes()),
            ("Nmqtt-RSource", user.as_bytes()),
            (MESSAGE_ID, id.as_bytes()),
        ]);
        Owned::new(&[RETAINED.as_bytes(), self.subject], &headers, self.payload)
    }

    /// The copy of a QoS 2 message that waits for PUBREL under `subject`.
    pub(super) fn unreleased(&self, subject: &str) -> Owned {
        let value = format!("2{:x}", self.flags());
        let headers = header_block(&[(headers::QOS, value.as_bytes()), (SUBJECT, self.subject)]);
        Owned::new(&[subject.as_bytes()], &headers, self.payload)
    }

    /// The inverse of [`Self::unreleased`].
    pub(super) fn from_unreleased(stored: &'a StoredMessage) -> Option<Self> {
        let value = header::find(&stored.hdrs, headers::QOS.as_bytes())?.strip_prefix(b"2")?;
        let flags = value.first().and_then(|digit| char::from(*digit).to_digit(16)).unwrap_or_default();
        let subject =
            header::find(&stored.hdrs, SUBJECT.as_bytes()).filter(|name| subject::is_literal(name))?;
        Some(Self { subject, qos: Qos::ExactlyOnce, retain: flags & 1 != 0, payload: &stored.data })
    }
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
        Some(flags) => (
            u8::from_str_radix(str::from_utf8(flags).ok()?, 16).ok()?,
            Owned::new(&subject, b"", &stored.data),
        ),
        None => {
            let legacy: Legacy = serde_json::from_slice(&stored.data).ok()?;
            (legacy.flags, Owned::new(&subject, b"", &STANDARD.decode(legacy.msg).ok()?))
        }
    };
    Qos::new(flags >> 1 & 3).filter(|_| !message.body().is_empty()).map(|qos| (qos, message))
}
