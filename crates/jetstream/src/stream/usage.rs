//! A replica's share of the usage counters of its server and account.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use api::jetstream::stream::Storage;
use budget::Purpose;

use super::state::ReplicatedState;
use crate::holdings::Holding;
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
            _ => *self = Self::Charged(Share::new(limits, state)),
        }
        let Self::Charged(share) = self else { return };
        // A cluster of nats-server does not count the direct consumers of mirrors and sources.
        let consumers =
            if limits.server.clustered { state.consumers.visible_count() } else { state.consumers.len() };
        let (bytes, overhead) = (state.store.state().bytes, state.store.overhead());
        share.set(bytes, consumers as i64);
        share.holding.ids.set(state.dedupe.bytes());
        share.holding.memory.set(state.memory_bytes(overhead));
        if storage == Storage::File {
            share.set_disk_overhead(overhead.disk + state.dedupe.disk_bytes());
        }
    }

    pub(super) fn holding(&self) -> Option<&Holding> {
        if let Self::Charged(share) = self { Some(&share.holding) } else { None }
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
    holding: Arc<Holding>,
    consumers: i64,
}

impl Share {
    fn new(limits: &Limits, state: &ReplicatedState) -> Self {
        let (server, account) = (Arc::clone(&limits.server_usage), Arc::clone(&limits.account_usage));
        let storage = state.config().storage;
        let purpose = if storage == Storage::Memory { Purpose::MemoryStreams } else { Purpose::Indexes };
        let holding = Arc::new(Holding {
            stream: Arc::clone(&state.facts.identity.name),
            storage,
            replicas: state.replicas(),
            bytes: 0.into(),
            disk_overhead: 0.into(),
            memory: limits.permit(purpose),
            ids: limits.permit(Purpose::MessageIds),
        });
        account.holdings.insert(&holding);
        Self { server, account, holding, consumers: 0 }
    }

    /// Whether it charges the right counters. A reload or a stream update can select others.
    fn is_for(&self, limits: &Limits, storage: Storage, replicas: usize) -> bool {
        Arc::ptr_eq(&self.server, &limits.server_usage)
            && Arc::ptr_eq(&self.account, &limits.account_usage)
            && (self.holding.storage, self.holding.replicas) == (storage, replicas)
    }

    /// Sets the disk space that the stream takes in addition to the bytes that the API reports.
    fn set_disk_overhead(&mut self, bytes: u64) {
        let before = self.holding.disk_overhead.load(Relaxed);
        if before != bytes {
            self.holding.disk_overhead.store(bytes, Relaxed);
            self.server.disk_overhead.fetch_add(bytes.wrapping_sub(before), Relaxed);
        }
    }

    fn set(&mut self, bytes: u64, consumers: i64) {
        let Holding { storage, replicas, .. } = *self.holding;
        let (tier, copies, before) =
            (self.account.tier(replicas), replicas as u64, self.holding.bytes.load(Relaxed));
        if bytes != before {
            self.holding.bytes.store(bytes, Relaxed);
            tier.used.replace(storage, before * copies, bytes * copies);
            self.server.used.replace(storage, before, bytes);
        }
        if consumers != self.consumers {
            tier.consumers.fetch_add(consumers - self.consumers, Relaxed);
        }
        self.consumers = consumers;
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.set(0, 0);
        self.set_disk_overhead(0);
        self.account.holdings.remove(&self.holding);
    }
}
