//! The shards' mailboxes, and which shard has which group.
//!
//! A group starts on one of the first two shards, its *home*. The groups of a shard share their frames, WAL batches and
//! wake-ups, so the other shards get groups only while those two are busy.
//!
//! A move holds the locks of both mailboxes while it changes the routes and carries the groups' queued input over. A
//! sender checks the route again once it has a lock. Input therefore always reaches the group's current shard, in order.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use multiraft::GroupId;
use parking_lot::Mutex;

use crate::base::mailbox::{Locked, Mailbox};
use crate::base::settings::HOME_SHARDS;
use crate::base::shard_load::ShardLoad;
use crate::runtime::input::{ShardInput, WalEvent};

/// Groups that can be away from home, for each shard. Those whose numbers are equal modulo the slots share one, which
/// one of them can use.
const SLOTS_PER_SHARD: usize = 2048;
/// A slot holds a group's number, followed by this many bits for its shard. Zero means that it is free.
const SHARD_BITS: u32 = 8;

pub(crate) struct Shards {
    mailboxes: Vec<Arc<Mailbox<ShardInput>>>,
    /// One for each mailbox.
    pub(crate) loads: Vec<ShardLoad>,
    /// Their number is a power of two.
    slots: Box<[AtomicU64]>,
    /// Held while input goes to all shards, and during a move, so that a moving replica cannot miss such input.
    broadcast: Mutex<()>,
}

impl Shards {
    pub(crate) fn new(mailboxes: Vec<Arc<Mailbox<ShardInput>>>) -> Self {
        assert!(mailboxes.len() <= 1 << SHARD_BITS, "{} shards", mailboxes.len());
        let loads = mailboxes.iter().map(|_| ShardLoad::default()).collect();
        let slots =
            (0..SLOTS_PER_SHARD * mailboxes.len().next_power_of_two()).map(|_| AtomicU64::new(0)).collect();
        Self { mailboxes, loads, slots, broadcast: Mutex::new(()) }
    }

    #[inline]
    pub(crate) fn home(&self, group: GroupId) -> usize {
        if self.mailboxes.len() < HOME_SHARDS { 0 } else { (group.0 % HOME_SHARDS as u64) as usize }
    }

    /// The number by which a shard divides a limit of the server. The home shards may have all groups, so they divide it
    /// between themselves.
    pub(crate) fn divisor(&self, shard: usize) -> usize {
        if shard < HOME_SHARDS { self.mailboxes.len().min(HOME_SHARDS) } else { self.mailboxes.len() }
    }

    /// The group's shard. Only that shard can rely on the answer; it may be outdated for any other thread.
    #[inline]
    pub(crate) fn number(&self, group: GroupId) -> usize {
        self.resolve(group, self.slot(group).load(Relaxed))
    }

    /// Locks the mailbox of the group's shard.
    #[inline]
    pub(crate) fn lock(&self, group: GroupId) -> Locked<'_, ShardInput> {
        loop {
            let route = self.slot(group).load(Relaxed);
            let mailbox = self.mailboxes[self.resolve(group, route)].lock();
            if self.slot(group).load(Relaxed) == route {
                return mailbox;
            }
        }
    }

    #[inline]
    pub(crate) fn is_congested(&self, group: GroupId) -> bool {
        self.mailboxes[self.number(group)].is_congested()
    }

    /// Calls `push` for each mailbox, while no group moves.
    pub(crate) fn broadcast(&self, push: impl Fn(&Mailbox<ShardInput>)) {
        let _guard = self.broadcast.lock();
        self.mailboxes.iter().for_each(|mailbox| push(mailbox));
    }

    /// Whether the group's route can be recorded.
    pub(crate) fn has_slot_for(&self, group: GroupId) -> bool {
        let route = self.slot(group).load(Relaxed);
        group.0.leading_zeros() >= SHARD_BITS && (route == 0 || route >> SHARD_BITS == group.0)
    }

    /// Moves groups from the calling shard to another, which receives the results of `detach` ahead of their input. It
    /// must be called between turns, and `detach` must not use a mailbox. A group without a free slot stays.
    ///
    /// Returns false if the receiver is not idle, so a blocked shard gets no further groups. Also does so while
    /// the caller has yet to handle input that may concern all its groups.
    pub(crate) fn move_groups(
        &self,
        groups: &[GroupId],
        [from, to]: [usize; 2],
        mut detach: impl FnMut(GroupId) -> ShardInput,
    ) -> bool {
        let _guard = self.broadcast.lock();
        if from == to {
            return false;
        }
        let (mut source, mut target) = (self.mailboxes[from].lock(), self.mailboxes[to].lock());
        if !target.is_idle() || !source.inputs().all(may_stay_behind) {
            return false;
        }
        let mut arrivals = Vec::new();
        for &group in groups {
            if self.number(group) == from && self.has_slot_for(group) {
                let route = if to == self.home(group) { 0 } else { group.0 << SHARD_BITS | to as u64 };
                self.slot(group).store(route, Relaxed);
                arrivals.push(detach(group));
            }
        }
        source
            .transfer(&mut target, arrivals, |input| input.group().is_some_and(|own| self.number(own) == to));
        drop(source);
        target.wake();
        true
    }

    #[inline]
    fn slot(&self, group: GroupId) -> &AtomicU64 {
        &self.slots[group.0 as usize & (self.slots.len() - 1)]
    }

    #[inline]
    fn resolve(&self, group: GroupId, route: u64) -> usize {
        if route >> SHARD_BITS == group.0 { (route % (1 << SHARD_BITS)) as usize } else { self.home(group) }
    }
}

