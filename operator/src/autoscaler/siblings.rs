//! The NatsAutoscalers that the controller's watch has shown, by target.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::{Duration, Instant};

use crd::NatsAutoscaler;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use kube::core::DeserializeGuard;
use kube::runtime::watcher::Event;

/// A target's namespace, API group, kind and name.
type Target = [String; 4];
/// The creation time and uid. Of two autoscalers for one target, the older one scales it.
type Rank = (Option<Timestamp>, String);

/// The autoscalers that can be decoded.
#[derive(Default)]
pub struct Siblings {
    by_uid: HashMap<String, Entry>,
    /// Their names.
    by_target: HashMap<Target, BTreeMap<Rank, String>>,
    /// The uids that the watch has yet to show again after its restart.
    unlisted: HashSet<String>,
}

struct Entry {
    place: (Target, Rank),
    generation: Option<i64>,
    /// When the watch first showed that generation.
    shown: Instant,
}

fn place(object: &NatsAutoscaler) -> (Target, Rank) {
    let (target, namespace) = (&object.spec.scale_target_ref, object.namespace().unwrap_or_default());
    (
        [namespace, target.group().to_owned(), target.kind.clone(), target.name.clone()],
        (object.creation_timestamp().map(|time| time.0), object.uid().unwrap_or_default()),
    )
}

impl Siblings {
    /// Applies an event of the watch, and returns the uids that are gone.
    pub fn update(&mut self, event: &Event<DeserializeGuard<NatsAutoscaler>>) -> Vec<String> {
        let mut gone = Vec::new();
        match event {
            Event::Apply(DeserializeGuard(Ok(object))) | Event::InitApply(DeserializeGuard(Ok(object))) => {
                self.add(object);
            }
            Event::Apply(object) | Event::InitApply(object) | Event::Delete(object) => {
                gone.extend(object.uid())
            }
            Event::Init => self.unlisted = self.by_uid.keys().cloned().collect(),
            Event::InitDone => gone.extend(self.unlisted.drain()),
        }
        gone.iter().for_each(|uid| self.remove(uid));
        gone
    }

    fn add(&mut self, object: &NatsAutoscaler) {
        let ((target, rank), generation) = (place(object), object.metadata.generation);
        let uid = rank.1.clone();
        self.unlisted.remove(&uid);
        if self.by_uid.get(&uid).is_none_or(|known| known.generation != generation) {
            self.remove(&uid);
            self.by_target.entry(target.clone()).or_default().insert(rank.clone(), object.name_any());
            self.by_uid.insert(uid, Entry { place: (target, rank), generation, shown: Instant::now() });
        }
    }

    fn remove(&mut self, uid: &str) {
        let Some(Entry { place: (target, rank), .. }) = self.by_uid.remove(uid) else { return };
        if let Some(names) = self.by_target.get_mut(&target) {
            names.remove(&rank);
            if names.is_empty() {
                self.by_target.remove(&target);
            }
        }
    }

    /// The name of the oldest autoscaler of the same target, unless that is `own`.
    #[must_use]
    pub fn older(&self, own: &NatsAutoscaler) -> Option<&str> {
        let (target, rank) = place(own);
        self.by_target.get(&target)?.range(..rank).next().map(|(_, name)| name.as_str())
    }

    /// The time for which this spec has been known.
    #[must_use]
    pub fn spec_age(&self, own: &NatsAutoscaler) -> Duration {
        let known = own.metadata.uid.as_ref().and_then(|uid| self.by_uid.get(uid));
        let same = known.filter(|known| known.generation == own.metadata.generation);
        same.map_or(Duration::ZERO, |known| known.shown.elapsed())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn object(uid: &str, day: u8, target: &str, generation: i64) -> NatsAutoscaler {
        let created = format!("2026-12-0{day}T00:00:00Z");
        serde_json::from_value(json!({
            "apiVersion": "myelin.dev/v1alpha1", "kind": "NatsAutoscaler",
            "metadata": {"name": uid, "creationTimestamp": created, "uid": uid, "generation": generation},
            "spec": {"scaleTargetRef": {"kind": "Deployment", "name": target}, "maxReplicas": 1, "sources": []},
        }))
        .unwrap()
    }

    fn guarded(object: &NatsAutoscaler) -> DeserializeGuard<NatsAutoscaler> {
        DeserializeGuard(Ok(object.clone()))
    }

    #[test]
    fn the_oldest_one_of_a_target_scales_until_it_is_gone_or_has_another_target() {
        let all =
            [object("a", 2, "w", 1), object("b", 1, "w", 1), object("c", 1, "w", 1), object("d", 3, "x", 1)];
        let mut siblings = Siblings::default();
        for object in &all {
            assert!(siblings.update(&Event::Apply(guarded(object))).is_empty());
        }
        assert_eq!(all.each_ref().map(|own| siblings.older(own)), [Some("b"), None, Some("b"), None]);
        let mut elsewhere = all[0].clone();
        elsewhere.metadata.namespace = Some("other".to_owned());
        assert_eq!(siblings.older(&elsewhere), None);

        let moved = object("b", 1, "x", 2);
        assert_eq!(siblings.spec_age(&moved), Duration::ZERO);
        siblings.update(&Event::Apply(guarded(&moved)));
        assert_eq!(all.each_ref().map(|own| siblings.older(own)), [Some("c"), None, None, Some("b")]);
        assert_eq!(siblings.update(&Event::Delete(guarded(&moved))), ["b"]);

        // The watch has missed the deletion of `c`.
        for event in [Event::Init, Event::InitApply(guarded(&all[0])), Event::InitApply(guarded(&all[3]))] {
            assert!(siblings.update(&event).is_empty());
        }
        assert_eq!(siblings.update(&Event::InitDone), ["c"]);
        assert_eq!((siblings.older(&all[0]), siblings.older(&all[3])), (None, None));
        assert_eq!((siblings.by_uid.len(), siblings.by_target.len()), (2, 2));
    }
}
