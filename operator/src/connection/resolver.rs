//! Resolves a resource's spec, Account or NatsCluster into addresses, TLS settings and a login.
//!
//! An Account's credentials are sent only to that Account's servers, whatever the referring resource sets. The target
//! of a cross-namespace reference decides who may use it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::jetstream::name;
use crd::conditions::Reason;
use crd::jetstream::account::{AllowedNamespaces, CaFrom, NamespaceFacts};
use crd::jetstream::options::{AccountRef, AssetOptions, ClusterRef, SERVERS_MAX};
use crd::jetstream::{Account, AccountSpec};
use crd::nats_cluster::auth::AuthMode;
use crd::nats_restore::Progress;
use crd::{NatsAccount, NatsCluster};
use k8s_openapi::api::core::v1::{ConfigMap, Namespace, Secret};
use kube::{Api, Client, ResourceExt};
use rustls::ClientConfig;
use sha2::{Digest, Sha256};

use super::dependency::Dependency;
use super::problem::Problem;
use super::{files, service_name};
use crate::credentials::{manager_password, manager_user, without_line_end};
use crate::kubernetes::is_object_name;
use crate::live::access::Access;
use crate::live::jwts;
use crate::live::resources::{self, Resources};
use crate::live::server::Server;
use crate::nats::address::Address;
use crate::nats::link::When;
use crate::nats::login::Login;
use crate::nats::{session, system, trust};
use crate::objects::identity::Identity;
use crate::objects::secrets::text;
use crate::settings::Settings;

/// The default connect and request timeouts.
const TIMEOUTS: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(10));
/// The longest timeout that a spec can set, which is also the deadline of a reconcile.
const TIMEOUT_MAX: Duration = Duration::from_secs(30);
/// The default prefix of reply subjects.
const INBOX_PREFIX: &str = "_INBOX";

/// A digest of a connection's settings and credentials. Resources with equal keys share a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Key([u8; 32]);

#[cfg(test)]
impl Key {
    /// A key for tests.
    pub(crate) const fn test(number: u8) -> Self {
        Self([number; 32])
    }
}

/// Everything that is needed to connect.
#[derive(Clone)]
pub struct Connection {
    /// The key by which it is shared.
    pub key: Key,
    /// The namespace that provides the login, and whose connection limit applies.
    pub home: String,
    /// The addresses, TLS settings and login.
    pub options: session::Options,
    /// The API's subject prefix.
    pub prefix: String,
    /// The request timeout.
    pub request_timeout: Duration,
    /// The objects that it was resolved from.
    pub depends: Vec<Dependency>,
    /// Its NatsCluster and account, if streams can be restored there.
    pub backed_up: Option<BackedUp>,
}

/// An account of a NatsCluster that has `spec.backup`.
#[derive(Clone)]
pub struct BackedUp {
    /// The NatsCluster.
    pub cluster: crd::nats_account::Key,
    /// The account's name on the servers; `None` if it is unknown.
    pub account: Option<String>,
    /// The result of the cluster's bootstrap.
    pub bootstrap: Option<Arc<Progress>>,
}

/// Resolves connections for one namespace.
pub struct Resolver<'a> {
    /// The Kubernetes client.
    pub client: &'a Client,
    /// The operator's settings.
    pub settings: &'a Settings,
    /// Namespace of the object that connects.
    pub namespace: &'a str,
    /// The objects read so far. After a failure, a change to one of them triggers the retry.
    pub depends: Vec<Dependency>,
    backed_up: Option<BackedUp>,
}

/// The addresses and credentials from one spec, Account or NatsCluster.
struct Source {
    home: String,
    uid: String,
    addresses: Vec<Address>,
    tls: Trust,
    tls_required: bool,
    tls_first: bool,
    login: Login,
    inbox_prefix: String,
    domain: String,
}

/// The trusted CAs and the client certificate.
#[derive(Default)]
struct Trust {
    roots: Option<String>,
    pair: Option<(String, String)>,
    /// A NatsCluster's prepared TLS configuration, with the text that identifies it in the key.
    ready: Option<(Arc<ClientConfig>, String)>,
}

impl<'a> Resolver<'a> {
    /// A resolver for an object of a namespace.
    #[must_use]
    pub const fn new(client: &'a Client, settings: &'a Settings, namespace: &'a str) -> Self {
        Self { client, settings, namespace, depends: Vec::new(), backed_up: None }
    }

