//! The access that request handlers and the leader have to a stream during one call.

use std::ops::Deref;

use bytes::Bytes;
use store::Timestamp;
use store::stream::Meter;

use super::health::Health;
use super::state::{Consumers, Env, LastValues, ReplicatedState};
use crate::consumer::{self, Consumer, Listing};
use crate::effect::{Effect, Effects, Send};
use crate::limits::Limits;
use crate::outside::Outside;
use crate::request::{Response, Token};

/// The bytes of answers in one unit of the meter, which makes 1 MiB in a turn.
const ANSWER_BYTES_PER_UNIT: usize = 32;
/// Answers may have to wait for a quorum, so a turn has only 64 KiB of them while the account's queues are full.
const SCARCE_ANSWER_BYTES_PER_UNIT: usize = 2;

pub(super) struct Context<'a> {
    pub(super) state: StateRef<'a>,
    pub(super) health: &'a Health,
    pub(super) env: Env<'a>,
}

/// Read access to the replicated state. Only the consumers, which have leader state of their own, and the cache of
/// last values can be changed through it.
pub(super) struct StateRef<'a>(&'a mut ReplicatedState);

impl Deref for StateRef<'_> {
    type Target = ReplicatedState;

    #[inline]
    fn deref(&self) -> &ReplicatedState {
        self.0
    }
}

impl<'a> Context<'a> {
    #[inline]
    pub(super) fn new(
        state: &'a mut ReplicatedState,
        health: &'a Health,
        outside: &'a mut dyn Outside,
        effects: &'a mut Effects,
    ) -> Self {
        Self { state: StateRef(state), health, env: Env { outside, effects } }
    }

    /// The stream's current time.
    #[inline]
    pub(super) fn now(&self) -> Timestamp {
        self.state.facts.now(self.env.outside)
    }

    #[inline]
    pub(super) fn limits(&self) -> &Limits {
        self.env.outside.limits()
    }

    /// The consumers, with the context that calls to them need.
    #[inline]
    pub(super) fn consumers(&mut self) -> (&mut Consumers, consumer::Context<'_>) {
        self.state.0.consumers_mut(&mut self.env)
    }

    /// Calls a consumer. Returns `None` if it does not exist.
    pub(super) fn call_consumer<R>(
        &mut self,
        id: u64,
        call: impl FnOnce(&mut Consumer, &mut consumer::Context<'_>) -> R,
    ) -> Option<R> {
        let (consumers, mut ctx) = self.consumers();
        consumers.call(&mut ctx, id, call)
    }

    pub(super) fn last_values(&mut self) -> &mut LastValues {
        &mut self.state.0.last_values
    }

    /// See [`LastValues::keep`].
    pub(super) fn keep_last_values(&mut self, listing: Listing) {
        let state = &mut *self.state.0;
        state.last_values.keep(listing, &*state.store, self.env.outside.limits());
    }

    /// Charges the meter for the effects from `start` on. A small request can have a large answer, so a client that
    /// pipelines reads could otherwise occupy the shard for seconds and fill the memory.
    pub(super) fn charge_answers(&self, start: usize) {
        let bytes: usize = self.env.effects.queue.range(start..).map(Effect::size).sum();
        let has_room = self.limits().may_queue(0, Meter::TURN as usize * ANSWER_BYTES_PER_UNIT);
        let rate = if has_room { ANSWER_BYTES_PER_UNIT } else { SCARCE_ANSWER_BYTES_PER_UNIT };
        self.state.store.meter().spend(bytes.div_ceil(rate) as u64);
    }

    /// Answers an API request.
    pub(super) fn reply(&mut self, token: Token, answer: Result<Response, api::ApiError>) {
        self.env.effects.push(Effect::Reply(token, answer));
    }

    /// Publishes a message without headers.
    #[inline]
    pub(super) fn send(&mut self, subject: Bytes, payload: Bytes) {
        self.env.effects.push(Effect::Send(Send { subject, reply: None, headers: Bytes::new(), payload }));
    }
}
