//! Tells replicas that are briefly behind from those that stay behind. Pure.
//!
//! A replica is behind for a moment whenever a stream is created or moved, or changes its leader. That gets the
//! reason `CatchingUp`, which raises no warning.

use crd::conditions::Reason;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::jiff::{SignedDuration, Timestamp};

/// How long replicas may be behind before that is a problem.
const GRACE_PERIOD: SignedDuration = SignedDuration::from_secs(60);

/// Whether lag is within the grace period. `previous` is the condition that reports it, as the last reconcile left it.
pub fn is_brief(previous: Option<&Condition>, now: Timestamp) -> bool {
    previous.filter(|it| it.status == "False").is_none_or(|it| {
        it.reason == Reason::CatchingUp.as_str()
            && now.duration_since(it.last_transition_time.0) < GRACE_PERIOD
    })
}

#[cfg(test)]
mod tests {
    use crd::conditions::{self, ConditionType, finding};
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

    use super::*;

    #[test]
    fn lag_keeps_its_reason_only_if_it_lasts_or_follows_another_problem() {
        let mut stored = Vec::new();
        for (second, found, expected) in [
            (0, Reason::ReplicasLagging, Reason::CatchingUp),
            (59, Reason::ReplicasLagging, Reason::CatchingUp),
            (60, Reason::ReplicasLagging, Reason::ReplicasLagging),
            (61, Reason::Healthy, Reason::Healthy),
            (200, Reason::ReplicasLagging, Reason::CatchingUp),
            (201, Reason::NoLeader, Reason::NoLeader),
            (202, Reason::ReplicasLagging, Reason::ReplicasLagging),
        ] {
            let now = Timestamp::from_second(second).unwrap();
            let is_excused = found == Reason::ReplicasLagging && is_brief(stored.first(), now);
            let reason = if is_excused { Reason::CatchingUp } else { found };
            let finding = finding(ConditionType::Healthy, found == Reason::Healthy, reason, "");
            assert_eq!(finding.reason, expected, "at second {second}");
            conditions::merge(&mut stored, &[finding], 1, &Time(now));
        }
    }
}
