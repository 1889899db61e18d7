//! Compares the JetStream limits of a pushed account with those of a single server.

use config::options::Options;
use jetstream::limits::{AccountLimits, TierLimits};

use super::key::AccountKey;
use crate::bus::accounts::AccountSpec;

/// Restores the `old` limits if the `new` ones raise memory or storage above the server's configured maximum. A
/// cluster's capacity is not known here. An account without JetStream stays without it.
pub(super) fn keep_limits_that_fit(
    options: &Options,
    key: AccountKey,
    old: &AccountSpec,
    new: &mut AccountSpec,
) {
    let server = &options.jetstream;
    let is_single = server.enabled && options.cluster.is_none() && options.gateway.is_none();
    let (true, Some(after)) = (is_single, &new.jetstream) else { return };
    let before = old.jetstream.as_ref().map_or([0; 2], totals);
    let maxima = [("max_memory_store", server.max_memory_store), ("max_file_store", server.max_file_store)];
    for ((option, max), (before, after)) in maxima.into_iter().zip(before.into_iter().zip(totals(after))) {
        if let Some(max) = max.filter(|max| after > before.max(*max)) {
            tracing::error!(
                "Account {key} keeps its JetStream limits: the pushed limit of {after} bytes exceeds {option} of {max} \
                 bytes; lower the limit or raise {option}"
            );
            new.is_jetstream_refused = old.jetstream.is_none();
            return new.jetstream.clone_from(&old.jetstream);
        }
    }
}

/// The bytes of memory and of storage in all tiers. An unlimited tier counts as zero.
fn totals(limits: &AccountLimits) -> [u64; 2] {
    let tiers: Vec<&TierLimits> = match limits {
        AccountLimits::Flat(tier) => vec![tier],
        AccountLimits::Tiered(tiers) => tiers.iter().flatten().collect(),
    };
    let sum = |limit: fn(&TierLimits) -> i64| {
        tiers.iter().map(|tier| u64::try_from(limit(tier)).unwrap_or(0)).fold(0, u64::saturating_add)
    };
    [sum(|tier| tier.memory_bytes_max), sum(|tier| tier.storage_bytes_max)]
}
