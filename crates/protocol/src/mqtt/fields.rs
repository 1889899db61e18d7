//! The data types of packets (MQTT 5, section 1.5), and a cursor that reads them.

use mqtt_proto::{Error, QoS};

use super::error::{PacketError, malformed, truncated};

/// A version of the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Version {
    /// MQTT 3.1. It is served like 3.1.1, except for the flags of CONNACK and of repeated packets.
    V31,
    /// MQTT 3.1.1.
    V311,
    /// MQTT 5.
    V5,
}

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

    pub(super) const fn from_codec(qos: QoS) -> Self {
        match qos {
            QoS::Level0 => Self::AtMostOnce,
            QoS::Level1 => Self::AtLeastOnce,
            QoS::Level2 => Self::ExactlyOnce,
        }
    }
}

/// The unread bytes of a packet.
#[derive(Debug, Clone, Copy)]
pub(super) struct Fields<'a>(pub(super) &'a [u8]);

impl<'a> Fields<'a> {
    #[inline]
    pub(super) fn take(&mut self, length: usize) -> Result<&'a [u8], PacketError> {
        self.0.split_off(..length).ok_or_else(truncated)
    }

    #[inline]
    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], PacketError> {
        let (bytes, rest) = self.0.split_first_chunk().ok_or_else(truncated)?;
        self.0 = rest;
        Ok(*bytes)
    }

    #[inline]
    pub(super) fn byte(&mut self) -> Result<u8, PacketError> {
        self.array().map(u8::from_be_bytes)
    }

    #[inline]
    pub(super) fn short(&mut self) -> Result<u16, PacketError> {
        self.array().map(u16::from_be_bytes)
    }

    #[inline]
    pub(super) fn packet_id(&mut self) -> Result<u16, PacketError> {
        match self.short()? {
            0 => Err(Error::ZeroPid.into()),
            id => Ok(id),
        }
    }

    #[inline]
    pub(super) fn varint(&mut self) -> Result<u32, PacketError> {
        let (value, length) = varint(self.0)?.ok_or_else(truncated)?;
        self.0 = &self.0[length..];
        Ok(value)
    }

    /// Bytes that follow their length.
    #[inline]
    pub(super) fn binary(&mut self) -> Result<&'a [u8], PacketError> {
        let length = self.short()?;
        self.take(length.into())
    }

    pub(super) fn string(&mut self) -> Result<&'a str, PacketError> {
        string(self.binary()?).ok_or_else(|| malformed("a string contains NUL or is not UTF-8"))
    }

    /// Requires that nothing is left.
    pub(super) fn end(self) -> Result<(), PacketError> {
        if self.0.is_empty() { Ok(()) } else { Err(Error::InvalidRemainingLength.into()) }
    }
}

/// The bytes as text, if a string may hold them.
pub(super) fn string(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|text| !text.contains('\0'))
}

/// The first control character or noncharacter. A receiver may treat it as a malformed packet (section 1.5.4).
pub(super) fn disallowed(text: &str) -> Option<char> {
    text.chars()
        .find(|&c| c.is_control() || matches!(c, '\u{fdd0}'..='\u{fdef}') || u32::from(c) & 0xfffe == 0xfffe)
}

/// The variable byte integer at the start of `bytes` and its length, once it is complete.
#[inline]
pub(super) fn varint(bytes: &[u8]) -> Result<Option<(u32, usize)>, PacketError> {
    let mut value = 0;
    for (index, byte) in bytes.iter().take(4).enumerate() {
        value |= u32::from(byte & 0x7f) << (7 * index);
        if byte & 0x80 == 0 {
            return Ok(Some((value, index + 1)));
        }
    }
    if bytes.len() >= 4 { Err(Error::InvalidVarByteInt.into()) } else { Ok(None) }
}

/// The length of a variable byte integer.
#[inline]
pub(super) const fn varint_len(value: usize) -> usize {
    (value | 1).ilog2() as usize / 7 + 1
}