    /// Resolves the connection of a stream, consumer or bucket.
    ///
    /// # Errors
    /// If a referenced object is missing, invalid or not granted.
    pub async fn resolve(&mut self, options: &AssetOptions) -> Result<Connection, Problem> {
        let source = Box::pin(self.source(options)).await?;
        let source = self.with_inline(source, options).await?;
        self.check_named_cluster(&source.addresses).await?;
        let timeouts = (&options.connect_timeout, &options.request_timeout);
        let limit = |span: &crd::jetstream::span::Span, default: Duration, field: &str| {
            let nanos = span
                .nanos()
                .map_err(|error| Problem::stalled(Reason::InvalidSpec, format!("{field}: {error}")))?;
            let asked = Duration::from_nanos(u64::try_from(nanos).unwrap_or(0));
            Ok::<_, Problem>(if asked.is_zero() { default } else { asked.min(TIMEOUT_MAX) })
        };
        let connect = limit(timeouts.0, TIMEOUTS.0, "connectTimeout")?;
        let request = limit(timeouts.1, TIMEOUTS.1, "requestTimeout")?;
        self.finish(source, connect, request)
    }

    /// Resolves an Account's own connection.
    ///
    /// # Errors
    /// If a referenced object is missing, invalid or not granted.
    pub async fn resolve_account(&mut self, account: &Account) -> Result<Connection, Problem> {
        let source = self.of_account(account).await?;
        self.check_named_cluster(&source.addresses).await?;
        self.finish(source, TIMEOUTS.0, TIMEOUTS.1)
    }

    /// Treats server URLs that name a NatsCluster's Service like a reference, so that they too wait for a new cluster.
    async fn check_named_cluster(&mut self, addresses: &[Address]) -> Result<(), Problem> {
        let Some((namespace, name)) = service_name::cluster(addresses, self.settings) else { return Ok(()) };
        let watched = &self.settings.watch_namespaces;
        if !watched.is_empty() && !watched.iter().any(|it| it == namespace) {
            return Ok(());
        }
        self.depends.push(Dependency::cluster(namespace, name));
        let cluster = Api::<NatsCluster>::namespaced(self.client.clone(), namespace).get_opt(name).await?;
        cluster.map_or(Ok(()), |cluster| self.check_cluster(&cluster, None))
    }

    /// Checks that a cluster accepts streams, and records whether they can be restored.
    fn check_cluster(&mut self, cluster: &NatsCluster, account: Option<&str>) -> Result<(), Problem> {
        // In mode Jwt, the servers know an account by its public key.
        let account = account.filter(|_| cluster.spec.auth.jwt.is_none()).map(str::to_owned);
        let bootstrap = cluster.status.as_ref().and_then(|status| status.bootstrap.clone()).map(Arc::new);
        let place = BackedUp { cluster: crd::nats_account::Key::of(cluster), account, bootstrap };
        self.backed_up = cluster.spec.backup.is_some().then_some(place);
        check_formed(cluster)
    }

    /// Resolves the resource's reference to a NatsCluster or an account, if it has one.
    async fn source(&mut self, options: &AssetOptions) -> Result<Option<Source>, Problem> {
        let named =
            [options.cluster_ref.is_some(), options.account_ref.is_some(), !options.account.is_empty()];
        if named.iter().filter(|named| **named).count() > 1 {
            return Err(Problem::stalled(
                Reason::InvalidSpec,
                "set only one of clusterRef, accountRef and account",
            ));
        }
        if let Some(reference) = &options.cluster_ref {
            if !options.servers.is_empty() {
                return Err(Problem::stalled(
                    Reason::InvalidSpec,
                    "clusterRef and servers are mutually exclusive: remove one",
                ));
            }
            return self.of_cluster(reference, self.namespace).await.map(Some);
        }
        if let Some(reference) = options.account_ref.as_ref().filter(|reference| reference.is_nats_account())
        {
            return self.of_nats_account(reference).await.map(Some);
        }
        let named = match &options.account_ref {
            Some(reference) => {
                Some((namespace_or(&reference.namespace, self.namespace).to_owned(), reference.name.clone()))
            }
            None if !options.account.is_empty() => Some((self.namespace.to_owned(), options.account.clone())),
            None if options.servers.is_empty() => self.settings.default_account.clone(),
            None => None,
        };
        match named {
            Some((namespace, name)) => {
                let account = self.account(&namespace, &name).await?;
                self.of_account(&account).await.map(Some)
            }
            None if options.servers.is_empty() => Err(Problem::stalled(
                Reason::InvalidSpec,
                "no connection is configured: set clusterRef, account or servers",
            )),
            None => Ok(None),
        }
    }

