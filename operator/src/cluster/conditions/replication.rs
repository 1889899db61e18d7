//! Conditions that are specific to a replicated JetStream cluster. Each function returns `None` when the
//! general rule for its condition applies.

use crd::annotation;
use crd::conditions::{self, Finding, finding};

use crate::cluster::membership::changes::Change;
use crate::cluster::observed::health::{Health, NAMES_MAX, State};
use crate::cluster::pass::{Outcome, Pass};
use crate::cluster::rollout::plan::Step;
use crate::live::resources::Observed;

/// `JetStreamHealthy`, if a Raft group is degraded.
pub(super) fn degraded(pass: &Pass<'_>, observed: &Observed, outcome: &Outcome) -> Option<Finding> {
    let health = observed.raft.as_ref()?;
    let waiting = format!("waiting for {}", health.obstacle(None)?);
    let (reason, message) = match health.state {
        State::Unknown | State::AllCurrent => return None,
        State::DataLost => ("DataLost", data_lost(pass, health)),
        State::QuorumLost => ("QuorumLost", with_error(quorum_lost(pass, health), outcome)),
        State::MetaLeaderMissing if health.is_shared => (
            "MetaLeaderMissing",
            format!("{waiting}; the meta group spans other clusters, so check the links to them"),
        ),
        State::MetaLeaderMissing => ("MetaLeaderMissing", waiting),
        State::MetaGroupDrift => {
            let names = health.strangers.join(", ");
            (
                "MetaGroupDrift",
                format!(
                    "offline meta group members are not pods of this cluster: {names}; start or remove them"
                ),
            )
        }
        State::QuorumAtRisk => {
            let names = health.meta.groups_at_risk.join(", ");
            ("QuorumAtRisk", format!("{waiting}; one more failure would stop: {names}"))
        }
        State::GroupsLagging => ("GroupsLagging", waiting),
    };
    Some(finding("JetStreamHealthy", false, reason, message))
}

fn annotate_command(pass: &Pass<'_>, key: &str, value: &str) -> String {
    format!(
        "kubectl -n {} annotate --overwrite natscluster {} {key}={value}",
        pass.identity.namespace, pass.identity.name
    )
}

fn quorum_lost(pass: &Pass<'_>, health: &Health) -> String {
    format!(
        "only {} of {} meta group members are running and can vote ({}). The cluster recovers when the others \
         return with their latest data. If their volumes are lost for good or were restored from snapshots, \
         continue from the survivors, which can lose acknowledged messages: {}",
        health.voters.len(),
        health.meta.size,
        if health.voters.is_empty() { "none".to_owned() } else { health.voters.join(", ") },
        annotate_command(pass, annotation::UNSAFE_META_RESCUE, &health.rescue_token().unwrap_or_default()),
    )
}

fn data_lost(pass: &Pass<'_>, health: &Health) -> String {
    let id = health.meta.cluster_id.as_deref().unwrap_or_default();
    let command = annotate_command(pass, annotation::RESET_JETSTREAM, id);
    format!(
        "no server has the data of JetStream cluster {id}. Restore the volumes, or start empty: {command}"
    )
}

fn blocked(pass: &Pass<'_>, streams: &[String]) -> String {
    let (named, more) = streams.split_at(streams.len().min(NAMES_MAX));
    let more = if more.is_empty() { String::new() } else { format!(" and {} more", more.len()) };
    format!(
        "cannot scale down to {}, because these streams would not fit: {}{more}. Change or delete them, or \
         restore spec.replicas",
        pass.cluster.spec.replicas,
        named.join(", ")
    )
}

fn with_error(message: String, outcome: &Outcome) -> String {
    match &outcome.request_error {
        Some(error) => format!("{error}; {message}"),
        None => message,
    }
}

/// `Stalled`, if replication needs the user to act.
pub(super) fn stalled(pass: &Pass<'_>, observed: &Observed, outcome: &Outcome) -> Option<Finding> {
    let health = observed.raft.as_ref().filter(|_| outcome.error.is_none())?;
    if health.state == State::DataLost {
        return Some(finding("Stalled", true, "DataLost", data_lost(pass, health)));
    }
    if let Some(Change::Blocked(streams)) = &outcome.membership {
        return Some(finding("Stalled", true, "ScaleDownBlocked", blocked(pass, streams)));
    }
    let mut updated =
        observed.servers.iter().filter(|server| outcome.revision.as_ref() == Some(&server.revision));
    let image = &updated.find(|server| server.lacks_replication())?.image;
    let message = format!(
        "image {image} does not support JetStream replication: upgrade spec.image, or set replicas to 1"
    );
    Some(finding("Stalled", true, "ReplicationUnsupported", message))
}

/// `Progressing`, during a membership change or a PVC replacement.
pub(super) fn progressing(pass: &Pass<'_>, outcome: &Outcome) -> Option<Finding> {
    if outcome.error.is_some() || matches!(outcome.step, Some(Step::Stalled { .. } | Step::Approve { .. })) {
        return None;
    }
    if let Some(message) = &outcome.recovering {
        return Some(finding("Progressing", true, "Recovering", message));
    }
    let message = match outcome.membership.as_ref()? {
        Change::Bootstrap => {
            let old = pass
                .cluster
                .status
                .as_ref()
                .and_then(|status| conditions::find(&status.conditions, "Progressing"));
            let reason =
                if old.is_none_or(|old| old.reason == "Creating") { "Creating" } else { "ScalingUp" };
            let first = pass.identity.pod(0);
            let mut message = format!("waiting for {first} to start JetStream before adding servers");
            if pass.cluster.gateway_remotes().next().is_some() {
                message.push_str("; it starts once every gateway is connected");
            }
            return Some(finding("Progressing", true, reason, message));
        }
        Change::Blocked(streams) => {
            return Some(finding("Progressing", false, "ScaleDownBlocked", blocked(pass, streams)));
        }
        Change::Wait(waiting_for) => format!("waiting for {waiting_for}"),
        Change::Evacuate { server, remaining } => format!("evacuating {server}: {remaining} streams left"),
        Change::StepDown(to) => format!("transferring meta leadership to {to}"),
        Change::Remove(server) => format!("removing {server} from the meta group"),
    };
    Some(finding("Progressing", true, "ScalingDown", with_error(message, outcome)))
}
