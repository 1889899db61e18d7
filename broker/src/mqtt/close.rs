//! Why a connection ends.

use protocol::error::CloseReason;
use protocol::mqtt::PacketError;
use protocol::mqtt::encode::Refusal;

use super::requests::StoreError;

/// The end of a connection.
#[derive(Debug)]
pub(super) struct Close {
    pub(super) reason: CloseReason,
    /// The error to log, if any.
    pub(super) error: Option<Box<str>>,
    /// The CONNACK for a client that has not been accepted.
    pub(super) refusal: Option<Refusal>,
}

impl Close {
    #[cold]
    pub(super) fn error(reason: CloseReason, error: impl std::fmt::Display) -> Self {
        Self { reason, error: Some(error.to_string().into()), refusal: None }
    }

    pub(super) fn violation(error: impl std::fmt::Display) -> Self {
        Self::error(CloseReason::ProtocolViolation, error)
    }

    pub(super) fn refuse(refusal: Refusal, error: impl std::fmt::Display) -> Self {
        Self { refusal: Some(refusal), ..Self::violation(error) }
    }
}

impl From<CloseReason> for Close {
    fn from(reason: CloseReason) -> Self {
        Self { reason, error: None, refusal: None }
    }
}

impl From<PacketError> for Close {
    fn from(error: PacketError) -> Self {
        match error {
            PacketError::Version(_) => Self::refuse(Refusal::Version, error),
            PacketError::TooLarge { .. } => Self::error(CloseReason::MaximumMessagePayloadExceeded, error),
            _ => Self::violation(error),
        }
    }
}

impl From<StoreError> for Close {
    /// nats-server reports storage failures as protocol violations too.
    fn from(error: StoreError) -> Self {
        Self::refuse(Refusal::Unavailable, error)
    }
}

/// A client's text, quoted and shortened for the log.
pub(super) fn quoted(text: &[u8]) -> String {
    const BYTES_MAX: usize = 256;
    format!("{:?}", String::from_utf8_lossy(&text[..text.len().min(BYTES_MAX)]))
}
