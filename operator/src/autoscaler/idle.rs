//! Finds the pods that a scale-down can remove without cutting a job short, and gives them the lowest deletion cost.
//!
//! The consumers name the connections that have their jobs. A connection belongs to the pod whose name is in its own, or
//! else to those with its address. The annotations are never removed. If the pods cannot be ranked, Kubernetes picks them,
//! and the status and the `ScaledDown` event say why.

use std::cmp::Reverse;
use std::net::IpAddr;

use api::jetstream::jobs::{Jobs, Worker};
use crd::conditions::Reason;
use crd::jetstream::options::ClusterRef;
use crd::{FIELD_MANAGER, NatsAutoscaler};
use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use kube::{Api, ResourceExt};

use super::decide::Decision;
use super::plan::Limits;
use super::pods::{NOT_ENDED, is_ready};
use super::target::Target;
use crate::connection::problem::Problem;
use crate::context::Context;
use crate::sources::queue_groups::PendingBytes;
use crate::sources::read::{self, Link};
use crate::sources::running::Running;

/// The annotation by which a ReplicaSet picks the cheapest of otherwise equal pods.
pub const COST: &str = "controller.kubernetes.io/pod-deletion-cost";
/// The most pods that are annotated. The others keep their cost.
const PODS_MAX: u32 = 500;
/// The cost of each step of a pod's [`Load`], on top of its pending bytes.
const LOAD_COST: i64 = 1_000_000_000;
/// The default of `terminationGracePeriodSeconds`.
const GRACE_DEFAULT: i64 = 30;

/// The order in which a target's controller removes pods.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Order {
    /// A custom kind, or the application sets the costs.
    #[default]
    Unknown,
    /// Unready pods, and then those with the lowest cost.
    Cost,
    /// The highest ordinal first.
    Ordinal,
}

/// What the consumers' workers show of a pod, from the best to remove to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Load {
    Idle,
    /// It has jobs and asks for more, or may have jobs whose worker is not known.
    Shared,
    /// It has jobs, and asks for no more.
    Occupied,
}

/// The pods of a target before a scale-down.
#[derive(Default)]
pub struct Survey {
    pods: Vec<(Pod, Load)>,
    order: Order,
    /// Whether the workers or the pending bytes are known.
    is_ranked: bool,
    /// Empty without `preferIdlePods`.
    pending_bytes: PendingBytes,
    /// Why the idle pods are not known.
    pub problem: Option<String>,
}

impl Survey {
    /// Whether it matters which pods a scale-down removes.
    #[must_use]
    pub const fn is_needed(object: &NatsAutoscaler, running: Running) -> bool {
        object.spec.prefer_idle_pods || running.jobs > 0
    }

    /// Reads the target's pods, and the workers of the sources behind `links`.
    pub async fn read(
        context: &Context,
        object: &NatsAutoscaler,
        target: &Target,
        links: &[Option<Link>],
    ) -> Self {
        let pods = match list_pods(context, object, target).await {
            Ok(pods) => pods,
            Err(problem) => return Self { problem: Some(problem.to_string()), ..Self::default() },
        };
        let mut survey = Self::of(object, target, pods, Box::pin(list_jobs(context, object, links)).await);
        if object.spec.prefer_idle_pods && survey.order == Order::Cost {
            match Box::pin(list_pending_bytes(context, object)).await {
                Ok(bytes) => (survey.pending_bytes, survey.is_ranked) = (bytes, true),
                Err(problem) => survey.problem = Some(problem.to_string()),
            }
        }
        survey
    }

