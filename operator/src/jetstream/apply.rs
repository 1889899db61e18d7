//! Applies the planned step to the server.

use std::sync::Arc;

use api::jetstream::consumer::{ConsumerAction, ConsumerConfig, ConsumerInfo};
use api::jetstream::stream::StreamConfig;
use crd::conditions::Reason;
use crd::jetstream::options::{DeletionProtection, UpdateStrategy};

use super::asset::{Asset, Found, Status, Target};
use super::compare::{changes, fields, overlay};
use super::plan::{Config, Plan, Step, normal_consumer, normal_stream, stream_request};
use super::pool::Shared;
use super::report::Decision;
use super::resource::Reconciler;
use crate::connection::jetstream::Js;
use crate::connection::problem::Problem;

/// The connection on which a step is applied.
#[derive(Clone, Copy)]
pub struct Site<'a> {
    /// The connection.
    pub shared: &'a Arc<Shared>,
    /// The API through it.
    pub js: Js<'a>,
}

/// The reason that reports an applied step.
fn done<C>(plan: &Plan<C>, spec_changed: bool) -> Reason {
    match &plan.step {
        Step::Create(_) => Reason::Created,
        Step::Update(_) if plan.adopts => Reason::Adopted,
        Step::Update(_) if spec_changed => Reason::Updated,
        Step::Update(_) => Reason::DriftCorrected,
        Step::Recreate => Reason::Recreated,
        _ => Reason::Updated,
    }
}

/// The decision, if the step writes nothing or the resource is read-only.
fn held<C, K: Asset>(reconciler: &Reconciler<'_, K>, plan: &Plan<C>, exists: bool) -> Option<Decision> {
    (!plan.writes() || reconciler.read_only.any()).then(|| Decision::of(plan, exists))
}

/// Records the hash of the applied configuration.
fn applied<K: Asset>(status: &mut K::Status, hash: &str) {
    hash.clone_into(&mut status.report_mut().last_applied_hash);
}

/// Takes a step for a stream. A new one gets up to `replicas_max` replicas.
///
/// # Errors
/// If a request fails, or the resource has changed.
pub async fn stream<K: Asset>(
    reconciler: &Reconciler<'_, K>,
    site: &Site<'_>,
    (target, plan, replicas_max): (&Target, Plan<StreamConfig>, i64),
    (found, status): (&mut Option<Found>, &mut K::Status),
    hash: &str,
) -> Result<Decision, Problem> {
    let spec_changed = status.report().last_applied_hash != hash;
    if let Some(decision) = held(reconciler, &plan, found.is_some()) {
        if plan.step == Step::Nothing {
            applied::<K>(status, hash);
        }
        return Ok(decision);
    }
    reconciler.confirm().await?;
    let name = target.stream.as_str();
    site.shared.wrote(target);
    match &plan.step {
        Step::Create(config) => {
            let info = site.js.create_replicated(config, replicas_max).await?;
            let num_replicas = config.num_replicas.max(info.config.num_replicas);
            keep(
                reconciler,
                hash,
                &normal_stream(&info.config),
                &StreamConfig { num_replicas, ..*config.clone() },
            );
            *found = Some(Found::Stream(Box::new(info)));
            // The user may lack the permission to receive advisories.
            reconciler.state.wake(reconciler.state.index.consumers_of(site.shared.key, name));
        }
        Step::Update(config) => {
            let present = site.js.stream_fields(name).await?;
            let known = match found.as_ref() {
                Some(Found::Stream(info)) => fields(&info.config),
                _ => serde_json::Map::new(),
            };
            let body = overlay(&present, &known, &fields(&stream_request(config)));
            let info = site.js.update_stream(name, &body).await?;
            keep(reconciler, hash, &normal_stream(&info.config), config.as_ref());
            *found = Some(Found::Stream(Box::new(info)));
        }
        Step::Recreate => {
            let options = reconciler.object.options();
            if options.update_strategy == UpdateStrategy::RecreateIfEmpty
                || options.deletion_protection == DeletionProtection::NonEmpty
            {
                target.confirm_empty(&site.js).await?;
            }
            // Written first, so that this deletion is not reported as data loss after a crash.
            let before = status.clone();
            status.forget();
            reconciler.write(&before, status).await?;
            site.js.delete_stream(name).await?;
            *found = None;
        }
        Step::Nothing | Step::Leave | Step::Refuse(_) | Step::Pause(_) => {}
    }
    if plan.step != Step::Recreate {
        applied::<K>(status, hash);
    }
    if plan.adopts {
        reconciler.state.context.owners.note_change();
    }
    Ok(logged(reconciler, target, &plan, spec_changed))
}

