//! The controller and its watches: the NatsCluster, its owned objects and pods, and the Secrets that it names.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crd::nats_account::Key;
use crd::{CLUSTER_LABEL, NatsCluster};
use futures::StreamExt;
use futures::channel::mpsc;
use futures::future::{Shared, join_all};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret, Service};
use kube::core::{DeserializeGuard, PartialObjectMeta};
use kube::runtime::controller::{Config, Controller};
use kube::runtime::reflector::{ObjectRef, Store};
use kube::runtime::watcher;
use kube::{Resource, ResourceExt};

use super::{reconcile, tenancy};
use crate::context::Context;
use crate::kubernetes::scope::{api, scopes};
use crate::objects::files;
use crate::objects::identity::Identity;
use crate::{attempt, undecodable};

type Guarded = DeserializeGuard<NatsCluster>;

/// The most concurrent reconciles.
const CONCURRENCY: u16 = 16;
/// Changes within this time trigger one reconcile.
const DEBOUNCE: Duration = Duration::from_millis(300);

/// Runs the controller until `stop` completes and the running reconciles have finished.
pub async fn run<F>(context: Arc<Context>, stop: Shared<F>)
where
    F: Future<Output = ()> + Send + Sync + 'static,
    F::Output: Clone + Send + Sync,
{
    let (mut senders, mut controllers) = (Vec::new(), Vec::new());
    for scope in scopes(&context.settings) {
        let (sender, woken) = mpsc::unbounded();
        senders.push((scope.clone(), sender));
        controllers.push(run_in(Arc::clone(&context), scope, woken, stop.clone()));
    }
    // An account may be in another scope than its cluster.
    let wake = move |cluster: &Key| {
        let is_watching =
            |scope: &Option<String>| scope.as_ref().is_none_or(|name| *name == cluster.namespace);
        for (_, sender) in senders.iter().filter(|(scope, _)| is_watching(scope)) {
            if sender.unbounded_send(ObjectRef::new(&cluster.name).within(&cluster.namespace)).is_err() {
                tracing::debug!(%cluster, "the controller has stopped");
            }
        }
    };
    tokio::select! {
        _ = join_all(controllers) => {}
        () = Box::pin(tenancy::watch::run(context, wake)) => {}
    }
}

async fn run_in<F>(
    context: Arc<Context>,
    scope: Option<String>,
    woken: mpsc::UnboundedReceiver<ObjectRef<Guarded>>,
    stop: Shared<F>,
) where
    F: Future<Output = ()> + Send + Sync + 'static,
    F::Output: Clone + Send + Sync,
{
    let (client, scope) = (&context.client, scope.as_deref());
    let everything = watcher::Config::default();
    let children = watcher::Config::default().labels(CLUSTER_LABEL);
    let controller = Controller::new(api::<Guarded>(client, scope), everything.clone());
    let (clusters, referrers) = (controller.store(), controller.store());
    controller
        .with_config(Config::default().concurrency(CONCURRENCY).debounce(DEBOUNCE))
        .owns(api::<PartialObjectMeta<StatefulSet>>(client, scope), children.clone())
        .owns(api::<PartialObjectMeta<Service>>(client, scope), children.clone())
        .watches(api::<PartialObjectMeta<Pod>>(client, scope), children.clone(), of_label)
        .watches(api::<PartialObjectMeta<PersistentVolumeClaim>>(client, scope), children, of_label)
        .watches(api::<PartialObjectMeta<NatsCluster>>(client, scope), everything.clone(), move |peer| {
            of_peer(&referrers, &Key::of(&peer))
        })
        .watches(api::<PartialObjectMeta<Secret>>(client, scope), everything, move |secret| {
            of_secret(&clusters, &secret)
        })
        .reconcile_on(woken)
        .graceful_shutdown_on(stop)
        .run(
            |object, context| {
                undecodable::reconcile(object, Arc::clone(&context), |object| {
                    reconcile::reconcile(object, context)
                })
            },
            |object, error, context| attempt::retry(&context, &*object, error),
            Arc::clone(&context),
        )
        .for_each(attempt::log)
        .await;
}

/// The cluster that a child is labelled with.
fn of_label<K: Resource>(child: K) -> Option<ObjectRef<Guarded>> {
    let name = child.meta().labels.as_ref()?.get(CLUSTER_LABEL)?;
    Some(ObjectRef::new(name).within(child.meta().namespace.as_deref()?))
}

/// The clusters with a remote that refers to `peer`. Those in another scope notice at their next periodic reconcile.
fn of_peer(clusters: &Store<Guarded>, peer: &Key) -> Vec<ObjectRef<Guarded>> {
    let refers = |cluster: &NatsCluster| {
        let gateways = cluster.gateway_remotes().map(|remote| &remote.cluster_ref);
        let hubs = cluster.spec.leafnode_remotes().iter().map(|remote| &remote.cluster_ref);
        gateways.chain(hubs).flatten().any(|reference| reference.resolve(cluster) == *peer)
    };
    let all = clusters.state();
    let referrers = all.iter().filter(|cluster| cluster.0.as_ref().is_ok_and(refers));
    referrers.map(|cluster| ObjectRef::from_obj(cluster.as_ref())).collect()
}

