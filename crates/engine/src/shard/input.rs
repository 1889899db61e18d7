//! The first half of a turn: passes each input to its stream.

use std::time::Duration;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::request::StreamInfoDetails;
use bytes::Bytes;
use jetstream::consumer::Acknowledgement;
use jetstream::effect::{Effect, Effects};
use jetstream::source::Sourced;
use jetstream::stream::{Incoming, Publish};
use jetstream::{Outside, Request, Stream, Token};
use multiraft::NodeId;

use super::replica::Role;
use super::{Phase, Shard, direct_get};
use crate::catalogue::Node;
use crate::directory::AccountEntry;
use crate::frame::StreamFrame;
use crate::input::{Join, Respond, ShardInput, StreamInput, WalEvent};
use crate::message::{Inbound, Outbound};

const TOO_MANY_REQUESTS: &[u8] = b"NATS/1.0 429 Too Many Requests\r\n\r\n";
/// Requests that may wait for a starting stream.
const EARLY_MAX: usize = 4096;
/// The token of a request whose reply has no receiver.
pub(super) const NO_REPLY: Token = Token(0);

pub(super) fn is_needed_to_stop(input: &ShardInput) -> bool {
    matches!(
        input,
        ShardInput::Wal(WalEvent::Persisted(_) | WalEvent::Failed(_))
            | ShardInput::Stream(_, StreamInput::CheckpointDone(_))
    )
}

impl Shard {
    pub(super) fn handle(&mut self, input: ShardInput) {
        match input {
            ShardInput::Stream(group, input) => self.handle_stream(group, input),
            ShardInput::Raft(from, batch) => {
                self.received_bytes += batch.len();
                if let Err(error) = self.raft.step(NodeId(from), batch) {
                    tracing::debug!("JetStream ignored a Raft batch from node {from}: {error}");
                }
            }
            ShardInput::Wal(WalEvent::Persisted(receipt)) => self.wal_confirmed(receipt),
            ShardInput::Wal(WalEvent::Entries { group, first, entries }) => {
                self.supply(group, first, entries)
            }
            ShardInput::Wal(WalEvent::Reclaim { group }) => self.reclaim(group),
            ShardInput::Wal(WalEvent::Failed(failure)) => self.wal_failed(&failure),
            ShardInput::Peer(node, event) => {
                event.apply(&mut self.raft, node);
                self.maintenance.peer_changed(event);
            }
            ShardInput::ServingChanged => {
                for group in self.groups_where(|replica| replica.role == Role::Leading) {
                    self.update_serving(group);
                }
            }
            ShardInput::Settle(account, respond) => self.settle_account(account.as_deref(), respond),
            ShardInput::OutOfSpace => crate::advisory::out_of_space(&self.shared, &mut *self.outgoing, ""),
            ShardInput::Inspect(inspect) => inspect(self),
            ShardInput::Wake => self.tasks.iter_mut().for_each(|(_, due, _)| *due = Duration::ZERO),
            ShardInput::HandOver => self.hand_over_all(),
            ShardInput::TakeLeave(done) => {
                for group in self.groups_where(|replica| replica.stream.is_leading()) {
                    self.drive(group, |stream, outside, effects| stream.take_leave(outside, effects));
                }
                self.settle();
                done();
            }
            ShardInput::Stop => self.phase = Phase::Flushing,
        }
    }

