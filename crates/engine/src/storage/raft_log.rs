//! One group's Raft log, as it is written to the WAL and recovered from it.

use bytes::{Buf, BufMut, Bytes};
use jetstream::stream::CheckpointId;
use multiraft::GroupId;
use multiraft::{Entry, HardState, Membership, PeerId, Position, Start};
use store::stream::{Error as StoreError, ReferenceReader, References};
use store::wal;

use crate::base::wal_batch::{Batch, Record};
use crate::catalogue::ReplicaId;
use crate::storage::stub;

/// Says which replica a group's log and files belong to. A standalone server's groups have none.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Descriptor {
    pub(crate) replica: ReplicaId,
    /// The epoch that the stream's data belongs to.
    pub(crate) epoch: u32,
    /// The replica may have forgotten something, and never uses this id again.
    pub(crate) is_retired: bool,
    /// A snapshot is being installed, so the stream's files may be ahead of the log.
    pub(crate) is_installing: bool,
    /// Empty until a new replica has installed its first snapshot.
    pub(crate) membership: Membership,
}

impl Descriptor {
    const VERSION: u8 = 1;

    /// A replica that is a voter from the start.
    pub(crate) fn founder(replica: ReplicaId, voters: &[ReplicaId], version: u32) -> Self {
        let membership = Membership { version: version.into(), ..Membership::of(ReplicaId::peers(voters)) };
        Self { replica, membership, ..Self::default() }
    }

    pub(crate) fn has_joined(&self) -> bool {
        !self.membership.voters.is_empty()
    }

    /// Whether the replica commits without any other.
    pub(crate) fn is_sole_voter(&self) -> bool {
        self.membership.voters == [self.replica.peer()] && self.membership.outgoing.is_empty()
    }

    pub(crate) fn is_alone(&self) -> bool {
        self.is_sole_voter() && self.membership.learners.is_empty()
    }

    pub(crate) fn record(&self) -> Record {
        let mut out = vec![Self::VERSION, u8::from(self.is_retired) | u8::from(self.is_installing) << 1];
        out.put_u64_le(self.replica.0);
        out.put_u32_le(self.epoch);
        out.put_slice(&self.membership.encode());
        Record::Descriptor(out.into())
    }

    fn decode(mut bytes: &[u8]) -> Option<Self> {
        if bytes.try_get_u8().ok()? != Self::VERSION {
            return None;
        }
        let flags = bytes.try_get_u8().ok()?;
        Some(Self {
            replica: ReplicaId(bytes.try_get_u64_le().ok()?),
            epoch: bytes.try_get_u32_le().ok()?,
            is_retired: flags & 1 != 0,
            is_installing: flags & 2 != 0,
            membership: Membership::decode(bytes).ok()?,
        })
    }

    /// Starts Raft with an empty log that continues after `position`.
    pub(crate) fn start_at(&self, position: Position, hard_state: HardState) -> Start {
        Start {
            id: self.replica.peer(),
            membership: self.membership.clone(),
            hard_state: HardState {
                term: hard_state.term.max(position.term),
                commit: position.index,
                ..hard_state
            },
            applied: position.index,
            snapshot: position,
            ..Start::default()
        }
    }
}

/// The contents of a `multiraft::Output::Persist`.
pub(crate) struct Persist {
    pub(crate) hard_state: Option<HardState>,
    pub(crate) reset: Option<Position>,
    pub(crate) entries: Vec<Entry>,
    pub(crate) membership: Option<Membership>,
}

impl Persist {
    /// Adds the records to a batch, in the order for which every prefix is safe.
    pub(crate) fn write(
        self,
        batch: &mut Batch,
        group: GroupId,
        descriptor: &mut Descriptor,
        checkpoint: u64,
    ) {
        if let Some(state) = self.hard_state {
            batch.push(group, Record::HardState(state));
        }
        if let Some(position) = self.reset {
            batch.push(group, Record::Reset(position, checkpoint));
        }
        for entry in self.entries {
            batch.push(group, Record::Entry(entry));
        }
        if let Some(membership) = self.membership {
            descriptor.membership = membership;
            batch.push(group, descriptor.record());
        }
    }
}

