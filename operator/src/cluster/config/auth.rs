//! The authentication part of the server configuration, in every mode. Pure.

use std::collections::BTreeMap;

use api::jetstream::backup;
use config::lang::{Kind, Value};
use crd::NatsCluster;
use crd::nats_cluster::auth::{Account, Callout, Jwt, Resolver, User};

use super::{entries, jetstream};
use crate::credentials::manager_user;
use crate::error::Error;
use crate::live::jwts::Trust;
use crate::nats::system::{self, INBOX_PREFIX};
use crate::objects::{files, storage};

/// The account that stands in when a cluster has no inline account. A server whose only users are in the system
/// account admits anonymous clients, so authentication must not depend on a NatsAccount existing.
pub const PLACEHOLDER_ACCOUNT: &str = "myelin-operator";
/// The subjects of the operator's system requests.
const SYSTEM_REQUESTS: &str = "$SYS.REQ.SERVER.>";

/// The inputs that come from other objects than the NatsCluster and its password Secrets.
#[derive(Default)]
pub struct Sources {
    /// The block of each NatsAccount, by NATS account name.
    pub accounts: BTreeMap<String, Value>,
    /// The JWTs of mode Jwt.
    pub jwt: Option<Trust>,
    /// The token of mode Token. It is not hashed, because bcrypt would cut off a long one.
    pub token: Option<String>,
    /// The issuer of ServiceAccount tokens.
    pub issuer: Option<String>,
    /// The NATS names of the NatsAccounts whose policy is `Delete`. The operator may purge no others.
    pub purgeable: Vec<String>,
}

/// What the authentication options depend on beside the spec.
pub struct Inputs<'a> {
    /// The name and password hash of the operator's system user.
    pub operator: (&'a str, &'a str),
    /// Password hashes by user name.
    pub passwords: &'a BTreeMap<String, String>,
    /// Whether the operator manages JetStream membership.
    pub is_replicated: bool,
    /// Other objects.
    pub sources: &'a Sources,
}

/// The accounts that the cluster itself defines, apart from the system account.
#[must_use]
pub fn inline_accounts(cluster: &NatsCluster) -> Vec<&str> {
    let auth = &cluster.spec.auth;
    match auth.accounts.as_slice() {
        _ if !auth.mode.has_users() => Vec::new(),
        [] => vec![PLACEHOLDER_ACCOUNT],
        accounts => accounts.iter().map(|account| account.name.as_str()).collect(),
    }
}

/// Adds the authentication options to `root`.
///
/// # Errors
/// If a value cannot be written or an input is missing.
pub fn render(root: &mut Value, cluster: &NatsCluster, inputs: &Inputs<'_>) -> Result<(), Error> {
    let auth = &cluster.spec.auth;
    if let Some(user) = &cluster.spec.clients.no_auth_user {
        root.insert("no_auth_user", user);
    }
    if let Some(stamp) = &auth.stamp {
        root.insert("stamp", entries::stamp(stamp));
    }
    if let Some(settings) = &auth.jwt {
        let trust = inputs.sources.jwt.as_ref().ok_or(Error::Incomplete("operator JWT"))?;
        operator_mode(root, cluster, settings, trust);
        return Ok(());
    }
    root.insert("system_account", &auth.system_account);
    let mut accounts = Value::map();
    accounts.insert(auth.system_account.clone(), system_account(cluster, &auth.system_users, inputs)?);
    for name in inline_accounts(cluster) {
        let block = match auth.accounts.iter().find(|account| account.name == name) {
            Some(account) => self::account(cluster, account, inputs)?,
            None => Value::from([("users", vec![manager(name, inputs)?])]),
        };
        accounts.insert(name, block);
    }
    for (name, block) in &inputs.sources.accounts {
        accounts.insert(name, block.clone());
    }
    if let Some(settings) = &auth.callout {
        root.insert("authorization", callout(settings, &accounts)?);
    }
    if auth.token_secret_ref.is_some() {
        let token = inputs.sources.token.as_ref().ok_or(Error::Incomplete("token"))?;
        root.insert("authorization", Value::from([("token", token)]));
    }
    root.insert("accounts", accounts);
    if let Some((issuer, audience)) = inputs.sources.issuer.as_ref().zip(cluster.token_audience()) {
        let mut entry = Value::from([("issuer", issuer)]);
        entry.insert("audiences", vec![audience]);
        entry.insert("jwks_file", format!("{}/{}", files::FOLDER, files::TOKEN_KEYS));
        root.insert("oidc", vec![entry]);
    }
    Ok(())
}

