//! The writes of a replica, and the release of committed entries.
//!
//! A membership takes effect, and entries from its index on are handed out, only after the membership record is
//! durable. A checkpoint can therefore never be ahead of the stored membership.

use super::state::Replica;
use crate::config::Shared;
use crate::membership::Membership;
use crate::output::Output;
use crate::ready::{Committed, Receipt, Write};
use crate::types::{Entry, HardState};

impl Replica {
    /// The first membership entry that is not in effect.
    pub(super) fn pending_change(&self) -> Option<&Entry> {
        self.log().change_after(self.membership.index)
    }

    fn needs_durable_commit(&self) -> bool {
        self.options.durable_commit && !self.membership.is_sole_voter(self.id())
    }

    /// The highest index that may be handed out now.
    pub(crate) fn apply_limit(&self) -> u64 {
        if self.awaits_snapshot() {
            return 0;
        }
        let mut limit = self.commit().min(self.raft.raft_log.persisted);
        if self.needs_durable_commit() {
            limit = limit.min(self.durable.commit);
        }
        match self.pending_change() {
            Some(entry) if entry.index <= self.durable.membership_index => limit.min(entry.index),
            Some(entry) => limit.min(entry.index - 1),
            None => limit,
        }
    }

    pub(crate) fn take_committed(&mut self, shared: &Shared) -> Option<Committed> {
        let (limit, change) = (self.apply_limit(), self.pending_change().cloned());
        let cache_bytes = self.cache_bytes(shared, limit);
        let committed =
            self.log_mut().take_committed(limit, shared.config.limits.committed_bytes_max, cache_bytes)?;
        self.raft.raft_log.applied = committed.through.index;
        if let Some(entry) = change.filter(|entry| entry.index == committed.through.index) {
            self.install_membership(membership_of(&entry));
            self.effects.events.push(Output::Membership { group: self.group });
        }
        Some(committed)
    }

    pub(crate) fn take_write(&mut self) -> Option<Write> {
        if self.leadership.is_some() && self.durable.term < self.raft.term {
            // A sole voter is elected before its term is durable. After a crash it would reuse that term.
            self.effects.after_sync.append(&mut self.effects.messages);
        }
        let reset = self.unwritten_reset.take();
        // The hard state is written first and may survive alone. Its commit index must not cover stale entries
        // that the rest of this write replaces.
        let commit =
            if reset.is_some() { self.written.commit } else { self.commit().min(self.log().written()) };
        let state = HardState { term: self.raft.term, vote: self.vote(), commit };
        let membership = self.take_unwritten_membership();
        let is_needed = (state.term, state.vote) != (self.written.term, self.written.vote)
            || membership.is_some()
            || (self.needs_durable_commit() && commit > self.written.commit);
        if is_needed {
            self.written = state;
        }
        let entries = self.log_mut().take_unwritten();
        if !is_needed && reset.is_none() && entries.is_empty() {
            return None;
        }
        let receipt = Receipt {
            last: self.log().last(),
            term: state.term,
            commit: self.written.commit,
            membership_index: self.written_membership,
        };
        Some(Write { hard_state: is_needed.then_some(state), reset, entries, membership, receipt })
    }

    fn take_unwritten_membership(&mut self) -> Option<Membership> {
        let membership = if std::mem::take(&mut self.is_membership_unwritten) {
            // The stored membership must not go back behind a change that is written but not in effect yet.
            let written = self.pending_change().filter(|entry| entry.index <= self.written_membership);
            written.map_or_else(|| self.membership.clone(), membership_of)
        } else {
            let unwritten = self.written_membership + 1..=self.commit();
            membership_of(
                self.pending_change()
                    .filter(|entry| unwritten.contains(&entry.index) && !self.awaits_snapshot())?,
            )
        };
        self.written_membership = membership.index;
        Some(membership)
    }

    pub(crate) fn persisted(&mut self, receipt: Receipt) {
        self.durable = Receipt { commit: receipt.commit.max(self.durable.commit), ..receipt };
        // Entries after `written` were replaced since the write was issued.
        let index = receipt.last.min(self.log().written());
        if let Some(term) = self.log().term_at(index) {
            self.raft.on_persist_entries(index, term);
            self.collect();
        }
    }
}

/// Membership entries are validated when they are recovered or received.
fn membership_of(entry: &Entry) -> Membership {
    Membership::from_entry(entry.index, &entry.payload)
        .unwrap_or_else(|error| panic!("validated membership entry {} is malformed: {error}", entry.index))
}
