//! The encoding of a consumer in checkpoints and Raft snapshots.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::jetstream::consumer::ConsumerConfig;
use api::jetstream::decode::{DecodeError, Mode, decode};
use codec::{Put, Reader};
use store::Timestamp;

use super::command::{put_cause, read_cause};
use super::definition::Definition;
use super::format::{Format, FormatError};
use super::passed::Passed;
use super::progress::{DeadLetterLog, Holder, InitialValues, PARKED_LISTED_MAX, Pending, Position, State};
use super::replays::Replays;
use super::sequences::Sequences;

/// The version of a state without dead letters.
const VERSION: u8 = 1;
/// The version of a state with dead letters, which servers without that feature must refuse.
const VERSION_DEAD_LETTERS: u8 = 2;
/// The version of a state with a signing key or replayed jobs.
const VERSION_REPLAYS: u8 = 3;
/// The version of a state with waiting retries or many parked messages. It has those first, and then the number and the
/// content of an earlier version, without parked messages.
const VERSION_JOBS: u8 = 4;
/// The version of a state that remembers passed jobs. It has those first, and then the content of version 4, with the
/// initial values as runs.
const VERSION_PASSED: u8 = 5;
const FORMAT: Format = Format { name: "consumer state", version_max: VERSION_PASSED };