    /// Applies the resource's inline settings over the referenced ones.
    async fn with_inline(&self, source: Option<Source>, options: &AssetOptions) -> Result<Source, Problem> {
        let inline = self.inline_login(options).await?;
        let mut source = match source {
            // Inline servers replace the whole source, so that its credentials are not sent to them.
            Some(source) if options.servers.is_empty() => source,
            _ => Source {
                home: self.namespace.to_owned(),
                uid: String::new(),
                addresses: addresses(&options.servers)?,
                tls: Trust::default(),
                tls_required: false,
                tls_first: false,
                login: Login::Anonymous,
                inbox_prefix: INBOX_PREFIX.to_owned(),
                domain: String::new(),
            },
        };
        if let Some(login) = inline {
            source.login = login;
            self.namespace.clone_into(&mut source.home);
        }
        if let Some(tls) = &options.tls {
            let mut roots = String::new();
            for path in tls.root_cas.iter().take(SERVERS_MAX) {
                roots.push_str(&files::read(&self.settings.credential_roots, self.namespace, path).await?);
                roots.push('\n');
            }
            let own = !tls.client_cert.is_empty() && !tls.client_key.is_empty();
            let pair = if own {
                let read = |path| files::read(&self.settings.credential_roots, self.namespace, path);
                Some((read(&tls.client_cert).await?, read(&tls.client_key).await?))
            } else {
                None
            };
            source.tls_required |= !roots.is_empty() || pair.is_some();
            source.tls = Trust { roots: (!roots.is_empty()).then_some(roots), pair, ready: None };
        }
        source.tls_first |= options.tls_first;
        if !options.js_domain.is_empty() {
            source.domain.clone_from(&options.js_domain);
        }
        Ok(source)
    }

    async fn inline_login(&self, options: &AssetOptions) -> Result<Option<Login>, Problem> {
        let read = |path| files::read(&self.settings.credential_roots, self.namespace, path);
        if !options.creds.is_empty() {
            return Ok(Some(Login::from_credentials(&read(&options.creds).await?)?));
        }
        if !options.nkey.is_empty() {
            return Ok(Some(Login::from_seed(&read(&options.nkey).await?)?));
        }
        Ok(None)
    }

    /// An Account, if the namespace may use it. A refusal does not reveal whether it exists.
    async fn account(&mut self, namespace: &str, name: &str) -> Result<Account, Problem> {
        check_name("Account", namespace, name)?;
        self.depends.push(Dependency::account(namespace, name));
        let api: Api<Account> = Api::namespaced(self.client.clone(), namespace);
        let account = found(api.get_opt(name).await, namespace != self.namespace)?;
        if namespace != self.namespace {
            let grant = account.as_ref().and_then(|account| account.spec.allowed_namespaces.as_ref());
            self.admit(grant, namespace, &format!("Account `{name}`")).await?;
        }
        account.ok_or_else(|| {
            Problem::stalled(
                Reason::AccountMissing,
                format!("Account `{name}` not found: create it, correct the name, or for a NatsAccount use accountRef with kind: NatsAccount"),
            )
        })
    }

    /// A NatsAccount, if the object may use it.
    async fn nats_account(&mut self, namespace: &str, name: &str) -> Result<NatsAccount, Problem> {
        check_name("NatsAccount", namespace, name)?;
        self.depends.push(Dependency::nats_account(namespace, name));
        let api: Api<NatsAccount> = Api::namespaced(self.client.clone(), namespace);
        let account = found(api.get_opt(name).await, namespace != self.namespace)?;
        if namespace != self.namespace {
            let grant = account.as_ref().and_then(|account| account.spec.allowed_namespaces.as_ref());
            self.admit(grant, namespace, &format!("NatsAccount `{name}`")).await?;
        }
        account.ok_or_else(|| {
            let text = format!("NatsAccount `{name}` not found: create it or correct the name");
            Problem::stalled(Reason::AccountMissing, text)
        })
    }

    async fn of_nats_account(&mut self, reference: &AccountRef) -> Result<Source, Problem> {
        let namespace = namespace_or(&reference.namespace, self.namespace);
        let account = self.nats_account(namespace, &reference.name).await?;
        let key = account.cluster();
        let cluster = self.cluster(&key.namespace, &key.name).await?;
        // The name alone could be that of another account, with which this one conflicts.
        let name = account.account_name();
        if resource_of(&cluster, &name) != Some((namespace, &reference.name)) {
            let text =
                format!("NatsAccount `{}` is not configured yet: see its Ready condition", reference.name);
            return Err(Problem::transient(Reason::AccountNotReady, text));
        }
        self.connect_as_tenant(&cluster, &name).await
    }

    /// A connection to a NatsAccount counts towards the limit of the namespace that uses it. Otherwise all tenants of
    /// a cluster would share one limit.
    async fn connect_as_tenant(&mut self, cluster: &NatsCluster, account: &str) -> Result<Source, Problem> {
        let source = self.connect_to(cluster, Some(account)).await?;
        Ok(Source { home: self.namespace.to_owned(), ..source })
    }

