//! Restores a tar backup of nats-server 2.10 to 2.14.
//!
//! Its blocks still contain deleted messages, and the index that identifies them comes last. All messages
//! are therefore stored first. Stream limits apply at the end, so a deleted message never displaces a live one.

use api::jetstream::decode::{self, Mode};
use store::Timestamp;
use store::stream::Filter;

use super::{Restore, RestoreError, Stage};
use crate::clock::api_time;
use crate::command::STORED_SEQUENCE_MAX;
use crate::consumer::RemoveReason;
use crate::effect::Effects;
use crate::outside::Outside;
use crate::snapshot::archive::Header;
use crate::snapshot::legacy::{Event, StreamIndex, consumer_state};
use crate::stream::state::Env;

impl Restore {
    /// Applies the next piece of a tar backup. False if more input is needed.
    pub(super) fn take_legacy(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
    ) -> Result<bool, RestoreError> {
        let Some(reader) = &mut self.legacy else { return Ok(false) };
        let Some(event) = reader.next()? else { return Ok(false) };
        match event {
            Event::Message(entry) => {
                let (sequence, headers, payload) = (entry.sequence, entry.headers.len(), entry.payload.len());
                self.check_message(&Header { sequence, headers, payload, ..Header::default() })?;
                self.take_message(outside, effects, &entry)?;
                self.extend_to(sequence, entry.timestamp)?;
            }
            Event::Deleted { sequence, timestamp } => {
                self.stream.state.remove(&mut Env { outside, effects }, sequence, RemoveReason::Deleted)?;
                self.extend_to(sequence, timestamp)?;
            }
            Event::Index(index) => self.take_index(outside, effects, &index)?,
            Event::Consumer { name, config, state } => {
                let failed =
                    |reason| RestoreError::Consumer { what: "failed to decode", name: name.clone(), reason };
                let config =
                    decode::decode(&config, Mode::Lenient).map_err(|error| failed(error.to_string()))?;
                let state = consumer_state(&state).ok_or_else(|| failed("o.dat is damaged".to_owned()))?;
                self.add_consumer(outside, &name, config, &state)?;
            }
            Event::Other => {}
            Event::End => {
                self.enforce_all_limits(outside, effects)?;
                self.stage = Stage::Done;
            }
        }
        self.stream.settle(outside);
        Ok(true)
    }

    /// Raises the stream's last sequence.
    fn extend_to(&mut self, sequence: u64, timestamp: i64) -> Result<(), RestoreError> {
        if sequence > STORED_SEQUENCE_MAX {
            return Err(RestoreError::Message { sequence, problem: "exceeds the maximum sequence" });
        }
        if sequence > self.state.last_seq {
            (self.state.last_seq, self.state.last_ts) = (sequence, api_time(Timestamp(timestamp)));
        }
        Ok(())
    }

    fn take_index(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
        index: &StreamIndex,
    ) -> Result<(), RestoreError> {
        // The stream was written to during the backup. The index would delete values whose replacements are
        // not in the archive, so tombstones and limits decide alone.
        if index.blocks.last().is_some_and(|block| *block.end() > self.state.last_seq) {
            return Ok(());
        }
        self.extend_to(index.last_sequence, index.last_timestamp)?;
        let stream = &mut self.stream;
        for sequence in index.deleted(self.last) {
            stream.state.remove(&mut Env { outside, effects }, sequence, RemoveReason::Deleted)?;
        }
        let gap_starts = [0].into_iter().chain(index.blocks.iter().map(|block| block.end() + 1));
        let gap_ends = index.blocks.iter().map(|block| block.start() - 1).chain([index.last_sequence]);
        for (first, mut last) in gap_starts.zip(gap_ends) {
            while let Some(sequence) =
                stream.state.store.last(&Filter::All, last)?.filter(|found| *found >= first)
            {
                stream.state.remove(&mut Env { outside, effects }, sequence, RemoveReason::Deleted)?;
                last = sequence - 1;
            }
        }
        Ok(())
    }

    fn enforce_all_limits(
        &mut self,
        outside: &mut dyn Outside,
        effects: &mut Effects,
    ) -> Result<(), RestoreError> {
        let config = (**self.stream.config()).clone();
        let env = &mut Env { outside, effects };
        self.stream.state.reconfigure(env, config)?;
        Ok(self.stream.state.finish_command(env)?)
    }
}
