//! The answer to each kind of client input that no replica will handle or relay.
//!
//! A message gets an error only if no other leader can have stored it. Otherwise its client times out, which leaves the
//! outcome open.

use api::ApiError;
use api::error::jetstream::ErrorCode;
use jetstream::consumer::{CONSUMER_DELETED, LEADERSHIP_CHANGE};
use jetstream::stream::publish_error;

use crate::base::message::{Ack, Inbound, Outbound};
use crate::base::reply::Reply;
use crate::machines::shard::context::Context;
use crate::machines::shard::context::addressee::Addressee;
use crate::runtime::input::ClientInput;

/// Clients take it for "no responders".
const OFFLINE: &[u8] = b"NATS/1.0 503 Stream Offline\r\n\r\n";
const TOO_MANY_REQUESTS: &[u8] = b"NATS/1.0 429 Too Many Requests\r\n\r\n";

impl ClientInput {
    /// Ends the input. An API request gets `error`, from which the other answers follow. `stream` is `None` if this
    /// server has had no replica of late.
    #[cold]
    pub(in crate::machines::shard) fn refuse(
        self,
        cx: &mut Context,
        stream: Option<&Addressee>,
        error: &ApiError,
    ) {
        let mut refusal = Refusal { cx, stream, error };
        match self {
            Self::Publish(message) => refusal.publish(message.reply, Some(&message.subject)),
            Self::Refuse(reply) => refusal.publish(Some(reply).into(), None),
            Self::Pull(pull) => refusal.pull(pull.reply),
            // A 404 would say that the key does not exist.
            Self::DirectGet(get) => refusal.send(get.reply, OFFLINE, b""),
            Self::Ack(Ack { mut reply, .. }) | Self::EarlyAck(Inbound { mut reply, .. }) => {
                reply.abandon("clients take any answer to an ack for its confirmation")
            }
            Self::FlowControl(mut answer) => answer.reply.abandon("flow control has no answer"),
            Self::Sourced(_, mut message) => {
                message.reply.abandon("the mirror or source sees the gap, and asks again")
            }
            Self::Request(request, respond) => {
                let outgoing = &mut *cx.outgoing;
                let respond = match stream {
                    Some(stream) => cx.reopens.divert_purge(outgoing, stream.group, &request, respond),
                    None => Some(respond),
                };
                respond.into_iter().for_each(|respond| respond(outgoing, Err(error.clone())));
            }
            Self::Glance(_, respond) => respond(&mut *cx.outgoing, Err(error.clone())),
            Self::StepDown(_, respond) => respond(&mut *cx.outgoing, Err(error.clone())),
            // A trace notices that its probe was dropped. The others come from the server itself.
            Self::Probe(_) | Self::Interest(_) | Self::Reconfigure => {}
        }
    }
}

struct Refusal<'a> {
    cx: &'a mut Context,
    stream: Option<&'a Addressee>,
    error: &'a ApiError,
}

impl<'a> Refusal<'a> {
    /// `subject` is `None` for a message that was never queued.
    fn publish(&mut self, mut reply: Reply, subject: Option<&[u8]>) {
        if ErrorCode::STREAM_TOO_MANY_REQUESTS.is(self.error) {
            let name = self.stream.map_or("", |stream| &stream.name);
            self.send(reply, TOO_MANY_REQUESTS, &publish_error(name, self.error));
        } else if let Some(Addressee { account, name, .. }) = self.deleted()
            // A new stream with the same subject may have got the message too.
            && subject.is_some_and(|subject| !self.cx.outgoing.has_interest(account, subject))
        {
            self.send(reply, b"", &publish_error(name, &ErrorCode::STREAM_NOT_FOUND.into()));
        } else {
            reply.abandon("another leader may store the message");
        }
    }

    /// Clients stop for good after a deletion, and pull again at once after a leader change.
    fn pull(&mut self, reply: Reply) {
        let status = if self.deleted().is_some() {
            CONSUMER_DELETED
        } else if self.cx.shared.config.clustered && ErrorCode::CLUSTER_NOT_LEADER.is(self.error) {
            LEADERSHIP_CHANGE
        } else {
            OFFLINE
        };
        self.send(reply, status, b"");
    }

    fn deleted(&self) -> Option<&'a Addressee> {
        self.stream.filter(|own| !self.cx.shared.directory.contains(&own.account, &own.name, own.group))
    }

    fn send(&mut self, mut reply: Reply, headers: &[u8], payload: &[u8]) {
        let Some(stream) = self.stream else { return reply.abandon("its account is no longer known") };
        if let Some(subject) = reply.take() {
            self.cx.outgoing.send(&stream.account, &Outbound::new(&subject, headers, payload));
        }
    }
}
