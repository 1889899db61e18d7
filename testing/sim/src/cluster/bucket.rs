//! Object storage whose requests fail, take effect late, or take effect twice.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use backup::memory::MemoryBucket;
use backup::{Bucket, BucketError, Page, Pending};
use bytes::Bytes;
use futures::FutureExt as _;
use futures::channel::oneshot;
use parking_lot::Mutex;
use store::disk::fault::FaultDisk;

use super::world::{Event, World};
use crate::plant::Plant;
use crate::random::Random;
use crate::time::{MILLISECOND, SECOND};

/// The longest time between a failed or repeated request and its effect.
pub(crate) const LATE_EFFECT_MAX: u64 = 2 * SECOND;

/// The longest delay, and fault rates in percent.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BucketConditions {
    pub(crate) delay: u64,
    pub(crate) failures: u64,
    pub(crate) repetitions: u64,
}

impl BucketConditions {
    pub(crate) const CALM: Self = Self { delay: 2 * MILLISECOND, failures: 0, repetitions: 0 };
}

#[derive(Clone)]
enum Write {
    Put(String, Bytes),
    Delete(Vec<String>),
}

/// The service that all servers share. A write that has been sent outlives its sender.
pub(crate) struct ObjectStore {
    pub(crate) contents: Arc<MemoryBucket>,
    /// Every object that was ever stored.
    pub(crate) everything: Arc<MemoryBucket>,
    pub(crate) conditions: BucketConditions,
    pub(crate) refuses_deletes: bool,
    /// The directories with a deletion since the last check.
    pub(crate) pruned: BTreeSet<String>,
    pub(crate) counts: BTreeMap<&'static str, u64>,
    /// By time of effect and order of creation.
    writes: BTreeMap<(u64, u64), Write>,
    requests: u64,
    random: Random,
    plant: Option<Plant>,
}

impl ObjectStore {
    pub(crate) fn new(random: Random, plant: Option<Plant>) -> Self {
        Self {
            contents: Arc::default(),
            everything: Arc::default(),
            conditions: BucketConditions::CALM,
            refuses_deletes: false,
            pruned: BTreeSet::new(),
            counts: BTreeMap::new(),
            writes: BTreeMap::new(),
            requests: 0,
            random,
            plant,
        }
    }

    /// The number of requests so far.
    #[cfg(test)]
    pub(crate) fn requests(&self) -> u64 {
        self.requests
    }

    /// Applies the writes that are due.
    pub(crate) fn advance(&mut self, now: u64) {
        while let Some(entry) = self.writes.first_entry().filter(|entry| entry.key().0 <= now) {
            match entry.remove() {
                Write::Put(key, body) => {
                    self.everything.objects.lock().insert(key.clone(), body.clone());
                    self.contents.objects.lock().insert(key, body);
                }
                Write::Delete(keys) => keys.iter().for_each(|key| self.delete(key)),
            }
        }
    }

    fn delete(&mut self, key: &str) {
        let Some((directory, name)) = key.rsplit_once('/') else { return };
        let mut objects = self.contents.objects.lock();
        *self.counts.entry("deleted objects").or_default() += u64::from(objects.remove(key).is_some());
        self.pruned.insert(directory.to_owned());
        if let (Some(Plant::SegmentsExpireWithTheirPoint), ["point", serial, ..]) =
            (self.plant, &name.split('.').collect::<Vec<_>>()[..])
        {
            objects.retain(|key, _| !key.starts_with(&format!("{directory}/segment.{serial}.")));
        }
    }

    /// Returns the time of the answer, and whether the request succeeds.
    fn begin(&mut self, now: u64, write: Option<Write>) -> (u64, bool) {
        let BucketConditions { delay, failures, repetitions } = self.conditions;
        let random = &mut self.random;
        let (effect_at, succeeds) = (now + 1 + random.below(delay), random.below(100) >= failures);
        let is_late = if succeeds { random.below(100) < repetitions } else { random.one_in(2) };
        let late = is_late.then(|| now + 1 + random.below(LATE_EFFECT_MAX));
        let answer_at = effect_at + random.below(delay);
        self.requests += 1;
        *self.counts.entry("failed bucket requests").or_default() += u64::from(!succeeds);
        for time in succeeds.then_some(effect_at).into_iter().chain(late) {
            self.writes.extend(write.clone().map(|write| ((time, self.requests), write)));
        }
        *self.counts.entry("late bucket writes").or_default() += u64::from(is_late && write.is_some());
        (answer_at, succeeds)
    }
}

/// One process's connection to the store.
pub(super) struct SimBucket {
    pub(super) store: Arc<Mutex<ObjectStore>>,
    pub(super) world: Arc<Mutex<World>>,
    pub(super) server: usize,
    /// Nothing leaves the server after its power has failed.
    pub(super) disk: FaultDisk,
}

impl SimBucket {
    /// `read` sees the objects at the start of the request, so its answer is as stale as it may be.
    fn request<T: Send + 'static>(
        &self,
        write: Option<Write>,
        read: impl FnOnce(&MemoryBucket) -> Pending<T>,
    ) -> Pending<T> {
        let (mut world, mut store) = (self.world.lock(), self.store.lock());
        let now = world.clock.now;
        store.advance(now);
        let (answer_at, succeeds) = store.begin(now, write.filter(|_| !self.disk.is_down()));
        let (answer, (sender, receiver)) = (read(&store.contents), oneshot::channel::<()>());
        world.schedule(self.server, answer_at, Event::BucketAnswer(sender));
        let store = Arc::clone(&self.store);
        async move {
            let _ = receiver.await;
            store.lock().advance(answer_at);
            if succeeds {
                answer.await
            } else {
                Err(BucketError::Unavailable("simulated failure".to_owned()))
            }
        }
        .boxed()
    }

    fn write(&self, write: Write) -> Pending<()> {
        self.request(Some(write), |_| std::future::ready(Ok(())).boxed())
    }
}

impl Bucket for SimBucket {
    fn url(&self) -> &str {
        "sim://bucket"
    }

    fn put(&self, key: &str, body: Bytes) -> Pending<()> {
        self.world.lock().bytes_written += body.len() as u64;
        self.write(Write::Put(key.to_owned(), body))
    }

    fn get(&self, key: &str) -> Pending<Option<Bytes>> {
        self.request(None, |contents| contents.get(key))
    }

    fn list(&self, directory: &str, token: Option<&str>) -> Pending<Page> {
        let is_hidden = self.world.lock().planted.is(Plant::HoldsUnlisted) && directory.ends_with("/holds");
        self.request(None, |contents| contents.list(if is_hidden { "none" } else { directory }, token))
    }

    fn delete(&self, keys: Vec<String>) -> Pending<()> {
        if self.store.lock().refuses_deletes {
            let refusal = BucketError::Unavailable("deletes are denied".to_owned());
            return self.request(None, |_| std::future::ready(Err(refusal)).boxed());
        }
        self.write(Write::Delete(keys))
    }
}

impl fmt::Debug for SimBucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "bucket of n{}", self.server)
    }
}
