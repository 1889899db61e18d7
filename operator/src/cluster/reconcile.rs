//! One reconcile of a NatsCluster: observe, then plan and apply each area in turn, then report.
//!
//! This file holds the order of the areas and no decisions of its own.

use std::sync::Arc;
use std::time::Duration;

use crd::conditions;
use crd::conditions::{ConditionType, Reason};
use crd::nats_cluster::validate;
use crd::{NatsCluster, NatsClusterStatus};
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::runtime::controller::Action;
use kube::runtime::events::EventType;
use kube::{Api, ResourceExt};

use super::backup::bootstrap;
use super::config::{self, material, reload, rollback, zones};
use super::membership::upgrade;
use super::membership::{self, changes::Change};
use super::observe::observe;
use super::observed::Observed;
use super::outcome::Outcome;
use super::pki::{ca, certificates, fallback};
use super::rollout::{self, budget, plan::Step};
use super::storage::expansion;
use super::storage::recovery::{self, Recovery};
use super::workload::{self, network, scratch_volumes, serving};
use super::{deletion, rebalance, status, tenancy, transitions};
use crate::context::Context;
use crate::error::Error;
use crate::objects::identity::Identity;
use crate::{attempt, events};

/// The requeue interval of a settled cluster.
const IDLE: Duration = Duration::from_secs(30);
/// The requeue interval during an operation whose progress no watch reports.
const BUSY: Duration = Duration::from_secs(2);
/// The shortest pause between two steps of a credential rotation.
const ROTATION_STEP: Duration = Duration::from_millis(500);
/// Interval at which a blocked scale-down checks whether the streams fit now.
const BLOCKED: Duration = Duration::from_secs(10);
/// Interval at which rebalancing, an upgrade, a backup that is not healthy, a link that is down and a refused write
/// are checked. No watch reports their progress.
const UNWATCHED: Duration = Duration::from_secs(5);

/// Reconciles one object.
///
/// # Errors
/// If a retry may help. The error is in the status too.
pub async fn reconcile(cluster: Arc<NatsCluster>, context: Arc<Context>) -> Result<Action, Error> {
    attempt::run(&context, &*cluster, Box::pin(run(&cluster, &context))).await
}

async fn run(cached: &NatsCluster, context: &Context) -> Result<Action, Error> {
    // The cached object can be older than the last status write, and events are derived from that status.
    let namespace = cached.namespace().ok_or(Error::Incomplete("namespace"))?;
    let clusters: Api<NatsCluster> = Api::namespaced(context.client.clone(), &namespace);
    let Some(cluster) = &clusters.get_opt(&cached.name_any()).await? else {
        return Ok(Action::await_change());
    };
    if !context.settings.manages(cluster) {
        return Ok(Action::await_change());
    }
    let identity = Identity::of(cluster)?;
    if cluster.metadata.deletion_timestamp.is_some() {
        let is_done = Box::pin(deletion::finalize(context, cluster, &identity)).await?;
        return Ok(if is_done { Action::await_change() } else { Action::requeue(BUSY) });
    }
    if !cluster.paused() {
        context.writer.set_finalizer(cluster, true).await?;
    }
    let earlier;
    let mut observed = Box::pin(observe(context, cluster, &identity)).await?;
    let (mut outcome, mut tenants, mut error) = (Outcome::default(), None, None);
    if !cluster.paused() {
        error = Box::pin(advance(context, &mut observed, &mut outcome, &mut tenants)).await.err();
    }
    if error.as_ref().is_some_and(Error::is_missing_input)
        && let Some(cluster) = fallback::cluster(&observed)
    {
        earlier = cluster;
        observed = Box::pin(observe(context, &earlier, &identity)).await?;
        let result = Box::pin(advance(context, &mut observed, &mut outcome, &mut tenants)).await;
        // If the earlier settings give no configuration either, the first error is the one to fix.
        if outcome.config.wanted.is_some() || matches!(result, Err(Error::Stopped(_))) {
            outcome.held_back = std::mem::replace(&mut error, result.err());
        }
    }
    if let Some(error) = error {
        if matches!(error, Error::Stopped(_)) {
            return Err(error);
        }
        outcome.error = Some(error);
        // A broken spec or a missing Secret must not leave evictions allowed while servers are unhealthy.
        let live = &observed.live;
        if outcome.config.wanted.is_none() && live.config.is_some() && live.stateful_set.is_some() {
            let budget = budget::plan(&observed, live.size(), false);
            budget::apply(context, &observed, &budget, &mut outcome.refusals).await.unwrap_or_else(|error| {
                tracing::warn!(cluster = identity.name, %error, "failed to update the PodDisruptionBudget");
            });
        }
    }
    observed.retained = Box::pin(super::inventory::survey(context, &observed)).await;
    let written = tenants.zip(outcome.config.wanted.as_ref());
    outcome.tenancy =
        Box::pin(tenancy::report::publish(context, &observed, written, outcome.error.as_ref())).await?;
    Box::pin(report(context, &observed, outcome)).await
}

