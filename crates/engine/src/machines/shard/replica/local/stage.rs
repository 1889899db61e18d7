//! A replica's part in its group, and the legal changes of it.

use std::time::Duration;

use crate::catalogue::ReplicaId;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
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
    pub(crate) fn is_leader(self) -> bool {
        matches!(self, Self::Leading | Self::Draining { .. } | Self::Transferring)
    }

    /// Whether it applies committed entries.
    pub(crate) fn applies(self) -> bool {
        !matches!(self, Self::Installing | Self::Abstaining)
    }

    pub(crate) fn may_become(self, next: Self) -> bool {
        match next {
            Self::Following | Self::Installing | Self::Abstaining => true,
            Self::Starting => matches!(self, Self::Abstaining | Self::Starting),
            Self::Leading => self.applies(),
            Self::Draining { .. } => self == Self::Leading,
            Self::Transferring => self.is_leader(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DRAINING: Stage = Stage::Draining { since: Duration::ZERO, to: ReplicaId::STANDALONE };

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
