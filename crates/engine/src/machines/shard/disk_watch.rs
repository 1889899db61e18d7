//! Hands over the file streams of a server whose disk is full, or much slower than those of their followers.

use std::sync::atomic::Ordering::Relaxed;

use multiraft::PeerId;

use super::context::Context;
use super::replica::{Replica, Stage};
use super::replicas::Replicas;
use crate::base::disk_state::{DiskState, DiskTrouble};
use crate::peer::cluster::Succession;

const HANDOVERS_PER_ROUND: usize = 256;

#[derive(Default)]
pub(super) struct DiskWatch {
    trouble: DiskTrouble,
}

impl DiskWatch {
    pub(super) fn run(&mut self, replicas: &mut Replicas) {
        let disk = replicas.cx.shared.disk_state();
        if !self.trouble.lasts(disk, replicas.cx.shared.wal.syncs.load(Relaxed)) {
            return;
        }
        let mut count = 0;
        let is_candidate = |replica: &Replica| {
            replica.is_durable() && replica.is_replicated() && replica.stage() == Stage::Leading
        };
        replicas.for_each(is_candidate, |replica, cx| {
            count += usize::from(count < HANDOVERS_PER_ROUND && hand_over(replica, cx, disk));
        });
        if count > 0 {
            let reason = if disk.is_full {
                "full or cannot open files"
            } else {
                "much slower than those of its peers"
            };
            tracing::warn!(
                "JetStream is handing over {count} streams, because this server's disk is {reason}"
            );
        }
    }
}

/// Starts a handover if a quorum has much better disks. With fewer, every commit would still need a bad one.
fn hand_over(replica: &mut Replica, cx: &mut Context, own: DiskState) -> bool {
    let view = cx.shared.cluster.load();
    let is_better = |peer: PeerId| view.has_much_better_disk(peer.node(), own);
    let has_quorum = cx.raft.membership(replica.group).is_some_and(|members| members.has_quorum(is_better));
    let successor =
        replica.successor(cx, Succession::Balanced).ok().filter(|to| has_quorum && is_better(to.peer()));
    successor.inspect(|to| replica.begin_handover(cx, *to)).is_some()
}
