//! `ConfigApplied`. Pure.

use crd::conditions::{ConditionType, Finding, Reason, finding};
use k8s_openapi::jiff::SignedDuration;

use super::Outcome;
use super::reload::Progress;
use crate::cluster::observed::Observed;
use crate::error::Error;

/// How long a server may take to see a new file before the message says so.
const RELOAD_PATIENCE: SignedDuration = SignedDuration::from_mins(3);

/// `ConfigApplied`; `None` before a configuration has been rendered.
#[must_use]
pub fn applied(observed: &Observed<'_>, outcome: &Outcome, error: Option<&Error>) -> Option<Finding> {
    // An earlier failure must not keep its message once the reconcile waits for something else.
    let is_still_failed = outcome.wanted.is_none()
        && observed.previous(ConditionType::ConfigApplied) == Some(Reason::RenderFailed);
    if let Some(error) = error
        && (error.stalled_reason().is_some() || is_still_failed)
    {
        return Some(finding(ConditionType::ConfigApplied, false, Reason::RenderFailed, error.to_string()));
    }
    if let Some((pod, text)) = &outcome.refused {
        let consequence = match outcome.is_rolled_back {
            true => "the servers and new pods use the last accepted one",
            false => "the remaining servers were not reloaded",
        };
        let message = format!("{pod} refused its configuration: {text}; {consequence}");
        return Some(finding(ConditionType::ConfigApplied, false, Reason::ReloadRejected, message));
    }
    if let Some(problem) = &outcome.zone_problem {
        return Some(finding(ConditionType::ConfigApplied, false, Reason::ZoneUnknown, problem));
    }
    let wanted = outcome.wanted.as_ref()?;
    let pending = |who: String| {
        let since = observed
            .cluster
            .status
            .as_ref()
            .and_then(|s| s.config.as_ref())
            .and_then(|c| c.pending_since.clone());
        let late = since.is_some_and(|since| since.0 + RELOAD_PATIENCE < observed.now);
        let hint =
            if late { "; the kubelet has not refreshed the mounted Secret for over 3 minutes" } else { "" };
        finding(
            ConditionType::ConfigApplied,
            false,
            Reason::ReloadPending,
            format!("waiting for {who} to run configuration {}{hint}", wanted.hash),
        )
    };
    Some(match outcome.reload.as_ref() {
        Some(Progress::Applied) if outcome.is_confirmed(&observed.live.servers) => finding(
            ConditionType::ConfigApplied,
            true,
            Reason::Applied,
            format!("every server runs configuration {}", wanted.hash),
        ),
        Some(Progress::Applied) => finding(
            ConditionType::ConfigApplied,
            true,
            Reason::Applied,
            "servers will start with the configuration",
        ),
        Some(Progress::Reload { pod }) => pending(pod.clone()),
        Some(Progress::Silent { pods }) => match login_problem(observed) {
            Some(problem) => finding(ConditionType::ConfigApplied, false, Reason::ReloadPending, problem),
            None => pending(pods.join(", ")),
        },
        Some(Progress::Restart { pods }) => {
            let fields = if wanted.restart_fields.is_empty() {
                String::new()
            } else {
                format!(" ({})", wanted.restart_fields.join(", "))
            };
            let message =
                format!("the change requires a restart{fields}; not yet restarted: {}", pods.join(", "));
            finding(ConditionType::ConfigApplied, false, Reason::RestartRequired, message)
        }
        None => pending("a pod to be replaced".to_owned()),
    })
}

/// Why the operator cannot query a server that Kubernetes reports as ready.
fn login_problem(observed: &Observed<'_>) -> Option<String> {
    let mut ready = observed.live.servers.iter().filter(|server| server.is_ready());
    let (pod, error) = ready.find_map(|server| Some((&server.pod, server.request_error.as_ref()?)))?;
    let verifies =
        observed.cluster.spec.clients.tls.as_ref().is_some_and(|tls| tls.verify && tls.secret.is_some());
    let hint = if verifies {
        "; with clients.tls.verify the operator needs a certificate with the clientAuth usage from the client \
         CA: name one in clients.tls.operatorSecretName"
    } else {
        ""
    };
    Some(format!("the operator cannot query {pod}: {error}{hint}"))
}
