//! The checkpoint file: a base record with the complete state, followed by delta records.
//!
//! ```text
//! magic u32 | length u32 | number u64 | checksum u64 | body
//! ```
//!
//! Record numbers are consecutive. The checksum covers length, number and body. **Every record is stored
//! twice**, so a flipped bit or a torn sector loses one copy and not the list of deletions. In an encrypted
//! stream the bodies are encrypted, and a base begins with the stream's wrapped key.
//!
//! A new base replaces the file when the deltas outgrow the last base, or when most of the file is obsolete
//! items.

use std::ops::RangeInclusive;

use bytes::Bytes;
use codec::{Put, Reader};

use super::encoding::Malformed;
use super::meta::BlockMeta;
use crate::Timestamp;

const VERSION: u8 = 1;
/// A record that ends with [`Hints`]. Only a stream with runs has any.
const VERSION_WITH_HINTS: u8 = 2;
const BASE: u8 = 1;
/// Deltas may take this many bytes before the file is replaced, however small the base is.
const DELTA_BYTES_MIN: u64 = 16 << 10;
/// An item of this size is written from where it is.
const SHARED_ITEM_BYTES: usize = 256;

/// The tag of an unencrypted record body.
pub(crate) const PLAIN: u8 = 0;
/// The tag of an encrypted body.
pub(crate) const ENCRYPTED: u8 = 1;
/// The tag of an encrypted body that is preceded by the wrapped key.
pub(crate) const ENCRYPTED_WITH_KEY: u8 = 2;

/// A block whose files are removed after the next checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Garbage {
    pub number: u64,
    /// It holds erased messages, so it is overwritten before it is removed.
    pub wipe: bool,
}

/// The write position and statistics of the checkpoint file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Journal {
    /// The valid length of the file.
    pub len: u64,
    /// Length of the base.
    pub base: u64,
    /// Number of the next record.
    pub next: u64,
    /// The checksum of the last record. It is unique within the stream, and identifies the checkpoint.
    pub sum: u64,
    /// Bytes of the file that hold items which were replaced or removed while the store was open.
    pub obsolete: u64,
}

impl Journal {
    /// Counts an item of this length as obsolete, in both copies of its record.
    pub(crate) fn add_obsolete(&mut self, length: usize) {
        self.obsolete += 2 * length as u64;
    }

    /// Whether the next record should be a new base.
    pub(crate) fn needs_new_base(&self) -> bool {
        self.base == 0
            || self.len - self.base > self.base + DELTA_BYTES_MIN
            || self.obsolete > self.len / 2 + DELTA_BYTES_MIN
    }
}

/// Ranges of sequences, by block number.
pub(crate) type Sequences = Vec<(u64, Vec<RangeInclusive<u64>>)>;

/// The content of a checkpoint.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Record {
    /// The record holds the complete state instead of a delta.
    pub base: bool,
    /// Log index that it covers.
    pub applied: u64,
    pub last_sequence: u64,
    pub last_timestamp: Option<Timestamp>,
    /// Number that the next new block gets.
    pub next_block: u64,
    /// Removed blocks, and whether each is overwritten before it is unlinked.
    pub dropped: Vec<Garbage>,
    /// Blocks that are new or changed.
    pub blocks: Vec<BlockMeta>,
    /// Messages that are deleted.
    pub dead: Sequences,
    /// Deleted messages whose bytes this checkpoint's job overwrites.
    pub erase: Sequences,
    /// Named values; `None` removes.
    pub items: Vec<(Box<str>, Option<Bytes>)>,
    pub hints: Hints,
}

/// What deletions have changed in the blocks that runs cover. Without it, a start has to read those runs whole.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Hints {
    /// By block number.
    pub live: Vec<(u64, Live)>,
    /// The hash of each subject that has lost a message, and the highest such sequence.
    pub subjects: Vec<(u32, u64)>,
}

/// The live messages of a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Live {
    pub messages: u32,
    pub bytes: u64,
}

impl Record {
    pub(crate) fn encode(&self) -> Vec<u8> {
        self.encode_in_parts().concat()
    }

