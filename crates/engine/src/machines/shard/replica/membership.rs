//! Joins and leaves the Raft group, under the replica id that the catalogue assigns.

use std::sync::Arc;

use jetstream::stream::CheckpointId;
use jetstream::{Response, Stream};
use multiraft::{HardState, Membership, Position, Start};
use store::disk::Failure;

use super::Replica;
use super::leadership::Occasion;
use super::lost_updates::lost_config;
use super::recovery::salvage::{AfterSalvage, Salvage, Saving, apply_after_hole};
use super::stage::Stage;
use crate::base::wal_batch::Record;
use crate::catalogue::{ReplicaId, Rescue};
use crate::machines::shard::context::Context;
use crate::peer::frame::{Condition, ReplicaReport, Survivor};
use crate::runtime::input::Assign;
use crate::storage::discard::{Doubt, Evidence};
use crate::storage::raft_log::{Descriptor, Tail};

impl Replica {
    pub(super) fn join_group(&mut self, cx: &mut Context, start: Start, stage: Stage) {
        if let Err(error) = cx.raft.add_group(self.local.group, start) {
            return self.fail(cx, &Failure::of(&error));
        }
        if stage == Stage::Installing {
            cx.raft.hold(self.local.group);
        }
        self.set_stage(cx, stage);
        if let Some(failure) = cx.wal.failure().filter(|_| self.local.is_durable()).cloned() {
            self.fail(cx, &failure);
        }
    }

    /// Stops the replica's Raft group. Its data stays.
    pub(super) fn leave_group(&mut self, cx: &mut Context) {
        if self.local.is_readable() {
            let unapplied =
                cx.raft.unapplied(self.local.group).into_iter().zip(self.local.applied.index + 1..);
            let entries = unapplied.map_while(|(entry, index)| (entry.index == index).then_some(entry));
            self.salvage = Salvage::Entries(entries.collect());
        }
        self.leadership.stop_raft(&self.local, cx);
        self.set_stage(cx, Stage::Abstaining);
    }

    /// Gives up the replica's id for good, because it may have forgotten a vote or an entry.
    pub(in crate::machines::shard) fn retire(&mut self, cx: &mut Context) {
        self.leave_group(cx);
        if !std::mem::replace(&mut self.local.descriptor.is_retired, true) {
            self.local.save_descriptor(cx);
        }
        cx.agenda.reports.insert(self.local.group);
    }

    /// Follows a change in the catalogue.
    pub(in crate::machines::shard) fn reassign(&mut self, cx: &mut Context, assign: Assign) {
        (self.local.asset, self.is_suspended) = (assign.asset, assign.is_suspended);
        if self.local.is_serving() {
            // The record of its durables may have changed.
            self.local.touch(cx);
        }
        self.reconcile(cx);
    }

    /// Makes the replica run under the id that the catalogue assigns, and gives Raft the target membership.
    pub(super) fn reconcile(&mut self, cx: &mut Context) {
        if self.local.failure().is_some() || self.salvage.is_saving() {
            return;
        }
        let assignment = Arc::clone(&self.local.asset.assignment);
        let own = assignment.replica_on(cx.shared.cluster.load().node).filter(|_| !self.is_suspended);
        if self.is_suspended {
            self.former = None;
        } else if own != Some(self.local.descriptor.replica) && self.local.is_readable() {
            let former_id = Some(self.local.descriptor.replica);
            self.former = Some(Box::new(Survivor {
                former_id,
                is_intact: false,
                ..self.salvage.survivor(&self.local, &self.integrity, self.leadership.watch(), cx)
            }));
        }
        let Some(id) = own else { return self.retire(cx) };
        if id < self.local.descriptor.replica {
            // A rescued catalogue names an id that this replica has already given up.
            self.local.descriptor.replica = id;
            return self.retire(cx);
        }
        if id != self.local.descriptor.replica {
            self.retire(cx);
            // The sides of a fork are compared by their messages.
            if self.checkpoints.is_running() || assignment.is_forked && !self.checkpoint_whole_log(cx) {
                return;
            }
            if assignment.founders == [id] {
                self.found_epoch(cx, id, assignment.epoch);
            } else {
                self.rejoin(cx, id);
            }
        }
        self.integrity.verify_last_copy(&mut self.local, cx, self.checkpoints.is_running());
        if assignment.version > 0 && !self.integrity.holds_scale_down() {
            cx.raft.set_target(
                self.local.group,
                assignment.version.into(),
                &ReplicaId::peers(&assignment.target),
                &[],
            );
            cx.agenda.reports.insert(self.local.group);
        }
    }

