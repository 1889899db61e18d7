//! Decides whether the servers rebalance their streams, and reports their progress. Pure.

use api::monitor::{RebalanceInfo, RebalanceState};
use crd::nats_cluster::status::RebalanceStatus;

use super::config::{check, rollback};
use super::observed::Observed;

const MOVING: &str = "Moving";
const WAITING: &str = "Waiting";

/// What the servers should do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plan {
    /// The spec disables rebalancing, or there is only one server.
    Disabled,
    /// Pods are being replaced.
    Rollout,
    /// A move might go to a server that is about to be removed.
    ScaleDown,
    /// The spec pauses it.
    Paused,
    /// The servers rebalance.
    Enabled,
}

impl Plan {
    /// The value of the option's `paused`; `None` to omit the option.
    #[must_use]
    pub const fn paused(self) -> Option<bool> {
        match self {
            Self::Disabled => None,
            Self::Rollout | Self::ScaleDown | Self::Paused => Some(true),
            Self::Enabled => Some(false),
        }
    }
}

/// Plans the option for servers that should run `image`.
#[must_use]
pub fn plan(observed: &Observed<'_>, image: &str) -> Plan {
    let (cluster, live) = (observed.cluster, &observed.live);
    let settings = cluster.jetstream().and_then(|jetstream| jetstream.rebalance.as_ref());
    if observed.raft.is_none() || settings.is_some_and(|it| !it.enabled) {
        return Plan::Disabled;
    }
    // A new hash would end the rollback of a rejected configuration, and mount it again while pods may be starting.
    if let Some(rejection) = rollback::rejection(observed) {
        return if rejection.rebalance_paused == Some(false) { Plan::Enabled } else { Plan::Paused };
    }
    let stored = || check::load(&live.config.as_ref()?.text).ok()?.jetstream.rebalance;
    let has_outdated_pod = match live.revision() {
        Some(revision) => live.servers.iter().any(|server| server.revision != revision),
        // The StatefulSet controller has yet to tell.
        None => stored().is_some_and(|it| it.is_paused),
    };
    if has_outdated_pod || live.image().is_some_and(|current| current != image) {
        Plan::Rollout
    } else if settings.is_some_and(|it| it.paused) {
        Plan::Paused
    } else if live.size() > cluster.spec.replicas {
        Plan::ScaleDown
    } else {
        Plan::Enabled
    }
}

/// The status for `plan`, which is `None` if the reconcile ended before it was made.
#[must_use]
pub fn status(observed: &Observed<'_>, plan: Option<Plan>) -> RebalanceStatus {
    let Some(plan) = plan else {
        return observed
            .cluster
            .status
            .as_ref()
            .and_then(|status| status.rebalance.clone())
            .unwrap_or_default();
    };
    let reports = observed.live.servers.iter().filter_map(|server| {
        let meta = server.meta()?;
        Some((meta.leader == server.name, meta.rebalance.as_ref()?))
    });
    let progress = reports.max_by_key(|(is_leader, _)| *is_leader).map(|(_, progress)| progress);
    let (state, message) = match (plan, progress) {
        (Plan::Disabled, _) => ("Disabled", String::new()),
        (Plan::Rollout, _) => (WAITING, "a rollout is in progress".to_owned()),
        (Plan::ScaleDown, _) => (WAITING, "a scale-down is in progress".to_owned()),
        (_, None) => (WAITING, "no server reports on rebalancing yet".to_owned()),
        (_, Some(progress)) => describe(progress),
    };
    let pending_moves = progress.and_then(|it| i64::try_from(it.pending_moves).ok());
    RebalanceStatus { state: state.to_owned(), message, pending_moves }
}

fn describe(progress: &RebalanceInfo) -> (&'static str, String) {
    let current = progress.current.as_ref().map(|it| {
        let what = if it.leader_only { "the leader" } else { "a replica" };
        format!("moving {what} of {}/{} from {} to {}", it.account, it.stream, it.from, it.to)
    });
    match progress.state {
        RebalanceState::Balanced => ("Balanced", String::new()),
        RebalanceState::Moving => (MOVING, current.unwrap_or_else(|| "pausing after a move".to_owned())),
        RebalanceState::Paused => ("Paused", current.unwrap_or_default()),
        RebalanceState::Waiting => (WAITING, progress.reason.clone()),
    }
}

/// Whether the status is about to change. No watch reports that.
#[must_use]
pub fn is_in_progress(status: &RebalanceStatus) -> bool {
    status.state == MOVING || status.state == WAITING
}

