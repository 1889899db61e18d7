//! `JetStreamHealthy`, and the conditions that depend on the meta group or on scaling. Pure.

use crd::conditions::{ConditionType, Finding, Reason, Status, finding};
use crd::nats_cluster::sizes::MEMORY_PERCENT_MAX;

use super::Outcome;
use super::changes::Change;
use super::outage::{self, data_lost};
use super::{faults, spread};
use crate::cluster::observed::Observed;
use crate::cluster::observed::health::{NAMES_MAX, State};
use crate::live::server::Server;

/// The share of the file or memory store limit at which `StorageLow` is reported.
const STORAGE_LOW_PERCENT: i64 = 95;
/// A file system can be smaller than its PVC claims, or shared with others.
const VOLUME_REMEDY: &str = "enlarge it, remove messages, or free the disk that it shares";

/// `JetStreamHealthy`; `None` for a cluster that never had JetStream.
#[must_use]
pub fn jetstream_healthy(observed: &Observed<'_>, outcome: &Outcome) -> Option<Finding> {
    let degraded = degraded(observed, outcome);
    // A quarantined replica also counts as lagging, which would pass for a normal state.
    let is_outage = degraded.as_ref().is_some_and(|it| {
        !matches!(
            it.reason,
            Reason::CatchingUp | Reason::GroupsLagging | Reason::QuorumAtRisk | Reason::NoLeader
        )
    });
    faults::quarantined(observed).filter(|_| !is_outage).or(degraded).or_else(|| healthy(observed))
}

/// `FaultTolerant`, once it has been false. A single server makes no claim to be.
#[must_use]
pub fn fault_tolerant(observed: &Observed<'_>) -> Option<Finding> {
    let (cluster, type_) = (observed.cluster, ConditionType::FaultTolerant);
    let is_shared = observed.raft.as_ref().is_some_and(|health| health.is_shared);
    if cluster.jetstream().is_some() && cluster.spec.replicas == 2 && !is_shared {
        let message = "two servers need each other for a quorum, so JetStream pauses whenever one fails, restarts or is \
                       evicted: set spec.replicas to 3";
        return Some(finding(type_, false, Reason::TwoServers, message));
    }
    if let Some(health) = observed.raft.as_ref().filter(|_| cluster.spec.replicas > 2) {
        // While servers join, leave or are missing, the last verdict stands.
        if health.state != State::AllCurrent || health.span != cluster.spec.replicas {
            return None;
        }
        if let Some(warning) = spread::warning(&observed.live.servers, &health.groups) {
            return Some(warning);
        }
    }
    observed.previous(type_)?;
    Some(match cluster.spec.replicas > 2 || is_shared {
        true => finding(
            type_,
            true,
            Reason::EnoughServers,
            "the cluster has more than two servers, and no known node or zone holds a majority",
        ),
        false => finding(type_, Status::Unknown, Reason::Disabled, "JetStream is not replicated"),
    })
}

