//! Notices that a fault has taken messages from a stream which its backup has.
//!
//! Every later point names the last point from before the fault. That one stays the default for a restore, and outlives
//! the retention, until the stream has stored as many new messages as it has lost.
//!
//! A mirror has lost only the messages that it has not fetched again.

use api::jetstream::stream::StreamState;
use jetstream::source::Lineage;
use serde::{Deserialize, Serialize};
use store::Timestamp;

use crate::names::PointName;

/// The last point before a fault.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Loss {
    /// Its serial, index and time.
    point: (u64, u64, i64),
    lineage: Lineage,
    last_sequence: u64,
    messages: u64,
    /// The stream's last sequence at which it has as many new messages as it has lost.
    replaced_at: u64,
}

impl Loss {
    /// A point that has lost nothing so far.
    pub(crate) fn candidate(name: PointName, lineage: Lineage, state: &StreamState) -> Self {
        let point = (name.serial, name.index, name.time.0);
        Self { point, lineage, last_sequence: state.last_seq, messages: state.messages, replaced_at: 0 }
    }

    pub(crate) fn point(&self) -> PointName {
        let (serial, index, time) = self.point;
        PointName { serial, index, time: Timestamp(time) }
    }

    /// Whether a stream that ends at this sequence has fewer new messages than it has lost.
    pub(crate) fn outweighs(&self, last_sequence: u64) -> bool {
        last_sequence < self.replaced_at
    }

    /// The same as [`Self::find`] for a mirror. Its sequences are its origin's, so only its count shows what it lacks.
    pub(crate) fn find_in_mirror(
        self,
        earlier: Option<Self>,
        lineage: &Lineage,
        state: &StreamState,
    ) -> Option<Self> {
        let is_open = earlier.as_ref().is_some_and(|earlier| earlier.outweighs(self.last_sequence));
        let is_intact = self.lineage == *lineage && self.last_sequence <= state.last_seq;
        if is_open || is_intact { earlier } else { Some(Self { replaced_at: u64::MAX, ..self }) }
    }

    /// The loss of a damaged stream, which has kept its sequences. `found` is the result of [`Self::find`].
    pub(crate) fn find_after_damage(self, found: Option<Self>, state: &StreamState) -> Option<Self> {
        if found.as_ref().is_some_and(|found| found.outweighs(state.last_seq)) {
            return found;
        }
        Self { replaced_at: u64::MAX, ..self }.recount(state).or(found)
    }

    /// Whether the stream has all messages of the point again, because a missing file was put back.
    pub(crate) fn is_undone(&self, lineage: &Lineage, state: &StreamState) -> bool {
        self.lineage == *lineage
            && (self.last_sequence..self.replaced_at).contains(&state.last_seq)
            && self.clone().recount(state).is_none()
    }

    /// Recomputes the loss from message counts. `None` if the stream still has all messages of the point.
    pub(crate) fn recount(self, state: &StreamState) -> Option<Self> {
        let old = state.messages.saturating_sub(state.last_seq.saturating_sub(self.last_sequence));
        let lost = self.messages.saturating_sub(old);
        (lost > 0).then(|| Self { replaced_at: self.replaced_at.min(self.last_sequence + lost), ..self })
    }

    /// The loss of a stream that now has this lineage and last sequence. `self` is its newest point, and `earlier` the
    /// loss in that. An empty stream of its configuration ends at `start`.
    pub(crate) fn find(
        self,
        earlier: Option<Self>,
        lineage: &Lineage,
        start: u64,
        last: u64,
    ) -> Option<Self> {
        if self.lineage == *lineage && self.last_sequence <= last {
            return earlier;
        }
        let compare = |own: Self| {
            let kept = lineage.shared_with(&own.lineage, own.last_sequence).unwrap_or(0).min(last).max(start);
            let lost = own.last_sequence.saturating_sub(kept).min(own.messages);
            (lost > 0).then(|| Self { replaced_at: kept + lost, ..own })
        };
        match earlier.map(|own| (own.outweighs(self.last_sequence), compare(own))) {
            Some((true, Some(earlier))) => Some(earlier),
            // The lost copy has returned, and has more than the stream had meanwhile.
            Some((true, None)) => None,
            _ => compare(self),
        }
    }
}
