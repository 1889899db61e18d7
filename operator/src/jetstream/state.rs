//! The state that the JetStream controllers share: connections, the dependency index, caches and the per-namespace
//! queues.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crd::NatsCluster;
use crd::conditions::Reason;
use crd::jetstream::options::AssetOptions;
use crd::jetstream::{Consumer, Stream};
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::jiff::Timestamp;
use kube::runtime::events::{Event, Recorder, Reporter};
use kube::{Api, ResourceExt};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use sha2::{Digest, Sha256};
use tokio::sync::mpsc;

use super::asset::Asset;
use super::compare::Change;
use super::declarations::Declarations;
use super::index::{Index, ObjectKey};
use super::pool::{Notification, Pool};
use super::volume_losses::VolumeLosses;
use crate::connection::dependency::Dependency;
use crate::connection::problem::Problem;
use crate::connection::resolver::{Connection, Key, Resolver};
use crate::context::Context;
use crate::error::describe;
use crate::kubernetes::writer::Object;

/// How long a resolved connection is cached if no dependency changes. Namespace labels are not watched.
const RESOLVED_AGE_MAX: Duration = Duration::from_secs(60);
/// The size of the cache of resolved connections, which is cleared when full.
const RESOLVED_MAX: usize = 10_000;
/// The size of the status cache, which is cleared when full.
const MEMORIES_MAX: usize = 100_000;
/// The most queued triggers per controller. The next periodic reconcile makes up for a dropped one.
const WAKE_UPS_MAX: usize = 16_384;
/// The most queued notifications from connections.
const EVENTS_MAX: usize = 4_096;
/// The most concurrent reconciles per kind and namespace.
const RECONCILES_PER_NAMESPACE_MAX: usize = 8;
/// The higher limit for resources named by an advisory, so that they overtake periodic reconciles.
const NOTIFIED_RECONCILES_MAX: usize = 2 * RECONCILES_PER_NAMESPACE_MAX;
/// How many waiting resources a freed slot triggers. More than one keeps the slot from staying empty; the others wait
/// again.
const WOKEN_PER_PLACE: usize = 3;
/// Status writes per second that change only counters.
const NUMBERS_PER_SECOND: f64 = 2.0;
/// The burst of such writes.
const NUMBERS_AT_ONCE: f64 = 20.0;

/// The cached state of one resource.
#[derive(Clone, Debug, Default)]
pub struct Memory {
    /// The last written status, which the watch may not have delivered yet. JSON text takes far less memory than a
    /// tree.
    status: Option<Box<str>>,
    /// The fields that the server did not change as requested.
    pub kept: Vec<Change>,
    /// Hash of that configuration.
    pub kept_for: String,
    /// When another resource last asked for the stream or consumer of this deleted one.
    pub claimed: Option<Timestamp>,
    /// Another field manager that wrote the status.
    other: Option<String>,
}

impl Memory {
    /// The status as it was last written.
    #[must_use]
    pub fn status<S: DeserializeOwned>(&self) -> Option<S> {
        serde_json::from_str(self.status.as_deref()?).ok()
    }

    /// Notes a status that was written.
    pub fn wrote(&mut self, status: &impl Serialize) {
        self.status = serde_json::to_string(status).ok().map(Into::into);
    }
}

/// Lists objects that use an Account, as `Kind namespace/name`.
pub type Dependants = Box<dyn Fn(&str, &str) -> Vec<String> + Send + Sync>;

/// The trigger channel of one kind in one scope.
struct Waker {
    kind: &'static str,
    scope: Option<String>,
    sender: mpsc::Sender<ObjectKey>,
}

/// Shared by all reconciles.
pub struct State {
    /// Clients and settings.
    pub context: Arc<Context>,
    /// Connections.
    pub pool: Pool,
    /// The dependency index.
    pub index: Arc<Index>,
    pub(super) volume_losses: VolumeLosses,
    /// The names that live resources declare.
    pub(super) declarations: Declarations,
    recorder: Recorder,
    resolved: Mutex<HashMap<[u8; 32], (Instant, Connection)>>,
    memories: Mutex<HashMap<String, Memory>>,
    wakers: Mutex<Vec<Waker>>,
    dependants: Mutex<Vec<Dependants>>,
    numbers: Mutex<(Instant, f64)>,
    entered: Mutex<HashMap<Place, Places>>,
    /// By UID, the resources whose status another controller has written.
    disturbed: Mutex<HashMap<String, ObjectKey>>,
}

