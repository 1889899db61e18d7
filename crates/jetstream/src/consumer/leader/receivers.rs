//! The clients of a consumer: waiting pull requests or a push subscriber, and how long they have been away.

use std::collections::BTreeSet;

use api::jetstream::consumer::{ConsumerConfig, ConsumerInfo, PriorityPolicy};
use bytes::Bytes;
use store::Timestamp;

use super::handover::{Clients, HandoverWriter};
use super::inactivity::Inactivity;
use super::priority::Pinning;
use super::pull_queue::{Choice, Pulls};
use super::push::Push;
use super::receiver::{Idle, Receiver};
use super::wire::{send_status, with_header};
use crate::clock::api_time;
use crate::consumer::context::Context;
use crate::consumer::state::definition::Definition;
use crate::consumer::state::progress::{Position, State};
use crate::consumer::state::report::Report;

#[derive(Debug)]
pub(super) struct Receivers {
    pub(super) pulls: Pulls,
    pub(super) pinning: Pinning,
    pub(super) push: Option<Box<Push>>,
    pub(super) inactivity: Inactivity,
    /// Counts the rounds of deliveries, so that each receiver is checked once per round.
    turn: u64,
}

impl Receivers {
    pub(super) fn new(now: Timestamp) -> Self {
        let (pulls, pinning) = Default::default();
        Self { pulls, pinning, push: None, inactivity: Inactivity::new(now), turn: 0 }
    }

    /// Watches the configured deliver subject instead of any earlier one.
    pub(super) fn start_push(&mut self, ctx: &mut Context<'_>, config: &ConsumerConfig) {
        self.push.iter().for_each(|push| push.stop(ctx));
        self.push = Push::start(ctx, config);
    }

    /// Whether a client waits for messages.
    pub(super) fn is_waiting(&self) -> bool {
        self.push.as_deref().map_or(!self.pulls.is_empty(), Push::is_bound)
    }

    /// Whether a client can take a message now.
    pub(super) fn is_open(&self) -> bool {
        self.push.as_deref().map_or(!self.pulls.is_empty(), Push::is_open)
    }

    pub(super) fn restart_inactivity(&mut self, ctx: &mut Context<'_>, config: &ConsumerConfig) {
        self.inactivity.arm(ctx, config, self.push.as_deref().is_some_and(Push::is_bound), ctx.now());
    }

    pub(super) fn begin_turn(&mut self) -> u64 {
        self.turn += 1;
        self.turn
    }

    /// Selects the receiver of a message, and adds the id of a pin to its headers.
    pub(super) fn choose(
        &mut self,
        ctx: &mut Context<'_>,
        definition: &Definition,
        choice: &Choice,
        headers: &mut Bytes,
    ) -> Result<Receiver, Idle> {
        if let Some(push) = &mut self.push {
            return push.receiver(ctx, choice.turn);
        }
        let pinned = self.pinning.get().map(|pin| &*pin.id);
        let index = self.pulls.choose(ctx, choice, pinned)?;
        if choice.policy == PriorityPolicy::PinnedClient {
            let id = pinned.map(str::to_owned).unwrap_or_else(|| self.pinning.assign(ctx, definition));
            *headers = with_header(headers, "Nats-Pin-Id", &id);
            self.pulls.pin(index, &id);
        }
        self.pulls.serve(index, choice).ok_or(Idle::Empty)
    }

    /// Deliveries have stopped: asks for acks, or ends the `no_wait` requests.
    pub(super) fn settle(&mut self, ctx: &mut Context<'_>, definition: &Definition, idle: Idle) {
        match (idle, &mut self.push) {
            (Idle::Blocked, Some(push)) => push.request_acks(ctx, definition),
            (Idle::Empty | Idle::NoReceiver, _) => self.pulls.end_no_wait(ctx),
            _ => {}
        }
        self.pulls.shrink();
    }

    pub(super) fn first_timeout(&self) -> Option<Timestamp> {
        let (pin, push) = (
            self.pinning.get().map(|pin| pin.until),
            self.push.as_deref().and_then(|push| push.heartbeat_at),
        );
        [self.pulls.timeout, self.inactivity.due, pin, push].into_iter().flatten().min()
    }

    /// Runs the timers that are due. Heartbeats report `searched`. Returns true if a pin has ended.
    pub(super) fn handle_timeout(
        &mut self,
        ctx: &mut Context<'_>,
        definition: &Definition,
        state: &State,
        searched: u64,
    ) -> bool {
        let now = ctx.now();
        let is_unpinned = self.pinning.get().is_some_and(|pin| pin.until <= now);
        if is_unpinned {
            self.pinning.remove(ctx, definition, "timeout");
        }
        let last = Position { consumer: state.delivered.consumer, stream: searched };
        if let Some(push) = &mut self.push
            && push.handle_timeout(ctx, definition, last)
            && !state.pending.is_empty()
        {
            push.request_acks(ctx, definition);
        }
        if self.pulls.timeout.is_some_and(|due| due <= now) {
            self.pulls.handle_timeout(ctx, now, last);
        }
        if self.inactivity.due.is_some_and(|due| due <= now) {
            self.inactivity.handle_timeout(ctx, definition, state, &mut self.pulls);
        }
        is_unpinned
    }

    pub(super) fn describe(&mut self, ctx: &mut Context<'_>, info: &mut ConsumerInfo) {
        info.push_bound = self.push.as_deref().is_some_and(Push::is_bound);
        info.num_waiting = self.pulls.sweep(ctx) as i64;
        if let (Some(group), Some(pin)) = (info.priority_groups.first_mut(), self.pinning.get()) {
            (group.pinned_client_id, group.pinned_ts) = (pin.id.to_string(), api_time(pin.since));
        }
    }

    /// Begins the consumer's records in a handover. Returns false if they do not fit.
    pub(super) fn export(
        &mut self,
        id: u64,
        report: &Report,
        with_pulls: bool,
        out: &mut HandoverWriter,
    ) -> bool {
        let fits = out.add_consumer(id, report, self.pinning.get());
        if fits {
            self.push.iter().for_each(|push| out.add_push(&push.export()));
            self.pulls.remove_while(|pull| with_pulls && out.add_pull(pull));
        }
        fits
    }

    pub(super) fn import(&mut self, clients: Clients, policy: PriorityPolicy) {
        self.pinning.import(clients.pin);
        if let (Some(own), Some(carried)) = (&mut self.push, clients.push) {
            own.import(&carried);
        }
        self.pulls.prepend(clients.pulls, policy);
    }

    /// Ends all requests. Those in `served` have left the queue, but their messages still wait for a commit.
    pub(super) fn close(mut self, ctx: &mut Context<'_>, mut served: BTreeSet<Bytes>, status: &'static [u8]) {
        for pull in self.pulls.drain() {
            served.remove(&pull.reply);
            send_status(ctx, pull.reply, status);
        }
        match self.push {
            Some(push) => push.stop(ctx),
            None => served.into_iter().for_each(|reply| send_status(ctx, reply, status)),
        }
    }
}