    pub(super) fn handle_stream(&mut self, group: u64, input: StreamInput) {
        match input {
            StreamInput::Publish(message) if self.blocked.contains(&group) => {
                message.reply.iter().for_each(|reply| self.refuse_publish(group, reply));
            }
            // The stream sees the gap and asks again.
            StreamInput::Sourced(..) if self.blocked.contains(&group) => {}
            StreamInput::Publish(Inbound { subject, reply, headers, payload }) => {
                self.drive_leader(group, |stream, outside, effects| {
                    stream.handle_publish(outside, effects, Publish { subject, reply, headers, payload });
                });
            }
            StreamInput::Sourced(number, Inbound { subject, reply, headers, payload }) => {
                self.drive_leader(group, |stream, outside, effects| {
                    stream.handle_sourced(
                        outside,
                        effects,
                        number,
                        Sourced { subject, reply, headers, payload },
                    );
                });
            }
            StreamInput::Pull(message) => self.drive_leader(group, |stream, outside, effects| {
                let name = message.subject.rsplit(|byte| *byte == b'.').next().unwrap_or_default();
                stream.handle_pull(outside, effects, &String::from_utf8_lossy(name), incoming(&message));
            }),
            StreamInput::Ack(ack) => self.drive_leader(group, |stream, outside, effects| {
                let (consumer, tokens, reply, body) =
                    (ack.consumer, ack.tokens, ack.reply.as_ref(), &ack.body);
                stream.handle_ack(outside, effects, &Acknowledgement { consumer, tokens, reply, body });
            }),
            StreamInput::FlowControl(message) => self.drive_leader(group, |stream, outside, effects| {
                stream.handle_flow_control(outside, effects, incoming(&message));
            }),
            StreamInput::Interest(subject) => self.drive_leader(group, |stream, outside, effects| {
                stream.handle_interest(outside, effects, &subject);
            }),
            StreamInput::Probe(probe) => {
                self.drive_leader(group, |stream, outside, _| probe(stream, outside))
            }
            StreamInput::Refuse(reply) => self.refuse_publish(group, &reply),
            StreamInput::DirectGet(message) => self.direct_get(group, message),
            StreamInput::Request(request, respond) => self.request(group, request, respond),
            StreamInput::Glance(request, respond) => self.glance(group, *request, respond),
            StreamInput::StepDown(wanted, respond) => {
                let result = self.step_down(group, wanted.as_deref());
                respond(&mut *self.outgoing, result);
            }
            StreamInput::Task(task) => self.tasks.push((group, Duration::ZERO, task)),
            StreamInput::Reconfigure => self.reconfigure(group),
            StreamInput::Reopen(log) => self.reopen(group, *log),
            StreamInput::Assign(assign) => self.assign(assign),
            StreamInput::Destroy { is_deleted } => self.destroy(group, is_deleted),
            StreamInput::CheckpointDone(result) => self.checkpoint_done(group, *result),
            StreamInput::Frame(from, frame, data) => self.handle_frame(group, from, *frame, data),
        }
    }

    fn handle_frame(&mut self, group: u64, from: Node, frame: StreamFrame, data: Bytes) {
        match frame {
            StreamFrame::Fetch { replica, session } => self.begin_export(group, replica, session, &data),
            StreamFrame::Chunk { session, number, point } => {
                self.receive_chunk(group, (session, number), point, data)
            }
            StreamFrame::ChunkAck { session, next } => self.export_acknowledged(group, from, session, next),
            StreamFrame::RepairRequest { epoch, first, last } => {
                self.serve_repair(group, from, epoch, first..=last)
            }
            StreamFrame::Repair { epoch } => self.apply_repair(group, epoch, data),
            StreamFrame::Digest { epoch, index, digest } => self.compare_digest(group, epoch, index, digest),
        }
    }

    /// A former leader drops client input without an answer: the new leader may have received it too.
    fn drive_leader(&mut self, group: u64, work: impl FnOnce(&mut Stream, &mut dyn Outside, &mut Effects)) {
        self.drive(group, |stream, outside, effects| {
            if stream.is_leading() {
                work(stream, outside, effects);
            }
        });
    }

