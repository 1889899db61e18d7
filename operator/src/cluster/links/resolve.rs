//! Follows the references of each remote to Secrets and other NatsClusters.

use crd::NatsCluster;
use crd::nats_account::Key;
use crd::nats_cluster::links::{self as spec, GatewayRemote, LeafnodeRemote};
use k8s_openapi::api::core::v1::Secret;
use kube::{Api, ResourceExt};

use super::peer::{self, Failure, Peer};
use super::secrets;
use crate::cluster::observed::remote::{Credentials, Gateway, Hub, Leafnode, Problem, Remotes, ca_file};
use crate::context::Context;
use crate::error::Error;
use crate::live::resources::StoredConfig;
use crate::nats::login::Login;
use crate::nats::trust;
use crate::objects::files::{GATEWAY, LEAFNODES};
use crate::objects::services;

/// Resolves the remotes of a cluster, apart from the passwords of gateways.
///
/// # Errors
/// If the API server does not answer.
pub async fn remotes(
    context: &Context,
    cluster: &NatsCluster,
    stored: Option<&StoredConfig>,
) -> Result<Remotes, Error> {
    let api = Api::namespaced(context.client.clone(), &cluster.namespace().unwrap_or_default());
    let resolver = Resolver { context, cluster, stored, api };
    let mut remotes = Remotes::default();
    if let Some(settings) = &cluster.spec.gateway {
        for remote in cluster.gateway_remotes().collect::<Vec<_>>() {
            let mut gateway =
                Gateway { name: remote.name.clone(), urls: remote.urls.clone(), ..Gateway::default() };
            gateway.problem = contain(resolver.gateway(settings, remote, &mut gateway).await)?.err();
            remotes.gateways.push(gateway);
        }
    }
    for remote in cluster.spec.leafnode_remotes() {
        remotes.leafnodes.push(Leafnode { spec: remote.clone(), hub: contain(resolver.hub(remote).await)? });
    }
    Ok(remotes)
}

/// Reads the passwords of gateways: those for `remotes`, and the cluster's own, which it returns.
///
/// # Errors
/// If a Secret is missing. Rendering without it would open the listener or restart the servers.
pub async fn gateway_passwords(
    context: &Context,
    cluster: &NatsCluster,
    remotes: &mut Remotes,
) -> Result<Option<Credentials>, Error> {
    let api = Api::namespaced(context.client.clone(), &cluster.namespace().unwrap_or_default());
    let listed: Vec<_> = cluster.gateway_remotes().collect();
    for (remote, gateway) in listed.into_iter().zip(&mut remotes.gateways) {
        if let Some(reference) = &remote.auth_secret_ref {
            gateway.credentials = Some(secrets::password(&api, reference).await?);
        }
    }
    match cluster.spec.gateway.as_ref().and_then(|gateway| gateway.auth_secret_ref.as_ref()) {
        Some(reference) => secrets::password(&api, reference).await.map(Some),
        None => Ok(None),
    }
}

fn contain<T>(result: Result<T, Failure>) -> Result<Result<T, Problem>, Error> {
    match result {
        Ok(value) => Ok(Ok(value)),
        Err(Failure::Link(problem)) => Ok(Err(problem)),
        Err(Failure::Reconcile(error)) => Err(error),
    }
}

struct Resolver<'a> {
    context: &'a Context,
    cluster: &'a NatsCluster,
    /// The configuration that was last written.
    stored: Option<&'a StoredConfig>,
    /// The Secrets of the cluster's own namespace.
    api: Api<Secret>,
}

