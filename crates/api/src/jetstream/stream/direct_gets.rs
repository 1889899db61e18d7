//! The stream options that let gets return older values. They are metadata, which every client library can set.

use super::StreamConfig;
use crate::jetstream::option_keys::{self, ACCEPTED_LOSS};

pub use crate::jetstream::option_keys::DIRECT_GETS;

const LEADER: &str = "leader";
const REPLICAS: &str = "replicas";

impl StreamConfig {
    /// Whether current followers answer direct gets too.
    pub fn has_replica_reads(&self) -> bool {
        self.metadata.get(DIRECT_GETS).is_some_and(|value| value == REPLICAS)
    }

    /// The sequence up to which lost messages count as deleted for gets too.
    pub fn accepted_loss(&self) -> u64 {
        self.metadata.get(ACCEPTED_LOSS).and_then(|value| value.parse().ok()).unwrap_or(0)
    }

    /// Gives the options their proper keys, as a server does with a create or update request.
    ///
    /// # Errors
    /// When two spellings have different values.
    pub fn normalize_option_keys(&mut self) -> Result<(), String> {
        option_keys::normalize(&mut self.metadata, &option_keys::OF_STREAM)
    }
}

/// Describes the problem with an option's value, if there is one.
pub(super) fn problem(config: &StreamConfig) -> Option<String> {
    let check = |key: &str, is_valid: fn(&str) -> bool, remedy: &str| {
        let shown: String =
            config.metadata.get(key).filter(|value| !is_valid(value))?.chars().take(64).collect();
        Some(format!("{shown:?} in metadata {key} is invalid; use {remedy}"))
    };
    check(DIRECT_GETS, |value| [LEADER, REPLICAS].contains(&value), &format!("{LEADER:?} or {REPLICAS:?}"))
        .or_else(|| check(ACCEPTED_LOSS, |value| value.parse::<u64>().is_ok(), "a sequence, such as 4711"))
}
