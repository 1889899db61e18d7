//! Assignment of accounts to the pooled connections between two servers.

use std::collections::BTreeSet;

/// Identifies one of the connections between two servers.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Slot {
    /// A connection of the pool, shared by accounts.
    Pool(u32),
    /// A connection of one account alone.
    Account(String),
    /// A connection for the frames of JetStream replication. It carries no account.
    Replication,
}

/// Pool size and pinned accounts, as configured or negotiated.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Layout {
    /// Connections of the pool; `None` is one connection that carries everything.
    pub pool: Option<u32>,
    /// Accounts with a connection of their own.
    pub pinned: BTreeSet<String>,
    /// Whether there is a [`Slot::Replication`].
    pub has_replication: bool,
}

impl Layout {
    /// Negotiates the larger pool, or a single connection if either server has pooling off.
    /// `peer_replicates` tells that the peer runs JetStream and supports a connection for replication.
    pub fn agree(&self, peer_pool: Option<u32>, peer_replicates: bool) -> Self {
        match (self.pool, peer_pool) {
            (Some(own), Some(peer)) => Self {
                pool: Some(own.max(peer)),
                pinned: self.pinned.clone(),
                has_replication: self.has_replication && peer_replicates,
            },
            _ => Self::default(),
        }
    }

    /// All slots.
    pub fn slots(&self) -> Vec<Slot> {
        let pool = (0..self.pool.unwrap_or(1)).map(Slot::Pool);
        let pinned = self.pinned.iter().cloned().map(Slot::Account);
        pool.chain(pinned).chain(self.has_replication.then_some(Slot::Replication)).collect()
    }

    /// The slot that carries `account`.
    pub fn slot(&self, account: &str) -> Slot {
        match self.pool {
            Some(_) if self.pinned.contains(account) => Slot::Account(account.to_owned()),
            Some(size) if size > 1 => Slot::Pool(fnv1a(account.as_bytes()) % size),
            _ => Slot::Pool(0),
        }
    }
}

/// 32-bit FNV-1a. Both ends must agree on it, so it matches nats-server.
fn fnv1a(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0x811C_9DC5, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layout(pool: Option<u32>, pinned: &[&str]) -> Layout {
        Layout { pool, pinned: pinned.iter().map(|name| (*name).to_owned()).collect(), has_replication: true }
    }

    #[test]
    fn the_hash_is_the_published_one() {
        assert_eq!(fnv1a(b""), 0x811C_9DC5);
        assert_eq!(fnv1a(b"a"), 0xE40C_292C);
        assert_eq!(fnv1a(b"foobar"), 0xBF9C_F968);
    }

    #[test]
    fn the_larger_pool_wins_and_a_peer_without_one_gets_a_single_connection() {
        let own = layout(Some(3), &["$SYS"]);
        assert_eq!(own.agree(Some(5), false).pool, Some(5));
        assert_eq!(own.agree(Some(1), false).slots().len(), 4);
        assert_eq!(own.agree(Some(1), true).slots()[4..], [Slot::Replication]);
        let single = own.agree(None, true);
        assert_eq!(single.slots(), [Slot::Pool(0)]);
        assert_eq!(single.slot("$SYS"), Slot::Pool(0));
    }

    #[test]
    fn a_pinned_account_has_its_own_place_and_others_share_the_pool() {
        let layout = layout(Some(3), &["$SYS"]);
        assert_eq!(layout.slot("$SYS"), Slot::Account("$SYS".into()));
        let used: BTreeSet<Slot> = (0..50).map(|n| layout.slot(&format!("A{n}"))).collect();
        assert_eq!(used.len(), 3);
        assert!(used.iter().all(|slot| matches!(slot, Slot::Pool(0..3))));
    }
}
