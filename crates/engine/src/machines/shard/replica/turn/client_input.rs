//! The first half of a turn: the path of client input from the mailbox to the stream.
//!
//! [`Replica::route`] decides about each input, both when it arrives and when it is the oldest that waits.

use api::error::jetstream::ErrorCode;
use bytes::Bytes;
use jetstream::consumer::Acknowledgement;
use jetstream::effect::{Effect, Effects};
use jetstream::source::Sourced;
use jetstream::stream::{Incoming, Input, Publish};
use jetstream::{Request, Token};
use multiraft::NodeId;

use crate::base::mailbox::{TURN_MESSAGES, Weighted};
use crate::base::message::{Ack, Inbound, Outbound};
use crate::machines::shard::client::direct_get;
use crate::machines::shard::client::waiting::Reason;
use crate::machines::shard::context::Context;
use crate::machines::shard::replica::Replica;
use crate::machines::shard::replica::clients::replica_reads::keep_direct_get;
use crate::machines::shard::replica::clients::{EarlyInput, needs_confirmation};
use crate::machines::shard::replica::local::stage::Stage;
use crate::runtime::handlers::resolve_ack;
use crate::runtime::input::{ClientInput, Respond};

/// What becomes of an input.
#[derive(Debug, Clone, Copy)]
enum Route {
    Step,
    Wait(Reason),
    /// To the successor of this former leader.
    Forward(NodeId),
    Refuse(ErrorCode),
}

impl Replica {
    pub(crate) fn handle(&mut self, cx: &mut Context, input: ClientInput) {
        self.local.count_work(0);
        self.follow(cx, self.route(cx, &input, true), input);
    }

    /// Handles waiting input until the oldest has to wait on, or `bytes_left` is used up.
    pub(crate) fn resume(&mut self, cx: &mut Context, bytes_left: &mut usize) {
        for _ in 0..TURN_MESSAGES {
            let Some(route) = self.route_oldest(cx).filter(|_| *bytes_left > 0) else { break };
            let Some(input) = self.clients.waiting.pop(cx) else { break };
            *bytes_left = bytes_left.saturating_sub(input.size());
            self.follow(cx, route, input);
        }
        self.clients.waiting.publish_congestion(cx, &self.local.entry);
    }

    pub(crate) fn can_resume(&self, cx: &Context) -> bool {
        self.route_oldest(cx).is_some()
    }

    /// The route of the oldest waiting input, if its wait is over.
    fn route_oldest(&self, cx: &Context) -> Option<Route> {
        let route = self.route(cx, self.clients.waiting.inputs().next()?, false);
        Some(route).filter(|route| !matches!(route, Route::Wait(_)))
    }

    /// New input may have to wait behind older input.
    #[inline]
    fn route(&self, cx: &Context, input: &ClientInput, is_new: bool) -> Route {
        if !self.local.stream.is_leading() {
            return self.route_without_leading(input, is_new);
        }
        let (local, waiting) = (&self.local, &self.clients.waiting);
        let is_message = matches!(input, ClientInput::Publish(_) | ClientInput::Sourced(..));
        match input {
            // A failed stream refuses its input itself.
            _ if local.failure().is_some() => Route::Step,
            _ if is_message && is_new && cx.blocked.contains(&local.group) => {
                Route::Refuse(ErrorCode::STREAM_TOO_MANY_REQUESTS)
            }
            _ if is_new && waiting.has_backlog() && input.is_ordered() => Route::Wait(Reason::Room),
            _ if is_message && !self.has_room_for_message(cx) => Route::Wait(Reason::Room),
            // Each would begin another quorum check, and a leader that is otherwise idle would never hand over.
            ClientInput::DirectGet(_)
                if matches!(local.stage(), Stage::Draining { .. })
                    && needs_confirmation(local)
                    && !waiting.has_backlog()
                    && (!is_new || waiting.has_room(cx)) =>
            {
                Route::Wait(Reason::Successor)
            }
            _ => Route::Step,
        }
    }