    /// The survey of these pods. `jobs` are those of all consumers, or why they are not known.
    #[must_use]
    pub fn of(
        object: &NatsAutoscaler,
        target: &Target,
        pods: Vec<Pod>,
        jobs: Result<Vec<Jobs>, String>,
    ) -> Self {
        let may_set_costs = object.spec.prefer_idle_pods || !pods.iter().any(has_own_cost);
        let order = match (target.resource.group.as_str(), target.resource.kind.as_str()) {
            ("apps", "Deployment" | "ReplicaSet") if may_set_costs => Order::Cost,
            ("apps", "StatefulSet") => Order::Ordinal,
            _ => Order::Unknown,
        };
        let is_ranked = jobs.is_ok();
        let (loads, problem) = match jobs {
            Ok(jobs) => loads(&pods, &jobs),
            Err(problem) => (vec![Load::Shared; pods.len()], Some(problem)),
        };
        Self { pods: pods.into_iter().zip(loads).collect(), order, is_ranked, problem, ..Self::default() }
    }

    /// Limits a scale-down to the pods that may be removed.
    #[must_use]
    pub fn restrict(
        &self,
        decision: Decision,
        target: &Target,
        running: Running,
        limits: Limits,
    ) -> Decision {
        let Some(removable) = self.removable(running) else { return decision };
        // An earlier scale-down may be about to remove some of these pods.
        let kept = target.present.max(target.wanted) - removable;
        decision.sparing(kept.min(target.wanted), limits)
    }

    /// The most pods that may be removed; `None` if any may. An idle pod may always go, and a shared one if its jobs end
    /// within the grace period.
    #[must_use]
    pub fn removable(&self, running: Running) -> Option<i32> {
        let periods =
            self.pods.iter().filter_map(|(pod, _)| pod.spec.as_ref()?.termination_grace_period_seconds);
        let is_short = running.seconds < periods.min().unwrap_or(GRACE_DEFAULT) as f64;
        let may_go = |load: Load| load == Load::Idle || load == Load::Shared && is_short;
        let loads = self.loads_in_removal_order();
        match loads.map(|loads| loads.iter().position(|load| !may_go(*load))) {
            _ if running.jobs == 0 => None,
            Some(first_kept) if !self.pods.is_empty() => first_kept.map(|count| count as i32),
            _ => (!is_short).then_some(0),
        }
    }

    /// `None` if the order is unknown.
    fn loads_in_removal_order(&self) -> Option<Vec<Load>> {
        let mut pods =
            Vec::from_iter(self.pods.iter().filter(|(pod, _)| pod.metadata.deletion_timestamp.is_none()));
        // A Deployment divides a scale-down between its ReplicaSets.
        let has_one_owner =
            pods.windows(2).all(|two| two[0].0.owner_references() == two[1].0.owner_references());
        match self.order {
            _ if self.pods.len() >= PODS_MAX as usize => return None,
            _ if pods.iter().all(|(_, load)| *load == Load::Idle) => {}
            Order::Cost if has_one_owner => pods.sort_by_key(|(pod, load)| (is_ready(pod), *load)),
            Order::Ordinal => pods.sort_by_key(|(pod, _)| Reverse(ordinal(pod))),
            _ => return None,
        }
        Some(pods.into_iter().map(|(_, load)| *load).collect())
    }

    /// The pods whose cost has to change, with the new one. A pod without the annotation has cost 0.
    #[must_use]
    pub fn changed_costs(&self) -> Vec<(String, i32)> {
        let ranked = self.pods.iter().filter(|(pod, _)| {
            self.order == Order::Cost && self.is_ranked && pod.metadata.deletion_timestamp.is_none()
        });
        let changed = |(pod, load): &(Pod, Load)| {
            let bytes = addresses(pod)
                .filter_map(|own| self.pending_bytes.get(&own))
                .fold(0, |sum: i64, own| sum.saturating_add(*own));
            let cost =
                i32::try_from(*load as i64 * LOAD_COST + bytes.clamp(0, LOAD_COST - 1)).unwrap_or(i32::MAX);
            let written = pod.annotations().get(COST).map_or("0", String::as_str);
            (written != cost.to_string()).then(|| (pod.name_any(), cost))
        };
        ranked.filter_map(changed).collect()
    }
}

