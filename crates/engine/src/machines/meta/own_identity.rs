//! This store's identity, and whether its files are up to date.

use std::ops::Deref;

use crate::catalogue::{Amnesia, Boot, Catalogue};
use crate::runtime::shared::Shared;
use crate::storage::identity::Identity;

pub(super) struct OwnIdentity {
    identity: Identity,
    /// Whether it is on disk with this run in it.
    is_recorded: bool,
}

impl Deref for OwnIdentity {
    type Target = Identity;

    fn deref(&self) -> &Identity {
        &self.identity
    }
}

impl OwnIdentity {
    pub(super) fn new(identity: Identity, is_recorded: bool) -> Self {
        Self { identity, is_recorded }
    }

    pub(super) fn is_recorded(&self) -> bool {
        self.is_recorded
    }

    /// Whether the catalogue knows about this run of the server.
    pub(super) fn is_registered(&self, catalogue: &Catalogue) -> bool {
        catalogue.servers.get(self.node).is_some_and(|own| own.profile.boot == self.boot.id)
    }

    pub(super) fn save(&mut self, shared: &Shared) -> bool {
        let saved = self.identity.save(&shared.storage);
        let is_saved = saved.inspect_err(|error| tracing::error!("JetStream: {error}")).is_ok();
        self.is_recorded |= is_saved;
        is_saved
    }

    /// Makes a change if it can be saved.
    pub(super) fn change(&mut self, shared: &Shared, change: impl FnOnce(&mut Identity)) -> bool {
        let previous = self.identity.clone();
        change(&mut self.identity);
        let is_saved = self.save(shared);
        if !is_saved {
            self.identity = previous;
        }
        is_saved
    }

    /// Gives up the meta replica id, even if that cannot be saved.
    pub(super) fn retire_meta_replica(&mut self, shared: &Shared) {
        self.identity.is_meta_retired = true;
        self.save(shared);
    }

    /// Records a loss of data, and the witness that has exposed it. The caller saves the result.
    pub(super) fn forget(
        &mut self,
        shared: &Shared,
        catalogue: &Catalogue,
        amnesia: Amnesia,
        lost: Option<Boot>,
    ) {
        self.identity.forget(amnesia, shared.host.random(), catalogue);
        lost.into_iter().for_each(|witness| self.identity.accept(witness));
        self.is_recorded = false;
    }
}
