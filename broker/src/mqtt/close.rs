//! Why a connection ends.

use protocol::error::CloseReason;
use protocol::mqtt::{PacketError, Reason};

/// The end of a connection.
#[derive(Debug)]
pub(super) struct Close {
    pub(super) reason: CloseReason,
    /// The error to log, if any.
    pub(super) error: Option<Box<str>>,
    /// The code for CONNACK or DISCONNECT. Without one, only a client of MQTT 5 gets a packet.
    pub(super) code: Option<Reason>,
}

impl Close {
    #[cold]
    pub(super) fn error(reason: CloseReason, error: impl std::fmt::Display) -> Self {
        Self { reason, error: Some(error.to_string().into()), code: None }
    }

    pub(super) fn violation(error: impl std::fmt::Display) -> Self {
        Self::error(CloseReason::ProtocolViolation, error)
    }

    pub(super) fn refuse(code: Reason, error: impl std::fmt::Display) -> Self {
        Self { code: Some(code), ..Self::violation(error) }
    }
}

impl From<CloseReason> for Close {
    fn from(reason: CloseReason) -> Self {
        Self { reason, error: None, code: None }
    }
}

impl From<PacketError> for Close {
    fn from(error: PacketError) -> Self {
        match error {
            PacketError::TooLarge { .. } => Self::error(CloseReason::MaximumMessagePayloadExceeded, error),
            _ => Self::refuse(error.reason(), error),
        }
    }
}

/// A client's text, quoted and shortened for the log.
pub(super) fn quoted(text: &[u8]) -> String {
    const BYTES_MAX: usize = 256;
    format!("{:?}", String::from_utf8_lossy(&text[..text.len().min(BYTES_MAX)]))
}
