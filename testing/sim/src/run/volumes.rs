//! Servers start with empty stores in the midst of other faults, because their volumes are missing or they have none.

use std::sync::Arc;

use api::jetstream::stream::Storage;
use engine::ClusterView;
use serde_json::json;
use store::disk::fault::FaultDisk;

use super::state::Run;
use crate::history::{Existence, StreamHistory};
use crate::message::SYSTEM_ACCOUNT;
use crate::rule::Checked;

impl Run {
    /// The cluster may replace the store, and then loses the replacement when the volume returns.
    pub(super) fn detach_volume(&mut self, victim: usize) -> Checked {
        self.stop_for_data_loss(victim, "missing volumes");
        self.round.spared.clear();
        self.detach(victim)
    }

    /// A cluster with a file stream waits for its stores, so nothing may be lost.
    pub(super) fn detach_most_volumes(&mut self, survivor: usize) -> Checked {
        let is_known_file_stream = |stream: &StreamHistory| {
            stream.was_audited
                && stream.existence == Existence::Present
                && stream.config.storage == Storage::File
        };
        if !self.clients.streams.values().any(is_known_file_stream) {
            return Ok(());
        }
        self.note("missing volumes on most servers", survivor);
        self.choose_majority(survivor).into_iter().try_for_each(|server| self.detach(server))
    }

    /// The cluster must heal by itself. It may lose whatever the survivors have missed since the last audit.
    pub(super) fn replace_most_servers(&mut self, survivor: usize) -> Checked {
        self.note("replaced majorities", survivor);
        self.round.has_lost_majority = true;
        self.choose_majority(survivor).into_iter().try_for_each(|server| self.wipe(server))
    }

    /// A survivor that fails in the midst of its rescue has given up its log, and asks for an administrator.
    pub(super) fn repeat_interrupted_rescue(&mut self) {
        let asks = |view: Arc<ClusterView>| {
            view.meta.raft.is_some_and(|raft| raft.term == 0)
                && view.problems.iter().any(|own| own.contains("META.RESCUE"))
        };
        let mut views = self.cluster.servers.iter().filter_map(|server| Some(server.engine()?.cluster()));
        if self.round.has_lost_majority && views.any(asks) {
            self.note("repeated rescues", 0);
            self.clients.administer(SYSTEM_ACCOUNT, "META.RESCUE", json!({"quorum_needed": 1}));
        }
    }

    /// All servers but one or two, and so most of the meta group's voters.
    fn choose_majority(&mut self, survivor: usize) -> Vec<usize> {
        let survivors = 1 + self.random.index(2.min(self.size() / 2));
        (survivors..self.size()).map(|offset| (survivor + offset) % self.size()).collect()
    }

    fn detach(&mut self, index: usize) -> Checked {
        self.cluster.servers[index].kill();
        // Its last reports are about the old disk.
        self.check_reports()?;
        let server = &mut self.cluster.servers[index];
        let disk = std::mem::replace(&mut server.disk, FaultDisk::new(self.random.next_u64()));
        self.round.detached.insert(index, (disk, server.keys.clone()));
        self.start(index)
    }

    /// Stops the servers whose volumes are missing, and gives those back.
    pub(super) fn attach_volumes(&mut self) -> Checked {
        for (index, store) in std::mem::take(&mut self.round.detached) {
            self.note("returned volumes", index);
            let server = &mut self.cluster.servers[index];
            server.kill();
            (server.disk, server.keys) = store;
        }
        self.check_reports()
    }
}
