//! One S2 block: Snappy's literals and copies, plus copies that repeat the last distance.
//!
//! The encoder writes plain Snappy blocks. The decoder reads both forms, and checks every length and
//! distance.

use super::Error;
use crate::varint;

/// Largest uncompressed block in S2.
pub(super) const CONTENT_BYTES_MAX: usize = 4 << 20;
/// Longest varint for that length.
const LENGTH_BYTES_MAX: usize = 4;

/// Appends a block with this content.
pub(super) fn encode(content: &[u8], out: &mut Vec<u8>) {
    let start = out.len();
    out.resize(start + snap::raw::max_compress_len(content.len()), 0);
    let Ok(length) = snap::raw::Encoder::new().compress(content, &mut out[start..]) else {
        unreachable!("the output has room for the longest result, and content is shorter than 4 GiB")
    };
    out.truncate(start + length);
}

/// Reads a block's operations.
struct Source<'a> {
    bytes: &'a [u8],
    /// The size of the whole block, for errors.
    size: usize,
}

impl Source<'_> {
    fn error(&self, reason: &'static str) -> Error {
        Error::Block { size: self.size, reason }
    }

    /// Reads a little-endian number of up to four bytes.
    fn number(&mut self, count: usize) -> Result<usize, Error> {
        let Some((bytes, rest)) = self.bytes.split_at_checked(count) else {
            return Err(self.error("truncated integer"));
        };
        self.bytes = rest;
        Ok(bytes.iter().rev().fold(0, |value, byte| value << 8 | usize::from(*byte)))
    }

    /// Reads the uncompressed length at the start of the block.
    fn content_length(&mut self) -> Result<usize, Error> {
        match varint::decode(&self.bytes[..self.bytes.len().min(LENGTH_BYTES_MAX)]) {
            Ok((value, length)) if value <= CONTENT_BYTES_MAX as u64 => {
                self.bytes = &self.bytes[length..];
                Ok(value as usize)
            }
            Err(_) if self.bytes.len() < LENGTH_BYTES_MAX => Err(self.error("truncated integer")),
            _ => Err(self.error("its content is too long")),
        }
    }

    /// Length of a literal, whose tag's upper bits are `code`.
    fn literal_length(&mut self, code: usize) -> Result<usize, Error> {
        let length = if code < 60 { code } else { self.number(code - 59)? };
        Ok(length + 1)
    }

    /// Length of a copy that uses the last distance again.
    fn repeat_length(&mut self, code: usize) -> Result<usize, Error> {
        Ok(match code {
            5 => self.number(1)? + 8,
            6 => self.number(2)? + (1 << 8) + 4,
            7 => self.number(3)? + (1 << 16) + 4,
            code => code + 4,
        })
    }
}

/// Appends the content of a block.
pub(super) fn decode(block: &[u8], out: &mut Vec<u8>) -> Result<(), Error> {
    let mut source = Source { bytes: block, size: block.len() };
    let length = source.content_length()?;
    let start = out.len();
    let end = start + length;
    out.reserve(length);
    let mut distance = 0;
    while let Some((tag, rest)) = source.bytes.split_first() {
        let tag = usize::from(*tag);
        source.bytes = rest;
        let copied = match tag & 3 {
            0 => {
                let length = source.literal_length(tag >> 2)?;
                let Some((literal, rest)) = source.bytes.split_at_checked(length) else {
                    return Err(source.error("truncated literal"));
                };
                if literal.len() > end - out.len() {
                    return Err(source.error("longer than its declared length"));
                }
                out.extend_from_slice(literal);
                source.bytes = rest;
                continue;
            }
            1 => {
                let code = tag >> 2 & 7;
                match (tag & 0xe0) << 3 | source.number(1)? {
                    0 => source.repeat_length(code)?,
                    far => {
                        distance = far;
                        code + 4
                    }
                }
            }
            width => {
                distance = source.number(if width == 2 { 2 } else { 4 })?;
                (tag >> 2) + 1
            }
        };
        if distance == 0 || distance > out.len() - start {
            return Err(source.error("copy offset out of range"));
        }
        if copied > end - out.len() {
            return Err(source.error("longer than its declared length"));
        }
        copy(out, distance, copied);
    }
    if out.len() < end {
        return Err(source.error("shorter than its declared length"));
    }
    Ok(())
}

/// Appends `length` bytes that start `distance` bytes before the end. The ranges may overlap.
fn copy(out: &mut Vec<u8>, distance: usize, mut length: usize) {
    let from = out.len() - distance;
    while length > 0 {
        let there = (out.len() - from).min(length);
        out.extend_from_within(from..from + there);
        length -= there;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unpack(block: &[u8]) -> Result<Vec<u8>, Error> {
        let mut out = b"before".to_vec();
        decode(block, &mut out)?;
        assert_eq!(&out[..6], b"before");
        Ok(out.split_off(6))
    }

    #[test]
    fn blocks_round_trip() {
        let text = b"the quick brown fox jumps over the lazy dog, the quick brown fox".repeat(300);
        for content in [&b""[..], b"a", b"aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa", &text] {
            let mut block = Vec::new();
            encode(content, &mut block);
            assert_eq!(unpack(&block).unwrap(), content);
        }
    }

    #[test]
    fn repeat_codes_are_decoded() {
        // "ab", four bytes from two before, then each kind of length with the same distance.
        let mut block = vec![0x80 | 0x72, 0x83, 0x08, 4, b'a', b'b', 0x01, 2];
        block.extend_from_slice(&[1, 0]);
        block.extend_from_slice(&[5 << 2 | 1, 0, 2]);
        block.extend_from_slice(&[6 << 2 | 1, 0, 1, 0]);
        block.extend_from_slice(&[7 << 2 | 1, 0, 0, 0, 1]);
        let lengths = 2 + 4 + 4 + (2 + 8) + (1 + 256 + 4) + (65_536 + 65_536 + 4);
        let head: Vec<u8> =
            vec![lengths as u8 & 0x7f | 0x80, (lengths >> 7) as u8 | 0x80, (lengths >> 14) as u8];
        block.splice(..3, head);
        let content = unpack(&block).unwrap();
        assert_eq!(content.len(), lengths);
        assert!(content.chunks(2).all(|pair| b"ab".starts_with(pair)));
    }

    #[test]
    fn malformed_input_is_refused() {
        for (block, reason) in [
            (&[][..], "truncated integer"),
            (&[0xff, 0xff, 0xff, 0xff, 0x01], "its content is too long"),
            (&[0x81, 0x80, 0x80, 0x02], "its content is too long"),
            (&[5, 4, b'a'], "truncated literal"),
            (&[1, 4, b'a', b'b'], "longer than its declared length"),
            (&[2, 0, b'a'], "shorter than its declared length"),
            (&[9, 0, b'a', 1, 2], "copy offset out of range"),
            (&[9, 1, 0], "copy offset out of range"),
            (&[4, 0, b'a', 1, 1], "longer than its declared length"),
            (&[4, 0, b'a', 2, 1], "truncated integer"),
            (&[4, 0xf0], "truncated integer"),
        ] {
            assert_eq!(unpack(block).unwrap_err(), Error::Block { size: block.len(), reason }, "{block:?}");
        }
    }
}
