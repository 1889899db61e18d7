//! The state machines of the leafnode handshake, without I/O. `accept` and `solicit` drive them.
//!
//! 1. The hub sends INFO.
//! 2. To start compression, the leafnode sends INFO, and the hub repeats its own inside the compressed stream.
//! 3. The leafnode sends CONNECT.
//! 4. The hub confirms with an INFO that names the account and the permissions.

use std::time::Duration;

use codec::s2::Effort;
use config::options::{Compression, LeafCompression};
use protocol::error::{self, CloseReason};
use protocol::info::{Info, LeafConnect};

use super::checks::{self, Rejection};
use crate::peer::HandshakeOp;
use crate::transport::compression;

/// Both directions are compressed from here on, and this server sends an INFO with the mode `announced`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct StartCompression {
    pub(super) effort: Effort,
    pub(super) announced: Compression,
}

/// Chooses the compression level, given the mode in the peer's INFO.
fn negotiate(
    own: &LeafCompression,
    offer: &str,
    rtt: Duration,
) -> Result<(Compression, Option<StartCompression>), Rejection> {
    let level = compression::negotiate(own.mode, &own.rtt_thresholds, offer, rtt).ok_or_else(|| {
        (error::unsupported_route_compression(&checks::printable(offer)), CloseReason::ProtocolViolation)
    })?;
    let announced = compression::announced(own.mode, level);
    Ok((level, compression::effort(level).map(|effort| StartCompression { effort, announced })))
}

/// The accepting side, from its first INFO until CONNECT.
#[derive(Debug)]
pub(super) enum Accepting {
    /// The peer may send CONNECT, or INFO to negotiate compression.
    Greeted(LeafCompression),
    /// The peer has sent its one INFO, so only CONNECT may follow.
    Negotiated(Compression),
}

/// What the driver of the accepting side does next.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum AcceptStep {
    Wait,
    Compress(StartCompression),
    /// Authenticates the JSON of CONNECT.
    Authenticate(Vec<u8>),
}

impl Accepting {
    /// Takes the peer's next operation. `rtt` is the time since the handshake began.
    pub(super) fn receive(&mut self, op: HandshakeOp, rtt: Duration) -> Result<AcceptStep, Rejection> {
        match (&*self, op) {
            (_, HandshakeOp::Connect(json)) => Ok(AcceptStep::Authenticate(json)),
            (Self::Greeted(own), HandshakeOp::Info(info)) if own.mode != Compression::Off => {
                let (level, start) = negotiate(own, &info.compression, rtt)?;
                *self = Self::Negotiated(level);
                Ok(start.map_or(AcceptStep::Wait, AcceptStep::Compress))
            }
            (_, HandshakeOp::Info(_)) => {
                Err((error::AUTHORIZATION_VIOLATION.to_owned(), CloseReason::AuthenticationFailure))
            }
        }
    }

    /// Checks the CONNECT of an authenticated peer, and returns the link's compression level.
    pub(super) fn finish(
        self,
        connect: &LeafConnect,
        own_cluster: &str,
        min_version: Option<[u32; 3]>,
    ) -> Result<Compression, Rejection> {
        checks::check_connect(connect, own_cluster, min_version)?;
        Ok(match (self, connect.compress_mode.as_str()) {
            (Self::Negotiated(level), _) => level,
            (Self::Greeted(_), "" | "not supported") => Compression::NotSupported,
            (Self::Greeted(_), _) => Compression::Off,
        })
    }
}

/// The dialling side. Each state waits for an INFO of the hub.
#[derive(Debug)]
pub(super) enum Soliciting {
    /// Waits for the first INFO. `None` if WebSocket compression is in use, which excludes S2.
    Opened(Option<LeafCompression>),
    /// Waits for the INFO inside the compressed stream.
    Compressed(Compression),
    /// CONNECT is sent. Waits for the confirmation.
    Connecting(Compression),
}

/// What the driver of the dialling side does next.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum SolicitStep {
    Wait,
    Compress(StartCompression),
    /// Sends CONNECT in answer to this INFO, and waits for the confirmation.
    Connect(Compression),
    /// Sends CONNECT and registers the link, because this hub sends no confirmation.
    ConnectAndRegister(Compression),
    /// Registers the link. Only this INFO is sure to have come through TLS, so it alone describes the hub.
    Register(Compression),
}

