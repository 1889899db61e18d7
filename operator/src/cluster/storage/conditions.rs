//! The conditions that depend on the PVCs. Pure.

use crd::common::quantity_bytes;
use crd::conditions::{ConditionType, Finding, Reason, Status, finding};

use super::Outcome;
use super::expansion::Growth;
use crate::cluster::observed::Observed;

const VOLUME_BYTES_MIN: i64 = 1 << 20;

/// `Progressing`, during a PVC replacement.
#[must_use]
pub fn progressing(outcome: &Outcome) -> Option<Finding> {
    Some(finding(ConditionType::Progressing, true, Reason::Recovering, outcome.recovering.as_ref()?))
}

/// `StorageExpanded`; `None` for a cluster that never had PVCs.
#[must_use]
pub fn expanded(observed: &Observed<'_>, outcome: &Outcome, has_failed: bool) -> Option<Finding> {
    let condition = |status: bool, reason, message: String| {
        Some(finding(ConditionType::StorageExpanded, status, reason, message))
    };
    let Some(growth) = &outcome.growth else {
        observed.previous(ConditionType::StorageExpanded)?;
        // A failed or paused reconcile leaves the condition unchanged.
        if has_failed || observed.cluster.paused() {
            return None;
        }
        return condition(true, Reason::UpToDate, "the cluster has no volumes".to_owned());
    };
    let size = observed.cluster.spec.storage.wanted_volume().unwrap_or_default().size;
    match growth {
        Growth::Done if let Some(message) = other_class(observed) => {
            condition(false, Reason::OtherStorageClass, message)
        }
        Growth::Done => condition(true, Reason::UpToDate, format!("every volume has {size}")),
        Growth::Unbound(claims) => Some(finding(
            ConditionType::StorageExpanded,
            Status::Unknown,
            Reason::VolumePending,
            format!("PVCs not bound: {}", claims.join(", ")),
        )),
        Growth::Resizing(claims) => {
            condition(false, Reason::Resizing, format!("expanding to {size}: {}", claims.join(", ")))
        }
        Growth::FileSystemPending(claims) => condition(
            false,
            Reason::FileSystemPending,
            format!("waiting for the file system to be resized: {}", claims.join(", ")),
        ),
        Growth::Refused { claim, problem } => condition(
            false,
            Reason::NotSupported,
            format!(
                "{claim} cannot grow to {size}: {problem}; set allowVolumeExpansion on the storage class, or restore storage.volume.size"
            ),
        ),
        Growth::Larger(claims) => condition(
            false,
            Reason::ShrinkRefused,
            format!(
                "PVCs are larger than {size} and cannot shrink: {}; raise storage.volume.size",
                claims.join(", ")
            ),
        ),
    }
}

/// A size that has probably lost its unit.
#[must_use]
pub fn mistake(observed: &Observed<'_>) -> Option<String> {
    let size = observed.volume().map(|volume| volume.size);
    let tiny = size.filter(|size| quantity_bytes(size).is_some_and(|bytes| bytes < VOLUME_BYTES_MIN));
    tiny.map(|size| format!("storage.volume.size is {size}, which is less than 1Mi: add a unit, as in 10Gi"))
}

/// Names the PVCs that do not have the storage class of the spec, with the way to migrate them.
fn other_class(observed: &Observed<'_>) -> Option<String> {
    let (class, replicas) = (observed.volume()?.storage_class_name?, observed.cluster.spec.replicas);
    let claims = observed.live.claims_in_use(replicas).into_iter();
    let names: Vec<_> =
        claims.filter(|it| it.class.as_deref().unwrap_or_default() != class).map(|it| it.name).collect();
    let remedy = match replicas {
        ..3 => "a migration needs 3 servers",
        _ => {
            "give every stream 3 replicas and then delete these PVCs, which the operator replaces one at a time"
        }
    };
    (!names.is_empty())
        .then(|| format!("PVCs without storage class `{class}`: {}; {remedy}", names.join(", ")))
}
