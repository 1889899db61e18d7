//! The StatefulSet, with the ServiceAccount and the Services that its pods need.
//!
//! A StatefulSet's PVC templates are immutable. To change them, the operator deletes the StatefulSet but not its pods,
//! and a new StatefulSet adopts them.

pub mod network;
pub mod scratch_volumes;
pub mod serving;

use crd::NatsCluster;
use crd::annotation::RESTART_AT;
use crd::common::quantity_bytes;
use crd::conditions::{ConditionType, Finding, Reason, finding};
use crd::nats_cluster::pod::Image;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Service, ServiceAccount};
use serde_json::{Value, json};

use super::observed::Observed;
use super::refusals::Refusals;
use super::storage::expansion;
use crate::context::Context;
use crate::error::Error;
use crate::live::pvc::Pvc;
use crate::live::resources::current_revision;
use crate::live::server::has_anti_affinity;
use crate::objects::{files, services, stateful_set};
use crate::settings::Settings;

/// The objects to write.
pub struct Plan {
    service_account: Option<ServiceAccount>,
    services: Vec<Service>,
    stateful_set: Step,
}

/// What to do with the StatefulSet.
enum Step {
    Apply(StatefulSet),
    /// Delete the live one and keep its pods.
    Orphan {
        live: Box<StatefulSet>,
        wanted: StatefulSet,
    },
    /// The old one is still being deleted.
    Wait,
}

/// The StatefulSet after a reconcile.
#[derive(Default)]
pub struct Outcome {
    /// The revision that pods should have; `None` until the StatefulSet controller has seen the last change.
    pub revision: Option<String>,
    /// Whether it is being recreated.
    pub is_recreating: bool,
    /// Whether this reconcile changed the template of existing pods.
    pub starts_rollout: bool,
}

/// The image that the servers should run.
#[must_use]
pub fn image(cluster: &NatsCluster, settings: &Settings) -> String {
    cluster.spec.image.as_ref().and_then(Image::reference).unwrap_or_else(|| settings.nats_image.clone())
}

/// Plans the objects for `replicas` pods. A new `restart_hash` starts a rollout.
#[must_use]
pub fn plan(observed: &Observed<'_>, settings: &Settings, replicas: i32, restart_hash: &str) -> Box<Plan> {
    let Observed { cluster, identity, .. } = *observed;
    let claims = observed.live.claims_in_use(cluster.spec.replicas);
    let claim_size = observed.volume().map(|volume| expansion::template_size(&claims, &volume));
    let inputs = stateful_set::Inputs {
        replicas,
        image: &image(cluster, settings),
        restart_hash,
        tls: &files::tls(identity, cluster),
        claim_size: claim_size.as_deref(),
        openshift: settings.openshift == Some(true),
    };
    let mut wanted = stateful_set::build(identity, cluster, &inputs);
    if cluster.spec.topology_spread_constraints.is_none() && !runs_without_anti_affinity(observed) {
        stateful_set::prefer_separate_nodes(&mut wanted);
    }
    keep_restart_request(observed, &mut wanted);
    serving::label_template(observed, inputs.image, &mut wanted);
    // Applications must not create empty streams before a bootstrap has restored them.
    let client =
        (!cluster.is_bootstrapping()).then(|| serving::select(observed, services::client(identity, cluster)));
    Box::new(Plan {
        service_account: services::service_account(identity, cluster),
        services: [services::headless(identity, cluster)].into_iter().chain(client).collect(),
        stateful_set: match &observed.live.stateful_set {
            Some(live) if live.metadata.deletion_timestamp.is_some() => Step::Wait,
            Some(live) if templates(live) != templates(&wanted) => {
                Step::Orphan { live: Box::new(live.clone()), wanted }
            }
            _ => Step::Apply(wanted),
        },
    })
}

