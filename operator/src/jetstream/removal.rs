//! The finalizer: deletes, retains or hands over the stream or consumer of a deleted resource.
//!
//! A tool may prune a renamed resource before it applies the new one. The data of its resources therefore stays for a
//! while, under the finalizer of a [tombstone](tombstones).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crd::annotation;
use crd::conditions::Reason;
use crd::jetstream::FIELD_MANAGER;
use crd::jetstream::metadata::OWNER;
use crd::jetstream::options::{AccountRef, DeletionPolicy, DeletionProtection};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use kube::runtime::controller::Action;
use kube::runtime::events::EventType;
use serde_json::Value;

use super::asset::{Asset, Status, Target};
use super::holder::{self, Holder};
use super::index::ObjectKey;
use super::owner::Owner;
use super::plan::{self, DeletionRules, Removal};
use super::pool::Shared;
use super::reconciler::Reconciler;
use super::report;
use super::retained_stream::{self, Verdict};
use super::state::label;
use super::successor::{self, Successor};
use super::tombstones::{self, Origin};
use crate::connection::jetstream::Js;
use crate::connection::problem::Problem;
use crate::error::Error;
use crate::events;
use crate::kubernetes::renames;

/// The request timeout on a connection whose Account or Secret is gone.
const LEFTOVER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a terminating namespace waits for an unreachable server.
const NAMESPACE_PATIENCE: Duration = Duration::from_secs(1800);
/// How long to wait for an unreachable server just to remove the owner mark.
const RETAIN_PATIENCE: Duration = Duration::from_secs(30);
/// The longest pause between attempts.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// The result of one attempt.
enum End {
    /// The finalizer can be removed, with this event.
    Released(EventType, &'static str, String),
    /// The finalizer can be removed, and this resource takes over the stream or consumer described.
    HandedOver(Successor, String),
    /// The stream or consumer described is kept for a successor until this time, and checked again after this pause.
    Kept(Timestamp, Duration, String),
    /// The deletion has to wait.
    Waits(Problem),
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
    let end = if reconciler.is_observe_only() {
        End::Released(
            EventType::Normal,
            "Retained",
            "mode is Observe: the server was left unchanged".to_owned(),
        )
    } else if reconciler.read_only.any() {
        End::Waits(Problem::transient(
            Reason::Paused,
            "deletion is blocked by the paused or dry-run annotation",
        ))
    } else if let Some(name) = Box::pin(leave_tombstone(reconciler)).await? {
        let note = format!("{} `{name}` keeps the data for the rename window, and then deletes it", K::KIND);
        End::Released(EventType::Normal, "Deleting", note)
    } else {
        match Box::pin(end(reconciler)).await {
            Ok(end) => end,
            Err(Problem::Operator(error)) => return Err(error),
            Err(problem) => give_up(reconciler, problem).await?,
        }
    };
    match end {
        End::Released(type_, reason, note) => release(reconciler, type_, reason, note).await,
        End::HandedOver(Successor { key, is_confirmed }, what) => {
            let other = match key.namespace == reconciler.key.namespace {
                true => format!("{} `{}`", key.kind, key.name),
                false => "a resource in another namespace".to_owned(),
            };
            let (type_, cause) = match is_confirmed {
                true => (EventType::Normal, "declares it too"),
                false => (EventType::Warning, "declares the same name and cannot connect yet"),
            };
            let note = format!("{what} stays on the server, because {other} {cause}");
            let action = release(reconciler, type_, "Retained", note).await?;
            reconciler.state.wake([key]);
            Ok(action)
        }
        End::Kept(until, pause, what) => {
            let text = format!(
                "{what} is kept until {until:.0}, in case the rest of the deployment needs it: to keep it, set this \
                 resource's deletionPolicy to Retain; to delete it now, annotate this resource with {}: {}",
                annotation::DELETION_OVERRIDE,
                reconciler.key.name
            );
            wait(reconciler, &Problem::transient(Reason::Deleting, text)).await?;
            Ok(Action::requeue(until.duration_since(reconciler.now).unsigned_abs().min(pause)))
        }
        End::Waits(problem) => {
            let in_the_way =
                problem.is_unreachable() || problem.stalled_reason().is_some_and(|r| r != Reason::Protected);
            let hint = "; set deletionPolicy Retain to delete the resource without changing the server";
            wait(reconciler, &if in_the_way { problem.and(hint) } else { problem }).await
        }
    }
}

/// Passes the wait for a successor on to a tombstone, and returns its name. A protected resource stays, because blocking is its purpose.
async fn leave_tombstone<K: Asset>(reconciler: &Reconciler<'_, K>) -> Result<Option<String>, Error> {
    let (object, state, status) = (reconciler.object, reconciler.state, reconciler.status());
    let is_due = renames::successor_deadline(&state.context.settings, object).is_some()
        && tombstones::origin(object).is_none()
        && status.managed()
        && !is_retained(reconciler)
        && object.options().deletion_protection != DeletionProtection::NonEmpty;
    if !is_due || !tombstones::create(&state.context, object, &status).await? {
        return Ok(None);
    }
    let key = ObjectKey { name: tombstones::name_for(&reconciler.key.name), ..reconciler.key.clone() };
    state.index.copy(&reconciler.key, &key);
    Ok(Some(key.name))
}

/// Reconciles a tombstone that is not deleted yet. Its origin either completes it, or has gone without it.
///
/// # Errors
/// If a Kubernetes request fails, or a test stops the operator.
pub(super) async fn run_unfinished<K: Asset>(
    reconciler: &Reconciler<'_, K>,
    origin: Origin<'_>,
) -> Result<Action, Error> {
    let (context, object) = (&reconciler.state.context, reconciler.object);
    let owner =
        Owner { namespace: &reconciler.key.namespace, kind: K::KIND, name: origin.name, uid: origin.uid };
    if matches!(holder::find(context, owner).await?, Holder::Present(_)) {
        return Ok(Action::requeue(context.backoff(&label(&reconciler.key)).min(PAUSE_MAX)));
    }
    // This fails if the origin has completed it meanwhile.
    if context.writer.set_finalizer_of(object, K::FINALIZER, FIELD_MANAGER, false).await? {
        context.writer.delete_exactly(object).await?;
    }
    Ok(Action::await_change())
}

/// Removes the finalizer, and publishes an event.
async fn release<K: Asset>(
    reconciler: &Reconciler<'_, K>,
    type_: EventType,
    reason: &'static str,
    note: String,
) -> Result<Action, Error> {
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
        return Ok(End::Released(
            EventType::Normal,
            "Deleted",
            "the resource never had a valid name".to_owned(),
        ));
    };
    let (shared, timeout, mut missing) = connect(reconciler, &target).await?;
    let kept_until = successor_wait(reconciler);
    // The servers of a deleted NatsCluster stop before the wait would end.
    if kept_until.is_some()
        && let Some(problem) = missing.take_if(|problem| problem.reason() == Reason::ClusterMissing)
    {
        return Err(problem);
    }
    // Nothing triggers a reconcile when a leftover connection ends.
    let pause = if missing.is_some() { LEFTOVER_TIMEOUT } else { Duration::MAX };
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
    let what = target.consumer.as_ref().map_or_else(
        || format!("stream `{}`", target.stream),
        |name| format!("consumer `{name}` of stream `{}`", target.stream),
    );
    let rules =
        DeletionRules { retain: is_retained(reconciler), protected, managed: reconciler.status().managed() };
    let mut removal = plan::removal(observed, mark.as_ref(), options.adoption_policy, rules);
    if let (Removal::Foreign(owner), Some(mark), Some(found)) = (&mut removal, &mark, &found)
        && reconciler.is_abandoned(mark, found).await?
    {
        "no resource".clone_into(owner);
    }
    if let (Removal::Delete | Removal::Protected, Some(found)) = (&removal, &found) {
        if let Some(successor) = successor::find(reconciler, &target, found).await? {
            // The owner mark stays: the successor adopts a stream whose owner is gone.
            return Ok(End::HandedOver(successor, what));
        }
        if let Some(until) = kept_until {
            return Ok(End::Kept(until, pause, what));
        }
        if !overridden && let Some(end) = keep_with_stream(reconciler, &js, (&target, &what), pause).await? {
            return Ok(end);
        }
    }
    if protected && matches!(removal, Removal::Delete) {
        target.confirm_empty(&js).await?;
    }
    apply(reconciler, (&js, &shared), (&target, what), removal).await
}

