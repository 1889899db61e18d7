//! Group commit: writes the batches of all machines, syncs once, and confirms them.
//!
//! Machines keep working during a sync, and their next batches share the next one. The slower the disk, the
//! larger the batches. A busy group's records first wait for a sync of its blocks, which delays no other group.
//!
//! When disk space or file descriptors run out, the WAL stalls: batches wait, and the write is retried. Any
//! other error, and every failed sync, ends it until the server restarts.

mod block_syncs;
mod context;
mod follower_read;
mod idle;
mod space;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use multiraft::{Entry, GroupId, Position};
use store::disk::Failure;
use store::stream::WrittenAhead;
use store::wal::{self, Wal};

use crate::base::settings::SyncPolicy;
use crate::base::wal_batch::{Batch, Owner, Record};
use crate::runtime::input::{ControlInput, WalEvent};
use crate::runtime::shared::Shared;
use crate::storage::raft_log::GroupLog;
use crate::storage::stub;
use block_syncs::BlockSyncs;
use context::Context;
use idle::{IdleWatch, Usage};
use space::SpaceWatch;

/// Above this many segments, the groups in the oldest one are asked to release it.
const SEGMENTS_MAX: usize = 4;
/// Above the size of this many segments, clients wait for running checkpoints.
const OVERFULL_SEGMENTS: u64 = 5;
/// Pause between attempts while the WAL is stalled.
const RETRY_AFTER: Duration = Duration::from_millis(100);
/// Pause before groups are asked again, unless the WAL grows.
const ASK_AGAIN: Duration = Duration::from_secs(1);
/// Idle time after which a mark is written to prove the last sync.
const MARK_AFTER: Duration = Duration::from_millis(200);
/// Delay between an erasure and the replacement of all segments. That checkpoints every stream, so many
/// erasures share it.
const RENEW_WITHIN: Duration = Duration::from_secs(60);

/// Owns the WAL. All times are monotonic.
pub struct WalWriter {
    wal: Wal,
    cx: Context,
    sync_due: Option<Duration>,
    mark_due: Option<Duration>,
    renewal_due: Option<Duration>,
    /// The oldest segment and the number of segments when groups were last asked to release, and the time.
    asked: Option<((u64, usize), Duration)>,
    /// Groups that were relocated, with the count of bytes written before which they are not relocated again.
    relocated: BTreeMap<GroupId, u64>,
    /// Unconfirmed batches. The machines limit what they have in flight.
    backlog: VecDeque<Batch>,
    /// How many records of the backlog the WAL has taken.
    appended: usize,
    /// Logs for streams that reopen. They are sent after the confirmations of earlier batches.
    reloaded: Vec<(GroupId, GroupLog)>,
    /// Set while the WAL is stalled.
    retry_due: Option<Duration>,
    block_syncs: BlockSyncs,
    /// A group that is not busy has logged an entry since the last sync.
    has_small_commit: bool,
    space: SpaceWatch,
    idle: IdleWatch,
}

/// The store does not know Raft, and has its own type for the same number.
fn in_wal(group: GroupId) -> wal::GroupId {
    wal::GroupId(group.0)
}

impl WalWriter {
    pub(crate) fn new(wal: Wal, shared: &Shared) -> Self {
        let cx = Context::new(shared);
        // The previous process may have died between an erasure and the renewal.
        let renewal_due = (wal.segments() > 1).then(|| cx.host.now().monotonic + RENEW_WITHIN);
        let mut space = SpaceWatch::default();
        space.check(&cx, cx.host.now().monotonic);
        Self {
            wal,
            cx,
            sync_due: None,
            mark_due: None,
            renewal_due,
            asked: None,
            relocated: BTreeMap::new(),
            backlog: VecDeque::new(),
            appended: 0,
            reloaded: Vec::new(),
            retry_due: None,
            block_syncs: BlockSyncs::default(),
            has_small_commit: false,
            space,
            idle: IdleWatch::default(),
        }
    }

    /// Writes and syncs the batches, then confirms them to their machines. The part of a busy group follows
    /// later, with a confirmation of its own.
    pub fn write(&mut self, batches: Vec<Batch>) {
        self.backlog.extend(self.block_syncs.advance(&self.cx, batches));
        self.write_backlog();
    }

