//! One kind of trouble after an audit, on the streams and servers that the earlier faults have left behind.
//!
//! With no other fault at the same time, elections and progress can be bounded as in a drill.

use std::collections::BTreeMap;

use super::state::Run;
use crate::cluster::LinkSpeed;
use crate::rule::{Checked, ensure};
use crate::time::{MILLISECOND, SECOND};

/// Short enough that no stream goes idle, so that the servers do not rebalance its leader.
const PROBE_INTERVAL: u64 = 250 * MILLISECOND;
/// The last of these probes is sent after 10 s.
const TAKEOVER_ATTEMPTS: u32 = 10;

impl Run {
    /// All links become slow. Neither the meta group nor a busy stream holds an election.
    pub(super) fn keep_leaders_on_slow_links(&mut self) -> Checked {
        let mut busy = self.writable_streams();
        // A handover may have begun while a stream was idle.
        self.keep_busy(&mut busy, 2 * SECOND)?;
        let before = self.terms()?;
        let speed = LinkSpeed {
            bytes_per_second: self.random.choose([20_000, 200_000]),
            latency: self.random.choose([0, 20, 50]) * MILLISECOND,
        };
        self.cluster.world.lock().set_links(speed);
        self.keep_busy(&mut busy, 4 * SECOND)?;
        self.lift_resource_limits();
        let after = self.terms()?;
        for group in busy.into_iter().map(Some).chain([None]) {
            let (name, terms) = (group.as_deref().unwrap_or("the meta group"), [&before, &after]);
            let [before, after] = terms.map(|terms| terms.get(&group).copied().unwrap_or(0));
            ensure!(before == after, NeedlessElection, "{name} goes from term {before} to {after}");
            self.note("leaders kept on slow links", 0);
        }
        self.recover_and_audit()
    }

    /// Probes the streams, and drops those that are idle because they store no more messages.
    fn keep_busy(&mut self, streams: &mut Vec<String>, duration: u64) -> Checked {
        let mut probes = Vec::new();
        for _ in 0..duration / PROBE_INTERVAL {
            probes.extend(streams.iter().map(|name| (self.clients.probe(name), name.clone())));
            self.advance(PROBE_INTERVAL)?;
        }
        for (operation, name) in probes {
            if self.clients.answers.get(&operation).is_some_and(|answer| answer["error"].is_object()) {
                streams.retain(|own| *own != name);
            }
        }
        Ok(())
    }

    /// The term of each stream, and under `None` that of the meta group.
    fn terms(&mut self) -> Checked<BTreeMap<Option<String>, u64>> {
        let mut terms = BTreeMap::new();
        for (name, replicas) in self.survey()? {
            let term = replicas.images.iter().filter_map(|image| Some(image.status.raft?.term)).max();
            terms.extend(term.map(|term| (Some(name), term)));
        }
        let engines = self.cluster.servers.iter().filter_map(|server| server.engine());
        let meta_term = engines.filter_map(|engine| Some(engine.cluster().meta.raft?.term)).max();
        terms.extend(meta_term.map(|term| (None, term)));
        Ok(terms)
    }

    /// One server dies, with or without closing its routes. Every stream with three or more replicas goes on.
    pub(super) fn serve_without(&mut self, victim: usize) -> Checked {
        if self.random.one_in(2) {
            self.cluster.world.lock().linger(victim, 30 * SECOND);
        }
        let mut streams = self.writable_streams();
        // An evacuation may have left a stream with fewer replicas than it is configured for.
        let survey = self.survey()?;
        streams.retain(|name| survey.get(name).is_some_and(|replicas| replicas.images.len() >= 3));
        self.cluster.servers[victim].kill();
        *self.counts.entry("streams served by a majority").or_default() += streams.len() as u64;
        let refusing = self.probe_until_accepted(streams, TAKEOVER_ATTEMPTS)?;
        ensure!(refusing.is_empty(), NoProgress, "{refusing:?} accept no messages without n{victim}");
        self.cluster.world.lock().linger(victim, 0);
        self.recover_and_audit()
    }
}
