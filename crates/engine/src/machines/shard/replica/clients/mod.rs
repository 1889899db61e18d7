//! A replica's clients: its subscriptions, and the input and output that wait for it.

mod backpressure;
mod current_gets;
mod early_input;
mod early_pulls;
mod handover;
mod interest;
mod output;
mod read_barriers;
mod relay;
mod requests;

use std::time::Duration;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use budget::Queue;
use jetstream::{Request, Token};

use super::local::Local;
use super::replica_reads::takes_gets_as_follower;
use super::stage::Stage;
use crate::base::message::Inbound;
use crate::machines::shard::context::Context;
use crate::runtime::input::{ClientInput, Respond};
use current_gets::CurrentGets;
pub(super) use current_gets::needs_confirmation;
pub(in crate::machines::shard) use early_input::EarlyInput;
use handover::{Courier, Handover};
use interest::Interest;
pub(super) use interest::Subscriber;
use read_barriers::ReadBarriers;
pub(in crate::machines::shard) use requests::EARLY_MAX;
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
    /// The messages that a leader cannot propose yet, and the requests that came after them.
    backlog: Queue<ClientInput, 1>,
    /// Empty unless the stream leads.
    barriers: ReadBarriers,
    gets: CurrentGets,
    handover: Handover,
}

impl Clients {
    /// Passes a request to a serving stream, keeps it for a starting one, or refuses it.
    pub(super) fn request(
        &mut self,
        local: &mut Local,
        cx: &mut Context,
        request: Box<Request>,
        respond: Respond,
    ) {
        if local.is_serving() {
            let token = self.requests.register(respond);
            return local.drive(cx, |stream, outside, effects| {
                stream.handle_request(outside, effects, token, *request)
            });
        }
        let error = match local.stage() {
            Stage::Starting if self.requests.has_room_for_early(cx) => {
                return self.requests.push_early(ClientInput::Request(request, respond), cx);
            }
            _ if !local.account.is_enabled() => ErrorCode::NOT_ENABLED_FOR_ACCOUNT,
            _ => ErrorCode::CLUSTER_NOT_LEADER,
        };
        respond(&mut *cx.outgoing, Err(error.into()));
    }

    /// Returns the get unless it waits for the stream to start serving, or for the successor of a leader that drains.
    pub(super) fn hold_early_get(
        &mut self,
        local: &mut Local,
        cx: &mut Context,
        get: Inbound,
    ) -> Option<Inbound> {
        let waits = match local.stage() {
            Stage::Starting | Stage::Leading => !local.stream.is_leading(),
            // Each would begin another quorum check, and the leader would never be idle.
            Stage::Draining { .. } => needs_confirmation(local),
            _ => false,
        };
        if !waits || local.failure().is_some() || !self.requests.has_room_for_early(cx) {
            return Some(get);
        }
        self.requests.push_early(ClientInput::DirectGet(get), cx);
        // A leader that may not serve refuses it at the end of the turn.
        local.touch(cx);
        None
    }

    pub(super) fn take_early(&mut self) -> Vec<ClientInput> {
        self.requests.take_early()
    }

    /// Takes over the subscriptions and input from the time in which the stream's files were opened.
    pub(crate) fn adopt(&mut self, mut early: Box<EarlyInput>) {
        self.interest.publishes = std::mem::take(&mut early.subscriptions);
        self.early_input = Some(early);
    }

    #[inline]
    pub(crate) fn early_input(&mut self) -> Option<&mut EarlyInput> {
        self.early_input.as_deref_mut()
    }

    /// Makes the early input the backlog of a stream that has just begun to serve.
    pub(super) fn release_early_input(&mut self, local: &Local, cx: &mut Context) {
        if let Some(queue) =
            self.early_input.take().map(|early| early.finish(cx)).filter(|own| !own.is_empty())
        {
            debug_assert!(self.backlog.is_empty(), "no message has passed the early ones");
            self.backlog = queue;
            cx.admission.waiting.push_back(local.group);
        }
    }

    /// Refuses the input that waited for a stream that will not serve.
    pub(crate) fn refuse_early(&mut self, local: &Local, cx: &mut Context, error: &ApiError) {
        if let Some(early) = self.early_input.take() {
            self.interest.publishes.clear(&mut *cx.outgoing, &local.account.name);
            early.discard(cx);
        }
        for input in self.requests.take_early() {
            local.refuse(cx, input, error.clone());
        }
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
        let is_busy = local.stream.has_in_flight()
            || !self.barriers.is_empty()
            || self.gets.is_waiting()
            || self.has_backlog()
            || local.is_touched();
        let time = cx.now.monotonic.saturating_sub(since);
        time >= DRAIN_MAX
            || !is_busy && time >= DRAIN_MIN && time >= DRAIN_MIN + cx.shared.transport.longest_round_trip()
    }

    pub(super) fn leave_shard(&self, local: &Local, cx: &mut Context) {
        cx.admission.waiting.retain(|group| *group != local.group);
    }

    pub(super) fn join_shard(&mut self, local: &Local, cx: &mut Context) {
        cx.admission.waiting.extend(self.has_backlog().then_some(local.group));
        self.backlog.transfer([&cx.admission.backlog_bytes]);
    }
}
