//! The state of a stream at the start of a backup. Messages stay pinned in the store until they are read.

use std::ops::RangeInclusive;

use api::jetstream::stream::{StreamConfig, StreamState};
use bytes::Bytes;
use store::stream::work::{self, Work};
use store::stream::{Error as StoreError, Snapshot};

use crate::consumer::{Consumer, Position, StateError};
use crate::snapshot::archive::{CONSUMER, Entry, STATE};
use crate::snapshot::document::SourcePosition;
use crate::snapshot::extras::{Extras, SCHEDULES_MAX};
use crate::source::index_name;
use crate::stream::Stream;
use crate::stream::transfer::{self, ExportError};

/// A point-in-time view of a stream, which yields the entries of its backup.
#[derive(Debug)]
pub struct Image {
    /// The stream's configuration.
    pub config: StreamConfig,
    /// The stream's state.
    pub state: StreamState,
    /// The rest of its state.
    pub extras: Extras,
    snapshot: Box<dyn Snapshot>,
    /// The next sequence to read.
    next: u64,
    /// The last sequence in the backup.
    last: u64,
    /// The consumers, encoded as in checkpoints, with their ack floors.
    consumers: Vec<(Vec<u8>, Position)>,
}

/// Why a consumer cannot be written.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    /// Its state cannot be read.
    #[error(transparent)]
    State(#[from] StateError),
    /// It cannot be encoded as JSON.
    #[error(transparent)]
    Document(#[from] serde_json::Error),
}

/// The additions to a backup, without the stream's own lineage and the positions of its sources.
pub fn extras(stream: &Stream) -> Extras {
    let firings = stream.state.schedules.iter();
    let is_listed = stream.config().allow_msg_schedules && firings.len() <= SCHEDULES_MAX;
    let listed = firings.inspect(|_| work::count(Work::Entry)).map(|firing| (firing.sequence, firing.due.0));
    Extras {
        lineage: None,
        sources: Default::default(),
        baselines: stream.state.positions.baselines().clone(),
        origins: stream.state.lineages.origins.clone(),
        schedules: is_listed.then(|| listed.collect()),
        jobs: stream.state.job_record.as_ref().map(|record| record.encode()).unwrap_or_default(),
    }
}

/// Messages that the stream had at the last call and has removed since, in no order. That leaves out lost messages, and
/// may leave out those before its first sequence. `None` if they are not known.
pub fn take_removals(stream: &mut Stream) -> Option<Vec<RangeInclusive<u64>>> {
    stream.state.recent_removals.restart(stream.state.store.state().last_sequence)
}

/// The committed position of each source, in the order of the configuration.
pub fn source_positions(stream: &Stream) -> Vec<SourcePosition> {
    let position = |source| {
        let own = stream.state.positions.get(&index_name(source)).cloned().unwrap_or_default();
        SourcePosition { sequence: own.sequence, identity: own.identity.into(), earlier: own.earlier.0 }
    };
    stream.config().sources.iter().map(position).collect()
}

impl Image {
    /// Pins the current state of a stream.
    pub fn new(stream: &mut Stream, with_consumers: bool) -> Result<Self, ExportError> {
        let snapshot = transfer::pin_messages(stream)?;
        Ok(Self::of_snapshot(stream, snapshot, with_consumers))
    }

    /// Pins whatever a copy has. If it is incomplete, its consumers do not match its messages and are left out.
    pub fn of_remains(stream: &mut Stream) -> Result<Self, StoreError> {
        let snapshot = stream.state.store.pin(0..=u64::MAX)?;
        Ok(Self::of_snapshot(stream, snapshot, transfer::is_complete(stream)))
    }

    fn of_snapshot(stream: &Stream, snapshot: Box<dyn Snapshot>, with_consumers: bool) -> Self {
        let state = stream.state();
        // Mirrors and sources recreate their direct consumers, and nats-server cannot restore them.
        let is_included = |consumer: &&Consumer| with_consumers && !consumer.config().direct;
        let consumers = stream.consumers().filter(is_included).map(|consumer| {
            let mut bytes = Vec::new();
            consumer.encode_working_state(&mut bytes);
            (bytes, consumer.ack_floor())
        });
        Self {
            config: (**stream.config()).clone(),
            state: stream.view().api_state(),
            extras: extras(stream).with_sources(stream.config(), source_positions(stream)),
            snapshot,
            next: 0,
            last: state.last_sequence,
            consumers: consumers.collect(),
        }
    }

    /// The number of consumers.
    pub fn consumers(&self) -> usize {
        self.consumers.len()
    }

    /// The first entry.
    pub fn state_entry(&self, timestamp: i64) -> Result<Entry, WriteError> {
        let state = StreamState { consumer_count: self.consumers.len() as i64, ..self.state.clone() };
        let payload = self.extras.encode_with(&state)?.into();
        Ok(Entry { name: Bytes::from_static(STATE), timestamp, payload, ..Entry::default() })
    }

    /// The entry of a consumer, by number.
    pub fn consumer_entry(&self, number: usize, timestamp: i64) -> Result<Entry, WriteError> {
        let (bytes, floor) = &self.consumers[number];
        let consumer = Consumer::restore(bytes)?;
        let payload = serde_json::to_vec(&consumer.document(*floor, self.last))?.into();
        let name = [CONSUMER, consumer.name().as_bytes()].concat().into();
        Ok(Entry { name, timestamp, payload, ..Entry::default() })
    }

    /// The next messages, about `bytes_max` of them. Empty after the last.
    ///
    /// An erased message must not reach a backup. After an erasure, the rest of the backup therefore holds the
    /// messages up to the original last sequence that are still there at that time.
    pub fn next_messages(
        &mut self,
        stream: &mut Stream,
        bytes_max: usize,
    ) -> Result<Vec<Entry>, ExportError> {
        let (mut entries, mut bytes) = (Vec::new(), 0);
        loop {
            let read = self.snapshot.read(self.next, &mut |message| {
                if message.sequence > self.last {
                    return false;
                }
                let [name, headers, payload] =
                    [message.subject, message.headers, message.payload].map(Bytes::copy_from_slice);
                bytes += size_of::<Entry>() + name.len() + headers.len() + payload.len();
                self.next = message.sequence + 1;
                entries.push(Entry {
                    name,
                    timestamp: message.timestamp.0,
                    sequence: message.sequence,
                    headers,
                    payload,
                });
                bytes < bytes_max
            });
            match read {
                Ok(()) => return Ok(entries),
                // A replica that was wiped meanwhile cannot continue.
                Err(StoreError::Cancelled) if stream.state().last_sequence >= self.last => {
                    self.snapshot = transfer::pin_messages(stream)?
                }
                Err(StoreError::Damaged(damage)) => {
                    transfer::report_damage(stream, damage.clone());
                    // A sole copy has lost these messages. A replica will get them back, so a retry is complete.
                    match &damage.sequences {
                        Some(lost) if !stream.facts().replicated => {
                            self.next = self.next.max(*lost.end()) + 1
                        }
                        _ => return Err(StoreError::Damaged(damage).into()),
                    }
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
}