impl Deref for Shards {
    type Target = [Arc<Mailbox<ShardInput>>];

    fn deref(&self) -> &Self::Target {
        &self.mailboxes
    }
}

/// Whether a group can leave while this input is queued. A shard passes on the Raft messages and WAL confirmations
/// of a group that has left.
fn may_stay_behind(input: &ShardInput) -> bool {
    input.group().is_some() || matches!(input, ShardInput::Raft(..) | ShardInput::Wal(WalEvent::Persisted(_)))
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use bytes::Bytes;

    use super::*;
    use crate::runtime::input::{ClientInput, StreamInput};

    const GROUP: GroupId = GroupId(2);

    /// Two shards that wait for input.
    fn shards() -> Shards {
        let shards = Shards::new((0..2).map(|_| Arc::new(Mailbox::new(usize::MAX, usize::MAX))).collect());
        shards.iter().for_each(|mailbox| _ = mailbox.wait(None, false));
        shards
    }

    fn numbered(group: GroupId, number: u64) -> ShardInput {
        ShardInput::Stream(group, ClientInput::Interest(Bytes::copy_from_slice(&number.to_le_bytes())).into())
    }

    fn take(shards: &Shards, shard: usize) -> Vec<u64> {
        let mut inputs = VecDeque::new();
        shards[shard].take(&mut inputs, false);
        let number = |input| match input {
            ShardInput::Stream(_, StreamInput::Client(ClientInput::Interest(bytes))) => {
                Some(u64::from_le_bytes(bytes[..].try_into().unwrap()))
            }
            _ => None,
        };
        inputs.into_iter().filter_map(number).collect()
    }

    #[test]
    fn a_group_takes_its_queued_input_along_and_frees_its_slot_at_home() {
        let (shards, other) = (shards(), GroupId(GROUP.0 + 2 * SLOTS_PER_SHARD as u64));
        shards.lock(GROUP).push_in_order(numbered(GROUP, 3));
        shards.lock(other).push_in_order(numbered(other, 9));
        shards.lock(GROUP).push(numbered(GROUP, 2));
        assert!(shards.move_groups(&[GROUP], [0, 1], |_| numbered(GROUP, 1)));
        shards.lock(GROUP).push_in_order(numbered(GROUP, 4));
        assert_eq!((take(&shards, 0), take(&shards, 1)), (vec![9], vec![1, 2, 3, 4]));
        assert_eq!((shards.number(other), shards.has_slot_for(other)), (0, false));
        shards[0].wait(None, false);
        assert!(shards.move_groups(&[GROUP], [1, 0], |_| numbered(GROUP, 5)) && shards.has_slot_for(other));
    }

    #[test]
    fn of_two_groups_with_one_slot_only_the_first_moves() {
        let (shards, groups) = (shards(), [GROUP, GroupId(GROUP.0 + 2 * SLOTS_PER_SHARD as u64), GroupId(4)]);
        groups
            .iter()
            .zip(1..)
            .for_each(|(group, number)| shards.lock(*group).push_in_order(numbered(*group, number)));
        assert!(shards.move_groups(&groups, [0, 1], |_| ShardInput::Wake));
        assert_eq!((take(&shards, 0), take(&shards, 1)), (vec![2], vec![1, 3]));
    }

    #[test]
    fn no_group_moves_to_a_busy_shard_or_ahead_of_a_broadcast() {
        let shards = shards();
        shards.broadcast(|mailbox| mailbox.push(ShardInput::ServingChanged));
        take(&shards, 1);
        shards[1].wait(None, false);
        assert!(!shards.move_groups(&[GROUP], [0, 1], |_| unreachable!()));
        // Both shards are in a turn now.
        (0..2).for_each(|shard| drop(take(&shards, shard)));
        assert!(!shards.move_groups(&[GROUP], [0, 1], |_| unreachable!()));
        shards[1].wait(None, false);
        assert!(shards.move_groups(&[GROUP], [0, 1], |_| ShardInput::Wake));
    }

    #[test]
    fn input_stays_in_order_while_its_group_moves_back_and_forth() {
        const COUNT: u64 = 100_000;
        let (shards, mut received) = (shards(), Vec::new());
        std::thread::scope(|scope| {
            let sender = scope.spawn(|| {
                (0..COUNT).for_each(|number| shards.lock(GROUP).push_in_order(numbered(GROUP, number)))
            });
            loop {
                let (is_sent, here) = (sender.is_finished(), shards.number(GROUP));
                let taken = take(&shards, here);
                if is_sent && taken.is_empty() {
                    break;
                }
                received.extend(taken);
                shards[1 - here].wait(None, false);
                assert!(shards.move_groups(&[GROUP], [here, 1 - here], |_| ShardInput::Wake));
            }
        });
        assert!(received.into_iter().eq(0..COUNT));
    }
}
