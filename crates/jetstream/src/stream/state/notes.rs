//! What leaders record for their successors. No command depends on it, so it is in no digest.

use std::collections::{BTreeMap, BTreeSet};

use api::jetstream::REPLAY_LANE_HEADER;
use api::jetstream::health::Tally;
use api::jetstream::stream::StreamConfig;
use bytes::Bytes;
use codec::header;
use serde::{Deserialize, Serialize};

use super::consumers::Consumers;
use super::dedupe::IdDigest;
use super::unprocessed::LETTER_SUBJECTS_MAX;
use crate::consumer::Loss;
use crate::source::{Receipt, index_name};

/// Lanes that a stream remembers. A replay uses up to 16.
const LANES_MAX: usize = 1024;

/// The last replayed dead letter of a lane: the lane, the message id and the sequence.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
struct Replayed(u64, IdDigest, u64);

/// All notes of a stream in a checkpoint, or the changed ones in a command.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Notes {
    /// The rejected publishes, with the error of the latest.
    pub(crate) rejected: Option<Box<(Tally, String)>>,
    /// By consumer id.
    pub(crate) losses: BTreeMap<u64, BTreeMap<Loss, Tally>>,
    /// By consumer id: its generation, and the dead letters that were discarded or republished in it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) dismissed: BTreeMap<u64, (u64, u64)>,
    /// Jobs and dead letters that limits have removed while no consumer read their subject.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) removed: Option<Box<Tally>>,
    /// Messages that an interest stream has dropped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) unwanted: Option<Box<Tally>>,
    /// The subjects on which it has stored dead letters.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) letter_subjects: BTreeSet<Box<str>>,
    /// By the index name of the mirror or source.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) receipts: BTreeMap<Box<str>, Receipt>,
    /// Oldest first.
    replayed: Vec<Replayed>,
    #[serde(skip)]
    pub(super) is_unsaved: bool,
}

impl Notes {
    /// The note for a message with these headers, if it is a replayed dead letter.
    pub(crate) fn of_replay(headers: &[u8], sequence: u64) -> Option<Self> {
        let lane =
            str::from_utf8(header::find(headers, REPLAY_LANE_HEADER.as_bytes())?).ok()?.parse().ok()?;
        let id = IdDigest::of(header::find(headers, crate::headers::MESSAGE_ID)?);
        Some(Self { replayed: vec![Replayed(lane, id, sequence)], ..Self::default() })
    }

    /// The sequence of a replayed message whose dead letter may still exist.
    pub(crate) fn find_replayed(&self, id: IdDigest) -> Option<u64> {
        self.replayed.iter().find(|own| own.1 == id).map(|own| own.2)
    }

    /// The note for the last messages that these mirrors and sources have received.
    pub(crate) fn of_receipts(receipts: BTreeMap<Box<str>, Receipt>) -> Self {
        Self { receipts, ..Self::default() }
    }

    /// Forgets the receipts of sources that are not configured.
    pub(super) fn configure(&mut self, config: &StreamConfig) {
        if !self.receipts.is_empty() {
            let configured = BTreeSet::from_iter(config.mirror.iter().chain(&config.sources).map(index_name));
            self.receipts.retain(|index, _| configured.contains(&**index));
            self.is_unsaved = true;
        }
    }

    pub(crate) fn loss(&self, id: u64, loss: Loss) -> Option<Tally> {
        self.losses.get(&id)?.get(&loss).copied()
    }

    /// A consumer's discarded and republished dead letters since its last reset, from these changes or else from `committed`.
    pub(crate) fn dismissed_letters(&self, committed: &Self, id: u64, generation: u64) -> u64 {
        let noted = self.dismissed.get(&id).or_else(|| committed.dismissed.get(&id));
        noted.filter(|own| own.0 == generation).map_or(0, |own| own.1)
    }

    pub(crate) fn merge(&mut self, changed: Self, consumers: &Consumers) {
        self.rejected = changed.rejected.or_else(|| self.rejected.take());
        self.removed = changed.removed.or_else(|| self.removed.take());
        self.unwanted = changed.unwanted.or_else(|| self.unwanted.take());
        let room = LETTER_SUBJECTS_MAX.saturating_sub(self.letter_subjects.len());
        self.letter_subjects.extend(changed.letter_subjects.into_iter().take(room));
        if !changed.losses.is_empty() {
            changed
                .losses
                .into_iter()
                .for_each(|(id, losses)| self.losses.entry(id).or_default().extend(losses));
            self.losses.retain(|id, _| consumers.get(*id).is_some());
        }
        if !changed.dismissed.is_empty() {
            self.dismissed.extend(changed.dismissed);
            self.dismissed.retain(|id, _| consumers.get(*id).is_some());
        }
        self.receipts.extend(changed.receipts);
        for new in changed.replayed {
            self.replayed.retain(|old| old.0 != new.0);
            self.replayed.drain(..self.replayed.len().saturating_sub(LANES_MAX - 1));
            self.replayed.push(new);
        }
        self.is_unsaved = true;
    }

    /// `None` if there are none.
    pub(crate) fn encode(&self) -> Option<Bytes> {
        let is_empty = self.rejected.is_none()
            && self.losses.is_empty()
            && self.dismissed.is_empty()
            && self.removed.is_none()
            && self.unwanted.is_none()
            && self.letter_subjects.is_empty()
            && self.receipts.is_empty()
            && self.replayed.is_empty();
        (!is_empty).then(|| serde_json::to_vec(self).ok()).flatten().map(Bytes::from)
    }
}
