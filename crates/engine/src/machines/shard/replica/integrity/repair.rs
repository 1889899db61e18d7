//! Fetches damaged messages from other replicas.

use std::ops::RangeInclusive;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use jetstream::effect::Effect;
use jetstream::stream::transfer;
use multiraft::NodeId;

use super::Integrity;
use crate::base::host::Lane;
use crate::machines::shard::context::Context;
use crate::machines::shard::replica::local::Local;
use crate::peer::frame::{Flow, StreamFrame};
use crate::planning::leadership::DAMAGED_ATTEMPTS;

/// Bytes per repair. Each one rewrites a block.
const REPAIR_BYTES: usize = 4 << 20;

impl Integrity {
    /// Asks again for a repair that has not arrived, unless a peer is still sending it.
    pub(crate) fn retry_repair(&mut self, local: &mut Local, cx: &mut Context) {
        if !online_peers(local, cx)
            .iter()
            .any(|peer| cx.shared.transport.expects_transfer(*peer, local.group))
        {
            self.advance_repair(local, cx);
        }
    }

    /// Asks the next peer for the next damaged range, or ends the repair.
    pub(crate) fn advance_repair(&mut self, local: &mut Local, cx: &mut Context) {
        if !local.is_readable() {
            return;
        }
        let Some(range) = local.stream.view().damaged() else {
            self.repair_attempts = 0;
            cx.raft.set_eligible(local.group, true);
            if local.is_replicated() {
                tracing::info!("{local} is repaired");
                cx.shared.health.forget(&local.account.name, &local.entry.name);
                cx.shared.counters.repairs.fetch_add(1, Relaxed);
            }
            local.effects.push(Effect::Checkpoint);
            return local.touch(cx);
        };
        self.repair_attempts = self.repair_attempts.saturating_add(1);
        let (attempts, peers) = (self.repair_attempts, online_peers(local, cx));
        cx.raft.set_eligible(local.group, attempts > *DAMAGED_ATTEMPTS.end());
        if let Some(peer) = peers.get(attempts as usize % peers.len().max(1)) {
            let (epoch, (first, last)) = (local.descriptor.epoch, range.into_inner());
            cx.send((local.group, *peer), Lane::Bulk, StreamFrame::RepairRequest { epoch, first, last }, b"");
        }
    }

    pub(crate) fn apply_repair(&mut self, local: &mut Local, cx: &mut Context, epoch: u32, data: Bytes) {
        let Some(before) = local.stream.view().damaged().filter(|_| local.has_data_of(epoch)) else { return };
        if let Err(error) = transfer::repair(&mut local.stream, data) {
            tracing::warn!("{local} could not apply a repair: {error}");
        }
        // Without progress, the next maintenance round asks another peer.
        if local.stream.view().damaged() != Some(before) {
            self.repair_attempts = self.repair_attempts.saturating_sub(1);
            self.advance_repair(local, cx);
        }
        local.touch(cx);
    }
}

pub(in crate::machines::shard) fn serve_repair(
    local: &mut Local,
    cx: &mut Context,
    to: NodeId,
    epoch: u32,
    range: RangeInclusive<u64>,
) {
    // The receiver asks again, unless this is a repeated request and the answer is already on its way.
    if !local.has_data_of(epoch)
        || cx.shared.transport.is_sending_transfer(to, local.group)
        || !cx.shared.transport.admit(to, Flow::Transfer(local.group), REPAIR_BYTES)
    {
        return;
    }
    match transfer::read_repair(&mut local.stream, range, REPAIR_BYTES) {
        Ok(data) => drop(cx.send((local.group, to), Lane::Bulk, StreamFrame::Repair { epoch }, &data)),
        Err(error) => tracing::debug!("{local} cannot serve a repair request: {error}"),
    }
    local.touch(cx);
}

/// The other replicas' servers that are online.
fn online_peers(local: &Local, cx: &Context) -> Vec<NodeId> {
    let view = cx.shared.cluster.load();
    let nodes = local.asset.assignment.replicas.iter().map(|id| id.node());
    nodes.filter(|node| *node != view.node && view.is_online(*node)).collect()
}
