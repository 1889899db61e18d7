//! Opens, restarts and destroys replicas as the catalogue says.

use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};

use api::error::jetstream::ErrorCode;
use api::jetstream::stream::PersistMode;
use jetstream::effect::Effects;
use jetstream::stream::BARE;
use jetstream::{Outside, Stream};
use multiraft::{GroupId, HardState, Membership, Position, Start};
use store::disk::Failure;
use store::stream::{CHECKPOINT, Damage, Error as StoreError};

use super::Shard;
use super::replica::{Replica, Role};
use crate::catalogue::{Asset, Assignment, ReplicaId};
use crate::draft::checkpoint_now;
use crate::health::Fault;
use crate::input::Assign;
use crate::raft_log::{Descriptor, GroupLog, is_command, position};
use crate::storage::OpenHints;
use crate::wal_batch::Record;

/// The descriptor of a replica that has none in the WAL. Any but a founder has yet to join.
fn initial_descriptor(assignment: &Assignment, own: Option<ReplicaId>) -> Descriptor {
    match own {
        Some(id) if assignment.is_sole() => {
            Descriptor { epoch: assignment.epoch, ..Descriptor::founder(id, &[id], assignment.version) }
        }
        Some(id) if assignment.epoch == 0 && assignment.founders.contains(&id) => {
            Descriptor::founder(id, &assignment.founders, 0)
        }
        _ => Descriptor::default(),
    }
}

impl Shard {
    pub(super) fn assign(&mut self, assign: Box<Assign>) {
        let group = assign.asset.group;
        self.reopens.update(&assign);
        if let Some(successor) = self.dying.get_mut(&group) {
            *successor = Some(assign);
        } else if let Some(replica) = self.replicas.get_mut(&group) {
            (replica.asset, replica.is_suspended) = (assign.asset, assign.is_suspended);
            self.reconcile(group);
        } else if !self.unopened.contains_key(&group) {
            self.open(*assign);
        }
    }

    fn open(&mut self, mut assign: Assign) {
        let asset = Arc::clone(&assign.asset);
        let (group, node) = (asset.group, self.shared.cluster.load().node);
        let own = asset.assignment.replica_on(node);
        let descriptor =
            assign.log.descriptor.clone().unwrap_or_else(|| initial_descriptor(&asset.assignment, own));
        let is_member = own == Some(descriptor.replica);
        let is_usable = is_member && !assign.is_suspended && !descriptor.is_retired;
        let is_alone = is_usable && descriptor.is_alone();
        let hints = OpenHints {
            confirmed: assign.log.checkpoint,
            is_replayed: assign.is_replayed,
            is_replicated: !is_alone,
        };
        // Opening removes and creates files, so they are listed first.
        let old_files = (!is_member).then(|| self.shared.storage.stream_files(group));
        let mut opened = match assign.draft.take().and_then(|draft| draft.adopt()) {
            Some(stream) => Ok((stream, Vec::new())),
            None => self.shared.storage.open_stream(&asset, hints),
        };
        let is_placeholder = opened.is_err();
        let is_shortage = opened.as_ref().is_err_and(|error| Failure::of(error).is_shortage);
        if let Err(error) = &opened {
            self.report(&asset, Fault::Lost(Failure::of(error)));
            if asset.assignment.replicas.len() > 1 && !is_alone && !is_shortage {
                opened = self.shared.storage.placeholder(&asset).map(|stream| (stream, Vec::new()));
            }
        }
        let (mut stream, damage) = match opened {
            Ok(opened) => opened,
            Err(error) => {
                self.unopened.insert(group, ErrorCode::STREAM_OFFLINE_REASON.because(error));
                if is_alone || asset.assignment.replicas.len() == 1 {
                    assign.entry.leader.store(node, SeqCst);
                }
                if assign.is_recovering {
                    self.shared.health.recovered();
                }
                if is_shortage {
                    self.reopens.add(assign, self.now.monotonic);
                }
                return self.shared.wake_api();
            }
        };
        stream.set_initial_version(asset.config_version);
        let mut replica = Box::new(Replica::new(stream, descriptor, &assign));
        (replica.needs_wipe, replica.is_placeholder, replica.is_replicated) =
            (is_placeholder, is_placeholder, !is_alone);
        if asset.config.persist_mode == PersistMode::Async {
            tracing::warn!("{replica} has persist_mode async: a crash can lose acknowledged messages");
        }
        replica.list_consumers();
        replica.with(&mut *self.outgoing, self.now, |stream, outside, _| stream.settle(outside));
        self.replicas.insert(group, replica);
        self.report_found_damage(&asset, damage, old_files.as_deref());
        if is_alone {
            self.start_alone(group, &assign.log);
        } else {
            self.start_replicated(group, &assign.log, is_usable);
        }
        self.reconcile(group);
    }

