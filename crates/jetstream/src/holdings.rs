//! What each of an account's replicas on this server holds, so that a warning can name the largest.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use api::jetstream::stream::Storage;
use budget::Permit;
use hashbrown::HashMap;

/// The usage of one replica. Its shard writes it, and any thread reads it.
#[derive(Debug)]
pub(crate) struct Holding {
    pub(crate) stream: Arc<str>,
    pub(crate) storage: Storage,
    pub(crate) replicas: usize,
    /// The bytes that the API reports.
    pub(crate) bytes: AtomicU64,
    /// The disk space that it takes in addition.
    pub(crate) disk_overhead: AtomicU64,
    /// Its indexes, and the messages of a memory stream.
    pub(crate) memory: Permit,
    pub(crate) ids: Permit,
}

/// The holdings of one account, by address.
#[derive(Debug, Default)]
pub(crate) struct Holdings(Mutex<HashMap<usize, Arc<Holding>>>);

impl Holdings {
    pub(crate) fn insert(&self, holding: &Arc<Holding>) {
        self.lock().insert(Arc::as_ptr(holding).addr(), Arc::clone(holding));
    }

    pub(crate) fn remove(&self, holding: &Arc<Holding>) {
        self.lock().remove(&Arc::as_ptr(holding).addr());
    }

    pub(crate) fn all(&self) -> Vec<Arc<Holding>> {
        self.lock().values().cloned().collect()
    }

    /// Whether one is wanted. The order is random, so `n` streams that each look for a larger one take `n log n` comparisons in all.
    pub(crate) fn any(&self, is_wanted: impl Fn(&Holding) -> bool) -> bool {
        self.lock().values().any(|own| is_wanted(own))
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<usize, Arc<Holding>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
