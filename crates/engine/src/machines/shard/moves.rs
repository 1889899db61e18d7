//! Moves a running replica, with its Raft group, to another shard of this server.
//!
//! The replica leaves at the end of a turn, when all its output has been sent, and keeps its role and its
//! subscriptions. Its WAL writes and its checkpoint may still be running: the WAL keeps the order of batches
//! from all shards, and the results follow the replica.

use std::any::Any;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use multiraft::{Detached, GroupId};

use super::context::Phase;
use super::replica::Replica;
use super::replicas::Replicas;
use super::tasks::Tasks;
use crate::base::host::Now;
use crate::runtime::input::ShardInput;

/// A replica and the shard that should have it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Move {
    pub(super) group: GroupId,
    pub(super) to: usize,
}

/// The contents of [`ShardInput::Arrival`].
struct Arrival {
    /// `None` if only the route of a destroyed replica returns home.
    replica: Option<Box<Replica>>,
    raft: Detached,
    left_at: Now,
}

#[derive(Default)]
pub(super) struct Moves {
    /// It is tried after each turn, until the load has been measured again.
    pub(super) wanted: Option<Move>,
    /// The groups here whose home is another shard.
    guests: BTreeSet<GroupId>,
}

impl Moves {
    pub(super) fn try_wanted(&mut self, replicas: &mut Replicas, tasks: &Tasks) {
        if let Some(wanted) = self.wanted
            && may_move(replicas, wanted.group)
            && !tasks.contains(wanted.group)
            && send(replicas, wanted)
        {
            self.wanted = None;
            self.guests.remove(&wanted.group);
            replicas.cx.shared.counters.shard_moves.fetch_add(1, Relaxed);
        }
    }

    /// Frees the routes of guests that have been destroyed.
    pub(super) fn release_routes(&mut self, replicas: &mut Replicas) {
        self.guests.retain(|group| {
            let to = replicas.cx.shared.mailboxes.shards.home(*group);
            replicas.knows(*group) || !send(replicas, Move { group: *group, to })
        });
    }

    pub(super) fn receive(
        &mut self,
        replicas: &mut Replicas,
        shard: usize,
        group: GroupId,
        arrival: Box<dyn Any + Send>,
    ) {
        let Ok(arrival) = arrival.downcast::<Arrival>() else { unreachable!("only `send` creates arrivals") };
        if replicas.cx.shared.mailboxes.shards.home(group) != shard {
            self.guests.insert(group);
        }
        replicas.cx.raft.attach(group, arrival.raft);
        if let Some(replica) = arrival.replica {
            replicas.insert(replica);
            replicas.with(group, |replica, cx| replica.join_shard(cx, arrival.left_at));
        }
    }
}

/// Whether the group has a replica here that is in no transition of which the shard keeps a record.
pub(super) fn may_move(replicas: &Replicas, group: GroupId) -> bool {
    let cx = &replicas.cx;
    replicas.get(group).is_some_and(|replica| replica.local.is_steady())
        && !cx.agenda.transferring.contains(&group)
        && !cx.blocked.contains(&group)
        && !cx.reopens.contains(group)
        && !cx.catch_ups.contains(group)
        && !cx.exports.contains(group)
}

/// Returns false if the move is not possible now.
fn send(replicas: &mut Replicas, Move { group, to }: Move) -> bool {
    let shared = Arc::clone(&replicas.cx.shared);
    if replicas.cx.phase != Phase::Running || !shared.mailboxes.shards[to].lock().is_idle() {
        return false;
    }
    // The group's records must reach the WAL before any that the other shard writes.
    if let Some(batch) = replicas.cx.wal.take() {
        shared.host.write_wal(batch);
    }
    shared.mailboxes.shards.move_group(group, to, || {
        let (mut replica, cx) = (replicas.remove(group), &mut replicas.cx);
        replica.iter_mut().for_each(|replica| replica.leave_shard(cx));
        ShardInput::Arrival(
            group,
            Box::new(Arrival { replica, raft: cx.raft.detach(group), left_at: cx.now }),
        )
    })
}
