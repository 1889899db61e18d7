//! Gathers what there is: objects of the cluster, its pods, and what the servers say.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use api::monitor::MetaClusterInfo;
use crd::{NatsCluster, annotation};
use futures::future::join_all;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret, Service};
use kube::api::ListParams;
use kube::{Api, Client};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;

use super::jwts;
use super::server::Server;
use crate::cluster::observed::health::Health;
use crate::cluster::observed::remote::Remotes;
use crate::cluster::storage::expansion::Claim;
use crate::error::Error;
use crate::metrics::Metrics;
use crate::nats::client::Target;
use crate::nats::link::{Tls, When};
use crate::nats::login::Login;
use crate::nats::{links, system, trust};
use crate::objects::files::{self, TlsFiles};
use crate::objects::identity::Identity;
use crate::objects::secrets::{CONFIG_KEY, KNOWN_KEY, text};
use crate::objects::storage::VOLUME;

/// Longest time for one step of a request to a server.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// The configuration as it was last written.
#[derive(Clone, Debug, Default)]
pub struct Stored {
    /// Text of the file.
    pub text: String,
    /// Hash of everything.
    pub hash: String,
    /// Changes when a new process is needed.
    pub restart_hash: String,
    /// Certificates that servers may show, the newest first.
    pub known: String,
    /// The CA certificates of remotes, by key in the Secret.
    pub remote_cas: BTreeMap<String, String>,
}

/// What there is.
#[derive(Default)]
pub struct Observed {
    /// Servers by ordinal.
    pub servers: Vec<Server>,
    /// The StatefulSet.
    pub stateful_set: Option<StatefulSet>,
    /// The configuration.
    pub config: Option<Stored>,
    /// The operator's own password.
    pub operator: Option<Secret>,
    /// The certificate authority.
    pub authority: Option<Secret>,
    /// Each listener's certificate.
    pub certificates: Vec<(TlsFiles, Option<Secret>)>,
    /// Client listener certificates that outdated pods mount and the spec no longer names.
    pub retired_certificates: Vec<(TlsFiles, Secret)>,
    /// The client Service.
    pub service: Option<Service>,
    /// Claims of the servers' volumes.
    pub claims: Vec<Claim>,
    /// The Secret with the operator's own client certificate, if the spec names one and it exists.
    pub operator_certificate: Option<Secret>,
    /// The Secret that `auth.jwt` names, if it exists.
    pub jwts: Option<Secret>,
    /// The ServiceAccount token keys that were last written.
    pub token_keys: Option<String>,
    /// Raft health, once the servers of a replicated JetStream cluster have been queried.
    pub raft: Option<Health>,
    /// The resolved gateways and leafnode remotes. Only the cluster's reconcile looks them up.
    pub remotes: Remotes,
    /// The view of a meta leader that runs in a linked cluster.
    pub foreign_leader: Option<MetaClusterInfo>,
    /// Why a missing pod cannot be created. Only the cluster's reconcile looks it up.
    pub rejection: Option<String>,
}

impl Observed {
    /// The size of the StatefulSet. While it is being recreated, the size that covers its running pods.
    #[must_use]
    pub fn size(&self) -> i32 {
        let running = self.servers.iter().filter(|server| !server.stopping);
        self.replicas().or_else(|| running.map(|server| server.ordinal + 1).max()).unwrap_or(0)
    }

    /// Replicas that the StatefulSet asks for.
    #[must_use]
    pub fn replicas(&self) -> Option<i32> {
        self.stateful_set.as_ref()?.spec.as_ref()?.replicas
    }

    /// The revision of new pods; `None` until the StatefulSet controller has seen the last change.
    #[must_use]
    pub fn revision(&self) -> Option<String> {
        self.stateful_set.as_ref().and_then(current_revision)
    }

