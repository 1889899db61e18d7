//! A replica's Raft log: entries are written to the WAL or kept in memory, and released after a checkpoint.

mod checkpointer;
mod retained_log;

use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use multiraft::{Entry, Ticket};
use store::Timestamp;
use store::disk::Failure;

use super::local::stage::Stage;
use super::local::{Local, Replication};
use crate::base::settings::SyncPolicy;
use crate::base::wal_batch::Record;
use crate::machines::shard::context::{Context, Phase};
use crate::storage::raft_log::{Persist, is_command};
pub(super) use checkpointer::Checkpointer;
use retained_log::RetainedLog;

/// The longest time for which commands are deferred, so that they can share the next log entry.
const PROPOSAL_DELAY: Duration = Duration::from_millis(25);
/// A Raft round of at most this time spends it mostly on processors, and not on a disk or a network.
const QUICK_ROUND: Duration = Duration::from_micros(800);
/// One quick round speaks for this long. Load prolongs the later ones, and sharing them relieves it.
const QUICK_FOR: Duration = Duration::from_secs(60);
/// From this size on, the bytes of entries cost more than their rounds.
const SMALL_ROUNDS_BYTES: u64 = 32 << 10;
/// A new stream's log begins with Raft's empty entry and the configuration.
const INITIAL_ENTRIES: u64 = 2;
/// A follower logs entries of this total size even on a full volume. They may be a purge or a membership change.
const SMALL_APPEND_BYTES: usize = 512;

#[derive(Default)]
pub(in crate::machines::shard) struct Log {
    /// Empty unless it leads a replicated memory stream.
    retained: RetainedLog,
    /// A leader's part of the shard's uncommitted bytes.
    uncommitted_bytes: u64,
    /// When a deferred proposal becomes an entry.
    proposal_due: Option<Duration>,
    /// When the last entry was proposed.
    proposed_at: Duration,
    /// Until when the group's rounds count as quick.
    quick_until: Duration,
}

impl Log {
    pub(crate) fn uncommitted_bytes(&self) -> u64 {
        self.uncommitted_bytes
    }

    pub(super) fn retains_entries(&self) -> bool {
        !self.retained.entries.is_empty()
    }

    pub(crate) fn count_uncommitted(&mut self, local: &Local, cx: &mut Context) {
        let counts = local.stage().is_leader() && local.is_replicated() && !cx.blocked.contains(&local.group);
        let bytes = cx.raft.status(local.group).filter(|_| counts).map_or(0, |status| status.inflight_bytes);
        cx.admission.uncommitted_bytes += bytes;
        cx.admission.uncommitted_bytes -= std::mem::replace(&mut self.uncommitted_bytes, bytes);
    }

    /// Notes that a replicated leader has proposed an entry.
    pub(super) fn begin_round(&mut self, local: &Local, cx: &mut Context) {
        self.count_uncommitted(local, cx);
        self.proposed_at = cx.now.monotonic;
    }

    /// Notes that a leader has applied entries.
    pub(super) fn end_round(&mut self, local: &Local, cx: &mut Context) {
        self.count_uncommitted(local, cx);
        if self.uncommitted_bytes == 0 && cx.now.monotonic <= self.proposed_at + QUICK_ROUND {
            self.quick_until = cx.now.monotonic + QUICK_FOR;
        }
    }

    /// The time until which a replicated stream's proposal waits for further commands, so that they share a Raft round.
    ///
    /// Unconfirmed acks wait for any other command. Other commands wait only for a quick round that is in flight, so a
    /// single client never does. Nothing waits that an answer may show, or whose space another stream may need.
    pub(super) fn defer_proposal(
        &mut self,
        local: &Local,
        cx: &Context,
        has_answer: impl FnOnce() -> bool,
    ) -> Option<Timestamp> {
        let (bytes, now) = (local.effects.proposal.len(), cx.now.monotonic);
        let is_behind_quick_round = self.uncommitted_bytes > 0
            && now < self.quick_until
            && self.uncommitted_bytes + (bytes as u64) < SMALL_ROUNDS_BYTES
            && !local.effects.needs_barrier;
        let may_wait = bytes > 0
            && (bytes == local.effects.deferrable_bytes || is_behind_quick_round)
            && local.is_replicated()
            && (local.stage(), cx.phase) == (Stage::Leading, Phase::Running)
            && !local.is_near_storage_limit()
            && !has_answer();
        self.proposal_due =
            may_wait.then(|| self.proposal_due.unwrap_or(now + PROPOSAL_DELAY)).filter(|due| now < *due);
        self.proposal_due.map(|due| cx.now.wall.saturating_add(due - now))
    }

