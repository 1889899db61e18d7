//! Which objects depend on what: so that a change somewhere wakes those that it concerns, and no others.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use kube::ResourceExt;
use parking_lot::Mutex;

use super::asset::Target;
use crate::connection::dependency::Dependency;
use crate::connection::resolver::Key;

/// An object of one of the kinds.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ObjectKey {
    /// Its kind.
    pub kind: &'static str,
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
}

impl ObjectKey {
    pub(super) fn of(kind: &'static str, object: &impl ResourceExt) -> Self {
        Self { kind, namespace: object.namespace().unwrap_or_default(), name: object.name_any() }
    }
}

/// What an object was found to depend on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    /// The connection it uses, once there was one.
    pub session: Option<Key>,
    /// Stream that it manages, or whose consumer.
    pub stream: String,
    /// Consumer that it manages.
    pub consumer: Option<String>,
    /// Objects that its connection is made from.
    pub depends: Vec<Dependency>,
}

/// All entries, found from either side.
#[derive(Default)]
pub struct Index {
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    entries: HashMap<ObjectKey, Entry>,
    /// By the stream's name, on any connection.
    of_stream: HashMap<String, BTreeSet<ObjectKey>>,
    /// By the stream or consumer that they manage, also without a connection.
    of_target: HashMap<Target, BTreeSet<ObjectKey>>,
    of_session: HashMap<Key, BTreeSet<ObjectKey>>,
    of_dependency: HashMap<Dependency, BTreeSet<ObjectKey>>,
    #[cfg(test)]
    visits: std::cell::Cell<usize>,
}

impl Entry {
    fn target(&self) -> Target {
        Target::new(&self.stream, self.consumer.as_deref())
    }
}

fn take_out<K: std::hash::Hash + Eq>(map: &mut HashMap<K, BTreeSet<ObjectKey>>, key: &K, object: &ObjectKey) {
    if let Some(set) = map.get_mut(key) {
        set.remove(object);
        if set.is_empty() {
            map.remove(key);
        }
    }
}

impl Inner {
    /// The objects of a set whose entries are `wanted`.
    fn select(
        &self,
        objects: Option<&BTreeSet<ObjectKey>>,
        wanted: impl Fn(&Entry) -> bool,
    ) -> Vec<ObjectKey> {
        #[cfg(test)]
        self.visits.update(|visits| visits + objects.map_or(0, BTreeSet::len));
        objects
            .into_iter()
            .flatten()
            .filter(|it| self.entries.get(*it).is_some_and(&wanted))
            .cloned()
            .collect()
    }

    fn forget(&mut self, object: &ObjectKey) {
        let Some(entry) = self.entries.remove(object) else { return };
        take_out(&mut self.of_target, &entry.target(), object);
        if let Some(session) = entry.session {
            take_out(&mut self.of_session, &session, object);
            take_out(&mut self.of_stream, &entry.stream, object);
        }
        for dependency in &entry.depends {
            take_out(&mut self.of_dependency, dependency, object);
        }
    }
}

impl Index {
    /// Replaces what is known about an object.
    pub fn record(&self, object: &ObjectKey, entry: Entry) {
        let mut inner = self.inner.lock();
        if inner.entries.get(object) == Some(&entry) {
            return;
        }
        inner.forget(object);
        inner.of_target.entry(entry.target()).or_default().insert(object.clone());
        if let Some(session) = entry.session {
            inner.of_session.entry(session).or_default().insert(object.clone());
            inner.of_stream.entry(entry.stream.clone()).or_default().insert(object.clone());
        }
        for dependency in &entry.depends {
            inner.of_dependency.entry(dependency.clone()).or_default().insert(object.clone());
        }
        inner.entries.insert(object.clone(), entry);
    }

