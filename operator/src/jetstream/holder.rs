//! Finds the resource that an owner mark names, or the tombstone that stands for it.

use crd::jetstream::{Consumer, KeyValue, ObjectStore, Stream};
use kube::core::DeserializeGuard;
use kube::{Api, Resource, ResourceExt};

use super::asset::{Asset, Target};
use super::index::ObjectKey;
use super::owner::Owner;
use super::tombstones;
use crate::context::Context;
use crate::kubernetes::renames::PruneOrder;

/// What has become of an owner.
pub(super) enum Holder {
    /// Neither it nor a tombstone decides about the data any more.
    Gone,
    /// The operator may not read it, or does not know its kind.
    Unknown,
    Present(Present),
}

/// An owner or its tombstone.
pub(super) struct Present {
    pub(super) key: ObjectKey,
    pub(super) uid: String,
    /// `None` if its spec is invalid.
    pub(super) target: Option<Target>,
    pub(super) is_deleted: bool,
    /// Whether messages survive its deletion.
    pub(super) keeps_data: bool,
    pub(super) prune_order: PruneOrder,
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
    // In this order, because a tombstone is created before its origin goes.
    for name in [owner.name.to_owned(), tombstones::name_for(owner.name)] {
        let Some(live) = api.get_opt(&name).await? else { continue };
        let (uid, is_deleted) = (live.uid().unwrap_or_default(), live.meta().deletion_timestamp.is_some());
        let is_owner =
            tombstones::origin(&live).map_or(uid == owner.uid, |own| is_deleted && own.uid == owner.uid);
        // Another controller's finalizer may keep a resource for longer.
        if !is_owner || is_deleted && !live.finalizers().iter().any(|own| own == K::FINALIZER) {
            continue;
        }
        let object = live.0.as_ref().ok();
        let keeps_data =
            object.is_none_or(|own| own.options().keeps_data(context.settings.default_deletion_policy));
        let key = ObjectKey { kind: K::KIND, namespace: owner.namespace.to_owned(), name };
        return Ok(Holder::Present(Present {
            key,
            uid,
            target: object.and_then(K::target),
            is_deleted,
            keeps_data,
            prune_order: PruneOrder::of(&live),
        }));
    }
    Ok(Holder::Gone)
}
