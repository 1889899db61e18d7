//! The recovered state that a group starts from, and its validation.

use crate::membership::Membership;
use crate::types::{Entry, GroupId, HardState, PeerId, Position};

/// A new or recovered replica.
#[derive(Debug, Clone, Default)]
pub struct Start {
    /// The id of this replica. It need not be in `membership`.
    pub id: PeerId,
    /// The last persisted membership, or that of an installed snapshot if its index is higher. It may be ahead
    /// of `applied`. Empty for a joiner, which waits for a snapshot.
    pub membership: Membership,
    /// The last persisted hard state.
    pub hard_state: HardState,
    /// The applied index of the state machine's checkpoint.
    pub applied: u64,
    /// The log starts after this position, which is at most `applied`.
    pub snapshot: Position,
    /// The log after `snapshot`, without gaps. It must be durable: a sole voter treats it as committed.
    pub entries: Vec<Entry>,
    /// Hand out entries only once a restart would hand them out again without a leader.
    pub durable_commit: bool,
}

impl Start {
    /// A replica that has never run.
    #[must_use]
    pub fn new(id: PeerId, membership: Membership) -> Self {
        Self { id, membership, ..Self::default() }
    }

    pub(crate) fn last_index(&self) -> u64 {
        self.entries.last().map_or(self.snapshot.index, |entry| entry.index)
    }

    /// Indexes of the membership entries that are not in effect yet.
    pub(crate) fn pending_changes(&self) -> impl DoubleEndedIterator<Item = u64> {
        let floor = self.membership.index.max(self.applied);
        self.entries
            .iter()
            .filter(move |entry| entry.is_membership && entry.index > floor)
            .map(|entry| entry.index)
    }

    /// The highest index that the recovered state proves to be committed.
    pub(crate) fn known_commit(&self) -> u64 {
        // A leader proposes a membership change only after the previous one has committed.
        let mut commit = self.pending_changes().nth_back(1).unwrap_or(0);
        if self.membership.is_sole_voter(self.id) {
            commit = commit.max(self.pending_changes().next().unwrap_or_else(|| self.last_index()));
        }
        commit.max(self.hard_state.commit).max(self.applied).max(self.membership.index)
    }

    /// Checks the state and brings it into the form that the cores expect.
    pub(crate) fn validated(mut self) -> Result<Self, StartError> {
        if self.id.0 == 0 {
            return Err(StartError::ZeroId);
        }
        if !self.membership.is_empty() && !self.membership.is_valid() {
            return Err(StartError::Membership { index: self.membership.index });
        }
        self.validate_log()?;
        let (first, last) = (self.snapshot.index, self.last_index());
        if self.applied < first || self.applied > last {
            return Err(StartError::Applied { applied: self.applied, first, last });
        }
        if self.membership.is_sole_member(self.id) {
            // An unreplicated group continues with the part of its log that could be salvaged.
            self.membership.index = self.membership.index.min(last);
        }
        if first == 0 {
            self.snapshot.term = 0;
        }
        let commit = self.known_commit();
        if commit > last {
            return Err(StartError::Commit { commit, last });
        }
        Ok(self)
    }

    fn validate_log(&self) -> Result<(), StartError> {
        let mut before = self.snapshot;
        for entry in &self.entries {
            if entry.index != before.index + 1 {
                return Err(StartError::Gap { before: before.index, index: entry.index });
            }
            if entry.term < before.term || entry.term == 0 {
                return Err(StartError::Term {
                    index: entry.index,
                    term: entry.term,
                    floor: before.term.max(1),
                });
            }
            if entry.is_membership && Membership::from_entry(entry.index, &entry.payload).is_err() {
                return Err(StartError::Membership { index: entry.index });
            }
            before = Position { index: entry.index, term: entry.term };
        }
        if self.hard_state.term < before.term {
            return Err(StartError::HardState { term: self.hard_state.term, last: before.term });
        }
        Ok(())
    }
}

/// Why a group cannot start.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StartError {
    /// There is one with this number already.
    #[error("group {} exists already", .group.0)]
    Exists {
        /// The number.
        group: GroupId,
    },
    /// The replica id is zero.
    #[error("replica id must not be zero")]
    ZeroId,
    /// A membership is malformed.
    #[error(
        "membership at index {index} has no voter, too many members, or one that is zero or listed twice"
    )]
    Membership {
        /// Index of the membership.
        index: u64,
    },
    /// The recovered log has a hole or goes back.
    #[error("log has index {index} after {before}")]
    Gap {
        /// The last good index.
        before: u64,
        /// The one found behind it.
        index: u64,
    },
    /// A term in the recovered log is lower than one before it.
    #[error("log has term {term} at index {index}, expected at least {floor}")]
    Term {
        /// Index of the entry.
        index: u64,
        /// Its term.
        term: u64,
        /// The lowest term possible there.
        floor: u64,
    },
    /// The hard state is older than the log.
    #[error("hard state of term {term} is behind the log, which ends in term {last}")]
    HardState {
        /// Term of the hard state.
        term: u64,
        /// Term of the last entry.
        last: u64,
    },
    /// The state machine is not within the log.
    #[error("applied index {applied} is outside of the log, {first} to {last}")]
    Applied {
        /// What the checkpoint says.
        applied: u64,
        /// Index of the snapshot.
        first: u64,
        /// Index of the last entry.
        last: u64,
    },
    /// Entries known to be committed are missing.
    #[error("commit index {commit} is beyond the end of the log at {last}")]
    Commit {
        /// What the hard state says.
        commit: u64,
        /// Index of the last entry.
        last: u64,
    },
}
