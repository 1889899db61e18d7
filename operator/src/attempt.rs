//! The deadline, metrics and backoff of one reconcile.

use std::fmt::Display;
use std::future::{Ready, ready};
use std::time::Instant;

use kube::runtime::controller::Action;
use kube::{Resource, ResourceExt};

use crate::context::Context;
use crate::error::{Error, with_deadline};

/// Runs a reconcile of `object`, and returns its result.
pub(crate) async fn run<K: Resource<DynamicType = ()>>(
    context: &Context,
    object: &K,
    reconcile: impl Future<Output = Result<Action, Error>>,
) -> Result<Action, Error> {
    let started = Instant::now();
    let result = with_deadline(reconcile).await;
    context.metrics.record_reconcile(&K::kind(&()).to_lowercase(), started, result.is_ok());
    result.inspect(|_| context.succeeded(&label(object)))
}

/// A controller's error policy: requeue with backoff.
pub(crate) fn retry(context: &Context, object: &impl Resource<DynamicType = ()>, error: &Error) -> Action {
    let (object, pause) = (label(object), context.backoff(&label(object)));
    tracing::warn!(object, %error, pause_ms = pause.as_millis(), "reconcile failed");
    Action::requeue(pause)
}

/// Logs an error that a controller has already handled.
pub(crate) fn log<T>(result: Result<T, impl Display>) -> Ready<()> {
    if let Err(error) = result {
        tracing::debug!(%error, "controller error");
    }
    ready(())
}

fn label<K: Resource<DynamicType = ()>>(object: &K) -> String {
    format!("{} {}/{}", K::kind(&()), object.namespace().unwrap_or_default(), object.name_any())
}
