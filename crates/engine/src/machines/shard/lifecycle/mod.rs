//! Opens and reopens replicas as the catalogue says, and takes the results of their jobs.

pub(super) mod departures;
pub(super) mod moves;
pub(super) mod spreading;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering::Relaxed;

use api::error::jetstream::ErrorCode;
use api::jetstream::stream::Storage;
use multiraft::GroupId;
use store::disk::Failure;
use store::stream::{CheckpointDone, Error as StoreError};

use super::context::addressee::Addressee;
use super::context::reopens::Obstacles;
use super::context::{Context, Phase};
use super::replica::{EarlyInput, Replica, Retry, Stage, Unopened};
use super::replicas::{Opening, Reopening, Replicas};
use super::snapshots::catch_up;
use super::upkeep::space;
use crate::base::wal_batch::Record;
use crate::runtime::advisory;
use crate::runtime::input::{Assign, ControlInput, JobResult, StreamInput};
use crate::runtime::shared::Shared;
use crate::storage::evidence::{Doubt, Evidence};
use crate::storage::raft_log::GroupLog;
use crate::storage::stream_files::Loaded;

pub(super) fn assign(replicas: &mut Replicas, assign: Box<Assign>) {
    let group = assign.asset.group;
    if let Some(leaving) = replicas.leaving.get_mut(&group) {
        leaving.successor = Some(assign);
        return;
    }
    replicas.cx.reopens.update(&assign);
    if let Some(successor) = replicas.dying.get_mut(&group) {
        *successor = Some(assign);
    } else if replicas.get(group).is_some() {
        replicas.with(group, |replica, cx| replica.reassign(cx, *assign));
    } else if !replicas.unopened.contains_key(&group) {
        open(replicas, assign, None);
    }
}

/// Opening existing files reads and syncs them, so it runs off the shard.
fn open(replicas: &mut Replicas, mut assign: Box<Assign>, reopening: Option<Reopening>) {
    let (cx, group) = (&mut replicas.cx, assign.asset.group);
    let load = |shared: &Shared, assign: &mut Assign| {
        catch_unwind(AssertUnwindSafe(|| assign.load(&shared.storage, shared.cluster.load().node)))
    };
    // During recovery, file streams skip the check for files, which would block the shard on the disk.
    let is_found = assign.is_recovering && assign.asset.config.storage == Storage::File;
    if !is_found && !cx.shared.storage.may_have_files(&assign.asset) {
        let loaded = load(&cx.shared, &mut assign);
        return finish_opening(replicas, *assign, loaded, reopening, &mut None);
    }
    let (stream, early) = (Addressee::of(&assign.asset), EarlyInput::begin(cx, &assign));
    let job = cx.job(group, move |shared| {
        let loaded = load(shared, &mut assign);
        JobResult::Opening(assign, loaded)
    });
    cx.shared.host.spawn_opening(job);
    replicas.opening.insert(group, Opening { stream, held: Vec::new(), reopening, early });
}

/// A replica that opens takes the `early`.
fn finish_opening(
    replicas: &mut Replicas,
    assign: Assign,
    loaded: std::thread::Result<Box<Loaded>>,
    reopening: Option<Reopening>,
    early: &mut Option<Box<EarlyInput>>,
) {
    let (cx, group) = (&mut replicas.cx, assign.asset.group);
    if reopening.is_some() {
        cx.shared.health.forget_failures(&assign.account.name, &assign.entry.name);
    }
    match loaded.and_then(|loaded| catch_unwind(AssertUnwindSafe(|| Replica::open(cx, &assign, *loaded)))) {
        Ok(Ok((mut replica, findings))) => {
            early.take().into_iter().for_each(|early| replica.clients.adopt(cx, early));
            replicas.insert(replica);
            replicas.with(group, |replica, cx| replica.start(cx, &assign.log, findings));
        }
        Ok(Err(Unopened { error, is_only_copy, retry })) => {
            replicas.mark_unopened(&assign, is_only_copy, ErrorCode::STREAM_OFFLINE_REASON.because(error));
            let Context { reopens, now, .. } = &mut replicas.cx;
            match retry {
                Some(Retry::Soon) => reopens.add(assign, now.monotonic),
                Some(Retry::WithBackoff) => reopens.add_with_backoff(assign, now.monotonic),
                None => {}
            }
        }
        Err(panic) => {
            let is_only_copy = assign.asset.assignment.replicas.len() == 1;
            replicas.quarantine(assign, is_only_copy, &*panic);
        }
    }
    if replicas.cx.reopens.has_purge(group) {
        // The replica would have taken them if it could carry them out.
        let failure = replicas.get(group).and_then(|replica| replica.local.failure());
        let error = failure.map(|reason| ErrorCode::STREAM_OFFLINE_REASON.because(reason));
        let error = error.unwrap_or_else(|| replicas.absence_error(group));
        replicas.cx.reopens.refuse_purges(&mut *replicas.cx.outgoing, group, &error);
    }
    if reopening.is_some_and(|reopening| reopening.prefers_snapshot) {
        replicas.with(group, |replica, cx| {
            if replica.local.stage() == Stage::Following {
                replica.await_snapshot(cx);
                cx.reopens.ask_for_snapshot(group, cx.now.monotonic);
            }
        });
    }
    departures::advance(replicas, group);
}

