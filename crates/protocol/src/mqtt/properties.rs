//! The properties of MQTT 5 packets (section 2.2.2), read in place.

use codec::Put;

use super::error::{PacketError, forbidden};
use super::fields::{self, Fields};

/// The identifier of a property.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names are those of the standard")]
pub enum Id {
    PayloadFormat = 0x01,
    MessageExpiry = 0x02,
    ContentType = 0x03,
    ResponseTopic = 0x08,
    CorrelationData = 0x09,
    SubscriptionId = 0x0b,
    SessionExpiry = 0x11,
    AssignedClientId = 0x12,
    AuthenticationMethod = 0x15,
    AuthenticationData = 0x16,
    RequestProblemInformation = 0x17,
    WillDelay = 0x18,
    RequestResponseInformation = 0x19,
    ReasonString = 0x1f,
    ReceiveMaximum = 0x21,
    TopicAliasMaximum = 0x22,
    TopicAlias = 0x23,
    MaximumQos = 0x24,
    User = 0x26,
    MaximumPacketSize = 0x27,
}

/// The properties that a client may send in each place.
pub(super) mod allowed {
    use super::Id::{self, *};

    /// Those that a server forwards with a message.
    pub(in crate::mqtt) const MESSAGE: &[Id] =
        &[User, PayloadFormat, MessageExpiry, ContentType, ResponseTopic, CorrelationData];
    pub(in crate::mqtt) const PUBLISH: &[Id] =
        &[User, PayloadFormat, MessageExpiry, ContentType, ResponseTopic, CorrelationData, TopicAlias];
    pub(in crate::mqtt) const WILL: &[Id] =
        &[User, PayloadFormat, MessageExpiry, ContentType, ResponseTopic, CorrelationData, WillDelay];
    pub(in crate::mqtt) const CONNECT: &[Id] = &[
        User,
        SessionExpiry,
        ReceiveMaximum,
        MaximumPacketSize,
        TopicAliasMaximum,
        RequestResponseInformation,
        RequestProblemInformation,
        AuthenticationMethod,
        AuthenticationData,
    ];
    pub(in crate::mqtt) const ACK: &[Id] = &[User, ReasonString];
    pub(in crate::mqtt) const SUBSCRIBE: &[Id] = &[User, SubscriptionId];
    pub(in crate::mqtt) const UNSUBSCRIBE: &[Id] = &[User];
    pub(in crate::mqtt) const DISCONNECT: &[Id] = &[User, ReasonString, SessionExpiry];
}

/// The encoding of a property's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Byte,
    Short,
    Long,
    Varint,
    String,
    Binary,
    Pair,
}

impl Id {
    const fn kind(self) -> Kind {
        match self {
            Self::PayloadFormat
            | Self::RequestProblemInformation
            | Self::RequestResponseInformation
            | Self::MaximumQos => Kind::Byte,
            Self::ReceiveMaximum | Self::TopicAliasMaximum | Self::TopicAlias => Kind::Short,
            Self::MessageExpiry | Self::SessionExpiry | Self::WillDelay | Self::MaximumPacketSize => {
                Kind::Long
            }
            Self::SubscriptionId => Kind::Varint,
            Self::ContentType
            | Self::ResponseTopic
            | Self::AssignedClientId
            | Self::AuthenticationMethod
            | Self::ReasonString => Kind::String,
            Self::CorrelationData | Self::AuthenticationData => Kind::Binary,
            Self::User => Kind::Pair,
        }
    }
}

/// The value of a property.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Value<'a> {
    /// An integer that fits the property's size.
    Number(u32),
    /// A string or binary data of at most 65,535 bytes.
    Bytes(&'a [u8]),
    /// The name and the value of a user property.
    Pair(&'a str, &'a str),
}

/// A valid list of properties, without its length.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Properties<'a>(&'a [u8]);