/// The load of each pod, and why some pods may have jobs without showing it.
fn loads(pods: &[Pod], jobs: &[Jobs]) -> (Vec<Load>, Option<String>) {
    let (mut matched, mut stray) = (vec![None::<(u64, u64)>; pods.len()], None);
    for worker in jobs.iter().flat_map(|own| &own.workers) {
        let owners = owners(pods, worker);
        if owners.is_empty() && worker.running > 0 {
            stray = Some(worker);
        }
        for at in owners {
            let (running, pulls) = matched[at].unwrap_or_default();
            matched[at] = Some((running + worker.running, pulls + worker.pulls));
        }
    }
    let hidden: u64 = jobs.iter().map(|own| own.unknown + own.unattributed()).sum();
    // A job on a connection that belongs to no pod may be with any pod that has shown no connection.
    let is_suspect = |pod: &Pod, sums: Option<(u64, u64)>| sums.is_none() && stray.is_some() && is_ready(pod);
    let load = |(pod, sums): (&Pod, &Option<(u64, u64)>)| match *sums {
        Some((1.., 0)) => Load::Occupied,
        Some((1.., _)) => Load::Shared,
        _ if hidden > 0 || is_suspect(pod, *sums) => Load::Shared,
        _ => Load::Idle,
    };
    let problem = match stray.filter(|_| pods.iter().zip(&matched).any(|(pod, sums)| is_suspect(pod, *sums)))
    {
        _ if hidden > 0 => Some(
            "a push consumer, a leafnode, a gateway or a leader change hides the workers of some jobs"
                .to_owned(),
        ),
        Some(worker) => Some(format!(
            "the connection with address {:?} matches no pod, as behind a service mesh; name each connection after its pod",
            worker.address
        )),
        None => None,
    };
    (pods.iter().zip(&matched).map(load).collect(), problem)
}

/// The indexes of the pods that a connection may belong to.
fn owners(pods: &[Pod], worker: &Worker) -> Vec<usize> {
    let find =
        |is_owner: &dyn Fn(&Pod) -> bool| Vec::from_iter((0..pods.len()).filter(|at| is_owner(&pods[*at])));
    let named = find(&|pod| pod.metadata.name.as_ref().is_some_and(|name| contains_name(&worker.name, name)));
    let address = worker.address.parse::<IpAddr>().ok();
    let addressed = find(&|pod| addresses(pod).any(|own| Some(own) == address));
    // A name such as `worker-0` may be a pod's by chance.
    if addressed.len() == 1 || named.is_empty() { addressed } else { named }
}

/// Whether the text has the name, and not only as a part of a longer word or number.
fn contains_name(text: &str, name: &str) -> bool {
    text.match_indices(name).any(|(at, _)| {
        !text[..at].ends_with(char::is_alphanumeric)
            && !text[at + name.len()..].starts_with(char::is_alphanumeric)
    })
}

fn addresses(pod: &Pod) -> impl Iterator<Item = IpAddr> {
    pod.status.iter().flat_map(|status| status.pod_ips.iter().flatten()).filter_map(|own| own.ip.parse().ok())
}

async fn list_pods(context: &Context, object: &NatsAutoscaler, target: &Target) -> Result<Vec<Pod>, Problem> {
    let Some(selector) = target.selector.as_deref().filter(|selector| !selector.is_empty()) else {
        return Err(Problem::transient(Reason::NoSelector, "the scale subresource has no pod selector"));
    };
    let pods: Api<Pod> = Api::namespaced(context.client.clone(), &object.namespace().unwrap_or_default());
    Ok(pods.list(&ListParams::default().labels(selector).fields(NOT_ENDED).limit(PODS_MAX)).await?.items)
}

async fn list_jobs(
    context: &Context,
    object: &NatsAutoscaler,
    links: &[Option<Link>],
) -> Result<Vec<Jobs>, String> {
    let mut all = Vec::new();
    for (source, link) in object.spec.sources.iter().zip(links) {
        let link = link.as_ref().ok_or_else(|| format!("{} is not connected", source.describe()))?;
        let jobs = Box::pin(read::jobs(&context.sources(), source, link)).await;
        all.extend(jobs.map_err(|problem| problem.to_string())?);
    }
    all.into_iter()
        .collect::<Option<_>>()
        .ok_or_else(|| "the servers do not report a consumer's workers".to_owned())
}

