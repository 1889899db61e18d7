//! Entries that a replica applies without Raft: in a rescue, after a hole in the WAL, or before it is set aside.

use std::sync::Arc;

use bytes::Bytes;
use jetstream::Response;
use jetstream::stream::recovery;
use jetstream::stream::transfer::Installer;
use multiraft::{Entry, Position};
use store::disk::Failure;

use super::machine::{AfterSave, Event, Save};
use crate::catalogue::ReplicaId;
use crate::machines::shard::context::Context;
use crate::machines::shard::replica::Replica;
use crate::machines::shard::replica::local::Local;
use crate::machines::shard::replica::local::condition::StoreCondition;
use crate::machines::shard::replica::local::stage::Stage;
use crate::peer::frame::Survivor;
use crate::planning::quorum::FinalLog;
use crate::storage::raft_log::{AfterHole, Tail, is_command, position};

impl Replica {
    /// Brings the files up to the end of the log.
    pub(super) fn save_log(&mut self, cx: &mut Context, mut entries: Vec<Entry>) {
        if self.local.stream.view().is_installing() {
            // The received messages are newer than these entries.
            entries.clear();
        }
        let end = entries.last().map_or(self.local.applied, position);
        apply_entries(&mut self.local, cx, &entries, end);
        self.save(cx, end, AfterSave::Wait);
    }

    /// Accepts the copy as it is, and adds all that can be read of its log.
    pub(super) fn save_as_founder(
        &mut self,
        cx: &mut Context,
        (id, epoch): (ReplicaId, u32),
        mut entries: Vec<Entry>,
        after_hole: Option<&AfterHole>,
    ) {
        let log_end = after_hole.map(|rest| rest.end).or_else(|| entries.last().map(position));
        let end = log_end.unwrap_or(self.local.applied);
        let end = Position { index: end.index.max(self.local.stream.applied()) + 1, term: end.term + 1 };
        self.local.condition.enter(StoreCondition::Intact);
        self.integrity.write_off_damage(&mut self.local);
        self.local.set_replicated(false);
        if self.local.stream.view().is_installing() {
            // The received messages are newer than these entries.
            entries.clear();
            let abandoned = self
                .local
                .call(cx, |stream, outside, effects| Installer::new(stream, outside, effects).abandon());
            if let Err(error) = abandoned {
                return self.fail(cx, &Failure::of(&error));
            }
        }
        apply_entries(&mut self.local, cx, &entries, end);
        if let Some(rest) = after_hole {
            apply_after_hole(&mut self.local, cx, &rest.entries);
        }
        if let Some(branch) = self.local.asset.assignment.branch.clone().filter(|own| own.epoch == epoch) {
            self.local.call(cx, |stream, outside, effects| {
                jetstream::stream::begin_history(stream, outside, effects, &branch)
            });
        }
        self.save(cx, end, AfterSave::Found { id, epoch });
    }

    /// Takes a checkpoint of the state at `end`, and continues with `next` once that is durable.
    pub(in crate::machines::shard::replica) fn save(
        &mut self,
        cx: &mut Context,
        end: Position,
        next: AfterSave,
    ) {
        self.recover(cx, Event::SaveBegan(Box::new(Save { end, next })));
        if !self.local.is_durable() {
            self.recover(cx, Event::CheckpointDone);
        } else if let Err(failure) = self.checkpoints.spawn(&mut self.local, cx, None) {
            self.fail(cx, &failure);
        }
    }

    pub(super) fn resume_after_save(&mut self, cx: &mut Context, Save { end, next }: Save) {
        match next {
            AfterSave::Found { id, epoch } => self.join_as_founder(cx, id, epoch, end),
            AfterSave::Start { hard_state, purges, mut purged } => {
                for respond in purges.into_iter().filter_map(|token| self.clients.take_responder(token)) {
                    respond(&mut *cx.outgoing, Ok(Response::Purged(std::mem::take(&mut purged))));
                }
                self.join_alone(cx, Tail { base: end, entries: Vec::new(), hole: None }, hard_state);
            }
            AfterSave::Wait => self.local.applied = end,
        }
    }

    /// What the copy and its unapplied entries could contribute to a new epoch.
    pub(in crate::machines::shard::replica) fn survivor(&self, cx: &Context) -> Survivor {
        let (local, integrity) = (&self.local, &self.integrity);
        let status = cx.raft.status(local.group).filter(|_| local.is_readable());
        let held = cx
            .raft
            .status(local.group)
            .filter(|_| local.stage() == Stage::Installing && local.descriptor.has_joined());
        let salvaged = self.recovery.unapplied_end().unwrap_or(local.applied);
        let is_partial = local.condition.needs_wipe() || local.stream.view().is_installing();
        let (term, index) = match status {
            Some(status) => (status.last_term, status.last),
            None if is_partial => (0, 0),
            None => (salvaged.term, salvaged.index),
        };
        let has_data = local.has_usable_store() && (index > 0 || is_partial);
        let members = &local.descriptor.membership;
        let voters = [&members.voters, &members.outgoing].into_iter().filter(|ids| !ids.is_empty());
        let (view, replicas) = (cx.shared.cluster.load(), &local.asset.assignment.replicas);
        let (state, is_applied) =
            (local.stream.state(), status.is_none() && self.recovery.unapplied_end().is_none());
        Survivor {
            last_message: is_applied
                .then(|| (state.last_sequence, state.last_timestamp.map_or(0, |time| time.0))),
            former_id: None,
            final_log: cx.resources.final_logs.get(&local.asset),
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
                .then(|| local.stream.view().last_before(cx.shared.cluster.started())),
            membership_index: members.index,
        }
    }

    /// The record that a replicated memory stream leaves at a stop. One that has not rejoined keeps its earlier record.
    pub(in crate::machines::shard) fn final_log(&self, cx: &Context) -> Option<FinalLog> {
        // The only replica of a stream keeps its id through a restart.
        if self.local.is_durable() || self.local.asset.assignment.is_sole() {
            return None;
        }
        let Survivor { is_intact, log, final_log, .. } = self.survivor(cx);
        is_intact.then_some(FinalLog { replica: self.local.descriptor.replica, end: log }).or(final_log)
    }
}

/// Applies entries without Raft. The result counts as the state at `end`.
pub(in crate::machines::shard::replica) fn apply_entries(
    local: &mut Local,
    cx: &mut Context,
    entries: &[Entry],
    end: Position,
) {
    local.call(cx, |stream, outside, effects| {
        let applied = stream.applied();
        for entry in entries.iter().filter(|entry| is_command(entry) && entry.index > applied) {
            stream.apply(outside, effects, entry.index, &entry.payload);
        }
        stream.cover(end.index);
    });
}

/// Adds the messages of the entries behind a hole to the copy.
pub(in crate::machines::shard::replica) fn apply_after_hole(
    local: &mut Local,
    cx: &mut Context,
    entries: &[Bytes],
) {
    let newest = Arc::clone(&local.asset.config);
    local.call(cx, |stream, outside, effects| recovery::salvage(stream, outside, effects, entries, &newest));
}