pub(crate) fn position(entry: &Entry) -> Position {
    Position { index: entry.index, term: entry.term }
}

/// Whether an entry is for the state machine, not for Raft.
pub(crate) fn is_command(entry: &Entry) -> bool {
    !entry.is_membership && !entry.payload.is_empty()
}

/// What the WAL holds for one group.
#[derive(Debug, Default)]
pub(crate) struct GroupLog {
    pub(crate) descriptor: Option<Descriptor>,
    /// The descriptor was written by a newer release.
    pub(crate) is_unreadable: bool,
    /// Damage may have taken entries, also from the end, and there are no peers to ask.
    pub(crate) is_suspect: bool,
    pub(crate) hard_state: HardState,
    /// The entries after `released`. Damage may have left holes, and stubs that cannot be expanded.
    pub(crate) entries: Vec<Entry>,
    pub(crate) released: Position,
    /// The checkpoint that covers the released entries.
    pub(crate) checkpoint: u64,
    /// The messages that its stubs referred to.
    pub(crate) referenced: References,
}

/// The part of a log that follows a checkpoint.
#[derive(Debug, Default)]
pub(crate) struct Tail {
    /// The checkpoint's position.
    pub(crate) base: Position,
    /// The entries after it, up to the first hole.
    pub(crate) entries: Vec<Entry>,
    /// The first missing index, if the log continues after a hole.
    pub(crate) hole: Option<u64>,
}

/// The part of a log that follows lost entries. Raft cannot use it, but it may have acknowledged messages.
#[derive(Debug)]
pub(crate) struct AfterHole {
    /// The entries that can be read.
    pub(crate) entries: Vec<Bytes>,
    /// The end of the log.
    pub(crate) end: Position,
}

impl Tail {
    pub(crate) fn end(&self) -> Position {
        self.entries.last().map_or(self.base, position)
    }

    pub(crate) fn start(self, descriptor: &Descriptor, state: HardState) -> Start {
        let end = self.end();
        let commit = state.commit.clamp(self.base.index, end.index);
        let hard_state = HardState { term: state.term.max(end.term), commit, ..state };
        Start { hard_state, entries: self.entries, ..descriptor.start_at(self.base, state) }
    }
}

impl GroupLog {
    /// The position of the last entry.
    pub(crate) fn end(&self) -> Position {
        self.entries.last().map_or(self.released, position)
    }

    /// Whether it has no descriptor, entry or vote, as after the replica's removal.
    pub(crate) fn is_empty(&self) -> bool {
        self.descriptor.is_none() && self.end().index == 0 && self.hard_state == HardState::default()
    }

    /// Whether any entry after the released position is missing.
    pub(crate) fn has_hole(&self) -> bool {
        !self.entries.iter().zip(self.released.index + 1..).all(|(entry, index)| entry.index == index)
    }

    /// Whether the log alone, with the catalogue's configuration, can rebuild the stream.
    pub(crate) fn is_whole(&self) -> bool {
        (self.released.index == 0 || self.checkpoint == u64::from(CheckpointId::Bare)) && !self.has_hole()
    }

    /// Whether an entry after `index` is a stub.
    pub(crate) fn has_stub_after(&self, index: u64) -> bool {
        self.entries.iter().any(|entry| entry.index > index && stub::is_stub(entry))
    }

    /// The index after which the log of a replica that waits for a snapshot starts. A checkpoint at `applied` deletes
    /// blocks before the release of their stubs is durable, so those stubs count as released.
    ///
    /// After a snapshot, `applied` can exceed the WAL's commit index, and the WAL's entry at `applied` may have a stale term.
    /// The log must not start at that entry: Raft would refuse a snapshot with the same index and the right term.
    pub(crate) fn base_for_snapshot(&self, applied: u64) -> u64 {
        let covered = if applied <= self.hard_state.commit { applied } else { applied - 1 };
        let last_stub = self.entries.iter().rfind(|entry| entry.index <= covered && stub::is_stub(entry));
        last_stub.map_or(self.released.index, |entry| entry.index)
    }

