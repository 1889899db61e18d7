//! Peer frames: opaque server-to-server messages on route connections, used for replication. Other
//! clusters are reached through the system account instead; see `engine::tunnel`.
//!
//! Frames bypass accounts, interest, permissions and `max_payload`. Delivery is best effort. Frames of one
//! lane arrive in order, except that they may be lost or reordered when a connection to the peer opens or
//! closes.

use bytes::Bytes;
use protocol::info::VersionRange;

/// Frame versions that this server advertises in route INFO. Version 2 adds the `FLOW` operation.
pub const FRAME_VERSIONS: VersionRange = VersionRange { min: 1, max: CREDIT_VERSION };
/// The frame version that adds a connection for replication.
pub const REPLICATION_SLOT_VERSION: u32 = 3;
/// The frame version that adds the `CREDIT` operation.
pub(super) const CREDIT_VERSION: u32 = 4;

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
    /// Negotiated frame version, or `None` if frames cannot be exchanged.
    pub frame_version: Option<u32>,
    /// Whether all connections to the peer use TLS.
    pub tls: bool,
}
