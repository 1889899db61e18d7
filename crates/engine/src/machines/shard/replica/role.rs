//! A replica's part in its group, and the legal changes of it.

use std::time::Duration;

use super::backlog::Backlog;
use super::comparison::Comparison;
use super::read_barriers::ReadBarriers;
use super::retained_log::RetainedLog;
use crate::catalogue::ReplicaId;

/// A role without its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::machines::shard) enum Stage {
    /// The only member, before its first election. Requests wait.
    Starting,
    Following,
    /// Raft's leader. The stream serves once all entries are applied and its account is enabled.
    Leading,
    /// Unsubscribed, and finishing the work in flight before it hands over.
    Draining {
        since: Duration,
        to: ReplicaId,
    },
    /// Raft is moving the leadership.
    Transferring,
    /// Waiting for a snapshot, or installing one. It votes, but applies nothing.
    Installing,
    /// Outside its group: it has failed, or waits for a new id.
    Abstaining,
}

impl Stage {
    pub(in crate::machines::shard) fn is_leader(self) -> bool {
        matches!(self, Self::Leading | Self::Draining { .. } | Self::Transferring)
    }

    /// Whether it applies committed entries.
    pub(super) fn applies(self) -> bool {
        !matches!(self, Self::Installing | Self::Abstaining)
    }

    fn may_become(self, next: Self) -> bool {
        match next {
            Self::Following | Self::Installing | Self::Abstaining => true,
            Self::Starting => matches!(self, Self::Abstaining | Self::Starting),
            Self::Leading => self.applies(),
            Self::Draining { .. } => self == Self::Leading,
            Self::Transferring => self.is_leader(),
        }
    }
}

/// A stage, with the data that only a leader has.
pub(super) enum Role {
    Leader(Stage, Box<Leader>),
    Other(Stage),
}

/// Lives as long as the replica is Raft's leader.
#[derive(Default)]
pub(super) struct Leader {
    pub(super) backlog: Backlog,
    pub(super) barriers: ReadBarriers,
    pub(super) comparison: Comparison,
    pub(super) retained: RetainedLog,
    /// Its part of the shard's uncommitted bytes.
    pub(super) uncommitted_bytes: u64,
    /// It is counted in `Counters::leaders`.
    pub(super) is_counted: bool,
}

impl Role {
    pub(super) const INITIAL: Self = Self::Other(Stage::Abstaining);

    pub(super) fn stage(&self) -> Stage {
        let (Self::Leader(stage, _) | Self::Other(stage)) = self;
        *stage
    }

    pub(super) fn leader(&self) -> Option<&Leader> {
        if let Self::Leader(_, leader) = self { Some(leader) } else { None }
    }

    pub(super) fn leader_mut(&mut self) -> Option<&mut Leader> {
        if let Self::Leader(_, leader) = self { Some(leader) } else { None }
    }

    /// Changes the stage. Returns the leader's data if the leadership has ended.
    ///
    /// # Panics
    ///
    /// If the change is illegal.
    pub(super) fn enter(&mut self, next: Stage) -> Option<Box<Leader>> {
        assert!(self.stage().may_become(next), "a replica cannot go from {:?} to {next:?}", self.stage());
        let leader = match std::mem::replace(self, Self::Other(next)) {
            Self::Leader(_, leader) => Some(leader),
            Self::Other(_) => None,
        };
        if !next.is_leader() {
            return leader;
        }
        *self = Self::Leader(next, leader.unwrap_or_default());
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DRAINING: Stage = Stage::Draining { since: Duration::ZERO, to: ReplicaId::STANDALONE };

    #[test]
    fn leader_data_lasts_through_a_handover_and_ends_with_it() {
        let mut role = Role::INITIAL;
        assert!([Stage::Following, Stage::Leading].iter().all(|stage| role.enter(*stage).is_none()));
        role.leader_mut().unwrap().uncommitted_bytes = 7;
        assert!([DRAINING, Stage::Transferring].iter().all(|stage| role.enter(*stage).is_none()));
        assert_eq!(role.enter(Stage::Following).unwrap().uncommitted_bytes, 7);
        assert!(role.leader().is_none());
        role.enter(Stage::Leading);
        assert_eq!(role.leader().unwrap().uncommitted_bytes, 0);
    }

    #[test]
    fn only_a_replica_that_applies_entries_can_lead() {
        for stage in [Stage::Installing, Stage::Abstaining] {
            assert!(
                [Stage::Leading, DRAINING, Stage::Transferring].iter().all(|next| !stage.may_become(*next))
            );
        }
        assert!(!Stage::Following.may_become(DRAINING) && !Stage::Leading.may_become(Stage::Starting));
    }
}
