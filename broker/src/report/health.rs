//! `/healthz`: whether the server accepts clients, its route pools are complete, and its JetStream replicas are writable
//! and current.
//!
//! A stream that lost data but still works does not fail the check. It is listed with `details=true`.

use std::collections::HashMap;

use api::monitor::{HealthError, HealthErrorKind, HealthStatus, HealthzOptions, JetStreamFault};
use engine::{Engine, Fault, Progress, Report};
use store::disk::Failure;

use super::cluster;
use crate::base::{Life, clock};
use crate::bus::leafnodes::RemoteState;
use crate::report::Reporter;

/// Whether the check waits for the shards, and so needs a blocking thread.
pub fn may_block(reporter: &Reporter, options: &HealthzOptions) -> bool {
    let is_shallow =
        options.js_server_only || options.js_enabled_only || options.js_enabled || options.js_meta_only;
    !is_shallow && reporter.engine().is_some_and(|engine| engine.config().clustered)
}

/// Runs a health check.
pub fn healthz(reporter: &Reporter, options: &HealthzOptions) -> HealthStatus {
    let mut status = server(reporter, options);
    let mut add = |error: String, fails: bool| {
        let kind = HealthErrorKind::Connection;
        if fails && status.status_code == 200 {
            let errors = std::mem::take(&mut status.errors);
            status = HealthStatus::failed(503, kind, error, options.details);
            status.errors.extend(errors);
        } else if options.details {
            status.errors.push(HealthError { kind, error, ..HealthError::default() });
        }
    };
    if options.leaf_remotes_connected {
        for remote in reporter.bus.leafnodes.remotes().iter().filter(|remote| remote.down_since.is_some()) {
            let RemoteState { address, account, .. } = remote;
            add(format!("leafnode remote {address} of account {account:?} is not connected"), true);
        }
    }
    // Only on request, because a restart renews no JWT, and connected clients still work.
    if options.operators_valid
        && let Err(error) = reporter.bus.options().trust.check_period(None, clock::unix_seconds())
    {
        add(error, true);
    }
    // Probes use the narrower checks, and must not take both ends of a route out of service.
    let is_narrow =
        options.js_server_only || options.js_enabled_only || options.js_enabled || options.js_meta_only;
    if !is_narrow && options.account.is_empty() {
        for pool in reporter.route_service.incomplete_pools() {
            add(pool.to_string(), pool.is_unhealthy());
        }
    }
    status
}

/// Checks everything but the links to other servers.
fn server(reporter: &Reporter, options: &HealthzOptions) -> HealthStatus {
    if let Some(status) = basics(reporter.bus.life(), reporter.recovery(), options) {
        return status;
    }
    // Liveness probes use the shallow checks.
    let is_shallow = options.js_server_only || options.js_enabled_only || options.js_enabled;
    if is_shallow && let Some(reason) = reporter.engine().and_then(|engine| engine.health().restart_reason())
    {
        let text = format!("JetStream needs a restart: {reason}");
        return HealthStatus::failed(503, HealthErrorKind::JetStream, text, options.details);
    }
    if options.js_server_only || !reporter.bus.options().jetstream.enabled {
        return HealthStatus::ok();
    }
    let Some(engine) = reporter.engine() else {
        return HealthStatus::of_jetstream(&[JetStreamFault::NotEnabled], options.details);
    };
    if options.js_enabled_only || options.js_enabled {
        return HealthStatus::ok();
    }
    if !options.js_meta_only && is_expired(reporter, &options.account) {
        let fault = JetStreamFault::AccountExpired { account: &options.account };
        return HealthStatus::of_jetstream(&[fault], options.details);
    }
    let is_selected =
        |account: &str, stream: &str| selects(&options.account, account) && selects(&options.stream, stream);
    if !options.js_meta_only && engine.health().find_recovering(is_selected).is_some() {
        let text = engine.health().progress().to_string();
        return HealthStatus::failed(503, HealthErrorKind::JetStream, text, options.details);
    }
    streams(engine, options)
}

fn is_expired(reporter: &Reporter, account: &str) -> bool {
    let entry = reporter.bus.accounts.entry(account);
    entry.is_some_and(|own| {
        own.spec.jwt.as_ref().is_some_and(|jwt| jwt.claims.is_expired(clock::unix_seconds()))
    })
}

