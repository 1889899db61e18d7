//! Expands PVCs, and keeps their labels and annotations up to date.
//!
//! The API server rejects the patch if the storage class does not allow expansion, so the operator needs no access to
//! StorageClasses.

use std::collections::BTreeMap;

use crd::annotation;
use crd::common::quantity_bytes;
use crd::nats_cluster::jetstream::Volume;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use serde_json::{Value, json};

use crate::cluster::observed::Observed;
use crate::cluster::refusals::Refusals;
use crate::context::Context;
use crate::error::Error;
use crate::live::pvc::{self, Pvc};
use crate::objects::identity::prune_protection;

/// The merge patch for each PVC that differs from the spec, by PVC name.
#[must_use]
pub fn plan(observed: &Observed<'_>) -> BTreeMap<String, Value> {
    let Some(volume) = observed.volume() else { return BTreeMap::new() };
    observed
        .live
        .claims
        .iter()
        .filter_map(|claim| Some((claim.name.clone(), patch(claim, &volume)?)))
        .collect()
}

/// Patches the PVCs and returns the progress of the expansion; `None` for a cluster without PVCs.
///
/// # Errors
/// If a request fails. A refused expansion is progress to report, not an error.
pub async fn apply(
    context: &Context,
    observed: &mut Observed<'_>,
    patches: &BTreeMap<String, Value>,
    refusals: &mut Refusals,
) -> Result<Option<Growth>, Error> {
    let Some(volume) = observed.volume() else { return Ok(None) };
    let mut too_small = Vec::new();
    for claim in &mut observed.live.claims {
        let Some(patch) = patches.get(&claim.name) else { continue };
        match context.writer.merge(&observed.identity.namespace, &claim.name, patch).await {
            Ok(changed) => *claim = Pvc::of(&changed),
            Err(Error::Kube(kube::Error::Api(status)))
                if matches!(status.code, 403 | 422) && patch.get("spec").is_some() =>
            {
                too_small.push((claim.name.clone(), status.message.clone()));
            }
            failed => _ = refusals.tolerate::<PersistentVolumeClaim, _>(&claim.name, failed)?,
        }
    }
    let claims = observed.live.claims_in_use(observed.cluster.spec.replicas);
    let refused = too_small.into_iter().find(|(name, _)| claims.iter().any(|claim| claim.name == *name));
    Ok(Some(growth(&claims, &volume, refused)))
}

/// The merge patch that brings a PVC in line with the spec, if it differs.
fn patch(claim: &Pvc, volume: &Volume) -> Option<Value> {
    let mut change = json!({});
    let missing = |wanted: &BTreeMap<String, String>, there: &BTreeMap<String, String>| {
        let missing: BTreeMap<String, String> =
            wanted.iter().filter(|(key, value)| there.get(*key) != Some(value)).map(owned).collect();
        (!missing.is_empty()).then_some(missing)
    };
    // The operator's own labels win, as in the template.
    let wanted = volume.labels.iter().filter(|(key, _)| !is_ours(key)).map(owned).collect();
    if let Some(labels) = missing(&wanted, &claim.labels) {
        change["metadata"]["labels"] = json!(labels);
    }
    let mut wanted = prune_protection(&claim.annotations);
    wanted.extend(volume.annotations.clone());
    // Distinguishes a class that the spec named from a defaulted one, in case the spec drops it later.
    if let Some(class) = volume
        .storage_class_name
        .as_ref()
        .filter(|class| claim.is_unbound() && claim.class.as_ref() == Some(class))
    {
        wanted.insert(annotation::STORAGE_CLASS.to_owned(), class.clone());
    }
    // Distinguishes the spec's size from that of a person or an autoresizer.
    if claim.is_unbound() && quantity_bytes(&claim.requested) == quantity_bytes(&volume.size) {
        wanted.insert(annotation::STORAGE_SIZE.to_owned(), volume.size.clone());
    }
    if let Some(annotations) = missing(&wanted, &claim.annotations) {
        change["metadata"]["annotations"] = json!(annotations);
    }
    if claim.phase == pvc::State::Bound && claim.is_smaller_than(volume) {
        change["spec"]["resources"]["requests"]["storage"] = json!(volume.size);
    }
    (change != json!({})).then_some(change)
}

fn owned((key, value): (&String, &String)) -> (String, String) {
    (key.clone(), value.clone())
}

fn is_ours(label: &str) -> bool {
    label.starts_with("app.kubernetes.io/") || label == crd::CLUSTER_LABEL
}

/// The capacity of the smallest bound volume, in bytes.
#[must_use]
pub fn capacity(claims: &[Pvc]) -> Option<i64> {
    claims.iter().filter_map(|claim| claim.capacity.as_deref().and_then(quantity_bytes)).min()
}

/// The size for the PVC template. It follows the existing PVCs, so it never holds a size that the storage class
/// refused, and a new server gets as much as an autoresizer has given the others.
#[must_use]
pub fn template_size(claims: &[Pvc], volume: &Volume) -> String {
    let smallest = claims
        .iter()
        .filter(|claim| !claim.is_oversized(volume))
        .filter_map(|claim| Some((quantity_bytes(&claim.requested)?, &claim.requested)))
        .min_by_key(|(bytes, _)| *bytes);
    match (smallest, quantity_bytes(&volume.size)) {
        (Some((bytes, text)), Some(wanted)) if bytes != wanted => text.clone(),
        _ => volume.size.clone(),
    }
}

