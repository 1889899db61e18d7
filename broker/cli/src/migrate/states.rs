//! The exact states of consumers, and the job record of a work queue. Servers reveal them only at the start of a stream's backup.

use std::collections::BTreeMap;

use api::jetstream::consumer::{AckPolicy, ConsumerInfo};
use api::jetstream::staging::ImportedConsumer;
use api::jetstream::stream::{Retention, StreamInfo};
use jetstream::snapshot::archive::{CONSUMER, STATE};
use jetstream::snapshot::document::{ConsumerDocument, ConsumerState};
use jetstream::snapshot::{Reader, Unpacker};
use jetstream::stream::backup;

use super::plan;

/// The most uncompressed bytes that are read of one backup.
const CONTENT_BYTES_MAX: usize = 256 << 20;

/// What a backup has before its first message.
#[derive(Default)]
pub(super) struct Exact {
    pub(super) consumers: BTreeMap<String, ConsumerState>,
    /// Only Myelin has one.
    pub(super) job_record: Option<Vec<u8>>,
}

/// The error says why they cannot be read.
pub(super) type States = Result<Exact, String>;

/// Reads a backup up to its first message.
#[derive(Default)]
pub(super) struct Parser {
    unpacker: Unpacker,
    reader: Reader,
    bytes: usize,
    states: Exact,
}

impl Parser {
    /// Returns `None` while it needs more chunks.
    pub(super) fn push(&mut self, chunk: &[u8]) -> Option<States> {
        self.unpacker.push(chunk);
        match self.advance() {
            Ok(is_complete) => is_complete.then(|| Ok(std::mem::take(&mut self.states))),
            Err(error) => Some(Err(format!("its backup is unreadable: {error}"))),
        }
    }

    fn advance(&mut self) -> Result<bool, Box<dyn std::error::Error>> {
        let mut content = Vec::new();
        while self.bytes < CONTENT_BYTES_MAX && self.unpacker.next(&mut content)? {
            self.bytes += content.len();
            self.reader.push(&std::mem::take(&mut content));
            while let Some(header) = self.reader.peek()? {
                if header.sequence > 0 || header.is_end() {
                    return Ok(true);
                }
                let Some(entry) = self.reader.take()? else { break };
                if entry.name == STATE {
                    self.states.job_record = backup::job_record(&entry.payload)?;
                } else if let Some(name) = entry.name.strip_prefix(CONSUMER) {
                    let document: ConsumerDocument = serde_json::from_slice(&entry.payload)?;
                    self.states.consumers.extend(
                        document.state.map(|state| (String::from_utf8_lossy(name).into_owned(), state)),
                    );
                }
            }
        }
        Ok(false)
    }
}

/// Gives a consumer its exact state.
pub(super) fn apply(
    consumer: &mut ImportedConsumer,
    info: &ConsumerInfo,
    state: &ConsumerState,
    stream: &StreamInfo,
) {
    let config = &consumer.config;
    // An ack-all has no gaps, so a position describes its pending messages.
    let first_pending = state.pending.keys().next().filter(|_| config.ack_policy != AckPolicy::Explicit);
    let done = match first_pending {
        Some(first) => first.saturating_sub(1),
        // nats-server may store no position before the first delivery.
        None if state.delivered.stream_seq == 0 => plan::position(info, stream),
        None => state.delivered.stream_seq,
    };
    consumer.stream_seq = plan::clamp_position(done, config, stream);
    consumer.consumer_seq = state.delivered.consumer_seq;
    let range = stream.state.first_seq.max(1)..=consumer.stream_seq;
    let count = |sequence: &u64| {
        state
            .redelivered
            .get(sequence)
            .map_or(1, |again| u32::try_from(*again).unwrap_or(u32::MAX).saturating_add(1))
    };
    let pending = state.pending.iter().filter(|(sequence, _)| range.contains(*sequence));
    consumer.pending =
        pending.map(|(own, message)| (*own, if message.timestamp == 0 { 0 } else { count(own) })).collect();
    let is_kept = |own: &&u64| {
        stream.config.retention != Retention::Limits
            && range.contains(*own)
            && !state.pending.contains_key(*own)
    };
    consumer.exhausted = state.redelivered.keys().filter(is_kept).map(|own| (*own, count(own))).collect();
}