    fn request(&mut self, group: u64, request: Box<Request>, respond: Respond) {
        let Some(respond) = self.divert_purge(group, &request, respond) else { return };
        let Some(replica) = self.replicas.get_mut(&group) else { return self.refuse_absent(group, respond) };
        if replica.failure.is_some() && !replica.is_replicated {
            // Commands in flight will never be applied, so the request must not wait for them.
            return self.glance(group, *request, respond);
        }
        if replica.is_serving() {
            let token = replica.next_token();
            replica.responders.insert(token, respond);
            return self.drive(group, |stream, outside, effects| {
                stream.handle_request(outside, effects, Token(token), *request);
            });
        }
        let error = match replica.role {
            Role::Starting if replica.early.len() < EARLY_MAX => {
                return replica.early.push(StreamInput::Request(request, respond));
            }
            _ if !replica.account.is_enabled() => ErrorCode::NOT_ENABLED_FOR_ACCOUNT,
            _ => ErrorCode::CLUSTER_NOT_LEADER,
        };
        respond(&mut *self.outgoing, Err(error.into()));
    }

    fn glance(&mut self, group: u64, request: Request, respond: Respond) {
        let Some(replica) = self.replicas.get_mut(&group) else { return self.refuse_absent(group, respond) };
        let mut own = Effects::default();
        replica.with(&mut *self.outgoing, self.now, |stream, outside, _| {
            stream.handle_glance(outside, &mut own, NO_REPLY, request);
        });
        let mut result = Err(ErrorCode::STREAM_OFFLINE.into());
        for effect in own.queue {
            match effect {
                Effect::Reply(_, reply) => result = reply,
                other => replica.effects.push(other),
            }
        }
        self.touch(group);
        let result = result.map(|response| self.with_cluster_info(group, response));
        respond(&mut *self.outgoing, result);
    }

    fn refuse_absent(&mut self, group: u64, respond: Respond) {
        // Routing the request again finds out whether the stream was moved or deleted.
        let error =
            self.unopened.get(&group).cloned().unwrap_or_else(|| ErrorCode::CLUSTER_NOT_LEADER.into());
        respond(&mut *self.outgoing, Err(error));
    }

    fn settle_account(&mut self, account: Option<&AccountEntry>, respond: Respond<()>) {
        let join = Join::new(respond);
        if let Some(account) = account {
            let busy = self.groups_where(|replica| {
                replica.account.name == account.name && replica.stream.is_unsettled()
            });
            for group in busy {
                self.request(group, Box::new(Request::StreamInfo(StreamInfoDetails::default())), join.part());
            }
        }
        join.finish(&mut *self.outgoing);
    }

    fn direct_get(&mut self, group: u64, message: Inbound) {
        let (Some(replica), Some(reply)) = (self.replicas.get_mut(&group), &message.reply) else { return };
        if replica.role == Role::Starting && replica.failure.is_none() && replica.early.len() < EARLY_MAX {
            return replica.early.push(StreamInput::DirectGet(message));
        }
        if !replica.is_readable() {
            return;
        }
        match direct_get::read(&message) {
            Ok(request) => {
                let request = Request::DirectGet { reply: reply.clone(), request: Box::new(request) };
                if !replica.effects.queue.is_empty() {
                    self.run_effects(group);
                }
                self.drive(group, |stream, outside, effects| {
                    stream.handle_request(outside, effects, NO_REPLY, request)
                });
                // Small requests have large answers, which only the receivers' buffers bound. They may be
                // stale, so they need not wait for a barrier.
                self.run_effects_behind(group, None);
            }
            Err(status) => {
                let headers = format!("NATS/1.0 {status}\r\n\r\n");
                self.outgoing.send(&replica.account.name, &Outbound::new(reply, headers.as_bytes(), b""));
            }
        }
    }

    fn refuse_publish(&mut self, group: u64, reply: &[u8]) {
        let Some(replica) = self.replicas.get(&group) else { return };
        let error = ApiError::from(ErrorCode::STREAM_TOO_MANY_REQUESTS);
        let payload = jetstream::stream::publish_error(&replica.entry.name, &error);
        self.outgoing.send(&replica.account.name, &Outbound::new(reply, TOO_MANY_REQUESTS, &payload));
    }
}

fn incoming(message: &Inbound) -> Incoming<'_> {
    let Inbound { subject, reply, headers, payload } = message;
    Incoming { subject, reply: reply.as_ref(), headers, payload }
}