/// `None` unless a consumer stays with its stream, or waits for the deletion of the stream's resource.
async fn keep_with_stream<K: Asset>(
    reconciler: &Reconciler<'_, K>,
    js: &Js<'_>,
    (target, what): (&Target, &str),
    pause: Duration,
) -> Result<Option<End>, Problem> {
    let displacement = reconciler.state.memory(&reconciler.uid).displacement;
    Ok(match retained_stream::judge(reconciler, js, target, displacement).await? {
        Verdict::Goes => None,
        // Nothing triggers a reconcile when the stream's resource or the namespace goes.
        Verdict::MayStay(gap) => pending(reconciler, renames::after_deletion(reconciler.object, gap))
            .map(|until| End::Kept(until, pause.min(PAUSE_MAX), what.to_owned())),
        Verdict::Stays => {
            let note = format!(
                "{what} stays on the server, because its stream outlives its own resource: deletionPolicy Delete would delete it"
            );
            Some(End::Released(EventType::Normal, "Retained", note))
        }
    })
}

/// Until when the data is still kept for a successor.
fn successor_wait<K: Asset>(reconciler: &Reconciler<'_, K>) -> Option<Timestamp> {
    pending(reconciler, renames::successor_deadline(&reconciler.state.context.settings, reconciler.object))
}

