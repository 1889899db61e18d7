//! The secret inputs of the configuration: generated credentials, and the Secrets that the spec names.

use std::collections::BTreeMap;
use std::sync::Arc;

use crd::NatsCluster;
use k8s_openapi::api::core::v1::Secret;
use kube::{Api, ResourceExt};

use super::render::{Login, RouteLogin};
use super::{auth, backup, check, token_keys};
use crate::cluster::links;
use crate::cluster::observed::Observed;
use crate::cluster::pki::fallback::usable_files;
use crate::context::Context;
use crate::credentials::{
    self, GENERATED_COST, GENERATED_LENGTH, OPERATOR_USER, Seeds, manager_password, manager_user,
    without_line_end,
};
use crate::digest;
use crate::error::Error;
use crate::kubernetes::secrets::{absent, missing, named, not_supplied};
use crate::live::jwts;
use crate::nats::trust;
use crate::objects::files::{self, TlsFiles};
use crate::objects::identity::Identity;
use crate::objects::secrets::{self, text};

/// A bcrypt hash of zero bits, which no known password has. It locks a new user until its Secret exists.
const NO_PASSWORD: &str = "$2a$04$.....................................................";

/// Everything secret that the configuration needs.
pub struct Material {
    /// The operator's own login.
    pub operator: Login,
    /// bcrypt of each user's password.
    pub passwords: BTreeMap<String, String>,
    /// The secrets from which generated credentials are derived.
    pub seeds: Seeds,
    /// JWTs and the token issuer. The NatsAccounts are added once they are planned.
    pub auth: auth::Sources,
    /// The keys that sign ServiceAccount tokens, as a JWKS.
    pub token_keys: Option<String>,
    /// Login of routes.
    pub routes: Option<RouteLogin>,
    /// The gateways and leafnode remotes.
    pub links: links::render::Inputs,
    /// The listeners' certificate files.
    pub tls: Vec<TlsFiles>,
    /// Hash of the certificates and token keys.
    pub certificates_hash: String,
    /// The current and the previous key for encryption at rest.
    pub store_keys: (Option<String>, Option<String>),
    /// The settings and files of the backup.
    pub backup: backup::Section,
    /// Why those, or the password of an inline user, are not the spec's.
    pub held_back: Option<Error>,
}

impl Material {
    /// Leaves out the leafnode remotes that the servers would reject, and records why in `observed`. Needs the
    /// NatsAccounts.
    ///
    /// # Errors
    /// If a new cluster has to wait for its hub.
    pub fn check_remotes(&mut self, observed: &mut Observed<'_>) -> Result<(), Error> {
        let (spec, auth) = (&observed.cluster.spec, &observed.cluster.spec.auth);
        observed.remotes.check_leafnodes(|name| match auth.jwt {
            Some(_) => name.starts_with('A') && nkeys::KeyPair::from_public_key(name).is_ok(),
            None => {
                name == auth.system_account
                    || auth.accounts.iter().any(|account| account.name == name)
                    || self.auth.accounts.contains_key(name)
            }
        });
        self.links.remotes.leafnodes.clone_from(&observed.remotes.leafnodes);
        let live = &observed.live;
        if live.stateful_set.is_some() || !live.servers.is_empty() || !live.claims.is_empty() {
            return Ok(());
        }
        let system = self.auth.jwt.as_ref().map_or(&auth.system_account, |jwt| &jwt.system_account);
        observed.remotes.check_first_start(spec, system)
    }
}