/// A kind and a namespace.
type Place = (&'static str, String);

/// The running and waiting reconciles of one kind in one namespace.
#[derive(Default)]
struct Places {
    taken: usize,
    /// The resources that an advisory has named since their last reconcile.
    notified: HashSet<String>,
    /// The resources that wait for a slot.
    waiting: Line,
    /// The consumers that wait for the namespace's streams.
    behind: Line,
}

impl Places {
    fn is_unused(&self) -> bool {
        self.taken == 0
            && self.notified.is_empty()
            && self.waiting.names.is_empty()
            && self.behind.names.is_empty()
    }

    /// The resources to trigger when a slot is freed.
    fn next(&mut self) -> Vec<String> {
        if self.taken < RECONCILES_PER_NAMESPACE_MAX {
            return self.waiting.next(WOKEN_PER_PLACE);
        }
        let notified = self.waiting.names.front().is_some_and(|first| self.notified.contains(first));
        self.waiting.next(usize::from(notified))
    }
}

/// A FIFO queue of distinct resources.
#[derive(Default)]
struct Line {
    names: VecDeque<String>,
    members: HashSet<String>,
}

impl Line {
    fn push(&mut self, name: String) {
        if !self.members.contains(&name) {
            self.members.insert(name.clone());
            self.names.push_back(name);
        }
    }

    /// Moves a resource to the front.
    fn push_front(&mut self, name: String) {
        if !self.members.insert(name.clone()) {
            self.names.retain(|waiting| *waiting != name);
        }
        self.names.push_front(name);
    }

    /// Takes up to this many from the front.
    fn next(&mut self, count: usize) -> Vec<String> {
        let next: Vec<_> = self.names.drain(..count.min(self.names.len())).collect();
        for name in &next {
            self.members.remove(name);
        }
        next
    }
}

/// A running reconcile's slot, which is freed on drop.
pub struct Entered<'a> {
    state: &'a State,
    place: Place,
    /// The resource's name, until the reconcile has handled its advisory.
    owed: Option<String>,
}

impl Entered<'_> {
    /// Whether an advisory named the resource.
    #[must_use]
    pub const fn is_notified(&self) -> bool {
        self.owed.is_some()
    }

    /// Marks the advisory as handled. Otherwise the resource's next reconcile has priority too.
    pub fn mark_fetched(&mut self) {
        self.owed = None;
    }
}

fn drop_unused(entered: &mut HashMap<Place, Places>, place: &Place) {
    if entered.get(place).is_some_and(Places::is_unused) {
        entered.remove(place);
    }
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        let (kind, namespace) = &self.place;
        let keys = |kind: &'static str, names: Vec<String>| {
            names.into_iter().map(move |name| ObjectKey { kind, namespace: namespace.clone(), name })
        };
        let mut next = Vec::new();
        {
            let mut entered = self.state.entered.lock();
            let Some(places) = entered.get_mut(&self.place) else { return };
            places.taken -= 1;
            let object = |name| ObjectKey { kind, namespace: namespace.clone(), name };
            let owed = self.owed.take().map(object).filter(|object| self.state.index.knows(object));
            places.notified.extend(owed.map(|object| object.name));
            next.extend(keys(kind, places.next()));
            let consumers = (Consumer::KIND, namespace.clone());
            if *kind == Stream::KIND
                && places.waiting.names.is_empty()
                && let Some(places) = entered.get_mut(&consumers)
            {
                for name in std::mem::take(&mut places.behind).names {
                    places.waiting.push(name);
                }
                let free = RECONCILES_PER_NAMESPACE_MAX.saturating_sub(places.taken);
                next.extend(keys(Consumer::KIND, places.waiting.next(WOKEN_PER_PLACE * free)));
            }
            for place in [&self.place, &consumers] {
                drop_unused(&mut entered, place);
            }
        }
        self.state.wake(next);
    }
}

impl State {
    /// An empty state, and the receiver of its connections' notifications.
    #[must_use]
    pub fn new(context: Arc<Context>) -> (Arc<Self>, mpsc::Receiver<(Key, Notification)>) {
        let (events, notifications) = mpsc::channel(EVENTS_MAX);
        let reporter = Reporter {
            controller: crd::jetstream::FIELD_MANAGER.to_owned(),
            instance: Some(context.settings.pod_name.clone()),
        };
        let index = Arc::<Index>::default();
        let state = Self {
            recorder: Recorder::new(context.client.clone(), reporter),
            context,
            pool: Pool::new(Arc::clone(&index), events),
            index,
            volume_losses: VolumeLosses::default(),
            declarations: Declarations::default(),
            resolved: Mutex::default(),
            memories: Mutex::default(),
            wakers: Mutex::default(),
            dependants: Mutex::default(),
            numbers: Mutex::new((Instant::now(), NUMBERS_AT_ONCE)),
            entered: Mutex::default(),
            disturbed: Mutex::default(),
        };
        (Arc::new(state), notifications)
    }

