//! The MQTT state of each account, created when its first client connects.

use std::sync::Arc;

use hashbrown::HashMap;
use parking_lot::Mutex;

use super::registry::Registry;
use super::store::Store;
use crate::bus::{Account, Bus};

/// The storage and the connected sessions of one account.
#[derive(Debug)]
pub(super) struct AccountState {
    pub(super) store: Store,
    pub(super) registry: Arc<Registry>,
}

/// Accounts by address. They live as long as the bus.
#[derive(Debug, Default)]
pub(super) struct Accounts(Mutex<HashMap<usize, Arc<AccountState>>>);

impl Accounts {
    pub(super) fn get(&self, bus: &Arc<Bus>, account: &Arc<Account>) -> Arc<AccountState> {
        let mut accounts = self.0.lock();
        let state = accounts.entry(Arc::as_ptr(account).addr()).or_insert_with(|| {
            let store = Store::new(bus, account);
            let registry = Registry::start(bus, account, store.domain());
            Arc::new(AccountState { store, registry })
        });
        Arc::clone(state)
    }
}
