//! Resets a consumer to another sequence. It forgets all deliveries, and starts a new generation of commands.

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::consumer::DeliverPolicy;
use store::stream::{Error as StoreError, StreamStore};

use super::activity::Activity;
use super::floor::AckFloor;
use super::settings::timestamp_of;
use super::start::Start;
use super::{Consumer, Context, State};

impl Consumer {
    /// Begins a reset to `sequence` in steps. Nothing changes before `finish_reset`.
    pub fn begin_reset(&self, store: &dyn StreamStore, sequence: u64) -> Result<Start, StoreError> {
        Start::reset(store, self.config.deliver_policy, &self.settings.filter, self.created, sequence)
    }

    /// Completes a reset whose steps have been taken.
    pub fn finish_reset(&mut self, ctx: &mut Context<'_>, start: Start) {
        self.state = State { generation: self.state.generation + 1, ..start.into_state() };
        (self.activity, self.floor, self.dirty) = (Activity::default(), AckFloor::of(&self.state), true);
        let Some(leader) = &mut self.leader else { return };
        leader.committed = self.state.clone();
        leader.next = self.state.delivered.stream.saturating_add(1);
        leader.deferred_ack = 0;
        leader.queue.clear();
        leader.batch.forget_operations();
        leader.release_all(ctx);
        leader.ready = true;
        leader.deadlines.rebuild(&self.state, &self.settings);
        leader.dead_letters = None;
        leader.keys = None;
        self.recount();
    }

    /// Validates a reset to `sequence`, and returns the start. Zero stands for the message after the ack
    /// floor.
    pub fn check_reset(&self, ctx: &Context<'_>, sequence: u64) -> Result<u64, ApiError> {
        if sequence == 0 {
            return Ok(self.ack_floor().stream.saturating_add(1));
        }
        let refused = |text: &str| ErrorCode::CONSUMER_INVALID_RESET.because(text);
        match self.config.deliver_policy {
            DeliverPolicy::All => Ok(sequence),
            DeliverPolicy::ByStartSequence if sequence >= self.config.opt_start_seq => Ok(sequence),
            DeliverPolicy::ByStartSequence => Err(refused("below start seq")),
            DeliverPolicy::ByStartTime => {
                match ctx.store.sequence_at(timestamp_of(self.config.opt_start_time)) {
                    Ok(first) if sequence >= first => Ok(sequence),
                    Ok(_) => Err(refused("below start time")),
                    Err(error) => Err(refused(&error.to_string())),
                }
            }
            DeliverPolicy::Last | DeliverPolicy::New | DeliverPolicy::LastPerSubject => {
                Err(refused("not allowed"))
            }
        }
    }
}
