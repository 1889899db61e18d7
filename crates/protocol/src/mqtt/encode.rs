//! Encodes the packets that the server sends.

use std::borrow::Cow;

use codec::Put;

use super::fields::{Qos, Version, varint_len};
use super::headers::{self, Exchange};
use super::packet::Ack;
use super::properties::{self, Id, Value};
use super::reason::Reason;
use super::sparkplug::{self, Kind};
use super::topic::Topic;

/// PINGRESP.
pub const PING_RESPONSE: [u8; 2] = [0xd0, 0];
/// The largest remaining length.
const REMAINING_MAX: usize = 0x0fff_ffff;
/// The longest Reason String.
const EXPLANATION_BYTES_MAX: usize = 512;
/// The reason code in UNSUBACK for a filter without a subscription.
const NO_SUBSCRIPTION: u8 = 0x11;

/// The terms of an accepted connection. Only MQTT 5 can announce them.
#[derive(Debug, Clone, Copy)]
pub struct Terms<'a> {
    /// Whether an earlier session continues.
    pub session_present: bool,
    /// The most QoS 1 and 2 messages that the server accepts at a time.
    pub receive_max: u16,
    /// The size of the largest packet that the server accepts.
    pub packet_max: u32,
    /// The highest topic alias.
    pub alias_max: u16,
    /// Whether QoS 2 is refused.
    pub rejects_qos_2: bool,
    /// The session expiry interval, if it differs from the client's.
    pub session_expiry: Option<u32>,
    /// The client identifier, if the server has chosen it.
    pub assigned_id: Option<&'a str>,
}

/// The parts of a PUBLISH that depend on its receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Flags {
    /// The quality of service.
    pub qos: Qos,
    /// The packet identifier. Not sent with QoS 0.
    pub id: u16,
    /// The DUP flag.
    pub is_duplicate: bool,
    /// The RETAIN flag.
    pub retain: bool,
    /// The subscription identifier; zero for none.
    pub subscription: u32,
}

impl Flags {
    /// QoS 0 without flags.
    pub const PLAIN: Self =
        Self { qos: Qos::AtMostOnce, id: 0, is_duplicate: false, retain: false, subscription: 0 };
}

/// A NATS message to send as a PUBLISH.
#[derive(Debug, Clone, Copy)]
pub struct Content<'a> {
    /// The subject.
    pub subject: &'a [u8],
    /// The header block; empty for none.
    pub headers: &'a [u8],
    /// The body.
    pub payload: &'a [u8],
    /// Its part in a request.
    pub exchange: Exchange<'a>,
}

/// Encodes packets for one client.
#[derive(Debug, Clone, Copy)]
pub struct Encoder {
    /// The client's version.
    pub version: Version,
    /// The size of the largest packet that the client accepts.
    pub packet_max: u32,
}

impl Encoder {
    /// An encoder without a limit on packets.
    pub const fn new(version: Version) -> Self {
        Self { version, packet_max: u32::MAX }
    }

    /// Whether the client speaks MQTT 5.
    #[inline]
    pub fn is_5(self) -> bool {
        self.version == Version::V5
    }

    /// A CONNACK that accepts the connection.
    pub fn accepted(self, terms: &Terms<'_>) -> Vec<u8> {
        let mut list = Vec::new();
        let numbers = [
            (Id::ReceiveMaximum, Some(terms.receive_max.into())),
            (Id::MaximumPacketSize, Some(terms.packet_max)),
            (Id::TopicAliasMaximum, Some(terms.alias_max.into())),
            (Id::MaximumQos, terms.rejects_qos_2.then_some(1)),
            (Id::SessionExpiry, terms.session_expiry),
        ];
        for (id, number) in numbers.into_iter().filter_map(|(id, number)| Some((id, number?))) {
            properties::put(&mut list, id, Value::Number(number));
        }
        if let Some(id) = terms.assigned_id {
            properties::put(&mut list, Id::AssignedClientId, Value::Bytes(id.as_bytes()));
        }
        let flags = terms.session_present && self.version != Version::V31;
        self.packet(0x20, &[flags.into(), 0], &list, &[])
    }

    /// A CONNACK that refuses the connection. Empty if MQTT 3.1.1 has no code for the reason.
    pub fn refused(self, reason: Reason, explanation: &str) -> Vec<u8> {
        match self.version {
            Version::V31 | Version::V311 => {
                reason.return_code().map(|code| vec![0x20, 2, 0, code]).unwrap_or_default()
            }
            Version::V5 => self.explained(0x20, &[0, reason.in_connack() as u8], explanation),
        }
    }