    /// `old_files` lists the files of a removed replica. An interrupted deletion explains a missing file, and any
    /// damage if the checkpoint is missing. Other damage is reported.
    fn report_found_damage(&mut self, asset: &Asset, found: Vec<Damage>, old_files: Option<&[String]>) {
        let is_deleted = |file: &str| {
            !file.is_empty() && old_files.is_some_and(|files| files.iter().all(|own| own != file))
        };
        for damage in found {
            if !is_deleted(&damage.file) && !is_deleted(CHECKPOINT) {
                self.report(asset, Fault::Damaged(damage));
            } else {
                let (account, name) = (&asset.account, &asset.config.name);
                tracing::info!("JetStream stream '{account} > {name}' has an incomplete old copy: {damage}");
            }
        }
    }

    /// Starts the only copy of a stream, salvaging what it can.
    fn start_alone(&mut self, group: u64, log: &GroupLog) {
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        let mut tail = log.tail(replica.stream.applied(), replica.stream.newest_checkpoint());
        replica.role = Role::Starting;
        replica.stream.cover(tail.base.index);
        replica.is_new = log.end().index == 0 && tail.base.index == 0 && replica.stream.is_bare();
        if replica.is_durable()
            && log.descriptor.is_none()
            && replica.descriptor.replica != ReplicaId::STANDALONE
        {
            self.wal.batch.push(group, replica.descriptor.record());
            self.wal.lazy += 1;
        }
        let is_purged = self.reopens.purges.contains_key(&group);
        if tail.hole.is_some() || is_purged {
            // The log continues after everything that it ever held, because the WAL refuses a reused index.
            let end = std::cmp::max_by_key(log.end(), tail.base, |position| position.index);
            (replica.salvage, tail.base) = (std::mem::take(&mut tail.entries), end);
            let asset = Arc::clone(&replica.asset);
            if let Some(first) = tail.hole {
                let damage = Damage::somewhere(format!("WAL entries from index {first} are missing"));
                self.report(&asset, Fault::Damaged(damage));
            }
            let is_applied = if is_purged {
                self.purge_salvage(group, end)
            } else {
                self.apply_salvage(group, end, |_, _, _| Ok(()))
            };
            if !is_applied {
                return;
            }
        }
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        (replica.applied, replica.checkpointed) = (tail.base, tail.base);
        let start = tail.start(&replica.descriptor, log.hard_state);
        // The WAL may end before the checkpoint, and has to know where the log continues.
        self.release(group, u64::MAX);
        self.join_group(group, start, Role::Starting);
    }

