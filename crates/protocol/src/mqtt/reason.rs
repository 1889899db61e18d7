//! The reason codes with which the server reports an error (MQTT 5, section 2.4).

use crate::error::CloseReason;

/// An error, by its code in MQTT 5.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names are those of the standard")]
pub enum Reason {
    Unspecified = 0x80,
    MalformedPacket = 0x81,
    ProtocolError = 0x82,
    ImplementationSpecific = 0x83,
    UnsupportedVersion = 0x84,
    InvalidClientId = 0x85,
    BadCredentials = 0x86,
    NotAuthorized = 0x87,
    ServerUnavailable = 0x88,
    ServerShuttingDown = 0x8b,
    BadAuthenticationMethod = 0x8c,
    KeepAliveTimeout = 0x8d,
    SessionTakenOver = 0x8e,
    InvalidTopicFilter = 0x8f,
    InvalidTopicName = 0x90,
    ReceiveMaximumExceeded = 0x93,
    InvalidTopicAlias = 0x94,
    PacketTooLarge = 0x95,
    QuotaExceeded = 0x97,
    AdministrativeAction = 0x98,
    QosNotSupported = 0x9b,
}

impl Reason {
    /// The code for a closed connection. `None` if the client has closed it or cannot be reached.
    pub const fn of_close(reason: CloseReason) -> Option<Self> {
        use CloseReason as Close;
        Some(match reason {
            Close::ClientClosed | Close::ReadError | Close::WriteError => return None,
            Close::AuthenticationFailure
            | Close::AuthenticationExpired
            | Close::CredentialsRevoked
            | Close::MissingAccount
            | Close::ProxyNotTrusted
            | Close::ProxyRequired
            | Close::TlsHandshakeFailure => Self::NotAuthorized,
            Close::MaximumConnectionsExceeded
            | Close::MaximumAccountConnectionsExceeded
            | Close::MaximumSubscriptionsExceeded => Self::QuotaExceeded,
            Close::MaximumMessagePayloadExceeded => Self::PacketTooLarge,
            Close::MaximumControlLineExceeded => Self::InvalidTopicName,
            Close::ProtocolViolation => Self::ProtocolError,
            Close::StaleConnection => Self::KeepAliveTimeout,
            Close::ServerShutdown => Self::ServerShuttingDown,
            Close::DuplicateClientId => Self::SessionTakenOver,
            Close::Kicked => Self::AdministrativeAction,
            _ => Self::Unspecified,
        })
    }

    /// The return code in a CONNACK of MQTT 3.1.1, if it has one.
    pub(super) const fn return_code(self) -> Option<u8> {
        Some(match self {
            Self::UnsupportedVersion => 1,
            Self::InvalidClientId => 2,
            Self::ServerUnavailable => 3,
            Self::BadCredentials => 4,
            Self::NotAuthorized => 5,
            // An extension of nats-server.
            Self::QosNotSupported => 0x10,
            _ => return None,
        })
    }

    /// The nearest code that CONNACK may have.
    pub(super) const fn in_connack(self) -> Self {
        match self {
            Self::ServerShuttingDown | Self::SessionTakenOver => Self::ServerUnavailable,
            Self::KeepAliveTimeout | Self::AdministrativeAction => Self::Unspecified,
            other => other,
        }
    }

    /// The nearest code that DISCONNECT may have.
    pub(super) const fn in_disconnect(self) -> Self {
        match self {
            Self::ServerUnavailable | Self::InvalidClientId => Self::Unspecified,
            other => other,
        }
    }
}
