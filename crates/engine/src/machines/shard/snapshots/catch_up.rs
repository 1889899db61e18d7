//! The receiving side of a snapshot, for a replica that is new, damaged or behind the leader's log.
//!
//! The replica marks its descriptor, describes what it has, installs the missing data in place, takes a
//! checkpoint, and only then tells Raft. An interrupted session starts again and keeps the received messages.
//! A snapshot that does not fit on this server is not installed, and the replica waits for room.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use jetstream::stream::transfer::{self, Installed};
use multiraft::{GroupId, NodeId};

use crate::base::host::Lane;
use crate::base::room::Footprint;
use crate::machines::shard::context::Context;
use crate::machines::shard::context::sessions::{CatchUp, WINDOW_CHUNKS};
use crate::machines::shard::raft;
use crate::machines::shard::replica::Replica;
use crate::machines::shard::replicas::Replicas;
use crate::peer::frame::{SnapshotPoint, StreamFrame};
use crate::runtime::reservations::{Reservation, Shortage};
use crate::runtime::timeouts::ticks;

/// Sessions that one shard runs at a time.
const SESSIONS_MAX: usize = 8;
/// Election timeouts without progress after which a session is given up. The leader then offers another.
const STALL_ELECTION_TIMEOUTS: u32 = 3;
/// How often that time doubles while the sessions of a group receive nothing.
const BACKOFF_DOUBLINGS_MAX: u32 = 2;
/// Ticks between acknowledgements while a session waits for the disk.
const KEEP_ALIVE_TICKS: u32 = 10;
/// How often a replica without room asks for a snapshot all the same, because the stream may have shrunk.
const ROOM_RETRY: Duration = Duration::from_secs(30);
/// The WAL segments that a snapshot leaves free on the volume, below which leaders refuse messages.
const MARGIN_SEGMENTS: u64 = 2;

/// Starts sessions for waiting groups, up to the limit.
pub(crate) fn begin_sessions(replicas: &mut Replicas) {
    while replicas.cx.catch_ups.sessions.len() < SESSIONS_MAX
        && let Some(group) = replicas.cx.catch_ups.queue.pop_front()
    {
        if let Some(leader) = replicas.cx.catch_ups.leaders.remove(&group) {
            replicas.with(group, |replica, cx| begin_session(replica, cx, leader));
        }
    }
}

fn begin_session(replica: &mut Replica, cx: &mut Context, leader: NodeId) {
    let is_hopeless = |(size, since): &(Footprint, Duration)| {
        cx.now.monotonic < *since + ROOM_RETRY && reserve(replica, cx, *size).is_err()
    };
    if cx.catch_ups.without_room.get(&replica.local.group).is_some_and(is_hopeless)
        || !replica.prepare_install(cx)
    {
        return;
    }
    let id = cx.shared.host.random();
    let session = CatchUp {
        id,
        leader,
        point: None,
        reservation: None,
        next: 0,
        received: BTreeMap::new(),
        is_complete: false,
        is_requested: false,
        idle_ticks: 0,
        disk_ticks: 0,
    };
    cx.catch_ups.sessions.insert(replica.local.group, session);
    if replica.local.is_durable() {
        // The descriptor's mark has to be durable first.
        cx.wal.batch.receipt.sessions.push((replica.local.group, id));
    } else {
        fetch(replica, cx, id);
    }
}

/// Asks the leader for the snapshot of a session.
pub(crate) fn fetch(replica: &Replica, cx: &mut Context, id: u64) {
    let group = replica.local.group;
    let Some(session) = cx.catch_ups.sessions.get_mut(&group).filter(|session| session.id == id) else {
        return;
    };
    session.is_requested = true;
    let (leader, frame) =
        (session.leader, StreamFrame::Fetch { replica: replica.local.descriptor.replica, session: id });
    cx.send((group, leader), Lane::Bulk, frame, &transfer::basis(&replica.local.stream));
}

pub(crate) fn receive_chunk(
    replicas: &mut Replicas,
    group: GroupId,
    (id, number): (u64, u64),
    point: Option<SnapshotPoint>,
    data: Bytes,
) {
    let Some(session) = replicas.cx.catch_ups.sessions.get_mut(&group).filter(|session| session.id == id)
    else {
        return;
    };
    if (session.next..session.next + WINDOW_CHUNKS).contains(&number) {
        session.point = session.point.take().or(point);
        session.received.insert(number, data);
        replicas.cx.catch_ups.stalls.remove(&group);
        // A turn can receive a whole window of chunks, and each may take a step.
        replicas.cx.agenda.applying.insert(group);
    }
}

/// Takes a step of installing the chunks that are next in order, and ends a complete session.
pub(crate) fn advance(replicas: &mut Replicas, group: GroupId) {
    if replicas.with(group, install_chunks) == Some(true) {
        finish_session(replicas, group);
    }
}

/// Reserves what the replica lacks of a snapshot of this size.
fn reserve(replica: &Replica, cx: &Context, size: Footprint) -> Result<Reservation, Shortage> {
    let (shared, local) = (&cx.shared, &replica.local);
    let margin = MARGIN_SEGMENTS * shared.config.wal.segment_bytes;
    let is_measured = shared.config.reserve.is_some();
    let free =
        if is_measured { shared.wal.volume_free.load(Relaxed).saturating_sub(margin) } else { u64::MAX };
    let needed = size.beyond(Footprint::of(&local.stream));
    cx.resources.reservations.reserve(&local.account.limits.load(), &local.asset, needed, free)
}

