//! Input that waits for a pending removal: a publish whose validation depends on it, and everything after that.

use std::collections::VecDeque;

use super::message::Publish;
use crate::limits::Limits;
use crate::request::{Request, Token};

/// Most publishes and requests that may wait. Further ones are refused with status 429.
const INPUTS_MAX: usize = 100_000;
/// Most bytes of waiting publishes: the default size of a shard's mailbox.
const BYTES_MAX: usize = 128 << 20;

/// The waiting input of one stream, in arrival order.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    queue: VecDeque<Input>,
    bytes: usize,
}

#[derive(Debug)]
pub(super) enum Input {
    Publish(Publish),
    Request(Token, Box<Request>),
}

impl Input {
    fn size(&self) -> usize {
        match self {
            Self::Publish(publish) => publish.subject.len() + publish.headers.len() + publish.payload.len(),
            Self::Request(..) => 0,
        }
    }
}

impl Backlog {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(super) fn is_full(&self, limits: &Limits) -> bool {
        self.queue.len() >= INPUTS_MAX || self.bytes >= BYTES_MAX.min(limits.server.queue_bytes_max)
    }

    pub(super) fn push_back(&mut self, input: Input) {
        self.bytes += input.size();
        self.queue.push_back(input);
    }

    pub(super) fn push_front(&mut self, input: Input) {
        self.bytes += input.size();
        self.queue.push_front(input);
    }

    pub(super) fn pop_front(&mut self) -> Option<Input> {
        self.queue.pop_front().inspect(|input| self.bytes -= input.size())
    }
}
