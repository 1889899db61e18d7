//! The problems of a consumer: the [reason](super::diagnosis) why its jobs are late, its losses, and mistaken options.
//!
//! If it has a `deadline`, only that decides whether its messages wait too long, and the reason just explains why.

use api::duration::uptime_text;
use api::jetstream::consumer::{AckPolicy, ConsumerInfo};
use api::jetstream::health::Severity::{Critical, Info, Warning};
use api::jetstream::health::{ConsumerHealth, Kind, Problem};
use api::jetstream::jobs::Jobs;
use api::jetstream::option_keys;

use super::diagnosis::{ConsumerFacts, Reason, Situation};
use super::found::{Found, STALL, is_recent, messages};

pub(crate) fn of_consumer(
    info: &ConsumerInfo,
    health: &ConsumerHealth,
    facts: &ConsumerFacts,
) -> Vec<Problem> {
    let mut found = Found { stream: &info.stream_name, consumer: &info.name, ..Found::default() };
    let (Some(config), no_jobs) = (&info.config, Jobs::default()) else { return Vec::new() };
    let situation =
        Situation { info, config, health, jobs: health.jobs.as_deref().unwrap_or(&no_jobs), facts };
    let reason = situation.diagnose();
    if !config.deadline.is_zero() {
        check_deadline(&mut found, &situation, reason.as_ref());
    }
    if let Some(Reason { severity, kind, detail, .. }) = reason {
        // Failures are a problem even if no job is late.
        let only_explains = severity == Warning && !config.deadline.is_zero() && kind != Kind::Failing;
        found.add(if only_explains { Info } else { severity }, kind, detail);
    }
    // A delivery can run ahead of its message's commit.
    if info.delivered.consumer_seq == 0 && info.delivered.stream_seq > facts.last_sequence {
        let (start, last) = (info.delivered.stream_seq.saturating_add(1), facts.last_sequence);
        let detail = format!(
            "It skips all messages before sequence {start}, and the stream ends at {last}. Reset it."
        );
        found.add(Warning, Kind::AheadOfStream, detail);
    }
    check_losses(&mut found, info, health, facts);
    // Watchers and ordered readers leave such consumers behind.
    if config.durable_name.is_empty() && config.ack_policy == AckPolicy::None && config.deadline.is_zero() {
        found.problems.iter_mut().for_each(|problem| problem.severity = Info);
    }
    if let Some(detail) = option_keys::find_unapplied(config) {
        found.add(Warning, Kind::UnknownOption, detail);
    }
    found.apply_metadata(&config.metadata, &option_keys::of_consumer());
    found.worst_first()
}

fn check_deadline(found: &mut Found<'_>, situation: &Situation<'_>, reason: Option<&Reason>) {
    let (info, deadline) = (situation.info, situation.config.deadline.duration());
    // A message from before the consumer has not waited for it.
    match situation.longest_wait().map(|wait| wait.min(info.ts.saturating_since(info.created))) {
        None => found.add(Info, Kind::Unchecked, "Its oldest message is being read from disk.".into()),
        Some(wait) if wait > deadline => {
            let [wait, deadline] = [wait, deadline].map(uptime_text);
            let remedy = reason.map(|own| own.remedy.clone()).or_else(|| situation.rule_remedy());
            let remedy = remedy.unwrap_or_else(|| situation.backlog_remedy());
            let detail =
                format!("A message has waited for {wait}, and the deadline is {deadline}. {remedy}.");
            found.add(Critical, Kind::DeadlineMissed, detail);
        }
        Some(_) => {}
    }
}

