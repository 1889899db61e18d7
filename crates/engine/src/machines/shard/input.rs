//! Passes a stream's input to its replica, or to the code that opens, copies and destroys replicas.

use api::jetstream::request::StreamInfoDetails;
use bytes::Bytes;
use jetstream::Request;
use multiraft::{GroupId, NodeId};

use super::client::waiting::Reason;
use super::context::sessions::Fetch;
use super::lifecycle;
use super::lifecycle::departures;
use super::replica::{EarlyInput, Occasion, Replica, serve_repair};
use super::replicas::Replicas;
use super::snapshots::catch_up;
use super::snapshots::snapshot_source;
use super::upkeep::tasks::Tasks;
use crate::directory::AccountEntry;
use crate::peer::frame::StreamFrame;
use crate::planning::leadership::BalanceRequest;
use crate::runtime::input::{ClientInput, ControlInput, Join, Respond, StreamInput};

/// Requests and tasks that may wait while a stream's files are opened.
const HELD_MAX: usize = 4096;

pub(super) fn handle(replicas: &mut Replicas, tasks: &mut Tasks, group: GroupId, input: StreamInput) {
    if let Some(opening) = replicas.opening.get_mut(&group) {
        match input {
            StreamInput::Client(input)
                if EarlyInput::takes(&input)
                    && let Some(early) = &mut opening.early =>
            {
                return early.waiting.push(&mut replicas.cx, &early.entry, input, Reason::Start);
            }
            StreamInput::Client(ClientInput::Request(..)) | StreamInput::Control(ControlInput::Task(_))
                if opening.held.len() < HELD_MAX =>
            {
                return opening.held.push(input);
            }
            StreamInput::Control(ControlInput::Assign(_)) => return opening.held.push(input),
            StreamInput::Control(ControlInput::Depart(_)) => {
                opening.early.take().into_iter().for_each(|early| early.discard(&mut replicas.cx));
                return opening.held.push(input);
            }
            _ => {}
        }
    }
    match input {
        StreamInput::Client(input) => replicas.deliver(group, input),
        StreamInput::Control(input) => control(replicas, tasks, group, input),
    }
}

fn control(replicas: &mut Replicas, tasks: &mut Tasks, group: GroupId, input: ControlInput) {
    match input {
        ControlInput::Persisted(ticket) => replicas.cx.raft.persisted(group, ticket),
        ControlInput::ReadDone => {
            _ = replicas.with(group, |replica, cx| {
                replica.integrity.read_done(&mut replica.local, cx);
                replica.local.touch(cx);
            })
        }
        ControlInput::Exported(read) => {
            _ = replicas.with(group, |replica, cx| snapshot_source::chunk_read(replica, cx, *read))
        }
        ControlInput::Task(task) => tasks.push(group, task),
        ControlInput::Reopen(log) => lifecycle::reopen(replicas, group, *log),
        ControlInput::Assign(assign) => lifecycle::assign(replicas, assign),
        ControlInput::Depart(departure) => departures::begin(replicas, group, departure),
        ControlInput::JobDone(result) => {
            for held in lifecycle::job_done(replicas, group, *result) {
                handle(replicas, tasks, group, held);
            }
        }
        ControlInput::Frame(from, frame, data) => handle_frame(replicas, group, from, *frame, data),
        ControlInput::MoveTo(_) => unreachable!("it waits for the end of the turn"),
    }
}