    /// The other objects that the end of this one may concern: those that declare the same names, and those that manage
    /// its stream. Different connections may lead to one account.
    #[must_use]
    pub fn neighbours(&self, object: &ObjectKey) -> Vec<ObjectKey> {
        let inner = self.inner.lock();
        let Some(own) = inner.entries.get(object).filter(|own| !own.stream.is_empty()) else {
            return Vec::new();
        };
        let targets = std::iter::once(own.target())
            .chain(own.consumer.as_ref().map(|_| Target::new(&own.stream, None)));
        let others =
            targets.flat_map(|target| inner.select(inner.of_target.get(&target), |it| it.session.is_some()));
        others.filter(|other| other != object).collect()
    }

    /// Drops an object that is gone.
    pub fn forget(&self, object: &ObjectKey) {
        self.inner.lock().forget(object);
    }

    /// The connection that an object used last.
    #[must_use]
    pub fn session_of(&self, object: &ObjectKey) -> Option<Key> {
        self.inner.lock().entries.get(object)?.session
    }

    /// The NatsCluster that an object's connection is resolved from.
    #[must_use]
    pub fn cluster_of(&self, object: &ObjectKey) -> Option<Dependency> {
        self.inner.lock().entries.get(object)?.depends.iter().find(|it| it.as_cluster().is_some()).cloned()
    }

    /// Whom a change of a stream or consumer concerns: who manages it, and of a stream who manages its consumers.
    #[must_use]
    pub fn of(&self, session: Key, target: &Target) -> Vec<ObjectKey> {
        let inner = self.inner.lock();
        let objects = match &target.consumer {
            None => inner.of_stream.get(&target.stream),
            Some(_) => inner.of_target.get(target),
        };
        inner.select(objects, |entry| entry.session == Some(session))
    }

    /// Objects that manage a stream itself.
    #[must_use]
    pub fn managers_of(&self, session: Key, stream: &str) -> Vec<ObjectKey> {
        let inner = self.inner.lock();
        inner.select(inner.of_target.get(&Target::new(stream, None)), |entry| entry.session == Some(session))
    }

    /// Whether a resource manages the stream of a consumer's resource. It may not have connected to their NatsCluster yet.
    #[must_use]
    pub fn has_managed_stream(&self, consumer: &ObjectKey) -> bool {
        let cluster = self.cluster_of(consumer);
        let inner = self.inner.lock();
        let Some(own) = inner.entries.get(consumer) else { return false };
        let has_same_servers = |other: &Entry| {
            own.session.is_some() && other.session == own.session
                || cluster.as_ref().is_some_and(|cluster| other.depends.contains(cluster))
        };
        !inner.select(inner.of_target.get(&Target::new(&own.stream, None)), has_same_servers).is_empty()
    }

    /// Objects that manage consumers of a stream.
    #[must_use]
    pub fn consumers_of(&self, session: Key, stream: &str) -> Vec<ObjectKey> {
        let inner = self.inner.lock();
        inner.select(inner.of_stream.get(stream), |entry| {
            entry.session == Some(session) && entry.consumer.is_some()
        })
    }

    /// Objects that use a connection.
    #[must_use]
    pub fn of_session(&self, session: Key) -> Vec<ObjectKey> {
        self.inner.lock().of_session.get(&session).into_iter().flatten().cloned().collect()
    }

    /// Their number.
    #[must_use]
    pub fn count_of_session(&self, session: Key) -> usize {
        self.inner.lock().of_session.get(&session).map_or(0, BTreeSet::len)
    }

    /// Streams that objects of a connection manage, and consumers of each.
    #[must_use]
    pub fn assets(&self, session: Key) -> BTreeMap<String, BTreeSet<String>> {
        let inner = self.inner.lock();
        let mut streams: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for object in inner.of_session.get(&session).into_iter().flatten() {
            let Some(entry) = inner.entries.get(object).filter(|entry| !entry.stream.is_empty()) else {
                continue;
            };
            streams.entry(entry.stream.clone()).or_default().extend(entry.consumer.clone());
        }
        streams
    }

    /// Objects whose connection is made from something.
    #[must_use]
    pub fn of_dependency(&self, dependency: &Dependency) -> Vec<ObjectKey> {
        self.inner.lock().of_dependency.get(dependency).into_iter().flatten().cloned().collect()
    }