    fn route_without_leading(&self, input: &ClientInput, is_new: bool) -> Route {
        let (local, clients) = (&self.local, &self.clients);
        let is_about_to_serve =
            matches!(local.stage(), Stage::Starting | Stage::Leading) && local.failure().is_none();
        match input {
            _ if clients.has_early_input() && EarlyInput::takes(input) => Route::Wait(Reason::Start),
            _ if clients.handover().is_exporting() && input.is_relayed() => {
                let successor =
                    clients.handover().successor().filter(|_| !is_new || clients.waiting.is_empty());
                successor.map_or(Route::Wait(Reason::Successor), Route::Forward)
            }
            ClientInput::Request(..) | ClientInput::DirectGet(_) if is_about_to_serve => {
                Route::Wait(Reason::Start)
            }
            ClientInput::Publish(_)
            | ClientInput::Refuse(_)
            | ClientInput::Sourced(..)
            | ClientInput::Pull(_)
            | ClientInput::Ack(_)
            | ClientInput::FlowControl(_)
            | ClientInput::Interest(_)
            | ClientInput::Probe(_) => Route::Refuse(ErrorCode::CLUSTER_NOT_LEADER),
            ClientInput::Request(..)
            | ClientInput::DirectGet(_)
            | ClientInput::EarlyAck(_)
            | ClientInput::Glance(..)
            | ClientInput::StepDown(..)
            | ClientInput::Reconfigure => Route::Step,
        }
    }

    #[inline]
    fn has_room_for_message(&self, cx: &Context) -> bool {
        let (local, pending) = (&self.local, self.local.effects.proposal.len() as u64);
        let has_share =
            !local.is_replicated() || cx.admission.may_propose(self.log.uncommitted_bytes(), pending);
        let is_held = local.is_durable() && cx.waits_for_disk(local.group, pending)
            || cx.shared.cluster.holds_messages();
        has_share && !is_held && local.stream.view().takes_messages()
    }

    #[inline]
    fn follow(&mut self, cx: &mut Context, route: Route, input: ClientInput) {
        match route {
            Route::Step => self.step(cx, input),
            Route::Wait(reason) => {
                self.clients.waiting.push(cx, &self.local.entry, input, reason);
                if reason == Reason::Start {
                    // A leader that may not serve refuses it at the end of the turn.
                    self.local.touch(cx);
                }
            }
            Route::Forward(to) => self.clients.courier(&self.local).forward(cx, to, input),
            Route::Refuse(code) => self.local.refuse(cx, input, code),
        }
    }

    fn step(&mut self, cx: &mut Context, input: ClientInput) {
        match input {
            ClientInput::EarlyAck(mut message) => match resolve_ack(&self.local.entry, &mut message) {
                Some(ack) => self.handle(cx, ClientInput::Ack(ack)),
                None => message.reply.abandon("no consumer takes this ack"),
            },
            ClientInput::Publish(Inbound { subject, mut reply, headers, payload }) => {
                let publish = Publish { subject, reply: reply.take(), headers, payload };
                self.local.step(cx, Input::Publish(publish));
            }
            ClientInput::Sourced(number, Inbound { subject, mut reply, headers, payload }) => {
                let message = Sourced { subject, reply: reply.take(), headers, payload };
                self.local.step(cx, Input::Sourced(number, message));
            }
            ClientInput::Pull(message) => self.pull(cx, message),
            ClientInput::Ack(Ack { consumer, tokens, mut reply, body }) => {
                let reply = reply.take();
                let ack = Acknowledgement { consumer, tokens, reply: reply.as_ref(), body: &body };
                self.local.step(cx, Input::Ack(ack));
            }
            ClientInput::FlowControl(mut message) => {
                let reply = message.reply.take();
                self.local.step(cx, Input::FlowControl(incoming(&message, reply.as_ref())));
            }
            ClientInput::Interest(subject) => {
                self.local.step(cx, Input::Interest(&subject));
            }
            ClientInput::Probe(probe) => self.local.drive(cx, |stream, outside, _| probe(stream, outside)),
            ClientInput::Refuse(_) => self.local.refuse(cx, input, ErrorCode::STREAM_TOO_MANY_REQUESTS),
            ClientInput::DirectGet(message) => self.direct_get(cx, message),
            ClientInput::Request(request, respond) => self.request(cx, request, respond),
            ClientInput::Glance(request, respond) => self.glance(cx, *request, respond),
            ClientInput::StepDown(request, respond) => {
                let result = self.step_down(cx, &request);
                respond(&mut *cx.outgoing, result);
            }
            ClientInput::Reconfigure => self.reconfigure(cx),
        }
        self.propose_if_full(cx);
    }

