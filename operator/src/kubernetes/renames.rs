//! Allows for the gap between the steps of one deployment, in which resources are applied and pruned in any order. Pure.
//!
//! The wait counts from a time in the resource itself, so a restart of the operator neither ends nor extends it.

use std::time::Duration;

use crd::conditions::{self, ConditionType, Finding, Reason, Status, finding};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;

use crate::settings::Settings;

/// The reasons that applying or deleting another resource can clear. A server refuses a stream, for example, while
/// another has its subjects or its share of a limit.
const CLEARED_BY_OTHERS: [Reason; 10] = [
    Reason::OwnedByOther,
    Reason::Conflict,
    Reason::Refused,
    Reason::LimitsExceeded,
    Reason::AccountMissing,
    Reason::ClusterMissing,
    Reason::SecretMissing,
    Reason::ConfigMapMissing,
    Reason::GrantMissing,
    Reason::NotEnabled,
];
/// The API server rounds times down to this.
const PRECISION: Duration = Duration::from_secs(1);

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
    let until = since.checked_add(settings.stall_delay.saturating_add(PRECISION)).ok()?;
    if settings.stall_delay.is_zero() || now >= until {
        return None;
    }
    let message = format!("waiting for other resources to be applied or deleted: {}", stalled.message);
    *stalled = finding(ConditionType::Stalled, false, Reason::Progressing, message);
    Some(until)
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::ConfigMap;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use serde_json::json;

    use super::*;
    use crate::settings::{Command, parse};

    fn object(is_deleted: bool) -> ConfigMap {
        let deleted = is_deleted.then_some("1970-01-01T00:00:00Z");
        serde_json::from_value(json!({ "metadata": { "deletionTimestamp": deleted } })).unwrap()
    }

    #[test]
    fn a_cause_that_another_resource_can_clear_stalls_only_if_it_lasts() {
        let Ok(Command::Run(settings)) = parse([], |_| None) else { panic!("expected the run command") };
        let is_stalled = |object: &ConfigMap, reason, was_ready: bool, second| {
            let mut old = Vec::new();
            let ready = finding(ConditionType::Ready, was_ready, Reason::Errored, "");
            conditions::merge(&mut old, &[ready], 1, &Time(Timestamp::UNIX_EPOCH));
            let mut findings = [finding(ConditionType::Stalled, true, reason, "cause")];
            let now = Timestamp::from_second(second).unwrap();
            let until = defer_stall(&settings, object, (&old, &mut findings), now);
            assert_eq!(until.is_none(), findings[0].status == Status::True);
            until.is_none()
        };
        let live = object(false);
        assert_eq!([120, 121].map(|at| is_stalled(&live, Reason::OwnedByOther, false, at)), [false, true]);
        assert!(!is_stalled(&live, Reason::AccountMissing, true, 9999), "it was Ready until now");
        assert!(is_stalled(&live, Reason::InvalidSpec, false, 0));
        assert!(is_stalled(&live, Reason::Protected, false, 0));
        assert!(!is_stalled(&object(true), Reason::Protected, false, 0));
    }
}
