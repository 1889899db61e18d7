//! The sending side of a snapshot. The state is pinned at one log index while the stream keeps working.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

use jetstream::effect::Priority;
use jetstream::stream::Setting;
use jetstream::stream::transfer::{self, Export};
use multiraft::{GroupId, NodeId};

use crate::base::host::Lane;
use crate::base::room::Footprint;
use crate::machines::shard::context::Context;
use crate::machines::shard::context::sessions::{Exports, Fetch, Next, Sending, WINDOW_CHUNKS};
use crate::machines::shard::raft;
use crate::machines::shard::replica::Replica;
use crate::machines::shard::replicas::Replicas;
use crate::peer::frame::{Body, Flow, SnapshotPoint, StreamFrame};
use crate::runtime::frames;
use crate::runtime::input::{ControlInput, Exported};
use crate::runtime::timeouts::ticks;

const CHUNK_BYTES: usize = 512 << 10;
/// Election timeouts without an acknowledgement, and without a chunk on its way, after which a session ends and no
/// longer pins the log.
const IDLE_ELECTION_TIMEOUTS: u32 = 10;

pub(crate) fn begin(replicas: &mut Replicas, group: GroupId, fetch: Fetch) {
    let to = fetch.to.node();
    if replicas.cx.exports.sending.get(&(group, to)).is_some_and(|session| session.id == fetch.id) {
        return;
    }
    // The receiver would ignore the chunks of its earlier session.
    replicas.cx.shared.transport.discard_transfer(to, group);
    raft::drain(replicas);
    replicas.with(group, |replica, cx| pin(replica, cx, fetch));
}

/// Begins the sessions that have waited for the end of a long command, if it has ended.
pub(crate) fn resume(replicas: &mut Replicas, group: GroupId) {
    if replicas.get(group).is_some_and(|replica| replica.local.stream.is_applying()) {
        return;
    }
    let waiting = replicas.cx.exports.waiting.extract_if(.., |(own, _), _| *own == group);
    for (_, fetch) in Vec::from_iter(waiting) {
        begin(replicas, group, fetch);
    }
}

fn pin(replica: &mut Replica, cx: &mut Context, fetch: Fetch) {
    let key = (replica.local.group, fetch.to.node());
    cx.exports.waiting.remove(&key);
    if replica.local.stream.is_applying() {
        cx.exports.waiting.insert(key, fetch);
        return replica.local.touch(cx);
    }
    let Fetch { to, id, basis } = fetch;
    let Some(meta) = cx.raft.snapshot_meta(replica.local.group).filter(|_| replica.local.is_readable())
    else {
        return;
    };
    let members = &meta.membership;
    if !members.members().any(|peer| peer == to.peer()) {
        return;
    }
    if replica.local.descriptor.is_sole_voter() {
        let progress = cx.raft.progress(replica.local.group);
        let copies =
            progress.iter().filter(|own| !own.needs_snapshot && own.matched > 0 && own.peer != to.peer());
        replica.local.stream.set(Setting::Repairable(copies.count() > 1));
        // After a crash it would wait for a repair of messages that no peer has received.
        if replica.local.stream.record_losses() {
            replica.begin_checkpoint(cx);
        }
    }
    match Export::pin(&mut replica.local.stream, &basis) {
        Ok(export) => {
            let (index, term) = (meta.position.index, meta.position.term);
            assert_eq!(export.index(), index, "{replica} and its Raft group disagree on the applied index");
            let footprint = Footprint::of(&replica.local.stream);
            let point = Some(SnapshotPoint { index, term, membership: members.encode().into(), footprint });
            cx.exports.sending.insert(
                key,
                Sending {
                    id,
                    pin: cx.shared.host.random(),
                    export: Some(export),
                    point,
                    next: None,
                    sent: 0,
                    acknowledged: 0,
                },
            );
            cx.exports.pins.insert(key, (index, 0));
            send_chunks(replica, cx, to.node());
        }
        Err(error) => {
            tracing::warn!("{replica} cannot send a snapshot: {error}");
            replica.local.touch(cx);
        }
    }
}

