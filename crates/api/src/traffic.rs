//! Counts of messages and bytes, in events and monitoring documents.

use serde::{Deserialize, Serialize};

/// Messages and bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MsgBytes {
    /// Messages.
    pub msgs: i64,
    /// Bytes of their headers and payloads.
    pub bytes: i64,
}

/// Messages and bytes, with the share of each kind of link where it is known.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DataStats {
    /// Messages.
    pub msgs: i64,
    /// Bytes of their headers and payloads.
    pub bytes: i64,
    /// Share of gateways.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gateways: Option<MsgBytes>,
    /// Share of routes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub routes: Option<MsgBytes>,
    /// Share of leafnodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leafs: Option<MsgBytes>,
}

impl DataStats {
    /// Totals without shares, as connections and routes have them.
    pub fn total(msgs: i64, bytes: i64) -> Self {
        Self { msgs, bytes, ..Self::default() }
    }
}