impl<'a> Properties<'a> {
    /// Reads the length and the properties that follow it.
    #[inline]
    pub(super) fn read(fields: &mut Fields<'a>, allowed: &[Id]) -> Result<Self, PacketError> {
        match fields.varint()? {
            0 => Ok(Self::default()),
            length => Self::validate(fields.take(length as usize)?, allowed),
        }
    }

    /// Properties that a server may forward with a message.
    pub fn of_message(bytes: &'a [u8]) -> Result<Self, PacketError> {
        Self::validate(bytes, allowed::MESSAGE)
    }

    fn validate(bytes: &'a [u8], allowed: &[Id]) -> Result<Self, PacketError> {
        let (mut fields, mut seen) = (Fields(bytes), 0_u64);
        while !fields.0.is_empty() {
            let (id, value) = next(&mut fields, allowed)?;
            let is_valid = match (id, value) {
                (Id::ReceiveMaximum | Id::MaximumPacketSize | Id::SubscriptionId, Value::Number(number)) => {
                    number > 0
                }
                (_, Value::Number(number)) => id.kind() != Kind::Byte || number <= 1,
                (Id::ResponseTopic, Value::Bytes(name)) => {
                    !name.is_empty() && !name.contains(&b'+') && !name.contains(&b'#')
                }
                _ => true,
            };
            if !is_valid {
                return Err(forbidden(format_args!("property {:#04x} has an invalid value", id as u8)));
            } else if id != Id::User && seen & 1 << id as u8 != 0 {
                return Err(forbidden(format_args!("property {:#04x} is repeated", id as u8)));
            }
            seen |= 1 << id as u8;
        }
        Ok(Self(bytes))
    }

    /// The encoded properties.
    #[inline]
    pub const fn as_bytes(self) -> &'a [u8] {
        self.0
    }

    /// Whether there are none.
    #[inline]
    pub const fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    /// The properties in their order.
    pub fn iter(self) -> impl Iterator<Item = (Id, Value<'a>)> {
        use allowed::{ACK, CONNECT, PUBLISH, SUBSCRIBE, WILL};
        let mut fields = Fields(self.0);
        std::iter::from_fn(move || {
            let first = *fields.0.first()?;
            let mut known = [PUBLISH, WILL, CONNECT, SUBSCRIBE, ACK].into_iter().flatten();
            next(&mut fields, std::slice::from_ref(known.find(|id| **id as u8 == first)?)).ok()
        })
    }

    /// The value of an integer property.
    pub fn number(self, id: Id) -> Option<u32> {
        self.iter().find_map(|property| match property {
            (own, Value::Number(number)) if own == id => Some(number),
            _ => None,
        })
    }

    /// The value of a string or binary property.
    pub fn bytes(self, id: Id) -> Option<&'a [u8]> {
        self.iter().find_map(|property| match property {
            (own, Value::Bytes(bytes)) if own == id => Some(bytes),
            _ => None,
        })
    }

    /// The first character in a string for which a subscriber may close its connection.
    #[inline]
    pub fn disallowed(self) -> Option<char> {
        if self.is_empty() { None } else { self.iter().find_map(|(id, value)| disallowed(id, value)) }
    }

    /// The properties that go to subscribers.
    pub fn forwarded(self) -> Forwarded {
        let mut bytes = Vec::with_capacity(self.0.len());
        for (id, value) in self.iter().filter(|(id, _)| allowed::MESSAGE.contains(id)) {
            put(&mut bytes, id, value);
        }
        Forwarded(bytes)
    }
}

/// The valid properties of a message, owned.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Forwarded(Vec<u8>);

impl Forwarded {
    /// `None` unless a server may forward these properties.
    pub(super) fn new(bytes: Vec<u8>) -> Option<Self> {
        Properties::of_message(&bytes).is_ok().then_some(Self(bytes))
    }

    /// The borrowed form.
    #[inline]
    pub fn get(&self) -> Properties<'_> {
        Properties(&self.0)
    }
}

