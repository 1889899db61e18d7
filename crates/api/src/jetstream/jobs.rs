//! The states of a consumer's unfinished messages, and its workers. They are a part of its [health](super::health).

use serde::{Deserialize, Serialize};

use crate::duration::Nanos;
use crate::optional::is_zero;

/// How a server begins the headers of a pull request that it passes to JetStream. The worker's description follows.
pub const WORKER_BLOCK_START: &[u8] = b"NATS/1.0\r\nMyelin-Worker: ";

/// Each unfinished message is in exactly one of the five states.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Jobs {
    /// They were never delivered.
    pub waiting: JobState,
    /// A connected client has them.
    pub running: JobState,
    /// They have got a NAK or timed out, and wait for their next delivery.
    pub retrying: JobState,
    /// They wait until their dead letter is stored.
    pub given_up: u64,
    /// Their worker has disconnected, or an earlier leader has delivered them.
    pub unknown: u64,
    /// The waiting and retrying ones that a free worker could get, unless `max_ack_pending` is reached. Those that a key rule holds back do not count. A retry's age counts from when it was due.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub available: Option<JobState>,
    /// The retries among those.
    pub due: u64,
    /// The longest time since the delivery of a running job.
    pub longest_run: Nanos,
    /// Attempts that have ended with a NAK under the current leader.
    pub naks: u64,
    /// Attempts whose ack wait has ended under the current leader.
    pub timed_out: u64,
    /// The attempts that have ended in the last minutes.
    pub recent_attempts: u64,
    /// Those of them that have got a NAK, timed out, or were terminated with a dead letter.
    pub recent_failures: u64,
    /// The known connections with a running job or a waiting pull request, the busiest first. Only `CONSUMER.INFO` has them.
    #[serde(skip_serializing_if = "is_zero")]
    pub workers: Vec<Worker>,
    /// The fairness keys with the most unfinished jobs. Only `CONSUMER.INFO` has them.
    #[serde(skip_serializing_if = "is_zero")]
    pub keys: Vec<KeyJobs>,
}

/// The jobs in one state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JobState {
    /// Their number.
    pub count: u64,
    /// The time since the oldest was published. `None` while it is read from disk.
    pub oldest: Option<Nanos>,
}

/// A connection that pulls from a consumer.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Worker {
    /// It differs between connections, and has no other meaning.
    pub id: String,
    /// Its IP address. Empty for a client of another account.
    #[serde(skip_serializing_if = "is_zero")]
    pub address: String,
    /// The name that the client has given it. Empty for a client of another account.
    #[serde(skip_serializing_if = "is_zero")]
    pub name: String,
    /// Its running jobs.
    pub running: u64,
    /// Its waiting pull requests.
    pub pulls: u64,
}

/// The unfinished jobs of one fairness key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyJobs {
    /// The key's tokens.
    pub key: String,
    /// Jobs that were never delivered.
    pub waiting: u64,
    /// Running jobs.
    pub running: u64,
    /// Jobs in an unknown state.
    pub unknown: u64,
    /// Jobs that wait for a retry or a dead letter.
    pub retrying: u64,
}

impl KeyJobs {
    /// All of them.
    pub fn unfinished(&self) -> u64 {
        self.waiting + self.running + self.unknown + self.retrying
    }
}

impl Jobs {
    /// The running jobs that none of `workers` has, such as those behind a leafnode.
    pub fn unattributed(&self) -> u64 {
        self.running.count.saturating_sub(self.workers.iter().map(|worker| worker.running).sum())
    }
}
