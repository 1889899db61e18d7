//! Reads a range of a stream in order, with many requests in flight.
//!
//! A request returns the next message after any gap, so one chain of requests cannot be pipelined. Instead, a batch
//! is split into consecutive lanes that are read at the same time. Their width adapts to the stream's density.

use api::jetstream::stream::{StoredMessage, StreamState};
use futures::future::try_join_all;

use super::connection::Connection;
use super::error::Error;

const LANES: u64 = 32;
/// A lane ends early at either limit, which bounds the memory of a batch.
const LANE_MESSAGES_MAX: usize = 64;
const LANE_BYTES_MAX: usize = 512 << 10;

pub(super) struct Reader<'a> {
    connection: &'a Connection,
    stream: &'a str,
    next: u64,
    last: u64,
    /// Sequences per lane.
    width: u64,
    /// The average message size.
    size: u64,
}

struct Lane {
    messages: Vec<StoredMessage>,
    /// Every message before this sequence has been read.
    next: u64,
}

pub(super) fn size(message: &StoredMessage) -> usize {
    message.subject.len() + message.hdrs.len() + message.data.len()
}

pub(super) fn average_size(state: &StreamState) -> u64 {
    state.bytes / state.messages.max(1)
}

impl<'a> Reader<'a> {
    /// Reads the messages after the sequence `after`, up to the last one of `state`.
    pub(super) fn new(connection: &'a Connection, stream: &'a str, state: &StreamState, after: u64) -> Self {
        let next = after.saturating_add(1).max(state.first_seq);
        Self { connection, stream, next, last: state.last_seq, width: 4, size: average_size(state) }
    }

    /// The next batch, which may be empty, or `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<StoredMessage>>, Error> {
        if self.next > self.last {
            return Ok(None);
        }
        let starts = (0..LANES).map(|lane| self.next.saturating_add(lane.saturating_mul(self.width)));
        let starts = Vec::from_iter(starts.take_while(|start| *start <= self.last));
        let lanes = try_join_all(starts.iter().map(|start| self.read_lane(*start))).await?;
        let mut messages = Vec::new();
        for (start, lane) in starts.into_iter().zip(lanes) {
            if start > self.next {
                // The previous lane ended early, so the later ones are read again.
                self.width = self.width.div_ceil(4);
                return Ok(Some(messages));
            }
            messages.extend(lane.messages.into_iter().filter(|message| message.seq >= self.next));
            self.next = self.next.max(lane.next);
        }
        let bytes: usize = messages.iter().map(size).sum();
        if messages.len() <= LANES as usize * LANE_MESSAGES_MAX / 4
            && bytes <= LANES as usize * LANE_BYTES_MAX / 4
        {
            self.width = self.width.saturating_mul(2);
        }
        Ok(Some(messages))
    }

    async fn read_lane(&self, start: u64) -> Result<Lane, Error> {
        let end = start.saturating_add(self.width - 1).min(self.last);
        let (mut lane, mut bytes) = (Lane { messages: Vec::new(), next: start }, 0);
        while lane.next <= end && lane.messages.len() < LANE_MESSAGES_MAX && bytes < LANE_BYTES_MAX {
            match self.connection.next_message(self.stream, ">", lane.next, self.size).await? {
                Some(message) if message.seq <= end => {
                    (lane.next, bytes) = (message.seq.saturating_add(1), bytes + size(&message));
                    lane.messages.push(message);
                }
                beyond => lane.next = beyond.map_or(u64::MAX, |message| message.seq),
            }
        }
        Ok(lane)
    }
}
