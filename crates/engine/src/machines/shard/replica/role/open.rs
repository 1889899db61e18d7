//! Opens a replica from its files and its log, and closes it.

use api::error::jetstream::ErrorCode;
use api::jetstream::stream::PersistMode;
use jetstream::Stream;
use jetstream::stream::{Branch, OpenError, Setting, recovery};
use multiraft::{HardState, Position};
use store::disk::Failure;
use store::stream::{CHECKPOINT, Damage, Error as StoreError};

use crate::base::health::Fault;
use crate::catalogue::ReplicaId;
use crate::machines::shard::context::Context;
use crate::machines::shard::replica::Replica;
use crate::machines::shard::replica::local::condition::StoreCondition;
use crate::machines::shard::replica::local::stage::Stage;
use crate::machines::shard::replica::local::{Local, Replication};
use crate::machines::shard::replica::recovery::{AfterSave, Event, apply_after_hole, apply_entries};
use crate::machines::shard::replica::reports::lost_updates::restore_lost_updates;
use crate::runtime::input::Assign;
use crate::storage::raft_log::{GroupLog, Tail};
use crate::storage::stream_files::Loaded;

/// What opening found out, for [`Replica::start`].
pub(crate) struct Findings {
    /// The replica may continue under the id in its descriptor.
    is_usable: bool,
    damage: Vec<Damage>,
    /// The files from before the opening, if their deletion may have begun.
    old_files: Option<Vec<String>>,
}

impl Findings {
    /// Whether the files belong to a current replica, so that nothing should be missing.
    fn is_current_copy(&self) -> bool {
        self.is_usable && self.old_files.is_none()
    }
}

/// Why there is no replica.
pub(crate) struct Unopened {
    pub(crate) error: OpenError,
    pub(crate) is_only_copy: bool,
    pub(crate) retry: Option<Retry>,
}

/// When to try again after an error that says nothing about the stream's files.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Retry {
    /// Disk space or file descriptors ran out.
    Soon,
    /// The disk has refused a write. It would refuse a new copy too.
    WithBackoff,
}

impl Replica {
    /// Makes the replica of a loaded stream. If its peers can replace files that could not be read, a
    /// placeholder takes their place.
    pub(crate) fn open(
        cx: &mut Context,
        assign: &Assign,
        loaded: Loaded,
    ) -> Result<(Box<Self>, Findings), Unopened> {
        let Loaded { stream: opened, descriptor, is_usable, is_alone, old_files } = loaded;
        let asset = &assign.asset;
        let (mut stream, damage, condition) = match opened {
            Ok((stream, damage)) => (stream, damage, StoreCondition::Intact),
            Err(error) => {
                let failure = Failure::of(&error);
                let is_only_copy = is_alone || asset.assignment.replicas.len() == 1;
                let retry = if failure.is_shortage {
                    Some(Retry::Soon)
                } else {
                    is_write_error(&error).then_some(Retry::WithBackoff)
                };
                cx.report(asset, Fault::Lost(failure));
                let placeholder = if is_only_copy || retry.is_some() {
                    Err(error)
                } else {
                    cx.shared.storage.placeholder(asset)
                };
                let stream = placeholder.map_err(|error| Unopened { error, is_only_copy, retry })?;
                (stream, Vec::new(), StoreCondition::Missing)
            }
        };
        stream.set(Setting::InitialVersion(asset.config_version));
        let replication = if is_alone { Replication::Alone } else { Replication::Quorum };
        let replica =
            Box::new(Self::new(Local::new(stream, descriptor, assign, condition, replication), assign));
        Ok((replica, Findings { is_usable, damage, old_files }))
    }

    /// Joins the Raft group with the entries that the checkpoint does not cover.
    pub(crate) fn start(&mut self, cx: &mut Context, log: &GroupLog, findings: Findings) {
        if self.local.asset.config.persist_mode == PersistMode::Async {
            tracing::warn!("{self} has persist_mode async: a crash can lose acknowledged messages");
        }
        self.local.list_consumers();
        self.local.call(cx, |stream, outside, _| stream.settle(outside));
        report_found_damage(&self.local, cx, &findings);
        if self.local.is_replicated() {
            self.start_replicated(cx, log, &findings);
        } else {
            self.start_alone(cx, log);
            restore_lost_updates(&self.local, cx);
        }
        self.reconcile(cx);
    }