pub(crate) fn acknowledged(replica: &mut Replica, cx: &mut Context, from: NodeId, id: u64, next: u64) {
    let key = (replica.local.group, from);
    cx.exports.pins.entry(key).and_modify(|(_, idle_ticks)| *idle_ticks = 0);
    if let Some(session) = cx.exports.sending.get_mut(&key).filter(|session| session.id == id) {
        session.acknowledged = next.clamp(session.acknowledged, session.sent);
        send_chunks(replica, cx, from);
    }
}

pub(crate) fn chunk_read(
    replica: &mut Replica,
    cx: &mut Context,
    Exported { to, pin, export, chunk }: Exported,
) {
    let key = (replica.local.group, to);
    let is_waiting = |own: &&mut Sending| own.pin == pin;
    let Some(session) = cx.exports.sending.get_mut(&key).filter(is_waiting) else { return };
    // A panic quarantines the replica, as if it had happened on this thread.
    match chunk.unwrap_or_else(|panic| resume_unwind(panic)) {
        Ok(chunk) => {
            (session.export, session.next) = (Some(export), Some(chunk.map_or(Next::End, Next::Chunk)));
            send_chunks(replica, cx, to);
        }
        Err(error) => {
            tracing::info!("{replica} cancels a snapshot: {error}");
            transfer::export_failed(&mut replica.local.stream, &error);
            end(replica, cx, to);
        }
    }
}

fn end(replica: &mut Replica, cx: &mut Context, to: NodeId) {
    cx.exports.sending.remove(&(replica.local.group, to));
    cx.shared.transport.discard_transfer(to, replica.local.group);
    replica.local.touch(cx);
}

/// Sends the next chunk if the link has room, and has another one read if the receiver has.
pub(crate) fn send_chunks(replica: &mut Replica, cx: &mut Context, to: NodeId) {
    // The sessions share `max_outstanding_catchup`, but each may always have one chunk in flight.
    let share = CHUNK_BYTES * cx.shared.mailboxes.shards.divisor(cx.number) * cx.exports.sending.len().max(1);
    let window = (cx.shared.settings.load().catchup_bytes_max / share as u64).clamp(1, WINDOW_CHUNKS);
    let group = replica.local.group;
    let Some(session) = cx.exports.sending.get_mut(&(group, to)) else { return };
    match &session.next {
        None => {}
        Some(_) if !cx.shared.transport.admit(to, Flow::Transfer(group), CHUNK_BYTES) => return,
        Some(Next::End) => {
            if replica.local.is_replicated() {
                replica.local.stream.set(Setting::Repairable(true));
            }
            return end(replica, cx, to);
        }
        Some(Next::Chunk(chunk)) => {
            let frame = StreamFrame::Chunk {
                session: session.id,
                number: session.sent,
                point: session.point.clone(),
            };
            if !frames::send(&cx.shared, &mut *cx.outgoing, to, Lane::Bulk, Body::Stream(group, frame), chunk)
            {
                return;
            }
            (session.sent, session.point, session.next) = (session.sent + 1, None, None);
        }
    }
    if let Some(mut export) = session.export.take_if(|_| session.sent - session.acknowledged < window) {
        let (shared, pin) = (Arc::clone(&cx.shared), session.pin);
        cx.shared.host.spawn_read(
            Priority::Background,
            Box::new(move || {
                let chunk = catch_unwind(AssertUnwindSafe(|| export.read(CHUNK_BYTES)));
                shared
                    .mailboxes
                    .post(group, ControlInput::Exported(Box::new(Exported { to, pin, export, chunk })));
            }),
        );
    }
}

/// Ends idle sessions, and lets the others ask for room again.
pub(crate) fn tick(replicas: &mut Replicas) {
    let (Exports { sending, pins, .. }, shared) = (&mut replicas.cx.exports, &replicas.cx.shared);
    pins.retain(|(group, to), (_, idle_ticks)| {
        let is_moving =
            shared.transport.is_sending_transfer(*to, *group) && shared.cluster.load().is_online(*to);
        *idle_ticks = if is_moving { 0 } else { *idle_ticks + 1 };
        *idle_ticks < IDLE_ELECTION_TIMEOUTS * ticks(shared.transport.election_timeout(*to))
    });
    sending.retain(|key, _| pins.contains_key(key));
    for (group, to) in Vec::from_iter(sending.keys().copied()) {
        replicas.with(group, |replica, cx| send_chunks(replica, cx, to));
    }
}
