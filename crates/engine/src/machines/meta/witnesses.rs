//! The WAL positions that this server has seen its peers reach, and their file.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::peers::{Peer, Peers};
use super::raft::MetaGroup;
use crate::catalogue::{Boot, WalPosition};
use crate::runtime::input::MetaInput;
use crate::runtime::shared::Shared;
use crate::storage::identity::{self, Witnesses};

#[derive(Default)]
pub(super) struct WitnessFile {
    current: Witnesses,
    saved: Witnesses,
    is_saving: bool,
}

impl WitnessFile {
    pub(super) fn load(shared: &Shared) -> Self {
        if !shared.config.clustered {
            return Self::default();
        }
        let current = identity::load_witnesses(&shared.storage);
        Self { saved: current.clone(), current, is_saving: false }
    }

    pub(super) fn get(&self, store: u64) -> Option<Boot> {
        self.current.get(&store).copied()
    }

    pub(super) fn remove(&mut self, store: u64) {
        self.current.remove(&store);
    }

    pub(super) fn collect(&mut self, peers: &Peers) {
        for Peer { contact, hello, .. } in peers.all.values() {
            let seen = Boot {
                number: hello.boot_number,
                id: hello.profile.boot,
                position: contact.position.load(Relaxed).into(),
            };
            if seen.position > WalPosition::Start {
                let known = self.current.entry(hello.profile.store).or_insert(seen);
                if (seen.number, seen.position) > (known.number, known.position) {
                    *known = seen;
                }
            }
        }
    }

    /// Starts to write the file, if it is outdated.
    pub(super) fn save(&mut self, shared: &Arc<Shared>, peers: &Peers, group: &MetaGroup) {
        self.collect(peers);
        if group.is_current() {
            let servers = &group.catalogue.servers;
            self.current.retain(|store, _| servers.iter().any(|server| server.profile.store == *store));
        }
        if self.is_saving || self.current == self.saved {
            return;
        }
        (self.is_saving, self.saved) = (true, self.current.clone());
        let (for_job, witnesses) = (Arc::clone(shared), self.current.clone());
        shared.host.spawn(Box::new(move || {
            identity::save_witnesses(&for_job.storage, &witnesses);
            for_job.mailboxes.meta.push(MetaInput::WitnessesSaved);
        }));
    }

    pub(super) fn finish_save(&mut self) {
        self.is_saving = false;
    }
}
