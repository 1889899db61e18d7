//! The problems of a stream that is at or near a limit: its own, its account's or its server's.

use api::jetstream::health::Severity::{Critical, Info, Warning};
use api::jetstream::health::{Kind, StreamHealth};
use api::jetstream::stream::{Discard, Storage, StreamConfig, StreamInfo};
use store::stream::State;

use super::found::{Found, is_recent, messages, percent};
use super::key_rule::suggest;
use crate::headroom::{Limit, LimitUse, NEARLY_FULL_PERCENT};

/// From this fill on, a limit is taken to be the cause of recent rejections.
const FULL_PERCENT: u64 = 90;
/// A stream that holds less of a shared limit is no cause of the shortage, and there can be thousands of them.
const SMALL_BYTES: u64 = 1 << 20;

pub(super) fn check(
    found: &mut Found<'_>,
    info: &StreamInfo,
    health: &StreamHealth,
    near_limits: &[LimitUse],
) {
    let is_rejecting = is_recent(health.rejected, info.ts);
    check_own_limits(found, info, health, is_rejecting);
    // Metrics and the log tell problems apart by their kind, so each kind reports its fullest limit.
    for kind in [Kind::AccountLimit, Kind::ServerLimit] {
        let of_kind = near_limits
            .iter()
            .filter(|own| own.is_largest || is_rejecting || own.bytes >= SMALL_BYTES)
            .filter(|own| matches!(own.limit, Limit::Account(_)) == (kind == Kind::AccountLimit));
        if let Some(usage) = of_kind.max_by_key(|own| (own.percent, own.bytes)) {
            let is_full =
                usage.is_largest && usage.percent >= 100 || is_rejecting && usage.percent >= FULL_PERCENT;
            found.add(if is_full { Critical } else { Warning }, kind, describe(usage));
        }
    }
}

/// Whether the stream refuses new messages at its own limits, and is near one.
pub(crate) fn is_nearly_full(config: &StreamConfig, stored: State) -> bool {
    config.discard == Discard::New
        && fullest_limit(config, stored.bytes, stored.messages).0 >= NEARLY_FULL_PERCENT
}

/// Its percentage and its name.
fn fullest_limit(config: &StreamConfig, bytes: u64, messages: u64) -> (u64, &'static str) {
    (percent(bytes, config.max_bytes), "max_bytes").max((percent(messages, config.max_msgs), "max_msgs"))
}

fn check_own_limits(found: &mut Found<'_>, info: &StreamInfo, health: &StreamHealth, is_rejecting: bool) {
    let StreamInfo { config, state, .. } = info;
    let (fill, limit) = fullest_limit(config, state.bytes, state.messages);
    let rejected = || messages(health.rejected.count);
    if config.discard == Discard::New && !config.sealed && fill >= NEARLY_FULL_PERCENT {
        let remedy = match health
            .largest_key
            .as_ref()
            .filter(|(_, key)| 2 * key.unfinished() > state.messages)
        {
            Some((consumer, key)) => format!(
                "The key {:?} has {} of its {}. Give the consumer {consumer:?} {}, and cancel jobs with `myelin jobs` or \
                 raise the limit.",
                key.key,
                key.unfinished(),
                messages(state.messages),
                suggest(&key.key, &format!("backlog={}", state.messages.div_ceil(2)))
            ),
            None => "Raise the limit, or remove messages.".into(),
        };
        if fill >= 100 || is_rejecting && fill >= FULL_PERCENT {
            let detail = format!("At {fill}% of {limit}, and has rejected {}. {remedy}", rejected());
            return found.add(Critical, Kind::Full, detail);
        }
        let detail = format!("At {fill}% of {limit}. A full stream rejects new messages. {remedy}");
        found.add(Warning, Kind::NearlyFull, detail);
    }
    if is_rejecting {
        // With `discard_new_per_subject`, a rejection is the intended answer to a repeated key.
        let severity = if config.discard_new_per_subject { Info } else { Warning };
        found.add(
            severity,
            Kind::Rejecting,
            format!("Has rejected {}. The last error was: {}.", rejected(), health.last_rejection),
        );
    }
}

/// It names no other stream, because the user may not be allowed to see that.
fn describe(usage: &LimitUse) -> String {
    let (limit, remedy) = match usage.limit {
        Limit::MessageIds => (
            "server's memory for message ids",
            "Shorten duplicate_window, or raise max_working_memory if it is set, or else the memory limit",
        ),
        Limit::Indexes => (
            "server's memory for subjects, TTLs and schedules",
            "Remove messages, use fewer subjects, or raise the memory limit",
        ),
        Limit::MemoryStreams => (
            "server's memory for memory streams",
            "Remove messages, or raise max_memory_store and the memory limit",
        ),
        Limit::FileStreams => {
            ("server's file storage", "Remove messages, or enlarge the volume and raise max_file_store")
        }
        Limit::Account(Storage::Memory) => {
            ("account's memory storage", "Remove messages, or raise its max_mem")
        }
        Limit::Account(Storage::File) => ("account's file storage", "Remove messages, or raise its max_file"),
    };
    let size = match usage.bytes >> 20 {
        0..10 => format!("{} KiB", usage.bytes.div_ceil(1 << 10)),
        mebibytes => format!("{mebibytes} MiB"),
    };
    let rank = if usage.is_largest { "the largest" } else { "not the largest" };
    format!(
        "The {limit} is at {}%, and publishes are rejected when it is full. This stream uses {size}, and is {rank} of \
         the account's streams on its server. {remedy}.",
        usage.percent
    )
}
