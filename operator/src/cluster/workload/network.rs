//! Applies the per-server and per-listener Services and the NetworkPolicy, and deletes those that are no longer wanted.

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::api::ListParams;
use kube::{Api, ResourceExt};

use crate::cluster::pass::Pass;
use crate::error::Error;
use crate::objects::network_policy;
use crate::objects::services::{self, EXTERNAL_LABEL, LISTENER_LABEL};

/// Brings the objects in line with the spec, for this many servers.
///
/// # Errors
/// If the API server refuses a request.
pub async fn apply(pass: &Pass<'_>, servers: i32) -> Result<(), Error> {
    let (writer, identity) = (&pass.context.writer, pass.identity);
    let wanted =
        [services::external(identity, pass.cluster, servers), services::listeners(identity, pass.cluster)]
            .concat();
    for service in &wanted {
        writer.apply(&identity.namespace, service).await?;
    }
    let api: Api<Service> = Api::namespaced(pass.context.client.clone(), &identity.namespace);
    let selector = format!("{}={}", crd::CLUSTER_LABEL, identity.name);
    for live in api.list_metadata(&ListParams::default().labels(&selector)).await? {
        let is_optional = [EXTERNAL_LABEL, LISTENER_LABEL].iter().any(|key| live.labels().contains_key(*key));
        if is_optional && !wanted.iter().any(|service| service.metadata.name == live.metadata.name) {
            writer.delete::<Service>(identity, &live.name_any()).await?;
        }
    }
    match network_policy::build(identity, pass.cluster, &pass.context.settings.pod_namespace) {
        Some(policy) => writer.apply(&identity.namespace, &policy).await.map(drop),
        None => match writer.delete::<NetworkPolicy>(identity, &identity.name).await {
            // With a custom role that does not cover NetworkPolicies, the operator cannot have created one.
            Err(Error::Kube(kube::Error::Api(status))) if status.code == 403 => Ok(()),
            result => result,
        },
    }
}
