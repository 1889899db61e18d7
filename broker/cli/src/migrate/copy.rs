//! Brings the copy of one stream up to date, and compares its messages.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use api::jetstream::staging::{Adjust, Import, ImportedConsumer};
use api::jetstream::stream::{StoredMessage, StreamInfo, StreamState};
use futures::future::try_join_all;

use super::connection::Connection;
use super::error::Error;
use super::reader::{self, Reader};
use super::snapshot::Snapshot;
use super::{plan, verify};
use crate::command::print;

/// Message bytes per import. With the encoding, an import fits into the default `max_payload`.
const APPEND_BYTES: usize = 512 << 10;
/// What the encoding adds to each message, roughly.
const MESSAGE_FIELDS_BYTES: usize = 96;
const RANGES_PER_IMPORT: usize = 10_000;
/// The source lists its deleted sequences in one answer. Above this many, its messages are scanned instead.
const DELETED_LISTED_MAX: i64 = 1_000_000;
/// Differing messages reported per stream.
const DIFFERENCES_MAX: usize = 10;
const PROGRESS_EVERY: Duration = Duration::from_secs(5);

/// One stream on both sides.
pub(super) struct Pair<'a> {
    pub(super) source: &'a Connection,
    pub(super) target: &'a Connection,
    pub(super) name: &'a str,
}

