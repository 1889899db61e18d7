//! Restores `spec.bootstrap` into a new cluster, and with `fromNewest` again after the loss of all volumes.
//!
//! Until the status says that it has completed or was skipped, the client Services and the JetStream resources wait.

use api::jetstream::backup::Restore;
use crd::NatsCluster;
use crd::annotation::RECONCILE_AT;
use crd::conditions::{ConditionType, Finding, Reason, finding};
use crd::nats_backup::Phase;
use crd::nats_restore::{Progress, Selection};

use crate::cluster::observed::Observed;
use crate::context::Context;
use crate::error::Error;
use crate::live::server::{Server, count};
use crate::nats::backup;
use crate::restore::REPEAT_PREFIX;
use crate::{digest, restore};

const FORMING: &str = "waiting for all servers";

/// The next step of a bootstrap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The id of an unfinished restore that the spec no longer asks for.
    cancel: Option<String>,
    /// The progress before the request; `None` without `spec.bootstrap`.
    progress: Option<Progress>,
    request: Option<Restore>,
}

/// Plans the next step. `is_configured` says whether the servers run the wanted image and configuration.
#[must_use]
pub fn plan(observed: &Observed<'_>, is_configured: bool) -> Plan {
    let (cluster, now) = (observed.cluster, observed.now);
    let Some((bootstrap, mut progress)) = cluster.spec.bootstrap.as_ref().zip(status(observed, None)) else {
        return Plan { cancel: unfinished(cluster), ..Plan::default() };
    };
    if !cluster.is_bootstrapping() || on_other_store(observed).is_some() {
        return Plan { progress: Some(progress), ..Plan::default() };
    }
    // The spec's selection was meant for the first day, and is stale by now.
    let is_repeat = progress.id.starts_with(REPEAT_PREFIX);
    let selection = if is_repeat { &Selection::default() } else { &bootstrap.restore };
    let id = if is_repeat { progress.id.clone() } else { id(&observed.identity.uid, selection) };
    let cancel = unfinished(cluster).filter(|old| *old != id);
    if progress.id != id {
        progress = Progress { id, ..Progress::default() };
    }
    let mut request = None;
    if let Some(object) = older_storage(observed) {
        let message =
            format!("{object} is older than this NatsCluster, so it may hold streams: use a NatsRestore");
        progress = restore::noted(&progress, Phase::Skipped, message, now);
    } else if progress.phase == Phase::Pending && !(is_configured && is_formed(observed)) {
        progress = restore::noted(&progress, Phase::Pending, FORMING.to_owned(), now);
    } else if is_repeat && !matches!(observed.backup, Some(Ok(_))) {
        tracing::debug!(
            "the servers have not identified their store, which may be a lost one that has returned"
        );
    } else if !progress.phase.is_final() {
        match restore::request(selection, &progress, now) {
            Ok(next) => request = Some(Restore { bootstrap: true, newest: bootstrap.from_newest, ..next }),
            Err(message) => progress = restore::noted(&progress, Phase::Failed, message, now),
        }
    }
    Plan { cancel, progress: Some(progress), request }
}

/// Sends the planned requests, and returns the new progress. A request without an answer is repeated by the next
/// reconcile.
///
/// # Errors
/// If a certificate is invalid, or a test stopped the operator.
pub async fn apply(
    context: &Context,
    observed: &Observed<'_>,
    plan: Plan,
) -> Result<Option<Progress>, Error> {
    if plan.cancel.is_none() && plan.request.is_none() {
        return Ok(plan.progress);
    }
    let Some(target) = observed.access()?.and_then(|access| access.target(observed.informed_server()?))
    else {
        return Ok(plan.progress);
    };
    context.writer.checkpoint()?;
    if let Some(id) = &plan.cancel
        && let Err(error) = backup::restore(&target, &restore::cancellation(id)).await
    {
        tracing::info!(cluster = observed.identity.name, %error, "failed to cancel a restore; it stops within five minutes");
    }
    let Some((request, old)) = plan.request.as_ref().zip(plan.progress.as_ref()) else {
        return Ok(plan.progress);
    };
    Ok(Some(match backup::restore(&target, request).await {
        Ok(answer) => restore::answered(old, answer, observed.now),
        Err(error) => restore::noted(old, old.phase, error.public(), observed.now),
    }))
}