    /// Registers the trigger channel of a kind, for one namespace or all.
    pub fn register(&self, kind: &'static str, scope: Option<String>) -> mpsc::Receiver<ObjectKey> {
        let (sender, receiver) = mpsc::channel(WAKE_UPS_MAX);
        self.wakers.lock().push(Waker { kind, scope, sender });
        receiver
    }

    /// Adds a way to find objects that use an Account.
    pub fn add_dependants(&self, list: Dependants) {
        self.dependants.lock().push(list);
    }

    /// Objects that use an Account, as `Kind namespace/name`.
    #[must_use]
    pub fn dependants(&self, namespace: &str, name: &str) -> Vec<String> {
        let mut all: Vec<String> =
            self.dependants.lock().iter().flat_map(|list| list(namespace, name)).collect();
        all.sort_unstable();
        all
    }

    /// Triggers reconciles.
    pub fn wake(&self, objects: impl IntoIterator<Item = ObjectKey>) {
        let wakers = self.wakers.lock();
        for object in objects {
            let found = wakers.iter().find(|waker| {
                waker.kind == object.kind
                    && waker.scope.as_ref().is_none_or(|scope| *scope == object.namespace)
            });
            if let Some(waker) = found {
                let _ = waker.sender.try_send(object);
            }
        }
    }

    /// Handles the change of a dependency.
    pub fn changed(&self, dependency: &Dependency) {
        self.resolved.lock().retain(|_, (_, connection)| !connection.depends.contains(dependency));
        self.wake(self.index.of_dependency(dependency));
    }

    /// Handles a connection's notification.
    pub fn notify(&self, key: Key, notification: &Notification) {
        let objects = match notification {
            Notification::Up => return self.wake(self.index.of_session(key)),
            // Only a counter changed, so the reconcile gets no priority.
            Notification::Counted(stream) => return self.wake(self.index.managers_of(key, stream)),
            Notification::Changed(target) => self.index.of(key, target),
        };
        {
            let mut entered = self.entered.lock();
            for object in &objects {
                let places = entered.entry((object.kind, object.namespace.clone())).or_default();
                places.notified.insert(object.name.clone());
            }
        }
        self.wake(objects);
    }

    /// Resolves a resource's connection, and lists the objects that were read for it.
    pub async fn resolve(
        &self,
        namespace: &str,
        options: &AssetOptions,
    ) -> (Result<Connection, Problem>, Vec<Dependency>) {
        let key = digest(namespace, options);
        if let Some((at, connection)) = self.resolved.lock().get(&key)
            && at.elapsed() < RESOLVED_AGE_MAX
        {
            return (Ok(connection.clone()), connection.depends.clone());
        }
        let mut resolver = Resolver::new(&self.context.client, &self.context.settings, namespace);
        let result = resolver.resolve(options).await;
        if let Ok(connection) = &result {
            let mut resolved = self.resolved.lock();
            if resolved.len() >= RESOLVED_MAX {
                resolved.clear();
            }
            resolved.insert(key, (Instant::now(), connection.clone()));
        }
        (result, resolver.depends)
    }

