//! Connects the production code to the world, where `reconcile` connects it to the network.

use crd::NatsAutoscaler;
use kube::api::{ApiResource, GroupVersionKind};

use super::scenario::{Fault, Scenario};
use super::world::World;
use crate::autoscaler::decide::{self, Absence, Decision, Known};
use crate::autoscaler::idle::Survey;
use crate::autoscaler::memory::Memory;
use crate::autoscaler::plan::Plan;
use crate::autoscaler::pods::Shortfall;
use crate::autoscaler::report::{self, Outcome};
use crate::autoscaler::target::Target;

pub(super) struct Operator {
    object: NatsAutoscaler,
    plan: Plan,
    memory: Option<Memory>,
    restarts: usize,
}

impl Operator {
    pub(super) fn new(scenario: &Scenario) -> Self {
        let object = NatsAutoscaler::new("w", serde_json::from_value(scenario.spec.clone()).unwrap());
        Self { plan: Plan::of(&object.spec).unwrap(), object, memory: None, restarts: 0 }
    }

    pub(super) const fn plan(&self) -> &Plan {
        &self.plan
    }

    pub(super) fn poll(&mut self, world: &mut World<'_>) -> Decision {
        if std::mem::replace(&mut self.restarts, world.operator_restarts) != world.operator_restarts {
            self.memory = None;
        }
        let (object, now, current) = (&self.object, world.timestamp(), world.replicas());
        self.plan.paused = world.has(Fault::Pause).then_some(Some(0));
        let reference = &object.spec.scale_target_ref;
        let resource =
            ApiResource::from_gvk(&GroupVersionKind::gvk(reference.group(), "v1", &reference.kind));
        let target = Target {
            resource,
            wanted: current,
            present: world.count(|_| true),
            selector: None,
            version: None,
        };
        let shortfall =
            Shortfall { starting: world.count(|pod| pod.scheduled_at.is_none()), ..Shortfall::default() };
        let memory = self.memory.get_or_insert_with(|| report::restore(object.status.as_ref(), now, current));
        let (source, track) =
            (&object.spec.sources[0], &mut memory.follow(now, &object.spec.sources)[0].track);
        let sources = vec![match world.read(source) {
            _ if world.lacks_source() => Known::Unknown(Absence::Missing, "no such source".to_owned()),
            Some(reading) => Known::of(source, track, &reading, shortfall.size(&target)),
            None => Known::Unknown(Absence::Failed, "no leader".to_owned()),
        }];
        let mut decision = decide::decide(&self.plan, now, current, &sources, memory);
        let running = decide::running(&sources);
        if decision.desired < current && Survey::is_needed(object, running) {
            let survey = Survey::of(object, &target, world.list_pods(), world.list_jobs());
            decision = survey.restrict(decision, &target, running, self.plan.limits(now));
            if decision.desired < current {
                survey.changed_costs().iter().for_each(|(pod, cost)| world.set_cost(pod, *cost));
            }
        }
        let scaled = decision.desired != current;
        if scaled {
            memory.changed(now, decision.desired - current);
        }
        let outcome = Outcome {
            current: Some(current),
            shortfall,
            sources,
            decision: Some(decision),
            scaled,
            ..Outcome::default()
        };
        self.object.status = Some(report::build(object, &outcome, Some(memory), now).0);
        decision
    }
}
