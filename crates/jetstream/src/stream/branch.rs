//! Gives a stream a new history when its group continues from one copy, which may lack messages.

use std::ops::Range;

use serde::{Deserialize, Serialize};
use store::Timestamp;
use store::stream::Filter;

use super::state::Unsaved;
use super::{Stream, View};
use crate::consumer::AckTokens;
use crate::effect::Effects;
use crate::outside::Outside;
use crate::source::Lineage;
use crate::source::receipt::contradicts;

/// A program that builds an ack subject itself puts in a small number for the timestamp. This one is in 2001.
const REAL_TIME_MIN: Timestamp = Timestamp(1_000_000_000_000_000_000);

/// The driver's decision to begin a history. Times are Unix nanoseconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Branch {
    /// The epoch of the group that begins with it.
    pub epoch: u32,
    /// Identifies the new history.
    pub began: i64,
    /// Identifies the history of a copy that has saved no lineage, as for [`Lineage::initial`].
    pub emptied: i64,
    /// After a fork, the copies that are given up.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rivals: Vec<Rival>,
}

/// A copy that may have stored other messages under the same identity and sequences.
///
/// No server has seen the fork happen. But its sides ran one after the other, since each needed a majority. The messages
/// that both have stored by the end of the first side are therefore the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rival {
    /// Its last sequence.
    pub last_sequence: u64,
    /// The sequence and timestamp of a message that it has stored by the end of the first side; zero for none.
    pub early_message: (u64, i64),
}

impl View<'_> {
    /// The stream's history. `emptied` is as for [`Lineage::initial`].
    pub fn lineage(&self, emptied: i64) -> Lineage {
        self.state.lineages.current(self.facts(), emptied)
    }

    /// The sequence and timestamp of the last message before `time`. Zero if there is none, or it cannot be read.
    pub fn last_before(&self, time: Timestamp) -> (u64, i64) {
        let find = || {
            let sequence = self.store().last(&Filter::All, self.sequence_before(time)).ok()??;
            Some((sequence, self.store().load(sequence).ok()??.timestamp.0))
        };
        find().unwrap_or_default()
    }

    /// Zero if the store cannot be read, so that readers repeat messages and skip none.
    fn sequence_before(&self, time: Timestamp) -> u64 {
        self.store().sequence_at(time).map_or(0, |next| next.saturating_sub(1))
    }

    /// Whether an ack is for a message that this history never had. Its sequence may name another one.
    pub(super) fn is_from_another_history(&self, ack: AckTokens) -> bool {
        let (sequence, time) = (ack.stream_sequence, Timestamp(ack.timestamp.cast_signed()));
        // A history begins with a term, so only a message from before this one needs the read.
        if !self.leader.as_ref().is_some_and(|leader| (REAL_TIME_MIN..leader.since).contains(&time)) {
            return false;
        }
        let stored = self.store().state();
        stored.last_sequence < sequence || contradicts(self.store(), sequence, time)
    }

    /// The sequences under which a rival has other messages.
    fn find_contested(&self, rivals: &[Rival]) -> Range<u64> {
        let contested = rivals.iter().map(|&Rival { last_sequence, early_message: (sequence, time) }| {
            sequence.min(self.sequence_before(Timestamp(time.saturating_add(1)))) + 1..last_sequence + 1
        });
        // They are all of the other side, and each start is a lower bound.
        let both = |one: Range<u64>, other: Range<u64>| one.start.max(other.start)..one.end.max(other.end);
        contested.filter(|range| !range.is_empty()).reduce(both).unwrap_or_default()
    }
}

impl Stream {
    /// Begins a new history after the last message. No log entry has this change, so the driver must take a checkpoint,
    /// and copy the other replicas from this one.
    pub fn branch(&mut self, outside: &mut dyn Outside, effects: &mut Effects, branch: &Branch) {
        self.finish_apply(outside, effects);
        let (state, old, began) =
            (self.state(), self.view().lineage(branch.emptied), Timestamp(branch.began));
        let new = match self.config().mirror {
            // It fetches the lost messages again, under the same sequences.
            Some(_) => old.branch(began, u64::MAX, None),
            None => old
                .branch(began, state.last_sequence, Some(state.last_timestamp.unwrap_or_default()))
                .with_contested(self.view().find_contested(&branch.rivals)),
        };
        self.state.lineages.own = Some(Box::new(new));
        self.state.history.note_content();
        self.state.checkpoints.mark(Unsaved::Metadata);
    }
}

/// Begins a new history after the last message. No log entry has this change, so the driver must take a checkpoint,
/// and copy the other replicas from this one.
pub fn begin_history(stream: &mut Stream, outside: &mut dyn Outside, effects: &mut Effects, branch: &Branch) {
    stream.finish_apply(outside, effects);
    let (state, old, began) =
        (stream.state(), stream.view().lineage(branch.emptied), Timestamp(branch.began));
    let new = match stream.config().mirror {
        // It fetches the lost messages again, under the same sequences.
        Some(_) => old.branch(began, u64::MAX, None),
        None => old
            .branch(began, state.last_sequence, Some(state.last_timestamp.unwrap_or_default()))
            .with_contested(stream.view().find_contested(&branch.rivals)),
    };
    stream.state.lineages.own = Some(Box::new(new));
    stream.state.history.note_content();
    stream.state.checkpoints.mark(Unsaved::Metadata);
}
