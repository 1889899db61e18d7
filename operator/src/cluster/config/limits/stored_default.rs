//! Recognises `jetstream.memoryStore.maxSize: 0` that the API server filled in while the CRD had that default.
//!
//! An explicit 0 disables memory streams, so the value counts as a default only if the resource's metadata shows
//! that no manifest set it. Helm 3 and `kubectl create` leave no such evidence.

use crd::NatsCluster;
use crd::common::Size;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ManagedFieldsEntry;
use kube::ResourceExt;
use serde_json::Value;

const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// Whether the size of the memory store is a 0 that the user never wrote.
pub(super) fn is_memory_store_defaulted(cluster: &NatsCluster) -> bool {
    let size = cluster.jetstream().and_then(|jetstream| jetstream.memory_store.max_size.as_ref());
    let managers = cluster.managed_fields();
    if size != Some(&Size::Bytes(0)) || managers.is_empty() {
        return false;
    }
    let last_applied =
        cluster.annotation(LAST_APPLIED).and_then(|text| serde_json::from_str::<Value>(text).ok());
    let is_omitted =
        last_applied.is_some_and(|it| it["spec"]["jetstream"]["memoryStore"]["maxSize"].is_null());
    // Server-side apply leaves defaults without an owner. Client-side apply owns them, but records its manifest.
    let mut owners = managers.iter().filter(|it| owns(it, &["spec", "jetstream", "memoryStore", "maxSize"]));
    owners.all(|owner| is_omitted && owns(owner, &["metadata", "annotations", LAST_APPLIED]))
}

fn owns(manager: &ManagedFieldsEntry, path: &[&str]) -> bool {
    let fields = manager.fields_v1.as_ref().map(|fields| &fields.0);
    path.iter().fold(fields, |fields, name| fields?.get(format!("f:{name}"))).is_some()
}