/// The end of a wait, unless that has passed or a declared resource has cut it short.
fn pending<K: Asset>(reconciler: &Reconciler<'_, K>, until: Option<Timestamp>) -> Option<Timestamp> {
    until.filter(|until| {
        reconciler.now < *until && reconciler.state.memory(&reconciler.uid).displacement.is_none()
    })
}

/// Takes the planned step for the stream or consumer that `what` describes.
async fn apply<K: Asset>(
    reconciler: &Reconciler<'_, K>,
    (js, shared): (&Js<'_>, &Shared),
    (target, what): (&Target, String),
    removal: Removal,
) -> Result<End, Problem> {
    match removal {
        Removal::Gone => Ok(End::Released(EventType::Normal, "Deleted", format!("{what} no longer exists"))),
        Removal::Foreign(other) => {
            let text = format!("{what} was not deleted, because it belongs to {other}");
            Ok(End::Released(EventType::Warning, "Retained", text))
        }
        Removal::Retain { marked } => {
            if marked {
                reconciler.state.context.writer.checkpoint()?;
                unmark(js, target).await?;
            }
            Ok(End::Released(EventType::Normal, "Retained", format!("{what} stays on the server")))
        }
        Removal::Protected => Ok(End::Waits(Problem::stalled(
            Reason::Protected,
            format!(
                "{what} is not empty and deletionProtection is NonEmpty: empty it, or annotate the resource with {}: {}",
                annotation::DELETION_OVERRIDE,
                reconciler.key.name
            ),
        ))),
        Removal::Delete => {
            reconciler.state.context.writer.checkpoint()?;
            delete(js, shared, target).await?;
            match target.fetch(js).await? {
                None => Ok(End::Released(EventType::Normal, "Deleted", format!("{what} was deleted"))),
                Some(_) => {
                    Ok(End::Waits(Problem::transient(Reason::NatsError, format!("{what} still exists"))))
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

/// Whether the stream or consumer outlives the resource.
fn is_retained<K: Asset>(reconciler: &Reconciler<'_, K>) -> bool {
    let default = reconciler.state.context.settings.default_deletion_policy;
    reconciler.object.options().deletion(default) == DeletionPolicy::Retain
}

/// Removes the owner mark and changes nothing else.
async fn unmark(js: &Js<'_>, target: &Target) -> Result<(), Problem> {
    let without_mark = |mut config: serde_json::Map<String, Value>| {
        if let Some(Value::Object(metadata)) = config.get_mut("metadata") {
            metadata.retain(|key, _| key != OWNER && !key.starts_with("_nats."));
        }
        config
    };
    match &target.consumer {
        None => {
            let config = without_mark(js.stream_fields(&target.stream).await?);
            js.update_stream(&target.stream, &config).await.map(|_| ())
        }
        Some(name) => {
            let config = without_mark(js.consumer_fields(&target.stream, name).await?);
            let action = api::jetstream::consumer::ConsumerAction::Update;
            js.put_consumer(&target.stream, name, config, action).await.map(|_| ())
        }
    }
}

async fn delete(js: &Js<'_>, shared: &Shared, target: &Target) -> Result<(), Problem> {
    shared.wrote(target);
    match &target.consumer {
        None => js.delete_stream(&target.stream).await,
        Some(name) => js.delete_consumer(&target.stream, name).await,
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
        // A NatsAccount goes only when it has no streams or was told to leave them on disk.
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
        // No tool sees a tombstone, so nobody would bring its credentials back.
        Some(Reason::SecretMissing | Reason::ConfigMapMissing | Reason::AccountMissing)
            if tombstones::origin(reconciler.object).is_some() && successor_wait(reconciler).is_none() =>
        {
            return release(format!("the credentials are gone, so the data stays on the server: {problem}"));
        }
        _ => {}
    }
    let since = reconciler.object.meta().deletion_timestamp.as_ref();
    let waited = since.map(|since| reconciler.now.duration_since(since.0).unsigned_abs()).unwrap_or_default();
    let patience = reconciler.state.context.settings.finalizer_timeout;
    if is_retained(reconciler) && (problem.stalled_reason().is_some() || waited >= RETAIN_PATIENCE) {
        return release(format!("the server was left unchanged, including the owner metadata: {problem}"));
    }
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
