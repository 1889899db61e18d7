//! Entries that a replica applies without Raft: in a rescue, after a hole in the WAL, or before it is set aside.

use std::sync::Arc;

use jetstream::Token;
use multiraft::{Entry, HardState, Position};

use super::condition::StoreCondition;
use crate::catalogue::ReplicaId;
use crate::machines::shard::context::Context;
use crate::machines::shard::replica::integrity::Integrity;
use crate::machines::shard::replica::leadership::LeaderWatch;
use crate::machines::shard::replica::local::Local;
use crate::machines::shard::replica::stage::Stage;
use crate::peer::frame::Survivor;
use crate::storage::discard::{Doubt, Evidence};
use crate::storage::raft_log::{AfterHole, is_command, position};

pub(in crate::machines::shard::replica) enum Salvage {
    /// Unapplied entries from before the replica left its group.
    Entries(Vec<Entry>),
    /// They are applied, and a checkpoint of the result is running. The replica stays outside its group until then.
    Saving(Box<Saving>),
    /// The files cover the whole log.
    Saved,
}

pub(in crate::machines::shard::replica) struct Saving {
    /// The log position that the checkpoint covers.
    pub(in crate::machines::shard::replica) end: Position,
    pub(in crate::machines::shard::replica) next: AfterSalvage,
}

/// What a replica does once the salvaged entries are durable.
pub(in crate::machines::shard::replica) enum AfterSalvage {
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
    pub(in crate::machines::shard::replica) fn end(&self) -> Option<Position> {
        if let Self::Entries(entries) = self { entries.last().map(position) } else { None }
    }

    pub(in crate::machines::shard::replica) fn is_saving(&self) -> bool {
        matches!(self, Self::Saving(_))
    }

    /// # Panics
    ///
    /// If they are being saved.
    fn take_entries(&mut self) -> Vec<Entry> {
        match std::mem::take(self) {
            Self::Entries(entries) => entries,
            Self::Saved => Vec::new(),
            Self::Saving(_) => panic!("a salvage began during another"),
        }
    }

    /// Ends the wait for the checkpoint, if there is one.
    pub(in crate::machines::shard::replica) fn take_saving(&mut self) -> Option<Box<Saving>> {
        match std::mem::take(self) {
            Self::Saving(saving) => Some(saving),
            other => {
                *self = other;
                None
            }
        }
    }

    /// Applies the salvaged entries without Raft. The result counts as the state at `end`.
    pub(in crate::machines::shard::replica) fn apply(
        &mut self,
        local: &mut Local,
        cx: &mut Context,
        end: Position,
    ) {
        let entries = self.take_entries();
        local.call(cx, |stream, outside, effects| {
            let applied = stream.applied();
            for entry in entries.iter().filter(|entry| is_command(entry) && entry.index > applied) {
                stream.apply(outside, effects, entry.index, &entry.payload);
            }
            stream.cover(end.index);
        });
    }

    /// What the copy and these entries could contribute to a new epoch.
    pub(in crate::machines::shard::replica) fn survivor(
        &self,
        local: &Local,
        integrity: &Integrity,
        watch: &LeaderWatch,
        cx: &Context,
    ) -> Survivor {
        let status = cx.raft.status(local.group).filter(|_| local.is_readable());
        let held = cx
            .raft
            .status(local.group)
            .filter(|_| local.stage() == Stage::Installing && local.descriptor.has_joined());
        let salvaged = self.end().unwrap_or(local.applied);
        let is_partial = local.condition.needs_wipe() || local.stream.is_installing();
        let (term, index) = match status {
            Some(status) => (status.last_term, status.last),
            None if is_partial => (0, 0),
            None => (salvaged.term, salvaged.index),
        };
        let has_data = local.has_usable_store() && (index > 0 || is_partial);
        let members = &local.descriptor.membership;
        let voters = [&members.voters, &members.outgoing].into_iter().filter(|ids| !ids.is_empty());
        let (view, replicas) = (cx.shared.cluster.load(), &local.asset.assignment.replicas);
        let (state, is_applied) = (local.stream.state(), status.is_none() && self.end().is_none());
        Survivor {
            last_message: is_applied
                .then(|| (state.last_sequence, state.last_timestamp.map_or(0, |time| time.0))),
            former_id: None,
            witnessed: if status.is_some_and(|own| watch.was_current_at(own.last)) {
                view.witnessed.clone()
            } else {
                Vec::new()
            },
            reachable: replicas.iter().copied().filter(|id| view.is_online(id.node())).collect(),
            log: has_data.then_some((local.descriptor.epoch, term, index)),
            held_log: held.map(|held| (local.descriptor.epoch, held.last_term, held.last)),
            is_intact: status.is_some(),
            is_sound: status.is_some() && !integrity.is_repairing(),
            voters: voters.map(|ids| ids.iter().map(|peer| ReplicaId(peer.0)).collect()).collect(),
            before_start: local
                .asset
                .assignment
                .is_forked
                .then(|| local.stream.last_before(cx.shared.started)),
            membership_index: members.index,
        }
    }

    /// The evidence that the copy itself gives, which overrides that of the catalogue.
    pub(in crate::machines::shard::replica) fn own_evidence(&self, local: &Local) -> Option<Evidence> {
        let is_whole = matches!(local.condition, StoreCondition::Intact | StoreCondition::Diverged);
        // A member of a group may have entries that it has not applied.
        let is_applied = !local.is_readable() && self.end().is_none();
        if is_whole && is_applied && local.stream.state().messages == 0 {
            return Some(Evidence::NothingAcknowledged);
        }
        (local.condition == StoreCondition::Diverged)
            .then(|| Evidence::Lacking(Arc::clone(&local.asset), Doubt::Diverged))
    }
}

/// Adds the messages behind a hole to the copy, once. The copy can then be no basis for a snapshot.
pub(in crate::machines::shard::replica) fn apply_after_hole(
    local: &mut Local,
    cx: &mut Context,
    rest: Option<&mut AfterHole>,
) {
    let Some(entries) = rest.map(|rest| std::mem::take(&mut rest.entries)) else { return };
    let newest = Arc::clone(&local.asset.config);
    local.call(cx, |stream, outside, effects| stream.salvage(outside, effects, &entries, &newest));
}
