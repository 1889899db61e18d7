//! The way of an entry through a replica: it is proposed, persisted and applied.
//!
//! A long removal is applied in steps, one per turn. Raft and `Replica::applied` count such an entry as applied
//! already. Checkpoints, digests, backups, snapshots and a new leader wait until the stream has caught up; anything that
//! cannot wait finishes the entry first.

use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;

use jetstream::Stream;
use multiraft::{Entry, Position, ProposeError, Ticket};
use store::disk::Failure;
use store::wal::{Error as WalError, PAYLOAD_BYTES_MAX};

use super::{Replica, Replication, Stage};
use crate::base::settings::SyncPolicy;
use crate::base::wal_batch::{Payloads, Record};
use crate::machines::shard::context::Context;
use crate::storage::raft_log::{Persist, is_command};

/// A new stream's log begins with Raft's empty entry and the configuration.
const INITIAL_ENTRIES: u64 = 2;
/// A follower logs entries of this total size even on a full volume. They may be a purge or a membership change.
const SMALL_APPEND_BYTES: usize = 512;

impl Replica {
    /// Proposes the stream's pending commands as one entry.
    pub(super) fn propose(&mut self, cx: &mut Context) {
        let payload = self.effects.take_entry();
        let length = payload.len();
        if length == 0 || self.failure().is_some() {
            return;
        }
        if length > PAYLOAD_BYTES_MAX {
            // The WAL would refuse it, which would fail all streams.
            return self.fail(cx, &Failure::of(&WalError::TooLarge { length, limit: PAYLOAD_BYTES_MAX }));
        }
        match cx.raft.propose(self.group, payload) {
            Ok(()) if self.is_replicated() => self.count_uncommitted(cx),
            Ok(()) => {}
            Err(ProposeError::NotLeader { .. }) if self.stage().is_leader() => {
                self.set_stage(cx, Stage::Transferring);
            }
            Err(ProposeError::NotLeader { .. } | ProposeError::UnknownGroup) => {}
            Err(error) => self.fail(cx, &Failure::of(&error)),
        }
    }

    /// Its part of the shard's uncommitted bytes.
    pub(in crate::machines::shard) fn uncommitted_bytes(&self) -> u64 {
        self.role.leader().map_or(0, |leader| leader.uncommitted_bytes)
    }

    pub(in crate::machines::shard) fn count_uncommitted(&mut self, cx: &mut Context) {
        let counts = self.is_replicated() && !cx.blocked.contains(&self.group);
        let Some(leader) = self.role.leader_mut() else { return };
        let bytes = cx.raft.status(self.group).filter(|_| counts).map_or(0, |status| status.inflight_bytes);
        cx.admission.uncommitted_bytes += bytes;
        cx.admission.uncommitted_bytes -= std::mem::replace(&mut leader.uncommitted_bytes, bytes);
    }

    pub(in crate::machines::shard) fn persist(&mut self, cx: &mut Context, ticket: Ticket, persist: Persist) {
        if !self.is_durable() {
            if let Some(membership) = persist.membership {
                self.descriptor.membership = membership;
            }
            if let (true, Some(leader)) = (self.is_replicated(), self.role.leader_mut()) {
                leader.retained.append(persist.entries, &mut cx.retained_bytes);
            }
            return cx.raft.persisted(self.group, ticket);
        }
        if cx.wal.failure().is_some() {
            return;
        }
        let bytes = persist.entries.iter().map(|entry| entry.payload.len()).sum();
        // A leader refuses messages in time, but a follower cannot. A full WAL would stop all streams for good,
        // because deleting messages takes a write too.
        if bytes > SMALL_APPEND_BYTES && self.stage() == Stage::Following && !cx.has_room_for(bytes) {
            let reason = "the volume has no room for the leader's entries".into();
            return self.fail(cx, &Failure { reason, is_full: true, is_shortage: true, is_io: false });
        }
        let has_peers = self.is_replicated() || !self.asset.assignment.is_sole();
        if self.replication == Replication::New
            && (has_peers || persist.entries.iter().any(|entry| entry.index > INITIAL_ENTRIES))
        {
            self.replication = Replication::Alone;
        }
        if let Some(position) = persist.reset {
            self.checkpoints.set_released(position.index);
        }
        self.checkpoints.add_dirty(bytes);
        let (wal, checkpoint) = (&mut cx.wal, self.stream.newest_checkpoint());
        let before = wal.batch.records.len();
        persist.write(&mut wal.batch, self.group, &mut self.descriptor, checkpoint);
        if self.replication == Replication::New {
            wal.lazy += wal.batch.records.len() - before;
            cx.raft.persisted(self.group, ticket);
        } else {
            wal.batch.receipt.tickets.push((self.group, ticket));
            // A stream that has lost all its peers still promises what its configuration says.
            let must_sync = has_peers || self.asset.config.num_replicas > 1;
            wal.batch.must_sync |= must_sync;
            wal.is_awaited |= must_sync || !self.stream.is_leading();
            if must_sync || cx.shared.config.sync == SyncPolicy::BeforeAck {
                self.write_ahead(cx, before);
            }
        }
        if self.checkpoints.dirty_bytes() > cx.shared.config.checkpoint_bytes {
            self.begin_checkpoint(cx);
        }
    }

