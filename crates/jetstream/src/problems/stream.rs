//! The problems of a stream or an account.

use std::time::Duration;

use api::Time;
use api::duration::uptime_text;
use api::jetstream::account::{AccountStats, Limits};
use api::jetstream::health::Severity::{Critical, Info, Warning};
use api::jetstream::health::{Kind, Problem, StreamHealth};
use api::jetstream::option_keys;
use api::jetstream::stream::{Retention, StreamInfo};

use super::capacity;
use super::found::{Found, STALL, is_recent, messages, percent};
use crate::headroom::{LimitUse, NEARLY_FULL_PERCENT};

/// How long a loss of stored messages remains a problem.
const RECENT_LOSS: Duration = Duration::from_hours(24);

/// The losses of a stream that its info does not show.
#[derive(Debug, Clone, Copy, Default)]
pub struct Losses {
    /// When it last continued without a majority of its copies.
    pub restarted: Option<Time>,
    /// Damage has ever made messages unreadable.
    pub was_damaged: bool,
    /// Its messages on the dead-letter subjects of the account's consumers.
    pub dead_letters: u64,
}

/// Adds the stream's own problems to its health, if the info has that. The cluster section must be complete.
pub fn add_to_stream(info: &mut StreamInfo, losses: Losses, near_limits: &[LimitUse]) {
    let Some(mut health) = info.health.take() else { return };
    let mut found =
        Found { stream: &info.config.name, consumer: "", problems: std::mem::take(&mut health.problems) };
    check_messages(&mut found, info, losses);
    check_unprocessed(&mut found, info, &health);
    capacity::check(&mut found, info, &health, near_limits);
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
    found.apply_metadata(&info.config.metadata, &option_keys::OF_STREAM);
    health.problems = found.worst_first();
    info.health = Some(health);
}

fn check_unprocessed(found: &mut Found<'_>, info: &StreamInfo, health: &StreamHealth) {
    let StreamHealth { removed_unread: removed, unwanted, .. } = *health;
    if removed.count > 0 {
        let (count, is_log) = (messages(removed.count), info.config.retention == Retention::Limits);
        let detail = match is_log {
            true => format!(
                "Its limits have removed {count} on a dead-letter subject. Replay them sooner, or raise the limits."
            ),
            false => {
                format!(
                    "Its limits have removed {count} while no consumer read their subject. Check that one exists now."
                )
            }
        };
        found.add(if is_recent(removed, info.ts) { Critical } else { Info }, Kind::RemovedUnread, detail);
    }
    // MQTT publishes to topics that no session wants all the time.
    if is_recent(unwanted, info.ts) && !info.config.name.starts_with("$MQTT_") {
        let (severity, remedy) = match info.state.consumer_count {
            0 => (Warning, "It has no consumer. Create one, without an inactive threshold"),
            _ => (Info, "If a consumer should get them, check its filter"),
        };
        let detail = format!("Has dropped {} that no consumer wanted. {remedy}.", messages(unwanted.count));
        found.add(severity, Kind::Unwanted, detail);
    }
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
    if losses.dead_letters > 0 {
        let detail = format!(
            "Holds {} on a dead-letter subject. Replay, discard or purge them.",
            messages(losses.dead_letters)
        );
        found.add(Warning, Kind::DeadLettersWaiting, detail);
    } else if config.retention == Retention::WorkQueue && state.consumer_count == 0 && state.messages > 0 {
        found.add(
            Warning,
            Kind::NoReaders,
            format!("{} waiting, and the work queue has no consumer.", messages(state.messages)),
        );
    }
}

/// The limits that an account has nearly reached. Its largest stream reports the storage too.
pub fn of_account(stats: &AccountStats) -> Vec<Problem> {
    let mut found = Found::default();
    let mut check = |tier: &str, used: [u64; 3], limits: &Limits| {
        let named = [
            ("file storage", limits.max_storage, "Remove messages, or raise its max_file"),
            ("memory storage", limits.max_memory, "Remove messages, or raise its max_mem"),
            ("streams", limits.max_streams, "Delete streams, or raise its max_streams"),
        ];
        for (used, (name, limit, remedy)) in used.into_iter().zip(named) {
            if let fill @ NEARLY_FULL_PERCENT.. = percent(used, limit) {
                found.add(
                    if fill >= 100 { Critical } else { Warning },
                    Kind::AccountLimit,
                    format!("At {fill}% of its limit for {tier}{name}. {remedy}."),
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
    use crate::problems::found::fixtures::{SECOND, document};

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
            (json!({"config": limited("new"), "state": {"bytes": 80}}), Some(Kind::NearlyFull)),
            (json!({"config": limited("new"), "state": {"bytes": 79}}), None),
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
            add_to_stream(&mut info, Losses::default(), &[]);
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
            add_to_stream(&mut info, Losses::default(), &[]);
            assert!(info.health.unwrap().problems[0].detail.starts_with(&format!("At 100% of {limit},")));
        }
    }
}