    /// The PVCs of the servers that exist or are wanted. PVCs retained after a scale-down are left out.
    #[must_use]
    pub fn claims_in_use(&self, wanted: i32) -> Vec<Claim> {
        let is_used = |claim: &&Claim| claim.ordinal().is_some_and(|at| at < wanted.max(self.size()));
        self.claims.iter().filter(is_used).cloned().collect()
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
pub async fn objects(client: &Client, identity: &Identity, cluster: &NatsCluster) -> Result<Observed, Error> {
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
    let token_keys = config.as_ref().and_then(|secret| text(secret, files::TOKEN_KEYS));
    let config = config.as_ref().and_then(stored);
    let claims = claims_of(identity, &claims.items);
    for server in &mut servers {
        server.name.insert_str(0, &cluster.spec.server_name_prefix);
        // A pod that was never scheduled does not hold its PVC back.
        server.volume_deleted = server.node.is_some()
            && claims.iter().any(|claim| claim.ordinal() == Some(server.ordinal) && claim.deleting);
    }
    Ok(Observed {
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
        token_keys,
        ..Observed::default()
    })
}

fn claims_of(identity: &Identity, listed: &[PersistentVolumeClaim]) -> Vec<Claim> {
    let prefix = format!("{VOLUME}-{}-", identity.name);
    let mut claims: Vec<Claim> =
        listed.iter().map(Claim::of).filter(|claim| claim.name.starts_with(&prefix)).collect();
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

fn stored(secret: &Secret) -> Option<Stored> {
    let annotation = |key: &str| secret.metadata.annotations.as_ref()?.get(key).cloned();
    let keys = secret.data.iter().flat_map(BTreeMap::keys).filter(|key| key.ends_with(".ca.crt"));
    Some(Stored {
        remote_cas: keys.filter_map(|key| Some((key.clone(), text(secret, key)?))).collect(),
        text: text(secret, CONFIG_KEY)?,
        known: text(secret, KNOWN_KEY).unwrap_or_default(),
        hash: annotation(annotation::CONFIG_HASH)?,
        restart_hash: annotation(annotation::RESTART_HASH)?,
    })
}

/// How to reach the servers of one cluster, and as whom.
#[derive(Clone)]
pub struct Access {
    identity: Identity,
    port: u16,
    login: Login,
    tls: Option<Arc<ClientConfig>>,
    /// The spec asks for TLS, but its Secret does not exist. Only pods that do not mount it can be reached.
    is_certificate_missing: bool,
    /// For the pods that mount a retired certificate. The rollout cannot replace them without their reports.
    retired: Vec<(TlsFiles, Arc<ClientConfig>)>,
    restart_hash: String,
}

impl Access {
    /// Access with the login and certificates that were observed; `None` before there are any.
    ///
    /// # Errors
    /// When a certificate cannot be read.
    pub fn new(
        identity: &Identity,
        cluster: &NatsCluster,
        observed: &Observed,
    ) -> Result<Option<Self>, Error> {
        let (Some(operator), Some(config)) = (&observed.operator, &observed.config) else {
            return Ok(None);
        };
        let (Some(user), Some(password)) = (text(operator, "username"), text(operator, "password")) else {
            return Ok(None);
        };
        let login = match &cluster.spec.auth.jwt {
            Some(jwt) => jwts::user(jwt, observed.jwts.as_ref(), &cluster.spec.auth.system_account)?.login,
            None => Login::Password { user, password },
        };
        let own = observed.operator_certificate.as_ref();
        let own = own.and_then(|own| text(own, "tls.crt").zip(text(own, "tls.key")));
        let trust = |authority: Option<&str>, chain: String, key: String| {
            let known = format!("{}\n{chain}", config.known);
            let (chain, key) = own.clone().unwrap_or((chain, key));
            trust::client_config(authority, &known, &chain, &key)
        };
        // A retired Secret that has become unusable must not cut off the servers that no longer mount it.
        let retired = observed.retired_certificates.iter().filter_map(|(files, secret)| {
            let config = trust(None, text(secret, &files.cert_key)?, text(secret, &files.key_key)?);
            Some((files.clone(), config.ok()?))
        });
        let current = observed.certificates.iter().find(|(files, _)| files.listener == files::CLIENTS);
        let tls = match current {
            None | Some((_, None)) => None,
            Some((files, Some(secret))) => {
                let (Some(chain), Some(key)) = (text(secret, &files.cert_key), text(secret, &files.key_key))
                else {
                    return Ok(None);
                };
                let authority = files.ca_key.as_ref().and_then(|key| text(secret, key));
                let authority = authority.or_else(|| files.builtin.then(|| text(secret, "ca.crt")).flatten());
                Some(trust(authority.as_deref(), chain, key)?)
            }
        };
        Ok(Some(Self {
            identity: identity.clone(),
            port: u16::try_from(cluster.spec.clients.port).unwrap_or_default(),
            login,
            tls,
            is_certificate_missing: matches!(current, Some((_, None))),
            retired: retired.collect(),
            restart_hash: config.restart_hash.clone(),
        }))
    }

    /// Where one server is; `None` while its pod has no address, or its certificate is unknown.
    #[must_use]
    pub fn target(&self, server: &Server) -> Option<Target> {
        let ip: IpAddr = server.ip.as_deref()?.parse().ok()?;
        let retired = self.retired.iter().find(|(files, _)| server.client_tls.as_ref() == Some(files));
        let tls = match retired.map(|(_, config)| config).or(self.tls.as_ref()) {
            None if self.is_certificate_missing && server.client_tls.is_some() => return None,
            None => None,
            Some(config) => Some(Tls {
                config: Arc::clone(config),
                server_name: Some(ServerName::try_from(self.identity.pod_host(&server.pod)).ok()?),
                // A process from before encryption was switched on still speaks plainly until it is replaced.
                when: if server.restart_hash == self.restart_hash { When::Required } else { When::Expected },
            }),
        };
        Some(Target {
            address: SocketAddr::new(ip, server.client_port.unwrap_or(self.port)),
            tls,
            login: self.login.clone(),
            timeout: REQUEST_TIMEOUT,
        })
    }
}

/// Queries all running servers concurrently. Those from ordinal `wanted` up also list their stream replicas.
pub async fn ask(servers: &mut [Server], wanted: i32, access: &Access, metrics: &Metrics) {
    let requests = servers.iter_mut().filter(|server| !server.stopping).map(|server| async move {
        let Some(target) = access.target(server) else { return };
        let timer = metrics.request_seconds.with_label_values(&["varz"]).start_timer();
        let mut result = system::look(&target).await.map(|report| server.report = Some(report));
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

/// Asks the servers that answered [`ask`] about their links, and a meta leader in another cluster for its view.
pub async fn ask_links(observed: &mut Observed, access: &Access) {
    let wanted = (!observed.remotes.gateways.is_empty(), !observed.remotes.leafnodes.is_empty());
    let answering =
        observed.servers.iter_mut().filter(|server| server.report.is_some() && wanted != (false, false));
    let requests = answering.map(|server| async move {
        let Some(target) = access.target(server) else { return };
        match links::connections(&target, wanted.0, wanted.1).await {
            Ok(connections) => server.links = Some(connections),
            Err(error) => tracing::debug!(pod = server.pod, %error, "server did not list its links"),
        }
    });
    join_all(requests.collect::<Vec<_>>()).await;

    let is_foreign =
        |name: &str| !name.is_empty() && observed.servers.iter().all(|server| server.name != name);
    // While a rollout repairs a link, only some servers can reach the leader.
    let follower = observed
        .servers
        .iter()
        .filter(|server| server.meta().is_some_and(|meta| is_foreign(&meta.leader)))
        .max_by_key(|server| server.links.as_ref().map(|links| links.gateways.len() + links.hubs.len()))
        .and_then(|server| Some((access.target(server)?, server.meta()?.leader.clone())));
    let Some((target, leader)) = follower else { return };
    match system::meta_view(&target, &leader).await {
        Ok(view) => observed.foreign_leader = view.filter(|view| view.leader == leader),
        Err(error) => tracing::debug!(leader, %error, "the meta leader did not answer"),
    }
}