    /// Checks that a grant includes the resource's namespace.
    async fn admit(&self, grant: Option<&AllowedNamespaces>, home: &str, what: &str) -> Result<(), Problem> {
        let refused = || {
            Problem::stalled(
                Reason::GrantMissing,
                format!(
                    "{what} of namespace `{home}` does not exist or does not allow namespace `{}`: list it in allowedNamespaces there",
                    self.namespace
                ),
            )
        };
        let grant = grant.ok_or_else(refused)?;
        let needs_labels = grant.selector.is_some();
        let labels = if needs_labels { self.labels().await? } else { BTreeMap::new() };
        let asking = NamespaceFacts { name: self.namespace.to_owned(), labels };
        if AllowedNamespaces::admits(Some(grant), home, &asking) { Ok(()) } else { Err(refused()) }
    }

    async fn labels(&self) -> Result<BTreeMap<String, String>, Problem> {
        let api: Api<Namespace> = Api::all(self.client.clone());
        Ok(api.get(self.namespace).await?.metadata.labels.unwrap_or_default())
    }

    async fn of_account(&mut self, account: &Account) -> Result<Source, Problem> {
        let home = account.namespace().unwrap_or_default();
        let spec = &account.spec;
        let mut source = match &spec.cluster_ref {
            Some(reference) => self.of_cluster(reference, &home).await?,
            None => Source {
                home: home.clone(),
                uid: account.uid().unwrap_or_default(),
                addresses: addresses(&spec.servers)?,
                tls: self.account_trust(spec, &home).await?,
                tls_required: spec.tls.is_some() || spec.ca_from.is_some(),
                tls_first: spec.tls_first,
                login: self.account_login(spec, &home).await?,
                inbox_prefix: INBOX_PREFIX.to_owned(),
                domain: String::new(),
            },
        };
        source.domain.clone_from(&spec.js_domain);
        if !spec.inbox_prefix.is_empty() {
            source.inbox_prefix.clone_from(&spec.inbox_prefix);
        }
        Ok(source)
    }

    /// The login of an Account. As in NACK, the precedence is credentials, nkey, token, user.
    async fn account_login(&mut self, spec: &AccountSpec, home: &str) -> Result<Login, Problem> {
        if let Some(creds) = &spec.creds {
            let secret = creds.secret.as_ref().map(|secret| secret.name.as_str());
            return Ok(Login::from_credentials(&self.value(home, secret, &creds.file).await?)?);
        }
        if let Some(nkey) = &spec.nkey {
            let secret = nkey.secret.as_ref().map(|secret| secret.name.as_str());
            return Ok(Login::from_seed(&self.value(home, secret, &nkey.seed).await?)?);
        }
        if let Some(token) = &spec.token {
            let text = self.value(home, Some(&token.secret.name), &token.token).await?;
            return Ok(Login::Token(without_line_end(&text).to_owned()));
        }
        if let Some(user) = &spec.user {
            let name = self.value(home, Some(&user.secret.name), &user.user).await?;
            let password = self.value(home, Some(&user.secret.name), &user.password).await?;
            return Ok(Login::Password {
                user: without_line_end(&name).to_owned(),
                password: without_line_end(&password).to_owned(),
            });
        }
        Ok(Login::Anonymous)
    }

    async fn account_trust(&mut self, spec: &AccountSpec, home: &str) -> Result<Trust, Problem> {
        let tls = spec.tls.clone().unwrap_or_default();
        let secret = tls.secret.as_ref().map(|secret| secret.name.as_str());
        let roots = match (&spec.ca_from, tls.ca.as_str()) {
            (None, "") => None,
            (None, key) => Some(self.value(home, secret, key).await?),
            (Some(from), "") => Some(self.authorities(home, from).await?),
            (Some(_), _) => {
                return Err(Problem::stalled(
                    Reason::InvalidSpec,
                    "caFrom and tls.ca are mutually exclusive: remove one of them",
                ));
            }
        };
        let pair = match (tls.cert.as_str(), tls.key.as_str()) {
            ("", _) | (_, "") => None,
            (cert, key) => {
                Some((self.value(home, secret, cert).await?, self.value(home, secret, key).await?))
            }
        };
        Ok(Trust { roots, pair, ready: None })
    }

