//! First half of a turn: each input goes to the machine it is for.

use std::sync::Arc;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::request::StreamInfoDetails;
use bytes::Bytes;
use jetstream::consumer::Acknowledgement;
use jetstream::meta::META_GROUP;
use jetstream::source::Sourced;
use jetstream::stream::{Incoming, Publish};
use jetstream::{Request, Token};
use multiraft::{GroupId, Position};
use store::disk::Failure;

use super::hosted::Checkpoint;
use super::{Input, Outbound, Respond, Shard, direct};
use crate::jetstream::Progress;
use crate::jetstream::directory::AccountEntry;
use crate::jetstream::inbox::{Ack, Inbound};
use crate::jetstream::log_thread::Record;

/// Header block of an answer to a publisher that found no room.
const TOO_MANY_REQUESTS: &[u8] = b"NATS/1.0 429 Too Many Requests\r\n\r\n";

/// Requests that wait for a stream to lead for the first time. More are refused.
const EARLY_MAX: usize = 4096;

impl Shard {
    pub(super) fn handle(&mut self, input: Input) {
        match input {
            Input::Publish { group, message } => self.publish(group, message),
            Input::Pull { group, message } => self.pull(group, &message),
            Input::Ack { group, ack } => self.ack(group, &ack),
            Input::FlowControl { group, message } => self.flow_control(group, &message),
            Input::DirectGet { group, message } => self.direct_get(group, message),
            Input::Sourced { group, inbox, message } => self.sourced(group, inbox, message),
            Input::Request { group, request, respond } => self.request(group, request, respond),
            Input::Glance { group, request, respond } => self.glance(group, *request, respond),
            Input::Refuse { group, reply } => self.refuse(group, &reply),
            Input::Interest { group, subject } => {
                let Some(hosted) = self.hosted.get_mut(&group) else { return };
                hosted.with(&mut self.outgoing, self.now, |stream, outside, effects| {
                    stream.handle_interest(outside, effects, &subject);
                });
                self.touch(group);
            }
            Input::Persisted { persisted, bytes } => {
                self.unsynced_bytes = self.unsynced_bytes.saturating_sub(bytes);
                self.confirm(persisted);
            }
            Input::LogFailed(failure) => self.fail_all(&failure),
            Input::CheckpointDone { group, result } => self.checkpoint_done(group, result),
            Input::Checkpoint { group } => self.give_back_log(group),
            Input::Serve { group } => self.serve(group),
            Input::Park { group } => self.park(group),
            Input::Open(spec) => self.open(*spec),
            Input::Destroy { group, done } => {
                self.destroy(group);
                done.call(&mut self.outgoing);
            }
            Input::Catalogue(request) => self.change_catalogue(*request),
            Input::Inspect(call) => call.call(self),
            Input::TakeLeave(told) => self.take_leave(&told),
            Input::Stop => self.stopping = true,
        }
    }

    fn request(&mut self, group: u64, request: Box<Request>, respond: Respond) {
        let Some(hosted) = self.hosted.get_mut(&group) else {
            return self.refuse_absent(group, respond);
        };
        if hosted.failed.is_some() {
            // Nothing in flight is applied any more, so nobody waits for it.
            return self.glance(group, *request, respond);
        }
        if !hosted.elected {
            if hosted.early.len() >= EARLY_MAX {
                return respond.call(&mut self.outgoing, Err(ErrorCode::CLUSTER_NOT_AVAIL.into()));
            }
            return hosted.early.push(Input::Request { group, request, respond });
        }
        if !hosted.leads {
            return respond.call(&mut self.outgoing, Err(ErrorCode::NOT_ENABLED_FOR_ACCOUNT.into()));
        }
        let token = hosted.token(respond);
        hosted.with(&mut self.outgoing, self.now, |stream, outside, effects| {
            stream.handle_request(outside, effects, token, *request);
        });
        self.touch(group);
    }