fn check_losses(found: &mut Found<'_>, info: &ConsumerInfo, health: &ConsumerHealth, facts: &ConsumerFacts) {
    let ConsumerHealth { removed_unread, exhausted, dead_lettered, terminated, .. } = *health;
    let severity = |tally, recent| if is_recent(tally, info.ts) { recent } else { Info };
    if removed_unread.count > 0 {
        let detail = format!(
            "The stream's limits have removed {} that this consumer had not finished. Add workers, or raise the limits.",
            messages(removed_unread.count)
        );
        found.add(severity(removed_unread, Critical), Kind::RemovedUnread, detail);
    }
    if exhausted.count > 0 || facts.holds_exhausted {
        // Earlier releases and backups have no count.
        let count =
            exhausted.count.max(info.num_redelivered.unsigned_abs().saturating_sub(health.retrying)).max(1);
        let severity =
            if facts.holds_exhausted && facts.is_queue { Warning } else { severity(exhausted, Warning) };
        found.add(
            severity,
            Kind::Exhausted,
            format!("Gave up on {} after max_deliver attempts, without a dead letter.", messages(count)),
        );
    }
    if terminated.count > 0 {
        let detail = format!(
            "Workers have terminated {}. Set a dead-letter subject to keep such jobs.",
            messages(terminated.count)
        );
        found.add(severity(terminated, Warning), Kind::Terminated, detail);
    }
    let (Some(dead), Some(config)) = (&info.dead_letters, &info.config) else { return };
    let subject = &config.dead_letter_subject;
    if dead.pending > 0
        && (!dead.last_error.is_empty() || facts.oldest_delivery.1 > STALL + config.ack_wait.duration())
    {
        let reason = if dead.last_error.is_empty() { "no stream has answered" } else { &dead.last_error };
        found.add(
            Critical,
            Kind::DeadLettersPending,
            format!("Cannot store {} on {subject}: {reason}.", messages(dead.pending)),
        );
    }
    if let left @ 1.. = dead.stored.saturating_sub(dead.replayed + facts.dismissed_letters) {
        let detail =
            format!("Gave up on {}, with dead letters on {subject}. Replay or discard them.", messages(left));
        found.add(severity(dead_lettered, Warning), Kind::DeadLetters, detail);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;

    use super::*;
    use crate::problems::found::fixtures::{SECOND, document};
    use crate::problems::{KeyCount, KeyFacts};

    #[test]
    fn a_consumer_is_reported_only_once_it_has_stopped_moving() {
        let (now, young) = (
            json!({"consumer_seq": 1, "last_active": "2026-01-01T01:00:00Z"}),
            json!({"oldest_unfinished": SECOND}),
        );
        let key = json!({"held_back": 3, "busiest": [{"held_back": 3}]});
        for (changes, (deliveries, seconds), expected) in [
            (json!({}), (0, 0), None),
            (json!({"num_pending": 1}), (0, 0), Some(Kind::NoReaders)),
            (json!({"num_pending": 1, "health": young}), (0, 0), None),
            (json!({"num_pending": 1, "delivered": now}), (0, 0), None),
            (json!({"num_pending": 1, "paused": true}), (0, 0), Some(Kind::Paused)),
            (json!({"num_pending": 1, "stream_name": "$MQTT_msgs"}), (0, 0), Some(Kind::ClientOffline)),
            (
                json!({"num_ack_pending": 1, "config": {"deliver_subject": "d"}}),
                (1, 1),
                Some(Kind::NoReaders),
            ),
            (json!({"num_ack_pending": 1}), (1, 61), Some(Kind::Stalled)),
            (json!({"num_ack_pending": 1}), (1, 60), None),
            // The ninth delivery has got a delayed NAK.
            (json!({"num_ack_pending": 1}), (9, 0), None),
            (json!({"num_ack_pending": 1, "num_pending": 1}), (9, 0), Some(Kind::Stalled)),
            (json!({"num_ack_pending": 1, "num_waiting": 1}), (1, 61), None),
            (json!({"num_ack_pending": 1, "ack_floor": now}), (1, 61), None),
            (json!({"num_ack_pending": 5, "num_pending": 1}), (2, 1), Some(Kind::AckLimitReached)),
            (json!({"num_ack_pending": 5, "num_pending": 1}), (1, 1), None),
            (json!({"num_ack_pending": 5, "num_pending": 1, "ack_floor": now}), (2, 1), None),
            (json!({"subjects_ack_pending": key}), (1, 1), None),
            (json!({"subjects_ack_pending": key}), (2, 1), Some(Kind::KeyBlocked)),
            (json!({"subjects_ack_pending": key}), (1, 31), Some(Kind::KeyBlocked)),
            (json!({"subjects_ack_pending": {"is_blocked": true}}), (1, 1), Some(Kind::Blocked)),
            (json!({"dead_letters": {"pending": 2}}), (1, 1), None),
            (
                json!({"dead_letters": {"pending": 2, "last_error": "full"}}),
                (1, 1),
                Some(Kind::DeadLettersPending),
            ),
            (
                json!({"num_pending": 1, "delivered": now, "health": {"oldest_unfinished": 301 * SECOND}}),
                (0, 0),
                Some(Kind::FallingBehind),
            ),
        ] {
            let config = json!({"ack_wait": 30 * SECOND, "max_ack_pending": 5});
            let defaults = json!({"stream_name": "S", "name": "c", "config": config, "delivered": {"consumer_seq": 1}, "health": {}});
            let info: ConsumerInfo = document(changes.clone(), defaults);
            let undelivered = info.health.as_ref().unwrap().oldest_unfinished;
            let facts = ConsumerFacts {
                undelivered,
                is_at_limit: info.num_ack_pending == 5,
                oldest_delivery: (deliveries, Duration::from_secs(seconds)),

                is_retrying: deliveries == 9,
                is_queue: true,
                ..ConsumerFacts::default()
            };
            let found = of_consumer(&info, info.health.as_ref().unwrap(), &facts);
            assert!(found.iter().map(|problem| problem.kind).eq(expected), "{changes}: {found:?}");
        }
    }

    #[test]
    fn failing_workers_are_listed_before_absent_ones() {
        let problem = |kind, stream: &str| Problem {
            severity: Warning,
            kind,
            stream: stream.into(),
            ..Problem::default()
        };
        assert!(problem(Kind::Failing, "b") < problem(Kind::NoReaders, "a"));
    }

    #[test]
    fn late_jobs_have_one_reason_which_names_its_key() {
        let key = |count, total| Some(KeyCount { name: "acme".into(), count, total, rule: String::new() });
        let failing = json!({"recent_attempts": 20, "recent_failures": 20, "retrying": {"count": 20}});
        let none = KeyFacts::default;
        for (idle_workers, jobs, keys, expected, remedy) in [
            (0, json!({}), none(), Kind::FallingBehind, "Add workers."),
            (0, json!({"available": {"count": 1}}), none(), Kind::FallingBehind, "Add workers."),
            (0, json!({"available": {"count": 0}}), none(), Kind::FallingBehind, "No job waits for a worker"),
            (2, json!({}), none(), Kind::FallingBehind, "Workers are asking"),
            (
                0,
                json!({}),
                KeyFacts { busiest: key(4, 4), ..none() },
                Kind::FallingBehind,
                "\"acme\" has 4 of the 4",
            ),
            (
                0,
                json!({}),
                KeyFacts { busiest: key(2, 4), ..none() },
                Kind::FallingBehind,
                "deadline is 5s. Add workers.",
            ),
            (2, failing.clone(), none(), Kind::Failing, "Most attempts fail"),
            (
                2,
                failing.clone(),
                KeyFacts { failing: key(10, 20), ..none() },
                Kind::Failing,
                "Most attempts fail",
            ),
            (2, json!({}), KeyFacts { failing: key(10, 10), ..none() }, Kind::Failing, "\"acme\" fail"),
            (
                2,
                json!({}),
                KeyFacts { failing: key(9, 9), ..none() },
                Kind::FallingBehind,
                "Workers are asking",
            ),
            (2, failing, KeyFacts { stopped: key(7, 7), ..none() }, Kind::KeyBlocked, "its key \"acme\""),
        ] {
            let info: ConsumerInfo = document(
                json!({"stream_name": "S", "name": "c", "num_pending": 9, "num_ack_pending": 4, "num_waiting": idle_workers}),
                json!({
                    "config": {"ack_wait": 30 * SECOND, "deadline": 5 * SECOND, "fairness_key": "subject"},
                    "delivered": {"consumer_seq": 4, "last_active": "2026-01-01T01:00:00Z"},
                    "health": {"oldest_unfinished": 400 * SECOND, "jobs": jobs},
                }),
            );
            let health = info.health.as_ref().unwrap();
            let facts =
                ConsumerFacts { undelivered: health.oldest_unfinished, keys, ..ConsumerFacts::default() };
            let found = of_consumer(&info, health, &facts);
            assert!(found.iter().map(|own| own.kind).eq([Kind::DeadlineMissed, expected]), "{found:?}");
            assert!(found[0].detail.contains(remedy), "{remedy}: {found:?}");
        }
    }
}
