//! Takes replicas off this server, with their logs and files.

use api::error::jetstream::ErrorCode;
use multiraft::GroupId;

use crate::base::wal_batch::Record;
use crate::machines::shard::context::Context;
use crate::machines::shard::replica::Replica;
use crate::machines::shard::replicas::{Leaving, Replicas};
use crate::runtime::input::Departure;
use crate::storage::evidence::Evidence;

pub(crate) fn begin(replicas: &mut Replicas, group: GroupId, departure: Departure) {
    let replica = replicas.get(group);
    let evidence = match departure {
        Departure::Judged(evidence) => evidence,
        Departure::Moved { asset, has_forked } => {
            let contents = replica.map(|own| own.contents(&replicas.cx)).unwrap_or_default();
            Evidence::after_move(&asset, replica.map(|own| &own.local.descriptor), contents, has_forked)
        }
    };
    // A stream that never opened has a log and files too.
    let has_files = replica.is_none_or(|replica| replica.local.is_durable());
    replicas.dying.entry(group).and_modify(|successor| *successor = None);
    if evidence.allows_deletion() || !has_files {
        close(replicas, group, &evidence);
    }
    if !has_files {
        return;
    }
    if evidence.allows_deletion() {
        let cx = &mut replicas.cx;
        cx.wal.push(group, Record::Removed);
        // An empty server may join a cluster that uses the same group numbers.
        cx.wal.lazy += usize::from(!cx.shared.config.clustered);
    }
    replicas.leaving.insert(group, Leaving { evidence, successor: None });
    advance(replicas, group);
}

/// Discards the files of a leaving replica once no job uses them. Files that are set aside have to cover the whole log.
pub(crate) fn advance(replicas: &mut Replicas, group: GroupId) {
    let is_ready = replicas.leaving.contains_key(&group)
        && replicas.with(group, Replica::prepare_departure).unwrap_or(true)
        && !replicas.cx.reopens.contains(group)
        && !replicas.dying.contains_key(&group);
    let Some(Leaving { evidence, successor }) = is_ready.then(|| replicas.leaving.remove(&group)).flatten()
    else {
        return;
    };
    close(replicas, group, &evidence);
    if successor.is_none() && replicas.cx.is_discard_brief(group, &evidence) {
        // The error is logged, and the next start tries again.
        let _ = replicas.cx.discard(group, &evidence);
    } else {
        replicas.cx.spawn_discard(group, evidence);
        replicas.dying.insert(group, successor);
    }
}

/// Drops the log of a replica whose files have been set aside, and then tells the meta machine.
pub(crate) fn finish_setting_aside(cx: &mut Context, group: GroupId) {
    cx.wal.push_synced(group, Record::Removed);
    cx.wal.batch.receipt.set_aside.push(group);
}

fn close(replicas: &mut Replicas, group: GroupId, evidence: &Evidence) {
    let asset =
        replicas.get(group).map(|own| &own.local.asset).or_else(|| replicas.cx.reopens.asset(group)).cloned();
    if evidence.is_stream_deleted() {
        replicas.with(group, Replica::delete);
    }
    let error = ErrorCode::STREAM_NOT_FOUND;
    replicas.cx.reopens.refuse_purges(&mut *replicas.cx.outgoing, group, &error.into());
    replicas.close(group, error);
    if let Some(asset) = asset {
        replicas.cx.shared.health.forget(&asset.account, &asset.config.name);
    }
}
