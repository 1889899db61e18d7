//! Detects a stream that refuses publishes because it has reached a limit: its own, its account's or its server's. Pure.

use api::jetstream::account::AccountStats;
use api::jetstream::health::{Kind, Problem, Severity};
use api::jetstream::stream::{Discard, Storage, StreamInfo};
use crd::conditions;

/// The message for the user if the stream is full. A byte limit counts as reached when an average message would
/// exceed it.
#[must_use]
pub(super) fn describe(info: &StreamInfo, account: Option<&AccountStats>) -> Option<String> {
    let limit = own_limit(info).or_else(|| account_limit(info, account?)).or_else(|| reported_limit(info));
    limit.filter(|_| !info.config.sealed)
}

/// Only Myelin tells an account of its servers' limits.
fn reported_limit(info: &StreamInfo) -> Option<String> {
    let is_full = |own: &&Problem| {
        own.severity == Severity::Critical && matches!(own.kind, Kind::ServerLimit | Kind::AccountLimit)
    };
    Some(conditions::column_text(&info.health.as_ref()?.problems.iter().find(is_full)?.detail))
}

fn account_limit(info: &StreamInfo, account: &AccountStats) -> Option<String> {
    let replicas = u64::try_from(info.config.num_replicas).unwrap_or(1).max(1);
    // Usage counts every replica, but the limit of a tier is for one of them.
    let (memory, storage, limits, copies) = match account.tiers.get(&format!("R{replicas}")) {
        Some(tier) => (tier.memory, tier.storage, tier.limits, replicas),
        None => (account.memory, account.storage, account.limits, 1),
    };
    let (kind, used, limit) = match info.config.storage {
        Storage::Memory => ("memory", memory, limits.max_memory),
        Storage::File => ("file", storage, limits.max_storage),
    };
    let limit = u64::try_from(limit).ok().filter(|limit| *limit > 0)?;
    let average = info.state.bytes.checked_div(info.state.messages).unwrap_or(1);
    (used.saturating_add(average.saturating_mul(replicas)) > limit.saturating_mul(copies)).then(|| {
        format!(
            "its account has used up its {limit} bytes of {kind} storage, and refuses new messages: raise the \
             account's limit, or remove messages from its streams"
        )
    })
}

fn own_limit(info: &StreamInfo) -> Option<String> {
    let (config, messages, bytes) = (&info.config, info.state.messages, info.state.bytes);
    let average = bytes.checked_div(messages).filter(|_| config.discard == Discard::New)?;
    let exceeds = |used: u64, limit: i64| u64::try_from(limit).is_ok_and(|limit| limit > 0 && used > limit);
    let limit = if exceeds(messages + 1, config.max_msgs) {
        format!("maxMsgs, {}", config.max_msgs)
    } else if exceeds(bytes.saturating_add(average), config.max_bytes) {
        format!("maxBytes, {}", config.max_bytes)
    } else {
        return None;
    };
    Some(format!(
        "it has reached {limit}, and refuses new messages: raise the limit, or consume or remove messages"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_stream_that_discards_new_messages_gets_full() {
        let is_full = |discard, max_msgs, max_bytes| {
            let mut info = StreamInfo::default();
            (info.config.discard, info.config.max_msgs, info.config.max_bytes) =
                (discard, max_msgs, max_bytes);
            (info.state.messages, info.state.bytes) = (3, 300);
            describe(&info, None).is_some()
        };
        assert!(is_full(Discard::New, 3, -1) && is_full(Discard::New, -1, 399));
        assert!(
            !is_full(Discard::New, 4, 400)
                && !is_full(Discard::New, -1, -1)
                && !is_full(Discard::Old, 3, 300)
        );
    }
}