/// `JetStreamHealthy` from each server's health check and storage usage.
fn healthy(observed: &Observed<'_>) -> Option<Finding> {
    let condition = |status: Status, reason, message: String| {
        Some(finding(ConditionType::JetStreamHealthy, status, reason, message))
    };
    if observed.cluster.jetstream().is_none() {
        observed.previous(ConditionType::JetStreamHealthy)?;
        return condition(Status::Unknown, Reason::Disabled, "JetStream is disabled".to_owned());
    }
    if observed.live.servers.is_empty() {
        return condition(Status::Unknown, Reason::NoServers, "no server is running".to_owned());
    }
    // Raft health covers the health checks of a cluster's servers, and leaves out those that are scaled away.
    let is_assessed = observed.raft.as_ref().is_some_and(|health| health.state == State::AllCurrent);
    for server in observed.live.servers.iter().filter(|_| !is_assessed) {
        let pod = &server.pod;
        let Some(report) = &server.report else {
            return condition(Status::Unknown, Reason::Unreachable, format!("{pod} does not answer"));
        };
        let Some(jetstream) = &report.jetstream else {
            let message = format!("{pod} runs without JetStream until it is replaced");
            return condition(Status::False, Reason::NotEnabled, message);
        };
        if let Some(health_error) = &jetstream.health_error {
            let reason = if server.is_jetstream_starting(observed.now) {
                Reason::CatchingUp
            } else {
                Reason::Unhealthy
            };
            return condition(Status::False, reason, format!("{pod}: {health_error}"));
        }
    }
    if let Some(message) =
        full_volume(observed).or_else(|| observed.live.servers.iter().find_map(low_storage))
    {
        return condition(Status::False, Reason::StorageLow, message);
    }
    // This cluster's servers are current, so the missing members belong to linked clusters.
    if let Some(health) =
        observed.raft.as_ref().filter(|health| health.is_shared && !health.meta.groups_at_risk.is_empty())
    {
        let message = format!(
            "members in other clusters are offline or behind, and one more failure would stop: {}. Restore them, or remove \
             those of a deleted cluster from the meta group",
            health.meta.groups_at_risk.join(", ")
        );
        return condition(Status::False, Reason::QuorumAtRisk, message);
    }
    let message = "all streams and consumers are available and up to date".to_owned();
    condition(Status::True, Reason::AllCurrent, message)
}

/// Describes the first server that refuses messages because its volume is full.
#[must_use]
pub fn full_volume(observed: &Observed<'_>) -> Option<String> {
    let is_full = |server: &&Server| server.jetstream().is_some_and(|jetstream| jetstream.is_volume_full);
    let pod = &observed.live.servers.iter().find(is_full)?.pod;
    Some(format!("the volume of {pod} is full, so its file streams refuse messages: {VOLUME_REMEDY}"))
}

fn low_storage(server: &Server) -> Option<String> {
    let (pod, jetstream) = (&server.pod, server.jetstream()?);
    if let Some(limit) = server
        .memory_limit
        .filter(|limit| jetstream.memory.1 > limit.saturating_mul(MEMORY_PERCENT_MAX) / 100)
    {
        return Some(format!(
            "memory streams on {pod} may use {} bytes, but the pod was given a limit of {limit}: set resources.limits.memory",
            jetstream.memory.1
        ));
    }
    let stores = [
        ("file", jetstream.storage, "make storage.volume.size larger"),
        ("memory", jetstream.memory, "raise resources.limits.memory"),
    ];
    for (kind, (used, limit), remedy) in stores {
        if limit > 0 && used >= limit / 100 * STORAGE_LOW_PERCENT {
            return Some(format!(
                "{kind} streams on {pod} use {used} of {limit} bytes: {remedy}, or remove messages"
            ));
        }
    }
    jetstream.is_volume_low.then(|| format!("the volume of {pod} is nearly full: {VOLUME_REMEDY}"))
}

/// `JetStreamHealthy`, if a Raft group is degraded.
fn degraded(observed: &Observed<'_>, outcome: &Outcome) -> Option<Finding> {
    let health = observed.raft.as_ref()?;
    let waiting = format!("waiting for {}", health.obstacle(None)?);
    let (reason, message) = match health.state {
        State::Unknown | State::AllCurrent => return None,
        State::DataLost => (Reason::DataLost, data_lost(observed, health)),
        State::QuorumLost => {
            let (reason, message) = outage::quorum_lost(observed, health);
            (reason, with_error(message, outcome))
        }
        State::MetaLeaderMissing if health.is_shared => (
            Reason::MetaLeaderMissing,
            format!("{waiting}; the meta group spans other clusters, so check the links to them"),
        ),
        State::MetaLeaderMissing => (Reason::MetaLeaderMissing, waiting),
        State::MetaGroupDrift => {
            let names = health.strangers.join(", ");
            (
                Reason::MetaGroupDrift,
                format!(
                    "offline meta group members are not pods of this cluster: {names}; start or remove them"
                ),
            )
        }
        _ if !health.meta.leaderless_streams.is_empty() => (
            Reason::NoLeader,
            format!("streams without a leader: {}; {waiting}", health.meta.leaderless_streams.join(", ")),
        ),
        State::QuorumAtRisk => {
            let names = health.meta.groups_at_risk.join(", ");
            (Reason::QuorumAtRisk, format!("{waiting}; one more failure would stop: {names}"))
        }
        State::GroupsLagging => (Reason::GroupsLagging, waiting),
        State::CatchingUp => (Reason::CatchingUp, waiting),
    };
    Some(finding(ConditionType::JetStreamHealthy, false, reason, message))
}

