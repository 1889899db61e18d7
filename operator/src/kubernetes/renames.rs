//! Allows for the gap between the steps of one deployment, in which resources are applied and pruned in any order. Pure.
//!
//! Both waits count from a time in the resource itself, so a restart of the operator neither ends nor extends them.

use std::time::Duration;

use crd::annotation::{DELETION_OVERRIDE, TOMBSTONE_OF};
use crd::conditions::{self, ConditionType, Finding, Reason, Status, finding};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;

use crate::settings::Settings;

/// The labels and annotations by which deployment tools recognise their resources.
const TOOL_KEYS: [&str; 10] = [
    "argocd.argoproj.io/tracking-id",
    "argocd.argoproj.io/instance",
    // Argo CD's default before version 3.
    "app.kubernetes.io/instance",
    "kustomize.toolkit.fluxcd.io/name",
    "helm.toolkit.fluxcd.io/name",
    "meta.helm.sh/release-name",
    "app.kubernetes.io/managed-by",
    "applyset.kubernetes.io/part-of",
    "config.k8s.io/owning-inventory",
    "kapp.k14s.io/app",
];
const SYNC_WAVE: &str = "argocd.argoproj.io/sync-wave";
const SYNC_OPTIONS: &str = "argocd.argoproj.io/sync-options";
/// The annotations that [`PruneOrder`] reads.
pub const WAVE_KEYS: [&str; 2] = [SYNC_WAVE, SYNC_OPTIONS];
/// The reasons that applying or deleting another resource can clear. A server refuses a stream, for example, while
/// another has its subjects or its share of a limit.
const CLEARED_BY_OTHERS: [Reason; 9] = [
    Reason::OwnedByOther,
    Reason::Conflict,
    Reason::Refused,
    Reason::LimitsExceeded,
    Reason::AccountMissing,
    Reason::ClusterMissing,
    Reason::SecretMissing,
    Reason::ConfigMapMissing,
    Reason::GrantMissing,
];
/// The API server rounds times down to this.
const PRECISION: Duration = Duration::from_secs(1);

/// The longest expected gap between two steps of the tool that manages a resource; zero without a tool.
fn window(settings: &Settings, object: &impl ResourceExt) -> Duration {
    let has = |key: &&str| object.labels().contains_key(*key) || object.annotations().contains_key(*key);
    if TOOL_KEYS.iter().any(has) || has(&TOMBSTONE_OF) { settings.rename_window } else { Duration::ZERO }
}

/// The end of a wait that began in the second `since`; `None` for a wait of no length.
fn end(since: Timestamp, length: Duration) -> Option<Timestamp> {
    (!length.is_zero()).then(|| since.checked_add(length.saturating_add(PRECISION)).unwrap_or(Timestamp::MAX))
}

/// Until when a deleted resource keeps its data for a successor; `None` if it does not wait.
#[must_use]
pub fn successor_deadline(settings: &Settings, object: &impl ResourceExt) -> Option<Timestamp> {
    if object.annotations().get(DELETION_OVERRIDE) == Some(&object.name_any()) {
        return None;
    }
    after_deletion(object, window(settings, object))
}

/// The end of a wait that began with the deletion of a resource.
#[must_use]
pub fn after_deletion(object: &impl ResourceExt, length: Duration) -> Option<Timestamp> {
    end(object.meta().deletion_timestamp.as_ref()?.0, length)
}

/// What decides when Argo CD prunes a resource.
#[derive(Clone, Copy, Debug)]
pub struct PruneOrder {
    wave: i64,
    is_last: bool,
}

impl PruneOrder {
    /// Reads the resource's annotations.
    #[must_use]
    pub fn of(object: &impl ResourceExt) -> Self {
        let get = |key| object.annotations().get(key).map_or("", String::as_str);
        let is_last = get(SYNC_OPTIONS).split(',').any(|option| option.trim() == "PruneLast=true");
        Self { wave: get(SYNC_WAVE).parse().unwrap_or(0), is_last }
    }

    /// Argo CD prunes from the highest wave to the lowest. A sync follows `PruneLast`, but the deletion of an Application does not.
    #[must_use]
    pub const fn may_precede(self, other: Self) -> bool {
        self.wave > other.wave || other.is_last && !self.is_last
    }
}