    fn write_backlog(&mut self) {
        if self.backlog.is_empty() && self.retry_due.is_none() {
            return;
        }
        let mut backlog = std::mem::take(&mut self.backlog);
        if self.attempt(|writer| writer.commit(backlog.make_contiguous())) {
            for batch in backlog {
                self.cx.mailboxes.post_wal_event(batch.owner, WalEvent::Persisted(batch.receipt));
            }
            self.after_commit();
        } else if self.retry_due.is_some() {
            self.backlog = backlog;
        }
    }

    /// Writes and syncs a batch for a machine that waits for the result. After false, the machine gets the
    /// confirmation or the failure as input.
    pub fn write_in_place(&mut self, batch: &Batch) -> bool {
        if self.block_syncs.may_hold(&self.cx, batch) {
            self.write(vec![batch.clone()]);
            return false;
        }
        let is_written =
            self.retry_due.is_none() && self.attempt(|writer| writer.commit(std::slice::from_ref(batch)));
        if is_written {
            self.after_commit();
        } else if self.retry_due.is_some() {
            self.backlog.push_back(batch.clone());
        }
        is_written
    }

    /// When [`Self::handle_timeout`] is due.
    pub fn deadline(&self) -> Option<Duration> {
        if self.retry_due.is_some() || self.cx.stats.failure.get().is_some() {
            return self.retry_due;
        }
        let ask_due = self.asked.filter(|_| self.needs_oldest_segment()).map(|(_, at)| at + ASK_AGAIN);
        let space_due = self.space.deadline(&self.cx.config);
        [self.sync_due.or(self.mark_due), self.renewal_due, ask_due, space_due, self.idle.deadline()]
            .into_iter()
            .flatten()
            .min()
    }

    /// Performs a due retry, sync, mark, renewal or check of the free space.
    pub fn handle_timeout(&mut self) {
        if self.retry_due.is_some() {
            return self.write_backlog();
        }
        self.attempt(|writer| {
            let now = writer.now();
            if writer.sync_due.is_some_and(|due| due <= now) {
                writer.sync()?;
            } else if writer.mark_due.take_if(|due| *due <= now).is_some() {
                writer.wal.mark()?;
            }
            writer.space.check(&writer.cx, now);
            if writer.idle.expire(writer.usage(), now) {
                writer.renewal_due = Some(now);
            }
            writer.reclaim()
        });
    }

    /// Syncs and closes the WAL, after all machines have finished.
    pub fn close(&mut self) {
        self.backlog.extend(self.block_syncs.abandon());
        self.write_backlog();
        self.attempt(|writer| {
            writer.sync()?;
            if writer.renewal_due.take().is_some() {
                writer.wal.renew()?;
            }
            writer.wal.recycle()?;
            writer.wal.close()
        });
    }

    fn now(&self) -> Duration {
        self.cx.host.now().monotonic
    }

    fn attempt(&mut self, work: impl FnOnce(&mut Self) -> Result<(), wal::Error>) -> bool {
        if self.cx.stats.failure.get().is_some() {
            return false;
        }
        // A stall counts as one long write, so that this server's leaders step down.
        let was_stalled = self.retry_due.take().is_some();
        self.cx.stats.activity.fetch_add(u64::from(!was_stalled), Relaxed);
        let result = self.wal.resume().and_then(|()| work(self));
        match &result {
            Err(error) if error.is_transient() && !self.cx.stats.is_stopping.load(Relaxed) => {
                self.stall(error);
                return false;
            }
            Err(error) => self.fail(error),
            Ok(()) => {}
        }
        self.cx.stats.activity.fetch_add(1, Relaxed);
        result.is_ok()
    }

    fn stall(&mut self, error: &wal::Error) {
        let now = self.now();
        self.retry_due = Some(now + RETRY_AFTER);
        self.space.check(&self.cx, now);
        if self.cx.stats.stall.lock().replace(error.to_string()).is_none() {
            tracing::error!("JetStream WAL cannot be written and is retrying: {error}");
        }
    }

