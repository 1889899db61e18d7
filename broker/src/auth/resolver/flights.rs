//! The accounts that are being fetched. Everything that needs an account shares one fetch.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use hashbrown::HashMap;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::LookupError;
use super::key::AccountKey;

/// The reason for a fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// An unauthenticated client named the account.
    Login,
    /// A peer, a stream or an import named it.
    Needed,
    /// An earlier fetch failed, or a cached JWT is old. Logins to other accounts do not wait for it.
    Retry,
}

#[derive(Debug)]
struct Flight {
    id: u64,
    cause: Cause,
    failure: watch::Sender<Option<LookupError>>,
}

/// A handle for waiting.
#[derive(Debug)]
pub(super) struct Pending(watch::Receiver<Option<LookupError>>);

impl Pending {
    /// Waits until the result is installed, and returns the error if the fetch failed.
    pub(super) async fn finished(mut self) -> Option<LookupError> {
        self.0.changed().await.ok()?;
        self.0.borrow().clone()
    }
}

#[derive(Debug, Default)]
pub(super) struct Flights {
    open: Mutex<HashMap<AccountKey, Flight>>,
    next_id: AtomicU64,
}

impl Flights {
    /// Joins the account's flight, or opens one unless `max` are open. The caller must run the fetch of a new
    /// flight, whose ID is returned.
    pub(super) fn join(&self, key: AccountKey, cause: Cause, max: usize) -> Option<(Pending, Option<u64>)> {
        let mut open = self.open.lock();
        if let Some(flight) = open.get(&key) {
            return Some((Pending(flight.failure.subscribe()), None));
        }
        if open.len() >= max {
            return None;
        }
        let (id, (failure, receiver)) = (self.next_id.fetch_add(1, Relaxed), watch::channel(None));
        open.insert(key, Flight { id, cause, failure });
        Some((Pending(receiver), Some(id)))
    }

    /// The ID of the account's flight.
    pub(super) fn id(&self, key: AccountKey) -> Option<u64> {
        self.open.lock().get(&key).map(|flight| flight.id)
    }

    /// Ends the account's flight, and wakes its waiters.
    pub(super) fn finish(&self, key: AccountKey, failure: Option<LookupError>) {
        let mut open = self.open.lock();
        if let Some(flight) = open.remove(&key) {
            flight.failure.send_replace(failure);
        }
        if open.is_empty() {
            open.shrink_to(16);
        }
    }

    pub(super) fn first_attempt(&self, key: AccountKey) -> Option<Pending> {
        let open = self.open.lock();
        open.get(&key)
            .filter(|flight| flight.cause != Cause::Retry)
            .map(|flight| Pending(flight.failure.subscribe()))
    }

    pub(super) fn first_attempts(&self) -> Vec<AccountKey> {
        self.open
            .lock()
            .iter()
            .filter(|(_, flight)| flight.cause != Cause::Retry)
            .map(|(key, _)| *key)
            .collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.lock().is_empty()
    }
}
