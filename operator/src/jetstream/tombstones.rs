//! Tombstones, which let a deployment tool's resource go at once while its data waits for a successor.
//!
//! A tombstone is a copy of a deleted resource, under another name and without the tool's labels. It is deleted as soon as it is
//! created, so it is an ordinary resource with a finalizer: it survives a restart of the operator, reports why it waits, and can be
//! patched to keep the data. It acts under the owner mark of its origin.

use std::collections::{HashMap, HashSet};

use crd::annotation::{CONTROLLER_CLASS, TOMBSTONE_OF};
use crd::jetstream::FIELD_MANAGER;
use kube::api::{ApiResource, DynamicObject};
use kube::{Api, ResourceExt};
use parking_lot::Mutex;
use serde_json::json;

use super::asset::{Asset, Target};
use super::desired::Desired;
use super::index::ObjectKey;
use crate::context::Context;
use crate::error::Error;
use crate::kubernetes::renames;

const SUFFIX: &str = ".deleted";
/// The longest name of a Kubernetes object.
const NAME_LENGTH_MAX: usize = 253;

/// The resource for which a tombstone stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Origin<'a> {
    pub(super) name: &'a str,
    pub(super) uid: &'a str,
}

/// The name of a resource's tombstone.
pub(super) fn name_for(origin: &str) -> String {
    match origin.len() + SUFFIX.len() <= NAME_LENGTH_MAX {
        true => format!("{origin}{SUFFIX}"),
        false => crate::digest::hash(&[origin]) + SUFFIX,
    }
}

/// `None` unless the object is a tombstone. A copy of one under another name is an ordinary resource.
pub(super) fn origin(object: &impl ResourceExt) -> Option<Origin<'_>> {
    let (name, uid) = object.annotations().get(TOMBSTONE_OF)?.split_once('/')?;
    (object.name_any() == name_for(name)).then_some(Origin { name, uid })
}

/// Creates the tombstone of a deleted resource, or completes an earlier attempt. Returns false if the API server refuses, as in a
/// terminating namespace, or if the name is in use. The resource then has to wait itself.
///
/// # Errors
/// If the API server does not answer, or a test stops the operator.
pub(super) async fn create<K: Asset>(
    context: &Context,
    object: &K,
    status: &K::Status,
) -> Result<bool, Error> {
    match try_create(context, object, status).await {
        Err(Error::Kube(kube::Error::Api(refusal))) if is_lasting(refusal.code) => {
            let (namespace, name) = (object.namespace(), object.name_any());
            tracing::warn!(
                kind = K::KIND,
                namespace,
                name,
                error = refusal.message,
                "cannot create a tombstone"
            );
            Ok(false)
        }
        result => result,
    }
}

async fn try_create<K: Asset>(context: &Context, object: &K, status: &K::Status) -> Result<bool, Error> {
    let (key, uid) = (ObjectKey::of(object), object.uid().unwrap_or_default());
    let (writer, name) = (&context.writer, name_for(&key.name));
    // The stored spec is copied, because a serialized one has fields that its author did not set.
    let resource = ApiResource::erase::<K>(&());
    let stored = Api::<DynamicObject>::namespaced_with(context.client.clone(), &key.namespace, &resource);
    let Some(stored) = stored.get_opt(&key.name).await?.filter(|own| own.uid() == object.uid()) else {
        return Ok(true);
    };
    let mut copy = DynamicObject::new(&name, &resource).data(json!({ "spec": stored.data["spec"] }));
    copy.finalizers_mut().push(K::FINALIZER.to_owned());
    copy.annotations_mut().insert(TOMBSTONE_OF.to_owned(), format!("{}/{uid}", key.name));
    let is_copied = |key: &str| key == CONTROLLER_CLASS || renames::WAVE_KEYS.contains(&key);
    copy.annotations_mut().extend(stored.annotations().clone().into_iter().filter(|(key, _)| is_copied(key)));
    let tombstone = writer.get_or_create::<K>(&key.namespace, &copy).await?;
    if origin(&tombstone).is_none_or(|own| own.uid != uid) || !has_finalizer(&tombstone) {
        return Ok(false);
    }
    if tombstone.meta().deletion_timestamp.is_none() {
        writer.status_of(&tombstone, FIELD_MANAGER, status).await?;
        let deleted = writer.delete_exactly(&tombstone).await;
        if matches!(&deleted, Err(Error::Kube(kube::Error::Api(refusal))) if is_lasting(refusal.code)) {
            // Otherwise it would delete the data whenever somebody removes it.
            writer.merge::<K>(&key.namespace, &name, &json!({ "metadata": { "finalizers": null } })).await?;
        }
        deleted?;
    }
    Ok(true)
}

