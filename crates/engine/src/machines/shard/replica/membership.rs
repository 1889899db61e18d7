//! Joins and leaves the Raft group, under the replica id that the catalogue assigns.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use jetstream::stream::BARE;
use jetstream::{Response, Stream};
use multiraft::{HardState, Membership, Position, Start};
use store::disk::Failure;

use super::condition::StoreCondition;
use super::salvage::{AfterSalvage, Salvage, Saving};
use super::{Occasion, Replica, Replication, Stage};
use crate::base::wal_batch::Record;
use crate::catalogue::{ReplicaId, Rescue};
use crate::machines::shard::context::Context;
use crate::peer::frame::{Condition, ReplicaReport, Survivor};
use crate::runtime::input::Assign;
use crate::storage::discard::{Doubt, Evidence};
use crate::storage::raft_log::{Descriptor, Tail, is_command};

impl Replica {
    pub(super) fn join_group(&mut self, cx: &mut Context, start: Start, stage: Stage) {
        if let Err(error) = cx.raft.add_group(self.group, start) {
            return self.fail(cx, &Failure::of(&error));
        }
        if stage == Stage::Installing {
            cx.raft.hold(self.group);
        }
        self.set_stage(cx, stage);
        if let Some(failure) = cx.wal.failure().filter(|_| self.is_durable()).cloned() {
            self.fail(cx, &failure);
        }
    }

    /// Stops the replica's Raft group. Its data stays.
    pub(super) fn leave_group(&mut self, cx: &mut Context) {
        if self.is_readable() {
            let unapplied = cx.raft.unapplied(self.group).into_iter().zip(self.applied.index + 1..);
            let entries = unapplied.map_while(|(entry, index)| (entry.index == index).then_some(entry));
            self.salvage = Salvage::Entries(entries.collect());
        }
        self.stop_raft(cx);
        self.set_stage(cx, Stage::Abstaining);
    }

    /// Removes the group from Raft without a handover.
    pub(super) fn stop_raft(&self, cx: &mut Context) {
        if self.role.leader().is_some_and(|leader| leader.is_counted) {
            cx.shared.counters.stopped_leaders.fetch_add(1, Relaxed);
        }
        cx.raft.remove_group(self.group);
        cx.cancel_snapshots(self.group);
    }

    /// Gives up the replica's id for good, because it may have forgotten a vote or an entry.
    pub(in crate::machines::shard) fn retire(&mut self, cx: &mut Context) {
        self.leave_group(cx);
        if !std::mem::replace(&mut self.descriptor.is_retired, true) {
            self.save_descriptor(cx);
        }
        cx.agenda.reports.insert(self.group);
    }

    pub(super) fn save_descriptor(&self, cx: &mut Context) {
        if self.is_durable() {
            cx.wal.push_synced(self.group, self.descriptor.record());
        }
    }

    /// Follows a change in the catalogue.
    pub(in crate::machines::shard) fn reassign(&mut self, cx: &mut Context, assign: Assign) {
        (self.asset, self.is_suspended) = (assign.asset, assign.is_suspended);
        self.reconcile(cx);
    }

    /// Makes the replica run under the id that the catalogue assigns, and gives Raft the target membership.
    pub(super) fn reconcile(&mut self, cx: &mut Context) {
        if self.failure().is_some() || self.salvage.is_saving() {
            return;
        }
        let assignment = Arc::clone(&self.asset.assignment);
        let own = assignment.replica_on(cx.shared.cluster.load().node).filter(|_| !self.is_suspended);
        if self.is_suspended {
            self.former = None;
        } else if own != Some(self.descriptor.replica) && self.is_readable() {
            let former_id = Some(self.descriptor.replica);
            self.former = Some(Box::new(Survivor { former_id, is_intact: false, ..self.survivor(cx) }));
        }
        let Some(id) = own else { return self.retire(cx) };
        if id < self.descriptor.replica {
            // A rescued catalogue names an id that this replica has already given up.
            self.descriptor.replica = id;
            return self.retire(cx);
        }
        if id != self.descriptor.replica {
            self.retire(cx);
            // The sides of a fork are compared by their messages.
            if self.is_checkpointing() || assignment.is_forked && !self.checkpoint_whole_log(cx) {
                return;
            }
            if assignment.founders == [id] {
                self.found_epoch(cx, id, assignment.epoch);
            } else {
                self.rejoin(cx, id);
            }
        }
        if assignment.version > 0 {
            cx.raft.set_target(
                self.group,
                assignment.version.into(),
                &ReplicaId::peers(&assignment.target),
                &[],
            );
            cx.agenda.reports.insert(self.group);
        }
    }

    fn set_replicated(&mut self, is_replicated: bool) {
        self.replication = if is_replicated { Replication::Quorum } else { Replication::Alone };
        self.stream.set_replicated(is_replicated);
    }

