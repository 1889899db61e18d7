//! A majority of the servers is lost for good, and the administrator rescues the meta group and the streams.

use serde_json::json;

use super::state::Run;
use crate::history::Digests;
use crate::message::{ACCOUNT, SYSTEM_ACCOUNT};
use crate::rule::{Checked, violation};
use crate::time::SECOND;

/// The administrator repeats the requests, because each goes to a random server, which may have lost its store.
const ATTEMPTS: usize = 20;

impl Run {
    /// Runs after an audit. Every replica is current then, so a stream with one surviving replica loses nothing.
    pub(super) fn rescue_from_a_minority(&mut self, first: usize) -> Checked {
        self.note("rescues", 0);
        let survivors = 1 + self.random.index(self.size() / 2);
        let lost = Vec::from_iter((survivors..self.size()).map(|offset| (first + offset) % self.size()));
        let survey = self.await_convergence()?;
        lost.iter().try_for_each(|server| self.wipe(*server))?;
        self.round.spared.clear();
        for (name, stream) in &mut self.clients.streams {
            // A new epoch may use log indexes again.
            stream.digests = Digests::default();
            let mut images = survey.get(name).into_iter().flat_map(|replicas| &replicas.images);
            if images.all(|image| lost.contains(&image.server)) {
                (stream.may_lose_data, stream.is_damaged) = (true, true);
            } else {
                self.round.spared.insert(name.clone());
            }
        }
        let pause = self.random.below(5 * SECOND);
        self.advance(pause)?;
        self.start_all()?;
        self.rescue_meta_group()?;
        for name in survey.keys() {
            self.clients.administer(ACCOUNT, &format!("STREAM.RESCUE.{name}"), "");
        }
        self.recover_and_audit()
    }

    fn rescue_meta_group(&mut self) -> Checked {
        // Streams are rescued afterwards, and the audit then accepts this problem no longer.
        let awaits_rescue = |problem: &String| problem.contains("STREAM.RESCUE.");
        for _ in 0..ATTEMPTS {
            self.advance(4 * SECOND)?;
            if self.cluster.meta_problem_besides(awaits_rescue).is_none() {
                return Ok(());
            }
            let mut engines = self.cluster.servers.iter().filter_map(|server| server.engine());
            if !engines.any(|engine| engine.cluster().meta_leader == Some(engine.cluster().node)) {
                for _ in 0..self.size() {
                    self.clients.administer(SYSTEM_ACCOUNT, "META.RESCUE", json!({"quorum_needed": 1}));
                    self.advance(SECOND / 4)?;
                }
            }
        }
        self.cluster
            .meta_problem_besides(awaits_rescue)
            .map_or(Ok(()), |problem| Err(violation!(Stuck, "after a rescue, {problem}")))
    }
}
