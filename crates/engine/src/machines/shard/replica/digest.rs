//! Digest checks, which find a replica whose copy differs from the others and replace it.
//!
//! The leader names a log index and two ranges of messages. Each replica computes its digest at the moment when it
//! has applied exactly that index, so a busy stream is compared without being stopped.

use std::hash::Hasher as _;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use jetstream::ClusterVersion;
use multiraft::NodeId;
use store::stream::{Damage, Error as StoreError, Filter, StreamStore};
use twox_hash::XxHash3_64;

use super::Replica;
use super::comparison::{DIGEST_VERSION, Progress, RANGE_BYTES, RANGE_MESSAGES, Step};
use crate::base::health::Fault;
use crate::base::host::Lane;
use crate::catalogue::ReplicaId;
use crate::machines::shard::context::Context;
use crate::peer::frame::{Check, Checked, DigestFrame, StreamFrame};

/// A digest that takes longer than this delays the next check by as many rounds.
const TIME_PER_ROUND: Duration = Duration::from_millis(5);
const PAUSE_ROUNDS_MAX: u32 = 300;

/// A check whose index the replica has not applied yet.
#[derive(Debug)]
pub(super) struct PendingCheck {
    check: Check,
    leader: NodeId,
}

impl Replica {
    /// Puts a replicated leader in line for a check.
    pub(super) fn queue_check(&mut self, cx: &mut Context) {
        if let (true, Some(leader)) = (self.is_replicated(), self.role.leader_mut())
            && !std::mem::replace(&mut leader.comparison.is_queued, true)
        {
            cx.agenda.unchecked.push_back(self.group);
        }
    }

    /// Makes a leader compare all its messages again.
    pub(in crate::machines::shard) fn restart_comparison(&mut self, cx: &mut Context) {
        self.role.leader_mut().into_iter().for_each(|leader| leader.comparison.restart_sweep());
        self.queue_check(cx);
    }

    /// Takes the leader's turn in `Agenda::unchecked`.
    pub(in crate::machines::shard) fn advance_comparison(&mut self, cx: &mut Context) {
        let (members, epoch) = (self.comparable_members(cx), self.descriptor.epoch);
        let (Some(leader), Some(status)) = (self.role.leader_mut(), cx.raft.status(self.group)) else {
            return;
        };
        // An earlier leadership may have left a second place in the line.
        if !std::mem::take(&mut leader.comparison.is_queued) {
            return;
        }
        leader.comparison.retain_members(&self.asset.assignment.replicas);
        for id in leader.comparison.diverged() {
            send(cx, self.group, id.node(), DigestFrame::Diverged { replica: *id });
        }
        let progress =
            Progress { epoch, applied: self.applied.index, last: status.last, state: self.stream.state() };
        match leader.comparison.advance(progress, members.clone()) {
            Step::Rest => return,
            Step::Wait => {}
            Step::Ask(check) => {
                members
                    .iter()
                    .skip(1)
                    .for_each(|id| send(cx, self.group, id.node(), DigestFrame::Request(check)));
                self.check_requested(cx, self.descriptor.replica.node(), check);
            }
        }
        self.queue_check(cx);
    }

    /// The members that can answer a check, this one first.
    fn comparable_members(&self, cx: &Context) -> Vec<ReplicaId> {
        let (view, own) = (cx.shared.cluster.load(), self.descriptor.replica);
        let peers = cx.raft.progress(self.group).into_iter().filter(|progress| !progress.needs_snapshot);
        let answers = |id: &ReplicaId| {
            *id != own && view.is_online(id.node()) && cx.shared.cluster_version() >= ClusterVersion::V3
        };
        std::iter::once(own).chain(peers.map(|progress| ReplicaId(progress.peer.0)).filter(answers)).collect()
    }

    pub(in crate::machines::shard) fn handle_digest_frame(
        &mut self,
        cx: &mut Context,
        from: NodeId,
        frame: DigestFrame,
    ) {
        match frame {
            DigestFrame::Request(check) => self.check_requested(cx, from, check),
            DigestFrame::Answer { check, replica, result } => {
                self.check_answered(cx, check, (replica, result))
            }
            DigestFrame::Diverged { replica } if replica == self.descriptor.replica => self.discard_copy(cx),
            DigestFrame::Diverged { .. } => {}
        }
    }

    fn check_requested(&mut self, cx: &mut Context, leader: NodeId, check: Check) {
        self.pending_check = Some(Box::new(PendingCheck { check, leader }));
        if self.applied.index >= check.index || !self.is_readable() {
            self.answer_check(cx, self.applied.index == check.index);
        }
    }

    /// The index at which a digest is wanted.
    #[inline]
    pub(super) fn check_index(&self) -> Option<u64> {
        self.pending_check.as_ref().map(|pending| pending.check.index)
    }

