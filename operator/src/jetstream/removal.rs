//! The finalizer of a resource with `deletionPolicy: Delete`: deletes its stream or consumer, unless another resource
//! owns or declares it.
//!
//! Any other resource has no finalizer. It goes without the operator, and its owner mark then names nothing that exists.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crd::annotation;
use crd::conditions::Reason;
use crd::jetstream::FIELD_MANAGER;
use crd::jetstream::options::{AccountRef, DeletionProtection};
use kube::ResourceExt;
use kube::runtime::controller::Action;
use kube::runtime::events::EventType;

use super::asset::{Asset, Status, Target};
use super::plan::{self, DeletionRules, Removal};
use super::pool::Shared;
use super::report;
use super::resource::Reconciler;
use super::state::label;
use super::successor::{self, Successor};
use crate::connection::problem::Problem;
use crate::error::Error;
use crate::events;

/// The request timeout on a connection whose Account or Secret is gone.
const LEFTOVER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a terminating namespace waits for an unreachable server.
const NAMESPACE_PATIENCE: Duration = Duration::from_secs(1800);
/// The longest pause between attempts.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// The result of one attempt.
enum End {
    /// The finalizer can be removed, with this event.
    Released(EventType, &'static str, String),
    /// The deletion has to wait.
    Waits(Problem),
}

impl End {
    fn deleted(note: String) -> Self {
        Self::Released(EventType::Normal, "Deleted", note)
    }
}

/// Reconciles a resource that is being deleted.
///
/// # Errors
/// If a Kubernetes request fails, or a test stops the operator.
pub async fn run<K: Asset>(reconciler: &Reconciler<'_, K>) -> Result<Action, Error> {
    if !reconciler.object.finalizers().iter().any(|finalizer| finalizer == K::FINALIZER) {
        reconciler.state.forget(&reconciler.key, &reconciler.uid);
        return Ok(Action::await_change());
    }
    let end = if !reconciler.deletes_data() {
        End::Released(EventType::Normal, "Retained", "the server was left unchanged".to_owned())
    } else if reconciler.read_only.any() {
        End::Waits(Problem::transient(
            Reason::Paused,
            "deletion is blocked by the paused or dry-run annotation",
        ))
    } else {
        match Box::pin(end(reconciler)).await {
            Ok(end) => end,
            Err(Problem::Operator(error)) => return Err(error),
            Err(problem) => give_up(reconciler, problem).await?,
        }
    };
    let (type_, reason, note) = match end {
        End::Released(type_, reason, note) => (type_, reason, note),
        End::Waits(problem) => {
            let in_the_way =
                problem.is_unreachable() || problem.stalled_reason().is_some_and(|r| r != Reason::Protected);
            let hint = "; set deletionPolicy Retain to delete the resource without changing the server";
            return wait(reconciler, &if in_the_way { problem.and(hint) } else { problem }).await;
        }
    };
    let writer = &reconciler.state.context.writer;
    writer.set_finalizer_of(reconciler.object, K::FINALIZER, FIELD_MANAGER, false).await?;
    tracing::info!(object = label(&reconciler.key), reason, note, "removed the finalizer");
    let event = events::event(type_, reason, "Finalize", note);
    reconciler.state.publish(&reconciler.object.object_ref(&()), &event).await;
    reconciler.state.forget(&reconciler.key, &reconciler.uid);
    Ok(Action::await_change())
}

/// Plans and applies the deletion.
async fn end<K: Asset>(reconciler: &Reconciler<'_, K>) -> Result<End, Problem> {
    let Some(target) = reconciler.object.target() else {
        return Ok(End::deleted("it never had a valid name".to_owned()));
    };
    let (shared, timeout, missing) = connect(reconciler, &target).await?;
    let js = shared.js(timeout, &reconciler.state.context.metrics);
    // If the leftover connection fails too, the missing object is the cause to report.
    let found = target.fetch(&js).await.map_err(|problem| missing.unwrap_or(problem))?;
    let options = reconciler.object.options();
    let mark = reconciler.mark().await?;
    let overridden =
        reconciler.object.annotations().get(annotation::DELETION_OVERRIDE) == Some(&reconciler.key.name);
    let protected = options.deletion_protection == DeletionProtection::NonEmpty && !overridden;
    let none = BTreeMap::new();
    let observed = found.as_ref().map(|found| (found.metadata().unwrap_or(&none), found.is_empty()));
    let rules = DeletionRules { protected, managed: reconciler.status().managed() };
    let mut removal = plan::removal(observed, mark.as_ref(), options.adoption_policy, rules);
    if let (Removal::Foreign(owner), Some(mark), Some(found)) = (&mut removal, &mark, &found)
        && reconciler.is_abandoned(mark, found).await?
    {
        "no resource".clone_into(owner);
    }
    if let (Removal::Delete | Removal::Protected, Some(found)) = (&removal, &found)
        && let Some(Successor { key, is_confirmed }) = successor::find(reconciler, &target, found).await?
    {
        // The owner mark stays: the successor adopts a stream whose owner is gone.
        let other = match key.namespace == reconciler.key.namespace {
            true => format!("{} `{}`", key.kind, key.name),
            false => "a resource in another namespace".to_owned(),
        };
        let (type_, cause) = match is_confirmed {
            true => (EventType::Normal, "declares it too"),
            false => (EventType::Warning, "declares the same name and cannot connect yet"),
        };
        let note = format!("{target} stays on the server, because {other} {cause}");
        return Ok(End::Released(type_, "Retained", note));
    }
    if protected && matches!(removal, Removal::Delete) {
        target.confirm_empty(&js).await?;
    }
    match removal {
        Removal::Gone => Ok(End::deleted(format!("{target} no longer exists"))),
        Removal::Foreign(other) => {
            let text = format!("{target} was not deleted, because it belongs to {other}");
            Ok(End::Released(EventType::Warning, "Retained", text))
        }
        Removal::Protected => Ok(End::Waits(Problem::stalled(
            Reason::Protected,
            format!(
                "{target} is not empty and deletionProtection is NonEmpty: empty it, or annotate the resource with {}: {}",
                annotation::DELETION_OVERRIDE,
                reconciler.key.name
            ),
        ))),
        Removal::Delete => {
            reconciler.state.context.writer.checkpoint()?;
            shared.wrote(&target);
            match &target.consumer {
                None => js.delete_stream(&target.stream).await?,
                Some(name) => js.delete_consumer(&target.stream, name).await?,
            }
            match target.fetch(&js).await? {
                None => Ok(End::deleted(format!("{target} was deleted"))),
                Some(_) => {
                    Ok(End::Waits(Problem::transient(Reason::NatsError, format!("{target} still exists"))))
                }
            }
        }
    }
}

/// The resource's connection. If its Account or Secret is gone, the connection that is still open, with that problem.
async fn connect<K: Asset>(
    reconciler: &Reconciler<'_, K>,
    target: &Target,
) -> Result<(Arc<Shared>, Duration, Option<Problem>), Problem> {
    let problem = match reconciler.connect(target).await {
        Ok((shared, timeout)) => return Ok((shared, timeout, None)),
        Err(problem) => problem,
    };
    // A grant that was withdrawn counts at once.
    let missing = matches!(
        problem.stalled_reason(),
        Some(
            Reason::SecretMissing
                | Reason::ConfigMapMissing
                | Reason::AccountMissing
                | Reason::ClusterMissing
        )
    );
    let leftover =
        reconciler.state.index.session_of(&reconciler.key).and_then(|key| reconciler.state.pool.find(key));
    match leftover.filter(|_| missing) {
        Some(shared) => Ok((shared, LEFTOVER_TIMEOUT, Some(problem))),
        None => Err(problem),
    }
}

/// Releases the finalizer if the server can no longer be reached for a lasting reason.
async fn give_up<K: Asset>(reconciler: &Reconciler<'_, K>, problem: Problem) -> Result<End, Error> {
    let release = |note: String| Ok(End::Released(EventType::Warning, "Retained", note));
    let status = reconciler.status();
    if !status.existed()
        && (problem.stalled_reason().is_some() || (problem.is_unreachable() && !status.managed()))
    {
        return release(format!("this resource never created anything: {problem}"));
    }
    let account = reconciler.object.options().account_ref.as_ref();
    match problem.stalled_reason() {
        Some(Reason::GrantMissing) => return release(format!("the server was left unchanged: {problem}")),
        Some(Reason::ClusterMissing) => {
            return release(format!("the NatsCluster no longer exists: {problem}"));
        }
        Some(Reason::AccountMissing) if account.is_some_and(AccountRef::is_nats_account) => {
            return release(format!("the NatsAccount no longer exists: {problem}"));
        }
        Some(Reason::SecretMissing | Reason::ConfigMapMissing | Reason::AccountMissing)
            if reconciler.is_namespace_ending().await? =>
        {
            return release(format!(
                "the credentials were deleted with the namespace, so the server was left unchanged: {problem}"
            ));
        }
        _ => {}
    }
    let since = reconciler.object.meta().deletion_timestamp.as_ref();
    let waited = since.map(|since| reconciler.now.duration_since(since.0).unsigned_abs()).unwrap_or_default();
    let patience = reconciler.state.context.settings.finalizer_timeout;
    let impatient = !patience.is_zero() && waited >= patience;
    if impatient || (waited >= NAMESPACE_PATIENCE && reconciler.is_namespace_ending().await?) {
        return release(format!(
            "gave up after {} s and left the server unchanged: {problem}",
            waited.as_secs()
        ));
    }
    Ok(End::Waits(problem))
}

/// Reports why the deletion waits.
async fn wait<K: Asset>(reconciler: &Reconciler<'_, K>, problem: &Problem) -> Result<Action, Error> {
    let before = reconciler.status();
    let mut status = before.clone();
    let generation = reconciler.object.meta().generation.unwrap_or_default();
    let inner = status.report_mut();
    inner.observed_generation = Some(generation);
    inner.last_error = problem.to_string();
    inner.message = crd::conditions::column_text(&inner.last_error);
    let events = report::merge(&mut inner.conditions, &report::deleting(problem), generation, reconciler.now);
    reconciler.write(&before, &status).await?;
    let key = &reconciler.key;
    reconciler.state.context.metrics.ready.with_label_values(&[K::KIND, &key.namespace, &key.name]).set(0);
    for event in events {
        reconciler.state.publish(&reconciler.object.object_ref(&()), &event).await;
    }
    if problem.is_unreachable()
        && let Some(key) = reconciler.state.index.session_of(&reconciler.key)
    {
        reconciler.state.doubt(key);
    }
    Ok(Action::requeue(reconciler.state.context.backoff(&label(&reconciler.key)).min(PAUSE_MAX)))
}
