//! The replicas that a shard has to come back to, in this turn or later.

use std::collections::{BTreeSet, VecDeque};

use multiraft::GroupId;
use store::Timestamp;

/// Each collection may name groups that have been removed since.
#[derive(Default)]
pub(crate) struct Agenda {
    /// Replicas that may have commands or effects.
    pub(crate) touched: Vec<GroupId>,
    /// Replicas with more to deliver than one turn's budget.
    pub(crate) unfinished: BTreeSet<GroupId>,
    /// Replicas with a partly applied entry, a partly installed chunk or a partly verified copy.
    pub(crate) applying: BTreeSet<GroupId>,
    /// Leaders that are handing over.
    pub(crate) transferring: BTreeSet<GroupId>,
    /// Replicas that may have something to report to the meta leader.
    pub(crate) reports: BTreeSet<GroupId>,
    /// Leaders whose usage the servers without a replica should learn.
    pub(crate) usage: BTreeSet<GroupId>,
    /// Leaders that wait for their turn to compare digests.
    pub(crate) unchecked: VecDeque<GroupId>,
    /// Replicas with entries in a segment that the WAL needs back.
    pub(crate) reclaims: BTreeSet<GroupId>,
    /// Streams with waiting input, in the order of their next chance.
    pub(crate) waiting: VecDeque<GroupId>,
    /// Those among them whose pulls need a timer.
    pub(crate) waiting_pulls: BTreeSet<GroupId>,
    deadlines: BTreeSet<(Timestamp, GroupId)>,
}

impl Agenda {
    /// Replaces the deadline of a stream's timers.
    pub(crate) fn move_deadline(&mut self, group: GroupId, old: Option<Timestamp>, new: Option<Timestamp>) {
        if let Some(old) = old {
            self.deadlines.remove(&(old, group));
        }
        self.deadlines.extend(new.map(|at| (at, group)));
    }

    /// Drops the work of a replica that leaves for another shard between turns.
    pub(crate) fn forget(&mut self, group: GroupId) {
        for groups in [&mut self.unfinished, &mut self.applying, &mut self.usage, &mut self.reclaims] {
            groups.remove(&group);
        }
        self.waiting.retain(|own| *own != group);
        self.unchecked.retain(|own| *own != group);
    }

    pub(crate) fn next_deadline(&self) -> Option<Timestamp> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Removes the earliest deadline if it is due.
    pub(crate) fn pop_due(&mut self, now: Timestamp) -> Option<GroupId> {
        self.next_deadline().filter(|at| *at <= now)?;
        self.deadlines.pop_first().map(|(_, group)| group)
    }
}
