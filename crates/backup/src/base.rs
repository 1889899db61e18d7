//! Keeps the restore points of a large stream small.
//!
//! A *base* is a manifest that later points refer to. Such a point lists only the segments, live sequences, schedules and
//! consumers in which it differs from its base. A leader writes a new base once those differences have taken as much space as one.

use std::collections::BTreeMap;

use twox_hash::XxHash3_64;

use crate::error::Error;
use crate::manifest::{Changes, Manifest, Segment, difference};
use crate::names::PointName;
use crate::sequences::Sequences;

/// About the size of a listed segment and of a schedule, after compression.
const SEGMENT_BYTES: usize = 32;
const SCHEDULE_BYTES: usize = 8;
/// About how much compression shrinks the JSON of consumers.
const CONSUMER_DIVISOR: usize = 4;

/// Stands for a consumer's document, which can be large.
#[derive(Debug, Clone)]
pub(crate) struct Summary {
    name: String,
    digest: u64,
    size: usize,
}

impl Summary {
    /// Those of a manifest's consumers, in their order.
    pub(crate) fn of_consumers(manifest: &Manifest) -> Result<Vec<Self>, Error> {
        let mut summaries = Vec::with_capacity(manifest.consumers.len());
        for (name, document) in &manifest.consumers {
            let json = serde_json::to_vec(document).map_err(|error| Error::Stream(error.to_string()))?;
            let (digest, size) = (XxHash3_64::oneshot(&json), json.len() / CONSUMER_DIVISOR);
            summaries.push(Self { name: name.clone(), digest, size });
        }
        Ok(summaries)
    }
}

/// The base that a leader has written last.
#[derive(Debug)]
pub(crate) struct Base {
    pub(crate) name: PointName,
    segments: Vec<Segment>,
    live: Sequences,
    schedules: Vec<(u64, i64)>,
    consumers: Vec<Summary>,
    /// The size of all differences from it so far.
    pub(crate) spent: usize,
}

impl Base {
    pub(crate) fn new(name: PointName, manifest: &Manifest, consumers: Vec<Summary>) -> Self {
        let (segments, live) = (manifest.segments.clone(), manifest.live.clone());
        Self { name, segments, live, schedules: manifest.schedules(), consumers, spent: 0 }
    }

    /// About the size of a base for this point.
    pub(crate) fn size(point: &Manifest, segments: &[Segment], consumers: &[Summary]) -> usize {
        segments.len() * SEGMENT_BYTES
            + point.live.size()
            + point.extras.jobs.len()
            + point.extras.schedules.as_ref().map_or(0, BTreeMap::len) * SCHEDULE_BYTES
            + consumers.iter().map(|own| own.size).sum::<usize>()
    }

    /// Leaves only the differences from this base in a point, which has these segments and consumers.
    pub(crate) fn reduce(&mut self, point: &mut Manifest, segments: &[Segment], consumers: &[Summary]) {
        point.base = Some((self.name.serial, self.name.index, self.name.time.0));
        point.segments = difference(&self.segments, segments);
        point.live = self.live.symmetric_difference(&point.live);
        let schedules = difference(&self.schedules, &point.schedules());
        point.extras.schedules.iter_mut().for_each(BTreeMap::clear);
        self.spent += Self::size(point, &point.segments, &[]) + schedules.len() * SCHEDULE_BYTES;
        // Consumers are oldest first, so one that is out of order has been deleted and created again.
        let (mut earlier, mut deleted) = (self.consumers.iter(), Vec::new());
        for (own, consumer) in consumers.iter().zip(std::mem::take(&mut point.consumers)) {
            let before = earlier.find(|before| {
                deleted.extend((before.name != own.name).then(|| before.name.clone()));
                before.name == own.name
            });
            if before.is_none_or(|before| before.digest != own.digest) {
                self.spent += own.size;
                point.consumers.push(consumer);
            }
        }
        deleted.extend(earlier.map(|before| before.name.clone()));
        self.spent += deleted.iter().map(String::len).sum::<usize>();
        point.changes = Some(Changes { schedules, deleted_consumers: deleted });
    }
}
