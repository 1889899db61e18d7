//! What the clients know about one stream, and the checks of single answers.

use std::collections::{BTreeMap, BTreeSet};

use api::jetstream::stream::StreamConfig;

use super::consumer::{ConsumerHistory, Existence};
use super::digests::Digests;
use super::register::Register;
use crate::message::text;
use crate::rule::{Checked, ensure, violation};
use crate::time::Clock;

/// Suffix of the subject that schedules publish to.
pub(crate) const FIRED: &str = ".fired";

/// Every payload starts with the number of its publish.
pub(crate) fn operation_of(payload: &str) -> Option<u64> {
    payload.split_once(':')?.0.parse().ok()
}

/// The header in which a broker names the publisher.
pub(crate) const STAMP: &str = "Myelin-Publisher";

/// Every third publish has a stamp of its own.
pub(crate) fn stamp_of(payload: &[u8]) -> Option<String> {
    let operation = operation_of(&text(payload)).filter(|own| own.is_multiple_of(3))?;
    Some(format!(r#"{{"user":"u{operation}"}}"#))
}

/// Each copy of a message has the stamp of its publish, and no other.
pub(crate) fn check_stamp(headers: &[u8], payload: &[u8]) -> Checked {
    let (headers, expected) = (text(headers), stamp_of(payload));
    let found = headers.lines().filter_map(|line| line.strip_prefix(STAMP)?.strip_prefix(": "));
    ensure!(found.eq(expected.as_deref()), Content, "{:.40} has the headers {headers:?}", text(payload));
    Ok(())
}

#[derive(Debug, Default)]
pub(crate) struct Published {
    pub(crate) subject: String,
    pub(crate) payload: String,
    pub(crate) sent_at: u64,
    /// The highest sequence that was known when it was sent.
    pub(crate) floor: u64,
    pub(crate) id: Option<u64>,
    /// The earliest end of its TTL, or the time of its schedule.
    pub(crate) expires: Option<u64>,
    pub(crate) is_schedule: bool,
    pub(crate) rolls_up: bool,
    /// For a compare-and-set, the expected revision.
    pub(crate) expected: Option<u64>,
    /// The consumers that certainly need it.
    pub(crate) needed_by: Vec<String>,
    pub(crate) sequence: Option<u64>,
}

#[derive(Debug)]
pub(crate) struct Purge {
    pub(crate) subject: Option<String>,
    /// It spares this sequence and later ones.
    pub(crate) below: u64,
    /// The last operation begun before it was known to be over.
    pub(crate) last_operation: u64,
}

impl Purge {
    pub(crate) fn covers(&self, operation: u64, sequence: u64, subject: &str) -> bool {
        operation <= self.last_operation
            && sequence < self.below
            && self.subject.as_ref().is_none_or(|own| own == subject)
    }
}

/// An atomic batch of consecutive operations.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Batch {
    pub(crate) first: u64,
    pub(crate) count: u64,
    pub(crate) has_commit: bool,
}

#[derive(Debug, Default)]
pub(crate) struct StreamHistory {
    pub(crate) name: String,
    pub(crate) existence: Existence,
    /// It existed at the last audit.
    pub(crate) was_audited: bool,
    /// The last confirmed configuration.
    pub(crate) config: StreamConfig,
    /// An unconfirmed update.
    pub(crate) update: Option<StreamConfig>,
    /// Every configuration that may have been in effect since the last audit.
    pub(crate) recent_configs: Vec<StreamConfig>,
    /// The stream's own configuration after damage to the catalogue. It keeps an update that the catalogue has lost.
    pub(crate) kept_config: Option<StreamConfig>,
    /// Faults have exceeded what its storage and replicas are meant to survive. Until the next audit, only the
    /// content of messages is checked.
    pub(crate) may_lose_data: bool,
    /// The only copy may be damaged. Any loss must be reported.
    pub(crate) is_damaged: bool,
    /// Its durables must return with it after a loss.
    pub(crate) keeps_durables: bool,
    /// It copies a stream that may have lost data or been deleted.
    pub(crate) is_orphaned: bool,
    /// By operation.
    pub(crate) published: BTreeMap<u64, Published>,
    /// The operation stored at each sequence.
    pub(crate) stored: BTreeMap<u64, u64>,
    /// Sequences whose removal was confirmed or observed.
    pub(crate) removed: BTreeSet<u64>,
    /// Sequences whose deletion was requested.
    pub(crate) deletes: BTreeSet<u64>,
    pub(crate) purges: BTreeMap<u64, Purge>,
    pub(crate) batches: Vec<Batch>,
    pub(crate) consumers: BTreeMap<String, ConsumerHistory>,
    pub(crate) registers: BTreeMap<String, Register>,
    pub(crate) digests: Digests,
    pub(crate) last_sequence: u64,
    /// The lowest `first_seq` that was requested.
    pub(crate) first_sequence_min: u64,
    /// The sequence that each schedule produced.
    pub(super) fired: BTreeMap<u64, u64>,
}

impl StreamHistory {
    pub(crate) fn new(config: StreamConfig) -> Self {
        Self {
            name: config.name.clone(),
            first_sequence_min: config.first_seq,
            recent_configs: vec![config.clone()],
            config,
            ..Self::default()
        }
    }

    pub(crate) fn fewest_replicas(&self) -> usize {
        self.recent_configs.iter().map(|config| config.num_replicas as usize).min().unwrap_or(1)
    }

    /// Records that publish `operation` is stored at `sequence`.
    fn bind(&mut self, operation: u64, sequence: u64) -> Checked {
        let Some(message) = self.published.get_mut(&operation).filter(|_| !self.may_lose_data) else {
            return Ok(());
        };
        let (name, floor) = (&self.name, message.floor);
        let earlier = *message.sequence.get_or_insert(sequence);
        ensure!(
            earlier == sequence,
            SequenceReused,
            "{name}: publish {operation} is at {earlier} and {sequence}"
        );
        let holder = *self.stored.entry(sequence).or_insert(operation);
        ensure!(
            holder == operation,
            SequenceReused,
            "{name}: {sequence} holds publishes {holder} and {operation}"
        );
        ensure!(sequence > floor, SequenceReused, "{name}: publish {operation} got {sequence} after {floor}");
        self.last_sequence = self.last_sequence.max(sequence);
        match message.expected {
            Some(expected) => self.registers.entry(message.subject.clone()).or_default().written(
                &message.subject,
                expected,
                sequence,
            ),
            None => Ok(()),
        }
    }

    /// Checks a message that was read or delivered.
    pub(crate) fn check_message(&mut self, sequence: u64, subject: &str, payload: &str) -> Checked {
        if payload.is_empty() && self.config.subject_delete_marker_ttl.0 > 0 {
            return Ok(());
        }
        let name = &self.name;
        let known = operation_of(payload).and_then(|operation| self.published.get_key_value(&operation));
        let Some((&operation, message)) = known.filter(|(_, message)| message.payload == payload) else {
            return Err(violation!(
                Content,
                "{name}: {sequence} holds {payload:.40}, which was never published"
            ));
        };
        if message.is_schedule && subject.ends_with(FIRED) {
            let first = *self.fired.entry(operation).or_insert(sequence);
            ensure!(
                first == sequence || self.may_lose_data || self.is_damaged,
                Schedule,
                "{name}: schedule {operation} fired as {first} and {sequence}"
            );
            return Ok(());
        }
        ensure!(
            message.subject == subject,
            Content,
            "{name}: {sequence} has subject {subject}, not {}",
            message.subject
        );
        self.bind(operation, sequence)
    }

    /// The other publishes with the same message id.
    fn namesakes(&self, operation: u64) -> impl Iterator<Item = (&u64, &Published)> {
        let id = self.published[&operation].id;
        self.published
            .iter()
            .filter(move |(other, message)| **other != operation && id.is_some() && message.id == id)
    }

    pub(crate) fn acknowledged(&mut self, operation: u64, sequence: u64, clock: Clock) -> Checked {
        let batch = self.batches.iter().find(|batch| batch.first + batch.count - 1 == operation);
        for offset in 0..batch.map_or(1, |batch| batch.count) {
            self.bind(operation - offset, sequence.saturating_sub(offset))?;
        }
        let (sent_at, window) = (self.published[&operation].sent_at, self.config.duplicate_window.0 as u64);
        for (other, message) in self.namesakes(operation).filter(|(_, message)| message.sequence.is_some()) {
            let may_have_expired = clock.may_have_reached(sent_at.min(message.sent_at) + window);
            ensure!(
                may_have_expired || self.may_lose_data || self.is_damaged,
                Dedupe,
                "{}: publishes {other} and {operation} share an id",
                self.name
            );
        }
        Ok(())
    }

    pub(crate) fn reported_duplicate(&self, operation: u64, sequence: u64) -> Checked {
        let has_original =
            self.namesakes(operation).any(|(_, message)| message.sequence.is_none_or(|own| own == sequence));
        ensure!(
            has_original || self.may_lose_data,
            Dedupe,
            "{}: publish {operation} does not duplicate {sequence}",
            self.name
        );
        Ok(())
    }

    /// Checks a revision that a read or a refused write reported. `floor` was known when the request was sent.
    pub(crate) fn observed_revision(&mut self, key: &str, floor: u64, revision: u64) -> Checked {
        if self.may_lose_data {
            Ok(())
        } else {
            self.registers.entry(key.to_owned()).or_default().observed(key, floor, revision)
        }
    }
}
