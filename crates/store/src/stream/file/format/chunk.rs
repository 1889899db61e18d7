//! Chunks, the units of a block file. Each holds whole records that were written together, and may be
//! compressed, encrypted, or both.
//!
//! ```text
//! magic u32 | stored length u32 | decoded length u32 | records u32 | first sequence u64
//! | form u32 | checksum u32 | stored bytes
//! ```
//!
//! The checksum covers the header, and is seeded with the stream, block and offset. The stored bytes are
//! protected by the records' checksums, and by the cipher if there is one.

use std::sync::Arc;

use bytes::Bytes;

use super::layout::ChunkRef;
use super::record::{u32_at, u64_at};
use crate::buffer::zeroed;
use crate::crypt::{self, FileKey, OVERHEAD_BYTES};
use crate::record::{Identity, checksum};

/// Length of a header.
pub(crate) const HEADER: usize = 32;
/// The decoded length that a chunk of several records does not exceed.
pub(crate) const CHUNK_BYTES: usize = 128 << 10;
/// First bytes of every chunk.
pub(crate) const MAGIC: u32 = u32::from_le_bytes(*b"MyCk");
/// The maximum length of a decoded chunk, and so of a message.
pub(crate) const RAW_MAX: usize = 1 << 30;

const COMPRESSED: u32 = 1;
const ENCRYPTED: u32 = 2;
/// Part of a header that its checksum covers, and that an encrypted chunk authenticates.
const COVERED: usize = HEADER - 4;

/// The compression of a block's chunks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Compression {
    /// No compression.
    #[default]
    None,
    /// S2: written in its Snappy subset, which every S2 reader understands.
    S2,
}

/// Encodes and decodes the chunks of one block.
#[derive(Debug, Clone)]
pub(crate) struct ChunkCodec {
    /// The seed of header checksums.
    identity: Identity,
    compression: Compression,
    key: Option<Arc<FileKey>>,
}

/// A decoded chunk header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Header {
    /// Length of what follows the header.
    pub stored: u32,
    /// The length after decryption and decompression.
    pub raw: u32,
    pub records: u32,
    /// Sequence of the first record.
    pub first: u64,
    form: u32,
}

impl ChunkCodec {
    pub(crate) fn new(stream: u64, block: u64, compression: Compression, key: Option<Arc<FileKey>>) -> Self {
        Self { identity: Identity::new(&[stream, block]), compression, key }
    }

    fn checksum(&self, at: u32, header: &[u8]) -> u32 {
        checksum(self.identity, u64::from(at), &header[..COVERED]) as u32
    }

    /// Encodes a chunk for offset `at`. `buffer` holds `HEADER` free bytes followed by the records. A plain
    /// chunk is completed in place, and the result is `None`. Any other chunk is returned.
    pub(crate) fn encode(
        &self,
        at: u32,
        buffer: &mut [u8],
        records: u32,
        first: u64,
    ) -> Result<Option<Vec<u8>>, crypt::Error> {
        let raw = buffer.len() - HEADER;
        let mut transformed = match self.compression {
            Compression::None => None,
            Compression::S2 => compress(&buffer[HEADER..]),
        };
        let compressed = if transformed.is_some() { COMPRESSED } else { 0 };
        let encrypted = if self.key.is_some() { ENCRYPTED } else { 0 };
        let mut stored = transformed.as_ref().map_or(raw, |transformed| transformed.len() - HEADER);
        if self.key.is_some() {
            stored += OVERHEAD_BYTES;
        }
        let form = compressed | encrypted;
        let header = Header { stored: stored as u32, raw: raw as u32, records, first, form };
        if let Some(key) = &self.key {
            let mut ciphertext = vec![0; HEADER];
            put_header(&header, &mut ciphertext);
            let aad = ciphertext[..COVERED].to_vec();
            key.encrypt(&aad, &transformed.as_deref().unwrap_or(buffer)[HEADER..], &mut ciphertext)?;
            transformed = Some(ciphertext);
        }
        let chunk = transformed.as_deref_mut().unwrap_or(buffer);
        put_header(&header, chunk);
        let sum = self.checksum(at, chunk);
        chunk[COVERED..HEADER].copy_from_slice(&sum.to_le_bytes());
        Ok(transformed)
    }

    /// Whether a chunk with these lengths stores its records verbatim. With a key, equal lengths prove
    /// nothing: compression may save exactly the bytes that encryption adds.
    pub(crate) fn is_plain(&self, stored: u32, raw: u32) -> bool {
        self.key.is_none() && stored == raw
    }

    /// Verifies and decodes the header at the start of `bytes`, which were read from offset `at`.
    pub(crate) fn header(&self, at: u32, bytes: &[u8]) -> Option<Header> {
        let bytes = bytes.get(..HEADER)?;
        if u32_at(bytes, 0)? != MAGIC || u32_at(bytes, COVERED)? != self.checksum(at, bytes) {
            return None;
        }
        let [stored, raw, records, form] = [4, 8, 12, 24].map(|at| u32_at(bytes, at));
        Some(Header { stored: stored?, raw: raw?, records: records?, first: u64_at(bytes, 16)?, form: form? })
    }

