//! The conditions for faults with which servers keep running, such as quarantines, clock skew and slow disks. Pure.

use std::collections::BTreeSet;

use api::monitor::ServerFaults;
use crd::conditions::{ConditionType, Finding, Reason, Status, finding};
use crd::nats_cluster::overlay::CONTAINER;

use crate::cluster::observed::Observed;
use crate::cluster::observed::health::NAMES_MAX;
use crate::objects::files::CONFIG_PATH;

/// `JetStreamHealthy`, if a replica is quarantined.
#[must_use]
pub fn quarantined(observed: &Observed<'_>) -> Option<Finding> {
    let replicas = reports(observed)
        .flat_map(|(pod, faults)| faults.quarantined.iter().map(move |stream| format!("{stream} on {pod}")));
    let named: Vec<_> = replicas.take(NAMES_MAX).collect();
    let message = format!(
        "quarantined after an internal error: {}. The server reopens them after a pause; its log has the cause",
        named.join(", ")
    );
    (!named.is_empty())
        .then(|| finding(ConditionType::JetStreamHealthy, false, Reason::StreamQuarantined, message))
}

/// `ClocksSynchronized`, once it has been false.
#[must_use]
pub fn clocks(observed: &Observed<'_>) -> Option<Finding> {
    // Without the amount, which would change the status at every reconcile.
    let named =
        reports(observed).filter_map(|(pod, faults)| Some(format!("{pod} ({})", faults.wrong_clock()?)));
    let problem = "the clock is over a second off the cluster's time, which streams use instead";
    let remedy = "Synchronize the clocks of the nodes, for example with NTP";
    condition(
        observed,
        (ConditionType::ClocksSynchronized, Reason::ClockSkew),
        &named.collect::<Vec<_>>(),
        (problem, remedy),
    )
}

/// `DisksResponsive`, once it has been false.
#[must_use]
pub fn disks(observed: &Observed<'_>) -> Option<Finding> {
    let named = reports(observed).filter(|(_, faults)| faults.slow_disk).map(|(pod, _)| pod.to_owned());
    let problem = "WAL syncs repeatedly take over a second, which delays acks";
    let remedy = "Use a faster storage class, or move other load off the disk";
    condition(
        observed,
        (ConditionType::DisksResponsive, Reason::SlowDisk),
        &named.collect::<Vec<_>>(),
        (problem, remedy),
    )
}

/// `ServerNamesUnique`, once it has been false.
#[must_use]
pub fn names(observed: &Observed<'_>) -> Option<Finding> {
    let named: BTreeSet<_> = reports(observed).flat_map(|(_, faults)| &faults.duplicate_servers).collect();
    let problem = "its routes are refused";
    let remedy = "A force-deleted pod keeps running on its node: stop that process, or shut the node down";
    condition(
        observed,
        (ConditionType::ServerNamesUnique, Reason::DuplicateServer),
        &named.into_iter().take(NAMES_MAX).cloned().collect::<Vec<_>>(),
        (problem, remedy),
    )
}

/// `CopiesReviewed`, once it has been false.
#[must_use]
pub fn set_aside(observed: &Observed<'_>) -> Option<Finding> {
    let copies = reports(observed)
        .flat_map(|(pod, faults)| faults.set_aside.iter().map(move |stream| format!("{stream} on {pod}")));
    let problem = "a copy was set aside, and may have acknowledged messages that the stream lacks";
    let remedy = format!(
        "Export or remove the copies that this lists: kubectl -n {} exec <pod> -c {CONTAINER} -- /myelin set-aside list -c {CONFIG_PATH}",
        observed.identity.namespace
    );
    condition(
        observed,
        (ConditionType::CopiesReviewed, Reason::CopySetAside),
        &copies.take(NAMES_MAX).collect::<Vec<_>>(),
        (problem, &remedy),
    )
}

fn condition(
    observed: &Observed<'_>,
    (type_, reason): (ConditionType, Reason),
    pods: &[String],
    (problem, remedy): (&str, &str),
) -> Option<Finding> {
    if !pods.is_empty() {
        return Some(finding(type_, false, reason, format!("{}: {problem}. {remedy}", pods.join(", "))));
    }
    observed.previous(type_)?;
    let servers = &observed.live.servers;
    Some(if !servers.is_empty() && servers.iter().all(|server| server.faults().is_some()) {
        finding(type_, true, Reason::Healthy, "no server reports this fault")
    } else {
        finding(type_, Status::Unknown, Reason::Unknown, "not every server has reported")
    })
}

fn reports<'a>(observed: &'a Observed<'_>) -> impl Iterator<Item = (&'a str, &'a ServerFaults)> {
    observed.live.servers.iter().filter_map(|server| Some((server.pod.as_str(), server.faults()?)))
}