    /// Starts the only copy of a stream, salvaging what it can.
    fn start_alone(&mut self, cx: &mut Context, log: &GroupLog) {
        let tail = log.tail(self.local.stream.applied(), self.local.stream.view().newest_checkpoint().into());
        self.local.enter(Stage::Starting);
        self.local.stream.cover(tail.base.index);
        if log.end().index == 0 && tail.base.index == 0 && self.local.stream.view().is_bare() {
            self.local.replication = Replication::New;
        }
        if self.local.is_durable()
            && log.descriptor.is_none()
            && self.local.descriptor.replica != ReplicaId::STANDALONE
        {
            cx.wal.push(self.local.group, self.local.descriptor.record());
            cx.wal.lazy += 1;
        }
        let is_purged = cx.reopens.has_purge(self.local.group);
        let must_branch = self.local.is_durable() && (log.is_suspect || tail.hole.is_some());
        let is_changed = is_purged || must_branch || self.local.stream.view().has_returned_messages();
        if tail.hole.is_none() && !is_changed {
            return self.join_alone(cx, tail, log.hard_state);
        }
        // The log continues after everything that it ever held, because the WAL refuses a reused index.
        let last = std::cmp::max_by_key(log.end(), tail.base, |position| position.index);
        // A change takes an index of its own, so that each index names one state.
        let end =
            Position { index: last.index + u64::from(is_changed), term: last.term.max(is_changed.into()) };
        report_hole(&self.local, cx, tail.hole);
        if is_purged {
            recovery::discard_messages(&mut self.local.stream);
        }
        apply_entries(&mut self.local, cx, &tail.entries, end);
        if let Some(hole) = tail.hole {
            apply_after_hole(&mut self.local, cx, &log.after_hole(hole).entries);
        }
        self.local.call(cx, recovery::redeliver_returned);
        if must_branch {
            begin_history(&mut self.local, cx);
        }
        let purged = if is_purged { self.local.call(cx, recovery::purge_discarded) } else { Ok(0) };
        let purged = match purged {
            Ok(purged) => purged,
            Err(error) => return self.fail(cx, &Failure::of(&error)),
        };
        let purges = cx.reopens.take_purges(self.local.group).into_iter();
        let purges = purges.map(|respond| self.clients.register(respond)).collect();
        self.save(cx, end, AfterSave::Start { hard_state: log.hard_state, purges, purged });
    }

    /// Starts the group of the only copy, whose files are at the base of `tail`.
    pub(crate) fn join_alone(&mut self, cx: &mut Context, tail: Tail, hard_state: HardState) {
        self.checkpoints.continue_after(&mut self.local, tail.base);
        let start = tail.start(&self.local.descriptor, hard_state);
        // The WAL may end before the checkpoint, and has to know where the log continues.
        self.checkpoints.release(&self.local, cx, u64::MAX);
        self.join_group(cx, start, Stage::Starting);
        if !self.local.descriptor.is_alone() {
            self.membership_changed(cx);
        }
    }