    /// Decrypts and decompresses a chunk, and returns its records.
    pub(crate) fn decode(&self, header: &Header, stored: Bytes) -> Result<Bytes, &'static str> {
        if header.raw as usize > RAW_MAX || header.form & !(COMPRESSED | ENCRYPTED) != 0 {
            return Err("impossible chunk");
        }
        let mut raw = stored;
        if header.form & ENCRYPTED != 0 {
            let key = self.key.as_ref().ok_or("encrypted chunk in a stream without a key")?;
            let mut aad = [0; COVERED];
            put_header(header, &mut aad);
            raw = key.decrypt(&aad, &raw).map(Bytes::from).map_err(|_| "chunk cannot be decrypted")?;
        }
        if header.form & COMPRESSED != 0 {
            raw = decompress(&raw, header.raw as usize)?;
        }
        if raw.len() == header.raw as usize { Ok(raw) } else { Err("chunk length mismatch") }
    }
}

/// Decodes a stored chunk. A chunk that is truncated or has a damaged header is still usable if it must be plain.
pub(crate) fn decode_chunk(
    codec: &ChunkCodec,
    chunk: &Bytes,
    length: u32,
    reference: &ChunkRef,
) -> Result<Bytes, &'static str> {
    if chunk.len() != reference.stored as usize + HEADER {
        let remains = chunk.get(HEADER..).filter(|_| codec.is_plain(reference.stored, length));
        return remains.map(|remains| pad(remains, length)).ok_or("truncated chunk");
    }
    let stored = chunk.slice(HEADER..);
    let raw = match codec.header(reference.at, chunk) {
        Some(header) if header.stored == reference.stored => codec.decode(&header, stored)?,
        _ if codec.is_plain(reference.stored, length) => stored,
        _ => return Err("chunk header is damaged"),
    };
    if raw.len() == length as usize { Ok(raw) } else { Err("chunk length mismatch") }
}

/// Pads the remains of a truncated plain chunk to `length`, so that its whole records stay readable. The others fail
/// their checksums.
pub(crate) fn pad(remains: &[u8], length: u32) -> Bytes {
    let mut records = remains.to_vec();
    records.resize(length as usize, u8::MAX);
    records.into()
}

fn put_header(header: &Header, out: &mut [u8]) {
    out[..4].copy_from_slice(&MAGIC.to_le_bytes());
    out[4..8].copy_from_slice(&header.stored.to_le_bytes());
    out[8..12].copy_from_slice(&header.raw.to_le_bytes());
    out[12..16].copy_from_slice(&header.records.to_le_bytes());
    out[16..24].copy_from_slice(&header.first.to_le_bytes());
    out[24..28].copy_from_slice(&header.form.to_le_bytes());
}

/// Returns space for a header followed by the compressed bytes, or `None` if compression saves nothing.
fn compress(raw: &[u8]) -> Option<Vec<u8>> {
    let mut out = zeroed(HEADER + snap::raw::max_compress_len(raw.len()));
    let length = snap::raw::Encoder::new().compress(raw, &mut out[HEADER..]).ok()?;
    out.truncate(HEADER + length);
    (length < raw.len()).then_some(out)
}

fn decompress(stored: &[u8], expected: usize) -> Result<Bytes, &'static str> {
    if snap::raw::decompress_len(stored) != Ok(expected) {
        return Err("compressed chunk is damaged");
    }
    let mut raw = zeroed(expected);
    snap::raw::Decoder::new().decompress(stored, &mut raw).map_err(|_| "compressed chunk is damaged")?;
    Ok(raw.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crypt::{Cipher, Keyring, MasterKey, SeededEntropy};

    fn key() -> Arc<FileKey> {
        let entropy = Arc::new(SeededEntropy::new(1));
        Arc::new(Keyring::new(Cipher::Aes256Gcm, MasterKey::new(b"secret"), None, entropy).create("s").0)
    }

    #[test]
    fn a_chunk_round_trips_in_every_form() {
        let forms = [
            (Compression::None, None),
            (Compression::S2, None),
            (Compression::None, Some(key())),
            (Compression::S2, Some(key())),
        ];
        for (compression, key) in forms {
            let codec = ChunkCodec::new(1, 2, compression, key.clone());
            let mut buffer = vec![0; HEADER];
            buffer.extend_from_slice(&b"again and ".repeat(50));
            let transformed = codec.encode(64, &mut buffer, 3, 9).unwrap();
            let chunk = transformed.unwrap_or_else(|| buffer.clone());
            let header = codec.header(64, &chunk).unwrap();
            assert_eq!((header.records, header.first, header.raw), (3, 9, 500));
            assert_eq!(header.form == 0, compression == Compression::None && key.is_none());
            assert_eq!(chunk.windows(5).any(|window| window == b"again"), key.is_none());
            assert_eq!(header.stored as usize, chunk.len() - HEADER);
            let back = codec.decode(&header, Bytes::copy_from_slice(&chunk[HEADER..])).unwrap();
            assert_eq!(&back[..], &buffer[HEADER..]);
            assert_eq!(ChunkCodec::new(1, 3, compression, key).header(64, &chunk), None);
            assert_eq!(codec.header(65, &chunk), None);
            for bit in 0..HEADER * 8 {
                let mut damaged = chunk.clone();
                damaged[bit / 8] ^= 1 << (bit % 8);
                assert_eq!(codec.header(64, &damaged), None, "bit {bit}");
            }
        }
    }

    #[test]
    fn incompressible_records_stay_plain() {
        let codec = ChunkCodec::new(1, 2, Compression::S2, None);
        let mut buffer = vec![0; HEADER];
        buffer.extend(0..=255u8);
        assert_eq!(codec.encode(0, &mut buffer, 1, 1), Ok(None));
        assert!(codec.header(0, &buffer).unwrap().form == 0);
    }
}
