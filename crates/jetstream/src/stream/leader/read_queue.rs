//! Limits the answers to reads that a stream produces in one turn.
//!
//! A small request can have a large answer, so a client that pipelines reads could otherwise occupy the shard for
//! seconds and fill the memory. Reads beyond the limit wait for a later turn, and see the state of that turn.
//!
//! While the stream queues are full, the answers of one turn shrink to 64 KiB.

use budget::Queue;

use crate::limits::Limits;
use crate::request::{Request, Token};

/// Reads are answered until their answers have exceeded this size.
const TURN_BYTES: usize = 1 << 20;

#[derive(Debug, Default)]
pub(super) struct ReadQueue {
    pub(super) waiting: Queue<(Token, Request)>,
    /// The size of the answers in this turn.
    answered_bytes: usize,
}

impl ReadQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Whether a new read has to wait.
    pub(super) fn is_busy(&self, limits: &Limits) -> bool {
        !self.has_room(limits) || !self.is_empty()
    }

    /// Answers may have to wait for a quorum, so a turn has fewer while the account's queues are full.
    fn has_room(&self, limits: &Limits) -> bool {
        self.answered_bytes < TURN_BYTES && limits.may_queue(0, self.answered_bytes)
    }

    pub(super) fn count_answer(&mut self, bytes: usize) {
        self.answered_bytes += bytes;
    }

    pub(super) fn begin_turn(&mut self) {
        self.answered_bytes = 0;
    }

    /// Takes the next read, if this turn has room for its answer.
    pub(super) fn pop_due(&mut self, limits: &Limits) -> Option<(Token, Request)> {
        if self.has_room(limits) { self.waiting.pop_front() } else { None }
    }
}
