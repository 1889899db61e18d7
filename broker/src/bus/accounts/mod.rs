//! The accounts of this server, with their imports and exports.
//!
//! An account keeps its identity while anything refers to it: a removed one becomes dormant, and is the same
//! object if it returns. A later change frees it once it is unused. A new account becomes visible only after its imports and JetStream are set up.

mod cache;
mod claims;
mod cycles;
mod default_domain;
mod imports;
mod spec;
pub mod system_imports;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

pub use cache::AccountCache;
pub use claims::check_mappings;
use config::options::{GLOBAL_ACCOUNT, Options};
pub use imports::ImportError;
use imports::Imports;
use parking_lot::{Mutex, RwLock};
use routing::account::{Limits, Stamps};
use routing::interest::{Announce, Audience};
pub use spec::{AccountJwt, AccountSpec};

use crate::base::clock;
use crate::bus::Account;

/// Maximum number of accounts that only peers know.
const DORMANT_MAX: usize = 65_536;

/// New specs by account name. `None` removes the account.
pub type Changes = BTreeMap<String, Option<Arc<AccountSpec>>>;

/// An active account.
#[derive(Debug, Clone)]
pub struct Entry {
    /// Its subscriptions, limits and counters.
    pub account: Arc<Account>,
    /// Its definition.
    pub spec: Arc<AccountSpec>,
}

/// Receives changes of resolved accounts, in order. It must not change accounts itself.
pub trait AccountObserver: std::fmt::Debug + Send + Sync {
    /// Runs before added accounts become visible.
    fn changed(&self, changes: &Changes);
}

/// Loads accounts on demand.
pub trait AccountLoader: std::fmt::Debug + Send + Sync {
    /// A peer or a stored stream has named an unknown account. This runs in a route's read loop, so it must
    /// not block.
    fn request(&self, name: &str);
}

/// All accounts by name.
#[derive(Debug)]
pub struct Registry {
    accounts: RwLock<BTreeMap<Box<str>, Entry>>,
    /// Accounts that are not active here. Their peers' interest is kept in case they become active, because
    /// peers announce it only once.
    dormant: RwLock<BTreeMap<Box<str>, Arc<Account>>>,
    /// The number of removals so far.
    removals: AtomicU64,
    global: Arc<Account>,
    system: Option<Arc<Account>>,
    /// Held for the whole of a change, and taken before the other locks.
    state: Mutex<State>,
    loader: OnceLock<Arc<dyn AccountLoader>>,
    /// Locked before `accounts` and `dormant`.
    listeners: Mutex<Vec<Listener>>,
}

/// A peer that is told the interest of every account.
struct Listener(Audience, Arc<dyn Announce>);

impl Listener {
    fn attach(&self, account: &Account) {
        account.interest.attach_as(account.name(), self.0.clone(), Arc::clone(&self.1));
    }
}

impl std::fmt::Debug for Listener {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "connection {}", self.1.id())
    }
}

#[derive(Debug, Default)]
struct State {
    imports: Imports,
    /// The configured cluster name, which selects the destinations of mappings.
    cluster: Option<String>,
    default_domains: default_domain::DefaultDomains,
    /// The dormant accounts that were active.
    removed: BTreeSet<String>,
    observers: Vec<Arc<dyn AccountObserver>>,
}

impl Registry {
    /// The accounts that the options name, with the global and the system account.
    pub fn new(options: &Options) -> Self {
        let create = |name, is_system| Arc::new(Account::new(name, is_system, Limits::default()));
        let global = create(GLOBAL_ACCOUNT, false);
        let system = options.system_account_name().map(|name| create(name, true));
        let built_in = system.iter().chain([&global]);
        let registry = Self {
            accounts: RwLock::default(),
            dormant: RwLock::new(
                built_in.map(|account| (account.name().into(), Arc::clone(account))).collect(),
            ),
            removals: AtomicU64::new(0),
            global,
            system,
            state: Mutex::default(),
            loader: OnceLock::new(),
            listeners: Mutex::default(),
        };
        registry.update(options);
        registry
    }