    fn pull(&mut self, cx: &mut Context, mut message: Inbound) {
        let reply = message.reply.take();
        self.pull_inboxes.add(reply.as_deref());
        let name = message.subject.rsplit(|byte| *byte == b'.').next().unwrap_or_default();
        self.local.step(cx, Input::Pull(&String::from_utf8_lossy(name), incoming(&message, reply.as_ref())));
    }

    fn request(&mut self, cx: &mut Context, request: Box<Request>, respond: Respond) {
        let Some(respond) = cx.reopens.divert_purge(&mut *cx.outgoing, self.local.group, &request, respond)
        else {
            return;
        };
        if self.local.failure().is_some() && !self.local.is_replicated() {
            // Commands in flight will never be applied, so the request must not wait for them.
            return self.glance(cx, *request, respond);
        }
        self.clients.request(&mut self.local, cx, *request, respond);
    }

    /// Answers from the local state, whatever the role. Only a leader's counts of backlogs can delay that.
    fn glance(&mut self, cx: &mut Context, request: Request, respond: Respond) {
        let (mut own, registered) = (Effects::default(), self.clients.register(respond));
        let may_wait =
            self.local.stream.is_leading() && self.local.is_readable() && self.local.failure().is_none();
        let token = if may_wait { registered } else { Token::NoReply };
        self.local
            .call(cx, |stream, outside, _| stream.step(outside, &mut own, Input::Glance(token, request)));
        let mut result = (!may_wait).then(|| Err(ErrorCode::STREAM_OFFLINE.into()));
        for effect in own.queue {
            match effect {
                Effect::Reply(_, reply) => result = Some(reply),
                other => self.local.effects.push(other),
            }
        }
        self.local.touch(cx);
        if let Some(result) = result
            && let Some(respond) = self.clients.take_responder(registered)
        {
            let result = result.map(|response| self.reporter().complete(cx, response));
            respond(&mut *cx.outgoing, result);
        }
    }

    fn direct_get(&mut self, cx: &mut Context, message: Inbound) {
        let is_follower = !self.local.stage().is_leader() && self.local.stage() != Stage::Starting;
        let kept = if is_follower { keep_direct_get(&self.local, cx, message) } else { Some(message) };
        let Some(mut message) = kept else { return };
        if !self.local.is_readable() || !is_follower && !self.local.stream.is_leading() {
            return self.local.refuse(cx, ClientInput::DirectGet(message), ErrorCode::CLUSTER_NOT_LEADER);
        }
        let Some(reply) = message.reply.take() else { return };
        match direct_get::read(&message) {
            Ok(request) => {
                let request = Request::DirectGet { reply, request: Box::new(request) };
                if needs_confirmation(&self.local) {
                    self.clients.confirm_get(&self.local, cx);
                }
                self.local.step(cx, Input::Request(Token::NoReply, request));
                // Small requests have large answers, which should not pile up until the end of the turn.
                self.run_effects(cx);
            }
            Err(status) => {
                let headers = format!("NATS/1.0 {status}\r\n\r\n");
                cx.outgoing.send(&self.local.account.name, &Outbound::new(&reply, headers.as_bytes(), b""));
            }
        }
    }
}

fn incoming<'a>(message: &'a Inbound, reply: Option<&'a Bytes>) -> Incoming<'a> {
    let Inbound { subject, headers, payload, .. } = message;
    Incoming { subject, reply, headers, payload }
}