    /// Asks every stream of an account, of those hosted here, that has something in flight: it answers when that is applied.
    pub fn ask_unsettled(&mut self, account: &AccountEntry, respond: impl Fn() -> Respond) {
        let groups: Vec<u64> = {
            let streams = account.streams.read();
            let here = streams.values().filter_map(|entry| self.hosted.get(&entry.group));
            here.filter(|hosted| hosted.stream.is_unsettled()).map(|hosted| hosted.entry.group).collect()
        };
        for group in groups {
            let request = Request::StreamInfo(StreamInfoDetails::default());
            self.request(group, Box::new(request), respond());
        }
    }

    fn glance(&mut self, group: u64, request: Request, respond: Respond) {
        let Some(hosted) = self.hosted.get_mut(&group) else {
            return self.refuse_absent(group, respond);
        };
        let token = hosted.token(respond);
        hosted.with(&mut self.outgoing, self.now, |stream, outside, effects| {
            stream.handle_glance(outside, effects, token, request);
        });
        self.touch(group);
    }

    fn publish(&mut self, group: u64, message: Inbound) {
        let Some(hosted) = self.hosted.get_mut(&group) else { return };
        let publish = Publish {
            subject: message.subject,
            reply: message.reply,
            headers: message.headers,
            payload: message.payload,
        };
        hosted.with(&mut self.outgoing, self.now, |stream, outside, effects| {
            stream.handle_publish(outside, effects, publish);
        });
        self.touch(group);
    }

    fn sourced(&mut self, group: u64, inbox: u64, message: Inbound) {
        let Some(hosted) = self.hosted.get_mut(&group) else { return };
        let Inbound { subject, reply, headers, payload, .. } = message;
        let sourced = Sourced { subject, reply, headers, payload };
        hosted.with(&mut self.outgoing, self.now, |stream, outside, effects| {
            stream.handle_sourced(outside, effects, inbox, sourced);
        });
        self.touch(group);
    }

    fn pull(&mut self, group: u64, message: &Inbound) {
        let Some(hosted) = self.hosted.get_mut(&group) else { return };
        let Some(consumer) = last_token(&message.subject) else { return };
        hosted.with(&mut self.outgoing, self.now, |stream, outside, effects| {
            stream.handle_pull(outside, effects, consumer, incoming(message));
        });
        self.touch(group);
    }

    fn ack(&mut self, group: u64, ack: &Ack) {
        let Some(hosted) = self.hosted.get_mut(&group) else { return };
        let Ack { consumer, tokens, ref reply, ref body } = *ack;
        let ack = Acknowledgement { consumer, tokens, reply: reply.as_ref(), body };
        hosted.with(&mut self.outgoing, self.now, |stream, outside, effects| {
            stream.handle_ack(outside, effects, &ack);
        });
        self.touch(group);
    }

    fn flow_control(&mut self, group: u64, message: &Inbound) {
        let Some(hosted) = self.hosted.get_mut(&group) else { return };
        hosted.with(&mut self.outgoing, self.now, |stream, outside, effects| {
            stream.handle_flow_control(outside, effects, incoming(message));
        });
        self.touch(group);
    }

    /// A direct get. What is wrong with it is told by status, in the place of a message.
    fn direct_get(&mut self, group: u64, message: Inbound) {
        let (Some(hosted), Some(reply)) = (self.hosted.get_mut(&group), &message.reply) else { return };
        if !hosted.elected && hosted.failed.is_none() && hosted.early.len() < EARLY_MAX {
            return hosted.early.push(Input::DirectGet { group, message });
        }
        match direct::read(&message) {
            Ok(request) => {
                let token = Token(0);
                let request = Request::DirectGet { reply: reply.clone(), request: Box::new(request) };
                hosted.with(&mut self.outgoing, self.now, |stream, outside, effects| {
                    stream.handle_request(outside, effects, token, request);
                });
                // Small requests have large answers, which are bounded only in the buffers of their receivers.
                self.carry_out(group);
                self.touch(group);
            }
            Err(status) => {
                let headers = format!("NATS/1.0 {status}\r\n\r\n");
                let headers = headers.as_bytes();
                let message = Outbound { to: reply, subject: reply, reply: None, headers, payload: b"" };
                self.outgoing.send(&hosted.entry.account.account, &message);
            }
        }
    }