/// Logs a step that was applied, and returns its decision.
fn logged<K: Asset, C>(
    reconciler: &Reconciler<'_, K>,
    target: &Target,
    plan: &Plan<C>,
    spec_changed: bool,
) -> Decision {
    tracing::info!(
        kind = K::KIND,
        namespace = reconciler.key.namespace,
        name = reconciler.key.name,
        stream = target.stream.as_str(),
        consumer = target.consumer.as_deref(),
        action = plan.action(),
        reason = plan.reason,
        "applied a change to the server"
    );
    Decision::done(plan, done(plan, spec_changed))
}

/// Records the fields that the server did not set as requested, so that the update is not repeated forever.
fn keep<K: Asset, C: Config>(reconciler: &Reconciler<'_, K>, hash: &str, after: &C, wanted: &C) {
    // Metadata is compared separately, placement changes after replicas, and a pause has its own request.
    let apart = ["metadata", "placement", "pause_until"];
    let kept: Vec<_> =
        changes(after, wanted).into_iter().filter(|change| !apart.contains(&change.field.as_str())).collect();
    reconciler.state.remember(&reconciler.uid, |memory| {
        memory.kept = kept;
        hash.clone_into(&mut memory.kept_for);
    });
}

/// Applies a step for a consumer. `resume` is the sequence at which it would resume if it were recreated now.
///
/// # Errors
/// If a request fails, or the resource has changed.
pub async fn consumer<K: Asset>(
    reconciler: &Reconciler<'_, K>,
    site: &Site<'_>,
    (target, plan, resume): (&Target, Plan<ConsumerConfig>, Option<u64>),
    (found, status): (&mut Option<Found>, &mut K::Status),
    hash: &str,
) -> Result<Decision, Problem> {
    let spec_changed = status.report().last_applied_hash != hash;
    if let Some(decision) = held(reconciler, &plan, found.is_some()) {
        if plan.step == Step::Nothing {
            applied::<K>(status, hash);
            status.set_resume_at(None);
        }
        return Ok(decision);
    }
    reconciler.confirm().await?;
    let (stream, name) = (target.stream.as_str(), target.consumer.as_deref().unwrap_or_default());
    site.shared.wrote(target);
    match &plan.step {
        Step::Create(config) => {
            let info =
                site.js.put_consumer(stream, name, fields(config.as_ref()), ConsumerAction::Create).await?;
            keep_consumer(reconciler, hash, &info, config);
            *found = Some(Found::Consumer(Box::new(info)));
        }
        Step::Update(config) => {
            let present = site.js.consumer_fields(stream, name).await?;
            let observed = match found.as_ref() {
                Some(Found::Consumer(info)) => info.config.as_ref(),
                _ => None,
            };
            let body = consumer_update(&present, observed, config);
            let info = site.js.put_consumer(stream, name, body, ConsumerAction::Update).await?;
            keep_consumer(reconciler, hash, &info, config);
            *found = Some(Found::Consumer(Box::new(info)));
        }
        Step::Recreate => {
            // Written before the deletion, so that the position survives a crash.
            let before = status.clone();
            status.set_resume_at(resume);
            status.forget();
            reconciler.write(&before, status).await?;
            site.js.delete_consumer(stream, name).await?;
            *found = None;
        }
        Step::Pause(until) => {
            site.js.pause(stream, name, *until).await?;
            *found = target.fetch(&site.js).await?;
        }
        Step::Nothing | Step::Leave | Step::Refuse(_) => {}
    }
    if plan.step != Step::Recreate {
        applied::<K>(status, hash);
        status.set_resume_at(None);
    }
    if plan.adopts {
        // No advisory tells the stream's resource that the consumer is no longer retained.
        reconciler.state.context.owners.note_change();
        reconciler.state.wake(reconciler.state.index.neighbours(&reconciler.key));
    }
    Ok(logged(reconciler, target, &plan, spec_changed))
}

/// The body of an update. `present` has all fields on the server, and `observed` those that the operator knows.
fn consumer_update(
    present: &serde_json::Map<String, serde_json::Value>,
    observed: Option<&ConsumerConfig>,
    wanted: &ConsumerConfig,
) -> serde_json::Map<String, serde_json::Value> {
    let mut known = observed.map(fields).unwrap_or_default();
    // An update does not change the pause.
    known.remove("pause_until");
    overlay(present, &known, &fields(&wanted.clone().removing_omitted(observed.unwrap_or(wanted))))
}

fn keep_consumer<K: Asset>(
    reconciler: &Reconciler<'_, K>,
    hash: &str,
    info: &ConsumerInfo,
    wanted: &ConsumerConfig,
) {
    if let Some(after) = &info.config {
        // The server has already applied the stream's defaults.
        keep(reconciler, hash, &normal_consumer(after, &StreamConfig::default()), wanted);
    }
}
