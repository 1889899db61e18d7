//! Decides what is wrong with a consumer, a stream or an account. The API, the metrics, the console and the operator all
//! show these results.

use std::time::Duration;

use api::Time;
use api::duration::uptime_text;
use api::jetstream::account::{AccountStats, Limits};
use api::jetstream::consumer::{AckPolicy, ConsumerInfo};
use api::jetstream::health::Severity::{Critical, Info, Warning};
use api::jetstream::health::{ConsumerHealth, Kind, Problem, Severity, StreamHealth, Tally};
use api::jetstream::stream::{Discard, Retention, StreamInfo};

/// How long a consumer may make no progress, or a source be silent.
const STALL: Duration = Duration::from_secs(30);
/// How long a message may wait for a worker.
const WAIT_MAX: Duration = Duration::from_mins(5);
/// How long an event remains a problem.
const RECENT: Duration = Duration::from_mins(10);
/// The same for a loss of stored messages.
const RECENT_LOSS: Duration = Duration::from_hours(24);
const NEARLY_FULL_PERCENT: u64 = 90;

/// What the rules need beyond a consumer's info and health.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ConsumerFacts {
    /// The deliveries of the oldest unacknowledged message, and the time since its ack wait began.
    pub(crate) oldest_delivery: (u32, Duration),
    /// That message waits for a delayed redelivery.
    pub(crate) is_delayed: bool,
    /// Exhausted messages are still in the stream.
    pub(crate) holds_exhausted: bool,
    /// The stream keeps only unfinished work.
    pub(crate) is_queue: bool,
}

/// The problems of one consumer, stream or account.
#[derive(Default)]
struct Found<'a> {
    stream: &'a str,
    consumer: &'a str,
    problems: Vec<Problem>,
}

impl Found<'_> {
    fn add(&mut self, severity: Severity, kind: Kind, detail: String) {
        self.problems.push(Problem {
            severity,
            kind,
            stream: self.stream.into(),
            consumer: self.consumer.into(),
            detail,
        });
    }

    fn worst_first(mut self) -> Vec<Problem> {
        self.problems.sort();
        self.problems
    }
}

fn messages(count: u64) -> String {
    format!("{count} message{}", if count == 1 { "" } else { "s" })
}

fn is_recent(tally: Tally, now: Time) -> bool {
    tally.last.is_some_and(|last| now.saturating_since(last) < RECENT)
}

/// Zero without a limit.
fn percent(used: u64, limit: i64) -> u64 {
    used.saturating_mul(100).checked_div(limit.max(0).unsigned_abs()).unwrap_or(0)
}

pub(crate) fn of_consumer(
    info: &ConsumerInfo,
    health: &ConsumerHealth,
    facts: ConsumerFacts,
) -> Vec<Problem> {
    let mut found = Found { stream: &info.stream_name, consumer: &info.name, ..Found::default() };
    check_losses(&mut found, info, health, facts);
    if info.paused {
        let (rest, backlog) = (uptime_text(info.pause_remaining.duration()), messages(info.num_pending));
        found.add(Info, Kind::Paused, format!("Resumes in {rest}, with {backlog} waiting."));
    } else {
        check_keys(&mut found, info, facts);
        check_progress(&mut found, info, health, facts);
    }
    // Watchers and ordered readers leave such consumers behind.
    if info
        .config
        .as_ref()
        .is_some_and(|own| own.durable_name.is_empty() && own.ack_policy == AckPolicy::None)
    {
        found.problems.iter_mut().for_each(|problem| problem.severity = Info);
    }
    found.worst_first()
}

fn check_losses(found: &mut Found<'_>, info: &ConsumerInfo, health: &ConsumerHealth, facts: ConsumerFacts) {
    let ConsumerHealth { removed_unread, exhausted, dead_lettered, .. } = *health;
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
    if dead.stored > 0 {
        found.add(
            severity(dead_lettered, Warning),
            Kind::DeadLetters,
            format!("{} sent to {subject}.", messages(dead.stored)),
        );
    }
}

