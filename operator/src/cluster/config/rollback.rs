//! Puts the last accepted configuration back after a server has rejected a new one, so that pods can still restart.
//!
//! A second Secret holds the accepted configuration while a change is pending. A rejection is recorded in an annotation
//! of the mounted Secret, and applies until the configuration changes or the user requests a reconcile.

use crd::annotation;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use serde::{Deserialize, Serialize};

use super::{Outcome, Plan, Wanted, reload};
use crate::cluster::observed::Observed;
use crate::context::Context;
use crate::error::Error;
use crate::live::resources::StoredConfig;
use crate::live::server::Server;
use crate::objects::files::TOKEN_KEYS;
use crate::objects::secrets::KNOWN_KEY;

/// A server may have read an older file than the one it was meant to, so a configuration gets a second attempt.
const ATTEMPTS_MAX: u32 = 2;
/// The wait before that attempt, within which kubelets refresh mounted Secrets.
const RETRY_SECONDS: i64 = 120;
/// The longest server error that is recorded.
const ERROR_CHARS_MAX: usize = 2000;

/// The record of a rejected configuration.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Rejection {
    hash: String,
    /// The pod of the server that rejected it.
    pub pod: String,
    /// The server's error.
    pub error: String,
    attempts: u32,
    /// The Unix time of the last attempt.
    time: i64,
    /// The NatsCluster's `reconcile-at` annotation at that time.
    reconcile_at: Option<String>,
}

/// Replaces the content of a plan by the accepted configuration, if its own was rejected.
pub(super) fn plan(observed: &Observed<'_>, mut plan: Plan) -> Plan {
    let Some(stored) = &observed.live.config else { return plan };
    let servers = &observed.live.servers;
    let hash = &plan.wanted.hash;
    let rejection = recorded(stored).filter(|it| {
        let is_accepted = !servers.is_empty() && servers.iter().all(|server| server.runs(hash));
        it.hash == *hash
            && it.reconcile_at.as_deref() == observed.cluster.annotation(annotation::RECONCILE_AT)
            && !is_accepted
    });
    let Some(rejection) = rejection else { return plan };
    annotate(&mut plan.secret, &rejection);
    // Pods mount other files after a change that needs a restart.
    let accepted = observed.accepted_config.as_ref().filter(|it| it.restart_hash == plan.wanted.restart_hash);
    let may_retry = may_retry(&rejection, servers, observed.live.size(), observed.now.as_second());
    if let Some(accepted) = accepted.filter(|_| !may_retry) {
        let mut data = accepted.secret.data.clone().unwrap_or_default();
        let current = plan.secret.data.take().into_iter().flatten();
        data.extend(current.filter(|(key, _)| [KNOWN_KEY, TOKEN_KEYS].contains(&key.as_str())));
        plan.secret.data = Some(data);
        plan.secret.annotations_mut().insert(annotation::CONFIG_HASH.to_owned(), accepted.hash.clone());
        plan.mounted = Wanted { hash: accepted.hash.clone(), ..plan.mounted };
        if let Ok(options) = super::check::load(&accepted.text) {
            plan.mounted.tags = options.server_tags;
        }
    }
    plan.rejection = Some(rejection);
    plan
}

/// Whether the rejected configuration may be mounted again. It never is while a pod might be starting.
fn may_retry(rejection: &Rejection, servers: &[Server], size: i32, now: i64) -> bool {
    let is_running =
        |ordinal| servers.iter().any(|it| it.ordinal == ordinal && it.is_ready() && it.report.is_some());
    rejection.attempts < ATTEMPTS_MAX
        && now >= rejection.time + RETRY_SECONDS
        && size > 0
        && (0..size).all(is_running)
}

fn recorded(stored: &StoredConfig) -> Option<Rejection> {
    serde_json::from_str(stored.secret.annotations().get(annotation::REJECTED_CONFIG)?).ok()
}

fn annotate(secret: &mut Secret, rejection: &Rejection) {
    secret
        .annotations_mut()
        .insert(annotation::REJECTED_CONFIG.to_owned(), serde_json::json!(rejection).to_string());
}

