//! Decodes the packets that a client sends.

use mqtt_proto::v3::{self, Header, PacketType};
use mqtt_proto::{Error, PollHeader, Protocol, QoS};

use crate::Step;

/// The first byte of CONNECT.
const CONNECT: u8 = 0x10;
/// The longest string or binary field, with its length.
const FIELD_BYTES_MAX: usize = 2 + u16::MAX as usize;
/// The longest CONNECT, which arrives before authentication. It has room for the largest will message.
const CONNECT_BYTES_MAX: usize = 100 * 1024;
/// The "will retain" flag of CONNECT.
const WILL_RETAIN: u8 = 0x20;

/// Quality of service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Qos {
    /// QoS 0.
    AtMostOnce = 0,
    /// QoS 1.
    AtLeastOnce = 1,
    /// QoS 2.
    ExactlyOnce = 2,
}

impl Qos {
    /// The level with this number.
    pub const fn new(level: u8) -> Option<Self> {
        match level {
            0 => Some(Self::AtMostOnce),
            1 => Some(Self::AtLeastOnce),
            2 => Some(Self::ExactlyOnce),
            _ => None,
        }
    }

    const fn from_codec(qos: QoS) -> Self {
        match qos {
            QoS::Level0 => Self::AtMostOnce,
            QoS::Level1 => Self::AtLeastOnce,
            QoS::Level2 => Self::ExactlyOnce,
        }
    }
}

/// The packets that hold only a packet identifier.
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
    /// The application message.
    pub payload: &'a [u8],
}

/// The message to publish if a connection ends without DISCONNECT.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Will {
    /// The topic name.
    pub topic: String,
    /// The quality of service.
    pub qos: Qos,
    /// The RETAIN flag.
    pub retain: bool,
    /// The application message.
    pub payload: Vec<u8>,
}

/// A CONNECT packet.
#[derive(Clone, PartialEq, Eq)]
pub struct Connect {
    /// The client identifier, which may be empty.
    pub client_id: String,
    /// Whether the session ends with the connection.
    pub clean_session: bool,
    /// The keep-alive interval in seconds; zero for none.
    pub keep_alive: u16,
    /// The will message.
    pub will: Option<Will>,
    /// The user name.
    pub user: Option<String>,
    /// The password.
    pub password: Option<Vec<u8>>,
}

impl std::fmt::Debug for Connect {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connect").field("client_id", &self.client_id).finish_non_exhaustive()
    }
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
    /// SUBSCRIBE, with its identifier and at least one filter.
    Subscribe(u16, Vec<(String, Qos)>),
    /// UNSUBSCRIBE, with its identifier and at least one filter.
    Unsubscribe(u16, Vec<String>),
    /// PINGREQ.
    Ping,
    /// DISCONNECT.
    Disconnect,
}

/// What the parser accepts.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Whether CONNECT was received. It must be the first packet, and only that.
    pub is_connected: bool,
    /// `max_payload`. After CONNECT, a packet may exceed it by the size of a topic.
    pub payload_max: usize,
}

/// A protocol violation. It ends the connection.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the error texts describe the variants")]
pub enum PacketError {
    #[error("the first packet must be CONNECT, but it starts with byte {0:#04x}")]
    NotConnect(u8),
    #[error("received an HTTP request; MQTT over WebSocket uses the websocket port and the path /mqtt")]
    Http,
    #[error("protocol level {0} is not supported; use MQTT 3.1.1")]
    Version(u8),
    #[error("packet of {size} bytes exceeds the limit of {max}")]
    TooLarge { size: usize, max: usize },
    #[error("unexpected packet of type {0}")]
    Unexpected(u8),
    #[error("malformed packet: {0}")]
    Malformed(String),
}

impl From<Error> for PacketError {
    #[cold]
    fn from(error: Error) -> Self {
        const CHARS_MAX: usize = 200;
        if error.is_eof() {
            return malformed("a field extends beyond the remaining length");
        }
        // The text may quote the packet.
        Self::Malformed(error.to_string().chars().take(CHARS_MAX).flat_map(char::escape_debug).collect())
    }
}

#[cold]
fn malformed(text: &str) -> PacketError {
    PacketError::Malformed(text.to_owned())
}

