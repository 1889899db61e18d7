//! A stream's committed state, taken on its shard. The messages stay pinned in the store, and another thread reads
//! them.

use std::ops::RangeInclusive;

use api::jetstream::stream::{StreamConfig, StreamState};
use jetstream::Stream;
use jetstream::consumer::{Consumer, ListingRoom};
use jetstream::snapshot::document::SourcePosition;
use jetstream::snapshot::extras::Extras;
use jetstream::stream::{backup, transfer};
use store::Timestamp;
use store::stream::work::{self, Work};
use store::stream::{Filter, Snapshot};

use crate::error::Error;
use crate::manifest::{Epoch, Manifest};
use crate::names::StreamId;
use crate::sequences::Sequences;

const RANGES_PER_READ: usize = 64 << 10;

/// What a capture needs to know of the earlier ones.
#[derive(Debug)]
pub struct Previous {
    /// The last sequence of a point that no capture has been compared with.
    pub(crate) probe: Option<u64>,
    /// The live sequences of the stream's last capture.
    pub(crate) live: Option<Sequences>,
}

/// The input of one upload.
#[derive(Debug)]
pub struct Capture {
    /// When the state was current.
    pub time: Timestamp,
    /// Its log index.
    pub index: u64,
    /// The sequence and timestamp of the newest message up to [`Previous::probe`].
    pub(crate) probed: Option<(u64, Timestamp)>,
    pub(crate) snapshot: Box<dyn Snapshot>,
    /// See `View::last_loss`.
    pub(crate) last_loss: Option<u64>,
    /// The ascending sequences that the stream's info lists as lost. The caller sets them if [`Self::has_damage`].
    pub damaged: Vec<u64>,
    /// The live sequences of the last capture, and [`backup::take_removals`].
    earlier: Option<(Sequences, Vec<RangeInclusive<u64>>)>,
    digest: u64,
    config: StreamConfig,
    state: StreamState,
    sources: Vec<SourcePosition>,
    extras: Extras,
    /// Encoded as in checkpoints, which is much faster than JSON.
    consumers: Vec<Vec<u8>>,
}

impl Capture {
    /// Captures a stream that is between two log entries. `emptied` is as for `View::lineage`.
    pub fn new(
        stream: &mut Stream,
        emptied: i64,
        time: Timestamp,
        Previous { probe, live }: Previous,
    ) -> Result<Self, Error> {
        let snapshot = transfer::pin_messages(stream).map_err(|error| Error::Stream(error.to_string()))?;
        let earlier = live.zip(backup::take_removals(stream));
        let store = stream.store();
        let newest = probe.map(|last| store.last(&Filter::All, last)).transpose()?.flatten();
        let message = newest.map(|sequence| store.load(sequence)).transpose()?.flatten();
        // Mirrors and sources recreate their direct consumers.
        let consumers = stream.consumers().filter(|consumer| !consumer.config().direct).map(|consumer| {
            work::count(Work::Entry);
            let mut bytes = Vec::new();
            consumer.encode_for_backup(&mut bytes);
            bytes
        });
        let mut extras = backup::extras(stream);
        extras.lineage = Some(stream.view().lineage(emptied));
        Ok(Self {
            time,
            index: stream.applied(),
            probed: message.map(|message| (message.sequence, message.timestamp)),
            snapshot,
            last_loss: stream.view().last_loss(),
            damaged: Vec::new(),
            earlier,
            digest: stream.view().digest(),
            config: (**stream.config()).clone(),
            state: stream.view().committed_api_state(),
            sources: backup::source_positions(stream),
            extras,
            consumers: consumers.collect(),
        })
    }

    /// Whether the stream has found damage since it was opened.
    pub fn has_damage(&self) -> bool {
        self.last_loss == Some(u64::MAX)
    }

    /// The sequences of all messages. Listing them reads the index of every compacted block, so it continues the last capture
    /// if it can.
    fn live(&mut self) -> Result<Sequences, Error> {
        if let Some((mut live, mut removed)) = self.earlier.take() {
            self.add_later(&mut live)?;
            removed.push(0..=self.state.first_seq.saturating_sub(1));
            removed.sort_unstable_by_key(|range| *range.start());
            live.remove(&removed);
            // No message returns to an open stream. So the set has every live one, and with the right count no other.
            if live.count() == self.state.messages {
                return Ok(live);
            }
        }
        let mut live = Sequences::default();
        self.add_later(&mut live)?;
        if live.count() != self.state.messages {
            let (found, expected) = (live.count(), self.state.messages);
            return Err(Error::Stream(format!("its store lists {found} of {expected} messages")));
        }
        Ok(live)
    }

    /// Adds the messages after the last member.
    fn add_later(&mut self, live: &mut Sequences) -> Result<(), Error> {
        loop {
            let ranges = self.snapshot.live_ranges(live.last() + 1, RANGES_PER_READ)?;
            ranges.iter().for_each(|range| live.extend(range));
            if ranges.len() < RANGES_PER_READ {
                return Ok(());
            }
        }
    }

    /// The manifest, without segments.
    pub(crate) fn manifest(&mut self, stream: &StreamId, epoch: Epoch) -> Result<Manifest, Error> {
        let live = self.live()?;
        let (mut consumers, mut room) = (Vec::new(), ListingRoom::default());
        for bytes in std::mem::take(&mut self.consumers) {
            let consumer = Consumer::restore(&bytes).map_err(|error| Error::Stream(error.to_string()))?;
            consumers.push((
                consumer.name().to_string(),
                consumer.document_within(consumer.ack_floor(), self.state.last_seq, &mut room),
            ));
        }
        Ok(Manifest {
            stream: stream.clone(),
            config: self.config.clone(),
            state: StreamState { consumer_count: consumers.len() as i64, ..self.state.clone() },
            sources: std::mem::take(&mut self.sources),
            extras: std::mem::take(&mut self.extras),
            loss: None,
            epoch,
            digest: self.digest,
            consumers,
            base: None,
            changes: None,
            segments: Vec::new(),
            live,
            key: None,
        })
    }
}
