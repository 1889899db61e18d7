//! Peer frames: opaque server-to-server messages on route connections, used for replication. Other
//! clusters are reached through the system account instead; see `engine::tunnel`.
//!
//! Frames bypass accounts, interest, permissions and `max_payload`. Delivery is best effort. Frames of one
//! lane arrive in order, except that they may be lost or reordered when a connection to the peer opens or
//! closes.

use bytes::Bytes;
use protocol::info::{Info, VersionRange};

/// Frame versions that this server advertises in the INFO of routes and gateways. They also cover `FLOW`, `CREDIT` and
/// the connection for replication.
pub const FRAME_VERSIONS: VersionRange = VersionRange { min: 4, max: 4 };

/// Whether the server that sent `info` has a frame version in common with this one.
pub fn speaks_frames(info: &Info) -> bool {
    info.myelin_frames.is_some_and(|versions| versions.overlaps(FRAME_VERSIONS))
}

/// Logs the remedy if `info` is from a Myelin server without a common frame version. It is treated like nats-server.
pub fn warn_of_other_release(info: &Info) {
    let Some(VersionRange { min, max }) = info.myelin_frames.filter(|_| !speaks_frames(info)) else { return };
    tracing::warn!(
        "Server {:?} has frame versions {min} to {max}, but this server has version {}, so they exchange messages \
         without replication or flow control: upgrade one release at a time, or stop all servers and upgrade them together",
        info.server_name,
        FRAME_VERSIONS.max,
    );
}

/// Selects the connection that carries a frame, so that small frames do not wait behind large ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lane<'a> {
    /// Votes and heartbeats. Accepted up to a backlog of `max_pending`; the other lanes stop at half of that.
    Control,
    /// Log replication.
    Append,
    /// Snapshots and repair. It shares the replication connection with `Append`, if the peer has one.
    Bulk,
    /// The connection that carries this account, in order with its messages and interest.
    Account(&'a str),
}

/// Receives peer frames. Methods run on a route's task and must not block.
pub trait FrameHandler: std::fmt::Debug + Send + Sync {
    /// A frame arrived from an authenticated peer.
    fn frame(&self, server_id: &str, frame: Bytes);

    /// A connection to the peer opened or closed. `connected` tells whether any connection remains.
    fn peer_changed(&self, server_id: &str, connected: bool);

    /// The id of this server's JetStream cluster, or of the one that it is configured to join.
    fn cluster_id(&self) -> Option<u64> {
        None
    }

    /// Whether another store has replaced the peer's, so that the peer has no claim to its name.
    fn is_replaced(&self, _server_id: &str) -> bool {
        false
    }
}

/// A server that this one has a route to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerInfo {
    /// Server ID. It changes when the peer restarts.
    pub server_id: String,
    /// Server name.
    pub name: String,
    /// Whether JetStream is enabled in the peer's configuration.
    pub jetstream: bool,
    /// JetStream domain.
    pub domain: Option<String>,
    /// Whether frames can be exchanged.
    pub speaks_frames: bool,
    /// Whether all connections to the peer use TLS.
    pub tls: bool,
}
