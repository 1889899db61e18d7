//! The MQTT state of each account, created when its first client connects.

use std::sync::Arc;

use hashbrown::HashMap;
use parking_lot::Mutex;

use super::delayed_wills::DelayedWills;
use super::registry::Registry;
use super::store::Store;
use super::stream_watch::StreamWatch;
use super::sweeper::Sweeper;
use crate::bus::mqtt_memory::Memory;
use crate::bus::{Account, Bus};

/// The storage and the connected sessions of one account.
#[derive(Debug)]
pub(super) struct AccountState {
    pub(super) store: Store,
    pub(super) registry: Arc<Registry>,
    pub(super) sweeper: Sweeper,
    pub(super) memory: Memory,
    /// Shared by all accounts.
    pub(super) wills: Arc<DelayedWills>,
}

/// The state of all accounts.
#[derive(Debug)]
pub(super) struct Accounts {
    /// A state keeps its account, so no other one gets the address.
    by_address: Mutex<HashMap<usize, Arc<AccountState>>>,
    wills: Arc<DelayedWills>,
}

impl Accounts {
    pub(super) fn new(wills: &Arc<DelayedWills>) -> Self {
        Self { by_address: Mutex::default(), wills: Arc::clone(wills) }
    }

    pub(super) fn get(&self, bus: &Arc<Bus>, account: &Arc<Account>) -> Arc<AccountState> {
        let mut accounts = self.by_address.lock();
        let state = accounts.entry(Arc::as_ptr(account).addr()).or_insert_with(|| {
            let store = Store::new(bus, account);
            let registry = Registry::start(bus, account, &store.server, store.domain());
            let state = Arc::new(AccountState {
                store,
                registry,
                sweeper: Sweeper::default(),
                memory: Memory::new(&bus.buffers.mqtt, &bus.buffers.outbound),
                wills: Arc::clone(&self.wills),
            });
            let (watch, watched) = (StreamWatch::subscribe(bus, account), Arc::clone(&state));
            tokio::spawn(async move { watch.run(&watched.store, &watched.registry).await });
            state
        });
        Arc::clone(state)
    }
}
