//! Encodes the packets that the server sends.

use std::borrow::Cow;

use super::sparkplug::{self, Kind};
use super::topic::Topic;
use super::{Ack, Qos};

/// PINGRESP.
pub const PING_RESPONSE: [u8; 2] = [0xd0, 0];
/// The largest remaining length.
const REMAINING_MAX: usize = 0x0fff_ffff;

/// The return code of a CONNACK that refuses the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// Unacceptable protocol version.
    Version = 1,
    /// Identifier rejected.
    Identifier = 2,
    /// Server unavailable.
    Unavailable = 3,
    /// Malformed user name or password.
    Credentials = 4,
    /// Not authorized.
    NotAuthorized = 5,
    /// A will with QoS 2 under `reject_qos2_publish`. An extension of nats-server.
    WillQos = 0x10,
}

/// A CONNACK that accepts the connection.
pub const fn accepted(session_present: bool) -> [u8; 4] {
    [0x20, 2, session_present as u8, 0]
}

/// A CONNACK that refuses the connection. Clients of every protocol version understand it.
pub const fn refused(refusal: Refusal) -> [u8; 4] {
    [0x20, 2, 0, refusal as u8]
}

/// PUBACK, PUBREC, PUBREL or PUBCOMP.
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

/// SUBACK, with the granted QoS of each filter, or `None` for a refused one.
pub fn subscribed(id: u16, granted: &[Option<Qos>]) -> Vec<u8> {
    let mut packet = vec![0x90];
    remaining_length(&mut packet, 2 + granted.len());
    packet.extend(id.to_be_bytes());
    packet.extend(granted.iter().map(|qos| qos.map_or(0x80, |qos| qos as u8)));
    packet
}

/// UNSUBACK.
pub const fn unsubscribed(id: u16) -> [u8; 4] {
    let [high, low] = id.to_be_bytes();
    [0xb0, 2, high, low]
}

/// The flags and identifier of a PUBLISH.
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
}

impl Flags {
    /// QoS 0 without flags.
    pub const PLAIN: Self = Self { qos: Qos::AtMostOnce, id: 0, is_duplicate: false, retain: false };
}

/// A PUBLISH that is ready to be written.
#[derive(Debug)]
pub struct Prepared<'a> {
    topic: Topic<'a>,
    flags: Flags,
    /// The bytes that follow the header.
    pub payload: Cow<'a, [u8]>,
}

impl<'a> Prepared<'a> {
    /// `None` if MQTT cannot carry the message. `now` gives the Unix time in milliseconds.
    #[inline]
    pub fn new(
        subject: &'a [u8],
        mut flags: Flags,
        payload: &'a [u8],
        now: impl Fn() -> u64,
    ) -> Option<Self> {
        let topic = Topic::new(subject)?;
        let mut payload = Cow::Borrowed(payload);
        match sparkplug::kind(subject) {
            Some(Kind::Certificate) => flags.retain |= flags.qos == Qos::AtMostOnce,
            Some(Kind::Death) => {
                payload = sparkplug::with_timestamp(&payload, now()).map_or(payload, Cow::Owned)
            }
            Some(Kind::Birth) | None => {}
        }
        (4 + topic.size() + payload.len() <= REMAINING_MAX).then_some(Self { topic, flags, payload })
    }

    /// Appends everything but the payload.
    #[inline]
    pub fn write_header(&self, out: &mut Vec<u8>) {
        publish_header(out, &self.topic, self.flags, self.payload.len());
    }
}

/// Appends a PUBLISH without its payload.
#[inline]
pub fn publish_header(out: &mut Vec<u8>, topic: &Topic<'_>, flags: Flags, payload_len: usize) {
    let id_len = if flags.qos == Qos::AtMostOnce { 0 } else { 2 };
    out.push(0x30 | u8::from(flags.is_duplicate) << 3 | (flags.qos as u8) << 1 | u8::from(flags.retain));
    remaining_length(out, 2 + topic.size() + id_len + payload_len);
    topic.write(out);
    if id_len > 0 {
        out.extend_from_slice(&flags.id.to_be_bytes());
    }
}

#[inline]
fn remaining_length(out: &mut Vec<u8>, length: usize) {
    varint(out, length as u64);
}

/// Appends a number in groups of seven bits, lowest first, as MQTT and protobuf both do.
#[inline]
pub(super) fn varint(out: &mut Vec<u8>, mut value: u64) {
    while value > 0x7f {
        out.push(value.to_le_bytes()[0] | 0x80);
        value >>= 7;
    }
    out.push(value.to_le_bytes()[0]);
}

#[cfg(test)]
mod tests {
    use mqtt_proto::v3::Packet;

    use super::*;

    #[test]
    fn the_codec_reads_a_publish_of_each_length_class() {
        for size in [0, 120, 121, 16_376, 16_377, 2_097_145] {
            let flags = Flags { qos: Qos::ExactlyOnce, id: 258, is_duplicate: true, retain: true };
            let mut bytes = Vec::new();
            publish_header(&mut bytes, &Topic::new(b"a.b").unwrap(), flags, size);
            bytes.resize(bytes.len() + size, b'x');
            let Ok(Some(Packet::Publish(publish))) = Packet::decode(&bytes) else { panic!("{size}") };
            assert_eq!((&*publish.topic_name, publish.payload.len()), ("a/b", size));
            assert_eq!(publish.qos_pid, mqtt_proto::QosPid::Level2(258.try_into().unwrap()));
            assert!(publish.dup && publish.retain);
        }
    }
}