    async fn authorities(&mut self, home: &str, from: &CaFrom) -> Result<String, Problem> {
        let Some(name) = from.config_map.as_ref().map(|map| map.name.as_str()) else {
            let secret = from.secret.as_ref().map(|secret| secret.name.as_str());
            return self.value(home, secret, &from.key).await;
        };
        check_name("ConfigMap", home, name)?;
        self.depends.push(Dependency::config_map(home, name));
        let api: Api<ConfigMap> = Api::namespaced(self.client.clone(), home);
        let map = found(api.get_opt(name).await, home != self.namespace)?.ok_or_else(|| {
            self.missing(home, Reason::ConfigMapMissing, format!("ConfigMap `{name}` not found: create it"))
        })?;
        map.data.and_then(|mut data| data.remove(&from.key)).ok_or_else(|| {
            let problem = format!("ConfigMap `{name}` has no key `{}`: add it", from.key);
            self.missing(home, Reason::ConfigMapMissing, problem)
        })
    }

    /// The error for an Account's missing Secret or ConfigMap. It names no object of another namespace.
    fn missing(&self, home: &str, reason: Reason, problem: String) -> Problem {
        if home == self.namespace {
            return Problem::stalled(reason, problem);
        }
        let kind = reason.as_str().trim_end_matches("Missing");
        Problem::stalled(reason, format!("the Account cannot be used: its {kind} is missing or incomplete"))
    }

    /// A key of a Secret, or a file when there is no Secret.
    async fn value(&mut self, home: &str, secret: Option<&str>, key: &str) -> Result<String, Problem> {
        let Some(name) = secret.filter(|name| !name.is_empty()) else {
            return Ok(files::read(&self.settings.credential_roots, home, key).await?);
        };
        check_name("Secret", home, name)?;
        self.depends.push(Dependency::secret(home, name));
        let api: Api<Secret> = Api::namespaced(self.client.clone(), home);
        let secret = found(api.get_opt(name).await, home != self.namespace)?.ok_or_else(|| {
            self.missing(home, Reason::SecretMissing, format!("Secret `{name}` not found: create it"))
        })?;
        text(&secret, key).ok_or_else(|| {
            self.missing(
                home,
                Reason::SecretMissing,
                format!("Secret `{name}` has no UTF-8 value for key `{key}`: add it"),
            )
        })
    }

    /// Connects to a NatsCluster as the operator's user in one of its accounts.
    async fn of_cluster(&mut self, reference: &ClusterRef, asking: &str) -> Result<Source, Problem> {
        let cluster = self.cluster(namespace_or(&reference.namespace, asking), &reference.name).await?;
        if let Some((namespace, name)) = resource_of(&cluster, &reference.account) {
            self.nats_account(namespace, name).await?;
            return self.connect_as_tenant(&cluster, &reference.account).await;
        }
        // The cluster's grant admits tenants, which must not reach the accounts of the platform. An Account beside the
        // cluster can share one.
        if cluster.spec.auth.mode.has_users() && cluster.namespace().as_deref() != Some(asking) {
            let text = format!(
                "clusterRef.account names no NatsAccount of NatsCluster `{}`, whose auth.accounts serve only its own namespace: use accountRef, with a NatsAccount or with an Account in that namespace",
                reference.name
            );
            return Err(Problem::stalled(Reason::GrantMissing, text));
        }
        let account = account_of(&cluster, &reference.account)?;
        self.connect_to(&cluster, account.as_deref()).await
    }

    /// A NatsCluster, if the object may use it.
    async fn cluster(&mut self, namespace: &str, name: &str) -> Result<NatsCluster, Problem> {
        check_name("NatsCluster", namespace, name)?;
        self.depends.push(Dependency::cluster(namespace, name));
        let api: Api<NatsCluster> = Api::namespaced(self.client.clone(), namespace);
        let cluster = found(api.get_opt(name).await, namespace != self.namespace)?;
        if namespace != self.namespace {
            let grant = cluster.as_ref().and_then(|cluster| cluster.spec.allowed_namespaces.as_ref());
            self.admit(grant, namespace, &format!("NatsCluster `{name}`")).await?;
        }
        cluster.ok_or_else(|| {
            let text = format!("NatsCluster `{name}` not found: create it or correct the name");
            Problem::stalled(Reason::ClusterMissing, text)
        })
    }

