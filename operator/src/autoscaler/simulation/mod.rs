//! A seeded simulation of servers, workers and Kubernetes around the production autoscaler.
//!
//! `world` runs the jobs of a `scenario`. `readings` turns its state into the answers of the servers and the API server,
//! and `operator` passes those through the functions that a reconcile calls. `invariants` judges every poll by the
//! world's true state.

mod campaign;
mod cases;
mod invariants;
mod operator;
mod readings;
mod scenario;
mod world;

use super::decide::Decision;
use invariants::Invariants;
use operator::Operator;
use scenario::Scenario;
use world::{Totals, World};

/// The result of a scenario.
struct Run {
    totals: Totals,
    /// The time and decision of each poll.
    polls: Vec<(f64, Decision)>,
}

impl Run {
    /// Runs a scenario up to the first broken invariant. With `MYELIN_SEED`, it prints every poll.
    fn of(scenario: &Scenario, seed: u64) -> Result<Self, String> {
        let (mut world, mut operator) = (World::new(scenario, seed), Operator::new(scenario));
        let (mut invariants, mut polls) = (Invariants::default(), Vec::new());
        let is_verbose = std::env::var_os("MYELIN_SEED").is_some();
        while world.now < scenario.seconds {
            let before = world.replicas();
            invariants.was_rolling = world.is_rolling();
            let decision = operator.poll(&mut world);
            if is_verbose {
                eprintln!("{} {decision:?}", world.describe());
            }
            let removed = world.scale(decision.desired);
            invariants
                .check(&world, operator.plan(), before, (decision, &removed))
                .map_err(|broken| format!("seed {seed}: {broken}: {} {decision:?}", world.describe()))?;
            polls.push((world.now, decision));
            world.advance(operator.plan().interval(decision.desired).as_secs_f64());
        }
        Ok(Self { totals: world.finish(), polls })
    }

    fn peak(&self) -> i32 {
        self.polls.iter().map(|(_, decision)| decision.desired).max().unwrap()
    }

    fn replicas_at(&self, second: f64) -> i32 {
        self.polls.iter().rfind(|(at, _)| *at <= second).unwrap().1.desired
    }

    /// The share of good jobs that started in time.
    fn in_time(&self) -> f64 {
        self.totals.in_time / (self.totals.in_time + self.totals.late)
    }
}
