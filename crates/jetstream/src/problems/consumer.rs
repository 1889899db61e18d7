//! The problems of a consumer.
//!
//! If it has a `deadline`, only that decides whether its messages wait too long, and the other findings about its
//! progress just explain why. Without one, a backlog is judged by its trend.

use std::time::Duration;

use api::Time;
use api::duration::{Nanos, uptime_text};
use api::jetstream::consumer::{AckPolicy, ConsumerConfig, ConsumerInfo};
use api::jetstream::health::Severity::{Critical, Info, Warning};
use api::jetstream::health::{ConsumerHealth, Kind, Problem, Severity};
use api::jetstream::jobs::Jobs;
use api::jetstream::option_keys;

use super::found::{Found, STALL, is_recent, messages, percent};
use super::trend::Trend;

/// Without a deadline, a shorter wait is never reported.
const WAIT_MAX: Duration = Duration::from_mins(5);
/// Fewer failed attempts are never reported.
const FAILURES_MIN: u64 = 10;
/// Each job that asks for one delay fails half of its attempts, so only a larger share is reported.
const FAILING_PERCENT: u64 = 67;

/// What a consumer's leader has measured of its backlog.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Waits {
    /// The age of the oldest message that was never delivered. `None` while it is read from disk.
    pub(crate) undelivered: Option<Nanos>,
    pub(crate) trend: Trend,
    /// A fair consumer has no memory for the keys of its newest messages.
    pub(crate) lacks_memory: bool,
    /// The waiting jobs of the fairness keys that have reached their limit of retries.
    pub(crate) stopped: u64,
}

/// What the rules need beyond a consumer's info and health.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ConsumerFacts {
    pub(crate) waits: Waits,
    /// The stream's last sequence.
    pub(crate) last_sequence: u64,
    /// The deliveries of the oldest unacknowledged message, and the time since its ack wait began.
    pub(crate) oldest_delivery: (u32, Duration),
    /// That message waits for its retry.
    pub(crate) is_retrying: bool,
    /// Exhausted messages are still in the stream.
    pub(crate) holds_exhausted: bool,
    /// The stream keeps only unfinished work.
    pub(crate) is_queue: bool,
}

impl ConsumerFacts {
    /// Whether the oldest message in flight has outlasted its ack wait.
    fn is_overdue(&self, config: &ConsumerConfig) -> bool {
        self.oldest_delivery.1 > longest_ack_wait(config).max(STALL)
    }

    /// Whether that message is anything but a first attempt that is still running.
    fn is_stuck(&self, config: &ConsumerConfig) -> bool {
        self.oldest_delivery.0 > 1 || self.is_retrying || self.is_overdue(config)
    }

    /// Whether an undelivered message has waited long enough to report what holds it up.
    fn has_waited(&self, config: &ConsumerConfig) -> bool {
        let patience = if config.deadline.is_zero() { STALL } else { STALL.min(config.deadline.duration()) };
        self.waits.undelivered.is_none_or(|age| age.duration() > patience)
    }

    /// The longest wait of a message. A job that runs does not wait, nor one whose retries `max_deliver` will end.
    fn longest_wait(&self, config: &ConsumerConfig, health: &ConsumerHealth) -> Option<Duration> {
        let counts_delivered =
            self.is_overdue(config) || self.oldest_delivery.0 > 1 && config.max_deliver <= 0;
        if counts_delivered { health.oldest_unfinished } else { self.waits.undelivered }.map(Nanos::duration)
    }
}

fn longest_ack_wait(config: &ConsumerConfig) -> Duration {
    config.backoff.iter().copied().fold(config.ack_wait, Nanos::max).duration()
}

