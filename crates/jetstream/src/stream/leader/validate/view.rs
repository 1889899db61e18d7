//! The read-only view that messages are validated against, and the ways in which validation fails.

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::stream::{Retention, StreamConfig};
use bytes::Bytes;
use hashbrown::{HashMap, HashSet};
use store::Timestamp;
use store::stream::Error as StoreError;

use crate::limits::Limits;
use crate::stream::health::Health;
use crate::stream::leader::counter::Counter;
use crate::stream::leader::pending::PendingCommands;
use crate::stream::state::ReplicatedState;

/// The applied state of a stream together with its pending commands.
#[derive(Clone, Copy)]
pub(in crate::stream::leader) struct View<'a> {
    pub(in crate::stream::leader) state: &'a ReplicatedState,
    pub(in crate::stream::leader) health: &'a Health,
    pub(in crate::stream::leader) pending: &'a PendingCommands,
    /// The id of the newest message; empty if it had none.
    pub(in crate::stream::leader) last_id: &'a [u8],
    pub(in crate::stream::leader) limits: &'a Limits,
    pub(in crate::stream::leader) now: Timestamp,
    /// The earlier messages of the same atomic batch.
    pub(in crate::stream::leader) batch: Option<&'a BatchView>,
}

/// The effect of the validated part of an atomic batch.
#[derive(Debug, Default)]
pub(in crate::stream::leader) struct BatchView {
    pub(in crate::stream::leader) messages: u64,
    pub(in crate::stream::leader) bytes: u64,
    /// The number of messages of each subject.
    pub(in crate::stream::leader) subjects: HashMap<Bytes, u64>,
    /// The subjects whose newest message is a schedule.
    pub(in crate::stream::leader) schedules: HashSet<Bytes>,
    pub(in crate::stream::leader) ids: HashSet<Bytes>,
    pub(in crate::stream::leader) counters: HashMap<Bytes, Counter>,
}

/// Why a message is not proposed.
#[derive(Debug)]
pub(in crate::stream::leader) enum Rejection {
    Error(ApiError),
    /// The message with this sequence has the same id.
    Duplicate(u64),
    /// The result depends on a pending command. Validate again when that is applied.
    Wait,
}

impl From<ApiError> for Rejection {
    fn from(error: ApiError) -> Self {
        Self::Error(error)
    }
}

impl From<ErrorCode> for Rejection {
    fn from(code: ErrorCode) -> Self {
        Self::Error(code.into())
    }
}

impl From<StoreError> for Rejection {
    fn from(error: StoreError) -> Self {
        Self::Error(ErrorCode::STREAM_STORE_FAILED.because(error))
    }
}

impl View<'_> {
    #[inline]
    pub(in crate::stream::leader) fn config(&self) -> &StreamConfig {
        self.state.config()
    }

    pub(super) fn batch_messages(&self) -> u64 {
        self.batch.map_or(0, |batch| batch.messages)
    }

    #[inline]
    pub(super) fn batch_bytes(&self) -> u64 {
        self.batch.map_or(0, |batch| batch.bytes)
    }

    /// Whether a pending or paused command removes messages, so that the store's contents are not final.
    pub(in crate::stream::leader) fn has_removals(&self) -> bool {
        self.pending.has_removals() || self.state.is_paused()
    }

    /// Postpones a refusal that the removal of messages could avert, while earlier acks are pending.
    pub(super) fn after_acks(&self, refusal: Rejection) -> Rejection {
        if self.pending.has_removing_acks() { Rejection::Wait } else { refusal }
    }

    pub(super) fn wait_for_removals(&self) -> Result<(), Rejection> {
        if self.has_removals() { Err(Rejection::Wait) } else { Ok(()) }
    }

    /// Whether an interest stream would discard a message with this subject.
    pub(in crate::stream::leader) fn is_unwanted(&self, subject: &[u8]) -> bool {
        self.config().retention == Retention::Interest && !self.state.consumers.is_interested(subject)
    }

    /// The current value of a subject's counter.
    pub(super) fn counter(&self, subject: &[u8]) -> Result<Counter, Rejection> {
        if let Some(counter) = self.batch.and_then(|batch| batch.counters.get(subject)) {
            return Ok(counter.clone());
        }
        self.wait_for_removals()?;
        if let Some(counter) = self.pending.counter(subject) {
            return Ok(counter.clone());
        }
        let Some(stored) = self.state.store.subject_state(subject) else { return Ok(Counter::default()) };
        let message = self.state.store.load(stored.last)?.ok_or(ErrorCode::MESSAGE_COUNTER_BROKEN)?;
        Ok(Counter::of(&message)?)
    }
}