    /// Starts a replica that has peers. Nothing is salvaged: what is missing comes from the leader.
    fn start_replicated(&mut self, group: u64, log: &GroupLog, is_usable: bool) {
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        let tail = log.tail(replica.stream.applied(), replica.stream.newest_checkpoint());
        let descriptor = &replica.descriptor;
        let is_installing = descriptor.is_installing || replica.stream.is_installing();
        (replica.applied, replica.checkpointed) = (tail.base, tail.base);
        replica.needs_wipe |=
            replica.stream.needs_rebuild() || !is_installing && tail.base.index < log.released.index;
        let has_lost_entries = log.has_hole() || !is_installing && tail.base.index > log.end().index;
        if !is_usable || descriptor.has_joined() && has_lost_entries {
            replica.salvage = tail.entries;
            self.retire(group);
        } else if !descriptor.has_joined() {
            replica.salvage = tail.entries;
            let start = descriptor.start_at(Position::default(), log.hard_state);
            self.join_group(group, start, Role::Installing);
        } else if is_installing || replica.needs_wipe {
            let start = log.tail(log.released.index, 0).start(descriptor, log.hard_state);
            self.join_group(group, start, Role::Installing);
        } else {
            let is_first = log.descriptor.is_none();
            let campaigns =
                is_first && replica.asset.assignment.founders.first() == Some(&descriptor.replica);
            if is_first && replica.is_durable() {
                self.wal.batch.push(group, descriptor.record());
            }
            replica.stream.cover(tail.base.index);
            let start = tail.start(descriptor, log.hard_state);
            self.join_group(group, start, Role::Following);
            if campaigns {
                self.raft.campaign(GroupId(group));
            }
        }
    }

    fn join_group(&mut self, group: u64, start: Start, role: Role) {
        if let Err(error) = self.raft.add_group(GroupId(group), start) {
            return self.fail(group, &Failure::of(&error));
        }
        if role == Role::Installing {
            self.raft.hold(GroupId(group));
        }
        self.set_role(group, role);
        let needs_wal = self.replicas.get(&group).is_some_and(|replica| replica.is_durable());
        if let Some(failure) = self.wal_failure.clone().filter(|_| needs_wal) {
            self.fail(group, &failure);
        }
    }

    /// Stops the replica's Raft group. Its data stays.
    pub(super) fn leave_group(&mut self, group: u64) {
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        let id = GroupId(group);
        if replica.is_readable() {
            let unapplied = self.raft.unapplied(id).into_iter().zip(replica.applied.index + 1..);
            replica.salvage =
                unapplied.map_while(|(entry, index)| (entry.index == index).then_some(entry)).collect();
        }
        if replica.is_counted {
            self.shared.counters.stopped_leaders.fetch_add(1, Relaxed);
        }
        self.raft.remove_group(id);
        self.cancel_snapshots(group);
        self.set_role(group, Role::Abstaining);
    }

    /// Gives up the replica's id for good, because it may have forgotten a vote or an entry.
    pub(super) fn retire(&mut self, group: u64) {
        self.leave_group(group);
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        if !std::mem::replace(&mut replica.descriptor.is_retired, true) {
            self.save_descriptor(group);
        }
        self.maintenance.report_soon(group);
    }

    pub(super) fn save_descriptor(&mut self, group: u64) {
        if let Some(replica) = self.replicas.get(&group).filter(|replica| replica.is_durable()) {
            self.wal.batch.push(group, replica.descriptor.record());
            self.wal.batch.must_sync = true;
        }
    }

    /// Makes the replica run under the id that the catalogue assigns, and gives Raft the target membership.
    pub(super) fn reconcile(&mut self, group: u64) {
        let Some(replica) = self.replicas.get_mut(&group).filter(|replica| replica.failure.is_none()) else {
            return;
        };
        let assignment = Arc::clone(&replica.asset.assignment);
        let own = assignment.replica_on(self.shared.cluster.load().node).filter(|_| !replica.is_suspended);
        let Some(id) = own else { return self.retire(group) };
        if id < replica.descriptor.replica {
            // A rescued catalogue names an id that this replica has already given up.
            replica.descriptor.replica = id;
            return self.retire(group);
        }
        if id != replica.descriptor.replica {
            let is_checkpointing = replica.checkpoint.is_some();
            self.retire(group);
            if is_checkpointing {
                return;
            }
            if assignment.founders == [id] {
                self.found_epoch(group, id, assignment.epoch);
            } else {
                self.rejoin(group, id);
            }
        }
        if assignment.version > 0 {
            self.raft.set_target(
                GroupId(group),
                assignment.version.into(),
                &ReplicaId::peers(&assignment.target),
                &[],
            );
            self.maintenance.report_soon(group);
        }
    }