/// The progress of volume expansion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Growth {
    /// Every volume has its size.
    Done,
    /// PVCs that are not bound to a volume.
    Unbound(Vec<String>),
    /// PVCs that are being expanded.
    Resizing(Vec<String>),
    /// PVCs that wait for the file system resize.
    FileSystemPending(Vec<String>),
    /// The API server refused to expand a PVC.
    Refused {
        /// The PVC's name.
        claim: String,
        /// The API server's message.
        problem: String,
    },
    /// PVCs that are larger than the spec.
    Larger(Vec<String>),
}

/// The progress of the expansion. `refused` is a PVC that could not be expanded, with the API server's message.
#[must_use]
pub fn growth(claims: &[Pvc], volume: &Volume, refused: Option<(String, String)>) -> Growth {
    if let Some((claim, problem)) = refused {
        return Growth::Refused { claim, problem };
    }
    let names = |wanted: &dyn Fn(&Pvc) -> bool| -> Vec<String> {
        claims.iter().filter(|claim| wanted(claim)).map(|claim| claim.name.clone()).collect()
    };
    let wanted = quantity_bytes(&volume.size);
    let larger = names(&|claim| quantity_bytes(&claim.requested) > wanted && !claim.is_oversized(volume));
    if !larger.is_empty() {
        return Growth::Larger(larger);
    }
    let unbound = names(&|claim| claim.phase != pvc::State::Bound);
    if !unbound.is_empty() {
        return Growth::Unbound(unbound);
    }
    let pending = names(&|claim| claim.state() == pvc::State::FileSystemPending);
    if !pending.is_empty() {
        return Growth::FileSystemPending(pending);
    }
    let growing = names(&|claim| claim.state() == pvc::State::Resizing || claim.is_smaller_than(volume));
    if growing.is_empty() { Growth::Done } else { Growth::Resizing(growing) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(requested: &str, capacity: &str) -> Pvc {
        Pvc {
            name: "js-demo-0".to_owned(),
            requested: requested.to_owned(),
            capacity: Some(capacity.to_owned()),
            phase: pvc::State::Bound,
            annotations: prune_protection(&BTreeMap::new()),
            ..Pvc::default()
        }
    }

    fn volume(size: &str) -> Volume {
        Volume { size: size.to_owned(), ..Volume::default() }
    }

    #[test]
    fn a_claim_grows_when_it_is_bound_and_never_shrinks() {
        let change = |claim: &Pvc, size: &str| patch(claim, &volume(size));
        let grown = change(&claim("1Gi", "1Gi"), "2Gi").unwrap();
        assert_eq!(grown, json!({"spec": {"resources": {"requests": {"storage": "2Gi"}}}}));
        assert_eq!(change(&claim("2Gi", "2Gi"), "2048Mi"), None);
        assert_eq!(change(&claim("2Gi", "2Gi"), "1Gi"), None);
        assert_eq!(change(&Pvc { phase: pvc::State::Pending, ..claim("1Gi", "1Gi") }, "2Gi"), None);
    }

    #[test]
    fn labels_and_annotations_reach_claims_that_exist() {
        let mut wanted = volume("1Gi");
        wanted.annotations.insert("backup".to_owned(), "daily".to_owned());
        wanted.labels.insert("team".to_owned(), "blue".to_owned());
        wanted.labels.insert(crd::CLUSTER_LABEL.to_owned(), "not-mine".to_owned());
        let mut there = claim("1Gi", "1Gi");
        assert_eq!(
            patch(&there, &wanted).unwrap(),
            json!({"metadata": {"annotations": {"backup": "daily"}, "labels": {"team": "blue"}}})
        );
        there.annotations.extend(wanted.annotations.clone());
        there.labels.insert("team".to_owned(), "blue".to_owned());
        assert_eq!(patch(&there, &wanted), None);
    }

    #[test]
    fn the_template_follows_the_claims() {
        assert_eq!(template_size(&[], &volume("2Gi")), "2Gi");
        assert_eq!(template_size(&[claim("1Gi", "1Gi")], &volume("2Gi")), "1Gi");
        assert_eq!(template_size(&[claim("2Gi", "1Gi")], &volume("2Gi")), "2Gi");
        assert_eq!(template_size(&[claim("3Gi", "3Gi")], &volume("2Gi")), "3Gi");
    }

    #[test]
    fn growth_has_a_name_at_each_point() {
        let at = |claim: Pvc| growth(&[claim], &volume("2Gi"), None);
        let name = || vec!["js-demo-0".to_owned()];
        assert_eq!(at(claim("2Gi", "2Gi")), Growth::Done);
        assert_eq!(at(claim("1Gi", "1Gi")), Growth::Resizing(name()));
        assert_eq!(at(claim("2Gi", "1Gi")), Growth::Resizing(name()));
        assert_eq!(
            at(Pvc { file_system_pending: true, ..claim("2Gi", "1Gi") }),
            Growth::FileSystemPending(name())
        );
        assert_eq!(at(claim("3Gi", "3Gi")), Growth::Larger(name()));
        let refused = growth(&[claim("1Gi", "1Gi")], &volume("2Gi"), Some(("c".to_owned(), "no".to_owned())));
        assert_eq!(refused, Growth::Refused { claim: "c".to_owned(), problem: "no".to_owned() });
        assert_eq!(capacity(&[claim("2Gi", "1Gi"), claim("2Gi", "2Gi")]), Some(1 << 30));
    }
}
