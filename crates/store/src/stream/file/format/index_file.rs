//! The index file of a closed block, which lets a stream open without reading messages.
//!
//! ```text
//! magic u32 | version u8 | block u64 | base u64 | slots | end | sparse u8 | relative sequences, if sparse
//! | positions | subjects | names | chunks | TTLs | checksum u64
//! ```
//!
//! Numbers without a type are varints. In version 1 the arrays hold 32-bit numbers, and the names are whole. Version 2
//! has them [packed](super::packed). Names are in byte order. The
//! checksum covers everything before it and is seeded with the stream and block. The checkpoint repeats it,
//! so a stale index file is rejected. If the file is missing or damaged, the block is scanned instead.

use codec::{Put, Reader};

use super::encoding::{Malformed, put_u32s, take_u32s};
use super::index::{Detail, Index, UNKNOWN};
use super::layout::{ChunkRef, ChunksAndTtls, Layout};
use super::names::Names;
use super::packed;
use crate::Timestamp;
use crate::record::Identity;
use crate::stream::Expiry;

const MAGIC: u32 = u32::from_le_bytes(*b"MyIx");
const PLAIN: u8 = 1;
const PACKED: u8 = 2;
/// The stored time of a message that never expires.
const NEVER: i64 = i64::MIN;

fn checksum(identity: Identity, block: u64, bytes: &[u8]) -> u64 {
    crate::record::checksum(identity, block, bytes)
}

/// The file's content and its checksum.
pub(crate) fn encode(identity: Identity, block: u64, index: &Index) -> (Vec<u8>, u64) {
    let slots = index.slots() as usize;
    let mut out = Vec::with_capacity(64 + slots * 12 + index.names.len() as usize * 16);
    out.extend_from_slice(&MAGIC.to_le_bytes());
    out.push(PACKED);
    out.extend_from_slice(&block.to_le_bytes());
    out.extend_from_slice(&index.base.to_le_bytes());
    out.put_varint(slots as u64);
    out.put_varint(u64::from(index.end()));
    let (relative, positions) = index.parts();
    out.push(u8::from(!relative.is_empty()));
    let order = index.names.sorted_ids();
    let mut rank = vec![0u32; order.len()];
    for (place, id) in order.iter().enumerate() {
        rank[*id as usize] = place as u32;
    }
    let ranked = index.subject_ids().iter().map(|id| rank.get(*id as usize).copied().unwrap_or(UNKNOWN));
    let names = order.iter().map(|id| index.names.get(*id));
    packed::put_ascending(&mut out, relative);
    packed::put_ascending(&mut out, positions);
    packed::put_ids(&mut out, ranked);
    packed::put_names(&mut out, names);
    put_chunks(&mut out, index);
    let sum = checksum(identity, block, &out);
    out.extend_from_slice(&sum.to_le_bytes());
    (out, sum)
}

fn put_chunks(out: &mut Vec<u8>, index: &Index) {
    out.put_varint(index.chunks.len() as u64);
    for chunk in &index.chunks {
        put_u32s(out, [chunk.at, chunk.stored, chunk.raw, chunk.slot]);
        out.extend_from_slice(&chunk.oldest.0.to_le_bytes());
        out.extend_from_slice(&chunk.newest.0.to_le_bytes());
    }
    out.put_varint(index.own().len() as u64);
    for (slot, expiry) in index.own() {
        let time = match expiry {
            Expiry::At(time) => time.0,
            Expiry::Never | Expiry::MaxAge => NEVER,
        };
        put_u32s(out, [*slot]);
        out.extend_from_slice(&time.to_le_bytes());
    }
}

/// Splits off the trailing checksum without verifying it.
fn stored_checksum(bytes: &[u8]) -> Option<(&[u8], u64)> {
    let (body, sum) = bytes.split_last_chunk()?;
    Some((body, u64::from_le_bytes(*sum)))
}

/// Decodes an index if it is intact and has the expected checksum.
pub(crate) fn decode(
    identity: Identity,
    block: u64,
    expected: u64,
    bytes: &[u8],
    detail: Detail,
) -> Result<Index, &'static str> {
    let (body, sum) = stored_checksum(bytes).ok_or("truncated index")?;
    if sum != expected {
        return Err("index does not match the checkpoint");
    }
    if sum != checksum(identity, block, body) {
        return Err("index checksum differs");
    }
    read(block, body, detail).map_err(|_| "index content is malformed")
}

fn read(block: u64, body: &[u8], detail: Detail) -> Result<Index, Malformed> {
    let mut reader = Reader::new(body);
    let (magic, version) = (reader.u32()?, reader.u8()?);
    if magic != MAGIC || ![PLAIN, PACKED].contains(&version) || reader.u64()? != block {
        return Err(Malformed);
    }
    let base = reader.u64()?;
    let slots = reader.count(2)?;
    let end = reader.varint_u32()?;
    let sparse = reader.u8()? == 1;
    let take_ascending = if version == PACKED { packed::take_ascending } else { take_u32s };
    let relative = take_ascending(&mut reader, if sparse { slots } else { 0 })?;
    let positions = take_ascending(&mut reader, slots)?;
    let mut subjects = if version == PACKED {
        packed::take_ids(&mut reader, slots)?
    } else {
        take_u32s(&mut reader, slots)?
    };
    let mut names = Names::from_iter([]);
    let mut add = |name: &[u8]| {
        if detail == Detail::Subjects {
            names.push(name);
        }
    };
    if version == PACKED {
        packed::take_names(&mut reader, add)?;
    } else {
        (0..reader.count(1)?).try_for_each(|_| reader.string().map(&mut add))?;
    }
    if detail == Detail::Layout {
        subjects = Vec::new();
    }
    let layout =
        Layout::from_parts(base, relative, positions, end, read_chunks(&mut reader)?).ok_or(Malformed)?;
    Index::from_parts(layout, subjects, names).ok_or(Malformed)
}