    /// The ready servers of a cluster, and the operator's login to an account that the object may use.
    async fn connect_to(&mut self, cluster: &NatsCluster, account: Option<&str>) -> Result<Source, Problem> {
        self.check_cluster(cluster, account)?;
        let identity = Identity::of(cluster).map_err(Problem::Operator)?;
        let operator = identity.operator();
        let jwts = cluster.spec.auth.jwt.as_ref().map(|jwt| jwt.secret_name.as_str());
        let token = cluster.spec.auth.token_secret_ref.as_ref().map(|reference| reference.name.as_str());
        let secrets =
            [Some(operator.as_str()), cluster.operator_certificate(), jwts, token].into_iter().flatten();
        self.depends.extend(secrets.map(|name| Dependency::secret(&identity.namespace, name)));
        let live =
            Box::pin(resources::read(self.client, &identity, cluster)).await.map_err(Problem::Operator)?;
        let starting = || {
            Problem::transient(
                Reason::Unreachable,
                format!("NatsCluster `{}` has no ready server", identity.name),
            )
        };
        let access =
            Access::new(&identity, cluster, &live).map_err(Problem::Operator)?.ok_or_else(starting)?;
        let password =
            live.operator.as_ref().and_then(|secret| text(secret, "password")).ok_or_else(starting)?;
        let targets: Vec<_> = live
            .servers
            .iter()
            .filter(|server| server.is_ready() && !server.stopping)
            .filter_map(|server| Some((server, access.target(server)?)))
            .collect();
        let (_, first) = targets.first().ok_or_else(starting)?;
        let ready = first.tls.as_ref().map(|tls| {
            let parts = [
                live.client_certificate().unwrap_or_default(),
                live.operator_certificate
                    .as_ref()
                    .and_then(|secret| text(secret, "tls.crt"))
                    .unwrap_or_default(),
                live.config.as_ref().map(|config| config.known.clone()).unwrap_or_default(),
            ];
            (Arc::clone(&tls.config), parts.concat())
        });
        let address = |(server, target): &(&Server, crate::nats::client::Target)| Address {
            host: target.address.ip().to_string(),
            port: target.address.port(),
            tls: target.tls.as_ref().is_some_and(|tls| tls.when == When::Required),
            certificate_name: Some(identity.pod_host(&server.pod)),
        };
        Ok(Source {
            home: identity.namespace.clone(),
            uid: identity.uid.clone(),
            addresses: targets.iter().map(address).collect(),
            tls: Trust { ready, ..Trust::default() },
            tls_required: false,
            tls_first: false,
            login: login(cluster, &live, account, &password)?,
            inbox_prefix: system::INBOX_PREFIX.to_owned(),
            domain: String::new(),
        })
    }

    fn finish(
        &self,
        source: Source,
        connect_timeout: Duration,
        request_timeout: Duration,
    ) -> Result<Connection, Problem> {
        if !source.domain.is_empty() && !name::is_valid(&source.domain) {
            return Err(Problem::stalled(
                Reason::InvalidSpec,
                "jsDomain must not contain dots, spaces or wildcards",
            ));
        }
        if !source.inbox_prefix.split('.').all(name::is_valid) {
            return Err(Problem::stalled(
                Reason::InvalidSpec,
                "inboxPrefix must be a subject without wildcards",
            ));
        }
        let key = key(&source);
        let tls = match &source.tls.ready {
            Some((config, _)) => Arc::clone(config),
            None => {
                let pair = source.tls.pair.as_ref().map(|(chain, key)| (chain.as_str(), key.as_str()));
                trust::with_roots(source.tls.roots.as_deref(), pair).map_err(|_| {
                    Problem::stalled(
                        Reason::InvalidSpec,
                        "tls: the certificates or the key cannot be read: they must be PEM",
                    )
                })?
            }
        };
        Ok(Connection {
            key,
            home: source.home,
            options: session::Options {
                addresses: source.addresses,
                tls,
                tls_required: source.tls_required,
                tls_first: source.tls_first,
                login: source.login,
                inbox_prefix: source.inbox_prefix,
                connect_timeout,
            },
            prefix: api_prefix(&source.domain),
            request_timeout,
            depends: self.depends.clone(),
            backed_up: self.backed_up.clone(),
        })
    }
}

/// The JetStream API prefix, for a domain if one is given.
#[must_use]
pub fn api_prefix(domain: &str) -> String {
    if domain.is_empty() { "$JS.API".to_owned() } else { format!("$JS.{domain}.API") }
}

/// Validates names, because they become part of a request path.
fn check_name(kind: &str, namespace: &str, name: &str) -> Result<(), Problem> {
    match [namespace, name].into_iter().find(|text| !is_object_name(text)) {
        None => Ok(()),
        Some(text) => {
            let shown: String = text.chars().take(64).collect();
            let text = format!("`{}` is not a valid {kind} name or namespace", shown.escape_default());
            Err(Problem::stalled(Reason::InvalidSpec, text))
        }
    }
}

