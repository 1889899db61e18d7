//! The state of a server's PersistentVolumeClaim.

use std::collections::BTreeMap;

use crd::annotation;
use crd::common::quantity_bytes;
use crd::nats_cluster::jetstream::Volume;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;

/// The phase of a PVC, with the steps of an expansion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum State {
    /// It has no volume yet.
    #[default]
    Pending,
    /// Its volume has the requested size.
    Bound,
    /// Its volume is smaller than requested.
    Resizing,
    /// Its volume has grown, and the file system on it has not.
    FileSystemPending,
    /// Its volume is gone.
    Lost,
}

impl State {
    /// The name that the status shows.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "Pending",
            Self::Bound => "Bound",
            Self::Resizing => "Resizing",
            Self::FileSystemPending => "FileSystemPending",
            Self::Lost => "Lost",
        }
    }
}

/// A PVC.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pvc {
    /// The PVC's name.
    pub name: String,
    /// The requested size, as a quantity.
    pub requested: String,
    /// The capacity, as a quantity.
    pub capacity: Option<String>,
    /// `Pending`, `Bound` or `Lost`.
    pub phase: State,
    /// The volume has grown and the file system on it has not.
    pub file_system_pending: bool,
    /// Labels.
    pub labels: BTreeMap<String, String>,
    /// Annotations.
    pub annotations: BTreeMap<String, String>,
    /// The resource version.
    pub version: String,
    /// When the PVC was created.
    pub created: Option<Timestamp>,
    /// Whether the PVC is terminating.
    pub deleting: bool,
    /// Whether a PersistentVolume or a data source is assigned to it.
    pub has_volume: bool,
    /// The name of its PersistentVolume.
    pub volume: Option<String>,
    /// The deleted node that has its volume. Known only while its pod cannot be scheduled.
    pub missing_node: Option<String>,
    /// The storage class, which Kubernetes may have filled in with the default.
    pub class: Option<String>,
    /// The storage class that the spec named while this PVC was unbound.
    pub requested_class: Option<String>,
}

impl Pvc {
    /// Extracts the relevant fields.
    #[must_use]
    pub fn of(claim: &PersistentVolumeClaim) -> Self {
        let status = claim.status.as_ref();
        let conditions = status.and_then(|status| status.conditions.as_ref());
        let requests = claim.spec.as_ref().and_then(|spec| spec.resources.as_ref()?.requests.as_ref());
        let amount = |amounts: &BTreeMap<String, _>| -> Option<String> {
            amounts
                .get("storage")
                .map(|quantity: &k8s_openapi::apimachinery::pkg::api::resource::Quantity| quantity.0.clone())
        };
        Self {
            name: claim.metadata.name.clone().unwrap_or_default(),
            requested: requests.and_then(amount).unwrap_or_default(),
            capacity: status.and_then(|status| status.capacity.as_ref()).and_then(amount),
            phase: match status.and_then(|status| status.phase.as_deref()) {
                Some("Bound") => State::Bound,
                Some("Lost") => State::Lost,
                _ => State::Pending,
            },
            file_system_pending: conditions
                .into_iter()
                .flatten()
                .any(|condition| condition.type_ == "FileSystemResizePending" && condition.status == "True"),
            labels: claim.metadata.labels.clone().unwrap_or_default(),
            annotations: claim.metadata.annotations.clone().unwrap_or_default(),
            version: claim.metadata.resource_version.clone().unwrap_or_default(),
            created: claim.metadata.creation_timestamp.as_ref().map(|time| time.0),
            deleting: claim.metadata.deletion_timestamp.is_some(),
            has_volume: claim.spec.as_ref().is_some_and(|spec| {
                spec.volume_name.is_some() || spec.data_source.is_some() || spec.data_source_ref.is_some()
            }),
            volume: claim.spec.as_ref().and_then(|spec| spec.volume_name.clone()),
            missing_node: None,
            class: claim.spec.as_ref().and_then(|spec| spec.storage_class_name.clone()),
            requested_class: claim.annotations().get(annotation::STORAGE_CLASS).cloned(),
        }
    }

    /// The ordinal of the pod that uses this PVC.
    #[must_use]
    pub fn ordinal(&self) -> Option<i32> {
        self.name.rsplit_once('-')?.1.parse::<u8>().ok().map(i32::from)
    }

    /// Whether the PVC has never had a volume, and so holds no data.
    #[must_use]
    pub fn is_unbound(&self) -> bool {
        self.state() == State::Pending && !self.has_volume
    }

    /// The state that the status shows.
    #[must_use]
    pub fn state(&self) -> State {
        match self.phase {
            State::Bound if self.file_system_pending => State::FileSystemPending,
            State::Bound if self.is_growing() => State::Resizing,
            phase => phase,
        }
    }

    fn is_growing(&self) -> bool {
        match (quantity_bytes(&self.requested), self.capacity.as_deref().and_then(quantity_bytes)) {
            (Some(requested), Some(capacity)) => capacity < requested,
            _ => false,
        }
    }

    /// Whether the PVC has never bound, and has a size from an earlier spec that was larger than this one.
    #[must_use]
    pub fn is_oversized(&self, volume: &Volume) -> bool {
        self.is_unbound()
            && self.annotations.contains_key(annotation::STORAGE_SIZE)
            && quantity_bytes(&self.requested) > quantity_bytes(&volume.size)
    }

    /// Whether the PVC requests less than the spec.
    #[must_use]
    pub fn is_smaller_than(&self, volume: &Volume) -> bool {
        match (quantity_bytes(&self.requested), quantity_bytes(&volume.size)) {
            (Some(requested), Some(wanted)) => requested < wanted,
            _ => false,
        }
    }
}
