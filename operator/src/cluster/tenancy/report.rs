//! Writes the finalizers, Secrets and statuses of a cluster's accounts and users once the servers were reloaded.

use std::collections::{BTreeMap, HashSet};

use config::lang;
use crd::annotation::CREDENTIALS;
use crd::conditions::Reason;
use crd::nats_account::{FINALIZER, Key, NatsAccountStatus, QuotaUse};
use crd::nats_user::{AuthType, Credentials, NatsUserStatus, USER_LABEL};
use crd::{FIELD_MANAGER, NatsAccount, NatsUser};
use futures::future::join_all;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::api::ObjectMeta;
use kube::runtime::events::{Event, EventType};
use kube::{Resource, ResourceExt};
use serde::Serialize;

use super::Outcome;
use super::blocks::Credential;
use super::failure::Failure;
use super::plan::{self, Account, Decision, Plan, User};
use super::{listing, origin, removal, rotation, status};
use crate::cluster::config::Wanted;
use crate::cluster::observed::Observed;
use crate::context::Context;
use crate::digest::hash;
use crate::error::Error;
use crate::events;
use crate::kubernetes::writer::Object;
use crate::objects::secrets;

/// Users that are written concurrently.
const CONCURRENCY: usize = 8;
/// No watch reports that the resources which a deleted account waits for are gone.
const DELETION_POLL: SignedDuration = SignedDuration::from_secs(2);
/// Every key that a user's Secret can have.
const SECRET_KEYS: [&str; 5] = ["url", "ca.crt", "username", "password", "user.nk"];

/// Reports on the tenants. `written` is their plan with the configuration that contains it, if one was written.
///
/// # Errors
/// If a test stopped the operator. Other errors concern one object and do not fail the cluster.
pub async fn publish(
    context: &Context,
    observed: &Observed<'_>,
    written: Option<(Plan, &Wanted)>,
    error: Option<&Error>,
) -> Result<Outcome, Error> {
    let Some((plan, wanted)) = written else {
        let is_lasting = error.is_none_or(|error| error.stalled_reason().is_some());
        return status::contain(waiting(context, observed, is_lasting).await).map(|()| Outcome::default());
    };
    let reporter = Reporter {
        context,
        observed,
        running: running(context, observed, &plan, wanted),
        ca: observed.live.client_ca(observed.cluster),
        secrets: user_secrets(context, &plan).await,
    };
    let mut outcome = Outcome { accounts: Some(plan.owners()), wake_at: None };
    for account in &plan.accounts {
        status::contain(reporter.account(account).await)?;
        if removal::is_in_grace(&account.object, observed.now) {
            outcome.wake_at = Some(observed.now + DELETION_POLL);
        }
    }
    for users in plan.users.chunks(CONCURRENCY) {
        for result in join_all(users.iter().map(|user| reporter.user(user)).collect::<Vec<_>>()).await {
            status::contain(result.map(|at| outcome.wake_at = outcome.wake_at.into_iter().chain(at).min()))?;
        }
    }
    Ok(outcome)
}

/// The fingerprints of the accounts and users that all servers run as planned.
fn running(context: &Context, observed: &Observed<'_>, plan: &Plan, wanted: &Wanted) -> HashSet<String> {
    // A server that is not ready takes no clients, and reads the new file when it starts.
    let ready: Vec<_> = observed.live.servers.iter().filter(|server| server.is_ready()).collect();
    let (parts, uid) = (plan.fingerprints().collect(), &observed.identity.uid);
    let mut histories = context.config_histories.lock();
    if !ready.is_empty() && ready.iter().all(|server| server.runs(&wanted.hash)) {
        histories.remove(uid);
        return parts;
    }
    let history = histories.entry(uid.clone()).or_default();
    history.record(&wanted.hash, parts);
    history.common_parts(ready.iter().map(|server| server.config_hash()))
}

/// Tells new and changed tenants that their cluster is paused or failing. If that state lasts, it also replaces
/// the outdated reasons of tenants that are not running.
async fn waiting(context: &Context, observed: &Observed<'_>, is_lasting: bool) -> Result<(), Error> {
    let tenants = listing::of_cluster(context, observed.cluster).await?;
    let failure =
        Failure::new(Reason::ClusterNotReady, "the NatsCluster is paused or failing: see its conditions");
    for account in &tenants.accounts {
        let old = account.status.clone().unwrap_or_default();
        if old.observed_generation != account.metadata.generation
            || (is_lasting && old.applied_hash.is_none())
        {
            status::contain(status::fail(context, account, &old.conditions, &failure).await)?;
        }
    }
    for user in &tenants.users {
        let old = user.status.clone().unwrap_or_default();
        if old.observed_generation != user.metadata.generation || (is_lasting && old.applied_hash.is_none()) {
            status::contain(status::fail(context, user, &old.conditions, &failure).await)?;
        }
    }
    Ok(())
}

