//! Decides which accounts and users go into a cluster's configuration. Pure, apart from new credential ids.
//!
//! Each object is validated alone, so its failure cannot affect another. An object whose spec turns invalid keeps
//! its last accepted one, except for `allowedNamespaces`. In a conflict, the object that is already configured wins,
//! then the one in the cluster's namespace, and then the older one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use config::lang::{self, Value};
use crd::conditions::Reason;
use crd::jetstream::account::{AllowedNamespaces, NamespaceFacts};
use crd::nats_account::{DeletionPolicy, Key, NatsAccountSpec};
use crd::nats_user::{AuthType, Credentials, NatsUserSpec};
use crd::{NatsAccount, NatsCluster, NatsUser};
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::blocks::{self, Credential};
use super::failure::Failure;
use super::links::{self, Links, Member};
use super::listing::Tenants;
use super::origin;
use super::rotation::{self, Schedule};
use crate::cluster::config::auth::PLACEHOLDER_ACCOUNT;
use crate::cluster::config::entries;
use crate::credentials::{GENERATED_COST, Hasher, Seeds, manager_password, manager_user};
use crate::digest::hash;
use crate::objects::identity::Labels;

/// The configuration is a Secret of at most 1 MiB. These are the shares of all accounts, of all users, and of one
/// account or user.
pub const ACCOUNTS_BYTES_MAX: usize = 384 * 1024;
/// See [`ACCOUNTS_BYTES_MAX`].
pub const USERS_BYTES_MAX: usize = 512 * 1024;
/// See [`ACCOUNTS_BYTES_MAX`].
pub const OBJECT_BYTES_MAX: usize = 64 * 1024;
/// The longest account name, which stands in for names that are resolved later.
const NAME_BYTES_MAX: usize = 128;
/// Room for a password hash, an NKey, or the block around a token subject.
const LOGIN_BYTES: usize = 64;

/// The inputs beside the accounts and users.
pub struct Facts {
    /// The cluster.
    pub cluster: NatsCluster,
    /// Labels by namespace, for grants with a selector.
    pub labels: BTreeMap<String, Labels>,
    /// The existing Secrets of the users that have no credentials yet.
    pub secrets: BTreeMap<Key, Secret>,
    /// The secrets that credentials are derived from.
    pub seeds: Seeds,
    /// Hashes passwords.
    pub hasher: Arc<Hasher>,
    /// The current time.
    pub now: Timestamp,
}

impl Facts {
    /// The stored credentials of a user, from its status or else from its Secret.
    fn credentials(&self, user: &NatsUser) -> Credentials {
        let secret = user.secret_name().and_then(|name| self.secrets.get(&Key { name, ..Key::of(user) }));
        let restored = secret.and_then(|secret| origin::restored(&self.seeds, user, secret));
        let stored = restored.or_else(|| Some(user.status.as_ref()?.credentials.clone())).unwrap_or_default();
        let uid = origin::uid(&self.seeds, user, &stored).filter(|_| user.spec.has_generated_credentials());
        Credentials { origin: uid.map(|uid| origin::sign(&self.seeds, user, uid)), ..stored }
    }
}

/// The decision about one object. It has both a configuration and a failure if part of its spec is in effect.
pub struct Decision<K, A> {
    /// The resource.
    pub object: K,
    /// Its configuration.
    pub admitted: Option<A>,
    /// Why its spec is not, or not fully, in effect.
    pub failure: Option<Failure>,
}

/// A configured account.
pub struct Account {
    /// Its name in NATS.
    pub name: String,
    /// The spec in effect.
    pub spec: NatsAccountSpec,
    /// Its settings, exports and imports.
    pub block: Value,
    manager: Value,
}

impl Account {
    /// A hash of the account's part of the configuration, without its users.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        hash(&[&self.name, &lang::render(&self.block)])
    }
}

/// A configured user.
pub struct User {
    /// The NATS name of its account.
    pub account: String,
    /// The spec in effect.
    pub spec: NatsUserSpec,
    /// The configured credentials.
    pub credentials: Credentials,
    /// The rotation settings.
    pub schedule: Schedule,
    /// The secrets that its credentials are derived from.
    pub seeds: Seeds,
    entries: Vec<Value>,
}

