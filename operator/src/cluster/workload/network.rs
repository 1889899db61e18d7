//! The per-server and per-listener Services, the NetworkPolicy, and mistakes in their settings.

use crd::nats_cluster::listeners::ServiceType;
use crd::nats_cluster::validate;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::api::ListParams;
use kube::core::{Selector, SelectorExt};
use kube::{Api, ResourceExt};

use super::serving;
use crate::cluster::observed::Observed;
use crate::cluster::refusals::Refusals;
use crate::context::Context;
use crate::error::Error;
use crate::objects::services::{self, EXTERNAL_LABEL, LISTENER_LABEL};
use crate::objects::{files, network_policy};
use crate::settings::Settings;

/// The optional network objects that should exist.
pub struct Plan {
    services: Vec<Service>,
    /// The Services for clients, which are neither created nor deleted during a bootstrap.
    withheld: Vec<Service>,
    policy: NetworkPolicy,
}

/// Plans the objects for a StatefulSet of `replicas` pods.
#[must_use]
pub fn plan(observed: &Observed<'_>, replicas: i32, operator_namespace: &str) -> Plan {
    let Observed { cluster, identity, .. } = *observed;
    let external = services::external(identity, cluster, cluster.spec.replicas.max(replicas));
    let is_withheld = |service: &Service| {
        cluster.is_bootstrapping() && service.labels().get(LISTENER_LABEL).is_none_or(|it| it == files::MQTT)
    };
    let listeners = services::listeners(identity, cluster).into_iter().map(|service| {
        let carries_messages =
            service.labels().get(LISTENER_LABEL).is_some_and(|it| files::LISTENERS.contains(&it.as_str()));
        if carries_messages { serving::select(observed, service) } else { service }
    });
    let (withheld, services) = external.into_iter().chain(listeners).partition(is_withheld);
    Plan { services, withheld, policy: network_policy::build(identity, cluster, operator_namespace) }
}

/// Writes the planned objects and deletes the others.
///
/// # Errors
/// If a request fails.
pub async fn apply(
    context: &Context,
    observed: &Observed<'_>,
    plan: &Plan,
    refusals: &mut Refusals,
) -> Result<(), Error> {
    let (writer, identity, wanted) = (&context.writer, observed.identity, &plan.services);
    for service in wanted {
        refusals.apply(writer, &identity.namespace, service).await?;
    }
    let api: Api<Service> = Api::namespaced(context.client.clone(), &identity.namespace);
    let selector = format!("{}={}", crd::CLUSTER_LABEL, identity.name);
    for live in api.list_metadata(&ListParams::default().labels(&selector)).await? {
        let is_optional = [EXTERNAL_LABEL, LISTENER_LABEL].iter().any(|key| live.labels().contains_key(*key));
        if is_optional
            && !wanted.iter().chain(&plan.withheld).any(|service| service.metadata.name == live.metadata.name)
        {
            refusals.delete::<Service>(writer, identity, &live.name_any()).await?;
        }
    }
    match apply_policy(context, observed, &plan.policy).await {
        // No later step needs the policy, and an application's own may have had this name first.
        Err(error @ Error::OwnedByOther { .. }) if observed.cluster.spec.network_policy.is_none() => {
            refusals.add::<NetworkPolicy>(error.to_string());
            Ok(())
        }
        result => refusals.tolerate::<NetworkPolicy, _>(&identity.name, result).map(drop),
    }
}

/// Policies add up, so the default one would open the ports that another has closed. It then gives way.
async fn apply_policy(
    context: &Context,
    observed: &Observed<'_>,
    policy: &NetworkPolicy,
) -> Result<(), Error> {
    let Observed { cluster, identity, .. } = *observed;
    if cluster.spec.network_policy.is_none() {
        let pod = identity.labels(&cluster.spec.pod_template.labels);
        let isolates = |other: &NetworkPolicy| {
            let spec = other.spec.clone().unwrap_or_default();
            other.labels().get(crd::CLUSTER_LABEL) != Some(&identity.name)
                && spec.policy_types.iter().flatten().any(|direction| direction == "Ingress")
                && Selector::try_from(spec.pod_selector.unwrap_or_default()).is_ok_and(|it| it.matches(&pod))
        };
        let api = Api::<NetworkPolicy>::namespaced(context.client.clone(), &identity.namespace);
        let others = match api.list(&ListParams::default()).await {
            // A rollback of the chart takes this right away before it stops the operator. The last decision stands.
            Err(kube::Error::Api(status))
                if status.code == 403 && api.get_opt(&identity.name).await?.is_some() =>
            {
                Vec::new()
            }
            list => list?.items,
        };
        if others.iter().any(isolates) {
            return context.writer.delete::<NetworkPolicy>(identity, &identity.name).await;
        }
    }
    Box::pin(context.writer.apply(&identity.namespace, policy)).await.map(drop)
}

/// A setting that exposes passwords, or that the NetworkPolicy defeats.
#[must_use]
pub fn mistake(observed: &Observed<'_>, settings: &Settings) -> Option<String> {
    let spec = &observed.cluster.spec;
    let is_exposed = spec.monitoring.service.as_ref().is_some_and(|it| it.type_ != ServiceType::ClusterIP);
    let is_closed = spec.network_policy.as_ref().is_none_or(|policy| policy.monitoring_from.is_empty());
    let wish = if is_exposed {
        "monitoring.service leaves the cluster"
    } else {
        "the operator's chart has a PodMonitor"
    };
    let closed = (is_closed && (is_exposed || settings.pod_monitor)).then(|| {
        format!(
            "{wish}, but only this namespace may reach the monitoring port: set networkPolicy.monitoringFrom, and \
             networkPolicy.clientsFrom if clients run outside allowedNamespaces"
        )
    });
    validate::check_encryption(spec).err().map(|error| error.to_string()).or(closed)
}