/// The first server of a new cluster runs alone for a while, and would get every unreplicated stream. An empty
/// stream would also block its own restore.
fn check_formed(cluster: &NatsCluster) -> Result<(), Problem> {
    if cluster.is_bootstrapping() {
        let text = format!("waiting for NatsCluster `{}` to restore its streams", cluster.name_any());
        return Err(Problem::transient(Reason::ClusterNotReady, text));
    }
    if !cluster.is_forming() {
        return Ok(());
    }
    let text = format!("waiting for all servers of the new NatsCluster `{}` to join", cluster.name_any());
    Err(Problem::transient(Reason::ClusterNotReady, text))
}

/// Reports a forbidden read in another namespace as a missing grant.
fn found<T>(result: kube::Result<Option<T>>, elsewhere: bool) -> Result<Option<T>, Problem> {
    match result {
        Ok(object) => Ok(object),
        Err(kube::Error::Api(status)) if status.code == 403 && elsewhere => Err(Problem::stalled(
            Reason::GrantMissing,
            "the operator may not read that namespace: add it to the namespaces that the operator watches",
        )),
        Err(error) => Err(error.into()),
    }
}

fn namespace_or<'t>(named: &'t str, own: &'t str) -> &'t str {
    if named.is_empty() { own } else { named }
}

fn addresses(servers: &[String]) -> Result<Vec<Address>, Problem> {
    // An entry may be a comma-separated list.
    let all: Vec<&str> = servers
        .iter()
        .flat_map(|entry| entry.split(','))
        .map(str::trim)
        .filter(|entry| !entry.is_empty())
        .collect();
    if all.is_empty() {
        return Err(Problem::stalled(
            Reason::InvalidSpec,
            "servers is empty: add a URL such as nats://nats.my-namespace.svc:4222",
        ));
    }
    if all.len() > SERVERS_MAX {
        return Err(Problem::stalled(
            Reason::InvalidSpec,
            format!("servers: at most {SERVERS_MAX} URLs are allowed"),
        ));
    }
    all.into_iter().map(|text| Address::parse(text).map_err(Problem::from)).collect()
}

/// The namespace and name of the NatsAccount that a cluster has configured under an account name.
fn resource_of<'c>(cluster: &'c NatsCluster, account: &str) -> Option<(&'c str, &'c str)> {
    // The status can lag behind a spec that has just taken the name for an inline account.
    if cluster.spec.auth.accounts.iter().any(|inline| inline.name == account) {
        return None;
    }
    cluster.status.as_ref()?.accounts.get(account)?.split_once('/')
}

/// The operator's login to an account of a cluster.
fn login(
    cluster: &NatsCluster,
    live: &Resources,
    account: Option<&str>,
    password: &str,
) -> Result<Login, Problem> {
    let Some(account) = account else {
        let token = live
            .token(cluster)
            .map_err(|error| Problem::stalled(Reason::SecretMissing, error.to_string()))?;
        return Ok(token.map_or(Login::Anonymous, Login::Token));
    };
    let Some(jwt) = &cluster.spec.auth.jwt else {
        return Ok(Login::Password {
            user: manager_user(account),
            password: manager_password(password, account),
        });
    };
    jwts::user(jwt, live.jwts.as_ref(), account).map(|user| user.login).map_err(|_| {
        let text = format!(
            "the auth.jwt Secret of NatsCluster `{}` has no valid key `{account}.creds`: add it, or correct clusterRef.account",
            cluster.name_any()
        );
        Problem::stalled(Reason::SecretMissing, text)
    })
}

/// The account that a `clusterRef` selects; `None` for the global account.
fn account_of(cluster: &NatsCluster, named: &str) -> Result<Option<String>, Problem> {
    let auth = &cluster.spec.auth;
    if auth.mode.uses_global_account() {
        return Ok(None);
    }
    if auth.mode == AuthMode::Jwt {
        if named.is_empty() || named == auth.system_account {
            let text =
                "clusterRef.account must name an account other than the system account in auth.mode Jwt";
            return Err(Problem::stalled(Reason::InvalidSpec, text));
        }
        return Ok(Some(named.to_owned()));
    }
    let names: Vec<&str> = auth.managed_accounts().collect();
    let problem = match (named, names.as_slice()) {
        ("", [only]) => return Ok(Some((*only).to_owned())),
        ("", _) => "clusterRef.account must name one of the accounts".to_owned(),
        _ if names.contains(&named) => return Ok(Some(named.to_owned())),
        _ => format!("clusterRef: account `{named}` not found"),
    };
    let choices = match names.is_empty() {
        true => ", which has none in auth.accounts: use accountRef with kind: NatsAccount".to_owned(),
        false => format!(" (accounts: {})", names.join(", ")),
    };
    let message = format!("{problem} in NatsCluster `{}`{choices}", cluster.name_any());
    Err(Problem::stalled(Reason::InvalidSpec, message))
}