impl User {
    /// A hash of the user's part of the configuration, including its credentials.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        let entries = Value::from([("users", self.entries.iter().cloned().collect::<Value>())]);
        hash(&[&self.account, &record(&self.spec), &lang::render(&entries)])
    }
}

/// The decisions about all of a cluster's accounts and users.
#[derive(Default)]
pub struct Plan {
    /// The accounts, oldest first.
    pub accounts: Vec<Decision<NatsAccount, Account>>,
    /// The users, oldest first.
    pub users: Vec<Decision<NatsUser, User>>,
}

impl Plan {
    /// The configuration block of each account, by its name in NATS.
    #[must_use]
    pub fn blocks(&self) -> BTreeMap<String, Value> {
        let block = |account: &Account| {
            let users = self.users.iter().filter_map(|user| user.admitted.as_ref());
            let entries = users.filter(|user| user.account == account.name).flat_map(|user| &user.entries);
            let mut block = account.block.clone();
            block.insert("users", entries.chain([&account.manager]).cloned().collect::<Value>());
            (account.name.clone(), block)
        };
        self.accounts.iter().filter_map(|account| account.admitted.as_ref()).map(block).collect()
    }

    /// The NATS names of the configured accounts whose deletion deletes their streams.
    #[must_use]
    pub fn purgeable(&self) -> Vec<String> {
        let deleting =
            self.accounts.iter().filter(|it| it.object.spec.deletion_policy == DeletionPolicy::Delete);
        deleting.filter_map(|it| Some(it.admitted.as_ref()?.name.clone())).collect()
    }

    /// The fingerprints of all configured accounts and users.
    pub fn fingerprints(&self) -> impl Iterator<Item = String> {
        let accounts = self.accounts.iter().filter_map(|it| it.admitted.as_ref()).map(Account::fingerprint);
        accounts.chain(self.users.iter().filter_map(|it| it.admitted.as_ref()).map(User::fingerprint))
    }

    /// The `<namespace>/<name>` of each configured account, by its name in NATS.
    #[must_use]
    pub fn owners(&self) -> BTreeMap<String, String> {
        let owner = |account: &Decision<NatsAccount, Account>| {
            Some((account.admitted.as_ref()?.name.clone(), Key::of(&account.object).to_string()))
        };
        self.accounts.iter().filter_map(owner).collect()
    }
}

/// A spec as it is recorded in `status.acceptedSpec`.
#[must_use]
pub fn record(spec: &impl Serialize) -> String {
    serde_json::to_string(spec).unwrap_or_default()
}

/// Plans the configuration of a cluster's tenants.
#[must_use]
pub fn build(facts: &Facts, Tenants { mut accounts, mut users }: Tenants) -> Plan {
    let inline = &facts.cluster.spec.auth;
    let reserved = [inline.system_account.as_str(), PLACEHOLDER_ACCOUNT].into_iter();
    let mut planner = Planner {
        facts,
        account_names: reserved
            .chain(inline.accounts.iter().map(|it| it.name.as_str()))
            .map(str::to_owned)
            .collect(),
        user_names: inline
            .users()
            .iter()
            .map(|user| user.public_key.as_ref().unwrap_or(&user.name).clone())
            .collect(),
        service_accounts: BTreeMap::new(),
        free_bytes: ACCOUNTS_BYTES_MAX,
    };
    let is_guest = |account: &NatsAccount| account.namespace() != facts.cluster.namespace();
    accounts.sort_by_cached_key(|it| (standing(&it.spec, accepted_account(it)), is_guest(it), age(it)));
    let mut accounts: Vec<_> = accounts.into_iter().map(|account| planner.account(account)).collect();
    accounts.sort_by_cached_key(|account| age(&account.object));
    link(&mut accounts);

    planner.free_bytes = USERS_BYTES_MAX;
    let by_key: BTreeMap<Key, _> =
        accounts.iter().map(|account| (Key::of(&account.object), account)).collect();
    users.sort_by_cached_key(|user| (standing(&user.spec, accepted_user(user)), age(user)));
    let decide = |user: NatsUser| {
        let account = by_key.get(&user.account()).copied();
        planner.user(user, account)
    };
    let mut users: Vec<_> = users.into_iter().map(decide).collect();
    users.sort_by_cached_key(|user| age(&user.object));
    Plan { accounts, users }
}

