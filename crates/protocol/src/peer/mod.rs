//! What servers say to each other: routes, gateways, leafnodes.
//!
//! A server keeps one partly received frame per server of another cluster, and drops it after 5 s of silence.
//! A sender keeps such a frame below three quarters of its `max_pending`.

pub mod ack_reply;
pub mod encode;
mod parser;
pub mod server_reply;

pub use parser::{Message, PeerLimits, PeerOp, Queues, Step, parse};

/// A server's subscription to this prefix and a subject makes the publishers of that subject wait, during a planned leader
/// change. It spreads in order with the stream's own interest, and means nothing to nats-server.
pub const HOLD_PREFIX: &str = "$NRG.MY.hold.";

/// Largest payload of a peer frame.
pub const FRAME_BYTES_MAX: usize = 257 << 20;

/// Kind of connection between servers. The lines of the kinds differ in their arguments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Link {
    /// Servers of one cluster.
    Route,
    /// Servers of two clusters.
    Gateway,
    /// A leafnode and its hub.
    Leaf,
}
