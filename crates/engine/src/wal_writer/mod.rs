//! Group commit: writes the batches of all machines, syncs once, and confirms them.
//!
//! Machines keep working during a sync, and their next batches share the next one. The slower the disk, the
//! larger the batches.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use multiraft::{Entry, Position};
use store::disk::Failure;
use store::wal::{self, GroupId, Wal};

use crate::input::WalEvent;
use crate::settings::SyncPolicy;
use crate::shared::Shared;
use crate::wal_batch::{Batch, Owner, Record};

/// Above this many segments, the groups in the oldest one are asked to release it.
const SEGMENTS_MAX: usize = 4;
/// Pause before they are asked again.
const ASK_AGAIN: Duration = Duration::from_secs(1);
/// Idle time after which a mark is written to prove the last sync.
const MARK_AFTER: Duration = Duration::from_millis(200);
/// Delay between an erasure and the replacement of all segments. That checkpoints every stream, so many
/// erasures share it.
const RENEW_WITHIN: Duration = Duration::from_secs(60);

/// Owns the WAL. All times are monotonic.
pub struct WalWriter {
    wal: Wal,
    shared: Arc<Shared>,
    sync_due: Option<Duration>,
    mark_due: Option<Duration>,
    renewal_due: Option<Duration>,
    /// The segment that groups were last asked to release, and when.
    asked: Option<(u64, Duration)>,
}

impl WalWriter {
    pub(crate) fn new(wal: Wal, shared: Arc<Shared>) -> Self {
        // The previous process may have died between an erasure and the renewal.
        let renewal_due = (wal.segments() > 1).then(|| shared.host.now().monotonic + RENEW_WITHIN);
        Self { wal, shared, sync_due: None, mark_due: None, renewal_due, asked: None }
    }

    /// Writes and syncs the batches, then confirms them to their machines.
    pub fn write(&mut self, batches: Vec<Batch>) {
        if self.attempt(|writer| writer.commit(&batches)) {
            for batch in batches {
                self.shared.post_wal_event(batch.owner, WalEvent::Persisted(batch.receipt));
            }
        }
    }

    /// Writes and syncs a batch for a machine that waits for the result. Returns false if the WAL has failed.
    pub fn write_in_place(&mut self, batch: &Batch) -> bool {
        self.attempt(|writer| writer.commit(std::slice::from_ref(batch)))
    }

    /// When [`Self::handle_timeout`] is due.
    pub fn deadline(&self) -> Option<Duration> {
        let ask_due = self.asked.filter(|_| self.wal.is_renewing()).map(|(_, at)| at + ASK_AGAIN);
        [self.sync_due.or(self.mark_due), self.renewal_due, ask_due].into_iter().flatten().min()
    }

    /// Performs a due sync, mark or renewal.
    pub fn handle_timeout(&mut self) {
        self.attempt(|writer| {
            let now = writer.now();
            if writer.sync_due.is_some_and(|due| due <= now) {
                writer.sync()?;
            } else if writer.mark_due.take_if(|due| *due <= now).is_some() {
                writer.wal.mark()?;
            }
            writer.reclaim()
        });
    }

    /// Syncs and closes the WAL, after all machines have finished.
    pub fn close(&mut self) {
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
        self.shared.host.now().monotonic
    }

    fn attempt(&mut self, work: impl FnOnce(&mut Self) -> Result<(), wal::Error>) -> bool {
        if self.shared.wal.failure.get().is_some() {
            return false;
        }
        self.shared.wal.activity.fetch_add(1, Relaxed);
        let result = work(self);
        self.shared.wal.activity.fetch_add(1, Relaxed);
        result.inspect_err(|error| self.fail(error)).is_ok()
    }