/// The value of `status.bootstrap`, given the `progress` of a reconcile that got that far.
#[must_use]
pub fn status(observed: &Observed<'_>, progress: Option<&Progress>) -> Option<Progress> {
    let cluster = observed.cluster;
    cluster.spec.bootstrap.as_ref()?;
    let first = || match cluster.is_bootstrapping() {
        true => Progress::default(),
        false => Progress {
            phase: Phase::Skipped,
            message: "the cluster ran before spec.bootstrap was set: use a NatsRestore".to_owned(),
            ..Progress::default()
        },
    };
    Some(
        on_other_store(observed)
            .or_else(|| progress.cloned())
            .or_else(|| stored(cluster))
            .unwrap_or_else(first),
    )
}

/// With `fromNewest`, the progress after the cluster id has changed: `Pending` for new volumes, and `Skipped` for lost
/// ones that have returned.
fn on_other_store(observed: &Observed<'_>) -> Option<Progress> {
    let (cluster, info) = (observed.cluster, observed.backup.as_ref()?.as_ref().ok()?);
    let status = cluster.status.as_ref()?;
    let (old, backup) = status.bootstrap.as_ref().zip(status.backup.as_ref())?;
    // A first bootstrap has had no clients, so it just continues.
    let is_first = cluster.is_bootstrapping() && !old.id.starts_with(REPEAT_PREFIX);
    if is_first || !restore::follows_newest(cluster) || !restore::has_other_store(cluster, info) {
        return None;
    }
    let mut known = backup.former_cluster_ids.iter().chain([&old.source_cluster_id]);
    if known.any(|id| restore::is_same_store(id, &info.cluster_id)) {
        let message = format!("the volumes of JetStream cluster {} have returned", info.cluster_id);
        return Some(restore::noted(old, Phase::Skipped, message, observed.now));
    }
    // The newest directory may be that of an empty store which ran while the operator was down.
    let source_cluster_id = match &backup.cluster_id {
        _ if cluster.is_bootstrapping() && old.streams_done == 0 => old.source_cluster_id.clone(),
        Some(lost) if backup.recoverable_until.is_some() => lost.clone(),
        _ => String::new(),
    };
    Some(Progress {
        id: format!("{REPEAT_PREFIX}{}", info.cluster_id),
        source_cluster_id,
        ..Progress::default()
    })
}

/// The progress in the status. A failed one is pending again once the user asks for a retry.
fn stored(cluster: &NatsCluster) -> Option<Progress> {
    let progress = cluster.status.as_ref()?.bootstrap.clone()?;
    Some(match progress.phase == Phase::Failed && is_retry_requested(cluster) {
        false => progress,
        true if progress.streams_done == 0 => Progress { id: progress.id, ..Progress::default() },
        // The remaining streams get the same time and source.
        true => Progress { phase: Phase::Pending, message: String::new(), ..progress },
    })
}

/// `Ready=False` during a bootstrap, including the reconciles that see it become due and complete.
#[must_use]
pub fn not_ready(observed: &Observed<'_>, progress: Option<&Progress>) -> Option<Finding> {
    let is_due = |it: &Progress| observed.cluster.is_bootstrapping() || it.phase == Phase::Pending;
    let (_, message) = restore::describe(&status(observed, progress).filter(is_due)?);
    Some(finding(ConditionType::Ready, false, Reason::Restoring, format!("bootstrap.restore: {message}")))
}