/// Takes the result of a group's job. Returns the input that has waited for it.
pub(super) fn job_done(replicas: &mut Replicas, group: GroupId, result: JobResult) -> Vec<StreamInput> {
    replicas.cx.jobs -= 1;
    if replicas.abandoned_jobs.remove(&group) {
        return Vec::new();
    }
    let dying = replicas.dying.remove(&group);
    match (result, dying.is_some()) {
        (JobResult::Opening(assign, loaded), _) => {
            let opening = replicas.opening.remove(&group).map(|own| (own.held, own.reopening, own.early));
            let (mut held, reopening, mut early) = opening.unwrap_or_default();
            if replicas.cx.phase == Phase::Running {
                finish_opening(replicas, *assign, loaded, reopening, &mut early);
            } else {
                // A stopping shard drops its input, and the next start opens the stream.
                held.clear();
            }
            early.into_iter().for_each(|early| early.discard(&mut replicas.cx));
            return held;
        }
        (JobResult::Checkpoint(result), false) => checkpoint_done(replicas, group, result),
        (JobResult::Checkpoint(_), true) => {}
        (JobResult::Discard(evidence, mut result), is_closed) => {
            if let Ok(Some(copy)) = result.as_mut().map(Option::take) {
                if !is_closed && matches!(evidence, Evidence::Lacking(_, Doubt::Unreplaced)) {
                    replicas.with(group, |replica, cx| replica.await_replacement(cx, &copy.id));
                }
                advisory::set_aside(&replicas.cx.shared, &mut *replicas.cx.outgoing, copy);
            }
            if !is_closed {
                replicas.with(group, |replica, cx| replica.discard_done(cx, result));
            } else if result.is_ok() && !evidence.allows_deletion() {
                departures::finish_setting_aside(&mut replicas.cx, group);
            }
        }
    }
    departures::advance(replicas, group);
    Vec::from_iter(dying.flatten().map(|assign| ControlInput::Assign(assign).into()))
}

fn checkpoint_done(replicas: &mut Replicas, group: GroupId, result: Result<CheckpointDone, StoreError>) {
    let Some(Some(finished)) = replicas.with(group, |replica, cx| replica.checkpoint_done(cx, result)) else {
        return;
    };
    // A compaction that achieved nothing is repeated only at the next check of the volume.
    if finished.has_garbage {
        space::compact(replicas);
    }
    replicas.with(group, |replica, cx| replica.continue_after_checkpoint(cx, finished));
    catch_up::advance(replicas, group);
}

/// Requests the logs of the streams that wait to be reopened, if it is time.
pub(super) fn advance_reopens(replicas: &mut Replicas) {
    let now = replicas.cx.now.monotonic;
    let Some(overdue) = replicas.cx.reopens.begin_round(now) else { return };
    for group in overdue {
        replicas.with(group, stop_asking_for_snapshot);
    }
    let is_disk_full = replicas.cx.shared.usage.is_disk_full.load(Relaxed);
    for group in replicas.cx.reopens.groups() {
        let has_job = replicas.get(group).is_some_and(|replica| replica.checkpoints.is_running())
            || replicas.abandoned_jobs.contains(&group);
        if replicas.cx.reopens.request_log(group, Obstacles { has_job, is_disk_full }, now) {
            replicas.cx.wal.push_synced(group, Record::Reload);
        }
    }
}

/// A replica that waits for a snapshot cannot lead, so a group in which all wait would never recover.
fn stop_asking_for_snapshot(replica: &mut Replica, cx: &mut Context) {
    if replica.local.stage() == Stage::Installing && !replica.local.descriptor.is_installing {
        let reason = "the disk was full and no leader offered a snapshot; the log is replayed instead".into();
        cx.reopens.note_unanswered(replica.local.group);
        replica.fail(cx, &Failure { reason, is_full: false, is_shortage: true, is_io: false });
    }
}

/// Opens a stream again, with the log that the WAL has read back.
pub(super) fn reopen(replicas: &mut Replicas, group: GroupId, mut log: GroupLog) {
    let cx = &mut replicas.cx;
    let Some(waiting) = cx.reopens.take_requested(group) else { return };
    let (account, name) = (&waiting.account.name, &waiting.entry.name);
    tracing::info!("JetStream stream '{account} > {name}' is being reopened");
    let prefers_snapshot = cx.shared.usage.is_disk_full.load(Relaxed) && !cx.reopens.was_unanswered(group);
    replicas.close(group, ErrorCode::CLUSTER_NOT_AVAIL);
    // The WAL has nothing of a memory stream.
    log.descriptor = log.descriptor.or_else(|| waiting.log.descriptor.clone());
    let is_replayed = log.is_whole() && (waiting.is_replayed || log.end().index > 0);
    let assign = Box::new(Assign { log, is_replayed, ..waiting });
    match replicas.dying.get_mut(&group) {
        Some(successor) => *successor = Some(assign),
        None => open(replicas, assign, Some(Reopening { prefers_snapshot })),
    }
}
