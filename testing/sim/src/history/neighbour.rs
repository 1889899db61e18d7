//! What the clients of the second account know: a worker fails some jobs, and their dead letters are replayed.

use std::collections::BTreeSet;

use serde_json::Value;

use super::digests::Digests;
use crate::message::{JOB_PREFIX, Message, text};
use crate::rule::{Checked, ensure, violation};

#[derive(Debug, Default)]
pub(crate) struct Neighbour {
    /// Jobs have the number of their publish.
    pub(crate) published: BTreeSet<u64>,
    acknowledged: BTreeSet<u64>,
    /// The jobs for which the worker has sent `+ACK`.
    pub(crate) finished: BTreeSet<u64>,
    /// The unanswered jobs, with their ack subjects.
    pub(crate) deliveries: Vec<(u64, String)>,
    pub(crate) digests: Digests,
}

impl Neighbour {
    pub(crate) fn receive_ack(&mut self, job: u64, message: &Message) {
        let answer: Value = serde_json::from_slice(&message.body).unwrap_or_default();
        if answer["error"].is_null() && answer["seq"].is_u64() {
            self.acknowledged.insert(job);
        }
    }

    pub(crate) fn receive_job(&mut self, message: Message) -> Checked {
        // Status messages have no reply subject.
        let Some(reply) = message.reply else { return Ok(()) };
        let payload = text(&message.body);
        let job = payload.strip_prefix(JOB_PREFIX).and_then(|number| number.parse().ok());
        let job = job.filter(|job| self.published.contains(job)).ok_or_else(|| {
            violation!(Content, "the neighbour gets {payload:.40}, which it never published")
        })?;
        self.deliveries.push((job, reply));
        Ok(())
    }

    /// Runs when no job and no dead letter is left.
    pub(crate) fn check_finished(&self) -> Checked {
        let lost = Vec::from_iter(self.acknowledged.difference(&self.finished));
        ensure!(lost.is_empty(), JobLost, "the neighbour's jobs {lost:?} are gone");
        Ok(())
    }
}
