//! Continues one stream's series of restore points. A [`History`] is valid for one leadership.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use api::jetstream::stream::StreamState;
use budget::{Holder, Semaphore};
use futures::{TryStreamExt as _, stream};
use store::Timestamp;
use store::stream::Snapshot;

use crate::base::{Base, Summary};
use crate::capture::{Capture, Previous};
use crate::cluster::Cluster;
use crate::error::Error;
use crate::loss::Loss;
use crate::manifest::{Epoch, Manifest, Segment};
use crate::names::{ClusterId, Object, PointName, SegmentName, StreamDir, StreamId};
use crate::plan::{self, Gap, Rules};
use crate::repository::{Listing, Repository};
use crate::segment;
use crate::sequences::Sequences;

/// The segments of one stream that are uploaded at a time.
const PARALLEL_SEGMENTS: usize = 4;
/// A long upload records its progress after this many segments, or more if the record is large.
const SEGMENTS_PER_PROGRESS: usize = 16;
/// The first segment of an upload may be this fraction of a full one, if the stream's totals suggest so.
const SMALL_SEGMENT_DIVISOR: u64 = 32;
/// A point needs no base while its lists are smaller than this fraction of a segment.
const SMALL_LISTS_DIVISOR: u64 = 1024;
const SMALL_LISTS_MIN: u64 = 128;

/// The surroundings of an upload.
pub struct Upload<'a> {
    /// The destination.
    pub repository: &'a Repository,
    /// The server's memory for segments.
    pub budget: &'a Arc<Semaphore>,
    /// The size at which a segment is closed, before compression.
    pub segment_bytes: u64,
    /// How long restore points are kept.
    pub retention: Duration,
    /// Asked with the number of segments so far. If it returns true, the upload ends with [`Outcome::Paused`].
    pub should_pause: &'a dyn Fn(usize) -> bool,
}

/// How an upload has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The newest point already has this state.
    Unchanged,
    /// There is a new point.
    Written,
    /// It has made progress, and needs a new capture to continue.
    Paused,
}

/// The state that the usable segments were read from, or a later one.
#[derive(Debug)]
struct Basis {
    name: PointName,
    last_sequence: u64,
    last_timestamp: i128,
    /// Present until the first capture has been compared with it.
    live: Option<Sequences>,
}

/// What a leader knows about its stream's objects.
#[derive(Debug)]
pub struct History {
    cluster: ClusterId,
    stream: StreamId,
    dir: StreamDir,
    epoch: Epoch,
    /// The serial of the next point.
    serial: u64,
    /// The segments that the next point may use, ascending and disjoint.
    segments: Vec<Segment>,
    basis: Option<Basis>,
    /// The live sequences of the last capture, until the next one takes them.
    live: Option<Sequences>,
    /// The digest of the newest point, if all its segments exist.
    digest: Option<u64>,
    /// That point.
    point: Option<PointName>,
    /// The name of its base.
    point_base: Option<PointName>,
    /// The base that the next point may use.
    base: Option<Base>,
    /// The newest point's content, while the next capture has to be compared with it: in a new leadership, and after damage.
    inherited: Option<Manifest>,
    /// Why that point cannot be read, and the last sequence in any segment.
    unread: Option<(Error, u64)>,
    loss: Option<Loss>,
    /// [`Loss::count_held`] of the last capture.
    held: u64,
    /// The number of damaged sequences in the last capture. `None` before the first.
    damaged: Option<usize>,
    /// Segments uploaded since the last point or progress record.
    unrecorded: usize,
    /// The time of the oldest point, when it was last known.
    pub first_point: Option<Timestamp>,
    /// When a new point is due even if the stream does not change.
    pub rewrite_at: Option<Timestamp>,
    /// The directory may hold objects that retention will delete.
    pub has_garbage: bool,
}

