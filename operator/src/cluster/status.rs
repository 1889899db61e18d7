//! Builds a NatsCluster's status from what was observed and done. Pure, apart from the metrics.

use std::collections::{BTreeMap, BTreeSet};

use crd::NatsClusterStatus;
use crd::annotation::RECONCILE_AT;
use crd::conditions::{self, ConditionType, Finding, Reason, Status};
use crd::nats_account::Key;
use crd::nats_cluster::status as report;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::backup::{bootstrap, health};
use super::membership::changes::Change;
use super::membership::{outage, upgrade};
use super::observed::Observed;
use super::outcome::Outcome;
use super::rollout::plan::Step;
use super::storage::losses;
use super::{links, pki, rebalance, storage, workload};
use crate::kubernetes::renames;
use crate::live::server::{Server, count};
use crate::metrics::Metrics;
use crate::nats::system::JetStreamReport;
use crate::objects::{files, services};
use crate::settings::Settings;

/// The most servers in a status: twice the largest cluster, to allow for a scale-down.
const SERVERS_MAX: usize = 70;
/// The most entries in other lists.
const LIST_MAX: usize = 35;
/// A count is updated only when it changes by more than one part in this many, to limit status writes.
const NOISE: i64 = 20;

/// Usage is rounded down to this fraction of the limit, to limit status writes.
const STEPS: i64 = 100;

/// The status after a reconcile, and the conditions that changed.
#[must_use]
pub fn build(
    observed: &Observed<'_>,
    outcome: &Outcome,
    settings: &Settings,
) -> (NatsClusterStatus, Vec<Finding>) {
    let image = &workload::image(observed.cluster, settings);
    let old = observed.cluster.status.clone().unwrap_or_default();
    let generation = observed.cluster.metadata.generation.unwrap_or_default();
    let certificates = pki::conditions::certificates(observed);
    let mut findings = super::conditions::findings(observed, outcome, &certificates);
    let mistake =
        storage::conditions::mistake(observed).or_else(|| workload::network::mistake(observed, settings));
    findings.extend(conditions::plausibility(&old.conditions, mistake));
    renames::defer_stall(settings, observed.cluster, (&old.conditions, &mut findings), observed.now);
    let (links, connected) = links::status::assess(&observed.remotes, &observed.live.servers);
    if !observed.remotes.is_empty() || conditions::find(&old.conditions, connected.type_).is_some() {
        findings.push(connected);
    }
    let (mut volumes, data_lost) = losses::assess(observed);
    volumes.truncate(SERVERS_MAX);
    findings.extend(data_lost);
    let (backup, backup_healthy) = health::assess(observed).unzip();
    findings.extend(backup_healthy);
    let mut conditions = old.conditions.clone();
    conditions.retain(|it| backup.is_some() || it.type_ != ConditionType::BackupHealthy.as_str());
    let now = Time(observed.now);
    let transitions = conditions::merge(&mut conditions, &findings, generation, &now);
    let servers = observed.live.servers.iter().take(SERVERS_MAX);
    let phase = super::conditions::phase(observed, &findings);
    let status = NatsClusterStatus {
        observed_generation: Some(generation),
        replicas: count(&observed.live.servers, |_| true),
        ready_replicas: count(&observed.live.servers, Server::is_ready),
        selector: observed.identity.selector_text(),
        cluster_name: observed.cluster.cluster_name().to_owned(),
        version: versions(&observed.live.servers),
        image: images(&observed.live.servers, image),
        endpoints: Some(endpoints(observed)),
        rollout: rollout(observed, outcome, &old),
        scaling: scaling(observed, outcome, &old),
        config: config(observed, outcome, &findings, &old),
        message: super::conditions::message(&findings, &phase),
        phase,
        meta_group: match &observed.raft {
            Some(health) => Some(outage::meta_group_status(observed, health)),
            // The volumes outlive a period without JetStream, so the record of their cluster does too.
            None => old.meta_group.clone().filter(|_| observed.cluster.jetstream().is_none()),
        },
        rebalance: Some(rebalance::status(observed, outcome.rebalance)),
        upgrade: upgrade::status(&observed.live.servers),
        backup,
        bootstrap: bootstrap::status(observed, outcome.bootstrap.as_ref()),
        jetstream: jetstream(observed, &observed.live.servers),
        retained: super::inventory::retained(observed, None, &old.retained),
        unreplicated_streams: super::inventory::unreplicated(observed, &old.unreplicated_streams),
        volumes,
        certificates,
        ca_rotation: pki::ca::step(observed).map(|step| step.as_str().to_owned()),
        accounts: outcome.tenancy.accounts.clone().unwrap_or_else(|| old.accounts.clone()),
        last_handled_reconcile_at: observed.cluster.annotation(RECONCILE_AT).map(str::to_owned),
        conditions,
        links,
        servers: servers.map(|it| server(observed, it, &old)).collect(),
    };
    (status, transitions)
}

