//! The Kubernetes objects of a NatsCluster, as read from the API server.

use std::collections::BTreeMap;

use crd::nats_cluster::links::KeyRef;
use crd::{NatsCluster, annotation};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret, Service};
use kube::api::ListParams;
use kube::{Api, Client};

use super::pvc::Pvc;
use super::server::{Server, server_container};
use crate::credentials::without_line_end;
use crate::error::Error;
use crate::objects::files::{self, TlsFiles};
use crate::objects::identity::Identity;
use crate::objects::secrets::{CONFIG_KEY, KNOWN_KEY, text};
use crate::objects::storage::VOLUME;

/// The configuration as it was last written.
#[derive(Clone, Debug, Default)]
pub struct StoredConfig {
    /// Text of the file.
    pub text: String,
    /// The hash of the whole configuration.
    pub hash: String,
    /// Changes when the servers need a restart.
    pub restart_hash: String,
    /// The certificates that servers may present, newest first.
    pub known: String,
    /// The Secret itself.
    pub secret: Secret,
    /// The CA certificates of remotes, by key in the Secret.
    pub remote_cas: BTreeMap<String, String>,
}

/// The pods that exist.
#[derive(Default)]
pub struct Resources {
    /// Servers by ordinal.
    pub servers: Vec<Server>,
    /// The StatefulSet.
    pub stateful_set: Option<StatefulSet>,
    /// The configuration.
    pub config: Option<StoredConfig>,
    /// The Secret with the operator's password.
    pub operator: Option<Secret>,
    /// The certificate authority.
    pub authority: Option<Secret>,
    /// Each listener's certificate.
    pub certificates: Vec<(TlsFiles, Option<Secret>)>,
    /// Client listener certificates that outdated pods mount and the spec no longer names.
    pub retired_certificates: Vec<(TlsFiles, Secret)>,
    /// The client Service.
    pub service: Option<Service>,
    /// The servers' PVCs.
    pub claims: Vec<Pvc>,
    /// The Secret with the operator's own client certificate, if the spec names one and it exists.
    pub operator_certificate: Option<Secret>,
    /// The Secret that `auth.jwt` names, if it exists.
    pub jwts: Option<Secret>,
    /// The Secret that `auth.tokenSecretRef` names, if it exists.
    pub token: Option<Secret>,
    /// The ServiceAccount token keys that were last written.
    pub token_keys: Option<String>,
    /// Whether the operator was refused a Node, as in a namespaced installation.
    pub are_nodes_forbidden: bool,
}

impl Resources {
    /// The size of the StatefulSet. While it is being recreated, the size that covers its running pods.
    #[must_use]
    pub fn size(&self) -> i32 {
        let running = self.servers.iter().filter(|server| !server.stopping);
        self.replicas().or_else(|| running.map(|server| server.ordinal + 1).max()).unwrap_or(0)
    }

    /// Replicas that the StatefulSet asks for.
    #[must_use]
    pub fn replicas(&self) -> Option<i32> {
        self.stateful_set.as_ref()?.spec.replicas
    }

    /// The revision of new pods; `None` until the StatefulSet controller has seen the last change.
    #[must_use]
    pub fn revision(&self) -> Option<String> {
        self.stateful_set.as_ref().and_then(current_revision)
    }

    /// The image of new pods.
    #[must_use]
    pub fn image(&self) -> Option<&str> {
        server_container(self.stateful_set.as_ref()?.spec.template.spec.as_ref()?)?.image.as_deref()
    }

    /// The PVCs of the servers that exist or are wanted. PVCs retained after a scale-down are left out.
    #[must_use]
    pub fn claims_in_use(&self, wanted: i32) -> Vec<Pvc> {
        let is_used = |claim: &&Pvc| claim.ordinal().is_some_and(|at| at < wanted.max(self.size()));
        self.claims.iter().filter(is_used).cloned().collect()
    }

    /// The token of mode Token; `None` in other modes.
    ///
    /// # Errors
    /// If it is missing or empty. An empty token would disable authentication.
    pub fn token(&self, cluster: &NatsCluster) -> Result<Option<String>, Error> {
        let Some(KeyRef { name, key }) = &cluster.spec.auth.token_secret_ref else { return Ok(None) };
        let token = self.token.as_ref().and_then(|secret| text(secret, key)).unwrap_or_default();
        match without_line_end(&token) {
            "" => Err(Error::Secret {
                name: name.clone(),
                problem: format!("has no token in the key `{key}`: add one"),
            }),
            token => Ok(Some(token.to_owned())),
        }
    }

    /// The CA certificates that clients should trust, if the client listener's Secret has them.
    #[must_use]
    pub fn client_ca(&self, cluster: &NatsCluster) -> Option<String> {
        let key = cluster.spec.client_certificate()?.secret.map_or("ca.crt", |secret| &secret.ca_key);
        let (_, secret) = self.certificates.iter().find(|(files, _)| files.listener == files::CLIENTS)?;
        text(secret.as_ref()?, key).filter(|pem| !pem.is_empty())
    }

    /// The certificate chain of the client listener, when it is encrypted.
    #[must_use]
    pub fn client_certificate(&self) -> Option<String> {
        let (files, secret) = self.certificates.iter().find(|(files, _)| files.listener == files::CLIENTS)?;
        text(secret.as_ref()?, &files.cert_key)
    }
}

