//! One run: rounds of client requests under faults, each followed by recovery and an audit.
//!
//! One clustered run in five rebalances, and must end balanced. In one run in three, replicas keep moving
//! between shards. Servers have up to three shards, and up to 16 in one run in eleven. One run in seven stays at the previous cluster version, where the engine's debug assertions
//! catch a newer command or frame. With `--backups on`, the bucket fails, delays and repeats requests, and every restore
//! point that the retention must keep has to restore to the stream's state at its log index.

mod audit;
mod backup;
mod continuous_backup;
mod data_loss;
mod faults;
mod rebalancing;
mod rescue;
mod resources;
mod single_faults;
mod state;
#[cfg(test)]
mod super_cluster_tests;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use crate::plant::Plant;
use crate::random::Random;
use crate::rule::{Violation, catch_panic};
use state::Run;

/// Everything that determines a run.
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
    /// A checksum of the time and content of all messages and frames.
    pub traffic: u32,
}

impl Scenario {
    /// A scenario without a planted bug, whose number of servers follows from the seed.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let servers = if seed % 16 == 15 { 7 } else { [1, 3, 3, 5][(seed % 4) as usize] };
        Self { seed, servers, plant: None }
    }

    /// Runs the scenario.
    #[must_use]
    pub fn run(self) -> Outcome {
        self.execute(Run::new(self.seed, self.plant))
    }

    /// Runs the scenario with continuous backup to a bucket that has faults of its own.
    #[must_use]
    pub fn run_with_backups(self) -> Outcome {
        let mut run = Run::new(self.seed, self.plant);
        run.enable_backups(self.plant);
        self.execute(run)
    }

    fn execute(self, mut run: Run) -> Outcome {
        if self.servers > 1 && self.seed % 5 == 3 {
            run.enable_rebalancing();
        }
        if self.seed % 7 == 6 {
            run.version.0 -= 1;
        }
        if self.seed % 11 == 8 {
            run.cluster.world.lock().shards_max = 16;
        }
        if self.seed % 3 == 1 {
            run.shard_moves = Some(Random::new(self.seed));
        }
        let result = catch_panic(|| run.execute(self.servers));
        run.counts
            .extend([("acknowledged publishes", run.clients.acknowledged), ("events", run.cluster.events)]);
        run.counts.insert("deliveries in key order", run.clients.key_successors);
        run.counts.extend(run.restore_points.iter().flat_map(|points| points.counts()));
        run.counts.extend(run.cluster.backups.iter().flat_map(|own| own.store.lock().counts.clone()));
        let traffic = run.cluster.world.lock().traffic.clone().finalize();
        Outcome { violation: result.err(), counts: run.counts, traffic }
    }
}
