//! The hosts and zones of servers, over which a stream's replicas spread where they can.

use std::hash::{DefaultHasher, Hash, Hasher};

/// Where a server runs. Names are hashed, because a plan compares them for every candidate move.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Location {
    host: u64,
    zone: u64,
}

/// The other replicas that would fail together with one. Less is better, and the host counts first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Crowding {
    on_host: usize,
    in_zone: usize,
}

impl Location {
    /// Reads `zone/host`. A host without a zone is a zone of its own.
    pub(crate) fn parse(text: &str) -> Self {
        let hash = |name: &str| {
            let mut hasher = DefaultHasher::new();
            name.hash(&mut hasher);
            hasher.finish()
        };
        Self { host: hash(text), zone: hash(text.rsplit_once('/').map_or(text, |(zone, _)| zone)) }
    }

    pub(crate) fn crowding(self, others: impl Iterator<Item = Self>) -> Crowding {
        others.fold(Crowding::default(), |sum, other| Crowding {
            on_host: sum.on_host + usize::from(other.host == self.host),
            in_zone: sum.in_zone + usize::from(other.zone == self.zone),
        })
    }
}