    /// Joins as a learner. The old data stays as the basis of the snapshot, and for a rescue.
    fn rejoin(&mut self, cx: &mut Context, id: ReplicaId) {
        let Descriptor { epoch, is_installing, .. } = self.local.descriptor;
        self.local.descriptor = Descriptor { replica: id, epoch, is_installing, ..Descriptor::default() };
        self.local.set_replicated(true);
        if self.local.is_durable() {
            cx.wal.push(self.local.group, Record::HardState(HardState::default()));
        }
        self.local.save_descriptor(cx);
        self.join_group(cx, Start::new(id.peer(), Membership::default()), Stage::Installing);
    }

    /// Restarts the group from this replica's data alone. The other replicas then join as learners.
    fn found_epoch(&mut self, cx: &mut Context, id: ReplicaId, epoch: u32) {
        if self.local.stream.failure().is_some() && self.local.is_durable() {
            // An entry was applied in part. The reopened replica returns here with its log.
            return self.reopen_later(cx);
        }
        (self.former, self.unreplaced) = (None, None);
        let evidence = Evidence::Lacking(Arc::clone(&self.local.asset), Doubt::Unreadable);
        if !self.local.has_usable_store() && !self.wipe(cx, evidence) {
            return;
        }
        let log_end = self.after_hole.as_ref().map(|rest| rest.end).or_else(|| self.salvage.end());
        let end = log_end.unwrap_or(self.local.applied);
        let end = Position { index: end.index.max(self.local.stream.applied()) + 1, term: end.term + 1 };
        self.integrity.write_off_damage(&mut self.local);
        self.local.set_replicated(false);
        if self.local.stream.is_installing() {
            // The received messages are newer than these entries.
            self.salvage = Salvage::default();
            if let Err(error) = self.local.call(cx, Stream::abandon_install) {
                return self.fail(cx, &Failure::of(&error));
            }
        }
        self.salvage.apply(&mut self.local, cx, end);
        apply_after_hole(&mut self.local, cx, self.after_hole.take().as_deref_mut());
        if let Some(branch) = self.local.asset.assignment.branch.clone().filter(|own| own.epoch == epoch) {
            self.local.call(cx, |stream, outside, effects| stream.branch(outside, effects, &branch));
        }
        self.save_salvage(cx, end, AfterSalvage::Found { id, epoch });
    }

    fn join_as_founder(&mut self, cx: &mut Context, id: ReplicaId, epoch: u32, end: Position) {
        tracing::warn!(
            "{self} continues from this server's copy, at sequence {}",
            self.local.stream.state().last_sequence
        );
        match self.local.asset.assignment.replicas.len() {
            // As on a standalone server, the damage that an only copy has survived stays visible.
            1 => cx.shared.health.forget_failures(&self.local.account.name, &self.local.entry.name),
            _ => cx.shared.health.forget(&self.local.account.name, &self.local.entry.name),
        }
        self.local.descriptor = Descriptor { epoch, ..Descriptor::founder(id, &[id], 0) };
        self.checkpoints.continue_after(&mut self.local, end);
        self.checkpoints.set_released(end.index);
        let start = self.local.descriptor.start_at(end, HardState::default());
        if self.local.is_durable() {
            cx.wal.push(self.local.group, Record::HardState(start.hard_state));
            cx.wal.push(self.local.group, Record::Reset(end, self.local.stream.newest_checkpoint().into()));
        }
        self.local.save_descriptor(cx);
        self.join_group(cx, start, Stage::Starting);
    }

    /// Leaves the group for good, before the files are set aside. Returns false if those have to wait.
    pub(in crate::machines::shard) fn prepare_departure(&mut self, cx: &mut Context) -> bool {
        self.is_suspended = true;
        if self.local.failure().is_some() {
            // After an I/O error, the next start can still apply the log.
            return !self.checkpoints.is_running() && cx.shared.health.restart_reason().is_none();
        }
        self.retire(cx);
        !self.checkpoints.is_running() && self.checkpoint_all_messages(cx)
    }

    /// Like [`Self::checkpoint_whole_log`], with the messages behind a hole. It precedes setting the files aside.
    pub(super) fn checkpoint_all_messages(&mut self, cx: &mut Context) -> bool {
        let is_saved = self.checkpoint_whole_log(cx);
        let rest = self.after_hole.as_deref_mut().filter(|rest| !rest.entries.is_empty());
        if rest.is_none() || !matches!(self.salvage, Salvage::Saved) {
            return is_saved;
        }
        apply_after_hole(&mut self.local, cx, rest);
        self.save_salvage(cx, self.local.applied, AfterSalvage::Wait);
        false
    }

    /// Brings the files up to the end of the log, unless they are damaged. No job may be running. Returns false if
    /// the call has to be repeated after a checkpoint.
    fn checkpoint_whole_log(&mut self, cx: &mut Context) -> bool {
        if self.local.condition.is_placeholder() || self.local.stream.needs_rebuild() {
            return true;
        }
        if !matches!(self.salvage, Salvage::Saved) {
            if self.local.stream.is_installing() {
                // The received messages are newer than these entries.
                self.salvage = Salvage::default();
            }
            let end = self.salvage.end().unwrap_or(self.local.applied);
            self.salvage.apply(&mut self.local, cx, end);
            self.save_salvage(cx, end, AfterSalvage::Wait);
        }
        matches!(self.salvage, Salvage::Saved)
    }