/// Decodes the packet at the start of `bytes`. Its type and size are checked before its body arrives.
#[inline]
pub fn parse(bytes: &[u8], limits: Limits) -> Result<Step<Packet<'_>>, PacketError> {
    let Some(&first) = bytes.first() else { return Ok(Step::NeedMore { hint: 0 }) };
    if !limits.is_connected && first != CONNECT {
        return Err(if first == b'G' { PacketError::Http } else { PacketError::NotConnect(first) });
    }
    let Some((length, start)) = remaining_length(bytes)? else { return Ok(Step::NeedMore { hint: 0 }) };
    let header = Header::new_with(first, length, 0)?;
    let size = length as usize;
    check_size(header, limits, first)?;
    let consumed = start + size;
    let Some(body) = bytes.get(start..consumed) else { return Ok(Step::NeedMore { hint: consumed }) };
    let op = match header.typ {
        PacketType::Publish => Packet::Publish(publish(header, body)?),
        PacketType::Connect => Packet::Connect(Box::new(connect(body)?)),
        PacketType::Subscribe => subscribe(body)?,
        PacketType::Unsubscribe => {
            let (id, filters) = filters(body, 0)?;
            Packet::Unsubscribe(id, filters.into_iter().map(|(filter, _)| filter).collect())
        }
        _ => control(header, body)?,
    };
    Ok(Step::Op { op, consumed })
}

/// The remaining length and the offset of the body, once both are known (MQTT 3.1.1, section 2.2.3).
#[inline]
fn remaining_length(bytes: &[u8]) -> Result<Option<(u32, usize)>, PacketError> {
    let mut length = 0;
    for (index, byte) in bytes[1..].iter().take(4).enumerate() {
        length |= u32::from(byte & 0x7f) << (7 * index);
        if byte & 0x80 == 0 {
            return Ok(Some((length, index + 2)));
        }
    }
    if bytes.len() > 4 { Err(Error::InvalidVarByteInt.into()) } else { Ok(None) }
}

#[inline]
fn check_size(header: Header, limits: Limits, first: u8) -> Result<(), PacketError> {
    let size = header.remaining_len as usize;
    let exactly = |wanted| if size == wanted { Ok(()) } else { Err(Error::InvalidRemainingLength.into()) };
    let at_most = |max| if size <= max { Ok(()) } else { Err(PacketError::TooLarge { size, max }) };
    match header.typ {
        PacketType::Publish | PacketType::Subscribe | PacketType::Unsubscribe => {
            at_most(limits.payload_max.saturating_add(FIELD_BYTES_MAX + 2))
        }
        PacketType::Connect if !limits.is_connected => at_most(limits.payload_max.min(CONNECT_BYTES_MAX)),
        PacketType::Puback | PacketType::Pubrec | PacketType::Pubrel | PacketType::Pubcomp => exactly(2),
        PacketType::Pingreq | PacketType::Disconnect => exactly(0),
        _ => Err(PacketError::Unexpected(first >> 4)),
    }
}

#[inline]
fn publish(header: Header, body: &[u8]) -> Result<Publish<'_>, PacketError> {
    let short = || malformed("PUBLISH is shorter than its topic and identifier");
    let (length, rest) = body.split_first_chunk().ok_or_else(short)?;
    let (topic, rest) = rest.split_at_checked(usize::from(u16::from_be_bytes(*length))).ok_or_else(short)?;
    let qos = Qos::from_codec(header.qos);
    let (id, payload) = match (qos, rest.split_first_chunk()) {
        (Qos::AtMostOnce, _) => (0, rest),
        (_, Some(([0, 0], _))) => return Err(Error::ZeroPid.into()),
        (_, Some((id, payload))) => (u16::from_be_bytes(*id), payload),
        (_, None) => return Err(short()),
    };
    Ok(Publish { topic, id, qos, retain: header.retain, payload })
}