impl Pair<'_> {
    /// Copies new messages, and removes those that the source no longer has. Returns the copy's state, and may
    /// replace the state in `info` by a newer one with the same last sequence.
    ///
    /// Unless `is_exact`, removals that only a scan finds wait until they are half of the copy.
    pub(super) async fn copy_messages(
        &self,
        info: &mut StreamInfo,
        mut copy: StreamState,
        is_exact: bool,
    ) -> Result<StreamState, Error> {
        if copy.messages > 0 && info.state.first_seq > copy.first_seq && info.state.last_seq > copy.last_seq {
            // Removing first makes room for the new messages.
            let first_seq = info.state.first_seq.min(copy.last_seq + 1);
            copy = self.adjust(Adjust { first_seq, ..Adjust::default() }).await?;
        }
        // The target lets a copy grow to twice `max_bytes`, so it must not start a round above the limit.
        if u64::try_from(info.config.max_bytes).is_ok_and(|max| max > 0 && copy.bytes > max) {
            let mut copied = StreamState { last_seq: copy.last_seq, ..info.state.clone() };
            copy = match copied.num_deleted <= DELETED_LISTED_MAX {
                true => self.remove_listed(&mut copied, copy).await?,
                false => self.remove_scanned(&copied, copy).await?,
            };
        }
        let mut reader = Reader::new(self.source, self.name, &info.state, copy.last_seq);
        let (is_behind, mut reported) = (copy.last_seq < info.state.last_seq, Instant::now());
        while let Some(messages) = reader.next().await? {
            copy = self.append(copy, messages).await?;
            self.progress("copied", copy.last_seq, &info.state, &mut reported);
        }
        let sources = plan::source_positions(info, self.source.is_myelin());
        let needs_positions = !sources.is_empty() && (is_behind || is_exact);
        if needs_positions || verify::extent(&copy) != verify::extent(&info.state) {
            let StreamState { first_seq, last_seq, last_ts, .. } = info.state;
            copy = self.adjust(Adjust { first_seq, last_seq, last_ts, sources, remove: Vec::new() }).await?;
        }
        if copy.messages > info.state.messages && info.state.num_deleted <= DELETED_LISTED_MAX {
            copy = self.remove_listed(&mut info.state, copy).await?;
            if !is_exact {
                return Ok(copy);
            }
        }
        let tolerated = if is_exact { info.state.messages } else { info.state.messages.saturating_mul(2) };
        if copy.messages > tolerated {
            copy = self.remove_scanned(&info.state, copy).await?;
        }
        Ok(copy)
    }

    async fn adjust(&self, adjust: Adjust) -> Result<StreamState, Error> {
        self.target.import(self.name, &Import::Adjust(adjust)).await
    }

    async fn append(
        &self,
        mut copy: StreamState,
        messages: Vec<StoredMessage>,
    ) -> Result<StreamState, Error> {
        // JSON cannot carry such a subject, so the source has replaced its bytes.
        if let Some(message) = messages.iter().find(|message| message.subject.contains('\u{fffd}')) {
            return Err(Error::Permanent(format!(
                "the subject of message {} is not valid UTF-8; delete it, or exclude the stream and move it \
                 by backup and restore",
                message.seq
            )));
        }
        let bytes_max = APPEND_BYTES.min(self.target.payload_max() / 2);
        let mut rest = messages.into_iter().peekable();
        while rest.peek().is_some() {
            let (mut messages, mut bytes) = (Vec::new(), 0);
            while let Some(message) =
                rest.next_if(|next| bytes == 0 || bytes + reader::size(next) <= bytes_max)
            {
                bytes += reader::size(&message) + MESSAGE_FIELDS_BYTES;
                messages.push(message);
            }
            copy = self.target.import(self.name, &Import::Append { after: copy.last_seq, messages }).await?;
        }
        Ok(copy)
    }

    async fn remove_listed(
        &self,
        source: &mut StreamState,
        mut copy: StreamState,
    ) -> Result<StreamState, Error> {
        let info = self.source.stream_info_with_gaps(self.name).await?;
        let state = info.and_then(|mut info| serde_json::from_value(info.get_mut("state")?.take()).ok());
        let mut state: StreamState =
            state.ok_or_else(|| Error::Failed("source: the stream is gone".to_owned()))?;
        let (deleted, last) = (std::mem::take(&mut state.deleted), copy.last_seq);
        let first_seq = state.first_seq.min(last + 1);
        if first_seq > copy.first_seq {
            copy = self.adjust(Adjust { first_seq, ..Adjust::default() }).await?;
        }
        for ranges in plan::ranges(deleted.into_iter().filter(|seq| *seq <= last)).chunks(RANGES_PER_IMPORT) {
            copy = self.adjust(Adjust { remove: ranges.to_vec(), ..Adjust::default() }).await?;
        }
        if state.last_seq == source.last_seq {
            *source = state;
        }
        Ok(copy)
    }

    /// Removes the gaps between the source's messages.
    async fn remove_scanned(
        &self,
        source: &StreamState,
        mut copy: StreamState,
    ) -> Result<StreamState, Error> {
        let mut reader = Reader::new(self.source, self.name, source, 0);
        let (mut next, mut reported) = (1, Instant::now());
        while next <= source.last_seq {
            let batch = reader.next().await?;
            let end = batch.is_none().then_some(source.last_seq + 1);
            let mut remove = Vec::new();
            for sequence in batch.iter().flatten().map(|message| message.seq).chain(end) {
                remove.extend((sequence > next).then(|| (next, sequence - 1)));
                next = sequence + 1;
            }
            if !remove.is_empty() {
                copy = self.adjust(Adjust { remove, ..Adjust::default() }).await?;
            }
            self.progress("scanned", next - 1, source, &mut reported);
        }
        Ok(copy)
    }

    /// Replaces the copy's consumers that differ. Positions count only if `is_exact`.
    pub(super) async fn copy_consumers(
        &self,
        wanted: &BTreeMap<String, ImportedConsumer>,
        copy: &Snapshot,
        is_exact: bool,
    ) -> Result<(), Error> {
        let is_current = |name: &String| {
            let (Some(wanted), Some(copied)) = (wanted.get(name), copy.consumers.get(name)) else {
                return false;
            };
            // Replacing a consumer restarts its inactivity timer, which must not run out at the cutover.
            let is_ready = plan::position(copied, &copy.info) == wanted.stream_seq
                && plan::is_settled(copied, &copy.info)
                && wanted.listed().next().is_none()
                && copied.delivered.consumer_seq == wanted.consumer_seq
                && wanted.config.inactive_threshold.is_zero();
            copied.config.as_ref() == Some(&wanted.config) && (is_ready || !is_exact)
        };
        for name in copy.consumers.keys().filter(|name| !is_current(name)) {
            self.target.import(self.name, &Import::RemoveConsumer(name.clone())).await?;
        }
        for (name, consumer) in wanted.iter().filter(|(name, _)| !is_current(name)) {
            let imported = self.target.import(self.name, &Import::Consumer(Box::new(consumer.clone()))).await;
            imported.map_err(|error| error.of(&format!("consumer {name:?}")))?;
        }
        Ok(())
    }

    /// Reads the messages after `verified` from both sides, and advances it as long as they are the same.
    pub(super) async fn compare_messages(
        &self,
        source: &StreamState,
        verified: &mut u64,
    ) -> Result<Vec<String>, Error> {
        let mut reader = Reader::new(self.source, self.name, source, *verified);
        let (mut lines, mut reported, size) = (Vec::new(), Instant::now(), reader::average_size(source));
        while let Some(messages) = reader.next().await? {
            let compare = async |message: &StoredMessage| {
                let copy = self.target.next_message(self.name, ">", message.seq, size).await?;
                Ok::<_, Error>(verify::message(message, copy.as_ref()))
            };
            lines.extend(try_join_all(messages.iter().map(compare)).await?.into_iter().flatten());
            if lines.len() >= DIFFERENCES_MAX {
                lines.truncate(DIFFERENCES_MAX);
                lines.push("later messages were not compared".to_owned());
                break;
            }
            if let Some(last) = messages.last().filter(|_| lines.is_empty()) {
                *verified = last.seq;
                self.progress("verified", last.seq, source, &mut reported);
            }
        }
        Ok(lines)
    }

    fn progress(&self, verb: &str, sequence: u64, source: &StreamState, reported: &mut Instant) {
        if reported.elapsed() >= PROGRESS_EVERY {
            *reported = Instant::now();
            print(&format!("{}: {verb} up to sequence {sequence} of {}", self.name, source.last_seq));
        }
    }
}