/// `Stalled`, if the bootstrap needs the user.
#[must_use]
pub fn stalled(observed: &Observed<'_>, progress: Option<&Progress>) -> Option<Finding> {
    let progress = status(observed, progress)?;
    let is_stuck = !progress.message.is_empty()
        && progress.current.is_empty()
        && progress.updated_at.as_ref().is_some_and(|time| observed.is_overdue(time.0));
    let remedy = match progress.phase {
        Phase::Failed => format!("to try again, change the spec or the annotation {RECONCILE_AT}"),
        Phase::Waiting if progress.id.starts_with(REPEAT_PREFIX) => {
            "an application has recreated the stream, so first stop that application and copy the new messages"
                .to_owned()
        }
        Phase::Waiting => {
            "there is no client Service yet, so connect with kubectl port-forward to a pod".to_owned()
        }
        Phase::Pending if is_stuck && progress.message != FORMING => {
            "it starts once that is corrected".to_owned()
        }
        Phase::Running if is_stuck => {
            "it continues once that is corrected. If an account is missing, set the \
                                       accountName of its NatsAccount to the name in the backup"
                .to_owned()
        }
        _ => return None,
    };
    let (reason, message) = restore::describe(&progress);
    let message =
        format!("bootstrap.restore: {message}; {remedy}; to go on without it, remove spec.bootstrap");
    Some(finding(ConditionType::Stalled, true, reason, message))
}

/// Another selection is another restore, so streams of an earlier one do not count as restored.
fn id(uid: &str, selection: &Selection) -> String {
    format!("{uid}-{}", digest::hash(&[&serde_json::json!(selection).to_string()]))
}

fn unfinished(cluster: &NatsCluster) -> Option<String> {
    let progress = cluster.status.as_ref()?.bootstrap.as_ref()?;
    matches!(progress.phase, Phase::Running | Phase::Waiting).then(|| progress.id.clone())
}

fn is_retry_requested(cluster: &NatsCluster) -> bool {
    cluster.status.as_ref().is_some_and(|status| {
        status.observed_generation != cluster.metadata.generation
            || status.last_handled_reconcile_at.as_deref() != cluster.annotation(RECONCILE_AT)
    })
}

/// Restored streams need all servers for their replicas.
fn is_formed(observed: &Observed<'_>) -> bool {
    !observed.cluster.is_forming()
        && count(&observed.live.servers, Server::is_ready) >= observed.cluster.spec.replicas.max(1)
}

/// A pod or PVC in use that an earlier NatsCluster of this name left. Only a server that answers counts, because
/// leftovers may still be about to be deleted.
fn older_storage(observed: &Observed<'_>) -> Option<String> {
    let created = observed.cluster.metadata.creation_timestamp.as_ref()?.0;
    observed.live.servers.iter().filter(|server| server.report.is_some()).find_map(|server| {
        let claim = observed.live.claims.iter().find(|claim| claim.ordinal() == Some(server.ordinal));
        match claim.filter(|claim| claim.created.is_some_and(|time| time < created)) {
            Some(claim) => Some(format!("PVC {}", claim.name)),
            None => server.created.is_some_and(|time| time < created).then(|| format!("pod {}", server.pod)),
        }
    })
}

#[cfg(test)]
mod tests {
    use api::jetstream::backup::Info;
    use k8s_openapi::jiff::Timestamp;
    use serde_json::{Value, json};

    use super::*;
    use crate::live::pvc::Pvc;
    use crate::live::resources::Resources;
    use crate::objects::identity::Identity;

    /// The plan for one ready server whose PVC was created at `claim_second`, and its cluster at second 100.
    fn planned(spec: &Value, status: &Value, claim_second: i64, is_configured: bool) -> Plan {
        let cluster: NatsCluster = serde_json::from_value(json!({
            "apiVersion": "myelin.dev/v1alpha1", "kind": "NatsCluster", "spec": spec, "status": status,
            "metadata": { "name": "demo", "namespace": "ns", "uid": "u", "generation": 2, "creationTimestamp": "1970-01-01T00:01:40Z" },
        }))
        .unwrap();
        let identity = Identity::of(&cluster).unwrap();
        let now = Timestamp::from_second(200).unwrap();
        let created = Timestamp::from_second(claim_second).ok();
        let live = Resources {
            servers: vec![Server {
                ready_since: Some(now),
                report: Some(Default::default()),
                ..Server::default()
            }],
            claims: vec![Pvc { name: "js-demo-0".to_owned(), created, ..Pvc::default() }],
            ..Resources::default()
        };
        plan(&Observed::new(&cluster, &identity, live, now), is_configured)
    }

