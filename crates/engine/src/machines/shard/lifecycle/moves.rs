//! Moves running replicas, with their Raft groups, to another shard of this server.
//!
//! The replica leaves at the end of a turn, when all its output has been sent, and keeps its role and its
//! subscriptions. Its WAL writes and its checkpoint may still be running: the WAL keeps the order of batches
//! from all shards, and the results follow the replica.

use std::any::Any;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use multiraft::{Detached, GroupId};

use crate::base::host::Now;
use crate::base::settings::HOME_SHARDS;
use crate::machines::shard::context::{Context, Phase};
use crate::machines::shard::replica::Replica;
use crate::machines::shard::replicas::Replicas;
use crate::machines::shard::upkeep::tasks::Tasks;
use crate::runtime::input::ShardInput;

/// The most replicas that leave in one turn, because the mailboxes of both shards are locked meanwhile.
const MOVES_PER_TURN: usize = 64;

/// Replicas and the shard that should have them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Move {
    pub(crate) groups: Vec<GroupId>,
    pub(crate) to: usize,
}

/// The contents of [`ShardInput::Arrival`].
struct Arrival {
    /// `None` if only the route of a destroyed replica returns home.
    replica: Option<Box<Replica>>,
    raft: Detached,
    left_at: Now,
}

#[derive(Default)]
pub(crate) struct Moves {
    /// It is continued after each turn, until the load has been measured again.
    pub(crate) wanted: Option<Move>,
    /// The groups here whose home is another shard.
    pub(crate) guests: BTreeSet<GroupId>,
}

impl Moves {
    pub(crate) fn try_wanted(&mut self, replicas: &mut Replicas, tasks: &Tasks) {
        let Some(Move { groups, to }) = &mut self.wanted else { return };
        let is_ready = |group: &GroupId| may_move(replicas, *group) && !tasks.contains(*group);
        let ready = Vec::from_iter(groups.iter().copied().filter(is_ready).take(MOVES_PER_TURN));
        let left = send(replicas, &ready, *to);
        if left.is_empty() {
            return;
        }
        groups.retain(|group| !ready.contains(group));
        left.iter().for_each(|group| _ = self.guests.remove(group));
        let Context { shared, number, .. } = &replicas.cx;
        shared.counters.shard_moves.fetch_add(left.len() as u64, Relaxed);
        for shard in [*number, *to] {
            shared.mailboxes.shards.loads[shard].moves.fetch_add(1, Relaxed);
        }
    }

    /// Frees the routes of guests that have been destroyed.
    pub(crate) fn release_routes(&mut self, replicas: &mut Replicas) {
        for to in 0..HOME_SHARDS {
            let is_due = |group: &GroupId| {
                replicas.cx.shared.mailboxes.shards.home(*group) == to && !replicas.knows(*group)
            };
            let destroyed = Vec::from_iter(self.guests.iter().copied().filter(is_due));
            send(replicas, &destroyed, to).iter().for_each(|group| _ = self.guests.remove(group));
        }
    }

    pub(crate) fn receive(&mut self, replicas: &mut Replicas, group: GroupId, arrival: Box<dyn Any + Send>) {
        let Ok(arrival) = arrival.downcast::<Arrival>() else { unreachable!("only `send` creates arrivals") };
        if replicas.cx.shared.mailboxes.shards.home(group) != replicas.cx.number {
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
pub(crate) fn may_move(replicas: &Replicas, group: GroupId) -> bool {
    let cx = &replicas.cx;
    replicas.get(group).is_some_and(|replica| replica.local.is_steady())
        && !cx.agenda.transferring.contains(&group)
        && !cx.blocked.contains(&group)
        && !cx.reopens.contains(group)
        && !cx.catch_ups.contains(group)
        && !cx.exports.contains(group)
}

/// Returns the groups that have left, which are none if the move is not possible now.
fn send(replicas: &mut Replicas, groups: &[GroupId], to: usize) -> Vec<GroupId> {
    let (shared, mut left) = (Arc::clone(&replicas.cx.shared), Vec::new());
    if groups.is_empty()
        || replicas.cx.phase != Phase::Running
        || !shared.mailboxes.shards[to].lock().is_idle()
    {
        return left;
    }
    // The groups' records must reach the WAL before any that the other shard writes.
    if let Some(batch) = replicas.cx.wal.take() {
        shared.host.write_wal(batch);
    }
    shared.mailboxes.shards.move_groups(groups, [replicas.cx.number, to], |group| {
        left.push(group);
        let (mut replica, cx) = (replicas.remove(group), &mut replicas.cx);
        replica.iter_mut().for_each(|replica| replica.leave_shard(cx));
        ShardInput::Arrival(
            group,
            Box::new(Arrival { replica, raft: cx.raft.detach(group), left_at: cx.now }),
        )
    });
    left
}
