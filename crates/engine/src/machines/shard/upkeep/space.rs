//! Frees space in the WAL and on the volume.

use std::sync::atomic::Ordering::Relaxed;

use crate::base::health::Progress;
use crate::base::wal_batch::Record;
use crate::machines::shard::context::Phase;
use crate::machines::shard::replicas::Replicas;
use jetstream::stream::Setting;

/// No compaction starts while the shard has this many jobs, because each needs space for a copy.
const COMPACTION_JOBS_MAX: usize = 2;

/// If the volume is short of space, checkpoints the streams that can free the most.
pub(crate) fn compact(replicas: &mut Replicas) {
    let usage = &replicas.cx.shared.usage;
    if !usage.is_disk_low.load(Relaxed) || replicas.cx.phase != Phase::Running {
        return;
    }
    let is_urgent = usage.is_disk_full.load(Relaxed);
    for _ in replicas.cx.jobs..COMPACTION_JOBS_MAX {
        let idle = replicas.iter().filter(|replica| {
            !replica.checkpoints.is_running()
                && replica.local.failure().is_none()
                && replica.local.is_readable()
                && !replica.local.stream.is_applying()
        });
        let gains = idle.map(|replica| {
            let store = replica.local.stream.store();
            ((store.has_garbage(), store.reclaimable_bytes(is_urgent)), replica.local.group)
        });
        let Some((_, group)) = gains.max().filter(|(gain, _)| *gain > (false, 0)) else { return };
        replicas.with(group, |replica, cx| {
            replica.local.stream.set(Setting::Compacts { is_urgent });
            replica.begin_checkpoint(cx);
        });
    }
}

/// Gets one replica's entries out of the WAL's oldest segment. The WAL asks again if that takes too long.
///
/// Starting a checkpoint takes a write, which can wait for the file system's journal while other checkpoints sync. With
/// one per turn, clients do not wait for the sum of those writes.
pub(crate) fn reclaim_next(replicas: &mut Replicas) {
    let Some(group) = replicas.cx.agenda.reclaims.pop_first() else { return };
    if replicas.cx.reopens.contains(group) || replicas.opening.contains_key(&group) {
        // Setting entries aside needs a new file, which is what the stream could not get.
        return replicas.cx.wal.push(group, Record::Relocate);
    }
    let reclaimed = replicas.with(group, |replica, cx| {
        replica
            .checkpoints
            .reclaim(&mut replica.local, cx)
            .unwrap_or_else(|failure| replica.fail(cx, &failure));
    });
    let cx = &mut replicas.cx;
    // During recovery it may still be opened.
    if reclaimed.is_none() && cx.shared.health.progress() == Progress::Done {
        let may_open = cx.shared.config.clustered && !replicas.unopened.contains_key(&group);
        cx.wal.push(group, if may_open { Record::Relocate } else { Record::SetAside });
    }
}
