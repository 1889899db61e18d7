//! A replica's clients: its subscriptions, and the input and output that wait for it.

mod current_gets;
mod early_input;
mod handover;
mod interest;
mod output;
pub(super) mod pull_inboxes;
mod read_barriers;
mod relay;
pub(super) mod replica_reads;
mod requests;

use std::time::Duration;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use jetstream::stream::Input;
use jetstream::{Request, Token};

use super::local::Local;
use super::local::stage::Stage;
use crate::machines::shard::client::waiting::Waiting;
use crate::machines::shard::context::Context;
use crate::runtime::input::Respond;
use current_gets::CurrentGets;
pub(super) use current_gets::needs_confirmation;
pub(in crate::machines::shard) use early_input::EarlyInput;
use handover::{Courier, Handover};
use interest::Interest;
pub(super) use interest::Subscriber;
use read_barriers::ReadBarriers;
use replica_reads::takes_gets_as_follower;
use requests::Requests;

/// After withdrawing its interest, a leader serves for this time and a round trip, because messages may be on their way
/// from other servers.
const DRAIN_MIN: Duration = Duration::from_millis(20);
/// It hands over after this time even with work in flight.
const DRAIN_MAX: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(in crate::machines::shard) struct Clients {
    interest: Interest,
    requests: Requests,
    /// Present until a recovering stream serves, or turns out not to.
    early_input: Option<Box<EarlyInput>>,
    pub(crate) waiting: Waiting,
    /// Empty unless the stream leads.
    barriers: ReadBarriers,
    gets: CurrentGets,
    handover: Handover,
}

impl Clients {
    /// Passes a request to a serving stream, or refuses it.
    pub(super) fn request(
        &mut self,
        local: &mut Local,
        cx: &mut Context,
        request: Request,
        respond: Respond,
    ) {
        if local.is_serving() {
            let token = self.requests.register(respond);
            return local.step(cx, Input::Request(token, request));
        }
        let error = if local.account.is_enabled() {
            ErrorCode::CLUSTER_NOT_LEADER
        } else {
            ErrorCode::NOT_ENABLED_FOR_ACCOUNT
        };
        respond(&mut *cx.outgoing, Err(error.into()));
    }

    /// Takes over the subscriptions and input from the time in which the stream's files were opened.
    pub(crate) fn adopt(&mut self, cx: &mut Context, mut early: Box<EarlyInput>) {
        self.interest.publishes = std::mem::take(&mut early.subscriptions);
        self.waiting = std::mem::take(&mut early.waiting);
        self.waiting.join_shard(cx, &early.entry);
        self.early_input = Some(early);
    }

    pub(super) fn has_early_input(&self) -> bool {
        self.early_input.is_some()
    }

    /// Ends the early subscriptions of a stream that has just begun to serve.
    pub(super) fn end_early_input(&mut self, cx: &mut Context) {
        if let Some(mut early) = self.early_input.take() {
            early.unsubscribe(cx);
            self.waiting.tick(cx, &early.entry);
            self.waiting.put_pulls_last(cx);
        }
    }

    /// Refuses the input that has waited for this replica to serve it. The input for a successor stays.
    pub(crate) fn refuse_waiting(&mut self, local: &Local, cx: &mut Context, error: &ApiError) {
        if let Some(mut early) = self.early_input.take() {
            self.interest.publishes.clear(&mut *cx.outgoing, &local.account.name);
            self.waiting.refuse(cx, &local.entry, error, EarlyInput::takes);
            early.waiting = std::mem::take(&mut self.waiting);
            early.discard(cx);
        }
        let is_exporting = self.handover.is_exporting();
        self.waiting.refuse(cx, &local.entry, error, |input| is_exporting && input.is_relayed());
    }

    pub(super) fn register(&mut self, respond: Respond) -> Token {
        self.requests.register(respond)
    }

    pub(super) fn take_responder(&mut self, token: Token) -> Option<Respond> {
        self.requests.take_responder(token)
    }

    /// Answers the requests that the stream has taken with an error.
    pub(super) fn refuse_taken(&mut self, cx: &mut Context, error: &ApiError) {
        self.requests.refuse_taken(&mut *cx.outgoing, error);
    }

    pub(super) fn unsubscribe(&mut self, local: &Local, cx: &mut Context) {
        self.interest.clear(&mut *cx.outgoing, &local.account.name);
    }

    pub(crate) fn subscriber<'a>(&'a mut self, local: &'a Local, cx: &Context) -> Subscriber<'a> {
        Subscriber {
            is_serving: local.is_serving(),
            has_early_input: self.early_input.is_some(),
            is_draining: matches!(local.stage(), Stage::Draining { .. }),
            is_relaying: self.takes_input_for_successor(local),
            is_reading: takes_gets_as_follower(local, cx),
            interest: &mut self.interest,
            group: local.group,
            account: &local.account,
            entry: &local.entry,
            stream: &local.stream,
        }
    }

    pub(crate) fn courier<'a>(&'a mut self, local: &'a Local) -> Courier<'a> {
        Courier { handover: &mut self.handover, group: local.group, local }
    }

    /// Whether it takes pulls, acks and direct gets although it is handing over.
    fn takes_input_for_successor(&self, local: &Local) -> bool {
        let is_draining = matches!(local.stage(), Stage::Draining { .. }) && local.stream.is_leading();
        is_draining || self.handover.is_exporting()
    }

    /// Tells the shard whether to call `Replica::advance_handover`.
    pub(crate) fn update_transferring(&self, local: &Local, cx: &mut Context) {
        if matches!(local.stage(), Stage::Draining { .. } | Stage::Transferring) || self.handover.is_pending()
        {
            cx.agenda.transferring.insert(local.group);
        } else {
            cx.agenda.transferring.remove(&local.group);
        }
    }

    pub(super) fn handover(&self) -> &Handover {
        &self.handover
    }

    /// Whether a leader that began to drain at `since` should hand over now.
    pub(super) fn is_drained(&self, local: &Local, cx: &Context, since: Duration) -> bool {
        let is_busy = local.stream.view().has_in_flight()
            || !self.barriers.is_empty()
            || self.gets.is_waiting()
            || self.waiting.has_backlog()
            || local.is_touched();
        let time = cx.now.monotonic.saturating_sub(since);
        time >= DRAIN_MAX
            || !is_busy && time >= DRAIN_MIN && time >= DRAIN_MIN + cx.shared.transport.longest_round_trip()
    }
}