pub(crate) fn of_consumer(
    info: &ConsumerInfo,
    health: &ConsumerHealth,
    facts: ConsumerFacts,
) -> Vec<Problem> {
    let mut found = Found { stream: &info.stream_name, consumer: &info.name, ..Found::default() };
    let Some(config) = &info.config else { return Vec::new() };
    if info.paused {
        let (rest, backlog) = (uptime_text(info.pause_remaining.duration()), messages(info.num_pending));
        found.add(Info, Kind::Paused, format!("Resumes in {rest}, with {backlog} waiting."));
    } else {
        check_keys(&mut found, info, config, facts);
        check_progress(&mut found, info, config, health, facts);
    }
    if !config.deadline.is_zero() {
        found.problems.iter_mut().filter(|own| own.severity == Warning).for_each(|own| own.severity = Info);
    }
    health.jobs.iter().for_each(|jobs| check_failures(&mut found, jobs, health));
    if !config.deadline.is_zero() {
        check_deadline(&mut found, info, config, facts.longest_wait(config, health));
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
    found.apply_metadata(&config.metadata, &option_keys::of_consumer());
    found.worst_first()
}

/// The problem ends with the last job that is being retried. Workers that have gone have a problem of their own.
fn check_failures(found: &mut Found<'_>, jobs: &Jobs, health: &ConsumerHealth) {
    let Jobs { recent_attempts: attempts, recent_failures: failures, naks, timed_out, .. } = *jobs;
    if failures >= FAILURES_MIN
        && failures * 100 >= attempts * FAILING_PERCENT
        && jobs.retrying.count + health.retrying > 0
        && !found.problems.iter().any(|own| matches!(own.kind, Kind::NoReaders | Kind::Stalled))
    {
        let remedy = if timed_out > naks {
            "Most have timed out. Check that the workers run, and raise ack_wait or let them send progress."
        } else {
            "Most have got a NAK. The workers' logs should say why."
        };
        let retrying = messages(jobs.retrying.count);
        let detail = format!(
            "{failures} of the last {attempts} attempts have failed, with {retrying} waiting for a retry. {remedy}"
        );
        found.add(Warning, Kind::Failing, detail);
    }
}

/// The remedy for a missed deadline follows from the first of these problems that the consumer has.
const DEADLINE_CAUSES: [(Kind, &str); 7] = [
    (Kind::Paused, "Resume the consumer"),
    (Kind::NoReaders, "No worker asks for messages. Start workers"),
    (Kind::Stalled, "The workers do not answer. Restart them"),
    (
        Kind::AckLimitReached,
        "max_ack_pending is reached, so more workers would not help. See AckLimitReached",
    ),
    (Kind::Failing, "Most attempts fail, so more workers would not help. See Failing"),
    (Kind::Blocked, "Too many messages are held back. See Blocked"),
    (Kind::KeyBlocked, "It waits for its key, so more workers would not help. See KeyBlocked"),
];

/// The remedy if none of those explains the wait.
fn backlog_remedy(info: &ConsumerInfo, config: &ConsumerConfig) -> &'static str {
    match (info.num_waiting > 0, config.fairness_key.is_empty()) {
        (false, true) => "Add workers, or set a fairness key if one tenant's jobs hold up the others",
        (false, false) => "Add workers",
        (true, _) => "Workers are asking for messages, so look for jobs that fail or wait for their key",
    }
}

fn check_deadline(
    found: &mut Found<'_>,
    info: &ConsumerInfo,
    config: &ConsumerConfig,
    wait: Option<Duration>,
) {
    // A message from before the consumer has not waited for it.
    match wait.map(|wait| wait.min(info.ts.saturating_since(info.created))) {
        None => found.add(Info, Kind::Unchecked, "Its oldest message is being read from disk.".into()),
        Some(wait) if wait > config.deadline.duration() => {
            let [wait, deadline] = [wait, config.deadline.duration()].map(uptime_text);
            let cause =
                DEADLINE_CAUSES.iter().find(|(kind, _)| found.problems.iter().any(|own| own.kind == *kind));
            let remedy = cause.map_or_else(|| backlog_remedy(info, config), |(_, remedy)| remedy);
            let detail =
                format!("A message has waited for {wait}, and the deadline is {deadline}. {remedy}.");
            found.add(Critical, Kind::DeadlineMissed, detail);
        }
        Some(_) => {}
    }
}

fn check_losses(found: &mut Found<'_>, info: &ConsumerInfo, health: &ConsumerHealth, facts: ConsumerFacts) {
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
    if dead.stored > dead.replayed {
        found.add(
            severity(dead_lettered, Warning),
            Kind::DeadLetters,
            format!("{} sent to {subject}, and not replayed.", messages(dead.stored - dead.replayed)),
        );
    }
}

fn check_keys(found: &mut Found<'_>, info: &ConsumerInfo, config: &ConsumerConfig, facts: ConsumerFacts) {
    if facts.waits.lacks_memory {
        let detail = "It has no memory for a longer backlog, so its newest messages get no turn until older ones are \
                      finished. Raise max_working_memory if it is set, or else the memory limit.";
        return found.add(Critical, Kind::Blocked, detail.into());
    }
    if facts.waits.stopped > 0 && facts.has_waited(config) {
        let detail = format!(
            "{} waiting, because max_ack_pending ({}) jobs of their fairness key wait for a retry. Other keys go on. \
             Repair the cause of the retries, or raise the limit.",
            messages(facts.waits.stopped),
            config.max_ack_pending
        );
        return found.add(Warning, Kind::KeyBlocked, detail);
    }
    let Some(keys) = &info.subjects_ack_pending else { return };
    if keys.is_blocked {
        found.add(
            Critical,
            Kind::Blocked,
            format!("{} held back, which is the limit. New keys wait too.", messages(keys.held_back)),
        );
    } else if let Some(key) = keys.busiest.first().filter(|_| facts.is_stuck(config)) {
        found.add(
            Warning,
            Kind::KeyBlocked,
            format!("{} of one key waiting behind an unacknowledged one.", messages(key.held_back)),
        );
    }
}

