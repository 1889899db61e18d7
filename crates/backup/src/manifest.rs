//! The content of a restore point: S2 frames of a JSON document, a newline and the live sequences.

use std::collections::{BTreeMap, BTreeSet};

use api::jetstream::metadata::LINEAGE;
use api::jetstream::stream::{StreamConfig, StreamState};
use jetstream::snapshot::document::{ConsumerDocument, SourcePosition};
use jetstream::snapshot::extras::Extras;
use jetstream::source::Lineage;
use serde::{Deserialize, Serialize};
use store::Timestamp;
use store::crypt::KeyId;

use crate::error::Error;
use crate::loss::Loss;
use crate::names::{Object, PointName, SegmentName, StreamDir, StreamId};
use crate::repository::Repository;
use crate::segment::{compress, decompress};
use crate::sequences::Sequences;

/// Changes when a stream restarts from an older copy, after which its sequences may be used again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Epoch(pub u32, pub i64);

/// A segment that a point uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Segment {
    pub(crate) name: SegmentName,
    /// The messages in it, including those that were deleted later.
    pub(crate) messages: u64,
    /// Their size before compression.
    pub(crate) bytes: u64,
}

/// How the schedules and consumers of a stored point differ from those of its base.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Changes {
    /// The sequences and due times that only one of the two has.
    pub(crate) schedules: Vec<(u64, i64)>,
    /// The point keeps the other consumers of the base. Its own replace those of the same name, or follow them.
    pub(crate) deleted_consumers: Vec<String>,
}

/// A stream's state at one log index.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Manifest {
    /// The stream.
    pub stream: StreamId,
    /// Its configuration.
    pub config: StreamConfig,
    /// Its totals.
    pub state: StreamState,
    /// The positions of its configured sources.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sources: Vec<SourcePosition>,
    #[serde(default)]
    pub(crate) extras: Extras,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) loss: Option<Loss>,
    pub(crate) epoch: Epoch,
    /// `View::digest`, which shows whether anything has changed.
    pub(crate) digest: u64,
    pub(crate) consumers: Vec<(String, ConsumerDocument)>,
    /// The serial, index and time of its [base](crate::base). The stored lists are then differences from it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) base: Option<(u64, u64, i64)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) changes: Option<Changes>,
    /// Ascending and disjoint. Those of a restore point cover `live`.
    pub(crate) segments: Vec<Segment>,
    #[serde(skip)]
    pub(crate) live: Sequences,
    /// The key that it was encrypted with. Its segments have the same one.
    #[serde(skip)]
    pub(crate) key: Option<KeyId>,
}

