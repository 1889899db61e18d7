//! Settings and inspections that concern all servers.

use std::sync::mpsc::Sender;

use jetstream::limits::TierLimits;

use super::{BucketConditions, Cluster, Image};

impl Cluster {
    pub(crate) fn set_bucket_conditions(&self, conditions: BucketConditions) {
        self.backups.iter().for_each(|backups| backups.store.lock().conditions = conditions);
    }

    pub(crate) fn set_limits(&mut self, limits: &TierLimits) {
        self.servers.iter_mut().for_each(|server| server.set_account_limits(limits));
    }

    pub(crate) fn request_images(&self, account: &'static str, with_contents: bool, results: &Sender<Image>) {
        for server in &self.servers {
            if let Some(engine) = server.engine() {
                Image::request(engine, server.index, account, with_contents, results.clone());
            }
        }
    }

    /// Why the servers do not agree on a healthy meta group.
    pub(crate) fn meta_problem_besides(&self, is_expected: impl Fn(&String) -> bool) -> Option<String> {
        let mut agreed = None;
        for server in &self.servers {
            let Some(engine) = server.engine() else {
                return Some(format!("n{} does not serve", server.index));
            };
            let view = engine.cluster();
            let state = (view.id, view.meta_leader, view.meta.raft.map(|raft| (raft.applied, raft.last)));
            let is_healthy = view.meta_leader.is_some()
                && view.size == self.servers.len()
                && view.servers.values().filter(|server| server.is_online).count() == self.servers.len()
                && view.meta.problem.is_none()
                && view.problems.iter().all(&is_expected)
                && state.2.is_some_and(|(applied, last)| applied == last)
                && state == *agreed.get_or_insert(state);
            if self.servers.len() > 1 && !is_healthy {
                return Some(format!(
                    "meta group on n{}: {state:?}, size {}, {:?} {:?}",
                    server.index, view.size, view.meta.problem, view.problems
                ));
            }
        }
        None
    }
}