/// Reads the Secrets that the spec names and hashes the passwords.
///
/// # Errors
/// If a referenced Secret is missing or invalid, or a request fails.
pub async fn gather(context: &Context, observed: &Observed<'_>) -> Result<Material, Error> {
    let Observed { cluster, identity, .. } = *observed;
    let operator = observed.live.operator.as_ref().ok_or(Error::Incomplete("operator Secret"))?;
    let field = |key: &str| text(operator, key).ok_or_else(|| missing(&operator.name_any(), key));
    let (user, password, seed) = (field("username")?, field("password")?, field("salt")?);
    let (mut plain, mut unread) = user_passwords(context, observed).await?;
    for account in auth::inline_accounts(cluster) {
        plain.insert(manager_user(account), manager_password(&password, account));
    }
    let seeds = Seeds { password: password.clone(), salt: seed.clone() };
    plain.insert(user.clone(), password);
    let mut passwords = hash_all(context, seed, plain).await?;
    let hash = passwords.remove(&user).ok_or(Error::Incomplete("the operator's password"))?;
    if let Some(stored) = observed.live.config.as_ref().filter(|_| !unread.is_empty()) {
        let mut earlier = check::password_hashes(&stored.text);
        for user in unread.keys() {
            passwords.insert(user.clone(), earlier.remove(user).unwrap_or_else(|| NO_PASSWORD.to_owned()));
        }
    }
    check_operator_certificate(cluster, observed)?;
    let keys = token_keys::current(context, cluster, observed).await?;
    let certificates_hash = files_hash(observed, keys.as_ref().map(|keys| keys.text.as_str()))?;
    let auth = auth::Sources {
        jwt: jwts::trust(cluster, observed.live.jwts.as_ref())?,
        token: observed.live.token(cluster)?,
        issuer: keys.as_ref().map(|keys| keys.issuer.clone()),
        ..auth::Sources::default()
    };
    let (backup, backup_error) = backup::current(&context.client, observed).await?;
    Ok(Material {
        operator: Login { user, hash },
        passwords,
        seeds,
        auth,
        token_keys: keys.map(|keys| keys.text),
        routes: route_login(context, identity, cluster).await?,
        links: link_inputs(context, cluster, observed).await?,
        tls: observed.live.certificates.iter().map(|(files, _)| files.clone()).collect(),
        certificates_hash,
        store_keys: store_keys(context, identity, cluster).await?,
        backup,
        held_back: unread.pop_first().map(|(_, error)| error).or(backup_error),
    })
}

async fn link_inputs(
    context: &Context,
    cluster: &NatsCluster,
    observed: &Observed<'_>,
) -> Result<links::render::Inputs, Error> {
    let mut remotes = observed.remotes.clone();
    let gateway_login = links::resolve::gateway_passwords(context, cluster, &mut remotes).await?;
    let gateway = observed.live.certificates.iter().find(|(files, _)| files.listener == files::GATEWAY);
    let gateway_ca = gateway.and_then(|(files, secret)| text(secret.as_ref()?, files.ca_key.as_ref()?));
    Ok(links::render::Inputs { remotes, gateway_login, gateway_ca: gateway_ca.unwrap_or_default() })
}

fn check_operator_certificate(cluster: &NatsCluster, observed: &Observed<'_>) -> Result<(), Error> {
    let Some(name) = cluster.operator_certificate() else { return Ok(()) };
    let secret = observed.live.operator_certificate.as_ref().ok_or_else(|| absent(name))?;
    let field = |key: &str| text(secret, key).ok_or_else(|| missing(name, key));
    trust::client_config(None, "", &field("tls.crt")?, &field("tls.key")?)
        .map(|_| ())
        .map_err(|error| Error::BadSecret { name: name.to_owned(), problem: error.to_string() })
}

/// Creates the Secret with the operator's password and the seed of all salts, unless it exists.
///
/// # Errors
/// If the write fails, or the user supplies the Secret and it is missing or weak.
pub async fn create_operator_secret(context: &Context, observed: &mut Observed<'_>) -> Result<(), Error> {
    if observed.cluster.spec.supplied_secrets {
        return check_supplied(observed);
    }
    if observed.live.operator.is_none() {
        let identity = observed.identity;
        let fresh =
            secrets::operator(identity, OPERATOR_USER, &credentials::generate(), &credentials::generate());
        observed.live.operator = Some(context.writer.create(&identity.namespace, &fresh).await?);
    }
    Ok(())
}

/// Every generated credential is only as strong as this password.
fn check_supplied(observed: &Observed<'_>) -> Result<(), Error> {
    let name = observed.identity.operator();
    let secret = observed.live.operator.as_ref().ok_or_else(|| not_supplied(&name))?;
    let field = |key: &str| text(secret, key).ok_or_else(|| missing(&name, key));
    if field("username")? == OPERATOR_USER && field("password")?.len() >= GENERATED_LENGTH {
        return Ok(());
    }
    let problem = format!(
        "it needs the username {OPERATOR_USER} and a password of at least {GENERATED_LENGTH} random characters"
    );
    Err(Error::BadSecret { name, problem })
}