/// Turns `Stalled` false while the rest of a deployment may still clear its cause. Returns when that ends.
///
/// `old` has the resource's conditions from before these `findings`.
pub fn defer_stall(
    settings: &Settings,
    object: &impl ResourceExt,
    (old, findings): (&[Condition], &mut [Finding]),
    now: Timestamp,
) -> Option<Timestamp> {
    let is_deleted = object.meta().deletion_timestamp.is_some();
    let stalled = findings.iter_mut().find(|it| {
        (it.type_, it.status) == (ConditionType::Stalled, Status::True)
            && (CLEARED_BY_OTHERS.contains(&it.reason) || is_deleted && it.reason == Reason::Protected)
    })?;
    let not_ready = conditions::find(old, ConditionType::Ready).filter(|ready| ready.status == "False");
    let since = not_ready.map_or(now, |ready| ready.last_transition_time.0);
    // The resource in the way may be pruned a window later, and then waits another window for a successor.
    let length = window(settings, object).saturating_mul(2).saturating_add(settings.stall_delay);
    let until = end(since, length).filter(|until| now < *until)?;
    let message = format!("waiting for other resources to be applied or deleted: {}", stalled.message);
    *stalled = finding(ConditionType::Stalled, false, Reason::Progressing, message);
    Some(until)
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::ConfigMap;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use serde_json::{Value, json};

    use super::*;
    use crate::settings::{Command, parse};

    fn settings(line: &str) -> Settings {
        let Ok(Command::Run(settings)) = parse(line.split_whitespace().map(str::to_owned), |_| None) else {
            panic!("expected the run command")
        };
        settings
    }

    fn object(mut metadata: Value, is_deleted: bool) -> ConfigMap {
        metadata["name"] = json!("orders");
        metadata["deletionTimestamp"] = json!(is_deleted.then_some("1970-01-01T00:00:00Z"));
        serde_json::from_value(json!({ "metadata": metadata })).unwrap()
    }

    fn flux() -> Value {
        json!({ "labels": { "kustomize.toolkit.fluxcd.io/name": "shop" } })
    }

    #[test]
    fn only_a_resource_that_a_tool_manages_waits_for_a_successor() {
        let deadline = |line, metadata| {
            successor_deadline(&settings(line), &object(metadata, true)).map(Timestamp::as_second)
        };
        for metadata in [
            flux(),
            json!({ "annotations": { "argocd.argoproj.io/tracking-id": "shop:/Stream:shop/orders" } }),
            json!({ "labels": { "app.kubernetes.io/instance": "shop" } }),
            json!({ "labels": { "app.kubernetes.io/managed-by": "Helm" } }),
        ] {
            assert_eq!(deadline("", metadata.clone()), Some(61), "{metadata}");
        }
        assert_eq!(deadline("--rename-window=5m", flux()), Some(301));
        assert_eq!(deadline("--rename-window=0s", flux()), None);
        assert_eq!(deadline("", json!({ "labels": { "app": "shop" } })), None);
        for (name, expected) in [("orders", None), ("other", Some(61))] {
            let mut metadata = flux();
            metadata["annotations"] = json!({ DELETION_OVERRIDE: name });
            assert_eq!(deadline("", metadata), expected);
        }
        assert_eq!(successor_deadline(&settings(""), &object(flux(), false)), None);
    }

    #[test]
    fn the_prune_order_follows_the_annotations_of_argo_cd() {
        let order = |(wave, options)| {
            let annotations = json!({ SYNC_WAVE: wave, SYNC_OPTIONS: options });
            PruneOrder::of(&object(json!({ "annotations": annotations }), false))
        };
        let last = "Replace=true, PruneLast=true";
        for (first, second, may_precede) in [
            (("first", ""), ("0", ""), false),
            (("", ""), ("-2", ""), true),
            (("-2", ""), ("", "PruneLast=false"), false),
            (("", ""), ("3", last), true),
            (("1", last), ("", ""), true),
            (("", last), ("", last), false),
        ] {
            assert_eq!(order(first).may_precede(order(second)), may_precede, "{first:?}, {second:?}");
        }
    }

    #[test]
    fn a_cause_that_another_resource_can_clear_stalls_only_if_it_lasts() {
        let is_stalled = |object: &ConfigMap, reason, was_ready: bool, second| {
            let mut old = Vec::new();
            let ready = finding(ConditionType::Ready, was_ready, Reason::Errored, "");
            conditions::merge(&mut old, &[ready], 1, &Time(Timestamp::UNIX_EPOCH));
            let mut findings = [finding(ConditionType::Stalled, true, reason, "cause")];
            let now = Timestamp::from_second(second).unwrap();
            let until = defer_stall(&settings(""), object, (&old, &mut findings), now);
            assert_eq!(until.is_none(), findings[0].status == Status::True);
            until.is_none()
        };
        let (managed, manual) = (object(flux(), false), object(json!({}), false));
        assert_eq!([130, 131].map(|at| is_stalled(&managed, Reason::OwnedByOther, false, at)), [false, true]);
        assert_eq!([10, 11].map(|at| is_stalled(&manual, Reason::OwnedByOther, false, at)), [false, true]);
        assert!(!is_stalled(&managed, Reason::AccountMissing, true, 9999), "it was Ready until now");
        assert!(is_stalled(&managed, Reason::InvalidSpec, false, 0));
        assert!(is_stalled(&managed, Reason::Protected, false, 0));
        assert!(!is_stalled(&object(flux(), true), Reason::Protected, false, 0));
    }
}
