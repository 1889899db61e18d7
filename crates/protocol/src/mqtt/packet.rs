//! Decodes the packets that a client sends.

use mqtt_proto::Error;
use mqtt_proto::v3::{Header, PacketType};

use super::connect::{self, Connect};
use super::error::{PacketError, forbidden, malformed};
use super::fields::{self, Fields, Qos, Version};
use super::properties::{Id, Properties, allowed};
use crate::Step;

/// The start of a shared subscription's filter.
pub const SHARED_PREFIX: &str = "$share/";
/// The first byte of CONNECT.
const CONNECT: u8 = 0x10;
/// The longest string or binary field, with its length.
const FIELD_BYTES_MAX: usize = 2 + u16::MAX as usize;
/// The longest CONNECT, which arrives before authentication. It has room for the largest will message.
const CONNECT_BYTES_MAX: usize = 100 * 1024;
/// The first byte of AUTH, which is never expected.
const AUTH: u8 = 0xf0;
/// The DUP flag in the first byte.
const DUPLICATE: u8 = 0x08;
/// The lowest reason code that reports a failure.
const FAILURE: u8 = 0x80;

/// The packets that acknowledge a step of a PUBLISH.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ack {
    /// PUBACK.
    Accepted,
    /// PUBREC.
    Received,
    /// PUBREL.
    Release,
    /// PUBCOMP.
    Complete,
}

/// A PUBLISH packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Publish<'a> {
    /// The topic name. [`super::topic::to_subject`] validates it.
    pub topic: &'a [u8],
    /// The packet identifier; zero for QoS 0.
    pub id: u16,
    /// The quality of service.
    pub qos: Qos,
    /// The RETAIN flag.
    pub retain: bool,
    /// The properties; none in MQTT 3.1.1.
    pub properties: Properties<'a>,
    /// The application message.
    pub payload: &'a [u8],
}

/// When a subscription gets the retained messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetainHandling {
    /// With every SUBSCRIBE.
    Always,
    /// Only if the subscription is new.
    IfNew,
    /// Not at all.
    Never,
}

/// A filter of SUBSCRIBE, with its options.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Filter {
    /// The topic filter.
    pub name: String,
    /// The highest quality of service.
    pub qos: Qos,
    /// Whether the client's own messages are left out.
    pub no_local: bool,
    /// Whether messages keep their RETAIN flag.
    pub retain_as_published: bool,
    /// When retained messages are sent.
    pub retain_handling: RetainHandling,
    /// The subscription identifier of the packet; zero for none.
    pub id: u32,
}

/// A DISCONNECT packet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Disconnect {
    /// Whether the will is still published, as with every reason code but zero.
    pub keeps_will: bool,
    /// A new session expiry interval.
    pub session_expiry: Option<u32>,
}

/// A packet from a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Packet<'a> {
    /// CONNECT.
    Connect(Box<Connect>),
    /// PUBLISH.
    Publish(Publish<'a>),
    /// PUBACK, PUBREC, PUBREL or PUBCOMP, with its identifier.
    Ack(Ack, u16),
    /// A PUBREC that refuses its message, and so ends the exchange.
    Rejection(u16),
    /// SUBSCRIBE, with its identifier and at least one filter.
    Subscribe(u16, Vec<Filter>),
    /// UNSUBSCRIBE, with its identifier and at least one filter.
    Unsubscribe(u16, Vec<String>),
    /// PINGREQ.
    Ping,
    /// DISCONNECT.
    Disconnect(Disconnect),
}

/// What the parser accepts.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// The version of the CONNECT that was received. That must be the first packet, and only that.
    pub version: Option<Version>,
    /// `max_payload`. It limits a whole packet of version 5. One of 3.1.1 may exceed it by the size of a topic.
    pub payload_max: usize,
}

