//! Finds the server of a NatsCluster to which a backup or restore request goes.

use crd::NatsCluster;
use crd::conditions::Reason;
use crd::nats_account::Key;
use crd::nats_backup::LocalCluster;
use kube::{Api, Client, ResourceExt};
use rand::seq::IteratorRandom;

use crate::connection::problem::Problem;
use crate::live::access::Access;
use crate::live::resources;
use crate::nats::backup;
use crate::nats::client::{Error as NatsError, Target};
use crate::objects::identity::Identity;
use crate::restore;

/// A ready server that runs the cluster's current configuration. It is chosen at random, so that one which is cut off
/// does not get every poll.
pub(crate) async fn target(
    client: &Client,
    namespace: &str,
    reference: &LocalCluster,
) -> Result<Target, Problem> {
    let name = &reference.name;
    let Some(cluster) = Api::<NatsCluster>::namespaced(client.clone(), namespace).get_opt(name).await? else {
        let text = format!("NatsCluster `{name}` not found in this namespace: create it, or name another");
        return Err(Problem::stalled(Reason::ClusterMissing, text));
    };
    target_in(client, &cluster).await
}

/// Fails if the servers have lost all their volumes and the bootstrap is about to be repeated. Resources can notice
/// their missing streams before the cluster's status says so.
pub(crate) async fn check_not_starting_over(client: &Client, cluster: &Key) -> Result<(), Problem> {
    let clusters = Api::<NatsCluster>::namespaced(client.clone(), &cluster.namespace);
    let Some(cluster) = clusters.get_opt(&cluster.name).await?.filter(restore::follows_newest) else {
        return Ok(());
    };
    let info = backup::info(&target_in(client, &cluster).await?).await.map_err(problem)?;
    if restore::has_other_store(&cluster, &info) {
        let text = format!("waiting for NatsCluster `{}` to restore its streams", cluster.name_any());
        return Err(Problem::transient(Reason::ClusterNotReady, text));
    }
    Ok(())
}

async fn target_in(client: &Client, cluster: &NatsCluster) -> Result<Target, Problem> {
    let name = cluster.name_any();
    if cluster.spec.backup.is_none() {
        let text = format!("NatsCluster `{name}` has no bucket: set its spec.backup");
        return Err(Problem::stalled(Reason::BackupNotConfigured, text));
    }
    let not_ready =
        |state: &str| Problem::transient(Reason::ClusterNotReady, format!("NatsCluster `{name}` {state}"));
    if cluster.is_forming() || cluster.is_bootstrapping() {
        return Err(not_ready("is still being created"));
    }
    let identity = Identity::of(cluster)?;
    let live = Box::pin(resources::read(client, &identity, cluster)).await?;
    let access = Access::new(&identity, cluster, &live)?;
    let restart_hash = live.config.as_ref().map(|config| &config.restart_hash);
    let ready = live.servers.iter().filter(|server| server.is_ready());
    // During a rollout, only the replaced servers may have the backup configuration.
    let has_current = ready.clone().any(|server| Some(&server.restart_hash) == restart_hash);
    let candidates = ready.filter(|server| !has_current || Some(&server.restart_hash) == restart_hash);
    let targets = candidates.filter_map(|server| access.as_ref()?.target(server));
    targets.choose(&mut rand::rng()).ok_or_else(|| not_ready("has no ready server"))
}

/// The problem of a request that got no answer, or an error. Both pass once an election or a rollout has ended.
pub(crate) fn problem(error: NatsError) -> Problem {
    match error {
        NatsError::Refused(text) | NatsError::Denied(text) | NatsError::Unauthorized(text) => {
            Problem::transient(Reason::NatsError, text)
        }
        other => Problem::transient(Reason::Unreachable, other.public()),
    }
}