    /// Joins as a learner. The old data stays as the basis of the snapshot, and for a rescue.
    fn rejoin(&mut self, cx: &mut Context, id: ReplicaId) {
        let Descriptor { epoch, is_installing, .. } = self.descriptor;
        self.descriptor = Descriptor { replica: id, epoch, is_installing, ..Descriptor::default() };
        self.set_replicated(true);
        if self.is_durable() {
            cx.wal.push(self.group, Record::HardState(HardState::default()));
        }
        self.save_descriptor(cx);
        self.join_group(cx, Start::new(id.peer(), Membership::default()), Stage::Installing);
    }

    /// Restarts the group from this replica's data alone. The other replicas then join as learners.
    fn found_epoch(&mut self, cx: &mut Context, id: ReplicaId, epoch: u32) {
        if self.stream.failure().is_some() && self.is_durable() {
            // An entry was applied in part. The reopened replica returns here with its log.
            return self.reopen_later(cx);
        }
        self.former = None;
        let evidence = Evidence::Lacking(Arc::clone(&self.asset), Doubt::Unreadable);
        if !self.has_usable_store() && !self.wipe(cx, evidence) {
            return;
        }
        let end = self.salvaged_end();
        let end = Position { index: end.index.max(self.stream.applied()) + 1, term: end.term + 1 };
        self.condition.enter(StoreCondition::Intact);
        self.repair_attempts = 0;
        self.stream.write_off_damage();
        self.set_replicated(false);
        if self.stream.is_installing() {
            // The received messages are newer than these entries.
            self.salvage = Salvage::default();
            if let Err(error) = self.call(cx, Stream::abandon_install) {
                return self.fail(cx, &Failure::of(&error));
            }
        }
        self.apply_salvage(cx, end);
        self.save_salvage(cx, end, AfterSalvage::Found { id, epoch });
    }

    fn join_as_founder(&mut self, cx: &mut Context, id: ReplicaId, epoch: u32, end: Position) {
        tracing::warn!(
            "{self} continues from this server's copy, at sequence {}",
            self.stream.state().last_sequence
        );
        cx.shared.health.forget(&self.account.name, &self.entry.name);
        self.descriptor = Descriptor { epoch, ..Descriptor::founder(id, &[id], 0) };
        self.continue_after(end);
        self.checkpoints.set_released(end.index);
        let start = self.descriptor.start_at(end, HardState::default());
        if self.is_durable() {
            cx.wal.push(self.group, Record::HardState(start.hard_state));
            cx.wal.push(self.group, Record::Reset(end, self.stream.newest_checkpoint()));
        }
        self.save_descriptor(cx);
        self.join_group(cx, start, Stage::Starting);
    }

    /// Leaves the group for good, before the files are set aside. Returns false if those have to wait.
    pub(in crate::machines::shard) fn prepare_departure(&mut self, cx: &mut Context) -> bool {
        self.is_suspended = true;
        if self.failure().is_some() {
            // After an I/O error, the next start can still apply the log.
            return !self.is_checkpointing() && cx.shared.health.restart_reason().is_none();
        }
        self.retire(cx);
        !self.is_checkpointing() && self.checkpoint_whole_log(cx)
    }

    /// Brings the files up to the end of the log, unless they are damaged. No job may be running. Returns false if
    /// the call has to be repeated after a checkpoint.
    pub(super) fn checkpoint_whole_log(&mut self, cx: &mut Context) -> bool {
        if self.condition.is_placeholder() || self.stream.needs_rebuild() {
            return true;
        }
        if !matches!(self.salvage, Salvage::Saved) {
            if self.stream.is_installing() {
                // The received messages are newer than these entries.
                self.salvage = Salvage::default();
            }
            let end = self.salvaged_end();
            self.apply_salvage(cx, end);
            self.save_salvage(cx, end, AfterSalvage::Wait);
        }
        matches!(self.salvage, Salvage::Saved)
    }

    /// Whether a rescue can continue from its store. A partly installed file stream is better than nothing.
    fn has_usable_store(&self) -> bool {
        let has_messages = self.is_durable() && self.stream.state().messages > 0;
        !self.condition.is_placeholder() && (!self.stream.is_installing() || has_messages)
    }

    fn salvaged_end(&self) -> Position {
        self.salvage.end().unwrap_or(self.applied)
    }

    /// Applies the salvaged entries without Raft. The result counts as the state at `end`.
    pub(super) fn apply_salvage(&mut self, cx: &mut Context, end: Position) {
        let entries = self.salvage.take_entries();
        self.call(cx, |stream, outside, effects| {
            let applied = stream.applied();
            for entry in entries.iter().filter(|entry| is_command(entry) && entry.index > applied) {
                stream.apply(outside, effects, entry.index, &entry.payload);
            }
            stream.cover(end.index);
        });
    }

    /// Checkpoints the applied salvage, and continues with `next` once that is durable.
    pub(super) fn save_salvage(&mut self, cx: &mut Context, end: Position, next: AfterSalvage) {
        self.salvage = Salvage::Saving(Box::new(Saving { end, next }));
        if self.is_durable() { self.spawn_checkpoint(cx, None) } else { self.continue_after_salvage(cx) }
    }