/// Why `max_ack_pending` is a problem: retries keep workers idle, or the jobs in flight are stuck.
fn ack_limit_cause(
    info: &ConsumerInfo,
    config: &ConsumerConfig,
    health: &ConsumerHealth,
    (is_stuck, has_waited): (bool, bool),
) -> Option<String> {
    let retrying =
        health.jobs.as_ref().filter(|_| config.fairness_key.is_empty()).map_or(0, |jobs| jobs.retrying.count);
    if percent(retrying, config.max_ack_pending) > 50 && (is_stuck || has_waited && info.num_waiting > 0) {
        return Some(format!(
            "{retrying} unacknowledged jobs only wait for a retry. Repair their cause, raise the limit, or set a fairness key, \
             under which they hold up only their own key."
        ));
    }
    is_stuck.then(|| "Check why the workers do not acknowledge, or raise the limit.".into())
}

fn check_progress(
    found: &mut Found<'_>,
    info: &ConsumerInfo,
    config: &ConsumerConfig,
    health: &ConsumerHealth,
    facts: ConsumerFacts,
) {
    let (backlog, unacked) = (info.num_pending, info.num_ack_pending.unsigned_abs());
    let failed = health.jobs.as_ref().map_or(0, |jobs| jobs.retrying.count + jobs.given_up);
    let limited = if config.fairness_key.is_empty() { unacked } else { unacked.saturating_sub(failed) };
    let since = |time: Option<Time>| info.ts.saturating_since(time.unwrap_or(info.created));
    let idle = since(info.delivered.last_active).min(since(info.ack_floor.last_active));
    // Only an old message has to be read from disk.
    let is_old = health.oldest_unfinished.is_none_or(|age| age.duration() > STALL);
    let is_unread = if config.is_pull() { info.num_waiting == 0 && unacked == 0 } else { !info.push_bound };
    let silence = if facts.is_retrying && backlog > 0 { idle } else { idle.min(facts.oldest_delivery.1) };
    let is_silent = since(info.ack_floor.last_active) > STALL;
    let is_overdue = silence > STALL + config.ack_wait.duration();
    if backlog + unacked > 0 && is_unread && (info.delivered.consumer_seq == 0 || is_old && idle > STALL) {
        let waiting = messages(backlog + unacked);
        if info.stream_name.starts_with("$MQTT_") {
            found.add(
                Info,
                Kind::ClientOffline,
                format!("{waiting} waiting for an MQTT client to reconnect."),
            );
        } else {
            found.add(
                Warning,
                Kind::NoReaders,
                format!("{waiting} waiting, and no client is asking for them."),
            );
        }
    } else if config.is_pull() && info.num_waiting == 0 && is_overdue {
        let detail = format!(
            "{} unacknowledged, with no pull or ack for longer than ack_wait. Its workers have stopped, or are still busy.",
            messages(unacked)
        );
        found.add(Warning, Kind::Stalled, detail);
    } else if backlog > 0
        && percent(limited, config.max_ack_pending) >= 100
        && let Some(cause) = ack_limit_cause(
            info,
            config,
            health,
            (is_old && facts.is_stuck(config) && is_silent, facts.has_waited(config)),
        )
    {
        let detail =
            format!("{} waiting, because max_ack_pending ({limited}) is reached. {cause}", messages(backlog));
        found.add(Warning, Kind::AckLimitReached, detail);
    } else if let Some(wait) = facts.longest_wait(config, health)
        // A message may wait for as long as the job before it may take.
        && wait > WAIT_MAX.max(config.ack_wait.duration())
    {
        let (severity, trend) = judge_trend(facts, config);
        let (unfinished, wait) = (messages(backlog + unacked), uptime_text(wait));
        found.add(
            severity,
            Kind::FallingBehind,
            format!("{unfinished} unfinished, the oldest for {wait}.{trend}"),
        );
    }
}

/// The severity of a long wait, and a sentence about its trend.
fn judge_trend(facts: ConsumerFacts, config: &ConsumerConfig) -> (Severity, String) {
    match facts.waits.trend {
        Trend::Draining(left) => (Info, format!(" The backlog drains in about {}.", uptime_text(left))),
        Trend::Steady => (Info, " The wait does not grow.".into()),
        Trend::Growing => (Warning, " The wait grows. Add workers, or set a deadline.".into()),
        // Reading a stream's history is normal.
        Trend::Unknown => {
            (if facts.is_queue || facts.is_stuck(config) { Warning } else { Info }, String::new())
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::problems::found::fixtures::{SECOND, document};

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
                waits: Waits { undelivered, ..Waits::default() },
                last_sequence: 0,
                oldest_delivery: (deliveries, Duration::from_secs(seconds)),
                holds_exhausted: false,
                is_retrying: deliveries == 9,
                is_queue: true,
            };
            let found = of_consumer(&info, info.health.as_ref().unwrap(), facts);
            assert!(found.iter().map(|problem| problem.kind).eq(expected), "{changes}: {found:?}");
        }
    }
}