    /// Takes a slot for a reconcile; `None` if the namespace has none free, in which case the resource is triggered in
    /// its turn. A namespace with slow servers thus cannot hold up the others.
    ///
    /// A resource named by an advisory has priority.
    ///
    /// A new consumer (`is_new`) yields once to its namespace's streams, so that it does not report its stream as
    /// missing.
    #[must_use]
    pub fn enter(&self, object: &ObjectKey, is_new: bool) -> Option<Entered<'_>> {
        let place = (object.kind, object.namespace.clone());
        let mut entered = self.entered.lock();
        let streams_wait = is_new
            && object.kind == Consumer::KIND
            && entered
                .get(&(Stream::KIND, object.namespace.clone()))
                .is_some_and(|streams| !streams.waiting.names.is_empty());
        let places = entered.entry(place.clone()).or_default();
        if streams_wait && !places.behind.members.contains(&object.name) {
            places.behind.push(object.name.clone());
            return None;
        }
        let notified = places.notified.contains(&object.name);
        let bound = if notified { NOTIFIED_RECONCILES_MAX } else { RECONCILES_PER_NAMESPACE_MAX };
        if places.taken >= bound {
            if notified {
                places.waiting.push_front(object.name.clone());
            } else {
                places.waiting.push(object.name.clone());
            }
            return None;
        }
        places.taken += 1;
        Some(Entered { state: self, place, owed: places.notified.take(&object.name) })
    }

    /// Drops the cached resolutions for a connection, because its servers may have new addresses.
    pub fn doubt(&self, key: Key) {
        self.resolved.lock().retain(|_, (_, connection)| connection.key != key);
    }

    /// The cached state of a resource.
    #[must_use]
    pub fn memory(&self, uid: &str) -> Memory {
        self.memories.lock().get(uid).cloned().unwrap_or_default()
    }

    /// Updates the cached state of a resource.
    pub fn remember(&self, uid: &str, change: impl FnOnce(&mut Memory)) {
        let mut memories = self.memories.lock();
        if memories.len() >= MEMORIES_MAX && !memories.contains_key(uid) {
            memories.clear();
        }
        change(memories.entry(uid.to_owned()).or_default());
    }

    /// Records that another controller wrote a status. If it differs from ours, the next reconcile restores it and
    /// names that controller.
    pub fn disturbed<K: Object>(&self, key: &ObjectKey, object: &K, by: Option<&str>) {
        let uid = object.uid().unwrap_or_default();
        // Without a record, our own write may be under way, and the other one may have followed it.
        if let Some(written) = self.memory(&uid).status::<Value>() {
            if serde_json::to_value(object).is_ok_and(|live| live["status"] == written) {
                return;
            }
            let other = by.unwrap_or("somebody").to_owned();
            self.remember(&uid, |memory| (memory.status, memory.other) = (None, Some(other)));
        }
        self.disturbed.lock().insert(uid, key.clone());
    }

    /// The other controller that wrote the status, returned once.
    pub fn take_other_writer(&self, uid: &str) -> Option<String> {
        self.memories.lock().get_mut(uid)?.other.take()
    }

    /// Triggers reconciles of the resources whose status another controller wrote.
    pub fn wake_disturbed(&self) {
        let objects = std::mem::take(&mut *self.disturbed.lock());
        for uid in objects.keys() {
            // A write that was recorded since may have been overwritten, so the live status counts.
            if let Some(memory) = self.memories.lock().get_mut(uid) {
                memory.status = None;
            }
        }
        self.wake(objects.into_values());
    }

    /// Forgets a deleted resource that has a successor of the same name.
    pub fn forget_status(&self, uid: &str) {
        self.memories.lock().remove(uid);
        self.context.owners.remove(uid);
    }

    /// Forgets an object that is gone.
    pub fn forget(&self, object: &ObjectKey, uid: &str) {
        self.forget_status(uid);
        self.wake(self.index.neighbours(object));
        self.index.forget(object);
        let place = (object.kind, object.namespace.clone());
        let mut entered = self.entered.lock();
        if let Some(places) = entered.get_mut(&place) {
            places.notified.remove(&object.name);
            drop_unused(&mut entered, &place);
        }
        drop(entered);
        self.context.succeeded(&label(object));
        let labels = [object.kind, &object.namespace, &object.name];
        let _ = self.context.metrics.ready.remove_label_values(&labels);
        self.context.metrics.set_retained(labels, &[]);
    }

    /// Whether the rate limit allows a status write that changes only counters. Half of the burst is reserved for
    /// changes that an advisory announced.
    #[must_use]
    pub fn may_write_numbers(&self, notified: bool) -> bool {
        let mut bucket = self.numbers.lock();
        let (last, tokens) = &mut *bucket;
        let now = Instant::now();
        *tokens =
            (*tokens + now.duration_since(*last).as_secs_f64() * NUMBERS_PER_SECOND).min(NUMBERS_AT_ONCE);
        *last = now;
        let left = if notified { 0.0 } else { NUMBERS_AT_ONCE / 2.0 };
        if *tokens - 1.0 < left {
            return false;
        }
        *tokens -= 1.0;
        true
    }

    /// Reads the NatsCluster that a resource connects to, if there is one. Logs a failure.
    pub async fn cluster_of(&self, object: &ObjectKey) -> Option<NatsCluster> {
        let dependency = self.index.cluster_of(object)?;
        let (namespace, name) = dependency.as_cluster()?;
        let clusters: Api<NatsCluster> = Api::namespaced(self.context.client.clone(), namespace);
        clusters.get_opt(name).await.unwrap_or_else(|error| {
            tracing::warn!(object = label(object), error = describe(&error), "cannot read the NatsCluster");
            None
        })
    }

    /// Replaces a failure to reach JetStream with its cause, if the resource's NatsCluster has none.
    pub async fn explain(&self, object: &ObjectKey, problem: Problem) -> Problem {
        if !problem.is_unreachable()
            && !matches!(problem.reason(), Reason::NatsError | Reason::ClusterNotReady)
        {
            return problem;
        }
        // A linked cluster may use the JetStream of another.
        match self.cluster_of(object).await.filter(|it| it.jetstream().is_none() && !it.spec.is_linked()) {
            Some(cluster) => Problem::stalled(
                Reason::NotEnabled,
                format!("NatsCluster `{}` has no JetStream: set spec.jetstream there", cluster.name_any()),
            ),
            None => problem,
        }
    }

    /// Publishes an event, and logs a failure.
    pub async fn publish(&self, object: &ObjectReference, event: &Event) {
        crate::events::publish_as(&self.context, &self.recorder, object, event).await;
    }
}

