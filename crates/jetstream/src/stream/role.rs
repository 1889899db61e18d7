//! Role changes of a replica. None of them changes committed state.

use super::Stream;
use super::counter::Counters;
use super::deferred::Backlog;
use super::expiry::Expiries;
use super::flight::{Flight, Flights};
use crate::clock::Clock;
use crate::command::Command;
use crate::effect::Effects;
use crate::outside::Outside;

impl Stream {
    /// Says whether the Raft group has other members. It may change at any time and never affects `apply`.
    pub fn set_replicated(&mut self, replicated: bool) {
        self.facts.replicated = replicated;
        self.store.set_replicated(replicated);
    }

    /// Makes this replica the leader. Every entry of its log must be applied, and from now on every proposal
    /// must be applied in order until `follow` is called.
    pub fn lead(&mut self, outside: &mut dyn Outside, effects: &mut Effects) {
        if self.leading {
            return;
        }
        self.finish_apply(outside, effects);
        self.leading = true;
        let state = self.store.state();
        // A mirror's timestamps come from the clock of its origin.
        let stored = state.last_timestamp.filter(|_| self.facts.config.mirror.is_none());
        self.facts.clock = Clock::continuing(self.latest.time.max(stored.unwrap_or_default()), outside.now());
        self.checkpoint_due = None;
        self.flights = Flights::new(state.last_sequence);
        self.last_id.clone_from(&self.latest.id);
        self.settle(outside);
        self.led_with_first_seq = self.facts.config.first_seq > 0;
        self.propose_initial_config(effects);
        if state.messages == 0 {
            self.propose_first_sequence(effects, self.facts.config.first_seq);
        }
        let (consumers, mut ctx) = self.split(outside, effects);
        let ended = consumers.lead(&mut ctx);
        self.start_sources(outside, effects);
        self.propose_ended(effects, ended);
    }

    /// The first command is the whole configuration, so that replay does not depend on the local catalogue.
    fn propose_initial_config(&mut self, effects: &mut Effects) {
        // A stream restored from a backup has its configuration in a checkpoint.
        if self.fresh
            && self.store.state().messages == 0
            && let Ok(config) = serde_json::to_vec(&*self.facts.config)
        {
            Command::Update { config: &config, version: self.initial_version }.encode(&mut effects.proposal);
            // It changes nothing on this replica, so requests need not wait for it.
            self.flights.push(Flight::Consumer);
        }
    }

    /// Moves an empty stream forward to its configured `first_seq`.
    pub(super) fn propose_first_sequence(&mut self, effects: &mut Effects, first: u64) {
        if first > self.flights.last_sequence() + 1 {
            Command::Purge { filter: b"", below: first, keep: 0 }.encode(&mut effects.proposal);
            self.flights.raise(first - 1);
            self.flights.push(Flight::Removal(None));
        }
    }

    /// Before a planned handover, proposes the positions of consumers with unlogged deliveries. The stream keeps
    /// working, so a cancelled handover needs no further call.
    pub fn prepare_transfer(&mut self, outside: &mut dyn Outside, effects: &mut Effects) {
        let (consumers, mut ctx) = self.split(outside, effects);
        consumers.prepare_transfer(&mut ctx);
        self.propose_states(effects);
        effects.awaited |= self.has_in_flight();
    }

    /// Whether any proposal is not applied yet, or any input waits for one.
    pub fn has_in_flight(&self) -> bool {
        !self.flights.is_empty() || !self.deferred.is_empty()
    }

    /// Makes this replica a follower and discards all uncommitted state. Publishers and requests in flight get no
    /// answer, because their commands may or may not be committed.
    pub fn follow(&mut self, outside: &mut dyn Outside, effects: &mut Effects) {
        if !std::mem::take(&mut self.leading) {
            return;
        }
        self.flights = Flights::new(self.store.state().last_sequence);
        self.dedupe.truncate(self.flights.last_sequence());
        self.counters = Counters::default();
        self.deferred = Backlog::default();
        self.parts.clear();
        self.pauses.clear();
        self.after.clear();
        self.waiting_notices = 0;
        self.batches.close(outside);
        self.expiries = Expiries::default();
        self.schedules.forget_fired();
        self.stop_sources(outside, effects);
        let (consumers, mut ctx) = self.split(outside, effects);
        consumers.follow(&mut ctx);
    }

    /// Ends waiting pull requests because the server is shutting down.
    pub fn take_leave(&mut self, outside: &mut dyn Outside, effects: &mut Effects) {
        let (consumers, mut ctx) = self.split(outside, effects);
        consumers.take_leave(&mut ctx);
    }

    /// Ends this replica while the stream lives on: steps down and refunds its usage, without advisories.
    pub fn close(&mut self, outside: &mut dyn Outside, effects: &mut Effects) {
        self.follow(outside, effects);
        self.abandon_apply();
        self.usage = None;
        self.closed = true;
    }

    /// Ends this replica because the stream is deleted. Only the leader notifies clients and origins.
    pub fn delete(&mut self, outside: &mut dyn Outside, effects: &mut Effects) {
        let leading = self.leading;
        let (consumers, mut ctx) = self.split(outside, effects);
        consumers.delete_all(&mut ctx, leading);
        self.remove_sources(outside, effects);
        self.close(outside, effects);
    }
}
