//! Status codes of close frames (RFC 6455, section 7.4).

use crate::error::CloseReason;

/// The purpose of the connection is fulfilled.
pub const NORMAL: u16 = 1000;
/// The server is stopping, or the peer is unresponsive.
pub const GOING_AWAY: u16 = 1001;
/// The peer violated WebSocket or the NATS protocol.
pub const PROTOCOL_ERROR: u16 = 1002;
/// A payload does not match its declared encoding.
pub const INVALID_PAYLOAD: u16 = 1007;
/// Authentication failed, or a limit was exceeded.
pub const POLICY_VIOLATION: u16 = 1008;
/// A message is too large.
pub const MESSAGE_TOO_BIG: u16 = 1009;
/// Any other reason.
pub const INTERNAL_ERROR: u16 = 1011;

/// The status that nats-server sends for a close reason.
pub const fn status(reason: CloseReason) -> u16 {
    use CloseReason as R;
    match reason {
        R::ClientClosed => NORMAL,
        R::AuthenticationTimeout
        | R::AuthenticationFailure
        | R::AuthenticationExpired
        | R::CredentialsRevoked
        | R::MissingAccount
        | R::SlowConsumerPendingBytes
        | R::SlowConsumerWriteDeadline
        | R::MaximumConnectionsExceeded
        | R::MaximumAccountConnectionsExceeded
        | R::MaximumControlLineExceeded
        | R::MaximumSubscriptionsExceeded => POLICY_VIOLATION,
        R::ParseError | R::ProtocolViolation | R::BadClientProtocolVersion => PROTOCOL_ERROR,
        R::MaximumMessagePayloadExceeded => MESSAGE_TOO_BIG,
        R::WriteError | R::ReadError | R::StaleConnection | R::ServerShutdown => GOING_AWAY,
        _ => INTERNAL_ERROR,
    }
}

/// Whether a status may appear on the wire.
pub(super) const fn is_valid(status: u16) -> bool {
    matches!(status, 1000..=1003 | 1007..=1014 | 3000..=4999)
}
