//! Converts the servers' numbers and times for a Kubernetes status.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;

/// A count as a signed integer, which is the only kind that Kubernetes has.
#[must_use]
pub fn count(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// Truncates a time to seconds, as the API server stores it. Otherwise the status would differ at every reconcile.
#[must_use]
pub fn whole_seconds(time: api::Time) -> Option<Time> {
    const SECOND: i128 = 1_000_000_000;
    let seconds = i64::try_from(time.unix_nanos().div_euclid(SECOND)).ok()?;
    Timestamp::from_second(seconds).ok().map(Time)
}

/// The first subjects of a stream, separated by commas.
#[must_use]
pub fn subjects_column(subjects: &[String]) -> String {
    const SHOWN_MAX: usize = 5;
    let shown = subjects.iter().take(SHOWN_MAX).map(|subject| format!("{subject:.100}"));
    let rest = (subjects.len() > SHOWN_MAX).then(|| format!("+{}", subjects.len() - SHOWN_MAX));
    Vec::from_iter(shown.chain(rest)).join(",")
}