/// Only a new value of `restart-at` restarts the servers. A deployment tool may remove the annotation at any time.
fn keep_restart_request(observed: &Observed<'_>, wanted: &mut StatefulSet) -> Option<()> {
    let last = match &observed.live.stateful_set {
        Some(set) => set.spec.template.metadata.as_ref()?.annotations.as_ref()?.get(RESTART_AT),
        None => observed.live.servers.iter().max_by_key(|server| server.created)?.restart_at.as_ref(),
    }?;
    let annotations = wanted.spec.template.metadata.as_mut()?.annotations.as_mut()?;
    annotations.entry(RESTART_AT.to_owned()).or_insert_with(|| last.clone());
    Some(())
}

/// Whether adding the default anti-affinity would restart servers, which an operator upgrade must not do.
fn runs_without_anti_affinity(observed: &Observed<'_>) -> bool {
    match observed.live.stateful_set.as_ref().and_then(|set| set.spec.template.spec.as_ref()) {
        Some(template) => !has_anti_affinity(template),
        None => observed.live.servers.iter().any(|server| !server.has_anti_affinity),
    }
}

/// Writes the objects. Returns `None` if the StatefulSet was refused.
///
/// # Errors
/// If a request fails.
pub async fn apply(
    context: &Context,
    observed: &Observed<'_>,
    plan: &Plan,
    refusals: &mut Refusals,
) -> Result<Option<Outcome>, Error> {
    let (writer, namespace) = (&context.writer, &observed.identity.namespace);
    if let Some(account) = &plan.service_account {
        refusals.apply(writer, namespace, account).await?;
    }
    for service in &plan.services {
        refusals.apply(writer, namespace, service).await?;
    }
    refusals.tolerate::<StatefulSet, _>(&observed.identity.name, take_step(context, observed, plan).await)
}

async fn take_step(context: &Context, observed: &Observed<'_>, plan: &Plan) -> Result<Outcome, Error> {
    let (writer, namespace) = (&context.writer, &observed.identity.namespace);
    match &plan.stateful_set {
        Step::Apply(wanted) => {
            let applied = writer.apply(namespace, wanted).await?;
            let live = &observed.live;
            let starts_rollout = !live.servers.is_empty()
                && live.stateful_set.as_ref().is_some_and(|old| old.spec.template != applied.spec.template);
            return Ok(Outcome {
                revision: current_revision(&applied),
                is_recreating: false,
                starts_rollout,
            });
        }
        Step::Orphan { live, wanted } => {
            writer.check_successor(namespace, wanted).await?;
            tracing::info!(
                cluster = observed.identity.name,
                "recreating the StatefulSet without restarting its pods"
            );
            writer.replace_stateful_set(namespace, live).await?;
        }
        Step::Wait => {}
    }
    Ok(Outcome { is_recreating: true, ..Outcome::default() })
}

/// `Progressing`, while the StatefulSet is being recreated, and before the first pod of a rollout is deleted.
#[must_use]
pub fn progressing(outcome: &Outcome) -> Option<Finding> {
    let (reason, message) = if outcome.is_recreating {
        (
            Reason::RecreatingStatefulSet,
            "recreating the StatefulSet with a new PVC template; servers keep running",
        )
    } else if outcome.starts_rollout && outcome.revision.is_none() {
        (Reason::RollingUpdate, "the pod template has changed")
    } else {
        return None;
    };
    Some(finding(ConditionType::Progressing, true, reason, message))
}

/// What counts in the templates of claims, without what the API server fills in.
fn templates(set: &StatefulSet) -> Vec<Value> {
    let templates = set.spec.volume_claim_templates.as_ref();
    let reduced = |template: &PersistentVolumeClaim| {
        let claim = Pvc::of(template);
        let spec = template.spec.as_ref();
        json!([
            claim.name,
            quantity_bytes(&claim.requested),
            spec.and_then(|spec| spec.storage_class_name.as_ref()),
            spec.and_then(|spec| spec.access_modes.as_ref()),
            claim.labels,
            claim.annotations,
        ])
    };
    templates.into_iter().flatten().map(reduced).collect()
}
