//! An upgrade from the minimum cluster version, one server at a time, with rollbacks until it is finalized.
//!
//! Every server runs this build. One that is not upgraded offers only that version.

use jetstream::ClusterVersion;

use super::state::Run;
use crate::message::SYSTEM_ACCOUNT;

const NOTHING: &str = "steps without effect";

impl Run {
    /// Restarts the first server from `first` on that still runs the previous version.
    pub(super) fn upgrade(&mut self, first: usize) -> &'static str {
        let is_old = |index: &usize| {
            let server = &self.cluster.servers[*index];
            let running = server.engine().map(|engine| engine.config().supported_version);
            running.unwrap_or(server.supported_version) < ClusterVersion::LATEST
        };
        let old = (first..self.size()).chain(0..first).find(is_old);
        // A cluster that upgraded servers found would begin with the latest version.
        let Some(index) = old.filter(|_| self.has_formed()) else { return NOTHING };
        self.cluster.servers[index].supported_version = ClusterVersion::LATEST;
        self.injector().shut_down(index);
        "upgrades"
    }

    pub(super) fn downgrade(&mut self, index: usize) -> &'static str {
        if self.may_be_finalized || self.cluster.servers[index].supported_version == self.version {
            return NOTHING;
        }
        self.cluster.servers[index].supported_version = self.version;
        self.injector().shut_down(index);
        "downgrades"
    }

    /// The request fails while a server runs the previous version. No server returns to that afterwards.
    pub(super) fn finalize(&mut self, _: usize) -> &'static str {
        if !self.has_formed() {
            return NOTHING;
        }
        self.may_be_finalized = true;
        self.cluster.servers.iter_mut().for_each(|server| server.supported_version = ClusterVersion::LATEST);
        self.clients.administer(SYSTEM_ACCOUNT, "META.UPGRADE.FINALIZE", "");
        "requests to finalize"
    }

    fn has_formed(&self) -> bool {
        self.counts.contains_key("audits")
    }
}
