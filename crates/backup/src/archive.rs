//! Turns a restore point into a `NATSARC1` archive, the format of `nats backup restore`.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use jetstream::snapshot::Entry;
use jetstream::snapshot::archive::{CONSUMER, MAGIC, STATE};
use store::crypt::KeyId;

use crate::copy;
use crate::error::Error;
use crate::manifest::{Manifest, Segment};
use crate::names::Object;
use crate::plan;
use crate::rename::BucketRename;
use crate::repository::Repository;
use crate::segment::{self, Writer};
use crate::selection::Point;
use crate::sequences::Sequences;

/// The segments that are downloaded at a time.
const PARALLEL_SEGMENTS: usize = 3;

type Download = BoxFuture<'static, Result<(Bytes, Option<KeyId>), Error>>;

/// Yields the archive of one point in chunks, with bounded memory.
pub struct Archive {
    /// The point's content.
    pub manifest: Manifest,
    /// The part of [`Manifest::segment_bytes`] that has been returned.
    pub bytes_done: u64,
    /// The most bytes of headers and payload in a returned message, after [`Self::measure_messages`].
    largest_message: Option<usize>,
    rename: Option<BucketRename>,
    repository: Repository,
    point: Point,
    is_begun: bool,
    is_ended: bool,
    /// The segments still to come, with their live sequences.
    segments: VecDeque<(Segment, Sequences)>,
    /// The downloads of the first of them.
    downloads: VecDeque<Download>,
}

impl Archive {
    /// Reads the point.
    pub async fn open(repository: &Repository, point: &Point) -> Result<Self, Error> {
        let object = Object::Point(point.name);
        let mut manifest = Manifest::read(repository, &point.dir, object).await?;
        let live = std::mem::take(&mut manifest.live);
        if let Some(gap) = plan::gaps(&manifest.segments, &live).first() {
            let reason = format!("it has no segment for the messages from {}", gap.range.start());
            return Err(repository.damaged(&point.dir.key(object), reason));
        }
        let mut cursor = live.cursor();
        let split = |segment: &Segment| {
            let mut own = Sequences::default();
            cursor.visit(sequences(segment), |run| own.push(&run));
            (*segment, own)
        };
        Ok(Self {
            segments: manifest.segments.iter().map(split).collect(),
            manifest,
            bytes_done: 0,
            largest_message: None,
            rename: None,
            repository: repository.clone(),
            point: point.clone(),
            is_begun: false,
            is_ended: false,
            downloads: VecDeque::new(),
        })
    }

    /// Changes the manifest and the messages to those of a copy with this name. It must precede the first chunk.
    pub fn make_copy(&mut self, name: &str) {
        self.rename = copy::convert(&mut self.manifest, name);
    }

    /// Unpacks every segment to find [`Self::largest_message`]. It must precede the first chunk.
    pub fn measure_messages(&mut self) {
        self.largest_message = Some(0);
    }

    /// The size of the largest message so far, as `max_msg_size` counts it; zero if messages are not measured.
    pub fn largest_message(&self) -> usize {
        self.largest_message.unwrap_or(0)
    }

    /// Leaves out the remaining segments whose URLs `keep` rejects. It must precede the first chunk or follow an error.
    pub fn retain_segments(&mut self, mut keep: impl FnMut(String) -> bool) {
        let url = |own: &Segment| self.repository.url(&self.point.dir.key(Object::Segment(own.name)));
        self.segments.retain(|(segment, _)| keep(url(segment)));
    }

    /// The next chunk, or `None` after the last. After an error, the next call tries the same chunk again.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        while self.downloads.len() < PARALLEL_SEGMENTS.min(self.segments.len()) {
            let key = self.key(&self.segments[self.downloads.len()].0);
            self.downloads.push_back(self.repository.get(key).boxed());
        }
        if !std::mem::replace(&mut self.is_begun, true) {
            return self.documents().map(Some).map_err(|error| Error::Stream(error.to_string()));
        }
        let Some(download) = self.downloads.pop_front() else {
            let mut end = Writer::default();
            end.put_entry(&Entry::default());
            return Ok((!std::mem::replace(&mut self.is_ended, true)).then(|| end.finish().into()));
        };
        let (segment, live) = &self.segments[0].clone();
        let chunk = download.await.and_then(|(frames, key)| {
            let chunk = if key == self.manifest.key {
                filter(frames, segment, live)
            } else {
                Err("it is not encrypted with the key of its restore point".to_owned())
            };
            let chunk = chunk.and_then(|chunk| match &mut self.largest_message {
                Some(largest) => measure(&chunk, largest).map(|()| chunk),
                None => Ok(chunk),
            });
            let chunk = chunk.and_then(|chunk| match &mut self.rename {
                Some(rename) => rename.apply(&chunk).map(Bytes::from),
                None => Ok(chunk),
            });
            chunk.map_err(|reason| self.repository.damaged(&self.key(segment), reason))
        });
        if chunk.is_ok() {
            self.segments.pop_front();
            self.bytes_done += segment.bytes;
        } else {
            self.downloads.clear();
        }
        chunk.map(Some)
    }

    fn key(&self, segment: &Segment) -> String {
        self.point.dir.key(Object::Segment(segment.name))
    }

    /// The state and the consumers.
    fn documents(&self) -> Result<Bytes, serde_json::Error> {
        let (mut writer, timestamp) = (Writer::default(), self.point.name.time.0);
        let entry = |name: Vec<u8>, document: Vec<u8>| Entry {
            name: name.into(),
            timestamp,
            payload: document.into(),
            ..Entry::default()
        };
        let Manifest { extras, config, sources, state, .. } = &self.manifest;
        let extras = extras.clone().with_sources(config, sources.clone());
        writer.write(MAGIC);
        writer.put_entry(&entry(STATE.to_vec(), extras.encode_with(state)?));
        for (name, document) in &self.manifest.consumers {
            writer.put_entry(&entry([CONSUMER, name.as_bytes()].concat(), serde_json::to_vec(document)?));
        }
        Ok(writer.finish().into())
    }
}

impl std::fmt::Debug for Archive {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Archive").field("point", &self.point).finish_non_exhaustive()
    }
}

fn sequences(segment: &Segment) -> RangeInclusive<u64> {
    segment.name.first..=segment.name.last
}

fn measure(frames: &[u8], largest: &mut usize) -> Result<(), String> {
    segment::unpack(frames, |entry| *largest = (entry.headers.len() + entry.payload.len()).max(*largest))
}

/// Drops the messages that were deleted between the segment's upload and the point.
fn filter(frames: Bytes, segment: &Segment, live: &Sequences) -> Result<Bytes, String> {
    if live.count() == segment.messages {
        return Ok(frames);
    }
    let (mut writer, mut cursor, mut found) = (Writer::default(), live.cursor(), 0);
    segment::unpack(&frames, |entry| {
        if cursor.count(entry.sequence..=entry.sequence) == 1 {
            writer.put_entry(&entry);
            found += 1;
        }
    })?;
    if found == live.count() {
        Ok(writer.finish().into())
    } else {
        Err(format!("it holds {found} of the {} messages that the restore point needs", live.count()))
    }
}
