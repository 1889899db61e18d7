//! Variable-length integers (LEB128), as in Go and protobuf: seven bits per byte, lowest first.
//!
//! [`Put`](crate::Put) writes the shortest form. Decoding also accepts padded forms of up to ten bytes.

use crate::ReadError;

/// Longest encoding of a 64-bit number.
const BYTES_MAX: usize = 10;

/// Decodes the varint at the start of `bytes`, and returns it with its length.
#[inline]
pub fn decode(bytes: &[u8]) -> Result<(u64, usize), ReadError> {
    let mut value = 0;
    for (position, &byte) in bytes.iter().enumerate() {
        // The last byte has room for one bit, and cannot be continued.
        if position == BYTES_MAX - 1 && byte > 1 {
            return Err(ReadError::OutOfRange);
        }
        value |= u64::from(byte & 0x7f) << (7 * position);
        if byte < 0x80 {
            return Ok((value, position + 1));
        }
    }
    Err(ReadError::Short { missing: 1 })
}

/// Maps a signed number to an unsigned one that is small if its magnitude is.
#[inline]
pub(crate) fn zigzag(value: i64) -> u64 {
    (value << 1 ^ value >> 63).cast_unsigned()
}

/// The signed number that a zigzag varint stands for.
#[inline]
pub fn unzigzag(value: u64) -> i64 {
    (value >> 1).cast_signed() ^ -(value & 1).cast_signed()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Put;

    #[test]
    fn numbers_have_the_stored_encoding() {
        let table: [(u64, &[u8]); 6] = [
            (0, &[0]),
            (127, &[0x7f]),
            (128, &[0x80, 1]),
            (300, &[0xac, 2]),
            (u32::MAX.into(), &[0xff, 0xff, 0xff, 0xff, 0x0f]),
            (u64::MAX, &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1]),
        ];
        for (value, bytes) in table {
            let mut out = Vec::new();
            out.put_varint(value);
            assert_eq!(out, bytes);
            out.push(0xff);
            assert_eq!(decode(&out), Ok((value, bytes.len())));
            assert_eq!(decode(&bytes[..bytes.len() - 1]), Err(ReadError::Short { missing: 1 }));
        }
    }

    #[test]
    fn padding_is_accepted_but_not_more_than_64_bits() {
        let after_nine = |last: &[u8]| decode(&[&[0x80; 9], last].concat());
        assert_eq!(after_nine(&[0]), Ok((0, 10)));
        assert_eq!(after_nine(&[2]), Err(ReadError::OutOfRange));
        assert_eq!(after_nine(&[0x80]), Err(ReadError::OutOfRange));
        assert_eq!(after_nine(&[0x80, 0]), Err(ReadError::OutOfRange));
    }

    #[test]
    fn zigzag_alternates_signs() {
        for (signed, unsigned) in [(0, 0), (-1, 1), (1, 2), (i64::MAX, u64::MAX - 1), (i64::MIN, u64::MAX)] {
            assert_eq!((zigzag(signed), unzigzag(unsigned)), (unsigned, signed));
        }
    }
}
