//! Limits the answers to reads that a stream produces in one turn.
//!
//! A small request can have a large answer, so a client that pipelines reads could otherwise occupy the shard for
//! seconds and fill the memory. Reads beyond the limit wait for a later turn, and see the state of that turn.

use std::collections::VecDeque;

use crate::request::{Request, Token};

/// Reads are answered until their answers have exceeded this size.
const TURN_BYTES: usize = 1 << 20;
/// Most memory for waiting reads. Further ones are refused.
const WAITING_BYTES_MAX: usize = 16 << 20;

#[derive(Debug, Default)]
pub(super) struct ReadQueue {
    waiting: VecDeque<(Token, Request)>,
    waiting_bytes: usize,
    /// The size of the answers in this turn.
    answered_bytes: usize,
}

impl ReadQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.waiting_bytes >= WAITING_BYTES_MAX
    }

    /// Whether a new read has to wait.
    pub(super) fn is_busy(&self) -> bool {
        self.answered_bytes >= TURN_BYTES || !self.is_empty()
    }

    pub(super) fn count_answer(&mut self, bytes: usize) {
        self.answered_bytes += bytes;
    }

    pub(super) fn begin_turn(&mut self) {
        self.answered_bytes = 0;
    }

    pub(super) fn push(&mut self, token: Token, request: Request) {
        self.waiting_bytes += size(&request);
        self.waiting.push_back((token, request));
    }

    /// Takes the next read, if this turn has room for its answer.
    pub(super) fn pop_due(&mut self) -> Option<(Token, Request)> {
        if self.answered_bytes < TURN_BYTES { self.pop() } else { None }
    }

    pub(super) fn pop(&mut self) -> Option<(Token, Request)> {
        let (token, request) = self.waiting.pop_front()?;
        self.waiting_bytes -= size(&request);
        if self.is_empty() {
            self.waiting = VecDeque::new();
        }
        Some((token, request))
    }
}

/// The API's quota covers the text of the other requests.
fn size(request: &Request) -> usize {
    let Request::DirectGet { reply, request: get } = request else { return size_of::<Request>() };
    let subjects = get.multi_last.iter().chain([&get.last_by_subj, &get.next_by_subj]);
    size_of::<Request>()
        + reply.len()
        + subjects.map(|subject| size_of::<String>() + subject.len()).sum::<usize>()
}
