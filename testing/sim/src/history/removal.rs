//! Whether a request, a limit or the retention policy can have removed a message.

use api::jetstream::stream::{Retention, StreamConfig};

use super::stream::{Published, StreamHistory};
use crate::cluster::Contents;
use crate::time::Clock;

/// An upper bound for a message's headers and storage overhead.
const OVERHEAD_MAX: usize = 250;

impl StreamHistory {
    pub(super) fn may_be_gone(
        &self,
        operation: u64,
        sequence: u64,
        contents: &Contents,
        clock: Clock,
    ) -> bool {
        self.removed.contains(&sequence)
            || self.may_be_deleted(operation, sequence)
            || self.may_exceed_limits(operation, sequence, contents, clock)
            || self.may_be_consumed(operation, sequence)
    }

    /// The other publishes that may be stored after `sequence`.
    fn later(&self, operation: u64, sequence: u64) -> impl Iterator<Item = &Published> {
        let others =
            self.published.iter().filter(move |(other, _)| **other != operation).map(|(_, message)| message);
        others.filter(move |message| message.sequence.is_none_or(|own| own > sequence))
    }

    /// By a delete, a purge or a rollup.
    pub(super) fn may_be_deleted(&self, operation: u64, sequence: u64) -> bool {
        let subject = &self.published[&operation].subject;
        self.deletes.contains(&sequence)
            || self.purges.values().any(|purge| purge.covers(operation, sequence, subject))
            || self.later(operation, sequence).any(|later| later.rolls_up && later.subject == *subject)
    }

    pub(super) fn may_exceed_limits(
        &self,
        operation: u64,
        sequence: u64,
        contents: &Contents,
        clock: Clock,
    ) -> bool {
        let message = &self.published[&operation];
        let later = || self.later(operation, sequence);
        let size = |message: &Published| message.subject.len() + message.payload.len() + OVERHEAD_MAX;
        let bytes: usize = later().chain([message]).map(size).sum();
        let successors = later().filter(|later| later.subject == message.subject).count();
        let reaches = |value: u64, limit: i64| limit > 0 && value >= limit as u64;
        let exceeds = |config: &StreamConfig| {
            reaches(contents.last_sequence.saturating_sub(sequence), config.max_msgs)
                || reaches(bytes as u64, config.max_bytes)
                || reaches(successors as u64, config.max_msgs_per_subject)
                || reaches(clock.latest() - message.sent_at, config.max_age.0)
        };
        message.expires.is_some_and(|time| clock.may_have_reached(time))
            || self.recent_configs.iter().chain(&self.kept_config).any(exceeds)
    }

    fn may_be_consumed(&self, operation: u64, sequence: u64) -> bool {
        match self.config.retention {
            Retention::Limits => false,
            Retention::WorkQueue => self.consumers.values().any(|consumer| {
                !consumer.delivered.is_empty() && consumer.may_be_done(operation, sequence)
                    || consumer.letters.contains_key(&operation)
            }),
            Retention::Interest => {
                let mut needing =
                    self.published[&operation].needed_by.iter().map(|name| &self.consumers[name]);
                needing.all(|consumer| !consumer.is_stable() || consumer.may_be_done(operation, sequence))
            }
        }
    }
}
