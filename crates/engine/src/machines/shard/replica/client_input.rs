//! The first half of a turn: passes messages and requests to the stream.

use api::ApiError;
use api::error::jetstream::ErrorCode;
use jetstream::consumer::Acknowledgement;
use jetstream::effect::{Effect, Effects};
use jetstream::source::Sourced;
use jetstream::stream::{Incoming, Publish};
use jetstream::{Outside, Request, Stream};

use super::requests::NO_REPLY;
use super::{Replica, Stage};
use crate::base::message::{Inbound, Outbound};
use crate::machines::shard::context::Context;
use crate::machines::shard::direct_get;
use crate::peer::cluster::Succession;
use crate::runtime::input::{ClientInput, Respond};

const TOO_MANY_REQUESTS: &[u8] = b"NATS/1.0 429 Too Many Requests\r\n\r\n";

impl Replica {
    pub(in crate::machines::shard) fn handle(&mut self, cx: &mut Context, input: ClientInput) {
        self.count_work(0);
        if self.admits(cx, &input) { self.dispatch(cx, input) } else { self.hold_back(cx, input) }
    }

    pub(super) fn dispatch(&mut self, cx: &mut Context, input: ClientInput) {
        match input {
            ClientInput::Publish(Inbound { subject, reply, headers, payload }) => {
                self.drive_leader(cx, |stream, outside, effects| {
                    stream.handle_publish(outside, effects, Publish { subject, reply, headers, payload });
                });
            }
            ClientInput::Sourced(number, Inbound { subject, reply, headers, payload }) => {
                self.drive_leader(cx, |stream, outside, effects| {
                    stream.handle_sourced(
                        outside,
                        effects,
                        number,
                        Sourced { subject, reply, headers, payload },
                    );
                });
            }
            ClientInput::Pull(_) | ClientInput::Ack(_) if !self.stream.is_leading() => {
                self.courier().relay(cx, input)
            }
            ClientInput::Pull(message) => {
                self.pull_inboxes.add(message.reply.as_deref());
                self.drive_leader(cx, |stream, outside, effects| {
                    let name = message.subject.rsplit(|byte| *byte == b'.').next().unwrap_or_default();
                    stream.handle_pull(outside, effects, &String::from_utf8_lossy(name), incoming(&message));
                });
            }
            ClientInput::Ack(ack) => self.drive_leader(cx, |stream, outside, effects| {
                let (consumer, tokens, reply, body) =
                    (ack.consumer, ack.tokens, ack.reply.as_ref(), &ack.body);
                stream.handle_ack(outside, effects, &Acknowledgement { consumer, tokens, reply, body });
            }),
            ClientInput::FlowControl(message) => self.drive_leader(cx, |stream, outside, effects| {
                stream.handle_flow_control(outside, effects, incoming(&message));
            }),
            ClientInput::Interest(subject) => self.drive_leader(cx, |stream, outside, effects| {
                stream.handle_interest(outside, effects, &subject);
            }),
            ClientInput::Probe(probe) => self.drive_leader(cx, |stream, outside, _| probe(stream, outside)),
            ClientInput::Refuse(reply) => self.refuse_publish(cx, &reply),
            ClientInput::DirectGet(message) => self.direct_get(cx, message),
            ClientInput::Request(request, respond) => self.request(cx, request, respond),
            ClientInput::Glance(request, respond) => self.glance(cx, *request, respond),
            ClientInput::StepDown(request, respond) => {
                let result = self.step_down(cx, Succession::Requested(request.placement.as_ref()));
                if let (Some(name), Stage::Draining { .. }, Ok(())) =
                    (&request.consumer, self.stage(), &result)
                {
                    self.call(cx, |stream, outside, effects| stream.exclude_pulls(outside, effects, name));
                }
                respond(&mut *cx.outgoing, result);
            }
            ClientInput::Reconfigure => self.reconfigure(cx),
        }
    }

    /// A former leader drops client input without an answer: the new leader may have received it too.
    #[inline]
    fn drive_leader(
        &mut self,
        cx: &mut Context,
        work: impl FnOnce(&mut Stream, &mut dyn Outside, &mut Effects),
    ) {
        self.drive(cx, |stream, outside, effects| {
            if stream.is_leading() {
                work(stream, outside, effects);
            }
        });
    }