fn blocked(observed: &Observed<'_>, streams: &[String]) -> String {
    let (named, more) = streams.split_at(streams.len().min(NAMES_MAX));
    let more = if more.is_empty() { String::new() } else { format!(" and {} more", more.len()) };
    format!(
        "cannot scale down to {}, because these streams would not fit: {}{more}. Change or delete them, or \
         restore spec.replicas",
        observed.cluster.spec.replicas,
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
#[must_use]
pub fn stalled(observed: &Observed<'_>, outcome: &Outcome) -> Option<Finding> {
    let health = observed.raft.as_ref()?;
    if health.state == State::DataLost {
        return Some(finding(ConditionType::Stalled, true, Reason::DataLost, data_lost(observed, health)));
    }
    if outage::needs_rescue(observed, health) {
        let (reason, message) = outage::quorum_lost(observed, health);
        return Some(finding(ConditionType::Stalled, true, reason, message));
    }
    if let Some(message) = outage::stranded_streams(observed, health) {
        return Some(finding(ConditionType::Stalled, true, Reason::NoLeader, message));
    }
    let Some(Change::Blocked(streams)) = &outcome.change else { return None };
    Some(finding(ConditionType::Stalled, true, Reason::ScaleDownBlocked, blocked(observed, streams)))
}

/// `Progressing`, during a membership change.
#[must_use]
pub fn progressing(observed: &Observed<'_>, outcome: &Outcome) -> Option<Finding> {
    let message = match outcome.change.as_ref()? {
        Change::Bootstrap => {
            let reason = match observed.previous(ConditionType::Progressing) {
                None | Some(Reason::Creating) => Reason::Creating,
                Some(_) => Reason::ScalingUp,
            };
            let first = observed.identity.pod(0);
            let mut message = format!("waiting for {first} to start JetStream before adding servers");
            if observed.cluster.gateway_remotes().next().is_some() {
                message.push_str("; it starts once every gateway is connected");
            }
            return Some(finding(ConditionType::Progressing, true, reason, message));
        }
        Change::Blocked(streams) => {
            return Some(finding(
                ConditionType::Progressing,
                false,
                Reason::ScaleDownBlocked,
                blocked(observed, streams),
            ));
        }
        Change::Wait(waiting_for) => format!("waiting for {waiting_for}"),
        Change::Evacuate { server, remaining } => format!("evacuating {server}: {remaining} streams left"),
        Change::StepDown(to) => format!("transferring meta leadership to {to}"),
        Change::Remove(server) => format!("removing {server} from the meta group"),
    };
    Some(finding(ConditionType::Progressing, true, Reason::ScalingDown, with_error(message, outcome)))
}

/// `Progressing`, while a pod above the desired size still exists.
#[must_use]
pub fn stopping(observed: &Observed<'_>, outcome: &Outcome) -> Option<Finding> {
    let (existing, desired) = (observed.live.servers.len(), observed.cluster.desired_replicas());
    let message =
        format!("stopping {}; {existing} servers exist, {desired} desired", outcome.leaving.as_ref()?);
    Some(finding(ConditionType::Progressing, true, Reason::ScalingDown, message))
}
