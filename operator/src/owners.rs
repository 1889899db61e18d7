//! The resources that owner marks name: whether they exist, and when to look for data that has outlived one.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::{Duration, Instant};

use crd::jetstream::metadata::OWNER;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind};
use kube::{Api, Client, ResourceExt};
use parking_lot::Mutex;

use crate::kubernetes::is_object_name;

const KINDS: [&str; 4] = ["Stream", "Consumer", "KeyValue", "ObjectStore"];
/// The interval of surveys while they find nothing. A restore can bring retained data back.
const IDLE_INTERVAL: Duration = Duration::from_mins(10);
/// The interval of surveys while they find something, whose counts then change.
const REFRESH_INTERVAL: Duration = Duration::from_secs(20);
/// The most recorded surveys, which are cleared when full.
const SURVEYS_MAX: usize = 100_000;

/// An object that a mark names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner<'a> {
    /// Its namespace.
    pub namespace: &'a str,
    /// Its kind.
    pub kind: &'a str,
    /// Its name.
    pub name: &'a str,
    /// Its uid.
    pub uid: &'a str,
}

/// What has become of an owner.
pub enum Holder {
    /// It no longer decides about the data.
    Gone,
    /// The operator may not read it, or does not know its kind.
    Unknown,
    /// It exists, with this kind.
    Present(&'static str, Box<DynamicObject>),
}

impl<'a> Owner<'a> {
    /// The object that the metadata's mark names, if that is in the Kubernetes cluster `here`.
    #[must_use]
    pub fn of(here: &str, metadata: &'a BTreeMap<String, String>) -> Option<Self> {
        let parts: Vec<&str> = metadata.get(OWNER)?.splitn(5, '/').collect();
        let [cluster, namespace, kind, name, uid] = parts[..] else { return None };
        let is_here = cluster == here && is_object_name(namespace) && is_object_name(name);
        is_here.then_some(Self { namespace, kind, name, uid })
    }

    /// Asks the API server. The uid must match, so a forged mark reveals nothing about other namespaces.
    ///
    /// # Errors
    /// If the API server does not answer.
    pub async fn find(self, client: &Client) -> kube::Result<Holder> {
        let Some(kind) = KINDS.into_iter().find(|kind| *kind == self.kind) else {
            return Ok(Holder::Unknown);
        };
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(crd::jetstream::GROUP, "v1beta2", kind));
        // Another controller's finalizer may keep a resource for longer.
        let decides = |live: &DynamicObject| {
            let is_held = live.finalizers().iter().any(|own| own.ends_with(".nats.io/finalizer"));
            live.uid().as_deref() == Some(self.uid) && (live.metadata.deletion_timestamp.is_none() || is_held)
        };
        match Api::namespaced_with(client.clone(), self.namespace, &resource).get_opt(self.name).await {
            Err(kube::Error::Api(status)) if status.code == 403 => Ok(Holder::Unknown),
            live => Ok(live?.filter(decides).map_or(Holder::Gone, |it| Holder::Present(kind, Box::new(it)))),
        }
    }
}

/// Shared by all controllers.
#[derive(Default)]
pub struct Owners(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    uids: HashSet<String>,
    /// Counts deletions and adoptions.
    changes: u64,
    /// By the uid of the reporting resource: when its last survey began, `changes` then, and its `count`.
    surveys: HashMap<String, (Instant, u64, i64)>,
}

impl Owners {
    /// Records a resource that exists.
    pub fn add(&self, uid: &str) {
        self.0.lock().uids.insert(uid.to_owned());
    }

    /// Drops a resource that is gone.
    pub fn remove(&self, uid: &str) {
        let mut inner = self.0.lock();
        inner.changes += u64::from(inner.uids.remove(uid));
        inner.surveys.remove(uid);
    }

    /// Whether a watch has shown the resource. One that it has not may exist too.
    #[must_use]
    pub fn contains(&self, uid: &str) -> bool {
        self.0.lock().uids.contains(uid)
    }

    /// Makes every survey due, after an adoption.
    pub fn note_change(&self) {
        self.0.lock().changes += 1;
    }

    /// Whether the resource `uid` is due to look through its `count` streams or consumers, which then counts as done.
    #[must_use]
    pub fn begin_survey(&self, uid: &str, count: i64, has_retained: bool) -> bool {
        let mut inner = self.0.lock();
        let (interval, changes) =
            (if has_retained { REFRESH_INTERVAL } else { IDLE_INTERVAL }, inner.changes);
        let is_due = inner.surveys.get(uid).is_none_or(|(began, seen, last_count)| {
            *seen != changes || began.elapsed() > interval || has_retained && *last_count != count
        });
        if inner.surveys.len() >= SURVEYS_MAX {
            inner.surveys.clear();
        }
        inner.surveys.extend(is_due.then(|| (uid.to_owned(), (Instant::now(), changes, count))));
        is_due
    }

    /// Makes a survey that has failed due again.
    pub fn repeat_survey(&self, uid: &str) {
        self.0.lock().surveys.remove(uid);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_that_come_and_go_cause_no_survey_unless_something_is_retained() {
        let owners = Owners::default();
        owners.add("consumer");
        let is_due = |count, has_retained| owners.begin_survey("stream", count, has_retained);
        assert!(is_due(1, false));
        assert_eq!([is_due(2, false), is_due(1, true), is_due(2, true)], [false, false, true]);
        owners.remove("consumer");
        assert!(is_due(1, false));
    }
}
