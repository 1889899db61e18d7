//! Puts the last accepted configuration back after a server has rejected a new one or has failed to start with it, so that
//! pods can still restart.
//!
//! A second Secret holds the accepted configuration until the servers run a newer one, however long none is running. A
//! rejection is recorded in an annotation of the mounted Secret, and applies until the configuration changes, an image
//! that may have been the cause changes, or the user requests a reconcile.

use crd::annotation;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use serde::{Deserialize, Serialize};

use super::restart_hash::layout;
use super::{Outcome, Plan, Wanted};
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
/// The annotation of the accepted configuration with the image that it ran on.
const IMAGE: &str = "myelin.dev/image";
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
    /// No server could start with it.
    #[serde(default)]
    is_failed_start: bool,
    /// The image of the failed start, if that was new too and so may have been the cause.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    new_image: Option<String>,
    /// Its rebalancing option, which the operator chose and has to keep for the hash to stay the same.
    pub rebalance_paused: Option<bool>,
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
            && it.new_image.as_deref().is_none_or(|image| Some(image) == observed.live.image())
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

/// The recorded rejection, if there is an accepted configuration to roll back to.
#[must_use]
pub fn rejection(observed: &Observed<'_>) -> Option<Rejection> {
    observed.accepted_config.as_ref().and(observed.live.config.as_ref()).and_then(recorded)
}

/// A server that does not start with the mounted configuration, which no server has run yet.
struct FailedStart<'a> {
    pod: &'a str,
    /// Its image, if the accepted configuration ran on another.
    new_image: Option<&'a str>,
}

impl FailedStart<'_> {
    fn error(&self) -> String {
        let doubt = self.new_image.map(|image| format!(" (its new image {image} may be the cause instead)"));
        format!("the server exits at start, and logs why{}", doubt.unwrap_or_default())
    }
}

fn failed_start<'a>(observed: &'a Observed<'_>, wanted: &Wanted) -> Option<FailedStart<'a>> {
    let mounted = observed.live.config.as_ref().filter(|it| it.hash == wanted.hash)?;
    let accepted = observed.accepted_config.as_ref().filter(|it| it.hash != wanted.hash)?;
    if applied_hash(observed) == Some(&wanted.hash) {
        return None;
    }
    let image = observed.live.image()?;
    let server = crashing_pod(&observed.live.servers, mounted, accepted)?;
    let is_new = |image: &&str| accepted.secret.annotations().get(IMAGE).is_none_or(|before| before != image);
    // A pod with an image that has since been withdrawn says nothing about the configuration.
    (server.image == image).then(|| FailedStart { pod: &server.pod, new_image: Some(image).filter(is_new) })
}

/// A pod that keeps crashing and has read the `mounted` configuration, unless a running server can try that by a reload.
fn crashing_pod<'a>(
    servers: &'a [Server],
    mounted: &StoredConfig,
    accepted: &StoredConfig,
) -> Option<&'a Server> {
    let mut current = servers.iter().filter(|server| server.restart_hash == mounted.restart_hash);
    if current.clone().any(|server| server.report.is_some()) {
        return None;
    }
    let written = mounted.secret.managed_fields().iter().filter_map(|it| Some(it.time.as_ref()?.0)).max();
    let is_later = |time: Option<Timestamp>, delay| {
        time.zip(written).is_some_and(|(time, written)| time.as_second() >= written.as_second() + delay)
    };
    let has_read = |server: &Server| {
        server.restart_hash != accepted.restart_hash
            || is_later(server.created, 0)
            || is_later(server.last_failed_start, RETRY_SECONDS)
    };
    current.find(|server| server.is_crash_looping && has_read(server))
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
    let running = observed.live.servers.iter().find(|server| server.config_hash() == Some(&stored.hash));
    let is_accepted = applied_hash(observed) == Some(&stored.hash) || running.is_some();
    if !is_accepted || recorded(stored).is_some_and(|rejection| rejection.hash == stored.hash) {
        return Ok(());
    }
    let mut metadata = observed.identity.owned(observed.identity.accepted_config());
    let image = running.map(|server| server.image.as_str()).or_else(|| observed.live.image());
    let image = image.map(|image| (IMAGE.to_owned(), image.to_owned()));
    metadata.annotations = Some(hash_annotations(stored).into_iter().chain(image).collect());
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
    let failed_start = failed_start(observed, &plan.wanted);
    let exited = failed_start.as_ref().map(|start| (start.pod.to_owned(), start.error()));
    let Some((pod, error)) = exited.as_ref().or(outcome.refused.as_ref()) else {
        if outcome.is_confirmed(&observed.live.servers) && applied_hash(observed) != Some(&plan.wanted.hash) {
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
        new_image: failed_start.as_ref().and_then(|start| start.new_image).map(str::to_owned),
        rebalance_paused: plan.wanted.rebalance_paused,
        // A server that failed to start is known to have read this file.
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
    use serde_json::json;

    use super::*;
    use crate::nats::system::Report;

    #[test]
    fn a_crash_loop_is_blamed_only_on_a_configuration_that_the_pod_has_read() {
        let at = |second| Timestamp::from_second(second).ok();
        let metadata = json!({ "managedFields": [{ "time": at(1000).unwrap().to_string() }] });
        let secret = serde_json::from_value(json!({ "metadata": metadata })).unwrap();
        let mounted = StoredConfig { secret, ..StoredConfig::default() };
        let is_blamed = |servers: &[Server], accepted: &str| {
            let accepted = StoredConfig { restart_hash: accepted.to_owned(), ..StoredConfig::default() };
            crashing_pod(servers, &mounted, &accepted).is_some()
        };
        let crashing = |created, started| Server {
            is_crash_looping: true,
            created: at(created),
            last_failed_start: at(started),
            ..Server::default()
        };
        assert!(!is_blamed(&[crashing(999, 1001)], ""), "it may have started with the older file");
        assert!(is_blamed(&[crashing(1000, 1001)], ""));
        assert!(is_blamed(&[crashing(999, 1000 + RETRY_SECONDS)], ""));
        assert!(is_blamed(&[crashing(999, 1001)], "earlier"), "the pod was replaced for this change");
        let running = Server { report: Some(Report::default()), ..Server::default() };
        assert!(!is_blamed(&[crashing(1000, 1001), running.clone()], ""));
        let outdated = Server { restart_hash: "earlier".to_owned(), ..running };
        assert!(is_blamed(&[crashing(1000, 1001), outdated], "earlier"));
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