fn operator_mode(root: &mut Value, cluster: &NatsCluster, settings: &Jwt, trust: &Trust) {
    root.insert("operator", &trust.operator);
    root.insert("system_account", &trust.system_account);
    let resolver = match settings.resolver {
        Resolver::Memory => Value::from("MEMORY"),
        Resolver::Full => {
            let volume = if cluster.jetstream().is_some() { storage::FOLDER } else { "/var/run/nats" };
            let mut block = Value::from([("type", "full".to_owned()), ("dir", format!("{volume}/jwt"))]);
            block.insert("allow_delete", settings.allow_delete);
            block
        }
    };
    root.insert("resolver", resolver);
    let mut preload = Value::map();
    for (account, token) in &trust.accounts {
        preload.insert(account, token);
    }
    root.insert("resolver_preload", preload);
}

/// Every configured user bypasses the callout, so the operator and NatsUsers work while the service is down.
fn callout(settings: &Callout, accounts: &Value) -> Result<Value, Error> {
    let lists = accounts.as_map().into_iter().flatten().filter_map(|(_, account)| account.value.get("users"));
    let users = lists.flat_map(|list| match &list.kind {
        Kind::Array(users) => users.as_slice(),
        _ => &[],
    });
    let names: Value =
        users.filter_map(|user| user.get("user").or_else(|| user.get("nkey"))?.as_str()).collect();
    let mut block = Value::from([("issuer", &settings.issuer), ("account", &settings.account)]);
    block.insert("auth_users", names);
    if let Some(key) = &settings.xkey {
        block.insert("xkey", key);
    }
    let mut authorization = Value::from([("auth_callout", block)]);
    if let Some(timeout) = &settings.timeout {
        authorization.insert("timeout", entries::duration("auth.callout.timeout", timeout)?);
    }
    Ok(authorization)
}

/// An inline account with its users and the operator's. The callout account gets no operator user, and JetStream
/// only on request.
fn account(cluster: &NatsCluster, account: &Account, inputs: &Inputs<'_>) -> Result<Value, Error> {
    let mut users = account.users.iter().map(|entry| user(entry, inputs)).collect::<Result<Vec<_>, _>>()?;
    let is_managed = cluster.spec.auth.managed_accounts().any(|name| name == account.name);
    if is_managed {
        users.push(manager(&account.name, inputs)?);
    }
    let mut block = Value::from([("users", users)]);
    if let Some(limits) = &account.limits {
        block.insert("limits", entries::account_limits(limits)?);
    }
    if let Some(stamp) = &account.stamp {
        block.insert("stamp", entries::stamp(stamp));
    }
    if cluster.jetstream().is_some()
        && (is_managed || account.jetstream.is_some())
        && let Some(jetstream) = jetstream::account(account.jetstream.as_ref())?
    {
        block.insert("jetstream", jetstream);
    }
    Ok(block)
}

fn manager(account: &str, inputs: &Inputs<'_>) -> Result<Value, Error> {
    Ok(entries::manager(account, password_hash(&manager_user(account), inputs)?))
}

/// The system account, with the operator's restricted user and the users from the spec.
fn system_account(cluster: &NatsCluster, others: &[User], inputs: &Inputs<'_>) -> Result<Value, Error> {
    let purges = Vec::from_iter(inputs.sources.purgeable.iter().map(|account| system::purge(account)));
    let mut requests = vec![SYSTEM_REQUESTS];
    requests.extend(purges.iter().map(String::as_str));
    if inputs.is_replicated {
        requests.extend([
            system::EVACUATE,
            system::REMOVE,
            system::STEP_DOWN,
            system::RESCUE,
            system::RESCUE_STORE,
        ]);
    }
    if cluster.spec.backup.is_some() {
        requests.extend([backup::INFO, backup::CREATE, backup::RESTORE]);
    }
    let mut permissions = Value::map();
    permissions.insert("publish", Value::from([("allow", requests)]));
    permissions.insert("subscribe", Value::from([("allow", vec![format!("{INBOX_PREFIX}.>")])]));
    let mut operator = entries::password_user(inputs.operator.0, inputs.operator.1);
    operator.insert("permissions", permissions);
    let mut users = vec![operator];
    for other in others {
        users.push(user(other, inputs)?);
    }
    Ok(Value::from([("users", users)]))
}

fn user(user: &User, inputs: &Inputs<'_>) -> Result<Value, Error> {
    let mut entry = match &user.public_key {
        Some(key) => entries::nkey_user(key),
        None => entries::password_user(&user.name, password_hash(&user.name, inputs)?),
    };
    if let Some(granted) = &user.permissions {
        entry.insert("permissions", entries::permissions(granted)?);
    }
    entries::limit_connection_types(&mut entry, &user.connection_types);
    Ok(entry)
}

fn password_hash<'a>(user: &str, inputs: &Inputs<'a>) -> Result<&'a str, Error> {
    let missing = || Error::Password { user: user.to_owned(), problem: "was not read".to_owned() };
    inputs.passwords.get(user).map(String::as_str).ok_or_else(missing)
}