/// Whether no operation needs an early requeue.
#[must_use]
pub fn is_settled(status: &NatsClusterStatus) -> bool {
    let holds = |type_: ConditionType, wanted: &str| {
        conditions::find(&status.conditions, type_).is_some_and(|condition| condition.status == wanted)
    };
    let jetstream = conditions::reason(&status.conditions, ConditionType::JetStreamHealthy);
    holds(ConditionType::Progressing, "False")
        && holds(ConditionType::ConfigApplied, "True")
        && jetstream != Some(Reason::CatchingUp)
        && (status.replicas == 0 || status.bootstrap.as_ref().is_none_or(|it| it.phase.is_final()))
}

/// Updates the cluster's gauges from its status.
pub fn record_metrics(metrics: &Metrics, observed: &Observed<'_>, status: &NatsClusterStatus) {
    let (namespace, name) = (&observed.identity.namespace, &observed.identity.name);
    let ready = conditions::find(&status.conditions, ConditionType::Ready)
        .is_some_and(|condition| condition.status == "True");
    metrics.ready.with_label_values(&["NatsCluster", namespace, name]).set(i64::from(ready));
    let waiting = status.rollout.as_ref().and_then(|rollout| rollout.since.as_ref());
    let waiting = waiting.map_or(0.0, |since| observed.now.duration_since(since.0).as_secs_f64());
    metrics.rollout_seconds.with_label_values(&[namespace, name]).set(waiting);
    for certificate in &status.certificates {
        let (Some(start), Some(end)) = (&certificate.not_before, &certificate.not_after) else { continue };
        for (gauge, from) in
            [(&metrics.certificate_seconds, observed.now), (&metrics.certificate_lifetime, start.0)]
        {
            gauge
                .with_label_values(&[namespace, name, &certificate.listener])
                .set(end.0.duration_since(from).as_secs_f64());
        }
    }
}

fn server(observed: &Observed<'_>, server: &Server, old: &NatsClusterStatus) -> report::Server {
    let name = format!("{}{}", observed.cluster.spec.server_name_prefix, server.pod);
    let before = old.servers.iter().find(|before| before.name == name);
    let answer = server.report.as_ref();
    let number = |fresh: Option<i64>, before: Option<i64>| match (fresh, before) {
        (Some(fresh), Some(before)) if (fresh - before).abs() * NOISE <= before => Some(before),
        (fresh, _) => fresh,
    };
    report::Server {
        ordinal: server.ordinal,
        pod: server.pod.clone(),
        node: server.node.clone(),
        zone: server.zone.clone(),
        last_oom_kill: server.oom_killed.map(Time),
        server_id: answer.map(|report| report.server_id.clone()),
        version: answer.map(|report| report.version.clone()),
        ready: server.is_ready(),
        lame_duck: server.stopping,
        start_time: server.started.map(Time),
        config_hash: server.config_hash().map(str::to_owned),
        connections: number(answer.map(|report| report.connections), before.and_then(|b| b.connections)),
        routes: number(answer.map(|report| report.routes), before.and_then(|b| b.routes)),
        name,
    }
}

fn versions(servers: &[Server]) -> report::Versions {
    let mut running: BTreeMap<String, i32> = BTreeMap::new();
    for report in servers.iter().filter_map(|server| server.report.as_ref()) {
        *running.entry(report.version.clone()).or_default() += 1;
    }
    let current = running.keys().cloned().collect::<Vec<_>>().join(",");
    report::Versions { current, running }
}