    /// Does what has waited for the checkpoint of a salvage, if anything.
    pub(super) fn continue_after_salvage(&mut self, cx: &mut Context) {
        let Some(Saving { end, next }) = self.salvage.take_saving().map(|saving| *saving) else { return };
        match next {
            AfterSalvage::Found { id, epoch } => self.join_as_founder(cx, id, epoch, end),
            AfterSalvage::Start { hard_state, purges, mut purged } => {
                for respond in purges.into_iter().filter_map(|token| self.requests.take_responder(token)) {
                    respond(&mut *cx.outgoing, Ok(Response::Purged(std::mem::take(&mut purged))));
                }
                self.join_alone(cx, Tail { base: end, entries: Vec::new(), hole: None }, hard_state);
            }
            AfterSalvage::Wait => (self.applied, self.salvage) = (end, Salvage::Saved),
        }
    }

    pub(in crate::machines::shard) fn membership_changed(&mut self, cx: &mut Context) {
        let Some(members) = cx.raft.membership(self.group) else { return };
        let own = self.descriptor.replica.peer();
        let is_outgoing = !members.voters.contains(&own);
        let is_replicated = members.members().any(|peer| peer != own);
        let has_other_voters = members.members().any(|peer| peer != own && members.is_voter(peer));
        if has_other_voters {
            self.stream.set_repairable(true);
        }
        if is_replicated != self.is_replicated() {
            self.set_replicated(is_replicated);
            // Learners have no messages until they have received a snapshot.
            self.stream.set_repairable(has_other_voters);
            if !is_replicated && !self.stream.is_leading() {
                self.stream.inherit_consumers();
            }
            // Until now a start could take its configuration from the catalogue, which peers cannot repeat.
            if is_replicated && self.checkpoints.released() > 0 && self.stream.newest_checkpoint() == BARE {
                self.begin_checkpoint(cx);
            }
            self.publish_leader(cx);
            // For nats-server's clients, a restore or a scale-up from one replica ends with an election.
            if is_replicated && self.stage() == Stage::Leading && self.entry.config().num_replicas > 1 {
                self.announce_leader(cx);
            }
            self.touch(cx);
        }
        if is_outgoing {
            self.review_leadership(cx, Occasion::Change);
        }
        cx.agenda.reports.insert(self.group);
    }

    /// What the meta leader has to know to settle the assignment, if anything.
    pub(in crate::machines::shard) fn report(&self, cx: &Context) -> Option<ReplicaReport> {
        if self.is_suspended || self.failure().is_some() {
            return None;
        }
        let assignment = &self.asset.assignment;
        let id = assignment
            .replica_on(cx.shared.cluster.load().node)
            .filter(|id| *id == self.descriptor.replica)?;
        let is_beyond_repair =
            assignment.rescue == Rescue::Forced && (self.repair_attempts > 0 || !self.is_readable());
        let condition = if self.descriptor.is_retired {
            Condition::Retired
        } else if assignment.is_settled {
            return None;
        } else if cx.raft.status(self.group)?.leader.is_none() || is_beyond_repair {
            let is_same_group = self.descriptor.epoch == assignment.epoch && !assignment.is_forked;
            let former = self.former.as_deref().filter(|_| is_same_group).cloned();
            Condition::Stranded(former.unwrap_or_else(|| self.survivor(cx)))
        } else if self.stage().is_leader() && cx.raft.is_settled(self.group) {
            Condition::Settled
        } else {
            return None;
        };
        Some(ReplicaReport { group: self.group, version: assignment.version, replica: id, condition })
    }

    fn survivor(&self, cx: &Context) -> Survivor {
        let status = cx.raft.status(self.group).filter(|_| self.is_readable());
        let salvaged = self.salvaged_end();
        let is_partial = self.condition.needs_wipe() || self.stream.is_installing();
        let (term, index) = match status {
            Some(status) => (status.last_term, status.last),
            None if is_partial => (0, 0),
            None => (salvaged.term, salvaged.index),
        };
        let has_data = self.has_usable_store() && (index > 0 || is_partial);
        let members = &self.descriptor.membership;
        let voters = [&members.voters, &members.outgoing].into_iter().filter(|ids| !ids.is_empty());
        let (view, replicas) = (cx.shared.cluster.load(), &self.asset.assignment.replicas);
        let (state, is_applied) = (self.stream.state(), status.is_none() && self.salvage.end().is_none());
        Survivor {
            last_message: is_applied
                .then(|| (state.last_sequence, state.last_timestamp.map_or(0, |time| time.0))),
            former_id: None,
            reachable: replicas.iter().copied().filter(|id| view.is_online(id.node())).collect(),
            log: has_data.then_some((self.descriptor.epoch, term, index)),
            is_intact: status.is_some(),
            is_sound: status.is_some() && self.repair_attempts == 0,
            voters: voters.map(|ids| ids.iter().map(|peer| ReplicaId(peer.0)).collect()).collect(),
            membership_index: members.index,
        }
    }
}