    /// Replaces stubs by their entries. A stub whose payloads are gone stays, which matters only if no checkpoint
    /// covers it. Fails if another attempt may succeed.
    pub(crate) fn expand_stubs(&mut self, reader: &mut ReferenceReader) -> Result<(), StoreError> {
        for entry in self.entries.iter_mut().filter(|entry| stub::is_stub(entry)) {
            stub::references(&entry.payload).for_each(|own| self.referenced.add(entry.index, own));
            match stub::expand(&entry.payload, reader) {
                Ok(payload) => entry.payload = payload,
                Err(StoreError::Disk(error)) if error.is_transient() => return Err(error.into()),
                Err(error) => {
                    tracing::debug!("JetStream cannot read the payloads of entry {}: {error}", entry.index)
                }
            }
        }
        Ok(())
    }

    pub(crate) fn term_at(&self, index: u64) -> Option<u64> {
        let mut positions = self.entries.iter().map(position).chain([self.released]);
        positions.find(|position| position.index == index).map(|position| position.term)
    }

    pub(crate) fn replay(&mut self, record: wal::Record<'_>) {
        match record {
            wal::Record::Entry { index, term, is_membership, payload, .. } => {
                self.entries.truncate(self.entries.partition_point(|entry| entry.index < index));
                if index > self.released.index {
                    self.entries.push(Entry {
                        index,
                        term,
                        is_membership,
                        payload: Bytes::copy_from_slice(payload),
                    });
                }
            }
            wal::Record::HardState { state, .. } => {
                let vote = Some(PeerId(state.vote)).filter(|peer| peer.0 != 0);
                self.hard_state = HardState { term: state.term, vote, commit: state.commit };
            }
            wal::Record::Descriptor { bytes, .. } => {
                self.descriptor = Descriptor::decode(bytes);
                self.is_unreadable = self.descriptor.is_none();
            }
            wal::Record::Released { index, term, checkpoint, .. } => {
                if index >= self.released.index {
                    (self.released, self.checkpoint) = (Position { index, term }, checkpoint);
                    self.entries.retain(|entry| entry.index > index);
                }
            }
            wal::Record::Reset { index, term, checkpoint, .. } => {
                (self.released, self.checkpoint) = (Position { index, term }, checkpoint);
                self.entries.clear();
            }
            wal::Record::Removed { .. } => *self = Self::default(),
        }
    }

    /// The rest of the log behind a hole that begins at this index.
    pub(crate) fn after_hole(&self, hole: u64) -> AfterHole {
        let is_readable = |entry: &&Entry| entry.index > hole && is_command(entry) && !stub::is_stub(entry);
        let entries = self.entries.iter().filter(is_readable).map(|entry| entry.payload.clone()).collect();
        AfterHole { entries, end: self.end() }
    }