/// The clusters that own a Secret or name it.
fn of_secret(clusters: &Store<Guarded>, secret: &PartialObjectMeta<Secret>) -> Vec<ObjectRef<Guarded>> {
    let (name, namespace) = (secret.name_any(), secret.namespace());
    let labelled = secret.labels().get(CLUSTER_LABEL).cloned();
    clusters
        .state()
        .iter()
        .filter(|cluster| cluster.namespace() == namespace)
        .filter(|cluster| {
            labelled.as_ref() == Some(&cluster.name_any())
                || cluster.0.as_ref().is_ok_and(|cluster| {
                    named_secrets(cluster).contains(name.as_str()) || has_derived_name(cluster, &name)
                })
        })
        .map(|cluster| ObjectRef::from_obj(cluster.as_ref()))
        .collect()
}

/// Whether a Secret has a name that the operator chooses, although cert-manager or the user may write it.
fn has_derived_name(cluster: &NatsCluster, secret: &str) -> bool {
    Identity::of(cluster).is_ok_and(|identity| {
        secret == identity.operator()
            || secret == identity.authority()
            || files::tls(&identity, cluster).iter().any(|files| files.secret == secret)
    })
}

/// Secrets that a spec names.
fn named_secrets(cluster: &NatsCluster) -> BTreeSet<&str> {
    let spec = &cluster.spec;
    let users = spec.auth.users().into_iter();
    let mut names: BTreeSet<&str> =
        users.filter_map(|user| Some(user.password_secret_ref.as_ref()?.name.as_str())).collect();
    names.extend(spec.auth.token_secret_ref.as_ref().map(|reference| reference.name.as_str()));
    names.extend(spec.routes.auth_secret_ref.as_ref().map(|reference| reference.name.as_str()));
    if let Some(encryption) = spec.jetstream.as_ref().and_then(|jetstream| jetstream.encryption.as_ref()) {
        names.insert(&encryption.key_secret_ref.name);
        names.extend(encryption.previous_key_secret_ref.as_ref().map(|reference| reference.name.as_str()));
    }
    if let Some(backup) = &spec.backup {
        names.extend(backup.credentials.as_ref().map(|credentials| credentials.secret_name.as_str()));
        names.extend(backup.key_secret_ref.as_ref().map(|reference| reference.name.as_str()));
        names.extend(backup.ca_from.as_ref().and_then(|from| Some(from.secret.as_ref()?.name.as_str())));
    }
    if let Some(gateway) = &spec.gateway {
        let logins =
            gateway.remotes.iter().map(|remote| &remote.auth_secret_ref).chain([&gateway.auth_secret_ref]);
        names.extend(logins.flatten().map(|reference| reference.name.as_str()));
        names.extend(
            gateway.remotes.iter().filter_map(|remote| Some(remote.ca_secret_ref.as_ref()?.name.as_str())),
        );
    }
    for remote in spec.leafnode_remotes() {
        let keys = remote.credentials_secret_ref.iter().chain(&remote.nkey_secret_ref);
        names.extend(keys.map(|reference| reference.name.as_str()));
        names.extend(remote.auth_secret_ref.as_ref().map(|reference| reference.name.as_str()));
        names.extend(remote.ca_secret_ref.as_ref().map(|reference| reference.name.as_str()));
        names.extend(remote.certificate_secret_name.as_deref());
    }
    names.extend(cluster.operator_certificate());
    names.extend(spec.auth.jwt.as_ref().map(|jwt| jwt.secret_name.as_str()));
    names.extend(files::sources(cluster).filter_map(|(_, source)| Some(source.secret?.name.as_str())));
    names
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_spec_names_secrets_of_users_routes_and_certificates() {
        let cluster: NatsCluster = serde_json::from_value(json!({
            "apiVersion": "myelin.dev/v1alpha1", "kind": "NatsCluster", "metadata": {"name": "demo"},
            "spec": {
                "auth": {"accounts": [{"name": "A", "users": [{"name": "u", "passwordSecretRef": {"name": "users"}}]}]},
                "routes": {"authSecretRef": {"name": "routes"}, "tls": {"secret": {"name": "route-tls"}}},
                "clients": {"tls": {"secret": {"name": "client-tls"}}},
                "jetstream": {"encryption": {"keySecretRef": {"name": "store-key"}, "previousKeySecretRef": {"name": "old-key"}}},
            },
        }))
        .unwrap();
        assert_eq!(
            named_secrets(&cluster).into_iter().collect::<Vec<_>>(),
            ["client-tls", "old-key", "route-tls", "routes", "store-key", "users"]
        );
    }
}
