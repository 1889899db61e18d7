//! A replica's share of the usage counters of its server and account.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use api::jetstream::stream::Storage;
use budget::{Permit, Purpose};

use super::state::ReplicatedState;
use crate::limits::{AccountUsage, Limits, ServerUsage};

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
        let (bytes, overhead) = (state.store.state().bytes, state.store.overhead());
        share.set(bytes, consumers as i64);
        share.ids.set(state.dedupe.bytes());
        share.memory.set(state.memory_bytes(overhead));
        if storage == Storage::File {
            share.set_disk_overhead(overhead.disk + state.dedupe.disk_bytes());
        }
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
    disk_overhead: u64,
    memory: Permit,
    ids: Permit,
}

impl Share {
    fn new(limits: &Limits, storage: Storage, replicas: usize) -> Self {
        let (server, account) = (Arc::clone(&limits.server_usage), Arc::clone(&limits.account_usage));
        let purpose = if storage == Storage::Memory { Purpose::MemoryStreams } else { Purpose::Indexes };
        Self {
            server,
            account,
            storage,
            replicas,
            bytes: 0,
            consumers: 0,
            disk_overhead: 0,
            memory: limits.permit(purpose),
            ids: limits.permit(Purpose::MessageIds),
        }
    }

    /// Whether it charges the right counters. A reload or a stream update can select others.
    fn is_for(&self, limits: &Limits, storage: Storage, replicas: usize) -> bool {
        Arc::ptr_eq(&self.server, &limits.server_usage)
            && Arc::ptr_eq(&self.account, &limits.account_usage)
            && (self.storage, self.replicas) == (storage, replicas)
    }

    /// Sets the disk space that the stream takes in addition to the bytes that the API reports.
    fn set_disk_overhead(&mut self, bytes: u64) {
        let before = std::mem::replace(&mut self.disk_overhead, bytes);
        if before != bytes {
            self.server.disk_overhead.fetch_add(bytes.wrapping_sub(before), Relaxed);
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
        }
        (self.bytes, self.consumers) = (bytes, consumers);
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.set(0, 0);
        self.set_disk_overhead(0);
    }
}