    /// A publisher whose message found no room.
    fn refuse(&mut self, group: u64, reply: &Bytes) {
        let Some(hosted) = self.hosted.get(&group) else { return };
        let error = ApiError::from(ErrorCode::STREAM_TOO_MANY_REQUESTS);
        let payload = jetstream::stream::publish_error(&hosted.entry.name, &error);
        let message = Outbound {
            to: reply,
            subject: reply,
            reply: None,
            headers: TOO_MANY_REQUESTS,
            payload: &payload,
        };
        self.outgoing.send(&hosted.entry.account.account, &message);
    }

    /// The log wants its space back. A checkpoint that is being taken covers what is so old, or the log asks again.
    fn give_back_log(&mut self, group: u64) {
        match self.hosted.get(&group) {
            Some(hosted) if hosted.checkpoint != Checkpoint::Idle => {}
            Some(hosted) if hosted.failed.is_none() => self.begin_checkpoint(group),
            None if group == META_GROUP => self.save_catalogue(),
            // It may be on its way here.
            None if self.shared.health.progress() != Progress::Done => {}
            // It has failed, or did not open: there will be no checkpoint before the next start.
            _ => self.records.push(Record::SetAside { group }),
        }
    }

    /// Starts a checkpoint of a stream, or notes that another one is wanted. If it would hold nothing new, the last one covers what came since, which
    /// is what Raft itself writes at each start.
    pub(super) fn begin_checkpoint(&mut self, group: u64) {
        let Some(hosted) = self.hosted.get_mut(&group) else { return };
        if !hosted.durable || hosted.failed.is_some() {
            return;
        }
        if hosted.checkpoint != Checkpoint::Idle {
            hosted.checkpoint = Checkpoint::Again;
            return;
        }
        if !hosted.stream.lacks_checkpoint() {
            self.records.extend(hosted.release());
            self.node.compact(GroupId(group), hosted.covered.index);
            return;
        }
        match hosted.stream.checkpoint() {
            Ok(job) => {
                hosted.covered = hosted.applied;
                hosted.checkpoint = Checkpoint::Running;
                hosted.log_bytes = 0;
                self.jobs += 1;
                self.shared.workers.checkpoint(group, Arc::clone(&self.inbox), job);
            }
            Err(error) => self.fail(group, &Failure::of(&error)),
        }
    }

    pub(super) fn checkpoint_done(
        &mut self,
        group: u64,
        result: Result<store::stream::CheckpointDone, store::stream::Error>,
    ) {
        self.jobs -= 1;
        let Some(hosted) = self.hosted.get_mut(&group) else { return self.remove_files(group) };
        let again = std::mem::replace(&mut hosted.checkpoint, Checkpoint::Idle) == Checkpoint::Again;
        let Position { index, term } = hosted.covered;
        match hosted.stream.checkpoint_done(result) {
            Ok(()) => {
                self.node.compact(GroupId(group), index);
                let checkpoint = hosted.stream.newest_checkpoint();
                self.records.push(Record::Released { group, index, term, checkpoint });
                if again {
                    self.begin_checkpoint(group);
                }
                // It may have found damage, or left garbage for the next one.
                self.touch(group);
            }
            Err(error) => self.fail(group, &Failure::of(&error)),
        }
    }
}

fn incoming(message: &Inbound) -> Incoming<'_> {
    Incoming {
        subject: &message.subject,
        reply: message.reply.as_ref(),
        headers: &message.headers,
        payload: &message.payload,
    }
}

/// The last token of a subject as text.
fn last_token(subject: &[u8]) -> Option<&str> {
    subject.rsplit(|byte| *byte == b'.').next().and_then(|token| std::str::from_utf8(token).ok())
}
