//! The rules that every poll must keep, judged without the autoscaler's own estimates.

use super::scenario::{Client, DEADLINE, Fault};
use super::world::{Job, World};
use crate::autoscaler::decide::{Cause, Decision};
use crate::autoscaler::plan::Plan;

/// The seconds for which jobs may be late without a scale-up or a shrinking backlog.
const PATIENCE: f64 = 90.0;

#[derive(Default)]
pub(super) struct Invariants {
    /// The last poll with a redelivered job, which hides the age of the others.
    retrying_at: f64,
    /// Since when more workers would have helped, and the backlog then.
    late: Option<(f64, usize)>,
    /// The last poll with work, or at which the operator could not know that there was none.
    active_at: f64,
    /// The publishes, connections and operator restarts up to the last poll.
    counts: (i64, usize, usize),
    /// The polls in a row that have left jobs with fewer workers than the minimum.
    polls_below: u32,
    /// Whether the poll found pods of two revisions, of which a scale-down may remove any.
    pub(super) was_rolling: bool,
}

impl Invariants {
    /// Checks a poll that found `before` replicas, and removed pods that are running the jobs in `removed`.
    pub(super) fn check(
        &mut self,
        world: &World<'_>,
        plan: &Plan,
        before: i32,
        (decision, removed): (Decision, &[Job]),
    ) -> Result<(), &'static str> {
        let is_partial =
            world.has(if world.scenario.is_core() { Fault::ServerDown } else { Fault::LeaderChange });
        if world.has(Fault::Pause) {
            *self = Self { active_at: world.now, ..Self::default() };
            if world.replicas() == 0 { Ok(()) } else { Err("a pause left workers running") }
        } else if self.lacks_its_minimum(world, plan) {
            Err("the workload stayed below its minimum")
        } else if self.harms_a_job(world, removed) {
            Err("a scale-down stopped a worker whose job the servers knew")
        } else if self.spares_an_idle_worker(world, decision) {
            Err("running jobs kept a worker that has none")
        } else if is_partial && world.replicas() < before {
            Err("a partial reading scaled down")
        } else if self.leaves_jobs_late(world, plan, before) {
            Err("good jobs stayed late without a scale-up")
        } else if self.keeps_idle_workers(world, plan, is_partial) {
            Err("workers stayed with nothing to deliver")
        } else {
            Ok(())
        }
    }

    /// Whether the workload is below its minimum without being known to be idle.
    fn lacks_its_minimum(&mut self, world: &World<'_>, plan: &Plan) -> bool {
        let limits = plan.limits(world.timestamp());
        let is_needed = world.lacks_source() || world.broker.waiting.len() + world.broker.due.len() > 0;
        let is_below = is_needed && world.replicas() < limits.min.max(1);
        self.polls_below = if is_below { self.polls_below + 1 } else { 0 };
        world.replicas() < limits.idle || self.polls_below > plan.failures_max
    }

    fn harms_a_job(&mut self, world: &World<'_>, removed: &[Job]) -> bool {
        let (scenario, workers) = (world.scenario, &world.scenario.workers);
        if scenario.is_core() {
            return false;
        }
        if world.unacknowledged().any(|job| job.deliveries > 1) {
            self.retrying_at = world.now;
        }
        // The servers show which of these workers have a job, and these kinds remove pods in a known order.
        let is_pod_known = scenario.reports_jobs
            && workers.client == Client::Fetch
            && workers.slots == 1
            && matches!(scenario.kind(), "Deployment" | "ReplicaSet" | "StatefulSet")
            && !self.was_rolling;
        // Without job states, only the ack floor shows that some pod has a job that has outlasted the grace period.
        let is_known_to_be_long = |job: &Job| {
            let since = if scenario.reports_jobs {
                job.delivered_at
            } else {
                job.started.unwrap().max(self.retrying_at)
            };
            world.now - since > workers.grace
        };
        removed.iter().any(|job| is_pod_known || is_known_to_be_long(job))
    }

    /// Whether a scale-down is held back although every job's pod is known, and a Deployment has a pod without one.
    fn spares_an_idle_worker(&self, world: &World<'_>, decision: Decision) -> bool {
        let pods = Vec::from_iter(world.pods.values().filter(|pod| !pod.is_terminating));
        let held = || world.pods.values().flat_map(|pod| pod.running.iter().chain(&pod.buffer));
        let is_known = world.scenario.reports_jobs
            && world.scenario.kind() == "Deployment"
            && !self.was_rolling
            && held().all(|job| job.sequence > world.broker.delivered_before_term)
            && world.broker.delayed.values().all(|job| !job.is_abandoned);
        // The replicas never fall below the jobs that have lasted a whole poll, wherever those are.
        let is_room = pods.len() > held().count() && pods.iter().all(|pod| pod.connection.is_some());
        decision.reason == Cause::JobsRunning && is_known && is_room
    }

    fn leaves_jobs_late(&mut self, world: &World<'_>, plan: &Plan, before: i32) -> bool {
        let is_late = |job: &Job| job.is_good() && world.now - job.arrived > DEADLINE;
        let mut pods = world.pods.values().filter(|pod| !pod.is_terminating);
        // New workers cannot take over buffered jobs, but they take a share of the next ones.
        let would_help = if world.scenario.is_core() {
            before > 0
                && (world.scenario.rate)(world.now) > 0.0
                && pods.all(|pod| pod.buffer.front().is_some_and(is_late))
        } else {
            world.broker.waiting.front().is_some_and(is_late) && pods.all(|pod| pod.connection.is_some())
        };
        let could_grow = world.replicas() <= before && before < plan.limits(world.timestamp()).max;
        if !(would_help && could_grow && world.scenario.must_keep_up) || hides_its_load(world, plan) {
            self.late = None;
            return false;
        }
        let backlog =
            world.broker.waiting.len() + world.pods.values().map(|pod| pod.buffer.len()).sum::<usize>();
        let unrelieved = self.late.filter(|(_, earlier)| backlog >= *earlier);
        let (since, _) = self.late.insert(unrelieved.unwrap_or((world.now, backlog)));
        world.now - *since > PATIENCE
    }

    fn keeps_idle_workers(&mut self, world: &World<'_>, plan: &Plan, is_partial: bool) -> bool {
        let broker = &world.broker;
        let counts = (broker.published.iter().sum(), broker.connections, world.operator_restarts);
        if std::mem::replace(&mut self.counts, counts) != counts
            || is_partial
            || world.lacks_source()
            || broker.waiting.len() + broker.in_flight > 0
        {
            self.active_at = world.now;
        }
        world.now - self.active_at > (plan.cooldown + plan.poll * 2).as_secs_f64()
            && world.replicas() > plan.limits(world.timestamp()).idle
    }
}

/// A service reports a request's processing time only once it has ended.
fn hides_its_load(world: &World<'_>, plan: &Plan) -> bool {
    let is_unreported = |job: &Job| world.now - job.started.unwrap() > plan.poll.as_secs_f64();
    world.scenario.spec["sources"][0]["service"]["utilizationPercent"].is_number()
        && world.pods.values().flat_map(|pod| &pod.running).any(is_unreported)
}
