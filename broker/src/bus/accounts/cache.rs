//! The accounts that one connection or thread uses, cached to avoid the registry's lock.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use hashbrown::HashMap;

use super::Registry;
use crate::bus::Account;

/// It forgets the removed accounts before it grows.
#[derive(Debug, Default)]
pub struct AccountCache {
    known: HashMap<Box<[u8]>, Arc<Account>>,
    /// Messages come in runs of one account, which this serves without hashing.
    last: Option<Arc<Account>>,
    /// The registry's count when `known` was last empty.
    removals: u64,
}

impl AccountCache {
    /// The account of that name. An unknown one is dormant until it loads, so this never waits.
    #[inline]
    pub fn get(&mut self, registry: &Registry, name: &[u8]) -> Option<&Arc<Account>> {
        if self.last.as_ref().is_none_or(|last| last.name().as_bytes() != name) {
            self.last = self.known.get(name).cloned().or_else(|| self.add(registry, name));
        }
        self.last.as_ref()
    }

    #[cold]
    fn add(&mut self, registry: &Registry, name: &[u8]) -> Option<Arc<Account>> {
        let removals = registry.removals.load(Relaxed);
        if std::mem::replace(&mut self.removals, removals) != removals {
            self.known.clear();
        }
        let account = registry.for_peer(std::str::from_utf8(name).ok()?)?;
        self.known.insert(name.into(), Arc::clone(&account));
        Some(account)
    }
}