fn check_keys(found: &mut Found<'_>, info: &ConsumerInfo, facts: ConsumerFacts) {
    let Some(keys) = &info.subjects_ack_pending else { return };
    let (deliveries, waited) = facts.oldest_delivery;
    if keys.is_blocked {
        found.add(
            Critical,
            Kind::Blocked,
            format!("{} held back, which is the limit. New keys wait too.", messages(keys.held_back)),
        );
    } else if let Some(key) = keys.busiest.first().filter(|_| deliveries > 1 || waited > STALL) {
        found.add(
            Warning,
            Kind::KeyBlocked,
            format!("{} of one key waiting behind an unacknowledged one.", messages(key.held_back)),
        );
    }
}

fn check_progress(found: &mut Found<'_>, info: &ConsumerInfo, health: &ConsumerHealth, facts: ConsumerFacts) {
    let Some(config) = &info.config else { return };
    let (backlog, unacked) = (info.num_pending, info.num_ack_pending.unsigned_abs());
    let since = |time: Option<Time>| info.ts.saturating_since(time.unwrap_or(info.created));
    let idle = since(info.delivered.last_active).min(since(info.ack_floor.last_active));
    // Only an old message has to be read from disk.
    let is_old = health.oldest_unfinished.is_none_or(|age| age.duration() > STALL);
    let is_unread = if config.is_pull() { info.num_waiting == 0 && unacked == 0 } else { !info.push_bound };
    let silence = if facts.is_delayed && backlog > 0 { idle } else { idle.min(facts.oldest_delivery.1) };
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
        && is_old
        && percent(unacked, config.max_ack_pending) >= 100
        && since(info.ack_floor.last_active) > STALL
    {
        found.add(
            Warning,
            Kind::AckLimitReached,
            format!("{} waiting, because max_ack_pending ({unacked}) is reached.", messages(backlog)),
        );
    } else if let Some(age) = health.oldest_unfinished.map(|age| age.duration()).filter(|age| *age > WAIT_MAX)
        && backlog + health.retrying > 0
    {
        // Reading a stream's history is normal.
        let severity = if facts.is_queue || facts.oldest_delivery.0 > 1 { Warning } else { Info };
        found.add(
            severity,
            Kind::FallingBehind,
            format!("{} unfinished, the oldest for {}.", messages(backlog + unacked), uptime_text(age)),
        );
    }
}

/// The losses of a stream that its info does not show.
#[derive(Debug, Clone, Copy, Default)]
pub struct Losses {
    /// When it last continued without a majority of its copies.
    pub restarted: Option<Time>,
    /// Damage has ever made messages unreadable.
    pub was_damaged: bool,
}

/// Adds the stream's own problems to its health, if the info has that. The cluster section must be complete.
pub fn add_to_stream(info: &mut StreamInfo, losses: Losses) {
    let Some(mut health) = info.health.take() else { return };
    let mut found =
        Found { stream: &info.config.name, consumer: "", problems: std::mem::take(&mut health.problems) };
    check_messages(&mut found, info, losses);
    check_capacity(&mut found, info, &health);
    for source in info.mirror.iter().chain(&info.sources) {
        // An unreachable origin causes no error. `active` is negative before its first heartbeat.
        let silence = if source.active.0 < 0 {
            info.ts.saturating_since(
                info.cluster.as_ref().and_then(|own| own.leader_since).unwrap_or(info.created),
            )
        } else {
            source.active.duration()
        };
        if let Some(error) = &source.error {
            found.add(
                Critical,
                Kind::SourceFailing,
                format!("Cannot read from {}: {}.", source.name, error.description),
            );
        } else if silence > STALL {
            found.add(
                Warning,
                Kind::NoContact,
                format!("No messages or heartbeats arrive from {}.", source.name),
            );
        }
    }
    for peer in info.cluster.iter().flat_map(|cluster| &cluster.replicas) {
        if peer.offline {
            found.add(Warning, Kind::ReplicaOffline, format!("No contact with {}.", peer.name));
        } else if !peer.current && peer.lag > 0 {
            found.add(Warning, Kind::ReplicaBehind, format!("{} lacks {} log entries.", peer.name, peer.lag));
        }
    }
    if let Some(status) = info.cluster.as_ref().and_then(|cluster| cluster.desired.as_ref()?.status.as_ref())
    {
        found.add(Info, Kind::Moving, format!("Its replicas are being changed: {}.", status.description));
    }
    health.problems = found.worst_first();
    info.health = Some(health);
}