fn accepted_account(account: &NatsAccount) -> Option<&str> {
    account.status.as_ref()?.accepted_spec.as_deref()
}

fn accepted_user(user: &NatsUser) -> Option<&str> {
    user.status.as_ref()?.accepted_spec.as_deref()
}

/// Sorts unchanged configured objects first, so that no change or newcomer takes their names or their space.
fn standing(spec: &impl Serialize, accepted: Option<&str>) -> (bool, bool) {
    (accepted.is_none(), accepted != Some(&record(spec)))
}

fn age(object: &impl ResourceExt) -> (Option<Timestamp>, Key) {
    (object.creation_timestamp().map(|time| time.0), Key::of(object))
}

/// Tries the current spec, and then the last accepted one.
fn with_fallback<S: DeserializeOwned, A>(
    spec: &S,
    accepted: Option<&str>,
    mut admit: impl FnMut(&S) -> Result<A, Failure>,
) -> (Option<A>, Option<Failure>) {
    let mut failure = match admit(spec) {
        Ok(admitted) => return (Some(admitted), None),
        Err(failure) => failure,
    };
    let fallback = accepted.and_then(|text| admit(&serde_json::from_str(text).ok()?).ok());
    if fallback.is_some() {
        failure.message.push_str("; the last valid spec stays in effect");
    }
    (fallback, Some(failure))
}

fn link(accounts: &mut [Decision<NatsAccount, Account>]) {
    let members = accounts.iter().filter_map(|account| {
        let admitted = account.admitted.as_ref()?;
        Some(Member { object: &account.object, name: &admitted.name, spec: &admitted.spec })
    });
    let resolved = links::resolve(&members.collect::<Vec<_>>());
    let admitted =
        accounts.iter_mut().filter_map(|account| Some((account.admitted.as_mut()?, &mut account.failure)));
    for ((account, failure), links) in admitted.zip(resolved) {
        links.insert_into(&mut account.block);
        *failure = failure.take().or(links.failure);
    }
}

/// What the objects that were decided so far have taken.
struct Planner<'a> {
    facts: &'a Facts,
    account_names: BTreeSet<String>,
    /// User names and public NKeys.
    user_names: BTreeSet<String>,
    /// The name of the NatsUser of each token subject.
    service_accounts: BTreeMap<String, String>,
    free_bytes: usize,
}

