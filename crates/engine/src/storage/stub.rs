//! Stubs: WAL entries whose messages are in the stream's blocks.
//!
//! ```text
//! 0 u32 | 0xffffffff u32 | chunks u32 | per chunk: reference | the entry's outline (`command::encode_outline`)
//! reference: block u64, offset u32, length u32, checksum u32
//! ```
//!
//! No command has length zero, so no other entry begins like this. Stubs never leave the server: they are expanded
//! before Raft or the stream sees them.
//!
//! Stubs from before cluster version 4 refer to single payloads, each with the offset in the rest
//! of the entry at which it belongs:
//!
//! ```text
//! 0 u32 | payloads u32 | per payload: offset u32, reference | the rest
//! ```
//!
//! Referenced bytes count towards the size of the WAL segment. A chunk that cannot be read at recovery is a
//! hole in the log: a replica fetches the stream from its leader, and a stream without peers loses that
//! entry.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use jetstream::command::{encode_outline, fill_outline};
use multiraft::Entry;
use store::stream::{Damage, Error, Reference, ReferenceReader, WrittenAhead};

const MARKER: [u8; 4] = [0; 4];
const CHUNKS: [u8; 4] = [0xff; 4];
const REFERENCE_BYTES: usize = 20;

pub(crate) fn is_stub(entry: &Entry) -> bool {
    !entry.is_membership && entry.payload.starts_with(&MARKER)
}

/// The stub of an entry. `chunks` hold all its messages, in order.
pub(crate) fn encode(entry: &[u8], chunks: &[WrittenAhead]) -> Vec<u8> {
    let mut stub = [MARKER, CHUNKS, (chunks.len() as u32).to_le_bytes()].concat();
    for Reference { block, offset, length, checksum } in chunks.iter().map(|chunk| chunk.reference) {
        stub.put_u64_le(block);
        [offset, length, checksum].into_iter().for_each(|field| stub.put_u32_le(field));
    }
    encode_outline(entry, &mut stub);
    stub
}

struct Stub<'a> {
    has_chunks: bool,
    /// Each with the offset of its payload, or zero for a chunk.
    references: Vec<(usize, Reference)>,
    rest: &'a [u8],
}

fn decode(stub: &[u8]) -> Option<Stub<'_>> {
    let fields = stub.strip_prefix(&MARKER)?;
    let (has_chunks, mut fields) = fields.strip_prefix(&CHUNKS).map_or((false, fields), |rest| (true, rest));
    let row_bytes = REFERENCE_BYTES + if has_chunks { 0 } else { size_of::<u32>() };
    let count = fields.try_get_u32_le().ok()? as usize;
    let (table, rest) = fields.split_at_checked(count.checked_mul(row_bytes)?)?;
    let references = table.chunks_exact(row_bytes).map(|mut row| {
        let (position, block) = (if has_chunks { 0 } else { row.get_u32_le() as usize }, row.get_u64_le());
        let [offset, length, checksum] = [(); 3].map(|()| row.get_u32_le());
        (position, Reference { block, offset, length, checksum })
    });
    Some(Stub { has_chunks, references: references.collect(), rest })
}

/// The parts of blocks that a stub refers to.
pub(crate) fn references(stub: &[u8]) -> impl Iterator<Item = Reference> {
    decode(stub).into_iter().flat_map(|stub| stub.references).map(|(_, reference)| reference)
}

/// The entry that a stub stands for.
pub(crate) fn expand(stub: &[u8], reader: &mut ReferenceReader) -> Result<Bytes, Error> {
    let malformed = || Error::Damaged(Damage::somewhere("malformed stub in the WAL".to_owned()));
    let Stub { has_chunks, references, rest } = decode(stub).ok_or_else(malformed)?;
    let stored: usize = references.iter().map(|(_, reference)| reference.length as usize).sum();
    let mut entry = BytesMut::with_capacity((rest.len() + stored).min(store::wal::PAYLOAD_BYTES_MAX));
    if has_chunks {
        let mut outline = Some(rest);
        for (_, reference) in references {
            reader.read_chunk(reference, |message| {
                outline = outline.and_then(|outline| fill_outline(outline, Some(message), &mut entry));
            })?;
        }
        outline.and_then(|outline| fill_outline(outline, None, &mut entry)).ok_or_else(malformed)?;
    } else {
        let mut next = 0;
        for (position, reference) in references {
            entry.put_slice(rest.get(next..position).ok_or_else(malformed)?);
            reader.read_record(reference, |message| entry.put_slice(message.payload))?;
            next = position;
        }
        entry.put_slice(&rest[next..]);
    }
    Ok(entry.freeze())
}
