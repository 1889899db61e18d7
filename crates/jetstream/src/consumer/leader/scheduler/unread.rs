//! How far a new leader has read the keys of its pending messages, and then those of the parked ones.

use crate::consumer::state::progress::State;

/// Each sequence is the first whose key may be unread.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Unread {
    Pending(u64),
    Parked(u64),
    Nothing,
}

impl Unread {
    pub(crate) const ALL: Self = Self::Pending(0);

    /// The next message to read. It stays the next until [`Self::pass`].
    pub(crate) fn next(&mut self, state: &State) -> Option<u64> {
        if let Self::Pending(from) = *self {
            match state.pending.range(from..).next() {
                Some((sequence, _)) => return Some(*sequence),
                None => *self = Self::Parked(0),
            }
        }
        let Self::Parked(from) = *self else { return None };
        let next = state.parked.first_from(from);
        if next.is_none() {
            *self = Self::Nothing;
        }
        next
    }

    pub(crate) fn pass(&mut self, sequence: u64) {
        if let Self::Pending(from) | Self::Parked(from) = self {
            *from = sequence.saturating_add(1);
        }
    }

    pub(crate) fn is_at_pending(self) -> bool {
        matches!(self, Self::Pending(_))
    }
}