    pub(crate) fn persist(
        &mut self,
        local: &mut Local,
        checkpoints: &mut Checkpointer,
        cx: &mut Context,
        ticket: Ticket,
        persist: Persist,
    ) -> Result<(), Failure> {
        if !local.is_durable() {
            if let Some(membership) = persist.membership {
                local.descriptor.membership = membership;
            }
            if local.is_replicated() && local.stage().is_leader() {
                self.retained.append(persist.entries, &cx.retained_bytes);
            }
            cx.raft.persisted(local.group, ticket);
            return Ok(());
        }
        if cx.wal.failure().is_some() {
            return Ok(());
        }
        let bytes = persist.entries.iter().map(|entry| entry.payload.len()).sum();
        // A leader refuses messages in time, but a follower cannot. A full WAL would stop all streams for good,
        // because deleting messages takes a write too.
        if bytes > SMALL_APPEND_BYTES && local.stage() == Stage::Following && !cx.has_room_for(bytes) {
            let reason = "the volume has no room for the leader's entries".into();
            return Err(Failure { reason, is_full: true, is_shortage: true, is_io: false });
        }
        let has_peers = local.is_replicated() || !local.asset.assignment.is_sole();
        if local.replication == Replication::New
            && (has_peers || persist.entries.iter().any(|entry| entry.index > INITIAL_ENTRIES))
        {
            local.replication = Replication::Alone;
        }
        if let Some(position) = persist.reset {
            checkpoints.set_released(position.index);
        }
        checkpoints.add_dirty(bytes);
        let (wal, checkpoint) = (&mut cx.wal, local.stream.view().newest_checkpoint().into());
        let before = wal.batch.records.len();
        persist.write(&mut wal.batch, local.group, &mut local.descriptor, checkpoint);
        if local.replication == Replication::New {
            wal.lazy += wal.batch.records.len() - before;
            cx.raft.persisted(local.group, ticket);
        } else {
            wal.batch.receipt.tickets.push((local.group, ticket));
            // A stream that has lost all its peers still promises what its configuration says.
            let must_sync = has_peers || local.asset.config.num_replicas > 1;
            wal.batch.must_sync |= must_sync;
            wal.is_awaited |= must_sync || !local.stream.is_leading();
            if must_sync || cx.shared.config.sync == SyncPolicy::BeforeAck {
                write_ahead(local, cx, before);
            }
        }
        if checkpoints.dirty_bytes() > cx.shared.config.checkpoint_bytes {
            checkpoints.begin(local, cx)?;
        }
        Ok(())
    }

    /// Drops the entries of a memory stream's log that no follower needs, or that exceed the shard's limit.
    pub(crate) fn trim_retained(&mut self, local: &Local, cx: &mut Context) {
        if self.retains_entries() {
            let (floor, bytes_max) = (cx.retention_floor(local.group), cx.inflight_bytes_max / 2);
            self.retained.trim(floor, &cx.retained_bytes, bytes_max);
        }
    }

    /// Reads entries for a follower that is behind Raft's cache. Returns `None` if the WAL answers later.
    pub(crate) fn read_entries(
        &self,
        local: &Local,
        cx: &mut Context,
        range: Range<u64>,
        bytes_max: usize,
    ) -> Option<Vec<Entry>> {
        if !local.is_durable() {
            return Some(self.retained.read(range, bytes_max));
        }
        cx.wal.is_awaited = true;
        cx.wal.push(local.group, Record::Read(range, bytes_max));
        None
    }

    pub(super) fn end_leadership(&mut self, cx: &mut Context) {
        self.retained = RetainedLog::default();
        cx.admission.uncommitted_bytes -= std::mem::take(&mut self.uncommitted_bytes);
    }

    pub(super) fn leave_shard(&self, cx: &mut Context) {
        cx.admission.uncommitted_bytes -= self.uncommitted_bytes;
    }

    pub(super) fn join_shard(&mut self, cx: &mut Context) {
        cx.admission.uncommitted_bytes += self.uncommitted_bytes;
        self.retained.entries.transfer([&cx.retained_bytes]);
    }
}

/// Offers the entries among the WAL batch's records from `first` on to the store, which may write their
/// messages now. It does not on a nearly full volume, where an uncommitted entry should take space only in the WAL.
fn write_ahead(local: &mut Local, cx: &mut Context, first: usize) {
    if !local.is_readable() || local.failure().is_some() || cx.shared.usage.is_disk_low.load(Relaxed) {
        return;
    }
    for (_, record) in &mut cx.wal.batch.records[first..] {
        if let Record::Entry(entry) = record
            && is_command(entry)
            && let chunks = local.stream.write_ahead(entry.index, &entry.payload)
            && !chunks.is_empty()
        {
            cx.wal.batch.bytes_written_ahead += chunks.iter().map(|chunk| chunk.bytes).sum::<usize>();
            *record = Record::WrittenAhead(std::mem::take(entry), chunks);
        }
    }
}