impl Planner<'_> {
    fn account(&mut self, object: NatsAccount) -> Decision<NatsAccount, Account> {
        let name = object.account_name();
        let (admitted, failure) = match self.check_account(&object, &name) {
            Ok(()) => {
                with_fallback(&object.spec, accepted_account(&object), |spec| self.admit_account(&name, spec))
            }
            Err(failure) => (None, Some(failure)),
        };
        Decision { object, admitted, failure }
    }

    fn check_account(&self, object: &NatsAccount, name: &str) -> Result<(), Failure> {
        let (cluster, namespace) = (&self.facts.cluster, object.namespace().unwrap_or_default());
        self.check_grant(
            "NatsCluster",
            &Key::of(cluster),
            cluster.spec.allowed_namespaces.as_ref(),
            &namespace,
        )?;
        if !cluster.spec.auth.mode.has_users() {
            let message = format!(
                "NatsCluster `{}` needs auth.mode Config or Callout for NatsAccounts",
                cluster.name_any()
            );
            return Err(Failure::new(Reason::UnsupportedAuthMode, message));
        }
        // Streams are stored by account name, so a free choice would let a tenant take over retained ones.
        if cluster.namespace().as_ref() != Some(&namespace) && !name.starts_with(&format!("{namespace}_")) {
            let message = format!(
                "accountName `{name}` must start with `{namespace}_` outside the cluster's namespace: recreate the NatsAccount without it"
            );
            return Err(Failure::new(Reason::InvalidSpec, message));
        }
        if self.account_names.contains(name) {
            let message = format!(
                "the cluster already has an account `{name}`. This NatsAccount waits until the name is free, and then takes over its streams. For a separate account, recreate it with another accountName"
            );
            return Err(Failure::new(Reason::Conflict, message));
        }
        Ok(())
    }

    fn admit_account(&mut self, name: &str, spec: &NatsAccountSpec) -> Result<Account, Failure> {
        let block = blocks::account(spec, self.facts.cluster.jetstream().is_some())?;
        let hash = self.hash(&manager_user(name), &manager_password(&self.facts.seeds.password, name))?;
        let manager = entries::manager(name, &hash);
        let with_links = |links: &Links| {
            let mut whole = block.clone();
            whole.insert("users", vec![manager.clone()]);
            links.insert_into(&mut whole);
            Value::from([(name, whole)])
        };
        let exports = spec.exports.iter().map(|export| blocks::export(export, Vec::new()));
        let mut links = Links { exports: exports.collect::<Result<_, _>>()?, ..Links::default() };
        blocks::check(with_links(&links))?;
        links.imports = spec.imports.iter().map(|import| blocks::import(import, "")).collect();
        let names =
            spec.imports.len() + spec.exports.iter().map(|export| export.accounts.len()).sum::<usize>();
        self.reserve("NatsAccounts", blocks::size(&with_links(&links)) + names * NAME_BYTES_MAX)?;
        self.account_names.insert(name.to_owned());
        Ok(Account { name: name.to_owned(), spec: spec.clone(), block, manager })
    }

    fn user(
        &mut self,
        object: NatsUser,
        account: Option<&Decision<NatsAccount, Account>>,
    ) -> Decision<NatsUser, User> {
        let (admitted, failure) = match self.check_user(&object, account) {
            Ok(account) => with_fallback(&object.spec, accepted_user(&object), |spec| {
                self.admit_user(&object, account, spec)
            }),
            Err(failure) => (None, Some(failure)),
        };
        Decision { object, admitted, failure }
    }

    /// Returns the NATS name of the user's account.
    fn check_user<'a>(
        &self,
        object: &NatsUser,
        account: Option<&'a Decision<NatsAccount, Account>>,
    ) -> Result<&'a str, Failure> {
        let (cluster, key, namespace) =
            (&self.facts.cluster, object.account(), object.namespace().unwrap_or_default());
        let account = account.ok_or_else(|| Failure::unavailable("NatsAccount", &key, &namespace))?;
        self.check_grant("NatsAccount", &key, account.object.spec.allowed_namespaces.as_ref(), &namespace)?;
        let account = account.admitted.as_ref().ok_or_else(|| Failure::account_not_ready(&key))?;
        self.check_grant(
            "NatsCluster",
            &Key::of(cluster),
            cluster.spec.allowed_namespaces.as_ref(),
            &namespace,
        )?;
        if object.spec.auth == AuthType::ServiceAccount && cluster.token_audience().is_none() {
            let message = format!(
                "set auth.serviceAccounts: {{}} on NatsCluster `{}` to allow this login",
                Key::of(cluster)
            );
            return Err(Failure::new(Reason::UnsupportedAuthMode, message));
        }
        Ok(&account.name)
    }

    fn admit_user(&mut self, object: &NatsUser, account: &str, spec: &NatsUserSpec) -> Result<User, Failure> {
        let schedule = Schedule::parse(spec.rotation.as_ref())?;
        let bars_leafnodes = self.facts.cluster.spec.may_accept_leafnodes();
        // Any password user validates the same settings, and needs no issuer in the configuration.
        let own_key = spec.public_key.as_deref().map(entries::nkey_user);
        let sample = own_key.clone().unwrap_or_else(|| entries::password_user("user", "password"));
        let sample = blocks::user(sample, spec, bars_leafnodes)?;
        let sample_bytes = blocks::size(&sample);
        blocks::check(Value::from([(account, Value::from([("users", vec![sample])]))]))?;
        let namespace = object.namespace().unwrap_or_default();
        let subject = spec
            .service_account_name
            .as_ref()
            .map(|name| format!("system:serviceaccount:{namespace}:{name}"));
        let mut credentials = self.facts.credentials(object);
        let identities = if let Some(subject) = &subject {
            vec![self.token_user(object, subject)?]
        } else if let Some(entry) = own_key {
            vec![entry]
        } else {
            let stored = credentials.clone();
            credentials = schedule.stage(&stored, object.rotate_at(), self.facts.now);
            // A new id is random. If it were configured before it is stored, one user whose status cannot be written
            // would change the configuration at every reconcile.
            let ids =
                rotation::valid(&credentials).into_iter().filter(|id| rotation::valid(&stored).contains(id));
            ids.map(|id| self.generated_user(object, &stored, id)).collect::<Result<_, _>>()?
        };
        let names = identities.iter().filter_map(|it| it.get("user").or_else(|| it.get("nkey"))?.as_str());
        let names: Vec<String> = names.map(str::to_owned).collect();
        if let Some(name) = names.iter().find(|name| self.user_names.contains(*name)) {
            return Err(Failure::new(
                Reason::Conflict,
                format!("the cluster already has a user `{name}`: rename this NatsUser, or use another key"),
            ));
        }
        let entries: Vec<_> = identities
            .into_iter()
            .map(|entry| blocks::user(entry, spec, bars_leafnodes))
            .collect::<Result<_, _>>()?;
        // Space for a rotation is reserved up front. A callout repeats each name.
        let copies = if subject.is_some() { 1 } else { 2 };
        let name_bytes = blocks::user_name(object, "0123456789").len();
        let login_bytes = LOGIN_BYTES + subject.as_ref().map_or(0, String::len);
        self.reserve("NatsUsers", copies * (sample_bytes + 2 * name_bytes + login_bytes))?;
        self.user_names.extend(names);
        self.service_accounts.extend(subject.map(|subject| (subject, object.name_any())));
        let seeds = self.facts.seeds.clone();
        Ok(User { account: account.to_owned(), spec: spec.clone(), credentials, schedule, seeds, entries })
    }

    fn token_user(&self, object: &NatsUser, subject: &str) -> Result<Value, Failure> {
        if let Some(other) = self.service_accounts.get(subject) {
            let message = format!(
                "NatsUser `{other}` already uses this ServiceAccount on the cluster: choose another one"
            );
            return Err(Failure::new(Reason::Conflict, message));
        }
        let mut entry = Value::from([("user", blocks::user_name(object, "token"))]);
        entry.insert("oidc", Value::from([("subject", subject)]));
        Ok(entry)
    }

    fn generated_user(&self, object: &NatsUser, all: &Credentials, id: &str) -> Result<Value, Failure> {
        Ok(match Credential::derive(&self.facts.seeds, object, all, id)? {
            Credential::Password { user, password } => {
                entries::password_user(&user, &self.hash(&user, &password)?)
            }
            Credential::NKey { key, .. } => entries::nkey_user(&key),
        })
    }

    fn check_grant(
        &self,
        kind: &str,
        target: &Key,
        grant: Option<&AllowedNamespaces>,
        namespace: &str,
    ) -> Result<(), Failure> {
        let labels = self.facts.labels.get(namespace).cloned().unwrap_or_default();
        if AllowedNamespaces::admits(
            grant,
            &target.namespace,
            &NamespaceFacts { name: namespace.to_owned(), labels },
        ) {
            return Ok(());
        }
        Err(Failure::unavailable(kind, target, namespace))
    }

    fn hash(&self, user: &str, password: &str) -> Result<String, Failure> {
        Ok(self.facts.hasher.hash(&self.facts.seeds.salt, user, password, GENERATED_COST)?)
    }

    fn reserve(&mut self, kind: &str, bytes: usize) -> Result<(), Failure> {
        let limit = self.free_bytes.min(OBJECT_BYTES_MAX);
        if bytes > limit {
            let message = format!(
                "this needs {bytes} bytes of the server configuration, and {limit} are available: shorten the spec, or delete other {kind} of the cluster"
            );
            return Err(Failure::new(Reason::LimitsExceeded, message));
        }
        self.free_bytes -= bytes;
        Ok(())
    }
}
