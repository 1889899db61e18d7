//! Reads and writes the CONNECT and INFO lines of a handshake between servers.
//!
//! Until the handshake ends, the peer has one deadline and can make this server buffer one control line and one
//! small message at most.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use codec::s2::Effort;
use config::options::{self, Options};
use protocol::client::encode;
use protocol::error::{self, CloseReason};
use protocol::info::Info;
use protocol::peer::{Link as LinkKind, PeerLimits, PeerOp as Op, Step, parse};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout_at};

use super::{Label, session};
use crate::base::memory_limit;
use crate::bus::{Bus, CONTROL_LINE_FACTOR};
use crate::transport::buffer::ReadBuffer;
use crate::transport::chunks::Lease;
use crate::transport::input::Input;
use crate::transport::login_budget::{Charge, Exhausted};
use crate::transport::outbound::{Limits, Outbound, WriteTimeout};
use crate::transport::stream::WriteHalf;

/// The first version of the protocol between servers that has message tracing.
pub const TRACING_PROTO: i32 = 3;

/// A handshake ended early.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    /// The deadline passed.
    #[error("authentication timeout")]
    Timeout,
    /// The connection ended.
    #[error("connection ended: {0}")]
    Closed(CloseReason),
    /// The peer sent `-ERR` with this text.
    #[error("{0}")]
    Peer(String),
    /// This server refused the peer, and has logged why.
    #[error("{0}")]
    Refused(String),
}

/// An operation of a handshake.
#[derive(Debug)]
pub enum HandshakeOp {
    /// CONNECT with its JSON text, for [`Handshake::decode`].
    Connect(Vec<u8>),
    /// INFO.
    Info(Box<Info>),
}

/// A connection during its handshake.
pub struct Handshake {
    /// The connection ID.
    pub id: u64,
    /// The address of the other end.
    pub peer: SocketAddr,
    /// The write side.
    pub out: Arc<Outbound>,
    /// The read side, which the session takes over.
    pub input: session::Input,
    /// When the handshake started.
    pub started: Instant,
    /// When a silent peer is closed.
    pub deadline: Instant,
    /// The peer has authenticated, or this server dialled it. Otherwise even PING is refused.
    pub authorized: bool,
    /// The time without input after which the connection is stale.
    silence_max: Option<Duration>,
    charge: Charge,
}

impl Handshake {
    /// Starts a handshake that must end within `timeout`.
    pub fn new(bus: &Bus, label: Label, read: Input, out: Arc<Outbound>, timeout: Duration) -> Self {
        let control_line = bus.options().limits.max_control_line as usize;
        let limits = PeerLimits {
            link: label.kind,
            control_line_max: control_line * CONTROL_LINE_FACTOR,
            payload_max: Some(control_line),
            account: label.kind != LinkKind::Leaf,
            origin_unsub: true,
        };
        let input = session::Input { read, buffer: ReadBuffer::default(), limits };
        let started = Instant::now();
        Self {
            id: label.id,
            peer: label.peer,
            out,
            input,
            started,
            deadline: started + timeout,
            authorized: false,
            silence_max: None,
            charge: Charge::default(),
        }
    }

    /// Closes the connection after as long a silence as these PING settings allow on an established link.
    pub fn limit_silence(&mut self, (interval, unanswered_max): (Duration, u32)) {
        self.silence_max = Some(interval.saturating_mul(unanswered_max.saturating_add(1)));
    }

    /// The connection's name in the server log.
    pub fn label(&self) -> Label {
        Label { kind: self.input.limits.link, peer: self.peer, id: self.id }
    }

    /// Writes bytes at once.
    pub fn send(&self, bytes: &[u8]) {
        self.out.append(bytes);
        self.out.flush();
    }

    /// Compresses both directions from now on.
    pub fn start_compression(&mut self, effort: Effort) {
        self.out.set_compression(effort);
        self.input.read.start_s2(&mut self.input.buffer);
    }

    /// Logs an error, sends it and closes the connection.
    pub fn refuse(&self, text: &str, reason: CloseReason) -> HandshakeError {
        tracing::error!("{} - {text}", self.label());
        self.out.finish(&encode::err(text), reason);
        HandshakeError::Refused(text.to_owned())
    }

    /// Refuses a peer that has not authenticated.
    pub fn refuse_unauthorized(&self) -> HandshakeError {
        self.refuse(error::AUTHORIZATION_VIOLATION, CloseReason::AuthenticationFailure)
    }

    /// Runs a password check. It may wait `queue_time` for bcrypt, which does not count against the deadline.
    pub async fn await_password_check<T>(
        &mut self,
        check: impl Future<Output = T>,
        queue_time: Duration,
    ) -> Option<T> {
        let began = Instant::now();
        let result = timeout_at(self.deadline + queue_time, check).await.ok();
        self.deadline += began.elapsed();
        result
    }