    /// Answers the pending check. Without `is_at_index`, the answer says that the replica has missed it.
    pub(super) fn answer_check(&mut self, cx: &mut Context, is_at_index: bool) {
        let Some(PendingCheck { check, leader }) = self.pending_check.take().map(|pending| *pending) else {
            return;
        };
        let stream = &self.stream;
        let is_intact = stream.failure().is_none() && !stream.needs_rebuild() && stream.damaged().is_none();
        let is_comparable = is_at_index
            && check.version == DIGEST_VERSION
            && self.has_data_of(check.epoch)
            && is_intact
            && !stream.is_applying();
        // Unreadable messages are left to the repair.
        let result = is_comparable.then(|| self.digest(cx, check).ok()).flatten();
        send(cx, self.group, leader, DigestFrame::Answer { check, replica: self.descriptor.replica, result });
        self.touch(cx);
    }

    fn digest(&self, cx: &Context, check: Check) -> Result<Checked, StoreError> {
        let (began, store) = (cx.shared.host.now().monotonic, self.stream.store());
        let failed_lookups = store.integrity().failed_lookups;
        let mut hasher = XxHash3_64::with_seed(self.stream.digest());
        hash_range(store, check.newest_from, &mut hasher)?;
        let sweep_next =
            check.sweep_from.map(|from| hash_range(store, from, &mut hasher)).transpose()?.flatten();
        if store.integrity().failed_lookups != failed_lookups {
            return Err(StoreError::Failed { reason: "a block index could not be read".to_owned() });
        }
        let rounds =
            cx.shared.host.now().monotonic.saturating_sub(began).div_duration_f32(TIME_PER_ROUND) as u32;
        Ok(Checked { digest: hasher.finish(), sweep_next, pause_rounds: rounds.min(PAUSE_ROUNDS_MAX) })
    }

    fn check_answered(&mut self, cx: &mut Context, check: Check, answer: (ReplicaId, Option<Checked>)) {
        let (Some(leader), Some(members)) = (self.role.leader_mut(), cx.raft.membership(self.group)) else {
            return;
        };
        let voters = Vec::from_iter(members.voters.iter().map(|peer| ReplicaId(peer.0)));
        let was_undecided = leader.comparison.is_undecided();
        let wrong = leader.comparison.record(check, answer, &voters);
        if leader.comparison.is_undecided() && !was_undecided {
            cx.shared.counters.digest_mismatches.fetch_add(1, Relaxed);
            tracing::error!(
                "{self} has replicas that differ; start its offline servers to find the wrong copy"
            );
        }
        for id in wrong {
            let view = cx.shared.cluster.load();
            let (server, index) = (view.server_name(id.node()), check.index);
            tracing::error!(
                "{self} has a copy on server {server:?} that differs from the others at log index {index}"
            );
            send(cx, self.group, id.node(), DigestFrame::Diverged { replica: id });
        }
    }

    /// The log may be as wrong as the data, so the replica gives up its id too.
    fn discard_copy(&mut self, cx: &mut Context) {
        if self.descriptor.is_retired || self.failure().is_some() {
            return;
        }
        cx.shared.counters.digest_mismatches.fetch_add(1, Relaxed);
        let damage =
            Damage::somewhere("it differs from the other replicas, and is replaced by their copy".to_owned());
        cx.report(&self.asset, Fault::Damaged(damage));
        self.retire(cx);
        self.condition.mark_diverged();
    }

    /// The followers whose copy differs from this leader's.
    pub(super) fn differing_replicas(&self) -> &[ReplicaId] {
        self.role.leader().map_or(&[], |leader| leader.comparison.differing())
    }
}

fn send(cx: &mut Context, group: multiraft::GroupId, to: NodeId, frame: DigestFrame) {
    cx.send((group, to), Lane::Control, StreamFrame::Check(frame), b"");
}

/// Hashes one range of messages. Returns the sequence after it, or `None` if it has reached the end of the stream.
fn hash_range(
    store: &dyn StreamStore,
    from: u64,
    hasher: &mut XxHash3_64,
) -> Result<Option<u64>, StoreError> {
    let (mut next, mut bytes) = (from, 0);
    for _ in 0..RANGE_MESSAGES {
        let Some(message) = store.next(&Filter::All, next)? else { return Ok(None) };
        hasher.write(&message.sequence.to_le_bytes());
        hasher.write(&message.timestamp.0.to_le_bytes());
        for part in [&message.subject, &message.headers, &message.payload] {
            hasher.write(&(part.len() as u64).to_le_bytes());
            hasher.write(part);
            bytes += part.len() as u64;
        }
        next = message.sequence + 1;
        if bytes >= RANGE_BYTES {
            break;
        }
    }
    Ok(Some(next))
}
