//! Digest checks, which find a replica whose copy differs from the others and replace it.
//!
//! The leader names a log index and two ranges of messages. Each replica computes its digest at the moment when it
//! has applied exactly that index, so a busy stream is compared without being stopped.

use std::hash::Hasher as _;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use multiraft::NodeId;
use store::stream::{Error as StoreError, Pass, StreamStore};
use twox_hash::XxHash3_64;

use super::comparison::{DIGEST_VERSION, Progress, Step};
use super::prefetch::{Prefetch, Range};
use super::{Integrity, PendingCheck};
use crate::base::host::Lane;
use crate::catalogue::ReplicaId;
use crate::machines::shard::context::Context;
use crate::machines::shard::replica::local::Local;
use crate::peer::frame::{Check, Checked, DigestFrame, StreamFrame};

/// A digest that takes longer than this delays the next check by as many rounds.
const TIME_PER_ROUND: Duration = Duration::from_millis(5);
const PAUSE_ROUNDS_MAX: u32 = 300;

impl Integrity {
    /// Puts a replicated leader in line for a check.
    pub(crate) fn queue_check(&mut self, local: &Local, cx: &mut Context) {
        if local.is_replicated()
            && local.stage().is_leader()
            && !std::mem::replace(&mut self.comparison.is_queued, true)
        {
            cx.agenda.unchecked.push_back(local.group);
        }
    }

    /// Makes a leader compare all its messages again.
    pub(crate) fn restart_comparison(&mut self, local: &Local, cx: &mut Context) {
        self.comparison.restart_sweep();
        self.queue_check(local, cx);
    }

    /// Takes the leader's turn in `Agenda::unchecked`.
    pub(crate) fn advance_comparison(&mut self, local: &mut Local, cx: &mut Context) {
        let (members, epoch) = (comparable_members(local, cx), local.descriptor.epoch);
        let Some(status) = cx.raft.status(local.group) else {
            return;
        };
        // An earlier leadership may have left a second place in the line.
        if !std::mem::take(&mut self.comparison.is_queued) {
            return;
        }
        self.comparison.inherit(local.stream.store().bookmark(Pass::Sweep));
        self.comparison.retain_members(&local.asset.assignment.replicas);
        for id in self.comparison.diverged() {
            send(cx, local.group, id.node(), DigestFrame::Diverged { replica: *id });
        }
        let progress =
            Progress { epoch, applied: local.applied.index, last: status.last, state: local.stream.state() };
        match self.comparison.advance(progress, members.clone()) {
            Step::Rest => return,
            Step::Wait => {}
            Step::Ask(check) => {
                members
                    .iter()
                    .skip(1)
                    .for_each(|id| send(cx, local.group, id.node(), DigestFrame::Request(check)));
                let own = local.descriptor.replica.node();
                self.check_requested(local, cx, own, check);
            }
        }
        self.queue_check(local, cx);
    }

    /// Returns true if the leader has found that this replica's copy is wrong.
    pub(crate) fn handle_digest_frame(
        &mut self,
        local: &mut Local,
        cx: &mut Context,
        from: NodeId,
        frame: DigestFrame,
    ) -> bool {
        match frame {
            DigestFrame::Request(check) => self.check_requested(local, cx, from, check),
            DigestFrame::Answer { check, replica, result } => {
                self.check_answered(local, cx, check, (replica, result))
            }
            DigestFrame::Diverged { replica } => return replica == local.descriptor.replica,
        }
        false
    }

    fn check_requested(&mut self, local: &mut Local, cx: &mut Context, leader: NodeId, check: Check) {
        self.pending_check = Some(Box::new(PendingCheck { check, leader }));
        if local.applied.index > check.index || !local.is_readable() {
            let is_at_index = local.applied.index == check.index;
            self.answer_check(local, cx, is_at_index);
        } else if local.applied.index == check.index {
            // The next entry would end the wait, so the digest is still that of this index.
            self.prefetch = Some(Prefetch::new(check.sweep_from.into_iter().chain([check.newest_from])));
            self.continue_prefetch(local, cx);
        }
    }

    pub(super) fn continue_prefetch(&mut self, local: &mut Local, cx: &mut Context) {
        let Some(prefetch) = self.prefetch.as_mut().filter(|_| local.is_readable()) else { return };
        local.touch(cx);
        if local.call(cx, |stream, _, effects| prefetch.advance(stream.store(), effects)) {
            self.prefetch = None;
            if self.check_index() == Some(local.applied.index) {
                self.answer_check(local, cx, true);
            }
        }
    }