    fn after_commit(&mut self) {
        for (group, log) in self.reloaded.drain(..) {
            self.cx.mailboxes.post(group, ControlInput::Reopen(Box::new(log)));
        }
        if self.attempt(Self::reclaim) && self.cx.stats.stall.lock().take().is_some() {
            tracing::info!("JetStream WAL can be written again");
        }
    }

    fn commit(&mut self, batches: &[Batch]) -> Result<(), wal::Error> {
        let records =
            batches.iter().flat_map(|batch| batch.records.iter().map(move |record| (batch, record)));
        let now = self.now();
        for (batch, (group, record)) in records.skip(self.appended) {
            match record {
                Record::WrittenAhead(entry, chunks) if batch.are_blocks_synced => {
                    self.append_stub(*group, entry, chunks)?;
                }
                _ => self.append(*group, record)?,
            }
            self.has_small_commit |= record.entry().is_some() && !self.block_syncs.is_busy(*group, now);
            self.appended += 1;
        }
        let must_sync = batches.iter().any(|batch| batch.must_sync);
        match self.cx.config.sync {
            // A busy WAL never times out, so a due sync happens here.
            SyncPolicy::Every(interval) if !must_sync && self.sync_due.is_none_or(|due| self.now() < due) => {
                self.wal.flush()?;
                self.sync_due = self.sync_due.or_else(|| Some(self.now() + interval));
            }
            SyncPolicy::BeforeAck | SyncPolicy::Every(_) => self.sync()?,
        }
        self.appended = 0;
        let bytes = batches.iter().map(|batch| batch.receipt.bytes).sum();
        self.cx.stats.bytes.fetch_add(bytes, Relaxed);
        self.space.largest_commit = self.space.largest_commit.max(bytes);
        // Publishers that are about to be answered must find the volume's current state.
        self.space.check(&self.cx, self.cx.host.now().monotonic);
        Ok(())
    }

    fn append_stub(&mut self, id: GroupId, entry: &Entry, chunks: &[WrittenAhead]) -> Result<(), wal::Error> {
        let stub = stub::encode(&entry.payload, chunks);
        let bytes = entry.payload.len().saturating_sub(stub.len()) as u64;
        self.append(id, &Record::Entry(Entry { payload: stub.into(), ..*entry }))?;
        self.wal.count_referenced(bytes);
        self.cx.stats.bytes_in_blocks.fetch_add(bytes, Relaxed);
        Ok(())
    }

    fn append(&mut self, id: GroupId, record: &Record) -> Result<(), wal::Error> {
        let group = in_wal(id);
        let record = match *record {
            Record::Entry(ref entry) | Record::WrittenAhead(ref entry, _) => {
                let Entry { index, term, is_membership, ref payload } = *entry;
                wal::Record::Entry { group, index, term, is_membership, payload }
            }
            Record::HardState(multiraft::HardState { term, vote, commit }) => {
                let state = wal::HardState { term, vote: vote.map_or(0, |peer| peer.0), commit };
                wal::Record::HardState { group, state }
            }
            Record::Descriptor(ref bytes) => wal::Record::Descriptor { group, bytes },
            Record::Released(Position { index, term }, checkpoint) => {
                wal::Record::Released { group, index, term, checkpoint }
            }
            Record::Reset(Position { index, term }, checkpoint) => {
                wal::Record::Reset { group, index, term, checkpoint }
            }
            Record::Removed => {
                self.relocated.remove(&id);
                wal::Record::Removed { group }
            }
            Record::SetAside => return self.wal.set_aside(group).map(drop),
            Record::Relocate => return self.relocate(id),
            Record::Reload => return self.reload(id),
            Record::Erased => {
                self.renewal_due = self.renewal_due.or_else(|| Some(self.now() + RENEW_WITHIN));
                return Ok(());
            }
            Record::DamageRecorded => {
                self.renewal_due = Some(self.now());
                return Ok(());
            }
            Record::Read(ref range, bytes_max) => {
                self.wal.flush()?;
                follower_read::spawn(&self.cx, &self.wal, id, range.clone(), bytes_max);
                return Ok(());
            }
        };
        self.wal.append(record)
    }

