//! The forwarding table: where a message may go, given where it entered this server.
//!
//! | Source | Service imports | Routes | Leafnodes | Gateways |
//! |---|---|---|---|---|
//! | Local | yes | yes | yes | yes |
//! | Route | no | no | downstream, except its origin cluster | no |
//! | Gateway | no | yes | yes | no |
//! | Downstream leafnode | yes | yes | except its cluster | yes |
//! | Upstream leafnode | yes | no | except its cluster | yes |
//! | Routed reply | no | yes | yes | yes |
//!
//! Each server of a leaf cluster has its own connection to the hub. That is why traffic from upstream stays off
//! routes, and routed traffic does not go upstream. The one exception to the table is a routed message whose queue
//! group has no members left here.

use super::Hop;
use crate::interest::{LeafOrigin, Reach};

/// Where a message entered the account on this server.
#[derive(Debug, Clone, Copy)]
pub enum Source<'a> {
    /// A client, or a service inside the server.
    Local,
    /// A route, with the cluster of the leafnode that published the message; empty for none.
    Route(&'a [u8]),
    /// A gateway.
    Gateway,
    /// A leafnode connection.
    Leaf(&'a LeafOrigin),
    /// A service import, for a request that came over this leafnode connection in another account.
    ImportedLeaf(&'a LeafOrigin),
    /// A response that gateways addressed to this server, and that no other subscriber has seen.
    RoutedReply,
}

impl Source<'_> {
    /// Whether this server is the first of its cluster to see the message.
    #[inline]
    pub(super) fn applies_imports(self) -> bool {
        matches!(self, Self::Local | Self::Leaf(_) | Self::ImportedLeaf(_))
    }

    /// Whether the message may be forwarded on a link.
    #[inline]
    pub(super) fn reaches(self, hop: &Hop) -> bool {
        match (self, hop) {
            (Self::Local | Self::RoutedReply, _) | (Self::Gateway, Hop::Route | Hop::Leaf(_)) => true,
            (Self::Route(_), Hop::Route) | (Self::Route(_) | Self::Gateway, Hop::Gateway) => false,
            (Self::Route(_), Hop::Leaf(to)) => to.reach == Reach::Downstream && !self.came_from(to),
            (Self::Leaf(from) | Self::ImportedLeaf(from), Hop::Route) => from.reach == Reach::Downstream,
            (Self::Leaf(_) | Self::ImportedLeaf(_), Hop::Gateway) => true,
            (Self::Leaf(from), Hop::Leaf(to)) if !to.is_shadow() => !to.belongs_to(from),
            (Self::Leaf(from) | Self::ImportedLeaf(from), Hop::Leaf(to)) => !returns_to_hub(from, to),
        }
    }

    /// Whether the message was published in the cluster of this leafnode, which has thus seen it.
    pub(super) fn came_from(self, leaf: &LeafOrigin) -> bool {
        let cluster = match self {
            Self::Route(cluster) => cluster,
            Self::Leaf(from) => from.tag(),
            _ => return false,
        };
        !cluster.is_empty() && cluster == leaf.tag()
    }
}

/// Whether a message that changed its account would go back to the hub that sent it. Imports on both sides
/// could then pass it around forever. A hub without a name may be any hub.
fn returns_to_hub(from: &LeafOrigin, to: &LeafOrigin) -> bool {
    from.reach == Reach::Upstream
        && to.reach == Reach::Upstream
        && (from.cluster.is_empty() || to.cluster.is_empty() || from.cluster == to.cluster)
}