    /// Joins as a learner. The old data stays as the basis of the snapshot, and for a rescue.
    fn rejoin(&mut self, group: u64, id: ReplicaId) {
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        let Descriptor { epoch, is_installing, .. } = replica.descriptor;
        replica.descriptor = Descriptor { replica: id, epoch, is_installing, ..Descriptor::default() };
        replica.is_replicated = true;
        replica.stream.set_replicated(true);
        if replica.is_durable() {
            self.wal.batch.push(group, Record::HardState(HardState::default()));
        }
        self.save_descriptor(group);
        self.join_group(group, Start::new(id.peer(), Membership::default()), Role::Installing);
    }

    /// Restarts the group from this replica's data alone. The other replicas then join as learners.
    fn found_epoch(&mut self, group: u64, id: ReplicaId, epoch: u32) {
        let Some(replica) = self.replicas.get(&group) else { return };
        if replica.stream.failure().is_some() && replica.is_durable() {
            // An entry was applied in part. The reopened replica returns here with its log.
            return self.reopen_later(group);
        }
        if !replica.has_usable_store() && !self.wipe(group) {
            return;
        }
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        let end = replica.salvage.last().map_or(replica.applied, position);
        let end = Position { index: end.index.max(replica.stream.applied()) + 1, term: end.term + 1 };
        (replica.needs_wipe, replica.is_replicated, replica.repair_attempts) = (false, false, 0);
        replica.stream.write_off_damage();
        replica.stream.set_replicated(false);
        if replica.stream.is_installing() {
            // The received messages are newer than these entries.
            replica.salvage.clear();
            if let Err(error) = replica.with(&mut *self.outgoing, self.now, Stream::abandon_install) {
                return self.fail(group, &Failure::of(&error));
            }
        }
        if !self.apply_salvage(group, end, |_, _, _| Ok(())) {
            return;
        }
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        tracing::warn!(
            "{replica} continues from this server's copy, at sequence {}",
            replica.stream.state().last_sequence
        );
        self.shared.health.forget(&replica.account.name, &replica.entry.name);
        replica.descriptor = Descriptor { epoch, ..Descriptor::founder(id, &[id], 0) };
        (replica.applied, replica.checkpointed, replica.released) = (end, end, end.index);
        let start = replica.descriptor.start_at(end, HardState::default());
        if replica.is_durable() {
            self.wal.batch.push(group, Record::HardState(start.hard_state));
            self.wal.batch.push(group, Record::Reset(end, replica.stream.newest_checkpoint()));
        }
        self.save_descriptor(group);
        self.join_group(group, start, Role::Starting);
    }

    /// Applies the salvaged entries without Raft, calls `amend`, and checkpoints the result as covering `end`.
    pub(super) fn apply_salvage(
        &mut self,
        group: u64,
        end: Position,
        amend: impl FnOnce(&mut Stream, &mut dyn Outside, &mut Effects) -> Result<(), StoreError>,
    ) -> bool {
        let Some(replica) = self.replicas.get_mut(&group) else { return false };
        let (entries, is_durable) = (std::mem::take(&mut replica.salvage), replica.is_durable());
        let result = replica.with(&mut *self.outgoing, self.now, |stream, outside, effects| {
            let applied = stream.applied();
            for entry in entries.iter().filter(|entry| is_command(entry) && entry.index > applied) {
                stream.apply(outside, effects, entry.index, &entry.payload);
            }
            stream.cover(end.index);
            amend(stream, outside, effects)?;
            if is_durable { checkpoint_now(stream) } else { Ok(()) }
        });
        result.inspect_err(|error| self.fail(group, &Failure::of(error))).is_ok()
    }