impl Soliciting {
    /// Takes the hub's next INFO. `rtt` is the time since the handshake began.
    pub(super) fn receive(&mut self, info: &Info, rtt: Duration) -> Result<SolicitStep, Rejection> {
        let level = match &*self {
            Self::Opened(None) => Compression::Off,
            Self::Opened(Some(own)) => match negotiate(own, &info.compression, rtt)? {
                (level, None) => level,
                (level, Some(start)) => {
                    *self = Self::Compressed(level);
                    return Ok(SolicitStep::Compress(start));
                }
            },
            Self::Compressed(level) => *level,
            Self::Connecting(_) if !info.connect_info => return Ok(SolicitStep::Wait),
            Self::Connecting(level) => {
                return checks::check_cluster_name(&info.cluster).map(|()| SolicitStep::Register(*level));
            }
        };
        *self = Self::Connecting(level);
        if info.info_on_connect {
            return Ok(SolicitStep::Connect(level));
        }
        checks::check_cluster_name(&info.cluster).map(|()| SolicitStep::ConnectAndRegister(level))
    }
}

#[cfg(test)]
mod tests {
    use Compression::{NotSupported, Off, S2Auto, S2Fast, S2Uncompressed};

    use super::*;

    const RTT: Duration = Duration::from_millis(1);

    fn own(mode: Compression) -> LeafCompression {
        LeafCompression { mode, rtt_thresholds: vec![Duration::from_millis(10)] }
    }

    fn info(compression: &str) -> Info {
        Info { compression: compression.to_owned(), info_on_connect: true, ..Info::default() }
    }

    #[test]
    fn one_info_may_precede_connect() {
        let offer = || HandshakeOp::Info(Box::new(info("s2_fast")));
        let mut hub = Accepting::Greeted(own(S2Auto));
        let start = StartCompression { effort: Effort::None, announced: S2Auto };
        assert_eq!(hub.receive(offer(), RTT), Ok(AcceptStep::Compress(start)));
        assert_eq!(hub.receive(offer(), RTT).unwrap_err().1, CloseReason::AuthenticationFailure);
        assert_eq!(hub.finish(&LeafConnect::default(), "", None), Ok(S2Uncompressed));
    }

    #[test]
    fn connect_without_info_leaves_compression_off() {
        for (mode, level) in [("", NotSupported), ("s2_fast", Off)] {
            let mut hub = Accepting::Greeted(own(S2Auto));
            let step = hub.receive(HandshakeOp::Connect(b"{}".to_vec()), RTT);
            assert_eq!(step, Ok(AcceptStep::Authenticate(b"{}".to_vec())));
            let connect = LeafConnect { compress_mode: mode.to_owned(), ..LeafConnect::default() };
            assert_eq!(hub.finish(&connect, "", None), Ok(level));
        }
    }

    #[test]
    fn the_dialling_side_compresses_connects_and_waits_for_the_confirmation() {
        let (mut leaf, greeting) = (Soliciting::Opened(Some(own(S2Fast))), info("s2_auto"));
        let start = StartCompression { effort: Effort::Fast, announced: S2Fast };
        for step in [SolicitStep::Compress(start), SolicitStep::Connect(S2Fast), SolicitStep::Wait] {
            assert_eq!(leaf.receive(&greeting, RTT), Ok(step));
        }
        let mut confirmation = Info { connect_info: true, cluster: "a b".to_owned(), ..greeting };
        assert_eq!(leaf.receive(&confirmation, RTT).unwrap_err().1, CloseReason::ProtocolViolation);
        confirmation.cluster = "hub".to_owned();
        assert_eq!(leaf.receive(&confirmation, RTT), Ok(SolicitStep::Register(S2Fast)));
    }

    #[test]
    fn an_old_hub_sends_no_confirmation() {
        let step = Soliciting::Opened(Some(own(S2Fast))).receive(&Info::default(), RTT);
        assert_eq!(step, Ok(SolicitStep::ConnectAndRegister(NotSupported)));
    }

    #[test]
    fn an_unknown_mode_is_refused_unless_websocket_compresses() {
        assert!(Soliciting::Opened(Some(own(S2Fast))).receive(&info("zip"), RTT).is_err());
        assert_eq!(Soliciting::Opened(None).receive(&info("zip"), RTT), Ok(SolicitStep::Connect(Off)));
    }
}