fn check_messages(found: &mut Found<'_>, info: &StreamInfo, losses: Losses) {
    let StreamInfo { config, state, ts, .. } = info;
    if state.lost.is_some() {
        found.add(
            Critical,
            Kind::MessagesLost,
            "Some messages could not be read from disk. Stream info lists them.".into(),
        );
    } else if let Some(age) = losses.restarted.map(|time| ts.saturating_since(time)) {
        let detail = format!(
            "It lost its quorum {} ago, and may lack messages and consumers. Restore a backup if they matter.",
            uptime_text(age)
        );
        found.add(if age < RECENT_LOSS { Critical } else { Info }, Kind::MessagesLost, detail);
    } else if losses.was_damaged {
        found.add(
            Info,
            Kind::MessagesLost,
            "Some messages were lost to damage before the last start.".into(),
        );
    }
    if config.retention == Retention::WorkQueue && state.consumer_count == 0 && state.messages > 0 {
        found.add(
            Warning,
            Kind::NoReaders,
            format!("{} waiting, and the work queue has no consumer.", messages(state.messages)),
        );
    }
}

fn check_capacity(found: &mut Found<'_>, info: &StreamInfo, health: &StreamHealth) {
    let StreamInfo { config, state, .. } = info;
    let (fill, limit) = (percent(state.bytes, config.max_bytes), "max_bytes")
        .max((percent(state.messages, config.max_msgs), "max_msgs"));
    let is_nearly_full = config.discard == Discard::New && !config.sealed && fill >= NEARLY_FULL_PERCENT;
    let (is_rejecting, rejected) = (is_recent(health.rejected, info.ts), || messages(health.rejected.count));
    if is_nearly_full && (fill >= 100 || is_rejecting) {
        found.add(
            Critical,
            Kind::Full,
            format!(
                "At {fill}% of {limit}, and has rejected {}. Raise the limit, or remove messages.",
                rejected()
            ),
        );
    } else if is_nearly_full {
        found.add(
            Warning,
            Kind::NearlyFull,
            format!("At {fill}% of {limit}. A full stream rejects new messages."),
        );
    } else if is_rejecting {
        // With `discard_new_per_subject`, a rejection is the intended answer to a repeated key.
        let severity = if config.discard_new_per_subject { Info } else { Warning };
        found.add(
            severity,
            Kind::Rejecting,
            format!("Has rejected {}. The last error was: {}.", rejected(), health.last_rejection),
        );
    }
}

