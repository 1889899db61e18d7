//! The check of a server's store against what a peer has seen. No other frames pass until both sides have made it.
//!
//! A store that lacks writes which the peer saw gives up its replica ids. If it has already committed a second
//! history with other servers, that history has the running majority. The server that saw the lost writes then gives
//! up its ids instead, takes the majority's catalogue, and each of its streams continues from the longer history.

use super::Meta;
use super::peers::Peer;
use crate::catalogue::{Amnesia, Boot, FORK_VERSION, Fork, Sighting};
use crate::frame::Hello;

/// Ticks for which the server that caused a fork waits for the peer to give way.
const GIVE_WAY_TICKS: u64 = 50;

impl Meta {
    /// What this server knows about the stores of the others.
    pub(super) fn sightings(&self) -> Vec<Sighting> {
        let others = self.catalogue.servers.active().filter(|server| server.node != self.identity.node);
        others
            .map(|server| server.sighting(self.peers.witnesses.get(&server.profile.store).copied()))
            .collect()
    }

    /// A run that the sender of the heartbeat has seen, and that this catalogue contradicts.
    pub(super) fn find_fork(&self, hello: &Hello) -> Option<Fork> {
        let mut sightings = hello.sightings.iter().filter(|_| hello.cluster == self.identity.cluster);
        sightings.find_map(|seen| self.catalogue.servers.active().find_map(|own| own.find_fork(seen)))
    }

    /// Checks this store against a peer's heartbeat. Returns false if the check has to be repeated.
    pub(super) fn verify_store(&mut self, peer: &Peer, hello: &Hello) -> bool {
        let Some(echo) = &hello.echo else { return false };
        let has_caused_fork = self.find_fork(hello).is_some_and(|fork| fork.store == self.identity.store)
            && !self.identity.has_pending_amnesia(&self.catalogue);
        if has_caused_fork && self.ticks < peer.first_tick + GIVE_WAY_TICKS {
            return false;
        }
        if let Some(fork) = echo.fork {
            self.give_way(fork);
        }
        if let Some(witness) = echo.witness.filter(|witness| !self.identity.accounts_for(*witness)) {
            tracing::error!(
                "JetStream store has lost data that server {:?} saw it sync: it is truncated or an old copy. \
                 Its replicas rejoin their groups as new members",
                hello.profile.name
            );
            self.give_up_ids(Amnesia::ALL, Some(witness));
        }
        self.is_recorded || !self.identity.is_meta_retired || self.save_identity()
    }

    /// Leaves the history that contains the run, unless this server already follows a meta leader.
    fn give_way(&mut self, fork: Fork) {
        if self.is_current() || self.server_below(FORK_VERSION).is_some() {
            return;
        }
        let Some(cause) = self.catalogue.servers.iter().find(|own| own.profile.store == fork.store) else {
            return;
        };
        self.peers.witnesses.remove(&fork.store);
        if self.identity.amnesia.is_forked && self.identity.has_pending_amnesia(&self.catalogue) {
            return;
        }
        tracing::error!(
            "JetStream: server {:?} was set back to an old copy of its store, and the cluster's history has forked. \
             Each stream on this server keeps the longer of its two histories, and changes to the catalogue that \
             only this server knows are dropped",
            cause.profile.name
        );
        // If the run was never registered, only streams have forked, and the meta group may need this vote.
        let amnesia = if cause.has_run(fork.boot) {
            Amnesia::ALL
        } else {
            Amnesia { groups: self.catalogue.all().map(|asset| asset.group).collect(), ..Amnesia::default() }
        };
        self.give_up_ids(Amnesia { is_forked: true, ..amnesia }, None);
    }

    fn give_up_ids(&mut self, amnesia: Amnesia, lost: Option<Boot>) {
        self.identity.forget(amnesia, self.shared.host.random(), &self.catalogue);
        lost.into_iter().for_each(|witness| self.identity.accept(witness));
        self.is_recorded = false;
        if self.identity.is_meta_retired {
            self.retire();
        } else {
            self.save_identity();
        }
        self.has_news = true;
        self.reconcile_all();
    }
}