fn read_chunks(reader: &mut Reader<'_>) -> Result<ChunksAndTtls, Malformed> {
    let count = reader.count(32)?;
    let mut chunks = Vec::with_capacity(count);
    for _ in 0..count {
        chunks.push(ChunkRef {
            at: reader.u32()?,
            stored: reader.u32()?,
            raw: reader.u32()?,
            slot: reader.u32()?,
            oldest: Timestamp(reader.i64()?),
            newest: Timestamp(reader.i64()?),
        });
    }
    let count = reader.count(12)?;
    let mut own = Vec::with_capacity(count);
    for _ in 0..count {
        let (slot, time) = (reader.u32()?, reader.i64()?);
        own.push((slot, if time == NEVER { Expiry::Never } else { Expiry::At(Timestamp(time)) }));
    }
    if chunks.first().is_none_or(|chunk| chunk.slot != 0) || !reader.is_empty() {
        return Err(Malformed);
    }
    Ok((chunks, own))
}

#[cfg(test)]
mod tests {
    use super::super::layout::Entry;
    use super::*;

    fn sample() -> Index {
        let mut index = Index::appendable(10);
        for chunk in 0..3u64 {
            index.open_chunk(chunk as u32 * 500);
            for at in 0..5 {
                let sequence = 10 + chunk * 7 + at;
                let subject = format!("s.{}", 9 - sequence % 4);
                let expiry = [Expiry::MaxAge, Expiry::At(Timestamp(4)), Expiry::Never][at as usize % 3];
                let timestamp = Timestamp(sequence.cast_signed());
                index.push(Entry {
                    sequence,
                    timestamp,
                    expiry,
                    subject: Some(subject.as_bytes()),
                    length: 60,
                });
            }
            index.close_chunk(300);
        }
        index
    }

    #[test]
    fn an_index_round_trips() {
        let (bytes, sum) = encode(Identity::new(&[5]), 3, &sample());
        assert_is_sample(&bytes, sum);
    }

    #[test]
    fn an_index_of_version_1_is_read() {
        let index = sample();
        let (relative, positions) = index.parts();
        let mut bytes = [&b"MyIx\x01"[..], &3u64.to_le_bytes(), &10u64.to_le_bytes(), &[15]].concat();
        bytes.put_varint(u64::from(index.end()));
        bytes.push(1);
        let subjects = (0..15).map(|slot| 3 - (index.sequence(slot) % 4) as u32);
        put_u32s(&mut bytes, relative.iter().chain(positions).copied().chain(subjects));
        bytes.extend(b"\x04\x03s.6\x03s.7\x03s.8\x03s.9");
        put_chunks(&mut bytes, &index);
        let sum = checksum(Identity::new(&[5]), 3, &bytes);
        bytes.extend(sum.to_le_bytes());
        assert_is_sample(&bytes, sum);
    }

    fn assert_is_sample(bytes: &[u8], sum: u64) {
        let index = sample();
        let back = decode(Identity::new(&[5]), 3, sum, bytes, Detail::Subjects).unwrap();
        assert_eq!(back.slots(), 15);
        for slot in 0..15 {
            assert_eq!(back.sequence(slot), index.sequence(slot));
            assert_eq!(back.position_and_length(slot), index.position_and_length(slot));
            assert_eq!(back.subject(slot), index.subject(slot));
            assert_eq!(back.expiry(slot), index.expiry(slot));
        }
        assert_eq!(back.chunks, index.chunks);
        for name in ["s.6", "s.9"] {
            let span = |index: &Index| index.names.find(name.as_bytes()).map(|id| index.names.span(id));
            assert!(span(&back).is_some() && span(&back) == span(&index));
        }
    }

    #[test]
    fn damage_and_other_blocks_are_refused() {
        let (bytes, sum) = encode(Identity::new(&[5]), 3, &sample());
        assert!(
            decode(Identity::new(&[5]), 4, sum, &bytes, Detail::Subjects).is_err()
                && decode(Identity::new(&[6]), 3, sum, &bytes, Detail::Subjects).is_err()
        );
        assert!(decode(Identity::new(&[5]), 3, sum ^ 1, &bytes, Detail::Subjects).is_err());
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 0x10;
            assert!(decode(Identity::new(&[5]), 3, sum, &damaged, Detail::Subjects).is_err(), "byte {at}");
            assert!(
                decode(Identity::new(&[5]), 3, sum, &bytes[..at], Detail::Subjects).is_err(),
                "cut at {at}"
            );
        }
    }
}