/// An encoded consumer cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    /// It has an unknown version, or is damaged.
    #[error(transparent)]
    Format(#[from] FormatError),
    /// Its configuration cannot be parsed.
    #[error("consumer state with a damaged configuration: {0}")]
    Config(#[from] DecodeError),
}

/// Writes ascending numbers as differences.
fn put_ascending(out: &mut Vec<u8>, count: usize, numbers: impl Iterator<Item = u64>) {
    out.put_varint(count as u64);
    let mut previous = 0;
    numbers.for_each(|number| out.put_varint(number - std::mem::replace(&mut previous, number)));
}

fn ascending<T: FromIterator<u64>>(reader: &mut Reader<'_>) -> Option<T> {
    let mut previous = Some(0u64);
    let numbers = (0..reader.count(1).ok()?).map(|_| {
        previous = previous?.checked_add(reader.varint().ok()?);
        previous
    });
    numbers.collect()
}

fn dead_letters(reader: &mut Reader<'_>, version: u8) -> Option<DeadLetterLog> {
    let stored = reader.varint().ok()?;
    let mut open = BTreeMap::new();
    for sequence in ascending::<Vec<_>>(reader)? {
        open.insert(sequence, read_cause(reader)?);
    }
    let replays = if version == VERSION_REPLAYS { Replays::decode(reader)? } else { Replays::default() };
    Some(DeadLetterLog { open, stored, replays })
}

impl State {
    fn encode(&self, initial: Option<&InitialValues>, parked: &Sequences, out: &mut Vec<u8>) {
        let Self {
            delivered,
            pending,
            exhausted,
            unapplied,
            applied,
            dead_letters,
            generation,
            initial: _,
            parked: _,
            passed: _,
            redelivered: _,
        } = self;
        for number in [delivered.consumer, delivered.stream, *applied, *generation] {
            out.put_varint(number);
        }
        put_ascending(out, pending.len(), pending.keys().copied());
        let (mut last_position, mut last_at) = (0u64, 0i64);
        for pending in pending.values() {
            out.put_signed(pending.position.wrapping_sub(last_position) as i64);
            out.put_signed(pending.at.0.wrapping_sub(last_at));
            out.put_varint(u64::from(pending.count));
            (last_position, last_at) = (pending.position, pending.at.0);
        }
        put_ascending(out, exhausted.len(), exhausted.keys().copied());
        exhausted.values().for_each(|count| out.put_varint(u64::from(*count)));
        put_ascending(out, parked.len(), parked.iter());
        put_ascending(out, unapplied.len(), unapplied.iter().copied());
        out.put_varint(initial.map_or(0, |own| own.up_to));
        match initial.map(|own| &own.sequences) {
            Some(sequences) if self.passed.is_some() => sequences.encode_runs(out),
            Some(sequences) => put_ascending(out, sequences.len(), sequences.iter()),
            None => {}
        }
        if let Some(dead_letters) = dead_letters
            && self.version() >= VERSION_DEAD_LETTERS
        {
            out.put_varint(dead_letters.stored);
            put_ascending(out, dead_letters.open.len(), dead_letters.open.keys().copied());
            dead_letters.open.values().for_each(|cause| put_cause(out, cause));
            if self.version() == VERSION_REPLAYS {
                dead_letters.replays.encode(out);
            }
        }
    }

    fn version(&self) -> u8 {
        match self.dead_letters.as_deref() {
            Some(log) if !log.replays.is_unused() => VERSION_REPLAYS,
            Some(log) if log.stored > 0 || !log.open.is_empty() => VERSION_DEAD_LETTERS,
            _ => VERSION,
        }
    }

    fn decode(reader: &mut Reader<'_>, version: u8, passed: Option<Box<Passed>>) -> Option<Self> {
        let delivered = Position { consumer: reader.varint().ok()?, stream: reader.varint().ok()? };
        let (applied, generation) = (reader.varint().ok()?, reader.varint().ok()?);
        let mut state = Self { delivered, applied, generation, passed, ..Self::default() };
        let (mut last_position, mut last_at) = (0u64, 0i64);
        for sequence in ascending::<Vec<_>>(reader)? {
            last_position = last_position.wrapping_add(reader.signed().ok()? as u64);
            last_at = last_at.wrapping_add(reader.signed().ok()?);
            let count = reader.varint_u32().ok()?;
            state.pending.insert(sequence, Pending::new(last_position, Timestamp(last_at), count));
        }
        state.redelivered = state.pending.values().filter(|pending| pending.count > 1).count() as u64;
        for sequence in ascending::<Vec<_>>(reader)? {
            state.exhausted.insert(sequence, reader.varint_u32().ok()?);
        }
        (state.parked, state.unapplied) = (ascending(reader)?, ascending(reader)?);
        if let up_to @ 1.. = reader.varint().ok()? {
            let sequences = match state.passed {
                Some(_) => Sequences::decode_runs(reader)?,
                None => ascending::<Sequences>(reader)?.compacted(),
            };
            state.initial = Some(Box::new(InitialValues { sequences, up_to }));
        }
        if version >= VERSION_DEAD_LETTERS {
            state.dead_letters = Some(Box::new(dead_letters(reader, version)?));
        }
        reader.is_empty().then_some(state)
    }

    fn decode_with_jobs(reader: &mut Reader<'_>, passed: Option<Box<Passed>>) -> Option<Self> {
        let (retries, parked) = (ascending::<Vec<_>>(reader)?, Sequences::decode(reader)?);
        let version = reader.u8().ok().filter(|version| (VERSION..VERSION_JOBS).contains(version))?;
        let mut state = Self { parked, ..Self::decode(reader, version, passed)? };
        for sequence in retries {
            state.pending.get_mut(&sequence)?.holder = Holder::RETRY;
        }
        Some(state)
    }
}

/// Reads what `write` wrote.
pub(crate) fn read(bytes: &[u8]) -> Result<(Arc<Definition>, State), StateError> {
    let ((version, mut reader), damaged) = (FORMAT.open(bytes)?, || FORMAT.damaged(bytes.len()));
    let name = reader.string().map_err(|_| damaged())?;
    let name: Arc<str> = std::str::from_utf8(name).map_err(|_| damaged())?.into();
    let created = Timestamp(reader.signed().map_err(|_| damaged())?);
    let config = reader.string().map_err(|_| damaged())?;
    let config: ConsumerConfig = decode(config, Mode::Lenient)?;
    let state = match version {
        VERSION_PASSED => Passed::decode(&mut reader)
            .and_then(|passed| State::decode_with_jobs(&mut reader, Some(Box::new(passed)))),
        VERSION_JOBS => State::decode_with_jobs(&mut reader, None),
        _ => State::decode(&mut reader, version, None),
    };
    Ok((Definition::new(name, created, Arc::new(config)), state.ok_or_else(damaged)?))
}

/// Writes `initial` in place of the state's own initial values.
pub(crate) fn write(
    definition: &Definition,
    state: &State,
    initial: Option<&InitialValues>,
    out: &mut Vec<u8>,
) {
    let retries =
        state.pending.iter().filter(|(_, pending)| matches!(pending.holder, Holder::RETRY | Holder::DUE));
    let retries = Vec::from_iter(retries.map(|(sequence, _)| *sequence));
    let version = match state.passed {
        Some(_) => VERSION_PASSED,
        None if !retries.is_empty() || state.parked.len() > PARKED_LISTED_MAX => VERSION_JOBS,
        None => state.version(),
    };
    out.put_byte(version);
    out.put_string(definition.name.as_bytes());
    out.put_signed(definition.created.0);
    // A configuration consists of texts and numbers, which always have a JSON form.
    out.put_string(&api::json::to_vec(&*definition.config).unwrap_or_default());
    if version < VERSION_JOBS {
        return state.encode(initial, &state.parked, out);
    }
    state.passed.iter().for_each(|passed| passed.encode(out));
    put_ascending(out, retries.len(), retries.into_iter());
    state.parked.encode(out);
    out.put_byte(state.version());
    state.encode(initial, &Sequences::default(), out);
}
