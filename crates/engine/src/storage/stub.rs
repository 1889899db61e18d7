//! Stubs: WAL entries whose large payloads are in the stream's blocks.
//!
//! ```text
//! 0 u32 | references u32 | per reference: position u32, block u64, offset u32, length u32, checksum u32 | the rest
//! ```
//!
//! *The rest* is the entry without those payloads, and *position* is the offset in it at which a payload belongs.
//! No command has length zero, so no other entry begins like this. Stubs never leave the server: they are expanded
//! before Raft or the stream sees them.

use bytes::{Buf, BufMut, Bytes};
use multiraft::Entry;
use store::stream::{Damage, Error, PayloadReader, RecordRef, WrittenAhead};
use store::wal::PAYLOAD_BYTES_MAX;

const MARKER: [u8; 4] = [0; 4];
const REFERENCE_BYTES: usize = 24;

pub(crate) fn is_stub(entry: &Entry) -> bool {
    !entry.is_membership && entry.payload.starts_with(&MARKER)
}

/// The stub of an entry. `payloads` are in order.
pub(crate) fn encode(entry: &[u8], payloads: &[WrittenAhead]) -> Vec<u8> {
    let mut stub = MARKER.to_vec();
    stub.put_u32_le(payloads.len() as u32);
    let mut removed = 0;
    for WrittenAhead { payload, record, .. } in payloads {
        stub.put_u32_le((payload.start - removed) as u32);
        stub.put_u64_le(record.block);
        [record.offset, record.length, record.checksum].into_iter().for_each(|field| stub.put_u32_le(field));
        removed += payload.len();
    }
    let mut next = 0;
    for WrittenAhead { payload, .. } in payloads {
        stub.put_slice(&entry[next..payload.start]);
        next = payload.end;
    }
    stub.put_slice(&entry[next..]);
    stub
}

/// The references of a stub with their positions, and the rest of the entry.
fn decode(stub: &[u8]) -> Option<(impl Iterator<Item = (usize, RecordRef)> + Clone, &[u8])> {
    let mut fields = stub.strip_prefix(&MARKER)?;
    let count = fields.try_get_u32_le().ok()? as usize;
    let (table, rest) = fields.split_at_checked(count.checked_mul(REFERENCE_BYTES)?)?;
    let references = table.chunks_exact(REFERENCE_BYTES).map(|mut row| {
        let (position, block) = (row.get_u32_le() as usize, row.get_u64_le());
        let [offset, length, checksum] = [(); 3].map(|()| row.get_u32_le());
        (position, RecordRef { block, offset, length, checksum })
    });
    Some((references, rest))
}

/// The records that a stub refers to.
pub(crate) fn records(stub: &[u8]) -> impl Iterator<Item = RecordRef> {
    decode(stub).into_iter().flat_map(|(references, _)| references.map(|(_, record)| record))
}

/// The entry that a stub stands for.
pub(crate) fn expand(stub: &[u8], reader: &mut PayloadReader) -> Result<Bytes, Error> {
    let malformed = || Error::Damaged(Damage::somewhere("malformed stub in the WAL".to_owned()));
    let (references, rest) = decode(stub).ok_or_else(malformed)?;
    let record_bytes: usize = references.clone().map(|(_, record)| record.length as usize).sum();
    let mut entry = Vec::with_capacity((rest.len() + record_bytes).min(PAYLOAD_BYTES_MAX));
    let mut next = 0;
    for (position, record) in references {
        entry.extend_from_slice(rest.get(next..position).ok_or_else(malformed)?);
        entry.extend_from_slice(&reader.read(record)?);
        next = position;
    }
    entry.extend_from_slice(&rest[next..]);
    Ok(entry.into())
}