/// A digest of all settings and credentials of a connection.
fn key(source: &Source) -> Key {
    let mut hasher = Sha256::new();
    let mut add = |part: &str| {
        hasher.update(u64::try_from(part.len()).unwrap_or(u64::MAX).to_be_bytes());
        hasher.update(part.as_bytes());
    };
    for part in [&source.home, &source.uid, &source.inbox_prefix, &source.domain] {
        add(part);
    }
    add(&format!("{} {}", source.tls_required, source.tls_first));
    for address in &source.addresses {
        add(&format!("{address} {} {:?}", address.tls, address.certificate_name));
    }
    add(&format!("{:?}", source.login));
    match &source.login {
        Login::Anonymous => {}
        Login::Token(secret) | Login::Nkey(secret) => add(secret),
        Login::Password { user: name, password: secret } | Login::Jwt { jwt: name, seed: secret } => {
            add(name);
            add(secret);
        }
    }
    add(source.tls.roots.as_deref().unwrap_or("system"));
    for part in source.tls.pair.iter().flat_map(|(chain, key)| [chain, key]) {
        add(part);
    }
    add(source.tls.ready.as_ref().map_or("", |(_, digest)| digest.as_str()));
    Key(hasher.finalize().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(login: Login) -> Source {
        Source {
            home: "ns".to_owned(),
            uid: "u".to_owned(),
            addresses: vec![Address::parse("a:1").unwrap()],
            tls: Trust::default(),
            tls_required: false,
            tls_first: false,
            login,
            inbox_prefix: "_INBOX".to_owned(),
            domain: String::new(),
        }
    }

    #[test]
    fn connections_are_shared_only_when_everything_is_equal() {
        let token = || source(Login::Token("secret".to_owned()));
        assert_eq!(key(&token()), key(&token()));
        let others = [
            source(Login::Anonymous),
            source(Login::Nkey("secret".to_owned())),
            source(Login::Token("other".to_owned())),
            Source { home: "other".to_owned(), ..token() },
            Source { uid: "other".to_owned(), ..token() },
            Source { domain: "d".to_owned(), ..token() },
            Source { tls_required: true, ..token() },
            Source { addresses: vec![Address::parse("tls://a:1").unwrap()], ..token() },
            Source { tls: Trust { roots: Some("x".to_owned()), ..Trust::default() }, ..token() },
            Source {
                tls: Trust { pair: Some(("x".to_owned(), "y".to_owned())), ..Trust::default() },
                ..token()
            },
        ];
        for (at, other) in others.iter().enumerate() {
            assert_ne!(key(other), key(&token()), "{at}");
        }
        assert!(!format!("{:?}", key(&token())).contains("secret"));
    }

    #[test]
    fn servers_may_stand_in_one_entry() {
        assert_eq!(addresses(&["a:1, nats://b:2".to_owned(), "c".to_owned()]).unwrap().len(), 3);
        for none in
            [vec![], vec![String::new()], vec!["a".to_owned(); SERVERS_MAX + 1], vec!["http://a".to_owned()]]
        {
            assert!(addresses(&none).is_err());
        }
    }

    #[test]
    fn the_only_account_of_a_cluster_need_not_be_named() {
        let cluster = |accounts: &str| -> NatsCluster {
            serde_json::from_str(&format!(
                r#"{{"apiVersion":"myelin.dev/v1alpha1","kind":"NatsCluster","metadata":{{"name":"c"}},"spec":{{"auth":{accounts}}}}}"#
            ))
            .unwrap()
        };
        let one = cluster(r#"{"accounts":[{"name":"A"}]}"#);
        assert_eq!(account_of(&one, "").unwrap().as_deref(), Some("A"));
        assert_eq!(account_of(&one, "A").unwrap().as_deref(), Some("A"));
        assert!(account_of(&one, "SYS").is_err());
        let two = cluster(r#"{"accounts":[{"name":"A"},{"name":"B"}]}"#);
        assert!(account_of(&two, "").is_err());
        let message = account_of(&two, "a").unwrap_err().to_string();
        assert_eq!(message, "clusterRef: account `a` not found in NatsCluster `c` (accounts: A, B)");
        let callout = cluster(
            r#"{"mode":"Callout","callout":{"issuer":"A","account":"AUTH"},"accounts":[{"name":"AUTH"},{"name":"B"}]}"#,
        );
        assert!(account_of(&callout, "AUTH").is_err());
        assert_eq!(account_of(&callout, "").unwrap().as_deref(), Some("B"));
        assert_eq!(account_of(&two, "B").unwrap().as_deref(), Some("B"));
        assert_eq!(account_of(&cluster(r#"{"mode":"None","allowAnonymous":true}"#), "").unwrap(), None);
    }
}