/// Saves the mounted configuration before the plan replaces it, if a server has accepted it.
pub(super) async fn save(context: &Context, observed: &Observed<'_>, plan: &Plan) -> Result<(), Error> {
    let Some(stored) = observed.live.config.as_ref().filter(|it| it.hash != plan.mounted.hash) else {
        return Ok(());
    };
    let is_accepted = applied_hash(observed) == Some(&stored.hash)
        || observed.live.servers.iter().any(|server| server.config_hash() == Some(&stored.hash));
    if !is_accepted || recorded(stored).is_some_and(|rejection| rejection.hash == stored.hash) {
        return Ok(());
    }
    let mut metadata = observed.identity.owned(observed.identity.accepted_config());
    let hashes = [(annotation::CONFIG_HASH, &stored.hash), (annotation::RESTART_HASH, &stored.restart_hash)];
    metadata.annotations = Some(hashes.map(|(key, hash)| (key.to_owned(), hash.clone())).into());
    let copy = Secret { metadata, data: stored.secret.data.clone(), ..Secret::default() };
    context.writer.apply(&observed.identity.namespace, &copy).await.map(drop)
}

/// Records the result of a reload. A new rejection triggers the reconcile that rolls back. After a success the saved
/// copy is deleted, because it may hold replaced credentials.
///
/// # Errors
/// If a write fails.
pub async fn record(
    context: &Context,
    observed: &Observed<'_>,
    plan: &Plan,
    outcome: &Outcome,
) -> Result<(), Error> {
    let identity = observed.identity;
    if plan.is_rolled_back() {
        return Ok(());
    }
    let Some((pod, error)) = &outcome.refused else {
        if outcome.reload == Some(reload::Progress::Applied)
            && applied_hash(observed) != Some(&plan.wanted.hash)
        {
            context.writer.delete::<Secret>(identity, &identity.accepted_config()).await?;
        }
        return Ok(());
    };
    let attempts = plan.rejection.as_ref().map_or(0, |earlier| earlier.attempts);
    // Without a copy to roll back to, every reconcile is refused again.
    if attempts >= ATTEMPTS_MAX {
        return Ok(());
    }
    let mut secret = plan.secret.clone();
    let rejection = Rejection {
        hash: plan.wanted.hash.clone(),
        pod: pod.clone(),
        error: error.chars().take(ERROR_CHARS_MAX).collect(),
        attempts: attempts + 1,
        time: observed.now.as_second(),
        reconcile_at: observed.cluster.annotation(annotation::RECONCILE_AT).map(str::to_owned),
    };
    annotate(&mut secret, &rejection);
    context.writer.apply(&identity.namespace, secret.as_ref()).await.map(drop)
}

fn applied_hash<'a>(observed: &Observed<'a>) -> Option<&'a String> {
    observed.cluster.status.as_ref()?.config.as_ref()?.applied_hash.as_ref()
}

#[cfg(test)]
mod tests {
    use k8s_openapi::jiff::Timestamp;

    use super::*;
    use crate::nats::system::Report;

    #[test]
    fn a_rejected_configuration_is_retried_once_and_only_while_every_server_runs() {
        let running = Server {
            ready_since: Some(Timestamp::UNIX_EPOCH),
            report: Some(Report::default()),
            ..Server::default()
        };
        let (servers, first) = ([running], Rejection { attempts: 1, ..Rejection::default() });
        assert!(may_retry(&first, &servers, 1, RETRY_SECONDS));
        assert!(!may_retry(&first, &servers, 1, RETRY_SECONDS - 1));
        assert!(!may_retry(&first, &servers, 2, RETRY_SECONDS), "a pod is missing");
        assert!(!may_retry(&first, &[], 0, RETRY_SECONDS), "the cluster hibernates");
        assert!(!may_retry(&Rejection { attempts: 2, ..first }, &servers, 1, RETRY_SECONDS));
    }
}