    /// Starts a replica that has peers. What is missing comes from the leader, if the group still has one.
    fn start_replicated(&mut self, cx: &mut Context, log: &GroupLog, findings: &Findings) {
        let tail = log.tail(self.local.stream.applied(), self.local.stream.view().newest_checkpoint().into());
        let is_installing = self.local.descriptor.is_installing || self.local.stream.view().is_installing();
        self.checkpoints.continue_after(&mut self.local, tail.base);
        if self.local.stream.view().needs_rebuild() || !is_installing && tail.base.index < log.released.index
        {
            self.require_wipe();
        }
        let rest = tail.hole.filter(|_| !is_installing).map(|hole| Box::new(log.after_hole(hole)));
        if let Some(rest) = rest.filter(|rest| !rest.entries.is_empty()) {
            self.recover(cx, Event::HoleFound(rest));
        }
        let descriptor = &self.local.descriptor;
        let needs_snapshot = is_installing || self.local.condition.needs_wipe();
        let needed_after =
            if needs_snapshot { log.base_for_snapshot(tail.base.index) } else { tail.base.index };
        let lacks_payloads = log.has_stub_after(needed_after);
        if lacks_payloads && !needs_snapshot && findings.is_current_copy() {
            let reason = format!("payloads of WAL entries after index {needed_after} cannot be read");
            cx.report(&self.local.asset, Fault::Damaged(Damage::somewhere(reason)));
        }
        let has_lost_entries =
            log.has_hole() || lacks_payloads || !is_installing && tail.base.index > log.end().index;
        if !findings.is_usable || descriptor.has_joined() && has_lost_entries {
            report_hole(
                &self.local,
                cx,
                tail.hole.filter(|_| self.local.asset.assignment.replicas.len() == 1),
            );
            self.recover(cx, Event::Left(tail.entries));
            self.retire(cx);
        } else if !descriptor.has_joined() {
            let start = descriptor.start_at(Position::default(), log.hard_state);
            self.recover(cx, Event::Left(tail.entries));
            self.join_group(cx, start, Stage::Installing);
        } else if needs_snapshot {
            let start = log.tail(needed_after, 0).start(descriptor, log.hard_state);
            self.join_group(cx, start, Stage::Installing);
        } else {
            let is_first = log.descriptor.is_none();
            let campaigns =
                is_first && self.local.asset.assignment.founders.first() == Some(&descriptor.replica);
            if is_first && self.local.is_durable() {
                cx.wal.push(self.local.group, descriptor.record());
            }
            self.local.stream.cover(tail.base.index);
            let start = tail.start(descriptor, log.hard_state);
            self.join_group(cx, start, Stage::Following);
            if campaigns {
                cx.raft.campaign(self.local.group);
            }
        }
    }

    /// Ends the stream's consumers and sources because it is deleted. The replica still has to be closed.
    pub(crate) fn delete(&mut self, cx: &mut Context) {
        self.local.drive(cx, Stream::delete);
        self.subscriber(cx).update(cx);
        self.run_effects(cx);
        self.barrier_passed(cx, u64::MAX);
    }

    /// Leaves the group, unsubscribes, and answers open requests with `error`. The log and the files stay.
    pub(crate) fn close(&mut self, cx: &mut Context, error: ErrorCode) {
        cx.raft.remove_group(self.local.group);
        cx.cancel_snapshots(self.local.group);
        self.local.stream.abandon_apply();
        self.set_stage(cx, Stage::Abstaining);
        self.local.drive(cx, Stream::close);
        self.run_effects(cx);
        self.local.entry.clear_consumers();
        self.local.set_deadline(cx, None);
        self.clients.unsubscribe(&self.local, cx);
        self.clients.refuse_taken(cx, &error.into());
    }
}

fn is_write_error(error: &OpenError) -> bool {
    matches!(error, OpenError::Store(StoreError::Disk(cause)) if cause.is_write())
}

/// The lost entries may have had the stream's last messages, whose sequences will now name others.
fn begin_history(local: &mut Local, cx: &mut Context) {
    let assignment = &local.asset.assignment;
    let branch = Branch {
        epoch: assignment.epoch,
        began: cx.shared.now().wall.0,
        emptied: assignment.initially_emptied(local.asset.config.storage),
        rivals: Vec::new(),
    };
    local.call(cx, |stream, outside, effects| {
        jetstream::stream::begin_history(stream, outside, effects, &branch)
    });
}

fn report_hole(local: &Local, cx: &mut Context, hole: Option<u64>) {
    if let Some(first) = hole {
        let damage = Damage::somewhere(format!("WAL entries from index {first} are missing"));
        cx.report(&local.asset, Fault::Damaged(damage));
    }
}

/// An interrupted deletion or install explains a missing file, and any damage if the checkpoint is missing. Other damage is
/// reported.
fn report_found_damage(local: &Local, cx: &mut Context, findings: &Findings) {
    let old_files = findings.old_files.as_deref();
    let is_deleted =
        |file: &str| !file.is_empty() && old_files.is_some_and(|files| files.iter().all(|own| own != file));
    for damage in &findings.damage {
        if !is_deleted(&damage.file) && !is_deleted(CHECKPOINT) {
            cx.report(&local.asset, Fault::Damaged(damage.clone()));
        } else {
            tracing::info!("{local} has an incomplete old copy: {damage}");
        }
    }
}
