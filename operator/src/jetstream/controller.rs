//! What wakes passes: the objects themselves, what connections tell, and the Secrets, Accounts and clusters that connections are made from.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use crd::jetstream::{Account, Consumer, FIELD_MANAGER, KeyValue, ObjectStore, Stream};
use crd::{NatsAccount, NatsCluster, NatsRestore};
use futures::future::{BoxFuture, Shared, join_all};
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, TryStreamExt};
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ManagedFieldsEntry, ObjectMeta};
use kube::api::PartialObjectMeta;
use kube::core::DeserializeGuard;
use kube::runtime::WatchStreamExt;
use kube::runtime::controller::{Action, Config, ReconcileRequest, applier};
use kube::runtime::reflector::{self, ObjectRef, Store};
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Resource, ResourceExt};
use tokio::sync::mpsc;
use tokio::time::MissedTickBehavior;

use super::asset::Asset;
use super::index::ObjectKey;
use super::pool::Notification;
use super::state::State;
use super::versions::Versions;
use super::{accounts, reconcile, retention, volume_losses};
use crate::connection::dependency::Dependency;
use crate::connection::outage;
use crate::connection::resolver::Key;
use crate::context::Context;
use crate::error::{Error, with_deadline};
use crate::kubernetes::scope::{api, scopes};
use crate::kubernetes::writer::Object;
use crate::{attempt, undecodable};

/// Passes of one kind at a time.
const CONCURRENCY: u16 = 32;
/// Changes within this time wake one reconcile.
const DEBOUNCE: Duration = Duration::from_millis(200);
/// How often at most the object of a stream is woken because its number of consumers changed.
const COUNT_PAUSE: Duration = Duration::from_secs(2);
/// How often at most a status is put right that somebody else wrote: two controllers that answer each other must not do so all the time.
const REPAIR_PAUSE: Duration = Duration::from_secs(30);

/// Runs the controllers of all kinds until `stop` completes and the passes under way have ended.
pub async fn run<F>(context: Arc<Context>, stop: Shared<F>)
where
    F: Future<Output = ()> + Send + Sync + 'static,
    F::Output: Clone + Send + Sync,
{
    let scopes = scopes(&context.settings);
    let (state, notifications) = State::new(context);
    let mut tasks: Vec<BoxFuture<'static, ()>> = Vec::new();
    for scope in scopes {
        tasks.push(assets::<Stream, _>(Arc::clone(&state), scope.clone(), stop.clone()).boxed());
        tasks.push(assets::<Consumer, _>(Arc::clone(&state), scope.clone(), stop.clone()).boxed());
        tasks.push(assets::<KeyValue, _>(Arc::clone(&state), scope.clone(), stop.clone()).boxed());
        tasks.push(assets::<ObjectStore, _>(Arc::clone(&state), scope.clone(), stop.clone()).boxed());
        tasks.push(logins(Arc::clone(&state), scope.clone(), stop.clone()).boxed());
        tasks.push(until(dependencies(Arc::clone(&state), scope), stop.clone()).boxed());
    }
    tasks.push(until(listen(state, notifications), stop).boxed());
    join_all(tasks).await;
}

/// Runs something that has no end of its own.
async fn until<F>(task: impl Future<Output = ()>, stop: Shared<F>)
where
    F: Future<Output = ()>,
    F::Output: Clone,
{
    tokio::select! {
        () = task => {}
        () = stop => {}
    }
}

/// Wake-ups as the controller wants them.
fn wake_ups<K>(receiver: mpsc::Receiver<ObjectKey>) -> BoxStream<'static, Trigger<K>>
where
    K: Resource<DynamicType = ()> + 'static,
{
    stream::unfold(receiver, async |mut receiver| {
        let object = receiver.recv().await?;
        let reference = ObjectRef::new(&object.name).within(&object.namespace);
        Some((Ok(ReconcileRequest::from(reference)), receiver))
    })
    .boxed()
}

/// A request for a reconcile, or what became of the watch.
type Trigger<K> = Result<ReconcileRequest<K>, watcher::Error>;

/// What `kubectl apply` notes about an object: nothing that a reconcile asks for, and as long as the object itself.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// An object of a kind, and which one of its name.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Identity {
    key: ObjectKey,
    uid: String,
}

impl Identity {
    fn of<K: Resource>(kind: &'static str, object: &K) -> Self {
        Self { key: ObjectKey::of(kind, object), uid: object.uid().unwrap_or_default() }
    }
}

