//! Joins and leaves the Raft group, under the replica id that the catalogue assigns.

use std::sync::Arc;

use jetstream::stream::{CheckpointId, Setting};
use multiraft::{HardState, Membership, Position, Start};
use store::disk::Failure;

use crate::base::wal_batch::Record;
use crate::catalogue::{ReplicaId, Rescue};
use crate::machines::shard::context::Context;
use crate::machines::shard::replica::Replica;
use crate::machines::shard::replica::leadership::Occasion;
use crate::machines::shard::replica::local::stage::Stage;
use crate::machines::shard::replica::recovery::{Event, Outcome};
use crate::machines::shard::replica::reports::lost_updates::lost_config;
use crate::peer::frame::{Condition, ReplicaReport, Survivor};
use crate::runtime::input::Assign;
use crate::storage::evidence::Cause;
use crate::storage::raft_log::Descriptor;

impl Replica {
    pub(crate) fn join_group(&mut self, cx: &mut Context, start: Start, stage: Stage) {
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
    pub(crate) fn leave_group(&mut self, cx: &mut Context) {
        if self.local.is_readable() {
            let unapplied =
                cx.raft.unapplied(self.local.group).into_iter().zip(self.local.applied.index + 1..);
            let entries = unapplied.map_while(|(entry, index)| (entry.index == index).then_some(entry));
            self.recover(cx, Event::Left(entries.collect()));
        }
        self.leadership.stop_raft(&self.local, cx);
        self.set_stage(cx, Stage::Abstaining);
    }

    /// Gives up the replica's id for good, because it may have forgotten a vote or an entry.
    pub(crate) fn retire(&mut self, cx: &mut Context) {
        self.leave_group(cx);
        if !std::mem::replace(&mut self.local.descriptor.is_retired, true) {
            self.local.save_descriptor(cx);
        }
        cx.agenda.reports.insert(self.local.group);
    }

    /// Follows a change in the catalogue.
    pub(crate) fn reassign(&mut self, cx: &mut Context, assign: Assign) {
        (self.local.asset, self.local.is_suspended) = (assign.asset, assign.is_suspended);
        if self.local.is_serving() {
            // The record of its durables may have changed.
            self.local.touch(cx);
        }
        self.reconcile(cx);
    }

    /// Makes the replica run under the id that the catalogue assigns, and gives Raft the target membership.
    pub(crate) fn reconcile(&mut self, cx: &mut Context) {
        if self.local.failure().is_some() || self.recovery.is_saving() {
            return;
        }
        let assignment = Arc::clone(&self.local.asset.assignment);
        let own = assignment.replica_on(cx.shared.cluster.load().node).filter(|_| !self.local.is_suspended);
        if self.local.is_suspended {
            self.recover(cx, Event::ReportOutdated);
        } else if own != Some(self.local.descriptor.replica) && self.local.is_readable() {
            let former_id = Some(self.local.descriptor.replica);
            let report = Survivor { former_id, is_intact: false, ..self.survivor(cx) };
            self.recover(cx, Event::IdLost(Box::new(report)));
        }
        let Some(id) = own else { return self.retire(cx) };
        if id < self.local.descriptor.replica {
            // A rescued catalogue names an id that this replica has already given up.
            self.local.descriptor.replica = id;
            return self.retire(cx);
        }
        if id != self.local.descriptor.replica {
            self.retire(cx);
            if self.checkpoints.is_running()
                || assignment.is_forked && self.recover(cx, Event::Compare) != Outcome::Done
            {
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
        self.recover(cx, Event::ReportOutdated);
        if self.local.has_usable_store() || self.wipe(cx, Cause::EmptyRestart) == Outcome::Done {
            self.recover(cx, Event::Found { id, epoch });
        }
    }

    pub(crate) fn join_as_founder(&mut self, cx: &mut Context, id: ReplicaId, epoch: u32, end: Position) {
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
            cx.wal.push(
                self.local.group,
                Record::Reset(end, self.local.stream.view().newest_checkpoint().into()),
            );
        }
        self.local.save_descriptor(cx);
        self.join_group(cx, start, Stage::Starting);
    }

    /// Leaves the group for good, before the files are set aside. Returns false if those have to wait.
    pub(crate) fn prepare_departure(&mut self, cx: &mut Context) -> bool {
        self.local.is_suspended = true;
        if self.local.failure().is_some() {
            // After an I/O error, the next start can still apply the log.
            return !self.checkpoints.is_running() && cx.shared.health.restart_reason().is_none();
        }
        self.retire(cx);
        self.recover(cx, Event::Depart) == Outcome::Done
    }

    pub(crate) fn membership_changed(&mut self, cx: &mut Context) {
        let Some(members) = cx.raft.membership(self.local.group) else { return };
        let own = self.local.descriptor.replica.peer();
        let is_outgoing = !members.voters.contains(&own);
        let is_replicated = members.members().any(|peer| peer != own);
        let has_other_voters = members.members().any(|peer| peer != own && members.is_voter(peer));
        if has_other_voters {
            self.local.stream.set(Setting::Repairable(true));
        }
        if is_replicated != self.local.is_replicated() {
            self.local.set_replicated(is_replicated);
            // Learners have no messages until they have received a snapshot.
            self.local.stream.set(Setting::Repairable(has_other_voters));
            if !is_replicated && !self.local.stream.is_leading() {
                self.local.stream.set(Setting::InheritsConsumers);
            }
            // Until now a start could take its configuration from the catalogue, which peers cannot repeat.
            if is_replicated
                && self.checkpoints.released() > 0
                && self.local.stream.view().newest_checkpoint() == CheckpointId::Bare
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
    pub(crate) fn report(&self, cx: &Context) -> Option<ReplicaReport> {
        if self.local.is_suspended || self.local.failure().is_some() {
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
            let former = self.recovery.former_report().filter(|_| is_same_group).cloned();
            Condition::Stranded(Box::new(former.unwrap_or_else(|| self.survivor(cx))))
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
