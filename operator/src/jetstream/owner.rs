//! Which object manages a stream or consumer: a mark in its metadata.

use std::collections::BTreeMap;
use std::fmt;

use crd::jetstream::metadata::OWNER;

use crate::owners::Owner;

/// The mark of an object. It names the Kubernetes cluster, so that two clusters that manage one NATS system do not undo each
/// other's work, and the kind, because a Stream and a KeyValue of one name may ask for the same stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mark {
    /// Identity of the Kubernetes cluster.
    pub cluster: String,
    /// Namespace of the object.
    pub namespace: String,
    /// Its kind.
    pub kind: &'static str,
    /// Its name.
    pub name: String,
    /// Its uid.
    pub uid: String,
}

impl fmt::Display for Mark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}/{}/{}", self.cluster, self.namespace, self.kind, self.name, self.uid)
    }
}

/// Who manages what is there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ownership {
    /// Nobody that we know.
    Unmarked,
    /// This object.
    Ours,
    /// An object of the same kind and name that is gone.
    Former,
    /// Another object; its namespace and name only when it is in this namespace, else a word.
    Other(String),
    /// An object of another Kubernetes cluster, with the identity of that.
    Elsewhere(String),
}

impl Mark {
    /// Another object of this Kubernetes cluster whose mark the metadata has.
    #[must_use]
    pub fn other_here<'a>(&self, metadata: &'a BTreeMap<String, String>) -> Option<Owner<'a>> {
        let Ownership::Other(_) = self.ownership(metadata) else { return None };
        Owner::of(&self.cluster, metadata)
    }

    /// Reads who manages something from its metadata.
    #[must_use]
    pub fn ownership(&self, metadata: &BTreeMap<String, String>) -> Ownership {
        let Some(text) = metadata.get(OWNER) else { return Ownership::Unmarked };
        if *text == self.to_string() {
            return Ownership::Ours;
        }
        let parts: Vec<&str> = text.splitn(5, '/').collect();
        let [cluster, namespace, kind, name, _] = parts[..] else {
            return Ownership::Other("an unknown owner".to_owned());
        };
        if cluster != self.cluster {
            return Ownership::Elsewhere(cluster.chars().filter(|c| !c.is_control()).take(64).collect());
        }
        if namespace != self.namespace {
            return Ownership::Other("a resource in another namespace".to_owned());
        }
        if (kind, name) == (self.kind, self.name.as_str()) {
            return Ownership::Former;
        }
        let shown: String =
            format!("{kind} `{name}`").chars().filter(|c| !c.is_control()).take(300).collect();
        Ownership::Other(shown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark(cluster: &str, namespace: &str, kind: &'static str, name: &str, uid: &str) -> Mark {
        let owned = str::to_owned;
        Mark {
            cluster: owned(cluster),
            namespace: owned(namespace),
            kind,
            name: owned(name),
            uid: owned(uid),
        }
    }

    #[test]
    fn the_mark_says_who_manages_it() {
        let own = mark("c", "ns", "Stream", "a", "u1");
        let ownership = |text: String| own.ownership(&BTreeMap::from([(OWNER.to_owned(), text)]));
        assert_eq!(own.ownership(&BTreeMap::new()), Ownership::Unmarked);
        assert_eq!(ownership(own.to_string()), Ownership::Ours);
        assert_eq!(ownership(mark("c", "ns", "Stream", "a", "u2").to_string()), Ownership::Former);
        assert_eq!(
            ownership(mark("c", "ns", "Stream", "b", "u1").to_string()),
            Ownership::Other("Stream `b`".to_owned())
        );
        assert_eq!(
            ownership(mark("c", "ns", "KeyValue", "a", "u2").to_string()),
            Ownership::Other("KeyValue `a`".to_owned())
        );
        // Names of other namespaces are nobody's business here.
        let far = ownership(mark("c", "secret-ns", "Stream", "a", "u1").to_string());
        assert!(matches!(&far, Ownership::Other(text) if !text.contains("secret-ns")), "{far:?}");
        let elsewhere = ownership(mark("d", "ns", "Stream", "a", "u1").to_string());
        assert_eq!(elsewhere, Ownership::Elsewhere("d".to_owned()));
        assert!(matches!(ownership("by hand".to_owned()), Ownership::Other(_)));
    }

    #[test]
    fn the_owner_can_be_looked_for_where_a_mark_of_this_cluster_names_one() {
        let own = mark("c", "ns", "Stream", "a", "u1");
        let other = |text: String| {
            let metadata = BTreeMap::from([(OWNER.to_owned(), text)]);
            own.other_here(&metadata).map(|owner| format!("{owner:?}"))
        };
        let found = other(mark("c", "far", "KeyValue", "b.c", "u2").to_string()).unwrap();
        for part in ["far", "KeyValue", "b.c", "u2"] {
            assert!(found.contains(part), "{found}");
        }
        for nobody in [
            own.to_string(),
            mark("c", "ns", "Stream", "a", "u2").to_string(),
            mark("d", "far", "Stream", "b", "u2").to_string(),
            // A server may write anything.
            mark("c", "..", "Stream", "b", "u2").to_string(),
            mark("c", "far", "Stream", "b?x=y", "u2").to_string(),
            mark("c", "far", "Stream", "", "u2").to_string(),
            "c/far/Stream/b".to_owned(),
        ] {
            assert_eq!(other(nobody.clone()), None, "{nobody}");
        }
    }
}
