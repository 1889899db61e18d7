//! What waits until a removal in flight is applied: messages whose checks ask what a subject holds, and all that came behind them.

use std::collections::VecDeque;

use super::Publish;
use crate::limits::Limits;
use crate::request::{Request, Token};

/// Messages and requests that wait. More are refused with 429.
const WAITING_MAX: usize = 100_000;
/// The same in bytes of messages: what the inbox of a shard holds unless it is configured.
const BYTES_MAX: usize = 128 << 20;

/// One of them.
#[derive(Debug)]
pub(super) enum Deferred {
    Publish(Publish),
    Request(Token, Box<Request>),
}

impl Deferred {
    fn size(&self) -> usize {
        match self {
            Self::Publish(publish) => publish.subject.len() + publish.headers.len() + publish.payload.len(),
            Self::Request(..) => 0,
        }
    }
}

/// All of a stream, in the order in which they came.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    queue: VecDeque<Deferred>,
    bytes: usize,
    /// A command is partly applied, so all input waits.
    pub(super) is_held: bool,
}

impl Backlog {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty() && !self.is_held
    }

    pub(super) fn is_full(&self, limits: &Limits) -> bool {
        self.queue.len() >= WAITING_MAX || self.bytes >= BYTES_MAX.min(limits.server.queue_bytes_max)
    }

    pub(super) fn take_all(&mut self) -> VecDeque<Deferred> {
        self.bytes = 0;
        std::mem::take(&mut self.queue)
    }

    pub(super) fn push_back(&mut self, deferred: Deferred) {
        self.bytes += deferred.size();
        self.queue.push_back(deferred);
    }

    pub(super) fn push_front(&mut self, deferred: Deferred) {
        self.bytes += deferred.size();
        self.queue.push_front(deferred);
    }

    pub(super) fn pop_front(&mut self) -> Option<Deferred> {
        self.queue.pop_front().inspect(|deferred| self.bytes -= deferred.size())
    }
}