fn handle_frame(replicas: &mut Replicas, group: GroupId, from: NodeId, frame: StreamFrame, data: Bytes) {
    match frame {
        StreamFrame::Fetch { replica, session } => {
            snapshot_source::begin(replicas, group, Fetch { to: replica, id: session, basis: data })
        }
        StreamFrame::Chunk { session, number, point } => {
            catch_up::receive_chunk(replicas, group, (session, number), point, data);
        }
        StreamFrame::ChunkAck { session, next } => {
            replicas
                .with(group, |replica, cx| snapshot_source::acknowledged(replica, cx, from, session, next));
        }
        StreamFrame::RepairRequest { epoch, first, last } => {
            replicas
                .with(group, |replica, cx| serve_repair(&mut replica.local, cx, from, epoch, first..=last));
        }
        StreamFrame::Repair { epoch } => {
            replicas.with(group, |replica, cx| {
                replica.integrity.apply_repair(&mut replica.local, cx, epoch, data)
            });
        }
        StreamFrame::Handover(frame) => {
            replicas.with(group, |replica, cx| replica.handle_handover_frame(cx, from, frame, data));
        }
        StreamFrame::Inboxes(frame) => {
            replicas.with(group, |replica, _| replica.pull_inboxes.receive(from, frame, &data));
        }
        StreamFrame::Placed { term } => {
            replicas.with(group, |replica, _| replica.leadership.set_placed(term));
        }
        StreamFrame::Rebalance { to, only_if_idle } => {
            let occasion = Occasion::Balance(BalanceRequest { to, only_if_idle });
            replicas.with(group, |replica, cx| replica.review_leadership(cx, occasion));
        }
        StreamFrame::MirrorState { is_current } => {
            replicas.with(group, |replica, cx| replica.handle_mirror_state(cx, from, is_current));
        }
        StreamFrame::DirectGet { .. } => unreachable!("it is queued as client input"),
        StreamFrame::Check(frame) => {
            replicas.with(group, |replica, cx| {
                if replica.integrity.handle_digest_frame(&mut replica.local, cx, from, frame) {
                    replica.discard_copy(cx);
                }
            });
        }
    }
}

/// Sends the heartbeats and timeouts of waiting pulls.
pub(super) fn tick_waiting_pulls(replicas: &mut Replicas) {
    for group in std::mem::take(&mut replicas.cx.agenda.waiting_pulls) {
        if let Some(early) = replicas.opening.get_mut(&group).and_then(|opening| opening.early.as_mut()) {
            early.waiting.tick(&mut replicas.cx, &early.entry);
        } else {
            replicas.with(group, |replica, cx| replica.clients.waiting.tick(cx, &replica.local.entry));
        }
    }
}

/// Responds once the account's commands in flight are applied.
pub(super) fn settle_account(replicas: &mut Replicas, account: Option<&AccountEntry>, respond: Respond<()>) {
    let join = Join::new(respond);
    if let Some(account) = account {
        let is_busy = |replica: &Replica| {
            replica.local.account.name == account.name
                && (replica.local.stream.view().is_unsettled() || replica.clients.waiting.has_backlog())
        };
        replicas.for_each(is_busy, |replica, cx| {
            let request = Box::new(Request::StreamInfo(StreamInfoDetails::default()));
            replica.handle(cx, ClientInput::Request(request, join.part()));
        });
    }
    join.finish(&mut *replicas.cx.outgoing);
}

/// Lets the replicas take waiting input, up to one turn's bytes in all. They take turns to be first.
pub(super) fn resume_waiting(replicas: &mut Replicas) {
    let mut bytes_left = replicas.cx.mailbox.turn_bytes();
    let mut served = Vec::new();
    for group in std::mem::take(&mut replicas.cx.agenda.waiting) {
        let before = bytes_left;
        replicas.with(group, |replica, cx| replica.resume(cx, &mut bytes_left));
        if replicas.get(group).is_none_or(|replica| replica.clients.waiting.is_empty()) {
            continue;
        }
        if bytes_left < before { served.push(group) } else { replicas.cx.agenda.waiting.push_back(group) }
    }
    replicas.cx.agenda.waiting.extend(served);
}

pub(super) fn can_resume(replicas: &Replicas) -> bool {
    let mut waiting = replicas.cx.agenda.waiting.iter().filter_map(|group| replicas.get(*group));
    waiting.any(|replica| replica.can_resume(&replicas.cx))
}