/// Of the connections in the accounts of all `clusterRef` sources.
async fn list_pending_bytes(context: &Context, object: &NatsAutoscaler) -> Result<PendingBytes, Problem> {
    let namespace = object.namespace().unwrap_or_default();
    let mut all = PendingBytes::new();
    let mut seen: Vec<&ClusterRef> = Vec::new();
    for reference in object.spec.sources.iter().filter_map(|source| source.cluster_ref.as_ref()) {
        if !seen.contains(&reference) {
            seen.push(reference);
            for (address, bytes) in
                Box::pin(read::pending_bytes(&context.sources(), &namespace, reference)).await?
            {
                let sum = all.entry(address).or_default();
                *sum = sum.saturating_add(bytes);
            }
        }
    }
    Ok(all)
}

/// Whether the pod has a cost that the operator did not write. The application knows best which pods are busy.
fn has_own_cost(pod: &Pod) -> bool {
    pod.annotations().contains_key(COST)
        && !pod.managed_fields().iter().any(|entry| entry.manager.as_deref() == Some(FIELD_MANAGER))
}

fn ordinal(pod: &Pod) -> Option<u32> {
    pod.metadata.name.as_ref()?.rsplit_once('-')?.1.parse().ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(name: &str, ips: &[&str], cost: Option<&str>) -> Pod {
        let ips: Vec<_> = ips.iter().map(|ip| json!({ "ip": ip })).collect();
        let status = json!({ "podIPs": ips, "conditions": [{ "type": "Ready", "status": "True" }] });
        let mut pod = json!({ "metadata": { "name": name }, "spec": { "containers": [] }, "status": status });
        if let Some(cost) = cost {
            pod["metadata"]["annotations"] = json!({ COST: cost });
        }
        serde_json::from_value(pod).unwrap()
    }

    /// Each worker has an address, a name, its running jobs and its pulls.
    fn jobs(workers: &[(&str, &str, u64, u64)]) -> Jobs {
        let worker = |&(address, name, running, pulls): &(&str, &str, u64, u64)| Worker {
            address: address.into(),
            name: name.into(),
            running,
            pulls,
            ..Worker::default()
        };
        let mut jobs = Jobs { workers: workers.iter().map(worker).collect(), ..Jobs::default() };
        jobs.running.count = workers.iter().map(|own| own.2).sum();
        jobs
    }

    fn pods() -> Vec<Pod> {
        vec![
            pod("w-1", &["10.0.0.1", "fd00:0::1"], None),
            pod("w-10", &["10.0.0.2"], None),
            pod("w-2", &["10.0.0.3"], None),
        ]
    }

    #[test]
    fn a_connection_belongs_to_the_pod_with_its_address_or_else_to_the_one_that_it_names() {
        use Load::{Idle, Occupied, Shared};
        for (workers, expected, problem) in [
            (
                &[("fd00::1", "", 1, 0), ("10.0.0.2", "", 2, 1), ("10.0.0.3", "", 0, 1)][..],
                [Occupied, Shared, Idle],
                "",
            ),
            (&[("127.0.0.6", "w-10", 1, 0)], [Idle, Occupied, Idle], ""),
            (&[("10.0.0.3", "w-1", 1, 0), ("10.0.0.1", "w-1", 0, 1)], [Idle, Idle, Occupied], ""),
            (
                &[("127.0.0.6", "shop/w-1:7", 1, 0), ("127.0.0.6", "app-w-2", 0, 1)],
                [Occupied, Idle, Idle],
                "",
            ),
            (
                &[("127.0.0.6", "worker", 1, 0), ("10.0.0.3", "", 0, 1)],
                [Shared, Shared, Idle],
                "service mesh",
            ),
            (
                &[("10.9.9.9", "", 1, 0), ("", "w-1", 0, 1), ("", "w-10", 0, 1), ("", "w-2", 0, 1)],
                [Idle; 3],
                "",
            ),
        ] {
            let (found, text) = loads(&pods(), &[jobs(workers)]);
            assert_eq!((&found[..], text.is_some()), (&expected[..], !problem.is_empty()), "{workers:?}");
            assert!(text.is_none_or(|text| text.contains(problem)));
        }
        let (found, text) = loads(&pods(), &[Jobs { unknown: 1, ..jobs(&[("10.0.0.1", "", 0, 1)]) }]);
        assert!(found == [Shared; 3] && text.unwrap().contains("leader change"));
    }

    #[test]
    fn a_pod_costs_its_load_and_the_pending_bytes_of_all_its_addresses() {
        let bytes = [("10.0.0.1", 7), ("fd00::1", 5), ("10.0.0.2", i64::MAX), ("10.0.0.9", 3)];
        let pending_bytes = bytes.map(|(address, bytes)| (address.parse().unwrap(), bytes)).into();
        let mut going = pod("going", &["10.0.0.9"], None);
        going.metadata.deletion_timestamp = serde_json::from_value(json!("2026-01-01T00:00:00Z")).unwrap();
        let idle = [
            pod("both", &["10.0.0.1", "fd00:0::1"], Some("4")),
            pod("most", &["10.0.0.2"], None),
            pod("written", &["10.0.0.1"], Some("7")),
            pod("idle", &["10.0.0.3"], None),
            pod("idle-now", &["10.0.0.4"], Some("9")),
            pod("starting", &[], None),
            going,
        ];
        let pods = idle
            .map(|pod| (pod, Load::Idle))
            .into_iter()
            .chain([(pod("busy", &[], None), Load::Shared)])
            .collect();
        let expected = [("both", 12), ("most", 999_999_999), ("idle-now", 0), ("busy", 1_000_000_000)];
        let survey = Survey { pods, order: Order::Cost, is_ranked: true, pending_bytes, problem: None };
        assert_eq!(survey.changed_costs(), expected.map(|(name, cost)| (name.to_owned(), cost)));
    }

    #[test]
    fn an_idle_pod_may_always_go_and_a_shared_one_if_its_jobs_are_short() {
        let removable = |jobs, seconds, change: fn(&mut Survey)| {
            let pods = pods().into_iter().zip([Load::Occupied, Load::Shared, Load::Idle]).collect();
            let mut survey = Survey { pods, order: Order::Cost, ..Survey::default() };
            change(&mut survey);
            survey.removable(Running { jobs, workers: jobs, seconds })
        };
        assert_eq!([29.0, 30.0].map(|seconds| removable(2, seconds, |_| ())), [Some(2), Some(1)]);
        assert_eq!(removable(0, 0.0, |_| ()), None);
        let unready = |survey: &mut Survey| survey.pods[0].0.status.as_mut().unwrap().conditions = None;
        assert_eq!(removable(2, 29.0, unready), Some(0));
        let in_unknown_order: [fn(&mut Survey); 4] = [
            |survey| survey.order = Order::Unknown,
            |survey| survey.pods[0].0.owner_references_mut().push(Default::default()),
            |survey| survey.pods.iter_mut().for_each(|(_, load)| *load = Load::Shared),
            |survey| survey.pods.clear(),
        ];
        for change in in_unknown_order {
            assert_eq!([29.0, 30.0].map(|seconds| removable(2, seconds, change)), [None, Some(0)]);
        }
        assert_eq!(removable(2, 30.0, |survey| survey.order = Order::Ordinal), Some(0), "w-10 goes first");
        let patient = |survey: &mut Survey| {
            survey.pods[0].0.spec.as_mut().unwrap().termination_grace_period_seconds = Some(600);
        };
        assert_eq!((removable(2, 599.0, patient), removable(2, 600.0, patient)), (Some(2), Some(1)));
    }
}