    /// Parses the JSON of CONNECT or INFO, and closes the connection if it is malformed.
    pub fn decode<T: DeserializeOwned>(&self, json: &[u8]) -> Result<T, HandshakeError> {
        // The error's own text may quote a credential.
        serde_json::from_slice(json)
            .map_err(|error| self.reject_input(format!("malformed JSON at column {}", error.column())))
    }

    fn reject_input(&self, text: String) -> HandshakeError {
        tracing::error!("{} - {text}", self.label());
        self.out.finish(b"", CloseReason::ProtocolViolation);
        HandshakeError::Refused(text)
    }

    /// The next CONNECT or INFO.
    pub async fn receive(&mut self) -> Result<HandshakeOp, HandshakeError> {
        loop {
            let (received, consumed) = match parse(self.input.buffer.filled(), &self.input.limits) {
                Ok(Step::Op { op, consumed }) => (self.handle(&op)?, consumed),
                Ok(Step::NeedMore { .. }) => {
                    self.fill().await?;
                    continue;
                }
                Err(error) => return Err(self.reject_input(format!("protocol error: {error}"))),
            };
            self.input.buffer.consume(consumed);
            if let Some(received) = received {
                return Ok(received);
            }
        }
    }

    /// The next INFO. A CONNECT before it is skipped.
    pub async fn receive_info(&mut self) -> Result<Info, HandshakeError> {
        loop {
            if let HandshakeOp::Info(info) = self.receive().await? {
                return Ok(*info);
            }
        }
    }

    fn handle(&self, op: &Op<'_>) -> Result<Option<HandshakeOp>, HandshakeError> {
        match op {
            Op::Connect(json) => Ok(Some(HandshakeOp::Connect(json.to_vec()))),
            Op::Info(json) => Ok(Some(HandshakeOp::Info(self.decode(json)?))),
            Op::Ping if self.authorized => {
                self.send(encode::PONG);
                Ok(None)
            }
            Op::Pong | Op::Ok if self.authorized => Ok(None),
            Op::Err(text) => Err(HandshakeError::Peer(String::from_utf8_lossy(text).into_owned())),
            // No other operation is allowed before authentication (GHSA-38x3-76xf-cq45).
            _ => Err(self.refuse_unauthorized()),
        }
    }

    async fn read(&mut self) -> Result<Result<(), CloseReason>, Exhausted> {
        let session::Input { read, buffer, .. } = &mut self.input;
        if self.authorized {
            Ok(read.fill(buffer, usize::MAX).await)
        } else {
            read.fill_charged(buffer, &mut self.charge).await
        }
    }

    async fn fill(&mut self) -> Result<(), HandshakeError> {
        let now = Instant::now();
        let stale = self.silence_max.and_then(|max| now.checked_add(max)).filter(|at| *at < self.deadline);
        // `timeout_at` alone would let a peer that never stops sending outlive the deadline.
        let filled = if now < self.deadline {
            timeout_at(stale.unwrap_or(self.deadline), self.read()).await.ok()
        } else {
            None
        };
        match filled {
            Some(Ok(filled)) => filled.map_err(HandshakeError::Closed),
            Some(Err(exhausted)) => Err(self.reject_input(exhausted.to_string())),
            None if stale.is_some() => {
                self.out.finish(&encode::err(error::STALE_CONNECTION), CloseReason::StaleConnection);
                Err(HandshakeError::Closed(CloseReason::StaleConnection))
            }
            None => {
                self.out
                    .finish(&encode::err(error::AUTHENTICATION_TIMEOUT), CloseReason::AuthenticationTimeout);
                Err(HandshakeError::Timeout)
            }
        }
    }
}

/// The write side of a connection to another server, with the `write_deadline` and `write_timeout` of its block.
pub fn outbound(
    bus: &Bus,
    write: WriteHalf,
    write_deadline: Option<Duration>,
    write_timeout: options::WriteTimeout,
) -> Outbound {
    let options = bus.options();
    let [stall_bytes, pending_max] = backlog_limits(&options, memory_limit::detect());
    let limits = Limits {
        pending_max,
        write_deadline: write_deadline.unwrap_or(options.limits.write_deadline),
        write_timeout: match write_timeout {
            options::WriteTimeout::Close => WriteTimeout::Close,
            _ => WriteTimeout::Retry,
        },
    };
    Outbound::new(write, limits, Lease::exempt(&bus.buffers.outbound)).for_link(stall_bytes)
}

/// The backlogs at which a link slows down publishers and at which it closes. They are far apart, because closing
/// loses messages.
pub fn backlog_limits(options: &Options, memory: Option<u64>) -> [usize; 2] {
    let memory = memory.unwrap_or(u64::MAX);
    let close = (memory / 4).max(4 * u64::from(options.limits.max_payload)).min(options.limits.max_pending);
    [memory / 64, close].map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX))
}