    fn spec() -> Value {
        json!({ "replicas": 1, "jetstream": {}, "bootstrap": { "restore": {} } })
    }

    fn in_phase(phase: &str, generation: i64) -> Value {
        let progress = json!({ "phase": phase, "id": id("u", &Selection::default()) });
        json!({ "config": { "hash": "h" }, "observedGeneration": generation, "bootstrap": progress })
    }

    #[test]
    fn a_new_cluster_restores_once_it_is_configured_and_keeps_polling() {
        assert_eq!(planned(&spec(), &Value::Null, 100, false).request, None);
        assert!(planned(&spec(), &Value::Null, 100, true).request.unwrap().bootstrap);
        assert!(planned(&spec(), &in_phase("Running", 2), 100, false).request.is_some());
    }

    #[test]
    fn a_cluster_that_has_run_or_has_old_volumes_restores_nothing() {
        for (status, claim_second, phase) in [
            (json!({ "config": { "hash": "h" } }), 100, Phase::Skipped),
            (Value::Null, 99, Phase::Skipped),
            (in_phase("Completed", 1), 100, Phase::Completed),
        ] {
            let plan = planned(&spec(), &status, claim_second, true);
            assert_eq!((plan.request, plan.progress.unwrap().phase), (None, phase), "{status}");
        }
    }

    #[test]
    fn a_failed_bootstrap_is_repeated_only_after_a_change() {
        assert_eq!(planned(&spec(), &in_phase("Failed", 2), 100, true).request, None);
        assert!(planned(&spec(), &in_phase("Failed", 1), 100, true).request.is_some());
    }

    #[test]
    fn a_changed_or_removed_bootstrap_cancels_the_running_restore() {
        let old = Some(id("u", &Selection::default()));
        let other = json!({ "replicas": 1, "bootstrap": { "restore": { "backupName": "b" } } });
        let plan = planned(&other, &in_phase("Running", 1), 100, true);
        assert_eq!(plan.cancel, old);
        assert_ne!(Some(plan.request.unwrap().id), old);
        assert_eq!(
            planned(&json!({}), &in_phase("Running", 1), 100, true),
            Plan { cancel: old, ..Plan::default() }
        );
    }

    #[test]
    fn another_store_is_restored_from_the_last_one_that_had_streams_unless_it_is_known() {
        const LAST: &str = "0123456700000001";
        let next = |id: &str, phase: &str, streams_done: i64, store: &str| {
            let cluster: NatsCluster = serde_json::from_value(json!({
                "metadata": { "name": "demo", "namespace": "ns", "uid": "u" },
                "spec": { "bootstrap": { "restore": {}, "fromNewest": true } },
                "status": {
                    "backup": { "clusterId": LAST, "formerClusterIds": ["old"], "recoverableUntil": "2026-01-01T00:00:00Z" },
                    "bootstrap": { "id": id, "phase": phase, "streamsDone": streams_done, "sourceClusterId": "source" },
                },
            }))
            .unwrap();
            let identity = Identity::of(&cluster).unwrap();
            let mut observed =
                Observed::new(&cluster, &identity, Resources::default(), Timestamp::UNIX_EPOCH);
            observed.backup = Some(Ok(Info { cluster_id: store.to_owned(), ..Info::default() }));
            on_other_store(&observed)
                .map(|it| format!("{:?} {}", it.phase, it.source_cluster_id))
                .unwrap_or_default()
        };
        assert_eq!(next("u-1", "Completed", 1, LAST), "");
        // The backup of the same volumes has moved.
        assert_eq!(next("u-1", "Completed", 1, "01234567ffffffff"), "");
        assert_eq!(next("u-1", "Running", 1, "new"), "");
        assert_eq!(next("u-1", "Completed", 1, "new"), format!("Pending {LAST}"));
        assert_eq!(next("repeat-last", "Waiting", 1, "new"), format!("Pending {LAST}"));
        assert_eq!(next("repeat-last", "Running", 0, "new"), "Pending source");
        assert_eq!(next("repeat-last", "Running", 0, "old"), "Skipped source");
        assert_eq!(next("u-1", "Completed", 1, "source"), "Skipped source");
    }
}
