//! The documents about the process: `/ipqueuesz`, `/debug/vars` and PROFILEZ.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::query::{Query, QueryError};

/// Internal queues by name.
pub type Ipqueuesz = BTreeMap<String, QueueStatus>;

/// An internal queue.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct QueueStatus {
    /// The number of entries that wait.
    pub pending: usize,
}

/// Selects queues.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct IpqueueszOptions {
    /// Includes empty queues.
    pub all: bool,
    /// A part of the name.
    pub filter: String,
}

impl IpqueueszOptions {
    /// Reads the options from a query.
    pub fn from_query(query: &Query<'_>) -> Result<Self, QueryError> {
        Ok(Self { all: query.boolean("all")?, filter: query.text("queues").to_owned() })
    }
}

/// The variables that a Go program publishes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Expvarz {
    /// Statistics of Go's allocator and garbage collector.
    pub memstats: serde_json::Map<String, serde_json::Value>,
    /// The command line.
    pub cmdline: Vec<String>,
}

/// The answer to PROFILEZ.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Profilez {
    /// The profile in base64.
    pub profile: Option<String>,
    /// Why there is none.
    pub error: String,
}