/// Brings the cluster one step closer to its spec. Sets `tenants` once their configuration is written.
async fn advance(
    context: &Context,
    observed: &mut Observed<'_>,
    outcome: &mut Outcome,
    tenants: &mut Option<tenancy::plan::Plan>,
) -> Result<(), Error> {
    let (settings, refusals) = (&context.settings, &mut outcome.refusals);
    // An invalid spec must not keep a server out of the Services.
    serving::apply(context, observed, refusals).await?;
    let disowned = deletion::disown_secrets(context, observed).await;
    refusals.tolerate::<Secret, _>(&observed.identity.operator(), disowned)?;
    validate::validate(&observed.cluster.spec)?;
    validate::validate_new(observed.cluster)?;
    let patches = expansion::plan(observed);
    outcome.storage.growth = expansion::apply(context, observed, &patches, refusals).await?;
    material::create_operator_secret(context, observed).await?;
    let certificates = certificates::plan(observed, &settings.cluster_domain);
    let ca_bundle = certificates::apply(context, observed, certificates, refusals).await?;

    let (material, tenancy) = Box::pin(inputs(context, observed, &mut outcome.held_back)).await?;
    let members = membership::plan(observed);
    let rebalancing = rebalance::plan(observed, &workload::image(observed.cluster, settings));
    let servers = members.routed_servers(observed);
    let config = config::plan(observed, &material, servers, rebalancing.paused(), &settings.cluster_domain)?;
    let wanted = &config.wanted;
    let members = members.once_pinned(observed, &wanted.hash);
    let (scale, is_shrinking) = (members.scale(observed), members.is_shrinking(observed));
    outcome.config = config.outcome();
    outcome.rebalance = Some(rebalancing);
    outcome.membership.change = members.change;

    budget::apply(context, observed, &budget::plan(observed, members.size, is_shrinking), refusals).await?;
    certificates::publish_bundle(context, observed.identity, ca_bundle.as_deref(), refusals).await?;
    // A new Service could expose servers that still run the old authentication, so it needs the configuration too.
    config::apply(context, observed, &config, refusals).await?;
    let workload = workload::plan(observed, settings, scale.replicas, &config.mounted.restart_hash);
    let workload = Box::pin(workload::apply(context, observed, &workload, refusals)).await?;
    *tenants = Some(tenancy);
    let pods = if workload.is_some() { scale.replicas } else { observed.live.size() };
    let network = network::plan(observed, pods, &settings.pod_namespace);
    network::apply(context, observed, &network, refusals).await?;
    outcome.workload = workload.unwrap_or_default();
    outcome.membership.leaving = scale.leaving;
    outcome.config.zone_problem = zones::tag(context, observed, &config.mounted.tags, refusals).await?;
    scratch_volumes::annotate(context, observed, refusals).await?;
    reload::annotate_pods(context, observed, &config.mounted, refusals).await?;
    if outcome.is_workload_refused() {
        outcome.membership.change = None;
    }
    membership::apply(context, observed, &mut outcome.membership).await?;

    // Only one server is disrupted at a time.
    let may_disrupt = !is_shrinking && !observed.cluster.spec.hibernate && !outcome.is_workload_refused();
    if may_disrupt && replace_pod(context, observed, members.size, outcome).await? {
        return Ok(());
    }
    reload::apply(context, observed, &config.mounted, &mut outcome.config).await?;
    rollback::record(context, observed, &config, &outcome.config).await?;
    let is_configured =
        outcome.config.is_confirmed(&observed.live.servers) && outcome.rollout == Some(Step::Done);
    let restore = bootstrap::plan(observed, is_configured);
    outcome.bootstrap = Box::pin(bootstrap::apply(context, observed, restore)).await?;
    // A step of a CA rotation must reach the servers' certificates and the clients' bundle before it ends.
    let is_published = !outcome.refusals.has::<Secret>() && !outcome.refusals.has::<ConfigMap>();
    ca::apply(context, observed, ca::plan(observed, &wanted.hash)?.filter(|_| is_published)).await
}

/// The Secrets and the tenants that go into the configuration.
async fn inputs(
    context: &Context,
    observed: &mut Observed<'_>,
    held_back: &mut Option<Error>,
) -> Result<(material::Material, tenancy::plan::Plan), Error> {
    let mut material = Box::pin(material::gather(context, observed)).await?;
    *held_back = material.held_back.take();
    let tenancy = tenancy::prepare(context, observed, &material.seeds).await?;
    (material.auth.accounts, material.auth.purgeable) = (tenancy.blocks(), tenancy.purgeable());
    material.check_remotes(observed)?;
    Ok((material, tenancy))
}

