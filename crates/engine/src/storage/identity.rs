//! A store's cluster identity, and the records that expose a rolled-back or truncated store.
//!
//! Every frame carries the sender's synced WAL position. Each server remembers the newest position of each
//! peer (a *witness*) and shows it to that peer when they next meet. A store that cannot account for the
//! position has lost synced data, and must not vote under its old replica ids again.
//!
//! Witnesses are saved once a second, so after a crash of all servers a shorter rollback can go unnoticed. R1
//! streams wait up to 3 seconds after a start for this check.
//!
//! Replicas of memory streams get new ids at each restart. A replica that has lost only its checkpoint or
//! stream directory keeps its id and its vote.

use std::collections::BTreeMap;

use multiraft::NodeId;
use serde::{Deserialize, Serialize};
use store::state_file::{self, Kind};

use crate::catalogue::{Amnesia, Boot, Catalogue, FIRST_NODE, Lineage, META_GROUP, ReplicaId, WalPosition};
use crate::storage::layout::Storage;

/// The identity cannot be fetched from peers, so it is stored twice.
const FILES: [Kind<'static>; 2] = [
    Kind { magic: *b"MYELNIDN", version: 1, name: "identity" },
    Kind { magic: *b"MYELNIDN", version: 1, name: "identity-copy" },
];
const WITNESSES: Kind<'static> = Kind { magic: *b"MYELNWIT", version: 1, name: "witnesses" };
/// Earlier runs that are remembered. Witnesses of older ones are not checked.
const BOOTS_MAX: usize = 64;

/// The newest known position of each peer, by store id.
pub(crate) type Witnesses = BTreeMap<u64, Boot>;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Identity {
    pub(crate) store: u64,
    /// Zero until the store founds or joins a cluster. Until then it has no identity file.
    pub(crate) cluster: u64,
    pub(crate) node: NodeId,
    pub(crate) meta_replica: ReplicaId,
    /// The server must not use `meta_replica`, and waits for a new id.
    pub(crate) is_meta_retired: bool,
    /// Whether it has ever exchanged Raft messages with another server.
    pub(crate) has_peers: bool,
    /// Changes with each loss of data. `amnesia` is pending until the catalogue shows the same value.
    pub(crate) incarnation: u64,
    pub(crate) amnesia: Amnesia,
    pub(crate) boot: Boot,
    earlier_boots: Vec<Boot>,
}

impl Identity {
    pub(crate) fn standalone(store: u64, boot: Boot) -> Self {
        Self { store, boot, node: FIRST_NODE, meta_replica: ReplicaId::STANDALONE, ..Self::default() }
    }

    pub(crate) fn load(storage: &Storage) -> Result<Option<Self>, String> {
        let [first, copy] = FILES.each_ref().map(|kind| {
            let bytes = storage.read_state(kind).map_err(|error| error.to_string())?;
            bytes.map(|bytes| serde_json::from_slice(&bytes)).transpose().map_err(|error| error.to_string())
        });
        match (first, copy) {
            (Ok(Some(identity)), _) | (_, Ok(Some(identity))) => Ok(Some(identity)),
            (first, copy) => first.and(copy),
        }
    }

    pub(crate) fn save(&self, storage: &Storage) -> Result<(), state_file::Error> {
        FILES.iter().try_for_each(|kind| storage.write_state(kind, &to_json(self)))
    }

    /// Begins a new run. `position` is where the recovered WAL ends.
    pub(crate) fn restart(&mut self, id: u64, position: u64) {
        self.remember(Boot { position: position.into(), ..self.boot });
        self.boot = Boot { number: self.boot.number + 1, id, position: WalPosition::Start };
    }

    pub(crate) fn lineage(&self) -> Lineage {
        Lineage::new(&self.earlier_boots, self.boot)
    }

    /// Whether this store contains everything that a peer has seen it sync.
    pub(crate) fn accounts_for(&self, witness: Boot) -> bool {
        let boots = &self.earlier_boots;
        witness.id == self.boot.id
            || boots.iter().any(|boot| boot.id == witness.id && boot.position >= witness.position)
            || boots.len() == BOOTS_MAX && witness.number < boots[0].number
    }

    /// Accepts a witness whose loss has been recorded, so that it is not reported again.
    pub(crate) fn accept(&mut self, witness: Boot) {
        self.remember(Boot { position: WalPosition::WrittenOff, ..witness });
        self.boot.number = self.boot.number.max(witness.number + 1);
    }

    fn remember(&mut self, boot: Boot) {
        if self.earlier_boots.len() == BOOTS_MAX {
            self.earlier_boots.remove(0);
        }
        self.earlier_boots.push(boot);
    }

    /// Whether the catalogue has yet to replace the ids of the replicas in `amnesia`.
    pub(crate) fn has_pending_amnesia(&self, catalogue: &Catalogue) -> bool {
        self.incarnation != catalogue.servers.get(self.node).map_or(0, |server| server.profile.incarnation)
    }

    /// Records a loss of data.
    pub(crate) fn forget(&mut self, mut amnesia: Amnesia, incarnation: u64, catalogue: &Catalogue) {
        if self.has_pending_amnesia(catalogue) {
            amnesia.all |= self.amnesia.all;
            amnesia.is_forked |= self.amnesia.is_forked;
            amnesia.groups.append(&mut self.amnesia.groups);
        }
        self.is_meta_retired |= amnesia.covers(META_GROUP);
        (self.amnesia, self.incarnation) = (amnesia, incarnation);
    }
}

/// Witnesses are an additional check, so an unreadable file counts as empty.
pub(crate) fn load_witnesses(storage: &Storage) -> Witnesses {
    let bytes = storage.read_state(&WITNESSES).inspect_err(|error| tracing::warn!("JetStream: {error}"));
    bytes.ok().flatten().and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default()
}

pub(crate) fn save_witnesses(storage: &Storage, witnesses: &Witnesses) {
    if let Err(error) = storage.write_state(&WITNESSES, &to_json(witnesses)) {
        tracing::debug!("JetStream: {error}");
    }
}

fn to_json(value: &impl Serialize) -> Vec<u8> {
    let Ok(bytes) = serde_json::to_vec(value) else { unreachable!("plain data has a JSON form") };
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_accounts_only_for_positions_that_it_recovered() {
        let mut identity = Identity::standalone(1, Boot { number: 1, id: 10, position: WalPosition::Start });
        identity.restart(20, 500);
        identity.restart(30, 9000);
        assert!(identity.accounts_for(Boot { number: 1, id: 10, position: WalPosition::At(500) }));
        let truncated = Boot { number: 1, id: 10, position: WalPosition::At(501) };
        let other_copy = Boot { number: 2, id: 21, position: WalPosition::At(1) };
        for witness in [truncated, other_copy] {
            assert!(!identity.accounts_for(witness));
            identity.accept(witness);
            assert!(identity.accounts_for(witness));
        }
    }
}