/// The plain passwords of the inline users, and why others have none. Only a new cluster waits for those.
async fn user_passwords(
    context: &Context,
    observed: &Observed<'_>,
) -> Result<(BTreeMap<String, String>, BTreeMap<String, Error>), Error> {
    let (mut passwords, mut unread) = (BTreeMap::new(), BTreeMap::new());
    let api: Api<Secret> = Api::namespaced(context.client.clone(), &observed.identity.namespace);
    let mut read: BTreeMap<&str, Option<Secret>> = BTreeMap::new();
    for user in observed.cluster.spec.auth.users() {
        let Some(reference) = &user.password_secret_ref else { continue };
        let (name, key) = (reference.name.as_str(), &reference.key);
        if !read.contains_key(name) {
            read.insert(name, api.get_opt(name).await?);
        }
        let secret = read[name].as_ref().ok_or_else(|| absent(name));
        match secret.and_then(|secret| text(secret, key).ok_or_else(|| missing(name, key))) {
            Ok(password) => drop(passwords.insert(user.name.clone(), without_line_end(&password).to_owned())),
            Err(error) if observed.live.config.is_some() => drop(unread.insert(user.name.clone(), error)),
            Err(error) => return Err(error),
        }
    }
    Ok((passwords, unread))
}

/// Hashes the passwords on a blocking thread, because bcrypt is slow.
async fn hash_all(
    context: &Context,
    seed: String,
    plain: BTreeMap<String, String>,
) -> Result<BTreeMap<String, String>, Error> {
    let hasher = Arc::clone(&context.hasher);
    let cost = context.settings.password_cost;
    let work = move || {
        plain
            .into_iter()
            .map(|(user, password)| {
                let cost = if user.starts_with(OPERATOR_USER) { GENERATED_COST } else { cost };
                let hash = hasher.hash(&seed, &user, &password, cost)?;
                Ok((user, hash))
            })
            .collect()
    };
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|error| Error::Password { user: "all".to_owned(), problem: error.to_string() })?
}

async fn route_login(
    context: &Context,
    identity: &Identity,
    cluster: &NatsCluster,
) -> Result<Option<RouteLogin>, Error> {
    let Some(reference) = &cluster.spec.routes.auth_secret_ref else {
        return Ok(None);
    };
    let api: Api<Secret> = Api::namespaced(context.client.clone(), &identity.namespace);
    let secret = named(&api, &reference.name).await?;
    let field = |key: &str| {
        text(&secret, key)
            .map(|value| without_line_end(&value).to_owned())
            .ok_or_else(|| missing(&reference.name, key))
    };
    Ok(Some(RouteLogin { user: field(&reference.username_key)?, password: field(&reference.password_key)? }))
}

/// The current and the previous key for encryption at rest.
async fn store_keys(
    context: &Context,
    identity: &Identity,
    cluster: &NatsCluster,
) -> Result<(Option<String>, Option<String>), Error> {
    let Some(encryption) = cluster.jetstream().and_then(|jetstream| jetstream.encryption.as_ref()) else {
        return Ok((None, None));
    };
    let api: Api<Secret> = Api::namespaced(context.client.clone(), &identity.namespace);
    let mut keys = [None, None];
    let references = [Some(&encryption.key_secret_ref), encryption.previous_key_secret_ref.as_ref()];
    for (key, reference) in keys.iter_mut().zip(references) {
        let Some(reference) = reference else { continue };
        let secret = named(&api, &reference.name).await?;
        let text = text(&secret, &reference.key).ok_or_else(|| missing(&reference.name, &reference.key))?;
        let text = without_line_end(&text);
        if text.is_empty() {
            let problem = format!("has an empty key `{}`", reference.key);
            return Err(Error::BadSecret { name: reference.name.clone(), problem });
        }
        *key = Some(text.to_owned());
    }
    let [key, previous] = keys;
    Ok((key, previous))
}

/// Hash of every file that servers read beside the configuration itself.
fn files_hash(observed: &Observed<'_>, token_keys: Option<&str>) -> Result<String, Error> {
    let mut parts = Vec::new();
    for (files, secret) in &observed.live.certificates {
        parts.extend(usable_files(files, secret.as_ref())?);
    }
    let parts: Vec<&str> = parts.iter().map(String::as_str).chain(token_keys).collect();
    Ok(digest::hash(&parts))
}
