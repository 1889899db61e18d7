//! Entries that a replica applies without Raft: in a rescue, after a hole in the WAL, or before it is set aside.

use jetstream::Token;
use multiraft::{Entry, HardState, Position};

use crate::catalogue::ReplicaId;
use crate::storage::raft_log::position;

pub(super) enum Salvage {
    /// Unapplied entries from before the replica left its group.
    Entries(Vec<Entry>),
    /// They are applied, and a checkpoint of the result is running. The replica stays outside its group until then.
    Saving(Box<Saving>),
    /// The files cover the whole log.
    Saved,
}

pub(super) struct Saving {
    /// The log position that the checkpoint covers.
    pub(super) end: Position,
    pub(super) next: AfterSalvage,
}

/// What a replica does once the salvaged entries are durable.
pub(super) enum AfterSalvage {
    /// Founds this epoch of its group, as the only member.
    Found { id: ReplicaId, epoch: u32 },
    /// Answers the requests of a purge that removed `purged` messages, and starts as the only copy.
    Start { hard_state: HardState, purges: Vec<Token>, purged: u64 },
    /// Waits to be set aside, or to be compared with the other side of a fork.
    Wait,
}

impl Default for Salvage {
    fn default() -> Self {
        Self::Entries(Vec::new())
    }
}

impl Salvage {
    /// The position of the last unapplied entry.
    pub(super) fn end(&self) -> Option<Position> {
        if let Self::Entries(entries) = self { entries.last().map(position) } else { None }
    }

    pub(super) fn is_saving(&self) -> bool {
        matches!(self, Self::Saving(_))
    }

    /// # Panics
    ///
    /// If they are being saved.
    pub(super) fn take_entries(&mut self) -> Vec<Entry> {
        match std::mem::take(self) {
            Self::Entries(entries) => entries,
            Self::Saved => Vec::new(),
            Self::Saving(_) => panic!("a salvage began during another"),
        }
    }

    /// Ends the wait for the checkpoint, if there is one.
    pub(super) fn take_saving(&mut self) -> Option<Box<Saving>> {
        match std::mem::take(self) {
            Self::Saving(saving) => Some(saving),
            other => {
                *self = other;
                None
            }
        }
    }
}