    /// The encoding, without copies of large items.
    pub(crate) fn encode_in_parts(&self) -> Vec<Bytes> {
        let version = if self.hints == Hints::default() { VERSION } else { VERSION_WITH_HINTS };
        let mut out = vec![version, if self.base { BASE } else { 0 }];
        for number in [self.applied, self.last_sequence, self.next_block] {
            out.put_varint(number);
        }
        out.push(u8::from(self.last_timestamp.is_some()));
        if let Some(time) = self.last_timestamp {
            out.extend_from_slice(&time.0.to_le_bytes());
        }
        out.put_varint(self.dropped.len() as u64);
        for Garbage { number, wipe } in &self.dropped {
            out.put_varint(*number);
            out.push(u8::from(*wipe));
        }
        out.put_varint(self.blocks.len() as u64);
        self.blocks.iter().for_each(|meta| put_meta(&mut out, meta));
        put_sequences(&mut out, &self.dead);
        put_sequences(&mut out, &self.erase);
        out.put_varint(self.items.len() as u64);
        let mut parts = Vec::new();
        for (name, value) in &self.items {
            out.put_string(name.as_bytes());
            out.push(u8::from(value.is_some()));
            match value {
                Some(value) if value.len() >= SHARED_ITEM_BYTES => {
                    out.put_varint(value.len() as u64);
                    parts.extend([std::mem::take(&mut out).into(), value.clone()]);
                }
                _ => out.put_string(value.as_deref().unwrap_or_default()),
            }
        }
        if version == VERSION_WITH_HINTS {
            put_hints(&mut out, &self.hints);
        }
        parts.push(out.into());
        parts
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new(bytes);
        let version = reader.u8()?;
        if ![VERSION, VERSION_WITH_HINTS].contains(&version) {
            return Err(Malformed);
        }
        let mut record = Self { base: reader.u8()? & BASE != 0, ..Self::default() };
        for field in [&mut record.applied, &mut record.last_sequence, &mut record.next_block] {
            *field = reader.varint()?;
        }
        if reader.u8()? != 0 {
            record.last_timestamp = Some(Timestamp(reader.i64()?));
        }
        for _ in 0..reader.count(2)? {
            let (number, wipe) = (reader.varint()?, reader.u8()? != 0);
            record.dropped.push(Garbage { number, wipe });
        }
        for _ in 0..reader.count(21)? {
            record.blocks.push(meta(&mut reader)?);
        }
        record.dead = sequences(&mut reader)?;
        record.erase = sequences(&mut reader)?;
        for _ in 0..reader.count(3)? {
            let name = std::str::from_utf8(reader.string()?).map_err(|_| Malformed)?.into();
            let is_some = reader.u8()? != 0;
            let value = reader.string()?;
            record.items.push((name, is_some.then(|| Bytes::copy_from_slice(value))));
        }
        if version == VERSION_WITH_HINTS {
            record.hints = hints(&mut reader)?;
        }
        if reader.is_empty() { Ok(record) } else { Err(Malformed) }
    }
}

fn put_hints(out: &mut Vec<u8>, hints: &Hints) {
    out.put_varint(hints.live.len() as u64);
    for (number, live) in &hints.live {
        [*number, live.messages.into(), live.bytes].into_iter().for_each(|field| out.put_varint(field));
    }
    out.put_varint(hints.subjects.len() as u64);
    for (hash, sequence) in &hints.subjects {
        out.extend_from_slice(&hash.to_le_bytes());
        out.put_varint(*sequence);
    }
}

fn hints(reader: &mut Reader<'_>) -> Result<Hints, Malformed> {
    let mut hints = Hints::default();
    for _ in 0..reader.count(3)? {
        hints.live.push((reader.varint()?, Live { messages: reader.varint_u32()?, bytes: reader.varint()? }));
    }
    for _ in 0..reader.count(5)? {
        hints.subjects.push((reader.u32()?, reader.varint()?));
    }
    Ok(hints)
}

fn put_meta(out: &mut Vec<u8>, meta: &BlockMeta) {
    let span = meta.last - meta.base;
    for number in [meta.number, meta.base, span, u64::from(meta.slots), u64::from(meta.len)] {
        out.put_varint(number);
    }
    out.extend_from_slice(&meta.oldest.0.to_le_bytes());
    out.extend_from_slice(&meta.newest.0.to_le_bytes());
    out.push(u8::from(meta.index.is_some()));
    if let Some(sum) = meta.index {
        out.extend_from_slice(&sum.to_le_bytes());
    }
}

fn meta(reader: &mut Reader<'_>) -> Result<BlockMeta, Malformed> {
    let (number, base, span) = (reader.varint()?, reader.varint()?, reader.varint()?);
    let (slots, len) = (reader.varint_u32()?, reader.varint_u32()?);
    let (oldest, newest) = (Timestamp(reader.i64()?), Timestamp(reader.i64()?));
    let index = if reader.u8()? != 0 { Some(reader.u64()?) } else { None };
    let last = base.checked_add(span).ok_or(Malformed)?;
    Ok(BlockMeta { number, base, last, slots, len, oldest, newest, index })
}