fn images(servers: &[Server], desired: &str) -> report::Images {
    let running: BTreeSet<&String> =
        servers.iter().filter(|server| server.is_ready()).map(|server| &server.image).collect();
    report::Images {
        desired: desired.to_owned(),
        running: running.into_iter().take(LIST_MAX).cloned().collect(),
    }
}

fn endpoints(observed: &Observed<'_>) -> report::Endpoints {
    let (identity, spec) = (observed.identity, &observed.cluster.spec);
    let scheme = if spec.clients.tls.is_some() { "tls" } else { "nats" };
    let ingress = observed
        .live
        .service
        .as_ref()
        .and_then(|service| service.status.as_ref())
        .and_then(|status| status.load_balancer.as_ref())
        .and_then(|balancer| balancer.ingress.as_ref());
    let servers = spec.external_access.iter().flat_map(|external| {
        (0..spec.replicas).map(|ordinal| format!("{}.{}", identity.pod(ordinal), external.domain))
    });
    let external = ingress
        .into_iter()
        .flatten()
        .filter_map(|entry| entry.hostname.as_ref().or(entry.ip.as_ref()))
        .take(16)
        .cloned()
        .chain(servers)
        .map(|host| url(scheme, &host, spec.clients.port))
        .collect();
    let listener = |name: &str, (plain, encrypted): (&str, &str)| {
        let port = services::dedicated(observed.cluster).find(|it| it.name == name)?.port;
        let scheme =
            if files::sources(observed.cluster).any(|(it, _)| it == name) { encrypted } else { plain };
        Some(url(scheme, &services::listener_host(&Key::of(observed.cluster), name), port))
    };
    report::Endpoints {
        gateway: listener(files::GATEWAY, ("nats", "tls")),
        leafnodes: listener(files::LEAFNODES, ("nats-leaf", "tls")),
        mqtt: listener(files::MQTT, ("mqtt", "mqtts")),
        client: observed.cluster.client_url(),
        websocket: spec.websocket.as_ref().map(|websocket| {
            let scheme = if websocket.tls.is_some() { "wss" } else { "ws" };
            url(scheme, &observed.cluster.service_host(), websocket.port)
        }),
        monitoring: format!(
            "http://{}.{}.svc:{}",
            identity.headless(),
            identity.namespace,
            spec.monitoring.port
        ),
        external,
    }
}

fn url(scheme: &str, host: &str, port: i32) -> String {
    if host.contains(':') {
        format!("{scheme}://[{host}]:{port}")
    } else {
        format!("{scheme}://{host}:{port}")
    }
}

fn rollout(observed: &Observed<'_>, outcome: &Outcome, old: &NatsClusterStatus) -> Option<report::Rollout> {
    if outcome.error.is_some() {
        return old.rollout.clone();
    }
    let revision = outcome.workload.revision.clone()?;
    let step = outcome.rollout.as_ref()?;
    let updated = count(&observed.live.servers, |server| server.revision == revision);
    // Starting a new cluster is not a rollout.
    let outdated = observed.live.servers.iter().any(|server| server.revision != revision);
    if !outdated && old.rollout.is_none() {
        return None;
    }
    let before = old.rollout.as_ref().filter(|before| before.revision == revision);
    let since = before.and_then(|before| before.since.clone()).or(Some(Time(observed.now)));
    let base = report::Rollout { updated, since, revision, ..report::Rollout::default() };
    match step {
        Step::Done => None,
        Step::Restart { pod, .. } => Some(report::Rollout { current: Some(pod.clone()), ..base }),
        Step::Wait { waiting_for } => Some(report::Rollout {
            current: before.and_then(|before| before.current.clone()),
            waiting_for: Some(waiting_for.clone()),
            ..base
        }),
        Step::Approve { pod } => Some(report::Rollout {
            waiting_for: Some(format!("the annotation {}: {pod}", crd::annotation::FORCE_ROLLOUT)),
            ..base
        }),
        Step::Stalled { pod, problem } => {
            Some(report::Rollout { current: Some(pod.clone()), last_error: Some(problem.clone()), ..base })
        }
    }
}

