//! Describes a JetStream outage, and decides whether it needs the user. Pure.
//!
//! A rescue can lose acknowledged messages, so it is suggested only when waiting does not help.

use crd::annotation;
use crd::conditions::{ConditionType, Reason};
use crd::nats_cluster::status::MetaGroup;
use k8s_openapi::jiff::SignedDuration;

use crate::cluster::observed::Observed;
use crate::cluster::observed::health::{Health, State};
use crate::restore;

/// The reason and message of `JetStreamHealthy` for a meta group without a quorum.
pub(super) fn quorum_lost(observed: &Observed<'_>, health: &Health) -> (Reason, String) {
    let voters = if health.voters.is_empty() { "none".to_owned() } else { health.voters.join(", ") };
    let state = format!(
        "only {} of {} meta group members are running and can vote ({voters})",
        health.voters.len(),
        health.meta.size
    );
    if needs_rescue(observed, health) {
        let command = annotate_command(
            observed,
            annotation::UNSAFE_META_RESCUE,
            &health.rescue_token().unwrap_or_default(),
        );
        let message = format!(
            "{state}. The cluster recovers when the others return with their latest data. If their volumes are lost for \
             good or were restored from snapshots, continue from the survivors, which can lose acknowledged messages: {command}"
        );
        return (Reason::QuorumLost, with_ignored_annotation(observed, message));
    }
    let is_planned = matches!(
        observed.previous(ConditionType::Progressing),
        Some(Reason::RollingUpdate | Reason::Creating | Reason::ScalingUp)
    );
    let reason = if is_planned { Reason::MetaLeaderMissing } else { Reason::QuorumLost };
    (reason, with_ignored_annotation(observed, format!("{state}; waiting for the other pods to start")))
}

/// Whether the quorum stays lost although every pod runs, or pods have been missing for longer than a start may take.
pub(super) fn needs_rescue(observed: &Observed<'_>, health: &Health) -> bool {
    let timeout = observed
        .cluster
        .spec
        .update
        .ready_timeout
        .parse()
        .ok()
        .and_then(|it| SignedDuration::try_from(it).ok());
    let since = health.meta.leaderless_since.as_ref();
    let is_overdue =
        since.zip(timeout).is_some_and(|(since, timeout)| observed.now.duration_since(since.0) > timeout);
    health.state == State::QuorumLost && (!health.can_regain_quorum || is_overdue)
}

/// The meta leader's remedies for the streams that get no leader by waiting. While a server is offline, its return
/// may still help.
pub(super) fn stranded_streams(observed: &Observed<'_>, health: &Health) -> Option<String> {
    let server = observed.informed_server()?;
    let are_online = server.meta()?.replicas.iter().all(|peer| !peer.offline);
    let problems = &server.faults()?.problems;
    (are_online && !problems.is_empty() && !health.meta.leaderless_streams.is_empty())
        .then(|| problems.join(". "))
}

/// The message for a cluster whose servers are all empty.
pub(super) fn data_lost(observed: &Observed<'_>, health: &Health) -> String {
    let id = health.meta.cluster_id.as_deref().unwrap_or_default();
    let command = annotate_command(observed, annotation::RESET_JETSTREAM, id);
    let start = if restore::follows_newest(observed.cluster) {
        "start from the newest backup"
    } else {
        "start empty"
    };
    let message = format!(
        "no server has the data of JetStream cluster {id}. Restore the volumes, or {start}: {command}"
    );
    with_ignored_annotation(observed, message)
}

/// The status of the meta group. While it has a leader, the annotations that end an outage are recorded as outdated.
#[must_use]
pub fn meta_group_status(observed: &Observed<'_>, health: &Health) -> MetaGroup {
    let mut meta = health.meta.clone();
    if meta.leader.is_some() {
        let keys = [annotation::UNSAFE_META_RESCUE, annotation::RESET_JETSTREAM].into_iter();
        meta.outdated_annotations = keys.filter_map(|key| shortened_value(observed, key)).collect();
    }
    meta
}

fn shortened_value(observed: &Observed<'_>, key: &str) -> Option<String> {
    observed.cluster.annotation(key).map(|value| format!("{value:.64}"))
}

/// Says that the annotation which would end the current outage was set to another value than it needs.
#[must_use]
pub fn ignored_annotation(observed: &Observed<'_>) -> Option<String> {
    let health = observed.raft.as_ref()?;
    let (key, expected) = match health.state {
        State::QuorumLost => (annotation::UNSAFE_META_RESCUE, health.rescue_token()?),
        State::DataLost => (annotation::RESET_JETSTREAM, health.meta.cluster_id.clone()?),
        _ => return None,
    };
    let value = shortened_value(observed, key)?;
    (value != expected && !health.meta.outdated_annotations.contains(&value)).then(|| {
        format!("the annotation {key} is ignored, because its value `{value}` does not match this outage")
    })
}

fn with_ignored_annotation(observed: &Observed<'_>, message: String) -> String {
    match ignored_annotation(observed) {
        Some(note) => format!("{note}; {message}"),
        None => message,
    }
}

fn annotate_command(observed: &Observed<'_>, key: &str, value: &str) -> String {
    format!(
        "kubectl -n {} annotate --overwrite natscluster {} {key}={value}",
        observed.identity.namespace, observed.identity.name
    )
}
