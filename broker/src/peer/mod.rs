//! The parts that routes, gateways and leafnodes share: dialling, the I/O of a handshake, and the read loop.

pub mod dial;
mod flow_control;
mod handshake;
mod session;

use protocol::peer::Link as LinkKind;

pub use handshake::{Handshake, HandshakeError, HandshakeOp, TRACING_PROTO, backlog_limits, outbound};
pub use session::{Context, Driver, Input, Session};

/// Names a connection in the server log, as nats-server does: `10.0.0.1:6222 - rid:7`.
#[derive(Debug, Clone, Copy)]
pub struct Label {
    /// The kind of connection.
    pub kind: LinkKind,
    /// The address of the other end.
    pub peer: std::net::SocketAddr,
    /// The connection ID.
    pub id: u64,
}

impl std::fmt::Display for Label {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let prefix = match self.kind {
            LinkKind::Route => "rid",
            LinkKind::Gateway => "gid",
            LinkKind::Leaf => "lid",
        };
        write!(f, "{} - {prefix}:{}", self.peer, self.id)
    }
}
