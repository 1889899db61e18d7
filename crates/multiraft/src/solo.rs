//! The fast path for a group with one member, where every durable entry is committed.
//!
//! It produces the same outputs as a [`crate::replica::Replica`] would, in less time and memory. A running group
//! switches between the two when it gains or loses its other members.

use bytes::Bytes;

use crate::log::Log;
use crate::membership::Membership;
use crate::ready::{Receipt, Write};
use crate::start::Start;
use crate::types::{Entry, HardState, PeerId};

/// The only member of a group. It always leads.
#[derive(Debug, Default)]
pub(crate) struct Solo {
    pub(crate) id: PeerId,
    pub(crate) membership: Membership,
    pub(crate) log: Log,
    pub(crate) term: u64,
    /// Whether `term` has been handed out to be persisted.
    pub(crate) is_term_written: bool,
    /// The last durable index.
    pub(crate) commit: u64,
    /// The latest read barrier that has not been reported yet.
    pub(crate) read_token: Option<u64>,
    /// The last heartbeat round of this term. A member that returns can still answer it, so the count must not restart.
    pub(crate) round: u64,
}

impl Solo {
    /// Starts a new term on a validated state.
    pub(crate) fn new(start: Start) -> Self {
        let mut solo = Self {
            id: start.id,
            commit: start.last_index(),
            membership: start.membership,
            log: Log::new(start.snapshot, start.entries, start.applied),
            term: start.hard_state.term + 1,
            is_term_written: false,
            read_token: None,
            round: 0,
        };
        solo.propose(Bytes::new());
        solo
    }

    pub(crate) fn propose(&mut self, payload: Bytes) {
        self.log.append(Entry { index: self.log.last() + 1, term: self.term, payload, is_membership: false });
    }

    pub(crate) fn take_write(&mut self) -> Option<Write> {
        if self.log.written() == self.log.last() {
            return None;
        }
        let hard_state = HardState { term: self.term, vote: Some(self.id), commit: self.commit };
        Some(Write {
            hard_state: (!std::mem::replace(&mut self.is_term_written, true)).then_some(hard_state),
            entries: self.log.take_unwritten(),
            receipt: Receipt { last: self.log.last(), term: self.term, ..Receipt::default() },
            ..Write::default()
        })
    }
}