    fn request(&mut self, cx: &mut Context, request: Box<Request>, respond: Respond) {
        let Some(respond) = cx.reopens.divert_purge(&mut *cx.outgoing, self.group, &request, respond) else {
            return;
        };
        if self.failure().is_some() && !self.is_replicated() {
            // Commands in flight will never be applied, so the request must not wait for them.
            return self.glance(cx, *request, respond);
        }
        if self.is_serving() {
            let token = self.requests.register(respond);
            return self.drive(cx, |stream, outside, effects| {
                stream.handle_request(outside, effects, token, *request)
            });
        }
        let error = match self.stage() {
            Stage::Starting if self.requests.has_room_for_early() => {
                return self.requests.push_early(ClientInput::Request(request, respond));
            }
            _ if !self.account.is_enabled() => ErrorCode::NOT_ENABLED_FOR_ACCOUNT,
            _ => ErrorCode::CLUSTER_NOT_LEADER,
        };
        respond(&mut *cx.outgoing, Err(error.into()));
    }

    /// Answers the requests that waited for a stream that will not serve.
    pub(super) fn refuse_early(&mut self, cx: &mut Context, error: &ApiError) {
        for input in self.requests.take_early() {
            if let ClientInput::Request(request, respond) = input
                && let Some(respond) =
                    cx.reopens.divert_purge(&mut *cx.outgoing, self.group, &request, respond)
            {
                respond(&mut *cx.outgoing, Err(error.clone()));
            }
        }
    }

    /// Answers from the local state at once, whatever the role.
    fn glance(&mut self, cx: &mut Context, request: Request, respond: Respond) {
        let mut own = Effects::default();
        self.call(cx, |stream, outside, _| stream.handle_glance(outside, &mut own, NO_REPLY, request));
        let mut result = Err(ErrorCode::STREAM_OFFLINE.into());
        for effect in own.queue {
            match effect {
                Effect::Reply(_, reply) => result = reply,
                other => self.effects.push(other),
            }
        }
        self.touch(cx);
        let result = result.map(|response| self.with_cluster_info(cx, response));
        respond(&mut *cx.outgoing, result);
    }

    fn direct_get(&mut self, cx: &mut Context, message: Inbound) {
        let is_follower = self.is_reading_follower();
        let kept = if is_follower { self.keep_direct_get(cx, message) } else { Some(message) };
        let Some(message) = kept else { return };
        let Some(reply) = &message.reply else { return };
        if self.stage() == Stage::Starting && self.failure().is_none() && self.requests.has_room_for_early() {
            return self.requests.push_early(ClientInput::DirectGet(message));
        }
        if !self.is_readable() {
            return;
        }
        match direct_get::read(&message) {
            Ok(request) => {
                let request = Request::DirectGet { reply: reply.clone(), request: Box::new(request) };
                if !self.effects.queue.is_empty() {
                    self.run_effects(cx);
                }
                self.drive(cx, |stream, outside, effects| {
                    stream.handle_request(outside, effects, NO_REPLY, request)
                });
                if is_follower {
                    self.replica_reads.count_answer(self.effects.queue.iter());
                }
                // Small requests have large answers, which only the receivers' buffers bound. They may be
                // stale, so they need not wait for a barrier.
                self.run_effects_behind(cx, None);
            }
            Err(status) => {
                let headers = format!("NATS/1.0 {status}\r\n\r\n");
                cx.outgoing.send(&self.account.name, &Outbound::new(reply, headers.as_bytes(), b""));
            }
        }
    }

    pub(super) fn refuse_publish(&self, cx: &mut Context, reply: &[u8]) {
        let error = ApiError::from(ErrorCode::STREAM_TOO_MANY_REQUESTS);
        let payload = jetstream::stream::publish_error(&self.entry.name, &error);
        cx.outgoing.send(&self.account.name, &Outbound::new(reply, TOO_MANY_REQUESTS, &payload));
    }
}

fn incoming(message: &Inbound) -> Incoming<'_> {
    let Inbound { subject, reply, headers, payload } = message;
    Incoming { subject, reply: reply.as_ref(), headers, payload }
}
