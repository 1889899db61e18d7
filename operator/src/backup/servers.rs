//! Finds the server of a NatsCluster to which a backup or restore request goes.

use crd::NatsCluster;
use crd::conditions::Reason;
use crd::nats_backup::LocalCluster;
use kube::Api;
use rand::seq::IteratorRandom;

use crate::connection::problem::Problem;
use crate::context::Context;
use crate::live::access::Access;
use crate::live::resources;
use crate::nats::client::{Error as NatsError, Target};
use crate::objects::identity::Identity;

/// A ready server that runs the cluster's current configuration. It is chosen at random, so that one which is cut off
/// does not get every poll.
pub(super) async fn target(
    context: &Context,
    namespace: &str,
    reference: &LocalCluster,
) -> Result<Target, Problem> {
    let name = &reference.name;
    let Some(cluster) =
        Api::<NatsCluster>::namespaced(context.client.clone(), namespace).get_opt(name).await?
    else {
        let text = format!("NatsCluster `{name}` not found in this namespace: create it, or name another");
        return Err(Problem::stalled(Reason::ClusterMissing, text));
    };
    if cluster.spec.backup.is_none() {
        let text = format!("NatsCluster `{name}` has no bucket: set its spec.backup");
        return Err(Problem::stalled(Reason::BackupNotConfigured, text));
    }
    let not_ready =
        |state: &str| Problem::transient(Reason::ClusterNotReady, format!("NatsCluster `{name}` {state}"));
    if cluster.is_forming() || cluster.is_bootstrapping() {
        return Err(not_ready("is still being created"));
    }
    let identity = Identity::of(&cluster)?;
    let live = Box::pin(resources::read(&context.client, &identity, &cluster)).await?;
    let access = Access::new(&identity, &cluster, &live)?;
    let restart_hash = live.config.as_ref().map(|config| &config.restart_hash);
    let ready = live.servers.iter().filter(|server| server.is_ready());
    // During a rollout, only the replaced servers may have the backup configuration.
    let has_current = ready.clone().any(|server| Some(&server.restart_hash) == restart_hash);
    let candidates = ready.filter(|server| !has_current || Some(&server.restart_hash) == restart_hash);
    let targets = candidates.filter_map(|server| access.as_ref()?.target(server));
    targets.choose(&mut rand::rng()).ok_or_else(|| not_ready("has no ready server"))
}

/// The problem of a request that got no answer, or an error. Both pass once an election or a rollout has ended.
pub(super) fn problem(error: NatsError) -> Problem {
    match error {
        NatsError::Refused(text) | NatsError::Denied(text) | NatsError::Unauthorized(text) => {
            Problem::transient(Reason::NatsError, text)
        }
        other => Problem::transient(Reason::Unreachable, other.public()),
    }
}