    fn commit(&mut self, batches: &[Batch]) -> Result<(), wal::Error> {
        for batch in batches {
            for (group, record) in &batch.records {
                self.append(GroupId(*group), record)?;
            }
            self.shared.wal.bytes.fetch_add(batch.receipt.bytes, Relaxed);
        }
        let must_sync = batches.iter().any(|batch| batch.must_sync);
        match self.shared.config.sync {
            // A busy WAL never times out, so a due sync happens here.
            SyncPolicy::Every(interval) if !must_sync && self.sync_due.is_none_or(|due| self.now() < due) => {
                self.wal.flush()?;
                self.sync_due = self.sync_due.or_else(|| Some(self.now() + interval));
            }
            SyncPolicy::BeforeAck | SyncPolicy::Every(_) => self.sync()?,
        }
        // The batches are durable even if this fails.
        if let Err(error) = self.reclaim() {
            self.fail(&error);
        }
        Ok(())
    }

    fn append(&mut self, group: GroupId, record: &Record) -> Result<(), wal::Error> {
        let record = match *record {
            Record::Entry(Entry { index, term, is_membership, ref payload }) => {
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
            Record::Removed => wal::Record::Removed { group },
            Record::SetAside => return self.wal.set_aside(group).map(drop),
            Record::Relocate => return self.wal.relocate(group),
            Record::Erased => {
                self.renewal_due = self.renewal_due.or_else(|| Some(self.now() + RENEW_WITHIN));
                return Ok(());
            }
            Record::Read(ref range, bytes_max) => {
                self.read(group.0, range.clone(), bytes_max);
                return Ok(());
            }
        };
        self.wal.append(record)
    }

    /// Reads entries for a lagging follower. If they are unreadable, the follower gets a snapshot instead.
    fn read(&self, group: u64, range: Range<u64>, bytes_max: usize) {
        let first = range.start;
        let read = self.wal.read(GroupId(group), range, bytes_max).unwrap_or_else(|error| {
            tracing::debug!("JetStream cannot read entry {first} of group {group:016x}: {error}");
            Vec::new()
        });
        let convert = |wal::Entry { index, term, is_membership, payload }| Entry {
            index,
            term,
            is_membership,
            payload,
        };
        let entries = read.into_iter().map(convert).collect();
        self.shared.post_wal_event(self.shared.owner(group), WalEvent::Entries { group, first, entries });
    }

    fn sync(&mut self) -> Result<(), wal::Error> {
        self.sync_due = None;
        if !self.wal.is_dirty() {
            return Ok(());
        }
        let began = self.now();
        self.wal.sync()?;
        let ended = self.now();
        self.shared.wal.record_sync(began, ended);
        self.shared.wal.position.store(self.wal.position(), Relaxed);
        self.mark_due = Some(ended + MARK_AFTER);
        Ok(())
    }

    /// Recycles segments. If the WAL is large or being renewed, asks groups to release the oldest one.
    fn reclaim(&mut self) -> Result<(), wal::Error> {
        let now = self.now();
        if self.renewal_due.take_if(|due| *due <= now).is_some() {
            self.wal.renew()?;
        }
        self.wal.recycle()?;
        self.shared.wal.held.store(self.wal.bytes(), Relaxed);
        if self.wal.segments() <= SEGMENTS_MAX && !self.wal.is_renewing() {
            return Ok(());
        }
        let oldest = self.wal.oldest_segment();
        if self.asked.is_some_and(|(segment, at)| segment == oldest && now < at + ASK_AGAIN) {
            return Ok(());
        }
        self.asked = Some((oldest, now));
        for GroupId(group) in self.wal.oldest_segment_groups() {
            self.shared.post_wal_event(self.shared.owner(group), WalEvent::Reclaim { group });
        }
        Ok(())
    }

    /// After a failed write or sync the WAL's contents are unknown, so it accepts nothing more.
    fn fail(&mut self, error: &wal::Error) {
        (self.sync_due, self.mark_due, self.renewal_due, self.asked) = (None, None, None, None);
        if self.shared.wal.failure.set(error.to_string()).is_err() {
            return;
        }
        tracing::error!("JetStream log failed; this server stores nothing until it is restarted: {error}");
        let failure = Failure::of(error);
        for owner in (0..self.shared.shards.len()).map(Owner::Shard).chain([Owner::Meta]) {
            self.shared.post_wal_event(owner, WalEvent::Failed(failure.clone()));
        }
    }
}