/// An object for logs and for counting failures.
#[must_use]
pub fn label(object: &ObjectKey) -> String {
    format!("{} {}/{}", object.kind, object.namespace, object.name)
}

/// The part of the options that says how to connect.
fn digest(namespace: &str, options: &AssetOptions) -> [u8; 32] {
    let connection = AssetOptions {
        prevent_delete: false,
        prevent_update: false,
        deletion_policy: None,
        deletion_protection: Default::default(),
        adoption_policy: Default::default(),
        drift_policy: None,
        update_strategy: Default::default(),
        mode: Default::default(),
        ..options.clone()
    };
    let text = serde_json::to_vec(&(namespace, connection)).unwrap_or_default();
    Sha256::digest(text).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jetstream::asset::Target;

    fn state() -> Arc<State> {
        let read = crate::settings::parse(Vec::new(), |_| None);
        let Ok(crate::settings::Command::Run(settings)) = read else { panic!("settings") };
        let config = kube::Config::new("http://127.0.0.1:1".parse().unwrap());
        let metrics = crate::metrics::Metrics::new().unwrap();
        let context = Context::new(kube::Client::try_from(config).unwrap(), settings, metrics, None);
        State::new(Arc::new(context)).0
    }

    fn object(kind: &'static str, namespace: &str, name: usize) -> ObjectKey {
        ObjectKey { kind, namespace: namespace.to_owned(), name: name.to_string() }
    }

    #[tokio::test]
    async fn a_consumer_that_is_new_lets_the_streams_that_wait_go_first_and_once() {
        let state = state();
        let mut woken = state.register("Consumer", None);
        let consumer = |name| object("Consumer", "a", name);
        let stream = |name| state.enter(&object("Stream", "a", name), true);
        let mut places: Vec<_> =
            (0..RECONCILES_PER_NAMESPACE_MAX).map(|name| stream(name).unwrap()).collect();
        // No stream is waiting.
        assert!(state.enter(&consumer(0), true).is_some());
        assert!(stream(100).is_none() && stream(101).is_none());
        for name in [1, 2] {
            assert!(state.enter(&consumer(name), true).is_none());
        }
        assert!(state.enter(&consumer(3), false).is_some(), "one that is there already");
        assert!(state.enter(&object("Consumer", "b", 1), true).is_some(), "one of another namespace");
        assert!(state.enter(&consumer(1), true).is_some(), "one that comes again");
        assert!(woken.try_recv().is_err());
        places.pop();
        assert_eq!([woken.try_recv().unwrap(), woken.try_recv().unwrap()], [consumer(1), consumer(2)]);
        assert!(state.enter(&consumer(2), true).is_some());
        drop(places);
        assert!(woken.try_recv().is_err() && state.entered.lock().is_empty());
    }

    #[tokio::test]
    async fn a_namespace_has_so_many_passes_at_a_time() {
        let state = state();
        let mut woken = state.register("Stream", None);
        let of_a = |name| object("Stream", "a", name);
        let mut places: Vec<_> =
            (0..RECONCILES_PER_NAMESPACE_MAX).map(|name| state.enter(&of_a(name), true).unwrap()).collect();
        assert!(state.enter(&object("Stream", "b", 0), true).is_some());
        assert!(state.enter(&object("Consumer", "a", 0), true).is_some());
        let late = 100..100 + WOKEN_PER_PLACE + 1;
        for _ in 0..2 {
            for name in late.clone() {
                assert!(state.enter(&of_a(name), true).is_none());
            }
        }
        assert!(woken.try_recv().is_err());
        // The queue is ordered, has no duplicates, and triggers only a few at a time.
        places.pop();
        for name in late.clone().take(WOKEN_PER_PLACE) {
            assert_eq!(woken.try_recv().unwrap(), of_a(name));
        }
        assert!(woken.try_recv().is_err());
        places.push(state.enter(&of_a(late.start), true).unwrap());
        places.pop();
        assert_eq!(woken.try_recv().unwrap(), of_a(late.end - 1));
        drop(places);
        assert!(woken.try_recv().is_err() && state.entered.lock().is_empty());
    }

    #[tokio::test]
    async fn who_is_told_of_comes_before_those_in_line() {
        let state = state();
        let mut woken = state.register("Stream", None);
        let of_a = |name| object("Stream", "a", name);
        let session = Key::test(1);
        for name in [50, 51, 200] {
            let entry = super::super::index::Entry {
                session: Some(session),
                stream: name.to_string(),
                ..Default::default()
            };
            state.index.record(&of_a(name), entry);
        }
        let notify =
            |name: usize| state.notify(session, &Notification::Changed(Target::new(&name.to_string(), None)));
        let mut places: Vec<_> =
            (0..RECONCILES_PER_NAMESPACE_MAX).map(|name| state.enter(&of_a(name), true).unwrap()).collect();
        assert!(state.enter(&of_a(100), true).is_none() && state.enter(&of_a(50), true).is_none());
        notify(50);
        assert_eq!(woken.try_recv().unwrap(), of_a(50));
        let again = state.enter(&of_a(50), true).unwrap();
        assert!(again.is_notified());
        drop(again);
        // That reconcile did not finish, so the next one keeps the priority.
        let mut place = state.enter(&of_a(50), true).unwrap();
        place.mark_fetched();
        places.push(place);
        assert!(state.enter(&of_a(50), true).is_none(), "it was looked at");
        while places.len() < NOTIFIED_RECONCILES_MAX {
            notify(51);
            assert_eq!(woken.try_recv().unwrap(), of_a(51));
            places.push(state.enter(&of_a(51), true).unwrap());
        }
        notify(51);
        assert_eq!(woken.try_recv().unwrap(), of_a(51));
        assert!(state.enter(&of_a(51), true).is_none());
        places.pop();
        assert_eq!(woken.try_recv().unwrap(), of_a(51), "before those that came first");
        assert!(state.enter(&of_a(51), true).is_some());
        notify(200);
        state.forget(&of_a(200), "uid");
        while woken.try_recv().is_ok() {}
        // One of them is gone while a reconcile of it is under way.
        state.forget(&of_a(51), "uid");
        while places.pop().is_some() {
            while let Ok(object) = woken.try_recv() {
                assert_ne!(object, of_a(200), "it is gone");
            }
        }
        assert!(state.entered.lock().is_empty());
    }

    #[tokio::test]
    async fn numbers_that_a_server_tells_of_find_a_place_when_others_have_taken_theirs() {
        let state = state();
        let written = |notified| (0..100).filter(|_| state.may_write_numbers(notified)).count();
        assert_eq!([written(false), written(true), written(false)], [10, 10, 0]);
        // Announced changes may use the whole burst, but no more.
        state.numbers.lock().1 = NUMBERS_AT_ONCE * 5.0;
        assert_eq!([written(true), written(true)], [20, 0]);
    }

    #[test]
    fn options_that_only_say_what_to_do_share_a_connection() {
        let options = |text: &str| serde_json::from_str::<AssetOptions>(text).unwrap();
        let of = |text: &str| digest("ns", &options(text));
        assert_eq!(of("{}"), of(r#"{"preventDelete":true,"mode":"Observe","driftPolicy":"Report"}"#));
        for other in [
            r#"{"account":"a"}"#,
            r#"{"servers":["a"]}"#,
            r#"{"jsDomain":"d"}"#,
            r#"{"connectTimeout":"1s"}"#,
        ] {
            assert_ne!(of("{}"), of(other), "{other}");
        }
        assert_ne!(of("{}"), digest("other", &options("{}")));
    }
}