fn connect(body: &[u8]) -> Result<Connect, PacketError> {
    let mut offset = 0;
    match Protocol::decode(body, &mut offset) {
        Ok(Protocol::V311) => {}
        Ok(Protocol::V500) => return Err(PacketError::Version(5)),
        Ok(Protocol::V310) => return Err(malformed("MQTT 3.1 is not supported; use MQTT 3.1.1")),
        Err(Error::InvalidProtocol(name, level)) if &*name == "MQTT" => {
            return Err(PacketError::Version(level));
        }
        Err(error) => return Err(error.into()),
    }
    let flags = body.get(offset).copied().unwrap_or_default();
    let connect = v3::Connect::decode_buffer_with_protocol(body, &mut offset, Protocol::V311)?;
    let is_will_invalid = connect.last_will.is_none() && flags & WILL_RETAIN != 0;
    if is_will_invalid || (connect.password.is_some() && connect.username.is_none()) {
        return Err(Error::InvalidConnectFlags(flags).into());
    }
    if offset != body.len() {
        return Err(Error::InvalidRemainingLength.into());
    }
    Ok(Connect {
        client_id: connect.client_id.to_string(),
        clean_session: connect.clean_session,
        keep_alive: connect.keep_alive,
        will: connect.last_will.map(|will| Will {
            topic: will.topic_name.to_string(),
            qos: Qos::from_codec(will.qos),
            retain: will.retain,
            payload: will.message.into(),
        }),
        user: connect.username.map(|user| user.to_string()),
        password: connect.password.map(Into::into),
    })
}

fn subscribe(body: &[u8]) -> Result<Packet<'static>, PacketError> {
    let (id, filters) = filters(body, 1)?;
    let with_qos =
        |(filter, qos): (String, &[u8])| Ok((filter, Qos::new(qos[0]).ok_or(Error::InvalidQos(qos[0]))?));
    Ok(Packet::Subscribe(id, filters.into_iter().map(with_qos).collect::<Result<_, Error>>()?))
}

/// The filters of a packet, each with the option bytes that follow it.
type Filters<'a> = Vec<(String, &'a [u8])>;

/// The identifier and the filters of SUBSCRIBE or UNSUBSCRIBE. The codec would refuse the whole packet for one
/// misplaced wildcard, whereas nats-server refuses that filter alone.
fn filters(body: &[u8], option_bytes: usize) -> Result<(u16, Filters<'_>), PacketError> {
    let short = || malformed("a field extends beyond the remaining length");
    let (id, mut rest) = body.split_first_chunk().ok_or_else(short)?;
    let mut filters = Vec::new();
    while !rest.is_empty() {
        let (length, after) = rest.split_first_chunk().ok_or_else(short)?;
        let (filter, after) = after.split_at_checked(u16::from_be_bytes(*length).into()).ok_or_else(short)?;
        let (options, after) = after.split_at_checked(option_bytes).ok_or_else(short)?;
        let filter = str::from_utf8(filter).ok().filter(|text| !text.is_empty() && !text.contains('\0'));
        let filter =
            filter.ok_or_else(|| malformed("a topic filter is empty, contains NUL or is not UTF-8"))?;
        filters.push((filter.to_owned(), options));
        rest = after;
    }
    match u16::from_be_bytes(*id) {
        0 => Err(Error::ZeroPid.into()),
        _ if filters.is_empty() => Err(Error::EmptySubscription.into()),
        id => Ok((id, filters)),
    }
}

fn control(header: Header, body: &[u8]) -> Result<Packet<'static>, PacketError> {
    let packet = match header.build_empty_packet() {
        Some(packet) => packet,
        None => header.decode_buffer(body, &mut 0)?,
    };
    Ok(match packet {
        v3::Packet::Puback(id) => Packet::Ack(Ack::Accepted, id.value()),
        v3::Packet::Pubrec(id) => Packet::Ack(Ack::Received, id.value()),
        v3::Packet::Pubrel(id) => Packet::Ack(Ack::Release, id.value()),
        v3::Packet::Pubcomp(id) => Packet::Ack(Ack::Complete, id.value()),
        v3::Packet::Pingreq => Packet::Ping,
        v3::Packet::Disconnect => Packet::Disconnect,
        _ => unreachable!("check_size refuses the other types"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEW: Limits = Limits { is_connected: false, payload_max: 1024 };
    const CONNECTED: Limits = Limits { is_connected: true, ..NEW };

    #[test]
    fn a_publish_is_complete_only_with_its_last_byte() {
        let bytes = b"\x33\x09\x00\x03a/b\x00\x07hi";
        for end in 0..bytes.len() {
            assert!(matches!(parse(&bytes[..end], CONNECTED), Ok(Step::NeedMore { .. })), "{end}");
        }
        let publish = Publish { topic: b"a/b", id: 7, qos: Qos::AtLeastOnce, retain: true, payload: b"hi" };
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
    fn an_error_quotes_the_packet_on_one_line() {
        let error = parse(b"\x10\x07\x00\x04#\r\nx\x04", NEW).unwrap_err();
        assert_eq!(error.to_string(), r"malformed packet: invalid protocol: #\r\nx, 4");
    }
}