fn scaling(observed: &Observed<'_>, outcome: &Outcome, old: &NatsClusterStatus) -> Option<report::Scaling> {
    let to = observed.cluster.desired_replicas();
    // Before there was a StatefulSet the cluster is being created, not scaled.
    let current = observed.live.replicas()?;
    let remaining_streams = match &outcome.membership.change {
        Some(Change::Evacuate { remaining, .. }) => i64::try_from(*remaining).ok(),
        _ => None,
    };
    let leaving = outcome.membership.leaving.clone();
    let leaving = leaving.or_else(|| remaining_streams.map(|_| observed.identity.pod(current - 1)));
    let before = old.scaling.as_ref().filter(|before| before.to == to);
    let under_way = current != to || leaving.is_some();
    let growing = before.is_some() && count(&observed.live.servers, Server::is_ready) < to;
    (under_way || growing).then(|| report::Scaling {
        from: before.map_or(current, |before| before.from),
        to,
        leaving,
        remaining_streams,
    })
}

fn config(
    observed: &Observed<'_>,
    outcome: &Outcome,
    findings: &[Finding],
    old: &NatsClusterStatus,
) -> Option<report::ConfigStatus> {
    let before = old.config.clone();
    let Some(wanted) = &outcome.config.wanted else {
        return before;
    };
    let before = before.unwrap_or_default();
    let applied = findings
        .iter()
        .any(|finding| finding.type_ == ConditionType::ConfigApplied && finding.status == Status::True);
    let is_confirmed = applied && outcome.config.is_confirmed(&observed.live.servers);
    let restart_fields = match (applied, wanted.restart_fields.is_empty()) {
        (true, _) => Vec::new(),
        (false, false) => wanted.restart_fields.clone(),
        (false, true) => before.restart_fields,
    };
    let pending_since = match applied {
        true => None,
        false => before.pending_since.filter(|_| before.hash == wanted.hash).or(Some(Time(observed.now))),
    };
    Some(report::ConfigStatus {
        hash: wanted.hash.clone(),
        applied_hash: if is_confirmed { Some(wanted.hash.clone()) } else { before.applied_hash },
        restart_fields,
        last_reload: if outcome.config.reloaded { Some(Time(observed.now)) } else { before.last_reload },
        last_reload_error: match &outcome.config.refused {
            Some((pod, text)) => Some(format!("{pod}: {text}")),
            None if applied => None,
            None => before.last_reload_error,
        },
        pending_since,
        encrypted: Some(
            before.encrypted == Some(true)
                || observed.cluster.jetstream().is_some_and(|own| own.encryption.is_some()),
        ),
    })
}

/// The usage of all servers; `None` without JetStream. Keeps the old values while no server answers.
fn jetstream(observed: &Observed<'_>, servers: &[Server]) -> Option<report::JetStreamStatus> {
    observed.cluster.jetstream()?;
    let answers: Vec<&JetStreamReport> = servers
        .iter()
        .filter_map(|server| server.report.as_ref().and_then(|report| report.jetstream.as_ref()))
        .collect();
    if answers.is_empty() {
        return observed.cluster.status.as_ref().and_then(|status| status.jetstream.clone());
    }
    let mut sum = report::JetStreamStatus::default();
    for answer in answers {
        // A replicated stream is counted once, on its leader.
        if answer.meta.as_ref().is_some_and(|meta| meta.cluster_size > 1) {
            for group in answer.groups.iter().flatten() {
                sum.streams += 1;
                sum.consumers += group.consumers;
            }
        } else {
            sum.streams += answer.streams;
            sum.consumers += answer.consumers;
        }
        for (usage, (used, limit)) in [(&mut sum.storage, answer.storage), (&mut sum.memory, answer.memory)] {
            let step = (limit / STEPS).max(1);
            usage.used += used / step * step;
            usage.limit += limit;
        }
    }
    Some(sum)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ipv6_address_is_bracketed_in_a_url() {
        assert_eq!(url("tls", "2001:db8::1", 4222), "tls://[2001:db8::1]:4222");
        assert_eq!(url("nats", "192.0.2.1", 4222), "nats://192.0.2.1:4222");
    }
}