impl Resolver<'_> {
    async fn gateway(
        &self,
        settings: &spec::Gateway,
        remote: &GatewayRemote,
        gateway: &mut Gateway,
    ) -> Result<(), Failure> {
        if let Some(reference) = &remote.ca_secret_ref {
            gateway.ca = Some(secrets::ca(&self.api, &reference.name, &reference.key).await?);
        }
        let Some(key) = remote.cluster_ref.as_ref().map(|reference| reference.resolve(self.cluster)) else {
            return Ok(());
        };
        // The URL depends on this spec alone, so no change to the peer restarts these servers.
        let port = remote.port.unwrap_or(settings.port);
        gateway.urls = vec![peer::url(&key, GATEWAY, !settings.no_tls, port)];
        let peer = Peer::gateway(self.context, self.cluster, &key).await?;
        self.check_gateway(&peer, remote, port)?;
        gateway.ca = peer.ca(self.context, GATEWAY, self.previous_ca(&key, GATEWAY, &remote.name)).await?;
        Ok(())
    }

    /// The CA that was last written for a remote, unless the remote has been pointed at another cluster since.
    fn previous_ca(&self, peer: &Key, listener: &str, remote: &str) -> Option<&str> {
        let host = services::listener_host(peer, listener);
        let is_configured =
            |text: &str| ['/', '@'].iter().any(|start| text.contains(&format!("{start}{host}:")));
        let stored = self.stored.filter(|stored| is_configured(&stored.text))?;
        stored.remote_cas.get(&ca_file(listener, remote)).map(String::as_str)
    }

    fn check_gateway(&self, peer: &Peer, remote: &GatewayRemote, port: i32) -> Result<(), Problem> {
        let (own, other) = (&self.cluster.spec, &peer.cluster().spec);
        peer.check_names(self.cluster)?;
        let name = peer.cluster().cluster_name();
        let problem = if name != remote.name {
            format!("has the cluster name `{name}`: give the remote that name")
        } else if let Some(actual) = other.gateway.as_ref().map(|it| it.port).filter(|it| *it != port) {
            format!("has the gateway port {actual}: set that as the remote's port")
        } else if own.gateway_certificate().is_some() != other.gateway_certificate().is_some() {
            "differs in gateway.noTls: use the same value on both".to_owned()
        } else if own.auth.jwt.is_none() && own.auth.system_account != other.auth.system_account {
            "differs in auth.systemAccount: use the same name on both".to_owned()
        } else {
            return Ok(());
        };
        Err(peer.incompatible(&problem))
    }

    async fn hub(&self, remote: &LeafnodeRemote) -> Result<Hub, Failure> {
        let mut hub = Hub { urls: remote.urls.clone(), ..Hub::default() };
        if let Some(reference) = &remote.cluster_ref {
            (hub.urls, hub.ca) = self.referenced_hub(&remote.name, &reference.resolve(self.cluster)).await?;
        }
        if let Some(reference) = &remote.ca_secret_ref {
            hub.ca = Some(secrets::ca(&self.api, &reference.name, &reference.key).await?);
        }
        if let Some(name) = &remote.certificate_secret_name {
            let [chain, key] = secrets::values(&self.api, name, ["tls.crt", "tls.key"]).await?;
            trust::client_config(None, "", &chain, &key).map_err(|error| secrets::invalid(name, error))?;
            hub.certificate = Some((chain, key));
        }
        hub.credentials = self.credentials(remote).await?;
        Ok(hub)
    }

    async fn referenced_hub(
        &self,
        remote: &str,
        key: &Key,
    ) -> Result<(Vec<String>, Option<String>), Failure> {
        let peer = Peer::hub(self.context, self.cluster, key).await?;
        peer.check_names(self.cluster)?;
        let ca = peer.ca(self.context, LEAFNODES, self.previous_ca(key, LEAFNODES, remote)).await?;
        let ports = peer.cluster().spec.leafnode_listener().map(|listener| listener.port);
        Ok((ports.map(|port| peer::url(key, LEAFNODES, ca.is_some(), port)).into_iter().collect(), ca))
    }

    async fn credentials(&self, remote: &LeafnodeRemote) -> Result<Option<Credentials>, Error> {
        if let Some(reference) = &remote.auth_secret_ref {
            return secrets::password(&self.api, reference).await.map(Some);
        }
        let Some(reference) = remote.credentials_secret_ref.as_ref().or(remote.nkey_secret_ref.as_ref())
        else {
            return Ok(None);
        };
        let [text] = secrets::values(&self.api, &reference.name, [&reference.key]).await?;
        let invalid = |error| secrets::invalid(&reference.name, error);
        if remote.credentials_secret_ref.is_some() {
            Login::from_credentials(&text).map_err(invalid)?;
            return Ok(Some(Credentials::File(text)));
        }
        let Login::Nkey(seed) = Login::from_seed(&text).map_err(invalid)? else {
            return Err(Error::Incomplete("NKey seed"));
        };
        Ok(Some(Credentials::Seed(seed)))
    }
}