/// The limits that an account has nearly reached.
pub fn of_account(stats: &AccountStats) -> Vec<Problem> {
    let mut found = Found::default();
    let mut check = |tier: &str, used: [u64; 3], limits: &Limits| {
        let named = [
            ("file storage", limits.max_storage),
            ("memory storage", limits.max_memory),
            ("streams", limits.max_streams),
        ];
        for (used, (name, limit)) in used.into_iter().zip(named) {
            if let fill @ NEARLY_FULL_PERCENT.. = percent(used, limit) {
                found.add(
                    if fill >= 100 { Critical } else { Warning },
                    Kind::AccountLimit,
                    format!("At {fill}% of its limit for {tier}{name}."),
                );
            }
        }
    };
    check("", [stats.storage, stats.memory, stats.streams.unsigned_abs()], &stats.limits);
    for (name, tier) in &stats.tiers {
        check(&format!("{name} "), [tier.storage, tier.memory, tier.streams.unsigned_abs()], &tier.limits);
    }
    found.worst_first()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const SECOND: i64 = 1_000_000_000;

    /// An hour after its creation.
    fn document<T: serde::de::DeserializeOwned>(mut changes: Value, defaults: Value) -> T {
        let times = json!({"created": "2026-01-01T00:00:00Z", "ts": "2026-01-01T01:00:00Z"});
        for (key, value) in [defaults, times].iter().flat_map(|all| all.as_object().unwrap()) {
            changes.as_object_mut().unwrap().entry(key).or_insert_with(|| value.clone());
        }
        serde_json::from_value(changes).unwrap()
    }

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
            (json!({"num_ack_pending": 5, "num_pending": 1}), (1, 1), Some(Kind::AckLimitReached)),
            (json!({"num_ack_pending": 5, "num_pending": 1, "ack_floor": now}), (1, 1), None),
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
            let facts = ConsumerFacts {
                oldest_delivery: (deliveries, Duration::from_secs(seconds)),
                holds_exhausted: false,
                is_delayed: deliveries == 9,
                is_queue: true,
            };
            let found = of_consumer(&info, info.health.as_ref().unwrap(), facts);
            assert!(found.iter().map(|problem| problem.kind).eq(expected), "{changes}: {found:?}");
        }
    }

    #[test]
    fn a_stream_is_reported_for_its_replicas_sources_and_limits() {
        let replica = |peer: Value| json!({"cluster": {"replicas": [peer]}});
        let limited = |discard| json!({"discard": discard, "max_bytes": 100});
        let rejected = |time| json!({"rejected": {"count": 1, "last": format!("2026-01-01T{time}:00Z")}});
        for (changes, expected) in [
            (replica(json!({"current": true, "lag": 2})), None),
            (replica(json!({"lag": 2})), Some(Kind::ReplicaBehind)),
            (replica(json!({"offline": true})), Some(Kind::ReplicaOffline)),
            (json!({"config": limited("old")}), None),
            (json!({"config": {"retention": "workqueue"}, "state": {"messages": 1}}), Some(Kind::NoReaders)),
            (json!({"config": limited("new")}), Some(Kind::NearlyFull)),
            (json!({"config": limited("new"), "health": rejected("00:51")}), Some(Kind::Full)),
            (json!({"health": rejected("00:51")}), Some(Kind::Rejecting)),
            (json!({"health": rejected("00:50")}), None),
            (json!({"sources": [{"active": SECOND}]}), None),
            (json!({"sources": [{"active": 31 * SECOND}]}), Some(Kind::NoContact)),
            (json!({"sources": [{"active": -1}]}), Some(Kind::NoContact)),
            (json!({"sources": [{"active": -1}], "ts": "2026-01-01T00:00:30Z"}), None),
        ] {
            let mut info =
                document(changes.clone(), json!({"config": {}, "state": {"bytes": 95}, "health": {}}));
            add_to_stream(&mut info, Losses::default());
            assert!(
                info.health.unwrap().problems.iter().map(|problem| problem.kind).eq(expected),
                "{changes}"
            );
        }
    }

    #[test]
    fn a_full_stream_names_its_limit() {
        for limit in ["max_bytes", "max_msgs"] {
            let config = json!({"config": {"discard": "new", limit: 10}});
            let mut info = document(config, json!({"state": {"bytes": 10, "messages": 10}, "health": {}}));
            add_to_stream(&mut info, Losses::default());
            assert!(info.health.unwrap().problems[0].detail.starts_with(&format!("At 100% of {limit},")));
        }
    }
}
