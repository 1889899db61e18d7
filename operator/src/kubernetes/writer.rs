//! All writes to the API server. Owned objects use server-side apply with the operator's field manager.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret};
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use kube::api::{
    ApiResource, DeleteParams, DynamicObject, ObjectMeta, Patch, PatchParams, PostParams, Preconditions,
    PropagationPolicy,
};
use kube::{Api, Client, Resource, ResourceExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::error::Error;
use crate::objects::identity::Identity;
use crd::nats_user::USER_LABEL;
use crd::{CLUSTER_FINALIZER, CLUSTER_LABEL, FIELD_MANAGER, NatsCluster, NatsClusterStatus};

/// How often an apply is repeated because another controller changed the object in between.
const CONFLICTS_MAX: u32 = 10;

/// Stops the operator before one of its writes. Tests use it to show that the next reconcile finishes an interrupted
/// one.
#[derive(Debug)]
pub struct Failpoint {
    writes: AtomicU64,
    stop_before: u64,
}

impl Failpoint {
    /// Lets `stop_before - 1` writes through and none after.
    #[must_use]
    pub fn new(stop_before: u64) -> Arc<Self> {
        Arc::new(Self { writes: AtomicU64::new(0), stop_before })
    }

    /// The number of attempted writes.
    #[must_use]
    pub fn writes(&self) -> u64 {
        self.writes.load(Ordering::SeqCst)
    }

    fn checkpoint(&self) -> Result<(), Error> {
        let number = self.writes.fetch_add(1, Ordering::SeqCst) + 1;
        if number >= self.stop_before { Err(Error::Stopped(number)) } else { Ok(()) }
    }
}

/// A namespaced Kubernetes resource.
pub trait Object:
    Resource<DynamicType = (), Scope = NamespaceResourceScope>
    + Clone
    + Serialize
    + DeserializeOwned
    + std::fmt::Debug
    + Send
    + Sync
{
}

impl<K> Object for K where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
        + Clone
        + Serialize
        + DeserializeOwned
        + std::fmt::Debug
        + Send
        + Sync
{
}

/// Writes objects.
#[derive(Clone)]
pub struct Writer {
    client: Client,
    failpoint: Option<Arc<Failpoint>>,
}

impl Writer {
    /// A writer over a client.
    #[must_use]
    pub const fn new(client: Client, failpoint: Option<Arc<Failpoint>>) -> Self {
        Self { client, failpoint }
    }

    fn api<K: Object>(&self, namespace: &str) -> Api<K> {
        Api::namespaced(self.client.clone(), namespace)
    }

    /// Server-side applies `object`, unless the live object belongs to another owner or has just been orphaned.
    pub async fn apply<K: Object>(&self, namespace: &str, object: &K) -> Result<K, Error> {
        self.checkpoint()?;
        let (api, name) = (self.api::<K>(namespace), object.name_any());
        let parameters = PatchParams::apply(FIELD_MANAGER).force();
        let mut object = Box::new(object.clone());
        let mut conflicts = 0;
        loop {
            let live = api.get_metadata_opt(&name).await?.map(|live| live.metadata);
            if let Some(live) = &live {
                if let Some(owner) = foreign_owner(live, object.meta()) {
                    return Err(Error::OwnedByOther { kind: K::kind(&()).into_owned(), name, owner });
                }
                if self.is_orphaned(namespace, live, object.meta()).await? {
                    return Ok(api.get(&name).await?);
                }
            }
            // The ownership checks hold only for the version that they saw.
            object.meta_mut().resource_version = live.and_then(|live| live.resource_version);
            match api.patch(&name, &parameters, &Patch::Apply(&object)).await {
                Err(kube::Error::Api(status)) if status.code == 409 && conflicts < CONFLICTS_MAX => {
                    conflicts += 1
                }
                result => return Ok(result?),
            }
        }
    }

    /// Server-side applies a NatsUser's Secret. Returns false, and writes nothing, if a Secret of that name belongs
    /// to something else. One with the user's label and no owner, as a restore leaves it, is adopted.
    pub async fn apply_user_secret(&self, namespace: &str, mut secret: Secret) -> Result<bool, Error> {
        self.checkpoint()?;
        let (api, name) = (self.api::<Secret>(namespace), secret.name_any());
        if let Some(live) = api.get_metadata_opt(&name).await? {
            let is_ours = match live.owner_references() {
                [] => live.labels().get(USER_LABEL) == secret.labels().get(USER_LABEL),
                owners => owners.iter().any(|owner| secret.owner_references().contains(owner)),
            };
            if !is_ours {
                return Ok(false);
            }
            secret.metadata.resource_version = live.resource_version();
        }
        api.patch(&name, &PatchParams::apply(FIELD_MANAGER).force(), &Patch::Apply(&secret)).await?;
        Ok(true)
    }

    /// Creates an object, and fails if it exists, so that generated secrets are never replaced.
    pub async fn create<K: Object>(&self, namespace: &str, object: &K) -> Result<K, Error> {
        self.checkpoint()?;
        let parameters =
            PostParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PostParams::default() };
        Ok(self.api(namespace).create(&parameters, object).await?)
    }

    /// Patches the operator's APIService.
    pub async fn api_service(&self, name: &str, change: &serde_json::Value) -> Result<(), Error> {
        self.checkpoint()?;
        let services: Api<APIService> = Api::all(self.client.clone());
        let parameters =
            PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() };
        services.patch(name, &parameters, &Patch::Merge(change)).await?;
        Ok(())
    }

    /// Whether `live` lost its owner because the cluster is being deleted with `--cascade=orphan`. A reconcile that
    /// began before the deletion must not restore the reference, or the garbage collector would delete the object.
    async fn is_orphaned(
        &self,
        namespace: &str,
        live: &ObjectMeta,
        wanted: &ObjectMeta,
    ) -> Result<bool, Error> {
        let Some(owner) = wanted.owner_references.iter().flatten().next() else { return Ok(false) };
        if live.owner_references.iter().flatten().any(|present| present.uid == owner.uid) {
            return Ok(false);
        }
        let cluster = self.api::<NatsCluster>(namespace).get_metadata_opt(&owner.name).await?;
        Ok(cluster.is_none_or(|cluster| cluster.metadata.deletion_timestamp.is_some()))
    }

    /// Deletes an object that the cluster owns. Missing and foreign objects are left alone.
    pub async fn delete<K: Object>(&self, identity: &Identity, name: &str) -> Result<(), Error> {
        let api = self.api::<K>(&identity.namespace);
        let Some(live) = api.get_metadata_opt(name).await? else {
            return Ok(());
        };
        if live.metadata.deletion_timestamp.is_some()
            || foreign_owner(&live.metadata, &identity.owned(name.to_owned())).is_some()
        {
            return Ok(());
        }
        self.checkpoint()?;
        let parameters = DeleteParams {
            propagation_policy: Some(PropagationPolicy::Background),
            preconditions: Some(Preconditions { uid: live.metadata.uid, resource_version: None }),
            ..DeleteParams::default()
        };
        ignore_absence(api.delete(name, &parameters).await)
    }

    /// Fails if admission would refuse to create this object once its namesake is deleted. Writes nothing.
    pub async fn check_successor<K: Object>(&self, namespace: &str, object: &K) -> Result<(), Error> {
        let parameters = PostParams { dry_run: true, ..PostParams::default() };
        match self.api::<K>(namespace).create(&parameters, object).await {
            // The name and the quota are checked after all policies, and the deletion frees both.
            Err(kube::Error::Api(status))
                if status.code == 409 || status.message.contains("exceeded quota") =>
            {
                Ok(())
            }
            result => Ok(result.map(drop)?),
        }
    }

    /// Deletes this StatefulSet and orphans its pods and PVCs, which its successor adopts.
    pub async fn replace_stateful_set(&self, namespace: &str, live: &StatefulSet) -> Result<(), Error> {
        self.checkpoint()?;
        let parameters = DeleteParams {
            propagation_policy: Some(PropagationPolicy::Orphan),
            preconditions: Some(Preconditions { uid: live.uid(), resource_version: None }),
            ..DeleteParams::default()
        };
        ignore_absence(self.api::<StatefulSet>(namespace).delete(&live.name_any(), &parameters).await)
    }

    /// Deletes a PVC unless it changed, for example by binding, since `version` was read.
    pub async fn delete_claim(&self, namespace: &str, name: &str, version: &str) -> Result<(), Error> {
        self.checkpoint()?;
        let preconditions = Some(Preconditions { uid: None, resource_version: Some(version.to_owned()) });
        let parameters = DeleteParams { preconditions, ..DeleteParams::default() };
        ignore_absence(self.api::<PersistentVolumeClaim>(namespace).delete(name, &parameters).await)
    }

    /// Applies a JSON merge patch and returns the updated object.
    pub async fn merge<K: Object>(
        &self,
        namespace: &str,
        name: &str,
        change: &serde_json::Value,
    ) -> Result<K, Error> {
        self.checkpoint()?;
        let parameters =
            PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() };
        Ok(self.api(namespace).patch(name, &parameters, &Patch::Merge(change)).await?)
    }

    /// Patches an object's `scale` subresource.
    pub async fn scale(
        &self,
        namespace: &str,
        resource: &ApiResource,
        name: &str,
        change: &serde_json::Value,
    ) -> Result<(), Error> {
        self.checkpoint()?;
        let parameters =
            PatchParams { field_manager: Some(crd::AUTOSCALER_MANAGER.to_owned()), ..PatchParams::default() };
        let api: Api<DynamicObject> = Api::namespaced_with(self.client.clone(), namespace, resource);
        api.patch_scale(name, &parameters, &Patch::Merge(change)).await?;
        Ok(())
    }

    /// Deletes the pod with this uid, never a successor of the same name.
    pub async fn delete_pod(&self, namespace: &str, name: &str, uid: &str) -> Result<(), Error> {
        self.checkpoint()?;
        let parameters = DeleteParams {
            preconditions: Some(Preconditions { uid: Some(uid.to_owned()), resource_version: None }),
            ..DeleteParams::default()
        };
        ignore_absence(self.api::<Pod>(namespace).delete(name, &parameters).await)
    }

    /// Sets one annotation of a pod. The kubelet refreshes mounted Secrets when a pod changes.
    pub async fn annotate_pod(
        &self,
        namespace: &str,
        name: &str,
        key: &str,
        value: &str,
    ) -> Result<(), Error> {
        self.checkpoint()?;
        let patch = json!({ "metadata": { "annotations": { key: value } } });
        let parameters =
            PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() };
        match self.api::<Pod>(namespace).patch(name, &parameters, &Patch::Merge(&patch)).await {
            Ok(_) => Ok(()),
            Err(error) => ignore_absence::<()>(Err(error)),
        }
    }

    /// Sets or removes a label of the pod with this uid. The API server refuses the patch for a successor.
    pub async fn label_pod(
        &self,
        namespace: &str,
        name: &str,
        uid: &str,
        (key, value): (&str, Option<bool>),
    ) -> Result<(), Error> {
        let patch = json!({ "metadata": { "uid": uid, "labels": { key: value.map(|it| it.to_string()) } } });
        match self.merge::<Pod>(namespace, name, &patch).await {
            Err(Error::Kube(error)) => ignore_absence::<()>(Err(error)),
            result => result.map(drop),
        }
    }

    /// Adds or removes the cluster's finalizer. Fails if the object has changed since it was read.
    pub async fn set_finalizer(&self, cluster: &NatsCluster, wanted: bool) -> Result<(), Error> {
        self.set_finalizer_of(cluster, CLUSTER_FINALIZER, FIELD_MANAGER, wanted).await.map(|_| ())
    }

    /// Adds or removes a finalizer. Fails if the object has changed since it was read, so a result of true also
    /// confirms that it is current.
    pub async fn set_finalizer_of<K: Object>(
        &self,
        object: &K,
        finalizer: &str,
        manager: &str,
        wanted: bool,
    ) -> Result<bool, Error> {
        let mut finalizers = object.finalizers().to_vec();
        if finalizers.iter().any(|f| f == finalizer) == wanted {
            return Ok(false);
        }
        self.checkpoint()?;
        if wanted {
            finalizers.push(finalizer.to_owned());
        } else {
            finalizers.retain(|f| f != finalizer);
        }
        let patch =
            json!({ "metadata": { "finalizers": finalizers, "resourceVersion": object.resource_version() } });
        let namespace = object.namespace().unwrap_or_default();
        let parameters = PatchParams { field_manager: Some(manager.to_owned()), ..PatchParams::default() };
        match self.api::<K>(&namespace).patch(&object.name_any(), &parameters, &Patch::Merge(&patch)).await {
            Ok(_) => Ok(true),
            Err(error) => ignore_absence::<()>(Err(error)).map(|()| false),
        }
    }

    /// Writes the status of a cluster.
    pub async fn status(&self, cluster: &NatsCluster, status: &NatsClusterStatus) -> Result<(), Error> {
        self.status_of(cluster, FIELD_MANAGER, status).await
    }

    /// Writes the status of the object with this uid. A successor of the same name can have the same generation, and
    /// would seem reconciled already.
    pub async fn status_of<K: Object>(
        &self,
        object: &K,
        manager: &str,
        status: &impl Serialize,
    ) -> Result<(), Error> {
        self.checkpoint()?;
        // A JSON patch since the API server ignores the uid that server-side apply brings to a status.
        let patch = json!([
            { "op": "test", "path": "/metadata/uid", "value": object.uid() },
            { "op": "add", "path": "/status", "value": status },
        ]);
        let patch = serde_json::from_value(patch).map_err(kube::Error::SerdeError)?;
        let parameters = PatchParams { field_manager: Some(manager.to_owned()), ..PatchParams::default() };
        let (name, api) = (object.name_any(), self.api::<K>(&object.namespace().unwrap_or_default()));
        match api.patch_status(&name, &parameters, &Patch::<K>::Json(patch)).await {
            // A failed `test` looks like a status that breaks the schema.
            Err(kube::Error::Api(refusal)) if refusal.code == 422 => {
                let live = api.get_metadata_opt(&name).await?;
                if live.is_some_and(|live| live.uid() == object.uid()) {
                    return Err(kube::Error::Api(refusal).into());
                }
                Ok(())
            }
            result => ignore_absence(result),
        }
    }

    /// Applies a JSON merge patch to the status of an object of any kind.
    pub async fn merge_status(
        &self,
        api: &Api<DynamicObject>,
        name: &str,
        change: &serde_json::Value,
    ) -> Result<(), Error> {
        self.checkpoint()?;
        // The JetStream controller takes any other manager of a status for a competing controller.
        let field_manager = Some(crd::jetstream::FIELD_MANAGER.to_owned());
        let parameters = PatchParams { field_manager, ..PatchParams::default() };
        ignore_absence(api.patch_status(name, &parameters, &Patch::Merge(change)).await)
    }

    /// Counts a write, so that a test can stop the operator before it. Requests that change a NATS server count too.
    ///
    /// # Errors
    /// When a test stops here.
    pub fn checkpoint(&self) -> Result<(), Error> {
        self.failpoint.as_ref().map_or(Ok(()), |failpoint| failpoint.checkpoint())
    }
}

