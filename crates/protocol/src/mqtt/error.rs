//! Why a packet is refused.

use mqtt_proto::Error;

use super::reason::Reason;

/// A protocol violation. It ends the connection.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the error texts describe the variants")]
pub enum PacketError {
    #[error("the first packet must be CONNECT, but it starts with byte {0:#04x}")]
    NotConnect(u8),
    #[error("received an HTTP request; MQTT over WebSocket uses the websocket port and the path /mqtt")]
    Http,
    #[error("protocol level {0} is not supported; use MQTT 3.1, 3.1.1 or 5")]
    Version(u8),
    #[error("packet of {size} bytes exceeds the limit of {max}")]
    TooLarge { size: usize, max: usize },
    #[error("unexpected packet of type {0}")]
    Unexpected(u8),
    #[error("malformed packet: {0}")]
    Malformed(String),
    #[error("protocol error: {0}")]
    Protocol(String),
}

impl PacketError {
    /// The code that tells the client.
    pub const fn reason(&self) -> Reason {
        match self {
            Self::Version(_) => Reason::UnsupportedVersion,
            Self::TooLarge { .. } => Reason::PacketTooLarge,
            Self::Malformed(_) => Reason::MalformedPacket,
            Self::NotConnect(_) | Self::Http | Self::Unexpected(_) | Self::Protocol(_) => {
                Reason::ProtocolError
            }
        }
    }
}

impl From<Error> for PacketError {
    #[cold]
    fn from(error: Error) -> Self {
        const CHARS_MAX: usize = 200;
        if error.is_eof() {
            return truncated();
        }
        // The text may quote the packet.
        Self::Malformed(error.to_string().chars().take(CHARS_MAX).flat_map(char::escape_debug).collect())
    }
}

#[cold]
pub(super) fn malformed(text: &str) -> PacketError {
    PacketError::Malformed(text.to_owned())
}

#[cold]
pub(super) fn truncated() -> PacketError {
    malformed("a field extends beyond the remaining length")
}

#[cold]
pub(super) fn forbidden(text: impl std::fmt::Display) -> PacketError {
    PacketError::Protocol(text.to_string())
}