/// Checks the request and the lifecycle state. `None` if both are fine.
fn basics(life: Life, recovery: Option<Progress>, options: &HealthzOptions) -> Option<HealthStatus> {
    if let Some(contradiction) = options.contradiction() {
        return Some(contradiction);
    }
    let text = match (life, recovery) {
        (Life::Running, _) => return None,
        (Life::LameDuck, _) => "not ready for connections: the server is in lame duck mode",
        (Life::Starting, Some(progress)) if progress != Progress::Done && !options.js_server_only => {
            let kind = HealthErrorKind::JetStream;
            return Some(HealthStatus::failed(503, kind, progress.to_string(), options.details));
        }
        (Life::Starting, _) => "not ready for connections: the server is starting",
        (Life::Stopping, _) => "not ready for connections: the server is stopping",
    };
    Some(HealthStatus::failed(500, HealthErrorKind::Connection, text, options.details))
}

fn streams(engine: &Engine, options: &HealthzOptions) -> HealthStatus {
    let mut faults = Vec::new();
    let stall = engine.wal_stats().stall.lock().clone();
    if let Some(reason) = engine.wal_stats().failure.get().or(stall.as_ref()) {
        faults.push(JetStreamFault::MetaUnwritable { reason });
    }
    let (view, clustered) = (engine.cluster(), engine.config().clustered);
    if clustered && (view.meta_leader.is_none() || view.is_fenced) {
        faults.push(JetStreamFault::MetaLeaderless);
    } else if clustered && view.meta.problem.is_some() {
        faults.push(JetStreamFault::MetaBehind);
    }
    let reports = if options.js_meta_only { Vec::new() } else { engine.health().faults() };
    if !options.js_meta_only {
        faults.extend(missing(engine, options));
    }
    let (damage, ill): (Vec<_>, Vec<_>) = reports
        .iter()
        .filter(|report| concerns(report, options))
        .partition(|report| matches!(report.fault, Fault::Damaged(_)));
    faults.extend(ill.into_iter().filter_map(fault));
    let checks_replicas = clustered && !options.js_meta_only && (faults.is_empty() || options.details);
    let behind = if checks_replicas { replicas_behind(engine, options) } else { Vec::new() };
    faults.extend(behind.iter().map(|(account, stream, reason)| JetStreamFault::StreamBehind {
        account,
        stream,
        reason,
    }));
    let mut status = HealthStatus::of_jetstream(&faults, options.details);
    if options.details {
        status.errors.extend(damage.into_iter().map(damaged));
        status.errors.extend(set_aside(engine, options));
        status.errors.extend(view.problems.iter().chain(&view.warnings).map(|problem| HealthError {
            kind: HealthErrorKind::JetStream,
            error: problem.clone(),
            ..HealthError::default()
        }));
    } else if let (Some(JetStreamFault::MetaLeaderless), Some(problem)) =
        (faults.first(), view.problems.first())
    {
        status.error = format!("{}: {problem}", status.error);
    }
    status
}

/// Account, stream and reason for each selected replica that is assigned to this server but is not current.
fn replicas_behind(engine: &Engine, options: &HealthzOptions) -> Vec<(String, String, &'static str)> {
    // Assignments are read first, so that a stream created during the check is not reported as missing.
    let accounts = engine.directory().accounts();
    let assigned: Vec<_> = accounts
        .iter()
        .filter(|account| selects(&options.account, &account.name))
        .map(|account| (&*account.name, account.sorted()))
        .collect();
    let groups = cluster::groups(engine);
    let absent = if groups.is_ok() { "stream not found" } else { "shard did not answer in time" };
    let problems: HashMap<_, _> =
        groups.iter().flatten().map(|group| ((&*group.account, &*group.stream), group.problem)).collect();
    let mut behind = Vec::new();
    for (account, streams) in &assigned {
        for stream in
            streams.iter().filter(|stream| stream.is_local() && selects(&options.stream, &stream.name))
        {
            let problem = problems.get(&(*account, &*stream.name)).copied().unwrap_or(Some(absent));
            behind.extend(problem.map(|reason| ((*account).to_owned(), stream.name.to_string(), reason)));
        }
    }
    behind
}

fn selects(filter: &str, name: &str) -> bool {
    filter.is_empty() || name.is_empty() || filter == name
}

