//! Holds a busy group's records while its blocks are synced in the background, so that other groups commit meanwhile.
//!
//! A stub must never be durable before its chunks. The records of one group keep their order, and those of
//! different groups do not depend on each other.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use multiraft::GroupId;
use store::stream::WrittenAhead;

use super::context::Context;
use crate::base::wal_batch::{Batch, Record};

/// A group counts as busy for this long after a sync of its blocks.
const BUSY_FOR: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct BlockSyncs {
    running: BTreeMap<GroupId, Running>,
    /// The number of syncs so far.
    started: u64,
    /// When the last sync of each busy group ended.
    ended: BTreeMap<GroupId, Duration>,
    /// The longest sync whose records have not been through a WAL sync yet.
    longest: Duration,
}

/// The sync of one group's blocks.
struct Running {
    number: u64,
    outcome: Arc<OnceLock<Outcome>>,
    /// The group's parts of batches, whose chunks the sync covers.
    covered: Vec<Batch>,
    /// The parts that have arrived since.
    later: Vec<Batch>,
}

#[derive(Clone, Copy)]
struct Outcome {
    is_synced: bool,
    duration: Duration,
}

impl BlockSyncs {
    /// Whether a part of the batch may have to wait for a sync of blocks.
    pub(super) fn may_hold(&self, cx: &Context, batch: &Batch) -> bool {
        batch.bytes_written_ahead >= cx.config.busy_bytes
            || !self.running.is_empty() && batch.groups().any(|group| self.running.contains_key(&group))
    }

    /// Takes new batches, and returns all that can be logged now.
    pub(super) fn advance(&mut self, cx: &Context, mut batches: Vec<Batch>) -> Vec<Batch> {
        batches.retain(|batch| !batch.is_empty());
        let written_ahead: usize = batches.iter().map(|batch| batch.bytes_written_ahead).sum();
        if self.running.is_empty() && written_ahead < cx.config.busy_bytes {
            return batches;
        }
        let (mut ready, mut unsorted) = self.finish(cx.host.now().monotonic);
        unsorted.extend(batches);
        for (group, bytes) in bytes_written_ahead(&unsorted) {
            if bytes >= cx.config.busy_bytes && !self.running.contains_key(&group) {
                self.start(cx, group, split_off(&mut unsorted, group));
            }
        }
        for (group, running) in &mut self.running {
            running.later.extend(split_off(&mut unsorted, *group));
        }
        let oldest = self.running.values().map(|running| running.number).min();
        cx.stats.oldest_block_sync.store(oldest.unwrap_or(0), Relaxed);
        ready.extend(unsorted.into_iter().filter(|batch| !batch.is_empty()));
        ready
    }

    /// Returns all waiting records, to be logged whole.
    pub(super) fn abandon(&mut self) -> Vec<Batch> {
        let running = std::mem::take(&mut self.running).into_values();
        running.flat_map(|running| running.covered.into_iter().chain(running.later)).collect()
    }

    pub(super) fn is_busy(&self, group: GroupId, now: Duration) -> bool {
        self.running.contains_key(&group) || self.ended.get(&group).is_some_and(|at| now < *at + BUSY_FOR)
    }

    /// How long the records of the next WAL sync have waited for their blocks.
    pub(super) fn take_duration(&mut self) -> Duration {
        std::mem::take(&mut self.longest)
    }

    /// Removes the syncs that have ended. Returns the records that they covered, and the later ones.
    fn finish(&mut self, now: Duration) -> (Vec<Batch>, Vec<Batch>) {
        let (mut covered, mut later) = (Vec::new(), Vec::new());
        self.ended.retain(|_, at| now < *at + BUSY_FOR);
        self.running.retain(|group, running| {
            let Some(&Outcome { is_synced, duration }) = running.outcome.get() else { return true };
            covered
                .extend(running.covered.drain(..).map(|part| Batch { are_blocks_synced: is_synced, ..part }));
            later.append(&mut running.later);
            self.ended.insert(*group, now);
            self.longest = self.longest.max(duration);
            false
        });
        (covered, later)
    }

    /// If the sync fails, the group's entries are logged whole, and only its own next checkpoint fails.
    fn start(&mut self, cx: &Context, group: GroupId, covered: Vec<Batch>) {
        let mut files = Vec::from_iter(chunks(&covered).map(|(_, chunk)| chunk.clone()));
        files.dedup_by(|chunk, previous| chunk.shares_file(previous));
        let outcome = Arc::new(OnceLock::new());
        self.started += 1;
        let running =
            Running { number: self.started, outcome: Arc::clone(&outcome), covered, later: Vec::new() };
        self.running.insert(group, running);
        let host = Arc::clone(&cx.host);
        cx.host.spawn_sync(Box::new(move || {
            let began = host.now().monotonic;
            let result = files.iter().try_for_each(WrittenAhead::sync);
            if let Err(error) = &result {
                tracing::debug!("JetStream logs the messages of group {group}: {error}");
            }
            let duration = host.now().monotonic.saturating_sub(began);
            outcome.get_or_init(|| Outcome { is_synced: result.is_ok(), duration });
            // An empty batch wakes the writer.
            host.write_wal(Batch::default());
        }));
    }
}

fn chunks(batches: &[Batch]) -> impl Iterator<Item = (GroupId, &WrittenAhead)> {
    batches.iter().flat_map(|batch| &batch.records).flat_map(|(group, record)| {
        let chunks = if let Record::WrittenAhead(_, chunks) = record { &chunks[..] } else { &[] };
        chunks.iter().map(|chunk| (*group, chunk))
    })
}

fn bytes_written_ahead(batches: &[Batch]) -> BTreeMap<GroupId, usize> {
    let mut groups = BTreeMap::new();
    chunks(batches).for_each(|(group, chunk)| *groups.entry(group).or_default() += chunk.bytes);
    groups
}

/// Takes a group's parts out of the batches.
fn split_off(batches: &mut [Batch], group: GroupId) -> Vec<Batch> {
    batches.iter_mut().map(|batch| batch.split_off(group)).filter(|part| !part.is_empty()).collect()
}
