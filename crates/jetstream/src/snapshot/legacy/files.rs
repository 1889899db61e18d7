//! The binary files in a tar backup. Fixed-width integers are little-endian; the others are Go varints.

use std::ops::RangeInclusive;

use bytes::{Buf, Bytes};
use codec::varint;

use super::Event;
use crate::snapshot::Entry;
use crate::snapshot::document::{ConsumerState, Pair, PendingMessage};

/// In the length of a record: it has headers.
const HAS_HEADERS: u32 = 1 << 31;
/// In the sequence of a record: it is erased, or it is a tombstone.
const DELETED: u64 = 0b11 << 62;
const CHECKSUM_BYTES: usize = 8;
const INDEX_MAGIC: u8 = 11;
/// Magic and version of a consumer's state, and also of a set of sequences.
const STATE_V2: &[u8] = &[22, 2];
/// 64-bit words per node of a set of sequences.
const NODE_WORDS: u64 = 32;

fn unsigned(input: &mut &[u8]) -> Option<u64> {
    let (value, length) = varint::decode(input).ok()?;
    input.advance(length);
    Some(value)
}

fn signed(input: &mut &[u8]) -> Option<i64> {
    unsigned(input).map(varint::unzigzag)
}

fn skip(input: &mut &[u8], numbers: u8) -> Option<()> {
    (0..numbers).try_for_each(|_| unsigned(input).map(drop))
}

/// The length of the record that starts here.
pub(super) fn record_length(mut input: &[u8]) -> Option<usize> {
    Some((input.try_get_u32_le().ok()? & !HAS_HEADERS) as usize)
}

/// `length u32 | sequence u64 | time i64 | subject length u16 | subject | [headers length u32 | headers] |
/// payload | checksum`
pub(super) fn record(record: &Bytes) -> Option<Event> {
    let mut rest = &record[..record.len().checked_sub(CHECKSUM_BYTES)?];
    let has_headers = rest.try_get_u32_le().ok()? & HAS_HEADERS != 0;
    let (sequence, timestamp) = (rest.try_get_u64_le().ok()?, rest.try_get_i64_le().ok()?);
    if sequence & DELETED != 0 || sequence == 0 {
        return Some(Event::Deleted { sequence: sequence & !DELETED, timestamp });
    }
    let length = usize::from(rest.try_get_u16_le().ok()?);
    let name = record.slice_ref(rest.split_off(..length)?);
    let length = if has_headers { rest.try_get_u32_le().ok()? as usize } else { 0 };
    let headers = record.slice_ref(rest.split_off(..length)?);
    Some(Event::Message(Entry { name, timestamp, sequence, headers, payload: record.slice_ref(rest) }))
}

/// The parts of `index.db` that say which messages are live.
#[derive(Debug)]
pub(crate) struct StreamIndex {
    pub last_sequence: u64,
    pub last_timestamp: i64,
    /// The sequences of each block that has messages, ascending.
    pub blocks: Vec<RangeInclusive<u64>>,
    /// Deleted sequences within blocks: a first sequence and a bit for each of the 64 from there.
    deleted: Vec<(u64, u64)>,
}

impl StreamIndex {
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let &[INDEX_MAGIC, version @ 1..=4, ..] = bytes else { return None };
        let input = &mut &bytes[2..];
        // Messages, bytes, first sequence and its time.
        skip(input, 4)?;
        let (last_sequence, last_timestamp) = (unsigned(input)?, signed(input)?);
        let mut index = Self { last_sequence, last_timestamp, blocks: Vec::new(), deleted: Vec::new() };
        for _ in 0..unsigned(input)? {
            let length = usize::try_from(unsigned(input)?).ok()?;
            input.split_off(..length)?;
            // A subject's first and last block. Early versions omit the last if it has one message.
            let messages = unsigned(input)?;
            skip(input, if messages > 1 || version >= 4 { 2 } else { 1 })?;
        }
        for _ in 0..unsigned(input)? {
            let [_number, bytes, first, _first_time, last, _last_time, deleted] =
                [(); 7].map(|()| unsigned(input));
            // Version 2 added a count of TTLs, version 3 one of schedules.
            skip(input, version.min(3) - 1)?;
            if bytes? > 0 && first? <= last? {
                (first? > index.blocks.last().map_or(0, |block| *block.end())).then_some(())?;
                index.blocks.push(first?..=last?);
            }
            if deleted? > 0 {
                index.parse_deleted(input)?;
            }
        }
        Some(index)
    }

    /// `magic | version | nodes u32 | size u32`, then per node `first sequence u64 | bits | height u16`.
    fn parse_deleted(&mut self, input: &mut &[u8]) -> Option<()> {
        *input = input.strip_prefix(STATE_V2)?;
        let (nodes, _size) = (input.try_get_u32_le().ok()?, input.try_get_u32_le().ok()?);
        for _ in 0..nodes {
            let first = input.try_get_u64_le().ok().filter(|first| first & DELETED == 0)?;
            for word in 0..NODE_WORDS {
                self.deleted.push((first + 64 * word, input.try_get_u64_le().ok()?));
            }
            input.try_get_u16_le().ok()?;
        }
        Some(())
    }

    /// The deleted sequences up to `last`, in no order.
    pub(crate) fn deleted(&self, last: u64) -> impl Iterator<Item = u64> {
        let words = self.deleted.iter().filter(move |(first, bits)| *first <= last && *bits != 0);
        words.flat_map(|&(first, bits)| {
            (0..64).filter(move |bit| bits >> bit & 1 == 1).map(move |bit| first + bit)
        })
    }
}

/// Parses `o.dat`. Sequences count from the ack floor; times count back, in seconds, from a base.
pub(crate) fn consumer_state(bytes: &[u8]) -> Option<ConsumerState> {
    let input = &mut bytes.strip_prefix(STATE_V2)?;
    let mut pair = || Some(Pair { consumer_seq: unsigned(input)?, stream_seq: unsigned(input)? });
    let (ack_floor, delivered) = (pair()?, pair()?);
    let mut state = ConsumerState { ack_floor, delivered, ..ConsumerState::default() };
    let pending = unsigned(input)?;
    let base = if pending > 0 { signed(input)? } else { 0 };
    for _ in 0..pending {
        let stream_seq = ack_floor.stream_seq.wrapping_add(unsigned(input)?);
        let sequence = ack_floor.consumer_seq.wrapping_add(unsigned(input)?);
        let timestamp = base.checked_sub(signed(input)?)?.checked_mul(1_000_000_000)?;
        state.pending.insert(stream_seq, PendingMessage { sequence, timestamp });
    }
    for _ in 0..unsigned(input)? {
        state.redelivered.insert(ack_floor.stream_seq.wrapping_add(unsigned(input)?), unsigned(input)?);
    }
    Some(state)
}