    /// Replaces the replica's data with an empty stream. No checkpoint may be running.
    pub(super) fn wipe(&mut self, group: u64) -> bool {
        self.drive(group, |stream, outside, effects| stream.close(outside, effects));
        let Some(replica) = self.replicas.get_mut(&group) else { return false };
        let storage = &self.shared.storage;
        let mut reopen = || -> Result<(), Box<dyn std::error::Error>> {
            // This closes the old files first.
            replica.stream = storage.placeholder(&replica.asset)?;
            if replica.is_durable() {
                storage.wipe_stream(group)?;
            }
            replica.stream = storage.open_stream(&replica.asset, OpenHints::empty(true))?.0;
            Ok(())
        };
        if let Err(error) = reopen() {
            self.fail(group, &Failure::of(&*error));
            return false;
        }
        (replica.needs_wipe, replica.is_placeholder, replica.applied) = (false, false, Position::default());
        (replica.salvage, replica.effects) = Default::default();
        replica.list_consumers();
        true
    }

    pub(super) fn membership_changed(&mut self, group: u64) {
        let (Some(replica), Some(members)) =
            (self.replicas.get_mut(&group), self.raft.membership(GroupId(group)))
        else {
            return;
        };
        let own = replica.descriptor.replica.peer();
        let is_outgoing = !members.voters.contains(&own);
        let is_replicated = members.members().any(|peer| peer != own);
        if std::mem::replace(&mut replica.is_replicated, is_replicated) != is_replicated {
            replica.stream.set_replicated(is_replicated);
            // Until now a start could take its configuration from the catalogue, which peers cannot repeat.
            if is_replicated && replica.released > 0 && replica.stream.newest_checkpoint() == BARE {
                self.begin_checkpoint(group);
            }
            self.publish_leader(group);
            self.touch(group);
        }
        if is_outgoing {
            self.try_step_down(group);
        }
        self.maintenance.report_soon(group);
    }

    pub(super) fn destroy(&mut self, group: u64, is_deleted: bool) {
        self.dying.entry(group).and_modify(|successor| *successor = None);
        if is_deleted {
            self.drive(group, |stream, outside, effects| stream.delete(outside, effects));
        }
        let replica = self.replicas.get(&group);
        // A stream that never opened has a log and files too.
        let has_files = replica.is_none_or(|replica| replica.is_durable());
        let asset = replica.map(|replica| Arc::clone(&replica.asset));
        self.close_replica(group, ErrorCode::STREAM_NOT_FOUND);
        if let Some(asset) = asset {
            self.shared.health.forget(&asset.account, &asset.config.name);
        }
        if has_files {
            self.wal.batch.push(group, Record::Removed);
            // An empty server may join a cluster that uses the same group numbers.
            self.wal.lazy += usize::from(!self.shared.config.clustered);
            // With a job running, the files go when it has ended.
            if !self.dying.contains_key(&group) && self.remove_files(group) {
                self.dying.insert(group, None);
            }
        }
    }

    /// Drops a replica and answers its open requests with `error`. Its log and files stay.
    pub(super) fn close_replica(&mut self, group: u64, error: ErrorCode) {
        self.unopened.remove(&group);
        self.reopens.remove(group);
        self.refuse_purges(group, &error.into());
        self.raft.remove_group(GroupId(group));
        self.cancel_snapshots(group);
        self.set_role(group, Role::Abstaining);
        self.drive(group, |stream, outside, effects| stream.close(outside, effects));
        self.run_effects(group);
        self.barrier_passed(group, u64::MAX);
        if let Some(replica) = self.replicas.remove(&group) {
            replica.entry.clear_consumers();
            self.deadlines.remove(&(replica.deadline.unwrap_or_default(), group));
            for subscription in replica.interest.sources.into_values() {
                self.outgoing.unsubscribe(&replica.account.name, subscription);
            }
            for respond in replica.responders.into_values() {
                respond(&mut *self.outgoing, Err(error.into()));
            }
            if replica.checkpoint.is_some() {
                self.dying.insert(group, None);
            }
        }
    }
}