/// Watches the objects of a kind: all of them in memory, and a request for each change that a person may have made. What the operator
/// itself writes into statuses wakes nobody.
fn watched<K: Object + 'static>(
    state: &Arc<State>,
    kind: &'static str,
    scope: Option<&str>,
    on_deletion: fn(&Arc<State>, &K),
) -> (Store<DeserializeGuard<K>>, BoxStream<'static, Trigger<DeserializeGuard<K>>>) {
    let (store, writer) = reflector::store();
    let mut versions = Versions::<Identity>::default();
    let state = Arc::clone(state);
    let requests =
        watcher(api::<DeserializeGuard<K>>(&state.context.client, scope), watcher::Config::default())
            .default_backoff()
            .modify(|object| {
                *object.managed_fields_mut() = other_writer(object.meta()).into_iter().collect();
                object.annotations_mut().remove(LAST_APPLIED);
            })
            .reflect(writer)
            .filter_map(move |event| {
                let request = match event {
                    Ok(Event::Apply(object) | Event::InitApply(object)) => {
                        let identity = Identity::of(kind, &object);
                        if let (Ok(object), Some(other)) = (&object.0, object.managed_fields().first()) {
                            state.disturbed(&identity.key, object, other.manager.as_deref());
                        }
                        state.context.owners.add(&identity.uid);
                        let new = versions.shown(identity, &version_of(&object));
                        new.then(|| Ok(ObjectRef::from_obj(&object).into()))
                    }
                    Ok(Event::Delete(object)) => {
                        let gone = Identity::of(kind, &object);
                        versions.gone(&gone);
                        state.forget(&gone.key, &gone.uid);
                        if let Ok(object) = &object.0 {
                            on_deletion(&state, object);
                        }
                        None
                    }
                    Ok(Event::Init) => {
                        versions.begin();
                        None
                    }
                    Ok(Event::InitDone) => {
                        let missing = versions.complete();
                        let living: HashSet<_> = versions.keys().map(|identity| &identity.key).collect();
                        for gone in &missing {
                            // A successor of the name was shown already, and is looked after.
                            if living.contains(&gone.key) {
                                state.forget_status(&gone.uid);
                            } else {
                                state.forget(&gone.key, &gone.uid);
                            }
                        }
                        None
                    }
                    Err(error) => Some(Err(error)),
                };
                futures::future::ready(request)
            })
            .boxed();
    (store, requests)
}

/// Who wrote the status after the operator did, or within the same second: another controller that looks after the same objects, or a person.
/// Who did before is gone, or will be noticed.
fn other_writer(meta: &ObjectMeta) -> Option<ManagedFieldsEntry> {
    let writes =
        meta.managed_fields.iter().flatten().filter(|entry| entry.subresource.as_deref() == Some("status"));
    let (own, others): (Vec<_>, Vec<_>) =
        writes.partition(|entry| entry.manager.as_deref() == Some(FIELD_MANAGER));
    let last = own.iter().filter_map(|entry| Some(entry.time.as_ref()?.0)).max()?;
    let other = others.into_iter().find(|entry| entry.time.as_ref().is_some_and(|time| time.0 >= last))?;
    Some(ManagedFieldsEntry { manager: other.manager.clone(), ..ManagedFieldsEntry::default() })
}

/// What of an object only others change: spec, annotations, and whether it is to go.
fn version_of<K: Resource>(object: &K) -> (Option<i64>, bool, Option<BTreeMap<String, String>>) {
    let meta = object.meta();
    (meta.generation, meta.deletion_timestamp.is_some(), meta.annotations.clone())
}

/// A task that ends with its handle.
struct Running<T>(tokio::task::JoinHandle<T>);

impl<T> Drop for Running<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Runs a reconcile as a task of its own, so that passes run beside each other and one that panics ends alone.
fn apart(
    run: impl Future<Output = Result<Action, Error>> + Send + 'static,
) -> BoxFuture<'static, Result<Action, Error>> {
    let mut task = Running(tokio::spawn(with_deadline(run)));
    async move { (&mut task.0).await.unwrap_or(Err(Error::Panicked)) }.boxed()
}

async fn assets<K, F>(state: Arc<State>, scope: Option<String>, stop: Shared<F>)
where
    K: Asset,
    F: Future<Output = ()> + Send + Sync + 'static,
    F::Output: Clone + Send + Sync,
{
    let dependants = |store: &Store<DeserializeGuard<K>>| {
        let users = store.clone();
        state.add_dependants(Box::new(move |namespace, name| users_of(&users, namespace, name)));
    };
    let run = |object: Arc<K>, state: Arc<State>| apart(reconcile::reconcile::<K>(object, state));
    work(&state, (K::KIND, scope), (dependants, retention::announce::<K>), run, stop).await;
}

