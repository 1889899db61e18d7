//! The interface through which authentication gets account JWTs.

use std::pin::Pin;
use std::sync::Arc;

use jwt::AccountClaims;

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
    fn set_observer(&self, observer: Observer);
}