fn put_sequences(out: &mut Vec<u8>, sequences: &Sequences) {
    out.put_varint(sequences.len() as u64);
    for (block, runs) in sequences {
        out.put_varint(*block);
        out.put_varint(runs.len() as u64);
        let mut from = 0;
        for run in runs {
            out.put_varint(run.start() - from);
            out.put_varint(run.end() - run.start());
            from = *run.end();
        }
    }
}

fn sequences(reader: &mut Reader<'_>) -> Result<Sequences, Malformed> {
    let mut sequences = Sequences::new();
    for _ in 0..reader.count(2)? {
        let (block, count) = (reader.varint()?, reader.count(2)?);
        let (mut runs, mut from) = (Vec::with_capacity(count), 0u64);
        for _ in 0..count {
            let start = from.checked_add(reader.varint()?).ok_or(Malformed)?;
            let end = start.checked_add(reader.varint()?).ok_or(Malformed)?;
            runs.push(start..=end);
            from = end;
        }
        sequences.push((block, runs));
    }
    Ok(sequences)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::Identity;
    use crate::stream::file::format::frames::{frames, put_frame};

    fn sample() -> Record {
        let meta = |number, index| BlockMeta {
            number,
            base: 10,
            last: 300,
            slots: 9,
            len: 4000,
            oldest: Timestamp(-1),
            newest: Timestamp(i64::MAX),
            index,
        };
        Record {
            base: true,
            applied: 77,
            last_sequence: 300,
            last_timestamp: Some(Timestamp(5)),
            next_block: 4,
            dropped: vec![Garbage { number: 1, wipe: true }, Garbage { number: 200, wipe: false }],
            blocks: vec![meta(2, None), meta(3, Some(u64::MAX))],
            dead: vec![(2, vec![10..=10, 12..=40]), (3, vec![])],
            erase: vec![(3, vec![290..=290, 299..=300])],
            items: vec![
                ("a".into(), Some(Bytes::from_static(b"x"))),
                ("b".into(), None),
                ("".into(), Some(Bytes::new())),
            ],
            hints: Hints {
                live: vec![(3, Live { messages: 7, bytes: 900 })],
                subjects: vec![(u32::MAX, 300)],
            },
        }
    }

    #[test]
    fn a_file_of_obsolete_items_is_replaced() {
        let mut journal = Journal { len: 1 << 20, base: 1 << 20, ..Journal::default() };
        journal.add_obsolete(200 << 10);
        assert!(!journal.needs_new_base());
        journal.add_obsolete(100 << 10);
        assert!(journal.needs_new_base());
    }

    #[test]
    fn a_record_round_trips_and_truncated_ones_are_rejected() {
        let bytes = sample().encode();
        assert_eq!(Record::decode(&bytes), Ok(sample()));
        for length in 0..bytes.len() {
            assert_eq!(Record::decode(&bytes[..length]), Err(Malformed), "{length}");
        }
    }

    #[test]
    fn a_record_without_hints_keeps_the_first_version() {
        let record = Record { hints: Hints::default(), ..sample() };
        assert_eq!((record.encode()[0], Record::decode(&record.encode())), (1, Ok(record)));
    }

    #[test]
    fn one_flipped_bit_anywhere_loses_no_record() {
        let identity = Identity::new(&[1]);
        let mut file = Vec::new();
        for number in 0..3 {
            put_frame(identity, number, format!("body {number}").as_bytes(), &mut file);
        }
        let numbers = |bytes: &[u8]| {
            frames(identity, bytes).frames.iter().map(|frame| frame.number).collect::<Vec<_>>()
        };
        for bit in 0..file.len() * 8 {
            let mut damaged = file.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(numbers(&damaged), [0, 1, 2], "bit {bit}");
        }
        let whole = frames(identity, &file);
        assert!(!whole.damaged && whole.len == file.len() as u64 && whole.first == file.len() as u64 / 3);
        assert_eq!(frames(Identity::new(&[2]), &file).frames, []);
    }

    #[test]
    fn a_hole_is_damage_but_a_torn_tail_is_not() {
        let identity = Identity::new(&[1]);
        let mut file = Vec::new();
        let mut ends = Vec::new();
        for number in 0..3 {
            put_frame(identity, number, b"body", &mut file);
            ends.push(file.len());
        }
        let torn = frames(identity, &file[..ends[1] + 20]);
        assert!(!torn.damaged && torn.len == ends[1] as u64 && torn.frames.len() == 2);
        file[ends[0]..ends[1]].fill(0);
        let holed = frames(identity, &file);
        assert!(holed.damaged && holed.frames.len() == 2);
    }
}