fn next<'a>(fields: &mut Fields<'a>, allowed: &[Id]) -> Result<(Id, Value<'a>), PacketError> {
    let byte = fields.byte()?;
    let Some(&id) = allowed.iter().find(|id| **id as u8 == byte) else {
        return Err(PacketError::Malformed(format!("property {byte:#04x} is not allowed in this packet")));
    };
    let value = match id.kind() {
        Kind::Byte => Value::Number(fields.byte()?.into()),
        Kind::Short => Value::Number(fields.short()?.into()),
        Kind::Long => Value::Number(u32::from_be_bytes(fields.array()?)),
        Kind::Varint => Value::Number(fields.varint()?),
        Kind::String => Value::Bytes(fields.string()?.as_bytes()),
        Kind::Binary => Value::Bytes(fields.binary()?),
        Kind::Pair => Value::Pair(fields.string()?, fields.string()?),
    };
    Ok((id, value))
}

/// The first character of a property that [`fields::disallowed`] finds.
pub(super) fn disallowed(id: Id, value: Value<'_>) -> Option<char> {
    match value {
        Value::Pair(name, text) => fields::disallowed(name).or_else(|| fields::disallowed(text)),
        Value::Bytes(bytes) if id.kind() == Kind::String => fields::disallowed(str::from_utf8(bytes).ok()?),
        Value::Bytes(_) | Value::Number(_) => None,
    }
}

/// Appends a property.
pub(super) fn put(out: &mut Vec<u8>, id: Id, value: Value<'_>) {
    let put_bytes = |out: &mut Vec<u8>, bytes: &[u8]| {
        let length = u16::try_from(bytes.len()).unwrap_or_else(|_| unreachable!("callers limit the length"));
        out.extend_from_slice(&length.to_be_bytes());
        out.extend_from_slice(bytes);
    };
    out.push(id as u8);
    match (value, id.kind()) {
        (Value::Number(number), Kind::Varint) => out.put_varint(number.into()),
        (Value::Number(number), Kind::Byte) => out.push(number.to_be_bytes()[3]),
        (Value::Number(number), Kind::Short) => out.extend_from_slice(&number.to_be_bytes()[2..]),
        (Value::Number(number), _) => out.extend_from_slice(&number.to_be_bytes()),
        (Value::Bytes(bytes), _) => put_bytes(out, bytes),
        (Value::Pair(name, text), _) => {
            put_bytes(out, name.as_bytes());
            put_bytes(out, text.as_bytes());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_user_properties_may_be_repeated() {
        let pairs = Properties::of_message(b"\x26\0\x01a\0\x011\x26\0\x01a\0\0").unwrap();
        let expected = [(Id::User, Value::Pair("a", "1")), (Id::User, Value::Pair("a", ""))];
        assert_eq!(pairs.iter().collect::<Vec<_>>(), expected);
        let error = Properties::of_message(b"\x01\x01\x01\x00").unwrap_err();
        assert_eq!(error.to_string(), "protocol error: property 0x01 is repeated");
    }

    #[test]
    fn invalid_values_and_misplaced_properties_are_refused() {
        for bytes in [&b"\x01\x02"[..], b"\x08\0\0", b"\x08\0\x03a/#"] {
            assert!(matches!(Properties::of_message(bytes), Err(PacketError::Protocol(_))), "{bytes:?}");
        }
        for bytes in [&b"\x23\0\x01"[..], b"\x0b\x01", b"\x03\0\x01\xff", b"\x03\0\x01\0", b"\x02\0", b"\xff"]
        {
            assert!(matches!(Properties::of_message(bytes), Err(PacketError::Malformed(_))), "{bytes:?}");
        }
    }

    #[test]
    fn an_alias_is_not_forwarded() {
        let properties = Properties::validate(b"\x01\x01\x23\0\x07\x02\0\0\x01\0", allowed::PUBLISH).unwrap();
        assert_eq!(properties.number(Id::TopicAlias), Some(7));
        assert_eq!(properties.forwarded().get().as_bytes(), b"\x01\x01\x02\0\0\x01\0");
    }
}
