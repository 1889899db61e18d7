//! Finds the resource that an owner mark names.

use crd::jetstream::{Consumer, KeyValue, ObjectStore, Stream};
use kube::core::DeserializeGuard;
use kube::{Api, Resource, ResourceExt};

use super::asset::{Asset, Target};
use super::index::ObjectKey;
use crate::context::Context;
use crate::owners::Owner;

/// What has become of an owner.
pub(super) enum Holder {
    /// It no longer decides about the data.
    Gone,
    /// The operator may not read it, or does not know its kind.
    Unknown,
    Present(Present),
}

/// An owner that exists.
pub(super) struct Present {
    pub(super) key: ObjectKey,
    pub(super) uid: String,
    /// `None` if its spec is invalid.
    pub(super) target: Option<Target>,
    pub(super) is_deleted: bool,
}

/// The uid must match, so a forged mark reveals nothing about other namespaces.
pub(super) async fn find(context: &Context, owner: Owner<'_>) -> kube::Result<Holder> {
    let found = match owner.kind {
        Stream::KIND => find_as::<Stream>(context, owner).await,
        Consumer::KIND => find_as::<Consumer>(context, owner).await,
        KeyValue::KIND => find_as::<KeyValue>(context, owner).await,
        ObjectStore::KIND => find_as::<ObjectStore>(context, owner).await,
        _ => Ok(Holder::Unknown),
    };
    match found {
        Err(kube::Error::Api(status)) if status.code == 403 => Ok(Holder::Unknown),
        found => found,
    }
}

async fn find_as<K: Asset>(context: &Context, owner: Owner<'_>) -> kube::Result<Holder> {
    let api: Api<DeserializeGuard<K>> = Api::namespaced(context.client.clone(), owner.namespace);
    let Some(live) = api.get_opt(owner.name).await? else { return Ok(Holder::Gone) };
    let (uid, is_deleted) = (live.uid().unwrap_or_default(), live.meta().deletion_timestamp.is_some());
    // Another controller's finalizer may keep a resource for longer.
    if uid != owner.uid || is_deleted && !live.finalizers().iter().any(|own| own == K::FINALIZER) {
        return Ok(Holder::Gone);
    }
    let key = ObjectKey { kind: K::KIND, namespace: owner.namespace.to_owned(), name: owner.name.to_owned() };
    Ok(Holder::Present(Present { key, uid, target: live.0.as_ref().ok().and_then(K::target), is_deleted }))
}
