//! The first half of a turn: passes messages and requests to the stream.

use api::error::jetstream::ErrorCode;
use bytes::Bytes;
use jetstream::consumer::Acknowledgement;
use jetstream::effect::{Effect, Effects};
use jetstream::source::Sourced;
use jetstream::stream::{Incoming, Publish};
use jetstream::{Request, Token};

use super::Replica;
use super::clients::{EarlyInput, needs_confirmation};
use super::stage::Stage;
use crate::base::mailbox::{TURN_MESSAGES, Weighted};
use crate::base::message::{Ack, Inbound, Outbound};
use crate::machines::shard::context::Context;
use crate::machines::shard::direct_get;
use crate::runtime::handlers::resolve_ack;
use crate::runtime::input::{ClientInput, Respond};

impl Replica {
    pub(in crate::machines::shard) fn handle(&mut self, cx: &mut Context, input: ClientInput) {
        self.local.count_work(0);
        if self.clients.admits(&self.local, &self.log, cx, &input) {
            self.dispatch(cx, input)
        } else {
            self.clients.hold_back(&self.local, cx, input)
        }
    }

    /// Handles waiting input as far as the stream's share and `bytes_left` allow.
    pub(in crate::machines::shard) fn resume(&mut self, cx: &mut Context, bytes_left: &mut usize) {
        for _ in 0..TURN_MESSAGES {
            if *bytes_left == 0 {
                break;
            }
            let Some(input) = self.clients.resume(&self.local, &self.log, cx) else { break };
            *bytes_left = bytes_left.saturating_sub(input.size());
            self.dispatch(cx, input);
        }
        self.clients.publish_congestion(&self.local, cx);
    }

    pub(super) fn dispatch(&mut self, cx: &mut Context, input: ClientInput) {
        let is_leading = self.local.stream.is_leading();
        match input {
            _ if EarlyInput::takes(&input)
                && let Some(early) = self.clients.early_input() =>
            {
                early.push(cx, input)
            }
            ClientInput::EarlyAck(mut message) => match resolve_ack(&self.local.entry, &mut message) {
                Some(ack) => self.dispatch(cx, ClientInput::Ack(ack)),
                None => message.reply.abandon("no consumer takes this ack"),
            },
            ClientInput::Pull(_) | ClientInput::Ack(_) if !is_leading => {
                self.clients.courier(&self.local).relay(cx, input)
            }
            ClientInput::DirectGet(_) if self.clients.handover().is_exporting() => {
                self.clients.courier(&self.local).relay(cx, input)
            }
            ClientInput::Publish(_)
            | ClientInput::Refuse(_)
            | ClientInput::Sourced(..)
            | ClientInput::FlowControl(_)
            | ClientInput::Interest(_)
            | ClientInput::Probe(_)
                if !is_leading =>
            {
                self.local.refuse(cx, input, ErrorCode::CLUSTER_NOT_LEADER)
            }
            ClientInput::Publish(Inbound { subject, mut reply, headers, payload }) => {
                let publish = Publish { subject, reply: reply.take(), headers, payload };
                self.local
                    .drive(cx, |stream, outside, effects| stream.handle_publish(outside, effects, publish));
            }
            ClientInput::Sourced(number, Inbound { subject, mut reply, headers, payload }) => {
                let message = Sourced { subject, reply: reply.take(), headers, payload };
                self.local.drive(cx, |stream, outside, effects| {
                    stream.handle_sourced(outside, effects, number, message)
                });
            }
            ClientInput::Pull(message) => self.pull(cx, message),
            ClientInput::Ack(Ack { consumer, tokens, mut reply, body }) => {
                let reply = reply.take();
                let ack = Acknowledgement { consumer, tokens, reply: reply.as_ref(), body: &body };
                self.local.drive(cx, |stream, outside, effects| stream.handle_ack(outside, effects, &ack));
            }
            ClientInput::FlowControl(mut message) => {
                let reply = message.reply.take();
                self.local.drive(cx, |stream, outside, effects| {
                    stream.handle_flow_control(outside, effects, incoming(&message, reply.as_ref()));
                });
            }
            ClientInput::Interest(subject) => {
                self.local
                    .drive(cx, |stream, outside, effects| stream.handle_interest(outside, effects, &subject));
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
        self.local.drive(cx, |stream, outside, effects| {
            let name = message.subject.rsplit(|byte| *byte == b'.').next().unwrap_or_default();
            let pull = incoming(&message, reply.as_ref());
            stream.handle_pull(outside, effects, &String::from_utf8_lossy(name), pull);
        });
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
        self.clients.request(&mut self.local, cx, request, respond);
    }

    /// Answers from the local state, whatever the role. Only a leader's counts of backlogs can delay that.
    fn glance(&mut self, cx: &mut Context, request: Request, respond: Respond) {
        let (mut own, registered) = (Effects::default(), self.clients.register(respond));
        let may_wait =
            self.local.stream.is_leading() && self.local.is_readable() && self.local.failure().is_none();
        let token = if may_wait { registered } else { Token::NoReply };
        self.local.call(cx, |stream, outside, _| stream.handle_glance(outside, &mut own, token, request));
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
        let kept = if is_follower {
            self.replica_reads.keep_direct_get(&self.local, cx, message)
        } else {
            self.clients.hold_early_get(&mut self.local, cx, message)
        };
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
                let queued = self.local.effects.queue.len();
                self.local.drive(cx, |stream, outside, effects| {
                    stream.handle_request(outside, effects, Token::NoReply, request)
                });
                if is_follower {
                    self.replica_reads.count_answer(self.local.effects.queue.range(queued..));
                }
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
