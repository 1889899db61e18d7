//! Fetches damaged messages from other replicas.

use std::ops::RangeInclusive;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use multiraft::NodeId;

use super::Replica;
use crate::base::host::Lane;
use crate::machines::shard::context::Context;
use crate::peer::frame::{Flow, StreamFrame};
use crate::planning::leadership::DAMAGED_ATTEMPTS;

/// Bytes per repair. Each one rewrites a block.
const REPAIR_BYTES: usize = 4 << 20;

impl Replica {
    pub(super) fn has_data_of(&self, epoch: u32) -> bool {
        self.is_readable() && self.descriptor.epoch == epoch
    }

    /// The other replicas' servers that are online.
    fn online_peers(&self, cx: &Context) -> Vec<NodeId> {
        let view = cx.shared.cluster.load();
        let nodes = self.asset.assignment.replicas.iter().map(|id| id.node());
        nodes.filter(|node| *node != view.node && view.is_online(*node)).collect()
    }

    /// Asks again for a repair that has not arrived, unless a peer is still sending it.
    pub(super) fn retry_repair(&mut self, cx: &mut Context) {
        if !self.online_peers(cx).iter().any(|peer| cx.shared.expects_transfer(*peer, self.group)) {
            self.advance_repair(cx);
        }
    }

    /// Asks the next peer for the next damaged range, or ends the repair.
    pub(super) fn advance_repair(&mut self, cx: &mut Context) {
        if !self.is_readable() {
            return;
        }
        let Some(range) = self.stream.damaged() else {
            self.repair_attempts = 0;
            cx.raft.set_eligible(self.group, true);
            if self.is_replicated() {
                tracing::info!("{self} is repaired");
                cx.shared.health.forget(&self.account.name, &self.entry.name);
                cx.shared.counters.repairs.fetch_add(1, Relaxed);
            }
            return self.begin_checkpoint(cx);
        };
        self.repair_attempts = self.repair_attempts.saturating_add(1);
        let (attempts, peers) = (self.repair_attempts, self.online_peers(cx));
        cx.raft.set_eligible(self.group, attempts > *DAMAGED_ATTEMPTS.end());
        if let Some(peer) = peers.get(attempts as usize % peers.len().max(1)) {
            let (epoch, (first, last)) = (self.descriptor.epoch, range.into_inner());
            cx.send((self.group, *peer), Lane::Bulk, StreamFrame::RepairRequest { epoch, first, last }, b"");
        }
    }

    pub(in crate::machines::shard) fn serve_repair(
        &mut self,
        cx: &mut Context,
        to: NodeId,
        epoch: u32,
        range: RangeInclusive<u64>,
    ) {
        // The receiver asks again, unless this is a repeated request and the answer is already on its way.
        if !self.has_data_of(epoch)
            || cx.shared.is_sending_transfer(to, self.group)
            || !cx.shared.admit(to, Flow::Transfer(self.group), REPAIR_BYTES)
        {
            return;
        }
        match self.stream.read_repair(range, REPAIR_BYTES) {
            Ok(data) => drop(cx.send((self.group, to), Lane::Bulk, StreamFrame::Repair { epoch }, &data)),
            Err(error) => tracing::debug!("{self} cannot serve a repair request: {error}"),
        }
        self.touch(cx);
    }

    pub(in crate::machines::shard) fn apply_repair(&mut self, cx: &mut Context, epoch: u32, data: Bytes) {
        let Some(before) = self.stream.damaged().filter(|_| self.has_data_of(epoch)) else { return };
        if let Err(error) = self.stream.repair(data) {
            tracing::warn!("{self} could not apply a repair: {error}");
        }
        // Without progress, the next maintenance round asks another peer.
        if self.stream.damaged() != Some(before) {
            self.repair_attempts = self.repair_attempts.saturating_sub(1);
            self.advance_repair(cx);
        }
        self.touch(cx);
    }
}