/// The requested account, stream or consumer, if it is not on this server.
fn missing<'a>(engine: &Engine, options: &'a HealthzOptions) -> Option<JetStreamFault<'a>> {
    let HealthzOptions { account, stream, consumer, .. } = options;
    if account.is_empty() {
        return None;
    }
    let Some(entry) = engine.directory().account(account) else {
        return Some(JetStreamFault::AccountMissing { account });
    };
    if stream.is_empty() {
        return None;
    }
    let Some(found) = entry.stream(stream.as_bytes()).filter(|stream| stream.is_local()) else {
        return Some(JetStreamFault::StreamMissing { account, stream });
    };
    let is_there = consumer.is_empty() || engine.hosts_consumer(&found, consumer);
    (!is_there).then_some(JetStreamFault::ConsumerMissing { account, stream, consumer })
}

/// Whether the request selects this report. Reports about the WAL are always selected.
fn concerns(Report { account, stream, .. }: &Report, options: &HealthzOptions) -> bool {
    selects(&options.account, account) && selects(&options.stream, stream)
}

fn fault(Report { account, stream, fault }: &Report) -> Option<JetStreamFault<'_>> {
    match fault {
        Fault::Lost(_) => Some(JetStreamFault::StreamLost { account, stream }),
        Fault::Failed(Failure { reason, .. }) => {
            Some(JetStreamFault::StreamUnwritable { account, stream, reason })
        }
        Fault::Quarantined(reason) => Some(JetStreamFault::StreamQuarantined { account, stream, reason }),
        Fault::Damaged(_) => None,
    }
}

/// The selected copies that were set aside.
fn set_aside(engine: &Engine, options: &HealthzOptions) -> impl Iterator<Item = HealthError> {
    let copies = if options.js_meta_only { Vec::new() } else { engine.set_aside() };
    let selected = copies
        .into_iter()
        .filter(|own| selects(&options.account, &own.account) && selects(&options.stream, &own.stream));
    selected.map(|copy| HealthError {
        kind: HealthErrorKind::Stream,
        error: copy.to_string(),
        account: copy.account,
        stream: copy.stream,
        consumer: String::new(),
    })
}

fn damaged(report: &Report) -> HealthError {
    let Report { account, stream, .. } = report;
    let kind = if stream.is_empty() { HealthErrorKind::JetStream } else { HealthErrorKind::Stream };
    HealthError {
        kind,
        account: account.to_string(),
        stream: stream.to_string(),
        consumer: String::new(),
        error: report.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code(life: Life, recovery: Option<Progress>, options: &HealthzOptions) -> u16 {
        basics(life, recovery, options).map_or(200, |status| status.status_code)
    }

    #[test]
    fn only_a_server_that_serves_is_healthy() {
        let options = HealthzOptions::default();
        for (life, expected) in
            [(Life::Starting, 500), (Life::Running, 200), (Life::LameDuck, 500), (Life::Stopping, 500)]
        {
            assert_eq!(code(life, None, &options), expected, "{life:?}");
        }
    }

    #[test]
    fn a_server_that_recovers_says_how_far_it_is() {
        let mut options = HealthzOptions::default();
        let progress = Some(Progress::Streams(3, 70));
        let status = basics(Life::Starting, progress, &options).unwrap();
        assert_eq!(
            (status.status_code, status.error.as_str()),
            (503, "JetStream is still recovering: 3 of 70 streams")
        );
        assert_eq!(code(Life::Starting, Some(Progress::Done), &options), 500);
        options.js_server_only = true;
        assert_eq!(code(Life::Starting, progress, &options), 500);
    }

    #[test]
    fn a_question_without_sense_is_refused_first() {
        let options = HealthzOptions { stream: "s".to_owned(), ..HealthzOptions::default() };
        assert_eq!(code(Life::Starting, Some(Progress::Log), &options), 400);
    }

    #[test]
    fn reports_are_filtered_by_account_and_stream() {
        let report = |account: &str, stream: &str| -> Report {
            Report::new(account, stream, Fault::Damaged(store::stream::Damage::somewhere("x".to_owned())))
        };
        let options = HealthzOptions { account: "A".to_owned(), ..HealthzOptions::default() };
        assert!(concerns(&report("A", "S"), &options) && !concerns(&report("B", "S"), &options));
        assert!(concerns(&report("", ""), &options));
        let options = HealthzOptions { stream: "S".to_owned(), ..options };
        assert!(concerns(&report("A", "S"), &options) && !concerns(&report("A", "T"), &options));
        assert_eq!(damaged(&report("", "")).error, "JetStream WAL is damaged: x");
        assert_eq!(damaged(&report("A", "S")).error, "JetStream stream 'A > S' is damaged: x");
    }
}