    /// Applies new options, and leaves resolved accounts in place. Returns the accounts that were removed.
    pub fn update(&self, options: &Options) -> Vec<Arc<Account>> {
        let mut state = self.state.lock();
        state.cluster = options.cluster_name().map(ToOwned::to_owned);
        state.default_domains = default_domain::DefaultDomains::new(options);
        state.imports.domain = options.jetstream.domain.clone().filter(|_| options.jetstream.enabled);
        let mut changes = spec::from_options(options, self.system.as_deref().map(Account::name));
        let mut gone = Vec::new();
        for (name, Entry { account, spec }) in self.accounts.read().iter() {
            if spec.jwt.is_some() {
                changes.insert(name.to_string(), Some(Arc::clone(spec)));
            } else if !changes.contains_key(&**name) {
                changes.insert(name.to_string(), None);
                gone.push(Arc::clone(account));
            }
        }
        let accounts = self.prepare(&mut state, &changes);
        self.publish(&mut state, &accounts, changes);
        gone
    }

    /// Adds, updates or removes resolved accounts, and returns them. An unchanged spec checks the expiry of
    /// the account's imports and exports again.
    pub(super) fn change(&self, changes: Changes) -> Vec<Arc<Account>> {
        let mut state = self.state.lock();
        let accounts = self.prepare(&mut state, &changes);
        state.observers.iter().for_each(|observer| observer.changed(&changes));
        self.publish(&mut state, &accounts, changes);
        accounts
    }

    /// Applies the specs to their accounts, and returns the accounts in the same order.
    fn prepare(&self, state: &mut State, changes: &Changes) -> Vec<Arc<Account>> {
        let mut accounts = Vec::with_capacity(changes.len());
        for (name, spec) in changes {
            let account = self.get(name).unwrap_or_else(|| {
                let create = || Arc::new(Account::new(name, false, Limits::default()));
                Arc::clone(self.dormant.write().entry(name.as_str().into()).or_insert_with(create))
            });
            self.attach_listeners(&account);
            if let Some(spec) = spec {
                let added = state.default_domains.mappings(name, spec.jetstream.is_some());
                spec.apply(&account, state.cluster.as_deref(), &added);
                if let Some(system) = self.system.as_ref().filter(|_| !account.is_system()) {
                    system_imports::add(&account, system);
                }
            }
            accounts.push(account);
        }
        state.imports.update(accounts.iter().zip(changes.values()), clock::unix_seconds());
        accounts
    }

    fn publish(&self, state: &mut State, accounts: &[Arc<Account>], changes: Changes) {
        let (mut active, mut dormant) = (self.accounts.write(), self.dormant.write());
        for (account, (name, spec)) in accounts.iter().cloned().zip(changes) {
            if let Some(spec) = spec {
                dormant.remove(name.as_str());
                active.insert(name.into(), Entry { account, spec });
            } else {
                if active.remove(name.as_str()).is_some() {
                    state.removed.insert(name.clone());
                    self.removals.fetch_add(1, Relaxed);
                }
                dormant.insert(name.into(), account);
            }
        }
        state.removed.retain(|name| {
            let is_used = dormant.get(name.as_str()).is_some_and(|account| Arc::strong_count(account) > 1);
            if !is_used {
                dormant.remove(name.as_str());
            }
            is_used
        });
    }

    /// Registers an observer, and passes it the accounts that are already resolved.
    pub fn observe(&self, observer: Arc<dyn AccountObserver>) {
        let mut state = self.state.lock();
        let resolved = self.entries().into_iter().filter(|entry| entry.spec.jwt.is_some());
        observer
            .changed(&resolved.map(|entry| (entry.account.name().to_owned(), Some(entry.spec))).collect());
        state.observers.push(observer);
    }

