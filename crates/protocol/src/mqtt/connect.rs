//! Decodes CONNECT.

use mqtt_proto::{Error, Protocol, v3};

use super::error::{PacketError, forbidden};
use super::fields::{self, Fields, Qos, Version};
use super::properties::{Forwarded, Id, Properties, allowed};

const CLEAN_START: u8 = 0x02;
const WILL: u8 = 0x04;
const WILL_QOS: u8 = 0x18;
const WILL_RETAIN: u8 = 0x20;
const PASSWORD: u8 = 0x40;
const USER: u8 = 0x80;
/// The bit of the protocol level with which Mosquitto and other brokers announce a bridge.
const BRIDGE: u8 = 0x80;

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
    /// The properties of the message.
    pub properties: Forwarded,
    /// The seconds to wait for the client's return.
    pub delay: u32,
}

/// A CONNECT packet. For MQTT 3.1.1, the fields of version 5 have the values that mean the same.
#[derive(Clone, PartialEq, Eq)]
pub struct Connect {
    /// The protocol version.
    pub version: Version,
    /// Whether the client is a bridge, which sets the highest bit of the protocol level. Its subscriptions have
    /// No Local and Retain As Published.
    pub is_bridge: bool,
    /// The client identifier, which may be empty.
    pub client_id: String,
    /// Whether an earlier session is discarded.
    pub clean_start: bool,
    /// The seconds by which the session outlives the connection; `u32::MAX` for no limit.
    pub session_expiry: u32,
    /// The keep-alive interval in seconds; zero for none.
    pub keep_alive: u16,
    /// The most QoS 1 and 2 messages that the client accepts at a time.
    pub receive_max: u16,
    /// The size of the largest packet that the client accepts.
    pub packet_max: u32,
    /// Whether the client asks for enhanced authentication.
    pub has_authentication_method: bool,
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

/// The version in which to refuse the CONNECT at the start of `bytes`, which may be invalid or incomplete. `None`
/// until enough of it has arrived.
pub fn connect_version(bytes: &[u8]) -> Option<Version> {
    let Ok(length) = fields::varint(bytes.get(1..)?) else { return Some(Version::V311) };
    Some(match (bytes[0], bytes[1 + length?.1..].first_chunk()?) {
        (0x10, b"\0\x04MQTT\x05") => Version::V5,
        (0x10, b"\0\x06MQIsd") => Version::V31,
        _ => Version::V311,
    })
}

pub(super) fn decode(body: &[u8]) -> Result<Connect, PacketError> {
    let mut fields = Fields(body);
    let (name, level) = (fields.binary()?, fields.byte()?);
    let is_bridge = level & BRIDGE != 0;
    match Protocol::new(name, level & !BRIDGE) {
        Ok(Protocol::V310) => version_3(fields.0, Version::V31, is_bridge),
        Ok(Protocol::V311) => version_3(fields.0, Version::V311, is_bridge),
        Ok(Protocol::V500) if !is_bridge => version_5(fields),
        Err(error) if !matches!(name, b"MQTT" | b"MQIsdp") => Err(error.into()),
        _ => Err(PacketError::Version(level)),
    }
}

fn version_3(body: &[u8], version: Version, is_bridge: bool) -> Result<Connect, PacketError> {
    let (flags, mut offset) = (body.first().copied().unwrap_or_default(), 0);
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
        version,
        is_bridge,
        clean_start: connect.clean_session,
        session_expiry: if connect.clean_session { 0 } else { u32::MAX },
        receive_max: u16::MAX,
        packet_max: u32::MAX,
        has_authentication_method: false,
        keep_alive: connect.keep_alive,
        will: connect.last_will.map(|will| Will {
            topic: will.topic_name.to_string(),
            qos: Qos::from_codec(will.qos),
            retain: will.retain,
            payload: will.message.into(),
            properties: Forwarded::default(),
            delay: 0,
        }),
        user: connect.username.map(|user| user.to_string()),
        password: connect.password.map(Into::into),
    })
}

fn version_5(mut fields: Fields<'_>) -> Result<Connect, PacketError> {
    let (flags, keep_alive) = (fields.byte()?, fields.short()?);
    let has = |flag: u8| flags & flag != 0;
    let will_qos =
        Qos::new((flags & WILL_QOS) >> 3).filter(|_| !has(1) && (has(WILL) || !has(WILL_QOS | WILL_RETAIN)));
    let will_qos = will_qos.ok_or(Error::InvalidConnectFlags(flags))?;
    let properties = Properties::read(&mut fields, allowed::CONNECT)?;
    let has_authentication_method = properties.bytes(Id::AuthenticationMethod).is_some();
    if !has_authentication_method && properties.bytes(Id::AuthenticationData).is_some() {
        return Err(forbidden("CONNECT has authentication data without a method"));
    }
    let receive_max = properties.number(Id::ReceiveMaximum).and_then(|max| u16::try_from(max).ok());
    let connect = Connect {
        version: Version::V5,
        is_bridge: false,
        clean_start: has(CLEAN_START),
        session_expiry: properties.number(Id::SessionExpiry).unwrap_or(0),
        keep_alive,
        receive_max: receive_max.unwrap_or(u16::MAX),
        packet_max: properties.number(Id::MaximumPacketSize).unwrap_or(u32::MAX),
        has_authentication_method,
        // The remaining fields are read in this order.
        client_id: fields.string()?.to_owned(),
        will: has(WILL).then(|| will(&mut fields, will_qos, has(WILL_RETAIN))).transpose()?,
        user: has(USER).then(|| fields.string().map(str::to_owned)).transpose()?,
        password: has(PASSWORD).then(|| fields.binary().map(<[u8]>::to_vec)).transpose()?,
    };
    fields.end().map(|()| connect)
}

fn will(fields: &mut Fields<'_>, qos: Qos, retain: bool) -> Result<Will, PacketError> {
    let properties = Properties::read(fields, allowed::WILL)?;
    let (topic, payload) = (fields.string()?.to_owned(), fields.binary()?.to_vec());
    let delay = properties.number(Id::WillDelay).unwrap_or(0);
    Ok(Will { topic, qos, retain, payload, properties: properties.forwarded(), delay })
}