impl Manifest {
    /// The size of its segments before compression.
    pub fn segment_bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.bytes).sum()
    }

    /// The stream's history at this point.
    pub(crate) fn lineage(&self) -> Lineage {
        let (created, Epoch(_, emptied)) = (Timestamp(self.stream.created), self.epoch);
        self.extras.lineage.clone().unwrap_or_else(|| Lineage::initial(&self.config, created, emptied))
    }

    /// Moves the lineage into the metadata of a stream that is restored `now` from this point, taken at `taken`.
    pub fn branch(&mut self, taken: Timestamp, now: Timestamp) {
        let time = self.config.mirror.is_none().then(|| taken.max(jetstream::timestamp(self.state.last_ts)));
        let lineage = self.lineage().branch(now, self.state.last_seq, time);
        self.config.metadata.insert(LINEAGE.to_owned(), lineage.ancestors());
        self.extras.lineage = None;
    }

    /// The last sequence up to which this state continues an earlier one.
    pub(crate) fn shared_with(&self, earlier: &Self) -> u64 {
        let last = earlier.state.last_seq;
        let shared = self.lineage().shared_with(&earlier.lineage(), last).unwrap_or(0);
        // An emptied stream begins at its configured sequence. An update may have moved that past the messages.
        let start = Some(earlier.config.first_seq).filter(|first| *first <= earlier.state.first_seq);
        shared.max(start.unwrap_or(0).saturating_sub(1)).min(self.state.last_seq).min(last)
    }

    /// How far a mirror may have the same messages as a point with this last sequence and time. If its origin has begun
    /// again too, it has later messages under those sequences.
    pub(crate) fn refetched_up_to(&self, last_sequence: u64, time: Timestamp) -> u64 {
        let StreamState { messages, first_seq, first_ts, .. } = self.state;
        let is_later = self.config.mirror.is_some() && messages > 0 && jetstream::timestamp(first_ts) > time;
        if is_later { last_sequence.min(first_seq.saturating_sub(1)) } else { last_sequence }
    }

    pub(crate) fn consumer(&self, name: &str) -> Option<&ConsumerDocument> {
        self.consumers.iter().find(|(own, _)| own == name).map(|(_, consumer)| consumer)
    }

    /// The sequences and due times of its schedules, if it lists them.
    pub(crate) fn schedules(&self) -> Vec<(u64, i64)> {
        self.extras.schedules.iter().flatten().map(|(sequence, due)| (*sequence, *due)).collect()
    }

    pub(crate) fn base(&self) -> Option<PointName> {
        self.base.map(|(serial, index, time)| PointName { serial, index, time: Timestamp(time) })
    }

    /// The other objects that a restore reads.
    pub(crate) fn parts(&self) -> impl Iterator<Item = Object> {
        self.segments.iter().map(|segment| Object::Segment(segment.name)).chain(self.base().map(Object::Base))
    }

    pub(crate) fn encode(&self) -> Result<Vec<u8>, Error> {
        let document = serde_json::to_vec(self).map_err(|error| Error::Stream(error.to_string()))?;
        Ok(compress(&[&document, b"\n", &self.live.encode()]))
    }

    pub(crate) async fn read(
        repository: &Repository,
        dir: &StreamDir,
        object: Object,
    ) -> Result<Self, Error> {
        let mut manifest = Self::read_stored(repository, dir, object).await?;
        if let Some(name) = manifest.base() {
            manifest.complete(Self::read_stored(repository, dir, Object::Base(name)).await?);
        }
        if manifest.live.count() != manifest.state.messages {
            return Err(repository.damaged(&dir.key(object), "its sequences do not match its totals"));
        }
        Ok(manifest)
    }

    /// Adds what a stored point has in common with its base.
    fn complete(&mut self, base: Self) {
        self.segments = difference(&base.segments, &self.segments);
        self.live = base.live.symmetric_difference(&self.live);
        let Some(Changes { schedules, deleted_consumers }) = self.changes.take() else { return };
        if let Some(own) = &mut self.extras.schedules {
            *own = difference(&base.schedules(), &schedules).into_iter().collect();
        }
        let deleted = BTreeSet::from_iter(deleted_consumers);
        let mut consumers =
            Vec::from_iter(base.consumers.into_iter().filter(|(name, _)| !deleted.contains(name)));
        let positions = BTreeMap::from_iter(consumers.iter().map(|(name, _)| name.clone()).zip(0usize..));
        for consumer in std::mem::take(&mut self.consumers) {
            match positions.get(&consumer.0) {
                Some(&position) => consumers[position] = consumer,
                None => consumers.push(consumer),
            }
        }
        self.consumers = consumers;
    }

    async fn read_stored(repository: &Repository, dir: &StreamDir, object: Object) -> Result<Self, Error> {
        let name = dir.key(object);
        let (frames, key) = repository.get(name.clone()).await?;
        let manifest = Self::decode(&frames).map_err(|reason| repository.damaged(&name, reason))?;
        Ok(Self { key, ..manifest })
    }

    /// `None` if the object is [unreadable](Error::is_unreadable).
    pub(crate) async fn read_if_intact(
        repository: &Repository,
        dir: &StreamDir,
        object: Object,
    ) -> Result<Option<Self>, Error> {
        match Self::read(repository, dir, object).await {
            Err(error) if error.is_unreadable() => Ok(None),
            result => result.map(Some),
        }
    }

    fn decode(frames: &[u8]) -> Result<Self, String> {
        let content = decompress(frames)?;
        let end = content.iter().position(|byte| *byte == b'\n').ok_or("it has no sequences")?;
        let manifest: Self = serde_json::from_slice(&content[..end]).map_err(|error| error.to_string())?;
        Ok(Self {
            live: Sequences::decode(&content[end + 1..]).ok_or("its sequences are malformed")?,
            ..manifest
        })
    }
}

/// The members that only one side has, ascending. Applied to one side and the result, it gives the other side again.
pub(crate) fn difference<T: Ord + Copy>(own: &[T], other: &[T]) -> Vec<T> {
    let [own, other] = [own, other].map(BTreeSet::from_iter);
    own.symmetric_difference(&other).map(|member| **member).collect()
}
