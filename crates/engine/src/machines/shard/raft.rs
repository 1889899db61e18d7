//! Carries out Raft's output: passes it to the replicas, the WAL and the other servers.

use multiraft::{Entry, GroupId, Output, PeerId, Position};

use super::context::Context;
use super::replica::Replica;
use super::replicas::Replicas;
use crate::storage::raft_log::Persist;

/// Handles all of Raft's output. Returns false if there was none.
pub(super) fn drain(replicas: &mut Replicas) -> bool {
    let mut has_worked = false;
    while let Some(output) = replicas.cx.raft.poll() {
        has_worked = true;
        if let Output::Send { node, bytes } = &output {
            let cx = &mut replicas.cx;
            cx.shared.transport.send_raft(&mut *cx.outgoing, *node, bytes);
        } else if let Some(group) = output.group() {
            replicas.with(group, |replica, cx| handle(replica, cx, output));
        }
    }
    has_worked
}

fn handle(replica: &mut Replica, cx: &mut Context, output: Output) {
    match output {
        Output::Persist { ticket, entries, hard_state, reset, membership, .. } => {
            let persist = Persist { hard_state, reset, entries, membership };
            let result =
                replica.log.persist(&mut replica.local, &mut replica.checkpoints, cx, ticket, persist);
            result.unwrap_or_else(|failure| replica.fail(cx, &failure));
        }
        Output::Committed { entries, through, term, .. } => {
            entries.iter().for_each(|entry| replica.local.count_work(entry.payload.len()));
            replica.apply(cx, &entries, Position { index: through, term });
        }
        Output::Role { role, .. } => replica.role_changed(cx, role),
        Output::Membership { .. } => replica.membership_changed(cx),
        Output::ReadReady { token, .. } => replica.barrier_passed(cx, token),
        Output::NeedEntries { group, first, last, bytes_max } => {
            if let Some(entries) =
                replica.log.read_entries(&replica.local, cx, first..last + 1, bytes_max as usize)
            {
                supply(cx, group, first, entries);
            }
        }
        Output::NeedSnapshot { from, .. } => replica.snapshot_needed(cx, from.node()),
        Output::Forgot { peer, .. } if peer == replica.local.descriptor.replica.peer() => replica.retire(cx),
        // Another replica that has lost entries finds out too, and reports it.
        Output::Forgot { .. } | Output::Send { .. } => {}
    }
}

/// Gives Raft the entries that it has asked for, or none if they are gone.
pub(super) fn supply(cx: &mut Context, group: GroupId, first: u64, entries: Vec<Entry>) {
    if entries.is_empty()
        && let Some(status) = cx.raft.status(group)
    {
        // The follower gets a snapshot instead.
        cx.raft.compact(group, first.min(status.applied));
    }
    cx.raft.supply_entries(group, first, entries);
}

/// Keeps groups that cannot commit from using up the shard's budget for uncommitted bytes.
pub(super) fn update_blocked(replicas: &mut Replicas) {
    let mut groups = std::mem::take(&mut replicas.cx.blocked);
    if replicas.cx.admission.is_contended() {
        groups.extend(replicas.select(|replica| replica.log.uncommitted_bytes() > 0));
    }
    for group in groups {
        if lacks_appending_quorum(&replicas.cx, group) {
            replicas.cx.blocked.insert(group);
        }
        replicas.with(group, |replica, cx| replica.log.count_uncommitted(&replica.local, cx));
    }
}

/// A follower that installs a snapshot keeps its leader in office, but appends nothing.
fn lacks_appending_quorum(cx: &Context, group: GroupId) -> bool {
    let (view, progress) = (cx.shared.cluster.load(), cx.raft.progress(group));
    let appends = |peer: PeerId| {
        view.is_online(peer.node()) && progress.iter().any(|own| own.peer == peer && !own.needs_snapshot)
    };
    !progress.is_empty() && cx.raft.membership(group).is_some_and(|members| !members.has_quorum(appends))
}
