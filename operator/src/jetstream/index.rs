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
    of_session: HashMap<Key, BTreeSet<ObjectKey>>,
    of_dependency: HashMap<Dependency, BTreeSet<ObjectKey>>,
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
    fn forget(&mut self, object: &ObjectKey) {
        let Some(entry) = self.entries.remove(object) else { return };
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
        let is_concerned = |other: &&ObjectKey| {
            *other != object
                && inner
                    .entries
                    .get(*other)
                    .is_some_and(|it| it.consumer.is_none() || it.consumer == own.consumer)
        };
        inner.of_stream.get(&own.stream).into_iter().flatten().filter(is_concerned).cloned().collect()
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
        match &target.consumer {
            None => self.of_stream(session, &target.stream, |_| true),
            Some(wanted) => self.of_stream(session, &target.stream, |name| name == Some(wanted)),
        }
    }

    /// Objects that manage a stream itself.
    #[must_use]
    pub fn managers_of(&self, session: Key, stream: &str) -> Vec<ObjectKey> {
        self.of_stream(session, stream, |consumer| consumer.is_none())
    }

    /// Whether a resource manages the stream of a consumer's resource. It may not have connected to their NatsCluster yet.
    #[must_use]
    pub fn has_managed_stream(&self, consumer: &ObjectKey) -> bool {
        let cluster = self.cluster_of(consumer);
        let inner = self.inner.lock();
        let Some(own) = inner.entries.get(consumer) else { return false };
        let of_session = own.session.and_then(|session| inner.of_session.get(&session));
        let of_cluster = cluster.and_then(|cluster| inner.of_dependency.get(&cluster));
        let mut others =
            of_session.into_iter().chain(of_cluster).flatten().filter_map(|it| inner.entries.get(it));
        others.any(|other| other.consumer.is_none() && other.stream == own.stream)
    }

    /// Objects that manage consumers of a stream.
    #[must_use]
    pub fn consumers_of(&self, session: Key, stream: &str) -> Vec<ObjectKey> {
        self.of_stream(session, stream, |consumer| consumer.is_some())
    }

    /// Objects that manage a stream or its consumers, by what of it they manage.
    fn of_stream(
        &self,
        session: Key,
        stream: &str,
        wanted: impl Fn(Option<&String>) -> bool,
    ) -> Vec<ObjectKey> {
        let inner = self.inner.lock();
        let objects = inner.of_stream.get(stream).into_iter().flatten();
        let is_wanted = |object: &&ObjectKey| {
            inner
                .entries
                .get(*object)
                .is_some_and(|entry| entry.session == Some(session) && wanted(entry.consumer.as_ref()))
        };
        objects.filter(is_wanted).cloned().collect()
    }

    /// Objects that use a connection.
    #[must_use]
    pub fn of_session(&self, session: Key) -> Vec<ObjectKey> {
        self.inner.lock().of_session.get(&session).into_iter().flatten().cloned().collect()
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
        assert!(index.inner.lock().of_session.is_empty());
    }
}
