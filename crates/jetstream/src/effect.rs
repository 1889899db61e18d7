//! The actions that a stream asks its driver to take.
//!
//! Commands accumulate as bytes, so that those of one turn share a log entry. Other effects form an ordered
//! queue. The driver empties both at least once per turn.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use api::ApiError;
use api::jetstream::advisory;
use api::jetstream::consumer::ConsumerConfig;
use bytes::{Bytes, BytesMut};
use store::stream::{ColdRead, Damage};

use crate::request::{Response, Token};

/// The urgency of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Priority {
    /// A client or a commit may be waiting for it.
    Foreground,
    /// It runs on fewer threads, and never queues ahead of those.
    Background,
}

/// The size at which the proposed commands become an entry at once. Several entries then fit into a follower's
/// window, and their buffers are small enough for the allocator to reuse.
const ENTRY_BYTES: usize = 256 << 10;
/// Entries up to this size share a buffer.
const SHARED_ENTRY_BYTES: usize = 64 << 10;

/// One action for the driver.
#[derive(Debug)]
pub enum Effect {
    /// Publish into the stream's account: acknowledgements, statuses, heartbeats, republished messages.
    Send(Send),
    /// Publish the answer to a direct get, or a part of it. The driver first makes sure that it is current.
    GetAnswer(Send),
    /// Hand a stored message to a consumer's client.
    Deliver(Deliver),
    /// Answer a request.
    Reply(Token, Result<Response, ApiError>),
    /// Publish an advisory or a metric. The shell adds its id, time and domain.
    Advise(Box<Advisory>),
    /// Call `handle_interest` whenever interest in this literal subject changes.
    Watch(Bytes),
    /// End a `Watch`.
    Unwatch(Bytes),
    /// A consumer with this name, id and configuration was created or updated.
    ConsumerAdded(Box<str>, u64, Arc<ConsumerConfig>),
    /// The consumer with this name was removed.
    ConsumerRemoved(Box<str>),
    /// Subscribe in the stream's account, and pass the messages to `handle_sourced`.
    Subscribe {
        /// Identifies the subscription. It is not reused while the stream is open.
        inbox: u64,
        /// Literal subject.
        subject: Bytes,
    },
    /// End a subscription.
    Unsubscribe(u64),
    /// Start or stop answering direct gets for the mirror's origin.
    AnswerForOrigin(bool),
    /// Run this read in the background, unless its reader is gone. Give the stream a turn afterwards in either case.
    Read(Weak<ColdRead>, Priority),
    /// Drop this in the background, because freeing it takes long.
    Free(Box<dyn std::fmt::Debug + std::marker::Send>),
    /// Take a checkpoint, so that unused files can be removed.
    Checkpoint,
    /// A message was erased. A checkpoint must overwrite it in its block, and the log must drop it.
    Erased,
    /// Stored data could not be read. The driver reports it in the server log, in health checks and by an
    /// advisory.
    Damaged(Damage),
}

impl Effect {
    /// About the memory that it takes, and the size of what it sends.
    #[inline]
    pub fn size(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::Send(send) | Self::GetAnswer(send) => send.headers.len() + send.payload.len(),
                Self::Deliver(deliver) => deliver.headers.len() + deliver.payload.len(),
                Self::Reply(_, Ok(response)) => response.size(),
                _ => 0,
            }
    }
}

/// An advisory or metric. The driver adds the id, time and domain, and chooses the subject.
#[derive(Debug, Clone, PartialEq)]
pub enum Advisory {
    /// A consumer was created or deleted.
    Consumer(advisory::ConsumerAction),
    /// A consumer was paused or resumed.
    Paused(advisory::ConsumerPause),
    /// A client was pinned.
    Pinned(advisory::ConsumerGroupPinned),
    /// A client was unpinned.
    Unpinned(advisory::ConsumerGroupUnpinned),
    /// A message reached `max_deliver`.
    MaxDeliveries(advisory::MaxDeliveries),
    /// A client sent a negative ack.
    Naked(advisory::MessageNaked),
    /// A client terminated a message.
    Terminated(advisory::MessageTerminated),
    /// A sampled acknowledgement.
    Acked(advisory::ConsumerAck),
    /// A dead letter is not stored yet.
    DeadLetterFailed(advisory::DeadLetterFailed),
    /// An atomic batch was abandoned.
    BatchAbandoned(advisory::StreamBatchAbandoned),
}

/// A message to publish.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Send {
    /// Literal subject.
    pub subject: Bytes,
    /// Reply subject.
    pub reply: Option<Bytes>,
    /// Header block; empty for none.
    pub headers: Bytes,
    /// Body.
    pub payload: Bytes,
}

/// A stored message for a client. It is routed by `to`, but the client sees `subject`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deliver {
    /// Deliver subject or inbox of the pull request.
    pub to: Bytes,
    /// Subject the message was stored under.
    pub subject: Bytes,
    /// Acknowledgement subject.
    pub reply: Bytes,
    /// Header block; empty for none.
    pub headers: Bytes,
    /// Body.
    pub payload: Bytes,
}

/// Collects the effects of one call.
#[derive(Debug, Default)]
pub struct Effects {
    /// The commands to propose, encoded as in a log entry.
    pub proposal: BytesMut,
    /// The other effects, in order.
    pub queue: VecDeque<Effect>,
    /// A client waits for a command to commit. Otherwise the driver may delay the consumers' commands to
    /// batch them.
    pub awaited: bool,
    /// If the proposal has this length, nothing waits for it, and the driver may keep it briefly for further commands.
    pub deferrable_bytes: usize,
    /// A queued answer depends on the leader's state without following a commit of its own. The driver holds the
    /// queue until a quorum has confirmed the leadership, and clears this flag.
    pub needs_barrier: bool,
    /// The messages that this replica has committed as the leader of a replicated stream. The driver takes the count.
    pub replicated: Traffic,
}

/// A number of messages and their size.
#[derive(Debug, Clone, Copy, Default)]
pub struct Traffic {
    /// Messages.
    pub messages: u64,
    /// Their bytes.
    pub bytes: u64,
}

impl Effects {
    /// Whether the driver must propose the commands now instead of at the end of the turn.
    #[inline]
    pub fn is_entry_full(&self) -> bool {
        self.proposal.len() > ENTRY_BYTES
    }

    /// Takes the proposed commands as one entry, which may be empty. An idle stream keeps no large buffer.
    pub fn take_entry(&mut self) -> Bytes {
        self.deferrable_bytes = 0;
        if self.proposal.capacity() <= SHARED_ENTRY_BYTES {
            return if self.proposal.is_empty() { Bytes::new() } else { self.proposal.split().freeze() };
        }
        // More commands usually follow a full entry in the same turn.
        let next_bytes = if self.is_entry_full() { self.proposal.len().min(2 * ENTRY_BYTES) } else { 0 };
        std::mem::replace(&mut self.proposal, BytesMut::with_capacity(next_bytes + next_bytes / 8)).freeze()
    }

    /// Queues an effect.
    #[inline]
    pub fn push(&mut self, effect: Effect) {
        self.queue.push_back(effect);
    }
}

/// Frees an empty queue that has never grown. Most streams are idle, and a busy one keeps its allocation.
#[inline]
pub fn release_if_small<T>(queue: &mut VecDeque<T>) {
    if queue.is_empty() && queue.capacity() <= 4 {
        *queue = VecDeque::new();
    }
}
