//! The first phase of a reconcile: reads the cluster's objects and queries its servers. Writes nothing.

use api::monitor::MetaClusterInfo;
use crd::conditions::ConditionType;
use crd::{NatsCluster, annotation};
use futures::future::join_all;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::Timestamp;
use kube::{Api, ResourceExt};

use super::links::resolve;
use super::observed::health::{self, Health};
use super::observed::{Observed, rejection};
use crate::context::Context;
use crate::error::Error;
use crate::lag;
use crate::live::access::Access;
use crate::live::server::Server;
use crate::live::{nodes, resources};
use crate::metrics::Metrics;
use crate::nats::{backup, links, system};
use crate::objects::identity::Identity;

/// Observes a cluster. A server that does not answer has no report.
///
/// # Errors
/// If a request to the API server fails.
pub async fn observe<'a>(
    context: &Context,
    cluster: &'a NatsCluster,
    identity: &'a Identity,
) -> Result<Observed<'a>, Error> {
    let now = Timestamp::now();
    let mut live = Box::pin(resources::read(&context.client, identity, cluster)).await?;
    Box::pin(nodes::read(&context.client, cluster, &mut live)).await?;
    let rejection = rejection::cause(&context.client, live.stateful_set.as_ref(), &live.servers).await;
    let remotes = Box::pin(resolve::remotes(context, cluster, live.config.as_ref())).await?;
    let mut observed = Observed { rejection, remotes, ..Observed::new(cluster, identity, live, now) };
    let stored = observed.live.config.as_ref();
    if stored.is_some_and(|stored| stored.secret.annotations().contains_key(annotation::REJECTED_CONFIG))
        || observed.live.servers.iter().any(|server| server.is_crash_looping)
    {
        let secrets: Api<Secret> = Api::namespaced(context.client.clone(), &identity.namespace);
        observed.accepted_config =
            secrets.get_opt(&identity.accepted_config()).await?.as_ref().and_then(resources::stored);
    }
    let mut foreign_leader = None;
    match observed.access() {
        Ok(Some(access)) => {
            query_servers(&mut observed.live.servers, cluster.spec.replicas, &access, &context.metrics).await;
            let informed = observed.informed_server().filter(|_| cluster.spec.backup.is_some());
            if let Some(target) = informed.and_then(|server| access.target(server)) {
                observed.backup = Some(backup::info(&target).await.map_err(|error| error.public()));
            }
            if cluster.spec.is_linked() {
                query_links(&mut observed, &access).await;
                foreign_leader = query_foreign_leader(&observed.live.servers, &access).await;
            }
        }
        Ok(None) => {}
        Err(error) => tracing::warn!(cluster = identity.name, %error, "cannot query the servers"),
    }
    observed.raft = assess(&observed, foreign_leader.as_ref());
    Ok(observed)
}

/// Queries all running servers concurrently. Those from ordinal `wanted` up also list their stream replicas.
async fn query_servers(servers: &mut [Server], wanted: i32, access: &Access, metrics: &Metrics) {
    let requests = servers.iter_mut().filter(|server| !server.stopping).map(|server| async move {
        let Some(target) = access.target(server) else { return };
        let timer = metrics.request_seconds.with_label_values(&["varz"]).start_timer();
        let mut result = system::query(&target).await.map(|report| server.report = Some(report));
        timer.observe_duration();
        if server.ordinal >= wanted && server.meta().is_some() {
            result = system::replicas(&target).await.map(|replicas| server.replicas = Some(replicas));
        }
        if let Err(error) = result {
            metrics.request_errors.with_label_values(&["varz"]).inc();
            tracing::debug!(pod = server.pod, %error, "server did not answer");
            server.request_error = Some(error.public());
        }
    });
    join_all(requests.collect::<Vec<_>>()).await;
}

/// Lists the connected gateways and hubs of the servers that have a report.
async fn query_links(observed: &mut Observed<'_>, access: &Access) {
    let wanted = (!observed.remotes.gateways.is_empty(), !observed.remotes.leafnodes.is_empty());
    let answering =
        observed.live.servers.iter_mut().filter(|server| server.report.is_some() && wanted != (false, false));
    let requests = answering.map(|server| async move {
        let Some(target) = access.target(server) else { return };
        match links::connections(&target, wanted.0, wanted.1).await {
            Ok(connections) => server.links = Some(connections),
            Err(error) => tracing::debug!(pod = server.pod, %error, "server did not list its links"),
        }
    });
    join_all(requests.collect::<Vec<_>>()).await;
}

/// The meta leader's view of the meta group, if the leader runs in a linked cluster.
async fn query_foreign_leader(servers: &[Server], access: &Access) -> Option<MetaClusterInfo> {
    let is_foreign = |name: &str| !name.is_empty() && servers.iter().all(|server| server.name != name);
    // While a rollout repairs a link, only some servers can reach the leader.
    let follower = servers
        .iter()
        .filter(|server| server.meta().is_some_and(|meta| is_foreign(&meta.leader)))
        .max_by_key(|server| server.links.as_ref().map(|links| links.gateways.len() + links.hubs.len()))
        .and_then(|server| Some((access.target(server)?, server.meta()?.leader.clone())));
    let (target, leader) = follower?;
    match system::meta_view(&target, &leader).await {
        Ok(view) => view.filter(|view| view.leader == leader),
        Err(error) => {
            tracing::debug!(leader, %error, "the meta leader did not answer");
            None
        }
    }
}

/// Raft health; `None` without JetStream and for a cluster that is and stays a single server.
fn assess(observed: &Observed<'_>, foreign_leader: Option<&MetaClusterInfo>) -> Option<Health> {
    let cluster = observed.cluster;
    cluster.jetstream()?;
    let prefix = format!("{}{}-", cluster.spec.server_name_prefix, observed.identity.name);
    let recorded = cluster.status.as_ref().and_then(|status| status.meta_group.clone()).unwrap_or_default();
    let replicas = observed.live.size();
    let has_peers = observed.live.servers.iter().filter_map(Server::meta).any(|meta| meta.cluster_size > 1)
        || (cluster.spec.is_linked() && recorded.size > 1);
    if !has_peers && cluster.spec.replicas.max(replicas).max(health::span(&prefix, &recorded.members)) <= 1 {
        return None;
    }
    // Ephemeral storage has no volume that could be restored, so it needs no confirmation.
    let may_reset = cluster.spec.storage.ephemeral.is_some()
        || cluster.annotation(annotation::RESET_JETSTREAM) == recorded.cluster_id.as_deref();
    let servers = &observed.live.servers;
    Some(Health::assess(&health::Input {
        prefix: &prefix,
        replicas,
        servers,
        recorded: &recorded,
        may_reset,
        linked_as: cluster.spec.is_linked().then(|| cluster.cluster_name()),
        foreign_leader,
        is_lag_brief: lag::is_brief(
            observed.previous_condition(ConditionType::JetStreamHealthy),
            observed.now,
        ),
        now: observed.now,
    }))
}
