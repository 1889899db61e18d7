//! The interface through which authentication gets account JWTs.

use std::collections::HashSet;
use std::pin::Pin;
use std::sync::Arc;

use jwt::AccountClaims;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::bus::Account;

/// An account whose JWT a trusted operator signed, and that has not expired.
#[derive(Debug, Clone)]
pub struct Resolved {
    /// The account on the bus.
    pub account: Arc<Account>,
    /// Its current claims. Each update has its own allocation.
    pub claims: Arc<AccountClaims>,
}

/// Receives each account that has changed.
pub type Observer = Box<dyn Fn(&Arc<Account>) + Send + Sync>;

/// Provides accounts by their public key.
pub trait AccountSource: std::fmt::Debug + Send + Sync {
    /// Finds an account, fetching its JWT if necessary. The error is for the server log.
    fn lookup<'a>(
        &'a self,
        key: &'a str,
    ) -> Pin<Box<dyn Future<Output = Result<Resolved, String>> + Send + 'a>>;

    /// An account that was looked up before. `None` once it has expired or was deleted.
    fn current(&self, key: &str) -> Option<Resolved>;

    /// Registers a function that is called after each change to the result of [`Self::current`].
    fn add_observer(&self, observer: Observer);
}

/// Names of accounts whose connections have not seen their latest JWT.
#[derive(Debug, Default)]
pub struct AccountUpdates(Arc<(Mutex<HashSet<String>>, Notify)>);

impl AccountUpdates {
    /// Collects the accounts that change from now on.
    pub fn watch(source: &dyn AccountSource) -> Self {
        let updates = Self::default();
        let shared = Arc::clone(&updates.0);
        source.add_observer(Box::new(move |account| {
            shared.0.lock().insert(account.name().to_owned());
            shared.1.notify_one();
        }));
        updates
    }

    /// Waits for a change, and returns all accounts that changed since the last call.
    pub async fn next(&self) -> HashSet<String> {
        self.0.1.notified().await;
        std::mem::take(&mut *self.0.0.lock())
    }
}