/// The users' existing Secrets, with one request per namespace. They serve only to skip needless writes.
async fn user_secrets(context: &Context, plan: &Plan) -> BTreeMap<Key, Secret> {
    let admitted = plan.users.iter().filter(|user| user.admitted.is_some());
    let namespaces = admitted.filter_map(|user| user.object.namespace()).collect();
    let secrets = listing::user_secrets(context, namespaces).await;
    secrets.inspect_err(|error| tracing::warn!(%error, "cannot list Secrets")).unwrap_or_default()
}

struct Reporter<'a> {
    context: &'a Context,
    observed: &'a Observed<'a>,
    /// The fingerprints of the accounts and users that the servers run.
    running: HashSet<String>,
    ca: Option<String>,
    secrets: BTreeMap<Key, Secret>,
}

impl Reporter<'_> {
    async fn account(&self, decision: &Decision<NatsAccount, Account>) -> Result<(), Error> {
        let (object, admitted) = (&decision.object, decision.admitted.as_ref());
        let mut failure = decision.failure.clone();
        if admitted.is_some() && object.metadata.deletion_timestamp.is_none() {
            match self.context.writer.set_finalizer_of(object, FINALIZER, FIELD_MANAGER, true).await {
                Ok(_) => {}
                Err(error @ Error::Stopped(_)) => return Err(error),
                Err(error) => failure = Some(error.into()),
            }
        }
        let old = object.status.clone().unwrap_or_default();
        let applied_hash = admitted.and_then(|account| {
            let is_running = self.running.contains(&account.fingerprint());
            self.confirm(&lang::render(&account.block), is_running, old.applied_hash.as_ref())
        });
        let failure = failure.or_else(|| applied_hash.is_none().then(progressing));
        let mut status = NatsAccountStatus {
            observed_generation: object.metadata.generation,
            conditions: old.conditions.clone(),
            account_name: admitted.map(|account| account.name.clone()),
            retained: admitted
                .map(|account| {
                    crate::cluster::inventory::retained(self.observed, Some(&account.name), &old.retained)
                })
                .unwrap_or_default(),
            accepted_spec: admitted.map(|account| plan::record(&account.spec)),
            applied_hash,
            was_accepted: old.was_accepted
                || admitted.is_some()
                || object.finalizers().iter().any(|own| own == FINALIZER),
            quota_use: admitted
                .and_then(|account| self.quota_use(&account.name).or(old.quota_use))
                .filter(|own| *own != QuotaUse::default()),
        };
        let (settings, now) = (&self.context.settings, self.observed.now);
        let events = status::merge(settings, object, &mut status.conditions, failure.as_ref(), now);
        self.write(object, (&old, &status), &events).await
    }

    /// `None` if no server has reported on the account.
    fn quota_use(&self, account: &str) -> Option<QuotaUse> {
        self.observed
            .live
            .servers
            .iter()
            .find_map(|server| server.jetstream()?.quota_use.get(account).copied())
    }

    /// Returns when the user's credentials next need attention.
    async fn user(&self, decision: &Decision<NatsUser, User>) -> Result<Option<Timestamp>, Error> {
        let (object, cluster, now) = (&decision.object, self.observed.cluster, self.observed.now);
        let old = object.status.clone().unwrap_or_default();
        let mut status = NatsUserStatus {
            observed_generation: object.metadata.generation,
            conditions: old.conditions.clone(),
            credentials: old.credentials.clone(),
            ..NatsUserStatus::default()
        };
        let (mut failure, mut events, mut wake_at) = (decision.failure.clone(), Vec::new(), None);
        if let Some(user) = &decision.admitted {
            let (spec, is_running) = (plan::record(&user.spec), self.running.contains(&user.fingerprint()));
            status.applied_hash =
                self.confirm(&format!("{} {spec}", user.account), is_running, old.applied_hash.as_ref());
            status.accepted_spec = Some(spec);
            status.url = Some(cluster.client_url());
            status.audience = cluster.token_audience().filter(|_| user.spec.auth == AuthType::ServiceAccount);
            status.credentials = user.credentials.clone();
            // Pending credentials are configured only once their id is stored.
            let is_stored = user.credentials.pending == old.credentials.pending;
            let credentials = match user.credentials.pending {
                Some(_) if is_running && is_stored => rotation::promote(&user.credentials, now),
                _ => user.credentials.clone(),
            };
            match self.secret(object, user, &credentials).await? {
                Ok(name) => (status.secret_name, status.credentials) = (name, credentials),
                Err(refusal) => failure = failure.or(Some(refusal)),
            }
            if old.credentials.current.is_some() && status.credentials.current != old.credentials.current {
                let note =
                    "the Secret has new credentials; the old ones stay valid for the overlap".to_owned();
                events.push(events::event(EventType::Normal, "CredentialsRotated", "Rotate", note));
            }
            let is_issued = status.credentials.current.is_some() || !user.spec.has_generated_credentials();
            failure = failure.or_else(|| (status.applied_hash.is_none() || !is_issued).then(progressing));
            wake_at = match status.credentials.pending {
                Some(_) => (!is_stored).then_some(now),
                None => user.schedule.next_step(&status.credentials),
            };
        }
        let settings = &self.context.settings;
        events.extend(status::merge(settings, object, &mut status.conditions, failure.as_ref(), now));
        self.write(object, (&old, &status), &events).await?;
        Ok(wake_at)
    }

    /// The hash of an object's configuration if the servers run it. An earlier confirmation still counts, so that
    /// one tenant's pending change does not make the others unready.
    fn confirm(&self, text: &str, is_running: bool, confirmed: Option<&String>) -> Option<String> {
        let hash = hash(&[&self.observed.identity.uid, text]);
        (is_running || confirmed == Some(&hash)).then_some(hash)
    }

    /// Writes the user's Secret and returns its name; `None` if it has none or nothing to put in it yet.
    async fn secret(
        &self,
        object: &NatsUser,
        user: &User,
        credentials: &Credentials,
    ) -> Result<Result<Option<String>, Failure>, Error> {
        let Some(name) = object.secret_name() else { return Ok(Ok(None)) };
        let mut data = secrets::data([("url", &self.observed.cluster.client_url())]);
        data.extend(self.ca.iter().flat_map(|ca| secrets::data([("ca.crt", ca)])));
        let derive = |id| Credential::derive(&user.seeds, object, credentials, id);
        match credentials.current.as_deref().map(derive).transpose()? {
            Some(Credential::Password { user, password }) => {
                data.extend(secrets::data([("username", &user), ("password", &password)]))
            }
            Some(Credential::NKey { seed, .. }) => data.extend(secrets::data([("user.nk", &seed)])),
            None if !user.spec.has_generated_credentials() => {}
            None => return Ok(Ok(None)),
        }
        let key = Key { name: name.clone(), ..Key::of(object) };
        let owner = object.controller_owner_ref(&()).ok_or(Error::Incomplete("name and uid"))?;
        let record = origin::record(credentials);
        let is_current = self.secrets.get(&key).is_some_and(|live| {
            let value = |key: &str| live.data.as_ref()?.get(key);
            live.owner_references().contains(&owner)
                && live.annotations().get(CREDENTIALS) == record.as_ref()
                && SECRET_KEYS.iter().all(|key| value(key) == data.get(*key))
        });
        if is_current {
            return Ok(Ok(Some(name)));
        }
        let metadata = ObjectMeta {
            name: Some(name.clone()),
            labels: Some([(USER_LABEL.to_owned(), object.name_any())].into()),
            annotations: record.map(|text| [(CREDENTIALS.to_owned(), text)].into()),
            owner_references: Some(vec![owner]),
            ..ObjectMeta::default()
        };
        let is_rotation =
            user.credentials.current.is_some() && user.credentials.current != credentials.current;
        let live = self.secrets.get(&key).and_then(|live| live.data.as_ref());
        let differs = |key: &&str| {
            live.and_then(|it| it.get(*key)).zip(data.get(*key)).is_some_and(|(old, new)| old != new)
        };
        let locks_out = !is_rotation && ["password", "user.nk"].iter().any(differs);
        let secret = Secret { metadata, data: Some(data), ..Secret::default() };
        match self.context.writer.apply_user_secret(&key.namespace, secret).await {
            Ok(true) => {
                if locks_out {
                    events::publish(
                        self.context,
                        object,
                        &replaced(&name, &self.observed.identity.operator()),
                    )
                    .await;
                }
                Ok(Ok(Some(name)))
            }
            Ok(false) => {
                let message = format!(
                    "Secret `{name}` exists and belongs to something else: delete it, or recreate the NatsUser with another secretName"
                );
                Ok(Err(Failure::new(Reason::OwnedByOther, message)))
            }
            Err(error @ Error::Stopped(_)) => Err(error),
            Err(error) => Ok(Err(error.into())),
        }
    }

    async fn write<K: Object, S: PartialEq + Serialize>(
        &self,
        object: &K,
        (old, new): (&S, &S),
        events: &[Event],
    ) -> Result<(), Error> {
        if old != new {
            self.context.writer.status_of(object, FIELD_MANAGER, new).await?;
        }
        for event in events {
            events::publish(self.context, object, event).await;
        }
        Ok(())
    }
}

fn replaced(secret: &str, seed: &str) -> Event {
    let note = format!(
        "the credentials in Secret `{secret}` were replaced without an overlap, because it was edited or copied, or \
         the cluster has a new Secret `{seed}`: restart the applications that use them. The NatsCluster's \
         suppliedSecrets keeps credentials valid in a rebuilt cluster"
    );
    events::event(EventType::Warning, "CredentialsReplaced", "Rotate", note)
}

fn progressing() -> Failure {
    Failure::new(Reason::Progressing, "waiting for the servers to load the configuration")
}
