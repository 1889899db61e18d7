//! The exact states of consumers, and the job record of a work queue. Servers reveal them only at the start of a stream's backup.

use std::collections::BTreeMap;

use api::jetstream::consumer::{AckPolicy, ConsumerInfo};
use api::jetstream::staging::ImportedConsumer;
use api::jetstream::stream::{Retention, StreamInfo};
use jetstream::snapshot::archive::{CONSUMER, STATE};
use jetstream::snapshot::document::{ConsumerDocument, ConsumerState};
use jetstream::snapshot::extras::Extras;
use jetstream::snapshot::{Reader, Unpacker};

use super::plan;

/// The most uncompressed bytes that are read of one backup.
const CONTENT_BYTES_MAX: usize = 256 << 20;

/// What a backup has before its first message.
pub(super) struct Exact {
    /// The error says why they cannot be read.
    pub(super) consumers: Result<BTreeMap<String, ConsumerState>, String>,
    /// Only a work queue of Myelin has one. It precedes the consumers, so it may be read although they are too large.
    pub(super) job_record: Option<Vec<u8>>,
}

impl Exact {
    pub(super) fn unreadable(reason: String) -> Self {
        Self { consumers: Err(reason), job_record: None }
    }
}

/// Reads a backup up to its first message.
#[derive(Default)]
pub(super) struct Parser {
    unpacker: Unpacker,
    reader: Reader,
    bytes: usize,
    consumers: BTreeMap<String, ConsumerState>,
    job_record: Option<Vec<u8>>,
    /// How the reading has ended.
    end: Option<Result<(), String>>,
}

impl Parser {
    /// Returns whether it needs more chunks.
    pub(super) fn push(&mut self, chunk: &[u8]) -> bool {
        self.unpacker.push(chunk);
        self.end = match self.advance() {
            Ok(is_complete) => is_complete.then_some(Ok(())),
            Err(error) => Some(Err(format!("its backup is unreadable: {error}"))),
        };
        self.end.is_none()
    }

    pub(super) fn finish(self) -> Exact {
        let end = self.end.unwrap_or_else(|| Err("the consumers' states are too large".to_owned()));
        Exact { consumers: end.map(|()| self.consumers), job_record: self.job_record }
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
                    self.job_record =
                        Some(Extras::decode(&entry.payload)?.jobs).filter(|own| !own.is_empty());
                } else if let Some(name) = entry.name.strip_prefix(CONSUMER) {
                    let document: ConsumerDocument = serde_json::from_slice(&entry.payload)?;
                    self.consumers.extend(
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