/// Keeps the room of a session reserved, or ends the session before its first chunk.
fn update_reservation(replica: &Replica, cx: &mut Context) {
    let group = replica.local.group;
    let Some(session) = cx.catch_ups.sessions.get(&group) else { return };
    let Some(size) = session.point.as_ref().map(|point| point.footprint) else { return };
    if let Some(reservation) = &session.reservation {
        return reservation.shrink_to(size.beyond(Footprint::of(&replica.local.stream)));
    }
    match reserve(replica, cx, size) {
        Ok(reservation) => {
            cx.catch_ups.without_room.remove(&group);
            cx.catch_ups.sessions.entry(group).and_modify(|session| session.reservation = Some(reservation));
        }
        Err(shortage) => {
            cx.catch_ups.sessions.remove(&group);
            if cx.catch_ups.without_room.insert(group, (size, cx.now.monotonic)).is_none() {
                tracing::warn!(
                    "{replica} waits for room on this server: its replica needs {shortage}, remove other data, or \
                     undo the change that has placed it here"
                );
            }
        }
    }
}

/// Returns true if the whole snapshot is installed and durable.
fn install_chunks(replica: &mut Replica, cx: &mut Context) -> bool {
    let group = replica.local.group;
    update_reservation(replica, cx);
    while let Some(session) = cx.catch_ups.sessions.get_mut(&group) {
        if session.is_complete {
            return !replica.checkpoints.is_running();
        }
        // Waiting for the disk withholds the acknowledgement, which slows the sender.
        if replica.checkpoints.is_running() && replica.checkpoints.is_due_in_install(&cx.shared) {
            break;
        }
        let Some(chunk) = session.received.remove(&session.next) else { break };
        let Some(installed) = replica.install(cx, &chunk) else { break };
        let Some(session) = cx.catch_ups.sessions.get_mut(&group) else { break };
        if installed == Installed::Step {
            session.received.insert(session.next, chunk);
            cx.agenda.applying.insert(group);
            break;
        }
        let is_complete = installed == Installed::Snapshot;
        (session.next, session.idle_ticks, session.is_complete) = (session.next + 1, 0, is_complete);
        let has_next = session.received.contains_key(&session.next);
        let (leader, ack) =
            (session.leader, StreamFrame::ChunkAck { session: session.id, next: session.next });
        cx.send((group, leader), Lane::Control, ack, b"");
        cx.outgoing.flush();
        if is_complete || replica.checkpoints.is_due_in_install(&cx.shared) {
            replica.begin_checkpoint(cx);
        }
        replica.check_health(cx);
        replica.local.touch(cx);
        if has_next {
            cx.agenda.applying.insert(group);
            break;
        }
    }
    false
}

fn finish_session(replicas: &mut Replicas, group: GroupId) {
    // Earlier output must not write the descriptor without its mark.
    raft::drain(replicas);
    let Some(point) = replicas.cx.catch_ups.sessions.remove(&group).and_then(|session| session.point) else {
        return;
    };
    if replicas.with(group, |replica, cx| replica.finish_install(cx, &point)) == Some(true) {
        raft::drain(replicas);
        replicas.with(group, |replica, cx| replica.checkpoints.release(&replica.local, cx, u64::MAX));
    }
}

/// Gives up the sessions whose leader is offline or has stopped sending.
pub(crate) fn tick(replicas: &mut Replicas) {
    let mut sessions = std::mem::take(&mut replicas.cx.catch_ups.sessions);
    sessions.retain(|group, session| {
        if replicas.get(*group).is_some_and(|replica| replica.checkpoints.is_running())
            || replicas.cx.agenda.applying.contains(group)
        {
            wait_for_disk(&mut replicas.cx, *group, session);
        } else if session.is_requested
            && !session.is_complete
            && has_stalled(&mut replicas.cx, *group, session)
        {
            return false;
        }
        session.is_complete || replicas.cx.shared.cluster.load().is_online(session.leader)
    });
    replicas.cx.catch_ups.sessions = sessions;
}

/// Repeats the last acknowledgement, so that the leader keeps the session and the log that follows it.
fn wait_for_disk(cx: &mut Context, group: GroupId, session: &mut CatchUp) {
    session.disk_ticks += 1;
    if session.disk_ticks.is_multiple_of(KEEP_ALIVE_TICKS) {
        let ack = StreamFrame::ChunkAck { session: session.id, next: session.next };
        cx.send((group, session.leader), Lane::Control, ack, b"");
    }
}

/// A session is not idle while its request or a chunk waits for the link, however long that takes.
fn has_stalled(cx: &mut Context, group: GroupId, session: &mut CatchUp) -> bool {
    let (shared, leader) = (&cx.shared, session.leader);
    if shared.transport.expects_transfer(leader, group) || shared.transport.is_sending_transfer(leader, group)
    {
        session.idle_ticks = 0;
        return false;
    }
    session.idle_ticks += u32::from(!shared.transport.is_peer_busy(leader));
    let stalls = cx.catch_ups.stalls.get(&group).copied().unwrap_or(0);
    let timeout = shared.transport.election_timeout(leader) * (STALL_ELECTION_TIMEOUTS << stalls);
    let has_stalled = session.idle_ticks >= ticks(timeout);
    if has_stalled {
        cx.catch_ups.stalls.insert(group, BACKOFF_DOUBLINGS_MAX.min(stalls + 1));
    }
    has_stalled
}
