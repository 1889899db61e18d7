//! Finalizes a deleted NatsCluster. Its CA and credentials stay unless its volumes go, so that a successor locks no
//! client out.

use crd::NatsCluster;
use crd::nats_cluster::jetstream::VolumeRetention;
use crd::nats_cluster::pod::DeletionPolicy;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, Secret, Service, ServiceAccount};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use kube::runtime::events::EventType;

use super::observed::Observed;
use super::refusals::Refusals;
use crate::context::Context;
use crate::error::Error;
use crate::events;
use crate::live::resources;
use crate::objects::identity::{Identity, prune_protection};
use crate::objects::{files, services, stateful_set};

/// Deletes the cluster's objects, unless they are being orphaned, and removes the finalizer. Returns false if
/// it must be called again.
pub async fn finalize(context: &Context, cluster: &NatsCluster, identity: &Identity) -> Result<bool, Error> {
    let live = Box::pin(resources::read(&context.client, identity, cluster)).await?;
    let observed = &mut Observed::new(cluster, identity, live, Timestamp::now());
    disown_secrets(context, observed).await?;
    // `--cascade=orphan` adds this finalizer. The garbage collector removes it after the owner references.
    let orphaned = observed.cluster.finalizers().iter().any(|finalizer| finalizer == "orphan")
        || observed.live.service.as_ref().is_some_and(|service| {
            service.owner_references().is_empty()
                && service.labels().get(crd::CLUSTER_LABEL) == Some(&observed.identity.name)
        });
    if !orphaned {
        if adopt_pods(context, observed).await? {
            return Ok(false);
        }
        delete_children(context, observed).await?;
    }
    context.config_histories.lock().remove(&observed.identity.uid);
    context.metrics.forget(&observed.identity.namespace, &observed.identity.name);
    context.writer.set_finalizer(observed.cluster, false).await?;
    Ok(true)
}

/// Keeps the garbage collector and Argo CD away from the CA and the credentials.
///
/// # Errors
/// If a write fails.
pub async fn disown_secrets(context: &Context, observed: &mut Observed<'_>) -> Result<(), Error> {
    let Observed { cluster, identity, .. } = *observed;
    for secret in observed.live.operator.iter_mut().chain(&mut observed.live.authority) {
        let missing = prune_protection(secret.annotations());
        let is_exposed = match secret.owner_references() {
            [] => !missing.is_empty() && !cluster.spec.supplied_secrets,
            owners => owners.iter().all(|owner| owner.uid == identity.uid),
        };
        if is_exposed {
            let change =
                serde_json::json!({ "metadata": { "annotations": missing, "ownerReferences": null } });
            *secret = context.writer.merge(&identity.namespace, &secret.name_any(), &change).await?;
        }
    }
    Ok(())
}

/// Pods have no owner while their StatefulSet is being recreated. Creates an empty StatefulSet that adopts and
/// deletes them, and returns true until it has.
async fn adopt_pods(context: &Context, observed: &Observed<'_>) -> Result<bool, Error> {
    if !observed.live.servers.iter().any(|server| server.orphan && !server.stopping) {
        return Ok(false);
    }
    if observed.live.stateful_set.is_some() {
        return Ok(true);
    }
    let inputs = stateful_set::Inputs {
        replicas: 0,
        image: "none",
        restart_hash: "",
        tls: &[],
        claim_size: None,
        openshift: false,
    };
    let set = stateful_set::build(observed.identity, observed.cluster, &inputs);
    match context.writer.apply(&observed.identity.namespace, &set).await {
        // A terminating namespace rejects new objects and deletes the pods itself.
        Err(Error::Kube(kube::Error::Api(status))) if status.code == 403 => Ok(false),
        result => result.map(|_| true),
    }
}

async fn delete_children(context: &Context, observed: &Observed<'_>) -> Result<(), Error> {
    let (writer, identity) = (&context.writer, observed.identity);
    writer.delete::<StatefulSet>(identity, &identity.name).await?;
    writer.delete::<PodDisruptionBudget>(identity, &identity.name).await?;
    writer.delete::<PodDisruptionBudget>(identity, &identity.catch_up_budget()).await?;
    // If the role does not allow this, the garbage collector does it.
    Refusals::default().delete::<NetworkPolicy>(writer, identity, &identity.name).await?;
    let mut names = vec![identity.name.clone(), identity.headless()];
    names.extend(
        services::dedicated(observed.cluster).map(|it| services::listener_service(&identity.name, it.name)),
    );
    for name in names {
        writer.delete::<Service>(identity, &name).await?;
    }
    if let Some(account) = services::service_account(identity, observed.cluster) {
        writer.delete::<ServiceAccount>(identity, &account.name_any()).await?;
    }
    writer.delete::<ConfigMap>(identity, &identity.authority_bundle()).await?;
    let mut names = vec![identity.config(), identity.accepted_config()];
    names.extend(files::LISTENERS.map(|listener| identity.certificate(listener)));
    let spec = &observed.cluster.spec;
    if spec.storage.retention.when_deleted == VolumeRetention::Delete
        && spec.deletion_policy != Some(DeletionPolicy::Retain)
        && !spec.supplied_secrets
    {
        names.extend([identity.authority(), identity.operator()]);
    }
    for name in names {
        writer.delete::<Secret>(identity, &name).await?;
    }
    let note = "deleting the cluster's pods, Services and configuration".to_owned();
    events::publish(context, observed.cluster, &events::event(EventType::Normal, "Deleted", "Delete", note))
        .await;
    Ok(())
}