    /// DISCONNECT. Empty for MQTT 3.1.1, in which only clients send it.
    pub fn disconnect(self, reason: Reason, explanation: &str) -> Vec<u8> {
        if self.is_5() {
            self.explained(0xe0, &[reason.in_disconnect() as u8], explanation)
        } else {
            Vec::new()
        }
    }

    /// A PUBACK or PUBREC for a refused message. MQTT 3.1.1 can only acknowledge it.
    pub fn rejection(self, kind: Ack, id: u16, reason: Reason) -> Vec<u8> {
        let mut packet = ack(kind, id).to_vec();
        if self.is_5() {
            packet[1] += 1;
            packet.push(reason as u8);
        }
        packet
    }

    /// SUBACK, with the granted QoS or the refusal of each filter.
    pub fn subscribed(self, id: u16, outcomes: &[Result<Qos, Reason>]) -> Vec<u8> {
        let refusal = |reason| if self.is_5() { reason } else { Reason::Unspecified } as u8;
        let codes: Vec<_> =
            outcomes.iter().map(|outcome| outcome.map_or_else(refusal, |qos| qos as u8)).collect();
        self.packet(0x90, &id.to_be_bytes(), &[], &codes)
    }

    /// UNSUBACK. `existed` says for each filter whether it had a subscription.
    pub fn unsubscribed(self, id: u16, existed: &[bool]) -> Vec<u8> {
        let codes =
            existed.iter().filter(|_| self.is_5()).map(|existed| if *existed { 0 } else { NO_SUBSCRIPTION });
        self.packet(0xb0, &id.to_be_bytes(), &[], &codes.collect::<Vec<_>>())
    }

    /// A packet with a Reason String, if the client has room for that.
    fn explained(self, first: u8, head: &[u8], explanation: &str) -> Vec<u8> {
        let (mut list, mut text) = (Vec::new(), explanation.replace(char::is_control, " "));
        text.truncate(text.floor_char_boundary(EXPLANATION_BYTES_MAX));
        properties::put(&mut list, Id::ReasonString, Value::Bytes(text.as_bytes()));
        let packet = self.packet(first, head, &list, &[]);
        if text.is_empty() || packet.len() > self.packet_max as usize {
            self.packet(first, head, &[], &[])
        } else {
            packet
        }
    }

    /// MQTT 3.1.1 leaves out the properties.
    fn packet(self, first: u8, head: &[u8], properties: &[u8], tail: &[u8]) -> Vec<u8> {
        let mut body = head.to_vec();
        if self.is_5() {
            body.put_varint(properties.len() as u64);
            body.extend_from_slice(properties);
        }
        let mut packet = vec![first];
        packet.put_varint((body.len() + tail.len()) as u64);
        [&packet, &body, tail].concat()
    }

    /// A PUBLISH, or `None` if the subject has no topic in this version or the packet is too large. `now` gives the
    /// Unix time in milliseconds.
    #[inline(always)]
    pub fn publish<'a>(
        self,
        content: &Content<'a>,
        mut flags: Flags,
        now: impl Fn() -> u64,
    ) -> Option<Prepared<'a>> {
        let topic = Topic::new(content.subject)?;
        let mut payload = Cow::Borrowed(content.payload);
        match sparkplug::kind(content.subject) {
            Some(Kind::Certificate) => flags.retain |= flags.qos == Qos::AtMostOnce,
            Some(Kind::Death) => {
                payload = sparkplug::with_timestamp(&payload, now()).map_or(payload, Cow::Owned)
            }
            Some(Kind::Birth) | None => {}
        }
        let id_len = if flags.qos == Qos::AtMostOnce { 0 } else { 2 };
        let (mut remaining, mut list) = (2 + topic.size() + id_len + payload.len(), Vec::new());
        if self.is_5() {
            if topic.has_disallowed() {
                return None;
            }
            if !headers::is_plain(content.headers) || !matches!(content.exchange, Exchange::None) {
                headers::put_properties(&mut list, content.headers, content.exchange, now);
            }
            if flags.subscription != 0 {
                properties::put(&mut list, Id::SubscriptionId, Value::Number(flags.subscription));
            }
            remaining += varint_len(list.len()) + list.len();
        }
        let fits =
            remaining <= REMAINING_MAX && 1 + varint_len(remaining) + remaining <= self.packet_max as usize;
        fits.then_some(Prepared {
            topic,
            flags,
            remaining,
            has_properties: self.is_5(),
            properties: list,
            payload,
        })
    }
}