/// Decodes the packet at the start of `bytes`. Its type and size are checked before its body arrives.
// Inlined, because returning a packet through memory is a large part of the cost of a small PUBLISH.
#[inline(always)]
pub fn parse(bytes: &[u8], limits: Limits) -> Result<Step<Packet<'_>>, PacketError> {
    let Some(&first) = bytes.first() else { return Ok(Step::NeedMore { hint: 0 }) };
    if limits.version.is_none() && first != CONNECT {
        return Err(if first == b'G' { PacketError::Http } else { PacketError::NotConnect(first) });
    } else if first == AUTH && limits.version == Some(Version::V5) {
        return Err(PacketError::Unexpected(first >> 4));
    }
    let Some((length, width)) = fields::varint(&bytes[1..])? else { return Ok(Step::NeedMore { hint: 0 }) };
    let header = Header::new_with(first, length, 0).or_else(|error| match limits.version {
        // MQTT 3.1 also marks a repeated PUBREL, SUBSCRIBE or UNSUBSCRIBE.
        Some(Version::V31) => Header::new_with(first & !DUPLICATE, length, 0),
        _ => Err(error),
    })?;
    let consumed = 1 + width + length as usize;
    check_size(header, limits, first, consumed)?;
    let Some(body) = bytes.get(1 + width..consumed) else { return Ok(Step::NeedMore { hint: consumed }) };
    let (fields, is_5) = (Fields(body), limits.version == Some(Version::V5));
    let op = match header.typ {
        PacketType::Publish => Packet::Publish(publish(header, fields, is_5)?),
        PacketType::Puback => ack(Ack::Accepted, fields)?,
        PacketType::Pubrec => ack(Ack::Received, fields)?,
        PacketType::Pubrel => ack(Ack::Release, fields)?,
        PacketType::Pubcomp => ack(Ack::Complete, fields)?,
        PacketType::Connect => Packet::Connect(Box::new(connect::decode(body)?)),
        PacketType::Subscribe => subscribe(fields, is_5)?,
        PacketType::Unsubscribe => unsubscribe(fields, is_5)?,
        PacketType::Pingreq => Packet::Ping,
        PacketType::Disconnect => disconnect(fields)?,
        _ => unreachable!("check_size refuses the other types"),
    };
    Ok(Step::Op { op, consumed })
}

#[inline(always)]
fn check_size(header: Header, limits: Limits, first: u8, total: usize) -> Result<(), PacketError> {
    use PacketType::{Disconnect, Puback, Pubcomp, Publish, Pubrec, Pubrel, Subscribe, Unsubscribe};
    let size = header.remaining_len as usize;
    let exactly = |wanted| if size == wanted { Ok(()) } else { Err(Error::InvalidRemainingLength.into()) };
    let at_most = |size, max| if size <= max { Ok(()) } else { Err(PacketError::TooLarge { size, max }) };
    match (header.typ, limits.version) {
        (
            Publish | Subscribe | Unsubscribe | Puback | Pubrec | Pubrel | Pubcomp | Disconnect,
            Some(Version::V5),
        ) => at_most(total, limits.payload_max),
        (Publish | Subscribe | Unsubscribe, _) => {
            at_most(size, limits.payload_max.saturating_add(FIELD_BYTES_MAX + 2))
        }
        (PacketType::Connect, None) => at_most(size, limits.payload_max.min(CONNECT_BYTES_MAX)),
        (Puback | Pubrec | Pubrel | Pubcomp, _) => exactly(2),
        (PacketType::Pingreq | Disconnect, _) => exactly(0),
        _ => Err(PacketError::Unexpected(first >> 4)),
    }
}

#[inline]
fn properties<'a>(
    fields: &mut Fields<'a>,
    is_5: bool,
    allowed: &[Id],
) -> Result<Properties<'a>, PacketError> {
    if is_5 { Properties::read(fields, allowed) } else { Ok(Properties::default()) }
}

