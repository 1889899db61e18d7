//! Responses that are addressed to the requester's server, because its interest may not have crossed the gateways.
//!
//! A request whose reply subject has a new subscription leaves the cluster with the prefix
//! `_GR_.<cluster hash>.<server hash>.` on that subject. The responder's server hides the prefix from the responder
//! and remembers it for a short time. The response then travels under the prefixed subject.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use parking_lot::{Mutex, RwLock};
use routing::leaf_permission::ROUTED_REPLY_PREFIX as START;

use super::reply_prefix::{Prefix, cluster_hash, hash};
use super::{Account, Link};
use crate::base::clock;

/// How long a prefix is remembered. After that, the requester's interest has arrived.
const LIFETIME: Duration = Duration::from_secs(2);
/// Responders are spread over shards, so that most publishers find theirs empty.
const SHARDS: usize = 16;
/// Prefixes in one shard. When the oldest is dropped early, its response is routed by interest.
const ENTRIES_MAX: usize = 8192;

/// The owner of the prefixes that handlers and imports were given. No connection has this ID.
pub(super) const INTERNAL: u64 = 0;

/// This server's prefix, and the prefixes of the requests that its responders received.
#[derive(Debug)]
pub(super) struct RoutedReplies {
    /// `None` without gateways.
    pub(super) own: Option<Prefix>,
    /// Outbound gateway connections.
    gateways: RwLock<Vec<Arc<Link>>>,
    hasher: RandomState,
    is_used: [AtomicBool; SHARDS],
    shards: Box<[Mutex<Shard>; SHARDS]>,
}

/// Entries are found by a keyed hash of account, owner and subject, so their size is fixed.
#[derive(Debug, Default)]
struct Shard {
    prefixes: HashMap<u64, (Prefix, Instant)>,
    /// Keys and deadlines, oldest first.
    order: VecDeque<(u64, Instant)>,
}

impl Shard {
    fn expire(&mut self, now: Instant) {
        while let Some((key, deadline)) = self.order.front().copied()
            && (deadline <= now || self.order.len() >= ENTRIES_MAX)
        {
            self.order.pop_front();
            if self.prefixes.get(&key).is_some_and(|(_, latest)| *latest == deadline) {
                self.prefixes.remove(&key);
            }
        }
    }
}

impl RoutedReplies {
    pub(super) fn new(gateway_name: Option<&str>, server_id: &str) -> Self {
        let prefix = |name| [START, &hash(name), b".", &hash(server_id), b"."].concat().try_into().ok();
        Self {
            own: gateway_name.and_then(prefix),
            gateways: RwLock::default(),
            hasher: RandomState::new(),
            is_used: Default::default(),
            shards: Box::default(),
        }
    }

    pub(super) fn add_gateway(&self, link: &Arc<Link>) {
        self.gateways.write().push(Arc::clone(link));
    }

    pub(super) fn remove_gateway(&self, link: &Link) {
        self.gateways.write().retain(|known| known.id != link.id);
    }

    /// The open gateway to the cluster that a prefix names.
    pub(super) fn gateway(&self, prefix: &Prefix) -> Option<Arc<Link>> {
        let gateways = self.gateways.read();
        gateways.iter().find(|link| link.hash == cluster_hash(prefix) && !link.out.is_closing()).cloned()
    }

    /// Whether a prefix names this server's cluster.
    pub(super) fn is_own_cluster(&self, prefix: &Prefix) -> bool {
        self.own.as_ref().is_some_and(|own| cluster_hash(own) == cluster_hash(prefix))
    }

    /// Records that `owner`, a client's ID or [`INTERNAL`], received a request with a prefixed reply subject.
    #[cold]
    pub(super) fn remember(&self, account: &Account, owner: u64, (prefix, reply): (&Prefix, &[u8])) {
        let (key, now) = (self.hasher.hash_one((account.name(), owner, reply)), clock::now());
        let mut shard = self.shards[shard_of(owner)].lock();
        shard.expire(now);
        shard.prefixes.insert(key, (*prefix, now + LIFETIME));
        shard.order.push_back((key, now + LIFETIME));
        self.is_used[shard_of(owner)].store(true, Relaxed);
    }

    /// The prefix with which `owner` must publish to a subject.
    #[inline]
    pub(super) fn find(&self, account: &Account, owner: u64, subject: &[u8]) -> Option<Prefix> {
        if self.is_used[shard_of(owner)].load(Relaxed) { self.look_up(account, owner, subject) } else { None }
    }

    #[cold]
    fn look_up(&self, account: &Account, owner: u64, subject: &[u8]) -> Option<Prefix> {
        let (key, now) = (self.hasher.hash_one((account.name(), owner, subject)), clock::now());
        let mut shard = self.shards[shard_of(owner)].lock();
        shard.expire(now);
        if shard.order.is_empty() {
            *shard = Shard::default();
            self.is_used[shard_of(owner)].store(false, Relaxed);
        }
        shard.prefixes.get(&key).map(|(prefix, _)| *prefix)
    }
}

#[inline]
fn shard_of(owner: u64) -> usize {
    owner as usize % SHARDS
}

#[cfg(test)]
mod tests {
    use routing::account::Limits;

    use super::*;
    use crate::bus::reply_prefix::{server_hash, split};

    #[test]
    fn a_prefix_belongs_to_one_owner_and_account_and_their_number_is_bounded() {
        let replies = RoutedReplies::new(Some("east"), "N1");
        let prefix = replies.own.unwrap();
        assert_eq!((cluster_hash(&prefix), server_hash(&prefix)), (&hash("east")[..], &hash("N1")[..]));
        assert_eq!(split(&[&prefix[..], b"inbox"].concat()), (Some(&prefix), &b"inbox"[..]));
        assert_eq!(split(&prefix), (None, &prefix[..]));
        let [a, b] = ["A", "B"].map(|name| Account::new(name, false, Limits::default()));
        replies.remember(&a, 1, (&prefix, b"inbox"));
        assert_eq!(replies.find(&b, 1, b"inbox"), None);
        assert_eq!(replies.find(&a, 1 + SHARDS as u64, b"inbox"), None);
        for number in 0..2 * ENTRIES_MAX {
            replies.remember(&a, 1, (&prefix, number.to_string().as_bytes()));
        }
        let mut shard = replies.shards[1].lock();
        assert!((1..=ENTRIES_MAX).contains(&shard.prefixes.len()));
        shard.expire(clock::now() + LIFETIME);
        assert!(shard.prefixes.is_empty());
    }
}