    /// Whether an object is known.
    #[must_use]
    pub fn knows(&self, object: &ObjectKey) -> bool {
        self.inner.lock().entries.contains_key(object)
    }

    /// Objects known.
    #[must_use]
    pub fn len(&self) -> usize {
        self.inner.lock().entries.len()
    }

    /// Whether nothing is known.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(kind: &'static str, name: &str) -> ObjectKey {
        ObjectKey { kind, namespace: "ns".to_owned(), name: name.to_owned() }
    }

    #[test]
    fn changes_wake_those_that_they_concern() {
        let index = Index::default();
        let (key, other) = (Key::test(1), Key::test(2));
        let entry = |session, stream: &str, consumer: Option<&str>| Entry {
            session: Some(session),
            stream: stream.to_owned(),
            consumer: consumer.map(str::to_owned),
            depends: vec![Dependency::secret("ns", "s")],
        };
        let (stream, consumer, elsewhere) =
            (object("Stream", "a"), object("Consumer", "c"), object("Stream", "b"));
        index.record(&stream, entry(key, "S", None));
        index.record(&consumer, entry(key, "S", Some("C")));
        index.record(&elsewhere, entry(other, "S", None));
        assert_eq!(index.of(key, &Target::new("S", None)).len(), 2);
        assert_eq!(index.of(key, &Target::new("S", Some("C"))), std::slice::from_ref(&consumer));
        assert!(index.of(key, &Target::new("S", Some("D"))).is_empty());
        assert_eq!(index.managers_of(key, "S"), std::slice::from_ref(&stream));
        assert_eq!(index.consumers_of(key, "S"), std::slice::from_ref(&consumer));
        assert_eq!(index.neighbours(&consumer), [stream.clone(), elsewhere.clone()]);
        assert_eq!(index.neighbours(&stream), std::slice::from_ref(&elsewhere));
        assert!(index.consumers_of(other, "S").is_empty());
        assert_eq!(index.of_session(other), std::slice::from_ref(&elsewhere));
        assert_eq!(index.of_dependency(&Dependency::secret("ns", "s")).len(), 3);
        assert_eq!(index.assets(key), [("S".to_owned(), ["C".to_owned()].into())].into());
        assert_eq!(index.assets(other), [("S".to_owned(), BTreeSet::new())].into());

        // What was known before is forgotten.
        index.record(&stream, Entry { depends: Vec::new(), ..entry(other, "T", None) });
        assert_eq!(index.of(key, &Target::new("S", None)), std::slice::from_ref(&consumer));
        assert_eq!(index.session_of(&stream), Some(other));
        for gone in [&stream, &consumer, &elsewhere] {
            index.forget(gone);
        }
        assert!(index.is_empty());
        assert!(index.inner.lock().of_stream.is_empty() && index.inner.lock().of_dependency.is_empty());
        assert!(index.inner.lock().of_session.is_empty() && index.inner.lock().of_target.is_empty());
    }

    #[test]
    fn a_lookup_for_one_consumer_visits_none_of_the_others() {
        let visits = |consumers: usize| {
            let (index, key, depends) =
                (Index::default(), Key::test(1), vec![Dependency::cluster("ns", "demo")]);
            let unconnected = Entry { stream: "S".to_owned(), depends, ..Entry::default() };
            for name in (0..consumers).map(|number| number.to_string()) {
                let entry = Entry { session: Some(key), consumer: Some(name.clone()), ..unconnected.clone() };
                index.record(&object("Consumer", &name), entry);
            }
            let (own, stream) = (object("Consumer", "0"), object("Stream", "s"));
            index.record(&stream, Entry { depends: Vec::new(), ..unconnected.clone() });
            assert!(!index.has_managed_stream(&own));
            index.record(&stream, unconnected);
            assert!(index.has_managed_stream(&own));
            assert_eq!(index.of(key, &Target::new("S", Some("0"))), std::slice::from_ref(&own));
            assert!(index.managers_of(key, "S").is_empty() && index.neighbours(&own).is_empty());
            index.inner.lock().visits.get()
        };
        assert_eq!(visits(10), visits(100));
    }
}