fn ignore_absence<T>(result: kube::Result<T>) -> Result<(), Error> {
    match result {
        Ok(_) => Ok(()),
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// The owner of a live object, if it is not the owner of `wanted`.
fn foreign_owner(live: &ObjectMeta, wanted: &ObjectMeta) -> Option<String> {
    let controller = |meta: &ObjectMeta| {
        meta.owner_references.iter().flatten().find(|owner| owner.controller == Some(true)).cloned()
    };
    let cluster =
        |meta: &ObjectMeta| meta.labels.as_ref().and_then(|labels| labels.get(CLUSTER_LABEL)).cloned();
    match (controller(live), controller(wanted)) {
        (Some(live), Some(wanted)) if live.uid == wanted.uid => None,
        (Some(live), _) => Some(format!("{} `{}`", live.kind, live.name)),
        // An earlier cluster of the same name may have retained it.
        (None, _) if cluster(live) == cluster(wanted) => None,
        (None, _) => Some("an unknown owner".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;

    use super::*;

    fn meta(owner: Option<&str>, cluster: Option<&str>) -> ObjectMeta {
        ObjectMeta {
            owner_references: owner.map(|uid| {
                vec![OwnerReference {
                    uid: uid.to_owned(),
                    kind: "NatsCluster".to_owned(),
                    name: uid.to_owned(),
                    controller: Some(true),
                    ..OwnerReference::default()
                }]
            }),
            labels: cluster.map(|name| BTreeMap::from([(CLUSTER_LABEL.to_owned(), name.to_owned())])),
            ..ObjectMeta::default()
        }
    }

    #[test]
    fn objects_of_others_are_not_taken_over() {
        let wanted = meta(Some("u1"), Some("demo"));
        assert_eq!(foreign_owner(&meta(Some("u1"), Some("demo")), &wanted), None);
        assert_eq!(
            foreign_owner(&meta(Some("u2"), Some("demo")), &wanted).as_deref(),
            Some("NatsCluster `u2`")
        );
        assert!(foreign_owner(&meta(None, None), &wanted).is_some());
        // A retained Secret of an earlier cluster of the same name.
        assert_eq!(foreign_owner(&meta(None, Some("demo")), &wanted), None);
    }

    #[test]
    fn a_failpoint_stops_every_write_from_its_number_on() {
        let failpoint = Failpoint::new(2);
        assert!(failpoint.checkpoint().is_ok());
        assert!(matches!(failpoint.checkpoint(), Err(Error::Stopped(2))));
        assert!(matches!(failpoint.checkpoint(), Err(Error::Stopped(3))));
        assert_eq!(failpoint.writes(), 3);
    }
}