    /// Checkpoints the applied salvage, and continues with `next` once that is durable.
    pub(super) fn save_salvage(&mut self, cx: &mut Context, end: Position, next: AfterSalvage) {
        self.salvage = Salvage::Saving(Box::new(Saving { end, next }));
        if self.local.is_durable() {
            self.checkpoints
                .spawn(&mut self.local, cx, None)
                .unwrap_or_else(|failure| self.fail(cx, &failure));
        } else {
            self.continue_after_salvage(cx)
        }
    }

    /// Does what has waited for the checkpoint of a salvage, if anything.
    pub(super) fn continue_after_salvage(&mut self, cx: &mut Context) {
        let Some(Saving { end, next }) = self.salvage.take_saving().map(|saving| *saving) else { return };
        match next {
            AfterSalvage::Found { id, epoch } => self.join_as_founder(cx, id, epoch, end),
            AfterSalvage::Start { hard_state, purges, mut purged } => {
                for respond in purges.into_iter().filter_map(|token| self.clients.take_responder(token)) {
                    respond(&mut *cx.outgoing, Ok(Response::Purged(std::mem::take(&mut purged))));
                }
                self.join_alone(cx, Tail { base: end, entries: Vec::new(), hole: None }, hard_state);
            }
            AfterSalvage::Wait => (self.local.applied, self.salvage) = (end, Salvage::Saved),
        }
    }

    pub(in crate::machines::shard) fn membership_changed(&mut self, cx: &mut Context) {
        let Some(members) = cx.raft.membership(self.local.group) else { return };
        let own = self.local.descriptor.replica.peer();
        let is_outgoing = !members.voters.contains(&own);
        let is_replicated = members.members().any(|peer| peer != own);
        let has_other_voters = members.members().any(|peer| peer != own && members.is_voter(peer));
        if has_other_voters {
            self.local.stream.set_repairable(true);
        }
        if is_replicated != self.local.is_replicated() {
            self.local.set_replicated(is_replicated);
            // Learners have no messages until they have received a snapshot.
            self.local.stream.set_repairable(has_other_voters);
            if !is_replicated && !self.local.stream.is_leading() {
                self.local.stream.inherit_consumers();
            }
            // Until now a start could take its configuration from the catalogue, which peers cannot repeat.
            if is_replicated
                && self.checkpoints.released() > 0
                && self.local.stream.newest_checkpoint() == CheckpointId::Bare
            {
                self.begin_checkpoint(cx);
            }
            self.leadership.publish_leader(&self.local, cx);
            // For nats-server's clients, a restore or a scale-up from one replica ends with an election.
            if is_replicated
                && self.local.stage() == Stage::Leading
                && self.local.entry.config().num_replicas > 1
            {
                self.reporter().announce_leader(cx);
            }
            self.local.touch(cx);
        }
        if is_outgoing {
            self.review_leadership(cx, Occasion::Change);
        }
        cx.agenda.reports.insert(self.local.group);
    }

    /// What the meta leader has to know to settle the assignment, if anything.
    pub(in crate::machines::shard) fn report(&self, cx: &Context) -> Option<ReplicaReport> {
        if self.is_suspended || self.local.failure().is_some() {
            return None;
        }
        let assignment = &self.local.asset.assignment;
        let id = assignment
            .replica_on(cx.shared.cluster.load().node)
            .filter(|id| *id == self.local.descriptor.replica)?;
        let is_beyond_repair = assignment.rescue == Rescue::Forced
            && (self.integrity.is_repairing() || !self.local.is_readable());
        let lost_config = lost_config(&self.local);
        let condition = if self.local.descriptor.is_retired {
            Condition::Retired
        } else if assignment.is_settled && lost_config.is_none() {
            return None;
        } else if cx.raft.status(self.local.group)?.leader.is_none() || is_beyond_repair {
            let is_same_group = self.local.descriptor.epoch == assignment.epoch && !assignment.is_forked;
            let former = self.former.as_deref().filter(|_| is_same_group).cloned();
            Condition::Stranded(Box::new(former.unwrap_or_else(|| {
                self.salvage.survivor(&self.local, &self.integrity, self.leadership.watch(), cx)
            })))
        } else if self.local.stage().is_leader()
            && cx.raft.is_settled(self.local.group)
            && !self.integrity.holds_scale_down()
        {
            Condition::Settled
        } else {
            return None;
        };
        Some(ReplicaReport {
            group: self.local.group,
            version: assignment.version,
            replica: id,
            condition,
            lost_config,
        })
    }
}