#[cfg(test)]
mod tests {
    use crd::NatsCluster;
    use k8s_openapi::jiff::Timestamp;
    use serde_json::{Value, json};

    use super::*;
    use crate::cluster::observed::health::{self, Health};
    use crate::live::resources::{self, Resources};
    use crate::live::server::Server;
    use crate::objects::identity::Identity;
    use crate::objects::secrets;

    const IMAGE: &str = "broker:2";
    const ON: &str = "jetstream { rebalance: true }";
    const PAUSED: &str = "jetstream { rebalance { paused: true } }";

    /// The plan for a new cluster of three current servers with this stored `config`, after a `change`.
    fn planned(jetstream: &Value, config: &str, change: fn(&mut Observed<'_>)) -> Plan {
        let cluster: NatsCluster = serde_json::from_value(json!({
            "apiVersion": "myelin.dev/v1alpha1", "kind": "NatsCluster",
            "metadata": { "name": "demo", "namespace": "ns", "uid": "u" }, "spec": { "jetstream": jetstream },
        }))
        .unwrap();
        let identity = Identity::of(&cluster).unwrap();
        let set = json!({
            "spec": { "replicas": 3, "template": { "spec": { "containers": [{ "name": "nats", "image": IMAGE }] } } },
            "status": { "updateRevision": "r" },
        });
        let live = Resources {
            stateful_set: Some(serde_json::from_value(set).unwrap()),
            servers: vec![Server { revision: "r".to_owned(), ..Server::default() }; 3],
            config: resources::stored(&secrets::config(&identity, config, "", ("h", "r"))),
            ..Resources::default()
        };
        let now = Timestamp::UNIX_EPOCH;
        let recorded = Default::default();
        let input = health::Input {
            prefix: "demo-",
            replicas: 3,
            servers: &[],
            recorded: &recorded,
            may_reset: false,
            linked_as: None,
            foreign_leader: None,
            is_lag_brief: false,
            now,
        };
        let mut observed =
            Observed { raft: Some(Health::assess(&input)), ..Observed::new(&cluster, &identity, live, now) };
        change(&mut observed);
        plan(&observed, IMAGE)
    }

    #[test]
    fn a_cluster_rebalances_unless_the_spec_says_otherwise() {
        for (jetstream, expected) in [
            (json!({}), Plan::Enabled),
            (json!({ "rebalance": { "paused": true } }), Plan::Paused),
            (json!({ "rebalance": { "enabled": false } }), Plan::Disabled),
        ] {
            assert_eq!(planned(&jetstream, "", |_| ()), expected, "{jetstream}");
        }
    }

    #[test]
    fn a_rollout_pauses_it_without_a_gap() {
        let plan = |config, change| planned(&json!({}), config, change);
        assert_eq!(plan(ON, |it| it.live.servers[1].revision.clear()).paused(), Some(true));
        let other_image = |it: &mut Observed<'_>| {
            let spec = &mut it.live.stateful_set.as_mut().unwrap().spec;
            spec.template.spec.as_mut().unwrap().containers[0].image = Some("broker:1".to_owned());
        };
        assert_eq!(plan(ON, other_image), Plan::Rollout);
        let unobserved = |it: &mut Observed<'_>| it.live.stateful_set.as_mut().unwrap().status = None;
        assert_eq!([plan(PAUSED, unobserved), plan(ON, unobserved)], [Plan::Rollout, Plan::Enabled]);
    }

    #[test]
    fn restarts_and_rollbacks_keep_the_option_and_a_scale_down_pauses_it() {
        let plan = |change| planned(&json!({}), ON, change);
        assert_eq!(plan(|it| it.live.servers.clear()), Plan::Enabled);
        let rejected_during_a_rollout = |it: &mut Observed<'_>| {
            it.accepted_config = it.live.config.clone();
            let rejection = json!({ "hash": "h", "pod": "", "error": "", "attempts": 1, "time": 0, "rebalancePaused": false });
            let annotations = it.live.config.as_mut().unwrap().secret.metadata.annotations.as_mut().unwrap();
            annotations.insert(crd::annotation::REJECTED_CONFIG.to_owned(), rejection.to_string());
            it.live.servers[1].revision.clear();
        };
        assert_eq!(plan(rejected_during_a_rollout), Plan::Enabled);
        let larger = |it: &mut Observed<'_>| it.live.stateful_set.as_mut().unwrap().spec.replicas = Some(5);
        assert_eq!(plan(larger), Plan::ScaleDown);
    }
}