impl History {
    /// Reads the newest point or progress record. If that is unusable, the next upload starts from nothing.
    pub async fn load(
        repository: &Repository,
        cluster: ClusterId,
        stream: StreamId,
        epoch: Epoch,
    ) -> Result<Self, Error> {
        let dir = StreamDir::new(cluster, &stream);
        let listing = repository.list(&dir).await?;
        let serial = listing.points.last().map_or(1, |point| point.serial + 1);
        let progress = listing.progress.last().filter(|progress| progress.serial == serial);
        let newest = progress.map(|name| (*name, Object::Progress(*name)));
        let newest = newest.or_else(|| listing.points.last().map(|name| (*name, Object::Point(*name))));
        let readable = listing.points.iter().filter(|point| listing.is_readable(Object::Point(**point)));
        let mut history = Self {
            cluster,
            stream,
            dir,
            epoch,
            serial,
            segments: Vec::new(),
            basis: None,
            live: None,
            digest: None,
            point: listing.points.last().copied(),
            point_base: None,
            base: None,
            inherited: None,
            unread: None,
            loss: None,
            held: 0,
            damaged: None,
            unrecorded: 0,
            first_point: readable.map(|point| point.time).min(),
            rewrite_at: None,
            has_garbage: newest.is_some() || !listing.segments.is_empty(),
        };
        let Some((name, object)) = newest else { return Ok(history) };
        let repository = &repository.with_plain_objects();
        history.inherit(repository, &listing).await?;
        history.point_base = history.inherited.as_ref().and_then(Manifest::base);
        history.loss = history.inherited.as_ref().and_then(|point| point.loss.clone());
        let held = history.inherited.as_ref().zip(history.loss.as_ref());
        history.held = held.map_or(0, |(point, loss)| loss.count_held(point));
        let mut manifest = history.inherited.clone();
        if progress.is_some() {
            manifest = Manifest::read_if_intact(repository, &history.dir, object).await?;
        }
        // After a change of key everything is written again, so that the old key is needed only for old points.
        let is_usable = |own: &Manifest| own.epoch == epoch && own.key == repository.current_key();
        let Some(manifest) = manifest.filter(is_usable) else { return Ok(history) };
        let exists = |segment: &&Segment| listing.is_readable(Object::Segment(segment.name));
        history.segments = manifest.segments.iter().filter(exists).copied().collect();
        if history.find_denied(repository, history.oldest_segment()).await?.is_some() {
            (history.segments, history.first_point) = (Vec::new(), None);
        }
        let is_whole = progress.is_none() && history.segments.len() == manifest.segments.len();
        history.digest = is_whole.then_some(manifest.digest);
        history.has_garbage = !is_whole
            || listing.points.len() + listing.progress.len() > 1
            || listing.segments.len() > history.segments.len();
        history.basis = Some(Basis::new(name, &manifest.state, Some(manifest.live)));
        Ok(history)
    }

