//! Puts the last accepted configuration back after a server has rejected a new one or has failed to start with it, so that
//! pods can still restart.
//!
//! A second Secret holds the accepted configuration while a change is pending. A rejection is recorded in an annotation
//! of the mounted Secret, and applies until the configuration changes or the user requests a reconcile.

use crd::annotation;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use serde::{Deserialize, Serialize};

use super::restart_hash::layout;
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
    /// The change needed a restart, and the first replaced server did not start.
    #[serde(default)]
    is_failed_start: bool,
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
    // The accepted configuration needs the files that pods mounted at the time.
    let fits = |accepted: &&StoredConfig| match rejection.is_failed_start {
        true => layout(&accepted.restart_hash) == layout(&plan.wanted.restart_hash),
        false => accepted.restart_hash == plan.wanted.restart_hash,
    };
    let accepted = observed.accepted_config.as_ref().filter(fits);
    let may_retry = may_retry(&rejection, servers, observed.live.size(), observed.now.as_second());
    if let Some(accepted) = accepted.filter(|_| !may_retry) {
        let mut data = accepted.secret.data.clone().unwrap_or_default();
        let current = plan.secret.data.take().into_iter().flatten();
        data.extend(current.filter(|(key, _)| [KNOWN_KEY, TOKEN_KEYS].contains(&key.as_str())));
        plan.secret.data = Some(data);
        plan.secret.annotations_mut().extend(hash_annotations(accepted));
        let (hash, restart_hash) = (accepted.hash.clone(), accepted.restart_hash.clone());
        plan.mounted = Wanted { hash, restart_hash, ..plan.mounted };
        if let Ok(options) = super::check::load(&accepted.text) {
            plan.mounted.tags = options.server_tags;
        }
    }
    plan.rejection = Some(rejection);
    plan
}

fn hash_annotations(config: &StoredConfig) -> [(String, String); 2] {
    [(annotation::CONFIG_HASH, &config.hash), (annotation::RESTART_HASH, &config.restart_hash)]
        .map(|(key, hash)| (key.to_owned(), hash.clone()))
}

/// Whether the recorded rejection has ended a rollout.
#[must_use]
pub fn has_failed_start(observed: &Observed<'_>) -> bool {
    observed.live.config.as_ref().and_then(recorded).is_some_and(|it| it.is_failed_start)
}

/// The pod whose server does not start with a configuration that needs a restart. The image is not the cause,
/// because a pod that has not been replaced yet has it too.
fn failed_start<'a>(servers: &'a [Server], wanted: &Wanted) -> Option<&'a str> {
    let is_replaced = |server: &Server| server.restart_hash == wanted.restart_hash;
    let failed = servers.iter().find(|server| is_replaced(server) && server.is_crash_looping)?;
    let is_waiting = |server: &Server| !is_replaced(server) && server.image == failed.image;
    let has_started = servers.iter().any(|server| is_replaced(server) && server.report.is_some());
    (servers.iter().any(is_waiting) && !has_started).then_some(&failed.pod)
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
    metadata.annotations = Some(hash_annotations(stored).into());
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
    let failed_start = failed_start(&observed.live.servers, &plan.wanted)
        .map(|pod| (pod.to_owned(), "the server exits at start, and logs why".to_owned()));
    let Some((pod, error)) = failed_start.as_ref().or(outcome.refused.as_ref()) else {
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
        is_failed_start: failed_start.is_some(),
        // A new pod cannot have read an older file.
        attempts: if failed_start.is_some() { ATTEMPTS_MAX } else { attempts + 1 },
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
    fn a_crash_loop_is_blamed_on_the_configuration_only_if_nothing_else_differs() {
        let wanted = Wanted { restart_hash: "new".to_owned(), ..Wanted::default() };
        let replaced = Server { restart_hash: "new".to_owned(), ..Server::default() };
        let crashing = Server { pod: "c-2".to_owned(), is_crash_looping: true, ..replaced.clone() };
        let started = Server { report: Some(Report::default()), ..replaced };
        let (old, other_image) =
            (Server::default(), Server { image: "other".to_owned(), ..Server::default() });
        assert_eq!(failed_start(&[old.clone(), crashing.clone()], &wanted), Some("c-2"));
        assert_eq!(failed_start(&[other_image, crashing.clone()], &wanted), None);
        assert_eq!(failed_start(&[old, started, crashing], &wanted), None);
    }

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