#[inline(always)]
fn publish(header: Header, mut fields: Fields<'_>, is_5: bool) -> Result<Publish<'_>, PacketError> {
    let (topic, qos) = (fields.binary()?, Qos::from_codec(header.qos));
    let id = if qos == Qos::AtMostOnce { 0 } else { fields.packet_id()? };
    let properties = properties(&mut fields, is_5, allowed::PUBLISH)?;
    Ok(Publish { topic, id, qos, retain: header.retain, properties, payload: fields.0 })
}

/// The reason code and the properties at the end of a packet. MQTT 5 may omit them, and 3.1.1 has neither.
fn outcome<'a>(mut fields: Fields<'a>, allowed: &[Id]) -> Result<(u8, Properties<'a>), PacketError> {
    let code = if fields.0.is_empty() { 0 } else { fields.byte()? };
    let is_present = !fields.0.is_empty();
    let properties = properties(&mut fields, is_present, allowed)?;
    fields.end().map(|()| (code, properties))
}

fn ack(ack: Ack, mut fields: Fields<'_>) -> Result<Packet<'static>, PacketError> {
    let id = fields.packet_id()?;
    let (code, _) = outcome(fields, allowed::ACK)?;
    Ok(if ack == Ack::Received && code >= FAILURE { Packet::Rejection(id) } else { Packet::Ack(ack, id) })
}

fn disconnect(fields: Fields<'_>) -> Result<Packet<'static>, PacketError> {
    let (code, properties) = outcome(fields, allowed::DISCONNECT)?;
    let session_expiry = properties.number(Id::SessionExpiry);
    Ok(Packet::Disconnect(Disconnect { keeps_will: code != 0, session_expiry }))
}

/// The codec would refuse the whole packet for one misplaced wildcard, whereas nats-server refuses that filter alone.
fn subscribe(mut fields: Fields<'_>, is_5: bool) -> Result<Packet<'static>, PacketError> {
    let packet_id = fields.packet_id()?;
    let id = properties(&mut fields, is_5, allowed::SUBSCRIBE)?.number(Id::SubscriptionId).unwrap_or(0);
    let filters = filters(fields, |name, fields| {
        let options = fields.byte()?;
        let qos = Qos::new(if is_5 { options & 3 } else { options }).ok_or(Error::InvalidQos(options))?;
        let retain_handling = match options >> 4 {
            0 => RetainHandling::Always,
            1 => RetainHandling::IfNew,
            2 => RetainHandling::Never,
            3 => return Err(forbidden("Retain Handling is 3")),
            _ => return Err(malformed("reserved bits of the subscription options are set")),
        };
        let (no_local, retain_as_published) = (options & 4 != 0, options & 8 != 0);
        if no_local && name.starts_with(SHARED_PREFIX) {
            return Err(forbidden("a shared subscription cannot have No Local"));
        }
        Ok(Filter { name, qos, no_local, retain_as_published, retain_handling, id })
    });
    Ok(Packet::Subscribe(packet_id, filters?))
}

fn unsubscribe(mut fields: Fields<'_>, is_5: bool) -> Result<Packet<'static>, PacketError> {
    let id = fields.packet_id()?;
    properties(&mut fields, is_5, allowed::UNSUBSCRIBE)?;
    Ok(Packet::Unsubscribe(id, filters(fields, |name, _| Ok(name))?))
}

/// The filters of a packet. `complete` reads the options that follow each.
fn filters<T>(
    mut fields: Fields<'_>,
    complete: impl Fn(String, &mut Fields<'_>) -> Result<T, PacketError>,
) -> Result<Vec<T>, PacketError> {
    let mut filters = Vec::new();
    while !fields.0.is_empty() {
        let name = fields::string(fields.binary()?).filter(|name| !name.is_empty());
        let name = name.ok_or_else(|| malformed("a topic filter is empty, contains NUL or is not UTF-8"))?;
        filters.push(complete(name.to_owned(), &mut fields)?);
    }
    if filters.is_empty() { Err(Error::EmptySubscription.into()) } else { Ok(filters) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEW: Limits = Limits { version: None, payload_max: 1024 };
    const CONNECTED: Limits = Limits { version: Some(Version::V311), ..NEW };
    const VERSION_5: Limits = Limits { version: Some(Version::V5), ..NEW };

    #[test]
    fn a_publish_is_complete_only_with_its_last_byte() {
        let bytes = b"\x33\x09\x00\x03a/b\x00\x07hi";
        for end in 0..bytes.len() {
            assert!(matches!(parse(&bytes[..end], CONNECTED), Ok(Step::NeedMore { .. })), "{end}");
        }
        let publish = Publish {
            topic: b"a/b",
            id: 7,
            qos: Qos::AtLeastOnce,
            retain: true,
            properties: Properties::default(),
            payload: b"hi",
        };
        assert_eq!(parse(bytes, CONNECTED), Ok(Step::Op { op: Packet::Publish(publish), consumed: 11 }));
    }

    #[test]
    fn type_and_size_are_refused_before_the_body_arrives() {
        assert_eq!(parse(b"\x30", NEW), Err(PacketError::NotConnect(0x30)));
        assert_eq!(parse(b"\x10\x81\x08", NEW), Err(PacketError::TooLarge { size: 1025, max: 1024 }));
        assert_eq!(parse(b"\x10\x7f", CONNECTED), Err(PacketError::Unexpected(1)));
        assert_eq!(parse(b"\x90\x7f", CONNECTED), Err(PacketError::Unexpected(9)));
        let huge = parse(b"\x30\xff\xff\xff\x7f", CONNECTED);
        assert_eq!(huge, Err(PacketError::TooLarge { size: 268_435_455, max: 66_563 }));
        assert!(matches!(parse(b"\x30\xff\xff\xff\xff", CONNECTED), Err(PacketError::Malformed(_))));
    }

    #[test]
    fn only_version_3_1_may_mark_a_repeated_release() {
        let (bytes, op) = (b"\x6a\x02\0\x07", Packet::Ack(Ack::Release, 7));
        assert_eq!(
            parse(bytes, Limits { version: Some(Version::V31), ..NEW }),
            Ok(Step::Op { op, consumed: 4 })
        );
        assert!(parse(bytes, CONNECTED).is_err());
    }

    #[test]
    fn version_5_may_omit_reason_codes_and_properties() {
        let stays = Disconnect { keeps_will: true, session_expiry: Some(5) };
        for (bytes, op) in [
            (&b"\x50\x02\0\x07"[..], Packet::Ack(Ack::Received, 7)),
            (b"\x50\x03\0\x07\x10", Packet::Ack(Ack::Received, 7)),
            (b"\x50\x08\0\x07\x97\x04\x1f\0\x01x", Packet::Rejection(7)),
            (b"\x40\x04\0\x07\x80\0", Packet::Ack(Ack::Accepted, 7)),
            (b"\xe0\0", Packet::Disconnect(Disconnect::default())),
            (b"\xe0\x07\x04\x05\x11\0\0\0\x05", Packet::Disconnect(stays)),
        ] {
            assert_eq!(parse(bytes, VERSION_5), Ok(Step::Op { op, consumed: bytes.len() }));
        }
        assert!(parse(b"\x50\x03\0\x07\x10", CONNECTED).is_err());
    }

    #[test]
    fn the_limit_of_version_5_includes_the_fixed_header() {
        assert_eq!(parse(b"\x30\xfd\x07", VERSION_5), Ok(Step::NeedMore { hint: 1024 }));
        assert_eq!(parse(b"\x40\xfe\x07", VERSION_5), Err(PacketError::TooLarge { size: 1025, max: 1024 }));
    }

    #[test]
    fn an_error_quotes_the_packet_on_one_line() {
        let error = parse(b"\x10\x07\x00\x04#\r\nx\x04", NEW).unwrap_err();
        assert_eq!(error.to_string(), r"malformed packet: invalid protocol: #\r\nx, 4");
    }
}
