//! Flow control between this server and each peer that supports it.
//!
//! All appends, snapshots and repairs for one peer share a [`Link`]. While its window has room, a small frame goes out
//! on the sender's thread, unchanged. Otherwise frames wait in a fair queue and leave in fragments, and heartbeats,
//! votes and responses go ahead of them. A link repeats nothing: Raft and the transfers recover from losses.
//!
//! While frames wait, an append is cut to a quarter of the window, so that busy streams commit steadily.
//! Heartbeats between servers use the system account's connection. The connection for appends counts in the
//! per-peer route metrics, but not in the totals of `/routez` and `/varz`.

mod admission;
mod queue;
mod sender;
#[cfg(test)]
mod tests;
mod window;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use multiraft::{GroupId, NodeId};
use parking_lot::Mutex;

use crate::peer::frame::{Fragment, LinkStatus};
use crate::peer::reassembly::Reassembly;
pub(crate) use sender::{Sender, Wire};

/// The state shared with one process of a peer.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) node: NodeId,
    pub(crate) server_id: Arc<str>,
    /// Held while a frame is handed to the connection, so that frames and marks keep their order.
    sender: Mutex<Sender>,
    /// A copy of `Sender::frame_bytes_max`, which every append reads. Zero stands for `None`.
    frame_bytes_max: AtomicUsize,
    reassembly: Mutex<Reassembly>,
    status: Mutex<LinkStatus>,
    /// The monotonic time, in nanoseconds, at which bytes from the peer last arrived.
    heard_at: AtomicU64,
}

impl Link {
    fn new(node: NodeId, server_id: Arc<str>, now: Duration) -> Self {
        Self {
            node,
            server_id,
            sender: Mutex::new(Sender::new(now)),
            frame_bytes_max: 0.into(),
            reassembly: Mutex::default(),
            status: Mutex::default(),
            heard_at: 0.into(),
        }
    }

    pub(crate) fn with_sender<T>(&self, work: impl FnOnce(&mut Sender) -> T) -> T {
        let mut sender = self.sender.lock();
        let result = work(&mut sender);
        self.frame_bytes_max.store(sender.frame_bytes_max().unwrap_or(0), Relaxed);
        result
    }

    pub(crate) fn heard(&self, now: Duration) {
        self.heard_at.store(now.as_nanos() as u64, Relaxed);
    }

    /// Returns the frame that this fragment completes.
    pub(crate) fn receive_fragment(&self, fragment: Fragment, data: &[u8]) -> Option<Bytes> {
        self.reassembly.lock().add(fragment, data)
    }

    pub(crate) fn receive_status(&self, status: LinkStatus) {
        if !status.has_backlog {
            self.reassembly.lock().sender_is_idle();
        }
        *self.status.lock() = status;
    }

    /// Whether the peer last reported that a snapshot or repair of the group waits for the link.
    pub(crate) fn expects_transfer(&self, group: GroupId) -> bool {
        self.status.lock().transfers.contains(&group)
    }

    /// Whether the peer last reported a shard that is late in handling Raft messages.
    pub(crate) fn is_peer_busy(&self) -> bool {
        self.status.lock().is_busy
    }

    /// The longest recent round trip.
    pub(crate) fn round_trip(&self) -> Duration {
        self.sender.lock().window().round_trip()
    }

    /// The round trip, including one that is still under way. That one counts only for as long as the peer has
    /// been heard, so a dead peer does not look like a slow one.
    pub(crate) fn delay(&self) -> Duration {
        let (sender, heard_at) = (self.sender.lock(), Duration::from_nanos(self.heard_at.load(Relaxed)));
        sender.window().round_trip().max(sender.window().waiting_time(heard_at))
    }
}

/// The links of this server.
#[derive(Debug, Default)]
pub(crate) struct Links(ArcSwap<BTreeMap<NodeId, Arc<Link>>>);

impl Links {
    pub(crate) fn get(&self, node: NodeId) -> Option<Arc<Link>> {
        self.0.load().get(&node).cloned()
    }

    /// Whether flows have to ask before they build a frame for this server.
    pub(crate) fn is_contended(&self, node: NodeId) -> bool {
        self.frame_bytes_max(node).is_some()
    }

    /// The size that new frames for this server should keep to, while its link is contended.
    pub(crate) fn frame_bytes_max(&self, node: NodeId) -> Option<usize> {
        Some(self.0.load().get(&node)?.frame_bytes_max.load(Relaxed)).filter(|bytes| *bytes > 0)
    }

    pub(crate) fn all(&self) -> Arc<BTreeMap<NodeId, Arc<Link>>> {
        self.0.load_full()
    }

    /// The link to this process of a peer. It replaces the link to an earlier one.
    pub(crate) fn open(&self, node: NodeId, server_id: &Arc<str>, now: impl Fn() -> Duration) -> Arc<Link> {
        loop {
            let links = self.0.load();
            if let Some(link) = links.get(&node).filter(|link| link.server_id == *server_id) {
                return Arc::clone(link);
            }
            let mut changed = BTreeMap::clone(&links);
            changed.insert(node, Arc::new(Link::new(node, Arc::clone(server_id), now())));
            self.0.compare_and_swap(&*links, Arc::new(changed));
        }
    }

    /// Drops the other links with their queues.
    pub(crate) fn retain(&self, is_open: impl Fn(&Link) -> bool) {
        if !self.0.load().values().all(|link| is_open(link)) {
            self.0.rcu(|links| {
                let mut links = BTreeMap::clone(links);
                links.retain(|_, link| is_open(link));
                links
            });
        }
    }
}
