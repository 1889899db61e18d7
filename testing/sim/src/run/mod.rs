//! Fault runs: rounds of client requests under faults, each followed by recovery and an audit.
//!
//! The `generator` turns a seed into a [`Script`] of `actions`, which `play` runs. A failing script can be shrunk.

mod actions;
mod audit;
mod backup;
mod continuous_backup;
mod data_loss;
mod faults;
mod generator;
mod injector;
mod neighbour;
mod play;
mod rebalancing;
mod rescue;
mod resources;
mod script;
mod setting;
mod shrink;
mod single_faults;
mod state;
#[cfg(test)]
mod super_cluster_tests;
mod tampering;
mod tenants;
#[cfg(test)]
mod tests;
mod upgrade;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};

use store::stream::work::{self, Work};

use crate::marks::{self, Mark};
use crate::plant::Plant;
use crate::rule::{Rule, Violation, catch_panic};
use generator::Generator;
pub use script::{SERVER_COUNTS, Script};
use state::Run;

/// A random run.
#[derive(Debug, Clone, Copy)]
pub struct Scenario {
    /// Decides every random choice.
    pub seed: u64,
    /// The number of servers: 1, 3, 5 or 7 in one cluster, 6 in two clusters, or 9 with a leafnode cluster.
    pub servers: usize,
    /// A bug to plant.
    pub plant: Option<Plant>,
}

/// The result of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outcome {
    /// The violation that ended the run.
    pub violation: Option<Violation>,
    /// How often each kind of fault and event occurred.
    pub counts: BTreeMap<&'static str, u64>,
    /// The rare branches that the engine has taken.
    pub marks: BTreeSet<Mark>,
    /// A checksum of the time and content of all messages and frames.
    pub traffic: u32,
}

impl Scenario {
    /// A scenario without a planted bug, whose number of servers follows from the seed.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let (small, large) = ([1, 3, 3, 5][(seed % 4) as usize], [7, 6, 7, 9][(seed / 16 % 4) as usize]);
        Self { seed, servers: if seed % 16 == 15 { large } else { small }, plant: None }
    }

    /// The steps of the scenario, with or without continuous backup.
    #[must_use]
    pub fn script(self, has_backups: bool) -> Script {
        Generator::script(self.seed, self.servers, has_backups)
    }

    /// Runs the scenario.
    #[must_use]
    pub fn run(self) -> Outcome {
        self.script(false).run(self.plant)
    }

    /// Runs the scenario with continuous backup to a bucket that has faults of its own.
    #[must_use]
    pub fn run_with_backups(self) -> Outcome {
        self.script(true).run(self.plant)
    }
}

impl Script {
    /// Plays the steps, and ends with an audit before and after a power loss.
    #[must_use]
    pub fn run(&self, plant: Option<Plant>) -> Outcome {
        let mut run = Run::prepare(self, plant);
        marks::take();
        let merges = work::total_of(Work::RunMerge);
        let result = catch_panic(|| run.execute(self));
        run.counts.insert("merges of index runs", work::total_of(Work::RunMerge) - merges);
        run.counts
            .extend([("acknowledged publishes", run.clients.acknowledged), ("events", run.cluster.events)]);
        run.counts.insert("deliveries in key order", run.clients.key_successors);
        run.counts.insert("direct gets", run.clients.direct_gets);
        run.counts.extend(run.restore_points.iter().flat_map(|points| points.counts()));
        run.counts.extend(run.cluster.backups.iter().flat_map(|own| own.store.lock().counts.clone()));
        let traffic = run.cluster.world.lock().traffic.clone().finalize();
        Outcome { violation: result.err(), counts: run.counts, marks: marks::take(), traffic }
    }

    /// A shorter script that still breaks the rule.
    #[must_use]
    pub fn shrink(self, rule: Rule, plant: Option<Plant>) -> Self {
        shrink::shrink(self, |script| script.run(plant).violation.is_some_and(|own| own.rule == rule))
    }
}