/// Whether an HTTP status is a refusal that a retry does not change.
fn is_lasting(code: u16) -> bool {
    (400..500).contains(&code) && ![408, 429].contains(&code)
}

fn has_finalizer<K: Asset>(object: &K) -> bool {
    object.finalizers().iter().any(|own| own == K::FINALIZER)
}

/// What a tombstone holds on the server.
#[derive(Clone, Debug)]
pub(super) struct Tombstone {
    pub(super) key: ObjectKey,
    pub(super) uid: String,
    pub(super) origin_uid: String,
    pub(super) target: Target,
    /// The subjects of its stream, or the filters of its consumer.
    pub(super) subjects: Vec<String>,
}

/// What a declared resource needs from a tombstone, which then waits for no successor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Displacement {
    /// It has the name of the tombstone's origin.
    Name,
    /// It is another consumer of the same jobs.
    Filter,
}

/// The tombstones that the watches have shown, and the resources that they may hold up.
///
/// One watch shows a tombstone before a new resource with the name of its origin.
#[derive(Default)]
pub(super) struct Tombstones {
    all: Mutex<HashMap<ObjectKey, Tombstone>>,
    waiting: Mutex<HashSet<ObjectKey>>,
}

impl Tombstones {
    /// Records the current state of any resource. Returns the resources to reconcile.
    pub(super) fn observe<K: Asset>(&self, object: &K) -> HashSet<ObjectKey> {
        let Some(origin) = origin(object) else { return HashSet::new() };
        let key = ObjectKey::of(object);
        let is_pending = object.meta().deletion_timestamp.is_some() && has_finalizer(object);
        let Some(target) = object.target().filter(|_| is_pending) else { return self.forget(&key) };
        let subjects = match object.desired() {
            Ok(Desired::Stream(config)) => config.subjects,
            Ok(Desired::Consumer(consumer)) => consumer.config.filters().to_vec(),
            Err(_) => Vec::new(),
        };
        let (uid, origin_uid) = (object.uid().unwrap_or_default(), origin.uid.to_owned());
        let tombstone = Tombstone { key: key.clone(), uid, origin_uid, target, subjects };
        let is_new = self.all.lock().insert(key, tombstone).is_none();
        if is_new { std::mem::take(&mut self.waiting.lock()) } else { HashSet::new() }
    }

    /// Drops a resource that is gone. Returns the resources to reconcile.
    pub(super) fn forget(&self, key: &ObjectKey) -> HashSet<ObjectKey> {
        self.set_waiting(key, false);
        let was_known = self.all.lock().remove(key).is_some();
        if was_known { std::mem::take(&mut self.waiting.lock()) } else { HashSet::new() }
    }

    /// Sets whether a resource is reconciled when the next tombstone comes or goes.
    pub(super) fn set_waiting(&self, key: &ObjectKey, is_waiting: bool) {
        let mut waiting = self.waiting.lock();
        if is_waiting {
            waiting.insert(key.clone());
        } else {
            waiting.remove(key);
        }
    }

    pub(super) fn matching(&self, is_wanted: impl Fn(&Tombstone) -> bool) -> Vec<Tombstone> {
        self.all.lock().values().filter(|own| is_wanted(own)).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::ConfigMap;

    use super::*;
    use crate::kubernetes::is_object_name;

    #[test]
    fn every_name_has_a_valid_tombstone_and_a_copy_of_that_is_none() {
        for name in ["orders".to_owned(), "a".repeat(245), "a".repeat(246), "a".repeat(253)] {
            let object = |own: &str| -> ConfigMap {
                let metadata = json!({ "name": own, "annotations": { TOMBSTONE_OF: format!("{name}/u") } });
                serde_json::from_value(json!({ "metadata": metadata })).unwrap()
            };
            assert!(is_object_name(&name_for(&name)), "{name}");
            assert_eq!(origin(&object(&name_for(&name))), Some(Origin { name: &name, uid: "u" }));
            assert_eq!(origin(&object(&name)), None);
        }
    }
}