/// Watches the objects of a kind and runs passes over them until `stop` completes. `begin` sees the store before anything is in it,
/// and `on_deletion` each object that is deleted.
async fn work<K, F>(
    state: &Arc<State>,
    (kind, scope): (&'static str, Option<String>),
    (begin, on_deletion): (impl FnOnce(&Store<DeserializeGuard<K>>), fn(&Arc<State>, &K)),
    run: impl Fn(Arc<K>, Arc<State>) -> BoxFuture<'static, Result<Action, Error>> + Copy + Send + 'static,
    stop: Shared<F>,
) where
    K: Object + 'static,
    F: Future<Output = ()> + Send + Sync + 'static,
    F::Output: Clone + Send + Sync,
{
    let receiver = state.register(kind, scope.clone());
    let (store, requests) = watched::<K>(state, kind, scope.as_deref(), on_deletion);
    begin(&store);
    let queue = stream::select(requests, wake_ups(receiver)).take_until(stop);
    let config = Config::default().concurrency(CONCURRENCY).debounce(DEBOUNCE);
    let live = store.clone();
    let run = |object: Arc<DeserializeGuard<K>>, state: Arc<State>| {
        let (live, shared) = (live.clone(), Arc::clone(&state));
        let (identity, reference) = (Identity::of(kind, &*object), ObjectRef::from_obj(&*object));
        let result =
            undecodable::reconcile(object, Arc::clone(&state.context), move |object| run(object, state));
        // An object without a finalizer can go during its reconcile, which then leaves entries and metrics behind.
        let clean_up = move |_: &_| {
            if live.get(&reference).is_none() {
                shared.forget(&identity.key, &identity.uid);
            }
        };
        result.inspect(clean_up).boxed()
    };
    let after_error = |object: Arc<DeserializeGuard<K>>, error: &Error, state: Arc<State>| {
        attempt::retry(&state.context, &*object, error)
    };
    applier(run, after_error, Arc::clone(state), store, queue, config).for_each(attempt::log).await;
}

/// Objects of one kind that connect by an Account.
fn users_of<K: Asset>(store: &Store<DeserializeGuard<K>>, namespace: &str, name: &str) -> Vec<String> {
    let uses = |object: &&K| {
        let own = object.namespace().unwrap_or_default();
        let options = object.options();
        let by_name = own == namespace && options.account == name;
        let by_reference = options.account_ref.as_ref().is_some_and(|reference| {
            let there = if reference.namespace.is_empty() { own.as_str() } else { &reference.namespace };
            !reference.is_nats_account() && reference.name == name && there == namespace
        });
        by_name || by_reference
    };
    let state = store.state();
    state
        .iter()
        .filter_map(|object| object.0.as_ref().ok())
        .filter(uses)
        .map(|object| format!("{} {}/{}", K::KIND, object.namespace().unwrap_or_default(), object.name_any()))
        .collect()
}

async fn logins<F>(state: Arc<State>, scope: Option<String>, stop: Shared<F>)
where
    F: Future<Output = ()> + Send + Sync + 'static,
    F::Output: Clone + Send + Sync,
{
    let run = |account: Arc<Account>, state: Arc<State>| apart(accounts::reconcile(account, state));
    work(&state, (accounts::KIND, scope), (|_: &Store<_>| (), |_, _| ()), run, stop).await;
}

/// Watches what connections are made from. Contents stay at the API server until somebody needs them.
async fn dependencies(state: Arc<State>, scope: Option<String>) {
    let client = &state.context.client;
    let scope = scope.as_deref();
    let everything = watcher::Config::default;
    let secrets =
        watcher(api::<PartialObjectMeta<Secret>>(client, scope), everything()).default_backoff().boxed();
    let config_maps =
        watcher(api::<PartialObjectMeta<ConfigMap>>(client, scope), everything()).default_backoff().boxed();
    let accounts =
        watcher(api::<PartialObjectMeta<Account>>(client, scope), everything()).default_backoff().boxed();
    let clusters =
        watcher(api::<DeserializeGuard<NatsCluster>>(client, scope), everything()).default_backoff();
    let clusters = clusters.inspect_ok(|event| state.volume_losses.update(event)).boxed();
    let tenants =
        watcher(api::<PartialObjectMeta<NatsAccount>>(client, scope), everything()).default_backoff().boxed();
    let tenants = changes(&state, tenants, Dependency::nats_account, generation);
    let secrets = changes(&state, secrets, Dependency::secret, ResourceExt::resource_version);
    let config_maps = changes(&state, config_maps, Dependency::config_map, ResourceExt::resource_version);
    let accounts = changes(&state, accounts, Dependency::account, generation);
    let clusters = changes(&state, clusters, Dependency::cluster, servers);
    tokio::join!(secrets, config_maps, accounts, tenants, clusters, restore_ends(&state, scope));
}

/// Wakes the resources of a cluster when one of its restores ends, because they may have waited for it.
async fn restore_ends(state: &State, scope: Option<&str>) {
    let restores = api::<DeserializeGuard<NatsRestore>>(&state.context.client, scope);
    let mut events = watcher(restores, watcher::Config::default()).default_backoff().boxed();
    while let Some(event) = events.next().await {
        let ended = match event {
            Ok(Event::Apply(DeserializeGuard(Ok(restore)))) if restore.phase().is_final() => restore,
            Ok(Event::Delete(DeserializeGuard(Ok(restore)))) if !restore.phase().is_final() => restore,
            Ok(_) => continue,
            Err(error) => {
                tracing::debug!(%error, "restarting a watch");
                continue;
            }
        };
        let namespace = ended.namespace().unwrap_or_default();
        state.changed(&Dependency::cluster(&namespace, &ended.spec.cluster_ref.name));
    }
}

/// Statuses change all the time and say nothing about how to connect.
fn generation<K: Resource>(object: &K) -> Option<String> {
    let ending = object.meta().deletion_timestamp.is_some();
    object.meta().generation.map(|generation| format!("{generation} {ending}"))
}

/// The parts of a cluster that its dependants react to: the ready servers, which connections lead to, the operation
/// in progress, lost volumes, and the applied configuration and membership, which may lift a limit that a stream ran into.
fn servers(cluster: &DeserializeGuard<NatsCluster>) -> Option<String> {
    let cluster = cluster.0.as_ref().ok()?;
    let status = cluster.status.as_ref();
    let applied = status.and_then(|status| status.config.as_ref()?.applied_hash.as_ref());
    let accounts = status.map(|status| &status.accounts);
    let meta = status
        .and_then(|status| status.meta_group.as_ref())
        .map(|meta| (&meta.leader, meta.size, &meta.leaderless_streams));
    let ready = cluster.status.iter().flat_map(|status| &status.servers).filter(|server| server.ready);
    let ready: Vec<_> = ready.map(|server| (&server.pod, &server.server_id)).collect();
    let losses: Vec<_> = volume_losses::reported(cluster).collect();
    let activity = (cluster.is_forming(), cluster.is_bootstrapping(), outage::is_in_progress(cluster));
    generation(cluster).map(|generation| {
        format!("{generation} {activity:?} {ready:?} {applied:?} {meta:?} {accounts:?} {losses:?}")
    })
}

/// Passes on what changed, once for each version.
async fn changes<K>(
    state: &State,
    mut events: BoxStream<'_, watcher::Result<Event<K>>>,
    dependency: fn(&str, &str) -> Dependency,
    version: fn(&K) -> Option<String>,
) where
    K: Resource<DynamicType = ()> + Send + 'static,
{
    let mut versions = Versions::<Dependency>::default();
    while let Some(event) = events.next().await {
        let named = |object: &K| dependency(&object.namespace().unwrap_or_default(), &object.name_any());
        match event {
            Ok(Event::Apply(object) | Event::InitApply(object)) => {
                if versions.shown(named(&object), &version(&object)) {
                    state.changed(&named(&object));
                }
            }
            Ok(Event::Delete(object)) => {
                versions.gone(&named(&object));
                state.changed(&named(&object));
            }
            Ok(Event::Init) => versions.begin(),
            Ok(Event::InitDone) => versions.complete().iter().for_each(|gone| state.changed(gone)),
            Err(error) => tracing::debug!(%error, "restarting a watch"),
        }
    }
}

/// Passes on what connections tell, and wakes whose statuses somebody else wrote. Numbers of consumers wait until there may be more of them:
/// clients that come and go, each with a consumer of its own, or thousands that are made, wake the object of a stream no more often than that.
async fn listen(state: Arc<State>, mut notifications: mpsc::Receiver<(Key, Notification)>) {
    let mut counted = HashSet::new();
    let mut turns = tokio::time::interval(COUNT_PAUSE);
    turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut repairs = tokio::time::interval(REPAIR_PAUSE);
    repairs.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            event = notifications.recv() => match event {
                None => return,
                Some((key, Notification::Counted(stream))) => {
                    counted.insert((key, stream));
                }
                Some((key, event)) => state.notify(key, &event),
            },
            _ = repairs.tick() => state.wake_disturbed(),
            _ = turns.tick(), if !counted.is_empty() => {
                for (key, stream) in counted.drain() {
                    state.notify(key, &Notification::Counted(stream));
                }
            }
        }
    }
}
