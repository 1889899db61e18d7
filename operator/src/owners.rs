//! The resources that owner marks name: which of them the watches have shown, and when to look for data that has outlived one.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::{Duration, Instant};

use crd::jetstream::metadata::OWNER;
use parking_lot::Mutex;

use crate::kubernetes::is_object_name;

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

impl<'a> Owner<'a> {
    /// The object that the metadata's mark names, if that is in the Kubernetes cluster `here`.
    #[must_use]
    pub fn of(here: &str, metadata: &'a BTreeMap<String, String>) -> Option<Self> {
        let parts: Vec<&str> = metadata.get(OWNER)?.splitn(5, '/').collect();
        let [cluster, namespace, kind, name, uid] = parts[..] else { return None };
        let is_here = cluster == here && is_object_name(namespace) && is_object_name(name);
        is_here.then_some(Self { namespace, kind, name, uid })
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
    /// The last survey of each reporting resource, by its uid.
    surveys: HashMap<String, Survey>,
}

/// The state of things when a survey began.
#[derive(Clone, Copy)]
pub struct Survey {
    began: Instant,
    changes: u64,
    count: i64,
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

    /// `None` unless the resource `uid` should look through its `count` streams or consumers again.
    #[must_use]
    pub fn begin_survey(&self, uid: &str, count: i64, has_retained: bool) -> Option<Survey> {
        let inner = self.0.lock();
        let interval = if has_retained { REFRESH_INTERVAL } else { IDLE_INTERVAL };
        let is_due = inner.surveys.get(uid).is_none_or(|last| {
            last.changes != inner.changes
                || last.began.elapsed() > interval
                || has_retained && last.count != count
        });
        is_due.then(|| Survey { began: Instant::now(), changes: inner.changes, count })
    }

    /// Records a survey that need not be repeated.
    pub fn end_survey(&self, uid: String, survey: Survey) {
        let mut inner = self.0.lock();
        if inner.surveys.len() >= SURVEYS_MAX {
            inner.surveys.clear();
        }
        inner.surveys.insert(uid, survey);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_that_come_and_go_cause_no_survey_unless_something_is_retained() {
        let owners = Owners::default();
        owners.add("consumer");
        owners.end_survey("stream".to_owned(), owners.begin_survey("stream", 1, false).unwrap());
        let is_due = |count, has_retained| owners.begin_survey("stream", count, has_retained).is_some();
        assert_eq!([is_due(2, false), is_due(1, true), is_due(2, true)], [false, false, true]);
        owners.remove("consumer");
        assert!(is_due(1, false));
    }
}