    /// Relocates a group at most once per segment of new data. Otherwise a group with several segments of
    /// entries would be copied without end.
    fn relocate(&mut self, group: GroupId) -> Result<(), wal::Error> {
        let written = self.cx.stats.bytes.load(Relaxed);
        if self.relocated.get(&group).is_some_and(|until| written < *until) && !self.wal.is_renewing() {
            return Ok(());
        }
        self.relocated.insert(group, written + self.cx.config.wal.segment_bytes);
        self.wal.relocate(in_wal(group)).or_else(|error| self.unreadable(group, error))
    }

    fn reload(&mut self, group: GroupId) -> Result<(), wal::Error> {
        let mut log = GroupLog::default();
        let replayed = self.wal.replay(in_wal(group), &mut |record| log.replay(record));
        replayed.map(|()| self.reloaded.push((group, log))).or_else(|error| self.unreadable(group, error))
    }

    /// A read error leaves the WAL writable, but only recovery can deal with the damage.
    fn unreadable(&self, group: GroupId, error: wal::Error) -> Result<(), wal::Error> {
        if self.wal.failure().is_some() {
            return Err(error);
        }
        self.cx.health.require_restart(format!("group {group} is unreadable: {error}"));
        Ok(())
    }

    fn sync(&mut self) -> Result<(), wal::Error> {
        self.sync_due = None;
        if !self.wal.is_dirty() {
            return Ok(());
        }
        let began = self.now();
        self.wal.sync()?;
        let ended = self.now();
        self.cx.stats.record_sync(began.saturating_sub(self.block_syncs.take_duration()), ended);
        if std::mem::take(&mut self.has_small_commit) {
            self.cx.pace.record_small_commit(began, ended);
        }
        self.cx.stats.position.store(self.wal.position(), Relaxed);
        self.mark_due = Some(ended + MARK_AFTER);
        Ok(())
    }

    fn needs_oldest_segment(&self) -> bool {
        self.wal.segments() > SEGMENTS_MAX || self.wal.is_renewing()
    }

    fn usage(&self) -> Usage {
        Usage {
            segment_bytes: self.cx.config.wal.segment_bytes,
            held_bytes: self.wal.bytes(),
            written_bytes: self.cx.stats.bytes.load(Relaxed),
            groups: self.wal.group_count(),
            is_disk_low: self.cx.usage.is_disk_low.load(Relaxed),
        }
    }

    /// Recycles segments. If the WAL is large or being renewed, asks groups to release the oldest one.
    fn reclaim(&mut self) -> Result<(), wal::Error> {
        let now = self.now();
        self.idle.arm(self.usage(), now);
        if self.renewal_due.is_some_and(|due| due <= now) {
            self.wal.renew()?;
            self.renewal_due = None;
        }
        self.wal.recycle()?;
        self.cx.stats.held.store(self.wal.bytes(), Relaxed);
        let is_overfull = self.wal.bytes_in_use() > OVERFULL_SEGMENTS * self.cx.config.wal.segment_bytes;
        self.cx.stats.is_overfull.store(is_overfull || self.space.is_tight, Relaxed);
        if !self.needs_oldest_segment() {
            return Ok(());
        }
        let extent = (self.wal.oldest_segment(), self.wal.segments());
        if self.asked.is_some_and(|(asked, at)| asked == extent && now < at + ASK_AGAIN) {
            return Ok(());
        }
        self.asked = Some((extent, now));
        for group in self.wal.oldest_segment_groups().into_iter().map(|group| GroupId(group.0)) {
            self.cx.mailboxes.post_wal_event(self.cx.mailboxes.owner(group), WalEvent::Reclaim { group });
        }
        Ok(())
    }

    /// After a failed write or sync the WAL's contents are unknown, so it accepts nothing more.
    fn fail(&mut self, error: &wal::Error) {
        if self.cx.stats.failure.set(error.to_string()).is_err() {
            return;
        }
        tracing::error!("JetStream WAL failed; this server stores nothing until it is restarted: {error}");
        self.cx.health.require_restart(error.to_string());
        let failure = Failure::of(error);
        for owner in (0..self.cx.mailboxes.shards.len()).map(Owner::Shard).chain([Owner::Meta]) {
            self.cx.mailboxes.post_wal_event(owner, WalEvent::Failed(failure.clone()));
        }
    }
}
