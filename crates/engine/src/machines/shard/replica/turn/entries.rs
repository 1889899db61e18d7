//! The way of an entry through a replica: it is proposed, and applied once it has committed.
//!
//! A long removal is applied in steps, one per turn. Raft and `Local::applied` count such an entry as applied
//! already. Checkpoints, digests, backups, snapshots and a new leader wait until the stream has caught up; anything that
//! cannot wait finishes the entry first.
//!
//! A delivery to a waiting client is in the same entry as its message. Ordering and fairness keys, mirrors, and a
//! stream with `allow_atomic` or many uncommitted messages take a second round.

use jetstream::{Stream, command};
use multiraft::{Entry, Position, ProposeError};
use store::disk::Failure;
use store::wal::{Error as WalError, PAYLOAD_BYTES_MAX};

use crate::machines::shard::context::Context;
use crate::machines::shard::replica::Replica;
use crate::machines::shard::replica::local::Local;
use crate::machines::shard::replica::local::stage::Stage;

impl Replica {
    /// Proposes the stream's pending commands as one entry.
    pub(crate) fn propose(&mut self, cx: &mut Context) {
        let payload = self.local.effects.take_entry();
        let length = payload.len();
        if length == 0 || self.local.failure().is_some() {
            return;
        }
        if length > PAYLOAD_BYTES_MAX {
            // The WAL would refuse it, which would fail all streams.
            return self.fail(cx, &Failure::of(&WalError::TooLarge { length, limit: PAYLOAD_BYTES_MAX }));
        }
        if cfg!(debug_assertions) {
            let (version, commands) = (cx.shared.cluster_version(), command::commands(&payload));
            commands.flatten().for_each(|command| version.debug_assert_allows(command.feature()));
        }
        match cx.raft.propose(self.local.group, payload) {
            Ok(()) if self.local.is_replicated() => self.entry_proposed(cx),
            Ok(()) => {}
            Err(ProposeError::NotLeader { .. }) if self.local.stage().is_leader() => {
                self.set_stage(cx, Stage::Transferring);
            }
            Err(ProposeError::NotLeader { .. } | ProposeError::UnknownGroup) => {}
            Err(error) => self.fail(cx, &Failure::of(&error)),
        }
    }

    fn entry_proposed(&mut self, cx: &mut Context) {
        self.log.begin_round(&self.local, cx);
        let has_requests = self.clients.has_requests();
        if has_requests && let Some(status) = cx.raft.status(self.local.group) {
            self.clients.entry_proposed(status.last);
        }
        // Followers must apply the entry at once if it can change their API answers, direct gets or free storage.
        if has_requests || self.local.asset.config.has_replica_reads() || self.local.is_near_storage_limit() {
            cx.raft.announce_commit(self.local.group);
        }
    }

    /// Follows every call that can add many commands, so that an entry stays bounded.
    #[inline]
    pub(crate) fn propose_if_full(&mut self, cx: &mut Context) {
        if self.local.effects.is_entry_full() {
            self.propose(cx);
        }
    }

    pub(crate) fn apply(&mut self, cx: &mut Context, entries: &[Entry], through: Position) {
        if !self.local.is_readable() {
            return;
        }
        self.clients.entry_committed(through.index);
        let mut rest = entries;
        if let Some(index) = self.integrity.check_index().filter(|index| *index <= through.index) {
            let checked;
            (checked, rest) = entries.split_at(entries.partition_point(|entry| entry.index <= index));
            apply_entries(&mut self.local, cx, checked, index);
            self.integrity.answer_check(&mut self.local, cx, true);
        }
        apply_entries(&mut self.local, cx, rest, through.index);
        self.local.applied = through;
        if cx.shared.config.clustered && self.local.stage().is_leader() {
            cx.agenda.usage.insert(self.local.group);
            self.log.end_round(&self.local, cx);
            self.log.trim_retained(&self.local, cx);
            self.integrity.queue_check(&self.local, cx);
        }
        self.local.touch(cx);
        self.propose_if_full(cx);
        if self.checkpoints.take_due(through.index) {
            self.begin_checkpoint(cx);
        }
    }

    /// Takes the next step of a partly applied entry, or of the verification before a scale-down.
    pub(crate) fn continue_applying(&mut self, cx: &mut Context) {
        self.local.drive(cx, Stream::continue_apply);
        self.propose_if_full(cx);
        if self.local.stream.is_applying() {
            return;
        }
        if cx.shared.config.clustered && self.local.stage().is_leader() {
            cx.agenda.usage.insert(self.local.group);
        }
        if self.integrity.holds_scale_down() {
            self.reconcile(cx);
        }
        if self.checkpoints.take_deferred() {
            self.begin_checkpoint(cx);
        }
    }
}

#[inline]
fn apply_entries(local: &mut Local, cx: &mut Context, entries: &[Entry], through: u64) {
    local.call(cx, |stream, outside, effects| {
        entries.iter().for_each(|entry| stream.begin_apply(outside, effects, entry.index, &entry.payload));
        stream.cover(through);
    });
}
