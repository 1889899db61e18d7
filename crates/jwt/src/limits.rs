//! Limits of accounts and users. An absent limit is 0, and [`NO_LIMIT`] is unlimited.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::NO_LIMIT;
use crate::json::is_default;

/// Limits of one connection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NatsLimits {
    /// Subscriptions.
    pub subs: i64,
    /// Bytes in total. Servers do not enforce it.
    pub data: i64,
    /// Bytes of one message.
    pub payload: i64,
}

impl NatsLimits {
    /// No limits.
    pub const UNLIMITED: Self = Self { subs: NO_LIMIT, data: NO_LIMIT, payload: NO_LIMIT };
}

/// JetStream limits of an account or of one tier.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JetStreamLimits {
    /// Bytes in memory streams; 0 allows none.
    #[serde(skip_serializing_if = "is_default")]
    pub mem_storage: i64,
    /// Bytes in file streams; 0 allows none.
    #[serde(skip_serializing_if = "is_default")]
    pub disk_storage: i64,
    /// Streams; 0 is unlimited.
    #[serde(skip_serializing_if = "is_default")]
    pub streams: i64,
    /// Consumers; 0 is unlimited.
    #[serde(skip_serializing_if = "is_default")]
    pub consumer: i64,
    /// Highest `max_ack_pending` of a consumer; 0 is unlimited.
    #[serde(skip_serializing_if = "is_default")]
    pub max_ack_pending: i64,
    /// Highest `max_bytes` of a memory stream; 0 is unlimited.
    #[serde(skip_serializing_if = "is_default")]
    pub mem_max_stream_bytes: i64,
    /// Highest `max_bytes` of a file stream; 0 is unlimited.
    #[serde(skip_serializing_if = "is_default")]
    pub disk_max_stream_bytes: i64,
    /// Every stream must set `max_bytes`.
    #[serde(skip_serializing_if = "is_default")]
    pub max_bytes_required: bool,
}

impl JetStreamLimits {
    /// JetStream without limits.
    pub const UNLIMITED: Self = Self {
        mem_storage: NO_LIMIT,
        disk_storage: NO_LIMIT,
        streams: NO_LIMIT,
        consumer: NO_LIMIT,
        max_ack_pending: 0,
        mem_max_stream_bytes: 0,
        disk_max_stream_bytes: 0,
        max_bytes_required: false,
    };

    /// Whether any storage is allowed.
    pub fn is_enabled(&self) -> bool {
        self.mem_storage != 0 || self.disk_storage != 0
    }
}

/// The limits that an operator sets for an account.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AccountLimits {
    /// Limits of each connection.
    #[serde(flatten)]
    pub nats: NatsLimits,
    /// Imports.
    #[serde(skip_serializing_if = "is_default")]
    pub imports: i64,
    /// Exports.
    #[serde(skip_serializing_if = "is_default")]
    pub exports: i64,
    /// Whether exports may have wildcards. Applies only if `exports` is limited.
    #[serde(skip_serializing_if = "is_default")]
    pub wildcards: bool,
    /// Refuse bearer tokens.
    #[serde(skip_serializing_if = "is_default")]
    pub disallow_bearer: bool,
    /// Client connections.
    #[serde(skip_serializing_if = "is_default")]
    pub conn: i64,
    /// Leafnode connections.
    #[serde(skip_serializing_if = "is_default")]
    pub leaf: i64,
    /// JetStream limits for all streams. Decoding clears them if there are tiers.
    #[serde(flatten)]
    pub jetstream: JetStreamLimits,
    /// JetStream limits by replica count: `R1`, `R3` and so on.
    #[serde(skip_serializing_if = "is_default")]
    pub tiered_limits: BTreeMap<String, JetStreamLimits>,
}

impl AccountLimits {
    /// No limits, and no JetStream.
    pub fn unlimited() -> Self {
        Self {
            nats: NatsLimits::UNLIMITED,
            imports: NO_LIMIT,
            exports: NO_LIMIT,
            wildcards: true,
            conn: NO_LIMIT,
            leaf: NO_LIMIT,
            ..Self::default()
        }
    }

    /// Whether the account may use JetStream.
    pub fn has_jetstream(&self) -> bool {
        if self.tiered_limits.is_empty() {
            self.jetstream.is_enabled()
        } else {
            self.tiered_limits.values().any(JetStreamLimits::is_enabled)
        }
    }
}
