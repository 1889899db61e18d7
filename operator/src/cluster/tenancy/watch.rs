//! Wakes the cluster of a changed account or user, and reports on those that have no cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crd::nats_account::{DeletionPolicy, Key};
use crd::{NatsAccount, NatsCluster, NatsUser};
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use kube::ResourceExt;
use kube::api::PartialObjectMeta;
use kube::core::DeserializeGuard;
use kube::runtime::WatchStreamExt;
use kube::runtime::controller::Action;
use kube::runtime::watcher::{self, Event};

use super::failure::Failure;
use super::{listing, removal, status};
use crate::context::Context;
use crate::error::{Error, with_deadline};
use crate::kubernetes::scope::{api, scopes};
use crate::kubernetes::writer::Object;
use crate::undecodable;

/// The pause after a sweep, in which further changes collect.
const DEBOUNCE: Duration = Duration::from_millis(500);
/// The interval of sweeps when nothing changes, which repeats failed ones.
const RESYNC: Duration = Duration::from_secs(60);
/// Changes per sweep.
const BATCH_MAX: usize = 4096;

/// What a change concerns.
enum Change {
    /// An account of this cluster.
    Cluster(Key),
    /// A user of this account.
    Account(Key),
    /// No particular cluster.
    Other,
}

/// Runs forever.
pub async fn run(context: Arc<Context>, wake: impl Fn(&Key)) {
    let mut streams = Vec::new();
    for scope in scopes(&context.settings) {
        let scope = scope.as_deref();
        streams.push(changes::<NatsAccount>(&context, scope, is_account_stale, |it| {
            Change::Cluster(it.cluster())
        }));
        streams.push(changes::<NatsUser>(&context, scope, is_user_stale, |it| Change::Account(it.account())));
        streams.push(changes::<PartialObjectMeta<NatsCluster>>(
            &context,
            scope,
            |_| false,
            |_| Change::Other,
        ));
    }
    let mut batches = stream::select_all(streams).ready_chunks(BATCH_MAX);
    loop {
        let batch = tokio::time::timeout(RESYNC, batches.next()).await.ok().flatten().unwrap_or_default();
        let mut accounts = BTreeSet::new();
        for change in batch {
            match change {
                Change::Cluster(key) => wake(&key),
                Change::Account(key) => _ = accounts.insert(key),
                Change::Other => {}
            }
        }
        if let Err(error) = with_deadline(Box::pin(sweep(&context, &accounts, &wake))).await {
            tracing::warn!(%error, "failed to check NatsAccounts and NatsUsers");
        }
        tokio::time::sleep(DEBOUNCE).await;
    }
}

/// The deletions of a kind, and the updates that its status does not cover yet.
fn changes<K: Object + 'static>(
    context: &Context,
    scope: Option<&str>,
    is_stale: fn(&K) -> bool,
    concern: fn(&K) -> Change,
) -> BoxStream<'static, Change> {
    let events =
        watcher::watcher(api::<DeserializeGuard<K>>(&context.client, scope), watcher::Config::default());
    let change = move |event: watcher::Result<Event<DeserializeGuard<K>>>| match event {
        Ok(Event::Apply(guard) | Event::InitApply(guard)) => match &guard.0 {
            Ok(object) => is_stale(object).then(|| concern(object)),
            Err(_) => Some(Change::Other),
        },
        Ok(Event::Delete(guard)) => Some(guard.0.as_ref().map_or(Change::Other, concern)),
        Ok(Event::Init | Event::InitDone) => None,
        Err(error) => {
            tracing::debug!(%error, "restarting a watch");
            None
        }
    };
    events.default_backoff().filter_map(move |event| futures::future::ready(change(event))).boxed()
}

fn is_account_stale(account: &NatsAccount) -> bool {
    account.status.as_ref().is_none_or(|status| status.observed_generation != account.metadata.generation)
}

fn is_user_stale(user: &NatsUser) -> bool {
    user.status.as_ref().is_none_or(|status| {
        let handled = status.credentials.last_handled_rotate_at.as_ref();
        status.observed_generation != user.metadata.generation
            || user.metadata.deletion_timestamp.is_some()
            || (status.credentials.current.is_some()
                && user.rotate_at().is_some()
                && user.rotate_at() != handled)
    })
}

/// Wakes the clusters of the `changed` accounts, and handles the objects that no cluster reconciles.
async fn sweep(context: &Arc<Context>, changed: &BTreeSet<Key>, wake: &impl Fn(&Key)) -> Result<(), Error> {
    // Parents are listed after their children, so a parent that was created first is never missed.
    let users = decoded::<NatsUser>(context).await?;
    let accounts = decoded::<NatsAccount>(context).await?;
    if users.is_empty() && accounts.is_empty() {
        return Ok(());
    }
    let clusters = listing::all::<PartialObjectMeta<NatsCluster>>(context).await?;
    let clusters: BTreeSet<Key> = clusters.iter().map(Key::of).collect();
    let mut has_cluster = BTreeMap::new();
    for account in &accounts {
        let (key, cluster) = (Key::of(account), account.cluster());
        if changed.contains(&key) {
            wake(&cluster);
        }
        // A paused or failing cluster must not hold up the deletion of a retained account.
        let may_go = account.metadata.deletion_timestamp.is_some()
            && account.spec.deletion_policy != DeletionPolicy::Delete
            && Box::pin(removal::awaited(context, account)).await.is_ok_and(|user| user.is_none());
        if (may_go || !clusters.contains(&cluster)) && context.settings.manages(account) {
            let failure = Failure::unavailable("NatsCluster", &cluster, &key.namespace);
            let old = account.status.clone().unwrap_or_default().conditions;
            status::contain(match account.metadata.deletion_timestamp {
                Some(_) => removal::let_go(context, account, true).await,
                None => status::fail(context, account, &old, &failure).await,
            })?;
        }
        has_cluster.insert(key, clusters.contains(&cluster));
    }
    for user in &users {
        let (account, namespace) = (user.account(), user.namespace().unwrap_or_default());
        let failure = match has_cluster.get(&account) {
            Some(true) => continue,
            Some(false) if account.namespace == namespace => Failure::account_not_ready(&account),
            _ => Failure::unavailable("NatsAccount", &account, &namespace),
        };
        if context.settings.manages(user) {
            let old = user.status.clone().unwrap_or_default().conditions;
            status::contain(status::fail(context, user, &old, &failure).await)?;
        }
    }
    Ok(())
}

/// The objects of a kind that can be decoded. The others get an error status.
async fn decoded<K: Object>(context: &Arc<Context>) -> Result<Vec<K>, Error> {
    let mut objects = Vec::new();
    for guard in listing::all::<K>(context).await? {
        if let Ok(object) = guard.0 {
            objects.push(object);
            continue;
        }
        let nothing = |_| futures::future::ready(Ok(Action::await_change()));
        status::contain(
            undecodable::reconcile(Arc::new(guard), Arc::clone(context), nothing).await.map(drop),
        )?;
    }
    Ok(objects)
}
