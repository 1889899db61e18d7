//! A replica's share of the usage counters of its server and account.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use api::jetstream::stream::Storage;
use store::stream::Overhead;

use super::state::ReplicatedState;
use crate::limits::{AccountUsage, Limits, ServerUsage};
use crate::waiting::replace;

/// Keeps the counters up to date with one replica.
#[derive(Debug, Default)]
pub(super) enum Usage {
    #[default]
    Uncharged,
    Charged(Share),
    /// The replica was closed or deleted, and is never charged again.
    Closed,
}

impl Usage {
    pub(super) fn update(&mut self, state: &ReplicatedState, limits: &Limits) {
        let (storage, replicas) = (state.config().storage, state.replicas());
        match self {
            Self::Closed => return,
            Self::Charged(share) if share.is_for(limits, storage, replicas) => {}
            _ => *self = Self::Charged(Share::new(limits, storage, replicas)),
        }
        let Self::Charged(share) = self else { return };
        // A cluster of nats-server does not count the direct consumers of mirrors and sources.
        let consumers =
            if limits.server.clustered { state.consumers.visible_count() } else { state.consumers.len() };
        share.set(state.store.state().bytes, consumers as i64);
        share.set_id_bytes(state.dedupe.bytes());
        let overhead = state.store.overhead();
        let id_bytes = if storage == Storage::File { state.dedupe.disk_bytes() } else { 0 };
        share.set_overhead(Overhead { disk: overhead.disk + id_bytes, ..overhead });
    }

    pub(super) fn close(&mut self) {
        *self = Self::Closed;
    }
}

/// Charges the server once and the account once per configured replica. Dropping it refunds both.
#[derive(Debug)]
pub(super) struct Share {
    server: Arc<ServerUsage>,
    account: Arc<AccountUsage>,
    storage: Storage,
    replicas: usize,
    bytes: u64,
    consumers: i64,
    id_bytes: u64,
    overhead: Overhead,
}

impl Share {
    fn new(limits: &Limits, storage: Storage, replicas: usize) -> Self {
        let (server, account) = (Arc::clone(&limits.server_usage), Arc::clone(&limits.account_usage));
        Self {
            server,
            account,
            storage,
            replicas,
            bytes: 0,
            consumers: 0,
            id_bytes: 0,
            overhead: Overhead::default(),
        }
    }

    /// Whether it charges the right counters. A reload or a stream update can select others.
    fn is_for(&self, limits: &Limits, storage: Storage, replicas: usize) -> bool {
        Arc::ptr_eq(&self.server, &limits.server_usage)
            && Arc::ptr_eq(&self.account, &limits.account_usage)
            && (self.storage, self.replicas) == (storage, replicas)
    }

    /// Sets the working memory of the deduplication window.
    fn set_id_bytes(&mut self, bytes: u64) {
        let before = std::mem::replace(&mut self.id_bytes, bytes);
        replace(&self.server.waiting.id_bytes, before, bytes);
        replace(&self.account.id_bytes, before, bytes);
    }

    /// Sets what the stream takes in addition to the bytes that the API reports.
    fn set_overhead(&mut self, after: Overhead) {
        let before = std::mem::replace(&mut self.overhead, after);
        if before.memory != after.memory {
            self.server.overhead.replace(Storage::Memory, before.memory, after.memory);
            replace(&self.account.index_bytes, before.memory, after.memory);
        }
        if before.disk != after.disk {
            self.server.overhead.replace(Storage::File, before.disk, after.disk);
        }
    }

    fn set(&mut self, bytes: u64, consumers: i64) {
        let (tier, copies) = (self.account.tier(self.replicas), self.replicas as u64);
        if bytes != self.bytes {
            tier.used.replace(self.storage, self.bytes * copies, bytes * copies);
            self.server.used.replace(self.storage, self.bytes, bytes);
        }
        if consumers != self.consumers {
            tier.consumers.fetch_add(consumers - self.consumers, Relaxed);
            self.server.consumers.fetch_add(consumers - self.consumers, Relaxed);
        }
        (self.bytes, self.consumers) = (bytes, consumers);
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.set(0, 0);
        self.set_id_bytes(0);
        self.set_overhead(Overhead::default());
    }
}
