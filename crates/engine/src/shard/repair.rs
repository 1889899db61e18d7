//! Finds damaged messages by a background scrub, and fetches them from other replicas.

use std::ops::RangeInclusive;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use multiraft::GroupId;

use super::Shard;
use super::replica::Replica;
use crate::catalogue::Node;
use crate::frame::{Body, StreamFrame};
use crate::host::Lane;

/// Bytes per repair. Each one rewrites a block.
const REPAIR_BYTES: usize = 4 << 20;
/// During these attempts, a damaged leader hands over. Before them a repair is quicker. After them all
/// replicas may be damaged, and one has to lead.
const HAND_OVER_ATTEMPTS: RangeInclusive<u32> = 3..=10;
/// What a shard scrubs per maintenance round.
const SCRUB_BYTES: u64 = 2 << 20;
const SCRUB_STREAMS: usize = 16;
/// Maintenance rounds between two passes.
const SCRUB_PAUSE_ROUNDS: u32 = 3600;

/// The progress of the scrub.
#[derive(Default)]
pub(super) struct Scrub {
    /// The groups left in this pass. The last one is being read.
    remaining: Vec<u64>,
    /// Groups that could not be read in their turn. They are read as soon as they can be.
    skipped: Vec<u64>,
    cursor: u64,
    pause_rounds: u32,
}

fn has_data_of(replica: &Replica, epoch: u32) -> bool {
    replica.is_readable() && replica.descriptor.epoch == epoch
}

impl Shard {
    /// The other replicas' servers that are online.
    fn online_peers(&self, group: u64) -> Vec<Node> {
        let view = self.shared.cluster.load();
        let ids =
            self.replicas.get(&group).into_iter().flat_map(|replica| &replica.asset.assignment.replicas);
        ids.map(|id| id.node()).filter(|node| *node != view.node && view.is_online(*node)).collect()
    }

    /// Asks the next peer for the next damaged range, or ends the repair.
    pub(super) fn advance_repair(&mut self, group: u64) {
        let peers = self.online_peers(group);
        let Some(replica) = self.replicas.get_mut(&group).filter(|replica| replica.is_readable()) else {
            return;
        };
        let Some(range) = replica.stream.damaged() else {
            replica.repair_attempts = 0;
            self.raft.set_eligible(GroupId(group), true);
            if replica.is_replicated {
                tracing::info!("{replica} is repaired");
                self.shared.health.forget(&replica.account.name, &replica.entry.name);
                self.shared.counters.repairs.fetch_add(1, Relaxed);
            }
            return self.begin_checkpoint(group);
        };
        replica.repair_attempts = replica.repair_attempts.saturating_add(1);
        let attempts = replica.repair_attempts;
        self.raft.set_eligible(GroupId(group), attempts > *HAND_OVER_ATTEMPTS.end());
        if let Some(peer) = peers.get(attempts as usize % peers.len().max(1)) {
            let (epoch, (first, last)) = (replica.descriptor.epoch, range.into_inner());
            let frame = Body::Stream(group, StreamFrame::RepairRequest { epoch, first, last });
            self.shared.send(&mut *self.outgoing, *peer, Lane::Bulk, frame, b"");
        }
        if HAND_OVER_ATTEMPTS.contains(&attempts) {
            self.try_step_down(group);
        }
    }

    pub(super) fn serve_repair(&mut self, group: u64, to: Node, epoch: u32, range: RangeInclusive<u64>) {
        let Some(replica) = self.replicas.get_mut(&group).filter(|replica| has_data_of(replica, epoch))
        else {
            return;
        };
        match replica.stream.read_repair(range, REPAIR_BYTES) {
            Ok(data) => {
                let frame = Body::Stream(group, StreamFrame::Repair { epoch });
                self.shared.send(&mut *self.outgoing, to, Lane::Bulk, frame, &data);
            }
            Err(error) => tracing::debug!("{replica} cannot serve a repair request: {error}"),
        }
        self.touch(group);
    }

    pub(super) fn apply_repair(&mut self, group: u64, epoch: u32, data: Bytes) {
        let Some(replica) = self.replicas.get_mut(&group).filter(|replica| has_data_of(replica, epoch))
        else {
            return;
        };
        let Some(before) = replica.stream.damaged() else { return };
        if let Err(error) = replica.stream.repair(data) {
            tracing::warn!("{replica} could not apply a repair: {error}");
        }
        // Without progress, the next maintenance round asks another peer.
        if replica.stream.damaged() != Some(before) {
            replica.repair_attempts = replica.repair_attempts.saturating_sub(1);
            self.advance_repair(group);
        }
        self.touch(group);
    }

    /// Verifies the next part of the replicated streams.
    pub(super) fn advance_scrub(&mut self) {
        self.scrub.pause_rounds = self.scrub.pause_rounds.saturating_sub(1);
        if self.scrub.remaining.is_empty() && self.scrub.pause_rounds == 0 {
            self.scrub.remaining = self.groups_where(|replica| replica.is_replicated);
            self.scrub.skipped.clear();
        }
        if self.scrub.remaining.is_empty() {
            let is_due =
                |group: &mut u64| self.replicas.get(group).is_none_or(|replica| replica.is_readable());
            self.scrub.remaining.extend(self.scrub.skipped.extract_if(.., is_due));
        }
        let mut budget = SCRUB_BYTES;
        for _ in 0..SCRUB_STREAMS {
            let Some(group) = self.scrub.remaining.last().copied().filter(|_| budget > 0) else { return };
            self.scrub.pause_rounds = SCRUB_PAUSE_ROUNDS;
            self.touch(group);
            if let Some(replica) = self.replicas.get_mut(&group).filter(|replica| replica.is_readable()) {
                if !replica.stream.scrub(&mut self.scrub.cursor, budget as usize) {
                    return;
                }
                budget = budget.saturating_sub(replica.stream.state().bytes);
                self.send_digest(group);
            } else if self.replicas.contains_key(&group) {
                self.scrub.skipped.push(group);
            }
            self.scrub.remaining.pop();
            self.scrub.cursor = 0;
        }
    }

    fn send_digest(&mut self, group: u64) {
        let is_ready = |replica: &Replica| replica.is_serving() && !replica.stream.is_applying();
        let Some(replica) = self.replicas.get(&group).filter(|replica| is_ready(replica)) else { return };
        let (epoch, index, digest) =
            (replica.descriptor.epoch, replica.applied.index, replica.stream.digest());
        for peer in self.online_peers(group) {
            let frame = Body::Stream(group, StreamFrame::Digest { epoch, index, digest });
            self.shared.send(&mut *self.outgoing, peer, Lane::Append, frame, b"");
        }
    }

    /// A mismatch is a bug, and two copies cannot show which one is wrong. So it is only reported.
    pub(super) fn compare_digest(&mut self, group: u64, epoch: u32, index: u64, digest: u64) {
        let Some(replica) = self.replicas.get(&group).filter(|replica| has_data_of(replica, epoch)) else {
            return;
        };
        if replica.applied.index == index
            && !replica.stream.is_applying()
            && replica.stream.digest() != digest
        {
            self.shared.counters.digest_mismatches.fetch_add(1, Relaxed);
            tracing::error!(
                "{replica} differs from its leader at log index {index}; compare the replicas with \
                 $JS.API.SERVER.DIGEST and remove the diverged one with `nats stream cluster peer-remove`"
            );
        }
    }
}
