//! Decides when an unreadable source is stale. Pure.

use crd::conditions::Reason;
use k8s_openapi::jiff::{SignedDuration, Timestamp};

use crate::connection::problem::Problem;

/// Intervals without a reading after which a source is stale.
pub const INTERVALS: i32 = 3;

/// The reason and message for a source that failed `now` and was last read `before`. A transient failure that lasts
/// becomes `SourceStale`; one that needs the user keeps its reason.
#[must_use]
pub fn judge(
    problem: &Problem,
    (before, now): (Timestamp, Timestamp),
    interval: SignedDuration,
) -> (Reason, String) {
    let passing = match problem {
        Problem::Operator(error) => error.reconciled_reason() == Reason::ApiError,
        Problem::Transient { reason, .. } => {
            matches!(*reason, Reason::Unreachable | Reason::Timeout | Reason::Busy | Reason::NatsError)
        }
        Problem::LoginRefused(_) => true,
        Problem::Stalled { .. } | Problem::Outdated => false,
    };
    if passing && now.duration_since(before) > interval.saturating_mul(INTERVALS) {
        // A duration would change the message at every poll.
        return (Reason::SourceStale, format!("no successful poll since {before:.0}: {problem}"));
    }
    (problem.reason(), problem.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_is_stale_after_three_silent_intervals() {
        let judged = |problem: &Problem, second| {
            let at = |second| Timestamp::from_second(second).unwrap();
            judge(problem, (at(0), at(second)), SignedDuration::from_secs(5))
        };
        for word in [Reason::Unreachable, Reason::Timeout, Reason::Busy, Reason::NatsError] {
            let problem = Problem::transient(word, "away");
            assert_eq!((judged(&problem, 15).0, judged(&problem, 16).0), (word, Reason::SourceStale));
        }
        let message = |second| judged(&Problem::transient(Reason::Timeout, "away"), second).1;
        assert_eq!(message(20), "no successful poll since 1970-01-01T00:00:00Z: away");
        assert_eq!(message(20), message(25), "each new text would be a write of the status");
        for problem in
            [Problem::transient(Reason::SourceMissing, "m"), Problem::stalled(Reason::PermissionDenied, "m")]
        {
            assert_eq!(judged(&problem, 1000).0, problem.reason(), "somebody has to change something");
        }
    }
}
