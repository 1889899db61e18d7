//! The MQTT state of each account, created when its first client connects or an import brings its first message.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use parking_lot::Mutex;

use super::delayed_wills::DelayedWills;
use super::registry::Registry;
use super::store::Store;
use super::stream_watch::StreamWatch;
use crate::base::clock;
use crate::bus::mqtt_memory::Memory;
use crate::bus::{Account, Bus};

/// The storage and the connected sessions of one account.
#[derive(Debug)]
pub(super) struct AccountState {
    pub(super) store: Store,
    pub(super) registry: Arc<Registry>,
    /// Whether the task of [`super::sweeper`] runs.
    pub(super) is_sweeping: AtomicBool,
    pub(super) releases: Releases,
    pub(super) watch: Arc<StreamWatch>,
    pub(super) memory: Memory,
    /// Shared by all accounts.
    pub(super) wills: Arc<DelayedWills>,
    all: Weak<Accounts>,
}

impl AccountState {
    /// The state of another account. `None` once the server has stopped.
    pub(super) fn of(&self, account: &Arc<Account>) -> Option<Arc<Self>> {
        Some(self.all.upgrade()?.get(self.store.requests.bus(), account))
    }
}

/// The progress of an account's checks for [interrupted releases](super::releases).
#[derive(Debug, Default)]
pub(super) struct Releases {
    /// Whether the periodic checks have begun.
    pub(super) is_started: AtomicBool,
    /// The end of the last check.
    pub(super) checked_at: Mutex<Option<Instant>>,
    /// The last sequence of `$MQTT_qos2in` at that check, unless it failed. Locked during a check.
    pub(super) seen: tokio::sync::Mutex<Option<u64>>,
}

impl Releases {
    pub(super) fn was_checked_within(&self, time: Duration) -> bool {
        self.checked_at.lock().is_some_and(|at| clock::now() < at + time)
    }
}

/// The state of all accounts.
#[derive(Debug)]
pub(super) struct Accounts {
    /// A state keeps its account, so no other one gets the address.
    by_address: Mutex<HashMap<usize, Arc<AccountState>>>,
    wills: Arc<DelayedWills>,
}

impl Accounts {
    pub(super) fn new(wills: &Arc<DelayedWills>) -> Arc<Self> {
        Arc::new(Self { by_address: Mutex::default(), wills: Arc::clone(wills) })
    }

    pub(super) fn get(self: &Arc<Self>, bus: &Arc<Bus>, account: &Arc<Account>) -> Arc<AccountState> {
        let mut accounts = self.by_address.lock();
        let state = accounts.entry(Arc::as_ptr(account).addr()).or_insert_with(|| {
            let store = Store::new(bus, account);
            let registry = Registry::start(bus, account, &store.server, store.domain());
            let state = Arc::new(AccountState {
                store,
                registry,
                is_sweeping: AtomicBool::new(false),
                releases: Releases::default(),
                watch: StreamWatch::subscribe(bus, account),
                memory: Memory::new(&bus.buffers.mqtt, &bus.buffers.outbound),
                wills: Arc::clone(&self.wills),
                all: Arc::downgrade(self),
            });
            let watched = Arc::clone(&state);
            tokio::spawn(async move { watched.watch.run(&watched.store, &watched.registry).await });
            state
        });
        Arc::clone(state)
    }
}
