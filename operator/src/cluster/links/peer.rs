//! The NatsCluster behind a `clusterRef`. A [`Peer`] exists only for a cluster that has allowed the reference.

use crd::NatsCluster;
use crd::conditions::Reason;
use crd::jetstream::account::{AllowedNamespaces, NamespaceFacts};
use crd::nats_account::Key;
use k8s_openapi::api::core::v1::Namespace;
use kube::core::DeserializeGuard;
use kube::{Api, ResourceExt};

use super::secrets;
use crate::cluster::observed::remote::Problem;
use crate::context::Context;
use crate::error::Error;
use crate::objects::identity::Identity;
use crate::objects::{files, services};

/// A failure of one link, or of the whole reconcile.
pub(super) enum Failure {
    Link(Problem),
    Reconcile(Error),
}

impl From<Problem> for Failure {
    fn from(problem: Problem) -> Self {
        Self::Link(problem)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error.stalled_reason() {
            Some(reason) => Self::Link(Problem::new(reason, error.to_string())),
            // A working link must not be removed because the API server was briefly unavailable.
            None => Self::Reconcile(error),
        }
    }
}

pub(super) struct Peer(NatsCluster);

impl Peer {
    /// The cluster `key`, if it lists `own` as a gateway remote. Gateways carry every account, so both sides have
    /// to agree even within a namespace.
    pub(super) async fn gateway(context: &Context, own: &NatsCluster, key: &Key) -> Result<Self, Failure> {
        let found = find(context, key).await?;
        let own_key = Key::of(own);
        let lists_us = |peer: &NatsCluster| {
            let remotes = peer.spec.gateway.iter().flat_map(|gateway| &gateway.remotes);
            remotes.filter_map(|remote| remote.cluster_ref.as_ref()).any(|it| it.resolve(peer) == own_key)
        };
        let remedy = format!("add a gateway remote with a clusterRef to `{own_key}` there");
        let exists = found.is_some();
        found.filter(lists_us).map(Self).ok_or_else(|| denied(&own_key, key, exists, &remedy).into())
    }

    /// The cluster `key`, if its leafnode listener allows the namespace of `own`.
    pub(super) async fn hub(context: &Context, own: &NatsCluster, key: &Key) -> Result<Self, Failure> {
        let found = find(context, key).await?;
        let own_key = Key::of(own);
        let exists = found.is_some();
        if let Some(peer) = found
            && let Some(listener) = peer.spec.leafnode_listener()
        {
            let grant = listener.allowed_namespaces.as_ref();
            let mut asking = NamespaceFacts { name: own_key.namespace.clone(), ..NamespaceFacts::default() };
            if grant.is_some_and(|grant| grant.selector.is_some()) {
                let namespaces: Api<Namespace> = Api::all(context.client.clone());
                let namespace = namespaces.get_metadata_opt(&asking.name).await.map_err(Error::from)?;
                asking.labels = namespace.and_then(|it| it.metadata.labels).unwrap_or_default();
            }
            if AllowedNamespaces::admits(grant, &key.namespace, &asking) {
                return Ok(Self(peer));
            }
        }
        let remedy = match key.namespace == own_key.namespace {
            true => "set leafnodes.listener there".to_owned(),
            false => format!("list `{}` in leafnodes.listener.allowedNamespaces there", own_key.namespace),
        };
        Err(denied(&own_key, key, exists, &remedy).into())
    }

    pub(super) const fn cluster(&self) -> &NatsCluster {
        &self.0
    }

    /// The CA of a listener; `None` without TLS. While the listener's Secret is unusable, the peer's servers keep
    /// their old certificate, so the `previous` CA stays in use and the link stays up.
    pub(super) async fn ca(
        &self,
        context: &Context,
        listener: &str,
        previous: Option<&str>,
    ) -> Result<Option<String>, Failure> {
        let identity = Identity::of(&self.0)?;
        let source = files::sources(&self.0).find(|(name, _)| *name == listener).map(|(_, source)| source);
        let tls = files::tls(&identity, &self.0);
        let Some((source, files)) = source.zip(files::find(&tls, listener)) else { return Ok(None) };
        let api = Api::namespaced(context.client.clone(), &identity.namespace);
        let key = source.secret.map_or("ca.crt", |secret| &secret.ca_key);
        match secrets::ca(&api, &files.secret, key).await {
            Ok(pem) => Ok(Some(pem)),
            Err(Error::Secret { .. } | Error::BadSecret { .. }) if previous.is_some() => {
                Ok(previous.map(str::to_owned))
            }
            // The error would describe a Secret of another namespace.
            Err(Error::Secret { .. } | Error::BadSecret { .. }) => {
                let message = format!(
                    "the {listener} certificate of NatsCluster `{}` has no usable CA yet: check its conditions, or \
                     connect by urls if a public CA signs it",
                    Key::of(&self.0)
                );
                Err(Problem::new(Reason::ClusterNotReady, message).into())
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Fails if servers would take the peer for their own cluster.
    pub(super) fn check_names(&self, own: &NatsCluster) -> Result<(), Problem> {
        let servers =
            |cluster: &NatsCluster| format!("{}{}", cluster.spec.server_name_prefix, cluster.name_any());
        if self.0.cluster_name() == own.cluster_name() {
            return Err(self.incompatible("has the same cluster name: recreate one with another clusterName"));
        }
        if servers(&self.0) == servers(own) {
            return Err(self.incompatible("has the same server names: set serverNamePrefix on one of them"));
        }
        Ok(())
    }

    pub(super) fn incompatible(&self, problem: &str) -> Problem {
        Problem::new(Reason::Incompatible, format!("NatsCluster `{}` {problem}", Key::of(&self.0)))
    }
}

/// The address of a listener's Service.
pub(super) fn url(key: &Key, listener: &str, is_encrypted: bool, port: i32) -> String {
    let scheme = if is_encrypted { "tls" } else { "nats" };
    format!("{scheme}://{}:{port}", services::listener_host(key, listener))
}

/// `None` also for a cluster that the operator does not watch or cannot decode.
async fn find(context: &Context, key: &Key) -> Result<Option<NatsCluster>, Error> {
    let watched = &context.settings.watch_namespaces;
    // Both parts go into a request path.
    let is_name = |text: &str| text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    if !(watched.is_empty() || watched.contains(&key.namespace))
        || !is_name(&key.namespace)
        || !is_name(&key.name)
    {
        return Ok(None);
    }
    let api: Api<DeserializeGuard<NatsCluster>> = Api::namespaced(context.client.clone(), &key.namespace);
    Ok(api.get_opt(&key.name).await?.and_then(|guard| guard.0.ok()))
}

/// Across namespaces, a missing cluster and a refusal read the same, so the status does not reveal what exists.
fn denied(own: &Key, target: &Key, exists: bool, remedy: &str) -> Problem {
    if own.namespace != target.namespace {
        let message = format!("NatsCluster `{target}` does not exist or does not allow this link: {remedy}");
        Problem::new(Reason::GrantMissing, message)
    } else if exists {
        Problem::new(
            Reason::GrantMissing,
            format!("NatsCluster `{target}` does not allow this link: {remedy}"),
        )
    } else {
        Problem::new(
            Reason::ClusterMissing,
            format!("NatsCluster `{target}` not found: create it or correct the name"),
        )
    }
}
