//! The leafnode behind a subscription, and a leafnode's view of an account's interest.

/// Start of the subjects that detect leafnode loops. They cross a spoke in every direction.
pub const LOOP_PREFIX: &[u8] = b"$LDS.";
/// The origin under which routes know the interest of a leafnode that has no cluster name.
pub const NO_CLUSTER: &[u8] = b"_";

/// How the interest of a leafnode reached this server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    /// Over a connection on which this server is the hub.
    Downstream,
    /// Over a connection on which this server is the spoke.
    Upstream,
    /// Over a route, from the server that has the connection.
    Routed,
}

/// The leafnode that a subscription belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeafOrigin {
    /// The leafnode's cluster; empty if it has no name.
    pub cluster: Box<[u8]>,
    /// ID of the connection; zero for [`Reach::Routed`].
    pub link: u64,
    /// The way to the leafnode.
    pub reach: Reach,
    /// For a shadow subscription, the identity of its stream import; otherwise zero.
    pub(crate) import: usize,
}

impl LeafOrigin {
    /// A leafnode in `cluster`.
    #[must_use]
    pub fn new(cluster: &[u8], link: u64, reach: Reach) -> Self {
        Self { cluster: cluster.into(), link, reach, import: 0 }
    }

    /// Whether the subscription is a shadow in an exporting account.
    #[must_use]
    pub fn is_shadow(&self) -> bool {
        self.import != 0
    }

    /// The cluster that already has this interest and its messages. A shadow has none: it is in another account.
    #[must_use]
    pub fn tag(&self) -> &[u8] {
        if self.is_shadow() { b"" } else { &self.cluster }
    }

    /// Whether this is the interest of the given connection, or of its cluster.
    #[must_use]
    pub fn belongs_to(&self, other: &Self) -> bool {
        if self.tag().is_empty() { self.link == other.link } else { self.tag() == other.tag() }
    }
}

/// The kind of a peer, which decides what interest it is told.
#[derive(Debug, Clone)]
pub enum Audience {
    /// Another server of the cluster: local interest and that of downstream leafnodes.
    Route {
        /// It takes [`NO_CLUSTER`] as an origin. Otherwise such interest is announced as this server's own.
        marks_leafnodes: bool,
    },
    /// Another cluster: the interest of the whole cluster and its downstream leafnodes.
    Gateway,
    /// A leafnode. A hub tells it everything, a spoke only what it would tell a route. Neither sends back the
    /// interest of the leafnode's own cluster.
    Leaf {
        /// The connection.
        origin: std::sync::Arc<LeafOrigin>,
        /// It is not told the interest of other leafnodes.
        is_isolated: bool,
    },
}
