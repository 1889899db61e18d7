//! Since when nothing is known of a source. Pure.

use crd::conditions::Reason;
use k8s_openapi::jiff::{SignedDuration, Timestamp};

use crate::connection::problem::Problem;

/// Intervals without a reading after which a source is stale.
pub const INTERVALS: i32 = 3;

/// Cause and text for a source that could not be read `now`, and was last read `before`. What somebody has to change is told as it is, and
/// what merely does not answer becomes stale: nobody should take it for a moment that passes.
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
        Problem::Stalled { .. } | Problem::Outdated => false,
    };
    if passing && now.duration_since(before) > interval.saturating_mul(INTERVALS) {
        // A time and not a duration, which would be another text at each look.
        return (Reason::SourceStale, format!("no successful poll since {before:.0}: {problem}"));
    }
    (problem.reason(), problem.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_does_not_answer_for_more_than_three_intervals_is_stale() {
        let judged = |problem: &Problem, second| {
            let at = |second| Timestamp::from_second(second).unwrap();
            judge(problem, (at(0), at(second)), SignedDuration::from_secs(5))
        };
        for word in [Reason::Unreachable, Reason::Timeout, Reason::Busy, Reason::NatsError] {
            let problem = Problem::transient(word, "away");
            assert_eq!((judged(&problem, 15).0, judged(&problem, 16).0), (word, Reason::SourceStale));
        }
        let told = |second| judged(&Problem::transient(Reason::Timeout, "away"), second).1;
        assert_eq!(told(20), "no successful poll since 1970-01-01T00:00:00Z: away");
        assert_eq!(told(20), told(25), "each new text would be a write of the status");
        for problem in
            [Problem::transient(Reason::SourceMissing, "m"), Problem::stalled(Reason::PermissionDenied, "m")]
        {
            assert_eq!(judged(&problem, 1000).0, problem.reason(), "somebody has to change something");
        }
    }
}