/// A PUBLISH that is ready to be written: its header, its properties and its payload.
#[derive(Debug)]
pub struct Prepared<'a> {
    topic: Topic<'a>,
    flags: Flags,
    remaining: usize,
    has_properties: bool,
    /// The properties, without their length.
    pub properties: Vec<u8>,
    /// The application message.
    pub payload: Cow<'a, [u8]>,
}

impl Prepared<'_> {
    /// Appends the bytes before the properties.
    #[inline(always)]
    pub fn write_header(&self, out: &mut Vec<u8>) {
        let Flags { qos, id, is_duplicate, retain, .. } = self.flags;
        out.push(0x30 | u8::from(is_duplicate) << 3 | (qos as u8) << 1 | u8::from(retain));
        out.put_varint(self.remaining as u64);
        self.topic.write(out);
        if qos != Qos::AtMostOnce {
            out.extend_from_slice(&id.to_be_bytes());
        }
        if self.has_properties {
            out.put_varint(self.properties.len() as u64);
        }
    }

    /// The whole packet.
    pub fn to_vec(&self) -> Vec<u8> {
        let mut packet = Vec::with_capacity(1 + varint_len(self.remaining) + self.remaining);
        self.write_header(&mut packet);
        packet.extend_from_slice(&self.properties);
        packet.extend_from_slice(&self.payload);
        packet
    }
}

/// PUBACK, PUBREC, PUBREL or PUBCOMP that reports success. It is the same in both versions.
pub const fn ack(ack: Ack, id: u16) -> [u8; 4] {
    let first = match ack {
        Ack::Accepted => 0x40,
        Ack::Received => 0x50,
        Ack::Release => 0x62,
        Ack::Complete => 0x70,
    };
    let [high, low] = id.to_be_bytes();
    [first, 2, high, low]
}

#[cfg(test)]
mod tests {
    use mqtt_proto::{v3, v5};

    use super::*;

    const FLAGS: Flags =
        Flags { qos: Qos::ExactlyOnce, id: 258, is_duplicate: true, retain: true, subscription: 300 };

    fn publish(encoder: Encoder, headers: &[u8], size: usize) -> Option<Vec<u8>> {
        let content =
            Content { subject: b"a.b", headers, payload: &vec![b'x'; size], exchange: Exchange::None };
        encoder.publish(&content, FLAGS, || 0).map(|packet| packet.to_vec())
    }

    #[test]
    fn the_codec_reads_a_publish_of_each_length_class() {
        for size in [0, 120, 121, 16_376, 16_377, 2_097_145] {
            let bytes = publish(Encoder::new(Version::V311), b"", size).unwrap();
            let Ok(Some(v3::Packet::Publish(publish))) = v3::Packet::decode(&bytes) else { panic!("{size}") };
            assert_eq!((&*publish.topic_name, publish.payload.len()), ("a/b", size));
            assert_eq!(publish.qos_pid, mqtt_proto::QosPid::Level2(258.try_into().unwrap()));
            assert!(publish.dup && publish.retain);
        }
    }

    #[test]
    fn the_codec_reads_the_properties_of_a_publish() {
        let headers = format!("NATS/1.0\r\nA: {}\r\n\r\n", "b".repeat(200));
        let bytes = publish(Encoder::new(Version::V5), headers.as_bytes(), 3).unwrap();
        let Ok(Some(v5::Packet::Publish(publish))) = v5::Packet::decode(&bytes) else { panic!("{bytes:?}") };
        assert_eq!(publish.properties.subscription_id.map(|id| id.value()), Some(300));
        assert_eq!((publish.properties.user_properties[0].value.len(), publish.payload.len()), (200, 3));
    }

    #[test]
    fn no_packet_exceeds_the_size_that_the_client_accepts() {
        let encoder = Encoder { version: Version::V5, packet_max: 20 };
        assert_eq!(publish(encoder, b"", 7).map(|packet| packet.len()), Some(20));
        assert_eq!(publish(encoder, b"", 8), None);
        assert_eq!(encoder.disconnect(Reason::ProtocolError, "a\0"), b"\xe0\x07\x82\x05\x1f\0\x02a ");
        assert_eq!(encoder.disconnect(Reason::ProtocolError, &"a".repeat(20)), b"\xe0\x02\x82\0");
    }
}
