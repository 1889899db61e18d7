//! What the rules for consumers, streams and accounts share.

use std::time::Duration;

use api::Time;
use api::jetstream::health::{Kind, Problem, Severity, Tally};
use api::jetstream::metadata::Metadata;
use api::jetstream::option_keys;

/// How long a consumer may make no progress, or a source be silent.
pub(super) const STALL: Duration = Duration::from_secs(30);
/// How long an event remains a problem.
const RECENT: Duration = Duration::from_mins(10);

/// The problems of one consumer, stream or account.
#[derive(Default)]
pub(super) struct Found<'a> {
    pub(super) stream: &'a str,
    pub(super) consumer: &'a str,
    pub(super) problems: Vec<Problem>,
}

impl Found<'_> {
    pub(super) fn add(&mut self, severity: Severity, kind: Kind, detail: String) {
        self.problems.push(Problem {
            severity,
            kind,
            stream: self.stream.into(),
            consumer: self.consumer.into(),
            detail,
            ..Problem::default()
        });
    }

    /// Reports a key that is none of the owner's `options`, and makes infos of its intended problems.
    pub(super) fn apply_metadata(&mut self, metadata: &Metadata, options: &[&str]) {
        if let Some(detail) = option_keys::find_unknown(metadata, options) {
            self.add(Severity::Warning, Kind::UnknownOption, detail);
        }
        for problem in self.problems.iter_mut().filter(|own| own.consumer == self.consumer) {
            // Followers report `NoLeader` to say that they have checked nothing.
            if problem.kind != Kind::NoLeader
                && option_keys::intended(metadata).any(|own| own == Ok(problem.kind))
            {
                problem.severity = Severity::Info;
                problem.detail.push_str(" Marked as intended.");
            }
        }
    }

    pub(super) fn worst_first(mut self) -> Vec<Problem> {
        self.problems.sort();
        self.problems
    }
}

pub(super) fn messages(count: u64) -> String {
    format!("{count} message{}", if count == 1 { "" } else { "s" })
}

pub(super) fn is_recent(tally: Tally, now: Time) -> bool {
    tally.last.is_some_and(|last| now.saturating_since(last) < RECENT)
}

/// Zero without a limit.
pub(super) fn percent(used: u64, limit: i64) -> u64 {
    used.saturating_mul(100).checked_div(limit.max(0).unsigned_abs()).unwrap_or(0)
}

#[cfg(test)]
pub(super) mod fixtures {
    use serde_json::{Value, json};

    pub(crate) const SECOND: i64 = 1_000_000_000;

    /// An hour after its creation.
    pub(crate) fn document<T: serde::de::DeserializeOwned>(mut changes: Value, defaults: Value) -> T {
        let times = json!({"created": "2026-01-01T00:00:00Z", "ts": "2026-01-01T01:00:00Z"});
        for (key, value) in [defaults, times].iter().flat_map(|all| all.as_object().unwrap()) {
            changes.as_object_mut().unwrap().entry(key).or_insert_with(|| value.clone());
        }
        serde_json::from_value(changes).unwrap()
    }
}
