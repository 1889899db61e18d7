//! NatsAccounts and NatsUsers.
//!
//! The reconcile of a NatsCluster is the only writer of its accounts' and users' configuration, Secrets and
//! statuses, so conflicts between them are decided in one place. It reads them from the API server, not from a
//! cache: a stale list could drop an account or bring back revoked credentials.

pub mod blocks;
pub mod failure;
pub mod links;
pub mod listing;
pub mod origin;
pub mod plan;
pub mod removal;
pub mod report;
pub mod rotation;
pub mod status;
pub mod watch;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::jiff::Timestamp;
use kube::{Api, ResourceExt};

use super::observed::Observed;
use crate::context::Context;
use crate::credentials::Seeds;
use crate::error::Error;
use crate::objects::identity::Labels;
use listing::Tenants;
use plan::{Facts, Plan};

/// What a reconcile did about the accounts and users.
#[derive(Default)]
pub struct Outcome {
    /// The NatsAccounts in the configuration that was written, by NATS account name.
    pub accounts: Option<BTreeMap<String, String>>,
    /// When a credential rotation or a deletion needs the next reconcile.
    pub wake_at: Option<Timestamp>,
}

/// Reads a cluster's accounts and users, lets deleted accounts go, and decides what to configure.
///
/// # Errors
/// If the API server does not answer. A problem with one account or user is part of the plan.
pub async fn prepare(context: &Context, observed: &Observed<'_>, seeds: &Seeds) -> Result<Plan, Error> {
    let mut tenants = listing::of_cluster(context, observed.cluster).await?;
    if tenants.accounts.is_empty() {
        return Ok(Plan::default());
    }
    let blocked = removal::release(context, observed, &mut tenants.accounts).await?;
    let new_users = tenants.users.iter().filter(|user| origin::lacks_credentials(user));
    let namespaces = new_users.filter_map(ResourceExt::namespace).collect();
    let facts = Facts {
        cluster: observed.cluster.clone(),
        labels: namespace_labels(context, observed, &tenants).await?,
        secrets: listing::user_secrets(context, namespaces).await?,
        seeds: seeds.clone(),
        hasher: Arc::clone(&context.hasher),
        now: observed.now,
    };
    // Hashing and validating a thousand users takes too long for the async runtime.
    let planning = tokio::task::spawn_blocking(move || plan::build(&facts, tenants));
    let mut plan = planning.await.map_err(|_| Error::Panicked)?;
    for account in &mut plan.accounts {
        if let Some(failure) = blocked.get(&crd::nats_account::Key::of(&account.object)) {
            account.failure = Some(failure.clone());
        }
    }
    Ok(plan)
}

/// The labels of the tenants' namespaces, if any grant has a selector.
async fn namespace_labels(
    context: &Context,
    observed: &Observed<'_>,
    tenants: &Tenants,
) -> Result<BTreeMap<String, Labels>, Error> {
    let grants = tenants.accounts.iter().map(|account| &account.spec.allowed_namespaces);
    let mut labels = BTreeMap::new();
    if grants
        .chain([&observed.cluster.spec.allowed_namespaces])
        .flatten()
        .all(|grant| grant.selector.is_none())
    {
        return Ok(labels);
    }
    let mut names: BTreeSet<String> = tenants.accounts.iter().filter_map(ResourceExt::namespace).collect();
    names.extend(tenants.users.iter().filter_map(ResourceExt::namespace));
    let api: Api<Namespace> = Api::all(context.client.clone());
    for name in names {
        let namespace = api.get_metadata_opt(&name).await?;
        labels.insert(name, namespace.and_then(|namespace| namespace.metadata.labels).unwrap_or_default());
    }
    Ok(labels)
}