/// Replaces at most one pod, because of its PVC or for a rollout. Returns whether it did.
async fn replace_pod(
    context: &Context,
    observed: &Observed<'_>,
    size: i32,
    outcome: &mut Outcome,
) -> Result<bool, Error> {
    let revision = outcome.workload.revision.as_deref();
    // A new PVC comes from the StatefulSet's template, which must be up to date first.
    if let Some(step) = revision.and_then(|_| recovery::plan(observed)) {
        outcome.storage.recovering = recovery::apply(context, observed, &step, &mut outcome.refusals).await?;
        if matches!(step, Recovery::Replace(..)) {
            return Ok(outcome.storage.recovering.is_some());
        }
    }
    let step = outcome.rollout.insert(rollout::plan(observed, size, revision)?);
    rollout::apply(context, observed, step, &mut outcome.refusals).await
}

/// Writes the status, publishes the events for its changes, and schedules the next reconcile.
async fn report(context: &Context, observed: &Observed<'_>, outcome: Outcome) -> Result<Action, Error> {
    let cluster = observed.cluster;
    let old = cluster.status.clone().unwrap_or_default();
    let (status, changed) = status::build(observed, &outcome, &context.settings);
    status::record_metrics(&context.metrics, observed, &status);
    if Some(&status) != cluster.status.as_ref() {
        context.writer.status(cluster, &status).await?;
    }
    for server in status.servers.iter().filter(|server| server.last_oom_kill.is_some()) {
        if !old.servers.iter().any(|old| old.pod == server.pod && old.last_oom_kill == server.last_oom_kill) {
            let note = format!(
                "{} was killed for exceeding its memory limit: raise resources.limits.memory",
                server.pod
            );
            events::publish_for_pod(context, cluster, &server.pod, (EventType::Warning, "OOMKilled"), note)
                .await;
        }
    }
    let was_reported =
        |note: &String| old.conditions.iter().any(|condition| condition.message.contains(note));
    if let Some(note) = membership::outage::ignored_annotation(observed).filter(|note| !was_reported(note)) {
        let event =
            events::event(EventType::Warning, "AnnotationIgnored", ConditionType::JetStreamHealthy, note);
        events::publish(context, cluster, &event).await;
    }
    for event in transitions::events(&old, &status, &changed) {
        events::publish(context, cluster, &event).await;
    }
    super::inventory::announce(context, cluster, &status).await;
    next_action(observed, outcome, &status)
}

fn next_action(
    observed: &Observed<'_>,
    outcome: Outcome,
    status: &NatsClusterStatus,
) -> Result<Action, Error> {
    let links = conditions::find(&status.conditions, ConditionType::LinksConnected);
    let is_rebalancing =
        !observed.live.servers.is_empty() && status.rebalance.as_ref().is_some_and(rebalance::is_in_progress);
    let backup = conditions::find(&status.conditions, ConditionType::BackupHealthy);
    let is_backup_unsettled =
        !observed.live.servers.is_empty() && backup.is_some_and(|it| it.status != "True");
    let is_upgrading = status.upgrade.as_ref().is_some_and(upgrade::is_in_progress);
    let has_isolated_server = observed.live.servers.iter().any(|server| server.is_serving == Some(false));
    let is_unwatched = is_rebalancing
        || is_upgrading
        || outcome.refusals.message().is_some()
        || has_isolated_server
        || is_backup_unsettled
        || links.is_some_and(|it| it.status == "False");
    let longest = if is_unwatched { UNWATCHED } else { IDLE };
    let idle = outcome.tenancy.wake_at.map_or(longest, |at| {
        Duration::try_from(at.duration_since(observed.now)).unwrap_or_default().clamp(ROTATION_STEP, longest)
    });
    // The user has to act, and a watch reports that.
    let is_rolling_back =
        outcome.config.is_rolled_back && outcome.config.reload != Some(reload::Progress::Applied);
    let needs_user = (outcome.config.refused.is_some() && !is_rolling_back) || outcome.is_rollout_blocked();
    let is_stall_deferred = conditions::reason(&status.conditions, ConditionType::Ready)
        == Some(Reason::Failed)
        && conditions::reason(&status.conditions, ConditionType::Stalled) == Some(Reason::Progressing);
    Ok(Action::requeue(match (outcome.error, outcome.membership.change) {
        (Some(error), _) if error.stalled_reason().is_none() => return Err(error),
        _ if is_stall_deferred => UNWATCHED,
        (Some(_), _) => IDLE,
        _ if needs_user => IDLE,
        (None, Some(Change::Blocked(_))) if outcome.rollout == Some(Step::Done) => BLOCKED,
        (None, None) if status::is_settled(status) => idle,
        _ => BUSY,
    }))
}
