//! The durable state of one replica, written record by record so that a crash can keep any prefix.

use multiraft::{Entry, HardState, Membership, Position, SnapshotMeta, Start, Ticket};

pub(crate) enum Record {
    HardState(HardState),
    Reset(Position),
    Entry(Entry),
    Membership(Membership),
    /// The end of a `Persist`.
    Confirm(Ticket),
}

#[derive(Debug, Clone)]
pub(crate) struct Disk {
    pub(crate) state: Start,
    /// The last installed snapshot. It is durable before the log records that follow from it.
    pub(crate) installed: SnapshotMeta,
}

impl Disk {
    pub(crate) fn write(&mut self, record: Record) {
        let state = &mut self.state;
        match record {
            Record::HardState(hard_state) => state.hard_state = hard_state,
            Record::Reset(position) => (state.snapshot, state.entries) = (position, Vec::new()),
            Record::Entry(entry) => {
                let kept = (entry.index - state.snapshot.index - 1) as usize;
                assert!(kept <= state.entries.len(), "gap in the log before {}", entry.index);
                state.entries.truncate(kept);
                state.entries.push(entry);
            }
            Record::Membership(membership) => state.membership = membership,
            Record::Confirm(_) => {}
        }
    }

    pub(crate) fn entries_from(&self, first: u64) -> &[Entry] {
        let offset = first.checked_sub(self.state.snapshot.index + 1);
        offset.and_then(|offset| self.state.entries.get(offset as usize..)).unwrap_or(&[])
    }

    pub(crate) fn compact(&mut self, index: u64) {
        if let Some(&Entry { term, .. }) = self.entries_from(index).first() {
            self.state.entries.retain(|entry| entry.index > index);
            self.state.snapshot = Position { index, term };
        }
    }

    /// Completes an interrupted snapshot installation.
    pub(crate) fn recover(&mut self) -> Start {
        let SnapshotMeta { position, membership } = self.installed.clone();
        let term = self.entries_from(position.index).first().map(|entry| entry.term);
        if position.index > self.state.snapshot.index && term != Some(position.term) {
            self.write(Record::Reset(position));
        }
        if position.term > self.state.hard_state.term {
            self.state.hard_state = HardState { term: position.term, vote: None, commit: 0 };
        }
        if membership.index > self.state.membership.index {
            self.state.membership = membership;
        }
        self.state.clone()
    }
}