    /// The index at which a digest is wanted.
    #[inline]
    pub(crate) fn check_index(&self) -> Option<u64> {
        self.pending_check.as_ref().map(|pending| pending.check.index)
    }

    /// Answers the pending check. Without `is_at_index`, the answer says that the replica has missed it.
    pub(crate) fn answer_check(&mut self, local: &mut Local, cx: &mut Context, is_at_index: bool) {
        let Some(PendingCheck { check, leader }) = self.pending_check.take().map(|pending| *pending) else {
            return;
        };
        let stream = &local.stream;
        let is_intact =
            stream.failure().is_none() && !stream.view().needs_rebuild() && stream.view().damaged().is_none();
        let is_comparable = is_at_index
            && check.version == DIGEST_VERSION
            && local.has_data_of(check.epoch)
            && is_intact
            && !stream.is_applying();
        // Unreadable messages are left to the repair.
        let result = is_comparable.then(|| digest(local, cx, check).ok()).flatten();
        send(
            cx,
            local.group,
            leader,
            DigestFrame::Answer { check, replica: local.descriptor.replica, result },
        );
        if let Some(own) = result.filter(|_| check.sweep_from.is_some()) {
            local.stream.store().set_bookmark(Pass::Sweep, own.sweep_next.unwrap_or(0));
        }
        // The next check of a busy stream leaves no time to load its range.
        if let Some(next) =
            result.and_then(|own| own.sweep_next).filter(|_| local.applied.index < check.index)
        {
            self.prefetch = Some(Prefetch::new([next]));
            self.continue_prefetch(local, cx);
        }
        local.touch(cx);
    }

    fn check_answered(
        &mut self,
        local: &Local,
        cx: &mut Context,
        check: Check,
        answer: (ReplicaId, Option<Checked>),
    ) {
        let Some(members) = cx.raft.membership(local.group) else {
            return;
        };
        let voters = Vec::from_iter(members.voters.iter().map(|peer| ReplicaId(peer.0)));
        let was_undecided = self.comparison.is_undecided();
        let wrong = self.comparison.record(check, answer, &voters);
        if self.comparison.is_undecided() && !was_undecided {
            cx.shared.counters.digest_mismatches.fetch_add(1, Relaxed);
            tracing::error!(
                "{local} has replicas that differ; start its offline servers to find the wrong copy"
            );
        }
        for id in wrong {
            let view = cx.shared.cluster.load();
            let (server, index) = (view.server_name(id.node()), check.index);
            tracing::error!(
                "{local} has a copy on server {server:?} that differs from the others at log index {index}"
            );
            send(cx, local.group, id.node(), DigestFrame::Diverged { replica: id });
        }
    }
}

/// The members that can answer a check, this one first.
fn comparable_members(local: &Local, cx: &Context) -> Vec<ReplicaId> {
    let (view, own) = (cx.shared.cluster.load(), local.descriptor.replica);
    let peers = cx.raft.progress(local.group).into_iter().filter(|progress| !progress.needs_snapshot);
    let answers = |id: &ReplicaId| *id != own && view.is_online(id.node());
    std::iter::once(own).chain(peers.map(|progress| ReplicaId(progress.peer.0)).filter(answers)).collect()
}

fn digest(local: &Local, cx: &Context, check: Check) -> Result<Checked, StoreError> {
    let (began, store) = (cx.shared.host.now().monotonic, local.stream.store());
    let failed_lookups = store.integrity().failed_lookups;
    let mut hasher = XxHash3_64::with_seed(local.stream.view().digest());
    hash_range(store, check.newest_from, &mut hasher)?;
    let sweep_next = check.sweep_from.map(|from| hash_range(store, from, &mut hasher)).transpose()?.flatten();
    if store.integrity().failed_lookups != failed_lookups {
        return Err(StoreError::Failed { reason: "a block index could not be read".to_owned() });
    }
    let rounds = cx.shared.host.now().monotonic.saturating_sub(began).div_duration_f32(TIME_PER_ROUND) as u32;
    Ok(Checked { digest: hasher.finish(), sweep_next, pause_rounds: rounds.min(PAUSE_ROUNDS_MAX) })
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
    let mut range = Range::new(from);
    while let Some(message) = range.read(store)? {
        hasher.write(&message.sequence.to_le_bytes());
        hasher.write(&message.timestamp.0.to_le_bytes());
        for part in [&message.subject, &message.headers, &message.payload] {
            hasher.write(&(part.len() as u64).to_le_bytes());
            hasher.write(part);
        }
    }
    Ok(range.next)
}