    /// The entries to apply on top of the checkpoint `checkpoint`, which has applied up to `applied`.
    pub(crate) fn tail(&self, applied: u64, checkpoint: u64) -> Tail {
        // Entries released later under the same checkpoint did not change the stream.
        let is_covering = checkpoint != 0 && checkpoint == self.checkpoint;
        let index = if is_covering { applied.max(self.released.index) } else { applied };
        let term = if index == 0 { 0 } else { self.term_at(index).unwrap_or(self.released.term).max(1) };
        let later = self.entries.iter().skip_while(|entry| entry.index <= index).zip(index + 1..);
        let whole = later.take_while(|(entry, index)| entry.index == *index && !stub::is_stub(entry));
        let entries = whole.map(|(entry, _)| entry.clone()).collect();
        let tail = Tail { base: Position { index, term }, entries, hole: None };
        let next = tail.end().index + 1;
        Tail { hole: (next <= self.end().index).then_some(next), ..tail }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: wal::GroupId = wal::GroupId(1);

    fn append(log: &mut GroupLog, index: u64, term: u64) {
        log.replay(wal::Record::Entry { group: GROUP, index, term, is_membership: false, payload: b"x" });
    }

    fn log(released: u64, checkpoint: u64, indexes: impl IntoIterator<Item = u64>) -> GroupLog {
        let mut log = GroupLog::default();
        log.replay(wal::Record::Released { group: GROUP, index: released, term: 3, checkpoint });
        indexes.into_iter().for_each(|index| append(&mut log, index, 3));
        log
    }

    fn shape(tail: &Tail) -> (u64, Vec<u64>, Option<u64>) {
        (tail.base.index, tail.entries.iter().map(|entry| entry.index).collect(), tail.hole)
    }

    #[test]
    fn entries_that_the_checkpoint_covers_are_not_replayed() {
        assert_eq!(shape(&log(0, 0, 1..=10).tail(7, 0)), (7, vec![8, 9, 10], None));
        assert_eq!(shape(&log(0, 0, 1..=6).tail(7, 0)), (7, vec![], None));
        assert_eq!(GroupLog::default().tail(0, 0).end(), Position::default());
    }

    #[test]
    fn the_tail_ends_at_a_hole() {
        assert_eq!(shape(&log(0, 0, [1, 2, 3, 4, 6, 7]).tail(2, 0)), (2, vec![3, 4], Some(5)));
        assert_eq!(shape(&log(0, 0, 5..=10).tail(2, 0)), (2, vec![], Some(3)));
    }

    #[test]
    fn released_entries_are_covered_only_by_the_checkpoint_that_the_log_names() {
        assert_eq!(shape(&log(9, 77, 10..=11).tail(7, 77)), (9, vec![10, 11], None));
        for (named, found) in [(77, 0), (77, 76), (0, 0)] {
            assert_eq!(log(9, named, 10..=11).tail(7, found).hole, Some(8));
        }
        assert_eq!(log(7, 77, []).tail(0, 0).hole, Some(1));
    }

    #[test]
    fn a_log_is_whole_if_it_has_every_entry_since_the_creation() {
        assert!(
            [log(0, 0, []), log(0, 0, 1..=5), log(2, CheckpointId::Bare.into(), 3..=5)]
                .iter()
                .all(GroupLog::is_whole)
        );
        let partial = [
            log(0, 0, 2..=5),
            log(0, 0, [1, 3]),
            log(2, 0, 3..=5),
            log(2, 0, []),
            log(2, CheckpointId::Bare.into(), 4..=5),
        ];
        assert!(!partial.iter().any(GroupLog::is_whole));
    }

    #[test]
    fn a_snapshots_checkpoint_covers_stubs_that_are_not_known_to_be_committed() {
        let mut log = log(0, 0, 1..=9);
        for entry in log.entries.iter_mut().filter(|entry| [3, 6, 9].contains(&entry.index)) {
            entry.payload = stub::encode(b"", &[]).into();
        }
        log.hard_state.commit = 3;
        assert_eq!([0, 2, 3, 6, 7, 20].map(|applied| log.base_for_snapshot(applied)), [0, 0, 3, 3, 6, 9]);
    }

    #[test]
    fn later_records_replace_earlier_ones() {
        let mut log = log(0, 0, 1..=5);
        append(&mut log, 4, 4);
        assert_eq!((log.entries.len(), log.end()), (4, Position { index: 4, term: 4 }));
        let descriptor = Descriptor { is_installing: true, epoch: 3, ..Descriptor::default() };
        let Record::Descriptor(bytes) = descriptor.record() else { panic!("not a descriptor") };
        log.replay(wal::Record::Descriptor { group: GROUP, bytes: &bytes });
        log.replay(wal::Record::Reset { group: GROUP, index: 2, term: 5, checkpoint: 9 });
        assert_eq!((log.end(), &log.descriptor), (Position { index: 2, term: 5 }, &Some(descriptor)));
        log.replay(wal::Record::Removed { group: GROUP });
        assert_eq!((log.end().index, log.descriptor), (0, None));
    }
}