    /// Offers the entries among the WAL batch's records from `first` on to the store, which may write their large
    /// messages now. It does not on a nearly full volume, where an uncommitted entry should take space only in the WAL.
    fn write_ahead(&mut self, cx: &mut Context, first: usize) {
        if !self.is_readable() || self.failure().is_some() || cx.shared.usage.is_disk_low.load(Relaxed) {
            return;
        }
        for (_, record) in &mut cx.wal.batch.records[first..] {
            if let Record::Entry(entry) = record
                && is_command(entry)
                && let Some(payloads) = Payloads::new(self.stream.write_ahead(entry.index, &entry.payload))
            {
                cx.wal.batch.bytes_written_ahead += payloads.bytes;
                *record = Record::WrittenAhead(std::mem::take(entry), payloads);
            }
        }
    }

    pub(in crate::machines::shard) fn apply(
        &mut self,
        cx: &mut Context,
        entries: &[Entry],
        through: Position,
    ) {
        if !self.is_readable() {
            return;
        }
        let mut rest = entries;
        if let Some(index) = self.check_index().filter(|index| *index <= through.index) {
            let checked;
            (checked, rest) = entries.split_at(entries.partition_point(|entry| entry.index <= index));
            self.apply_entries(cx, checked, index);
            self.answer_check(cx, true);
        }
        self.apply_entries(cx, rest, through.index);
        self.applied = through;
        if cx.shared.config.clustered && self.stage().is_leader() {
            cx.agenda.usage.insert(self.group);
            self.count_uncommitted(cx);
            self.trim_retained(cx);
            self.queue_check(cx);
        }
        self.touch(cx);
    }

    #[inline]
    fn apply_entries(&mut self, cx: &mut Context, entries: &[Entry], through: u64) {
        self.call(cx, |stream, outside, effects| {
            entries
                .iter()
                .for_each(|entry| stream.begin_apply(outside, effects, entry.index, &entry.payload));
            stream.cover(through);
        });
    }

    /// Takes the next step of a partly applied entry.
    pub(in crate::machines::shard) fn continue_applying(&mut self, cx: &mut Context) {
        self.drive(cx, Stream::continue_apply);
        if self.stream.is_applying() {
            return;
        }
        if cx.shared.config.clustered && self.stage().is_leader() {
            cx.agenda.usage.insert(self.group);
        }
        if self.checkpoints.take_deferred() {
            self.begin_checkpoint(cx);
        }
    }

    pub(super) fn finish_applying(&mut self, cx: &mut Context) {
        if self.stream.is_applying() {
            self.drive(cx, Stream::finish_apply);
        }
    }

    /// Records that the stream's durable state is that of `position`.
    pub(super) fn continue_after(&mut self, position: Position) {
        self.applied = position;
        self.checkpoints.cover(position);
    }

    /// Drops the entries of a memory stream's log that no follower needs, or that exceed the shard's limit.
    pub(super) fn trim_retained(&mut self, cx: &mut Context) {
        if let Some(leader) = self.role.leader_mut().filter(|leader| !leader.retained.is_empty()) {
            let (floor, bytes_max) =
                (cx.retention_floor(self.group), cx.shared.config.inflight_bytes_max / 2);
            leader.retained.trim(floor, &mut cx.retained_bytes, bytes_max as usize);
        }
    }

    /// Reads entries for a follower that is behind Raft's cache. Returns `None` if the WAL answers later.
    pub(in crate::machines::shard) fn read_entries(
        &self,
        cx: &mut Context,
        range: Range<u64>,
        bytes_max: usize,
    ) -> Option<Vec<Entry>> {
        if !self.is_durable() {
            return Some(
                self.role.leader().map_or_else(Vec::new, |leader| leader.retained.read(range, bytes_max)),
            );
        }
        cx.wal.is_awaited = true;
        cx.wal.push(self.group, Record::Read(range, bytes_max));
        None
    }
}