    /// Sets the loader of unknown accounts. Call it once, before JetStream and routes start.
    pub fn set_loader(&self, loader: Arc<dyn AccountLoader>) {
        assert!(self.loader.set(loader).is_ok(), "an account loader is already set");
    }

    /// The active account of that name.
    pub fn get(&self, name: &str) -> Option<Arc<Account>> {
        self.accounts.read().get(name).map(|entry| Arc::clone(&entry.account))
    }

    /// The active account of that name, with its spec.
    pub fn entry(&self, name: &str) -> Option<Entry> {
        self.accounts.read().get(name).cloned()
    }

    /// Looks up an account, creating a dormant one if it is unknown. `None` at the limit of dormant accounts.
    pub fn for_peer(&self, name: &str) -> Option<Arc<Account>> {
        // Both locks are held, so that a concurrent change cannot create the same account.
        let accounts = self.accounts.read();
        if let Some(entry) = accounts.get(name) {
            return Some(Arc::clone(&entry.account));
        }
        let mut dormant = self.dormant.write();
        if let Some(account) = dormant.get(name) {
            return Some(Arc::clone(account));
        }
        if dormant.len() >= DORMANT_MAX {
            return None;
        }
        let account = Arc::new(Account::new(name, false, Limits::default()));
        // Its JWT may turn out to have stamps, and other servers trust those that this one passes on meanwhile.
        account.set_stamps(self.loader.get().map(|_| Stamps::new(&[])));
        dormant.insert(name.into(), Arc::clone(&account));
        drop((accounts, dormant));
        self.attach_listeners(&account);
        if let Some(loader) = self.loader.get() {
            loader.request(name);
        }
        Some(account)
    }

    /// Tells a peer the interest of all accounts, including those that appear later.
    pub(super) fn attach_everywhere(&self, audience: Audience, peer: Arc<dyn Announce>) {
        let (mut listeners, listener) = (self.listeners.lock(), Listener(audience, peer));
        self.everywhere().iter().for_each(|account| listener.attach(account));
        listeners.push(listener);
    }

    /// Stops telling a peer the interest of any account.
    pub(super) fn detach_everywhere(&self, id: u64) {
        self.listeners.lock().retain(|listener| listener.1.id() != id);
        self.everywhere().iter().for_each(|account| account.interest.detach(id));
    }

    fn attach_listeners(&self, account: &Account) {
        self.listeners.lock().iter().for_each(|listener| listener.attach(account));
    }

    /// Whether the server needs this account even without a login: it is the system account, a peer or a
    /// stream has named it, or another account imports from it.
    pub fn is_needed(&self, name: &str) -> bool {
        let is_dormant = self.dormant.read().contains_key(name);
        is_dormant
            || self.system.as_ref().is_some_and(|system| system.name() == name)
            || self.state.lock().imports.has_importers(name)
    }

    /// The account's imports that are not active, by their position in its spec.
    pub fn import_errors(&self, name: &str) -> BTreeMap<usize, ImportError> {
        self.state.lock().imports.errors(name)
    }

    /// All accounts, including dormant ones.
    pub fn everywhere(&self) -> Vec<Arc<Account>> {
        let (active, dormant) = (self.accounts.read(), self.dormant.read());
        active.values().map(|entry| &entry.account).chain(dormant.values()).cloned().collect()
    }

    /// The account of clients that authenticate into no other.
    pub fn global(&self) -> Arc<Account> {
        Arc::clone(&self.global)
    }

    /// The system account, unless it is switched off.
    pub fn system(&self) -> Option<Arc<Account>> {
        self.system.clone()
    }

    /// All active accounts, by name.
    pub fn all(&self) -> Vec<Arc<Account>> {
        self.accounts.read().values().map(|entry| Arc::clone(&entry.account)).collect()
    }

    /// All active accounts with their specs, by name.
    pub fn entries(&self) -> Vec<Entry> {
        self.accounts.read().values().cloned().collect()
    }
}

#[cfg(test)]
mod tests;
