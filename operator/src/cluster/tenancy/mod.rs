//! NatsAccounts and NatsUsers.
//!
//! The reconcile of a NatsCluster is the only writer of its accounts' and users' configuration, Secrets and
//! statuses, so conflicts between them are decided in one place. It reads them from the API server, not from a
//! cache: a stale list could drop an account or bring back revoked credentials.

pub mod blocks;
pub mod failure;
pub mod links;
pub mod listing;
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
use kube::{Api, ResourceExt};

use super::pass::Pass;
use crate::credentials::Seeds;
use crate::error::Error;
use crate::live::resources::Observed;
use crate::objects::identity::Labels;
use listing::Tenants;
use plan::{Facts, Plan};

/// Reads a cluster's accounts and users, lets deleted accounts go, and decides what to configure.
///
/// # Errors
/// If the API server does not answer. A problem with one account or user is part of the plan.
pub async fn prepare(pass: &Pass<'_>, observed: &Observed, seeds: &Seeds) -> Result<Plan, Error> {
    let mut tenants = listing::of_cluster(pass.context, pass.cluster).await?;
    if tenants.accounts.is_empty() {
        return Ok(Plan::default());
    }
    let blocked = removal::release(pass, observed, &mut tenants.accounts).await?;
    let facts = Facts {
        cluster: pass.cluster.clone(),
        labels: namespace_labels(pass, &tenants).await?,
        seeds: seeds.clone(),
        hasher: Arc::clone(&pass.context.hasher),
        now: pass.now,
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
async fn namespace_labels(pass: &Pass<'_>, tenants: &Tenants) -> Result<BTreeMap<String, Labels>, Error> {
    let grants = tenants.accounts.iter().map(|account| &account.spec.allowed_namespaces);
    let mut labels = BTreeMap::new();
    if grants.chain([&pass.cluster.spec.allowed_namespaces]).flatten().all(|grant| grant.selector.is_none()) {
        return Ok(labels);
    }
    let mut names: BTreeSet<String> = tenants.accounts.iter().filter_map(ResourceExt::namespace).collect();
    names.extend(tenants.users.iter().filter_map(ResourceExt::namespace));
    let api: Api<Namespace> = Api::all(pass.context.client.clone());
    for name in names {
        let namespace = api.get_metadata_opt(&name).await?;
        labels.insert(name, namespace.and_then(|namespace| namespace.metadata.labels).unwrap_or_default());
    }
    Ok(labels)
}
