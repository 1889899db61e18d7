//! Recently closed clients, for `connz?state=closed`.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use api::monitor::SubDetail;
use parking_lot::Mutex;
use protocol::error::CloseReason;

use super::client_snapshot::Snapshot;
use crate::base::convert::{now, time};
use crate::bus::Client;

/// A bounded list of snapshots of closed clients, oldest first.
#[derive(Debug)]
pub struct ClosedClients {
    max: usize,
    clients: Mutex<VecDeque<Arc<Snapshot>>>,
    total: AtomicU64,
}

impl ClosedClients {
    /// Room for `max` clients (`max_closed_clients`).
    pub fn new(max: usize) -> Self {
        Self { max, clients: Mutex::default(), total: AtomicU64::new(0) }
    }

    /// Records a client that has closed, unless `unregister` returns false. `lost` is the result of
    /// [`super::client_snapshot::lost`].
    pub fn add(&self, client: &Client, lost: Box<[SubDetail]>, unregister: impl FnOnce() -> bool) -> bool {
        self.take_over(Snapshot { lost, ..Snapshot::closed(client, now()) }, || {
            let was_open = unregister();
            self.total.fetch_add(was_open.into(), Relaxed);
            was_open
        })
    }

    /// Records a connection that closed during its handshake.
    pub fn add_unserved(&self, (cid, peer, accepted): (u64, SocketAddr, i64), reason: CloseReason) {
        self.total.fetch_add(1, Relaxed);
        let start = time(accepted);
        let stop = Some(now());
        let reason = reason.as_str();
        self.keep(Snapshot { cid, peer, start, last_activity: start, stop, reason, ..Snapshot::default() });
    }

    /// Remembers a connection that was never registered as open.
    pub fn keep(&self, snapshot: Snapshot) {
        self.take_over(snapshot, || true);
    }

    /// Remembers a connection if `unregister` returns true. That runs under the list's lock, so a reader that misses
    /// the connection among the open ones finds it here.
    pub fn take_over(&self, snapshot: Snapshot, unregister: impl FnOnce() -> bool) -> bool {
        let mut clients = self.clients.lock();
        let was_open = unregister();
        clients.extend(was_open.then(|| Arc::new(snapshot)));
        if clients.len() > self.max {
            clients.pop_front();
        }
        was_open
    }

    /// All that are remembered, oldest first.
    pub fn all(&self) -> Vec<Arc<Snapshot>> {
        self.clients.lock().iter().cloned().collect()
    }

    /// Total number of closed connections.
    pub fn total(&self) -> u64 {
        self.total.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_are_remembered() {
        let closed = ClosedClients::new(3);
        for cid in 1..=5 {
            closed.keep(Snapshot { cid, ..Snapshot::default() });
        }
        let kept: Vec<u64> = closed.all().iter().map(|snapshot| snapshot.cid).collect();
        assert_eq!(kept, [3, 4, 5]);
    }
}