    /// Reads the newest point, to compare the next capture with it.
    async fn inherit(&mut self, repository: &Repository, listing: &Listing) -> Result<(), Error> {
        let Some(point) = self.point else { return Ok(()) };
        match Manifest::read(repository, &self.dir, Object::Point(point)).await {
            Ok(manifest) => self.inherited = Some(manifest),
            Err(error) if error.is_unreadable() => {
                if matches!(error, Error::Denied { .. }) {
                    self.cluster(repository).confirm_reads().await?;
                    self.first_point = None;
                }
                self.unread = Some((error, listing.segments.iter().map(|name| name.last).max().unwrap_or(0)));
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn cluster(&self, repository: &Repository) -> Cluster {
        Cluster { repository: repository.clone(), id: self.cluster }
    }

    /// A listing does not show that the bucket denies an object. Its keys and rules change with time, so this segment
    /// stands for the others.
    fn oldest_segment(&self) -> Option<Object> {
        self.segments
            .iter()
            .map(|own| own.name)
            .min_by_key(|name| (name.serial, name.time))
            .map(Object::Segment)
    }

    /// The first of these objects that the bucket denies. It fails if a new upload would be denied too.
    async fn find_denied(
        &self,
        repository: &Repository,
        objects: impl IntoIterator<Item = Object>,
    ) -> Result<Option<Object>, Error> {
        for object in objects {
            match repository.probe(&self.dir.key(object)).await {
                Err(error) if error.is_unreadable() => {
                    return self.cluster(repository).confirm_reads().await.map(|()| Some(object));
                }
                result => result?,
            }
        }
        Ok(None)
    }

    /// The stream's directory.
    pub fn dir(&self) -> &StreamDir {
        &self.dir
    }

    /// The argument for [`Capture::new`].
    pub fn begin_capture(&mut self) -> Previous {
        let probe = self.basis.as_ref().filter(|basis| basis.live.is_some()).map(|basis| basis.last_sequence);
        Previous { probe, live: self.live.take() }
    }

    /// The serial of the point that the last upload has not finished.
    pub fn unfinished(&self) -> Option<u64> {
        self.digest.is_none().then_some(self.serial)
    }

    /// Checks after a finished upload that its point and segments are in the bucket. If not, it returns the URL of a
    /// missing, archived or denied object, and the next upload replaces them.
    pub async fn find_loss(&mut self, repository: &Repository) -> Result<Option<String>, Error> {
        let listing = repository.list(&self.dir).await?;
        let is_listed = |object: &Object| listing.is_readable(*object);
        let mut records = self.point.map(Object::Point).into_iter().chain(self.point_base.map(Object::Base));
        let probed = self.oldest_segment().into_iter().chain(records.clone());
        let denied = self.find_denied(repository, probed.filter(is_listed)).await?;
        let is_lost = |segment: &mut Segment| denied.is_some() || !is_listed(&Object::Segment(segment.name));
        let segments: Vec<_> = self.segments.extract_if(.., is_lost).collect();
        let lost = denied.or_else(|| records.find(|record| !is_listed(record)));
        let lost = lost.or_else(|| segments.first().map(|segment| Object::Segment(segment.name)));
        if lost.is_some() {
            (self.digest, self.first_point, self.base) = (None, None, None);
        }
        Ok(lost.map(|object| repository.url(&self.dir.key(object))))
    }

    /// Uploads the messages that the bucket lacks, then a point. A failed or cancelled call keeps its progress.
    /// After [`Error::PossibleLoss`], the history has to be loaded again.
    pub async fn upload(&mut self, upload: &Upload<'_>, mut capture: Capture) -> Result<Outcome, Error> {
        let mut manifest = capture.manifest(&self.stream, self.epoch)?;
        self.live = Some(manifest.live.clone());
        self.update_loss(upload.repository, &manifest, &capture).await?;
        manifest.loss.clone_from(&self.loss);
        if self.basis.as_ref().is_some_and(|basis| basis.is_contradicted(&capture, &manifest)) {
            (self.segments, self.digest) = (Vec::new(), None);
        }
        let name = PointName { serial: self.serial, index: capture.index, time: capture.time };
        // An attempt that follows a point or another attempt leaves something for retention.
        self.has_garbage |= self.digest != Some(manifest.digest) && self.basis.is_some();
        self.basis = Some(Basis::new(name, &manifest.state, None));
        let Upload { segment_bytes, retention, .. } = *upload;
        let rules = Rules { now: name.time, retention, segment_bytes, serial: self.serial };
        let plan = plan::plan(&self.segments, &manifest.live, rules);
        self.rewrite_at = plan.rewrite_at;
        if self.digest == Some(manifest.digest) {
            // A restore to the present would miss a point that a clock has dated into the future.
            if plan.kept == self.segments && self.point.is_none_or(|point| point.time <= name.time) {
                return Ok(Outcome::Unchanged);
            }
            self.has_garbage = true;
        }
        (self.segments, self.digest) = (plan.kept, None);
        if !self.fill_gaps(upload, name, &mut manifest, &mut *capture.snapshot).await? {
            return Ok(Outcome::Paused);
        }
        drop(capture);
        let digest = manifest.digest;
        self.write_point(upload, name, manifest).await?;
        (self.serial, self.digest, self.point) = (self.serial + 1, Some(digest), Some(name));
        self.first_point.get_or_insert(name.time);
        Ok(Outcome::Written)
    }

    /// Records the messages that a fault has taken since the newest point, and those that have returned.
    async fn update_loss(
        &mut self,
        repository: &Repository,
        stream: &Manifest,
        capture: &Capture,
    ) -> Result<(), Error> {
        if self.damaged.is_some_and(|known| known != capture.damaged.len()) {
            self.inherit(&repository.with_plain_objects(), &repository.list(&self.dir).await?).await?;
        }
        self.damaged = Some(capture.damaged.len());
        if let Some((cause, last_saved)) = self.unread.take()
            && (stream.state.last_seq < last_saved
                || capture.last_loss.is_some()
                || self.epoch != Epoch::default())
        {
            return Err(Error::PossibleLoss(Box::new(cause)));
        }
        let found = self.point.zip(self.inherited.take()).and_then(|(name, point)| {
            let reused = Basis::new(name, &point.state, None).find_reused(capture);
            Loss::find((name, &point), stream, capture, reused)
        });
        let is_new = found.is_some();
        self.loss = found.or_else(|| self.loss.take());
        if let Some(loss) = &mut self.loss {
            let before = std::mem::replace(&mut self.held, loss.count_held(stream));
            loss.deduct(if is_new { 0 } else { self.held.saturating_sub(before) });
        }
        Ok(())
    }

    /// Uploads the segments that `manifest` lacks. Returns false if it was paused.
    async fn fill_gaps(
        &mut self,
        upload: &Upload<'_>,
        point: PointName,
        manifest: &mut Manifest,
        snapshot: &mut dyn Snapshot,
    ) -> Result<bool, Error> {
        let gaps = plan::gaps(&self.segments, &manifest.live).into();
        let message_bytes = manifest.state.bytes / manifest.state.messages.max(1);
        let (dir, packed) = (self.dir.clone(), 0);
        let source = Source { upload, dir: &dir, point, snapshot, gaps, message_bytes, packed };
        let segments = stream::try_unfold(source, Source::next).try_buffered(PARALLEL_SEGMENTS);
        let mut segments = std::pin::pin!(segments);
        while let Some(segment) = segments.try_next().await? {
            let position = self.segments.partition_point(|own| own.name < segment.name);
            self.segments.insert(position, segment);
            self.unrecorded += 1;
            if self.unrecorded >= SEGMENTS_PER_PROGRESS.max(self.segments.len() / SEGMENTS_PER_PROGRESS) {
                // The name must be new, and sort above the earlier records of this capture.
                let time = Timestamp(point.time.0.saturating_add(self.segments.len() as i64));
                self.has_garbage = true;
                self.record(upload.repository, Object::Progress(PointName { time, ..point }), manifest)
                    .await?;
            }
        }
        Ok(plan::gaps(&self.segments, &manifest.live).is_empty())
    }

    async fn write_point(
        &mut self,
        upload: &Upload<'_>,
        name: PointName,
        mut manifest: Manifest,
    ) -> Result<(), Error> {
        let consumers = Summary::of_consumers(&manifest)?;
        let size = Base::size(&manifest, &self.segments, &consumers);
        // A failed upload forgets the base, so only consecutive points share one. Pruning relies on that.
        let earlier = self.base.take();
        if (size as u64) < SMALL_LISTS_MIN.max(upload.segment_bytes / SMALL_LISTS_DIVISOR) {
            self.record(upload.repository, Object::Point(name), &mut manifest).await?;
            self.point_base = None;
            return Ok(());
        }
        let mut base = match earlier.filter(|base| base.spent < size) {
            Some(base) => base,
            None => {
                self.record(upload.repository, Object::Base(name), &mut manifest).await?;
                Base::new(name, &manifest, consumers.clone())
            }
        };
        base.reduce(&mut manifest, &self.segments, &consumers);
        upload.repository.put(&self.dir.key(Object::Point(name)), manifest.encode()?).await?;
        (self.point_base, self.base, self.unrecorded) = (Some(base.name), Some(base), 0);
        Ok(())
    }

    /// Writes a manifest with its whole lists.
    async fn record(
        &mut self,
        repository: &Repository,
        object: Object,
        manifest: &mut Manifest,
    ) -> Result<(), Error> {
        manifest.segments.clone_from(&self.segments);
        repository.put(&self.dir.key(object), manifest.encode()?).await?;
        self.unrecorded = 0;
        Ok(())
    }
}

impl Basis {
    fn new(name: PointName, state: &StreamState, live: Option<Sequences>) -> Self {
        Self { name, last_sequence: state.last_seq, last_timestamp: state.last_ts.unix_nanos(), live }
    }

    /// Whether the stream cannot have evolved from this state, although its history is the same: no peer has
    /// witnessed a power loss without syncs, or the rollback of a volume.
    fn is_contradicted(&self, capture: &Capture, manifest: &Manifest) -> bool {
        manifest.state.last_seq < self.last_sequence
            || self.find_reused(capture).is_some()
            || self.live.as_ref().is_some_and(|live| !manifest.live.is_subset_up_to(live, self.last_sequence))
    }

    /// Sequences that were used again form the end of the old range, and have later timestamps.
    fn find_reused(&self, capture: &Capture) -> Option<u64> {
        let (sequence, timestamp) = capture.probed.filter(|(sequence, _)| *sequence <= self.last_sequence)?;
        let is_reused = match i128::from(timestamp.0) {
            time if sequence == self.last_sequence => time != self.last_timestamp,
            time => time > self.last_timestamp.max(self.name.time.0.into()),
        };
        is_reused.then_some(sequence)
    }
}

/// Packs the gaps into segments, one at a time.
struct Source<'a> {
    upload: &'a Upload<'a>,
    dir: &'a StreamDir,
    point: PointName,
    snapshot: &'a mut dyn Snapshot,
    gaps: VecDeque<Gap>,
    /// The expected size of a message.
    message_bytes: u64,
    packed: usize,
}

impl Source<'_> {
    /// Packs the next segment, and returns its upload.
    async fn next(mut self) -> Result<Option<(impl Future<Output = Result<Segment, Error>>, Self)>, Error> {
        let Upload { repository, budget, segment_bytes, should_pause, .. } = *self.upload;
        let Some(Gap { range, messages }) = self.gaps.pop_front() else { return Ok(None) };
        if self.packed > 0 && should_pause(self.packed) {
            return Ok(None);
        }
        // Most uploads are small, and many of those fit into the budget.
        let expected = messages.saturating_mul(self.message_bytes).saturating_mul(2);
        let bytes_max = expected.clamp(segment_bytes / SMALL_SEGMENT_DIVISOR, segment_bytes);
        let lease = budget.acquire(Holder::SOLE, bytes_max as usize).await;
        let packed = segment::pack(self.snapshot, range.clone(), bytes_max)?;
        let remaining = messages.checked_sub(packed.messages).filter(|_| packed.messages > 0);
        let Some(messages) = remaining else {
            return Err(Error::Stream(format!("its store miscounts the messages from {}", range.start())));
        };
        if messages > 0 {
            self.gaps.push_front(Gap { range: packed.last + 1..=*range.end(), messages });
            self.message_bytes = self.message_bytes.max(packed.bytes / packed.messages);
        }
        self.packed += 1;
        let PointName { serial, time, .. } = self.point;
        let name = SegmentName { first: packed.first, last: packed.last, serial, time: time.0 };
        let key = self.dir.key(Object::Segment(name));
        let put = async move {
            repository.put(&key, packed.frames).await?;
            drop(lease);
            Ok(Segment { name, messages: packed.messages, bytes: packed.bytes })
        };
        Ok(Some((put, self)))
    }
}