/// The revision of new pods; `None` until the StatefulSet controller has seen the last change.
#[must_use]
pub fn current_revision(set: &StatefulSet) -> Option<String> {
    let status = set.status.as_ref()?;
    if status.observed_generation != set.metadata.generation {
        return None;
    }
    status.update_revision.clone()
}

/// Reads all objects of a cluster.
///
/// # Errors
/// When the API server does not answer.
pub async fn read(client: &Client, identity: &Identity, cluster: &NatsCluster) -> Result<Resources, Error> {
    let secrets: Api<Secret> = Api::namespaced(client.clone(), &identity.namespace);
    let pods: Api<Pod> = Api::namespaced(client.clone(), &identity.namespace);
    let stateful_sets: Api<StatefulSet> = Api::namespaced(client.clone(), &identity.namespace);
    let services: Api<Service> = Api::namespaced(client.clone(), &identity.namespace);
    let selector = ListParams::default().labels(&identity.selector_text());
    let (config, operator, authority) = (identity.config(), identity.operator(), identity.authority());
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), &identity.namespace);
    let (pods, claims, stateful_set, service, config, operator, authority) = futures::try_join!(
        pods.list(&selector),
        claims.list(&selector),
        stateful_sets.get_opt(&identity.name),
        services.get_opt(&identity.name),
        secrets.get_opt(&config),
        secrets.get_opt(&operator),
        secrets.get_opt(&authority),
    )?;
    let mut certificates = Vec::new();
    for files in files::tls(identity, cluster) {
        let secret = secrets.get_opt(&files.secret).await?;
        certificates.push((files, secret));
    }
    let mut servers: Vec<Server> =
        pods.items.iter().filter_map(|pod| Server::of(pod, &identity.name)).collect();
    servers.sort_by_key(|server| server.ordinal);
    let retired_certificates = retired_certificates(&secrets, &servers, &certificates).await?;
    let operator_certificate = match cluster.operator_certificate() {
        Some(name) => secrets.get_opt(name).await?,
        None => None,
    };
    let jwts = match &cluster.spec.auth.jwt {
        Some(jwt) => secrets.get_opt(&jwt.secret_name).await?,
        None => None,
    };
    let token = match &cluster.spec.auth.token_secret_ref {
        Some(reference) => secrets.get_opt(&reference.name).await?,
        None => None,
    };
    let token_keys = config.as_ref().and_then(|secret| text(secret, files::TOKEN_KEYS));
    let config = config.as_ref().and_then(stored);
    let claims = claims_of(identity, &claims.items);
    for server in &mut servers {
        server.name.insert_str(0, &cluster.spec.server_name_prefix);
        // A pod that was never scheduled does not hold its PVC back.
        server.volume_deleted = server.node.is_some()
            && claims.iter().any(|claim| claim.ordinal() == Some(server.ordinal) && claim.deleting);
    }
    Ok(Resources {
        servers,
        stateful_set,
        config,
        operator,
        authority,
        certificates,
        retired_certificates,
        service,
        claims,
        operator_certificate,
        jwts,
        token,
        token_keys,
        are_nodes_forbidden: false,
    })
}

fn claims_of(identity: &Identity, listed: &[PersistentVolumeClaim]) -> Vec<Pvc> {
    let prefix = format!("{VOLUME}-{}-", identity.name);
    let mut claims: Vec<Pvc> =
        listed.iter().map(Pvc::of).filter(|claim| claim.name.starts_with(&prefix)).collect();
    claims.sort_by(|one, other| one.name.cmp(&other.name));
    claims
}

async fn retired_certificates(
    secrets: &Api<Secret>,
    servers: &[Server],
    current: &[(TlsFiles, Option<Secret>)],
) -> Result<Vec<(TlsFiles, Secret)>, Error> {
    let mut retired: Vec<(TlsFiles, Secret)> = Vec::new();
    for mounted in servers.iter().filter_map(|server| server.client_tls.as_ref()) {
        let is_same = |files: &TlsFiles| {
            (files.listener, &files.secret, &files.cert_key)
                == (mounted.listener, &mounted.secret, &mounted.cert_key)
        };
        if current.iter().any(|(files, _)| is_same(files)) || retired.iter().any(|(files, _)| is_same(files))
        {
            continue;
        }
        retired.extend(secrets.get_opt(&mounted.secret).await?.map(|secret| (mounted.clone(), secret)));
    }
    Ok(retired)
}

/// The configuration in a Secret; `None` if a part is missing.
#[must_use]
pub fn stored(secret: &Secret) -> Option<StoredConfig> {
    let annotation = |key: &str| secret.metadata.annotations.as_ref()?.get(key).cloned();
    let keys = secret.data.iter().flat_map(BTreeMap::keys).filter(|key| key.ends_with(".ca.crt"));
    Some(StoredConfig {
        secret: secret.clone(),
        remote_cas: keys.filter_map(|key| Some((key.clone(), text(secret, key)?))).collect(),
        text: text(secret, CONFIG_KEY)?,
        known: text(secret, KNOWN_KEY).unwrap_or_default(),
        hash: annotation(annotation::CONFIG_HASH)?,
        restart_hash: annotation(annotation::RESTART_HASH)?,
    })
}
